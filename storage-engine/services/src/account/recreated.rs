//! Keeps a recreated user from inheriting what belonged to an earlier user of the same name.
//!
//! A bucket owner, an ACL or a bucket policy that was written before the present user was created means the earlier user.
//! Such a reference is read as `NAME(deleted)`, which matches nobody. Stored data is never rewritten.
//! Likewise, the object ACL of a site at which the name means another user is read with `NAME(at SITE)`.
use super::history::ANY_SITE;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use storage_core::access::Acl;
use storage_core::access::acl::Grantee;
use storage_model::version::{AccessList, Hlc};
use storage_object::{Bucket, BucketDocument, DocumentKind, Error, Objects};

/// Appended to the name of an earlier user. The CLI and resources do not allow parentheses in names.
const DELETED: &str = "(deleted)";
/// The start of the suffix that marks another site's user. That site's ID and a closing parenthesis follow it.
const AT_SITE: &str = "(at ";
/// Condition keys whose values name a user.
const USER_KEYS: [&str; 3] = ["aws:username", "aws:userid", "aws:principalarn"];

/// A point in time, as both wall clock time and a hybrid logical clock timestamp. Buckets are dated by the wall clock, and
/// ACLs and policies by the hybrid logical clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moment {
    pub millis: u64,
    pub hlc: u64,
}

/// The user names that do not always mean their present user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecreatedUsers {
    /// The moment at which each reused name passed to its present user.
    pub(super) since: RedBlackTreeMapSync<String, Moment>,
    /// The sites at which each name means another user.
    pub(super) namesakes: RedBlackTreeMapSync<String, BTreeSet<String>>,
    /// The sites whose object ACLs mean the local user of each name, whatever their marks say.
    pub(super) accepted: RedBlackTreeMapSync<String, BTreeSet<String>>,
}

impl RecreatedUsers {
    /// Whether `name`, stored at time `written`, refers to an earlier user who had the same name.
    pub fn meant_earlier_user(&self, name: &str, written: Hlc) -> bool {
        self.since.get(name).is_some_and(|since| written.bits() < since.hlc)
    }

    /// Returns the recorded owner of a bucket. If the name has since passed to a new user, returns `NAME(deleted)`.
    pub fn owner(&self, bucket: &Bucket) -> Option<String> {
        let name = bucket.owner.as_ref()?;
        let is_earlier = self.since.get(name).is_some_and(|since| bucket.created_millis < since.millis);
        Some(if is_earlier { format!("{name}{DELETED}") } else { name.clone() })
    }

    /// Parses an ACL that was stored at time `written`. A user name that has since passed to a new user becomes
    /// `NAME(deleted)`.
    pub fn acl(&self, text: &str, written: Hlc) -> Acl {
        let mut acl = Acl::of_text(text);
        for name in users_of(&mut acl).filter(|name| self.meant_earlier_user(name, written)) {
            name.push_str(DELETED);
        }
        acl
    }

    /// Parses the ACL of an object, which another site may have written. `mark` gets a user as the ACL spells it and
    /// the plain name. If the user has a mark, it returns the site of the mark and whether that differs from the local user.
    pub(super) fn object_acl(&self, list: &AccessList, mark: impl Fn(&str, &str) -> Option<(String, bool)>) -> Acl {
        let mut acl = Acl::of_text(&list.text);
        for user in users_of(&mut acl) {
            // A site that replaces an ACL keeps its owner as it was read there.
            let qualified = user.strip_suffix(')').and_then(|rest| rest.split_once(AT_SITE));
            let (name, site) = qualified.unwrap_or((user.as_str(), list.stamp.origin.as_str()));
            let (site, differs) = mark(user, name).unwrap_or_else(|| (site.to_owned(), false));
            let is_accepted = self.accepted.get(name).is_some_and(|it| it.contains(&site) || it.contains(ANY_SITE));
            let is_earlier = self.meant_earlier_user(name, list.stamp.hlc);
            let is_separate = self.namesakes.get(name).is_some_and(|sites| sites.contains(&site));
            *user = if is_separate || differs && !is_accepted && !is_earlier {
                format!("{name}{AT_SITE}{site})")
            } else if is_earlier {
                format!("{name}{DELETED}")
            } else {
                name.to_owned()
            };
        }
        acl
    }

    /// Reads a bucket configuration. Only policies and ACLs name users; other kinds are returned as stored.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn read(&self, objects: &Objects, bucket: &str, kind: DocumentKind) -> Result<Option<String>, Error> {
        Ok(objects.buckets.stamped_document(bucket, kind).await?.and_then(|document| self.text_of(document)))
    }

    /// Like [`Self::read`], for a configuration that was already read.
    pub fn text_of(&self, BucketDocument { kind, stamp, text }: BucketDocument) -> Option<String> {
        let written = stamp.hlc;
        text.map(|text| match kind {
            _ if self.since.is_empty() => text,
            DocumentKind::Acl => self.acl(&text, written).to_text(),
            DocumentKind::Policy => self.policy(&text, written).unwrap_or(text),
            _ => text,
        })
    }

    /// A bucket policy without what it grants to earlier users, or `None` if it is unchanged. What it denies to a name
    /// stays denied, so this never widens access.
    fn policy(&self, text: &str, written: Hlc) -> Option<String> {
        let stored: Value = serde_json::from_str(text).ok()?;
        let mut policy = stored.clone();
        visit_grantees(&mut policy, &mut |text| {
            if self.meant_earlier_user(user_name(text), written) {
                text.push_str(DELETED);
            }
        });
        (policy != stored).then(|| policy.to_string())
    }
}

