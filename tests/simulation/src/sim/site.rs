//! A simulated site: its durable state and its running links. It executes the links' actions in place of the real
//! replicator.
use super::Bug;
use super::fault::Fault;
use super::options::PREFIXES;
use super::oracle::Pair;
use super::survey::Reading;
use super::world::{Scheduled, World};
use isthmus_backend::Cursor;
use isthmus_link::token_bucket::TokenBucket;
use isthmus_link::{Action, Checkpoint, Event, Machine, Options, Record, Row, Settings};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Hlc, Origin, VersionId};
use test_doubles::MemoryStore;

/// A replaced owner continues to send for this long at most, until its claim ends by its own clock.
const CLAIM_MS: u64 = 15_000;

/// A link in the journal.
#[derive(Clone, Debug, Default)]
pub struct JournaledLink {
    pub checkpoint: Checkpoint,
    pub rows: BTreeMap<(String, VersionId), Row>,
    /// The highest epoch that was claimed.
    pub epoch: u64,
}

/// Identifies one owner of a link; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Run {
    pub site: usize,
    pub peer: usize,
    pub owner: u64,
}

/// A running link, and what its shell keeps for it.
pub struct Running {
    pub link: Machine,
    pub settings: Settings,
    pub epoch: u64,
    pub read_to: Option<Cursor>,
    /// Incremented at each rewind: batches read before it are dropped.
    pub generation: u64,
    pub is_reading: bool,
    pub is_read_due: bool,
    pub is_up: bool,
    /// A message was lost: the connection is broken, and the link will notice.
    pub is_broken: bool,
    /// The second reading, for existing versions.
    pub survey: Option<Reading>,
    pub surveys: u64,
}

/// One site.
pub struct Site {
    pub origin: Origin,
    pub store: MemoryStore,
    pub journal: BTreeMap<usize, JournaledLink>,
    /// The highest epoch seen of each incoming link.
    pub seen: BTreeMap<usize, u64>,
    pub conflicts: BTreeSet<Pair>,
    /// The clock's error, milliseconds.
    pub skew: i64,
    /// The error that remains after an administrator has set the clock.
    pub skew_at_rest: i64,
    pub boot: u64,
    pub is_up: bool,
    /// The current owner of each link, by peer.
    pub owners: BTreeMap<usize, u64>,
    pub paused_until: u64,
    pub storm_until: u64,
    pub slow_until: u64,
    pub bandwidth: TokenBucket,
    pub backup: Option<Backup>,
    /// The store was restored from a backup: its peers send their changes again only after an administrator has them
    /// compare.
    pub is_damaged: bool,
    /// The feed was lost once, so commit times are only approximate.
    pub has_lost_feed: bool,
    pub has_lost_journal: bool,
    /// The newest timestamp that a client got.
    pub newest: Hlc,
}

/// A backup of a site's disks.
pub struct Backup {
    pub at: u64,
    pub store: MemoryStore,
    pub journal: BTreeMap<usize, JournaledLink>,
    pub seen: BTreeMap<usize, u64>,
}

impl World {
    /// The current owner of a link, if any.
    pub fn run_of(&self, site: usize, peer: usize) -> Option<Run> {
        self.sites[site].owners.get(&peer).map(|owner| Run { site, peer, owner: *owner })
    }
    /// All links that have an owner.
    pub fn runs_now(&self) -> Vec<Run> {
        let pairs = self.options.edges.iter().map(|e| (e.from, e.to));
        pairs.filter_map(|(site, peer)| self.run_of(site, peer)).collect()
    }

    /// Kills the processes of a site; everything under way is lost.
    pub fn crash(&mut self, site: usize) -> Result<(), String> {
        if !self.sites[site].is_up {
            return Ok(());
        }
        self.note(site, site, "crash", self.sites[site].boot);
        self.faults.fire(Fault::Crash);
        self.sites[site].is_up = false;
        self.sites[site].owners.clear();
        self.runs.retain(|run, _| run.site != site);
        for peer in self.options.peers_of(site) {
            self.check_checkpoint(site, peer)?;
        }
        self.check_peers_of(site);
        Ok(())
    }

