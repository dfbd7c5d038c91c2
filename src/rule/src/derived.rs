//! Adds the rules and grants of shared buckets to a rule set. They exist only in memory. Pure.
use super::site_replication::Member;
use super::{Resources, Rule};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::shared_buckets::{Binding, Windows};

/// The beginning of a derived rule's UID, and so of its link's name, by which a peer recognizes it.
const UID_PREFIX: &str = "site.";

/// Whether the UID of a rule, or the name of a link, belongs to a SiteReplication.
pub fn is_derived(uid: &str) -> bool {
    uid.starts_with(UID_PREFIX)
}

impl Rule {
    /// Whether the rule comes from the template of a SiteReplication.
    pub fn is_derived(&self) -> bool {
        is_derived(&self.uid)
    }
}

/// How the shared buckets of one member relate to the written resources.
#[derive(Debug, Default)]
pub struct Derivation {
    /// The buckets that a written rule sends to the member.
    pub overridden: BTreeSet<String>,
    /// The buckets that the member may write only because they are shared.
    pub granted: BTreeSet<String>,
}

/// What a member has said about permanent deletes and batches.
#[derive(Clone, Debug, PartialEq)]
pub struct Acceptance {
    /// Whether the member keeps what is deleted in every shared bucket. Release 0.4.0 never says so.
    pub keeps_deleted: bool,
    /// Whether the member accepts any permanent delete in all buckets of its SiteReplication.
    pub is_general: bool,
    pub windows: Windows,
    pub publishes: bool,
}

/// Adds a rule and a grant for each bucket that the Site named `site` shares with `member`, unless they are written.
///
/// The rules have only what the resources choose. `link_terms.rs` adds the defaults.
pub fn add(
    set: &mut Resources,
    site: &str,
    member: &Member,
    shared: &[(&String, &Binding)],
    there: Option<&Acceptance>,
) -> Derivation {
    // A rule that fills another bucket at the peer does not protect this one.
    let written = set.links_of(site).filter(|(rule, to)| to.peer == member.peer && to.bucket == rule.bucket);
    let written: BTreeSet<String> = written.map(|(rule, _)| rule.bucket.clone()).collect();
    let mut derivation = Derivation::default();
    for &(bucket, binding) in shared.iter().filter(|(_, binding)| binding.sends) {
        if written.contains(bucket) {
            derivation.overridden.insert(bucket.clone());
        } else if let Some(rule) = member.rule(bucket, binding.class.as_deref()) {
            let mut rule = Rule { uid: uid(&rule.uid, binding), active_active: binding.receives, ..rule };
            let class = binding.class.as_deref();

            // A member of release 0.4.0 goes on getting the permanent deletes that an explicit window has sent it.
            let is_accepted = there.is_some_and(|it| {
                it.is_general && member.buckets.contains(bucket) || it.windows.recovery_days(bucket, class).is_some()
            });
            rule.replicate.version_deletes |=
                rule.replicate.delete_markers && member.recovers(bucket, class) && is_accepted;

            let chosen = member.chosen_order(bucket, class);
            (rule.commit_order, rule.is_per_key) = (chosen == Some(true), chosen == Some(false));
            set.rules.insert(rule.name.clone(), rule);
        }
    }
    let Some(peer) = set.peers.get_mut(&member.peer) else { return derivation };
    let positions: BTreeMap<String, usize> = peer.inbound.iter().map(|grant| grant.bucket.clone()).zip(0..).collect();
    let received = shared.iter().filter(|(_, binding)| binding.receives);
    for grant in received.filter_map(|(bucket, binding)| member.grant(bucket, binding.class.as_deref())) {
        if let Some(&position) = positions.get(&grant.bucket) {
            // A written grant keeps its limits, but a member may relay unless the grant lists origins.
            if peer.inbound[position].origins.is_empty() {
                peer.inbound[position].origins = grant.origins;
            }
        } else {
            derivation.granted.insert(grant.bucket.clone());
            peer.inbound.push(grant);
        }
    }
    derivation
}

/// Returns the UID of a derived rule. It depends on the binding, so a bucket that is new at either site gets a new link, which
/// sends everything.
fn uid(stable: &str, binding: &Binding) -> String {
    let digest = Sha256::digest(format!("{stable}/{}/{}", binding.local_id, binding.peer_id));
    format!("{UID_PREFIX}{}", hex::encode(&digest[..12]))
}
