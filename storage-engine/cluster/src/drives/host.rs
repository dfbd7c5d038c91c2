//! [`DriveHost`]: runs the drives of one node, whoever the primary is, and remembers the highest fence that it has seen.
use super::message::{Fence, Greeting, MemberList, Reply, Vacancy};
use super::session::{Session, SessionState};
use super::shard_drives::ShardDrives;
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_drive::interface::{DriveMaintenance, DriveMirror, JoinPlan};
use storage_drive::local::{LocalDrive, LocalSource};
use storage_drive::membership::merge_members;
use storage_drive::{Members, OpenError, entropy, planted};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

/// How often a directory without a working drive is checked, and the longest pause if checks are slow.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_PAUSE_MAX: Duration = Duration::from_mins(1);
/// How long a drive may take to show its superblock at startup, or to close.
const DISK_WAIT_MAX: Duration = Duration::from_secs(3);

/// The drives of one node.
pub struct DriveHost {
    first_slot: usize,
    slots: Vec<Arc<HostedSlot>>,
    /// The member list that the drives save in their superblocks.
    saved_members: Members,
    state: Mutex<HostState>,
}

#[derive(Default)]
struct HostState {
    fence: Fence,
    /// The session of the latest primary.
    leading: Option<Arc<SessionState>>,
    members: MemberList,
    /// The drives from which this node rebuilds its shards. The reference is weak, because they refer back to this host.
    shard_drives: Weak<ShardDrives>,
    is_closed: bool,
}

/// One directory of the node.
pub(super) struct HostedSlot {
    pub source: Arc<dyn LocalSource>,
    /// The running drive and its handle, or `None` while it is being opened.
    content: Mutex<Option<Result<(u64, LocalDrive), Vacancy>>>,
    /// Held while a thread uses the source, so that a hung directory takes only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl From<OpenError> for Vacancy {
    fn from(error: OpenError) -> Vacancy {
        Vacancy { why: error.reason(), can_be_filled: error.can_be_filled() }
    }
}

/// The reason of a slot whose drive is about to be opened.
const OPENING: &str = "the drive is being opened; if that lasts, check its disk";

impl HostedSlot {
    pub fn content(&self) -> Result<(u64, LocalDrive), Vacancy> {
        self.content.lock().clone().unwrap_or_else(|| Err(Vacancy { why: OPENING.into(), can_be_filled: false }))
    }

    /// Runs `work` on a thread that may block, after all earlier work on the slot. Once started, it runs to its end.
    pub async fn blocking<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let (slot, turn) = (self.clone(), self.turn.clone().lock_owned().await);
        crate::blocking(planted::carry(move || (work(&slot), turn).0)).await
    }

    /// Whether the directory holds the drive with this incarnation. If a running drive has left it, the drive is closed.
    pub fn holds(&self, incarnation: Option<Uuid>) -> bool {
        let holds = self.source.holds(incarnation);
        if !holds && self.content().is_ok_and(|(_, drive)| drive.incarnation() == incarnation) {
            Handle::current().block_on(self.close());
        }
        holds
    }

    /// Closes the slot's drive, and formats a new one in its place.
    pub fn make(&self, plan: JoinPlan) {
        Handle::current().block_on(self.close());
        self.set_drive(self.source.make_local(plan));
    }

    fn set_drive(&self, opened: Result<LocalDrive, OpenError>) {
        let handle = u64::from_le_bytes(entropy::secret());
        *self.content.lock() = Some(opened.map(|drive| (handle, drive)).map_err(Vacancy::from));
    }

    async fn close(&self) {
        let content = self.content.lock().take();
        if let Some(Ok((_, drive))) = content {
            drop(timeout(DISK_WAIT_MAX, drive.close()).await);
        }
    }
}

impl DriveHost {
    /// Reads the superblocks of a node's drives, the first of which belongs in `first_slot`. `members` must be the list that
    /// the sources share.
    pub async fn new(first_slot: usize, sources: Vec<Arc<dyn LocalSource>>, members: Members) -> Arc<DriveHost> {
        let slot = |source| Arc::new(HostedSlot { source, content: Mutex::default(), turn: Arc::default() });
        let slots = sources.into_iter().map(slot).collect();
        let host = Arc::new(DriveHost { first_slot, slots, saved_members: members, state: Mutex::default() });
        let mut reads = Vec::new();
        for slot in &host.slots {
            let host = host.clone();
            reads.push(slot.blocking(move |slot| drop(host.read_superblock(slot))));
        }
        drop(timeout(DISK_WAIT_MAX, join_all(reads)).await);
        host
    }

    /// Opens the drives, and those that are put in their place later, until the future is dropped.
    pub async fn keep_open(self: Arc<Self>) {
        join_all(self.slots.iter().map(|slot| self.keep_slot_open(slot)).collect::<Vec<_>>()).await;
    }

    async fn keep_slot_open(self: &Arc<Self>, slot: &Arc<HostedSlot>) {
        loop {
            let (host, begun) = (self.clone(), Instant::now());
            if !slot.content().is_ok_and(|(_, drive)| drive.takes_writes()) {
                slot.blocking(move |slot| host.reopen(slot)).await;
            }
            // The pause grows with the duration of a failed attempt, because each attempt reads a damaged log again.
            let pause = if slot.content().is_ok() { Duration::ZERO } else { begun.elapsed() * 20 };
            sleep(pause.clamp(CHECK_INTERVAL, CHECK_PAUSE_MAX)).await;
        }
    }

