//! Read-only requests to an external S3 target: list the versions of a key or key range, and find the source version of a
//! replica.
use super::dialect::Ask;
use super::error::of;
use super::identity::Identity;
use super::{Error, Target, WithExtra, azure};
use crate::s3::listing::{self, Entry, Marker};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use hyper::Method;
use std::sync::atomic::Ordering;
use storage_model::version::{Version, VersionId, VersionKind};

/// Entries per page: the most that S3 returns.
const PAGE: &str = "1000";

/// One object version or delete marker in the listing of an external S3 target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteVersion {
    pub key: String,
    pub remote_id: String,
    pub is_marker: bool,
    pub etag: String,
    pub size_bytes: u64,
}

/// The result of a HeadObject request to an external S3 target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The source version of this object, or `None` if the object was not written by isthmus replication.
    pub identity: Option<Identity>,
    pub etag: String,
    pub size_bytes: u64,
}

impl Target {
    /// Lists all versions of one key at the target, newest first.
    ///
    /// # Errors
    /// Any [`Error`]. A failed listing is never reported as an empty one.
    pub async fn versions_of(&self, key: &str) -> Result<Vec<RemoteVersion>, Error> {
        // Longer keys that begin with `key` come after it.
        Ok(self.versions_in(None, Some(key), key, usize::MAX).await?.unwrap_or_default())
    }

    /// Lists the versions of all keys after `after`, up to and including `upto`, ordered by key and then newest first.
    /// Returns `None` if there are more than `most` versions.
    ///
    /// # Errors
    /// Any [`Error`]. A failed listing is never reported as an empty one.
    pub async fn versions_in(
        &self,
        after: Option<&str>,
        upto: Option<&str>,
        prefix: &str,
        most: usize,
    ) -> Result<Option<Vec<RemoteVersion>>, Error> {
        let is_in_range = |key: &str| after.is_none_or(|after| key > after) && upto.is_none_or(|upto| key <= upto);
        let mut all: Vec<RemoteVersion> = Vec::new();
        let mut marker = Marker { key: after.unwrap_or_default().into(), store_id: String::new() };
        loop {
            let (page, next) = self.page(prefix, &marker).await?;
            let is_over = page.last().is_some_and(|last| upto.is_some_and(|upto| last.key.as_str() > upto));
            all.extend(page.into_iter().filter(|entry| is_in_range(&entry.key)));
            if all.len() > most {
                return Ok(None);
            }
            match next {
                Some(next) if !is_over => marker = next,
                _ => return Ok(Some(all)),
            }
        }
    }

    pub(super) async fn page(
        &self,
        prefix: &str,
        marker: &Marker,
    ) -> Result<(Vec<RemoteVersion>, Option<Marker>), Error> {
        let (key, id) = (marker.key.as_str(), marker.store_id.as_str());
        let request = self.request(Method::GET, "");
        if self.is_azure() {
            let query = [("prefix", prefix), ("maxresults", PAGE), ("startFrom", key), ("marker", id)];
            return azure::page(&self.read(request.query("restype", "container").query("comp", "list"), &query).await?);
        }
        // XML cannot hold every character that a key can.
        let request = request.query("encoding-type", "url").query("max-keys", PAGE);
        let page = if self.is_mirror() {
            let query = [("prefix", prefix), ("list-type", "2"), ("start-after", key)];
            listing::parse_objects(&self.read(request, &query).await?)?
        } else {
            let query = [("prefix", prefix), ("key-marker", key), ("version-id-marker", id)];
            listing::parse(&self.read(request.query("versions", ""), &query).await?)?
        };
        let mut all = Vec::new();
        for mut of_key in page.entries.chunk_by(|a, b| a.key == b.key).map(<[Entry]>::to_vec) {
            listing::normalize(&mut of_key);
            for Entry { key, store_id, is_marker, etag, size_bytes, .. } in of_key {
                let remote_id = if self.is_mirror() { etag.clone() } else { store_id };
                all.push(RemoteVersion { key, remote_id, is_marker, etag, size_bytes });
            }
        }
        Ok((all, page.next))
    }

