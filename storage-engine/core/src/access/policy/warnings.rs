//! Finds parts of a valid policy that do not have the effect their author probably expects. Pure.
//!
//! These are warnings and not errors, because stored policies must keep loading. They do not change how a policy is
//! evaluated.
use super::{BUCKET_ARN, Effect, Policy, Statement};
use crate::access::applicability::applies;
use crate::access::condition::{ADMIN_BUCKET, Condition, OF_LDAP};
use crate::access::pattern::Pattern;
use crate::access::{Nothing, action};
use std::collections::BTreeSet;

/// The most warnings for one policy, so that a user who sets a bucket policy cannot flood the log.
const WARNINGS_MAX: usize = 20;
/// The most actions that one warning names.
const ACTIONS_SHOWN: usize = 3;
/// Actions that cover requests with a version ID in MinIO but not in IAM, each with the action that does.
const VERSION_TWINS: [(&str, &str); 2] = [("GetObject", "GetObjectVersion"), ("DeleteObject", "DeleteObjectVersion")];
/// Actions that authors expect a Deny on the tags of an object to cover, also if they wrote a wildcard.
const DESTRUCTIVE: [&str; 3] = ["DeleteObject", "DeleteObjectVersion", "PutObject"];

impl Policy {
    /// Returns one message for each likely mistake in the policy. It names the statement, the part that has no effect, and
    /// the fix.
    pub fn warnings(&self) -> Vec<String> {
        if self.team_scope.is_some() {
            return Vec::new();
        }
        let all = self.statements.iter().flat_map(|statement| {
            let found = (self.missing_version_twins(statement))
                .chain(self.bucket_actions_on_objects(statement))
                .chain(statement.object_actions_on_buckets())
                .chain(
                    statement.conditions.iter().filter_map(|condition| statement.inapplicable_key_warning(condition)),
                )
                .chain(statement.conditions.iter().filter_map(missing_set_operator))
                .chain(statement.literal_variable())
                .chain(statement.actions_without_effect())
                .chain(statement.ldap_key());
            found.map(|message| format!("{}: {message}", statement.name.escape_debug()))
        });
        self.admin_scope_warnings().chain(all).take(WARNINGS_MAX).collect()
    }

    /// Returns the warnings about statements of a user policy that appear to limit admin actions to some buckets.
    pub fn admin_scope_warnings(&self) -> impl Iterator<Item = String> {
        let limited = self.statements.iter().filter(|it| it.selects_buckets && it.principals.is_none());
        let limited = limited.filter(|it| it.keys().all(|key| key != ADMIN_BUCKET));
        limited.filter_map(|statement| {
            let text = statement.other_actions.iter().find(|text| is_admin(text))?;
            let effect = if statement.effect == Effect::Allow { "allowed" } else { "denied" };
            Some(format!(
                "{}: {text:?} is {effect} for the whole site, because admin actions ignore resources; move them to a \
                 statement without resources, and limit that with a StringEquals condition on isthmus:Bucket",
                statement.name.escape_debug()
            ))
        })
    }

    fn missing_version_twins<'a>(&'a self, statement: &'a Statement) -> impl Iterator<Item = String> + 'a {
        let is_missing = move |(plain, twin): &(&str, &str)| {
            statement.effect == Effect::Deny
                && statement.actions.contains(plain)
                && !self.statements.iter().any(|other| other.actions.contains(twin) && other.includes(statement))
        };
        VERSION_TWINS.into_iter().filter(is_missing).map(|(plain, twin)| {
            format!(
                "the Deny of s3:{plain} has no effect on requests with a version ID, unlike in MinIO; add s3:{twin}"
            )
        })
    }

    /// Reports bucket actions on `bucket/...`, unless a statement with the same effect has them on the bucket itself.
    fn bucket_actions_on_objects<'a>(&'a self, statement: &'a Statement) -> impl Iterator<Item = String> + 'a {
        let paths = statement.resources.named.iter().filter(|_| !statement.resources.is_negated);
        let paths: BTreeSet<String> = paths.map(Pattern::to_string).collect();
        paths.into_iter().filter_map(move |path| {
            let (bucket, keys) = path.split_once('/')?;
            let on_bucket: Vec<&Statement> = (self.statements.iter())
                .filter(|other| other.effect == statement.effect && other.has_resource(bucket))
                .collect();
            let is_covered = |name: &&str| on_bucket.iter().any(|other| other.actions.contains(name));
            let all: Vec<&str> =
                statement.actions.iter().copied().filter(|name| action::takes_bucket_arn(name)).collect();
            let mut missed: Vec<&str> = all
                .iter()
                .copied()
                .filter(|name| statement.listed_actions.contains(name) && !is_covered(name))
                .collect();
            // A wildcard action on a prefix is the usual way to mean only the objects there.
            if keys == "*" && !all.iter().any(is_covered) {
                missed = all;
            }
            (!missed.is_empty()).then(|| {
                format!(
                    "the resource {path:?} matches only objects, so it has no effect on bucket actions ({}), unlike in \
                     MinIO; add the resource {bucket:?}, or list only object actions",
                    summarize_actions(missed)
                )
            })
        })
    }
}

