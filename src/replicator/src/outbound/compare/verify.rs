//! Implements `isthmus rule verify RULE [--repair]`: checks that a rule's peers have every version they should, lists the
//! differences and optionally resends them.
//!
//! This module runs the comparison and keeps its report. `judge` decides which differences of a page count, and `resend`
//! repairs them. `outbound/compare/proof.rs` runs the same check continuously.
mod content;
mod current;
mod excluded;
mod import;
mod judge;
mod resend;
mod target;

pub(crate) use judge::Fate;

use super::reconcile::{Error, Sides};
use crate::outbound::refill::Refill;
use crate::outbound::send::limits::JobLimit;
use crate::outbound::send::link_watch::LinkWatch;
use crate::outbound::walk;
use backon::{BackoffBuilder, ExponentialBuilder};
use futures::StreamExt;
use isthmus_backend::Store;
use isthmus_link::Settings;
use isthmus_link::planted::{self, Planted};
use isthmus_link::project::Projection;
use isthmus_report::{LinkReport, LinkState, LinkVerify, ReasonCode, VerifyReport};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::clock::Clock;
use tokio::sync::watch;

/// Pages compared at once: one page is read while the answer for another is under way, which hides the round trip.
const PAGES_AT_ONCE: usize = 4;
/// Versions sent again at once: few, so that new changes are not delayed.
const REPAIRS_AT_ONCE: usize = 8;
/// How long to wait for the link to catch up between the two comparisons of a page.
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// How long to wait for a link that is just starting.
const START_MAX: Duration = Duration::from_secs(5);
/// The longest pause before a comparison is restarted. The first is one second, and each further one is twice as long.
const RETRY_PAUSE_MAX: Duration = Duration::from_mins(1);

/// The settings of one link's comparison.
pub struct Comparison {
    pub settings: Settings,
    pub peer: String,
    /// The name of the local bucket.
    pub bucket: String,
    /// Name of the bucket at the peer.
    pub peer_bucket: String,
    pub store: Arc<dyn Store>,
    pub watch: LinkWatch,
    pub clock: Arc<dyn Clock>,
    pub repair: bool,
    /// Whether to include versions that the rule skips because they are older than the rule.
    pub existing: bool,
    /// Whether to also compare the object data of versions whose metadata is equal.
    pub content: bool,
    /// The job's bandwidth limit for reading and sending, or `None` if only the link's limits apply.
    pub limit: Option<Arc<JobLimit>>,
    /// A flag that pauses the comparison, between pages or versions, while it is true. `None` if the comparison cannot be
    /// paused.
    pub pause: Option<watch::Receiver<bool>>,
    /// Whether the rule replicates bucket configuration (`outbound/compare/buckets.rs`).
    pub documents: bool,
    /// The site's data loss and resync state.
    pub refill: Arc<Refill>,
}

/// Returns the initial report of a comparison that has just started.
pub(crate) fn begun(rule: &str, repair: bool, links: &[Comparison]) -> VerifyReport {
    let existing = links.iter().any(|link| link.existing);
    let links = links.iter().map(Comparison::begun).collect();
    VerifyReport { rule: rule.into(), repair, existing, links }
}

/// A callback that applies a change to the published report of one link.
type Update<'a> = dyn Fn(&mut dyn FnMut(&mut LinkVerify)) + Sync + 'a;

/// Compares the links one at a time and publishes the progress. Cancel-safe: completed repairs remain.
pub async fn run(links: Vec<Comparison>, show: watch::Sender<VerifyReport>) {
    run_with_retries(links, show, 0, true).await;
}

/// Compares the links like [`run`], and restarts a comparison up to `retries` times if a store or the peer is unavailable.
/// Without `current`, it compares only what the links send.
pub(crate) async fn run_with_retries(
    links: Vec<Comparison>,
    show: watch::Sender<VerifyReport>,
    retries: usize,
    current: bool,
) {
    for (at, link) in links.into_iter().enumerate() {
        let update = |change: &mut dyn FnMut(&mut LinkVerify)| show.send_modify(|report| change(&mut report.links[at]));
        link.verify(&update, retries, current).await;
    }
}

/// Whether a link runs in this process, has read its whole change feed, and is not comparing all keys itself.
pub(super) fn is_live(report: &LinkReport) -> bool {
    report.state() == LinkState::Live && !report.compares
}

fn count(report: &mut LinkVerify, sides: &Sides, millis: u64) {
    report.wire_bytes = sides.wire_bytes.load(Ordering::Relaxed);
    report.questions = sides.questions.load(Ordering::Relaxed);
    report.seconds = millis as f64 / 1000.0;
}

impl Comparison {
    /// Extends the comparison to what is older than the rule, and to the permanent deletes from before the upgrade.
    pub(crate) fn include_existing(&mut self) {
        self.existing = true;
        self.settings.version_deletes |= self.settings.deletes_since.take().is_some();
    }