    /// Whether the target's copy differs from the local version in type, in size or, where ETags are comparable, in ETag.
    pub fn differs(&self, held: &RemoteVersion, version: &Version) -> bool {
        let Some(birth) = &version.birth else { return false };
        match birth.kind {
            VersionKind::DeleteMarker => !held.is_marker,
            VersionKind::Object if held.is_marker || held.size_bytes != birth.size_bytes => true,
            // The ETag of an upload in parts depends on how a server makes it.
            VersionKind::Object => {
                let is_md5 = !birth.etag.contains('-') && birth.encryption.is_none();
                is_md5 && self.has_md5_etags.load(Ordering::Relaxed) && held.etag != birth.etag
            }
        }
    }

    /// Sends a HeadObject request for one version. Returns `None` if the version does not exist or is a delete marker.
    ///
    /// # Errors
    /// Any [`Error`] but [`Error::NotFound`].
    pub async fn head(&self, key: &str, remote_id: &str) -> Result<Option<Head>, Error> {
        if self.is_mirror() {
            let current = self.current(key).await?.filter(|(held, _)| held.remote_id == remote_id);
            return Ok(current.map(|(held, identity)| Head { identity, etag: held.etag, size_bytes: held.size_bytes }));
        }
        let head = match self.ask_head(key, remote_id).await {
            Ok(head) => head,
            Err(Error::NotFound) => return Ok(None),
            Err(e) if is_marker(&e) => return Ok(None),
            // A 403 to HEAD has no body either: the next request will show the reason.
            Err(e) => return Err(e),
        };
        let metadata = head.metadata();
        let mut identity = Identity::from_metadata(|name| metadata.and_then(|m| m.get(name).cloned()));
        let bytes = metadata.into_iter().flatten().map(|(name, value)| name.len() + value.len()).sum();
        if identity.is_none() && !self.dialect.keeps_ids() && Identity::may_be_in_tag(bytes) {
            identity = Identity::of_copy(&self.tags(key, remote_id).await?);
        }
        let size_bytes = head.content_length().and_then(|n| u64::try_from(n).ok()).unwrap_or_default();
        Ok(Some(Head { identity, etag: head.e_tag().unwrap_or_default().trim_matches('"').into(), size_bytes }))
    }

    /// Whether a version exists at the target although listings omit it. For example, MinIO does not list the key `a/b` while
    /// it has a key `a`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn hides(&self, key: &str, remote_id: &str) -> Result<bool, Error> {
        if !self.dialect.has_folders() || !key.contains('/') {
            return Ok(false);
        }
        match self.ask_head(key, remote_id).await {
            Err(Error::NotFound) => Ok(false),
            Err(e) if !is_marker(&e) => Err(e),
            _ => Ok(true),
        }
    }

    async fn ask_head(&self, key: &str, remote_id: &str) -> Result<HeadObjectOutput, Error> {
        let extra = self.extra(Ask::Head, &Version::blank(key, VersionId::from_bytes([1; 16])));
        let request = self.client.head_object().bucket(&self.bucket).key(key).version_id(remote_id);
        let request = request.customize().with(extra);
        self.limited(async { request.send().await.map_err(of) }).await
    }

    /// Lists one page of the keys that have `prefix` and come after `after`. The flag says whether more keys may follow.
    ///
    /// # Errors
    /// Any [`Error`]. A failed listing is never reported as an empty one.
    pub async fn keys_after(&self, prefix: &str, after: &str) -> Result<(Vec<String>, bool), Error> {
        // MinIO refuses a marker outside the prefix.
        let key = if after.starts_with(prefix) { after.to_owned() } else { String::new() };
        let (page, next) = self.page(prefix, &Marker { key, store_id: String::new() }).await?;
        Ok((page.into_iter().map(|entry| entry.key).collect(), next.is_some()))
    }
}

/// Whether an error means that the requested version is a delete marker. S3 answers with 405 and no error code.
fn is_marker(error: &Error) -> bool {
    error.is_refused_with(405)
}
