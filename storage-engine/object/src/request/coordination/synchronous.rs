//! Synchronous replication: holds back the response to a write until enough destinations have stored it.
//!
//! The ordinary link sends the write, and its replicator reports a receipt. If a receipt is lost, or the change has none,
//! the write is confirmed by the next barrier that the link passes. A write first waits for enough links to be up, so during
//! an outage it fails without taking effect.
use super::Coordinator;
use super::links::Mark;
use super::planted::{self, Planted};
use super::policy::{Change, Policy, Requirement, Target};
use crate::Error;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::delivery::Destinations;
use storage_model::version::{Version, VersionId, merge};
use storage_protocol::coordination::{Receipt, SynchronousStatus};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// The receipts that one write buffers. If more arrive for its key, a barrier confirms the write instead.
const RECEIPTS_MAX: usize = 256;
/// The most unacknowledged versions that are remembered. Beyond it, the oldest count as acknowledged.
const UNACKNOWLEDGED_MAX: usize = 10_000;
/// How long a rule is reported as failing after one of its committed writes has timed out.
const TIMEOUT_REPORTED: Duration = Duration::from_mins(1);

/// A bucket and one of its keys or rules.
type Name = (String, String);

/// The writes that wait for receipts, and the rules that have fallen back to asynchronous replication.
#[derive(Default)]
pub(super) struct Waiters {
    by_key: Mutex<BTreeMap<Name, Vec<mpsc::Sender<Receipt>>>>,
    degraded: Mutex<BTreeMap<Name, Degraded>>,
    /// The rules for which no earlier process has left unconfirmed writes. `degraded` is lost at a restart, so it tells the
    /// whole truth only for these.
    confirmed_past: Mutex<BTreeSet<Name>>,
    /// When a committed write of each rule last failed for lack of confirmations.
    timed_out: Mutex<BTreeMap<Name, Instant>>,
    /// The new versions of synchronous rules whose clients are waiting or got an error. A drill does not count them as
    /// lost.
    unacknowledged: Mutex<BTreeSet<VersionId>>,
}

/// The state of a rule that has stopped waiting for confirmations.
#[derive(Clone, Copy, Default)]
struct Degraded {
    /// Whether new writes skip the wait.
    is_bypassed: bool,
    /// The position after the last write that was acknowledged without confirmation, if there was one.
    last: Option<Mark>,
}

impl Waiters {
    pub(super) fn deliver(&self, receipt: &Receipt) {
        let name = (receipt.bucket.clone(), receipt.version.key.clone());
        for waiter in self.by_key.lock().get(&name).into_iter().flatten() {
            let _ = waiter.try_send(receipt.clone());
        }
    }

    pub(super) fn unacknowledged(&self) -> BTreeSet<String> {
        self.unacknowledged.lock().iter().map(VersionId::to_string).collect()
    }

    fn set_acknowledged(&self, expected: &Expected, is_acknowledged: bool) {
        let Expected::Birth(id) = expected else { return };
        let mut all = self.unacknowledged.lock();
        if is_acknowledged {
            all.remove(id);
        } else if all.insert(*id) && all.len() > UNACKNOWLEDGED_MAX {
            all.pop_first();
        }
    }

    fn is_bypassed(&self, bucket: &str, rule: &str) -> bool {
        self.degraded.lock().get(&(bucket.into(), rule.into())).is_some_and(|state| state.is_bypassed)
    }
}

/// What a destination must have stored for a write to count as confirmed.
pub(crate) enum Expected {
    /// The new version with this ID.
    Birth(VersionId),
    /// This change of an existing version.
    Change(Box<Version>),
    /// Every change that is committed so far. This is for writes that no receipt identifies.
    Everything,
}

impl Expected {
    /// Expects a change of a version. The null version is rewritten as a whole, so a receipt does not identify its changes.
    pub(crate) fn change(change: Version) -> Expected {
        if change.id.is_null() { Expected::Everything } else { Expected::Change(Box::new(change)) }
    }

    fn is_confirmed_by(&self, receipt: &Receipt) -> bool {
        match self {
            Expected::Birth(id) => receipt.version.id == *id && receipt.has_birth && !id.is_null(),
            Expected::Change(change) => {
                receipt.version.id == change.id && !merge::join(&mut receipt.version.clone(), change).changed
            }
            Expected::Everything => false,
        }
    }
}

/// A write that may be committed, and that collects the receipts for its key from now on.
pub(crate) struct Admitted {
    coordinator: Arc<Coordinator>,
    name: Name,
    requirements: Vec<Requirement>,
    receipts: mpsc::Receiver<Receipt>,
    /// The sites that are known to have the write.
    holders: BTreeSet<String>,
}

