//! Converts MinIO's accounts into accounts of this store, next to those that it already has. Pure.
//!
//! A service account becomes another key of its parent. An account whose name is invalid or taken gets another name, and
//! an access key that is taken is left out.
use super::export::{Export, Mapping, Status};
use super::names::Names;
use super::{SUBJECT, Summary, administrators};
use crate::migration::finding::{Finding, quoted};
use crate::migration::policy;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::access::{action, canned_policies};
use storage_services::account::{
    AccountList, KeyRestriction, ManagedAccounts, ManagedGroup, ManagedKey, ManagedPolicy, ManagedUser, Secret,
};
use storage_services::config::SECRET_BYTES_MIN;

/// MinIO's default root user and password.
const DEFAULT_ROOT: &str = "minioadmin";

/// Returns the accounts that replace those from the source `from` in a store that has the accounts `existing`.
pub fn convert(export: &Export, existing: &AccountList, from: &str) -> (ManagedAccounts, Summary) {
    let mut converter = Converter::new(export, existing, from);
    converter.add_policies();
    converter.add_groups();
    for (name, user) in &export.users {
        converter.add_user(name, Some(&user.secret_key), user.status, false);
    }
    if let Some(root) = &export.root {
        converter.add_user(&root.access_key, root.secret_key.as_ref(), Status::Enabled, true);
    }
    converter.keep_accounts_in_use(existing);
    converter.report_left_out();
    let Converter { accounts, local, mut summary, .. } = converter;
    summary.findings.extend(administrators::findings(&accounts, &local));
    summary.findings.sort();
    summary.findings.dedup();
    (accounts, summary)
}

struct Converter<'a> {
    export: &'a Export,
    from: Option<String>,
    /// The store's accounts from other sources.
    local: AccountList,
    user_names: Names,
    policy_names: Names,
    /// The local name of each of MinIO's policies.
    policies: BTreeMap<&'a str, String>,
    /// The local name of each of MinIO's groups.
    groups: BTreeMap<&'a str, String>,
    /// The access keys of each user's service accounts.
    service_accounts: BTreeMap<&'a str, Vec<&'a String>>,
    /// The groups of each user.
    memberships: BTreeMap<&'a str, BTreeSet<&'a String>>,
    access_keys: BTreeSet<String>,
    conflicting_keys: Vec<String>,
    accounts: ManagedAccounts,
    summary: Summary,
}

