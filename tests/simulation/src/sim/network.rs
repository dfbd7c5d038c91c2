//! The simulated network: message loss, delay, duplication, reordering and partitions. It also implements the receiving
//! side of replication.
use super::Bug;
use super::fault::Fault;
use super::nulls::is_null_key;
use super::options::PREFIXES;
use super::site::Run;
use super::world::{Answer, Scheduled, World};
use isthmus_backend::Applied;
use isthmus_link::order::Mode;
use isthmus_link::token_bucket::Class;
use isthmus_link::{Event, Failure, Outcome, PushId, Reason, Why, is_delete, to_send};
use isthmus_rule::allow::may_apply;
use isthmus_rule::{Grant, PeerDoc};
use std::sync::Arc;
use storage_model::version::{Hlc, Version, VersionId, merge};

/// A version stamped further ahead than this must wait, as at peers of earlier releases.
const AHEAD_MS: u64 = 60_000;
/// A peer that stops responding is noticed within this time.
const DOWN_MS: u64 = 4_000;
/// What a version's head counts for in bandwidth limits.
const HEAD_BYTES: u64 = 256;
/// The id of pushes that belong to no link: their answers are dropped.
pub const NO_PUSH: PushId = 0;

/// A version on its way, and the sender's claims about it.
#[derive(Clone, Debug)]
pub struct Frame {
    pub epoch: u64,
    pub relayed: bool,
    pub version: Arc<Version>,
}

impl World {
    /// Whether messages from one site to the other are blocked.
    pub fn is_parted(&self, from: usize, to: usize) -> bool {
        self.parted.get(&(from, to)).is_some_and(|n| *n > 0)
    }
    fn is_reachable(&self, site: usize, peer: usize) -> bool {
        let (here, there) = (&self.sites[site], &self.sites[peer]);
        let is_paused = |until: u64| until > self.now + DOWN_MS;
        here.is_up
            && there.is_up
            && !is_paused(there.paused_until)
            && !self.is_parted(site, peer)
            && !self.is_parted(peer, site)
    }

    /// Checks soon whether the peer can be reached, as pings would.
    pub fn check_peer_soon(&mut self, run: Run) {
        self.soon(DOWN_MS, Scheduled::Look { run });
    }
    /// Makes every link to or from a site check its connection soon.
    pub fn check_peers_of(&mut self, site: usize) {
        let runs: Vec<Run> = self.runs.keys().filter(|r| r.site == site || r.peer == site).copied().collect();
        for run in runs {
            if run.peer == site && !self.sites[site].is_up {
                self.running(run).is_broken = true;
            }
            self.check_peer_soon(run);
        }
    }
    fn break_connection(&mut self, run: Run) {
        if let Some(running) = self.runs.get_mut(&run) {
            running.is_broken = true;
            self.check_peer_soon(run);
        }
    }

    /// Updates whether the peer can be reached.
    pub fn check_peer(&mut self, run: Run) -> Result<(), String> {
        let is_reachable = self.is_reachable(run.site, run.peer);
        let Some(running) = self.runs.get_mut(&run) else { return Ok(()) };
        let (was_up, was_broken) = (running.is_up, std::mem::take(&mut running.is_broken));
        running.is_up = is_reachable && !(was_up && was_broken);
        let is_up = running.is_up;
        if is_reachable && !is_up {
            self.check_peer_soon(run);
        }
        match (was_up, is_up) {
            (true, false) => {
                self.check_shown(run)?;
                self.step(run, Event::PeerDown)
            }
            (false, true) => {
                self.heals += 1;
                self.step(run, Event::PeerUp(Mode::Serial))
            }
            _ => Ok(()),
        }
    }

    /// Decides whether a message is lost.
    fn is_lost(&mut self, from: usize, to: usize) -> bool {
        let is_cut = !self.sites[to].is_up || self.is_parted(from, to);
        is_cut || (!self.is_healing && self.rng.chance(self.options.lost))
    }

    /// Delivers a message after a random delay.
    pub fn deliver_later(&mut self, from: usize, to: usize, what: Scheduled) {
        let mut when = self.now + self.rng.range(1, self.options.delay_ms + 2);
        if let Some(until) = self.clogged.get(&(from, to)).filter(|until| **until > self.now) {
            when += until - self.now;
            self.faults.fire(Fault::Clogged);
        }
        let last = self.arrivals.entry((from, to)).or_default();
        if when < *last {
            self.faults.fire(Fault::Reordered);
        }
        *last = when.max(*last);
        self.at(when, what);
    }

