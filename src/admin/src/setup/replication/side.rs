//! The state of one bucket's replication with one peer, at one site: the bucket, the grant, the rules and their links. Pure.
use super::terms::ReplicationTerms;
use isthmus_report::LinkReport;
use isthmus_report::LinkState::{Blocked, Live, PeerDown, Suspended};
use isthmus_report::state::State;
use isthmus_report::verdict::{Remedy, awaits_operator};
use isthmus_report::{ConditionReport, ReasonCode};
use isthmus_rule::{Destination, PeerDoc, Resources, Rule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage_core::shared_buckets::sample::Sample;
use storage_s3::provision::settings::BucketSettings;

/// The state of a bucket's replication at one site. It is sent to the peer, so every field has a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Side {
    /// The bucket's settings, or `None` if the bucket does not exist.
    pub bucket: Option<BucketSettings>,
    /// The grant that lets the peer write to the bucket.
    pub grant: Option<GrantState>,
    /// The rules that send the bucket to the peer.
    pub rules: Vec<RuleState>,
    /// The options of an `isthmus replicate` command that ran at this site and is waiting for the matching command at the peer.
    pub consent: Option<ReplicationTerms>,
    /// Whether the Site or the Peer is suspended.
    pub is_suspended: bool,
    /// The time at which this state was read, in Unix milliseconds by that site's clock.
    pub read_millis: u64,
    /// What the bucket holds, while a two-way command waits for the peer and nobody has asked for a merge.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub sample: Option<Sample>,
}

/// The state of an inbound grant, which lets a peer write to a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GrantState {
    /// Whether the grant accepts permanent deletes.
    pub version_deletes: bool,
    /// Descriptions of the restrictions, such as a prefix, that keep the peer from replicating the entire bucket to this site.
    pub limits: Vec<String>,
}

/// The state of a replication rule and of its link to the peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RuleState {
    pub name: String,
    pub active_active: bool,
    /// Whether the rule sends permanent deletes.
    pub version_deletes: bool,
    /// The restrictions that make the rule send less than the whole bucket.
    pub limits: Vec<String>,
    pub link: LinkState,
}

/// The progress of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// The link has not started.
    #[default]
    Absent,
    /// The link's backlog was empty at `at_millis`, by its own site's clock.
    Drained { at_millis: u64 },
    /// The link is sending. An unknown backlog is reported as zero.
    Copying { versions: u64, bytes: u64 },
    /// The peer rejected some versions, which are parked until an operator retries them.
    Parked,
    /// The link cannot send, for this reason.
    Blocked(#[schemars(with = "String")] Remedy),
}

/// The result of asking the peer for the state of a bucket's replication there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Remote {
    Shared(Box<Side>),
    /// The peer has not shared the bucket with this site, and does not reveal whether it exists.
    Unshared,
    /// The peer runs an older release that cannot report its replication state.
    // No supported release is that old. The value stays because the OpenAPI document has it.
    Older,
    /// The peer did not answer, for this reason.
    Unreachable(String),
}

impl Remote {
    /// Returns the peer's replication state, if it is known.
    pub fn side(&self) -> Option<&Side> {
        match self {
            Remote::Shared(side) => Some(side),
            _ => None,
        }
    }
}

impl Side {
    /// Whether this site has given the peer, or offered it, some access to the bucket.
    pub(in crate::setup) fn is_shared(&self) -> bool {
        self.grant.is_some() || !self.rules.is_empty() || self.consent.is_some()
    }