impl<'a> Converter<'a> {
    fn new(export: &'a Export, existing: &AccountList, from: &str) -> Converter<'a> {
        let from = Some(from.to_owned());
        let mut local = existing.clone();
        local.users.retain(|user| user.declared_in != from);
        local.groups.retain(|group| group.declared_in != from);
        local.policies.retain(|policy| policy.declared_in != from);
        let policies =
            local.policies.iter().map(|policy| policy.name.clone()).chain(canned_policies().map(String::from));
        let mut service_accounts: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (access_key, account) in export.service_accounts.iter().filter(|(_, account)| !account.is_external()) {
            service_accounts.entry(&account.parent).or_default().push(access_key);
        }
        let mut memberships: BTreeMap<&str, BTreeSet<_>> = BTreeMap::new();
        for (name, group) in &export.groups {
            for member in group.members.iter().flatten() {
                memberships.entry(member).or_default().insert(name);
            }
        }
        Converter {
            service_accounts,
            memberships,
            export,
            from,
            user_names: Names::new(local.users.iter().map(|user| user.name.clone()), export.users.keys()),
            policy_names: Names::new(policies, export.policies.keys()),
            policies: BTreeMap::new(),
            groups: BTreeMap::new(),
            access_keys: local.users.iter().flat_map(|user| &user.keys).map(|key| key.access_key.clone()).collect(),
            conflicting_keys: Vec::new(),
            accounts: ManagedAccounts::default(),
            summary: Summary::default(),
            local,
        }
    }

    fn add_policies(&mut self) {
        let export = self.export;
        let mappings = export.user_policies.values().chain(export.group_policies.values());
        let attached: BTreeSet<&str> = mappings.flat_map(Mapping::names).collect();
        for (name, original) in &export.policies {
            if canned_policies().any(|canned| canned == name) && !attached.contains(name.as_str()) {
                continue;
            }
            let subject = format!("policy {name}");
            // The translation drops some admin actions, so it does not show whether consoleAdmin has them all.
            let is_narrowed = name == "consoleAdmin" && !original.to_string().contains("\"admin:*\"");
            let document = policy::of_user(original, None, &subject, &mut self.summary.findings);
            let exists = match self.local.policies.iter().find(|policy| policy.name == *name) {
                Some(local) => local.document == document,
                None => !is_narrowed && equals_built_in(name, &document),
            };
            let local_name = if exists { name.clone() } else { self.policy_names.keep(name) };
            if !exists {
                self.insert_policy(&local_name, document, Some(original));
                self.summary.policies += 1;
            }
            self.report_name("policy", name, &local_name);
            self.policies.insert(name, local_name);
        }
    }

    fn insert_policy(&mut self, name: &str, document: Value, original: Option<&Value>) {
        let mut policy = ManagedPolicy { document, from: self.from.clone(), ..ManagedPolicy::default() };
        policy.set_as_sent(original.map(policy::exchange::sorted).as_ref());
        self.accounts.policies.insert(name.to_owned(), policy);
    }

    fn insert_group(&mut self, name: &str, policies: Vec<String>) {
        let group = ManagedGroup { policies, from: self.from.clone(), ..ManagedGroup::default() };
        self.accounts.groups.insert(name.to_owned(), group);
    }

    /// Returns the local names of the mapped policies. MinIO ignores those that do not exist.
    fn attached_policy_names(&self, mapping: Option<&Mapping>) -> Vec<String> {
        let names: BTreeSet<&str> = mapping.into_iter().flat_map(Mapping::names).collect();
        names.into_iter().filter_map(|name| self.policies.get(name).cloned()).collect()
    }

    fn add_groups(&mut self) {
        let export = self.export;
        let mut names = Names::new(self.local.groups.iter().map(|group| group.name.clone()), export.groups.keys());
        for (name, group) in &export.groups {
            let mut policies = self.attached_policy_names(export.group_policies.get(name));
            if group.status == Status::Disabled {
                let id = hex::encode(&Sha256::digest(format!("{:?} {name}", self.from))[..16]);
                let (denial, policy) = ManagedPolicy::disabling(&id);
                if self.local.policies.iter().all(|local| local.name != denial) {
                    self.accounts.policies.insert(denial.clone(), ManagedPolicy { from: self.from.clone(), ..policy });
                }
                policies.push(denial);
            }
            let exists = self.local.groups.iter().any(|local| local.name == *name && local.policies == policies);
            let local_name = if exists { name.clone() } else { names.keep(name) };
            if !exists {
                self.insert_group(&local_name, policies);
                self.summary.groups += 1;
            }
            self.report_name("group", name, &local_name);
            self.groups.insert(name, local_name);
        }
    }

    fn add_user(&mut self, name: &str, secret_key: Option<&Secret>, status: Status, is_root: bool) {
        let export = self.export;
        let local_name = self.user_names.keep(name);
        let former_name = (local_name != name).then_some(name);
        let mut user = ManagedUser { from: self.from.clone(), ..ManagedUser::default() };
        user.keys.extend(secret_key.and_then(|secret_key| self.key(name, secret_key)));
        user.keys.extend(self.service_keys(name, former_name));
        if user.keys.is_empty() {
            return;
        }
        // Declaring a disabled user is the way to block an account that is managed elsewhere.
        user.disabled =
            status == Status::Disabled || self.local.users.iter().any(|local| local.name == name && local.disabled);
        user.policies = if is_root {
            vec!["consoleAdmin".into()]
        } else {
            self.attached_policy_names(export.user_policies.get(name))
        };
        let mut is_in_disabled_group = false;
        let mut mappings = vec![export.user_policies.get(name)];
        for group_name in self.memberships.remove(name).unwrap_or_default() {
            user.groups.extend(self.groups.get(group_name.as_str()).cloned());
            mappings.push(export.group_policies.get(group_name));
            is_in_disabled_group |= export.groups[group_name].status == Status::Disabled;
        }
        if former_name.is_some() && !is_root {
            self.bind_former_name(&mut user, name, mappings.into_iter().flatten().flat_map(Mapping::names).collect());
            // A user who has left its groups is not denied by them.
            user.disabled |= is_in_disabled_group && user.groups.is_empty();
        }
        self.report_name("user", name, &local_name);
        self.accounts.users.insert(local_name, user);
        self.summary.users += 1;
    }

    /// Gives a renamed user copies of the policies that depend on the user's name. The user then leaves its groups, which
    /// would apply the originals, and gets all of their policies directly.
    fn bind_former_name(&mut self, user: &mut ManagedUser, name: &str, policies: BTreeSet<&str>) {
        let export = self.export;
        let mut attached = Vec::new();
        let mut has_copies = false;
        for (policy_name, document) in policies.into_iter().filter_map(|name| export.policies.get_key_value(name)) {
            let subject = format!("policy {policy_name} of user {name}");
            let mut findings = Vec::new();
            let copy = policy::of_user(document, Some(name), &subject, &mut findings);
            if copy == policy::of_user(document, None, &subject, &mut Vec::new()) {
                attached.extend(self.policies.get(policy_name.as_str()).cloned());
                continue;
            }
            let copy_name = self.policy_names.derive(&format!("{policy_name}-{name}"));
            self.insert_policy(&copy_name, copy, None);
            self.summary.findings.extend(findings);
            attached.push(copy_name);
            has_copies = true;
        }
        if has_copies {
            user.policies = attached;
            user.groups.clear();
        }
    }

    fn service_keys(&mut self, parent: &str, former_name: Option<&str>) -> Vec<ManagedKey> {
        let export = self.export;
        let mut keys = Vec::new();
        for access_key in self.service_accounts.remove(parent).unwrap_or_default() {
            let account = &export.service_accounts[access_key];
            let Some(mut key) = self.key(access_key, &account.secret_key) else { continue };
            if let Some(original) = account.policy() {
                let subject = format!("policy of service account {access_key}");
                let document = policy::of_user(original, former_name, &subject, &mut self.summary.findings);
                // An original that depends on the user's former name would mean something else if a client sent it back.
                let is_portable =
                    former_name.is_none() || document == policy::of_user(original, None, &subject, &mut Vec::new());
                let policy = self.policy_names.derive(&format!("key-{access_key}"));
                self.insert_policy(&policy, document, is_portable.then_some(original));
                key.restriction = Some(KeyRestriction { policy, disabled: false });
            }
            key.name = account.name.clone().filter(|name| !name.is_empty());
            key.description = account.description.clone().filter(|text| !text.is_empty());
            key.ends_millis = account.ends_millis();
            key.set_disabled(account.status == Status::Disabled || account.is_locked_out());
            if account.is_locked_out() {
                let message = "it is disabled, because MinIO denies everything to a service account that expires and has a \
                    policy without a Version; if you need it, set its policy at MinIO";
                let subject = format!("access key {access_key}");
                self.summary.findings.push(Finding::warning("KeyUnusable", &subject, message));
            }
            keys.push(key);
        }
        self.summary.service_accounts += keys.len();
        keys
    }

    /// Builds a key, or reports why this store cannot have it.
    fn key(&mut self, access_key: &str, secret_key: &Secret) -> Option<ManagedKey> {
        let problem = if access_key == DEFAULT_ROOT && secret_key.0 == DEFAULT_ROOT {
            "it has MinIO's default password, which everybody knows"
        } else if secret_key.0.len() < SECRET_BYTES_MIN {
            "its secret key is too short"
        } else if access_key.is_empty() || !access_key.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/') {
            "it contains a slash, a space or a character outside ASCII"
        } else if self.access_keys.insert(access_key.to_owned()) {
            let secret_key = secret_key.clone();
            return Some(ManagedKey { access_key: access_key.into(), secret_key, ..ManagedKey::default() });
        } else {
            self.conflicting_keys.push(access_key.to_owned());
            return None;
        };
        let message =
            format!("it is not imported, because {problem}; give its applications a service account at MinIO");
        self.summary.findings.push(Finding::warning("KeyUnusable", &format!("access key {access_key}"), message));
        None
    }

