//! Decides the result that `isthmus replicate` reports, from the replication state of both sites. It performs no I/O.
use super::side::{LinkState, Remote, Side};
use super::terms::{Copyable, ReplicationTerms};
use isthmus_report::verdict::{Remedy, at_site};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_s3::provision::settings::BucketSettings;

/// The state of a bucket's replication at both sites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadBack {
    pub bucket: String,
    pub peer: String,
    pub here: Side,
    pub there: Remote,
}

/// The result of an `isthmus replicate` command, derived from the state of both sites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both sites have the required rules and write permissions, and their links have no backlog.
    Replicated,
    /// Links are still sending.
    Copying { versions: u64, bytes: u64 },
    /// The existing rules or the peers' write permissions cover only a part of the bucket, for the listed reasons.
    Partial(Vec<String>),
    /// A rule, write permission or link is missing, or a link cannot send. This may be temporary, for example while a
    /// link starts.
    Blocked(String),
    /// Replication is suspended, or a link sends nothing until an operator acts. It holds the obstacle of a [`Remedy::ManualAction`].
    NeedsAction(String),
    /// Versions were refused and stay parked until an operator acts.
    Parked(String),
}

/// How a setting at the peer compares with the one at this site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    Missing,
    Different,
    Disabled,
    OnlyAtPeer,
}

/// The settings in which the peer's bucket differs from this site's, by name.
pub fn differences(here: &BucketSettings, there: &BucketSettings) -> Vec<(String, Difference)> {
    let names: BTreeSet<&String> = here.digests.keys().chain(there.digests.keys()).collect();
    let compare = |name: &String| match (here.digests.get(name), there.digests.get(name)) {
        (Some(_), None) => Some((name.clone(), Difference::Missing)),
        (None, Some(_)) => Some((name.clone(), Difference::OnlyAtPeer)),
        _ => (!here.has_same(name, there)).then(|| (name.clone(), Difference::Different)),
    };
    names.into_iter().filter_map(compare).collect()
}

impl ReadBack {
    /// Returns the times at which the state was read, by this site's clock and by the peer's.
    pub fn read_millis(&self) -> (u64, Option<u64>) {
        (self.here.read_millis, self.there.side().map(|side| side.read_millis))
    }

    /// Describes the restrictions in either site's rules and write permissions that limit replication to part of the bucket.
    pub fn limits(&self, terms: &ReplicationTerms) -> Vec<String> {
        let there = self.there.side().map(|side| side.limits(&terms.mirrored())).unwrap_or_default();
        let there = there.into_iter().map(|limit| format!("at {}, {limit}", self.peer));
        self.here.limits(terms).into_iter().chain(there).collect()
    }

    /// Returns the result to report. A link's backlog counts as empty only if it was measured after `since`, an earlier
    /// [`ReadBack::read_millis`].
    pub fn verdict(&self, terms: &ReplicationTerms, since: (u64, Option<u64>)) -> Verdict {
        let peer = &self.peer;
        let limits = self.limits(terms);
        if !limits.is_empty() {
            return Verdict::Partial(limits);
        }
        if self.here.is_suspended {
            return Verdict::NeedsAction(format!("replication with {peer} is suspended at this site"));
        }
        if !self.here.fulfils(terms) {
            return Verdict::Blocked(
                "the rule or inbound grant at this site is not active; run `isthmus status` to see why".into(),
            );
        }
        let own = self.here.rules.iter().filter(|_| terms.send);
        let mut links: Vec<_> = own.map(|rule| (rule, Some(since.0), String::new())).collect();
        match &self.there {
            Remote::Older => return Verdict::Blocked(format!("{peer} must be upgraded")),
            Remote::Unreachable(why) => return Verdict::Blocked(why.clone()),
            Remote::Shared(there) if there.is_suspended => {
                return Verdict::NeedsAction(format!("replication with this site is suspended at {peer}"));
            }
            Remote::Shared(there) if there.fulfils(&terms.mirrored()) => {
                let theirs = there.rules.iter().filter(|_| terms.receive);
                links.extend(theirs.map(|rule| (rule, since.1, format!("at {peer}, "))));
            }
            Remote::Shared(_) | Remote::Unshared => {
                return Verdict::Blocked(format!(
                    "the rule or inbound grant at {peer} is not active; run `isthmus status` there to see why"
                ));
            }
        }
        let mut backlog = None;
        for (rule, since, at) in links {
            let located =
                |why: &str| if at.is_empty() { why.to_owned() } else { format!("{at}{}", at_site(why, peer)) };
            let (versions, bytes) = match &rule.link {
                LinkState::Drained { at_millis } if since.is_some_and(|since| *at_millis >= since) => continue,
                LinkState::Drained { .. } => (0, 0),
                LinkState::Copying { versions, bytes } => (*versions, *bytes),
                LinkState::Absent => {
                    return Verdict::Blocked(format!("{at}rule {} has not started replicating yet", rule.name));
                }
                LinkState::Blocked(Remedy::Waiting(why)) => return Verdict::Blocked(located(why)),
                LinkState::Blocked(Remedy::ManualAction(why)) => return Verdict::NeedsAction(located(why)),
                LinkState::Parked => {
                    return Verdict::Parked(located(
                        "some versions were refused and are parked; to list them, run: isthmus rule backlog --parked; \
                         once the cause is fixed, run: isthmus rule retry --all",
                    ));
                }
            };
            let (all_versions, all_bytes): (u64, u64) = backlog.unwrap_or_default();
            backlog = Some((all_versions.saturating_add(versions), all_bytes.saturating_add(bytes)));
        }
        match backlog {
            Some((versions, bytes)) => Verdict::Copying { versions, bytes },
            None => Verdict::Replicated,
        }
    }

