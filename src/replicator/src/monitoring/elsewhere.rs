//! Reports on links owned by another replicator of this site, so that the leader can write the status of all links. The
//! position comes from the journal, and the store counts the backlog after it.
//!
//! The saved position is always slightly stale, so the backlog may be overestimated but never underestimated.
use super::link_status::LinkStatus;
use crate::outbound::refill::Refill;
use crate::outbound::resources::SiteResources;
use crate::outbound::run::{consumer_name, recreated};
use crate::state::signals::{Signal, Subscription, Updates};
use futures::future::join_all;
use isthmus_backend::source::Source;
use isthmus_drill::is_canary;
use isthmus_journal::LinkId;
use isthmus_link::{Checkpoint, RowState};
use isthmus_report::LinkReport;
use isthmus_rule::plan::{LinkName, LinkView};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::clock::SKEW_MAX_MILLIS;

/// How many failed versions of a link are read. The reported number does not exceed it.
const FAILED_MAX: usize = 1_000;
/// How many links are measured at once.
const AT_ONCE: usize = 16;

type Checkpoints = BTreeMap<LinkId, Checkpoint>;

/// The report of a link without a backlog, which holds until its bucket, rule or checkpoint changes.
struct Idle {
    id: LinkId,
    checkpoint: Option<Checkpoint>,
    report: LinkReport,
    signal: Arc<Signal>,
    _subscription: Subscription<Signal>,
}

/// Measures the links that other processes own.
pub(crate) struct Elsewhere {
    shared: SiteResources,
    status: LinkStatus,
    refill: Arc<Refill>,
    idle: Mutex<BTreeMap<LinkName, Idle>>,
}

impl Elsewhere {
    pub fn new(shared: SiteResources, status: LinkStatus, refill: Arc<Refill>) -> Self {
        Elsewhere { shared, status, refill, idle: Mutex::default() }
    }

    /// Reports on the links. Those whose state cannot be determined are omitted.
    pub async fn reports(&self) -> Vec<LinkReport> {
        let Elsewhere { shared, status, .. } = self;
        if !status.links.has_standby() {
            self.idle.lock().clear();
            return Vec::new();
        }
        let (activity, now) = (&status.links.activity, shared.clock.now_millis());
        let is_confirmed = activity.has_many_links() && activity.confirm(now).await;
        let Ok(checkpoints) = shared.journal.links(None).await else { return Vec::new() };
        let (checkpoints, views) = (Checkpoints::from_iter(checkpoints), status.links.views());
        self.idle.lock().retain(|name, _| is_confirmed && views.contains_key(name));
        let standby = status.reports().into_iter().filter(LinkReport::is_standby);
        let mut standby: BTreeMap<_, _> = standby.map(|link| ((link.rule.clone(), link.peer.clone()), link)).collect();
        let (mut all, mut due) = (Vec::new(), Vec::new());
        for (name, view) in &views {
            let Some(link) = standby.remove(&(view.rule.name.clone(), name.peer.clone())) else { continue };
            match self.idle.lock().get(name).filter(|idle| idle.holds(view, &checkpoints)) {
                Some(idle) => all.push(idle.report_at(now, link)),
                None => due.push((name, view, link)),
            }
        }
        for some in due.chunks(AT_ONCE) {
            let measuring: Vec<_> =
                some.iter().map(|(name, view, link)| self.measure(name, view, link, &checkpoints)).collect();
            all.extend(join_all(measuring).await.into_iter().flatten());
        }
        all.sort_by(|a, b| (&a.rule, &a.peer).cmp(&(&b.rule, &b.peer)));
        super::scans::qualify(&*shared.store, &status.links, all)
    }

