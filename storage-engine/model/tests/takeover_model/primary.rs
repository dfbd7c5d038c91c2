//! The writers and readers of one primary. Their steps follow `ballot.rs`, `resolve.rs`, `withdraw.rs` and `inherited.rs` in the
//! engine's `object/set/`, and must change with them.
use crate::drive::{ATTEMPTS, Drive, EPOCH, Stored, ballot_above, record};
use storage_model::quorum::inherited::rivals;
use storage_model::quorum::participant::{DriveOp, DriveReply, DriveVerdict, KeyView};
use storage_model::quorum::reader::{AttemptFate, AttemptResolver, Challenge, KeyReader, ReadScope, ReadStep};
use storage_model::quorum::withdrawal::MARK;
use storage_model::quorum::writer::{Tally, TallyState};
use storage_model::quorum::{Quorum, SetQuorum};

pub const DRIVES: usize = 4;
/// Each attempt has a writer, whose task has the attempt's number. The other tasks are readers.
pub const TASKS: usize = ATTEMPTS + 2;

pub fn quorum() -> SetQuorum {
    SetQuorum::spread(Quorum { n: DRIVES, k: 2 }, 1)
}

/// A part of the protocol that is left out, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Without {
    Nothing,
    /// The marks before an abort (rule 37).
    Marks,
    RivalCheck,
    Adoption,
    /// The lock that keeps prepares and denials apart from adoptions.
    AdoptionLock,
    /// The restriction of an adoption's inserts to the drives whose marks it has read.
    InsertFilter,
}

/// What a task does next. Each step sends at most one request to each drive.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Step {
    #[default]
    Idle,
    Prepare,
    /// The writer has seen the other attempt, and only continues if a reader aborts that.
    AcceptAfterAbort,
    Accept,
    Withdraw,
    Count,
    Challenge,
    /// The three steps of an adoption.
    Promise,
    Inspect,
    Insert,
    Commit,
    Mark,
    /// Like `Mark`, while the task keeps adoptions from starting.
    MarkLocked,
    Abort,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Task {
    pub step: Step,
    pub attempt: usize,
    /// The replies that the task remembers from its previous step, by slot.
    pub seen: [Option<Stored>; DRIVES],
}

impl Task {
    pub fn new(step: Step, attempt: usize) -> Task {
        Task { step, attempt: if step == Step::Idle { 0 } else { attempt }, seen: [None; DRIVES] }
    }

    /// Returns a resolver that has counted the remembered replies, and a bitmask of their slots.
    fn resolver(&self) -> (AttemptResolver, u64) {
        let (mut resolver, mut read) = (AttemptResolver::new(quorum(), EPOCH, record(self.attempt, true)), 0);
        for (slot, seen) in self.seen.iter().enumerate() {
            if let Some(stored) = seen {
                resolver.view(slot, &stored.added_to(KeyView::default(), self.attempt));
                read |= 1 << slot;
            }
        }
        (resolver, read)
    }
}

/// What the current primary knows about an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Status {
    #[default]
    Unwritten,
    Own,
    Withdrawn,
    Inherited,
}

/// What any primary has ever concluded about an attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct History {
    pub is_acknowledged: bool,
    pub is_committed: bool,
    pub is_aborted: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Store {
    pub drives: [Drive; DRIVES],
    pub tasks: [Task; TASKS],
    pub status: [Status; ATTEMPTS],
    pub history: [History; ATTEMPTS],
    /// The number of attempts whose ballots the primary's clock has passed.
    pub clock: usize,
}

/// By slot, the state of a drive after it has executed a step's request, and its reply. `None` if it is not asked.
pub type Calls = [Option<(Drive, DriveReply)>; DRIVES];

impl Store {
    fn is_locked_by(&self, steps: &[Step], without: Without) -> bool {
        without != Without::AdoptionLock && self.tasks.iter().any(|task| steps.contains(&task.step))
    }

