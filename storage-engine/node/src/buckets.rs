//! Creates the configured buckets, at startup or once the store accepts writes, and applies changes to their quotas while
//! the store runs.
use super::{StartError, StoreNode};
use futures::future::join_all;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::{self as object, BucketLock, Quota, Versioning};
use storage_services::account::ReadAgain;
use storage_services::config::{self, Settings};
use tokio_util::sync::CancellationToken;

/// How often the quotas of the configuration are read again.
const QUOTAS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the store tries to apply the configured buckets that it could not apply at startup.
const DEFERRED_INTERVAL: Duration = Duration::from_secs(1);
/// How many buckets are created at once, so that they share the drives' syncs.
const BUCKETS_AT_ONCE: usize = 64;

/// Returns the configured buckets, including the audit bucket.
fn configured(settings: &Settings) -> Vec<config::BucketSettings> {
    let audit = settings.audit_bucket.iter().map(|audit| config::BucketSettings {
        name: audit.name.clone(),
        object_lock: true,
        ..config::BucketSettings::default()
    });
    settings.buckets.iter().cloned().chain(audit).collect()
}

impl StoreNode {
    /// Creates or updates the configured buckets. Returns those that have to wait, because drives are offline or full.
    pub(super) async fn make_buckets(&self, settings: &Settings) -> Result<Vec<config::BucketSettings>, StartError> {
        self.declare_quotas(settings);
        let (buckets, mut results, mut deferred) = (configured(settings), Vec::new(), Vec::new());
        // The audit bucket comes last, and may also be among the others.
        let (listed, audit) = buckets.split_at(settings.buckets.len());
        if listed.len() > BUCKETS_AT_ONCE {
            // One scan fills the cache. If it fails, so does each bucket.
            _ = self.objects.buckets.list().await;
        }
        for some in listed.chunks(BUCKETS_AT_ONCE).chain([audit]) {
            let making: Vec<_> = some.iter().map(|bucket| self.make_bucket(bucket)).collect();
            results.extend(join_all(making).await);
        }
        for (bucket, result) in buckets.into_iter().zip(results) {
            match result {
                Ok(()) => {}
                Err(error) if self.is_deferrable(&error) => {
                    tracing::warn!(
                        bucket = bucket.name,
                        %error,
                        "Cannot create or verify a configured bucket yet. Its configuration will be applied when the store accepts writes."
                    );
                    deferred.push(bucket);
                }
                Err(source) => return Err(StartError::Bucket { name: bucket.name, source }),
            }
        }
        Ok(deferred)
    }

    /// Creates or updates the configured buckets during a takeover, which must not fail. Returns those that have to wait.
    pub(super) async fn try_buckets(&self, settings: &Settings) -> Vec<config::BucketSettings> {
        self.make_buckets(settings).await.unwrap_or_else(|_| configured(settings))
    }

    /// Whether a write failed because drives are offline or full. The store can still serve reads then.
    fn is_deferrable(&self, error: &object::Error) -> bool {
        matches!(error, object::Error::Full) || (matches!(error, object::Error::Unavailable(_)) && self.lacks_drives())
    }

    /// Applies the buckets that had to wait at startup, and retries until all have succeeded.
    async fn apply_deferred_buckets(&self) {
        if self.deferred_buckets.is_empty() {
            return;
        }
        let worker = Worker::start("configured-buckets");
        let mut waiting = self.deferred_buckets.clone();
        loop {
            waiting = worker.pass(self.apply_buckets(waiting)).await;
            if waiting.is_empty() {
                return worker.finish();
            }
            tokio::time::sleep(DEFERRED_INTERVAL).await;
        }
    }

    /// Creates or updates these buckets, and returns those that failed.
    async fn apply_buckets(&self, buckets: Vec<config::BucketSettings>) -> Vec<config::BucketSettings> {
        let mut failed = Vec::new();
        for bucket in buckets {
            match self.make_bucket(&bucket).await {
                Ok(()) => tracing::info!(bucket = bucket.name, "The bucket's configuration was applied."),
                Err(error) => {
                    worker::fail(
                        "Cannot apply the configuration of a bucket; will retry.",
                        format_args!("bucket {}: {error}", bucket.name),
                    );
                    failed.push(bucket);
                }
            }
        }
        failed
    }

    fn lacks_drives(&self) -> bool {
        self.objects.sets.drives().iter().any(|drive| drive.health().offline.is_some())
    }

    /// Creates a bucket and sets its quota. On an existing bucket, it also enables Object Lock, and versioning if nobody has
    /// asked for that yet, where they are configured. Later changes by users stay.
    async fn make_bucket(&self, bucket: &config::BucketSettings) -> Result<(), object::Error> {
        self.ensure_bucket(bucket).await?;
        let quota = Quota { bytes: bucket.quota_bytes, objects: bucket.quota_objects };
        self.objects.quotas.configure_quota(&bucket.name, quota).await.map(drop)
    }

    async fn ensure_bucket(&self, bucket: &config::BucketSettings) -> Result<(), object::Error> {
        let config::BucketSettings { name, versioning, object_lock, .. } = bucket;
        let state = if *versioning { Versioning::Enabled } else { Versioning::Unversioned };
        let exists = self.objects.buckets.has_bucket(name).await;
        let made = match object_lock {
            _ if exists => Err(object::Error::BucketExists),
            true => self.objects.buckets.create_locked_bucket(name).await,
            false => self.objects.buckets.create_bucket(name, state).await,
        };
        if !matches!(made, Err(object::Error::BucketExists)) {
            return made.map(|_| ());
        }
        let held = self.objects.buckets.bucket_to_read(name).await?;
        if *versioning && (held.versioning == Versioning::Unversioned || held.is_versioning_automatic()) {
            self.objects.bucket_admin.set_versioning(name, Versioning::Enabled).await?;
        }
        if *object_lock && held.lock.is_none() {
            self.objects.buckets.set_lock(name, BucketLock::default()).await?;
        }
        Ok(())
    }

