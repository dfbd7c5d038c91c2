//! Authorization: IAM policies, ownership and ACLs. Pure.
//!
//! Every request passes [`decide`]. A request is denied unless a user policy or the bucket policy allows it, the user owns the
//! bucket or object, or an ACL grants it. An explicit Deny overrides all of these. `s3/src/security/access.rs` determines which actions a
//! request needs, and `users` holds the policies of each user.
//!
//! Source: IAM User Guide, "Policy evaluation logic".
pub mod acl;
pub mod action;
mod applicability;
mod condition;
mod foreign;
mod pattern;
mod policy;
mod team_scope;
mod users;
pub mod view;

pub use acl::{Acl, ListKind, Ownership, Permission};
pub use condition::{
    ADMIN_BUCKET, CLAIM, EXISTING_TAG, KNOWN as CONDITION_KEYS, REQUESTED_TAG, is_known as is_condition_key,
};
pub use foreign::ForeignPolicy;
pub use policy::{BUCKET_ARN, Effect, Owner, Policy, USER_ARN};
pub use team_scope::TeamScope;
pub use users::{Declared, DeclaredUser, Definition, NamedPolicy, User, Users, canned_actions, canned_policies};

use std::collections::BTreeMap;
use std::fmt;

/// The values of a request's condition keys, which policy conditions and variables read. Key names are in lower case.
pub trait Facts: Sync {
    /// Returns all values of a condition key, or `None` if the request does not have that key.
    fn all(&self, name: &str) -> Option<Vec<String>>;
}

impl Facts for BTreeMap<String, Vec<String>> {
    fn all(&self, name: &str) -> Option<Vec<String>> {
        self.get(name).cloned()
    }
}

/// An implementation of [`Facts`] in which every condition key is absent.
struct Nothing;

impl Facts for Nothing {
    fn all(&self, _: &str) -> Option<Vec<String>> {
        None
    }
}

/// A request to authorize: one user performing one action on one resource.
#[derive(Clone)]
pub struct AccessRequest<'a> {
    /// The user who signed the request, or `None` if the request is anonymous.
    pub user: Option<&'a User>,
    /// The IAM action, such as `s3:GetObject`.
    pub action: &'a str,
    /// The ARN of the resource, such as `arn:aws:s3:::bucket/key`.
    pub resource: String,
    pub facts: &'a dyn Facts,
}

/// Returns the ARN by which policies name a bucket or an object. Without a bucket, the ARN stands for the whole store.
pub fn resource(bucket: &str, key: Option<&str>) -> String {
    match key {
        Some(key) => format!("{BUCKET_ARN}{bucket}/{key}"),
        None => format!("{BUCKET_ARN}{bucket}"),
    }
}

/// Returns the [warnings](Policy::warnings) about likely mistakes in a user policy. An invalid policy yields no warnings.
pub fn user_policy_warnings(document: &serde_json::Value) -> Vec<String> {
    Policy::parse(document, Owner::Users).map(|policy| policy.warnings()).unwrap_or_default()
}

/// The access settings of the bucket and object that a request addresses: bucket policy, owner and ACLs.
#[derive(Clone, Copy, Default)]
pub struct AccessSettings<'a> {
    /// The policy of the bucket, if it has one.
    pub policy: Option<&'a Policy>,
    /// The policies of the bucket at other sites.
    pub foreign: &'a [ForeignPolicy],
    /// The user who created the bucket, if recorded.
    pub owner: Option<&'a str>,
    /// The bucket and object ACLs. `None` if ACLs are disabled (`BucketOwnerEnforced`).
    pub lists: Option<Lists<'a>>,
}

impl<'a> AccessSettings<'a> {
    /// Returns the policies of the bucket, at this site and at others.
    pub fn policies(self) -> impl Iterator<Item = &'a Policy> {
        self.policy.into_iter().chain(self.foreign.iter().map(|foreign| &foreign.policy))
    }
}

/// The bucket and object ACLs that apply to a request.
#[derive(Clone, Copy)]
pub struct Lists<'a> {
    pub of_bucket: &'a Acl,
    /// The object's ACL, or `None` if the object has not been read yet.
    pub of_object: Option<&'a Acl>,
    /// Whether grants to `AllUsers` and `AuthenticatedUsers` are ignored (`IgnorePublicAcls`).
    pub ignore_public: bool,
}

/// The authorization decision for a request, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// A policy statement allows the request.
    Allowed { policy: &'a str, statement: &'a str },
    /// The user has no policies and may therefore do everything.
    Unrestricted,
    /// The bucket or the object belongs to the user.
    Owned(ListKind),
    /// An ACL grants the request.
    Granted(ListKind, Permission),
    /// A policy statement explicitly denies the request, which overrides every Allow.
    Denied { policy: &'a str, statement: &'a str },
    /// No policy statement allows the request (implicit deny).
    NothingAllows,
    /// ACLs are enabled, but neither a policy statement nor an ACL allows the request (implicit deny).
    NothingGrants,
    /// Only a public ACL grant would allow the request, and the bucket has `IgnorePublicAcls` set.
    PublicIgnored(ListKind),
}