    fn reopen(&self, slot: &HostedSlot) {
        if let Ok((_, drive)) = slot.content() {
            // A disk that has failed is not tried again, but there may be another one in its place.
            if drive.takes_writes() || (!drive.health().has_lost_folder && slot.source.holds(drive.incarnation())) {
                return;
            }
            Handle::current().block_on(slot.close());
        }
        if !self.state.lock().is_closed {
            slot.set_drive(self.read_superblock(slot).and_then(|()| slot.source.open_local()));
        }
    }

    /// Takes over a drive's fence and member list. This comes before anybody can use the drive.
    fn read_superblock(&self, slot: &HostedSlot) -> Result<(), OpenError> {
        let block = slot.source.superblock()?;
        self.learn(&MemberList { epoch: block.epoch, places: block.members });

        // A drive may have seen a later primary than this process has, for example before a restart.
        let mut state = self.state.lock();
        if Fence::of_epoch(block.epoch) > state.fence {
            state.fence = Fence::of_epoch(block.epoch);
            state.leading.iter().for_each(|session| session.end());
        }
        Ok(())
    }

    pub(super) fn learn(&self, list: &MemberList) {
        let known = &mut self.state.lock().members;
        known.places = merge_members(vec![(known.epoch, &known.places), (list.epoch, &list.places)]);
        known.epoch = known.epoch.max(list.epoch);
        self.saved_members.learn(&known.places);
    }

    /// Begins or joins a session (commit protocol rule 35). Returns the reply, and the session unless it is refused.
    pub(super) async fn greet(self: &Arc<Self>, greeting: Greeting) -> (Reply, Option<Session>) {
        let state = match self.admit(greeting) {
            Ok(state) => state,
            Err(refusal) => return (*refusal, None),
        };

        // The new primary must not read the drives while a request of an earlier one can still change them.
        state.outwait_predecessors().await;
        let reply = Reply::Begun { session: state.id, members: self.state.lock().members.clone() };
        (reply, Some(Session { host: self.clone(), state }))
    }

    fn admit(&self, greeting: Greeting) -> Result<Arc<SessionState>, Box<Reply>> {
        let mut state = self.state.lock();
        match greeting {
            _ if state.is_closed => Err(Reply::Gone("it is stopping".into()).into()),
            Greeting::Read => Ok(SessionState::new(None, None)),
            Greeting::Join { session } => {
                let leading = state.leading.clone().filter(|leading| leading.id == session);
                leading.ok_or_else(|| Reply::Gone("the session has ended".into()).into())
            }
            Greeting::Lead { fence, resumes } => {
                // A primary may renew a session that it has lost, but each new takeover needs a higher fence.
                let is_later_primary = fence > state.fence;
                let is_same_term = resumes && fence == state.fence;
                if !is_later_primary && !is_same_term {
                    return Err(Reply::Fenced(state.fence).into());
                }

                // The old session ends under the same lock, so that two are never open at once.
                state.leading.iter().for_each(|session| session.end());
                let session = SessionState::new(Some(fence), state.leading.as_deref());
                state.fence = fence;
                state.leading = Some(session.clone());
                Ok(session)
            }
        }
    }

    /// Returns the fence of the latest primary that this node knows of.
    pub fn fence(&self) -> Fence {
        self.state.lock().fence
    }

    pub(super) fn shard_drives(&self) -> Option<Arc<ShardDrives>> {
        self.state.lock().shard_drives.upgrade()
    }

    pub(super) fn set_shard_drives(&self, drives: &Arc<ShardDrives>) {
        self.state.lock().shard_drives = Arc::downgrade(drives);
    }

    pub(super) fn slot(&self, slot: usize) -> Option<&Arc<HostedSlot>> {
        self.slots.get(slot.checked_sub(self.first_slot)?)
    }

    pub(super) fn drive(&self, handle: u64) -> Option<LocalDrive> {
        self.slots.iter().find_map(|slot| match &*slot.content.lock() {
            Some(Ok((own, drive))) if *own == handle => Some(drive.clone()),
            _ => None,
        })
    }

    pub(super) fn drives(&self) -> impl Iterator<Item = (u64, LocalDrive)> {
        self.slots.iter().filter_map(|slot| slot.content().ok())
    }

    /// Returns the number of drives that are online and are not being rebuilt.
    pub fn voting_drives(&self) -> usize {
        self.drives().filter(|(_, drive)| drive.takes_writes() && drive.standing().joins_above.is_none()).count()
    }

    /// Whether every drive that can be used is among the handles that the primary reports as `in_sync`.
    pub(crate) fn has_caught_up(&self, in_sync: &[u64]) -> bool {
        self.slots.iter().all(|slot| match &*slot.content.lock() {
            Some(Ok((handle, drive))) => in_sync.contains(handle) || !drive.takes_writes(),
            Some(Err(vacancy)) => !vacancy.can_be_filled,
            None => false,
        })
    }

    /// Ends the primary's session and closes the drives.
    pub async fn close(&self) {
        {
            let mut state = self.state.lock();
            state.is_closed = true;
            state.leading.iter().for_each(|session| session.end());
        }
        join_all(self.slots.iter().map(|slot| slot.close()).collect::<Vec<_>>()).await;
    }
}
