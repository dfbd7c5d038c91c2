//! Turns the site's roles into fences of the admission gate, and lets a switch wait for the writes in flight.
//!
//! A request has a ticket from its admission until its response. It gives the ticket back while object data arrives, and is
//! admitted again before it commits, so a slow upload neither delays a switch nor slips past it. Replicas and the store's own
//! writes run outside [`FailoverRoles::guard`], and are not affected.
//!
//! A forced failover waits for no ticket, so a request checks once more before it is answered.
use super::saved::{Acknowledgement, Saved};
use super::{FailoverRoles, Role};
use crate::Error;
use crate::metadata::admission::{self, Counter, Fence, Reason};
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::Stamp;

/// How long after the start of its term a standby counts as new.
const EARLY_MILLIS: u64 = 5_000;
/// How long one request of a replicator waits for the writes in flight.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long writes stay throttled unless a replicator asks again.
const THROTTLE_TTL: Duration = Duration::from_secs(3);

tokio::task_local! {
    static TICKET: Cell<Option<Counter>>;
}

impl FailoverRoles {
    pub fn is_active(&self, bucket: &str) -> bool {
        self.known_role(bucket).0 == Role::Active
    }

    fn any_group(&self, bucket: &str, holds: impl Fn(&Saved) -> bool) -> bool {
        self.saved.borrow().iter().flatten().any(|(_, it)| it.covers(bucket) && holds(it))
    }

    /// Whether a change to a bucket may be a late write of a site that a forced failover went without.
    pub fn may_be_late(&self, bucket: &str, change: &Stamp) -> bool {
        self.any_group(bucket, |it| it.group.may_be_late(change))
    }

    /// Whether no bucket's reads are refused or held. It reads only one flag.
    pub fn serves_reads(&self) -> bool {
        self.serves_reads.load(Ordering::SeqCst)
    }

    /// Holds a read for as long as a write, while a switch brings the bucket's last writes here. A read that goes on after that
    /// time gets what the site has, but is never told that something is absent.
    pub async fn hold_read(&self, bucket: &str) {
        let attempt = || async {
            let is_held = self.any_group(bucket, |it| it.awaits_last_writes(self.storage.now_millis()));
            Ok(if is_held { Err(Fence { reason: Reason::Switching, until: None }) } else { Ok(()) })
        };
        _ = admission::admit(bucket, self.saved.subscribe(), attempt).await;
    }

    /// Whether a bucket may lack what other survivors have or, if it `has_window`, may show late writes.
    pub(crate) async fn refuses_reads(&self, bucket: &str, has_window: impl Future<Output = bool>) -> bool {
        // A store that cannot read its roles still serves the objects that it can read.
        drop(self.refresh().await);
        if self.any_group(bucket, |it| it.group.is_collecting()) {
            return true;
        }

        // Late writes take effect in a bucket without a recovery window, so it does not wait for covers.
        self.any_group(bucket, Saved::may_show_late_writes) && has_window.await
    }

    /// Returns how long a new write waits, because a switch needs the bucket's links to catch up.
    pub fn throttle(&self, bucket: &str) -> Option<Duration> {
        self.saved.borrow().iter().flatten().find_map(|(_, it)| {
            let (switch, (asked_at, delay)) = it.group.switch.as_ref().zip(it.throttle)?;
            let is_being_checked = !switch.is_fenced && switch.buckets.contains(bucket);
            (is_being_checked && asked_at.elapsed() < THROTTLE_TTL).then_some(delay)
        })
    }

    /// Whether a strict class's bucket has lagged during the running switch. Parallel writes could outrun any delay.
    async fn is_held(&self, bucket: &str) -> bool {
        let has_lagged = self.any_group(bucket, |it| {
            let deadline = it.group.switch.as_ref().map(|switch| switch.deadline);
            deadline.is_some_and(|at| it.lagging.get(bucket) == Some(&at) && self.storage.now_millis() < at)
        });
        if !has_lagged {
            return false;
        }

        let Some(buckets) = &self.buckets else { return false };
        Box::pin(buckets.stored_bucket(bucket)).await.is_ok_and(|held| held.is_strict())
    }

