//! Checks whether a bucket can be a replication target, and detects its dialect. The probe reads the bucket's settings, then
//! writes and deletes a canary object under a reserved key. Problems are reported with reason codes.
//! `replicator/outbound/send/foreign/gate.rs` runs it before anything is sent, and rechecks the settings periodically.
mod leftover;

use super::cloud::Cloud;
use super::connect::Endpoint;
use super::dialect::uuid;
use super::error::of;
use super::rest::Rest;
use super::send::{NULL, PutOptions};
use super::vendor::Vendor;
use super::{Dialect, Error, Target, key};
use aws_sdk_s3::types::{BucketVersioningStatus, ObjectLockEnabled};
use backon::{ExponentialBuilder, Retryable};
use hyper::Method;
use isthmus_report::ReasonCode;
use leftover::Leftover;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Guards, Hlc, Order, Origin, Stamp, Version, VersionId, VersionKind};

/// The reserved key prefix of probe (canary) objects, which is appended to the rule's prefix.
pub const CANARY: &str = ".isthmus/canary/";
/// How long a canary is kept where the bucket has object lock and the credentials may not bypass it. The clocks may differ a little.
const RETENTION_MILLIS: u64 = 60_000;
/// The age in milliseconds after which a leftover probe (canary) object can be deleted. Its retention has expired by then.
pub const CANARY_MILLIS: u64 = 90_000;
/// The maximum number of leftover probe (canary) objects that are listed and removed at once.
const LEFTOVER_CANARIES_MAX: usize = 10_000;
const SWEPT_MAX: usize = 100;
const OTHER_ID: &str = "it assigned a different version ID";

/// The key prefix, version ID and timestamp of a probe (canary) object.
#[derive(Clone, Debug)]
pub struct Canary {
    pub prefix: String,
    pub id: VersionId,
    pub now_millis: u64,
}

/// Checks the target bucket and selects its S3 dialect (the vendor extensions to use). This is `want` if given. Otherwise it
/// is the first dialect with which the target preserves version IDs, or plain S3 if there is none.
///
/// # Errors
/// Any [`Error`]; [`Error::Unfit`] says what an operator must fix.
pub async fn open(endpoint: &Endpoint, bucket: &str, want: Option<Dialect>, canary: &Canary) -> Result<Target, Error> {
    probe(s3_target(endpoint, bucket).await?, want, canary).await
}

/// Like [`open`], for a rule's destination, which may be a mirror. `kms_key` replaces the bucket's default encryption.
pub async fn open_with_key(
    endpoint: &Endpoint,
    bucket: &str,
    want: Option<Dialect>,
    canary: &Canary,
    kms_key: Option<String>,
) -> Result<Target, Error> {
    let mut target = match Cloud::of(endpoint).filter(|_| want.is_none()) {
        Some(_) if kms_key.is_some() || !endpoint.path_style => {
            let message = "Azure and Google targets take neither a KMS key nor pathStyle: false; remove that setting";
            return Err(Error::unfit(ReasonCode::EndpointInvalid, message));
        }
        Some(cloud) => cloud.target(endpoint, bucket).await?,
        None => s3_target(endpoint, bucket).await?,
    };
    target.encryption.kms_key = kms_key;
    target.is_destination = true;
    probe(target, want, canary).await
}

async fn s3_target(endpoint: &Endpoint, bucket: &str) -> Result<Target, Error> {
    let rest = Rest::new(endpoint).await.map_err(|message| Error::unfit(ReasonCode::EndpointInvalid, message))?;
    Ok(Target::new(rest, bucket.into(), Dialect::Aws, false))
}

