//! Healing: rebuilds replaced drives, and repairs drives that were offline or missed a write.
//!
//! [`Healer`] runs in the background. It polls the directory of every empty slot for a drive (commit protocol rule 27).
//!
//! - `round` decides which drives need healing. `fill` reads the logs of the voting drives to find what those lack, and
//!   `copy` gives them one version (rules 25, 26 and 28).
//! - `repair` handles the damage that reads meet, and `scrub` looks for bit rot.
//! - `forget` garbage-collects tombstones.
mod copy;
mod fill;
mod forget;
mod repair;
mod round;
mod scrub;

use crate::Error;
use crate::metadata::bucket::Buckets;
use crate::metadata::damage::DamageList;
use crate::metadata::feed::Feed;
use crate::metadata::packed::Packs;
use crate::metadata::redundancy::RedundancyMonitor;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::Tiers;
use crate::pool::Sets;
use crate::set::ErasureSet;
use copy::Copier;
use forget::Forgetting;
use futures::FutureExt;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use repair::Repairer;
use round::Retry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_drive::interface::{Drive, DriveMirror, JoinPlan, RequestError};
use storage_drive::slot::SlotState;
use storage_drive::{Count, DriveSlot, HealingStage, Membership, OpenError, REST_MAX, entropy};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::BucketId;
use storage_model::version::{Ballot, Hlc};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How often a slot without a drive is checked for one.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often a round of healing begins. A missed write is normally copied within this time.
const ROUND_EVERY: Duration = Duration::from_secs(2);
/// How often the garbage collection of tombstones takes a step.
const FORGET_EVERY: Duration = Duration::from_secs(10);
/// How long a drive may take to confirm an epoch.
const CONFIRM_MAX: Duration = Duration::from_secs(10);
/// How long a check waits for the directory of a hung drive.
const HUNG_DIRECTORY_WAIT: Duration = Duration::from_millis(100);
/// How long the formatting of one new drive may delay that of the next.
const FORMAT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The background task that rebuilds, repairs and scrubs the drives of one erasure set.
pub struct Healer {
    store: HealerServices,
    /// The erasure set whose drives are in `slots`.
    set: Arc<ErasureSet>,
    slots: Vec<Arc<DriveSlot>>,
    /// By slot, the lock that a round holds while it heals the drive, and the failure of the last attempt.
    claims: Vec<tokio::sync::Mutex<Option<Retry>>>,
    /// By slot, the lock that is held while the drive's membership state is changed.
    memberships: Vec<tokio::sync::Mutex<()>>,
    repairer: Repairer,
    /// Notified when a new drive needs to be rebuilt.
    joined: Notify,
    /// The lock that lets one drive join at a time, so that each new drive gets an epoch of its own.
    joins: tokio::sync::Mutex<()>,
    /// For each empty slot, a ballot above which its last drive has accepted nothing.
    vacant_above: Mutex<BTreeMap<usize, Ballot>>,
    /// The period in which scrubbing reads all data once, or 0 if scrubbing is off.
    scrub_millis: u64,
    /// The bytes per second that a rebuild gives each new drive. With 0, it adapts to the clients.
    rebuild_rate: Arc<AtomicU64>,
    forgetting: Forgetting,
}

/// The services that a [`Healer`] uses.
pub struct HealerServices {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) packs: Arc<Packs>,
    pub(crate) damage: Arc<DamageList>,
    pub(crate) redundancy: Arc<RedundancyMonitor>,
}

impl Healer {
    pub(crate) fn over(store: HealerServices, slots: Vec<Arc<DriveSlot>>, scrub_days: u32) -> Self {
        let has_slots = |set: &Arc<ErasureSet>| set.slots.iter().zip(&slots).any(|(own, slot)| Arc::ptr_eq(own, slot));
        let set = store.sets.view().attached.iter().flat_map(|pool| pool.sets.clone()).find(has_slots);
        let set = set.unwrap_or_else(|| store.sets.first());
        store.redundancy.directories.set(set.id, &slots);
        let copier = Copier { set: set.clone(), tiers: store.tiers.clone() };
        let healer = Healer {
            set,
            claims: slots.iter().map(|_| Default::default()).collect(),
            memberships: slots.iter().map(|_| Default::default()).collect(),
            repairer: Repairer::new(copier, store.damage.clone(), slots.clone()),
            joined: Notify::new(),
            joins: Default::default(),
            vacant_above: Default::default(),
            forgetting: Forgetting::default(),
            store,
            slots,
            scrub_millis: u64::from(scrub_days) * 86_400_000,
            rebuild_rate: Arc::default(),
        };
        healer.vacant().for_each(|slot| _ = healer.vacant_above(slot.slot()));
        healer
    }