    fn is_adopting(&self, without: Without) -> bool {
        self.is_locked_by(&[Step::Inspect, Step::Insert], without)
    }

    /// Lets the writer of an attempt take its ballot, if it can.
    pub fn begin_write(mut self, attempt: usize, without: Without) -> Option<Store> {
        if self.status[attempt] != Status::Unwritten || self.clock > attempt || self.is_adopting(without) {
            return None;
        }
        (self.status[attempt], self.clock) = (Status::Own, attempt + 1);
        self.tasks[attempt] = Task::new(Step::Prepare, attempt);
        Some(self)
    }

    /// Ends the term. The next primary's clock may be behind, because it has not seen the ceiling of every drive.
    pub fn crashed(self) -> Store {
        let status = self.status.map(|status| if status == Status::Unwritten { status } else { Status::Inherited });
        Store { status, drives: self.drives, history: self.history, ..Store::default() }
    }

    /// Starts the next step of a task, and returns what each drive would do. `None` if the task has to wait.
    pub fn send(&mut self, index: usize, without: Without) -> Option<Calls> {
        let task @ Task { step, attempt, seen } = self.tasks[index];
        let (whole, bare) = (record(attempt, true), record(attempt, false));
        let (version, ballot, status) = (whole.id(), whole.ballot, self.status[attempt]);
        let op = match step {
            Step::Idle => return None,
            Step::AcceptAfterAbort if !self.history[1 - attempt].is_aborted => return None,
            Step::Challenge if status == Status::Inherited && self.is_adopting(without) => return None,
            Step::Promise if self.is_adopting(without) || self.is_locked_by(&[Step::MarkLocked], without) => {
                return None;
            }
            Step::Prepare => DriveOp::Prepare { ballot, version },
            Step::Accept | Step::AcceptAfterAbort => DriveOp::Accept { record: whole.clone(), shards: Vec::new() },
            Step::Count | Step::Inspect => DriveOp::Read,
            Step::Challenge => {
                let (resolver, read) = task.resolver();
                if status != Status::Inherited && resolver.challenge(read.count_ones() as usize) == Challenge::Forward {
                    DriveOp::Forward { record: bare.clone(), shards: Vec::new() }
                } else {
                    DriveOp::Fence { version, ballot }
                }
            }
            Step::Promise => {
                self.clock = self.clock.max(attempt + 1);
                DriveOp::Prepare { ballot: ballot_above(self.clock), version }
            }
            Step::Insert => DriveOp::Insert { record: bare.clone(), shards: Vec::new() },
            // A process allows each of its attempts only one of these two outcomes (rule 32).
            Step::Commit if status == Status::Withdrawn => return Some(Calls::default()),
            Step::Withdraw if self.history[attempt].is_committed => return Some(Calls::default()),
            Step::Commit => {
                self.history[attempt].is_committed = true;
                DriveOp::Ack { version, ballot }
            }
            Step::Withdraw => {
                self.status[attempt] = Status::Withdrawn;
                DriveOp::Abort { version: MARK, ballot }
            }
            Step::Mark | Step::MarkLocked => DriveOp::Abort { version: MARK, ballot },
            Step::Abort => {
                self.history[attempt].is_aborted = true;
                DriveOp::Abort { version, ballot }
            }
        };
        let is_asked = |slot: usize| match step {
            Step::Challenge => seen[slot].is_some_and(|stored| !stored.is_held || stored.is_marked),
            Step::Inspect => seen[slot].is_some(),
            Step::Insert => seen[slot].is_some() || without == Without::InsertFilter,
            _ => true,
        };
        Some(std::array::from_fn(|slot| is_asked(slot).then(|| self.drives[slot].call(op.clone()))))
    }

    /// Lets the drives in the bitmask `reached` execute their requests.
    pub fn executed(mut self, calls: &Calls, reached: u8) -> Store {
        for (slot, call) in calls.iter().enumerate() {
            if let Some((drive, _)) = call
                && reached & (1 << slot) != 0
            {
                self.drives[slot] = *drive;
            }
        }
        self
    }

