//! Reads and writes the settings that are copied between buckets: by rules, provisioning, migrations and shared buckets.
//!
//! [`FIELDS`] and [`DOCUMENTS`] list the settings, and `form` validates the configurations among them.
use super::provision::settings::{BucketSettings, Copyable, EncryptionSetting, RetentionSetting};
use crate::handler::S3Handler;
use crate::text::from_xml;
use anyhow::{Context, bail, ensure};
use s3s::dto::PublicAccessBlockConfiguration;
use serde_json::json;
use storage_core::access::{Acl, Ownership};
use storage_core::seal::KeyError;
use storage_core::shared_buckets::entry::{Register, Setting};
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Encryption, EncryptionMethod};
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::bucket::state::DefaultEncryption;
use storage_object::{Bucket, BucketLock, DocumentKind, Error, Quota, Versioning};

/// The suffix for the name of a peer's user who is absent or is a different user at this site. No real name has parentheses.
pub const ELSEWHERE: &str = "(elsewhere)";
/// The longest name or ID that a peer may send.
pub const NAME_BYTES_MAX: usize = 256;

/// The settings that are fields of the bucket's system object.
pub const FIELDS: [Setting; 6] =
    [Setting::Owner, Setting::Team, Setting::Lock, Setting::Retention, Setting::Encryption, Setting::Quota];

/// The settings that are bucket configurations, as shared buckets, the store and provisioning requests name them.
pub const DOCUMENTS: [(Setting, DocumentKind, Option<Copyable>); 7] = [
    (Setting::Policy, DocumentKind::Policy, Some(Copyable::Policy)),
    (Setting::Expiry, DocumentKind::Lifecycle, Some(Copyable::Lifecycle)),
    (Setting::Cors, DocumentKind::Cors, Some(Copyable::Cors)),
    (Setting::Tags, DocumentKind::Tags, Some(Copyable::Tags)),
    (Setting::Acl, DocumentKind::Acl, None),
    (Setting::Ownership, DocumentKind::Ownership, None),
    (Setting::PublicAccess, DocumentKind::PublicAccess, None),
];

pub fn kind_of(setting: Setting) -> Option<DocumentKind> {
    DOCUMENTS.into_iter().find(|(it, ..)| *it == setting).map(|(_, kind, _)| kind)
}

pub fn copyable() -> impl Iterator<Item = (Copyable, DocumentKind)> {
    DOCUMENTS.into_iter().filter_map(|(_, kind, copyable)| Some((copyable?, kind)))
}

/// Returns the value of a setting that is a field of the bucket. As an owner, the first user has the empty name.
pub fn field(handler: &S3Handler, bucket: &Bucket, setting: Setting) -> Option<String> {
    let value = match setting {
        Setting::Owner => {
            return bucket.owner.clone().map(|it| if *it == *handler.first_user { String::new() } else { it });
        }
        Setting::Lock => bucket.lock.map(|_| json!(true))?,
        Setting::Retention => {
            let RetentionSetting { mode, period, is_in_years } = retention_of(bucket)?;
            json!([mode, period, if is_in_years { "years" } else { "days" }])
        }
        Setting::Encryption => match encryption_of(bucket)? {
            Ok(EncryptionSetting { key, uses_bucket_key }) => json!([key, uses_bucket_key]),
            Err(_) => json!("a method of a newer release"),
        },
        Setting::Quota if bucket.quota != Quota::default() => json!([bucket.quota.bytes, bucket.quota.objects]),
        _ => return None,
    };
    Some(value.to_string())
}

pub fn retention_of(bucket: &Bucket) -> Option<RetentionSetting> {
    let DefaultRetention { mode, period } = bucket.lock?.default_retention?;
    let (Period::Days(count) | Period::Years(count)) = period;
    Some(RetentionSetting { mode: mode.name().into(), period: count, is_in_years: matches!(period, Period::Years(_)) })
}

