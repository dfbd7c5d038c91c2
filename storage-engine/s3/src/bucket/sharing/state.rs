//! The in-memory state of a store's shared buckets and peers.
use super::bindings::{Bindings, page_of};
use super::follow::Case;
use super::leftovers::{Asked, Sweep};
use super::local::Local;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::notice::Obstacle;
use storage_core::shared_buckets::stream::Exchange;
use storage_core::shared_buckets::{BucketState, BucketStatus, Flows, PeerStatus, Scope, Status, Windows, standing};
use storage_core::team_buckets::Classes;
use storage_object::Error;
use storage_services::account::Roster;
use tokio::time::Instant;

/// The delay before a bucket name is tried again after an error.
const RETRY: Duration = Duration::from_secs(2);
/// How often the store checks whether a deleted or conflicting bucket has become empty, a merged one has got objects, or a
/// missing master key has appeared.
const RECHECK: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct State {
    pub is_configured: bool,
    /// Changes whenever [`State::status`] does.
    pub revision: u64,
    pub peers: BTreeMap<String, Peer>,
    pub windows: Arc<Windows>,
    /// `None` under a replicator of an earlier release, whose buckets get no default window.
    pub flows: Option<Arc<Flows>>,
    /// `None` until the saved classes have been read.
    pub classes: Option<Arc<Classes>>,
    pub locals: BTreeMap<String, Arc<Local>>,
    /// The number of the last change in the activity log that the notices reflect, or `None` if all names must be read.
    pub cursor: Option<u64>,
    /// The accounts that the notices reflect.
    pub roster: Option<Arc<Roster>>,
    /// The names to compare with the peers in the next round.
    pub due: BTreeSet<String>,
    /// The names to read again, and when.
    pub read_at: BTreeMap<String, Instant>,
    /// The names whose notices may be outdated because of an error.
    pub failed: BTreeSet<String>,
    /// The pages of bindings to write, by peer.
    pub unsaved: BTreeSet<(String, u32)>,
    /// The scopes that send buckets by name, until they and the windows are saved.
    pub unsaved_selection: Option<Vec<Scope>>,
    /// The buckets that receive inventory reports.
    pub report_buckets: BTreeSet<String>,
}

#[derive(Default)]
pub struct Peer {
    pub scopes: Vec<Arc<Scope>>,
    pub exchange: Exchange,
    pub bindings: Bindings,
    pub status: PeerStatus,
    /// The buckets that the peer has deleted, and that are not empty here.
    pub sweeps: BTreeMap<String, Sweep>,
    pub asked: Option<Asked>,
}

impl Peer {
    /// Whether a message to the peer is due.
    pub fn has_news(&self) -> bool {
        self.exchange.has_news() || self.sweeps.values().any(Sweep::is_due)
    }

    /// Whether a class selected the bucket when it was last read.
    fn has_by_class(&self, bucket: &str) -> bool {
        self.exchange.ours(bucket).is_some_and(|ours| ours.class.is_some())
    }

    /// Replaces the status of a bucket, and returns whether it has changed.
    fn report(&mut self, name: &str, found: Option<(BucketState, String)>, now_millis: u64) -> bool {
        let earlier = self.status.buckets.remove(name);
        let Some((state, detail)) = found else { return earlier.is_some() };
        let since_millis = earlier.as_ref().filter(|it| it.state == state).map_or(now_millis, |it| it.since_millis);
        let binding = self.bindings.get(name).cloned();
        let status = BucketStatus { state, since_millis, detail, binding, is_of_class: self.has_by_class(name) };
        let has_changed = earlier.as_ref() != Some(&status);
        self.status.buckets.insert(name.into(), status);
        has_changed
    }
}

impl State {
    /// Whether nothing selects any bucket.
    pub fn is_unused(&self) -> bool {
        self.peers.is_empty()
            && self.windows.is_empty()
            && self.flows.as_ref().is_none_or(|it| it.is_empty())
            && self.classes.as_ref().is_none_or(|it| it.is_empty())
    }

    /// Replaces the flows. A new rule must not make the store read all buckets again, so only those that it affects are due.
    pub fn set_flows(&mut self, flows: Option<Flows>) {
        if self.flows.as_deref() == flows.as_ref() {
            return;
        }
        match (self.flows.as_deref(), &flows) {
            (Some(before), Some(after)) if !self.is_unused() => {
                let affected = self.locals.keys().filter(|name| after.differs_for(before, name));
                self.due.extend(affected.cloned());
            }
            _ => self.cursor = None,
        }
        self.flows = flows.map(Arc::new);
    }

