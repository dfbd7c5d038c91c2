//! The state of a discrete-event simulation run: the clock, the sites and the queue of scheduled events.
use super::fault::{Fault, Faults};
use super::network::Frame;
use super::nulls::NullOracle;
use super::operation::{Op, Operation};
use super::oracle::Oracle;
use super::rng::Rng;
use super::site::{Run, Running, Site};
use super::survey::SurveyAnswer;
use super::trace::Trace;
use super::{Options, Report};
use isthmus_backend::{Cursor, Interest};
use isthmus_link::reconcile::RangeQuestion;
use isthmus_link::token_bucket::TokenBucket;
use isthmus_link::{Change, Event, Failure, Outcome, PushId, Record, RetryRequest, RowState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::{Hlc, Origin, Version};
use test_doubles::MemoryStore;

/// When every run begins, Unix milliseconds.
pub const START: u64 = 1_700_000_000_000;
/// A run lasts at least this long.
const HOUR_MS: u64 = 3_600_000;
/// How often the run checks whether everything has settled.
const STEP_MS: u64 = 10_000;
/// After healing everything must settle within this time: three of the longest pauses between attempts.
const HEAL_MS: u64 = 15 * 60_000;
/// A link parks a version at its fifth refusal in a row. After one attempt, that takes at most four of the longest pauses.
const PARK_MS: u64 = 4 * 5 * 60_000;
/// After everything has settled, nothing may happen for this long.
const QUIET_MS: u64 = 60_000;
/// How often an administrator retries parked versions during healing.
const PERSON_MS: u64 = 30_000;
/// The error of a row whose version the site's store has lost.
pub const NOT_HELD: &str = "the own store does not hold it";
/// The most changes per read of the feed.
const BATCH: usize = 16;

/// How a push ended.
#[derive(Clone, Debug)]
pub enum Answer {
    Taken(Outcome),
    Failed(Failure),
    Fenced { highest: u64 },
}

/// Temporary changes to a rule and its grant, each with the number of reasons for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Altered {
    pub suspended: u32,
    pub narrowed: u32,
    pub granted_less: u32,
    pub refused: u32,
}

/// Something that will happen.
#[derive(Clone, Debug)]
pub enum Scheduled {
    Operation(Op),
    Mend {
        direction: (usize, usize),
    },
    AlterBack {
        from: usize,
        to: usize,
        what: fn(&mut Altered) -> &mut u32,
    },
    Restart {
        site: usize,
    },
    /// A paused site continues.
    Sight {
        site: usize,
    },
    Person {
        site: usize,
    },
    /// The claim of a former owner ends.
    Lapse {
        run: Run,
    },
    Look {
        run: Run,
    },
    Read {
        run: Run,
        generation: u64,
    },
    Batch {
        run: Run,
        generation: u64,
        changes: Vec<Change>,
        cursor: Cursor,
    },
    BackfillScan {
        run: Run,
        number: u64,
    },
    Question {
        run: Run,
        number: u64,
        ask: RangeQuestion,
    },
    SurveyAnswer {
        run: Run,
        number: u64,
        ask: RangeQuestion,
        answer: SurveyAnswer,
    },
    AskAgain {
        run: Run,
        number: u64,
        ask: RangeQuestion,
    },
    Counted {
        run: Run,
    },
    Wake {
        run: Run,
        at: u64,
    },
    Journal {
        run: Run,
        seq: u64,
        record: Record,
    },
    Depart {
        run: Run,
        push: PushId,
        frame: Frame,
    },
    Arrive {
        run: Run,
        push: PushId,
        frame: Frame,
    },
    /// At the receiver, unless it was restarted since.
    Commit {
        run: Run,
        push: PushId,
        boot: u64,
        version: Arc<Version>,
    },
    Answer {
        run: Run,
        push: PushId,
        answer: Answer,
    },
}