    /// Runs a request that may change a bucket. It must call [`Self::admit`] first.
    pub fn guard<F: Future>(request: F) -> impl Future<Output = F::Output> {
        TICKET.scope(Cell::new(None), request)
    }

    /// Gives back the current request's ticket. Returns whether it had one, and so must be admitted again before it commits.
    pub fn begin_transfer() -> bool {
        TICKET.try_with(|ticket| ticket.take().is_some()).unwrap_or(false)
    }

    /// Gives the current request a ticket as soon as this site is active for the bucket.
    ///
    /// # Errors
    /// [`Error::Replication`] if the site is a standby, or its role was not decided in time.
    pub async fn admit(&self, bucket: &str) -> Result<(), Error> {
        let ticket = admission::admit(bucket, self.saved.subscribe(), || self.attempt(bucket)).await?;
        _ = TICKET.try_with(|held| held.set(Some(ticket)));
        Ok(())
    }

    /// Checks that the current request, which has made its change, may be answered with success. After a pause, it waits for
    /// the members to confirm the role.
    ///
    /// # Errors
    /// [`Error::Replication`] if the site has been replaced, or cannot rule that out in time.
    pub async fn acknowledge(&self, bucket: &str) -> Result<(), Error> {
        if self.acknowledgement(bucket) == Acknowledgement::Allowed {
            return Ok(());
        }
        Box::pin(self.await_acknowledgement(bucket)).await
    }

    pub(super) fn acknowledgement(&self, bucket: &str) -> Acknowledgement {
        self.notice_pause();
        self.strictest(bucket, Saved::acknowledgement).unwrap_or(Acknowledgement::Allowed)
    }

    async fn await_acknowledgement(&self, bucket: &str) -> Result<(), Error> {
        // A request without a ticket has committed no version, like the part of an upload.
        let has_ticket = TICKET.try_with(|held| {
            let ticket = held.take();
            let has_ticket = ticket.is_some();
            held.set(ticket);
            has_ticket
        });
        if !has_ticket.unwrap_or(false) || self.is_exempt(Some(bucket)).await {
            return Ok(());
        }

        let attempt = || async {
            let reason = match self.acknowledgement(bucket) {
                Acknowledgement::Allowed => return Ok(Ok(())),
                Acknowledgement::Held => Reason::Unconfirmed,
                Acknowledgement::Refused => Reason::Standby { is_new: false },
            };
            Ok(Err(Fence { reason, until: None }))
        };
        let allowed = admission::admit(bucket, self.saved.subscribe(), attempt).await;
        allowed
            .map_err(|_| Error::Replication(format!("another site may have become the active one for bucket {bucket}")))
    }

    async fn attempt(&self, bucket: &str) -> Result<Result<Counter, Fence>, Error> {
        self.refresh().await?;

        // The write is counted before it reads the role, so a new fence either stops it or waits for it.
        let ticket = self.fences.ticket(bucket);
        let (role, since) = self.known_role(bucket);
        let reason = match role {
            Role::Active if self.is_held(bucket).await => Reason::Switching,
            Role::Active => return Ok(Ok(ticket)),
            Role::Leaving | Role::Arriving => Reason::Switching,
            Role::Unconfirmed => Reason::Unconfirmed,
            Role::Standby => Reason::Standby { is_new: self.storage.now_millis().abs_diff(since) < EARLY_MILLIS },
        };
        drop(ticket);

        if Box::pin(self.is_exempt(Some(bucket))).await {
            // A switch must not wait for this write.
            return Ok(Ok(Counter::default()));
        }
        Ok(Err(Fence { reason, until: None }))
    }

    /// Waits for the writes that no fence would see and, unless this site is active, for those that have a ticket.
    pub(super) async fn drain(&self, name: &str) -> Result<(), Error> {
        let fenced = self.group(name).filter(|group| group.role(0) != Role::Active);
        let selects = |bucket: &str| fenced.as_ref().is_some_and(|group| group.buckets().contains(bucket));
        if !self.fences.drain_tickets(DRAIN_MAX, selects).await {
            return Err(Error::Conflict("earlier writes of clients are still in flight".into()));
        }
        Ok(())
    }
}