    /// Ends the step of a task with the replies of the drives in the bitmask `answered`.
    pub fn received(mut self, index: usize, calls: &Calls, answered: u8, without: Without) -> Store {
        let mut task @ Task { step, attempt, .. } = self.tasks[index];
        let reply = |slot: usize| calls[slot].as_ref().filter(|_| answered & (1 << slot) != 0).map(|call| &call.1);
        let (mut tally, mut views, mut seen) = (Tally::new(quorum(), EPOCH), Vec::new(), [None; DRIVES]);
        for (slot, seen) in seen.iter_mut().enumerate() {
            tally.reply(slot, reply(slot));
            if let Some(DriveReply { verdict: DriveVerdict::State(view), .. }) = reply(slot) {
                views.push(view.clone());
                *seen = Some(self.drives[slot].stored[attempt]);
            }
        }
        let is_inherited = self.status[attempt] == Status::Inherited;
        let to = |step| Task::new(step, attempt);
        let abort = |mark| to(if without == Without::Marks { Step::Abort } else { mark });
        let conclude = |fate, mark| if fate == AttemptFate::Committed { to(Step::Commit) } else { abort(mark) };
        self.tasks[index] = match step {
            Step::Prepare if views.len() >= quorum().read() => match KeyReader::new(ReadScope::All, views).step() {
                ReadStep::Done(records) if records.is_empty() => to(Step::Accept),
                ReadStep::Resolve(_) => to(Step::AcceptAfterAbort),
                _ => to(Step::Idle),
            },
            Step::Accept | Step::AcceptAfterAbort => match tally.progress() {
                TallyState::Held => {
                    (self.history[attempt].is_acknowledged, self.history[attempt].is_committed) = (true, true);
                    to(Step::Commit)
                }
                TallyState::Denied { .. } if tally.denials() >= quorum().wide_read() => to(Step::Abort),
                TallyState::Denied { .. } => abort(Step::Mark),
                TallyState::Open | TallyState::Unknown => to(Step::Withdraw),
            },
            Step::Count if self.status[attempt] == Status::Withdrawn => to(Step::Mark),
            Step::Count | Step::Inspect => {
                task.seen = seen;
                let (resolver, read) = task.resolver();
                let adopts = is_inherited && without != Without::Adoption && resolver.needs_adoption(read);
                match (resolver.fate(), step, adopts) {
                    (Some(fate), ..) => conclude(fate, Step::Mark),
                    (None, Step::Count, true) => to(Step::Promise),
                    (None, Step::Count, false) => Task { step: Step::Challenge, ..task },
                    (None, _, false) => to(Step::Idle),
                    (None, _, true) => match rivals(record(attempt, true), &views) {
                        rivals if rivals.is_empty() || without == Without::RivalCheck => {
                            Task { step: Step::Insert, ..task }
                        }
                        rivals if rivals.iter().any(|rival| rival.acked) => abort(Step::Mark),
                        _ => Task::new(Step::Count, 1 - attempt),
                    },
                }
            }
            Step::Challenge => {
                let (mut resolver, _) = task.resolver();
                let fate = (0..DRIVES).find_map(|slot| resolver.reply(slot, reply(slot)?));
                let mark = if is_inherited { Step::MarkLocked } else { Step::Mark };
                fate.map_or(to(Step::Idle), |fate| conclude(fate, mark))
            }
            Step::Promise if tally.denials() > 0 => {
                self.clock = ATTEMPTS;
                task
            }
            Step::Promise => Task { step: Step::Inspect, attempt, seen },
            Step::Insert if tally.progress() == TallyState::Held => to(Step::Commit),
            Step::Withdraw | Step::Mark | Step::MarkLocked if tally.holders() >= quorum().read() => to(Step::Abort),
            _ => to(Step::Idle),
        };
        self
    }
}
