//! Read-only requests to an external S3 target: list the versions of a key or key range, and find the source version of a
//! replica.
use super::dialect::Ask;
use super::error::of;
use super::identity::Identity;
use super::{Error, Target, WithExtra};
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::EncodingType;
use std::sync::atomic::Ordering;
use storage_model::version::{Version, VersionId, VersionKind};
use storage_s3::query_decode;

/// Entries per page: the most that S3 returns.
const PAGE: i32 = 1000;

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

/// A position in a list of versions: key and version id.
type PageMarker = (Option<String>, Option<String>);

impl Target {
    /// Lists all versions of one key at the target, newest first.
    ///
    /// # Errors
    /// Any [`Error`]. A failed listing is never reported as an empty one.
    pub async fn versions_of(&self, key: &str) -> Result<Vec<RemoteVersion>, Error> {
        let mut all = Vec::new();
        let mut marker: PageMarker = (None, None);
        loop {
            let (page, next) = self.page(Some(key), marker).await?;
            // Longer keys that begin with `key` come after it.
            let is_over = next.is_none() || page.last().is_some_and(|entry| entry.key != key);
            all.extend(page.into_iter().filter(|entry| entry.key == key));
            match next {
                Some(next) if !is_over => marker = next,
                _ => return Ok(all),
            }
        }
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
        let mut marker: PageMarker = (after.map(str::to_string), None);
        loop {
            let (page, next) = self.page(Some(prefix), marker).await?;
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

    /// Lists one page of the keys that have `prefix` and come after `after`. The flag says whether more keys may follow.
    ///
    /// # Errors
    /// Any [`Error`]. A failed listing is never reported as an empty one.
    #[doc(hidden)]
    pub async fn keys_after(&self, prefix: &str, after: &str) -> Result<(Vec<String>, bool), Error> {
        // MinIO refuses a marker outside the prefix.
        let marker = (!after.is_empty() && after.starts_with(prefix)).then(|| after.to_owned());
        let (page, next) = self.page(Some(prefix), (marker, None)).await?;
        Ok((page.into_iter().map(|entry| entry.key).collect(), next.is_some()))
    }

    async fn page(
        &self,
        prefix: Option<&str>,
        (key, id): PageMarker,
    ) -> Result<(Vec<RemoteVersion>, Option<PageMarker>), Error> {
        // XML cannot hold every character that a key can.
        let request = self.client.list_object_versions().bucket(&self.bucket).max_keys(PAGE);
        let request = request.encoding_type(EncodingType::Url);
        let request = request.set_prefix(prefix.filter(|p| !p.is_empty()).map(str::to_string));
        let request = request.set_key_marker(key).set_version_id_marker(id);
        let page = self.limited(async { request.send().await.map_err(of) }).await?;
        let is_encoded = page.encoding_type() == Some(&EncodingType::Url);
        let text = |text: &str| is_encoded.then(|| query_decode(text)).flatten().unwrap_or_else(|| text.into());
        let versions = page.versions().iter().map(|v| RemoteVersion {
            key: text(v.key().unwrap_or_default()),
            remote_id: v.version_id().unwrap_or("null").into(),
            is_marker: false,
            etag: v.e_tag().unwrap_or_default().trim_matches('"').into(),
            size_bytes: v.size().and_then(|size| u64::try_from(size).ok()).unwrap_or_default(),
        });
        let markers = page.delete_markers().iter().map(|m| RemoteVersion {
            key: text(m.key().unwrap_or_default()),
            remote_id: m.version_id().unwrap_or("null").into(),
            is_marker: true,
            etag: String::new(),
            size_bytes: 0,
        });
        // The SDK returns versions and markers in two lists: their times tell how to merge them.
        let time = |at: Option<&aws_sdk_s3::primitives::DateTime>| at.map_or(0, |at| at.as_nanos());
        let versions = versions.zip(page.versions().iter().map(|v| (v.is_latest(), time(v.last_modified()))));
        let markers = markers.zip(page.delete_markers().iter().map(|m| (m.is_latest(), time(m.last_modified()))));
        let all = merge(versions.collect(), markers.collect());
        // Ceph encodes the keys, but not the marker.
        let marker = |key: &str| if all.last().is_some_and(|last| last.key == key) { key.into() } else { text(key) };
        let next = (page.next_key_marker().map(marker), page.next_version_id_marker().map(str::to_string));
        Ok((all, (page.is_truncated() == Some(true)).then_some(next)))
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
        Ok(Some(Head {
            identity,
            etag: head.e_tag().unwrap_or_default().trim_matches('"').into(),
            size_bytes: head.content_length().and_then(|n| u64::try_from(n).ok()).unwrap_or_default(),
        }))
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
}

/// A delete marker asked for by its id gives 405, without a body that would name the error.
fn is_marker(error: &Error) -> bool {
    error.is_refused_with(405)
}

/// A list entry, whether it is the latest of its key, and when it was made.
type Dated = (RemoteVersion, (Option<bool>, i128));

/// Merges two lists that are sorted by key, newest first within a key.
fn merge(versions: Vec<Dated>, markers: Vec<Dated>) -> Vec<RemoteVersion> {
    let (mut versions, mut markers) = (versions.into_iter().peekable(), markers.into_iter().peekable());
    let mut all = Vec::new();
    loop {
        let is_version = match (versions.peek(), markers.peek()) {
            (None, None) => return all,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some((v, (is_latest, v_time))), Some((m, (_, m_time)))) => match v.key.cmp(&m.key) {
                std::cmp::Ordering::Less => true,
                std::cmp::Ordering::Greater => false,
                // S3's times are whole seconds. Within the same second the object is taken for the older one, because
                // deletes follow writes, unless it is marked as the latest.
                std::cmp::Ordering::Equal => *is_latest == Some(true) || v_time > m_time,
            },
        };
        let next = if is_version { versions.next() } else { markers.next() };
        all.extend(next.map(|(entry, _)| entry));
    }
}
