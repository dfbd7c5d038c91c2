//! Gives a bucket the settings of a bucket in an external store, for a migration.
//!
//! A setting that protects data is applied or fails the request. Lifecycle and notification rules that need a tier or a
//! target that this store lacks are left out and reported.
use super::settings::{BucketMirror, Copyable};
use super::{Provisioner, kind_of, lock_of};
use crate::bucket::form::check_document;
use crate::bucket::{lifecycle, notification, policy};
use crate::handler::S3Handler;
use crate::request::text::{from_xml, to_xml};
use anyhow::anyhow;
use s3s::S3Error;
use s3s::dto::{BucketLifecycleConfiguration, LifecycleRule, PublicAccessBlockConfiguration};
use storage_core::lifecycle::TransitionMinimum;
use storage_object::{Bucket, DocumentKind, Error, Quota, Versioning};
use storage_services::event::{Notifications, RuleError, SendRule};

/// Validates all settings, and then writes those that differ. Returns one message for each part that was left out.
pub(super) async fn apply(provisioner: &Provisioner, wanted: &BucketMirror) -> Result<Vec<String>, Error> {
    let handler = &provisioner.handler;
    let objects = &handler.objects;
    let name = wanted.bucket.as_str();
    let invalid = |why: anyhow::Error| Error::Invalid(format!("cannot copy the settings of bucket {name}: {why}"));
    let mut skipped = Vec::new();
    let lock = lock_of(&wanted.source)?;
    let encryption = provisioner.encryption_of(name, &wanted.source)?;
    let documents = documents(handler, wanted, &mut skipped).map_err(invalid)?;
    let notifications = notifications(handler, wanted, &mut skipped).map_err(invalid)?;
    let existing = match objects.bucket(name).await {
        Err(Error::NoSuchBucket(_)) => None,
        bucket => Some(bucket?),
    };
    existing.iter().try_for_each(|bucket| check_existing(bucket, wanted)).map_err(invalid)?;
    if wanted.is_dry_run {
        return Ok(skipped);
    }

    let bucket = match existing {
        Some(bucket) => bucket,
        None => objects.make_bucket(name, wanted.versioning(), lock, None, encryption.clone()).await?,
    };
    if bucket.versioning != wanted.versioning() {
        objects.set_versioning(name, wanted.versioning()).await?;
    }
    if let Some(lock) = lock.filter(|lock| bucket.lock != Some(*lock)) {
        objects.set_lock(name, lock).await?;
    }
    if bucket.encryption != encryption {
        objects.set_encryption(name, encryption).await?;
    }
    let bytes = wanted.quota_bytes.map_or(bucket.quota.bytes, |bytes| (bytes > 0).then_some(bytes));
    if bucket.quota.bytes != bytes {
        objects.set_quota(name, Quota { bytes, ..bucket.quota }).await?;
    }
    for (kind, text) in documents {
        if objects.bucket_document(name, kind).await? != text {
            handler.book.change(objects, name, kind, &|_| text.clone()).await?;
        }
    }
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

fn message(error: S3Error) -> anyhow::Error {
    anyhow!("{}", error.message().unwrap_or("the XML does not match its schema"))
}

/// Returns the validated bucket configurations in the order in which they must be written.
fn documents(
    handler: &S3Handler,
    wanted: &BucketMirror,
    skipped: &mut Vec<String>,
) -> anyhow::Result<Vec<(DocumentKind, Option<String>)>> {
    let mut all = Vec::new();
    for kind in Copyable::ALL {
        let checked = match (kind, wanted.source.texts.get(&kind)) {
            (_, None) => Ok(None),
            (Copyable::Lifecycle, Some(text)) => {
                usable_lifecycle(handler, text, wanted.source.transition_minimum.as_deref(), skipped)
            }
            (Copyable::Policy, Some(text)) => policy::check(text, &wanted.bucket, &handler.accounts.now().users)
                .map(|_| Some(text.clone()))
                .map_err(message),
            (Copyable::Cors | Copyable::Tags, Some(text)) => {
                check_document(kind_of(kind), text).map(|()| Some(text.clone())).map_err(anyhow::Error::msg)
            }
        };
        all.push((kind_of(kind), checked.map_err(|why| anyhow!("{}: {why}", kind.name()))?));
    }
    let block = wanted.public_access_block.as_deref().map(from_xml::<PublicAccessBlockConfiguration>).transpose();
    let block = block.map_err(|error| anyhow!("public access block: {}", message(error)))?;
    // A public policy must never be active without the block that restricts it.
    let restricts = block.is_some_and(|block| block.restrict_public_buckets == Some(true));
    let position = if restricts { 0 } else { all.len() };
    all.insert(position, (DocumentKind::PublicAccess, wanted.public_access_block.clone()));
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
