//! The Buckets and BucketAccesses of all teams, here called claims, as a source delivers them. Pure.
//!
//! They are not part of a snapshot, so a team's mistake is never a problem of the site.
use super::ClaimId;
use super::accept::UnusableField;
use super::bucket_class::parse_quota;
use super::cause::ProblemCause;
use super::judge::{Finding, check_schema, finding, report_cel};
use super::resource::bucket::{BucketSpec, LifecycleRule, Versioning};
use super::resource::bucket_access::BucketAccessSpec;
use super::resource::{CLAIM_KINDS, check_cel};
use isthmus_report::Kind;
use isthmus_support::document::Node;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use storage_protocol::Secret;

/// The names under which a Secret holds a key.
pub const KEY_VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
/// The most findings in the message about one resource.
const FINDINGS_MAX: usize = 5;

/// Why a claim or a key cannot be used, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

impl Invalid {
    pub(super) fn of(findings: &[Finding], place: impl Fn(&Finding) -> String) -> Invalid {
        let lines = findings.iter().take(FINDINGS_MAX).map(|it| format!("{}: {}", place(it), it.message));
        Invalid(Vec::from_iter(lines).join("; "))
    }
}

/// One Bucket or BucketAccess.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim<S> {
    /// The resource's UID, which is empty for a resource in a file.
    pub uid: String,
    pub generation: u64,
    /// Whether the resource only waits for its finalizers.
    pub is_deleting: bool,
    pub spec: Result<S, Invalid>,
}

/// A key that a team has chosen itself.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnKey {
    pub access_key: String,
    pub secret_key: Secret,
}

/// A complete list of the claims: one that is absent has been deleted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claims {
    pub buckets: BTreeMap<ClaimId, Claim<BucketSpec>>,
    pub accesses: BTreeMap<ClaimId, Claim<BucketAccessSpec>>,
    /// The key of each BucketAccess that has a `keySecretRef`.
    pub own_keys: BTreeMap<ClaimId, Result<OwnKey, Invalid>>,
    /// The namespaces whose list is incomplete, with the reason. No claim of theirs counts as deleted.
    pub unreadable: BTreeMap<String, String>,
    /// The default `host:port` of the S3 endpoint, if the source knows it.
    pub s3_authority: Option<String>,
}

/// The spec of a kind of claim.
pub(super) trait Spec: DeserializeOwned {
    const KIND: Kind;

    /// Finds the mistakes that the schema and the CEL rules do not.
    fn check(&self) -> Result<(), UnusableField>;
}

fn refuse_if(is_wrong: bool, field: &'static str, message: &str) -> Result<(), UnusableField> {
    if is_wrong { Err(UnusableField { field, message: message.into() }) } else { Ok(()) }
}

impl Spec for BucketSpec {
    const KIND: Kind = Kind::Bucket;

    fn check(&self) -> Result<(), UnusableField> {
        parse_quota("spec.quota", self.quota.as_ref())?;
        let does_nothing = |rule: &LifecycleRule| {
            rule.expiration_days.or(rule.noncurrent_expiration_days).or(rule.abort_incomplete_upload_days).is_none()
        };
        let message = "every rule needs expirationDays, noncurrentExpirationDays or abortIncompleteUploadDays";
        refuse_if(self.lifecycle.iter().flatten().any(does_nothing), "spec.lifecycle", message)?;
        let message = "to and until must be times such as 2027-01-31T09:00:00Z, and until the later one";
        refuse_if(self.restore.as_ref().is_some_and(|it| it.period().is_none()), "spec.restore", message)?;
        let lacks_versioning = self.object_lock.is_some() && self.versioning == Some(Versioning::Suspended);
        refuse_if(lacks_versioning, "spec.versioning", "objectLock needs versioning; remove one of the two fields")
    }
}

impl Spec for BucketAccessSpec {
    const KIND: Kind = Kind::BucketAccess;

    fn check(&self) -> Result<(), UnusableField> {
        let Some(own) = &self.key_secret_ref else { return Ok(()) };
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
        let is_misnamed = own.name.starts_with('.') || !own.name.bytes().all(is_plain);
        refuse_if(is_misnamed, "spec.keySecretRef.name", "expected lower-case letters, digits, dots and hyphens")?;
        let message = "would replace the Secret with your own key; choose another name";
        refuse_if(self.secret_name.as_ref() == Some(&own.name), "spec.secretName", message)?;
        let message = "applies only to a generated key; to rotate your own key, change its Secret";
        refuse_if(self.rotation.as_ref().is_some_and(|rotation| rotation.serial != 0), "spec.rotation.serial", message)
    }
}

/// Validates a resource by itself, and returns its spec.
pub(super) fn judge<S: Spec>(node: &Node) -> Result<S, Vec<Finding>> {
    let kind = S::KIND.word();
    let mut json = check_schema(node, kind, &CLAIM_KINDS)?;
    report_cel(node, check_cel(kind, &json, None))?;
    let spec: S = serde_json::from_value(json["spec"].take())
        .map_err(|error| finding(node, "spec", ProblemCause::InvalidSpec, error.to_string()))?;
    spec.check().map_err(|error| finding(node, error.field, ProblemCause::InvalidSpec, error.message))?;
    Ok(spec)
}

/// Reads a Bucket of an API server.
pub fn bucket(object: &Json) -> (ClaimId, Claim<BucketSpec>) {
    claim_of_object(object)
}

/// Reads a BucketAccess of an API server.
pub fn access(object: &Json) -> (ClaimId, Claim<BucketAccessSpec>) {
    claim_of_object(object)
}

fn claim_of_object<S: Spec>(object: &Json) -> (ClaimId, Claim<S>) {
    let metadata = &object["metadata"];
    let text = |field: &str| metadata[field].as_str().unwrap_or_default();
    let manifest = json!({
        "apiVersion": super::resource::API_VERSION,
        "kind": S::KIND.word(),
        "metadata": {"name": text("name")},
        "spec": object["spec"],
    });
    let claim = Claim {
        uid: text("uid").into(),
        generation: metadata["generation"].as_u64().unwrap_or_default(),
        is_deleting: !metadata["deletionTimestamp"].is_null(),
        spec: judge(&Node::from_json(&manifest)).map_err(|findings| Invalid::of(&findings, |it| it.field.clone())),
    };
    (ClaimId::new(text("namespace"), text("name")), claim)
}
