//! Takes one restore through its states: planning, restoring, and waiting for the peers, which ends with a comparison.
//! Each can be repeated after a crash.
use super::approval;
use super::decisions::Decisions;
use super::key_history::Times;
use super::owners;
use super::plan::{self, Pass, Step, incarnation_at};
use super::settings::{self, Target};
use super::site::{Site, quota_need};
use super::verdict::Obstacle;
use super::write::{BYTES_AT_ONCE, Writer, is_of_old_store};
use crate::error::AdminError;
use crate::operations::jobs::Jobs;
use crate::sharing::members::Sharing;
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use isthmus_backend::recovery_window::{RecoverableData, SettingChange};
use isthmus_backend::{BucketInfo, Error, ProvisionRequest, StoreHealth};
use isthmus_peer::channel::CallError;
use isthmus_report::history::exact_time;
use isthmus_report::restore::{RestoreComparison, RestoreCounts, RestoreReport, RestoreState};
use isthmus_support::words::count;
use std::sync::Arc;
use std::time::Duration;
use storage_s3::provision::settings::BucketChange;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// This many writes share the syncs of the drives.
const WRITES_AT_ONCE: usize = 256;
const SAVE_EVERY: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);
/// How long a plan waits for the writes of connected peers, and a new bucket for their answers.
const PEERS_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A restore fails after this long without progress, so that it does not surprise anybody much later.
const STALL_MAX: Duration = Duration::from_mins(15);

pub(super) struct Run {
    pub site: Arc<Site>,
    pub jobs: Arc<Jobs>,
    pub report: RestoreReport,
    pub saved_at: Instant,
}

/// A series of failures between which the restore has finished no key.
struct Stall {
    last_key: Option<String>,
    since: Instant,
}

/// Says what cannot be checked at a peer whose store has no recovery window.
fn without_history(peer: &str) -> String {
    format!(
        "{peer} is on an external store, which has no recovery window, so it is unknown whether all of its writes arrived \
         before the bucket was deleted"
    )
}

/// Counts a step, and the versions that it brings back under a new ID.
fn count_step(counts: &mut RestoreCounts, key: &str, step: &Step) {
    plan::count(counts, key, step);
    if let Step::Write(write) = step {
        counts.new_ids += write.earlier.len() as u64 + u64::from(!write.keeps_version_id());
    }
}

