//! This site's participation in a drill, whichever site started it: creates the temporary (canary) bucket or prepares the
//! user buckets, injects the fault, and cleans up.
//!
//! An intent record is written to the journal before anything is created and is deleted only after cleanup, so a
//! restart leaves nothing behind. Names contain a random ID, and an existing bucket is never used as a canary.
use super::observer;
use super::peer::PEER_TIMEOUT;
use super::site::DrillSite;
use crate::outbound::drill_registry::{Busy, DrillPrefix, LivePart, Part};
use crate::outbound::run::removal::claim_and_forget;
use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use isthmus_backend as store;
use isthmus_drill::{Cut, DEADLINE_MAX_MILLIS, Fence, Plan, canary, is_id};
use isthmus_journal as journal;
use isthmus_peer::frame::drill::{Act, DrillState};
use isthmus_report::labels::LinkLabels;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How often deadlines are checked: a fault lasts longer than its deadline by no more than this.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often the journal is read for drills of other processes or from before a restart, and how soon a failed
/// removal is tried again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// A drill is given up once its other site has been disconnected for this long. A step waits only half as long for it.
const DISCONNECTED_MAX: Duration = Duration::from_secs(20);
/// How long a link may take to end. By then its versions in flight have arrived or were cut.
const LINK_END: Duration = Duration::from_secs(40);

/// Pause before checking whether more objects have arrived after those of a live drill were removed.
const SETTLES: Duration = Duration::from_secs(1);
/// Most passes over the keys of a live drill. Each pass after the first one removes what arrived late.
const PASSES_MAX: usize = 10;
/// Content of the object that a probe writes.
const PROBE: &[u8] = b"written, read back, listed and deleted by a drill";
const NO_CLIENT: &str = "this site's store does not support drill writes from the replicator";

/// What the journal records of a drill. Unknown fields come from later versions and are ignored.
#[derive(Debug, Serialize, Deserialize)]
struct DrillRecord {
    peer: String,
    /// The drill's deadline, in Unix milliseconds.
    until_millis: u64,
    /// Where a live drill writes; absent for a canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    places: Option<Vec<DrillPrefix>>,
}

fn subject(id: &str) -> String {
    format!("drill/{id}")
}

/// Makes and undoes the changes that drills need at this site.
pub(super) struct Participant {
    pub site: Arc<DrillSite>,
    /// Allows one cleanup at a time.
    pub removal: Mutex<()>,
}

