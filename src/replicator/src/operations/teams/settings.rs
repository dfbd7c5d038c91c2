//! Translates the settings of a Bucket into the store's form. Pure.
use isthmus_rule::bucket_class::Admitted;
use isthmus_rule::resource::bucket::{BucketSpec, CorsRule, LifecycleRule, RetentionMode, Versioning};
use isthmus_rule::resource::shared::Switch;
use quick_xml::escape::escape;
use std::fmt::Display;
use storage_core::team_buckets::{Declared, Retention};

pub(super) fn declared(spec: &BucketSpec, admitted: &Admitted) -> Declared {
    let retention = spec.object_lock.as_ref().and_then(|lock| lock.default_retention.as_ref());
    Declared {
        versioning: admitted.versioning.map(|versioning| versioning == Versioning::Enabled),
        requests_versioning: spec.versioning == Some(Versioning::Enabled),
        object_lock: spec.object_lock.is_some(),
        retention: retention
            .map(|it| Retention { is_compliance: it.mode == RetentionMode::Compliance, days: it.days.unsigned_abs() }),
        encryption: spec.encryption.as_ref().map(|switch| *switch == Switch::Enabled),
        lifecycle: spec.lifecycle.as_deref().map(lifecycle),
        cors: spec.cors.as_ref().map(|rules| parent("CORSConfiguration", rules.iter().map(cors_rule).collect())),
        public_read: spec.public_read,
        quota_bytes: admitted.quota_bytes,
    }
}

/// Encloses XML in an element, unless it is empty.
fn parent(name: &str, children: String) -> String {
    if children.is_empty() { children } else { format!("<{name}>{children}</{name}>") }
}

/// Returns one element for each value.
fn leaves(name: &str, values: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(values.into_iter().map(|value| format!("<{name}>{}</{name}>", escape(value.to_string())))).concat()
}

/// Converts lifecycle rules to XML. They are sorted by ID, so that reordering them changes nothing.
fn lifecycle(rules: &[LifecycleRule]) -> String {
    let mut sorted = Vec::from_iter(rules);
    sorted.sort_by(|a, b| a.id.cmp(&b.id));
    parent("LifecycleConfiguration", sorted.into_iter().map(lifecycle_rule).collect())
}

fn lifecycle_rule(rule: &LifecycleRule) -> String {
    let children = [
        leaves("ID", [&rule.id]),
        parent("Filter", leaves("Prefix", [&rule.prefix])),
        leaves("Status", ["Enabled"]),
        parent("Expiration", leaves("Days", rule.expiration_days)),
        parent("NoncurrentVersionExpiration", leaves("NoncurrentDays", rule.noncurrent_expiration_days)),
        parent("AbortIncompleteMultipartUpload", leaves("DaysAfterInitiation", rule.abort_incomplete_upload_days)),
    ];
    parent("Rule", children.concat())
}

fn cors_rule(rule: &CorsRule) -> String {
    let children = [
        leaves("AllowedOrigin", &rule.allowed_origins),
        leaves("AllowedMethod", rule.allowed_methods.iter().map(|method| format!("{method:?}").to_uppercase())),
        leaves("AllowedHeader", &rule.allowed_headers),
        leaves("ExposeHeader", &rule.expose_headers),
        leaves("MaxAgeSeconds", rule.max_age_seconds),
    ];
    parent("CORSRule", children.concat())
}
