//! Manages this process's leases (claims) on links: acquires them in the journal, renews them in one batch and tracks
//! whether each is still valid.
//!
//! A lease is valid if the journal confirmed it less than one lease duration ago, by this process's monotonic clock. A
//! process that was paused therefore knows that it has lost a link before it sends another frame. Processes that share
//! a journal balance the links by releasing any above their fair share.
mod standby;

use isthmus_journal::{Claim, ClaimRequest, Error, Journal, LinkId};
use parking_lot::Mutex;
use standby::Standby;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The duration and renewal interval of link leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTiming {
    /// How long a lease lasts after its last renewal.
    pub lease: Duration,
    /// Time between renewals: a third of the lease, so that two of them may fail.
    pub renew: Duration,
    /// How long a process that already owns its fair share of links waits before it takes an unowned link. This must exceed
    /// the interval at which the other processes try to take links, so that they get the link first.
    pub patience: Duration,
}

impl Default for LeaseTiming {
    /// The links of a killed process move to another one within 18 s: 15 s until their claims end, 2 s of patience,
    /// and up to 1 s until the next attempt to claim them.
    fn default() -> Self {
        LeaseTiming { lease: Duration::from_secs(15), renew: Duration::from_secs(5), patience: Duration::from_secs(2) }
    }
}

/// This process's lease on one link.
#[derive(Debug)]
pub struct LinkClaim {
    pub epoch: u64,
    /// The instant from which `held_until` is measured.
    began: Instant,
    /// When the lease ends, in milliseconds since `began`. Until then no other process can own the link.
    held_until: AtomicU64,
    /// Cancelled when another process owns the link, or may own it. Nothing more may be sent or recorded then.
    lost: CancellationToken,
    /// Cancelled when another process is to take the link over. Transfers in flight may still finish.
    called_back: CancellationToken,
}

impl LinkClaim {
    /// Whether this process owns the link at this moment. Checked before every frame.
    pub fn is_held(&self) -> bool {
        !self.lost.is_cancelled() && self.now() < self.held_until.load(Ordering::Acquire)
    }

    /// Waits until the lease is lost, because another process took it or it was not renewed in time.
    pub async fn lost(&self) {
        while self.is_held() {
            let until = self.began + Duration::from_millis(self.held_until.load(Ordering::Acquire));
            let _ = tokio::time::timeout_at(until, self.lost.cancelled()).await;
        }
    }

    /// Like [`LinkClaim::lost`], but without a timer: it relies on [`Claims::keep`] to notice that the lease has expired.
    pub(crate) async fn revoked(&self) {
        self.lost.cancelled().await;
    }

    /// Ends the lease, so that the link is claimed again.
    pub(crate) fn revoke(&self) {
        self.lost.cancel();
    }

    /// Waits until this process is asked to hand the link over to another one, to balance the links between processes.
    pub async fn called_back(&self) {
        self.called_back.cancelled().await;
    }