    fn begun(&self) -> LinkVerify {
        LinkVerify { is_import: self.watch.importer.is_some(), ..LinkVerify::begun(&self.peer, &self.bucket) }
    }

    /// Returns the local and remote sides of the comparison, using the link's current state.
    pub(crate) fn sides(&self) -> Sides {
        let since = if self.existing { None } else { self.watch.report.borrow().copies_since };
        Sides {
            store: self.store.clone(),
            bucket: self.bucket.clone(),
            peer_bucket: self.peer_bucket.clone(),
            projection: Arc::new(Projection { since, ..Projection::of(&self.settings) }),
            line: self.watch.far_end.clone(),
            claim: self.watch.route.borrow().as_ref().map(|route| route.claim.clone()),
            wire_bytes: 0.into(),
            questions: 0.into(),
        }
    }

    /// Ends the warning about a rebuilt catalog, if the link reads an external bucket that has one.
    async fn note_verified(&self) -> Result<(), isthmus_backend::Error> {
        if let Some(importer) = &self.watch.importer {
            let source = importer.remote.open().await?;
            return source.note_verified(&importer.source_bucket, &self.peer).await;
        }
        let Some(store) = self.store.external() else { return Ok(()) };
        store.note_verified(&self.bucket, &self.peer).await
    }

    /// Tells the link that the peer holds everything in scope, old versions included, so that it need not send them.
    fn report_covered(&self) {
        if let Some(route) = self.watch.route.borrow().as_ref() {
            route.covered.send_replace(Some(self.settings.scope()));
        }
    }

    /// Whether the link is ready for a comparison: this process owns it, the peer is connected, the link has caught up, and
    /// neither store is resyncing after data loss.
    pub(crate) fn is_settled(&self) -> bool {
        let report = self.watch.report.borrow();
        let is_up = self.watch.far_end.borrow().is_some();
        let is_refilled = self.refill.open_loss().is_some() || self.peer_loss().is_some();
        is_up && is_live(&report) && !is_refilled
    }

    /// Returns the message of the link's condition for a peer that has lost data and is resyncing, if there is one.
    fn peer_loss(&self) -> Option<String> {
        let conditions = self.watch.conditions.borrow();
        ReasonCode::PeerLostData.find(&conditions).map(|c| c.message.clone())
    }

    /// Waits until this process owns the link, which may be just starting, and fails after a timeout.
    async fn wait_until_owned(&self) -> Result<(), Error> {
        let mut shown = self.watch.report.clone();
        let is_pushed = |report: &LinkReport| report.is_pushed_here();
        if matches!(tokio::time::timeout(START_MAX, shown.wait_for(is_pushed)).await, Ok(Ok(_))) {
            return Ok(());
        }
        let report = self.watch.report.borrow().clone();
        Err(Error::NotPushedHere(report.owner.or(report.last_error).unwrap_or(report.state)))
    }

    /// Compares this link, and concludes its report.
    async fn verify(&self, update: &Update<'_>, retries: usize, current: bool) {
        let began = self.clock.now_millis();
        let started = self.wait_until_owned().await;
        let loss_at_start = self.peer_loss();
        let sides = self.sides();
        let compared = match started {
            Ok(()) => self.compare_with_retries(&sides, update, retries, current).await,
            Err(elsewhere) => Err(elsewhere),
        };

        // A peer that has lost data may also lack what it wrote itself, which this comparison does not cover.
        let peer_loss = loss_at_start.or_else(|| self.peer_loss());
        let error = compared.err().or(peer_loss.map(Error::PeerLostData));

        // The verdict is known, so a failure of these two steps is only logged.
        let mut excluded = None;
        if error.is_none() {
            excluded = self.count_excluded(&sides).await.unwrap_or_else(|error| {
                tracing::warn!(peer = self.peer, bucket = self.bucket, %error, "Cannot count versions excluded by the rule.");
                None
            });
            let mut is_equal = false;
            update(&mut |report| is_equal = report.differences() + report.pending == 0);
            if is_equal && let Err(error) = Box::pin(self.note_verified()).await {
                tracing::warn!(peer = self.peer, bucket = self.bucket, %error, "Cannot record that the bucket was verified.");
            }
        }

        update(&mut |report| {
            report.excluded = excluded.or(report.excluded);
            count(report, &sides, self.clock.now_millis().saturating_sub(began));
            report.held = self.hold_reason();
            report.conclude(error.as_ref().map(Error::to_string));
            tracing::info!(
                peer = report.peer,
                bucket = report.bucket,
                verdict = report.verdict,
                versions = report.versions,
                differences = report.differences(),
                repaired = report.repaired,
                error = report.error,
                "Finished comparing the bucket with the peer."
            );
        });
    }

