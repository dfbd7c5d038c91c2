//! Saves a group's incidents, keeps their counts of pending keys current, and closes them.
//!
//! The active site counts, and the other members report its count. Closing is final, and ends the protection from expiry. So a
//! count is only complete, and only replaces another site's, if this site is known to have all the versions in question.
use super::search::Search;
use super::{Case, Late};
use crate::error::AdminError;
use isthmus_drill::is_canary;
use isthmus_report::failover::{DEFAULT_GROUP, LateState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::site_roles::{Group, Incident, Incidents, Tally};
use tokio::time::{Instant, sleep};

/// The pause between two looks at the groups.
const INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two looks at the unforced incidents.
const UNFORCED_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two counts while late writes may still arrive, and afterwards. A client can settle a key at any time.
const PAUSE_WHILE_ARRIVING: Duration = Duration::from_secs(5);
const PAUSE_WHILE_PENDING: Duration = Duration::from_mins(5);
/// A pause is at least this many times as long as the count took.
const PAUSE_FACTOR: u32 = 50;

/// When each incident is counted again.
#[derive(Default)]
pub(super) struct Schedule {
    /// By group, lost site and time of the failover: the next count, and whether the last one was complete.
    next: Mutex<BTreeMap<(String, String, u64), (Instant, bool)>>,
    /// Held during a count, so that an earlier one cannot replace a later one.
    turn: tokio::sync::Mutex<()>,
}

impl Schedule {
    fn name(case: Case<'_>) -> (String, String, u64) {
        let group = if case.incident.is_unforced() { "" } else { case.group };
        (group.into(), case.incident.site.clone(), case.incident.forced_at)
    }

    /// Makes the next count of an incident due.
    pub fn hurry(&self, case: Case<'_>) {
        self.next.lock().remove(&Self::name(case));
    }

    fn is_due(&self, case: Case<'_>, is_complete: bool) -> bool {
        let next = self.next.lock().get(&Self::name(case)).copied();
        next.is_none_or(|(at, was_complete)| was_complete != is_complete || at <= Instant::now())
    }
}

/// A count in progress. If it fails or is cancelled, the incident is due again.
struct Attempt<'a> {
    schedule: &'a Schedule,
    case: Case<'a>,
    began: Instant,
}

impl<'a> Attempt<'a> {
    /// Starts a count of an incident. Its entry in the schedule is created now, so that a decision during the count can
    /// remove it.
    fn begin(schedule: &'a Schedule, case: Case<'a>, is_complete: bool) -> Self {
        let began = Instant::now();
        schedule.next.lock().insert(Schedule::name(case), (began, is_complete));
        Attempt { schedule, case, began }
    }

    fn finish(self) {
        if let Some((at, is_complete)) = self.schedule.next.lock().get_mut(&Schedule::name(self.case)) {
            // Without an active site, an operator can accept late writes at a site that does not count them.
            let is_steady = *is_complete && !self.case.incident.is_unforced();
            let least = if is_steady { PAUSE_WHILE_PENDING } else { PAUSE_WHILE_ARRIVING };
            *at = Instant::now() + least.max(self.began.elapsed() * PAUSE_FACTOR);
        }
    }
}

impl Late {
    /// Runs until the future is dropped.
    pub(crate) async fn run(&self) {
        tokio::join!(Box::pin(self.follow_groups()), Box::pin(self.follow_unforced()));
    }

    async fn follow_unforced(&self) {
        loop {
            self.unsent.pass().await;
            if let Err(error) = self.count_unforced().await {
                tracing::debug!(%error, "Cannot count the late deletes; will retry.");
            }
            sleep(UNFORCED_INTERVAL).await;
        }
    }

    /// Counts the unforced incidents that are due. Each is counted by the site that has written its covers.
    pub(super) async fn count_unforced(&self) -> Result<(), AdminError> {
        if self.unsent.incidents().open().next().is_none() {
            return Ok(());
        }
        let _turn = self.schedule.turn.lock().await;
        let own = self.unsent.implicit_group();

        // A site that is resyncing may lack its own covers.
        if self.groups.refill.open_loss().is_some() {
            return Ok(());
        }
        for earlier in &self.unsent.incidents().all {
            // No cover follows once all earlier writes of the site have arrived, so the incident is read after that check.
            let was_removed = self.groups.peer_name(&earlier.site).is_none();
            let is_complete = was_removed || self.received.until(&earlier.site, |_| true) > earlier.returned_at;
            let incidents = self.unsent.incidents();
            let is_due_here = |it: &&Incident| {
                (&it.site, it.forced_at) == (&earlier.site, earlier.forced_at)
                    && it.covered_by.as_ref() == Some(&own.site)
            };
            let Some(incident) = incidents.open().find(is_due_here) else { continue };

            let case = Case { group: DEFAULT_GROUP, own: &own, incidents: &incidents, incident };
            if self.schedule.is_due(case, is_complete) {
                let attempt = Attempt::begin(&self.schedule, case, is_complete);
                let tally = self.tally(case, is_complete).await?;
                self.save(case, tally).await?;
                attempt.finish();
            }
        }
        Ok(())
    }

