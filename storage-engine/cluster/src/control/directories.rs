//! [`Directories`]: surveys a node's drive directories, formats those of a new pool, and keeps the Raft state in each.
//!
//! The state is `cluster/state.json`. Of its copies, the most advanced one counts, also if its disk is mounted late.
use crate::NodeSet;
use crate::shared::Shared;
use crate::state::{Directory, Group, Nodes, pools};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;
use std::{fs, io};
use storage_core::durable;
use storage_drive::folder::{self, CLUSTER, SetLayout};
use storage_drive::lock::lock;
use storage_drive::superblock::Superblock;
use storage_drive::{OpenError, disk, entropy, mounts};
use storage_object::pools::PoolId;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const STATE_FILE: &str = "state.json";
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a survey waits for a directory.
const SURVEY_MAX: Duration = Duration::from_secs(3);
/// How long saving waits for the first copy, and for the others after that.
const SAVE_MAX: Duration = Duration::from_secs(30);
const COPIES_GRACE: Duration = Duration::from_millis(20);

/// The content of the state file.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    /// The node's ID. The state of another node is never used.
    pub node: usize,
    pub serial: u64,
    /// The group, with the map that it had when this node joined. A node outside the group keeps the map current.
    pub group: Group,
    pub is_founder: bool,
    pub raft: Option<serde_json::Value>,
}

impl Saved {
    /// Orders the states of one node. Serial numbers cannot, because a node that finds no state counts from zero.
    fn progress(&self) -> impl Ord + use<> {
        (self.group.id, storage_consensus::progress_of(self.raft.as_ref().unwrap_or_default()), self.group.map.term)
    }
}

/// One drive directory. Its methods block.
struct Place {
    path: PathBuf,
    slot: usize,
    set: NodeSet,
    /// Held while a thread uses the directory, so that a hung one takes only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
    saved: Mutex<Option<Saved>>,
    /// The Raft state that this process last wrote to the directory.
    written: Mutex<Option<Saved>>,
    warning: Once,
}

impl Place {
    async fn blocking<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let (place, turn) = (self.clone(), self.turn.clone().lock_owned().await);
        crate::blocking(move || (work(&place), turn).0).await
    }

    fn survey(&self) -> Directory {
        // A damaged copy counts as missing, and the next change replaces it.
        let file = self.path.join(CLUSTER).join(STATE_FILE);
        let parsed = fs::read(&file).ok().map(|text| serde_json::from_slice::<Saved>(&text));
        if let Some(Err(error)) = &parsed {
            self.warning.call_once(|| tracing::warn!(file = %file.display(), %error, "Ignoring damaged Raft state."));
        }
        let saved = parsed.and_then(Result::ok);
        let (drive_of, usable) = match folder::inspect(&self.path) {
            Ok(block) => {
                let store = self.set.id.store_id(block.store);
                (Some(store), self.set.on_disk(store).check(&block, self.slot, &self.path))
            }
            Err(OpenError::Empty { .. } | OpenError::Missing { .. }) => (None, mounts::check(&self.path)),
            Err(error) => (None, Err(error)),
        };
        let directory = Directory {
            path: self.path.display().to_string(),
            store: drive_of.or(saved.as_ref().map(|saved| saved.group.store)),
            has_drive: drive_of.is_some(),
            has_raft_state: saved.is_some(),
            problem: usable.err().map(|error| error.reason()),
        };
        *self.saved.lock() = saved;
        directory
    }

    /// Checks that the directory may be written for this store, and returns whether it has a drive.
    fn check(&self, store: Uuid) -> io::Result<bool> {
        match self.survey() {
            Directory { problem: Some(problem), .. } => Err(io::Error::other(problem)),
            Directory { store: Some(other), .. } if other != store => {
                Err(io::Error::other("it belongs to another store"))
            }
            Directory { has_drive, .. } => Ok(has_drive),
        }
    }

    /// Returns the state that an earlier process has left here, if it is ahead of `own`.
    fn ahead_of(&self, own: &Saved) -> Option<Saved> {
        let (found, written) = (self.saved.lock(), self.written.lock());
        let is_own = |found: &&Saved| (found.node, found.group.store) == (own.node, own.group.store);
        found.as_ref().filter(is_own).filter(|it| *found != *written && it.progress() > own.progress()).cloned()
    }

    fn save(&self, saved: &Saved, creates: bool) -> io::Result<()> {
        self.check(saved.group.store)?;
        if self.ahead_of(saved).is_some() {
            return Err(io::Error::other("it has a later state, which is about to be used"));
        }
        let directory = self.path.join(CLUSTER);
        if creates {
            durable::create_dir_all(&directory)?;
        } else if !directory.exists() {
            durable::create_dir(&directory)?;
        }
        durable::write(&directory.join(STATE_FILE), serde_json::to_vec(saved)?, durable::ORDINARY)?;
        let (mut found, mut written) = (self.saved.lock(), self.written.lock());
        (*found, *written) = (Some(saved.clone()), Some(saved.clone()));
        Ok(())
    }

    fn format(&self, store: Uuid) -> io::Result<()> {
        if self.check(store)? {
            return Ok(());
        }
        durable::create_dir_all(&self.path)?;
        let _lock = lock(&self.path).map_err(io::Error::other)?;
        let SetLayout { store, drives, parity } = self.set.on_disk(store);
        let mut block = Superblock::new(store, entropy::id(), entropy::id(), self.slot as u8, drives, parity);
        block.store(&disk::Directory::new(&self.path))
    }

    fn with_path(&self, error: io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("cannot write to {}: {error}", self.path.display()))
    }
}

