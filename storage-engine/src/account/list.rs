//! Lists users, groups and policies without their secrets. Pure.
use super::managed::{ManagedAccounts, ManagedUser};
use super::roster::Declaration;
use crate::access::{self, Declared, DeclaredUser, Users};
use crate::config::User;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Everything there is, by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountList {
    pub users: Vec<ListedUser>,
    pub groups: Vec<ListedGroup>,
    pub policies: Vec<ListedPolicy>,
}

/// A user with its keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedUser {
    pub name: String,
    /// Where it is declared; absent: a verb made it.
    pub declared_in: Option<String>,
    pub disabled: bool,
    /// It has neither policies nor groups and may do everything.
    pub unrestricted: bool,
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    /// It may bypass governance retention, whatever its policies say.
    pub may_bypass: bool,
    pub keys: Vec<ListedKey>,
}

/// A key without its secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedKey {
    pub access_key: String,
    /// Unix milliseconds from which on it is refused; absent: it never is.
    pub ends_millis: Option<u64>,
    pub disabled: bool,
}

/// A group with its policies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedGroup {
    pub name: String,
    /// Where it is declared; absent: a verb made it.
    pub declared_in: Option<String>,
    pub policies: Vec<String>,
}

/// A policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedPolicy {
    pub name: String,
    /// Where it is declared; absent: a verb made it.
    pub declared_in: Option<String>,
    pub document: Value,
}

impl AccountList {
    /// A user with its policies, to judge what it may do. `None`: there is none of this name. Of two the declared one counts.
    ///
    /// # Errors
    /// One sentence for each policy and group it has that does not exist.
    pub fn access_of(&self, name: &str) -> Result<Option<Arc<access::User>>, Vec<String>> {
        let Some(user) = self.users.iter().find(|user| user.name == name) else { return Ok(None) };
        let groups = user.groups.iter().filter_map(|name| self.groups.iter().find(|group| group.name == *name));
        let groups: Vec<(&str, &[String])> = groups.map(|group| (&*group.name, &*group.policies)).collect();
        let named: BTreeSet<&String> =
            user.policies.iter().chain(groups.iter().flat_map(|(_, names)| *names)).collect();
        let policies = named.into_iter().filter_map(|name| self.policies.iter().find(|policy| policy.name == *name));
        let users = Users::new(&Declared {
            policies: policies.map(|policy| (&*policy.name, &policy.document)).collect(),
            groups,
            users: vec![DeclaredUser {
                name,
                access_keys: Vec::new(),
                policies: (!user.unrestricted).then_some(&user.policies),
                groups: &user.groups,
                may_bypass: user.may_bypass,
            }],
        })?;
        Ok(users.by_name(name).cloned())
    }
}

/// Everything that is declared or was made, without secrets. `place`: where people change what is declared.
pub fn list(declared: &Declaration, made: &ManagedAccounts, place: &str) -> AccountList {
    let place = || Some(place.to_owned());
    let declared_user = |user: &User| ListedUser {
        name: user.name.clone(),
        declared_in: place(),
        disabled: user.disabled,
        unrestricted: user.policies.is_none() && user.groups.is_empty(),
        policies: user.policies.clone().unwrap_or_default(),
        groups: user.groups.clone(),
        may_bypass: user.bypass_governance,
        keys: user
            .keys
            .iter()
            .map(|key| ListedKey {
                access_key: key.access_key.clone(),
                ends_millis: key.expires_millis,
                disabled: false,
            })
            .collect(),
    };
    let made_user = |(name, user): (&String, &ManagedUser)| ListedUser {
        name: name.clone(),
        declared_in: user.from.clone(),
        disabled: user.disabled,
        unrestricted: false,
        policies: user.policies.clone(),
        groups: user.groups.clone(),
        may_bypass: false,
        keys: user
            .keys
            .iter()
            .map(|key| ListedKey {
                access_key: key.access_key.clone(),
                ends_millis: key.ends_millis,
                disabled: key.disabled,
            })
            .collect(),
    };
    let group = |name: &str, declared_in, policies: &[String]| ListedGroup {
        name: name.to_owned(),
        declared_in,
        policies: policies.to_vec(),
    };
    let policy = |name: &str, declared_in, document: &serde_json::Value| ListedPolicy {
        name: name.to_owned(),
        declared_in,
        document: document.clone(),
    };
    let groups = declared.groups.iter().map(|declared| group(&declared.name, place(), &declared.policies));
    let policies = declared.policies.iter().map(|declared| policy(&declared.name, place(), &declared.document));
    AccountList {
        users: declared.users.iter().map(declared_user).chain(made.users.iter().map(made_user)).collect(),
        groups: groups
            .chain(made.groups.iter().map(|(name, made)| group(name, made.from.clone(), &made.policies)))
            .collect(),
        policies: policies
            .chain(made.policies.iter().map(|(name, made)| policy(name, made.from.clone(), &made.document)))
            .collect(),
    }
}
