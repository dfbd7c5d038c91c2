//! Applies the site's roles to the writes of S3 clients, and lets a switch wait for the writes in flight.
//!
//! A request has a ticket from its admission until its response. It gives the ticket back while object data arrives, and is
//! admitted again before it commits, so a slow upload neither delays a switch nor slips past it. Replicas and the store's own
//! writes run outside [`FailoverRoles::guard`], and are not affected.
use super::{FailoverRoles, Role};
use crate::Error;
use crate::metadata::bucket::fence::WriteInProgress;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a write waits for the site's role to be decided. Clients have few retries, but long timeouts.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// How often a held write checks for a deadline.
const HOLD_POLL: Duration = Duration::from_millis(100);
/// Early in a term, refusals are delayed, so that clients do not use up their retries before their balancer has noticed.
const EARLY_MILLIS: u64 = 5_000;
const EARLY_DELAY: Duration = Duration::from_millis(500);
/// How long one request of a replicator waits for the writes in flight, and how often it looks.
const DRAIN_MAX: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(5);

tokio::task_local! {
    static TICKET: Cell<Option<WriteInProgress>>;
}

impl FailoverRoles {
    /// Returns a reference to hold during a write if no group is in use. Otherwise the write needs [`Self::guard`].
    pub fn unchecked_write(&self) -> Option<Arc<()>> {
        let counted = self.unchecked.clone();
        self.is_unused.load(Ordering::SeqCst).then_some(counted)
    }

    pub fn is_active(&self, bucket: &str) -> bool {
        self.known_role(bucket).0 == Role::Active
    }

    /// Runs a request that may change a bucket. It must call [`Self::admit`] first.
    pub fn guard<F: Future>(request: F) -> impl Future<Output = F::Output> {
        TICKET.scope(Cell::new(None), request)
    }

    /// Gives back the current request's ticket. Returns whether it had one, and so must be admitted again before it commits.
    pub(crate) fn begin_transfer() -> bool {
        TICKET.try_with(|ticket| ticket.take().is_some()).unwrap_or(false)
    }

    /// Gives the current request a ticket as soon as this site is active for the bucket.
    ///
    /// # Errors
    /// [`Error::Replication`] if the site is a standby, or its role was not decided in time.
    pub async fn admit(&self, bucket: &str) -> Result<(), Error> {
        let began = Instant::now();
        let mut changes = self.saved.subscribe();
        let why = loop {
            self.refresh().await?;
            // The write is counted before the role is read, so a new fence either stops it or waits for it.
            let ticket = self.admitted.write(bucket);
            let (role, term_began) = self.known_role(bucket);
            if role == Role::Active {
                _ = TICKET.try_with(|held| held.set(Some(ticket)));
                return Ok(());
            }
            drop(ticket);
            match role {
                Role::Standby => {
                    if self.sets.clock.now_millis().abs_diff(term_began) < EARLY_MILLIS {
                        sleep(EARLY_DELAY).await;
                    }
                    break "is a standby";
                }
                _ if began.elapsed() < HOLD_MAX => _ = timeout(HOLD_POLL, changes.changed()).await,
                Role::Unconfirmed => break "waits for its peers to confirm its role",
                _ => break "is switching its role",
            }
        };
        Err(Error::Replication(format!("this site {why} for bucket {bucket}; nothing was written")))
    }

    /// Waits for the writes that no fence would see and, unless this site is active, for those that have a ticket.
    pub(super) async fn drain(&self, name: &str) -> Result<(), Error> {
        let fenced = self.group(name).filter(|group| group.role(0) != Role::Active);
        let has_tickets = || fenced.iter().any(|it| self.admitted.has_writes(|bucket| it.buckets().contains(bucket)));
        let began = Instant::now();
        while Arc::strong_count(&self.unchecked) > 1 || has_tickets() {
            if began.elapsed() >= DRAIN_MAX {
                return Err(Error::Conflict("earlier writes of clients are still in flight".into()));
            }
            sleep(DRAIN_POLL).await;
        }
        Ok(())
    }
}
