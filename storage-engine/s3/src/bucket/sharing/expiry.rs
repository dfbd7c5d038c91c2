//! Separates a lifecycle configuration into expiry, which sites share, and transitions, which name one site's tiers.
use super::transitions;
use crate::bucket::lifecycle;
use crate::handler::S3Handler;
use crate::text::{from_xml, to_xml};
use s3s::S3Result;
use s3s::dto::{BucketLifecycleConfiguration, LifecycleRule};
use storage_core::lifecycle::{HISTORY_RULE, Lifecycle, TransitionMinimum, history_document};
use storage_core::shared_buckets::Response;
use storage_object::{DocumentKind, Error};

fn rules(text: Option<&str>) -> S3Result<Vec<LifecycleRule>> {
    Ok(text.map(from_xml::<BucketLifecycleConfiguration>).transpose()?.unwrap_or_default().rules)
}

/// Validates and serializes rules, with the minimum size for transitions that the `local` configuration has.
fn document(rules: Vec<LifecycleRule>, local: Option<&str>) -> S3Result<Option<String>> {
    if rules.is_empty() {
        return Ok(None);
    }
    let configuration = BucketLifecycleConfiguration { rules };
    lifecycle::check(&configuration)?;
    let xml = to_xml(&configuration)?;
    let minimum = local.and_then(|text| TransitionMinimum::read(text).ok().flatten());
    Ok(Some(minimum.map(|minimum| minimum.add_to(&xml)).unwrap_or(xml)))
}

/// Returns a configuration without its transitions, or `None` if nothing else is left.
pub fn without_transitions(text: &str) -> S3Result<Option<String>> {
    let mut rules = rules(Some(text))?;
    rules.retain_mut(|rule| {
        (rule.transitions, rule.noncurrent_version_transitions) = (None, None);
        rule.expiration.is_some()
            || rule.noncurrent_version_expiration.is_some()
            || rule.abort_incomplete_multipart_upload.is_some()
    });
    document(rules, None)
}

/// Adds the transitions of the `local` configuration to the shared expiry rules.
pub fn with_transitions(shared: Option<&str>, local: Option<&str>) -> S3Result<Option<String>> {
    document(transitions::add(rules(shared)?, rules(local).unwrap_or_default()), local)
}

/// Adds the transitions of an external store to the shared expiry rules. The result is not validated, because such a store
/// allows transitions that the bundled one would refuse.
pub fn with_external_transitions(shared: Option<&str>, held: Option<&str>) -> S3Result<String> {
    to_xml(&BucketLifecycleConfiguration { rules: transitions::add(rules(shared)?, rules(held)?) })
}

/// Adds, changes or removes the lifecycle rule that bounds the history of one bucket.
pub async fn set_history(handler: &S3Handler, bucket: &str, days: Option<u32>) -> Result<Response, Error> {
    let rule = days.map(history_document);
    let edited = |held: Option<&str>| -> S3Result<Option<String>> {
        let mut all = rules(held)?;
        all.retain(|rule| rule.id.as_deref() != Some(HISTORY_RULE));
        let own = Lifecycle::of(BucketLifecycleConfiguration { rules: all.clone() });
        if days.is_some() && own.is_ok_and(|own| own.bounds_history()) {
            let why = "its lifecycle rules already expire noncurrent versions; change those instead";
            return Err(s3s::s3_error!(InvalidRequest, "{why}"));
        }
        all.extend(rules(rule.as_deref())?);
        document(all, held)
    };
    let held = handler.objects.buckets.bucket_document(bucket, DocumentKind::Lifecycle).await?;
    if days.is_none() && !held.as_ref().is_some_and(|text| text.contains(HISTORY_RULE)) {
        return Ok(Response::Done);
    }
    let wanted = edited(held.as_deref()).map_err(|error| {
        let why = error.message().unwrap_or("the lifecycle configuration would be invalid");
        Error::Invalid(format!("cannot set the history window of bucket {bucket}: {why}"))
    })?;
    if wanted != held {
        let edit = |now: Option<&str>| if now == held.as_deref() { wanted.clone() } else { now.map(str::to_owned) };
        handler.objects.buckets.edit_bucket_document(bucket, DocumentKind::Lifecycle, &edit).await?;
        if handler.objects.buckets.bucket_document(bucket, DocumentKind::Lifecycle).await? != wanted {
            return Err(Error::unavailable(format!("the lifecycle rules of bucket {bucket} changed meanwhile; retry")));
        }
    }
    Ok(Response::Done)
}