/// The state of a run.
pub struct World {
    pub options: Options,
    pub rng: Rng,
    pub now: u64,
    pub sites: Vec<Site>,
    pub runs: BTreeMap<Run, Running>,
    pub trace: Trace,
    pub oracle: Oracle,
    pub nulls: NullOracle,
    pub faults: Faults,
    /// Directions that are blocked, each with the number of reasons.
    pub parted: BTreeMap<(usize, usize), u32>,
    /// Until when messages in a direction are delayed.
    pub clogged: BTreeMap<(usize, usize), u64>,
    /// When the last message in a direction arrives.
    pub arrivals: BTreeMap<(usize, usize), u64>,
    pub altered: BTreeMap<(usize, usize), Altered>,
    pub is_healing: bool,
    pub applied: u64,
    pub rows: u64,
    pub heals: u64,
    /// Counts pushes, reads that yielded something, and records: all of this must stop at the end.
    pub work: u64,
    pub owners: u64,
    pub store_generations: u64,
    pub events: u64,
    /// Time that was skipped.
    slept_ms: u64,
    queue: BTreeMap<(u64, u64), Scheduled>,
    next: u64,
}

impl World {
    pub fn new(options: Options, operations: &[Operation]) -> World {
        let mut rng = Rng::new(options.seed);
        let sites = (0..options.sites).map(|n| {
            let origin = Origin::new(&format!("site-{n}"));
            let far = if n == 0 && options.far_ahead { 90_000 } else { 0 };
            let skew = (rng.range(0, options.skew_ms) + far) as i64;
            let mut bandwidth = TokenBucket::default();
            bandwidth.set(options.site_bandwidth);
            Site {
                store: MemoryStore::new(origin.clone()),
                origin,
                journal: BTreeMap::new(),
                seen: BTreeMap::new(),
                conflicts: BTreeSet::new(),
                skew,
                skew_at_rest: skew,
                boot: 0,
                is_up: false,
                owners: BTreeMap::new(),
                paused_until: 0,
                storm_until: 0,
                slow_until: 0,
                bandwidth,
                backup: None,
                is_damaged: false,
                has_lost_feed: false,
                has_lost_journal: false,
                newest: Hlc::ZERO,
            }
        });
        let sites = sites.collect();
        let mut world = World {
            options,
            rng,
            now: START,
            sites,
            runs: BTreeMap::new(),
            trace: Trace::default(),
            oracle: Oracle::default(),
            nulls: NullOracle::default(),
            faults: Faults::default(),
            parted: BTreeMap::new(),
            clogged: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            altered: BTreeMap::new(),
            is_healing: false,
            applied: 0,
            rows: 0,
            heals: 0,
            work: 0,
            owners: 0,
            store_generations: 0,
            events: 0,
            slept_ms: 0,
            queue: BTreeMap::new(),
            next: 0,
        };
        operations.iter().for_each(|o| world.at(START + o.at, Scheduled::Operation(o.what)));
        world
    }

    /// The clock of a site.
    pub fn local(&self, site: usize) -> u64 {
        self.now.saturating_add_signed(self.sites[site].skew)
    }
    pub fn at(&mut self, when: u64, what: Scheduled) {
        self.next += 1;
        self.queue.insert((when.max(self.now), self.next), what);
    }
    pub fn soon(&mut self, most_ms: u64, what: Scheduled) {
        let when = self.now + self.rng.range(1, most_ms + 2);
        self.at(when, what);
    }
    pub fn note(&mut self, site: usize, peer: usize, what: &'static str, number: u64) {
        self.trace.add(self.now - START, site, peer, what, number);
    }

    /// Runs the fault phase, heals everything, waits until it settles, and asks the oracle.
    pub fn run(&mut self) -> Result<Report, String> {
        (0..self.options.sites).for_each(|site| self.start(site));
        self.pass_until(START + self.options.fault_ms)?;
        self.stay_away()?;
        self.heal()?;
        self.settle()?;
        self.mend_damaged()?;
        self.park_lost_versions()?;
        // The run lasts its hour even if everything settles early.
        self.pass_until(self.now.max(START + HOUR_MS - QUIET_MS))?;
        let work = self.work;
        self.pass_until(self.now + QUIET_MS)?;
        if self.work != work {
            return Err("something moves though all was quiet: a loop".into());
        }
        self.judge()
    }

    /// Waits until nothing is pending anywhere.
    fn settle(&mut self) -> Result<(), String> {
        // Versions stamped ahead of their receiver's clock must wait for it.
        let newest = self.sites.iter().flat_map(|s| s.store.versions()).map(|(_, v)| v.max_hlc().millis()).max();
        let slowest = (0..self.options.sites).map(|site| self.local(site)).min().unwrap_or(self.now);
        let limit = self.now + HEAL_MS + newest.unwrap_or(0).saturating_sub(slowest);
        while !self.is_quiet() {
            if self.now > limit {
                return Err(format!("not quiet in time after healing: {}", self.busy()));
            }
            self.pass_until(self.now + STEP_MS)?;
        }
        Ok(())
    }

