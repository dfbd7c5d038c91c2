//! Creates and cleans up a drill's local data: its temporary (canary) bucket, or its test objects in user buckets.
//!
//! An intent record is written to the journal before anything is created and is deleted only after cleanup, so a
//! restart leaves nothing behind. Names contain a random ID, and an existing bucket is never used as a canary.
use super::live::LivePart;
use super::{DrillPrefix, Fault, Part, Replicator};
use crate::drill::cost::Wait;
use crate::drill::{DEADLINE_MAX_MILLIS, Fence, canary, is_id};
use crate::journal;
use crate::replicator::run::removal::{self, claim_and_forget};
use crate::report::labels::LinkLabels;
use crate::store;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How often deadlines are checked: a fault lasts longer than its deadline by no more than this.
const LOOK: Duration = Duration::from_millis(250);
/// How often the journal is read for drills of other processes or from before a restart, and how soon a failed
/// removal is tried again.
const FRESH: Duration = Duration::from_secs(2);
/// How long a link may take to end. By then its versions in flight have arrived or were cut.
const LINK_END: Duration = Duration::from_secs(40);

/// Pause before checking whether more objects have arrived after those of a live drill were removed.
const SETTLES: Duration = Duration::from_secs(1);
/// Time between the deadline of an abandoned live drill and its removal. The fault ends at the deadline, and what
/// waited for that is sent first.
const AFTERMATH: Duration = Duration::from_secs(5);
/// Most passes over the keys of a live drill. Each pass after the first one removes what arrived late.
const PASSES_MAX: usize = 10;

/// What the journal records of a drill. Unknown fields come from later versions and are ignored.
#[derive(Debug, Serialize, Deserialize)]
struct DrillRecord {
    peer: String,
    /// Unix milliseconds.
    until_millis: u64,
    /// Where a live drill writes; absent for a canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    places: Option<Vec<DrillPrefix>>,
}