    /// Pushes the current state of a row's version, if the rule still covers it.
    pub fn push_row(&mut self, run: Run, push: PushId, key: &str, id: VersionId) -> Result<(), String> {
        let version = self.sites[run.site].store.get(key, id).cloned();
        let Some(version) = version else {
            // The store was restored from a backup that is older than the row.
            let answer = Answer::Failed(Failure::Refused(Why::new(Reason::OwnStore, super::world::NOT_HELD)));
            self.soon(10, Scheduled::Answer { run, push, answer });
            return if self.sites[run.site].has_lost_feed {
                Ok(())
            } else {
                Err(format!("{}→{}: {key} {id} has a row and is not in the store", run.site, run.peer))
            };
        };
        if self.running(run).link.includes(&version) {
            return self.push(run, push, &version);
        }
        self.soon(10, Scheduled::Answer { run, push, answer: Answer::Taken(Outcome::Superseded) });
        Ok(())
    }

    /// Sends the parts of a version that the link replicates.
    pub fn push(&mut self, run: Run, push: PushId, version: &Version) -> Result<(), String> {
        let Run { site, peer, .. } = run;
        self.work += 1;
        self.note(site, peer, "push", push);
        let running = self.running(run);
        if running.settings.suspend {
            return Err(format!("{site}→{peer}: a suspended link pushes {} {}", version.key, version.id));
        }
        let Some(part) = to_send(&running.settings, version) else {
            self.soon(10, Scheduled::Answer { run, push, answer: Answer::Taken(Outcome::Superseded) });
            return Ok(());
        };
        let (epoch, relayed) = (running.epoch, running.settings.forward_all);
        self.depart(run, push, Frame { epoch, relayed, version: Arc::new(part) });
        Ok(())
    }

    /// Passes the site's shared bandwidth limit, then sends the frame.
    pub fn depart(&mut self, run: Run, push: PushId, frame: Frame) {
        let Run { site, peer, .. } = run;
        if !self.runs.contains_key(&run) {
            return;
        }
        let size = if is_delete(&frame.version) { 0 } else { frame.version.birth.as_ref().map_or(0, |b| b.size_bytes) };
        let (now, bandwidth) = (self.now, &mut self.sites[site].bandwidth);
        if let Err(at) = bandwidth.take(now * 1000, HEAD_BYTES + size, Class::Interactive, false) {
            self.faults.fire(Fault::Throttled);
            return self.at(at.div_ceil(1000).max(now + 1), Scheduled::Depart { run, push, frame });
        }
        if self.is_lost(site, peer) {
            self.faults.fire(Fault::LostMessage);
            if self.rng.chance(300) {
                self.soon(10, Scheduled::Answer { run, push, answer: Answer::Failed(Failure::PeerGone) });
            }
            return self.break_connection(run);
        }
        if !self.is_healing && self.rng.chance(self.options.doubled) {
            self.faults.fire(Fault::Doubled);
            self.deliver_later(site, peer, Scheduled::Arrive { run, push, frame: frame.clone() });
        }
        self.deliver_later(site, peer, Scheduled::Arrive { run, push, frame });
    }

    /// A version reaches its peer, which checks it before the store sees it.
    pub fn arrive(&mut self, run: Run, push: PushId, frame: Frame) -> Result<(), String> {
        let Run { site, peer, .. } = run;
        if !self.sites[peer].is_up || self.is_parted(site, peer) {
            self.faults.fire(Fault::LostMessage);
            self.break_connection(run);
            return Ok(());
        }
        self.note(site, peer, "arrive", push);
        if let Some(answer) = self.refuse(run, &frame) {
            self.answer(run, push, answer);
            return Ok(());
        }
        if self.options.bug == Some(Bug::AckBeforeCommit) {
            self.answer(run, push, Answer::Taken(Outcome::Applied));
            let boot = self.sites[peer].boot;
            self.soon(500, Scheduled::Commit { run, push: NO_PUSH, boot, version: frame.version });
            return Ok(());
        }
        let boot = self.sites[peer].boot;
        self.soon(20, Scheduled::Commit { run, push, boot, version: frame.version });
        Ok(())
    }

