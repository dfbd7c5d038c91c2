//! Simulates links in commit order, and checks every state of every replica: it must be one that the writing site has had.
//!
//! The links, the receivers' queues and the merging of versions are the production code. Each site's ordered feed is a list of
//! states. Any message may be delivered next, and senders and receivers restart at any step.
use super::Planted;
use super::rng::Rng;
use anyhow::{Result, bail, ensure};
use isthmus_backend::{Applied, Cursor};
use isthmus_link::order::Mode;
use isthmus_link::{
    Action, Change, Checkpoint, Event, Failure, Machine, Options, Outcome, PushId, Reason, Record, RetryRequest, Row,
    Settings, Why, fixture, planted,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::{Origin, Version, VersionId, VersionKind};
use storage_object::publication::queue::{Admission, Queue};
use storage_object::publication::{Poll, Progress, Slot};
use test_doubles::MemoryStore;

const WRITES: usize = 60;
const FAULTY_STEPS: u64 = 1_500;
const STEPS_MAX: u64 = 30_000;
const STAGED_BYTES_MAX: u64 = 1_000;

/// A bug that a run must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    Real(Planted),
    /// The receiver shows a change as soon as it arrives.
    SlotIgnored,
    /// The receiver reports staged changes as published.
    StagedCountsAsPublished,
    /// Clients can read while a batch is applied.
    HalfBatchShown,
    /// A relay cuts its feed inside a batch that it has received.
    RelaySplitsBatch,
    /// The sender reads a version's present state instead of the one in the feed.
    PresentStateSent,
    /// A receiver that has restarted does not say what it has lost.
    LossUnreported,
    /// A replica counts as consistent as soon as a skipped version has arrived.
    DisturbanceForgotten,
}

/// What clients can read: each version with its tags.
type View = Vec<(String, VersionId, String)>;

struct Site {
    store: MemoryStore,
    /// Each state, and whether the feed may be cut after it.
    feed: Vec<(Change, bool)>,
}

impl Site {
    fn view(&self) -> View {
        let live = self.store.versions().map(|(_, version)| version).filter(|version| version.is_live());
        live.map(|version| (version.key.clone(), version.id, format!("{:?}", version.tags))).collect()
    }

    fn log(&mut self, now: u64, key: &str, id: VersionId, may_cut: bool) {
        let version = Arc::new(self.store.get(key, id).expect("it was just written").clone());
        self.feed.push((Change { version, pending_since: now, traceparent: None }, may_cut));
    }
}

/// One link, with its journal and its receiver.
struct Edge {
    from: usize,
    to: usize,
    settings: Settings,
    link: Machine,
    epoch: u64,
    read_to: usize,
    is_reading: bool,
    checkpoint: Checkpoint,
    rows: BTreeMap<(String, VersionId), Row>,
    /// The position in the feed from which the order is exact.
    exact_from: usize,
    run: (u64, u64),
    queue: Queue<Arc<Version>>,
}

impl Edge {
    /// Returns the receiver's queue, unless the run has been replaced.
    fn queue_of(&mut self, run: (u64, u64), published: u64) -> Option<&mut Queue<Arc<Version>>> {
        if run > self.run {
            (self.run, self.queue) = (run, Queue::default());
        }
        let queue = (run == self.run).then_some(&mut self.queue)?;
        queue.advance(published);
        Some(queue)
    }

    fn claims_consistency(&self) -> bool {
        self.link.order_state().is_some_and(|state| state.disorder.is_none())
            && position(self.link.place()) >= self.exact_from
    }
}

enum Message {
    Put(PushId, Arc<Version>, Option<Slot>),
    Poll(Poll),
    Record(u64, Record),
    Event(Event),
}

struct World {
    rng: Rng,
    bug: Option<Bug>,
    now: u64,
    is_faulty: bool,
    mode: Mode,
    skips: bool,
    /// The key that receivers refuse at present.
    refused: Option<String>,
    sites: Vec<Site>,
    edges: Vec<Edge>,
    /// Each with the index and the epoch of its link.
    messages: Vec<(usize, u64, Message)>,
    history: BTreeSet<View>,
    checked: u64,
}

