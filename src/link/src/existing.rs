//! Tracks a link's backfill: the scan that replicates versions which existed before the rule covered them.
//!
//! A backfill starts when the rule's scope widens, or when a new rule finds many objects.
//! It reads the change feed from the beginning up to the link's
//! position at that moment, and its progress is part of the checkpoint. Backfilled changes queue behind live ones and
//! use at most half of the send window. If the link's feed position has expired, the backfill compares every key with
//! the peer instead, and its position is a key.
use super::lag::Pending;
use super::planted::{self, Planted};
use super::progress::Progress;
use super::{BackfillScan, ExistingPass, Millis, Reach, Scope, Since};
use storage_core::feed::Cursor;

/// The first batch number of a backfill. Live batches from the change feed never reach this number, so the two cannot collide.
pub(super) const FIRST_PLACE: u64 = 1 << 62;

/// A link's backfill state: which existing versions are already covered, and the scan that replicates the rest.
#[derive(Debug, Default)]
pub(super) struct Existing {
    /// The scope in which every version is at the peer, in transit, or part of the running backfill. `None` if the link
    /// sends only what has changed since the rule started.
    covered: Option<Scope>,
    /// The starting point of replication, if `covered` is `None`.
    since: Option<Since>,
    pass: Option<Pass>,
    /// Whether a backfill has compared keys since the link was loaded. The positions in `progress` may then be keys,
    /// which cannot serve as the checkpoint's floor.
    has_compared: bool,
    /// A backfill may have left part of the scope to live replication.
    has_skipped: bool,
    /// The progress of the backfill's batches. All backfills since the link was loaded share it, so that retry rows
    /// from an earlier one can still release their batch.
    pub(super) progress: Progress,
    /// The changes that the backfill has read but that have not reached the peer yet.
    pub(super) pending: Pending,
    /// The number of backfill changes in flight.
    pub(super) in_flight: usize,
    /// Whether the code that runs the link was last asked to read for the backfill.
    is_reading: bool,
    /// How often the link has discarded the changes that it had read.
    pub(super) rewinds: u64,
}

#[derive(Debug)]
struct Pass {
    until: Cursor,
    except: Option<Scope>,
    /// Whether the backfill has read every change up to `until`.
    is_read: bool,
    compares: bool,
}

impl Existing {
    /// Restores the backfill state from the journal. If none was saved, `scope` (the rule's current scope) counts as covered.
    pub(super) fn load(reach: Option<Reach>, scope: Option<Scope>) -> Self {
        let Reach { covered, since, existing } = reach.unwrap_or(Reach { covered: scope, ..Reach::default() });
        let cursor = existing.as_ref().and_then(|e| e.cursor.clone());
        let has_compared = existing.as_ref().is_some_and(|e| e.compares);
        // The journal does not say what a backfill skipped under an earlier rule.
        let has_skipped = existing.as_ref().is_some_and(|e| e.except.is_some() || e.cursor.is_some());
        let pass =
            existing.map(|it| Pass { until: it.until, except: it.except, is_read: false, compares: it.compares });
        let progress = Progress::numbered_from(FIRST_PLACE, cursor);
        Existing { covered, since, pass, has_compared, has_skipped, progress, ..Existing::default() }
    }

    /// Returns the backfill state to save in the journal.
    pub(super) fn reach(&self) -> Reach {
        let saved = |p: &Pass| {
            let cursor = self.progress.cursor();
            ExistingPass { cursor, until: p.until.clone(), except: p.except.clone(), compares: p.compares }
        };
        let (covered, since) = (self.covered.clone(), self.since.clone());
        Reach { covered, since, existing: self.pass.as_ref().map(saved) }
    }

    /// Applies the rule's new `scope` from `now` on. If the scope widened and existing objects are to be replicated
    /// (`is_wanted`), starts a backfill up to the link's cursor `settled`. The caller must first discard all changes
    /// that it has read.
    pub(super) fn apply_scope(&mut self, scope: Scope, settled: Option<Cursor>, is_wanted: bool, now: Millis) {
        if self.is_comparing() {
            return self.apply_scope_to_comparison(scope, is_wanted);
        }
        let earlier = self.covered.take();
        // The scope that has been replicated without a gap. What a running backfill has yet to send does not count.
        let sent = match &self.pass {
            Some(pass) => pass.except.clone(),
            None => earlier.clone(),
        };
        if !is_wanted {
            self.pass = None;
            let earlier = self.since.take();
            let remade = earlier.as_ref().and_then(|s| s.remade);
            // Permanent deletes come and go with the peer's release, which must not make the link forget its objects.
            // Continuous verification sends those that it has skipped.
            let at = earlier.filter(|s| scope.has_objects_within(&s.scope)).map_or(now, |s| s.at);
            match sent {
                Some(sent) if scope.has_objects_within(&sent) => self.covered = Some(scope),
                _ => self.since = Some(Since { at, scope, remade }),
            }
            return;
        }
        self.since = None;
        let is_widened = earlier.as_ref().is_none_or(|earlier| !scope.is_within(earlier))
            && !planted::has(Planted::WidenedSendsNothing);
        // A scope that the new one does not cover in full has a gap from now on.
        let sent = sent.filter(|sent| sent.is_within(&scope));
        match (settled, &mut self.pass) {
            (Some(until), _) if is_widened => {
                self.progress.restart();
                self.has_skipped |= sent.is_some();
                self.pass = Some(Pass { until, except: sent, is_read: false, compares: false });
            }
            (_, Some(pass)) => pass.except = sent,
            // Nothing new is covered, or the link is at the beginning of the feed and will read everything anyway.
            (_, None) => {}
        }
        self.covered = Some(scope);
    }

