//! Compares the demo's sites using only S3: version IDs and their order, content, metadata, headers and tags.
use super::BUCKET;
use super::sites::Site;
use super::steps::Steps;
use anyhow::Context;
use aws_sdk_s3::Client;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Concurrent requests to each site.
const AT_ONCE: usize = 8;

/// One version as S3 shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct S3Version {
    /// Position among the versions, or among the delete markers, of its key; 0 is the newest.
    place: usize,
    is_latest: bool,
    is_marker: bool,
    etag: String,
    size_bytes: u64,
    sha256: String,
    metadata: BTreeMap<String, String>,
    content_type: Option<String>,
    tags: BTreeMap<String, String>,
}

impl S3Version {
    fn is_current_object(&self) -> bool {
        self.is_latest && !self.is_marker
    }
}

type Versions = BTreeMap<(String, String), S3Version>;
/// The SHA-256 of each current object, by its key.
pub(super) type Contents = BTreeMap<String, String>;

/// What is read from a site.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Every version and delete marker, with its tags.
    Everything,
    /// Only what [`Contents`] needs, which takes less than half of the requests.
    CurrentContents,
}

/// The result of comparing the object versions of all demo sites.
pub struct Comparison {
    pub sites: usize,
    pub versions: usize,
    pub bytes: u64,
    pub conflicts: u64,
    pub mismatches: Vec<String>,
}

impl Comparison {
    /// Whether all sites are identical.
    pub fn is_equal(&self) -> bool {
        self.mismatches.is_empty() && self.versions > 0
    }
}

/// Reads every version of every site and compares them.
///
/// # Errors
/// Fails if a site cannot be read completely, because a partial listing proves nothing.
pub async fn all(sites: &[Site]) -> anyhow::Result<Comparison> {
    let (comparison, _) = all_with_contents(sites, &Steps::default()).await?;
    Ok(comparison)
}

/// Like [`all`], and also returns the current objects of the first site.
pub(super) async fn all_with_contents(sites: &[Site], steps: &Steps) -> anyhow::Result<(Comparison, Contents)> {
    let by_site = read(sites, Scope::Everything, steps).await?;
    let mut conflicts = 0;
    for site in sites {
        conflicts = conflicts.max(site.status().await?.conflicts);
    }

    let mut mismatches = Vec::new();
    for (site, versions) in sites.iter().zip(&by_site).skip(1) {
        mismatches.extend(differences(&sites[0].name, &by_site[0], &site.name, versions));
    }
    let bytes = by_site[0].values().map(|v| v.size_bytes).sum();
    let comparison = Comparison { sites: sites.len(), versions: by_site[0].len(), bytes, conflicts, mismatches };
    Ok((comparison, contents(&by_site[0])))
}

/// Reads the current objects of each site.
pub(super) async fn current(sites: &[Site], steps: &Steps) -> anyhow::Result<Vec<Contents>> {
    Ok(read(sites, Scope::CurrentContents, steps).await?.iter().map(contents).collect())
}

fn contents(versions: &Versions) -> Contents {
    let objects = versions.iter().filter(|(_, version)| version.is_current_object());
    objects.map(|((key, _), version)| (key.clone(), version.sha256.clone())).collect()
}

/// Lists all versions through each client, and describes where a listing differs from the first.
pub(super) async fn listings(clients: &[Client], name: fn(usize) -> String) -> anyhow::Result<Vec<String>> {
    let mut all: Vec<Versions> = Vec::new();
    for client in clients {
        all.push(list(client).await?.into_iter().map(|(key, id, version)| ((key, id), version)).collect());
    }
    Ok((1..all.len()).flat_map(|other| differences(&name(0), &all[0], &name(other), &all[other])).collect())
}

fn differences(a_name: &str, a: &Versions, b_name: &str, b: &Versions) -> Vec<String> {
    let mut differences = Vec::new();
    for (id, version) in a {
        match b.get(id) {
            None => differences.push(format!("{} {} exists at {a_name} but not at {b_name}", id.0, id.1)),
            Some(other) if other != version => {
                differences.push(format!("{} {} differs: {a_name} {version:?}, {b_name} {other:?}", id.0, id.1));
            }
            Some(_) => {}
        }
    }
    let only_in_b = b.keys().filter(|id| !a.contains_key(*id));
    differences.extend(only_in_b.map(|id| format!("{} {} exists at {b_name} but not at {a_name}", id.0, id.1)));
    differences
}

