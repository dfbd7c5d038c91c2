//! A bucket's settings as plain values, and the requests that read and apply them.
//!
//! They are sent as JSON over the private API, so every field has a default and must never be renamed.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The settings of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketSettings {
    /// The unique ID of the bucket. A bucket that is deleted and created again gets a new one.
    pub id: String,
    pub versioned: bool,
    /// Whether nobody has asked for versioning, so that a window may expire the old versions. External stores and earlier
    /// releases do not say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_versioning_automatic: bool,
    pub object_lock: bool,
    /// The bucket's owner. `None` if the store's release is too old to report it; the fields after this one are then unset
    /// too.
    pub owner: Option<BucketOwner>,
    pub default_retention: Option<RetentionSetting>,
    pub default_encryption: Option<EncryptionSetting>,
    /// Whether the bucket's public access block (`RestrictPublicBuckets`) keeps anonymous clients from using a public policy.
    pub restricts_public_policy: bool,
    /// The text of each setting that can be copied to another bucket.
    pub texts: BTreeMap<Copyable, String>,
    /// A digest of every setting that the bucket has, by the setting's name. Equal settings have equal digests in every store.
    pub digests: BTreeMap<String, String>,
    /// The lifecycle configuration's minimum object size for transitions, as S3 spells it, or empty if it has none. `None`
    /// if there is no such configuration, or if a release that does not report the value is involved. It is not part of
    /// the configuration's digest, because that must equal the digest of those releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transition_minimum: Option<String>,
    /// The restrictions that are in force, by the name of their setting. External stores and earlier releases do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restrictions: Option<BTreeMap<String, Restrictions>>,
}

/// The digests of a bucket's `Deny` statements, of the flags of its public access block, or of its expiry rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restrictions {
    /// Those of the site's own setting.
    pub own: BTreeSet<String>,
    /// Those from other sites.
    pub received: BTreeSet<String>,
    /// Whether the site's own setting has more than restrictions.
    pub has_local_parts: bool,
    /// The digest of the `Allow` statements, if the setting is a policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed: Option<String>,
}

impl BucketSettings {
    /// Whether the setting with this name in [`BucketSettings::digests`] is the same in `other`, as far as both report it.
    pub fn has_same(&self, name: &str, other: &BucketSettings) -> bool {
        let minimums = self.transition_minimum.as_ref().zip(other.transition_minimum.as_ref());
        let minimum_differs = name == Copyable::Lifecycle.name() && minimums.is_some_and(|(own, other)| own != other);
        self.digests.get(name) == other.digests.get(name) && !minimum_differs
    }
}

/// The owner of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketOwner {
    pub name: String,
    /// False if the bucket has no recorded owner; `name` is then the first configured user.
    pub is_recorded: bool,
    /// Whether the owner is the first configured user, whose name may differ between stores.
    pub is_first_user: bool,
    /// Whether the store has a user of this name.
    pub is_user: bool,
}

impl BucketOwner {
    /// Whether this owner matches `other`, an owner in another store: they have the same name, or both are their store's
    /// first user.
    pub fn is_same(&self, other: &BucketOwner) -> bool {
        self.name == other.name || self.is_first_user && other.is_first_user
    }
}

/// The default retention of a bucket with Object Lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RetentionSetting {
    /// `GOVERNANCE` or `COMPLIANCE`.
    pub mode: String,
    pub period: u32,
    /// Whether `period` is in years rather than days.
    pub is_in_years: bool,
}

/// The default encryption of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EncryptionSetting {
    /// The name of the master key for SSE-KMS, or `None` for SSE-S3.
    pub key: Option<String>,
    pub uses_bucket_key: bool,
}

storage_core::word_enum! {
    /// A setting that is copied to another bucket on request.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum Copyable {
        Policy = "policy",
        Lifecycle = "lifecycle",
        Cors = "CORS",
        Tags = "tags",
    }
    /// Returns the setting's name in [`BucketSettings::digests`].
    pub fn name;
    /// All settings that can be copied.
    pub const ALL;
}

/// Creates a bucket or changes an existing one. Versioning is enabled in both cases, and is of the same kind as in `source`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketChange {
    pub bucket: String,
    /// The id of the existing bucket to change. `None` creates one with the owner, Object Lock and encryption of `source`.
    pub existing_id: Option<String>,
    /// The settings of the source bucket. All of its `texts` are applied.
    pub source: BucketSettings,
    /// Whether to validate the change without applying it.
    pub is_dry_run: bool,
}

/// The complete settings that a bucket should have. A setting that is absent here is removed from the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketMirror {
    pub bucket: String,
    /// Versioning, Object Lock, default encryption, `texts` and `transition_minimum`. The other fields are not used.
    pub source: BucketSettings,
    /// Whether versioning is suspended, rather than never enabled.
    pub is_suspended: bool,
    /// The quota, or 0 for none. `None` keeps the bucket's quota, for a source that has no such setting.
    pub quota_bytes: Option<u64>,
    /// The notification configuration as XML.
    pub notifications: Option<String>,
    /// The public access block as XML.
    pub public_access_block: Option<String>,
    /// Whether to validate the settings without applying them.
    pub is_dry_run: bool,
}

/// The type of item that a [`Fingerprint`] represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FingerprintKind {
    User,
    Group,
    Policy,
    AccessKey,
    EncryptionKey,
}

/// A user, group, policy or key, in a form that can be compared without revealing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    pub kind: FingerprintKind,
    pub name: String,
    /// A salted digest of the item's definition, or `None` if it is disabled or has expired.
    pub digest: Option<String>,
}

/// A request to the [`Provisioner`](super::Provisioner).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProvisionRequest {
    /// Reads the settings of a bucket, returned in [`ProvisionAnswer::settings`]. The answer also repeats the name in
    /// `buckets`, and has the audit bucket in `reserved`.
    Describe { bucket: String },
    /// Lists the buckets, returned in [`ProvisionAnswer::buckets`] and [`ProvisionAnswer::reserved`].
    List,
    /// Creates or changes a bucket. The answer holds the resulting settings, unless it is a dry run.
    Change(Box<BucketChange>),
    /// Gives a bucket exactly these settings, and creates it if necessary. Repeating the request writes nothing. The
    /// answer is in [`ProvisionAnswer::skipped`].
    Mirror(Box<BucketMirror>),
    /// Reads salted digests of the store's accounts and keys, returned in [`ProvisionAnswer::fingerprints`].
    Fingerprints { salt: String },
}

/// The description of the audit bucket in [`ProvisionAnswer::reserved`].
pub const AUDIT_PURPOSE: &str = "the audit log";

/// The answer to a [`ProvisionRequest`]; only the requested fields are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProvisionAnswer {
    /// The bucket's settings, or `None` if it does not exist.
    pub settings: Option<BucketSettings>,
    /// The names of all buckets.
    pub buckets: Vec<String>,
    /// The buckets that the store itself writes to, such as the audit log bucket, each with a description of what is written.
    /// They need not exist yet.
    pub reserved: BTreeMap<String, String>,
    pub fingerprints: Vec<Fingerprint>,
    /// One message for each lifecycle or notification rule that this store cannot apply in full.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
}