impl Statement {
    /// Whether the statement matches a resource as it is written, with its wildcards and variables taken as text.
    fn has_resource(&self, written: &str) -> bool {
        let is_named = |pattern: &Pattern| pattern.matches(written, &Nothing) || pattern.to_string() == written;
        self.resources.named.iter().any(is_named) != self.resources.is_negated
    }

    /// Whether this statement, apart from its actions, visibly applies wherever `other` does.
    fn includes(&self, other: &Statement) -> bool {
        let has_resources = self.resources == other.resources
            || !self.resources.is_negated
                && !other.resources.is_negated
                && other.resources.named.iter().all(|pattern| self.has_resource(&pattern.to_string()));
        self.effect == other.effect
            && self.principals == other.principals
            && self.conditions.iter().all(|condition| other.conditions.contains(condition))
            && has_resources
    }

    fn object_actions_on_buckets(&self) -> Option<String> {
        let is_bucket = |pattern: &Pattern| {
            pattern.is_fixed() && pattern.to_string().strip_prefix(BUCKET_ARN).is_some_and(|name| !name.contains('/'))
        };
        if self.resources.is_negated || !self.resources.named.iter().all(is_bucket) {
            return None;
        }
        let missed = self.expected_actions_without(|name| !action::takes_object_arn(name));
        let objects = format!("{}/*", self.resources.named.first()?);
        (!missed.is_empty()).then(|| {
            format!(
                "the resources match only buckets, so they have no effect on object actions ({}); add a resource such \
                 as {objects:?}",
                summarize_actions(missed)
            )
        })
    }

    /// Reports the actions whose requests never have the key of a condition.
    fn inapplicable_key_warning(&self, condition: &Condition) -> Option<String> {
        let key = condition.key();
        let has_key = |name: &str| applies(key, name);
        // IfExists and ForAllValues are how a statement deliberately mixes actions with and without the key.
        if condition.is_optional() && self.actions.iter().any(|name| has_key(name)) {
            return None;
        }
        let mut missed = self.expected_actions_without(has_key);
        if self.effect == Effect::Deny && condition.reads_tags() {
            missed.extend(DESTRUCTIVE.into_iter().filter(|name| self.actions.contains(name)));
        }
        (!missed.is_empty()).then(|| {
            format!(
                "the condition key {key:?} is not available for {}, so the condition is always {} there; remove the \
                 condition, or move such actions to another statement",
                summarize_actions(missed),
                condition.holds_without_key()
            )
        })
    }

    /// The actions that fail a test although the author expects them to pass: those that are written out, or all if
    /// none passes. A wildcard normally includes actions that the rest of the statement is not meant for.
    fn expected_actions_without(&self, passes: impl Fn(&str) -> bool) -> Vec<&'static str> {
        let expected = if self.actions.iter().any(|name| passes(name)) { &self.listed_actions } else { &self.actions };
        expected.iter().copied().filter(|name| !passes(name)).collect()
    }

    fn actions_without_effect(&self) -> impl Iterator<Item = String> {
        self.other_actions.iter().filter(|text| !is_admin(text)).map(|text| {
            let lists = ["s3:HeadBucket", "s3:ListenBucketNotification", "s3:ListenNotification"];
            let detail = if lists.iter().any(|name| action::matches(text, name)) {
                "; s3:ListBucket decides about these requests"
            } else if action::matches(text, "s3:DeleteBucketCors") {
                "; s3:PutBucketCORS decides about this request"
            } else {
                ""
            };
            format!("the action {text:?} has no effect in this store{detail}")
        })
    }

    fn ldap_key(&self) -> Option<String> {
        let key = self.keys().find(|key| OF_LDAP.contains(key))?;
        Some(format!("{key:?} never has a value, because LDAP is not supported; use aws:username or a jwt: claim"))
    }

    fn literal_variable(&self) -> Option<String> {
        let in_resources = self.resources.named.iter().find_map(Pattern::literal_variable);
        let variable = in_resources.or_else(|| self.conditions.iter().find_map(Condition::literal_variable))?;
        Some(format!(
            "{variable:?} is compared as plain text; use a supported variable, and set \"Version\": \"2012-10-17\""
        ))
    }
}

/// Whether an `Action` value matches an admin action of this store.
fn is_admin(text: &str) -> bool {
    action::ADMIN.iter().any(|name| action::matches(text, name))
}

fn missing_set_operator(condition: &Condition) -> Option<String> {
    let is_missing =
        condition.key() == "s3:requestobjecttagkeys" && !condition.has_set_operator() && !condition.is_null_check();
    is_missing.then(|| {
        "s3:RequestObjectTagKeys can have several values, and the condition holds only if all of them pass; begin the \
         operator with ForAllValues: or ForAnyValue:"
            .to_owned()
    })
}

/// Lists the first few actions, and counts the others.
fn summarize_actions(mut actions: Vec<&str>) -> String {
    actions.sort_unstable();
    actions.dedup();
    let shown: Vec<String> = actions.iter().take(ACTIONS_SHOWN).map(|name| format!("s3:{name}")).collect();
    match actions.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
