//! The S3 Object Lock operations: bucket configuration, retention and legal hold, and the related request and response
//! headers.
//!
//! Source of errors and messages: Amazon S3 API Reference, PutObjectLockConfiguration, PutObjectRetention.
use crate::handler::{MILLIS_MAX, S3Handler, timestamp, traced, version_id};
use crate::security::access::sender;
use s3s::dto::{
    DefaultRetention as DefaultRetentionRule, GetObjectLegalHoldInput, GetObjectLegalHoldOutput,
    GetObjectLockConfigurationInput, GetObjectLockConfigurationOutput, GetObjectRetentionInput,
    GetObjectRetentionOutput, ObjectLockConfiguration, ObjectLockEnabled, ObjectLockLegalHold,
    ObjectLockLegalHoldStatus, ObjectLockRetention, ObjectLockRetentionMode, ObjectLockRule, PutObjectLegalHoldInput,
    PutObjectLockConfigurationInput, PutObjectRetentionInput, Timestamp, TimestampFormat,
};
use s3s::{S3Request, S3Result, s3_error};
use storage_model::version::guard::{Retention, RetentionMode};
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::{BucketLock, Error, OpenedVersion, Protection};

/// Parses the retention and legal hold in the Object Lock headers of a write request.
macro_rules! asked {
    ($input:expr) => {
        $crate::object::lock::protection(
            $input.object_lock_mode.as_ref().map(|m| m.as_str()),
            $input.object_lock_retain_until_date.as_ref(),
            $input.object_lock_legal_hold_status.as_ref().map(|s| s.as_str()),
        )
    };
}
pub(crate) use asked;

/// Sets the Object Lock headers of a response from a version's retention and legal hold.
macro_rules! show {
    ($out:expr, $guards:expr) => {{
        let guards = $guards;
        let retention = guards.retention();
        $out.object_lock_mode = retention.map(|r| s3s::dto::ObjectLockMode::from_static(r.mode.name()));
        $out.object_lock_retain_until_date = retention.map(|r| timestamp(r.until_millis));
        $out.object_lock_legal_hold_status =
            guards.was_held().then(|| $crate::object::lock::hold_status(guards.is_held()));
    }};
}
pub(crate) use show;

/// Parses the Object Lock request headers into the requested retention and legal hold.
pub fn protection(mode: Option<&str>, until: Option<&Timestamp>, hold: Option<&str>) -> S3Result<Protection> {
    let retention = match (mode, until) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode =
                RetentionMode::named(mode).ok_or_else(|| s3_error!(InvalidArgument, "Unknown wormMode directive."))?;
            Some(Retention { mode, until_millis: millis(until)? })
        }
        _ => {
            let both = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied.";
            return Err(s3_error!(InvalidArgument, "{both}"));
        }
    };
    let legal_hold = match hold {
        None | Some(ObjectLockLegalHoldStatus::OFF) => false,
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(_) => return Err(s3_error!(InvalidArgument, "Legal Hold must be either of 'ON' or 'OFF'.")),
    };
    Ok(Protection { retention, legal_hold })
}

pub fn hold_status(is_held: bool) -> ObjectLockLegalHoldStatus {
    let status = if is_held { ObjectLockLegalHoldStatus::ON } else { ObjectLockLegalHoldStatus::OFF };
    ObjectLockLegalHoldStatus::from_static(status)
}

/// Converts a date in a request to Unix milliseconds. Dates before 1970 become 0, which is still in the past.
pub fn millis(date: &Timestamp) -> S3Result<u64> {
    let unreadable = || s3_error!(InvalidArgument, "The retain until date is not valid.");
    let mut text = Vec::new();
    date.format(TimestampFormat::EpochSeconds, &mut text).map_err(|_| unreadable())?;
    let seconds: f64 = String::from_utf8(text).ok().and_then(|t| t.parse().ok()).ok_or_else(unreadable)?;
    Ok(((seconds * 1000.0).round() as u64).min(MILLIS_MAX))
}

pub async fn bucket(
    handler: &S3Handler,
    input: GetObjectLockConfigurationInput,
) -> S3Result<GetObjectLockConfigurationOutput> {
    let bucket = handler.objects.buckets.bucket_to_read(&input.bucket).await.map_err(|e| handler.unread(e))?;
    let none = || {
        let why = "Object Lock configuration does not exist for this bucket.";
        s3_error!(ObjectLockConfigurationNotFoundError, "{why}")
    };
    let lock = bucket.lock.ok_or_else(none)?;
    let rule = |default: DefaultRetention| {
        let (days, years) = match default.period {
            Period::Days(days) => (Some(days), None),
            Period::Years(years) => (None, Some(years)),
        };
        let days = days.and_then(|n| i32::try_from(n).ok());
        let mode = Some(ObjectLockRetentionMode::from_static(default.mode.name()));
        let years = years.and_then(|n| i32::try_from(n).ok());
        ObjectLockRule { default_retention: Some(DefaultRetentionRule { days, mode, years }) }
    };
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    let configuration = ObjectLockConfiguration { object_lock_enabled, rule: lock.default_retention.map(rule) };
    Ok(GetObjectLockConfigurationOutput { object_lock_configuration: Some(configuration) })
}

