//! Determines which of a site's acknowledged changes a peer lacks, from the two stores alone, and records the verdicts
//! that contradict this.
use super::faults::NARROW_PREFIX;
use crate::wire::locked;
use crate::wire::site::Site;
use crate::wire::store::BUCKET;
use isthmus_rule::Rule;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use storage_model::version::{Version, merge};

/// The ground truth for the verdicts of one site. It survives restarts of the site.
pub struct Oracle {
    pub site: Arc<Site>,
    pub peers: Vec<Arc<Site>>,
    /// When the site's rule is widened, in Unix milliseconds.
    widened_at: u64,
    /// By peer: how many acknowledged changes have been examined, and those of them that had not arrived.
    undelivered: Mutex<BTreeMap<&'static str, (usize, Vec<Acked>)>>,
    /// How often each verdict was given.
    pub verdicts: Mutex<BTreeMap<&'static str, u64>>,
    /// The first verdict that was wrong.
    pub violation: Mutex<Option<String>>,
}

/// A change, and when it was acknowledged in Unix milliseconds.
type Acked = (u64, Version);

impl Oracle {
    pub fn new(site: Arc<Site>, peers: Vec<Arc<Site>>, widened_at: u64) -> Self {
        let (undelivered, verdicts, violation) = Default::default();
        Oracle { site, peers, widened_at, undelivered, verdicts, violation }
    }

    /// The site's current rule.
    pub fn rule(&self) -> Rule {
        self.site.rules.borrow().rules[BUCKET].clone()
    }

    /// Counts a verdict.
    pub fn count(&self, verdict: &'static str) {
        *locked(&self.verdicts).entry(verdict).or_default() += 1;
    }

    /// Records that a verdict was wrong.
    pub fn contradict(&self, verdict: &str, why: &str) {
        locked(&self.violation).get_or_insert_with(|| format!("{verdict} at {} is wrong: {why}", self.site.name));
    }

    /// Checks a verdict's claim that every change in the scope of `rule` that was acknowledged before `time` has been
    /// delivered to `peer`.
    pub fn check_delivered(&self, verdict: &str, rule: &Rule, peer: &Site, time: u64) {
        let is_claimed = |acked: &&Acked| self.due_since(rule, acked).is_some_and(|since| since < time);
        if let Some((acked_at, change)) = self.undelivered(peer).iter().find(is_claimed) {
            let (peer, early) = (peer.name, time - acked_at);
            self.contradict(verdict, &format!("{peer} lacks a change from {early} ms before its time: {change:?}"));
        }
    }

    /// The acknowledged changes that are still in effect at the site and have not arrived at `peer`, whatever the rule says.
    pub fn undelivered(&self, peer: &Site) -> Vec<Acked> {
        let mut all = locked(&self.undelivered);
        let (examined, changes) = all.entry(peer.name).or_default();
        let acked = locked(&self.site.acked);
        changes.extend_from_slice(&acked[*examined..]);
        *examined = acked.len();
        changes.retain(|(_, change)| self.is_in_effect(change) && !is_delivered(peer, change));
        changes.clone()
    }

    /// Whether no other change has replaced this one at the site. A link sends only the current state of a version.
    fn is_in_effect(&self, change: &Version) -> bool {
        self.site.store.inspect(|store| {
            let current = store.get(&change.key, change.id).expect("a store keeps its versions");
            current.purged() == change.purged() && (change.tags.is_none() || current.tags == change.tags)
        })
    }

    /// Since when the rule has had to replicate a change; `None` if it does not.
    fn due_since(&self, rule: &Rule, (acked_at, change): &Acked) -> Option<u64> {
        if !change.key.starts_with(&rule.filter.prefix) || change.purged().is_some() && !rule.replicate.version_deletes
        {
            return None;
        }
        if change.key.starts_with(NARROW_PREFIX) || *acked_at >= self.widened_at {
            return Some(*acked_at);
        }
        // A backfill dates a version by its entry in the change feed, which a later change moves.
        let logged_at = self.site.store.inspect(|store| store.pending_since(&change.key, change.id));
        logged_at.max(Some(*acked_at))
    }
}

/// Whether the peer's record of the version includes the change, or a permanent delete that takes precedence over it.
pub fn is_delivered(peer: &Site, change: &Version) -> bool {
    peer.store.inspect(|store| {
        let includes = |held: &Version| held.purged().is_some() || !merge::join(&mut held.clone(), change).changed;
        store.get(&change.key, change.id).is_some_and(includes)
    })
}
