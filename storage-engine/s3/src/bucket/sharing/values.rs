//! Converts shared settings to and from text, and validates what a peer sends.
use super::expiry;
use crate::bucket::form::check_document;
use crate::bucket::provision::digest;
use crate::handler::S3Handler;
use crate::request::text::from_xml;
use crate::security::rules::read_policy;
use anyhow::{Context, anyhow, bail, ensure};
use s3s::dto::PublicAccessBlockConfiguration;
use serde_json::json;
use std::collections::BTreeSet;
use storage_core::access::{Acl, Ownership};
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_core::seal::KeyError;
use storage_core::shared_buckets::Message;
use storage_core::shared_buckets::entry::{Generations, Register, Setting, SharedBucket};
use storage_core::shared_buckets::stream::PAGE_NOTICES;
use storage_core::team_buckets::Team;
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Encryption, EncryptionMethod, Hlc};
use storage_object::bucket::document::TEXT_BYTES_MAX;
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::bucket::name;
use storage_object::bucket::state::DefaultEncryption;
use storage_object::{Bucket, DocumentKind, Error, Quota};
use storage_services::account::mark_grantees;

/// Follows the name of a user who is absent or somebody else here. No user's name has parentheses.
const ELSEWHERE: &str = "(elsewhere)";
/// The most IDs in a peer's notice, and the longest ID, site or owner.
const IDS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 256;

/// The settings that are bucket configurations. The others are fields of the bucket's system object.
pub const DOCUMENTS: [(Setting, DocumentKind); 7] = [
    (Setting::Policy, DocumentKind::Policy),
    (Setting::Acl, DocumentKind::Acl),
    (Setting::Ownership, DocumentKind::Ownership),
    (Setting::PublicAccess, DocumentKind::PublicAccess),
    (Setting::Expiry, DocumentKind::Lifecycle),
    (Setting::Tags, DocumentKind::Tags),
    (Setting::Cors, DocumentKind::Cors),
];

fn kind_of(setting: Setting) -> Option<DocumentKind> {
    DOCUMENTS.into_iter().find(|(it, _)| *it == setting).map(|(_, kind)| kind)
}

/// Returns the digest of a value, or `None` if it is equivalent to the default.
pub fn digest_of(setting: Setting, text: Option<&str>) -> Option<String> {
    let text = text?;
    match kind_of(setting) {
        Some(kind) => digest::of_configuration(kind, text).map(|(_, digest)| digest),
        None => (!text.is_empty()).then(|| digest::of(&json!(text))),
    }
}

/// Returns the value of a setting that is a field of the bucket. As an owner, the first user has the empty name.
pub fn field(handler: &S3Handler, bucket: &Bucket, setting: Setting) -> Option<String> {
    let value = match setting {
        Setting::Owner => {
            return bucket.owner.clone().map(|it| if *it == *handler.first_user { String::new() } else { it });
        }
        Setting::Lock => bucket.lock.map(|_| json!(true))?,
        Setting::Retention => match bucket.lock?.default_retention? {
            DefaultRetention { mode, period: Period::Days(days) } => json!([mode.name(), days, "days"]),
            DefaultRetention { mode, period: Period::Years(years) } => json!([mode.name(), years, "years"]),
        },
        Setting::Encryption => {
            let default = bucket.encryption.as_ref()?;
            match &default.encryption.method {
                EncryptionMethod::Store => json!([null, default.uses_bucket_key]),
                EncryptionMethod::Named(key) => json!([key, default.uses_bucket_key]),
                EncryptionMethod::Customer(_) | EncryptionMethod::Later(_) => json!("a method of a newer release"),
            }
        }
        Setting::Quota if bucket.quota != Quota::default() => json!([bucket.quota.bytes, bucket.quota.objects]),
        _ => return None,
    };
    Some(value.to_string())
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
                // The date says which user of that name is meant.
                (bucket.owner, bucket.created_millis) = (owner, handler.objects.now_millis());
            }
        }
        Setting::Lock => {
            ensure!(text == Some("true"), "Object Lock cannot be disabled");
            bucket.lock.get_or_insert_default();
        }
        Setting::Retention => match &mut bucket.lock {
            Some(lock) => lock.default_retention = text.map(retention).transpose()?,
            None => ensure!(text.is_none(), "the bucket does not have Object Lock"),
        },
        Setting::Encryption => bucket.encryption = text.map(encryption).transpose()?,
        Setting::Quota => {
            let (bytes, objects): (Option<u64>, Option<u64>) = serde_json::from_str(text.unwrap_or("[null,null]"))?;
            (bucket.quota, bucket.is_quota_managed) = (Quota { bytes, objects }, text.is_some());
        }
        _ => bail!("this release does not know the setting"),
    }
    Ok(())
}

fn retention(text: &str) -> anyhow::Result<DefaultRetention> {
    let (mode, count, unit): (String, u32, String) = serde_json::from_str(text)?;
    let period = match unit.as_str() {
        "days" => Period::Days(count),
        "years" => Period::Years(count),
        _ => bail!("the unit is unknown"),
    };
    ensure!(period.is_valid(), "the period is out of range");
    Ok(DefaultRetention { mode: RetentionMode::named(&mode).context("the mode is unknown")?, period })
}