async fn probe(mut target: Target, want: Option<Dialect>, canary: &Canary) -> Result<Target, Error> {
    target.dialect = want.unwrap_or(Dialect::Aws);
    target.has_lock = target.check().await?;
    if target.is_mirror() {
        return target.try_mirror(canary).await.map(|()| target);
    }
    if let Some(leftover) = target.find_leftover(canary).await? {
        return probe_with(target, want, &leftover, canary).await;
    }
    if want.is_some() {
        return match target.try_canary(canary).await {
            Ok(true) => Ok(target),
            Ok(false) => Err(changed_ids_error(target.dialect, OTHER_ID)),
            Err(Error::Refused(said) | Error::Denied(said)) if target.dialect.keeps_ids() => {
                Err(changed_ids_error(target.dialect, &said))
            }
            Err(e) => Err(e),
        };
    }

    // If a canary cannot be deleted, its dialect is the last one that is tried. So the server's own comes first.
    let dialects = match target.rest.vendor() {
        Some(Vendor::Ceph) => [Dialect::Ceph, Dialect::MinIO, Dialect::RustFs],
        Some(Vendor::RustFs) => [Dialect::RustFs, Dialect::MinIO, Dialect::Ceph],
        Some(Vendor::Minio) | None => [Dialect::MinIO, Dialect::RustFs, Dialect::Ceph],
    };
    for dialect in dialects {
        target.dialect = dialect;
        match target.try_canary(canary).await {
            Ok(true) => return with_detected(target, dialect).await,
            // The target does not know such requests, or assigns its own ids.
            Ok(false) | Err(Error::Refused(_) | Error::Denied(_) | Error::NotFound) => {}
            Err(e) => return Err(e),
        }
        target.dialect = Dialect::Aws;
        if let Some(leftover) = target.find_leftover(canary).await? {
            return probe_with(target, None, &leftover, canary).await;
        }
    }
    target.try_canary(canary).await?;
    Ok(target)
}

/// Completes a probe with the probe (canary) object that an earlier probe has left behind.
async fn probe_with(
    mut target: Target,
    want: Option<Dialect>,
    leftover: &Leftover,
    canary: &Canary,
) -> Result<Target, Error> {
    match (want, leftover.trial()) {
        (None, Some((dialect, true))) => target = with_detected(target, dialect).await?,
        (Some(want), Some((tried, false))) if want == tried && want.keeps_ids() => {
            return Err(changed_ids_error(want, OTHER_ID));
        }
        _ => {}
    }
    target.try_leftover(leftover, canary).await?;
    Ok(target)
}

/// Sets the dialect in which the target has kept a version ID. RustFS also understands most of MinIO's.
async fn with_detected(mut target: Target, dialect: Dialect) -> Result<Target, Error> {
    let is_rustfs = dialect == Dialect::MinIO && target.server().await?.to_ascii_lowercase().contains("rustfs");
    target.dialect = if is_rustfs { Dialect::RustFs } else { dialect };
    Ok(target)
}

/// Returns the version ID of a canary, from which its dialect can be told. `place` is 1 for its delete marker.
fn canary_id(base: VersionId, dialect: Dialect, place: u8) -> VersionId {
    let mut id = *base.as_bytes();
    id[15] = id[15].wrapping_add(place).wrapping_add(16 * dialect as u8);
    VersionId::from_bytes(id)
}

fn drops_metadata() -> Error {
    let message =
        "the endpoint does not return user metadata, which identifies replicas, so it cannot be a replication target";
    Error::unfit(ReasonCode::TargetDropsMetadata, message)
}

fn changed_ids_error(dialect: Dialect, said: &str) -> Error {
    let name = dialect.name();
    let message = format!(
        "the endpoint does not keep version ids in the dialect {name}; set spec.s3.dialect of the Peer to Auto or AWS, or grant the credentials permission to replicate ({said})"
    );
    Error::unfit(ReasonCode::TargetChangesVersionIds, message)
}