    async fn measure(
        &self,
        name: &LinkName,
        view: &LinkView,
        link: &LinkReport,
        checkpoints: &Checkpoints,
    ) -> Option<LinkReport> {
        let (links, signal) = (&self.status.links, Arc::default());
        let _subscription = links.activity.others.add(&view.rule.bucket, &signal);
        let source = links.source(name);
        let bucket = source.bucket(&view.rule.bucket).await.ok()?;
        let id = LinkId { rule: view.rule.uid.clone(), bucket: bucket.id, peer: view.far_end() };
        let checkpoint = checkpoints.get(&id).cloned();
        // A link without a checkpoint is at the beginning of the feed.
        let position = checkpoint.clone().unwrap_or_default();
        let report = measured(&self.shared, &*source, &self.refill, link.clone(), view, &id, &position).await?;
        let has_rows = report.parked_versions + report.retry_versions > 0;
        if report.backlog_versions == Some(0) && !has_rows && !view.rule.is_import() {
            self.idle
                .lock()
                .insert(name.clone(), Idle { id, checkpoint, report: report.clone(), signal, _subscription });
        }
        Some(report)
    }
}

impl Idle {
    fn holds(&self, view: &LinkView, checkpoints: &Checkpoints) -> bool {
        self.signal.unread() == Updates::NONE
            && self.report.rule_generation == Some(view.rule.generation)
            && self.id.peer == view.far_end()
            && checkpoints.get(&self.id) == self.checkpoint.as_ref()
            && self.checkpoint.as_ref().is_none_or(|checkpoint| !awaits_backfill(view, checkpoint))
    }

    /// Combines the figures with what this process knows about the link now.
    fn report_at(&self, now: u64, link: LinkReport) -> LinkReport {
        let LinkReport { owner, runs_at_owner, suspended, .. } = link;
        LinkReport { measured_at: now, owner, runs_at_owner, suspended, ..self.report.clone() }
    }
}

async fn measured(
    shared: &SiteResources,
    source: &dyn Source,
    refill: &Refill,
    link: LinkReport,
    view: &LinkView,
    id: &LinkId,
    checkpoint: &Checkpoint,
) -> Option<LinkReport> {
    let settings = view.settings();
    let awaits_resync = !refill.compared(&consumer_name(id)).includes(refill.losses(settings.peer_origin.as_str()));
    if awaits_resync && !is_canary(&view.rule.bucket) || awaits_backfill(view, checkpoint) {
        return None;
    }
    let now = shared.clock.now_millis();
    // Failed versions lie between the floor and the cursor. Without a floor, they may be anywhere in the feed.
    let backlog = source.backlog(&view.rule.bucket, checkpoint.floor.as_ref(), &settings.interest()).await.ok()?;
    let parked_versions = shared.journal.parked(id).await.ok()?;
    let (_, failed) = shared.journal.load(id, FAILED_MAX).await.ok()?;
    let compares = checkpoint.reach.as_ref().and_then(|r| r.existing.as_ref()).is_some_and(|e| e.compares);
    let has_pass = checkpoint.reach.as_ref().is_some_and(|reach| reach.existing.is_some());
    let lag = backlog.oldest_pending_since.map_or(0.0, |at| now.saturating_sub(at) as f64 / 1000.0);
    let is_dated_ahead = backlog.oldest_pending_since > Some(now + SKEW_MAX_MILLIS);
    Some(LinkReport {
        measured_at: now,
        rule_generation: Some(view.rule.generation),
        oldest_pending: backlog.oldest_pending_since,
        // While existing versions are still being sent, only the owner knows how old the oldest is.
        lag_seconds: (!has_pass && !is_dated_ahead).then_some(lag),
        backlog_versions: Some(backlog.versions),
        backlog_bytes: Some(backlog.bytes),
        parked_versions,
        retry_versions: failed.iter().filter(|row| row.state == RowState::Pending).count() as u64,
        last_error: failed.first().map(|row| row.last_error.clone()),
        compares,
        existing_versions: (!has_pass).then_some(0),
        conditions: recreated::condition_of(&view.rule, checkpoint).into_iter().collect(),
        ..link
    })
}

/// Whether the rule was widened and the link's owner has not yet recorded the backfill that this requires.
fn awaits_backfill(view: &LinkView, checkpoint: &Checkpoint) -> bool {
    let Some(reach) = &checkpoint.reach else { return false };
    let settings =
        recreated::settings(view, reach.since.as_ref().and_then(|since| since.remade), reach.skips_deletes());
    settings.existing_objects && reach.covered.as_ref().is_none_or(|covered| !settings.scope().is_within(covered))
}