impl Verdict<'_> {
    /// Whether the request is allowed.
    pub fn is_allowed(&self) -> bool {
        match self {
            Verdict::Allowed { .. } | Verdict::Unrestricted | Verdict::Owned(_) | Verdict::Granted(..) => true,
            Verdict::Denied { .. } | Verdict::NothingAllows | Verdict::NothingGrants | Verdict::PublicIgnored(_) => {
                false
            }
        }
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Allowed { policy, statement } => write!(f, "allowed by {statement} of {policy}"),
            Verdict::Unrestricted => write!(f, "allowed: a user without policies is an administrator"),
            Verdict::Denied { policy, statement } => write!(f, "denied by {statement} of {policy}"),
            Verdict::Owned(ListKind::Bucket) => write!(f, "allowed: the bucket belongs to the user"),
            Verdict::Owned(ListKind::Object) => write!(f, "allowed: the object belongs to the user"),
            Verdict::Granted(list, permission) => write!(f, "allowed by {} of {}", permission.name(), list.name()),
            Verdict::NothingAllows => write!(f, "denied: no statement of any policy allows it"),
            Verdict::NothingGrants => write!(f, "denied: no statement of any policy allows it, and no ACL grants it"),
            Verdict::PublicIgnored(list) => {
                write!(
                    f,
                    "denied: only {} allows it to the public, which IgnorePublicAcls of the bucket ignores",
                    list.name()
                )
            }
        }
    }
}

/// Evaluates policies, ownership and ACLs to allow or deny a request.
pub fn decide<'a>(request: &AccessRequest<'a>, terms: AccessSettings<'a>) -> Verdict<'a> {
    const OF_BUCKET: &str = "the policy of the bucket";
    if let Some(verdict) = request.user.and_then(|user| user.outside_session(request)) {
        return verdict;
    }
    let is_unrestricted = request.user.is_some_and(|user| user.is_unrestricted);
    let of_user = request.user.iter().flat_map(|user| &user.policies).map(|named| (named.name.as_str(), &named.policy));
    // An administrator can always fix a policy that locks everybody out.
    let of_bucket = terms.policy.filter(|_| !(is_unrestricted && action::OF_POLICIES.contains(&request.action)));
    let mut allowed = None;
    for (name, policy) in of_user.chain(of_bucket.map(|policy| (OF_BUCKET, policy))) {
        for statement in policy.about(request) {
            match statement.effect {
                Effect::Deny => return Verdict::Denied { policy: name, statement: &statement.name },
                Effect::Allow => _ = allowed.get_or_insert((name, statement)),
            }
        }
    }
    // An administrator cannot change the policy of another site, so that must not bind them.
    if !is_unrestricted && let Some(denial) = terms.foreign.iter().find_map(|foreign| foreign.denial(request)) {
        return denial;
    }
    let has_all = match request.action {
        action::BYPASS => request.user.is_some_and(|user| user.may_bypass),
        _ => is_unrestricted,
    };
    match allowed {
        _ if has_all => Verdict::Unrestricted,
        Some((policy, statement)) => Verdict::Allowed { policy, statement: &statement.name },
        None => decide_by_owner_and_acls(request, terms),
    }
}

/// Decides a request that no policy statement covers: owners may use their own buckets and objects, and ACLs can allow others.
fn decide_by_owner_and_acls<'a>(request: &AccessRequest<'_>, terms: AccessSettings<'_>) -> Verdict<'a> {
    let user = request.user.map(|user| user.name.as_str());
    let is_mine = |owner: Option<&str>| owner.is_some() && owner == user;
    // Ownership never allows CreateBucket or ListBuckets, and bypassing retention always needs an explicit permission.
    let can_be_owned = !matches!(request.action, action::BYPASS | "s3:CreateBucket" | "s3:ListAllMyBuckets");
    let Some(lists) = terms.lists else {
        return if can_be_owned && is_mine(terms.owner) {
            Verdict::Owned(ListKind::Bucket)
        } else {
            Verdict::NothingAllows
        };
    };
    let kind = if action::is_of_object(request.action) { ListKind::Object } else { ListKind::Bucket };
    let (list, owner) = match (kind, lists.of_object) {
        (ListKind::Bucket, _) => (lists.of_bucket, terms.owner),
        (ListKind::Object, Some(list)) => (list, list.owner.as_deref().or(terms.owner)),
        (ListKind::Object, None) => return Verdict::NothingGrants,
    };
    if can_be_owned && is_mine(owner) {
        return Verdict::Owned(kind);
    }
    match list.grant(kind, request.action, user, terms.owner, lists.ignore_public) {
        Ok(Some(grant)) => Verdict::Granted(kind, grant.permission),
        Ok(None) => Verdict::NothingGrants,
        Err(acl::PublicIgnored) => Verdict::PublicIgnored(kind),
    }
}

#[cfg(test)]
mod iam_tests;
#[cfg(test)]
mod tests;