    /// Administrators who restored a site have its peers compare their buckets with it.
    fn mend_damaged(&mut self) -> Result<(), String> {
        if !self.sites.iter().any(|s| s.is_damaged) {
            return Ok(());
        }
        for run in self.runs_now().into_iter().filter(|run| self.sites[run.peer].is_damaged).collect::<Vec<_>>() {
            self.repair(run)?;
        }
        self.pass_until(self.now + STEP_MS)?;
        self.settle()
    }

    /// Waits until the links have parked the versions that only lost disks held.
    ///
    /// [`World::settle`] does not wait for these versions, but a link retries them until it parks them, and those
    /// attempts are not a loop.
    fn park_lost_versions(&mut self) -> Result<(), String> {
        let Some(wait_ms) = self.last_lost_retry_in_ms() else { return Ok(()) };
        let limit = self.now + wait_ms + PARK_MS + STEP_MS;
        while self.last_lost_retry_in_ms().is_some() {
            if self.now > limit {
                return Err("a version that its store has lost is retried and never parked".into());
            }
            self.pass_until(self.now + STEP_MS)?;
        }
        self.settle()
    }

    /// The time until every lost version that is not parked has had its next attempt, or `None` if there is no such version.
    fn last_lost_retry_in_ms(&self) -> Option<u64> {
        let waits = self.runs_now().into_iter().flat_map(|run| {
            let rows = self.runs[&run].link.rows(usize::MAX).into_iter();
            let lost = rows.filter(|row| row.last_error == NOT_HELD && row.state == RowState::Pending);
            lost.map(move |row| row.next_attempt.saturating_sub(self.local(run.site)))
        });
        waits.max()
    }

    fn judge(&self) -> Result<Report, String> {
        self.oracle.judge(&self.options, &self.sites)?;
        let is_intact = !self.sites.iter().any(|site| site.is_damaged);
        self.nulls.judge(&self.sites, self.options.is_whole() && is_intact)?;
        for edge in &self.options.edges {
            self.check_checkpoint(edge.from, edge.to)?;
        }
        if is_intact {
            self.runs_now().into_iter().try_for_each(|run| self.check_nulls_compare_equal(run))?;
        }
        let restores = self.sites.iter().filter(|s| s.has_lost_feed).count() as u64;
        // A null version may also arrive in its displaced form, and as the tombstone of that.
        let most =
            (self.oracle.changes() + 3 * self.nulls.changes()) * (self.options.sites as u64 - 1) * (1 + restores);
        if self.applied > most {
            return Err(format!("{} versions applied, {most} would be enough", self.applied));
        }
        Ok(Report {
            trace_hash: self.trace.hash,
            applied: self.applied,
            changes: self.oracle.changes(),
            conflicts: self.oracle.conflicts().len() as u64,
            heals: self.heals,
            rows: self.rows,
            events: self.events,
            simulated_ms: self.now - START - self.slept_ms,
            faults: self.faults.clone(),
        })
    }

    /// Repairs everything that was broken. From now on an administrator also retries what links have parked.
    fn heal(&mut self) -> Result<(), String> {
        self.is_healing = true;
        self.parted.clear();
        self.clogged.clear();
        self.altered.clear();
        self.queue.retain(|_, what| {
            !matches!(what, Scheduled::Operation(_) | Scheduled::Mend { .. } | Scheduled::AlterBack { .. })
        });
        self.runs.retain(|run, _| self.sites[run.site].owners.get(&run.peer) == Some(&run.owner));
        for site in 0..self.options.sites {
            let here = &mut self.sites[site];
            (here.paused_until, here.storm_until, here.slow_until) = (0, 0, 0);
            let rest = here.skew_at_rest;
            self.set_clock(site, rest)?;
            self.start(site);
            self.check_peers_of(site);
            self.at(self.now, Scheduled::Person { site });
        }
        self.options.edges.clone().iter().try_for_each(|edge| self.alter(edge.from, edge.to))
    }

    fn is_quiet(&self) -> bool {
        self.busy().is_empty()
    }