    /// Applies the rule's new `scope` to a running comparison. The comparison finds what the change feed has lost, so
    /// it continues even if the rule skips existing objects. It restarts at the first key if the scope has widened.
    fn apply_scope_to_comparison(&mut self, scope: Scope, is_wanted: bool) {
        let earlier = match &self.since {
            // The rule did not copy existing objects before, and now does.
            Some(_) if is_wanted => None,
            Some(since) => Some(&since.scope),
            None => self.covered.as_ref(),
        };
        if earlier.is_none_or(|earlier| !scope.is_within(earlier)) {
            self.progress.restart();
        }
        match self.since.take().filter(|_| !is_wanted) {
            // What was covered later is sent from the same early time as the rest: too much rather than too little.
            Some(since) => self.since = Some(Since { scope, ..since }),
            None => self.covered = Some(scope),
        }
    }

    /// Starts a backfill that compares every key with the peer, because the link's feed position expired and reading
    /// resumes at `until`. The caller must first discard all changes that it has read.
    pub(super) fn compare(&mut self, until: Cursor) {
        self.progress.restart();
        self.pass = Some(Pass { until, except: None, is_read: false, compares: true });
        self.has_compared = true;
    }

    /// Records that a comparison found all versions in the scope `held` at the peer, regardless of age. If the bucket
    /// was recreated and `held` includes the rule's `scope`, the bucket's objects no longer count as unreplicated. This
    /// has no effect on a rule that does not replicate existing objects.
    pub(super) fn covered_by(&mut self, held: &Scope, scope: Scope) {
        if self.remade().is_some() && self.pass.is_none() && scope.is_within(held) {
            (self.since, self.covered) = (None, Some(scope));
        }
    }
    /// If the link detected that its bucket was deleted and recreated, returns the rule's generation at that time.
    pub(super) fn remade(&self) -> Option<u64> {
        self.since.as_ref()?.remade
    }
    /// Whether a backfill is running that compares every key with the peer.
    pub(super) fn is_comparing(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.compares)
    }

    /// Returns the cutoff time: versions last changed before it are not replicated. `None` if existing versions are
    /// replicated too.
    pub(super) fn since(&self) -> Option<Millis> {
        self.since.as_ref().map(|since| since.at)
    }
    /// Returns the scope that the backfill skips, because it was already being replicated before the backfill started.
    pub(super) fn except(&self) -> Option<&Scope> {
        self.pass.as_ref()?.except.as_ref()
    }
    /// Whether the backfill is still running or has failed versions. Either keeps the checkpoint's `floor` from advancing.
    pub(super) fn holds_floor(&self) -> bool {
        self.pass.is_some() || self.progress.has_holds()
    }
    /// Returns the backfill's low-water mark: the feed position before which everything it read is replicated. After a
    /// key comparison this is `None` (the start of the feed), because those positions are keys.
    ///
    /// A backfill can overtake live replication, whose low-water mark is `live`. The changes that it skipped are
    /// replicated only up to there, so the result is also `None` unless `live` is known to be ahead.
    pub(super) fn floor(&self, live: Option<&Cursor>) -> Option<Cursor> {
        let floor = self.progress.floor().filter(|_| !self.has_compared)?;
        (!self.has_skipped || live?.has_passed(&floor)).then_some(floor)
    }
    /// Whether the code that runs the link has been asked to read changes for the backfill.
    pub(super) fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Records that the backfill has read all of its changes.
    pub(super) fn finish_reading(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.is_read = true;
        }
    }
    /// Ends the backfill if it has read everything and each of its versions is replicated or has a retry row.
    pub(super) fn close(&mut self) {
        if self.pass.as_ref().is_some_and(|p| p.is_read) && self.progress.is_settled() {
            self.pass = None;
        }
    }
    /// Discards the backfill's unfinished changes so that they are read again. Returns the batch number that their
    /// retry rows now belong to, and whether the code that runs the link must stop reading for the backfill.
    pub(super) fn rewind(&mut self) -> (Option<u64>, bool) {
        (self.pending, self.in_flight) = (Pending::default(), 0);
        self.rewinds += 1;
        if let Some(pass) = &mut self.pass {
            pass.is_read = false;
        }
        (self.progress.rewind(), std::mem::take(&mut self.is_reading))
    }

    /// Decides whether reading for the backfill must start (`Some(Some(scan))`), stop (`Some(None)`) or stay as it is
    /// (`None`). `has_room` says whether the queue can accept more changes.
    pub(super) fn update_reading(&mut self, has_room: bool) -> Option<Option<BackfillScan>> {
        let wanted = self.survey().filter(|_| has_room);
        let was_reading = std::mem::replace(&mut self.is_reading, wanted.is_some());
        (self.is_reading != was_reading).then_some(wanted)
    }

    /// Returns the backfill's read position while it has more to read, so that the caller can count the remaining versions.
    pub(super) fn survey(&self) -> Option<BackfillScan> {
        let pass = self.pass.as_ref().filter(|p| !p.is_read)?;
        let cursor = self.progress.taken().cloned();
        Some(BackfillScan { cursor, until: pass.until.clone(), compares: pass.compares })
    }
    /// Returns the commit time up to which the backfill is complete. It is `Millis::MAX` if no backfill is running, and
    /// 0 if the backfill compares keys with the peer, because keys are not in commit order.
    pub(super) fn complete_through(&self) -> Millis {
        match &self.pass {
            Some(pass) if pass.compares => 0,
            Some(_) => self.progress.newest_completed(),
            None => Millis::MAX,
        }
    }
}