pub async fn set_bucket(handler: &S3Handler, input: PutObjectLockConfigurationInput) -> S3Result<()> {
    let malformed = || {
        s3_error!(
            MalformedXML,
            "ObjectLockEnabled must be Enabled, and a rule must have a Mode and either Days or Years."
        )
    };
    let asked = input.object_lock_configuration.ok_or_else(malformed)?;
    if asked.object_lock_enabled.as_ref().map(|e| e.as_str()) != Some(ObjectLockEnabled::ENABLED) {
        return Err(malformed());
    }
    let default = match asked.rule {
        None => None,
        Some(rule) => {
            let rule = rule.default_retention.ok_or_else(malformed)?;
            let mode = rule.mode.as_ref().and_then(|m| RetentionMode::named(m.as_str())).ok_or_else(malformed)?;
            Some(DefaultRetention { mode, period: period(rule.days, rule.years).ok_or_else(malformed)?? })
        }
    };
    let done = handler.objects.buckets.set_lock(&input.bucket, BucketLock { default_retention: default }).await;
    done.map_err(|error| match error {
        Error::Conflict(why) => s3_error!(InvalidBucketState, "{why}"),
        other => handler.fail(other),
    })?;
    Ok(())
}

/// Parses the period of a default retention. Returns `None` unless exactly one of `days` and `years` is given.
fn period(days: Option<i32>, years: Option<i32>) -> Option<S3Result<Period>> {
    let not_positive = || s3_error!(InvalidArgument, "Default retention period must be a positive integer value.");
    let count = |n: i32| u32::try_from(n).map_err(|_| not_positive());
    match (days, years) {
        (Some(days), None) => Some(count(days).map(Period::Days)),
        (None, Some(years)) => Some(count(years).map(Period::Years)),
        _ => None,
    }
}

pub async fn retention(handler: &S3Handler, input: GetObjectRetentionInput) -> S3Result<GetObjectRetentionOutput> {
    let opened = open_locked(handler, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let retention = opened.version().guards().retention().ok_or_else(no_lock_configuration)?;
    let mode = Some(ObjectLockRetentionMode::from_static(retention.mode.name()));
    let retain_until_date = Some(timestamp(retention.until_millis));
    Ok(GetObjectRetentionOutput { retention: Some(ObjectLockRetention { mode, retain_until_date }) })
}

pub async fn set_retention(handler: &S3Handler, request: S3Request<PutObjectRetentionInput>) -> S3Result<()> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("PutObjectRetention", &input.bucket, &input.key, &headers, &extensions);
    let malformed =
        || s3_error!(MalformedXML, "Specify both Mode and RetainUntilDate, or neither to remove the retention.");
    let asked = input.retention.ok_or_else(malformed)?;
    let asked = match (asked.mode, asked.retain_until_date) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = RetentionMode::named(mode.as_str()).ok_or_else(malformed)?;
            Some(Retention { mode, until_millis: millis(&until)? })
        }
        _ => return Err(malformed()),
    };
    let id = version_id(input.version_id.as_deref())?;
    let (bucket, key) = (&input.bucket, &input.key);
    let bypass = sender(&extensions)?.bypasses(input.bypass_governance_retention, bucket, key);
    let retaining = handler.objects.operations.set_retention(bucket, key, id, asked, bypass, traced.traceparent());
    let retained = traced.follow(retaining, |version| Some(*version)).await;
    retained.map_err(|e| handler.fail_by_id(e, id.is_some()))?;
    Ok(())
}

pub async fn hold(handler: &S3Handler, input: GetObjectLegalHoldInput) -> S3Result<GetObjectLegalHoldOutput> {
    let opened = open_locked(handler, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let guards = opened.version().guards();
    if !guards.was_held() {
        return Err(no_lock_configuration());
    }
    Ok(GetObjectLegalHoldOutput {
        legal_hold: Some(ObjectLockLegalHold { status: Some(hold_status(guards.is_held())) }),
    })
}

pub async fn set_hold(handler: &S3Handler, request: S3Request<PutObjectLegalHoldInput>) -> S3Result<()> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("PutObjectLegalHold", &input.bucket, &input.key, &headers, &extensions);
    let asked = input.legal_hold.and_then(|hold| hold.status);
    let on = match asked.as_ref().map(|s| s.as_str()) {
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(ObjectLockLegalHoldStatus::OFF) => false,
        _ => return Err(s3_error!(MalformedXML, "The legal hold status must be ON or OFF.")),
    };
    let id = version_id(input.version_id.as_deref())?;
    let holding = handler.objects.operations.set_hold(&input.bucket, &input.key, id, on, traced.traceparent());
    let held = traced.follow(holding, |version| Some(*version)).await;
    held.map_err(|e| handler.fail_by_id(e, id.is_some()))?;
    Ok(())
}

/// Opens a version of a bucket with object lock.
async fn open_locked(handler: &S3Handler, bucket: &str, key: &str, id: Option<&str>) -> S3Result<OpenedVersion> {
    let held = handler.objects.buckets.bucket_to_read(bucket).await.map_err(|e| handler.unread(e))?;
    held.require_lock().map_err(|e| handler.unread(e))?;
    handler.open(bucket, key, id).await
}

fn no_lock_configuration() -> s3s::S3Error {
    s3_error!(NoSuchObjectLockConfiguration, "The specified object does not have a ObjectLock configuration.")
}
