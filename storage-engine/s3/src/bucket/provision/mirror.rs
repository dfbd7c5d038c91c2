//! Gives a bucket the settings of a bucket in an external store, for a migration.
//!
//! A setting that protects data is applied or fails the request. Lifecycle and notification rules that need a tier or a
//! target that this store lacks are left out and reported.
use super::settings::BucketMirror;
use crate::bucket::form::{self, Source, message};
use crate::bucket::{lifecycle, notification, setting};
use crate::handler::S3Handler;
use crate::text::{from_xml, to_xml};
use anyhow::anyhow;
use s3s::dto::{BucketLifecycleConfiguration, LifecycleRule};
use storage_core::lifecycle::TransitionMinimum;
use storage_object::{Bucket, DocumentKind, Error, Quota, Versioning};
use storage_services::event::{Notifications, RuleError, SendRule};

/// Validates all settings, and then writes those that differ. Returns one message for each part that was left out.
pub(super) async fn apply(handler: &S3Handler, wanted: &BucketMirror) -> Result<Vec<String>, Error> {
    let objects = &handler.objects;
    let name = wanted.bucket.as_str();
    let invalid = |why: anyhow::Error| Error::Invalid(format!("cannot copy the settings of bucket {name}: {why}"));
    let mut skipped = Vec::new();
    let bucket = setting::new_bucket(handler, name, &wanted.source)?;
    let documents = documents(handler, wanted, &mut skipped).map_err(invalid)?;
    let notifications = notifications(handler, wanted, &mut skipped).map_err(invalid)?;
    let existing = match objects.buckets.bucket_to_read(name).await {
        Err(Error::NoSuchBucket(_)) => None,
        bucket => Some(bucket?),
    };
    existing.iter().try_for_each(|bucket| check_existing(bucket, wanted)).map_err(invalid)?;
    if wanted.is_dry_run {
        return Ok(skipped);
    }

    let quota = existing.as_ref().unwrap_or(&bucket).quota;
    let bytes = wanted.quota_bytes.map_or(quota.bytes, |bytes| (bytes > 0).then_some(bytes));
    let versioning = wanted.versioning();
    let is_versioning_requested = versioning != Versioning::Unversioned;
    let bucket = Bucket { versioning, is_versioning_requested, quota: Quota { bytes, ..quota }, ..bucket };
    let mut changed = Vec::new();
    for (kind, text) in documents {
        let held = if existing.is_some() { objects.buckets.bucket_document(name, kind).await? } else { None };
        changed.extend((held != text).then_some((kind, text)));
    }
    setting::write(handler, existing, bucket, changed, false).await?;
    if handler.events.rules(objects, name).await? != notifications {
        handler.events.set_rules(objects, name, &notifications).await?;
    }
    Ok(skipped)
}

impl BucketMirror {
    /// Returns the versioning state that the bucket should have.
    pub fn versioning(&self) -> Versioning {
        if self.source.versioned || self.source.object_lock {
            Versioning::Enabled
        } else if self.is_suspended {
            Versioning::Suspended
        } else {
            Versioning::Unversioned
        }
    }
}

/// Refuses a bucket that has a setting which the source lacks and which cannot be turned off.
fn check_existing(bucket: &Bucket, wanted: &BucketMirror) -> anyhow::Result<()> {
    let setting = if bucket.lock.is_some() && !wanted.source.object_lock {
        "Object Lock"
    } else if bucket.versioning != Versioning::Unversioned && wanted.versioning() == Versioning::Unversioned {
        "versioning"
    } else {
        return Ok(());
    };
    Err(anyhow!("it has {setting} here but not at the old store; enable {setting} there"))
}

/// Returns the validated bucket configurations.
fn documents(
    handler: &S3Handler,
    wanted: &BucketMirror,
    skipped: &mut Vec<String>,
) -> anyhow::Result<Vec<(DocumentKind, Option<String>)>> {
    let BucketMirror { bucket, source, public_access_block, .. } = wanted;
    let copied = setting::copyable().map(|(copyable, kind)| (copyable.name(), kind, source.texts.get(&copyable)));
    let mut all = Vec::new();
    for (name, kind, text) in
        copied.chain([("public access block", DocumentKind::PublicAccess, public_access_block.as_ref())])
    {
        let checked = text.map_or(Ok(None), |text| match kind {
            DocumentKind::Lifecycle => usable_lifecycle(handler, text, source.transition_minimum.as_deref(), skipped),
            _ => form::check(kind, text, Source::Operator(handler, bucket)).map(|()| Some(text.clone())),
        });
        all.push((kind, checked.map_err(|why| anyhow!("{name}: {why}"))?));
    }
    Ok(all)
}

/// Returns a lifecycle configuration without the transitions and rules that this store refuses.
fn usable_lifecycle(
    handler: &S3Handler,
    text: &str,
    minimum: Option<&str>,
    skipped: &mut Vec<String>,
) -> anyhow::Result<Option<String>> {
    let mut usable: BucketLifecycleConfiguration = from_xml(text).map_err(message)?;
    let rules = std::mem::take(&mut usable.rules);
    let mut single = usable.clone();
    let mut check = |rule: &LifecycleRule| {
        single.rules = vec![rule.clone()];
        lifecycle::check_new(handler, &single).map_err(message)
    };
    for mut rule in rules {
        if let Err(why) = check(&rule) {
            let id = rule.id.clone().unwrap_or_default();
            rule.transitions = None;
            rule.noncurrent_version_transitions = None;
            if check(&rule).is_err() {
                skipped.push(format!("lifecycle rule {id:?} is not copied: {why}"));
                continue;
            }
            skipped.push(format!("lifecycle rule {id:?} is copied without its transitions: {why}"));
        }
        usable.rules.push(rule);
    }
    if usable.rules.is_empty() {
        return Ok(None);
    }
    lifecycle::check_new(handler, &usable).map_err(message)?;
    let xml = to_xml(&usable).map_err(message)?;
    Ok(Some(match minimum {
        Some(name) => TransitionMinimum::parse(name).map_err(anyhow::Error::msg)?.add_to(&xml),
        None => xml,
    }))
}

/// Returns the notification rules whose target exists here, with the events that this store sends.
fn notifications(
    handler: &S3Handler,
    wanted: &BucketMirror,
    skipped: &mut Vec<String>,
) -> anyhow::Result<Notifications> {
    let mut usable = Notifications::default();
    let Some(text) = &wanted.notifications else { return Ok(usable) };
    let all =
        from_xml(text).and_then(notification::rules).map_err(|error| anyhow!("notifications: {}", message(error)))?;
    let targets = handler.events.targets_of(&wanted.bucket);
    for (index, mut rule) in all.rules.into_iter().enumerate() {
        let subject = format!("the notification rule for {:?}", rule.arn);
        if usable.rules.len() == notification::RULES_MAX {
            skipped.push(format!("{subject} is not copied: a bucket can have at most {} rules", usable.rules.len()));
            continue;
        }
        if rule.id.is_empty() {
            rule.id = format!("migrated-{}", index + 1);
        }
        for event in std::mem::take(&mut rule.events) {
            let single = Notifications { rules: vec![SendRule { events: vec![event.clone()], ..rule.clone() }] };
            if matches!(single.check(&targets), Err(RuleError::NeverSent { .. })) {
                skipped.push(format!("{subject} loses the event {event:?}, which this store does not send"));
            } else {
                rule.events.push(event);
            }
        }
        usable.rules.push(rule);
        if let Err(why) = usable.check(&targets) {
            usable.rules.pop();
            skipped.push(format!("{subject} is not copied: {why}"));
        }
    }
    Ok(usable)
}
