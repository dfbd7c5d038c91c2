//! The users of a store with their policies.
use super::policy::{Effect, Owner, Policy};
use super::view::View;
use super::{AccessRequest, Verdict, action};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The built-in policies with their actions. They have the same names as in MinIO.
const CANNED: [(&str, &[&str]); 5] = [
    (DIAGNOSTICS, &[action::READ_METRICS, "admin:ServerInfo"]),
    ("readonly", &["s3:GetBucketLocation", "s3:GetObject", "s3:GetObjectVersion"]),
    ("writeonly", &["s3:PutObject"]),
    ("readwrite", &["s3:*"]),
    ("consoleAdmin", &["s3:*", "admin:*"]),
];
/// The only built-in policy that the configuration may redefine.
const DIAGNOSTICS: &str = "diagnostics";

/// A policy and the name by which it is attached to users and groups.
#[derive(Debug, PartialEq)]
pub struct NamedPolicy {
    pub name: String,
    pub policy: Policy,
}

/// A user who can sign requests, with the policies that apply to that user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct User {
    pub name: String,
    pub policies: Vec<Arc<NamedPolicy>>,
    /// Whether the user has neither policies nor groups. Such a user may do anything, unless a bucket policy denies it.
    pub is_unrestricted: bool,
    /// Whether the user may bypass governance retention, regardless of policies.
    pub may_bypass: bool,
    /// The session policy of temporary credentials or of a restricted key. If present, it must also allow each request.
    pub session: Option<Arc<NamedPolicy>>,
    /// The claims of a web identity's token that its policies read, by condition key.
    pub claims: BTreeMap<String, Vec<String>>,
}

impl User {
    /// Returns the view to which the user's key or session is limited.
    pub fn view(&self) -> Option<&View> {
        self.session.as_ref()?.policy.view.as_ref()
    }

    /// Returns the denial if the user's session policy does not allow the request. Returns `None` if there is no session
    /// policy, or if it allows the request.
    pub fn outside_session<'a>(&'a self, request: &AccessRequest<'a>) -> Option<Verdict<'a>> {
        let NamedPolicy { name, policy } = self.session.as_deref()?;
        let mut is_allowed = false;
        for statement in policy.about(request) {
            match statement.effect {
                Effect::Deny => return Some(Verdict::Denied { policy: name, statement: &statement.name }),
                Effect::Allow => is_allowed = true,
            }
        }
        (!is_allowed).then_some(Verdict::NothingAllows)
    }

    /// Returns the claims that the user's policies and session policy read.
    pub fn needed_claims(&self) -> impl Iterator<Item = &str> {
        self.policies.iter().chain(&self.session).flat_map(|named| named.policy.claims())
    }
}

/// The definitions of users, groups and policies, before validation.
pub struct Declared<'a> {
    /// The name and JSON document of each policy.
    pub policies: Vec<(&'a str, &'a Value)>,
    /// The name of each group, with the names of its policies.
    pub groups: Vec<(&'a str, &'a [String])>,
    pub users: Vec<DeclaredUser<'a>>,
}

/// The definition of one user, before validation.
pub struct DeclaredUser<'a> {
    pub name: &'a str,
    pub access_keys: Vec<&'a str>,
    /// The policies attached directly to the user. If this is `None` and the user has no groups, the user is an
    /// administrator.
    pub policies: Option<&'a [String]>,
    pub groups: &'a [String],
    pub may_bypass: bool,
}

/// The kind of definition that a validation problem is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Definition {
    User,
    Group,
    Policy,
}

/// All users of a store, with their policies resolved. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Users {
    by_key: RedBlackTreeMapSync<String, Arc<User>>,
    by_name: RedBlackTreeMapSync<String, Arc<User>>,
    policies: RedBlackTreeMapSync<String, Arc<NamedPolicy>>,
    /// Pairs of a web identity and the name of a policy that a BucketAccess gives it.
    bound: RedBlackTreeSetSync<(String, String)>,
}

impl Users {
    /// Validates the definitions and resolves the policies of each user.
    ///
    /// # Errors
    /// One message for each invalid policy and each reference to an undefined name.
    pub fn new(declared: &Declared<'_>) -> Result<Users, Vec<String>> {
        Users::resolve(declared).map_err(|problems| problems.into_iter().map(|(_, message)| message).collect())
    }

    pub fn policy(&self, name: &str) -> Option<&Arc<NamedPolicy>> {
        self.policies.get(name)
    }