pub fn encryption_of(bucket: &Bucket) -> Option<Result<EncryptionSetting, Error>> {
    const NEWER: &str = "the bucket's default encryption was set by a newer release; upgrade this store";
    let default = bucket.encryption.as_ref()?;
    let key = match &default.encryption.method {
        EncryptionMethod::Store => None,
        EncryptionMethod::Named(name) => Some(name.clone()),
        EncryptionMethod::Customer(_) | EncryptionMethod::Later(_) => return Some(Err(Error::Invalid(NEWER.into()))),
    };
    Some(Ok(EncryptionSetting { key, uses_bucket_key: default.uses_bucket_key }))
}

/// Sets a field of the bucket to a peer's value.
pub fn set_field(handler: &S3Handler, bucket: &mut Bucket, setting: Setting, value: &Register) -> anyhow::Result<()> {
    let text = value.text.as_deref();
    match setting {
        Setting::Owner => {
            ensure!(text.is_none_or(|name| name.len() <= NAME_BYTES_MAX), "the name is too long");
            let owner = text.map(|name| match name {
                "" => handler.first_user.to_string(),
                name if value.excludes(name) => format!("{name}{ELSEWHERE}"),
                name => name.to_owned(),
            });
            if owner != bucket.owner {
                // User names can be reused, so the creation time is reset to make the name refer to its present user.
                (bucket.owner, bucket.created_millis) = (owner, handler.objects.now_millis());
            }
        }
        Setting::Lock => {
            ensure!(text == Some("true"), "Object Lock cannot be disabled");
            bucket.lock.get_or_insert_default();
        }
        Setting::Retention => match &mut bucket.lock {
            Some(lock) => lock.default_retention = text.map(decode_retention).transpose()?,
            None => ensure!(text.is_none(), "the bucket does not have Object Lock"),
        },
        Setting::Encryption => bucket.encryption = text.map(decode_encryption).transpose()?,
        Setting::Quota => {
            let (bytes, objects): (Option<u64>, Option<u64>) = serde_json::from_str(text.unwrap_or("[null,null]"))?;
            (bucket.quota, bucket.is_quota_managed) = (Quota { bytes, objects }, text.is_some());
        }
        _ => bail!("this release does not know the setting"),
    }
    Ok(())
}

fn decode_retention(text: &str) -> anyhow::Result<DefaultRetention> {
    let (mode, period, unit): (String, u32, String) = serde_json::from_str(text)?;
    ensure!(unit == "days" || unit == "years", "the unit is unknown");
    parse_retention(&RetentionSetting { mode, period, is_in_years: unit == "years" })
}

fn parse_retention(setting: &RetentionSetting) -> anyhow::Result<DefaultRetention> {
    let period = if setting.is_in_years { Period::Years(setting.period) } else { Period::Days(setting.period) };
    ensure!(period.is_valid(), "the period is out of range");
    Ok(DefaultRetention { mode: RetentionMode::named(&setting.mode).context("the mode is unknown")?, period })
}

fn decode_encryption(text: &str) -> anyhow::Result<DefaultEncryption> {
    let (key, uses_bucket_key): (Option<String>, bool) = serde_json::from_str(text)?;
    ensure!(key.as_ref().is_none_or(|key| key.len() <= NAME_BYTES_MAX), "the name of the key is too long");
    Ok(parse_encryption(&EncryptionSetting { key, uses_bucket_key }))
}

fn parse_encryption(setting: &EncryptionSetting) -> DefaultEncryption {
    let encryption = setting.key.as_deref().map_or_else(Encryption::by_store, Encryption::by_key);
    DefaultEncryption { encryption, uses_bucket_key: setting.uses_bucket_key }
}

/// Checks that the store has the master key for a bucket's default encryption.
pub fn check_keys(handler: &S3Handler, bucket: &Bucket) -> Result<(), KeyError> {
    let Some(default) = &bucket.encryption else { return Ok(()) };
    let keys = handler.objects.keys();
    keys.check()?;
    match &default.encryption.method {
        EncryptionMethod::Named(key) => keys.check_name(key),
        _ => Ok(()),
    }
}

