//! Imports: rules that replicate an external bucket into a local one, and their validation.
use super::cause::ProblemCause;
use super::{Destination, Filter, Objection, Replicate, Resources, Rule, objection};

/// The most versions and bytes that an import has in flight. Each version takes at least one HTTP request to the source.
pub(super) const WINDOW: (usize, u64) = (192, 128 << 20);

/// Which way a rule replicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the local bucket to peers.
    Send,
    /// From an external bucket into the local one, which may have writes and locks of its own.
    Import,
    /// From an external bucket into an exact local copy, for a migration. The source always wins.
    Mirror,
}

impl Rule {
    /// Creates the rule that keeps `bucket` equal to the bucket of the same name at `peer`.
    pub fn mirror(uid: String, name: String, site: &str, bucket: &str, peer: &str) -> Rule {
        let source = Destination::new(peer, bucket);
        Rule {
            uid,
            name,
            site: site.into(),
            bucket: bucket.into(),
            active_active: false,
            priority: 0,
            filter: Filter::default(),
            direction: Direction::Mirror,
            destinations: vec![source],
            replicate: Replicate {
                delete_markers: true,
                version_deletes: true,
                tags: true,
                object_lock: true,
                existing_objects: true,
                bucket_documents: false,
            },
            forward_all: false,
            read_from_peers: false,
            is_bulk: false,
            commit_order: false,
            is_per_key: false,
            deletes_since: 0,
            brake_release: 0,
            bandwidth: None,
            rpo_millis: None,
            deciding_site: None,
            decides_locally: false,
            synchronous: None,
            kms_key: None,
            recovery_window: None,
            awaits_default_forward: false,
            suspend: false,
            generation: 1,
        }
    }

    /// Whether the rule reads an external bucket and writes to the local one.
    pub fn is_import(&self) -> bool {
        self.direction != Direction::Send
    }

    /// Returns the Peer and the bucket that an import reads.
    pub fn source(&self) -> Option<&Destination> {
        self.destinations.first().filter(|_| self.is_import())
    }
}

/// Returns why `rule` cannot join `set`: it is an invalid import, or it conflicts with one of the `related` rules.
pub(super) fn check(rule: &Rule, set: &Resources, related: &[&Rule]) -> Result<(), Objection> {
    let of_source = rule.source().and_then(|source| unsupported_field(rule).or_else(|| unusable_source(source, set)));
    let mut others = related.iter().filter(|other| other.name != rule.name && other.site == rule.site);
    of_source.or_else(|| others.find_map(|other| conflict(rule, other, set))).map_or(Ok(()), Err)
}

fn unsupported_field(rule: &Rule) -> Option<Objection> {
    let fields = [
        (rule.active_active, "spec.mode", "an import never writes to its source"),
        (rule.priority != 0, "spec.priority", "imports into one bucket cannot overlap"),
        (!rule.filter.tags.is_empty(), "spec.filter.tags", "an import selects objects only by prefix"),
        (rule.forward_all, "spec.forward", "an import always reads every version"),
        (rule.read_from_peers, "spec.readFromPeers", "reads are not proxied to the source"),
        (rule.commit_order, "spec.ordering", "an external store does not reveal its commit order"),
        (rule.replicate.bucket_documents, "spec.replicate.bucketDocuments", "an import copies no bucket configuration"),
        (
            !rule.replicate.existing_objects,
            "spec.replicate.existingObjects",
            "an import always copies existing objects",
        ),
    ];
    let (_, field, why) = fields.into_iter().find(|(is_set, ..)| *is_set)?;
    Some(objection(
        field,
        ProblemCause::InvalidSpec,
        format!("not supported with spec.source, because {why}; remove the field"),
    ))
}

fn unusable_source(source: &Destination, set: &Resources) -> Option<Objection> {
    let peer = &source.peer;
    if set.peers.contains_key(peer) {
        let message = format!(
            "Peer {peer} is an isthmus site, and a source must be of type S3; create a rule at that site instead"
        );
        return Some(objection("spec.source.peer", ProblemCause::InvalidSpec, message));
    }
    let message = format!("Peer {peer} does not exist or is invalid; create a Peer of type S3 with this name");
    (!set.foreign.contains_key(peer)).then_some(objection("spec.source.peer", ProblemCause::PeerNotFound, message))
}

fn conflict(rule: &Rule, other: &Rule, set: &Resources) -> Option<Objection> {
    if !(rule.is_import() || other.is_import()) || !rule.filter.meets(&other.filter) {
        return None;
    }
    let name = &other.name;
    if rule.is_import() && other.is_import() {
        let message = format!("rule {name} imports the same keys into this bucket; give the rules separate prefixes");
        return (rule.bucket == other.bucket).then_some(objection("spec.filter", ProblemCause::OverlapsRule, message));
    }
    // Two Peers may name one endpoint. The local buckets are not compared, because a loop can pass through several.
    let place = |end: &Destination| Some((set.foreign.get(&end.peer)?.endpoint.to_lowercase(), end.bucket.clone()));
    let others: Vec<_> = other.destinations.iter().filter_map(place).collect();
    let (endpoint, bucket) = rule.destinations.iter().filter_map(place).find(|end| others.contains(end))?;
    let (field, does) =
        if rule.is_import() { ("spec.source", "sends to") } else { ("spec.destinations", "reads from") };
    let message = format!(
        "rule {name} {does} bucket {bucket} at {endpoint}, so objects could be copied in a loop; remove one of the rules, or give them separate prefixes"
    );
    Some(objection(field, ProblemCause::ReplicationLoop, message))
}
