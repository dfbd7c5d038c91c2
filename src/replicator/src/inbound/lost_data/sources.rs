//! Selects the peer sites that may have a copy of a local version. This module uses no I/O.
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Grant, Resources};

/// A peer site that may have a copy of a key's versions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    /// The name of the Peer resource.
    pub peer: String,
    /// The bucket's name at the peer or, if `is_sender` is set, at this site.
    pub bucket: String,
    /// Whether the peer only sends the key here. This site then does not know the name of the peer's bucket.
    pub is_sender: bool,
    /// Whether replication with the peer is suspended or cut by a drill, so that it must not be asked now.
    pub is_paused: bool,
}

/// Returns the peers to which a rule of `site` replicates a key, and then those that may replicate it here. `is_cut` tells
/// whether a drill has disconnected a link.
pub(super) fn of(
    rules: &Resources,
    site: &str,
    bucket: &str,
    key: &str,
    is_cut: impl Fn(&LinkName) -> bool,
) -> Vec<Source> {
    let is_site_suspended = rules.sites.get(site).is_some_and(|site| site.suspend);
    let mut sources = Vec::new();
    for (rule, destination) in rules.links_of(site) {
        let Some(peer) = rules.peers.get(&destination.peer) else { continue };
        let link = LinkName { rule: rule.uid.clone(), peer: peer.name.clone() };
        let is_paused = is_site_suspended || peer.suspend || rule.suspend || destination.suspend || is_cut(&link);
        let source = Source { peer: link.peer, bucket: destination.bucket.clone(), is_sender: false, is_paused };
        if rule.bucket == bucket && key.starts_with(&rule.filter.prefix) && !sources.contains(&source) {
            sources.push(source);
        }
    }
    let covers = |grant: &Grant| key.starts_with(&grant.prefix);
    for peer in rules.peers.values().filter(|peer| peer.grant(bucket).is_some_and(covers)) {
        if sources.iter().all(|source| source.peer != peer.name) {
            let is_paused = is_site_suspended || peer.suspend;
            sources.push(Source { peer: peer.name.clone(), bucket: bucket.into(), is_sender: true, is_paused });
        }
    }
    sources
}
