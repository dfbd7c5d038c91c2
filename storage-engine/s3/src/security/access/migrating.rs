//! Authorizes the requests that depend on an object's tags while its bucket is being migrated.
use super::facts::tag_fact;
use super::needs::{Need, Target};
use super::{Authorizer, Case, Sender, may_list, permit, with_version};
use crate::error::try_later;
use crate::forward::tags_to_authorize;
use crate::security::rules::BucketRules;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use storage_core::access::{self, AccessRequest, Policy, acl};
use storage_object::migration::Upstream;

impl Authorizer {
    /// Decides about one need with the tags that the object has at the old store. `is_allowed_untagged` is the decision
    /// without them. Returns the same as [`Authorizer::authorize_need`].
    pub(super) async fn judge_at_old_store(
        &self,
        case: &mut Case<'_>,
        need: &Need,
        rules: &BucketRules,
        upstream: &Upstream,
        is_allowed_untagged: bool,
    ) -> S3Result<(bool, String)> {
        let key = need.key.as_deref().unwrap_or_default();
        let (pinned, tags) = match tags_to_authorize(upstream, key, need.version.as_deref()).await {
            Ok(found) => found,
            Err(error) => {
                let target = Target { bucket: need.bucket.clone(), key: need.key.clone(), query: BTreeMap::new() };
                let may_know = error.status_code().is_some_and(|status| status.is_server_error())
                    || is_allowed_untagged
                    || may_list(case.user, case.facts, Some(rules), &target);
                return Err(if may_know { error } else { s3_error!(AccessDenied, "Access Denied") });
            }
        };
        if *case.pinned.get_or_insert_with(|| pinned.clone()) != pinned {
            return Err(try_later("the object was replaced while the request was being authorized"));
        }
        let mut facts = with_version(case.facts, need.version.as_deref()).into_owned();
        facts.extend(tags.iter().map(|(key, value)| tag_fact(access::EXISTING_TAG, key, value)));
        let resource = access::resource(need.bucket.as_deref().unwrap_or_default(), Some(key));
        let request = AccessRequest { user: case.user, action: need.action, resource, facts: &facts };
        let verdict = permit(&request, rules.terms(case.user, Some(&acl::PRIVATE))?)?;
        Ok((false, self.describe_for_audit(&verdict)))
    }
}

impl Sender {
    /// Whether the sender may perform `action` on an object whose tags are not known.
    pub fn may_with_any_tags(&self, action: &str, bucket: &str, key: &str) -> bool {
        let user = self.user.as_deref();
        let Ok(terms) = self.rules().and_then(|rules| rules.terms(user, None)) else { return false };
        let of_user = user.iter().flat_map(|user| user.policies.iter().chain(&user.session)).map(|named| &named.policy);
        !of_user.chain(terms.policies()).any(Policy::reads_tags) && self.may(action, bucket, key).is_ok()
    }
}