    /// What is still pending, in words.
    fn busy(&self) -> String {
        for run in self.runs_now() {
            let running = &self.runs[&run];
            let mut shown = running.link.shown(self.local(run.site));
            if self.sites[run.site].is_damaged {
                // Versions that only the lost disks held cannot be sent. `park_lost_versions` waits for them.
                let lost = running.link.rows(usize::MAX).iter().filter(|row| row.last_error == NOT_HELD).count();
                shown.pending_versions -= lost as u64;
            }
            let behind =
                self.sites[run.site].store.backlog(running.link.cursor(), &running.settings.interest()).versions;
            if shown.state != "live" || shown.pending_versions + behind > 0 || running.survey.is_some() {
                return format!("{}→{}: {behind} behind, {shown:?}", run.site, run.peer);
            }
        }
        let is_work = |c: &Scheduled| {
            matches!(
                c,
                Scheduled::Journal { .. }
                    | Scheduled::Arrive { .. }
                    | Scheduled::Commit { .. }
                    | Scheduled::Answer { .. }
                    | Scheduled::Depart { .. }
            )
        };
        self.queue.values().find(|c| is_work(c)).map(|c| format!("{c:?}")).unwrap_or_default()
    }

    /// Skips time: everything scheduled moves by as much.
    pub fn sleep(&mut self, ms: u64) {
        (self.now, self.slept_ms) = (self.now + ms, self.slept_ms + ms);
        let queue = std::mem::take(&mut self.queue).into_iter();
        self.queue = queue.map(|((when, number), what)| ((when + ms, number), what)).collect();
    }

    pub fn pass_until(&mut self, end: u64) -> Result<(), String> {
        while self.queue.first_key_value().is_some_and(|((when, _), _)| *when <= end) {
            let ((when, _), what) = self.queue.pop_first().expect("it was just seen");
            self.now = when;
            self.events += 1;
            if let Some(until) = self.paused_until(&what) {
                self.at(until, what);
                continue;
            }
            self.handle(what)?;
        }
        self.now = end;
        Ok(())
    }

    /// Until when the site that must handle this event is paused.
    fn paused_until(&self, what: &Scheduled) -> Option<u64> {
        let site = match what {
            Scheduled::Arrive { run, .. } | Scheduled::Question { run, .. } | Scheduled::Commit { run, .. } => run.peer,
            Scheduled::Look { run }
            | Scheduled::Read { run, .. }
            | Scheduled::Batch { run, .. }
            | Scheduled::BackfillScan { run, .. }
            | Scheduled::SurveyAnswer { run, .. }
            | Scheduled::AskAgain { run, .. }
            | Scheduled::Counted { run }
            | Scheduled::Wake { run, .. }
            | Scheduled::Journal { run, .. }
            | Scheduled::Depart { run, .. }
            | Scheduled::Answer { run, .. } => run.site,
            _ => return None,
        };
        Some(self.sites[site].paused_until).filter(|until| *until > self.now)
    }

    fn handle(&mut self, what: Scheduled) -> Result<(), String> {
        match what {
            Scheduled::Operation(op) => self.operate(op)?,
            Scheduled::Mend { direction } => {
                *self.parted.entry(direction).or_default() -= 1;
                self.check_peers_of(direction.0);
            }
            Scheduled::AlterBack { from, to, what } => {
                if self.sites[from].is_up {
                    self.check_checkpoint(from, to)?;
                }
                *what(self.altered.entry((from, to)).or_default()) -= 1;
                self.alter(from, to)?;
            }
            Scheduled::Restart { site } => self.start(site),
            Scheduled::Sight { site } => self.check_peers_of(site),
            Scheduled::Person { site } => {
                self.at(self.now + PERSON_MS, Scheduled::Person { site });
                self.unpark(site)?;
            }
            Scheduled::Lapse { run } => drop(self.runs.remove(&run)),
            Scheduled::Arrive { run, push, frame } => self.arrive(run, push, frame)?,
            Scheduled::Commit { run, push, boot, version } => {
                if self.sites[run.peer].is_up && self.sites[run.peer].boot == boot {
                    return self.commit(run, push, &version);
                }
                self.faults.fire(Fault::UnsyncedLost);
            }
            Scheduled::Question { run, number, ask } => self.on_question(run, number, ask),
            other => return self.deliver(other),
        }
        Ok(())
    }

