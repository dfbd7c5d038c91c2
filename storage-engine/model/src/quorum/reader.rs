//! The reader side of the commit protocol (rules 18 to 23), as state machines without I/O.
//!
//! A [`KeyReader`] takes the replies of a read quorum and returns the next step: repair a partly written change,
//! resolve an undecided write, or answer. An [`AttemptResolver`] decides whether one write attempt is committed or
//! aborted. The engine's erasure set runs both against real drives.
use super::SetQuorum;
use super::participant::{DriveReply, DriveVerdict, KeyView, has_no_components, later_components};
use crate::record::{EncodedRecord, Record};
use crate::version::{Ballot, Order, Version, VersionId, merge};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies one attempt to write a version.
pub type AttemptId = (VersionId, Ballot);

/// Which versions of a key a read must resolve as committed or aborted. Other versions are left undecided. A write
/// attempt that cannot be resolved now therefore does not block reading a version that was committed long ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadScope {
    /// Resolve every version.
    All,
    /// Resolve the newest live version and all newer attempts.
    Latest,
    /// Resolve only this version.
    Version(VersionId),
}

/// The outcome of a write attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptFate {
    /// The attempt is permanently committed.
    Committed,
    /// The attempt is permanently aborted.
    Aborted,
    /// The attempt's version was permanently deleted. The key must be read again.
    Tombstoned,
    /// A newer null version is committed, so drives may have dropped this one (rule 17). Its outcome is unknowable and
    /// no longer matters. The key must be read again.
    Superseded,
}

/// The next step of a quorum read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadStep {
    /// Perform a read repair (commit protocol rule 19). The caller must write these changes to a write quorum and add
    /// fresh replies from a read quorum. It then calls [`KeyReader::forwarded`] and continues.
    Forward(Vec<Version>),
    /// Decide whether this write attempt is committed or aborted (commit protocol rule 22), call
    /// [`KeyReader::decided`], and continue.
    Resolve(Box<Record>),
    /// The read is finished. These are the committed records with all later changes merged in, newest first. Versions
    /// whose creation record has not arrived come last.
    Done(Vec<Record>),
}

/// The state machine for a quorum read of one key.
#[derive(Clone, Debug)]
pub struct KeyReader {
    scope: ReadScope,
    /// All replies of the drives, old and new. An old reply stays true, because records, acks, aborts and purges only
    /// accumulate. A conditional write also needs the replies that came with its promises.
    views: Vec<KeyView>,
    /// Components that this read wrote to a write quorum.
    written_forward: BTreeMap<VersionId, Version>,
    fates: BTreeMap<AttemptId, AttemptFate>,
}

impl KeyReader {
    /// Starts a quorum read from the replies of a read quorum of drives.
    pub fn new(scope: ReadScope, mut views: Vec<KeyView>) -> Self {
        // Equal replies are the usual case, and one of them is enough because no step counts replies.
        views.dedup();
        KeyReader { scope, views, written_forward: BTreeMap::new(), fates: BTreeMap::new() }
    }
    /// Adds newer replies from the drives to the read.
    pub fn add(&mut self, views: impl IntoIterator<Item = KeyView>) {
        self.views.extend(views);
    }
    /// Records that a read repair has written these tag, Object Lock and delete changes to a write quorum.
    pub fn forwarded(&mut self, versions: Vec<Version>) {
        self.written_forward.extend(versions.into_iter().map(|v| (v.id, v)));
    }
    /// Records the outcome of a write attempt that was resolved.
    pub fn decided(&mut self, attempt: AttemptId, fate: AttemptFate) {
        self.fates.insert(attempt, fate);
    }

    /// Whether a write quorum is known to have these tag, Object Lock and delete changes, even if some replies lack
    /// them.
    pub fn is_settled(&self, joined: &Version) -> bool {
        let mut records = self.views.iter().flat_map(|v| &v.records);
        records.any(|r| r.settled && r.id() == joined.id && later_components(&r.version) == *joined)
    }

    /// Whether an attempt only changes the tags, ACL or Object Lock state of a committed null version.
    pub fn is_rewrite(&self, attempt: &Record) -> bool {
        let is_same = |r: &Record| r.acked && r.id().is_null() && r.version.birth == attempt.version.birth;
        attempt.version.is_live() && self.views.iter().flat_map(|v| &v.records).any(|r| is_same(r))
    }