impl Participant {
    /// Enforces the deadlines of drills until the process stops, and adopts drills left in the journal from before a restart.
    pub(super) async fn keep_parts(&self, stop: CancellationToken) {
        let faults = async {
            let worker = Worker::start("drill-deadlines");
            loop {
                tokio::time::sleep(DEADLINE_CHECK_INTERVAL).await;
                worker.sync_pass(|| {
                    self.site.drills.lift_overdue();
                    observer::note_waits(&self.site);
                });
            }
        };
        let parts = async {
            let worker = Worker::start("drill-cleanup");
            let mut disconnected_since = BTreeMap::new();
            loop {
                let clean = async {
                    if let Err(e) = self.adopt().await {
                        worker::fail("Cannot read the state of drills from the journal.", e);
                    }
                    self.expire_abandoned(&mut disconnected_since);
                    for id in self.site.drills.overdue() {
                        self.remove_or_log(&id).await;
                    }
                };
                worker.pass(clean).await;
                tokio::time::sleep(RELOAD_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(async { tokio::join!(faults, parts) }).await;
    }

    /// Brings forward the deadline of each drill that a peer drives, once that peer seems to be gone.
    fn expire_abandoned(&self, disconnected_since: &mut BTreeMap<String, Instant>) {
        let drills = &self.site.drills;
        let is_disconnected = |id: &String| {
            let peer = drills.with_part(id, |part| (!part.is_driven_here).then(|| part.peer.clone())).flatten();
            peer.is_some_and(|peer| self.site.connections.get(&peer).is_none_or(|it| it.connection().is_none()))
        };
        let disconnected = BTreeSet::from_iter(drills.ids().into_iter().filter(is_disconnected));
        disconnected_since.retain(|id, _| disconnected.contains(id));

        for id in disconnected {
            if disconnected_since.entry(id.clone()).or_insert_with(Instant::now).elapsed() >= DISCONNECTED_MAX {
                drills.expire(&id);
            }
        }
    }

    /// Ends a drill that an earlier process of this site drove, here and at the peer.
    pub(super) async fn end_interrupted(&self, plan: &Plan) {
        // What the fault has held back must arrive before it is removed, or it would return.
        let lift = Act::Fault { cut: Cut::NONE, is_fenced: false, ttl_millis: 0 };
        if plan.is_live() {
            _ = self.site.ask_peer(plan, lift, PEER_TIMEOUT).await;
        }
        if self.adopt().await.is_ok() {
            self.site.drills.expire(&plan.id);
        }
        while plan.is_live() && self.site.drills.with_part(&plan.id, |_| ()).is_some() {
            tokio::time::sleep(DEADLINE_CHECK_INTERVAL).await;
        }

        // A peer that stays away for longer cleans up by itself.
        _ = self.site.ask_peer(plan, Act::End, Duration::from_millis(plan.deadline_millis)).await;
    }

    /// Cleans up after a drill at this site. A failure is logged, and the cleanup is retried later.
    pub(super) async fn remove_or_log(&self, id: &str) {
        if let Err(e) = self.remove_part(id).await {
            tracing::warn!(drill = id, error = %e, "Cannot clean up after a drill; will retry.");
            worker::fail_quietly(format_args!("cannot clean up after drill {id}: {e}"));
        }
    }

    /// Takes up drills that the journal lists, and drops those it no longer does.
    async fn adopt(&self) -> Result<(), journal::Error> {
        let now = self.site.shared.clock.now_millis();
        let records = self.site.shared.journal.verb_states().await?.into_iter().filter_map(|(subject, state)| {
            let id = subject.strip_prefix("drill/").filter(|id| is_id(id))?.to_string();
            let record: DrillRecord = serde_json::from_str(&state).ok()?;
            Some((id, record))
        });
        let part = |record: DrillRecord| {
            // Even if the clock was set back, a drill is kept no longer than the longest one may last.
            let left = record.until_millis.saturating_sub(now).min(DEADLINE_MAX_MILLIS);
            // Only the objects to remove are known here; the process that cut the links is another one.
            let live = record.places.map(|places| LivePart { places, ..LivePart::default() });
            // The process that set the fence may be gone. The fence has its own deadline as well.
            Part { is_s3_fenced: live.is_some(), ..Part::new(record.peer, Duration::from_millis(left), live) }
        };
        for (id, peer) in self.site.drills.adopt(records.map(|(id, record)| (id, part(record))).collect()) {
            tracing::info!(
                drill = id,
                peer,
                "Found a drill started by another or an earlier process; tracking it for cleanup."
            );
        }
        Ok(())
    }

    /// Creates the temporary (canary) bucket for a drill with a peer. The bucket is removed after `ttl` at the latest.
    pub(super) async fn make_canary(
        &self,
        id: &str,
        peer: &str,
        ttl: Duration,
        is_driven_here: bool,
    ) -> anyhow::Result<()> {
        let (bucket, store) = (canary(id), &self.site.shared.store);
        let client = store.client().context(NO_CLIENT)?;
        match store.bucket(&bucket).await {
            Err(store::Error::NoSuchBucket(_)) => {}
            Ok(_) => bail!("bucket {bucket} already exists"),
            Err(e) => return Err(e.into()),
        }
        self.keep_part(id, peer, ttl, is_driven_here, None).await?;
        client.make_bucket(&bucket).await?;
        self.site.replan.notify_one();
        tracing::info!(drill = id, peer, "Created the canary bucket for a drill.");
        Ok(())
    }

    /// Registers this site as a participant in a drill for `ttl`, and records in the journal what must be cleaned up
    /// afterwards. A site can take part in only one drill at a time.
    async fn keep_part(
        &self,
        id: &str,
        peer: &str,
        ttl: Duration,
        is_driven_here: bool,
        live: Option<LivePart>,
    ) -> anyhow::Result<()> {
        let ttl = ttl.min(Duration::from_millis(DEADLINE_MAX_MILLIS));
        let places = live.as_ref().map(|live| live.places.clone());
        self.site
            .drills
            .insert(id, Part { is_driven_here, is_made_here: true, ..Part::new(peer.into(), ttl, live) })?;
        let until_millis = self.site.shared.clock.now_millis() + ttl.as_millis() as u64;
        let record = serde_json::to_string(&DrillRecord { peer: peer.into(), until_millis, places })
            .expect("the value serializes to JSON");
        if let Err(e) = self.site.shared.journal.set_verb_state(&subject(id), Some(&record)).await {
            self.site.drills.remove(id);
            return Err(e.into());
        }
        Ok(())
    }

    /// Cleans up after a drill at this site: removes the injected fault, then the test objects, then the journal record. It
    /// is idempotent, and [`Participant::keep_parts`] retries it after a failure.
    pub(super) async fn remove_part(&self, id: &str) -> anyhow::Result<()> {
        let Some((peer, places)) = self.site.drills.begin_removal(id) else { return Ok(()) };
        self.site.replan.notify_one();
        let _turn = self.removal.lock().await;
        if self.site.drills.with_part(id, |_| ()).is_none() {
            return Ok(());
        }
        if let Err(why) = self.fence(id, Fence::None, Duration::ZERO).await {
            tracing::warn!(
                drill = id,
                why = why.to_string(),
                "Cannot remove a drill's write fence; it will expire at its deadline."
            );
        }
        match places {
            Some(places) => self.clear_places(&places).await?,
            None => self.remove_canary(id, &peer).await?,
        }
        self.site.shared.journal.set_verb_state(&subject(id), None).await?;
        self.site.drills.remove(id);
        tracing::info!(drill = id, "Finished cleaning up after a drill at this site.");
        Ok(())
    }

    /// Deletes a drill's test objects from user buckets. It repeats until no version remains or their number stops changing.
    /// Versions that still remain are protected by Object Lock.
    pub(super) async fn clear_places(&self, places: &[DrillPrefix]) -> anyhow::Result<()> {
        let client = self.site.shared.store.client().context(NO_CLIENT)?;
        let mut before = None;
        for _ in 0..PASSES_MAX {
            for DrillPrefix { bucket, prefix } in places {
                client.clear(bucket, prefix).await?;
            }
            tokio::time::sleep(SETTLES).await;
            let left = self.count_remaining_versions(places).await?;
            if left == 0 || before == Some(left) {
                return Ok(());
            }
            before = Some(left);
        }
        bail!("the drill's test objects are still arriving from the peer")
    }

    /// Removes a canary: its link and its bucket.
    async fn remove_canary(&self, id: &str, peer: &str) -> anyhow::Result<()> {
        let name = canary(id);
        let ended = async {
            while self.site.links.runs_links_of(&name) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(LINK_END, ended).await.context("the drill's link has not stopped yet")?;
        // A link that did not end properly has left its state in the journal and in the store.
        for (link, _) in self.site.shared.journal.links(Some(&name)).await? {
            claim_and_forget(&self.site.shared, &name, &link).await?;
        }
        self.site.shared.store.client().context(NO_CLIENT)?.remove_bucket(&name).await?;
        self.site.verifications.forget(&name);
        let labels = LinkLabels { rule: name.clone(), bucket: name, peer: peer.into() };
        self.site.shared.metrics.forget_bucket(&labels);
        Ok(())
    }

    /// Checks whether this site can take part in a drill now.
    pub(super) fn check(&self) -> anyhow::Result<DrillState> {
        if let Some((id, _)) = self.site.drills.any() {
            bail!(Busy(id));
        }
        if let Some(why) = self.site.shared.store.trouble() {
            bail!(why);
        }
        self.site.shared.store.client().context(NO_CLIENT)?;
        let valid = self.site.listener.valid_millis();
        let certificate_millis = valid.map(|(_, until)| until.saturating_sub(self.site.shared.clock.now_millis()));
        Ok(DrillState { certificate_millis, ..DrillState::default() })
    }

    /// Tests that this site can serve clients, by writing, reading, listing and deleting an object under each of the drill's
    /// prefixes.
    pub(super) async fn probe(&self, id: &str, key: &str) -> anyhow::Result<()> {
        if self.site.drills.fault(id).is_none_or(|fault| fault.is_fenced) {
            bail!("cannot write the probe object: the drill blocks writes at that site, or has ended");
        }
        let store = &self.site.shared.store;
        let client = store.client().context(NO_CLIENT)?;
        let failed_to = |what: &'static str| move |e: store::Error| anyhow!("cannot {what} the probe object: {e}");
        for DrillPrefix { bucket, prefix } in &self.site.drills.places(id) {
            let key = format!("{prefix}{key}");
            let written = client.put(bucket, &key, Bytes::from_static(PROBE)).await.map_err(failed_to("write"))?;
            if client.read(bucket, &key).await.map_err(failed_to("read"))? != PROBE {
                bail!("the probe object that was read back differs from what was written");
            }
            let listed = store.versions_of(bucket, &key).await.map_err(failed_to("list"))?;
            if !listed.iter().any(|version| version.id == written) {
                bail!("the probe object is missing from the version listing");
            }
            client.delete(bucket, &key).await.map(drop).map_err(failed_to("delete"))?;
        }
        Ok(())
    }

    /// Starts a live drill at this site. It ends after `ttl` at the latest. Idempotent.
    ///
    /// # Errors
    /// Returns a message that says why the drill cannot start. Nothing was started.
    pub(super) async fn stage(
        &self,
        id: &str,
        peer: &str,
        ttl: Duration,
        is_driven_here: bool,
        mut live: LivePart,
    ) -> anyhow::Result<()> {
        live.places.sort_by(|a, b| (&a.bucket, &a.prefix).cmp(&(&b.bucket, &b.prefix)));
        live.places.dedup();
        if self.site.drills.with_part(id, |part| part.live.as_ref() == Some(&live) && part.peer == peer) == Some(true) {
            return Ok(());
        }
        let client = self.site.shared.store.client().context(NO_CLIENT)?;
        for place in &live.places {
            // There is nothing to remove yet. This finds out whether the store is able to remove objects.
            let cleared = client.clear(&place.bucket, &place.prefix).await;
            cleared.map_err(|e| anyhow!("the store cannot remove a drill's test objects: {e}"))?;
        }
        self.keep_part(id, peer, ttl, is_driven_here, Some(live)).await?;
        tracing::info!(drill = id, peer, "This site is taking part in a live drill.");
        Ok(())
    }

    /// Injects a drill's fault at this site. `cut` selects the replication traffic to block. In a drill on real buckets,
    /// `fence` selects the client requests that the store rejects. Both expire after `ttl`.
    ///
    /// # Errors
    /// Returns a message if the drill is being stopped, if the store cannot block client requests, or if it may have lost
    /// the fence.
    pub(super) async fn inject(&self, id: &str, cut: Cut, fence: Fence, ttl: Duration) -> anyhow::Result<()> {
        ensure!(self.site.drills.set_fault(id, cut, fence, ttl), "the drill is being stopped");
        self.fence(id, fence, ttl).await?;
        // The store has just answered, so any takeover before this call has ended the session.
        let held = self.check_fence(id);
        if fence == Fence::None {
            self.site.drills.with_part(id, |part| part.fence_session = None);
        }
        held
    }

    /// Checks that a drill's fence, if it has one, has held so far. The store keeps fences only in memory.
    pub(super) fn check_fence(&self, id: &str) -> anyhow::Result<()> {
        let session = self.site.drills.with_part(id, |part| part.fence_session).flatten();
        if session.is_some() && session != self.site.shared.store.session() {
            bail!(self.fence_lost());
        }
        Ok(())
    }

    fn fence_lost(&self) -> String {
        format!(
            "the store of site {} restarted, changed its primary or was unreachable, so the write fence may not have \
             held; run the drill again",
            self.site.site_id
        )
    }

    /// Makes the local store reject the client requests that `fence` selects, on the real buckets that a drill uses, for at
    /// most `ttl`. `Fence::None` allows all requests again.
    async fn fence(&self, id: &str, fence: Fence, ttl: Duration) -> anyhow::Result<()> {
        let to_fence = self.site.drills.with_part(id, |part| {
            let live = part.live.as_ref().filter(|_| fence != Fence::None || part.is_s3_fenced)?;
            part.is_s3_fenced = fence != Fence::None;
            let buckets: BTreeSet<_> = live.places.iter().map(|place| place.bucket.clone()).collect();
            Some((buckets, ttl.min(part.until.saturating_duration_since(Instant::now()))))
        });
        let Some((buckets, left)) = to_fence.flatten() else { return Ok(()) };
        let ttl = if fence == Fence::None { Duration::ZERO } else { left };
        let client = self.site.shared.store.client().context(NO_CLIENT)?;
        for bucket in &buckets {
            let fenced = client.fence(bucket, id, fence == Fence::All, ttl).await;
            fenced.map_err(|e| {
                anyhow!("cannot set the write fence of bucket {bucket} at site {}: {e}", self.site.site_id)
            })?;
            if fence != Fence::None {
                let session = self.site.shared.store.session().with_context(|| self.fence_lost())?;
                self.site.drills.with_part(id, |part| part.fence_session = part.fence_session.or(Some(session)));
            }
        }
        Ok(())
    }

    /// Counts a drill's test versions that remain at this site, reading at most one page per prefix.
    pub(super) async fn count_remaining_versions(&self, places: &[DrillPrefix]) -> Result<u64, store::Error> {
        /// The most versions that are counted per prefix, which is more than any live drill writes.
        const PAGE: usize = 1_000;
        let mut left = 0;
        for DrillPrefix { bucket, prefix } in places {
            let after = Some((prefix.clone(), storage_model::version::VersionId::NULL));
            match self.site.shared.store.list_versions(bucket, after, PAGE).await {
                Ok(page) => left += page.iter().filter(|version| version.key.starts_with(prefix)).count() as u64,
                Err(store::Error::NoSuchBucket(_)) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(left)
    }
}