/// Returns the store, and a new pool for which this node lacks drives and may format them now.
fn pool_to_format(nodes: &Nodes) -> Option<(Uuid, PoolId)> {
    // Only with its group has the node published the stages that it had saved.
    let (own, store) = (nodes.own(), nodes.own().group.as_ref()?.store);
    let lacks_drive = |pool| own.directories_in(nodes.own, pool).iter().any(|directory| !directory.has_drive);
    let mut on_node = nodes.topology.pools_on(nodes.own).map(|pool| pool.id);
    let pool = on_node.find(|pool| lacks_drive(*pool) && pools::may_format(nodes, *pool))?;
    Some((store, pool))
}

/// The drive directories of this node.
pub struct Directories {
    shared: Arc<Shared>,
    places: Mutex<Vec<Arc<Place>>>,
    /// The state that was last saved, and whether missing directories may be created for it.
    latest: Arc<Mutex<Option<(Saved, bool)>>>,
}

impl Directories {
    pub fn new(shared: Arc<Shared>) -> Directories {
        Directories { shared, places: Mutex::default(), latest: Arc::default() }
    }

    /// Returns the directories of the pools that are configured now.
    fn places(&self) -> Vec<Arc<Place>> {
        let mut places = self.places.lock();
        let known = std::mem::take(&mut *places);
        for own in self.shared.own_sets() {
            for (slot, index) in own.slots(self.shared.node) {
                let (path, set) = (&own.paths[index], own.set);
                let same = known.iter().find(|place| (place.set, place.slot) == (set, slot) && place.path == *path);
                places.push(same.cloned().unwrap_or_else(|| {
                    let (turn, saved, written) = Default::default();
                    Arc::new(Place { path: path.clone(), slot, set, turn, saved, written, warning: Once::new() })
                }));
            }
        }
        places.clone()
    }

