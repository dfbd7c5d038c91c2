//! The S3 operations that put, get and delete a lifecycle configuration, and the `x-amz-expiration` header.
//! `object/src/background/lifecycle.rs` applies the rules.
//!
//! Source: Amazon S3 API Reference, PutBucketLifecycleConfiguration; User Guide, "Lifecycle configuration elements".
use crate::handler::S3Handler;
use crate::object::read::http_date;
use crate::text::{self, from_xml, to_xml};
use hyper::header::HeaderValue;
use s3s::dto::{
    BucketLifecycleConfiguration, DeleteBucketLifecycleInput, ExpirationStatus, GetBucketLifecycleConfigurationInput,
    GetBucketLifecycleConfigurationOutput, LifecycleRule, LifecycleRuleFilter, PutBucketLifecycleConfigurationInput,
    PutBucketLifecycleConfigurationOutput, Timestamp, TimestampFormat,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use std::collections::BTreeSet;
use storage_core::lifecycle::{Lifecycle, TransitionMinimum, check_unique_tags};
use storage_core::percent;
use storage_drive::entropy;
use storage_model::version::Version;
use storage_object::{DocumentKind, Error};

/// The maximum number of rules in a lifecycle configuration, as in S3.
const RULES_MAX: usize = 1_000;
const ID_CHARS_MAX: usize = 255;

pub async fn get(
    handler: &S3Handler,
    request: S3Request<GetBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<GetBucketLifecycleConfigurationOutput>> {
    let held = handler.objects.buckets.stamped_document(&request.input.bucket, DocumentKind::Lifecycle).await;
    let none = || s3_error!(NoSuchLifecycleConfiguration, "The lifecycle configuration does not exist.");
    let stored = held.map_err(|e| handler.unread(e))?.ok_or_else(none)?;
    let xml = stored.text.ok_or_else(none)?;
    let held: BucketLifecycleConfiguration = from_xml(&text::printable(&xml))?;
    let minimum = TransitionMinimum::read(&xml).map_err(|why| handler.fail(Error::Corrupt(why)))?;
    let mut response = S3Response::new(GetBucketLifecycleConfigurationOutput {
        rules: Some(held.rules),
        transition_default_minimum_object_size: minimum.map(|minimum| minimum.name().to_owned().into()),
    });
    // MinIO's extension, which `mc ilm rule export --json` shows.
    if text::has_parameter(&request.uri, "withUpdatedAt") {
        let updated = text::date(stored.stamp.hlc.millis()).strftime("%Y%m%dT%H%M%SZ").to_string();
        let updated = HeaderValue::try_from(updated).map_err(S3Error::internal_error)?;
        response.headers.insert("x-minio-lifecycleconfig-updatedat", updated);
    }
    Ok(response)
}

pub async fn set(
    handler: &S3Handler,
    input: PutBucketLifecycleConfigurationInput,
) -> S3Result<PutBucketLifecycleConfigurationOutput> {
    let mut asked =
        input.lifecycle_configuration.ok_or_else(|| malformed("The request has no lifecycle configuration."))?;
    let header = input.transition_default_minimum_object_size;
    let minimum = header.as_ref().map(|value| TransitionMinimum::parse(value.as_str())).transpose();
    let minimum = minimum.map_err(|why| s3_error!(InvalidArgument, "{why}"))?;
    check_new(handler, &asked)?;
    for rule in asked.rules.iter_mut().filter(|rule| rule.id.as_ref().is_none_or(String::is_empty)) {
        rule.id = Some(entropy::id().as_simple().to_string());
    }
    let mut xml = to_xml(&asked)?;
    if let Some(minimum) = minimum {
        xml = minimum.add_to(&xml);
    }
    handler.set_document(&input.bucket, DocumentKind::Lifecycle, Some(xml)).await?;
    Ok(PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size: header })
}

/// Validates a configuration that is about to be set in this store.
pub(super) fn check_new(handler: &S3Handler, asked: &BucketLifecycleConfiguration) -> S3Result<()> {
    check(asked)?;
    asked.rules.iter().try_for_each(check_filter)?;
    check_unique_tags(asked).map_err(|why| s3_error!(InvalidRequest, "{why}"))?;
    let rules = Lifecycle::of(asked.clone()).map_err(Error::Invalid);
    rules.and_then(|rules| handler.objects.tiers.check_tiers(&rules)).map_err(|e| handler.fail(e))
}

pub async fn clear(handler: &S3Handler, input: DeleteBucketLifecycleInput) -> S3Result<()> {
    handler.set_document(&input.bucket, DocumentKind::Lifecycle, None).await
}

/// Returns the `x-amz-expiration` header for the current version of a key, or `None` if no lifecycle rule expires it.
pub async fn expiration(handler: &S3Handler, bucket: &str, version: &Version) -> Option<String> {
    let (at, rule) = handler.objects.lifecycles.expiry(bucket, version).await?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", http_date(at).ok()?, percent::encode_path(&rule)))
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedXML, "{why}")
}

