//! Undocumented methods of released types. They keep their paths, but the product calls what they forward to.
use crate::Error;
use crate::bundled::network::{NetworkStore, send_command};
use crate::external::remote::Remote;
use crate::external::{Cause, Depth, ExternalStore, FailedKeys, Observer, Problem, deletes, hidden};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Version;

impl Problem {
    pub fn is_denial(&self) -> bool {
        Cause::of_problem(self) == Some(Cause::AccessDenied)
    }

    pub fn is_of_one_key(&self) -> bool {
        Cause::of_problem(self).is_some_and(Cause::affects_one_key)
    }
}

impl ExternalStore {
    pub fn watch_prefixes(&self, selected: impl Iterator<Item = (String, String)>) {
        Observer(self).watch_prefixes(selected);
    }

    pub fn probe_interval(&self, bucket: &str, usual: Duration) -> Duration {
        Observer(self).probe_interval(bucket, usual)
    }

    pub fn failed_keys(&self, bucket: &str) -> FailedKeys {
        Observer(self).failed_keys(bucket)
    }

    pub fn suspects(&self, bucket: &str) -> hidden::Suspects {
        Observer(self).suspects(bucket)
    }

    pub async fn is_active_member(&self) -> Result<bool, Error> {
        Observer(self).is_active_member().await
    }

    pub fn buckets_listed_at(&self) -> Option<u64> {
        Observer(self).buckets_listed_at()
    }

    pub fn watched_names(&self) -> BTreeSet<String> {
        Observer(self).watched_names()
    }

    pub fn known_deletes(&self, bucket: &str) -> Option<Arc<deletes::KnownDeletes>> {
        Observer(self).known_deletes(bucket)
    }

    pub fn reported_until(&self, bucket: &str) -> Option<u64> {
        Observer(self).reported_until(bucket)
    }

    pub async fn scan_readable(&self, bucket: &str, depth: Depth) -> Result<FailedKeys, Error> {
        Observer(self).scan_readable(bucket, depth).await
    }

    pub async fn refresh_readable(&self, bucket: &str, keys: &[String]) -> Result<FailedKeys, Error> {
        Observer(self).refresh_readable(bucket, keys).await
    }

    pub async fn refresh_among(&self, bucket: &str, key: &str, expected_ids: &[String]) -> Result<(), Error> {
        Observer(self).refresh_among(bucket, key, expected_ids).await
    }

    pub async fn describe(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error> {
        Observer(self).describe(bucket, version).await
    }

    pub fn remote(&self, bucket: &str) -> Remote {
        Observer(self).remote(bucket)
    }
}

impl NetworkStore {
    pub async fn send_command(&self, method: &str, path: &str, body: &str) -> Result<(u16, String), Error> {
        send_command(self, method, path, body).await
    }
}

impl crate::external::ExternalStore {
    /// Whether the store is known to apply bucket policies only to anonymous clients.
    pub fn ignores_policies(&self) -> bool {
        self.rest().vendor() == Some(crate::s3::vendor::Vendor::Minio)
    }

    /// Adds or removes the fence, and keeps all other statements. It fails until a client's write shows the effect.
    pub async fn deny_clients(&self, bucket: &str, denies: bool) -> Result<(), crate::Error> {
        let fence = crate::external::PolicyFence(self);
        fence.load().await?;
        if denies { fence.set(bucket).await } else { fence.remove(bucket).await }
    }
}