    pub fn status(&self) -> Status {
        let peers = self.peers.iter().map(|(name, peer)| (name.clone(), peer.status.clone()));
        Status { revision: self.revision, peers: peers.collect() }
    }

    /// Whether the change with this number came after the bucket was read.
    pub fn has_missed(&self, number: u64, bucket: &str) -> bool {
        self.locals.get(bucket).is_none_or(|local| local.seen < number)
    }

    /// Begins or ends the sweeps of a name, and returns whether a first pass is still to finish.
    fn plan_sweeps(&mut self, case: &Case) -> bool {
        let (name, ours) = (&case.local.name, &case.local.notice);
        let mut is_sweeping = false;
        for found in &case.peers {
            let Some(peer) = self.peers.get_mut(&found.name) else { continue };
            let earlier = peer.sweeps.remove(name).filter(|it| it.local_id == ours.local_id);
            let knows =
                ours.bucket.as_ref().zip(found.theirs.as_ref()).is_some_and(|(own, it)| own.is_deleted(&it.tombstones));
            if knows && found.obstacle == Some(Obstacle::HoldsData) && case.local.is_recoverable() {
                let sweep = earlier.unwrap_or_else(|| Sweep::new(ours.local_id.clone()));
                is_sweeping |= sweep.passes == 0;
                peer.sweeps.insert(name.clone(), sweep);
            }
        }
        is_sweeping
    }

    /// Updates the notices, bindings and status of a name that has been brought up to date.
    pub fn publish(&mut self, case: &Case, own_site: &str, now_millis: u64) {
        let name = &case.local.name;
        self.failed.remove(name);
        let rival = case.rival();
        let is_sweeping = self.plan_sweeps(case);
        let awaits_objects = case.local.sharing().is_some_and(|sharing| sharing.awaits_objects);
        for found in &case.peers {
            let Some(peer) = self.peers.get_mut(&found.name) else { continue };
            let mut notice = case.notice(found);
            notice.obstacle.take_if(|_| is_sweeping);
            let is_absent_and_skipped = notice.bucket.is_none() && notice.skipped.is_some();
            // A new copy expires the versions that were replaced since this time, so a bucket that keeps them tells none.
            let expires = case.local.stored.held.as_ref().is_some_and(|held| held.history_limit().is_some());
            let window = case.local.sharing().and_then(|sharing| sharing.recovery).filter(|_| expires);
            peer.exchange.publish_window_start(name, window.map(|window| window.began()));
            peer.exchange.publish(name, notice, peer.bindings.contains_key(name));
            let Some(ours) = peer.exchange.ours(name) else { continue };
            let theirs = found.theirs.as_deref();
            let mut state =
                standing::state(name, own_site, &found.name, ours, theirs, rival).filter(|_| !is_absent_and_skipped);
            let earlier = peer.bindings.remove(name);
            let kept = || standing::kept_binding(earlier.as_ref()?, ours, state.as_ref()?.0);
            let binding = theirs.and_then(|theirs| standing::binding(ours, theirs)).or_else(kept);
            if is_sweeping && let Some(state @ (BucketState::Conflict, _)) = &mut state {
                *state = (BucketState::Pending, "the bucket was deleted at another site, and is being emptied".into());
            }
            if binding != earlier {
                self.unsaved.insert((found.name.clone(), page_of(name)));
            }
            peer.bindings.extend(binding.map(|binding| (name.clone(), binding)));
            self.revision += u64::from(peer.report(name, state, now_millis));
            if found.obstacle.is_some() || awaits_objects {
                self.read_at.insert(name.clone(), Instant::now() + storage_core::clock::poll_interval(RECHECK));
            }
        }
        self.locals.insert(name.clone(), case.local.clone());
    }

    /// Holds back the objects of a name that could not be brought up to date, until a later round succeeds.
    pub fn fail(&mut self, name: &str, error: &Error, now_millis: u64) {
        self.failed.insert(name.into());
        self.read_at.insert(name.into(), Instant::now() + RETRY);
        for peer in self.peers.values_mut() {
            let detail = format!("this site cannot read or change the bucket, and will retry: {error}");
            let is_selected = peer.has_by_class(name)
                || peer.bindings.contains_key(name)
                || peer.scopes.iter().any(|scope| scope.selects(name));
            let found = is_selected.then_some((BucketState::Pending, detail));
            self.revision += u64::from(peer.report(name, found, now_millis));
        }
    }
}