fn position(cursor: Option<Cursor>) -> usize {
    cursor.map_or(0, |cursor| usize::from_be_bytes(cursor.0[..].try_into().expect("a cursor of this simulation")))
}

/// Runs one seed, and returns how many states of replicas it has checked.
///
/// # Errors
/// The first property that did not hold.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<u64> {
    planted::plant(if let Some(Bug::Real(real)) = bug { Some(real) } else { None });
    let mut world = World::new(seed, bug);
    (0..world.edges.len()).for_each(|edge| world.restart(edge));
    for step in 0..STEPS_MAX {
        world.is_faulty = step < FAULTY_STEPS;
        world.advance()?;
        let is_done = |edge: &Edge| position(edge.checkpoint.floor.clone()) == world.sites[edge.from].feed.len();
        if !world.is_faulty && world.edges.iter().all(is_done) {
            ensure!(world.sites.iter().all(|site| site.view() == world.sites[0].view()), "the sites differ in the end");
            ensure!(world.edges.iter().all(Edge::claims_consistency), "a complete replica counts as inconsistent");
            return Ok(world.checked);
        }
    }
    bail!("the links do not finish: {:?}", Vec::from_iter(world.edges.iter().map(|edge| edge.link.order_state())))
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        let mut rng = Rng::new(seed);
        let pairs = &[(0, 1), (1, 2), (0, 2), (2, 1)][..[1, 1, 2, 4][rng.range(0, 4) as usize]];
        let origin = |site: usize| Origin::new(&format!("site-{site}"));
        let edges = Vec::from_iter(pairs.iter().map(|&(from, to)| {
            let settings = Settings {
                own_origin: origin(from),
                peer_origin: origin(to),
                forward_all: true,
                commit_order: true,
                window_versions: rng.range(1, 16) as usize,
                ..fixture::settings()
            };
            let link = Machine::new(settings.clone(), None, Vec::new(), Options::seeded(seed));
            let (epoch, read_to, is_reading, checkpoint, rows, exact_from, run, queue) = Default::default();
            Edge { from, to, settings, link, epoch, read_to, is_reading, checkpoint, rows, exact_from, run, queue }
        }));
        let is_pair = edges.len() == 1;
        let site = |site: usize| Site { store: MemoryStore::new(origin(site)), feed: Vec::new() };
        World {
            mode: if !is_pair || rng.chance(800) { Mode::Staged } else { Mode::Serial },
            skips: is_pair && rng.chance(500),
            sites: (0..if is_pair { 2 } else { 3 }).map(site).collect(),
            rng,
            bug,
            now: 1,
            is_faulty: true,
            refused: None,
            edges,
            messages: Vec::new(),
            history: [View::new()].into(),
            checked: 0,
        }
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.range(0, count as u64) as usize
    }

    fn advance(&mut self) -> Result<()> {
        self.now += self.rng.range(1, 100);
        let edge = self.pick(self.edges.len());
        match self.pick(200) {
            0..4 if self.is_faulty => (0..self.pick(8)).for_each(|_| self.write()),
            4..8 if self.is_faulty => self.disturb(edge),
            8 => self.step(edge, Event::Retry(RetryRequest::default())),
            9..30 => self.read(edge),
            30..45 => return self.publish(edge),
            45..50 => return self.check(self.edges[edge].to),
            _ if self.messages.is_empty() => self.step(edge, Event::Tick),
            _ => {
                let index = self.pick(self.messages.len());
                let (edge, epoch, message) = self.messages.swap_remove(index);
                return self.deliver(edge, epoch, message);
            }
        }
        Ok(())
    }

    /// A client of the first site writes, deletes, tags or purges.
    fn write(&mut self) {
        let (now, key, id, kind) = (self.now, format!("key-{}", self.pick(8)), self.rng.version_id(), self.pick(10));
        let site = &mut self.sites[0];
        let newest = site.store.list(&key).first().map(|version| version.id);
        let change = match (kind, newest) {
            _ if site.feed.len() >= WRITES => None,
            (0..2, Some(newest)) => site.store.tag(now, &key, newest, [("tag".into(), id.to_string())].into()),
            (2..4, Some(newest)) => site.store.purge(now, &key, newest),
            (4..6, _) => Some(site.store.put(now, &key, id, VersionKind::DeleteMarker, 0)),
            _ => Some(site.store.put(now, &key, id, VersionKind::Object, self.rng.range(1, 600))),
        };
        if let Some(change) = change {
            site.log(now, &key, change.id, true);
            self.history.insert(site.view());
        }
    }

    fn disturb(&mut self, edge: usize) {
        match self.pick(8) {
            0 => self.restart(edge),
            1 => self.step(edge, Event::PeerUp(self.mode)),
            2 => self.edges[edge].queue = Queue::default(),
            3 => self.refused = Some(format!("key-{}", self.pick(8))),
            4 => self.refused = None,
            _ if self.skips => self.step(edge, Event::Skip(RetryRequest::default())),
            _ => {}
        }
    }

    /// Starts a new owner of a link. What the old one has sent may still arrive.
    fn restart(&mut self, index: usize) {
        let edge = &mut self.edges[index];
        let rows = edge.rows.values().cloned().collect();
        edge.link = Machine::new(edge.settings.clone(), Some(edge.checkpoint.clone()), rows, Options::seeded(self.now));
        edge.epoch += 1;
        edge.read_to = position(edge.link.place());
        edge.is_reading = false;
        self.step(index, Event::PeerUp(self.mode));
    }

    fn read(&mut self, index: usize) {
        let limit = 1 + self.pick(10);
        let edge = &mut self.edges[index];
        let (mut changes, mut cuts) = (Vec::new(), Vec::new());
        for (change, may_cut) in &self.sites[edge.from].feed[edge.read_to..] {
            changes.push(change.clone());
            if *may_cut {
                cuts.push(changes.len());
                if changes.len() >= limit {
                    break;
                }
            }
        }
        if edge.is_reading && !changes.is_empty() {
            edge.read_to += changes.len();
            let cursor = Cursor(edge.read_to.to_be_bytes().to_vec().into());
            self.step(index, Event::Changed { changes, cursor, cuts });
        }
    }

    fn step(&mut self, index: usize, event: Event) {
        let edge = &mut self.edges[index];
        let source = &self.sites[edge.from];
        let present = |key: &str, id: VersionId| Arc::new(source.store.get(key, id).expect("records stay").clone());
        let mut sent = Vec::new();
        for action in edge.link.step(self.now, event) {
            match action {
                Action::Push { id, change: Change { mut version, .. }, placement } => {
                    if self.bug == Some(Bug::PresentStateSent) {
                        version = present(&version.key, version.id);
                    }
                    sent.push(Message::Put(id, version, placement.map(|placement| placement.slot)));
                }
                Action::PushRow { id, key, version_id, .. } => {
                    sent.push(Message::Put(id, present(&key, version_id), None))
                }
                Action::Record { seq, record } => sent.push(Message::Record(seq, record)),
                Action::Intake(is_reading) => edge.is_reading = is_reading,
                Action::Rewind(cursor) => edge.read_to = position(cursor),
                Action::Poll(poll) => sent.push(Message::Poll(poll)),
                Action::OrderLeft if self.bug != Some(Bug::DisturbanceForgotten) => edge.exact_from = source.feed.len(),
                _ => {}
            }
        }
        self.messages.extend(sent.into_iter().map(|message| (index, edge.epoch, message)));
    }

    fn deliver(&mut self, index: usize, epoch: u64, message: Message) -> Result<()> {
        let edge = &mut self.edges[index];
        match message {
            Message::Put(id, version, slot) => {
                let answer = self.receive(index, epoch, id, version, slot)?;
                self.messages.push((index, epoch, answer));
            }
            Message::Poll(poll) => {
                let mut progress = Progress::default();
                if let Some(queue) = edge.queue_of((epoch, poll.run), poll.published) {
                    poll.skipped.iter().for_each(|slot| queue.skip(*slot));
                    let is_early = self.bug == Some(Bug::StagedCountsAsPublished);
                    progress.published = if is_early { queue.first_gap } else { queue.published };
                    progress.is_lost = queue.first_gap < poll.staged && self.bug != Some(Bug::LossUnreported);
                }
                let polled = Event::Polled { run: poll.run, answer: progress.into() };
                self.messages.push((index, epoch, Message::Event(polled)));
            }
            _ if epoch != edge.epoch => {}
            Message::Record(seq, Record { checkpoint, upserts, deletes }) => {
                for (change, _) in &self.sites[edge.from].feed[..position(checkpoint.floor.clone())] {
                    let there = self.sites[edge.to].store.get(&change.version.key, change.version.id);
                    ensure!(
                        super::oracle::covers(there, &change.version),
                        "the floor has passed an unpublished change"
                    );
                }
                edge.checkpoint = checkpoint;
                edge.rows.extend(upserts.into_iter().map(|row| ((row.key.clone(), row.version_id), row)));
                edge.rows.retain(|id, _| !deletes.contains(id));
                self.step(index, Event::Recorded { seq });
            }
            Message::Event(event) => self.step(index, event),
        }
        Ok(())
    }

    fn receive(
        &mut self,
        index: usize,
        epoch: u64,
        id: PushId,
        version: Arc<Version>,
        slot: Option<Slot>,
    ) -> Result<Message> {
        let failed = |kind: fn(Why) -> Failure| {
            Message::Event(Event::PushFailed { id, failure: kind(Why::new(Reason::Other, "injected")) })
        };
        if self.is_faulty && self.refused.as_ref() == Some(&version.key) {
            return Ok(failed(Failure::Refused));
        }
        if slot.is_none() || self.bug == Some(Bug::SlotIgnored) {
            self.apply(self.edges[index].to, vec![version.clone()])?;
        }
        if let Some(slot) = slot {
            let Some(queue) = self.edges[index].queue_of((epoch, slot.run), slot.published) else {
                return Ok(failed(Failure::Retryable));
            };
            match queue.admit(slot, version.birth.as_ref().map_or(0, |birth| birth.size_bytes), STAGED_BYTES_MAX) {
                Admission::Take => queue.stage(slot.number, version),
                Admission::Staged | Admission::Published => {}
                Admission::Full => {
                    return Ok(Message::Event(Event::StagingFull { id, why: Why::new(Reason::Other, "no room") }));
                }
            }
        }
        // A request that fails may have taken effect.
        if self.is_faulty && self.rng.chance(50) {
            return Ok(failed(Failure::Retryable));
        }
        Ok(Message::Event(Event::Pushed { id, outcome: Outcome::Applied }))
    }

    fn publish(&mut self, index: usize) -> Result<()> {
        let queue = &mut self.edges[index].queue;
        let Some((batch, end)) = queue.next_batch(|version| version.key.as_str()) else { return Ok(()) };
        queue.advance(end);
        self.apply(self.edges[index].to, batch)
    }

    /// Applies a batch. As in the store, only the changes of one key keep their order.
    fn apply(&mut self, site: usize, mut batch: Vec<Arc<Version>>) -> Result<()> {
        batch.sort_by_key(|version| version.key.clone());
        for version in batch {
            if self.sites[site].store.apply(self.now, &version) == Applied::Applied {
                self.sites[site].log(self.now, &version.key, version.id, self.bug == Some(Bug::RelaySplitsBatch));
            }
            if self.bug == Some(Bug::HalfBatchShown) {
                self.check(site)?;
            }
        }
        if let Some((_, may_cut)) = self.sites[site].feed.last_mut() {
            *may_cut = true;
        }
        self.check(site)
    }

    fn check(&mut self, site: usize) -> Result<()> {
        if !self.skips || self.edges[0].claims_consistency() {
            self.checked += 1;
            ensure!(
                self.history.contains(&self.sites[site].view()),
                "site {site} shows a state that its source never had"
            );
        }
        Ok(())
    }
}