fn encryption(text: &str) -> anyhow::Result<DefaultEncryption> {
    let (key, uses_bucket_key): (Option<String>, bool) = serde_json::from_str(text)?;
    ensure!(key.as_ref().is_none_or(|key| key.len() <= NAME_BYTES_MAX), "the name of the key is too long");
    let encryption = key.as_deref().map_or_else(Encryption::by_store, Encryption::by_key);
    Ok(DefaultEncryption { encryption, uses_bucket_key })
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

/// Parses a team. The text must be the one that this store would write, or the register could not be read back.
pub fn team(text: &str) -> anyhow::Result<Team> {
    let team: Team = serde_json::from_str(text)?;
    ensure!(team.is_valid(), "a class or a namespace may have only lower-case letters, digits, dots and hyphens");
    let written = json!(team).to_string();
    ensure!(written == text, "it was written by a newer release");
    Ok(team)
}

/// Returns the policy with which a claim lets anybody read a bucket's objects.
pub fn public_read(bucket: &str) -> String {
    let statement = json!({
        "Sid": "IsthmusPublicRead",
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{bucket}/*"),
    });
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

/// Whether a bucket has the policy of [`public_read`].
pub fn is_public_read(name: &str, bucket: &SharedBucket) -> bool {
    let digest = bucket.digest(Setting::Policy);
    digest.is_some() && digest == digest_of(Setting::Policy, Some(&public_read(name))).as_deref()
}

/// Returns the configuration that this store keeps for a peer's value. `held` is the one that it replaces.
pub fn document(
    bucket: &str,
    kind: DocumentKind,
    value: &Register,
    held: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let message = |error: s3s::S3Error| anyhow!("{}", error.message().unwrap_or("the XML is invalid"));
    let text = value.text.as_deref();
    if let Some(text) = text {
        match kind {
            DocumentKind::Policy => drop(read_policy(text, bucket).map_err(anyhow::Error::msg)?),
            DocumentKind::Acl => drop(serde_json::from_str::<Acl>(text)?),
            DocumentKind::Ownership => {
                ensure!(text.is_empty() || Ownership::named(text).is_some(), "the value is unknown")
            }
            DocumentKind::PublicAccess => _ = from_xml::<PublicAccessBlockConfiguration>(text).map_err(message)?,
            _ => check_document(kind, text).map_err(anyhow::Error::msg)?,
        }
    }
    let stored = if kind == DocumentKind::Lifecycle {
        let shared = text.map(expiry::without_transitions).transpose().map_err(message)?.flatten();
        expiry::with_transitions(shared.as_deref(), held).map_err(message)?
    } else {
        text.map(|text| mark_grantees(kind, text, &mut |user| value.excludes(user).then_some(ELSEWHERE)))
    };
    ensure!(stored.as_ref().is_none_or(|it| it.len() <= TEXT_BYTES_MAX), "it exceeds {TEXT_BYTES_MAX} bytes");
    Ok(stored)
}

/// Returns the users whom a value grants something. Patterns and variables name nobody in particular.
pub fn grantees(setting: Setting, value: &Register) -> BTreeSet<String> {
    let mut users = BTreeSet::new();
    match (value.text.as_deref(), kind_of(setting)) {
        (Some(name), _) if setting == Setting::Owner => users.extend([name.to_owned()]),
        (Some(text), Some(kind @ (DocumentKind::Policy | DocumentKind::Acl))) => {
            mark_grantees(kind, text, &mut |user| {
                users.insert(user.to_owned());
                None
            });
        }
        _ => {}
    }
    users.retain(|user| !user.is_empty() && !user.contains(['*', '?', '$']) && !user.starts_with("arn:"));
    users
}

/// Checks the parts of a peer's register that do not depend on its setting.
pub fn check_register(setting: Setting, value: &Register, now_millis: u64) -> anyhow::Result<()> {
    ensure!(value.digest == digest_of(setting, value.text.as_deref()), "the value does not match its digest");
    let ahead_millis = Hlc::from_bits(value.hlc).millis().saturating_sub(now_millis);
    ensure!(ahead_millis <= DATE_AHEAD_MAX_MILLIS, "its timestamp is too far in the future");
    ensure!(value.origin.len() <= NAME_BYTES_MAX, "the name of its site is too long");
    Ok(())
}

/// Checks the names and IDs in a peer's message.
pub fn check_message(message: &Message) -> Result<(), Error> {
    let is_valid = |ids: &Generations| {
        ids.len() <= IDS_MAX
            && ids.iter().all(|(id, generation)| id.len() <= NAME_BYTES_MAX && *generation < u64::MAX / 2)
    };
    if message.notices.len() > PAGE_NOTICES {
        return Err(Error::Invalid(format!("the peer's message has more than {PAGE_NOTICES} buckets")));
    }
    for (bucket, notice) in &message.notices {
        name::check(bucket)?;
        let has_identity = notice.bucket.as_ref().is_none_or(|it| !it.ids.is_empty() && is_valid(&it.ids));
        if !has_identity || !is_valid(&notice.tombstones) || notice.local_id.len() > NAME_BYTES_MAX {
            return Err(Error::Invalid(format!("the peer's message has an invalid identity for bucket {bucket}")));
        }
    }
    Ok(())
}
