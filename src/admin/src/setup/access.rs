//! What each peer may read and write at this site, for `isthmus status`. Pure.
use super::replication::consent::Consent;
use isthmus_rule::site_replication::members_and_class_peers;
use isthmus_rule::{Grant, PeerDoc, Resources};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What one peer may do at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerAccess {
    pub peer: String,
    /// Whether the Peer or the Site is suspended, in which case none of the peer's permissions apply.
    pub is_suspended: bool,
    /// The buckets that the peer may write to, from the `inbound` entries of its Peer resource.
    pub writes: Vec<Writable>,
    /// The objects that the peer may read: those that this site's rules send to it, and those that it may write.
    pub reads: Vec<Readable>,
    /// Whether the peer may fetch the users that were created with the CLI, with their secret keys.
    pub reads_users: bool,
    /// Whether users created at the peer can authenticate at this site.
    pub provides_users: bool,
    pub creates_buckets: bool,
    pub runs_drills: bool,
    pub consents: Vec<PendingConsent>,
}

/// A peer's permission to write to a local bucket, from an `inbound` entry of its Peer resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Writable {
    pub bucket: String,
    pub prefix: String,
    pub deletes: bool,
    /// The same as `deletes`, which includes permanent ones.
    pub version_deletes: bool,
    /// Whether the peer may set the bucket's lifecycle, tags and CORS.
    pub documents: bool,
}

/// A set of object keys that a peer may read at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Readable {
    pub bucket: String,
    pub prefix: String,
}

/// An `isthmus replicate` command that ran at this site and is waiting for the matching command at the peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PendingConsent {
    pub bucket: String,
    /// The command that the peer may run to finish setting up replication.
    pub command: String,
    /// When the peer's permission to finish the setup expires, in Unix milliseconds.
    pub until_millis: u64,
}

/// Returns the permissions of every peer of the Site named `site`.
pub fn of_peers(rules: &Resources, site: &str, consents: &[Consent]) -> Vec<PeerAccess> {
    let Some(own) = rules.sites.get(site) else { return Vec::new() };
    let access = |peer: &PeerDoc| {
        let sent = rules.links_of(site).filter(|(_, to)| to.peer == peer.name);
        let sent = sent.map(|(rule, _)| (&rule.bucket, &rule.filter.prefix));
        let keys = sent.chain(peer.inbound.iter().map(|grant| (&grant.bucket, &grant.prefix)));
        let mut reads: Vec<_> =
            keys.map(|(bucket, prefix)| Readable { bucket: bucket.clone(), prefix: prefix.clone() }).collect();
        reads.sort();
        reads.dedup_by(|later, earlier| later.bucket == earlier.bucket && later.prefix.starts_with(&earlier.prefix));
        let pending = |consent: &Consent| PendingConsent {
            bucket: consent.bucket.clone(),
            command: consent.terms.mirrored().command(&consent.bucket, &own.site_id),
            until_millis: consent.until_millis,
        };
        let mut writes: Vec<_> = peer.inbound.iter().map(writable).collect();
        writes.sort_by(|a, b| a.bucket.cmp(&b.bucket));
        PeerAccess {
            peer: peer.name.clone(),
            is_suspended: peer.suspend || own.suspend,
            writes,
            reads,
            reads_users: peer.give_users && own.external.is_none(),
            provides_users: peer.take_users && own.external.is_none(),
            creates_buckets: peer.offers,
            runs_drills: peer.drills,
            consents: consents.iter().filter(|consent| consent.peer == peer.name).map(pending).collect(),
        }
    };
    rules.peers.values().map(access).collect()
}

/// Returns the same as [`of_peers`], including what SiteReplication and BucketClass resources allow.
pub(super) fn with_members(snapshot: &Resources, site: &str, consents: &[Consent]) -> Vec<PeerAccess> {
    let mut all = of_peers(snapshot, site, consents);
    for member in members_and_class_peers(snapshot, site) {
        let Some(access) = all.iter_mut().find(|access| access.peer == member.peer) else { continue };
        access.reads_users |= member.accounts && member.sends;
        access.provides_users |= member.accounts && member.receives;
        access.creates_buckets |= member.receives_any();
        for writable in access.writes.iter_mut().filter(|writable| member.buckets.contains(&writable.bucket)) {
            writable.documents |= member.settings && member.receives;
        }
    }
    all
}

fn writable(grant: &Grant) -> Writable {
    let Grant { bucket, prefix, deletes, documents, .. } = grant.clone();
    Writable { bucket, prefix, deletes, version_deletes: deletes, documents }
}
