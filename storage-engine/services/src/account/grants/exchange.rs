//! The messages by which a store sends its grants to a peer. Pure.
//!
//! The peer's [`Receipt`] lists what it accepts and what it has. A [`Message`] has the difference, and applies only while that
//! receipt is current, so messages can be lost, repeated or reordered.
use super::registry::{
    Context, DIGEST_CHARS, GRANTS_MAX, Grant, GrantId, KEYS_MAX, Key, Registry, Revoked, digest, namespace_of,
};
use crate::account::Roster;
use crate::account::entry::to_json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::bucket_pattern::any_matches;

/// The most changes in a message, and the largest grant. Their product fits into one call between sites.
const CHANGES_MAX: usize = 200;
const GRANT_BYTES_MAX: usize = 32 << 10;
const NAME_BYTES_MAX: usize = 253;
/// How long a key stays valid after its site has lost its drives and issued another one.
const ORPHAN_OVERLAP_MILLIS: u64 = 24 * 3_600_000;

/// Changes of the sender's grants. Without any, it asks whether the receipt is still current.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The digest of the receipt that the changes refer to.
    base: String,
    /// Each resource with its grant, or with `None` if that is revoked.
    changes: Vec<(String, Option<Grant>)>,
}

/// A store's report to one peer: the grants that it accepts from that peer, and those that it has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    digest: String,
    /// The namespace patterns of each class that lists the peer.
    classes: BTreeMap<String, Vec<String>>,
    held: BTreeMap<String, Held>,
    revoked: Revoked,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Held {
    store: String,
    version: String,
    /// Whether another user already has the ID of the grant's current key.
    has_collision: bool,
}

impl Receipt {
    pub(super) fn of(registry: &Registry, peer: &str, roster: &Roster) -> Receipt {
        let settings = &registry.settings;
        let mut receipt = Receipt::default();
        for (name, class) in settings.classes.iter().filter(|(_, class)| class.peers.contains(peer)) {
            receipt.classes.insert(name.clone(), class.namespaces.clone());
            receipt.revoked.extend(settings.revoked.get(name).map(|revoked| (name.clone(), revoked.clone())));
        }
        for (resource, grant) in registry.of_site(Some(peer)) {
            let has_collision = grant.current_key().is_some_and(|key| !key.signs(roster));
            let held = Held { store: grant.store.clone(), version: grant.version.clone(), has_collision };
            receipt.held.insert(resource.clone(), held);
        }
        Receipt { digest: digest(&receipt), ..receipt }
    }

    fn accepts(&self, resource: &str, grant: &Grant) -> bool {
        self.classes.get(&grant.class).is_some_and(|namespaces| any_matches(namespaces, namespace_of(resource)))
    }

    /// Returns the message for the peer that sent this receipt. New grants come last, because a full store skips them.
    pub(super) fn next_message(&self, registry: &Registry, peer: &str) -> Message {
        let mut due = BTreeMap::from_iter(registry.of_site(None));
        due.retain(|resource, grant| registry.settings.shares(&grant.class, peer) && self.accepts(resource, grant));
        let mut changes = Vec::new();
        for (resource, held) in &self.held {
            let grant = due.remove(resource);
            if grant.map_or(held.store == registry.settings.store, |grant| grant.version != held.version) {
                changes.push((resource, grant));
            }
        }
        changes.extend(due.into_iter().map(|(resource, grant)| (resource, Some(grant))));
        let changes = changes.into_iter().take(CHANGES_MAX).map(|(resource, grant)| (resource.clone(), grant.cloned()));
        Message { base: self.digest.clone(), changes: changes.collect() }
    }

    /// Applies the revocations of the peer that sent this receipt, and forgets a former peer that has no grants left.
    pub(super) fn apply(&self, registry: &mut Registry, peer: &str) {
        let settings = &mut registry.settings;
        for (class, revoked) in &self.revoked {
            if settings.shares(class, peer) {
                let own = settings.revoked.entry(class.clone()).or_default();
                for (fingerprint, millis) in revoked.iter().filter(|(it, _)| it.len() == DIGEST_CHARS) {
                    let known = own.entry(fingerprint.clone()).or_default();
                    *known = u64::max(*known, *millis);
                }
            }
        }
        let is_listed = settings.classes.values().any(|class| class.peers.contains(peer));
        if !is_listed && self.held.values().all(|held| held.store != settings.store) {
            settings.recipients.remove(peer);
        }
    }
}

/// Returns why a grant is not known to work at the peer that sent `receipt`.
pub(super) fn why_pending(receipt: Option<&Receipt>, resource: &str, grant: &Grant) -> Option<&'static str> {
    let Some(receipt) = receipt else { return Some("the peer has not responded") };
    match receipt.held.get(resource).filter(|held| held.version == grant.version) {
        Some(held) => held.has_collision.then_some("the access key ID has another secret at the peer"),
        None if receipt.accepts(resource, grant) => Some("the peer has not confirmed the latest change"),
        None => Some("the peer has no BucketClass of this name that lists this site and namespace"),
    }
}

impl Message {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn follows(&self, receipt: &Receipt) -> bool {
        self.base == receipt.digest
    }

    /// Applies the changes of `peer`. A grant that is refused still ends its predecessor, which may have allowed more.
    pub(super) fn apply(&self, registry: &mut Registry, peer: &str, context: &Context<'_>) {
        let mut count = registry.of_site(Some(peer)).len();
        for (resource, grant) in self.changes.iter().take(CHANGES_MAX) {
            let id = GrantId::new(Some(peer), resource);
            let before = registry.grants.remove(&id);
            let is_allowed = |grant: &&Grant| is_valid(resource, grant) && registry.settings.allows(&id, &grant.class);
            let Some(mut grant) = grant.as_ref().filter(is_allowed).cloned() else { continue };
            match before {
                Some(before) => keep_orphaned_keys(&before, &mut grant, context.now_millis),
                None if context.is_full || count >= GRANTS_MAX => continue,
                None => count += 1,
            }
            registry.grants.insert(id, Arc::new(grant));
        }
    }
}

/// Gives an overlap to the keys of a site that was rebuilt, because its applications may be using them here.
fn keep_orphaned_keys(before: &Grant, grant: &mut Grant, now_millis: u64) {
    for key in before.keys.iter().filter(|_| before.class == grant.class) {
        let is_new = grant.keys.iter().all(|it| it.access_key != key.access_key);
        if is_new && (key.is_orphaned || before.store != grant.store) {
            let ends_millis = key.ends_millis.or(Some(now_millis + ORPHAN_OVERLAP_MILLIS));
            grant.keys.push(Key { is_orphaned: true, ends_millis, ..key.clone() });
        }
    }
    grant.keys.truncate(2 * KEYS_MAX);
}

/// Whether a peer's grant stays within its own class and namespace, and has no name that a policy would read as a pattern.
fn is_valid(resource: &str, grant: &Grant) -> bool {
    let is_name = |name: &str| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    };
    let Some((namespace, name)) = resource.split_once('/') else { return false };
    [namespace, name, grant.store.as_str(), grant.version.as_str()].into_iter().all(is_name)
        && grant.buckets.keys().chain(&grant.service_account).all(|name| is_name(name))
        && grant.buckets.values().all(|it| it.team.class == grant.class && it.team.namespace == namespace)
        && grant.keys.len() <= KEYS_MAX
        && grant.keys.iter().all(Key::is_valid)
        && to_json(grant).len() <= GRANT_BYTES_MAX
}