    /// Starts the processes of a site; its links continue from the journal.
    pub fn start(&mut self, site: usize) {
        if self.sites[site].is_up {
            return;
        }
        let here = &mut self.sites[site];
        here.boot += 1;
        here.is_up = true;
        here.store.restart();
        let boot = here.boot;
        self.note(site, site, "start", boot);
        self.options.peers_of(site).for_each(|peer| self.start_owner(site, peer, 0));
        self.check_peers_of(site);
    }

    /// Starts a new owner of a link, under an epoch above the last one and above `seen`.
    pub fn start_owner(&mut self, site: usize, peer: usize, seen: u64) {
        let settings = self.settings(site, peer);
        self.owners += 1;
        let owner = self.owners;
        let forgets = self.options.bug == Some(Bug::RowsForgottenAtStart);
        let seed = self.options.seed ^ peer as u64;
        let here = &mut self.sites[site];
        here.store.register(&format!("to-{peer}"));
        let is_new = !here.journal.contains_key(&peer);
        let journaled = here.journal.entry(peer).or_default();
        journaled.epoch = journaled.epoch.max(seen) + 1;
        let rows = journaled.rows.values().filter(|_| !forgets).cloned().collect();
        let read_to = journaled.checkpoint.cursor.clone();
        let link = Machine::new(
            settings.clone(),
            (!is_new).then(|| journaled.checkpoint.clone()),
            rows,
            Options { seed, mass_deletes: self.options.delete_policy },
        );
        let running = Running {
            link,
            settings,
            epoch: journaled.epoch,
            read_to,
            generation: 0,
            is_reading: false,
            is_read_due: false,
            is_up: false,
            is_broken: false,
            survey: None,
            surveys: 0,
        };
        here.owners.insert(peer, owner);
        let run = Run { site, peer, owner };
        self.runs.insert(run, running);
        self.check_peer_soon(run);
    }

    /// Another process takes over the links of a site; the old one does not know yet.
    pub fn depose(&mut self, site: usize) {
        if !self.sites[site].is_up {
            return;
        }
        self.faults.fire(Fault::Deposed);
        for peer in self.options.peers_of(site) {
            if let Some(run) = self.run_of(site, peer) {
                self.soon(CLAIM_MS, Scheduled::Lapse { run });
            }
            self.start_owner(site, peer, 0);
        }
    }

    /// The process that runs a link learns that it is no longer the owner.
    pub fn fenced(&mut self, run: Run, highest: u64) {
        self.note(run.site, run.peer, "fenced", highest);
        self.runs.remove(&run);
        if self.sites[run.site].owners.get(&run.peer) == Some(&run.owner) {
            self.start_owner(run.site, run.peer, highest);
        }
    }

    /// Hands an event to a link and performs its actions at once.
    pub fn step(&mut self, run: Run, event: Event) -> Result<(), String> {
        let now = self.local(run.site);
        let Some(running) = self.runs.get_mut(&run) else { return Ok(()) };
        let is_down = event == Event::PeerDown;
        let rows = |s: &isthmus_link::LinkFigures| s.retry_versions + s.parked_versions;
        let before = if is_down { rows(&running.link.shown(now)) } else { 0 };
        let actions = running.link.step(now, event);
        if is_down && rows(&running.link.shown(now)) > before {
            return Err(format!("{}→{}: a row was made for a peer that is down", run.site, run.peer));
        }
        actions.into_iter().try_for_each(|action| self.perform(run, action))
    }

