//! Gives a bucket's owner access to the replicas on Ceph, where an object belongs to the user who wrote it.
//!
//! Other targets get no ACL. On AWS it needs another permission, and can take the object's ownership from the writer. A Ceph
//! bucket can refuse the ACL too, so a refused write is repeated without it. That affects only the one write, because the
//! refusal may have had another cause.
use super::{Dialect, Error, Target};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

/// The most refused writes that are remembered. A forgotten one is sent with the ACL again.
const REFUSED_MAX: usize = 4_096;

/// Decides which writes to one bucket carry the ACL `bucket-owner-full-control`.
#[derive(Default)]
pub(super) struct OwnerAcl {
    is_needed: AtomicBool,
    /// The keys whose last write had the ACL and was refused.
    refused: Mutex<BTreeSet<String>>,
    has_warned: AtomicBool,
}

/// One request that creates an object.
pub(super) struct Attempt<'a> {
    acl: &'a OwnerAcl,
    key: &'a str,
    has_acl: bool,
    is_fallback: bool,
}

impl OwnerAcl {
    pub(super) fn set_needed(&self, is_needed: bool) {
        self.is_needed.store(is_needed, Ordering::Relaxed);
    }

    /// Begins a write to `key`.
    pub(super) fn attempt<'a>(&'a self, key: &'a str) -> Attempt<'a> {
        let is_needed = self.is_needed.load(Ordering::Relaxed);
        let is_fallback = is_needed && self.refused.lock().remove(key);
        Attempt { acl: self, key, has_acl: is_needed && !is_fallback, is_fallback }
    }
}

impl Attempt<'_> {
    /// Returns the header to add to the request, if any.
    pub(super) fn header(&self) -> Option<(String, String)> {
        self.has_acl.then(|| ("x-amz-acl".into(), "bucket-owner-full-control".into()))
    }

    /// Records the result. Returns `true` if the write is worth repeating, because the key's next attempt has no ACL.
    pub(super) fn finish<T>(self, bucket: &str, result: &Result<T, Error>) -> bool {
        if self.is_fallback && result.is_ok() && !self.acl.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                bucket,
                "The S3 endpoint accepted a replica only without the ACL bucket-owner-full-control, so the bucket's owner \
                 may be unable to read it. Allow that ACL, or give the owner access in a bucket policy."
            );
        }
        let is_refused = self.has_acl && matches!(result, Err(Error::Denied(_) | Error::Refused(_)));
        if is_refused {
            let mut refused = self.acl.refused.lock();
            if refused.len() >= REFUSED_MAX {
                refused.pop_first();
            }
            refused.insert(self.key.into());
        }
        is_refused
    }
}

impl Target {
    /// Whether the server that holds this object is Ceph, which speaks plain S3 to all but its system users.
    pub(super) async fn is_ceph(&self, key: &str, remote_id: &str) -> Result<bool, Error> {
        if self.dialect != Dialect::Aws || self.is_mirror() {
            return Ok(self.dialect == Dialect::Ceph);
        }
        let head = self.rest.object(hyper::Method::HEAD, &self.bucket, key).query("versionId", remote_id);
        Ok(self.limited(head.send()).await?.header("x-rgw-object-type").is_some())
    }
}