    async fn compare_with_retries(
        &self,
        sides: &Sides,
        update: &Update<'_>,
        retries: usize,
        current: bool,
    ) -> Result<(), Error> {
        let had_loss = self.peer_loss().is_some();
        let mut pauses = ExponentialBuilder::default().with_max_delay(RETRY_PAUSE_MAX).with_max_times(retries).build();
        loop {
            let mut ended = self.compare(sides, update).await;
            let mut lacking_there = 0;
            let mut missing_here = 0;
            update(&mut |report| {
                lacking_there = report.missing_there + report.unlike + report.pending;
                missing_here = report.missing_here;
            });

            // Versions that only the peer holds do not matter here: an earlier bucket of the same name may have left them.
            let has_peer_lost_data = had_loss || self.peer_loss().is_some();
            let is_delivered = ended.is_ok() && lacking_there == 0 && !has_peer_lost_data;
            if is_delivered && self.repair && self.existing {
                self.report_covered();
            }

            // If versions differ, the verdict is known, and comparing the current objects would count them again.
            let are_versions_equal = is_delivered && missing_here == 0;
            if are_versions_equal && current && !planted::has(Planted::ChangedDifferenceIgnored) {
                ended = Box::pin(self.verify_current(update)).await;
            }

            match (ended, pauses.next()) {
                (Err(error), Some(pause)) if error.is_transient() => {
                    tracing::warn!(peer = self.peer, bucket = self.bucket, %error, "The comparison failed; will restart it.");
                    tokio::time::sleep(pause).await;
                }
                (ended, _) => return ended,
            }
            // The next attempt finds everything again, except what was repaired.
            update(&mut |report| {
                *report = LinkVerify { repaired: report.repaired, ..self.begun() };
            });
        }
    }

    async fn compare(&self, sides: &Sides, update: &Update<'_>) -> Result<(), Error> {
        if let Some(importer) = &self.watch.importer {
            return Ok(self.compare_import(importer, update).await?);
        }

        let began = self.clock.now_millis();
        self.wait_while_paused().await;
        sides.scan().await?;

        // Bytes are compared one page after the other, which limits how much is read at once.
        let reading = &tokio::sync::Mutex::new(());
        let compared = sides.pages().map(|page| async move {
            let page = page?;
            self.wait_while_paused().await;
            let versions = page.items.len() as u64;
            let items = if self.content { page.items.clone() } else { Vec::new() };
            let fates = self.compare_and_repair(sides, page).await?;
            let differing = fates.iter().filter_map(Fate::version).collect();
            let _turn = reading.lock().await;
            let bytes = self.compare_contents(sides, items, &differing).await?;
            Ok::<_, Error>((versions, bytes, fates))
        });
        let mut compared = std::pin::pin!(compared.buffer_unordered(PAGES_AT_ONCE));

        // This loop must not wait for anything else: a page that is not polled may hold the journal's connection.
        while let Some(page) = compared.next().await {
            let (versions, bytes, mut fates) = page?;
            update(&mut |report| {
                report.versions += versions;
                report.contents += bytes.versions;
                report.content_bytes += bytes.bytes_read;
                report.repaired += bytes.repaired;
                bytes.unlike.iter().for_each(|(difference, why)| report.note(difference, Some(why.clone())));
                count(report, sides, self.clock.now_millis().saturating_sub(began));
                for fate in fates.drain(..) {
                    match fate {
                        Fate::Stands(difference, reason) => report.note(&difference, reason),
                        Fate::Pending(_) => report.pending += 1,
                        Fate::Repaired(_) => report.repaired += 1,
                        Fate::Covered => report.covered += 1,
                        Fate::DeletedThere(..) => report.deleted_at_peer += 1,
                    }
                }
            });
        }
        Ok(())
    }

    async fn wait_while_paused(&self) {
        walk::wait_while_paused(self.pause.as_ref()).await;
    }

    /// Waits, for a limited time, until the link has sent everything committed before now; returns whether it has.
    async fn wait_until_caught_up(&self) -> bool {
        let now = self.clock.now_millis();
        let mut shown = self.watch.report.clone();
        if let Some(route) = self.watch.route.borrow().as_ref() {
            route.measure.notify_one();
        }
        let has_caught_up =
            |report: &LinkReport| report.measured_at > now && report.oldest_pending.is_none_or(|at| at > now);
        matches!(tokio::time::timeout(SETTLE_MAX, shown.wait_for(has_caught_up)).await, Ok(Ok(_)))
    }

    /// Returns why the link sends nothing at present, with advice. Returns `None` if it is sending, or this process
    /// does not own it.
    fn hold_reason(&self) -> Option<String> {
        if !*self.watch.route.borrow().as_ref()?.is_held.borrow() {
            return None;
        }
        let condition =
            self.watch.conditions.borrow().iter().find(|c| c.holds).map(|c| format!("{}: {}", c.reason, c.message));
        let suspended = "the link is suspended or stopping; run `isthmus status` to see why, and how to resume it";
        Some(condition.unwrap_or_else(|| suspended.into()))
    }
}
