//! The sending half of the link's state machine. It starts the transfers that the window allows, and handles each
//! result by completing the change, creating a retry row or requeueing it. `machine/intake.rs` handles reading.
use crate::planted::{self, Planted};
use crate::retry::{CLOCK_AHEAD, ROWS_MAX, RowId};
use crate::scope::{self, Item};
use crate::sequence::Stage;
use crate::{Action, Failure, Machine, Millis, Outcome, PushId, Reason, Settings, Why};

/// How long sending pauses after a transfer reports that the peer is gone. Normally `PeerDown` arrives before the pause ends.
const PEER_GONE_PAUSE_MS: Millis = 1_000;

/// A transfer to the peer that is awaiting its response.
#[derive(Debug)]
pub(crate) struct Flight {
    pub(super) key: String,
    pub(super) weight: u64,
    pub(crate) load: Load,
}

#[derive(Debug)]
pub(crate) enum Load {
    Change(Item),
    Row(RowId),
    /// A live change in commit order, by its number.
    Ordered(u64),
    /// A transfer for a retry row that has changed since, and so needs another one.
    Outdated(RowId),
}

impl Flight {
    fn is_row(&self) -> bool {
        matches!(self.load, Load::Row(_) | Load::Outdated(_))
    }
    fn is_existing(&self) -> bool {
        matches!(&self.load, Load::Change(item) if item.is_existing())
    }
}

impl Machine {
    /// Returns bytes to the bandwidth limit, because the peer took them from its own data.
    pub(super) fn refund(&mut self, bytes: u64) {
        if let Some(rate) = self.settings.bandwidth {
            self.pacer.refund(bytes, rate);
        }
    }

    /// Sends the retries that are due. They have priority over new changes, but use at most half of the send window.
    pub(super) fn push_rows(&mut self, now: Millis, out: &mut Vec<Action>) {
        let most = (self.settings.window_versions / 2).max(1).saturating_sub(self.in_flight_rows);
        for id in self.rows.due(now, most) {
            let weight = scope::weight(self.rows.get(&id).map_or(0, |r| r.bytes));
            if !self.may_start(now, weight) {
                return;
            }
            // Only one version of a key is in flight at a time.
            if !self.queue.take_off(&id.0) {
                continue;
            }

            self.rows.mark_in_flight(&id);
            let (key, version_id) = id.clone();
            let row = self.rows.get(&id).map(|row| (row.pending_since, row.traceparent.clone()));
            let (pending_since, traceparent) = row.unwrap_or((now, None));
            let id = self.start_transfer(now, Flight { key: key.clone(), weight, load: Load::Row(id) });
            out.push(Action::PushRow { id, key, version_id, pending_since, traceparent });
        }
    }

    pub(super) fn push_changes(&mut self, now: Millis, out: &mut Vec<Action>) {
        while let Some(next) = self.queue.peek() {
            let weight = scope::weight(next.bytes());
            if next.is_existing() && !self.has_backfill_capacity(weight) {
                return;
            }
            let could_not_be_retried = self.rows.len() >= ROWS_MAX;
            if could_not_be_retried || !self.may_start(now, weight) {
                return;
            }

            let item = self.queue.pop().expect("the queue was just checked to be non-empty");
            if self.settings.by_arrival && self.rows.has_other_of_key(item.key(), item.change.version.id) {
                self.wait_for_older(now, item);
                continue;
            }

            let change = item.change.clone();
            let id = self.start_transfer(now, Flight { key: item.key().to_string(), weight, load: Load::Change(item) });
            out.push(Action::Push { id, change, placement: None });
        }
    }

    /// Turns a change into a retry row because an older version of its key has failed, so that it delays only its own key.
    fn wait_for_older(&mut self, now: Millis, item: Item) {
        let row = item.row_id();
        self.make_row(&row, &item);
        self.progress_of(item.batch).finish(item.batch);
        self.rows.wait(&row, now);
        self.release_key(&row.0, None);
    }

    /// A backfill leaves half of the window's versions and a sixteenth of its bytes to live changes.
    fn has_backfill_capacity(&self, weight: u64) -> bool {
        let Settings { window_versions, window_bytes, .. } = self.settings;
        let fits = self.in_flight_bytes.saturating_add(scope::room(weight)) <= window_bytes - window_bytes / 16;
        self.existing.in_flight == 0 || (fits && self.existing.in_flight < window_versions / 2)
    }

    /// Whether the bandwidth limit and the send window allow another transfer.
    pub(super) fn may_start(&self, now: Millis, weight: u64) -> bool {
        self.pacer.ready_at() <= now && self.window_has_room(weight)
    }

    fn window_has_room(&self, weight: u64) -> bool {
        let Settings { window_versions, window_bytes, .. } = self.settings;
        let fits = self.in_flight_bytes.saturating_add(scope::room(weight)) <= window_bytes;
        self.flights.is_empty() || (fits && self.flights.len() < window_versions)
    }