    /// Whether the bucket exists and has versioning enabled.
    pub fn is_versioned(&self) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| bucket.versioned)
    }

    /// Whether the peer may write versions to the bucket.
    pub fn receives(&self) -> bool {
        self.is_versioned() && self.grant.is_some()
    }

    /// Whether rules replicate the bucket to the peer.
    pub fn sends(&self) -> bool {
        self.is_versioned() && !self.rules.is_empty()
    }

    /// Whether this site is set up to send and receive the bucket as `terms` requires.
    pub fn fulfils(&self, terms: &ReplicationTerms) -> bool {
        (!terms.send || self.sends()) && (!terms.receive || self.receives())
    }

    /// Describes the restrictions, such as a prefix filter, that limit replication to part of the bucket. Only the
    /// directions that `terms` requests are considered.
    pub fn limits(&self, terms: &ReplicationTerms) -> Vec<String> {
        let of_rules = self.rules.iter().filter(|_| terms.send).flat_map(|rule| &rule.limits);
        let of_grant = self.grant.iter().filter(|_| terms.receive).flat_map(|grant| &grant.limits);
        of_rules.chain(of_grant).cloned().collect()
    }
}

/// Returns the peer's permission to write to a bucket, or `None` if its Peer resource has no `inbound` entry for it.
pub fn grant(peer: &PeerDoc, bucket: &str) -> Option<GrantState> {
    let grant = peer.grant(bucket)?;
    let admits_peer = grant.origins.is_empty() || grant.origins.iter().any(|site| *site == peer.site_id || site == "*");
    let limits = [
        (!grant.prefix.is_empty(), format!("has prefix {:?}", grant.prefix)),
        (!grant.deletes, "has deletes: Disabled".into()),
        (!admits_peer, format!("does not list {} in origins", peer.site_id)),
    ];
    let limits = describe_applicable_limits(&format!("the inbound entry of Peer {}", peer.name), limits);
    Some(GrantState { version_deletes: grant.deletes, limits })
}

/// Returns the rules of `site` that replicate a bucket to a peer. A rule without a filter overrides all rules of lower priority.
pub fn rules(
    set: &Resources,
    (site, peer): (&str, &str),
    (bucket, has_object_lock): (&str, bool),
    links: &[LinkReport],
) -> Vec<RuleState> {
    let all: Vec<_> = set.links_of(site).filter(|(rule, to)| rule.bucket == bucket && to.peer == peer).collect();
    let is_unfiltered = |rule: &Rule| rule.filter.prefix.is_empty() && rule.filter.tags.is_empty();
    let unfiltered = all.iter().filter(|(rule, _)| is_unfiltered(rule)).map(|(rule, _)| rule.priority).max();
    let state = |(rule, to): &(&Rule, &Destination)| {
        let filter = &rule.filter;
        let replicate = &rule.replicate;
        let limits = [
            (unfiltered.is_none() && !filter.prefix.is_empty(), format!("has filter.prefix {:?}", filter.prefix)),
            (unfiltered.is_none() && !filter.tags.is_empty(), "has filter.tags".into()),
            (to.bucket != bucket, format!("sends to another bucket, {}", to.bucket)),
            (!replicate.delete_markers, "has replicate.deleteMarkers: Disabled".into()),
            (!replicate.existing_objects, "has replicate.existingObjects: Disabled".into()),
            (!replicate.tags, "has replicate.tags: Disabled".into()),
            (!replicate.object_lock && has_object_lock, "has replicate.objectLock: Disabled".into()),
            (rule.suspend || to.suspend, "has suspend: true".into()),
        ];
        let link = links.iter().find(|link| link.rule == rule.name && link.peer == peer);
        let version_deletes = replicate.delete_markers;
        let limits = describe_applicable_limits(&format!("rule {}", rule.name), limits);
        let link = link.map_or(LinkState::Absent, link_state);
        RuleState { name: rule.name.clone(), active_active: rule.active_active, version_deletes, limits, link }
    };
    all.iter().filter(|(rule, _)| unfiltered.is_none_or(|priority| rule.priority >= priority)).map(state).collect()
}

fn describe_applicable_limits(subject: &str, limits: impl IntoIterator<Item = (bool, String)>) -> Vec<String> {
    limits.into_iter().filter(|(applies, _)| *applies).map(|(_, limit)| format!("{subject} {limit}")).collect()
}

