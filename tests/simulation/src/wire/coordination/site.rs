//! One site on a simulated host: the real store, replicator and peer listener. The drive and the journal survive restarts.
use super::drive::PacedDrive;
use super::history::History;
use crate::wire::ground::{self, Ground};
use crate::wire::locked;
use crate::wire::net::Caller;
use crate::wire::process::Launcher;
use crate::wire::rng::Rng;
use crate::wire::store::BUCKET;
use crate::wire::storm::Host;
use isthmus_backend::bundled::BundledStore;
use isthmus_rule::Resources;
use isthmus_rule::watch_directory::LoadedFolder;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_drive::Drive;
use storage_drive::interface::DriveRequests;
use storage_model::record::BucketId;
use storage_model::version::{Origin, Version, VersionId, merge};
use storage_object::coordination::{Reply, Request, RoleView};
use storage_object::{Objects, Versioning};
use storage_test_support::memory::MemoryDrive;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a site executes the operator's command and publishes its view of the role.
const OPERATOR_INTERVAL: Duration = Duration::from_millis(50);

/// How many peers must have a write before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    One,
    All,
}

/// The [`RuleOptions::deciding_site`] of a rule that leaves the choice to the sites.
pub const AUTOMATIC: &str = "";

/// The options of a site's rule.
#[derive(Clone, Copy, Debug)]
pub struct RuleOptions {
    pub deciding_site: Option<&'static str>,
    pub synchronous: Option<Peers>,
}

/// An operator's command to move the role.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    pub to: &'static str,
    pub is_forced: bool,
}

/// The parts of a site that survive restarts.
pub struct Site {
    pub name: &'static str,
    pub launcher: Launcher,
    /// The command that the site repeats until the store accepts it.
    pub command: Mutex<Option<Command>>,
    /// What the site last knew about the deciding site.
    pub view: Mutex<Option<RoleView>>,
    /// Whether the site's clients send requests.
    pub clients_write: AtomicBool,
    count: usize,
    /// The timeout of synchronous writes. The longer one outlasts a forced takeover.
    timeout_seconds: u64,
    folder: tempfile::TempDir,
    resources: Mutex<Option<(RuleOptions, LoadedFolder)>>,
    rules: watch::Sender<Resources>,
    /// The store has one drive, so a record on it is committed.
    drive: Mutex<Arc<MemoryDrive>>,
    bucket: OnceLock<BucketId>,
    clock: Arc<dyn Clock>,
    rng: Mutex<Rng>,
    stop: Mutex<CancellationToken>,
}

impl Site {
    /// Creates a site of a group of `count`. It needs [`Site::configure`] before it can run.
    pub fn new(
        ground: &Ground,
        count: usize,
        name: &'static str,
        clock: Arc<dyn Clock>,
        mut rng: Rng,
    ) -> Result<Arc<Site>, String> {
        let faults = Rng::new(rng.bits());
        let timeout_seconds = if rng.chance(500) { 3 } else { 10 };
        Ok(Arc::new(Site {
            name,
            launcher: Launcher::new(ground, name, clock.clone(), crate::wire::settings(&mut rng), faults),
            command: Mutex::default(),
            view: Mutex::default(),
            clients_write: AtomicBool::new(false),
            count,
            timeout_seconds,
            folder: tempfile::tempdir().map_err(|error| format!("cannot create a rules directory: {error}"))?,
            resources: Mutex::default(),
            rules: watch::Sender::default(),
            drive: Mutex::new(Arc::new(MemoryDrive::new(0))),
            bucket: OnceLock::new(),
            clock,
            rng: Mutex::new(rng),
            stop: Mutex::default(),
        }))
    }

    /// Returns the options in the site's resources.
    pub fn options(&self) -> RuleOptions {
        locked(&self.resources).as_ref().expect("a site is configured when it is created").0
    }