    /// Keeps the groups and policies that were removed at MinIO while local accounts still use them. Otherwise the store
    /// would refuse the import.
    fn keep_accounts_in_use(&mut self, existing: &AccountList) {
        let mut kept = Vec::new();
        for group in &existing.groups {
            let is_removed = group.declared_in == self.from && !self.accounts.groups.contains_key(&group.name);
            if is_removed && self.local.users.iter().any(|user| user.groups.contains(&group.name)) {
                self.insert_group(&group.name, group.policies.clone());
                kept.push(&group.name);
            }
        }
        let used: BTreeSet<String> = (self.local.users.iter().flat_map(|user| &user.policies))
            .chain(self.local.groups.iter().flat_map(|group| &group.policies))
            .chain(self.accounts.groups.values().flat_map(|group| &group.policies))
            .cloned()
            .collect();
        for policy in &existing.policies {
            let is_removed = policy.declared_in == self.from && !self.accounts.policies.contains_key(&policy.name);
            let is_replaced = self.local.policies.iter().any(|local| local.name == policy.name);
            if is_removed && !is_replaced && used.contains(&policy.name) {
                self.insert_policy(&policy.name, policy.document.clone(), None);
                kept.push(&policy.name);
            }
        }
        let message = "groups and policies that were removed at MinIO stay until no local account uses them";
        self.report("StillUsed", quoted(kept), message);
    }

