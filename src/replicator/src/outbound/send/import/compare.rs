//! Compares the catalog of an import's source with the local bucket, in both directions and one page of keys at a time. It
//! changes nothing, so any replicator can do it.
use super::plan::{Policy, Step, live};
use super::{Error, Importer};
use crate::outbound::walk::{self, Walk};
use async_trait::async_trait;
use isthmus_backend::Stretch;
use isthmus_link::Settings;
use isthmus_link::reconcile::KeyRange;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Birth, Order, Version, VersionId, VersionKind};

/// The keys that are read from each side at once.
const PAGE_KEYS: usize = 1_000;

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Proof {
    /// The number of versions at the source, including delete markers.
    pub versions: u64,
    pub bytes: u64,
    /// The number of differences.
    pub count: u64,
    /// The differences, or the first of them.
    pub differences: Vec<Difference>,
    /// The number of versions that differ as configured, and do not count as differences.
    pub excluded: u64,
    /// The keys of one page under which clients read different things only because of such versions, each with an object
    /// that only one side serves.
    pub unlike_objects: Vec<(String, VersionId)>,
}

/// Which sides have a version that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    OnlyAtSource,
    OnlyLocal,
    Both,
}

/// A version that differs between the source and the local bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub key: String,
    pub version_id: VersionId,
    pub kind: Kind,
    /// How the version differs.
    pub what: String,
    /// The catalog's record, if it has one.
    pub(crate) wanted: Option<Version>,
}

/// The policy that finds the differences between the source of an import and the local bucket.
pub(crate) struct ImportedVersions<'a> {
    importer: &'a Importer,
    settings: &'a Settings,
}

#[async_trait]
impl walk::Policy for ImportedVersions<'_> {
    type Found = Proof;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<walk::Step<Proof>, Error> {
        let (proof, last_key) = self.importer.compare_page(self.settings, rest.after.as_deref()).await?;
        Ok(walk::Step::through(proof, last_key))
    }
}

impl Importer {
    /// Prepares the comparison of all keys.
    pub(crate) fn walk<'a>(&'a self, settings: &'a Settings) -> Walk<ImportedVersions<'a>> {
        Walk::new(ImportedVersions { importer: self, settings })
    }

    /// Compares the next keys after `after`. Also returns the last key compared, or `None` at the end of both buckets.
    pub(crate) async fn compare_page(
        &self,
        settings: &Settings,
        after: Option<&str>,
    ) -> Result<(Proof, Option<String>), Error> {
        let sides = self.read(&settings.prefix, after, PAGE_KEYS).await?;
        let end = sides.iter().filter_map(|side| side.through.clone()).min();
        Ok((compare(&self.policy(settings), &sides, end.as_deref(), self.clock.now_millis()), end))
    }

    /// Compares the versions of one key.
    pub(crate) async fn compare_key(&self, settings: &Settings, key: &str) -> Result<Proof, Error> {
        let sides = self.read(key, None, 1).await?;
        Ok(compare(&self.policy(settings), &sides, Some(key), self.clock.now_millis()))
    }

    pub(super) async fn read(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<[Stretch; 2], Error> {
        let external = self.remote.open().await.map_err(Error::Source)?;
        // The local side is read first, so that everything imported into it is in the catalog's page too.
        let local = self.store.stretch(&self.bucket, prefix, after, limit).await.map_err(Error::Local)?;
        let source = external.stretch(&self.source_bucket, prefix, after, limit).await.map_err(Error::Source)?;
        Ok([source, local])
    }
}

/// Compares the source's records with the local ones, up to and including the key `end`.
fn compare(policy: &Policy, sides: &[Stretch; 2], end: Option<&str>, now_millis: u64) -> Proof {
    let mut pairs: BTreeMap<(&str, VersionId), [Option<&Version>; 2]> = BTreeMap::new();
    for (side, stretch) in sides.iter().enumerate() {
        for version in stretch.versions.iter().filter(|version| end.is_none_or(|end| version.key.as_str() <= end)) {
            pairs.entry((version.key.as_str(), version.id)).or_default()[side] = Some(version);
        }
    }
    let mut proof = Proof::default();
    let mut excluded_keys = BTreeSet::new();
    let mut orders: Vec<(&str, &Order, &Order)> = Vec::new();
    for ((key, version_id), [wanted, held]) in pairs {
        let (theirs, ours) = (live(wanted).map(|(_, birth)| birth), live(held).map(|(_, birth)| birth));
        proof.versions += u64::from(theirs.is_some());
        proof.bytes += theirs.map_or(0, |birth| birth.size_bytes);
        let kind = match (theirs, ours) {
            (Some(_), Some(_)) => Kind::Both,
            (Some(_), None) => Kind::OnlyAtSource,
            (None, _) => Kind::OnlyLocal,
        };
        let of_key = |side: usize| records_of(&sides[side], key);
        let what = match policy.plan(wanted, held, now_millis) {
            Step::Copy(marker) if policy.has_marker(&marker, of_key(0), of_key(1)) => continue,
            Step::Copy(object) if policy.is_needless_cover(&object, of_key(1)) => continue,
            Step::Equal => {
                orders.extend(theirs.zip(ours).map(|(theirs, ours)| (key, &theirs.order, &ours.order)));
                continue;
            }
            Step::Excluded => {
                proof.excluded += 1;
                excluded_keys.insert(key);
                continue;
            }
            Step::Copy(_) if kind == Kind::Both => "it was overwritten at the source",
            Step::Copy(_) => "it has not been copied",
            Step::Change(_, what) | Step::Stuck(what) => what,
        };
        let difference = Difference { key: key.into(), version_id, kind, what: what.into(), wanted: wanted.cloned() };
        proof.differences.push(difference);
    }
    orders.sort();
    for ((key, _, older), (next_key, _, newer)) in orders.iter().zip(orders.iter().skip(1)) {
        if key == next_key && older > newer {
            let what = "the key's versions are in a different order".into();
            let (key, version_id) = ((*key).into(), newer.version_id);
            proof.differences.push(Difference { key, version_id, kind: Kind::Both, what, wanted: None });
        }
    }
    proof.count = proof.differences.len() as u64;

    // The import may yet change what is read under a key with a difference.
    for difference in &proof.differences {
        excluded_keys.remove(difference.key.as_str());
    }
    for key in excluded_keys {
        if let Some(id) = unlike_object(records_of(&sides[0], key), records_of(&sides[1], key)) {
            proof.unlike_objects.push((key.into(), id));
        }
    }
    proof
}

fn records_of<'a>(side: &'a Stretch, key: &str) -> &'a [Version] {
    let start = side.versions.partition_point(|it| it.key.as_str() < key);
    &side.versions[start..side.versions.partition_point(|it| it.key.as_str() <= key).max(start)]
}

/// Returns the object that a client reads, given all records of its key.
fn current_object(records: &[Version]) -> Option<&Birth> {
    let births = records.iter().filter_map(|version| live(Some(version))).map(|(_, birth)| birth);
    births.max_by(|a, b| a.order.cmp(&b.order)).filter(|birth| birth.kind == VersionKind::Object)
}

/// Returns an object that only one side serves under a key, preferably the local one.
fn unlike_object(source: &[Version], local: &[Version]) -> Option<VersionId> {
    match (current_object(source), current_object(local)) {
        (Some(theirs), Some(ours)) if theirs.etag == ours.etag => None,
        (theirs, ours) => ours.or(theirs).map(|birth| birth.order.version_id),
    }
}