    /// The sending side and the name of each direction in the terms; empty if the peer's side is unknown.
    fn directions(&self, terms: &ReplicationTerms) -> Vec<(&Side, String)> {
        let Some(there) = self.there.side() else { return Vec::new() };
        let outbound = terms.send.then(|| (&self.here, format!("to {}", self.peer)));
        let inbound = terms.receive.then(|| (there, format!("from {}", self.peer)));
        outbound.into_iter().chain(inbound).collect()
    }

    /// Returns notes to print after the result: whether the reverse direction is active, and which bucket settings differ.
    pub fn notes(&self, terms: &ReplicationTerms) -> Vec<String> {
        let ReadBack { bucket, peer, here, .. } = self;
        let mut notes = Vec::new();
        let there = self.there.side();
        if !terms.receive && here.receives() && there.is_none_or(|there| there.sends()) {
            notes
                .push(format!("The reverse direction stays enabled: {peer} may still write to {bucket} at this site."));
        }
        if !terms.send && here.sends() {
            notes.push(format!("The reverse direction stays enabled: this site still sends {bucket} to {peer}."));
        }
        for (from, direction) in self.directions(terms).into_iter().filter(|_| terms.send && terms.receive) {
            notes.extend(from.rules.iter().filter(|rule| !rule.active_active).map(|rule| {
                format!("Rule {} (sending {direction}) has mode OneWay; set mode: ActiveActive by hand.", rule.name)
            }));
        }
        notes.extend(self.notes_on_settings(terms.send && terms.receive));
        notes
    }