    fn perform(&mut self, run: Run, action: Action) -> Result<(), String> {
        match action {
            Action::Push { id, change, .. } => return self.push(run, id, &change.version),
            Action::PushRow { id, key, version_id, .. } => return self.push_row(run, id, &key, version_id),
            Action::Record { seq, record } => {
                self.work += 1;
                self.rows += record.upserts.len() as u64;
                self.note(run.site, run.peer, "record", seq);
                self.soon(50, Scheduled::Journal { run, seq, record });
            }
            Action::WakeAt(at) => self.wake_at(run, at),
            Action::Intake(on) => {
                self.running(run).is_reading = on;
                self.read(run);
            }
            Action::Rewind(cursor) => {
                let running = self.running(run);
                running.read_to = cursor;
                running.generation += 1;
                running.is_read_due = false;
                self.note(run.site, run.peer, "rewind", 0);
            }
            Action::Existing(survey) => self.survey(run, survey),
            Action::Count { .. } => self.soon(100, Scheduled::Counted { run }),
            Action::Done { .. } | Action::MassDelete { .. } | Action::OrderLeft | Action::Stop => {}
            Action::Published { .. } | Action::Poll(_) | Action::Skipped { .. } => {
                return Err(format!("no event of this simulation asks for {action:?}"));
            }
        }
        Ok(())
    }

    /// The running link; it must exist.
    pub fn running(&mut self, run: Run) -> &mut Running {
        self.runs.get_mut(&run).expect("the link just acted")
    }

    /// Wakes the link at this time by the site's clock, even if that is changed meanwhile.
    pub fn wake_at(&mut self, run: Run, at: u64) {
        let after = at.saturating_sub(self.local(run.site));
        self.at(self.now + after, Scheduled::Wake { run, at });
    }

    /// Stores a record, or fails to; refused if the link has a newer owner.
    pub fn record(&mut self, run: Run, seq: u64, record: Record) -> Result<(), String> {
        let Run { site, peer, .. } = run;
        let epoch = self.running(run).epoch;
        let fails = !self.is_healing && self.rng.chance(self.options.record_fails);
        let journaled = self.sites[site].journal.entry(peer).or_default();
        if epoch < journaled.epoch {
            self.faults.fire(Fault::RecordFenced);
            let highest = self.sites[site].journal[&peer].epoch;
            self.fenced(run, highest);
            return Ok(());
        }
        // After an error the disk may hold the record or not.
        if !fails || self.rng.chance(500) {
            let loses_rows = self.options.bug == Some(Bug::CheckpointWithoutRows) && self.rng.chance(300);
            let journaled = self.sites[site].journal.entry(peer).or_default();
            journaled.checkpoint = record.checkpoint.clone();
            if !loses_rows {
                journaled.rows.extend(record.upserts.into_iter().map(|row| ((row.key.clone(), row.version_id), row)));
                record.deletes.iter().for_each(|id| drop(journaled.rows.remove(id)));
            }
            if self.rng.chance(100) {
                self.check_checkpoint(site, peer)?;
            }
        }
        if fails {
            self.faults.fire(Fault::JournalFailed);
            return self.step(run, Event::RecordFailed { seq });
        }
        self.sites[site].store.commit(&format!("to-{peer}"), record.checkpoint.cursor, record.checkpoint.floor);
        self.step(run, Event::Recorded { seq })
    }

    /// The current settings of a link.
    pub fn settings(&self, site: usize, peer: usize) -> Settings {
        let edge = self.options.edge(site, peer).expect("only edges have links");
        let altered = self.altered.get(&(site, peer)).copied().unwrap_or_default();
        Settings {
            prefix: if altered.narrowed > 0 { PREFIXES[0].into() } else { edge.prefix.into() },
            tags: BTreeMap::new(),
            own_origin: self.sites[site].origin.clone(),
            forward_all: edge.forward_all,
            peer_origin: self.sites[peer].origin.clone(),
            delete_markers: edge.delete_markers,
            version_deletes: edge.version_deletes,
            deletes_since: None,
            destroys_deleted: false,
            object_tags: true,
            object_lock: true,
            yields_to: Vec::new(),
            existing_objects: true,
            commit_order: self.options.commit_order,
            by_arrival: false,
            bandwidth: self.options.bandwidth,
            window_versions: self.options.window_versions,
            window_bytes: self.options.window_bytes,
            suspend: altered.suspended > 0,
        }
    }

    /// Hands the link its changed settings.
    pub fn alter(&mut self, site: usize, peer: usize) -> Result<(), String> {
        let Some(run) = self.run_of(site, peer) else { return Ok(()) };
        let settings = self.settings(site, peer);
        self.running(run).settings = settings.clone();
        self.step(run, Event::RuleAltered(settings))
    }
}
