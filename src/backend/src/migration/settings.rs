//! Copies a bucket's settings from the old store. `fetch` reads them, `convert` puts them into this store's terms, and the
//! store applies them in one request.
mod convert;
pub(super) mod fetch;

use super::error::Error;
use super::finding::Finding;
use super::old_store::is_minio;
use crate::s3::rest::Rest;
use crate::{self as store, ProvisionRequest, Provisioning};
pub(super) use convert::convert;
use isthmus_report::ReasonCode;
use std::time::Duration;
use storage_object::Versioning;
use storage_s3::provision::settings::BucketMirror;

/// All settings of one bucket of the old store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub(super) mirror: BucketMirror,
    /// The settings that no isthmus store can have.
    pub(super) findings: Vec<Finding>,
    /// The master keys, tiers and notification targets that the local store must have.
    pub(super) requirements: Vec<Finding>,
    /// Whether the default encryption is only what the old store gives every bucket. It is kept if there is a master key.
    is_encryption_automatic: bool,
    pub is_from_minio: bool,
    /// The prefixes below which the old store's lifecycle rules delete.
    pub expiring_prefixes: Vec<String>,
}

/// How often a migration copies settings and accounts. It bounds how long a key that was revoked at the old store works here.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

impl Settings {
    /// Whether the bucket has Object Lock.
    pub fn object_lock(&self) -> bool {
        self.mirror.source.object_lock
    }

    /// Returns the bucket's versioning state.
    pub fn versioning(&self) -> Versioning {
        self.mirror.versioning()
    }
}

/// Reads a bucket's settings from the old store.
///
/// # Errors
/// A setting could not be read, or it protects data and this store cannot enforce it.
pub async fn read(rest: &Rest, bucket: &str) -> Result<Settings, Error> {
    let fetched = fetch::all(rest, bucket, is_minio(rest).await?).await;
    match fetched.errors.first() {
        Some(error) => Err(error.clone()),
        None => convert(bucket, &fetched),
    }
}

/// Returns what [`apply`] would, and changes nothing.
///
/// # Errors
/// As [`apply`].
pub async fn check(settings: &Settings, store: &dyn Provisioning) -> Result<Vec<Finding>, Error> {
    send(settings, store, true).await
}

/// Gives the local bucket exactly these settings, and creates it if necessary. Returns what was left out.
///
/// # Errors
/// The store is unavailable, or lacks a master key or a user that the settings need. The local bucket may also have
/// versioning or Object Lock while the old one does not.
pub async fn apply(settings: &Settings, store: &dyn Provisioning) -> Result<Vec<Finding>, Error> {
    send(settings, store, false).await
}

async fn send(settings: &Settings, store: &dyn Provisioning, is_dry_run: bool) -> Result<Vec<Finding>, Error> {
    let mut mirror = BucketMirror { is_dry_run, ..settings.mirror.clone() };
    let mut answer = store.provision(ProvisionRequest::Mirror(Box::new(mirror.clone()))).await;
    let mut unencrypted = None;
    if settings.is_encryption_automatic
        && let Err(store::Error::Invalid(why)) = answer
    {
        unencrypted = Some(format!("its objects are stored without encryption: {why}"));
        mirror.source.default_encryption = None;
        answer = store.provision(ProvisionRequest::Mirror(Box::new(mirror))).await;
    }
    let answer = answer?.ok_or_else(|| Error {
        reason: ReasonCode::StoreRefused,
        message: "the local store cannot copy bucket settings".into(),
    })?;
    let subject = format!("bucket {}", settings.mirror.bucket);
    let skipped = answer.skipped.into_iter().map(|message| Finding::warning("RuleSkipped", &subject, message));
    let unencrypted = unencrypted.map(|message| Finding::warning("MasterKeyNeeded", &subject, message));
    Ok(settings.findings.iter().cloned().chain(skipped).chain(unencrypted).collect())
}
