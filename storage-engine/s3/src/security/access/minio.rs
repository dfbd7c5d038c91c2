//! Authorizes what MinIO's extensions reveal: object metadata in listings and events, and metrics. Pure.
use super::facts::{facts, tag_fact};
use super::{Connection, Sender, Signed};
use crate::security::rules::BucketRules;
use hyper::http::request::Parts;
use std::collections::BTreeMap;
use storage_core::access::{self, AccessRequest, AccessSettings, User, action};
use storage_model::version::Version;

/// Condition keys from the query of a listing, which say nothing about reading one of its objects.
const OF_QUERY: [&str; 4] = ["s3:delimiter", "s3:max-keys", "s3:prefix", "s3:versionid"];

impl Sender {
    /// Whether the sender may perform `action`, such as `s3:GetObject`, on a version in the request's bucket.
    pub fn may_read(&self, action: &str, bucket: &str, version: &Version) -> bool {
        let facts = BTreeMap::clone(&self.facts);
        self.rules().is_ok_and(|rules| may_read(self.user.as_deref(), facts, rules, action, bucket, version))
    }
}

/// Decides as for a request that reads `version`, whose tags and ACL therefore count.
pub(super) fn may_read(
    user: Option<&User>,
    facts: BTreeMap<String, Vec<String>>,
    rules: &BucketRules,
    action: &str,
    bucket: &str,
    version: &Version,
) -> bool {
    let (facts, acl) = (facts_of(facts, action, version), rules.acl_of(version));
    let request = AccessRequest { user, action, resource: access::resource(bucket, Some(&version.key)), facts: &facts };
    rules.terms(user, Some(&acl)).is_ok_and(|terms| access::decide(&request, terms).is_allowed())
}

/// Turns the condition keys of a request into those for reading `version`.
pub(super) fn facts_of(
    mut facts: BTreeMap<String, Vec<String>>,
    action: &str,
    version: &Version,
) -> BTreeMap<String, Vec<String>> {
    facts.retain(|key, _| !OF_QUERY.contains(&key.as_str()));
    if action.starts_with("s3:GetObjectVersion") {
        facts.insert("s3:versionid".to_owned(), vec![version.id.to_string()]);
    }
    if let Some(tags) = &version.tags {
        facts.extend(tags.set.iter().map(|(key, value)| tag_fact(access::EXISTING_TAG, key, value)));
    }
    facts
}

/// Whether a user may read MinIO's metrics.
pub fn may_scrape(user: &User, parts: &Parts, from: Connection, now_millis: u64) -> bool {
    let signed = Signed::of(&user.name, &parts.uri);
    let none = BTreeMap::new();
    let facts = facts(&parts.headers, &none, &none, Some(from), Some((user, &signed)), now_millis);
    let resource = access::resource("", None);
    let request = AccessRequest { user: Some(user), action: action::READ_METRICS, resource, facts: &facts };
    access::decide(&request, AccessSettings::default()).is_allowed()
}