    fn report_name(&mut self, kind: &str, name: &str, local_name: &str) {
        if name != local_name {
            let message = format!("it is imported as {local_name}, because its name is taken or not valid here");
            self.summary.findings.push(Finding::note("Renamed", &format!("{kind} {name}"), message));
        }
    }

    fn report(&mut self, code: &str, names: Option<String>, message: &str) {
        self.summary.findings.extend(names.map(|names| Finding::warning(code, SUBJECT, format!("{message}: {names}"))));
    }

    fn report_left_out(&mut self) {
        let export = self.export;
        let message = "access keys that already exist here keep their local secret and permissions; \
            to import them, remove them here";
        self.report("KeyExists", quoted(&self.conflicting_keys), message);

        let external = (export.user_policies.keys().filter(|name| !export.users.contains_key(*name)))
            .chain(export.group_policies.keys().filter(|name| !export.groups.contains_key(*name)))
            .chain(export.external_policies.keys());
        let message = "LDAP and OpenID identities are not imported; use store.web_identities or local users for";
        self.report("ExternalIdentities", quoted(external), message);

        let mut of_external = Vec::new();
        let mut of_unknown = Vec::new();
        for (access_key, account) in &export.service_accounts {
            let is_of_root = export.root.as_ref().is_some_and(|root| root.access_key == account.parent);
            if account.is_external() {
                of_external.push(access_key);
            } else if !is_of_root && !export.users.contains_key(&account.parent) {
                of_unknown.push(access_key);
            }
        }
        let message = "service accounts of LDAP and OpenID identities are not imported; \
            use `isthmus user add --access-key` for";
        self.report("ExternalServiceAccounts", quoted(of_external), message);
        let message = "service accounts with an unknown parent are not imported; \
            if it is the root user, migrate with the root keys";
        self.report("ParentUnknown", quoted(of_unknown), message);

        let undated = export.service_accounts.iter().filter(|(_, account)| !account.is_expiry_known());
        let message = "this MinIO release does not export expiry times, so these service accounts never expire here; \
            remove those that should";
        self.report("ExpiryUnknown", quoted(undated.map(|(access_key, _)| access_key)), message);

        if export.root.as_ref().is_none_or(|root| root.secret_key.is_none()) {
            let message = "MinIO does not export its root keys; if applications use them, migrate with the root keys";
            self.summary.findings.push(Finding::warning("RootKeyMissing", SUBJECT, message));
        }
    }
}

/// Whether a translated policy means the same as this store's built-in policy of that name. MinIO's can be redefined.
fn equals_built_in(name: &str, document: &Value) -> bool {
    let allow = |actions: &[&str]| json!({"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]});
    let admin = |actions: Value| json!({"Effect": "Allow", "Action": actions});
    let statements = match name {
        "consoleAdmin" => vec![admin(json!(policy::admin::importable())), allow(&["s3:*"])],
        "diagnostics" => vec![admin(json!([action::READ_METRICS, "admin:ServerInfo"]))],
        "readonly" => vec![allow(&["s3:GetBucketLocation", "s3:GetObject", "s3:GetObjectVersion"])],
        "readwrite" => vec![allow(&["s3:*"])],
        _ => return false,
    };
    document["Statement"].as_array() == Some(&statements)
}