/// Why this site cannot join a drill, or cannot clean up after one yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("drill {0} is still running or has not been cleaned up yet; see isthmus drill list")]
    Busy(String),
    #[error("this site's store does not support drill writes from the replicator")]
    NoClient,
    #[error("bucket {0} already exists")]
    Exists(String),
    #[error("store: {0}")]
    Store(#[from] store::Error),
    #[error("journal: {0}")]
    Journal(#[from] journal::Error),
    #[error(transparent)]
    Removal(#[from] removal::Error),
    #[error("the drill's link has not stopped yet")]
    LinkRuns,
    #[error("the drill's test objects are still arriving from the peer")]
    StillComes,
}

fn subject(id: &str) -> String {
    format!("drill/{id}")
}

impl Replicator {
    /// Enforces the deadlines of drills until the process stops, and adopts drills left in the journal from before a restart.
    pub(super) async fn keep_parts(&self, stop: CancellationToken) {
        let faults = async {
            loop {
                tokio::time::sleep(LOOK).await;
                self.lift_overdue();
                self.note_waits();
            }
        };
        let parts = async {
            loop {
                if let Err(e) = self.adopt().await {
                    tracing::debug!(error = %e, "Cannot read the state of drills from the journal.");
                }
                for id in self.overdue() {
                    self.remove_or_say(&id).await;
                }
                tokio::time::sleep(FRESH).await;
            }
        };
        stop.run_until_cancelled(async { tokio::join!(faults, parts) }).await;
    }

    /// Cleans up after a drill at this site. A failure is logged, and the cleanup is retried later.
    pub(super) async fn remove_or_say(&self, id: &str) {
        if let Err(e) = self.remove_part(id).await {
            tracing::warn!(drill = id, error = %e, "Cannot clean up after a drill; will retry.");
        }
    }

    /// Ends the faults whose time is over.
    fn lift_overdue(&self) {
        let mut is_lifted = false;
        for (id, part) in self.drills.parts().iter_mut() {
            if part.fault.until.is_some_and(|until| until <= Instant::now()) {
                (part.fault, is_lifted) = (Fault::default(), true);
                tracing::warn!(drill = id, "Removed a drill's injected fault because its deadline passed.");
            }
        }
        if is_lifted {
            self.drills.turned.send_replace(());
        }
    }

    /// Drills whose time is over or whose removal was not finished.
    fn overdue(&self) -> Vec<String> {
        let is_over = |part: &Part| {
            let grace = if part.live.is_some() { AFTERMATH } else { Duration::ZERO };
            part.is_ending || part.until + grace <= Instant::now()
        };
        self.drills.parts().iter().filter(|(_, part)| is_over(part)).map(|(id, _)| id.clone()).collect()
    }

    /// Takes up drills that the journal lists, and drops those it no longer does.
    async fn adopt(&self) -> Result<(), journal::Error> {
        let now = self.shared.clock.now_millis();
        let records = self.shared.journal.verb_states().await?.into_iter().filter_map(|(subject, state)| {
            let id = subject.strip_prefix("drill/").filter(|id| is_id(id))?.to_string();
            let record: DrillRecord = serde_json::from_str(&state).ok()?;
            Some((id, record))
        });
        let records: std::collections::BTreeMap<String, DrillRecord> = records.collect();
        let mut parts = self.drills.parts();
        parts.retain(|id, part| part.is_made_here || records.contains_key(id));
        for (id, record) in records {
            parts.entry(id).or_insert_with_key(|id| {
                tracing::info!(
                    drill = id,
                    peer = record.peer,
                    "Found a drill started by another or an earlier process; tracking it for cleanup."
                );
                // Even if the clock was set back, a drill is kept no longer than the longest one may last.
                let left = record.until_millis.saturating_sub(now).min(DEADLINE_MAX_MILLIS);
                Part {
                    peer: record.peer,
                    is_driven_here: false,
                    is_made_here: false,
                    until: Instant::now() + Duration::from_millis(left),
                    fault: Fault::default(),
                    // The process that set it may be gone. The fence has its own deadline as well.
                    is_door_fenced: record.places.is_some(),
                    is_ending: false,
                    // Only the objects to remove are known here; the process that cut the links is another one.
                    live: record.places.map(|places| LivePart { places, ..LivePart::default() }),
                    wait: Wait::default(),
                }
            });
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
    ) -> Result<(), Error> {
        let (bucket, store) = (canary(id), &self.shared.store);
        let client = store.client().ok_or(Error::NoClient)?;
        match store.bucket(&bucket).await {
            Err(store::Error::NoSuchBucket(_)) => {}
            Ok(_) => return Err(Error::Exists(bucket)),
            Err(e) => return Err(e.into()),
        }
        self.keep_part(id, peer, ttl, is_driven_here, None).await?;
        client.make_bucket(&bucket).await?;
        self.replan.notify_one();
        tracing::info!(drill = id, peer, "Created the canary bucket for a drill.");
        Ok(())
    }

    /// Registers this site as a participant in a drill for `ttl`, and records in the journal what must be cleaned up
    /// afterwards. A site can take part in only one drill at a time.
    pub(super) async fn keep_part(
        &self,
        id: &str,
        peer: &str,
        ttl: Duration,
        is_driven_here: bool,
        live: Option<LivePart>,
    ) -> Result<(), Error> {
        let ttl = ttl.min(Duration::from_millis(DEADLINE_MAX_MILLIS));
        let places = live.as_ref().map(|live| live.places.clone());
        let part = Part {
            peer: peer.into(),
            is_driven_here,
            is_made_here: true,
            until: Instant::now() + ttl,
            fault: Fault::default(),
            is_door_fenced: false,
            is_ending: false,
            live,
            wait: Wait::default(),
        };
        {
            let mut parts = self.drills.parts();
            if let Some(running) = parts.keys().next() {
                return Err(Error::Busy(running.clone()));
            }
            parts.insert(id.into(), part);
        }
        let until_millis = self.shared.clock.now_millis() + ttl.as_millis() as u64;
        let record = serde_json::to_string(&DrillRecord { peer: peer.into(), until_millis, places })
            .expect("the value serializes to JSON");
        if let Err(e) = self.shared.journal.set_verb_state(&subject(id), Some(&record)).await {
            self.drills.parts().remove(id);
            return Err(e.into());
        }
        Ok(())
    }

    /// Cleans up after a drill at this site: removes the injected fault, then the test objects, then the journal record. It
    /// is idempotent, and [`Replicator::keep_parts`] retries it after a failure.
    pub(super) async fn remove_part(&self, id: &str) -> Result<(), Error> {
        let (peer, places) = {
            let mut parts = self.drills.parts();
            let Some(part) = parts.get_mut(id) else { return Ok(()) };
            (part.is_ending, part.fault) = (true, Fault::default());
            (part.peer.clone(), part.live.as_ref().map(|live| live.places.clone()))
        };
        self.drills.turned.send_replace(());
        self.replan.notify_one();
        let _turn = self.drills.removal.lock().await;
        if !self.drills.parts().contains_key(id) {
            return Ok(());
        }
        if let Err(why) = self.fence(id, Fence::None, Duration::ZERO).await {
            tracing::warn!(drill = id, why, "Cannot remove a drill's write fence; it will expire at its deadline.");
        }
        match places {
            Some(places) => self.clear_places(&places).await?,
            None => self.remove_canary(id, &peer).await?,
        }
        self.shared.journal.set_verb_state(&subject(id), None).await?;
        self.drills.parts().remove(id);
        tracing::info!(drill = id, "Finished cleaning up after a drill at this site.");
        Ok(())
    }

    /// Deletes a drill's test objects from user buckets. It repeats until no version remains or their number stops changing.
    /// Versions that still remain are protected by Object Lock.
    pub(super) async fn clear_places(&self, places: &[DrillPrefix]) -> Result<(), Error> {
        let client = self.shared.store.client().ok_or(Error::NoClient)?;
        let mut before = None;
        for _ in 0..PASSES_MAX {
            for DrillPrefix { bucket, prefix } in places {
                client.clear(bucket, prefix).await?;
            }
            tokio::time::sleep(SETTLES).await;
            let left = self.left_in(places).await?;
            if left == 0 || before == Some(left) {
                return Ok(());
            }
            before = Some(left);
        }
        Err(Error::StillComes)
    }

    /// Removes a canary: its link and its bucket.
    async fn remove_canary(&self, id: &str, peer: &str) -> Result<(), Error> {
        let name = canary(id);
        let ended = async {
            while self.runs_links_of(&name) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(LINK_END, ended).await.map_err(|_| Error::LinkRuns)?;
        self.forget_links(&name).await?;
        self.shared.store.client().ok_or(Error::NoClient)?.remove_bucket(&name).await?;
        self.state().verifies.remove(&name);
        let labels = LinkLabels { rule: name.clone(), bucket: name, peer: peer.into() };
        self.shared.metrics.forget_bucket(&labels);
        Ok(())
    }

    /// Removes what a link that did not end properly left in the journal and in the store.
    async fn forget_links(&self, rule_uid: &str) -> Result<(), Error> {
        for (link, _) in self.shared.journal.links(Some(rule_uid)).await? {
            claim_and_forget(&self.shared, rule_uid, &link).await?;
        }
        Ok(())
    }

    /// Returns the ID of a drill in which this site takes part, if there is one.
    pub(super) fn any_part(&self) -> Option<String> {
        self.drills.parts().keys().next().cloned()
    }
}