fn users_of(acl: &mut Acl) -> impl Iterator<Item = &mut String> {
    let grantees = acl.grants.iter_mut().filter_map(|grant| match &mut grant.to {
        Grantee::User(name) => Some(name),
        _ => None,
    });
    grantees.chain(&mut acl.owner)
}

/// Returns the user names that a bucket policy allows something, or exempts from a Deny.
pub fn grantees_of_policy(text: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut policy: Value = serde_json::from_str(text).unwrap_or_default();
    visit_grantees(&mut policy, &mut |text| _ = names.insert(user_name(text).to_owned()));
    names
}

/// Returns a bucket configuration in which each user who gains from it has the suffix that `suffix_of` gives for the name.
pub fn mark_grantees(
    kind: DocumentKind,
    text: &str,
    suffix_of: &mut dyn FnMut(&str) -> Option<&'static str>,
) -> String {
    let mut is_marked = false;
    let mut mark = |user: &mut String| {
        if let Some(suffix) = suffix_of(user_name(user)) {
            user.push_str(suffix);
            is_marked = true;
        }
    };
    let marked = match kind {
        DocumentKind::Acl => {
            let mut acl = Acl::of_text(text);
            users_of(&mut acl).for_each(&mut mark);
            acl.to_text()
        }
        DocumentKind::Policy => {
            let mut policy: Value = serde_json::from_str(text).unwrap_or_default();
            visit_grantees(&mut policy, &mut mark);
            policy.to_string()
        }
        _ => String::new(),
    };
    if is_marked { marked } else { text.to_owned() }
}

fn user_name(name_or_arn: &str) -> &str {
    name_or_arn.split_once(":user/").map_or(name_or_arn, |(_, name)| name)
}

/// Calls `visit` with each user name or ARN that gains from being in a bucket policy.
fn visit_grantees(policy: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    for statement in policy.get_mut("Statement").into_iter().flat_map(one_or_many) {
        let allows = statement["Effect"] == "Allow";
        if let Some(principals) = statement.get_mut(if allows { "Principal" } else { "NotPrincipal" }) {
            visit_strings(principals, visit);
        }
        let operators = statement.get_mut("Condition").and_then(Value::as_object_mut).into_iter().flatten();
        for (_, keys) in operators.filter(|(operator, _)| allows != operator.contains("Not")) {
            for (key, values) in keys.as_object_mut().into_iter().flatten() {
                if USER_KEYS.iter().any(|user_key| key.eq_ignore_ascii_case(user_key)) {
                    visit_strings(values, visit);
                }
            }
        }
    }
}

fn visit_strings(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| visit_strings(item, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|field| visit_strings(field, visit)),
        _ => {}
    }
}

fn one_or_many(value: &mut Value) -> &mut [Value] {
    match value {
        Value::Array(items) => items,
        one => std::slice::from_mut(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_older_policy_loses_its_grants_and_exemptions_and_keeps_its_denials() {
        let since = [("bob".to_owned(), Moment { millis: 0, hlc: 10 })].into_iter().collect();
        let recreated = RecreatedUsers { since, ..RecreatedUsers::default() };
        let bob = json!({"AWS": ["arn:aws:iam:::user/ann", "arn:aws:iam:::user/bob"]});
        let when = |operator: &str| json!({operator: {"aws:UserName": "bob"}});
        for (effect, field, value, is_marked) in [
            ("Allow", "Principal", bob.clone(), true),
            ("Deny", "NotPrincipal", bob.clone(), true),
            ("Deny", "Principal", bob.clone(), false),
            ("Allow", "NotPrincipal", bob.clone(), false),
            ("Allow", "Condition", when("StringEquals"), true),
            ("Deny", "Condition", when("StringNotEquals"), true),
            ("Deny", "Condition", when("StringEquals"), false),
            ("Allow", "Condition", when("StringNotEquals"), false),
            ("Allow", "Condition", json!({"StringEquals": {"s3:prefix": "bob"}}), false),
        ] {
            let text = json!({"Statement": {"Effect": effect, field: value}}).to_string();
            assert_eq!(grantees_of_policy(&text).contains("bob"), is_marked, "{text}");
            let expected = is_marked.then(|| text.replace("bob", "bob(deleted)"));
            assert_eq!(recreated.policy(&text, Hlc::from_bits(9)), expected, "{text}");
            assert_eq!(recreated.policy(&text, Hlc::from_bits(11)), None, "{text} was written for the new user");
        }
    }
}