    /// An administrator retries parked versions, except those that no longer exist.
    fn unpark(&mut self, site: usize) -> Result<(), String> {
        for run in self.runs_now().into_iter().filter(|run| run.site == site) {
            let rows = self.runs[&run].link.rows(usize::MAX);
            for row in rows.into_iter().filter(|r| r.state == RowState::Parked && r.last_error != NOT_HELD) {
                self.faults.fire(Fault::Parked);
                let (key, version_id) = (Some(row.key), Some(row.version_id));
                self.step(run, Event::Retry(RetryRequest { key, version_id, parked_only: true }))?;
            }
        }
        Ok(())
    }

    /// Delivers an event to a link; it is dropped if the link's owner is gone.
    fn deliver(&mut self, what: Scheduled) -> Result<(), String> {
        match what {
            Scheduled::Look { run } => self.check_peer(run),
            Scheduled::Read { run, generation } => self.yield_changes(run, generation),
            Scheduled::Batch { run, generation, changes, cursor } => {
                let Some(running) = self.runs.get_mut(&run).filter(|r| r.generation == generation) else {
                    return Ok(());
                };
                running.is_read_due = false;
                self.step(run, Event::Changed { changes, cursor, cuts: Vec::new() })?;
                self.check_bounds(run)?;
                self.read(run);
                Ok(())
            }
            Scheduled::BackfillScan { run, number } => self.continue_survey(run, number),
            Scheduled::AskAgain { run, number, ask } => self.ask_again(run, number, &ask),
            Scheduled::SurveyAnswer { run, number, ask, answer } => self.on_answer(run, number, &ask, answer),
            Scheduled::Counted { run } => {
                let versions = self.sites[run.site].store.backlog(None, &Interest::default()).versions;
                self.step(run, Event::Counted { versions, objects: None })
            }
            Scheduled::Wake { run, at } if self.runs.contains_key(&run) && self.local(run.site) < at => {
                self.wake_at(run, at);
                Ok(())
            }
            Scheduled::Wake { run, .. } => self.step(run, Event::Tick),
            Scheduled::Journal { run, seq, record } if self.runs.contains_key(&run) => self.record(run, seq, record),
            Scheduled::Journal { .. } => {
                self.faults.fire(Fault::UnsyncedLost);
                Ok(())
            }
            Scheduled::Depart { run, push, frame } => {
                self.depart(run, push, frame);
                Ok(())
            }
            Scheduled::Answer { run, push, answer } => {
                self.note(run.site, run.peer, "answer", push);
                match answer {
                    Answer::Taken(outcome) => self.step(run, Event::Pushed { id: push, outcome }),
                    Answer::Failed(failure) => self.step(run, Event::PushFailed { id: push, failure }),
                    Answer::Fenced { highest } => {
                        if self.runs.contains_key(&run) {
                            self.fenced(run, highest);
                        }
                        Ok(())
                    }
                }
            }
            _ => Ok(()),
        }
    }

    /// Schedules a read of the feed, unless one is scheduled.
    pub fn read(&mut self, run: Run) {
        let Some(running) = self.runs.get_mut(&run) else { return };
        if running.is_reading && !running.is_read_due {
            running.is_read_due = true;
            let generation = running.generation;
            self.soon(20, Scheduled::Read { run, generation });
        }
    }

    /// The feed has grown: every link of the site reads it.
    pub fn grew(&mut self, site: usize) {
        let runs: Vec<Run> = self.runs.keys().filter(|r| r.site == site).copied().collect();
        runs.into_iter().for_each(|run| self.read(run));
    }

    fn yield_changes(&mut self, run: Run, generation: u64) -> Result<(), String> {
        let Some(running) = self.runs.get_mut(&run).filter(|r| r.generation == generation) else { return Ok(()) };
        let store = &self.sites[run.site].store;
        if !running.is_reading {
            running.is_read_due = false;
            return Ok(());
        }
        let after = running.read_to.clone();
        if !store.knows(after.as_ref()) {
            return self.expired(run);
        }
        let (events, cursor) = store.changes(after.as_ref(), BATCH);
        if events.is_empty() {
            running.is_read_due = false;
            return self.step(run, Event::CaughtUp);
        }
        self.work += 1;
        let change = |e: storage_core::feed::FeedEvent| Change {
            version: Arc::new(e.version),
            pending_since: e.pending_since,
            traceparent: None,
        };
        let changes = events.into_iter().map(change).collect();
        running.read_to = Some(cursor.clone());
        self.soon(20, Scheduled::Batch { run, generation, changes, cursor });
        Ok(())
    }
}
