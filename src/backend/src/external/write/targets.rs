//! Keeps one probed [`Target`] for each bucket that is written to.
use super::failed;
use crate::Error;
use crate::external::ExternalStore;
use crate::s3::probe::{self, Canary};
use crate::s3::{self, Dialect, Endpoint, Target};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::version::VersionId;

/// The time between checks of a bucket's versioning and Object Lock.
const RECHECK_MILLIS: u64 = 10_000;
/// How long the error of a failed probe is reused for the writes that waited for that probe.
const FAILURE_MILLIS: u64 = 500;

#[derive(Default)]
pub(super) struct Targets(Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<Probed>>>>>);

struct Probed {
    settings: (Endpoint, Option<Dialect>),
    at_millis: u64,
    target: Result<Arc<Target>, s3::Error>,
}

impl Targets {
    /// Returns the bucket's target, and probes it first if it is new or has changed.
    pub async fn get(&self, store: &ExternalStore, bucket: &str) -> Result<Arc<Target>, Error> {
        let slot = self.0.lock().entry(bucket.into()).or_default().clone();
        let mut slot = slot.lock().await;
        let settings = (store.rest().endpoint().clone(), store.settings().dialect);
        let now_millis = store.clock().now_millis();
        let known = slot.as_ref().filter(|probed| probed.settings == settings);
        let known = known.map(|probed| (probed.target.clone(), now_millis.abs_diff(probed.at_millis)));
        let target = match known {
            Some((Ok(target), age)) if age < RECHECK_MILLIS => return Ok(target),
            Some((Err(error), age)) if age < FAILURE_MILLIS => return Err(failed(bucket, error)),
            Some((Ok(target), _)) if is_unchanged(&target).await => Ok(target),
            _ => Box::pin(open(&settings.0, settings.1, bucket, now_millis)).await,
        };
        *slot = Some(Probed { settings, at_millis: store.clock().now_millis(), target: target.clone() });
        target.map_err(|error| failed(bucket, error))
    }

    /// Makes the next write to the bucket probe it again.
    pub fn forget(&self, bucket: &str) {
        self.0.lock().remove(bucket);
    }
}

/// Whether a bucket still has its versioning and Object Lock. A store that throttles must not get a whole probe for that,
/// and each write shows whether it has made a version.
async fn is_unchanged(target: &Target) -> bool {
    match target.check().await {
        Ok(has_lock) => has_lock == target.has_lock(),
        Err(error) => matches!(error, s3::Error::Busy(_)),
    }
}

async fn open(
    endpoint: &Endpoint,
    dialect: Option<Dialect>,
    bucket: &str,
    now_millis: u64,
) -> Result<Arc<Target>, s3::Error> {
    let canary = Canary { prefix: String::new(), id: VersionId::from_uuid(storage_drive::entropy::id()), now_millis };
    let target = probe::open(endpoint, bucket, dialect, &canary).await?;
    target.sweep("", now_millis).await;
    Ok(Arc::new(target))
}