impl Run {
    /// Runs the restore from its saved state to its end, and saves each state on the way.
    pub async fn finish(mut self) {
        let mut stall: Option<Stall> = None;
        while self.report.state.is_running() {
            let work = match self.report.state {
                RestoreState::Planning => self.plan().boxed(),
                RestoreState::Restoring => self.restore().boxed(),
                _ => self.wait().boxed(),
            };
            let next = work.await;
            self.report.error = next.as_ref().err().map(AdminError::to_string);

            // Success or one more finished key is progress.
            stall.take_if(|stall| next.is_ok() || stall.last_key != self.report.last_key);
            match next {
                Ok(state) => self.report.state = state,
                Err(AdminError::Unavailable(_)) => {
                    let last_key = self.report.last_key.clone();
                    let since = stall.get_or_insert(Stall { last_key, since: Instant::now() }).since;
                    if since.elapsed() < STALL_MAX {
                        sleep(RETRY_PAUSE).await;
                    } else {
                        self.report.state = RestoreState::Failed;
                    }
                }
                Err(_) => self.report.state = RestoreState::Failed,
            }

            while let Err(error) = self.jobs.save_restore(&self.report).await {
                tracing::warn!(%error, "Cannot save the state of a restore in the journal; will retry.");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn save_progress(&mut self) -> Result<(), AdminError> {
        if self.saved_at.elapsed() >= SAVE_EVERY {
            self.report.error = None;
            self.jobs.save_restore(&self.report).await?;
            self.saved_at = Instant::now();
        }
        Ok(())
    }

    /// Joins the histories that the request names, and decides on each key after `after`.
    async fn decisions(&self, pass: Pass, after: Option<&str>) -> Result<Decisions, AdminError> {
        let RestoreReport { request, to, began_at, .. } = &self.report;
        self.site.history(&request.bucket, None).require_reconciled().await?;
        if request.from.is_some() {
            self.site.history(&request.bucket, request.from.as_deref()).require_reconciled().await?;
        }
        Decisions::new(&self.site, request, Times { to: *to, began_at: *began_at }, pass, after).await
    }

    async fn target(&self) -> Result<Option<BucketInfo>, Error> {
        match self.site.status.store.bucket(self.report.request.target()).await {
            Err(Error::NoSuchBucket(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Whether the restore creates a deleted bucket again.
    fn revives_bucket(&self) -> bool {
        self.report.creates_bucket && self.report.request.into.is_none()
    }

    /// Updates the report's doubts about the history, which make the verdict `PARTIAL`. Returns since when the history
    /// is complete.
    async fn check_history(&mut self) -> Result<Option<u64>, AdminError> {
        let RestoreReport { request, to, plan, state, .. } = &self.report;
        let overview = self.site.history(&request.bucket, request.from.as_deref()).existing().await?;
        let incarnation = incarnation_at(&overview.incarnations, *to);
        let complete_since = incarnation.and_then(|it| it.complete_since_millis);
        let site = request.from.as_deref().unwrap_or("this site");
        let mut doubts = Vec::new();

        if plan.deleted > 0 {
            for peer in self.site.without_deletes(request.target()) {
                doubts.push(format!("deletes are not replicated to {peer}, so it keeps newer keys"));
            }
        }

        // Nothing was deleted before the bucket existed, so an undelete needs no history from before that.
        let needed_since = match incarnation {
            Some(bucket) if request.undelete => bucket.created_millis.max(*to),
            _ => *to,
        };
        let is_covered = complete_since.is_some_and(|since| since <= needed_since);
        if !is_covered {
            doubts.push(format!("no recovery window covers that time at {site}, so versions may be missing unnoticed"));
        }

        if plan.uncertain > 0 {
            let keys = count(plan.uncertain, "key");
            doubts.push(format!(
                "the stored data cannot tell whether {keys} had expired, or had other tags, at that time"
            ));
        }

        let outages = incarnation.iter().flat_map(|it| &it.outages);
        let of_outage = outages.filter(|it| it.contains(*to)).find_map(|it| it.doubt(request.versions));
        doubts.extend(of_outage.map(String::from));

        let has_all_writes = overview.received_until.is_some_and(|until| until >= *to);
        if !has_all_writes {
            doubts.push(format!("{site} may not have received all writes up to that time"));
        }

        // The links of a bucket end with it, so the last writes of a member may never have arrived.
        let was_deleted_here = request.from.is_none() && incarnation.is_some_and(|it| it.deleted_millis.is_some());
        if was_deleted_here && *state == RestoreState::Restoring {
            let (external, bundled) = self.senders();
            doubts.extend(self.versions_only_at(&bundled).await);
            self.report.unchecked = external.iter().map(|peer| without_history(peer)).collect();
        }

        self.report.doubts = doubts;
        Ok(complete_since)
    }

    /// Returns the members that may write to the bucket: those on external stores, and those on the bundled store.
    fn senders(&self) -> (Vec<String>, Vec<String>) {
        let bucket = &self.report.request.bucket;
        let senders = self.site.members.select(|member, known| {
            let is_external = known.contact.there.is_some_and(|there| there.is_external);
            member.grant(bucket, None).map(|_| (member.peer.clone(), is_external))
        });

        let (mut external, mut bundled) = (Vec::new(), Vec::new());
        for (peer, is_external) in senders {
            if is_external { external.push(peer) } else { bundled.push(peer) }
        }
        (external, bundled)
    }

    /// Returns a doubt for each peer that had newer versions at the restored time, or whose history cannot be read.
    async fn versions_only_at(&self, peers: &[String]) -> Vec<String> {
        let mut doubts = Vec::new();
        for peer in peers {
            match self.site.lacks_versions_of(peer, &self.report).await {
                Ok(false) => {}
                Ok(true) => {
                    doubts.push(format!("{peer} has versions that never arrived; repeat this with --from {peer}"))
                }
                Err(error) => doubts.push(error.to_string()),
            }
        }
        doubts
    }

    /// Counts what the restore would do, and decides whether it goes on.
    async fn plan(&mut self) -> Result<RestoreState, AdminError> {
        let began = Instant::now();
        let target = self.target().await?;
        let has_other_owner = self.site.has_other_owner(&self.report).await?;
        self.report.has_other_owner = has_other_owner != Some(false);

        // A restore that is refused anyway must not advise changing another owner's bucket.
        let may_write = !self.report.has_other_owner || approval::accepts_other_owner(&self.report);
        if may_write && target.as_ref().is_some_and(|it| !it.versioned) {
            let remedy = format!("isthmus bucket set {} --versioning on", self.report.request.target());
            return Err(AdminError::Conflict(format!("a restore needs versioning, to be reversible; run: {remedy}")));
        }

        self.await_writes_of_peers(began).await;
        self.count_plan().await?;
        self.report.creates_bucket = target.is_none();
        self.report.peers = self.site.receivers(self.report.request.target()).await;

        let (relation, changes) = self.setting_changes().await?;
        self.report.changed_settings = settings::warnings(&changes, relation);
        let complete_since = self.check_history().await?;

        let health = self.site.status.store.health().await?.unwrap_or_default();
        let is_of_team = self.is_of_team().await?;
        let own = self.site.history(&self.report.request.bucket, None).overview().await?;
        self.report.loses_dates = own.incarnations.iter().any(is_of_old_store);
        self.report.quota = quota_need(&self.report, &health, is_of_team);
        self.report.objections = self.objections(target.as_ref(), complete_since, &changes, &health).await;
        self.report.objections.extend(owners::objection(&self.report.request, has_other_owner));
        self.report.exceeds_approved = !self.is_within_approved().await?;

        let waiting = self.jobs.restores().into_iter().filter(|it| approval::replaces(&self.report, it));
        self.report.replaces = waiting.map(|it| (it.id, it.to)).collect();

        if !self.report.request.apply {
            return Ok(RestoreState::Planned);
        }
        if approval::is_opposed(&self.report) || self.report.exceeds_approved || self.report.lacks_quota() {
            return Ok(RestoreState::Refused);
        }
        Ok(RestoreState::Restoring)
    }

    /// Whether the approved plan, if there is one, showed every object that this one deletes or reverts.
    async fn is_within_approved(&self) -> Result<bool, AdminError> {
        let Some(approved) = &self.report.approved else { return Ok(true) };
        if let Some(is_within) = approval::is_within(&self.report, approved) {
            return Ok(is_within);
        }

        // Both cursors go through the keys in order, so each loss of this plan must turn up among those of the approved one.
        let times = Times { to: approved.to, began_at: approved.began_at };
        let mut shown = Decisions::new(&self.site, &self.report.request, times, Pass::First, None).await?;
        let mut own = self.decisions(Pass::First, None).await?;
        let mut unmatched = own.next_loss().await?;
        while let Some(loss) = shown.next_loss().await? {
            if unmatched.as_ref().is_some_and(|it| it.is_within(&loss)) {
                unmatched = own.next_loss().await?;
            }
        }

        // A peer's write can arrive late, and so change what the history says about the time of the approved plan.
        Ok(unmatched.is_none() && approved.digest == Some(shown.losses.digest()))
    }

    async fn is_of_team(&self) -> Result<bool, AdminError> {
        let all = self.site.history(self.report.request.target(), None).overview().await?.incarnations;
        Ok(all.last().and_then(|it| it.owner.as_ref()).is_some_and(|owner| owner.team.is_some()))
    }

    /// Waits briefly for the earlier writes of the peers that can send them, and notes the peers that stay unheard.
    async fn await_writes_of_peers(&mut self, began: Instant) {
        let site = &self.site;
        loop {
            // The pause also dates every write of the restore after `began_at`.
            sleep(POLL).await;
            self.report.unheard = site.unheard(&self.report).await;

            let bucket = &self.report.request.bucket;
            let may_report = |peer: &String| {
                site.channel.is_connected(peer) && site.members.sharing(peer, bucket) != Sharing::InConflict
            };
            if began.elapsed() > PEERS_TIMEOUT || !self.report.unheard.iter().any(may_report) {
                return;
            }
        }
    }

    /// Decides on every key without writing. A plan has no checkpoint, so each attempt counts from zero.
    async fn count_plan(&mut self) -> Result<(), AdminError> {
        self.report.plan = Default::default();
        let mut decisions = self.decisions(Pass::First, None).await?;
        while let Some((key, decision)) = decisions.next().await? {
            count_step(&mut self.report.plan, &key, &decision.step);
            self.report.plan.versions_left_out += decision.versions_left_out;
            self.report.plan.uncertain += u64::from(decision.is_uncertain);
            self.save_progress().await?;
        }
        self.report.digest = Some(decisions.losses.digest());
        Ok(())
    }

    /// Lists what speaks against the plan. Only `--force` overrides that.
    async fn objections(
        &self,
        target: Option<&BucketInfo>,
        complete_since: Option<u64>,
        changes: &[SettingChange],
        health: &StoreHealth,
    ) -> Vec<String> {
        let RestoreReport { request, plan: counts, creates_bucket, .. } = &self.report;
        let mut objections = plan::objections(&self.report, complete_since);

        // A new version shares the data of its source, unless that is in another bucket, at a peer or under Object Lock.
        let copies_data = request.into.is_some() || request.from.is_some() || target.is_some_and(|it| it.object_lock);
        if copies_data {
            objections.extend(self.site.shortages(&self.report, health).await);
        }

        // Most external stores order versions by their arrival.
        if counts.versions > 0 {
            objections.extend(self.site.members.select(|member, known| {
                let is_external = known.contact.there.is_some_and(|there| there.is_external);
                let peer = &member.peer;
                (is_external && self.report.peers.contains(peer)).then(|| {
                    format!("{peer} is on an external store, whose clients may briefly read each earlier version")
                })
            }));
        }

        // New objects get the bucket's present settings. A bucket that is created again gets those of the restored time.
        let adds_objects = counts.reverted + counts.undeleted + counts.versions > 0;
        if adds_objects && !creates_bucket {
            objections.extend(settings::objection(changes, request.target()));
        }
        objections
    }

    /// Lists the settings that have changed since the restored time, in the bucket that gets the objects or is created again.
    async fn setting_changes(&self) -> Result<(Target, Vec<SettingChange>), AdminError> {
        let RestoreReport { request, to, creates_bucket, .. } = &self.report;
        if request.into.is_some() {
            return Ok((Target::Same, Vec::new()));
        }

        let store = RecoverableData(&*self.site.status.store);
        let all = store.incarnations(&request.bucket).await?;
        let Some((then, last)) = incarnation_at(&all, *to).zip(all.last()) else {
            return Ok((Target::Same, Vec::new()));
        };
        let (relation, bucket) = if *creates_bucket {
            (Target::Revived, then)
        } else if then.id == last.id {
            (Target::Same, last)
        } else {
            (Target::Successor, last)
        };
        Ok((relation, store.setting_changes(&request.bucket, &bucket.id, *to).await?))
    }

    /// Creates the target, with the settings of the deleted bucket if this site still has them.
    async fn create_bucket(&self) -> Result<(), AdminError> {
        let RestoreReport { request, to, .. } = &self.report;
        if request.into.is_none() {
            let store = RecoverableData(&*self.site.status.store);
            let deleted = store.incarnations(&request.bucket).await?;
            if let Some(bucket) = incarnation_at(&deleted, *to) {
                return Ok(store.revive(&request.bucket, &bucket.id, *to).await?);
            }
        }

        let Some(provisioning) = &self.site.members.provisioning else {
            return Err(AdminError::Unavailable("the replicator is starting".into()));
        };
        let change = Box::new(BucketChange { bucket: request.target().into(), ..BucketChange::default() });
        provisioning.provision(ProvisionRequest::Change(change)).await?;
        Ok(())
    }

    /// Runs one pass of writes, from the checkpoint on.
    async fn restore(&mut self) -> Result<RestoreState, AdminError> {
        // A pass can begin days after the plan, and the name may have passed to somebody else meanwhile.
        if !self.report.has_other_owner && self.site.has_other_owner(&self.report).await? == Some(true) {
            let bucket = &self.report.request.bucket;
            return Err(AdminError::Conflict(format!("bucket {bucket} has got another owner; make a new plan")));
        }

        // The journal has this restore as `Restoring` by now, so a crash cannot leave the keys without either of the two.
        for other in self.jobs.restores() {
            if other.state.is_running() && self.report.replaces.contains_key(&other.id) {
                let why = format!("a restore to {} has replaced this one", exact_time(self.report.to));
                self.jobs.cancel_restore(&other.id, Some(&why)).await?;
            }
        }

        // Only the first pass creates the bucket. If it is missing later, a client has deleted it again.
        let may_create_bucket = self.report.creates_bucket && self.report.written_at.is_none();
        if may_create_bucket && self.target().await?.is_none() {
            self.create_bucket().await?;
            self.site.members.compare_all(PEERS_TIMEOUT).await;

            // A peer's notifications should exist before the objects arrive. The comparison asks every peer again.
            if self.revives_bucket() {
                drop(self.site.revive_own_settings(&self.report).await);
            }
        }

        self.write_keys().await?;

        // The window has moved meanwhile.
        self.check_history().await?;

        let now = self.site.status.clock.now_millis();
        self.report.written_at = Some(now);
        self.report.first_written_at.get_or_insert(now);
        Ok(RestoreState::Waiting)
    }

    /// Decides on each key after the checkpoint, and makes the writes that this calls for.
    async fn write_keys(&mut self) -> Result<(), AdminError> {
        let request = self.report.request.clone();
        let peer_bucket = self.site.history(&request.bucket, request.from.as_deref()).bucket;
        let writer =
            Arc::new(Writer { site: self.site.clone(), request, peer_bucket, bytes: Semaphore::new(BYTES_AT_ONCE) });

        // The plan is not replayed: each key is decided on its present history.
        let pass = self.report.first_written_at.map_or(Pass::First, |written_at| Pass::Again { written_at });
        let steps = self.decisions(pass, self.report.last_key.as_deref()).await?.into_steps();
        let changes = steps.try_filter(|(_, step)| future::ready(!matches!(step, Step::Absent | Step::Keep)));
        let writes = changes.map_ok(move |(key, step)| {
            let task = AbortOnDropHandle::new(tokio::spawn(writer.clone().apply(key, step)));
            task.map(|ended| ended.map_err(|error| AdminError::Unavailable(error.to_string()))?)
        });

        // The results come in the order of the keys, so one key is the whole checkpoint.
        let mut results = writes.try_buffered(WRITES_AT_ONCE).boxed();
        while let Some((key, step)) = results.try_next().await? {
            count_step(&mut self.report.done, &key, &step);
            self.report.last_key = Some(key);
            self.save_progress().await?;
        }
        Ok(())
    }

    /// Waits until this site has the earlier writes of all peers, and they have the new versions. It also returns whenever
    /// the reason for waiting changes, so that the report is saved.
    async fn wait(&mut self) -> Result<RestoreState, AdminError> {
        let began = Instant::now();
        let Run { site, report, .. } = self;
        loop {
            // A peer that returns may bring changes from before the restore began, which another pass must undo.
            let unheard = site.unheard(report).await;
            let has_peer_returned = report.unheard.iter().any(|peer| !unheard.contains(peer));
            if has_peer_returned {
                // Release 0.3 saves only `written_at`.
                report.first_written_at = report.first_written_at.or(report.written_at);
                report.unheard = unheard;
                report.last_key = None;
                report.done = Default::default();
                return Ok(RestoreState::Restoring);
            }

            let behind = site.behind(report.request.target(), report.written_at.unwrap_or(u64::MAX)).await;
            let is_waiting = !report.unheard.is_empty() || !behind.is_empty();
            if !is_waiting {
                report.needs_action = false;
                report.behind.clear();
                return self.compare().await;
            }

            // What only an operator can remove is reported instead of the peers that it holds up.
            let obstacles = site.lasting_obstacles(report).await;
            report.needs_action = !obstacles.is_empty();
            let reasons = if report.needs_action { obstacles } else { behind };
            if reasons != report.behind {
                report.behind = reasons;
                return Ok(RestoreState::Waiting);
            }

            // A peer can be away for days, so the checks become rarer.
            sleep((began.elapsed() / 10).clamp(POLL, PEERS_TIMEOUT)).await;
        }
    }

    /// Gives the peers their own settings back, and compares their objects with this site's.
    async fn finish_at_peers(&mut self) -> Result<RestoreComparison, Obstacle> {
        let failures =
            if self.revives_bucket() { self.site.revive_own_settings(&self.report).await } else { Vec::new() };
        for (peer, error) in failures {
            // No waiting helps with a peer that cannot or will not do it, so that only gets a warning.
            let is_lasting = matches!(error, CallError::Unsupported | CallError::Refused(_));
            if !is_lasting {
                return Err(Obstacle::Peer(format!("{peer} has not got its own settings back yet: {error}")));
            }

            let warning = settings::peer_warning(&peer, &error.to_string());
            if !self.report.changed_settings.contains(&warning) {
                self.report.changed_settings.push(warning);
            }
        }
        self.site.compare_peers(&mut self.report).await
    }

    /// Decides the final state by comparing each site's objects with the restored time.
    async fn compare(&mut self) -> Result<RestoreState, AdminError> {
        // The peers come first. That waits for their latest writes, so a rival restore has arrived when this site is read.
        let new_ids = self.report.done.new_ids;
        let mut comparison = match self.finish_at_peers().await {
            // The peers must get the copies that this comparison has called for, before the next one.
            Ok(_) if self.report.done.new_ids > new_ids => return Ok(RestoreState::Waiting),
            Ok(comparison) => comparison,
            Err(Obstacle::Store(error)) => return Err(error),
            Err(Obstacle::Peer(why)) => {
                self.report.behind = vec![why];
                sleep(RETRY_PAUSE).await;
                return Ok(RestoreState::Waiting);
            }
        };

        let written_at = self.report.first_written_at.or(self.report.written_at).unwrap_or(u64::MAX);
        let mut decisions = self.decisions(Pass::Compare { written_at }, None).await?;
        while let Some((key, decision)) = decisions.next().await? {
            comparison.objects += u64::from(decision.step.has_right_object());
            if let Some(why) = decision.step.difference() {
                comparison.add(&key, why);
            } else if decision.is_uncertain && self.report.plan.uncertain == 0 {
                // What has arrived since the plan can raise a new doubt.
                comparison.add(&key, "the stored data cannot tell what it was at that time".to_owned());
            }
        }

        // Success is reported only for what was checked, so a doubt counts like a difference.
        let is_whole = comparison.is_equal() && self.report.done.skipped == 0 && self.report.doubts.is_empty();
        self.report.comparison = Some(comparison);
        Ok(if is_whole { RestoreState::Restored } else { RestoreState::Partial })
    }
}