pub(super) fn check(asked: &BucketLifecycleConfiguration) -> S3Result<()> {
    if asked.rules.is_empty() || asked.rules.len() > RULES_MAX {
        return Err(malformed(&format!("A lifecycle configuration needs between 1 and {RULES_MAX} rules.")));
    }
    let mut ids = BTreeSet::new();
    for rule in &asked.rules {
        let id = rule.id.as_deref().unwrap_or_default();
        if id.chars().count() > ID_CHARS_MAX {
            return Err(s3_error!(InvalidArgument, "ID length should not exceed allowed limit of {ID_CHARS_MAX}"));
        }
        if !id.is_empty() && !ids.insert(id) {
            return Err(s3_error!(InvalidArgument, "Rule ID must be unique. Found same ID for more than one rule"));
        }
        check_rule(rule)?;
    }
    Ok(())
}

fn check_rule(rule: &LifecycleRule) -> S3Result<()> {
    if ![ExpirationStatus::ENABLED, ExpirationStatus::DISABLED].contains(&rule.status.as_str()) {
        return Err(malformed("The Status of a rule must be Enabled or Disabled."));
    }
    match (&rule.prefix, &rule.filter) {
        (None, Some(filter)) if has_at_most_one_condition(filter) => {}
        (Some(_), None) => {}
        _ => return Err(malformed("A rule needs either a Filter or a Prefix. Combine several conditions with And.")),
    }
    // MinIO ignores a tag without a key, so a peer there would apply the rule to every object.
    if rule.filter.as_ref().is_some_and(has_tag_without_key) {
        return Err(malformed("Each Tag in a Filter needs a Key."));
    }
    let moves = check_transitions(rule)?;
    let of_versions = rule.noncurrent_version_expiration.as_ref();
    let of_uploads = rule.abort_incomplete_multipart_upload.as_ref();
    if rule.expiration.is_none() && of_versions.is_none() && of_uploads.is_none() && !moves {
        return Err(s3_error!(InvalidRequest, "At least one action needs to be specified in a rule."));
    }
    if let Some(expiration) = &rule.expiration {
        let said =
            [expiration.days.is_some(), expiration.date.is_some(), expiration.expired_object_delete_marker.is_some()];
        if said.iter().filter(|said| **said).count() != 1 {
            return Err(malformed("Expiration needs exactly one of Days, Date and ExpiredObjectDeleteMarker."));
        }
        if expiration.date.as_ref().is_some_and(|date| !is_midnight(date)) {
            return Err(s3_error!(InvalidArgument, "'Date' must be at midnight GMT"));
        }
        check_positive_days("Days' for Expiration", expiration.days)?;
    }
    if let Some(expiration) = of_versions {
        if expiration.noncurrent_days.is_none() {
            return Err(malformed(
                "NoncurrentVersionExpiration needs NoncurrentDays, even with NewerNoncurrentVersions. \
                 With mc, add --noncurrent-expire-days 1.",
            ));
        }
        check_positive_days("NoncurrentDays' for NoncurrentVersionExpiration", expiration.noncurrent_days)?;
        check_positive_days(
            "NewerNoncurrentVersions' for NoncurrentVersionExpiration",
            expiration.newer_noncurrent_versions,
        )?;
    }
    let Some(abort) = of_uploads else { return Ok(()) };
    check_positive_days("DaysAfterInitiation' for AbortIncompleteMultipartUpload", abort.days_after_initiation)
}