/// Reads the versions of all sites concurrently.
async fn read(sites: &[Site], scope: Scope, steps: &Steps) -> anyhow::Result<Vec<Versions>> {
    let failed = |site: &Site| format!("cannot read site {}", site.name);
    let mut listings = Vec::new();
    for site in sites {
        let mut listed = list(&site.client).await.with_context(|| failed(site))?;
        if scope == Scope::CurrentContents {
            listed.retain(|(_, _, version)| version.is_current_object());
        }
        listings.push(listed);
    }

    steps.expect(listings.iter().map(Vec::len).sum(), "versions read");
    let reads = sites.iter().zip(listings).map(|(site, listed)| {
        stream::iter(listed)
            .map(move |(key, id, version)| async move {
                let version = fill(&site.client, &key, &id, version, scope).await.with_context(|| failed(site))?;
                steps.advance();
                anyhow::Ok(((key, id), version))
            })
            .buffer_unordered(AT_ONCE)
            .try_collect()
    });
    try_join_all(reads).await
}

/// Lists every version and delete marker, with the position that each has in the site's list.
pub(super) async fn list(client: &Client) -> anyhow::Result<Vec<(String, String, S3Version)>> {
    let mut all = Vec::new();
    let mut places: BTreeMap<(String, bool), usize> = BTreeMap::new();
    let (mut key_marker, mut id_marker) = (None, None);
    loop {
        let request = client.list_object_versions().bucket(BUCKET);
        let page = request.set_key_marker(key_marker).set_version_id_marker(id_marker).send().await;
        let page = page.context("cannot list object versions")?;
        let versions =
            page.versions().iter().map(|v| (v.key(), v.version_id(), blank(false, v.is_latest(), v.e_tag(), v.size())));
        let markers =
            page.delete_markers().iter().map(|m| (m.key(), m.version_id(), blank(true, m.is_latest(), None, None)));
        for (key, id, mut version) in versions.chain(markers) {
            let key = key.context("a listed version has no key")?.to_owned();
            let id = id.context("a listed version has no version ID")?.to_owned();
            let place = places.entry((key.clone(), version.is_marker)).or_default();
            version.place = *place;
            *place += 1;
            all.push((key, id, version));
        }
        key_marker = page.next_key_marker().map(str::to_owned);
        id_marker = page.next_version_id_marker().map(str::to_owned);
        if page.is_truncated() != Some(true) {
            return Ok(all);
        }
    }
}

/// Builds a version from its entry in a listing. [`fill`] reads the rest.
fn blank(is_marker: bool, is_latest: Option<bool>, etag: Option<&str>, size: Option<i64>) -> S3Version {
    let size_bytes = u64::try_from(size.unwrap_or_default()).unwrap_or_default();
    let etag = etag.unwrap_or_default().into();
    S3Version { is_latest: is_latest.unwrap_or_default(), is_marker, etag, size_bytes, ..S3Version::default() }
}

/// Reads the bytes and metadata of one version, and its tags if `scope` includes them.
async fn fill(client: &Client, key: &str, id: &str, mut version: S3Version, scope: Scope) -> anyhow::Result<S3Version> {
    if version.is_marker {
        return Ok(version);
    }

    let what = || format!("{key} {id}");
    let mut got = client.get_object().bucket(BUCKET).key(key).version_id(id).send().await.with_context(what)?;
    version.metadata = got.metadata.take().unwrap_or_default().into_iter().collect();
    version.content_type = got.content_type.take();
    let mut hash = Sha256::new();
    let mut size = 0u64;
    while let Some(bytes) = got.body.try_next().await.with_context(what)? {
        size += bytes.len() as u64;
        hash.update(&bytes);
    }
    let listed = version.size_bytes;
    anyhow::ensure!(size == listed, "{key} {id}: read {size} bytes, but the listed size is {listed}");
    version.sha256 = hex::encode(hash.finalize());

    if scope == Scope::Everything {
        let tags =
            client.get_object_tagging().bucket(BUCKET).key(key).version_id(id).send().await.with_context(what)?;
        version.tags = tags.tag_set().iter().map(|t| (t.key().to_owned(), t.value().to_owned())).collect();
    }
    Ok(version)
}