    fn now(&self) -> u64 {
        millis(self.began.elapsed())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The result of claiming a link.
pub enum Claimed {
    Owned(Arc<LinkClaim>),
    /// This process did not get the lease. The value names the link's owner. It is `None` if the link has no owner but this
    /// process already has its fair share, so it lets other processes take the link first.
    Elsewhere(Option<String>),
}

/// All link leases held by this process.
pub struct Claims {
    journal: Arc<dyn Journal>,
    /// The name of this process in the journal; no other process ever has the same.
    holder: String,
    timing: LeaseTiming,
    began: Instant,
    state: Mutex<LeasesState>,
    standby: Standby,
}

#[derive(Default)]
struct LeasesState {
    leases: BTreeMap<LinkId, Arc<LinkClaim>>,
    /// Number of links this process could run, whether it owns them or not.
    wanted: u64,
    /// Processes alive at the last renewal; 0 before the first one.
    holders: u64,
}

impl LeasesState {
    /// How many links this process should own: the same number for all processes, rounded up.
    fn share(&self) -> usize {
        usize::try_from(self.wanted.div_ceil(self.holders.max(1))).unwrap_or(usize::MAX)
    }
}

impl Claims {
    /// Returns the name of this process in the journal.
    pub(crate) fn holder(&self) -> &str {
        &self.holder
    }

    /// Whether the site had another replicator at the last renewal.
    pub(crate) fn has_other_holders(&self) -> bool {
        self.state.lock().holders > 1
    }

    /// Creates an empty set of leases for `holder`.
    pub fn new(journal: Arc<dyn Journal>, holder: String, timing: LeaseTiming) -> Self {
        Claims { journal, holder, timing, began: Instant::now(), state: Mutex::default(), standby: Standby::default() }
    }

    /// Counts one more link that this process could run, until the returned guard is dropped. The count determines each
    /// process's fair share of links.
    pub fn want(self: &Arc<Self>) -> WantedLink {
        self.state.lock().wanted += 1;
        WantedLink(self.clone())
    }

    /// Tries to acquire a link's lease. The lease's epoch, a number that increases with each new owner, will be at least
    /// `at_least`.
    ///
    /// # Errors
    /// Returns the journal's errors. If the future is dropped, the lease may have been acquired unnoticed, and then
    /// simply expires.
    pub async fn claim(&self, link: &LinkId, at_least: u64) -> Result<Claimed, Error> {
        if self.state.lock().holders == 0 {
            self.renew().await?;
        }
        let has_share = {
            let state = self.state.lock();
            state.holders > 1 && state.leases.len() >= state.share()
        };
        let patience = if has_share { self.timing.patience } else { Duration::ZERO };
        // Measured before the request, so that the claim ends here before it ends in the journal.
        let asked_at = millis(self.began.elapsed());
        let request = ClaimRequest { at_least, lease: self.timing.lease, patience };
        match self.journal.claim(link, &self.holder, request).await? {
            Claim::Held { by } => Ok(Claimed::Elsewhere(by)),
            Claim::Owned { epoch } => {
                let held_until = AtomicU64::new(asked_at + millis(self.timing.lease));
                let lost = CancellationToken::new();
                let called_back = CancellationToken::new();
                let lease = Arc::new(LinkClaim { epoch, began: self.began, held_until, lost, called_back });
                if let Some(old) = self.state.lock().leases.insert(link.clone(), lease.clone()) {
                    old.lost.cancel();
                }
                Ok(Claimed::Owned(lease))
            }
        }
    }

    /// Releases a link's lease, so that another process can acquire it immediately.
    pub async fn free(&self, link: &LinkId, lease: &LinkClaim) {
        lease.lost.cancel();
        self.forget(link, lease.epoch);
        if let Err(e) = self.journal.free(link, lease.epoch).await {
            tracing::debug!(error = %e, "Cannot release the lease on a link; it will expire on its own.");
        }
    }

    /// Stops renewing the lease of a link that this process no longer owns.
    pub fn forget(&self, link: &LinkId, epoch: u64) {
        let mut state = self.state.lock();
        if state.leases.get(link).is_some_and(|l| l.epoch == epoch) {
            state.leases.remove(link);
        }
    }

    /// Waits until `owner` may no longer hold the link's lease. [`Claims::keep`] must be running.
    pub(crate) async fn stand_by(&self, link: LinkId, owner: String) {
        self.standby.wait(link, owner).await;
    }

    /// Renews the leases until `stop`, then deregisters this process from the journal. If the future is dropped, the
    /// leases expire.
    pub async fn keep(&self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = self.renew_until(stop) => {}
            () = self.revoke_expired() => {}
            () = self.standby.watch(&*self.journal) => {}
        }
    }

    /// Ends each lease that was not renewed in time, until the future is dropped.
    async fn revoke_expired(&self) {
        let mut pause = self.timing.renew;
        loop {
            tokio::time::sleep(pause).await;
            let now = millis(self.began.elapsed());
            pause = self.timing.renew;
            for lease in self.state.lock().leases.values() {
                match lease.held_until.load(Ordering::Acquire).saturating_sub(now) {
                    0 => lease.lost.cancel(),
                    left => pause = pause.min(Duration::from_millis(left)),
                }
            }
        }
    }

    async fn renew_until(&self, stop: CancellationToken) {
        let mut tick = tokio::time::interval(self.timing.renew);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let worker = Worker::start("link-leases");
        while stop.run_until_cancelled(tick.tick()).await.is_some() {
            // If the journal hangs, the next renewal must still happen on time.
            let renew = async {
                match tokio::time::timeout(self.timing.renew, self.renew()).await {
                    Ok(Ok(())) => self.release_surplus_links(),
                    Ok(Err(e)) => worker::fail("Cannot renew the leases on this process's links; will retry.", e),
                    Err(_) => worker::fail(
                        "Timed out renewing the leases on this process's links in the journal.",
                        "the journal did not respond in time",
                    ),
                }
            };
            worker.pass(renew).await;
        }
        if let Err(e) = self.journal.renew(&self.holder, 0, &[], self.timing.lease).await {
            tracing::debug!(error = %e, "Cannot deregister this process from the journal.");
        }
    }

    async fn renew(&self) -> Result<(), Error> {
        let (held, leases, wanted) = {
            let state = self.state.lock();
            let held: Vec<_> = state.leases.iter().map(|(link, lease)| (link.clone(), lease.epoch)).collect();
            (held, state.leases.values().cloned().collect::<Vec<_>>(), state.wanted)
        };
        let asked_at = millis(self.began.elapsed());
        let renewed = self.journal.renew(&self.holder, wanted, &held, self.timing.lease).await?;
        self.state.lock().holders = renewed.holders.max(1);
        let kept: Option<HashSet<_>> = (renewed.kept.len() < held.len()).then(|| renewed.kept.iter().collect());
        for ((link, epoch), lease) in held.iter().zip(leases) {
            if kept.as_ref().is_none_or(|kept| kept.contains(link)) {
                lease.held_until.fetch_max(asked_at + millis(self.timing.lease), Ordering::AcqRel);
            } else {
                lease.lost.cancel();
                self.forget(link, *epoch);
            }
        }
        Ok(())
    }

    /// Asks the links above this process's fair share to drain and release their leases.
    fn release_surplus_links(&self) {
        let state = self.state.lock();
        let surplus = state.leases.len().saturating_sub(state.share());
        state.leases.values().rev().take(surplus).for_each(|lease| lease.called_back.cancel());
    }
}

/// A guard that counts one link as runnable by this process, for balancing links across processes.
pub struct WantedLink(Arc<Claims>);

impl Drop for WantedLink {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.wanted = state.wanted.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests;