    /// The user with this access key.
    pub fn by_key(&self, access_key: &str) -> Option<&Arc<User>> {
        self.by_key.get(access_key)
    }
    /// Returns the policies with these names, or `None` if any of them does not exist.
    pub fn policies(&self, names: &[String]) -> Option<Vec<Arc<NamedPolicy>>> {
        names.iter().map(|name| self.policies.get(name).cloned()).collect()
    }
    /// The warnings of the policies that are new or changed since `before`, each with the name of its policy.
    pub fn warnings_since<'a>(&'a self, before: &'a Users) -> impl Iterator<Item = (&'a str, String)> {
        let changed = self.policies.iter().filter(|(name, policy)| before.policies.get(*name) != Some(policy));
        changed.flat_map(|(name, named)| named.policy.warnings().into_iter().map(|warning| (name.as_str(), warning)))
    }
    /// The user with this name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// Builds the users like [`Users::new`]. Each problem comes with the kind of definition that has it.
    pub fn resolve(declared: &Declared<'_>) -> Result<Users, Vec<(Definition, String)>> {
        let mut problems = Vec::new();
        let policies = named_policies(&declared.policies, &mut problems);
        let mut find = |kind: Definition, of: &str, names: &[String]| -> Vec<Arc<NamedPolicy>> {
            let unknown = names.iter().filter(|name| !policies.contains_key(name.as_str()));
            problems.extend(unknown.map(|name| {
                (
                    kind,
                    format!(
                        "{of} has the unknown policy {name}; define it under policies, or use one of {}",
                        canned_policy_list()
                    ),
                )
            }));
            names.iter().filter_map(|name| policies.get(name.as_str()).cloned()).collect()
        };
        let groups: BTreeMap<&str, Vec<Arc<NamedPolicy>>> = declared
            .groups
            .iter()
            .map(|(name, names)| (*name, find(Definition::Group, &format!("the group {name}"), names)))
            .collect();
        let mut users = Users::default();
        for user in &declared.users {
            let of = format!("the user {}", user.name);
            let mut policies = find(Definition::User, &of, user.policies.unwrap_or_default());
            policies.extend(user.groups.iter().filter_map(|group| groups.get(group.as_str())).flatten().cloned());
            let known = Arc::new(User {
                name: user.name.to_owned(),
                policies,
                is_unrestricted: user.policies.is_none() && user.groups.is_empty(),
                may_bypass: user.may_bypass,
                ..User::default()
            });
            user.access_keys.iter().for_each(|key| users.set_key(key, Some(known.clone())));
            users.set_user(user.name, Some(known));
        }
        for user in &declared.users {
            let unknown = user.groups.iter().filter(|group| !groups.contains_key(group.as_str()));
            problems.extend(unknown.map(|group| {
                (
                    Definition::User,
                    format!("the user {} is in the group {group}, which is not defined under groups", user.name),
                )
            }));
        }
        users.policies = policies.into_iter().collect();
        if problems.is_empty() { Ok(users) } else { Err(problems) }
    }

    /// Sets or removes the user of an access key.
    pub fn set_key(&mut self, access_key: &str, user: Option<Arc<User>>) {
        set(&mut self.by_key, access_key, user);
    }

    /// Sets or removes a user, without changing its keys.
    pub fn set_user(&mut self, name: &str, user: Option<Arc<User>>) {
        set(&mut self.by_name, name, user);
    }

    /// Sets or removes a policy, without changing the users who have it.
    pub fn set_policy(&mut self, name: &str, policy: Option<Arc<NamedPolicy>>) {
        let pair = |it: &Arc<NamedPolicy>| Some((it.policy.team_scope.as_ref()?.web_user.clone()?, name.to_owned()));
        if let Some(old) = self.policies.get(name).and_then(pair) {
            self.bound.remove_mut(&old);
        }
        if let Some(new) = policy.as_ref().and_then(pair) {
            self.bound.insert_mut(new);
        }
        set(&mut self.policies, name, policy);
    }

    /// Returns the names of the policies that BucketAccess resources give a web identity.
    pub fn bound_policies(&self, web_user: &str) -> Vec<String> {
        let pairs = self.bound.range((web_user.to_owned(), String::new())..);
        pairs.take_while(|(user, _)| user == web_user).map(|(_, policy)| policy.clone()).collect()
    }
}

fn set<T>(map: &mut RedBlackTreeMapSync<String, T>, name: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert_mut(name.to_owned(), value),
        None => _ = map.remove_mut(name),
    }
}

/// Returns the names of the built-in policies.
pub fn canned_policies() -> impl Iterator<Item = &'static str> {
    CANNED.iter().map(|(name, _)| *name)
}

/// Returns the actions that a built-in policy allows on every resource, or `None` for any other name.
pub fn canned_actions(policy: &str) -> Option<&'static [&'static str]> {
    CANNED.iter().find(|(name, _)| *name == policy).map(|(_, actions)| *actions)
}

fn canned_policy_list() -> String {
    CANNED.map(|(name, _)| name).join(", ")
}

fn named_policies(
    written: &[(&str, &Value)],
    problems: &mut Vec<(Definition, String)>,
) -> BTreeMap<String, Arc<NamedPolicy>> {
    let allow = |actions: &[&str]| -> Value {
        json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": actions, "Resource": "*"}})
    };
    let ours: Vec<_> = CANNED
        .iter()
        .filter(|(name, _)| *name != DIAGNOSTICS || written.iter().all(|(other, _)| other != name))
        .map(|(name, actions)| (*name, allow(actions)))
        .collect();
    let mut all = BTreeMap::new();
    for (name, document) in ours.iter().map(|(name, document)| (*name, document)).chain(written.iter().copied()) {
        match Policy::parse(document, Owner::Users) {
            Ok(_) if all.contains_key(name) => {
                let message =
                    format!("the policy {name} is defined twice; these names are built in: {}", canned_policy_list());
                problems.push((Definition::Policy, message));
            }
            Ok(policy) => {
                all.insert(name.to_owned(), Arc::new(NamedPolicy { name: name.to_owned(), policy }));
            }
            Err(why) => problems.push((Definition::Policy, format!("the policy {name}: {why}"))),
        }
    }
    all
}