    pub(super) fn start_transfer(&mut self, now: Millis, flight: Flight) -> PushId {
        let id = self.next_push;
        self.next_push += 1;
        self.in_flight_bytes += scope::room(flight.weight);
        self.in_flight_rows += usize::from(flight.is_row());
        self.existing.in_flight += usize::from(flight.is_existing());
        self.pacer.spend(now, flight.weight, self.settings.bandwidth);
        self.flights.insert(id, flight);
        id
    }

    pub(super) fn on_pushed(&mut self, id: PushId, outcome: Outcome, out: &mut Vec<Action>) {
        let Some(flight) = self.land(id) else { return };
        if !matches!(flight.load, Load::Ordered(_)) {
            self.release_key(&flight.key, None);
        }

        let is_backfill = flight.is_existing();
        let (row, done) = match flight.load {
            Load::Change(item) => {
                let since = item.change.pending_since;
                let bytes = item.bytes();
                self.pending_of(&item).remove(since, bytes);
                self.count_delivered(&item, outcome);
                self.progress_of(item.batch).finish(item.batch);
                ((flight.key, item.change.version.id), Some((since, bytes)))
            }
            Load::Row(row) => (row, None),
            Load::Ordered(number) => return self.on_staged(number, outcome),
            Load::Outdated(row) => return self.rows.land(&row),
        };

        // A live change carries everything this site knows of its version, so the version's row is done too. A backfilled
        // change queues behind live ones, and may have been read before the change that failed.
        if is_backfill {
            self.rows.make_due(&row);
        }
        let finished = if is_backfill { None } else { self.rows.remove(&row) };
        let row = finished.map(|entry| {
            self.progress_of(entry.place).release(entry.place);
            (entry.row.pending_since, entry.row.bytes)
        });

        if let Some((pending_since, bytes)) = done.or(row) {
            out.push(Action::Done { outcome, pending_since, bytes });
        }
        self.clear_error();
    }

    pub(super) fn clear_error(&mut self) {
        if self.rows.len() + self.sequence.failures.len() == 0 {
            self.last_error = None;
        }
    }

    pub(super) fn on_failed(&mut self, now: Millis, id: PushId, failure: Failure) {
        let Some(flight) = self.land(id) else { return };
        if failure == Failure::PeerGone {
            self.paused_until = now.saturating_add(PEER_GONE_PAUSE_MS);
            return match flight.load {
                Load::Change(item) => self.release_key(&flight.key, Some(item)),
                Load::Ordered(number) => self.sequence.set(number, Stage::Waiting),
                Load::Row(row) | Load::Outdated(row) => {
                    self.rows.land(&row);
                    self.release_key(&flight.key, None);
                }
            };
        }

        let failure = match failure {
            Failure::ClockAhead { .. } if planted::has(Planted::ClockAheadParked) => {
                Failure::Refused(Why::new(Reason::ClockAhead, CLOCK_AHEAD))
            }
            other => other,
        };

        let row = match flight.load {
            Load::Change(item) => {
                let row = (flight.key, item.change.version.id);
                self.make_row(&row, &item);
                self.progress_of(item.batch).finish(item.batch);
                row
            }
            Load::Row(row) | Load::Outdated(row) => row,
            Load::Ordered(number) => return self.on_stalled(now, number, &failure),
        };

        self.release_key(&row.0, None);
        self.rows.fail(&row, now, self.seed, &failure);
        self.last_error = self.rows.get(&row).map(|r| r.last_error.clone());
    }

    /// Makes or updates the row of a failed change. Call it before the batch is finished: the cursor may pass a
    /// change only once its row exists.
    pub(super) fn make_row(&mut self, row: &RowId, item: &Item) {
        let since = item.change.pending_since;
        let bytes = item.bytes();
        let traceparent = item.change.traceparent.clone();
        self.pending_of(item).remove(since, bytes);
        if planted::has(Planted::CursorPastFailed) {
            return;
        }

        if self.rows.get(row).is_some() {
            self.rows.merge(row, (since, bytes, traceparent));
        } else {
            let floor = self.progress_of(item.batch).hold(item.batch);
            self.rows.make(row.clone(), (since, bytes, traceparent), item.batch, floor);
        }
    }

    fn release_key(&mut self, key: &str, back: Option<Item>) {
        self.queue.land(key, back, self.settings.by_arrival);
    }

    /// Removes a transfer from those in flight and returns it. Returns `None` if a rewind has discarded it.
    pub(super) fn land(&mut self, id: PushId) -> Option<Flight> {
        let flight = self.flights.remove(&id)?;
        self.in_flight_bytes -= scope::room(flight.weight);
        self.in_flight_rows -= usize::from(flight.is_row());
        self.existing.in_flight -= usize::from(flight.is_existing());
        Some(flight)
    }
}