    fn notes_on_settings(&self, is_two_way: bool) -> Vec<String> {
        let peer = &self.peer;
        let Some(own) = &self.here.bucket else { return Vec::new() };
        let Some(theirs) = self.there.side().and_then(|side| side.bucket.as_ref()) else { return Vec::new() };
        let (Some(_), Some(owner)) = (&own.owner, &theirs.owner) else {
            return vec!["Owners and settings were not compared, because a store is external.".into()];
        };
        let all = differences(own, theirs);
        let mut notes = Vec::new();
        for (kind, heading) in [
            (Difference::Missing, "missing at"),
            (Difference::Different, "different at"),
            (Difference::OnlyAtPeer, "only at"),
        ] {
            let names: Vec<&str> = all.iter().filter(|(_, it)| *it == kind).map(|(name, _)| name.as_str()).collect();
            if !names.is_empty() {
                notes.push(format!("Bucket settings {heading} {peer}: {}.", names.join(", ")));
            }
        }
        // A copy of an expiry rule that the peer already applies would outlive the removal of the original.
        if is_two_way && all.iter().any(|(name, _)| name == Copyable::Lifecycle.name()) {
            notes.push("The expiry rules of a two-way bucket need no copy; set the rest with an S3 client.".into());
        } else if all.iter().any(|(name, _)| Copyable::ALL.iter().any(|setting| setting.name() == name)) {
            notes.push(
                "--copy-settings copies policy, lifecycle, CORS and tags; set the others with an S3 client.".into(),
            );
        }
        if let Some(name) = owner.name.strip_suffix("(deleted)") {
            notes.push(format!(
                "The bucket belonged to an earlier user named {name:?}; only policies and ACLs grant access."
            ));
            return notes;
        }
        if !owner.is_user {
            notes.push(format!("The bucket's owner, {:?}, is not a user at {peer}; create it there.", owner.name));
        }
        if let Some(owner) = own.owner.as_ref().filter(|owner| !owner.is_user) {
            notes.push(format!("The bucket's owner, {:?}, is not a user at this site; create it here.", owner.name));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::replication::side::{GrantState, RuleState};
    use std::assert_matches;

    const SINCE: (u64, Option<u64>) = (10, Some(10));

    fn both_ways() -> ReplicationTerms {
        ReplicationTerms { send: true, receive: true, ..ReplicationTerms::default() }
    }

    fn complete() -> Side {
        let link = LinkState::Drained { at_millis: 10 };
        Side {
            bucket: Some(BucketSettings { versioned: true, ..BucketSettings::default() }),
            grant: Some(GrantState::default()),
            rules: vec![RuleState { link, active_active: true, ..RuleState::default() }],
            ..Side::default()
        }
    }

    fn read(here: Side, there: Remote) -> ReadBack {
        ReadBack { bucket: "photos".into(), peer: "ams".into(), here, there }
    }

    #[test]
    fn any_flaw_at_either_site_prevents_replicated() {
        let verdict = |here, there| read(here, Remote::Shared(Box::new(there))).verdict(&both_ways(), SINCE);
        assert_eq!(verdict(complete(), complete()), Verdict::Replicated);
        let flaws: [fn(&mut Side); 11] = [
            |side| side.bucket = None,
            |side| side.bucket = Some(BucketSettings::default()),
            |side| side.grant = None,
            |side| side.grant = Some(GrantState { limits: vec!["prefix".into()], ..GrantState::default() }),
            |side| side.rules.clear(),
            |side| side.rules[0].limits.push("filter".into()),
            |side| side.rules[0].link = LinkState::Absent,
            |side| side.rules[0].link = LinkState::Parked,
            |side| side.rules[0].link = LinkState::Drained { at_millis: 9 },
            |side| side.rules[0].link = LinkState::Copying { versions: 0, bytes: 0 },
            |side| side.is_suspended = true,
        ];
        for flaw in flaws {
            let mut flawed = complete();
            flaw(&mut flawed);
            assert_ne!(verdict(flawed.clone(), complete()), Verdict::Replicated, "here: {flawed:?}");
            assert_ne!(verdict(complete(), flawed.clone()), Verdict::Replicated, "there: {flawed:?}");
        }
    }

    #[test]
    fn an_unread_peer_prevents_replicated() {
        let verdict = |there| read(complete(), there).verdict(&both_ways(), SINCE);
        assert_matches!(verdict(Remote::Unshared), Verdict::Blocked(_));
        assert_matches!(verdict(Remote::Unreachable("down".into())), Verdict::Blocked(_));
    }

    #[test]
    fn the_earlier_options_for_permanent_deletes_make_no_difference() {
        let mut there = complete();
        there.rules[0].version_deletes = true;
        let state = read(complete(), Remote::Shared(Box::new(there)));
        for version_deletes in [false, true] {
            let terms = ReplicationTerms { version_deletes, ..both_ways() };
            assert_eq!(state.verdict(&terms, SINCE), Verdict::Replicated);
        }
    }

    #[test]
    fn an_obstacle_keeps_its_remedy_at_either_site() {
        let suspended = "the link of logs to ams is suspended";
        let sent = format!("manual action is needed: {suspended}");
        let mut held = complete();
        held.rules[0].link = serde_json::from_value(serde_json::json!({ "blocked": sent })).unwrap();
        let verdict = |here, there| read(here, Remote::Shared(Box::new(there))).verdict(&both_ways(), SINCE);
        assert_eq!(verdict(held.clone(), complete()), Verdict::NeedsAction(suspended.into()));
        assert_eq!(verdict(complete(), held), Verdict::NeedsAction(format!("at ams, {suspended}")));
    }

    #[test]
    fn the_commands_for_parked_versions_name_the_sender() {
        let mut parked = complete();
        parked.rules[0].link = LinkState::Parked;
        let verdict = read(complete(), Remote::Shared(Box::new(parked))).verdict(&both_ways(), SINCE);
        let Verdict::Parked(why) = verdict else { panic!("{verdict:?}") };
        assert_eq!(why.matches("run at ams: isthmus rule ").count(), 2, "{why}");
    }
}
