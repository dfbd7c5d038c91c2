//! Hidden methods that were released. The product uses the functions that they call.
use crate::access::{
    Declared, Definition, Facts, NamedPolicy, Policy, User, Users, allowed_resources, bound_policies, needed_claims,
    policy_folders, resolve_users, set_key, set_policy, set_user,
};
use crate::clock::{Clock, HlcClock, in_term, is_of_other_term, wall_clock};
use crate::lifecycle::{
    Due, History, Lifecycle, LifecycleRule, add_history_window, bounds_history, history_until, rule_applies,
    take_stored,
};
use crate::listen::{Acceptor, ListeningSocket, OpenFileLimit, exempt_networks, files_for_spools};
use crate::metrics::{Metrics, note_rate_limited};
use crate::seal::block::{DataKey, KEY_BYTES, RANDOM_BYTES, random_of};
use crate::seal::customer::{CustomerKey, master_of};
use crate::seal::keyring::{HeldKeys, Keyring, copy_keys, hold_loaded};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_model::version::{Hlc, Version};

#[deprecated(note = "internal to isthmus")]
impl Policy {
    pub fn allowed_resources(&self, action: &str) -> Vec<String> {
        allowed_resources(self, action)
    }

    pub fn folders(&self, facts: &dyn Facts, limit: usize) -> BTreeSet<(String, String)> {
        policy_folders(self, facts, limit)
    }
}

#[deprecated(note = "internal to isthmus")]
impl User {
    pub fn needed_claims(&self) -> impl Iterator<Item = &str> {
        needed_claims(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Users {
    pub fn resolve(declared: &Declared<'_>) -> Result<Users, Vec<(Definition, String)>> {
        resolve_users(declared)
    }

    pub fn set_key(&mut self, access_key: &str, user: Option<Arc<User>>) {
        set_key(self, access_key, user);
    }

    pub fn set_user(&mut self, name: &str, user: Option<Arc<User>>) {
        set_user(self, name, user);
    }

    pub fn set_policy(&mut self, name: &str, policy: Option<Arc<NamedPolicy>>) {
        set_policy(self, name, policy);
    }

    pub fn bound_policies(&self, web_user: &str) -> Vec<String> {
        bound_policies(self, web_user)
    }
}

#[deprecated(note = "internal to isthmus")]
impl HlcClock {
    pub fn in_term(self, term: u64) -> Self {
        in_term(self, term)
    }

    pub fn is_of_other_term(&self, reading: Hlc) -> bool {
        is_of_other_term(self, reading)
    }

    pub fn wall_clock(&self) -> Arc<dyn Clock> {
        wall_clock(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Lifecycle {
    pub fn add_history_window(&mut self, days: u32) {
        add_history_window(self, days);
    }

    pub fn applies(&self, rule: &LifecycleRule, version: &Version) -> bool {
        rule_applies(self, rule, version)
    }

    pub fn bounds_history(&self) -> bool {
        bounds_history(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl<'r> History<'r> {
    pub fn until(rules: &'r Lifecycle, until_millis: u64) -> Self {
        history_until(rules, until_millis)
    }

    pub fn take_stored(&mut self, version: &Version, stored_millis: u64) -> Option<Due> {
        take_stored(self, version, stored_millis)
    }
}

#[deprecated(note = "internal to isthmus")]
impl<L: ListeningSocket> Acceptor<L> {
    pub fn exempting(self, networks: &[ipnet::IpNet]) -> Self {
        exempt_networks(self, networks)
    }
}

#[deprecated(note = "internal to isthmus")]
impl OpenFileLimit {
    pub fn for_spools(self, connections: usize, files_of_drives: usize) -> usize {
        files_for_spools(self, connections, files_of_drives)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Metrics {
    pub fn note_rate_limited(&self, limit: &'static str) {
        note_rate_limited(self, limit);
    }
}

#[deprecated(note = "internal to isthmus")]
impl DataKey {
    pub fn random(&self) -> &[u8; RANDOM_BYTES] {
        random_of(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl CustomerKey {
    pub fn master(&self) -> &[u8; KEY_BYTES] {
        master_of(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Keyring {
    pub fn copy_from(&self, other: &Keyring) {
        copy_keys(self, other);
    }

    pub fn hold_loaded(&self, held: HeldKeys, unusable: BTreeSet<String>) {
        hold_loaded(self, held, unusable);
    }
}