fn has_tag_without_key(filter: &LifecycleRuleFilter) -> bool {
    let combined = filter.and.iter().flat_map(|and| and.tags.iter().flatten());
    filter.tag.iter().chain(combined).any(|tag| tag.key.as_ref().is_none_or(String::is_empty))
}

/// Validates the transitions of a lifecycle rule, and returns whether it has any.
fn check_transitions(rule: &LifecycleRule) -> S3Result<bool> {
    let of_latest = rule.transitions.as_deref().unwrap_or_default();
    let of_older = rule.noncurrent_version_transitions.as_deref().unwrap_or_default();
    if of_latest.len() > 1 || of_older.len() > 1 {
        let why = "Transitions between tiers are not supported; give the rule only one transition.";
        return Err(s3_error!(NotImplemented, "{why}"));
    }
    let mut is_too_late = false;
    for transition in of_latest {
        if transition.storage_class.is_none() || transition.days.is_some() == transition.date.is_some() {
            return Err(malformed("Transition needs a StorageClass and either Days or Date."));
        }
        if transition.date.as_ref().is_some_and(|date| !is_midnight(date)) {
            return Err(s3_error!(InvalidArgument, "'Date' must be at midnight GMT"));
        }
        let expiration = rule.expiration.clone().unwrap_or_default();
        is_too_late |= expiration.days.is_some() && transition.days >= expiration.days;
        is_too_late |= expiration.date.is_some() && transition.date >= expiration.date;
    }
    for transition in of_older {
        if transition.storage_class.is_none() || transition.noncurrent_days.is_none() {
            return Err(malformed("NoncurrentVersionTransition needs a StorageClass and NoncurrentDays."));
        }
        let expires = rule.noncurrent_version_expiration.as_ref().and_then(|expiration| expiration.noncurrent_days);
        is_too_late |= expires.is_some() && transition.noncurrent_days >= expires;
    }
    if is_too_late {
        return Err(s3_error!(InvalidArgument, "The expiration of a rule must come later than its transition."));
    }
    Ok(!of_latest.is_empty() || !of_older.is_empty())
}

/// Checks that a rule does not filter delete markers or multipart uploads by tags or size, which they do not have. Earlier
/// releases accepted such rules, so they may still arrive from other sites.
fn check_filter(rule: &LifecycleRule) -> S3Result<()> {
    let filter = rule.filter.clone().unwrap_or_default();
    let and = filter.and.unwrap_or_default();
    let sizes = [
        filter.object_size_greater_than,
        filter.object_size_less_than,
        and.object_size_greater_than,
        and.object_size_less_than,
    ];
    let has_tags = filter.tag.is_some() || and.tags.is_some_and(|tags| !tags.is_empty());
    if !has_tags && sizes.iter().all(Option::is_none) {
        return Ok(());
    }
    if rule.expiration.as_ref().is_some_and(|expiration| expiration.expired_object_delete_marker == Some(true)) {
        let why = "ExpiredObjectDeleteMarker cannot be specified with tags or sizes: delete markers have none.";
        return Err(s3_error!(InvalidRequest, "{why}"));
    }
    if rule.abort_incomplete_multipart_upload.is_some() {
        let why = "AbortIncompleteMultipartUpload cannot be specified with tags or sizes: uploads have none.";
        return Err(s3_error!(InvalidRequest, "{why}"));
    }
    Ok(())
}

fn check_positive_days(what: &str, days: Option<i32>) -> S3Result<()> {
    match days {
        Some(days) if days < 1 => Err(s3_error!(InvalidArgument, "'{what} action must be a positive integer")),
        _ => Ok(()),
    }
}

/// Whether a lifecycle filter has at most one condition. Several conditions must be wrapped in `And`.
fn has_at_most_one_condition(filter: &LifecycleRuleFilter) -> bool {
    let conditions = [
        filter.and.is_some(),
        filter.prefix.is_some(),
        filter.tag.is_some(),
        filter.object_size_greater_than.is_some(),
        filter.object_size_less_than.is_some(),
    ];
    conditions.iter().filter(|is_said| **is_said).count() <= 1
}

fn is_midnight(date: &Timestamp) -> bool {
    let mut text = Vec::new();
    date.format(TimestampFormat::DateTime, &mut text).is_ok()
        && std::str::from_utf8(&text).is_ok_and(|t| t.contains("T00:00:00Z") || t.contains("T00:00:00.000Z"))
}