    /// Returns the next step of the read.
    ///
    /// If the read quorum is smaller than the write quorum, a change can be in every reply without being on a write
    /// quorum. The next read could then miss it. Such a change is first written to a write quorum, unless a reply shows
    /// that one already has it.
    pub fn step(&self) -> ReadStep {
        let is_untouched = self.fates.is_empty() && self.written_forward.is_empty();
        if let Some(records) = agreed(&self.views).filter(|_| is_untouched) {
            return ReadStep::Done(records.iter().map(|record| (**record).clone()).collect());
        }
        let later = self.components();
        let counts = |joined: &Version| self.all_replies_have(joined) && self.is_settled(joined);
        let forward: Vec<Version> = later
            .iter()
            .filter(|(id, joined)| self.written_forward.get(id) != Some(joined) && !counts(joined))
            .map(|(_, joined)| joined.clone())
            .collect();
        if !forward.is_empty() {
            return ReadStep::Forward(forward);
        }
        self.decide(later)
    }

    /// Returns each version's later components, such as tags and purges, merged from all replies. Null versions have
    /// none.
    fn components(&self) -> BTreeMap<VersionId, Version> {
        let mut joined: BTreeMap<VersionId, Version> = self.written_forward.clone();
        for record in self.views.iter().flat_map(|v| &v.records).filter(|r| !r.id().is_null()) {
            let rest = later_components(&record.version);
            if has_no_components(&rest) {
                continue;
            }
            match joined.get_mut(&record.id()) {
                Some(mine) => _ = merge::join(mine, &rest),
                None => _ = joined.insert(record.id(), rest),
            }
        }
        joined
    }

    fn all_replies_have(&self, joined: &Version) -> bool {
        self.views.iter().all(|view| {
            let mut mine = view.records.iter().filter(|r| r.id() == joined.id).peekable();
            mine.peek().is_some() && mine.all(|r| !merge::join(&mut r.version.clone(), joined).changed)
        })
    }

    /// Goes through the attempts newest first, and returns the next one to resolve, or else the committed records
    /// (rules 18, 20 and 21).
    fn decide(&self, mut later: BTreeMap<VersionId, Version>) -> ReadStep {
        let mut done: Vec<Record> = Vec::new();
        let mut seen: BTreeSet<VersionId> = BTreeSet::new();
        for record in self.candidates().into_values() {
            let attempt = (record.id(), record.ballot);
            if seen.contains(&attempt.0) {
                continue; // A newer attempt of the version counts; below the newest null nothing does.
            }
            let components = later.get(&attempt.0);
            let purged = components.is_some_and(|c| is_purged(record, c));
            if self.is_in_scope(attempt.0) && !purged && !self.is_known_committed(attempt, record) {
                return ReadStep::Resolve(Box::new((**record).clone()));
            }
            if !purged && !self.is_known_committed(attempt, record) {
                continue;
            }
            seen.insert(attempt.0);
            let mut record = (**record).clone();
            record.acked = true;
            if let Some(components) = later.remove(&attempt.0) {
                merge::join(&mut record.version, &components);
            }
            let live = record.version.is_live();
            done.push(record);
            if live && self.scope == ReadScope::Latest {
                return ReadStep::Done(done);
            }
        }
        let unborn = self.views.iter().flat_map(|v| &v.records).filter(|r| r.version.birth.is_none());
        for record in unborn {
            if let Some(version) = later.remove(&record.id()) {
                done.push(Record { version, ..(**record).clone() });
            }
        }
        ReadStep::Done(done)
    }

    /// Returns one record of each attempt that is not aborted, with the greatest (order, ballot) first.
    fn candidates(&self) -> BTreeMap<(Reverse<Order>, Reverse<Ballot>), &EncodedRecord> {
        let mut found: BTreeMap<_, &EncodedRecord> = BTreeMap::new();
        for record in self.views.iter().flat_map(|v| &v.records) {
            let attempt = (record.id(), record.ballot);
            let dead = self.fates.get(&attempt) == Some(&AttemptFate::Aborted)
                || self.views.iter().any(|v| v.aborted(attempt.0, attempt.1));
            if let (Some(birth), false) = (&record.version.birth, dead) {
                found.insert((Reverse(birth.order.clone()), Reverse(record.ballot)), record);
            }
        }
        found
    }

    fn is_in_scope(&self, id: VersionId) -> bool {
        match self.scope {
            ReadScope::All | ReadScope::Latest => true,
            ReadScope::Version(wanted) => wanted == id,
        }
    }

    /// Whether the attempt is known to be committed (rules 20 and 21). If one drive may have garbage-collected it, the
    /// `acked` flag of another drive is no proof.
    fn is_known_committed(&self, attempt: AttemptId, record: &Record) -> bool {
        if self.fates.get(&attempt) == Some(&AttemptFate::Committed) {
            return true;
        }
        let forgotten = |v: &KeyView| v.gc_floor >= record.ballot && v.held(attempt.0, attempt.1).is_none();
        let acked = |v: &KeyView| v.held(attempt.0, attempt.1).is_some_and(|r| r.acked);
        self.views.iter().any(acked) && !self.views.iter().any(forgotten)
    }
}