    /// Tells the other nodes what the directories contain now.
    pub async fn survey(&self) {
        let (places, mut surveys) = (self.places(), Vec::new());
        for place in &places {
            surveys.push(async move {
                timeout(SURVEY_MAX, place.blocking(Place::survey)).await.unwrap_or_else(|_| {
                    let path = place.path.display().to_string();
                    Directory { problem: Some(format!("{path} is not responding")), path, ..Directory::default() }
                })
            });
        }
        let mut by_pool = BTreeMap::<PoolId, Vec<Directory>>::new();
        for (place, directory) in places.iter().zip(join_all(surveys).await) {
            by_pool.entry(place.set.id.pool).or_default().push(directory);
        }
        let in_first_pool = by_pool.remove(&self.shared.pool().id).unwrap_or_default();
        self.shared.update(|state| (state.directories, state.added_directories) = (in_first_pool, by_pool));
    }

    /// Surveys the directories regularly, and gives a new or late one the current state.
    pub async fn keep_surveying(&self) {
        let mut changes = self.shared.configured.subscribe();
        loop {
            drop(timeout(SURVEY_INTERVAL, changes.changed()).await);
            self.survey().await;
            let latest = self.latest.lock().as_ref().map(|(saved, _)| saved.clone());
            for place in &self.places() {
                if *place.saved.lock() != latest {
                    // The survey reports a directory that cannot be used.
                    drop(timeout(SURVEY_MAX, self.write_latest(place)).await);
                }
            }
        }
    }

    /// Returns the latest state that the surveys have found for this store.
    pub fn load(&self, store: Uuid) -> Option<Saved> {
        let copies = self.places().into_iter().filter_map(|place| place.saved.lock().clone());
        let own = copies.filter(|saved| saved.group.store == store && saved.node == self.shared.node);
        own.max_by_key(|saved| (saved.progress(), saved.serial))
    }

    /// Returns a state that is ahead of `own`, from a directory that has appeared since the node started.
    pub fn ahead_of(&self, own: &Saved) -> Option<Saved> {
        self.places().iter().filter_map(|place| place.ahead_of(own)).max_by_key(Saved::progress)
    }

    async fn write_latest(&self, place: &Arc<Place>) -> io::Result<()> {
        let latest = self.latest.clone();
        let write = move |place: &Place| {
            let Some((saved, creates)) = latest.lock().clone() else { return Ok(()) };
            place.save(&saved, creates).map_err(|error| place.with_path(error))
        };
        place.blocking(write).await
    }

    /// Saves the state in every usable directory, and returns once one has it. `creates` creates missing directories.
    pub async fn save(&self, saved: Saved, creates: bool) -> io::Result<()> {
        *self.latest.lock() = Some((saved, creates));
        let places = self.places();
        let mut writes: FuturesUnordered<_> = places.iter().map(|place| self.write_latest(place)).collect();
        let mut result = Err(io::ErrorKind::NotFound.into());
        while result.is_err() {
            let Some(written) = timeout(SAVE_MAX, writes.next()).await? else { break };
            result = written;
        }
        drop(timeout(COPIES_GRACE, async { while writes.next().await.is_some() {} }).await);
        result
    }

    /// Formats this node's directories in a new pool whenever the primary asks for that.
    pub async fn format_new_pools(&self) {
        loop {
            self.shared.until(&|nodes| pool_to_format(nodes).is_some()).await;
            let Some((store, pool)) = pool_to_format(&self.shared.nodes()) else { continue };
            tracing::info!(pool, "Formatting this node's drives for a new pool.");
            let problem = self.format(store, pool).await.err();
            self.survey().await;
            let problem = problem.map(|error| format!("it cannot prepare its drive directories: {error}"));
            self.shared.update(|state| state.format_problem = problem);
            sleep(SURVEY_INTERVAL).await;
            if pool_to_format(&self.shared.nodes()).is_none() {
                self.shared.update(|state| state.format_problem = None);
            }
        }
    }

    /// Formats the empty directories of one pool as drives of a store.
    pub async fn format(&self, store: Uuid, pool: PoolId) -> io::Result<()> {
        for place in &self.places() {
            if place.set.id.pool != pool {
                continue;
            }
            timeout(SAVE_MAX, place.blocking(move |place| place.format(store)))
                .await?
                .map_err(|error| place.with_path(error))?;
        }
        Ok(())
    }
}