    async fn follow_groups(&self) {
        let mut changes = self.groups.changes();
        let mut worker = None;
        loop {
            let mut groups = self.groups.in_use();
            groups.retain(|(name, _)| !is_canary(name));
            for (name, own) in &groups {
                let incidents = self.completed_incidents(name, own);
                if incidents.open().next().is_none() {
                    // A failure to save them only matters once there is an incident.
                    _ = self.groups.add_incidents(name, &incidents).await;
                    continue;
                }

                let pass = async {
                    self.groups.add_incidents(name, &incidents).await?;
                    Box::pin(self.count(name)).await
                };
                let worker = worker.get_or_insert_with(|| Worker::start("late-writes"));
                worker.try_pass("Cannot count the late writes; will retry.", pass).await;
            }
            if groups.is_empty() { _ = changes.changed().await } else { sleep(INTERVAL).await }
        }
    }

    /// Returns a group's incidents with what only this site can add.
    fn completed_incidents(&self, name: &str, own: &Group) -> Incidents {
        let mut incidents = self.groups.incidents(name);
        let now = self.groups.clock.now_millis();
        incidents.marks_covers_since.entry(own.site.clone()).or_insert(now);

        // A site that was rebuilt has no outage whose end would tell it that a lost member is back.
        if own.term.active.as_ref().is_none_or(|active| *active == own.site) {
            let others = self.groups.others(name);
            for other in others.iter().filter(|it| it.term == own.term && !own.outages.contains_key(&it.site)) {
                incidents.end(&other.site, now);
            }
        }
        incidents
    }

    /// Counts those incidents of a group that are due, if that is this site's task.
    pub(super) async fn count(&self, name: &str) -> Result<(), AdminError> {
        let _turn = self.schedule.turn.lock().await;
        let Some(own) = self.groups.get(name) else { return Ok(()) };
        let incidents = self.groups.incidents(name);

        // An active site on release 0.3 does not count, and is the only kind that does not mark its covers.
        let other_counts = |active: &String| *active != own.site && incidents.marks_covers_since.contains_key(active);
        if own.term.active.as_ref().is_some_and(other_counts) {
            self.schedule.next.lock().retain(|(group, ..), _| group != name);
            return Ok(());
        }

        for incident in &incidents.all {
            let case = Case { group: name, own: &own, incidents: &incidents, incident };
            let is_complete = self.has_all_versions(case);
            if !incident.is_closed && self.schedule.is_due(case, is_complete) && self.may_replace_tally(case) {
                let attempt = Attempt::begin(&self.schedule, case, is_complete);
                let tally = self.tally(case, is_complete).await?;
                self.save(case, tally).await?;
                attempt.finish();
            }
        }
        Ok(())
    }

    /// Whether this site has all late writes of an incident, and their covers.
    fn has_all_versions(&self, case: Case<'_>) -> bool {
        let Case { own, incident, .. } = case;
        let was_removed = incident.site != own.site && !own.consent.peers.contains(&incident.site);
        let has_ended = incident.returned_at.is_some() || was_removed;

        let has_covers = match own.term.active.as_ref().filter(|active| **active != own.site) {
            Some(active) => self.received.until(active, |bucket| own.buckets().contains(bucket)) > incident.returned_at,
            None => true,
        };
        let is_catching_up = own.is_reconciling() || self.groups.refill.open_loss().is_some();
        has_ended && has_covers && !case.is_awaited() && !is_catching_up
    }

    /// Whether this site has what the last count has found. It may not after a data loss, or a switch that skipped a bucket.
    fn may_replace_tally(&self, Case { own, incident, .. }: Case<'_>) -> bool {
        let Some(tally) = incident.tally.as_ref().filter(|tally| tally.total() > 0) else { return true };
        if self.groups.refill.open_loss().is_some() {
            return false;
        }
        let is_of_other_member = own.consent.peers.contains(&tally.site);
        !is_of_other_member || self.received.until(&tally.site, |bucket| tally.may_have(bucket)) > incident.returned_at
    }

    async fn tally(&self, case: Case<'_>, is_complete: bool) -> Result<Tally, AdminError> {
        let incident = case.incident;
        let began = self.groups.clock.now_millis();
        let mut tally = Tally { site: case.own.site.clone(), is_complete, ..Default::default() };
        for bucket in self.buckets_of(case).await? {
            if !incident.may_have_pending(&bucket) {
                continue;
            }

            // The feed has a change for each version of a key.
            let mut pending = BTreeSet::<String>::new();
            let mut search = Search::begin(self, case, &bucket, began).await?;
            while let Some(candidates) =
                search.next(|key| !pending.contains(key) && !incident.is_dismissed(&bucket, key)).await?
            {
                for candidate in candidates {
                    if candidate.history(case).late_key().is_some_and(|it| it.state == LateState::Pending) {
                        pending.insert(candidate.key);
                    }
                }
            }
            tally.add(&bucket, pending.len() as u64);
        }
        Ok(tally)
    }

    async fn save(&self, case: Case<'_>, mut tally: Tally) -> Result<(), AdminError> {
        // A site that was only removed from the group may join again, and then deliver its writes.
        let is_closed = tally.is_complete && tally.total() == 0 && case.incident.returned_at.is_some();
        tally.serial = case.incident.tally.as_ref().map_or(0, |last| last.serial);
        if !is_closed && case.incident.tally.as_ref() == Some(&tally) {
            return Ok(());
        }

        tally.serial = tally.serial.saturating_add(1);
        self.amend(case, |incident| (incident.tally, incident.is_closed) = (Some(tally), is_closed)).await?;
        if is_closed {
            self.starts.forget(case);
        }
        Ok(())
    }
}
