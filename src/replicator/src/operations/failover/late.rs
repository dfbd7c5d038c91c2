//! Tracks the writes of a lost site that arrived only after a forced failover, until an operator has decided on each.
//!
//! Nothing lists these writes. `search` finds candidates in a bucket's change feed, and `key` concludes from the versions of
//! each whether its late write is pending. Any member can therefore answer, also after a failback or a resync. The members share
//! only the group's [`Incidents`]: when each site was lost, what was dismissed, and the count that `counting` keeps current.
//! `review` lists the late writes and carries out decisions. `unsent` opens an incident where nobody has forced a failover.
mod counting;
mod key;
mod review;
mod search;
mod unsent;

pub use review::{Query, Review};
pub(crate) use unsent::{Unsent, UnsentDelete};

use super::groups::Groups;
use super::votes::Votes;
use crate::error::AdminError;
use crate::monitoring::received::Receipts;
use isthmus_backend::{Error, Store};
use isthmus_drill::is_canary;
use isthmus_report::consistency::ReplicaState;
use isthmus_report::failover::{
    DEFAULT_GROUP, GroupReport, GroupState, LateSummary, Remark, Situation, Topic, late_writes,
};
use isthmus_report::received::Received;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_model::version::{Version, VersionKind};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::recovery_window::source_id;
use storage_object::site_roles::{Group, Incident, Incidents};

/// The late writes of a site's groups.
pub struct Late {
    groups: Arc<Groups>,
    votes: Arc<Votes>,
    received: Arc<Receipts>,
    pub(crate) unsent: Arc<Unsent>,
    starts: search::Starts,
    schedule: counting::Schedule,
}

/// One incident, with what this site knows about its group.
#[derive(Clone, Copy)]
struct Case<'a> {
    group: &'a str,
    own: &'a Group,
    incidents: &'a Incidents,
    incident: &'a Incident,
}

impl Case<'_> {
    /// Whether the lost site is still a member, and may have late writes that it has not sent to this site.
    fn is_awaited(&self) -> bool {
        let Incident { site, returned_at, .. } = self.incident;
        if self.incident.is_unforced() || !self.own.consent.peers.contains(site) {
            return false;
        }
        let Some(outage) = self.own.outages.get(site) else { return false };

        // A site that has returned from this incident can be lost again, which is another one.
        let is_later_outage = returned_at.is_some_and(|end| outage.forced_at > end);
        outage.returned_at.is_none() && !is_later_outage
    }
}

/// Why a key is written again.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    /// To hide a late write. The new version must be dated after this time.
    Cover { after_millis: u64 },
    /// To make a late write current. The new version must be dated after this time.
    Accept { after_millis: u64 },
}

impl Late {
    pub(super) fn new(votes: Arc<Votes>, received: Arc<Receipts>, unsent: Arc<Unsent>) -> Self {
        let groups = votes.groups.clone();
        Late { groups, votes, received, unsent, starts: Default::default(), schedule: Default::default() }
    }

    fn store(&self) -> &dyn Store {
        &*self.groups.store
    }

    /// Returns the unforced incidents that are shown with a group. They belong to the default one, even if it is not declared.
    fn unforced(&self, group: &str) -> Incidents {
        if group == DEFAULT_GROUP { self.unsent.incidents() } else { Incidents::default() }
    }

    /// Describes the default group of a site that has not declared it, if there is anything to say about late writes.
    pub(super) fn implicit_report(&self) -> Option<GroupReport> {
        let own = self.unsent.implicit_group();
        let mut report = GroupReport::new(DEFAULT_GROUP, &own, own.role(0), &[], self.groups.clock.now_millis());
        report.situation =
            Situation { state: GroupState::Writable, site: own.site, is_writable: true, ..Situation::default() };
        self.describe(&mut report);
        (!report.notes.is_empty()).then_some(report)
    }

    /// Adds the late writes to a group's report.
    pub(super) fn describe(&self, report: &mut GroupReport) {
        let mut incidents = self.groups.incidents(&report.group);
        incidents.all.extend(self.unforced(&report.group).all);
        let is_external = self.store().external().is_some();
        report.late_writes = LateSummary { is_external, ..LateSummary::of(&incidents) };
        if let Some(note) = LateSummary::note(&report.group, &incidents) {
            if report.late_writes.pending > 0 {
                report.remarks.push(Remark { topic: Topic::LateWrites, message: note.clone() });
            }
            report.notes.insert(0, note);
        }
    }

    /// Lists the buckets that an incident may concern, and that have a change feed.
    async fn buckets_of(&self, Case { own, incident, .. }: Case<'_>) -> Result<BTreeSet<String>, AdminError> {
        if incident.is_unforced() {
            return Ok(incident.covered_buckets.clone());
        }
        let mut names = match self.store().external() {
            Some(store) => store.watched_names(),
            None => self.votes.bucket_names(false).await?,
        };
        names.retain(|bucket| own.buckets().contains(bucket) && !is_canary(bucket));
        Ok(names)
    }

    /// Changes one incident at this site, from where the change reaches the other members.
    async fn amend(&self, case: Case<'_>, change: impl FnOnce(&mut Incident)) -> Result<(), AdminError> {
        let mut incident = case.incident.clone();
        change(&mut incident);
        if incident.is_unforced() {
            return self.unsent.add(incident).await;
        }
        self.groups.add_incidents(case.group, &Incidents { all: vec![incident], ..Default::default() }).await
    }
}

/// Adds a version that repeats `wanted`, or else a delete marker, if the key's latest version is still `current`.
pub(crate) async fn write_again(
    store: &dyn Store,
    (bucket, key): (&str, &str),
    current: Option<&Version>,
    wanted: Option<&Version>,
    purpose: Purpose,
) -> Result<Restored, Error> {
    let is_object = |version: &&Version| version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
    let source = match wanted.filter(is_object) {
        Some(object) => RestoreSource::Stored { bucket: bucket.into(), id: source_id(object) },
        None => RestoreSource::Marker,
    };
    let expected = current.and_then(|version| version.birth.as_ref()).map(|birth| birth.order.clone());
    let is_cover = matches!(purpose, Purpose::Cover { .. });
    let restore = Restore { bucket: bucket.into(), key: key.into(), expected, source, tags: None, is_cover };

    // The bundled store dates the version by its clock.
    let (Purpose::Cover { after_millis } | Purpose::Accept { after_millis }) = purpose;
    match store.external() {
        Some(external) => Box::pin(isthmus_backend::external::write_again(external, restore, after_millis)).await,
        None => store.restore_version(restore, None).await,
    }
}

/// Returns a command for each bucket that a `lost` writer has replicated out of order, and that was complete at a known time.
pub(super) fn undo_commands(name: &str, own: &Group, lost: &BTreeSet<String>, received: &[Received]) -> Vec<String> {
    let was_writer = |site: &String| own.term.active.as_ref().is_none_or(|active| active == site);
    let senders = received.iter().filter(|it| lost.contains(&it.site) && was_writer(&it.site));

    let mut buckets = BTreeSet::new();
    for it in senders.flat_map(|sender| &sender.buckets) {
        let is_in_group = own.buckets().contains(&it.bucket) && !is_canary(&it.bucket);
        if is_in_group && it.state != ReplicaState::Consistent && it.until.is_some() {
            buckets.insert(&it.bucket);
        }
    }
    buckets.into_iter().map(|bucket| format!("{} --undo {bucket} --yes", late_writes::command(name))).collect()
}
