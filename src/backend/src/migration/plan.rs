//! Predicts a migration: its size, its duration, and everything that it cannot carry over. It only reads from the old store.
//!
//! `contents` lists each bucket one page at a time, `sample` reads a few versions, and `text` formats the result.
mod contents;
mod requests;
mod sample;
mod text;

use super::error::Error;
use super::finding::{Finding, Severity};
use super::old_store::{is_minio, list_buckets};
use super::settings::fetch;
use super::{accounts, settings};
use crate::s3::rest::Rest;
use isthmus_report::ReasonCode;
use sample::Sample;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_object::Versioning;
use storage_object::bucket::name;

/// The subject of findings about the old store as a whole.
const SUBJECT: &str = "old store";
/// The notes that apply to every migration from MinIO, because no request can check them.
const MINIO_NOTES: [(&str, &str); 4] = [
    (
        "MinioCompatibility",
        "the migration turns on store.minio_compatibility for its buckets and for new ones, so any signing region, leading \
      slashes, canned ACLs and UTF-8 in metadata work as at MinIO; set it to true at the sites that you replicate to",
    ),
    (
        "HiddenKeys",
        "MinIO does not list a/b while an object named a exists, and such keys are sure to be copied only if written \
      through this site; if applications have such keys, remove all versions of the shorter one first",
    ),
    (
        "TemporaryCredentials",
        "STS sessions and identity providers are not copied; clients must request new credentials here",
    ),
    (
        "ServerSettings",
        "server settings are not copied; for MinIO's behavior, review store.region, store.s3_domains, \
      store.cors_allowed_origins, store.minio_event_format and store.minio_public_metrics",
    ),
];

/// What a migration would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The URL of the old store.
    pub from: String,
    pub buckets: Vec<BucketPlan>,
    /// The accounts that would be imported, or `None` if they could not be read.
    pub accounts: Option<accounts::Summary>,
    /// The time to read everything at the speed of a short sample, or `None` if a listing or the sample failed.
    pub estimated_seconds: Option<u64>,
    /// All findings, the most severe first.
    pub findings: Vec<Finding>,
}

/// One bucket of a plan. Whatever could not be read is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPlan {
    pub name: String,
    pub size: Option<Size>,
    /// The names of the settings that would be copied.
    pub settings: Option<Vec<String>>,
}

/// The contents of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// The number of object versions, without delete markers.
    pub versions: u64,
    pub delete_markers: u64,
    pub bytes: u64,
}

impl Plan {
    /// Whether something must be fixed before the migration can finish.
    pub fn has_blockers(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Blocker)
    }
}

/// Plans the migration of `buckets`, or of all buckets if there are none. `export` replaces MinIO's current accounts.
///
/// # Errors
/// The old store is unreachable or rejects the credentials. A problem with one bucket or permission is a finding instead.
pub async fn plan(rest: &Rest, buckets: &[String], export: Option<&[u8]>) -> Result<Plan, Error> {
    // The listing also verifies the credentials, but named buckets need no permission for it.
    let names: BTreeSet<String> = match list_buckets(rest).await {
        all if buckets.is_empty() => all?.into_iter().collect(),
        Err(error) if error.reason != ReasonCode::AccessDenied => return Err(error),
        _ => buckets.iter().cloned().collect(),
    };
    let is_minio = is_minio(rest).await?;
    let mut plan = Plan { from: rest.endpoint().url.clone(), ..Plan::default() };
    match accounts::preview(rest, export).await {
        Ok(mut summary) => {
            plan.findings.append(&mut summary.findings);
            plan.accounts = Some(summary);
        }
        Err(error) => plan.findings.push(Finding::failure(accounts::SUBJECT, error)),
    }
    let mut sample = Sample::default();
    for name in names {
        plan.buckets.push(plan_bucket(rest, &name, is_minio, &mut sample, &mut plan.findings).await);
    }
    if let Some(sizes) = plan.buckets.iter().map(|bucket| bucket.size).collect::<Option<Vec<_>>>() {
        plan.findings.push(Finding::note("Requests", SUBJECT, requests::describe(&sizes, is_minio)));
        match sample.estimate_seconds(rest).await {
            Ok(seconds) => plan.estimated_seconds = Some(seconds),
            Err(error) => plan.findings.push(Finding::warning("SampleFailed", SUBJECT, error.message)),
        }
    }
    if is_minio {
        plan.findings.extend(MINIO_NOTES.map(|(code, message)| Finding::note(code, SUBJECT, message)));
    } else {
        let message = "its listings do not show encryption; SSE-C versions cannot be copied, and SSE-KMS versions need \
            a master key here";
        plan.findings.push(Finding::note("EncryptionUnknown", SUBJECT, message));
    }
    let message = "writes were not tested; the access key needs permission for all that applications do, because their \
        requests are forwarded with it";
    plan.findings.push(Finding::note("WritesUntested", SUBJECT, message));
    let message =
        "the site was not checked; it refuses a bucket that already has objects there, or that a peer may write to";
    plan.findings.push(Finding::note("SiteUnchecked", "new site", message));
    plan.findings.sort();
    plan.findings.dedup();
    Ok(plan)
}

async fn plan_bucket(
    rest: &Rest,
    bucket: &str,
    is_minio: bool,
    sample: &mut Sample,
    findings: &mut Vec<Finding>,
) -> BucketPlan {
    let subject = format!("bucket {bucket}");
    let mut plan = BucketPlan { name: bucket.to_owned(), ..BucketPlan::default() };
    if let Err(error) = name::check(bucket) {
        findings.push(Finding::blocker("BucketName", &subject, format!("{error}; select only the other buckets")));
        return plan;
    }
    let fetched = fetch::all(rest, bucket, is_minio).await;
    // Each missing permission is worth a finding, but other errors usually have one cause.
    if let Some(error) = fetched.errors.iter().find(|error| error.reason != ReasonCode::AccessDenied) {
        findings.push(Finding::failure(&subject, error.clone()));
        return plan;
    }
    let mut errors = fetched.errors.clone();
    match settings::convert(bucket, &fetched) {
        Ok(settings) => {
            plan.settings = errors.is_empty().then(|| setting_names(&settings));
            findings.extend(settings.findings.into_iter().chain(settings.requirements));
        }
        Err(error) => errors.push(error),
    }
    match contents::list(rest, bucket, is_minio, sample).await {
        Ok(contents) => {
            plan.size = Some(contents.size);
            findings.extend(contents.findings(&subject));
            if let Some(version) = &contents.readable {
                errors.extend(
                    version.missing_permissions(rest, is_minio, fetched.documents.contains_key(&fetch::LOCK)).await,
                );
            }
        }
        Err(error) => errors.push(error),
    }
    findings.extend(errors.into_iter().map(|error| Finding::failure(&subject, error)));
    plan
}

fn setting_names(settings: &settings::Settings) -> Vec<String> {
    let mirror = &settings.mirror;
    let flags = [
        ("versioning", settings.versioning() == Versioning::Enabled),
        ("suspended versioning", settings.versioning() == Versioning::Suspended),
        ("Object Lock", settings.object_lock()),
        ("encryption", mirror.source.default_encryption.is_some()),
        ("quota", mirror.quota_bytes.is_some_and(|bytes| bytes > 0)),
        ("notifications", mirror.notifications.is_some()),
        ("public access block", mirror.public_access_block.is_some()),
    ];
    let names = flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name));
    names.chain(mirror.source.texts.keys().map(|setting| setting.name())).map(String::from).collect()
}