    /// Writes the site's resources with these options, and hands them to its replicator.
    pub fn configure(&self, options: RuleOptions) -> Result<(), String> {
        let seconds = self.timeout_seconds;
        let named = options.deciding_site.filter(|site| *site != AUTOMATIC);
        let conditional = named.map(|site| format!("  conditionalWrites: {{decidingSite: {site}}}\n"));
        let synchronous =
            options.synchronous.map(|peers| format!("  synchronous: {{peers: {peers:?}, timeout: {seconds}s}}\n"));
        let lines: String = conditional.into_iter().chain(synchronous).collect();
        ground::write_resources(self.folder.path(), self.count, self.name, &lines)
            .map_err(|error| format!("cannot write the resources: {error}"))?;
        let mut resources = locked(&self.resources);
        let loaded =
            isthmus_rule::watch_directory::read(self.folder.path(), resources.as_ref().map(|(_, loaded)| loaded));
        if !loaded.snapshot.problems.is_empty() {
            return Err(format!("the resources of {} are invalid: {:?}", self.name, loaded.snapshot.problems));
        }
        self.rules.send_replace(loaded.snapshot.clone());
        *resources = Some((options, loaded));
        Ok(())
    }

    /// Returns a new stream of random numbers.
    pub fn fork_rng(&self) -> Rng {
        Rng::new(locked(&self.rng).bits())
    }

    /// Opens the store as after a power cut, and creates the bucket at the first start.
    pub async fn open_store(&self) -> anyhow::Result<Objects> {
        let drive = Arc::new(locked(&self.drive).crash());
        *locked(&self.drive) = drive.clone();
        let drives: Vec<Arc<dyn Drive>> = vec![Arc::new(PacedDrive::new(drive, self.fork_rng()))];
        let objects = Objects::new(drives, 0, self.clock.clone(), Origin::new(self.name));
        if self.bucket.get().is_none() {
            let bucket = objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await?;
            self.bucket.get_or_init(|| bucket.id);
        }
        Ok(objects)
    }

    /// Runs the replicator until it is asked to stop; a crash of the host may cut it off anywhere.
    pub async fn replicate(&self, objects: Objects) -> turmoil::Result {
        let (process, server) = self.launcher.prepare(Arc::new(BundledStore(objects)), &self.rules).await?;
        *locked(&self.stop) = process.stop.clone();
        process.listen(server).await?;
        process.run().await;
        Ok(())
    }

    /// Executes the operator's commands and publishes the store's view of the role, until the future is dropped.
    pub async fn operate(&self, objects: &Objects, history: &Mutex<History>) {
        loop {
            let command = *locked(&self.command);
            if let Some(Command { to, is_forced }) = command {
                let request = Request::Move { bucket: BUCKET.into(), prefix: String::new(), to: to.into(), is_forced };
                if let Ok((Reply::Moved(term), _)) = objects.coordinator.coordinate(request, None).await {
                    tracing::info!(?term, "The store accepted the command.");
                    locked(&self.command).take();
                    locked(history).note_command(term);
                }
            }
            let request = Request::View { bucket: BUCKET.into(), prefix: String::new() };
            if let Ok((Reply::View(Some(view)), _)) = objects.coordinator.coordinate(request, None).await {
                locked(history).started.extend(view.term.clone().filter(|_| view.is_deciding));
                *locked(&self.view) = Some(view);
            }
            tokio::time::sleep(OPERATOR_INTERVAL).await;
        }
    }

    /// Reads the versions of a key from the drive. It takes no simulated time, and also works while the site is down.
    pub async fn stored(&self, key: &str) -> Result<BTreeMap<VersionId, Version>, String> {
        let mut versions: BTreeMap<VersionId, Version> = BTreeMap::new();
        let Some(bucket) = self.bucket.get() else { return Ok(versions) };
        let drive = locked(&self.drive).clone();
        let view = drive.read_key(*bucket, key).await.map_err(|error| format!("{}: {error}", self.name))?;
        for record in view.records.iter().filter(|record| !view.aborts.contains(&(record.id(), record.ballot))) {
            let version = &record.version;
            merge::join(versions.entry(version.id).or_insert_with(|| version.clone()), version);
        }
        Ok(versions)
    }
}

impl Host for Site {
    fn name(&self) -> &'static str {
        self.name
    }
    fn caller(&self) -> &Caller {
        &self.launcher.caller
    }
    fn stop(&self) {
        locked(&self.stop).cancel();
    }
}