fn link_state(link: &LinkReport) -> LinkState {
    // A link that leaves out the objects of a recreated bucket still sends, but it does not replicate the whole bucket.
    let is_blocking = |condition: &&ConditionReport| condition.holds || condition.reason == ReasonCode::BucketRecreated;
    if link.parked_versions > 0 {
        LinkState::Parked
    } else if let Some(condition) = link.conditions.iter().find(is_blocking) {
        LinkState::Blocked(Remedy::Waiting(condition.message.clone()))
    } else if link.is_standby() {
        let why = "another replicator process owns the link; run `isthmus status` against that process";
        LinkState::Blocked(Remedy::Waiting(why.into()))
    } else if let Some(why) = awaits_operator(link) {
        LinkState::Blocked(Remedy::ManualAction(why))
    } else if matches!(link.state(), PeerDown | Suspended | Blocked) {
        let state = if link.state() == PeerDown { State::Unreachable } else { State::Blocked };
        LinkState::Blocked(Remedy::Waiting(format!("the link is {state}: isthmus peer explain {}", link.peer)))
    } else if link.state() == Live && link.backlog_versions == Some(0) && link.existing_unread == Some(0) {
        LinkState::Drained { at_millis: link.measured_at }
    } else {
        LinkState::Copying { versions: link.backlog_versions.unwrap_or(0), bytes: link.backlog_bytes.unwrap_or(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_config::setup::documents;

    /// The limits of the rules for bucket `photos` that these edits make of a generated one.
    fn limits(edits: &[(&str, &str)]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let (endpoint, identity) = ("ams:8443", "spiffe://ams/replicator");
        let peer = documents::Peer { site: "ams", endpoint, server_name: "ams", identity, secret: "ca" };
        let mut all = vec![documents::site("fra", "fra", "https://fra:8443"), documents::peer(&peer)];
        all.extend(edits.iter().enumerate().map(|(number, (from, to))| {
            documents::rule(&format!("r{number}"), "fra", "photos", "ams", false).replace(from, to)
        }));
        std::fs::write(dir.path().join("all.yaml"), all.join("---\n")).unwrap();
        let snapshot = isthmus_rule::watch_directory::read(dir.path(), None).snapshot;
        assert_eq!(snapshot.problems, []);
        let found = rules(&snapshot, ("fra", "ams"), ("photos", true), &[]);
        found.into_iter().flat_map(|rule| rule.limits).collect()
    }

    #[test]
    fn every_rule_that_sends_less_than_the_whole_bucket_has_a_limit() {
        const MODE: &str = "mode: OneWay";
        for (from, to, named) in [
            (MODE, "filter: {prefix: a/}", "filter.prefix"),
            (MODE, "filter: {tags: {a: b}}\n  replicate: {deleteMarkers: Disabled}", "filter.tags"),
            (MODE, "replicate: {deleteMarkers: Disabled}", "deleteMarkers"),
            (MODE, "replicate: {existingObjects: Disabled}", "existingObjects"),
            (MODE, "replicate: {tags: Disabled}", "replicate.tags"),
            (MODE, "replicate: {objectLock: Disabled}", "objectLock"),
            (MODE, "suspend: true", "suspend"),
            ("{peer: ams}", "{peer: ams, suspend: true}", "suspend"),
            ("{peer: ams}", "{peer: ams, bucket: other}", "another bucket"),
        ] {
            assert!(limits(&[(from, to)]).iter().any(|limit| limit.contains(named)), "{to}");
        }
        let whole = (MODE, "priority: 1");
        assert!(limits(&[whole, (MODE, "priority: 2\n  filter: {prefix: a/}")]).is_empty());
        assert!(limits(&[whole, (MODE, "suspend: true")]).is_empty(), "the rule of higher priority applies");
        assert_eq!(limits(&[whole, (MODE, "priority: 2\n  filter: {prefix: a/}\n  suspend: true")]).len(), 1);
    }
}
