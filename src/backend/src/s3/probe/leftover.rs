//! Probes a target that does not let its canary be deleted, without adding another object.
//!
//! A mirror has one canary key, whose object is overwritten or read again. In a versioned bucket every write adds a
//! version, so the probe writes a new canary only if no earlier one is left.
use super::{CANARY, Canary, LEFTOVER_CANARIES_MAX, canary_id, drops_metadata};
use crate::s3::dialect::uuid;
use crate::s3::list::{Head, RemoteVersion};
use crate::s3::listing::Marker;
use crate::s3::refusal::{is_bad_digest, protection};
use crate::s3::send::PutOptions;
use crate::s3::{Dialect, Error, Target};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::{Birth, Version, VersionId, VersionKind};

/// How long another link's probe may need its canary.
const IN_USE_MILLIS: u64 = 2_000;
/// The most leftovers that a probe tries to delete. [`Target::sweep`] deletes the others.
const TRIED_MAX: usize = 8;

/// A canary in a versioned bucket that cannot be deleted.
pub(super) struct Leftover {
    version: RemoteVersion,
    head: Head,
    /// Whether a delete marker that cannot be deleted hides it.
    has_marker: bool,
}

/// Returns the time and the ID in the key of a canary.
fn parse_key(key: &str) -> Option<(u64, VersionId)> {
    let (millis, id) = key.rsplit_once(CANARY)?.1.split_once('-')?;
    Some((millis.parse().ok()?, id.parse().ok()?))
}

impl Leftover {
    /// Returns the dialect in which the canary was written, and whether the target kept its version ID.
    pub fn trial(&self) -> Option<(Dialect, bool)> {
        let (_, base) = parse_key(&self.version.key)?;
        let id = self.head.identity.as_ref()?.version_id;
        let mut dialects = [Dialect::Aws, Dialect::MinIO, Dialect::RustFs, Dialect::Ceph].into_iter();
        Some((dialects.find(|dialect| canary_id(base, *dialect, 0) == id)?, self.version.remote_id == uuid(id)))
    }
}

impl Target {
    /// Writes, reads, lists and deletes the canary of a mirror. A target that protects the canary passes too, because it
    /// checks the permission first.
    pub(super) async fn try_mirror(&self, canary: &Canary) -> Result<(), Error> {
        let key = format!("{}{CANARY}probe", canary.prefix);
        let version = Version { key, ..self.canary(canary, VersionKind::Object, 0) };
        let birth = version.birth.as_ref().expect("it was just born");
        let options = PutOptions { object_lock: false, now_millis: canary.now_millis };
        let unless_protected = |error: Error| if protection(&error).is_some() { Ok(()) } else { Err(error) };
        let put = self.put(&version, birth, &options, None).await.map(drop);
        put.or_else(unless_protected).map_err(|e| self.may_not_write(e))?;

        let current = self.current(&version.key).await;
        let listed = self.versions_of(&version.key).await;
        let deleted = self.purge(&version, "").await.or_else(unless_protected);
        let current = current.map_err(|e| self.may_not_read(e))?;
        listed.map_err(|e| self.may_not_list(e))?;
        deleted.map_err(|e| self.may_not_delete(e))?;

        let (held, identity) =
            current.ok_or_else(|| Error::Busy("another link has deleted the probe object".into()))?;
        self.has_md5_etags.store(held.etag == birth.etag, Ordering::Relaxed);
        identity.map(drop).ok_or_else(drops_metadata)
    }

    /// Deletes the newest canaries of earlier probes, and returns the first one that the target does not delete.
    pub(super) async fn find_leftover(&self, canary: &Canary) -> Result<Option<Leftover>, Error> {
        let prefix = format!("{}{CANARY}", canary.prefix);
        let listed = self.versions_in(None, None, &prefix, LEFTOVER_CANARIES_MAX).await;
        let mut left = match listed.map_err(|e| self.may_not_list(e))? {
            Some(all) => all,
            // Earlier releases could leave any number of them.
            None => self.page(&prefix, &Marker::default()).await?.0,
        };
        left.retain(|it| parse_key(&it.key).is_some());

        let is_in_use = |(made, id): (u64, VersionId)| id != canary.id && made + IN_USE_MILLIS > canary.now_millis;
        if left.iter().filter_map(|it| parse_key(&it.key)).any(is_in_use) {
            tokio::time::sleep(Duration::from_millis(IN_USE_MILLIS)).await;
        }

        for one in left.iter().rev().filter(|it| !it.is_marker).take(TRIED_MAX) {
            match self.purge(&Version::blank(&one.key, canary.id), &one.remote_id).await {
                Ok(()) => continue,
                Err(Error::Refused(_) | Error::Denied(_)) => {}
                Err(e) => return Err(e),
            }
            // Without the permission to delete, the response is the same for a canary that is gone.
            let Some(head) = self.head(&one.key, &one.remote_id).await.map_err(|e| self.may_not_read(e))? else {
                continue;
            };
            let has_marker = left.iter().any(|it| it.is_marker && it.key == one.key);
            return Ok(Some(Leftover { version: one.clone(), head, has_marker }));
        }
        Ok(None)
    }

    /// Checks with a leftover what a new canary would show.
    pub(super) async fn try_leftover(&self, leftover: &Leftover, canary: &Canary) -> Result<(), Error> {
        let Leftover { version: RemoteVersion { key, remote_id, .. }, head, has_marker } = leftover;
        if head.identity.is_none() {
            return Err(drops_metadata());
        }
        let version = self.canary(canary, VersionKind::Object, 0);
        let birth = version.birth.as_ref().expect("it was just born");
        self.has_md5_etags.store(head.etag == birth.etag, Ordering::Relaxed);
        self.owner_acl.set_needed(self.is_ceph(key, remote_id).await?);

        // A server checks the permission before the digest, so an upload with a wrong one tests it and stores nothing.
        let damaged = Birth { etag: "0".repeat(32), ..birth.clone() };
        let options = PutOptions { object_lock: true, now_millis: canary.now_millis };
        match self.put(&version, &damaged, &options, None).await {
            Ok(id) => self.purge_quietly(&version, &id).await,
            Err(e) if is_bad_digest(&e) => {}
            Err(e) => return Err(self.may_not_write(e)),
        }

        if !has_marker {
            let marker = Version { key: key.clone(), ..self.canary(canary, VersionKind::DeleteMarker, 1) };
            let id = self.put_marker(&marker).await.map_err(|e| self.may_not_delete(e))?;
            self.purge_quietly(&marker, &id).await;
        }
        Ok(())
    }
}
