//! Finds the rules and grants of a bucket without searching all those of the site.
use super::{Grant, PeerDoc, Resources, Rule, pattern};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// An index of one [`Resources`]. Its methods must be given that set, or one of its Peers.
#[derive(Debug, Default)]
pub struct Index {
    /// The names of the rules, in order, by local bucket.
    rules: BTreeMap<String, Vec<String>>,
    /// The local buckets that have another name at a peer, by that name.
    renamed: BTreeMap<String, Vec<String>>,
    /// For each Peer, the position of each bucket name and pattern in its `inbound` list.
    grants: BTreeMap<String, BTreeMap<String, usize>>,
    /// For each Peer, a hash of those names and patterns.
    fingerprints: BTreeMap<String, u64>,
}

impl Index {
    pub fn of(set: &Resources) -> Index {
        let mut index = Index::default();
        for (name, rule) in &set.rules {
            index.rules.entry(rule.bucket.clone()).or_default().push(name.clone());
            for destination in rule.destinations.iter().filter(|destination| destination.bucket != rule.bucket) {
                index.renamed.entry(destination.bucket.clone()).or_default().push(rule.bucket.clone());
            }
        }
        for peer in set.peers.values() {
            let positions = index.grants.entry(peer.name.clone()).or_default();
            for (position, grant) in peer.inbound.iter().enumerate() {
                positions.entry(grant.bucket.clone()).or_insert(position);
            }
            let mut hasher = DefaultHasher::new();
            positions.keys().for_each(|entry| entry.hash(&mut hasher));
            index.fingerprints.insert(peer.name.clone(), hasher.finish());
        }
        index
    }

    /// Returns the local buckets that have rules.
    pub fn buckets(&self) -> impl Iterator<Item = &String> {
        self.rules.keys()
    }

    /// Returns the rules of a local bucket, ordered by name.
    pub fn rules<'a>(&'a self, set: &'a Resources, bucket: &str) -> impl Iterator<Item = &'a Rule> + use<'a> {
        self.rules.get(bucket).into_iter().flatten().filter_map(move |name| set.rules.get(name))
    }

    /// Whether a rule sends a local bucket to a peer.
    pub fn sends(&self, set: &Resources, bucket: &str, peer: &str) -> bool {
        self.rules(set, bucket).any(|rule| rule.destinations.iter().any(|to| to.peer == peer))
    }

    /// Returns a set that has nothing but the rules of a local bucket.
    pub fn subset(&self, set: &Resources, bucket: &str) -> Resources {
        let rules = self.rules(set, bucket).map(|rule| (rule.name.clone(), rule.clone())).collect();
        Resources { rules, ..Resources::default() }
    }

    /// Returns the other local buckets that have the name `bucket` at some peer.
    pub fn renamed_to(&self, bucket: &str) -> &[String] {
        self.renamed.get(bucket).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the same grant as [`PeerDoc::grant`].
    pub fn grant<'a>(&self, peer: &'a PeerDoc, bucket: &str) -> Option<&'a Grant> {
        let positions = self.grants.get(&peer.name).filter(|positions| !positions.is_empty())?;
        peer.inbound.get(pattern::candidates(bucket).find_map(|entry| positions.get(&entry).copied())?)
    }

    /// Returns a hash of the bucket names and patterns in a Peer's grants.
    pub fn fingerprint(&self, peer: &str) -> u64 {
        self.fingerprints.get(peer).copied().unwrap_or_default()
    }

    /// Returns the names and patterns in a Peer's grants that `other` lacks.
    pub fn entries_not_in(&self, other: &Index, peer: &str) -> Vec<String> {
        let others = other.grants.get(peer);
        let entries = self.grants.get(peer).into_iter().flat_map(BTreeMap::keys);
        entries.filter(|entry| others.is_none_or(|others| !others.contains_key(*entry))).cloned().collect()
    }

    /// Whether any peer has a grant that applies to `bucket`.
    pub fn is_granted(&self, set: &Resources, bucket: &str) -> bool {
        set.peers.values().any(|peer| self.grant(peer, bucket).is_some())
    }
}