/// Returns a bucket, not yet stored, with the kind of versioning, the Object Lock and the default encryption of `source`.
pub fn new_bucket(handler: &S3Handler, name: &str, source: &BucketSettings) -> Result<Bucket, Error> {
    let parse = |it| parse_retention(it).map_err(|_| Error::Invalid(format!("invalid default retention: {it:?}")));
    let default_retention = source.default_retention.as_ref().map(parse).transpose()?;
    let lock = source.object_lock.then_some(BucketLock { default_retention });
    let encryption = source.default_encryption.as_ref().map(parse_encryption);
    let empty = handler.objects.buckets.new_bucket(name, Versioning::Enabled);
    let bucket = Bucket { is_versioning_requested: !source.is_versioning_automatic, lock, encryption, ..empty };
    let invalid = |why| Error::Invalid(format!("cannot set the default encryption of bucket {name}: {why}"));
    check_keys(handler, &bucket).map(|()| bucket).map_err(invalid)
}

/// Creates the bucket unless it is `held`, and writes the fields that differ and all `documents`, as changes of this site.
/// With `is_copy`, the documents are a one-time copy of a peer's.
pub async fn write(
    handler: &S3Handler,
    held: Option<Bucket>,
    wanted: Bucket,
    mut documents: Vec<(DocumentKind, Option<String>)>,
    is_copy: bool,
) -> Result<(), Error> {
    let objects = &handler.objects;
    let Bucket { name, versioning, is_versioning_requested, lock, owner, encryption, quota, .. } = wanted;
    let held = match held {
        Some(held) => held,
        None => {
            let empty = objects.buckets.new_bucket(&name, versioning);
            let bucket = Bucket { is_versioning_requested, lock, owner, encryption: encryption.clone(), ..empty };
            objects.buckets.insert_bucket(bucket).await?
        }
    };
    if is_versioning_requested && (held.versioning != versioning || !held.is_versioning_requested) {
        objects.bucket_admin.set_versioning(&name, versioning).await?;
    } else if versioning == Versioning::Enabled && held.versioning != versioning {
        objects.bucket_admin.enable_versioning_automatically(&name).await?;
    }
    if let Some(lock) = lock.filter(|lock| held.lock != Some(*lock)) {
        objects.buckets.set_lock(&name, lock).await?;
    }
    if held.encryption != encryption {
        objects.bucket_admin.set_encryption(&name, encryption).await?;
    }
    if held.quota != quota {
        objects.quotas.set_quota(&name, quota).await?;
    }
    documents.sort_by_key(|(kind, text)| write_order(*kind, text.as_deref()));
    for (kind, text) in documents {
        if is_copy {
            handler.book.changing(held.id, objects.buckets.copy_bucket_document(&name, kind, text)).await?;
        } else {
            handler.book.change(objects, &name, kind, &|_| text.clone()).await?;
        }
    }
    Ok(())
}

/// Sorts a restriction before the policy and the ACL that it restricts, and the end of a restriction after them.
pub fn write_order(kind: DocumentKind, text: Option<&str>) -> u8 {
    match kind {
        DocumentKind::PublicAccess => {
            let block: PublicAccessBlockConfiguration = text.and_then(|text| from_xml(text).ok()).unwrap_or_default();
            match (block.restrict_public_buckets == Some(true), block.ignore_public_acls == Some(true)) {
                (true, true) => 0,
                (true, false) => 2,
                (false, _) => 4,
            }
        }
        DocumentKind::Ownership if text.is_none_or(|text| text == Ownership::Enforced.name()) => 0,
        DocumentKind::Acl if text.is_none_or(|text| !Acl::of_text(text).is_public()) => 1,
        DocumentKind::Policy => 3,
        DocumentKind::Acl => 5,
        _ => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_setting_that_provisioning_or_a_rule_copies() {
        assert_eq!(Vec::from_iter(copyable().map(|(copyable, _)| copyable)), Copyable::ALL);
        for kind in DocumentKind::ALL.into_iter().filter(|kind| kind.is_replicated()) {
            assert!(DOCUMENTS.iter().any(|row| row.1 == kind), "{kind:?}");
        }
    }

    #[test]
    fn a_policy_is_never_active_without_the_block_that_restricts_it() {
        let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
                     </PublicAccessBlockConfiguration>";
        let policy = write_order(DocumentKind::Policy, None);
        assert!(write_order(DocumentKind::PublicAccess, Some(block)) < policy);
        assert!(write_order(DocumentKind::PublicAccess, None) > policy);
    }
}