    /// Keeps the buckets as they are configured, until `stop` is cancelled.
    pub(super) async fn keep_buckets(&self, read: Option<ReadAgain>, stop: &CancellationToken) {
        tokio::join!(stop.run_until_cancelled(self.apply_deferred_buckets()), self.keep_quotas(read, stop));
    }

    /// Applies bucket quotas whenever they change in the configuration, until `stop` is cancelled. Errors in reading the
    /// configuration are logged by the task that reloads the accounts.
    async fn keep_quotas(&self, read: Option<ReadAgain>, stop: &CancellationToken) {
        let Some(read) = read else { return };
        let worker = Worker::start("quotas");
        while stop.run_until_cancelled(tokio::time::sleep(QUOTAS_INTERVAL)).await.is_some() {
            worker.pass(self.reload_quotas(read.clone())).await;
        }
    }

    async fn reload_quotas(&self, read: ReadAgain) {
        match tokio::task::spawn_blocking(move || read()).await {
            Ok(Ok(settings)) => {
                self.events.set_allowed_buckets(&settings.event_receivers);
                self.gate.rates.reload().await;
                self.set_quotas(&settings).await;
            }
            Ok(Err(error)) => worker::fail_quietly(error),
            Err(error) => worker::fail_quietly(error),
        }
    }

    fn declare_quotas(&self, settings: &Settings) {
        let limited = settings.buckets.iter().filter(|bucket| bucket.quota_bytes.or(bucket.quota_objects).is_some());
        self.objects.quotas.declare_quotas(limited.map(|bucket| bucket.name.clone()).collect());
    }

    async fn set_quotas(&self, settings: &Settings) {
        self.declare_quotas(settings);
        for bucket in &settings.buckets {
            let quota = Quota { bytes: bucket.quota_bytes, objects: bucket.quota_objects };
            match self.objects.quotas.configure_quota(&bucket.name, quota).await {
                Ok(false) | Err(object::Error::NoSuchBucket(_)) => {}
                Ok(true) => tracing::info!(bucket = bucket.name, ?quota, "Bucket quota changed."),
                Err(error) => worker::fail(
                    "Failed to change the bucket quota; will retry.",
                    format_args!("bucket {}: {error}", bucket.name),
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use storage_core::clock::SystemClock;
    use storage_model::version::Origin;
    use storage_services::config::BucketSettings;

    #[tokio::test]
    async fn a_quota_that_changes_in_the_configuration_counts_and_other_buckets_keep_theirs() {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = Settings::new(vec![dir.path().join("d0")], ([127, 0, 0, 1], 0).into());
        let bucket = |name: &str, quota_bytes| BucketSettings { name: name.into(), quota_bytes, ..Default::default() };
        settings.buckets = vec![bucket("first", None), bucket("second", Some(7))];
        let node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap();
        settings.buckets = vec![bucket("first", Some(5)), bucket("not-made-yet", Some(5))];
        node.set_quotas(&settings).await;
        let quota = async |name| node.objects.buckets.bucket_to_read(name).await.unwrap().quota.bytes;
        assert_eq!((quota("first").await, quota("second").await), (Some(5), Some(7)));
        settings.buckets = vec![bucket("first", None)];
        node.set_quotas(&settings).await;
        assert_eq!(quota("first").await, None);

        // A managed quota stays until the configuration declares one.
        node.objects.quotas.manage_quota("first", |held| Quota { bytes: Some(9), ..held }).await.unwrap();
        for (declared, expected) in [(None, Some(9)), (Some(9), Some(9)), (None, None)] {
            settings.buckets = vec![bucket("first", declared)];
            node.set_quotas(&settings).await;
            assert_eq!(
                (quota("first").await, node.objects.quotas.is_quota_declared("first")),
                (expected, declared.is_some())
            );
        }
        node.close().await;
    }

    #[tokio::test]
    async fn a_store_without_a_write_quorum_starts_and_applies_its_configuration_when_the_drives_return() {
        let dir = tempfile::tempdir().unwrap();
        let drive = |name: &str, slot: usize| dir.path().join(format!("{name}{slot}"));
        let mut settings = Settings::new((0..4).map(|slot| drive("d", slot)).collect(), ([127, 0, 0, 1], 0).into());
        let bucket = |name: &str, quota_bytes| BucketSettings { name: name.into(), quota_bytes, ..Default::default() };
        settings.buckets = vec![bucket("first", None)];
        StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap().close().await;

        (0..2).for_each(|slot| std::fs::rename(drive("d", slot), drive("away", slot)).unwrap());
        settings.buckets = vec![bucket("first", Some(5)), bucket("second", None)];
        let node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap();
        let (objects, stop) = (node.objects(), CancellationToken::new());
        let state = async || {
            let buckets = objects.buckets.list().await.ok()?;
            Some(buckets.iter().map(|bucket| bucket.quota.bytes).collect::<Vec<_>>())
        };
        assert_eq!(state().await, Some(vec![None]));
        let applied = async {
            (0..2).for_each(|slot| std::fs::rename(drive("away", slot), drive("d", slot)).unwrap());
            while state().await != Some(vec![Some(5), None]) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            stop.cancel();
        };
        let both = async { tokio::join!(node.run(stop.clone()), applied) };
        tokio::time::timeout(Duration::from_mins(1), both).await.expect("it is applied").0.unwrap();
    }
}