impl Target {
    /// Checks that the bucket exists and is versioned; returns whether it supports retention and legal hold.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn check(&self) -> Result<bool, Error> {
        if self.is_mirror() {
            // Reading an absent object is the cheapest request, and needs no permission on the bucket itself.
            self.requests_sent.fetch_add(1, Ordering::Relaxed);
            return match self.request(Method::GET, &format!("{CANARY}absent")).send().await {
                Ok(_) | Err(Error::NotFound) => Ok(false),
                Err(e) => Err(self.name_missing_permission(e, "read objects", "s3:GetObject")),
            };
        }
        self.requests_sent.fetch_add(2, Ordering::Relaxed);
        let request = self.client.get_bucket_versioning().bucket(&self.bucket).customize();
        let versioning = request
            .mutate_request(|request| _ = request.headers_mut().insert(storage_s3::ACTUAL_VERSIONING, "true"))
            .send();
        match versioning.await.map_err(of) {
            Ok(versioning) if versioning.status() == Some(&BucketVersioningStatus::Enabled) => {}
            Ok(_) => return Err(self.unversioned()),
            Err(Error::NotFound) => {
                let message =
                    format!("bucket {} does not exist at the endpoint; create it with versioning enabled", self.bucket);
                return Err(Error::unfit(ReasonCode::TargetBucketNotFound, message));
            }
            Err(Error::Refused(said) | Error::Denied(said)) => {
                return Err(versioning_denied_error(&self.bucket, &said));
            }
            // Some servers answer in another format: the canary will show whether the bucket is versioned.
            Err(Error::Unreadable(_)) => {}
            Err(e) => return Err(e),
        }
        let lock = self.client.get_object_lock_configuration().bucket(&self.bucket).send();
        match lock.await.map_err(of) {
            Ok(lock) => {
                let rule = lock.object_lock_configuration().and_then(|c| c.rule());
                self.default_retention.set(rule.and_then(|rule| rule.default_retention()));
                let enabled = lock.object_lock_configuration().and_then(|c| c.object_lock_enabled());
                Ok(enabled == Some(&ObjectLockEnabled::Enabled))
            }
            // The bucket has no configuration, the server has no such feature, or the credentials may not read it.
            Err(Error::NotFound | Error::Refused(_) | Error::Denied(_) | Error::Unreadable(_)) => Ok(false),
            Err(e) => Err(e),
        }
    }

    pub(super) fn unversioned(&self) -> Error {
        let message = format!(
            "bucket {} at the endpoint is not versioned; enable versioning there (this can take 15 minutes to apply)",
            self.bucket
        );
        Error::unfit(ReasonCode::TargetNotVersioned, message)
    }

    /// Probes the target again by writing and deleting a canary object, using the dialect already selected.
    ///
    /// # Errors
    /// Any [`Error`]; [`Error::Unfit`]: nothing can be sent to this bucket.
    pub async fn try_again(&self, canary: &Canary) -> Result<(), Error> {
        if self.is_mirror() {
            return self.try_mirror(canary).await;
        }
        match self.find_leftover(canary).await? {
            Some(leftover) => self.try_leftover(&leftover, canary).await,
            None => self.try_canary(canary).await.map(drop),
        }
    }

    /// Writes a canary object and a delete marker, and purges both. Returns whether the target kept our ids (plain S3
    /// need not).
    async fn try_canary(&self, canary: &Canary) -> Result<bool, Error> {
        let version = self.canary(canary, VersionKind::Object, 0);
        let birth = version.birth.as_ref().expect("it was just born");
        let options = PutOptions { object_lock: true, now_millis: canary.now_millis };
        let put = match self.put(&version, birth, &options, None).await {
            Ok(id) => id,
            Err(e) => {
                if e.is_unfit_for(ReasonCode::TargetNotVersioned) {
                    self.purge_quietly(&version, NULL).await;
                }
                return Err(self.may_not_write(e));
            }
        };
        let is_kept = |id: &str, of: &Version| !self.dialect.keeps_ids() || id == uuid(of.id);
        let mut ids_kept = is_kept(&put, &version);
        if !ids_kept {
            self.purge_quietly(&version, &put).await;
            return Ok(false);
        }
        let head = self.head(&version.key, &put).await;
        let has_metadata = head.as_ref().is_ok_and(|h| h.as_ref().is_some_and(|h| h.identity.is_some()));
        let has_md5 = head.as_ref().is_ok_and(|h| h.as_ref().is_some_and(|h| h.etag == birth.etag));
        self.has_md5_etags.store(has_md5, Ordering::Relaxed);
        let is_ceph = self.is_ceph(&version.key, &put).await;
        let listed = self.versions_of(&version.key).await;
        let marker = self.canary(canary, VersionKind::DeleteMarker, 1);
        let marked = self.put_marker(&marker).await;
        self.purge_quietly(&version, &put).await;
        if let Ok(id) = &marked {
            ids_kept = is_kept(id, &marker);
            self.purge_quietly(&marker, id).await;
        }
        head.map_err(|e| self.may_not_read(e))?;
        listed.map_err(|e| self.may_not_list(e))?;
        marked.map_err(|e| self.may_not_delete(e))?;
        if !has_metadata {
            return Err(drops_metadata());
        }
        self.owner_acl.set_needed(is_ceph? && ids_kept);
        Ok(ids_kept)
    }

    async fn try_unusual_key(&self, canary: &Canary) -> Result<bool, Error> {
        // A canary that an earlier probe could not delete still shows whether the target keeps the key.
        let unusual = format!("{CANARY}/./");
        let left = self.versions_in(None, None, &format!("{}{CANARY}", canary.prefix), LEFTOVER_CANARIES_MAX).await?;
        if left.iter().flatten().any(|found| found.key.contains(&unusual)) {
            return Ok(true);
        }

        let mut version = self.canary(canary, VersionKind::Object, 0);
        version.key = version.key.replace(CANARY, &unusual);
        let birth = version.birth.as_ref().expect("it was just born");
        let options = PutOptions { object_lock: true, now_millis: canary.now_millis };
        let id = match self.put(&version, birth, &options, None).await {
            Err(Error::Refused(_)) => return Ok(false),
            // A proxy that cleans the path breaks the signature, or redirects.
            Err(error)
                if matches!(error.unfit_reason(), Some(ReasonCode::CredentialsInvalid | ReasonCode::WrongRegion)) =>
            {
                return self.check().await.map(|_| false);
            }
            id => id?,
        };
        let listed = self.versions_in(None, None, &format!("{}{CANARY}", canary.prefix), LEFTOVER_CANARIES_MAX).await;
        self.purge_quietly(&version, &id).await;
        Ok(listed?.is_some_and(|all| all.iter().any(|found| found.key == version.key)))
    }

    /// Deletes old probe (canary) objects that were left behind because of Object Lock or a crash.
    pub async fn sweep(&self, prefix: &str, now_millis: u64) {
        let Ok(Some(left)) = self.versions_in(None, None, &format!("{prefix}{CANARY}"), LEFTOVER_CANARIES_MAX).await
        else {
            return;
        };
        for one in left.into_iter().take(SWEPT_MAX) {
            // A canary's name begins with its creation time. A recent one may be in use by another link.
            let name = one.key.rsplit('/').next().unwrap_or_default();
            let made: u64 = name.split('-').next().and_then(|millis| millis.parse().ok()).unwrap_or_default();
            if made + CANARY_MILLIS < now_millis {
                self.purge_quietly(&Version::blank(&one.key, VersionId::from_bytes([1; 16])), &one.remote_id).await;
            }
        }
    }

    fn canary(&self, canary: &Canary, kind: VersionKind, place: u8) -> Version {
        let id = canary_id(canary.id, self.dialect, place);
        let key = format!("{}{CANARY}{}-{}", canary.prefix, canary.now_millis, canary.id);
        let (hlc, origin) = (Hlc::from_millis(canary.now_millis + u64::from(place)), Origin::new("canary"));
        // The canary gets a retention of its own, because the bucket's default may last for years.
        let until_millis = canary.now_millis + RETENTION_MILLIS;
        let retention = self.has_lock.then_some(Retention { mode: RetentionMode::Governance, until_millis });
        let birth = Birth {
            // The MD5 of an empty object.
            etag: "d41d8cd98f00b204e9800998ecf8427e".into(),
            guards: Guards::at_birth(retention, false, &Stamp::new(hlc, origin.clone())),
            ..Birth::blank(Order { hlc, origin, version_id: id }, kind)
        };
        Version { birth: Some(birth), ..Version::blank(&key, id) }
    }

    /// Purges a canary without reporting errors: if a lock or missing rights prevent it, a few bytes stay under the
    /// reserved key.
    async fn purge_quietly(&self, version: &Version, remote_id: &str) {
        // The bucket's clients would see the object until a later probe sweeps it.
        let pauses = ExponentialBuilder::default().with_min_delay(Duration::from_millis(50)).with_max_times(4);
        let purge = (|| self.purge(version, remote_id)).retry(pauses).when(|error| matches!(error, Error::Busy(_)));
        if let Err(e) = Box::pin(purge).await {
            tracing::debug!(key = version.key, error = %e, "Could not delete the probe object at the S3 endpoint.");
        }
    }

    /// The name that the server gives itself.
    async fn server(&self) -> Result<String, Error> {
        Ok(self.request(Method::HEAD, "").send().await?.header("server").unwrap_or_default().to_owned())
    }

    fn may_not_write(&self, e: Error) -> Error {
        let mut rights = "s3:PutObject and, with SSE-KMS, kms:GenerateDataKey".to_owned();
        if self.has_lock {
            rights += ", and s3:PutObjectRetention for Object Lock";
        }
        if self.dialect.orders_by_time() && self.rest.vendor().is_some() {
            rights += ", and s3:ReplicateObject and s3:ReplicateDelete unless the dialect is set to AWS";
        }
        self.name_missing_permission(e, "write objects", &rights)
    }

    fn may_not_read(&self, e: Error) -> Error {
        self.name_missing_permission(e, "read objects", "s3:GetObject and s3:GetObjectVersion")
    }

    fn may_not_list(&self, e: Error) -> Error {
        self.name_missing_permission(e, "list versions", "s3:ListBucketVersions")
    }

    fn may_not_delete(&self, e: Error) -> Error {
        self.name_missing_permission(e, "delete objects", "s3:DeleteObject")
    }

    /// Adds the name of the missing permission to an error, if the request was denied.
    fn name_missing_permission(&self, e: Error, what: &str, right: &str) -> Error {
        let Error::Denied(said) = e else { return e };
        let right = if self.is_mirror() { "reading, writing, listing and deleting" } else { right };
        let message = format!(
            "the credentials lack permission to {what} at the target ({said}); allow {right} (may take minutes to apply)"
        );
        Error::unfit(ReasonCode::AccessDenied, message)
    }

    /// Whether the target can store a key. Any request for another key could change a different object. The first unusual
    /// key causes a probe below `prefix`.
    pub async fn can_store(&self, key: &str, prefix: &str, now_millis: u64) -> Result<bool, Error> {
        if let Some(cloud) = self.cloud {
            return Ok(cloud.can_store(key));
        }
        if key::is_portable(key) {
            return Ok(true);
        }
        if self.dialect.has_folders() || self.rest.vendor() == Some(Vendor::Minio) {
            return Ok(false);
        }
        let canary =
            Canary { prefix: prefix.into(), id: VersionId::from_uuid(storage_drive::entropy::id()), now_millis };
        self.keeps_all_keys.get_or_try_init(|| Box::pin(self.try_unusual_key(&canary))).await.copied()
    }
}

fn versioning_denied_error(bucket: &str, said: &str) -> Error {
    let message = format!(
        "the credentials lack permission to read the versioning state of bucket {bucket} ({said}); allow s3:GetBucketVersioning"
    );
    Error::unfit(ReasonCode::AccessDenied, message)
}