    /// Why the receiver refuses a version; `None`: it accepts it.
    fn refuse(&mut self, run: Run, frame: &Frame) -> Option<Answer> {
        let Run { site, peer, .. } = run;
        let there = &self.sites[peer];
        let is_storm = there.storm_until > self.now;
        if is_storm {
            self.faults.fire(Fault::Storm);
        }
        if is_storm || (!self.is_healing && self.rng.chance(self.options.retryable)) {
            return Some(Answer::Failed(Failure::Retryable(Why::new(Reason::Unavailable, "503"))));
        }
        if let Err(refusal) = may_apply(&self.peer_doc(peer, site), "logs", &frame.version, frame.relayed) {
            return Some(Answer::Failed(match refusal.is_retryable() {
                true => Failure::Retryable(Why::new(Reason::Grant, refusal.to_string())),
                false => Failure::Refused(Why::new(Reason::Grant, refusal.to_string())),
            }));
        }
        let limit = self.local(peer) + AHEAD_MS;
        let stamped = frame.version.max_hlc().millis();
        if stamped > limit {
            self.faults.fire(Fault::ClockAhead);
            return Some(Answer::Failed(Failure::ClockAhead { after_ms: stamped - limit }));
        }
        let seen = self.sites[peer].seen.entry(site).or_default();
        if frame.epoch < *seen && self.options.bug != Some(Bug::OldOwnerPushes) {
            return Some(Answer::Fenced { highest: *seen });
        }
        *seen = frame.epoch.max(*seen);
        None
    }

    /// The Peer document that says what `receiver` allows `sender`.
    fn peer_doc(&self, receiver: usize, sender: usize) -> PeerDoc {
        let edge = self.options.edge(sender, receiver).expect("only edges carry frames");
        let altered = self.altered.get(&(sender, receiver)).copied().unwrap_or_default();
        let name = self.sites[sender].origin.as_str();
        let grant = Grant {
            bucket: "logs".into(),
            prefix: match (altered.granted_less > 0, edge.prefix) {
                (false, prefix) => prefix.into(),
                (true, prefix) if PREFIXES[0].starts_with(prefix) => PREFIXES[0].into(),
                // The narrower grant must not admit keys that the usual one refuses.
                (true, prefix) => format!("{prefix}none/"),
            },
            origins: if edge.forward_all { vec!["*".into()] } else { Vec::new() },
            deletes: edge.delete_markers,
            version_deletes: edge.version_deletes,
            documents: false,
        };
        PeerDoc { inbound: vec![grant], suspend: altered.refused > 0, ..PeerDoc::bare(name) }
    }

    /// The receiver's store makes a version durable; then the answer is sent.
    pub fn commit(&mut self, run: Run, push: PushId, version: &Version) -> Result<(), String> {
        let applied = self.apply(run.peer, version)?;
        let outcome = match applied {
            Applied::Applied => Outcome::Applied,
            Applied::Superseded => Outcome::Superseded,
            Applied::AlreadyPresent | Applied::NeedsBody => Outcome::AlreadyPresent,
        };
        self.answer(run, push, Answer::Taken(outcome));
        Ok(())
    }

    fn answer(&mut self, run: Run, push: PushId, answer: Answer) {
        let Run { site, peer, .. } = run;
        if push == NO_PUSH {
            return;
        }
        if self.is_lost(peer, site) {
            self.faults.fire(Fault::LostAck);
            return self.break_connection(run);
        }
        let what = Scheduled::Answer { run, push, answer };
        if self.sites[peer].slow_until > self.now {
            self.faults.fire(Fault::SlowPeer);
            return self.soon(10_000, what);
        }
        self.deliver_later(peer, site, what);
    }

    /// Joins a version into a site's store and records the conflicts it causes.
    fn apply(&mut self, site: usize, version: &Version) -> Result<Applied, String> {
        let now = self.local(site);
        let mut arrived = version.clone();
        if let (Some(Bug::OrderByArrival), Some(birth)) = (self.options.bug, &mut arrived.birth) {
            birth.order.hlc = Hlc::from_millis(now);
        }
        let here = &mut self.sites[site];
        let was_purged = here.store.get(&version.key, version.id).is_some_and(|v| v.purged().is_some());
        let applied = here.store.apply(now, &arrived);
        let held = here.store.get(&version.key, version.id);
        // Only a guard that the purge had not seen may make it void and bring a version back.
        let is_undone = |v: &Version| v.purged().is_none() && (v.purges.is_empty() || v.guards().is_empty());
        if was_purged && !version.id.is_null() && held.is_none_or(is_undone) {
            return Err(format!("site {site}: the purge of {} {} was undone", version.key, version.id));
        }
        if held.is_some_and(Version::has_void_purge) {
            self.faults.fire(Fault::PurgeVoid);
        }
        let found = if is_null_key(&version.key) {
            let pairs = merge::conflicts(version, &here.store.list(&version.key)).into_iter();
            pairs.map(|(later, earlier)| (version.key.clone(), later.id, earlier.id)).collect()
        } else {
            held.map(|v| super::oracle::pairs(v, here.store.versions_of(&version.key))).unwrap_or_default()
        };
        here.conflicts.extend(found);
        if applied == Applied::Applied {
            self.applied += 1;
            self.grew(site);
        }
        Ok(applied)
    }
}