impl Coordinator {
    /// Waits until the synchronous rules of a bucket can replicate a change of `version`. Returns `None` if no such rule
    /// covers it.
    ///
    /// # Errors
    /// [`Error::Replication`] if too few links came up in time.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        bucket: &str,
        version: &Version,
        change: Change,
    ) -> Result<Option<Box<Admitted>>, Error> {
        match self.policy(bucket).await? {
            Some(policy) => Box::pin(self.admit_under(&policy, version, change, None)).await,
            None => Ok(None),
        }
    }

    /// Admits a write like [`Self::admit`]. The site `holder` stores the write without a link.
    pub(crate) async fn admit_under(
        self: &Arc<Self>,
        policy: &Policy,
        version: &Version,
        change: Change,
        holder: Option<&str>,
    ) -> Result<Option<Box<Admitted>>, Error> {
        let requirements = policy.requirements(version, change);
        if requirements.is_empty() {
            return Ok(None);
        }
        requirements.iter().try_for_each(Requirement::check_in_effect)?;
        let (links, waiters) = (&self.links, &self.waiters);
        let (began, mut changes) = (Instant::now(), links.changes());
        let is_reachable = |target: &Target| links.is_up(&target.id) || Some(&*target.site) == holder;
        for requirement in &requirements {
            while !requirement.is_met(is_reachable) && !self.has_fallen_back(&policy.bucket, requirement) {
                if requirement.is_excused || timeout_at(deadline(began, requirement), changes.changed()).await.is_err()
                {
                    self.handle_timeout(&policy.bucket, requirement, None)?;
                }
            }
        }
        let name = (policy.bucket.clone(), version.key.clone());
        let (sender, receipts) = mpsc::channel(RECEIPTS_MAX);
        waiters.by_key.lock().entry(name.clone()).or_default().push(sender);
        let holders = holder.map(str::to_owned).into_iter().collect();
        Ok(Some(Box::new(Admitted { coordinator: self.clone(), name, requirements, receipts, holders })))
    }

    /// Whether a synchronous rule of `bucket`, or of any bucket, would refuse a write now.
    pub async fn lacks_synchronous_peers(&self, bucket: Option<&str>) -> Result<bool, Error> {
        let buckets = match bucket {
            Some(bucket) => vec![bucket.to_owned()],
            None => self.feed.buckets_with_guarantees().await?,
        };
        let refuses = |rule: &Requirement| !rule.settings.continues && !rule.is_met(|it| self.links.is_up(&it.id));
        for bucket in buckets {
            if self.policy(&bucket).await?.is_some_and(|policy| policy.all_requirements().iter().any(refuses)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a synchronous rule has fallen back to asynchronous replication, so that writes do not wait for it.
    fn has_fallen_back(&self, bucket: &str, requirement: &Requirement) -> bool {
        requirement.settings.continues && self.waiters.is_bypassed(bucket, &requirement.rule)
    }

    /// Handles a timeout as the rule says: fails the write, or stops waiting until the links have recovered. `committed` is
    /// the position after the write, unless it is still waiting to be admitted.
    fn handle_timeout(&self, bucket: &str, requirement: &Requirement, committed: Option<Mark>) -> Result<(), Error> {
        let (Requirement { rule, settings, .. }, waiters) = (requirement, &self.waiters);
        let name = (bucket.to_owned(), rule.clone());
        if !settings.continues {
            let mut what = "too few peers are reachable; nothing was written";
            if committed.is_some() {
                waiters.timed_out.lock().insert(name, Instant::now());
                what = "too few peers confirmed the write in time; it is stored here and will be replicated";
            }
            return Err(Error::Replication(format!("rule {rule} replicates synchronously, but {what}")));
        }
        let mut degraded = waiters.degraded.lock();
        let state = degraded.entry(name).or_default();
        state.last = state.last.max(committed);
        if !std::mem::replace(&mut state.is_bypassed, true) {
            tracing::warn!(bucket, rule, "Synchronous replication timed out; continuing asynchronously.");
        }
        Ok(())
    }

    /// Notes the rules that become synchronous with these destinations. They promised nothing for earlier writes.
    pub(crate) async fn prepare_synchronous(&self, all: &Destinations) -> Result<(), Error> {
        for (bucket, list) in all {
            let Some(policy) = Policy::of(bucket, list.as_slice().into()) else { continue };
            let before = self.policy(bucket).await?.map(|policy| policy.all_requirements()).unwrap_or_default();
            let added = policy.all_requirements().into_iter().filter(|new| before.iter().all(|it| it.rule != new.rule));
            self.waiters.confirmed_past.lock().extend(added.map(|it| (bucket.clone(), it.rule)));
        }
        Ok(())
    }

    /// Ends the fallback of the rules whose links have recovered, and describes each synchronous rule of a bucket.
    pub(super) fn synchronous_status(&self, policy: &Policy) -> Vec<SynchronousStatus> {
        let links = &self.links;
        let mut degraded = self.waiters.degraded.lock();
        let mut timed_out = self.waiters.timed_out.lock();
        let mut confirmed_past = self.waiters.confirmed_past.lock();
        timed_out.retain(|_, at| at.elapsed() < TIMEOUT_REPORTED);
        let mut status = |requirement: Requirement| {
            let name = (policy.bucket.clone(), requirement.rule.clone());
            if let Some(state) = degraded.get_mut(&name) {
                // The margin keeps a link that is just fast enough from timing out again at once.
                let lag_max = requirement.settings.timeout_millis / 2;
                state.is_bypassed &= !requirement.is_met(|target| links.is_within(&target.id, lag_max));
                let has_arrived = |last| requirement.is_met(|target| links.has_passed(&target.id, last));
                if !state.is_bypassed && state.last.is_none_or(has_arrived) {
                    degraded.remove(&name);
                    tracing::info!(bucket = name.0, rule = name.1, "Replication is synchronous again.");
                }
            }
            // Every barrier of this process covers all writes of the earlier ones.
            if requirement.is_met(|target| links.passed(&target.id).is_some()) {
                confirmed_past.insert(name.clone());
            }
            let has_enough_links = requirement.is_met(|target| links.is_up(&target.id));
            let has_unconfirmed_past = requirement.settings.continues && !confirmed_past.contains(&name);
            // An earlier process has acknowledged the writes that have been pending for longer than the timeout.
            let is_overdue = |target: &Target| links.is_behind(&target.id, requirement.settings.timeout_millis);
            SynchronousStatus {
                has_enough_links,
                is_degraded: requirement.is_excused && !has_enough_links
                    || has_unconfirmed_past && !requirement.is_met(|target| !is_overdue(target))
                    || degraded.get(&name).is_some_and(|state| state.last.is_some()),
                has_timed_out: timed_out.contains_key(&name),
                has_unconfirmed_past,
                bucket: name.0,
                rule: name.1,
            }
        };
        policy.all_requirements().into_iter().map(&mut status).collect()
    }
}

fn deadline(began: Instant, requirement: &Requirement) -> Instant {
    began + Duration::from_millis(requirement.settings.timeout_millis)
}

impl Admitted {
    /// Waits until a committed write is confirmed. It does nothing for a write that no synchronous rule covers.
    ///
    /// # Errors
    /// [`Error::Replication`] if too few destinations confirmed the write in time. The write stays in effect.
    pub(crate) async fn confirm(
        admitted: Option<Box<Admitted>>,
        expected: impl FnOnce() -> Expected,
    ) -> Result<(), Error> {
        match admitted {
            Some(mut admitted) => Box::pin(admitted.wait(&expected(), true)).await.map(drop),
            None => Ok(()),
        }
    }

    /// Counts these sites as having the write.
    pub(super) fn add_holders(&mut self, sites: impl IntoIterator<Item = String>) {
        self.holders.extend(sites);
    }

    /// Waits for the confirmations, and returns the sites that have the write. `is_own` tells whether this site is the
    /// write's origin, without which only relaying links send it.
    pub(super) async fn wait(&mut self, expected: &Expected, is_own: bool) -> Result<BTreeSet<String>, Error> {
        let Admitted { coordinator, name: (bucket, _), requirements, receipts, holders } = self;
        let (links, waiters) = (&coordinator.links, &coordinator.waiters);
        waiters.set_acknowledged(expected, false);
        let (began, mark, mut changes) = (Instant::now(), links.mark(), links.changes());
        let mut confirmed: BTreeSet<String> = BTreeSet::new();
        let holds = |target: &Target, confirmed: &BTreeSet<String>| {
            let has_passed = (is_own || target.relays) && links.has_passed(&target.id, mark);
            has_passed || confirmed.contains(&target.id) || holders.contains(&target.site)
        };
        for requirement in requirements.iter().filter(|_| !planted::has(Planted::AcknowledgesWithoutReceipt)) {
            while !requirement.is_met(|target| holds(target, &confirmed)) {
                let event = async {
                    tokio::select! {
                        biased;
                        Some(receipt) = receipts.recv() => Some(receipt),
                        _ = changes.changed() => None,
                    }
                };
                let event = match coordinator.has_fallen_back(bucket, requirement) {
                    true => None,
                    false => timeout_at(deadline(began, requirement), event).await.ok(),
                };
                let Some(receipt) = event else {
                    coordinator.handle_timeout(bucket, requirement, Some(mark))?;
                    break;
                };
                confirmed.extend(receipt.filter(|it| expected.is_confirmed_by(it)).map(|it| it.destination));
            }
        }
        waiters.set_acknowledged(expected, true);
        let targets = requirements.iter().flat_map(|requirement| &requirement.targets);
        Ok(targets.filter(|target| holds(target, &confirmed)).map(|target| target.site.clone()).collect())
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.receipts.close();
        let mut by_key = self.coordinator.waiters.by_key.lock();
        if let Some(waiters) = by_key.get_mut(&self.name) {
            waiters.retain(|waiter| !waiter.is_closed());
            if waiters.is_empty() {
                by_key.remove(&self.name);
            }
        }
    }
}