    fn vacant(&self) -> impl Iterator<Item = &Arc<DriveSlot>> {
        self.slots.iter().filter(|slot| matches!(slot.state(), SlotState::Nobody { .. }))
    }

    fn vacant_above(&self, slot: usize) -> Ballot {
        let mut vacant = self.vacant_above.lock();
        *vacant.entry(slot).or_insert_with(|| self.set.clock.tick(Hlc::ZERO))
    }

    /// Checks every empty slot for a new drive. Call it before the first write: the healer then knows that a slot's
    /// previous drive cannot have accepted any write from this process.
    pub async fn look_at_vacant(&self) {
        join_all(self.vacant().map(|slot| self.open_or_format_drive(slot))).await;
    }

    /// Heals drives until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let occupied = join_all(self.slots.iter().map(|slot| self.watch_slot(slot)));
        // Boxed, or a crate that spawns this future would exceed the compiler's default recursion limit.
        let scrubbed = join_all(self.slots.iter().map(|slot| self.keep_scrubbed(slot).boxed()));
        let all =
            async { tokio::join!(occupied, self.run_healing_rounds().boxed(), self.repairer.run().boxed(), scrubbed) };
        stop.run_until_cancelled(all).await;
    }

    async fn watch_slot(&self, slot: &Arc<DriveSlot>) {
        let worker = Worker::start(format!("drive-check/{}", self.set.drive_number(slot.slot())));
        // The checks below log only changes.
        if let SlotState::Nobody { why } = slot.state() {
            tracing::warn!(drive = self.set.drive_number(slot.slot()), why, "Drive is unavailable.");
        }
        loop {
            let begun = Instant::now();
            let check = async {
                self.look_at(slot).await;
                report_if_offline(&self.set, slot);
            };
            worker.pass(check).await;
            // A failed check may have read a long log, so the pause grows with the time that it took.
            drop(timeout((begun.elapsed() * 20).clamp(LOOK_EVERY, REST_MAX), slot.check_requested()).await);
        }
    }

    async fn run_healing_rounds(&self) {
        let [healing, tombstones] = ["heal", "tombstones"].map(|job| Worker::start(self.set.worker_name(job)));
        let first_round = Notify::new();
        let heal = async {
            healing.pass(self.heal_drives(false)).await;
            first_round.notify_one();
            loop {
                drop(timeout(ROUND_EVERY, self.joined.notified()).await);
                // Drives that are replaced together are rebuilt together, which reads the other drives only once.
                drop(timeout(ROUND_EVERY, self.joins.lock()).await);
                healing.pass(self.heal_drives(false)).await;
            }
        };
        let forget = async {
            // That round may be a long rebuild, during which collection must be reported as waiting.
            drop(timeout(FORGET_EVERY, first_round.notified()).await);
            loop {
                let warning = "Garbage collection of tombstones failed and will be retried.";
                tombstones.try_pass(warning, self.forget()).await;
                sleep(FORGET_EVERY).await;
            }
        };
        tokio::join!(heal, forget);
    }

    /// Checks the directory of a slot that is empty, or whose drive went offline and was removed or replaced. Opens the
    /// drive that is there now, or formats a new one.
    pub async fn look_at(&self, slot: &Arc<DriveSlot>) {
        match slot.state() {
            SlotState::Voting { drive, .. } | SlotState::Joining { drive, .. } => {
                let (status, incarnation) = (drive.health(), drive.incarnation());
                // A disk that failed is not tried again, but there may be another one in its place.
                let is_gone =
                    status.offline.is_some() && (status.has_lost_folder || is_replaced(slot, incarnation).await);
                if is_gone {
                    // Only a closed drive has an exact ceiling. For any other, `open_or_format_drive` uses the clock.
                    if retire(slot, &*drive).await {
                        // The drive may have gone seconds ago. Writes that have failed since must not be adopted
                        // because of it (rule 24).
                        let highest = drive.ceiling().max(drive.standing().joins_above.unwrap_or_default());
                        self.vacant_above.lock().insert(slot.slot(), highest);
                    }
                    self.open_or_format_drive(slot).await;
                }
            }
            SlotState::Nobody { .. } => self.open_or_format_drive(slot).await,
        }
    }

    /// Rebuilds new drives, and copies missed writes to the others.
    pub async fn heal(&self) {
        self.heal_drives(true).await;
    }

    /// Repairs the damage that reads have reported, and checks the listed damaged versions again.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the list cannot be read or changed now.
    pub async fn repair(&self) -> Result<(), Error> {
        self.repairer.repair_reported().await;
        self.repairer.review().await
    }

    /// Runs a round of healing, and further rounds beside it for as long as it takes.
    async fn heal_drives(&self, retries_at_once: bool) {
        self.slots.iter().for_each(|slot| report_if_offline(&self.set, slot));
        let begun = self.forgetting.begin_heal();
        if let Err(error) = self.store.damage.load().await {
            worker::fail("Cannot read the list of damaged versions; it will be retried.", error);
        }
        let ticks = stream::repeat(()).then(|()| sleep(ROUND_EVERY));
        let later_rounds = ticks.for_each_concurrent(self.slots.len() + 1, |()| self.round(false)).boxed();
        tokio::select! {
            () = self.round(retries_at_once) => {}
            () = later_rounds => {}
        }
        self.forgetting.end_heal(begun);
    }

    /// Opens or formats the drive in a slot's directory. The slot must be empty, or its drive closed.
    async fn open_or_format_drive(&self, slot: &Arc<DriveSlot>) {
        self.vacant_above(slot.slot());
        let opened = slot.with_source(|source| source.open()).await;
        let opened = match opened {
            Ok(drive) => {
                // A drive that opens late may be the only one that adopted the last epoch before a restart.
                self.set.enter_epoch(drive.epoch());
                // The drive must not accept operations that began before it was in its slot.
                let is_confirmed = confirm_epoch(&*drive, self.set.epoch()).await;
                // A local drive that has not replied is offline or has the request queued. A remote one may never get it.
                if !is_confirmed && drive.maintenance().is_none() {
                    return worker::fail_quietly(format_args!(
                        "drive {} does not respond",
                        self.set.drive_number(slot.slot())
                    ));
                }
                Ok(drive)
            }
            Err(error) if error.can_be_filled() => self.join(slot).await.and_then(|drive| drive.ok_or(error)),
            Err(error) => Err(error),
        };
        self.install_opened_drive(slot, opened);
    }

    /// Puts a drive, or the reason why there is none, into its slot.
    fn install_opened_drive(&self, slot: &DriveSlot, opened: Result<Arc<dyn Drive>, OpenError>) {
        let state = SlotState::of(opened);
        match &state {
            SlotState::Voting { .. } => {
                tracing::info!(drive = self.set.drive_number(slot.slot()), "Drive is back online.")
            }
            SlotState::Joining { .. } => {
                tracing::info!(drive = self.set.drive_number(slot.slot()), "Drive rebuild started.");
                self.joined.notify_one();
            }
            SlotState::Nobody { why } => {
                if !matches!(slot.state(), SlotState::Nobody { why: before } if before == *why) {
                    tracing::warn!(drive = self.set.drive_number(slot.slot()), why, "Drive is unavailable.");
                }
            }
        }
        let has_drive = !matches!(state, SlotState::Nobody { .. });
        if has_drive {
            self.vacant_above.lock().remove(&slot.slot());
        }
        self.set.misses.reset(slot.slot());
        slot.set_state(state);
        if has_drive {
            self.set.note_attached(slot.slot());
        }
        slot.note_miss(HealingStage::CatchingUp);
    }

    /// Formats a new drive for a slot, in a new epoch (rule 27). Returns `None` if too few of the other drives answer.
    async fn join(&self, slot: &Arc<DriveSlot>) -> Result<Option<Arc<dyn Drive>>, OpenError> {
        slot.with_source(|source| source.check_vacancy()).await?;
        let one_at_a_time = self.joins.lock().await;
        let voters = self.voters();
        if voters.len() < self.set.quorum.read() {
            return Ok(None);
        }
        let incarnation = entropy::id();
        let epoch = self.set.epoch() + 1;
        // The drives write the new member into their superblocks together with the epoch.
        slot.storage().announce(incarnation);
        self.set.enter_epoch(epoch);
        // From now on, the voting drives refuse operations of earlier epochs.
        if !join_all(voters.iter().map(|drive| confirm_epoch(&**drive, epoch)))
            .await
            .into_iter()
            .all(|confirmed| confirmed)
        {
            return Ok(None);
        }
        // The floor is above every ballot of an earlier epoch, because all ballots come from this clock.
        let floor = self.set.clock.tick(Hlc::ZERO);
        let plan = JoinPlan { incarnation, epoch, floor, vacant_above: self.vacant_above(slot.slot()) };
        let mut format = std::pin::pin!(slot.with_source(move |source| source.make(plan)));
        let formatted = timeout(FORMAT_WAIT_MAX, &mut format).await;
        // A disk that hangs now must not keep other new drives from joining.
        drop(one_at_a_time);
        match formatted {
            Ok(drive) => drive.map(Some),
            Err(_) => format.await.map(Some),
        }
    }

    /// Returns the drives that count towards quorum and are online.
    fn voters(&self) -> Vec<Arc<dyn Drive>> {
        let voter = |slot: &Arc<DriveSlot>| match slot.state() {
            SlotState::Voting { drive, .. } if drive.health().offline.is_none() => Some(drive),
            _ => None,
        };
        self.slots.iter().filter_map(voter).collect()
    }

    /// Whether every drive counts towards quorum and has everything that was written before the last
    /// [`heal`](Self::heal).
    pub fn is_done(&self) -> bool {
        self.voters().len() == self.slots.len() && !self.slots.iter().any(|slot| slot.lagging_drive().is_some())
    }

    /// Pauses for three times as long as the work since `begun` took, if the count of client requests has risen since.
    async fn yield_to_clients(&self, begun: Instant, requests: u64) {
        if self.set.requests() != requests {
            sleep(REST_MAX.min(begun.elapsed() * 3)).await;
        }
    }

    /// Changes the membership state of a drive. Healing and scrubbing each own a part of it.
    async fn change_membership(
        &self,
        drive: &dyn Drive,
        change: impl FnOnce(Membership) -> Membership,
    ) -> Result<(), RequestError> {
        let _one_at_a_time = self.memberships[drive.slot()].lock().await;
        drive.stand(change(drive.standing())).await
    }

    /// Saves how far a drive has been healed or scrubbed. Returns `false`, and fails the current pass, if the drive cannot.
    async fn save_progress(&self, drive: &dyn Drive, change: impl FnOnce(Membership) -> Membership) -> bool {
        let saved = self.change_membership(drive, change).await;
        if let Err(err) = &saved {
            let warning = "Cannot save the progress of healing or scrubbing.";
            worker::fail(warning, format_args!("drive {}: {err}", self.set.drive_number(drive.slot())));
        }
        saved.is_ok()
    }

    /// Makes rebuilds follow a rate in bytes per second, which may change at any time.
    pub fn with_rebuild_rate(self, rebuild_rate: Arc<AtomicU64>) -> Healer {
        Healer { rebuild_rate, ..self }
    }
}