/// The fast path of a read. Returns the result if all replies are empty, or all have the same single committed record.
pub fn agreed<'a>(views: impl IntoIterator<Item = &'a KeyView>) -> Option<&'a [EncodedRecord]> {
    let mut views = views.into_iter().peekable();
    let first: &KeyView = views.peek().copied()?;
    let records = &first.records[..];
    let is_plain = records.len() <= 1 && records.iter().all(|record| is_decided(record));
    (is_plain && views.all(|view| view.aborts.is_empty() && view.records == records)).then_some(records)
}

/// Whether a record can be returned without further resolution or read repair, provided that every drive replied with
/// only that record.
pub fn is_decided(record: &Record) -> bool {
    let is_as_born = record.id().is_null() || has_no_components(&later_components(&record.version));
    record.acked && record.version.birth.is_some() && is_as_born
}

/// Whether the later components purge the attempt, considering the guards of its birth and later ones.
fn is_purged(record: &Record, later: &Version) -> bool {
    let born = record.version.birth.as_ref().map(|b| &b.guards);
    let mut guards = later.later_guards.clone();
    born.into_iter().for_each(|b| guards.join(b));
    later.purges.effective(&guards).is_some()
}

/// The state machine that determines whether one write attempt is committed or aborted. A drive that does not answer
/// counts towards neither outcome.
#[derive(Clone, Debug)]
pub struct AttemptResolver {
    quorum: SetQuorum,
    epoch: u64,
    attempt: AttemptId,
    /// The order of the attempt's version, if that is a null version.
    null_order: Option<Order>,
    /// How many drives must have the record and their shard before the record may be forwarded to the others.
    holders_needed: usize,
    has_bytes: bool,
    held: u64,
    /// A bitmask of the drives that store the attempt and, according to their own record, their shard.
    with_shard: u64,
    denied: u64,
    /// Drives with the attempt's withdrawal mark. They deny it even if they hold it (rule 32).
    withdrawn: u64,
    /// A bitmask of the non-voting drives that lack the attempt. They have replaced drives that may have stored it.
    replaced: u64,
    fate: Option<AttemptFate>,
}

/// The outcome of a write attempt that no quorum can decide because drives were replaced (rule 24).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossVerdict {
    /// The attempt cannot have been committed, so it is aborted.
    Abort,
    /// The attempt may have been committed, so it must be committed now. The exception is when a later conditional
    /// write proves that it was not committed.
    Adopt,
}

/// The request to send to a drive that does not have an undecided write attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Challenge {
    /// Ask the drive to store the attempt, or else refuse it permanently.
    Forward,
    /// Ask the drive to refuse the attempt permanently, unless it has stored it by now.
    Fence,
}

impl AttemptResolver {
    /// Starts determining whether the write attempt in `record` is committed or aborted.
    pub fn new(quorum: impl Into<SetQuorum>, epoch: u64, record: &Record) -> Self {
        let quorum = quorum.into();
        let has_bytes = !record.blobs.is_empty();
        let holders_needed = quorum.shards_to_copy(&record.blobs);
        let attempt = (record.id(), record.ballot);
        let born = record.version.birth.as_ref().filter(|_| attempt.0.is_null());
        AttemptResolver {
            quorum,
            epoch,
            attempt,
            null_order: born.map(|b| b.order.clone()),
            holders_needed,
            has_bytes,
            held: 0,
            with_shard: 0,
            denied: 0,
            withdrawn: 0,
            replaced: 0,
            fate: None,
        }
    }

    /// Counts the state that a drive returned for a plain read. If the drive lacks the write attempt, that is not a
    /// vote against it, because the drive has not promised to refuse it. A partial view must include the version
    /// [`MARK`](super::withdrawal::MARK).
    pub fn view(&mut self, slot: usize, view: &KeyView) -> Option<AttemptFate> {
        if view.aborted(self.attempt.0, self.attempt.1) {
            self.fate = Some(AttemptFate::Aborted);
        } else if view.tombstoned(self.attempt.0) {
            self.fate = Some(AttemptFate::Tombstoned);
        } else if let Some(held) = view.held(self.attempt.0, self.attempt.1) {
            self.held |= u64::from(!held.is_staged()) << slot;
            self.with_shard |= u64::from(held.missing & (1 << slot) == 0) << slot;
            if held.acked {
                self.fate = Some(AttemptFate::Committed);
            }
        } else if self.is_hidden(view) {
            self.fate = Some(AttemptFate::Superseded);
        }
        if view.withdrawn(self.attempt.1) {
            self.withdrawn |= 1 << slot;
            self.denied |= 1 << slot;
        }
        self.held &= !self.withdrawn;
        self.fate()
    }

    fn is_at_or_below(&self, other: &Record) -> bool {
        self.null_order.as_ref() <= other.version.birth.as_ref().map(|birth| &birth.order)
    }

    /// Whether the drive holds a committed null version above this null attempt, or a later move of the attempt's version.
    fn is_hidden(&self, view: &KeyView) -> bool {
        let (id, ballot) = self.attempt;
        if view
            .records
            .iter()
            .any(|r| r.acked && r.id() == id && r.ballot > ballot && r.is_moved() && self.is_at_or_below(r))
        {
            return true;
        }
        let Some(mine) = &self.null_order else { return false };
        let above = |r: &&EncodedRecord| r.version.birth.as_ref().is_some_and(|b| b.order > *mine);
        view.records.iter().filter(|r| r.id().is_null() && r.acked).any(|r| above(&r))
    }

    /// Counts a drive's reply to a [`Challenge`].
    pub fn reply(&mut self, slot: usize, reply: &DriveReply) -> Option<AttemptFate> {
        if reply.epoch != self.epoch || matches!(reply.verdict, DriveVerdict::Epoch { .. }) {
            return None; // It decides nothing: the read fails and its client tries again.
        }
        match reply.verdict {
            DriveVerdict::Held { acked: true } => self.fate = Some(AttemptFate::Committed),
            DriveVerdict::Ok | DriveVerdict::Held { acked: false } => self.held |= (1 << slot) & !self.withdrawn,
            // `Gone` means that the version was permanently deleted, and its tombstone garbage-collected (rule 20).
            DriveVerdict::Gone | DriveVerdict::Aborted => self.fate = Some(AttemptFate::Aborted),
            DriveVerdict::Tombstoned => self.fate = Some(AttemptFate::Tombstoned),
            DriveVerdict::Denied | DriveVerdict::Stale { .. } if reply.voting => self.denied |= 1 << slot,
            DriveVerdict::Denied | DriveVerdict::Stale { .. } => self.replaced |= 1 << slot,
            _ => {}
        }
        self.fate()
    }

    /// Returns the write attempt's outcome, or `None` if the replies so far do not decide it (commit protocol rule 23).
    pub fn fate(&self) -> Option<AttemptFate> {
        if self.fate.is_some() {
            return self.fate;
        }
        if self.held.count_ones() as usize >= self.quorum.write() {
            return Some(AttemptFate::Committed);
        }
        (self.denied.count_ones() as usize >= self.quorum.read()).then_some(AttemptFate::Aborted)
    }

    /// Decides a write attempt that is still undecided because drives were replaced (commit protocol rule 24). Returns
    /// `None` unless all drives have answered.
    pub fn after_loss(&self) -> Option<LossVerdict> {
        let count = |drives: u64| drives.count_ones() as usize;
        if count(self.held | self.denied | self.replaced) < self.quorum.n {
            return None;
        }
        match count(self.held | self.replaced) < self.quorum.write() {
            true => Some(LossVerdict::Abort),
            false => Some(LossVerdict::Adopt),
        }
    }

    /// Whether an attempt of an earlier primary can only be decided by adopting it (rule 38). `read` is a bitmask of the
    /// voting drives whose views were counted.
    pub fn needs_adoption(&self, read: u64) -> bool {
        let count = |drives: u64| drives.count_ones() as usize;
        // With R holders, the attempt cannot have been hidden from an earlier adoption. Three nodes cannot demand as many,
        // and use absence marks instead (rule 52).
        let has_enough_holders = self.quorum.is_on_three_nodes() || count(self.held) >= self.quorum.read();
        self.fate().is_none()
            && self.withdrawn == 0
            && count(read) >= self.quorum.write()
            && count(read & !self.held) < self.quorum.read()
            && has_enough_holders
            && count(self.with_shard) >= self.holders_needed
    }

    /// Returns the outcome that some drive has recorded. Unlike [`fate`](Self::fate), it does not count votes.
    pub fn recorded_fate(&self) -> Option<AttemptFate> {
        self.fate
    }

    /// Returns the epoch in which the attempt is being resolved.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Chooses whether the drives that lack the write attempt are asked to store it or to refuse it. `answered` is the
    /// number of drives that are responding. A record is forwarded without its shards, so a record with data is only
    /// forwarded if too few drives could refuse it to abort it.
    pub fn challenge(&self, answered: usize) -> Challenge {
        let (held, with_shard) = (self.held.count_ones() as usize, self.with_shard.count_ones() as usize);
        let refusable = answered.saturating_sub(held) >= self.quorum.read();
        if held == 0 || with_shard < self.holders_needed || (self.has_bytes && refusable) || self.withdrawn != 0 {
            Challenge::Fence
        } else {
            Challenge::Forward
        }
    }
    /// Returns a bitmask of the drives that store the attempt.
    pub fn holders(&self) -> u64 {
        self.held
    }
    /// Returns a bitmask of the drives that store both the attempt and their shard of it.
    pub fn holders_with_shard(&self) -> u64 {
        self.with_shard
    }
}