/// Estimates the work of reading versions, in bytes. Each costs about as much as 64 KiB apart from its data.
fn cost(count: Count) -> f64 {
    (count.bytes + count.versions * (64 << 10)) as f64
}

/// Fails the current pass if the slot has no drive that responds, because the pass has to skip that slot.
fn report_if_offline(set: &ErasureSet, slot: &DriveSlot) {
    let offline = match slot.state() {
        SlotState::Voting { drive, .. } | SlotState::Joining { drive, .. } => drive.health().offline,
        SlotState::Nobody { why } => Some(why),
    };
    if let Some(why) = offline {
        worker::fail_quietly(format_args!("drive {} is offline: {why}", set.drive_number(slot.slot())));
    }
}

fn is_hung(slot: &DriveSlot) -> bool {
    slot.watched().is_some_and(|drive| drive.monitor().is_hung())
}

/// Whether the slot's directory no longer holds the drive with this incarnation. The directory of a hung drive may not
/// answer, which says nothing about its content.
async fn is_replaced(slot: &DriveSlot, incarnation: Option<uuid::Uuid>) -> bool {
    let holds = slot.with_source(move |source| source.holds(incarnation));
    if is_hung(slot) { timeout(HUNG_DIRECTORY_WAIT, holds).await == Ok(false) } else { !holds.await }
}

/// Ensures that a slot's drive accepts no new requests, so that it can be replaced. Returns `true` if the drive was
/// closed. A drive that another process maintains cannot be closed, and is taken out of the slot instead.
async fn retire(slot: &DriveSlot, drive: &dyn Drive) -> bool {
    let Some(local) = drive.maintenance() else {
        let why = drive.health().offline.unwrap_or_else(|| "the drive is being replaced".into());
        slot.set_state(SlotState::Nobody { why });
        return false;
    };
    local.close().await;
    // A hung drive refuses all further requests, but has not finished closing.
    !is_hung(slot)
}

/// Makes a drive adopt an epoch. Returns `false` if it does not answer.
async fn confirm_epoch(drive: &dyn Drive, epoch: u64) -> bool {
    let request = DriveRequest { epoch, bucket: BucketId::SYSTEM, key: String::new(), op: DriveOp::Read };
    matches!(timeout(CONFIRM_MAX, drive.call(request)).await, Ok(Ok(reply)) if reply.epoch >= epoch)
}
