//! Keeps this node's copies of the site's files in step with those in the store, and offers them to a store that has none.
use super::host::Host;
use super::message::{self, Reply, Request, Socket};
use super::primary::competitor;
use anyhow::{Context, bail};
use isthmus_admin::site_files::copies::Copies;
use isthmus_admin::site_files::{Change, File, Files, SETTINGS};
use isthmus_config as config;
use isthmus_journal::stored;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::replicator::ReplicatorNode;
use storage_core::text_file;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

/// How often the primary is asked. The directories are read as often, unless that takes more than a 200th of the time.
const INTERVAL: Duration = Duration::from_millis(400);
const READ_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How often unchanged files are compared again, because Git may have begun to track one.
const COMPARE_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Of the nodes that offer their files, the one whose journal was written last should come first. Each waits this long for every
/// doubling of its journal's age in seconds.
const SEED_DELAY: Duration = Duration::from_millis(100);
const SUBJECT: &str = "files";

struct Sharing<'a> {
    host: &'a Host,
    journal: &'a Path,
    copies: Arc<Mutex<Copies>>,
    revision: String,
    site: Arc<Files>,
    read_at: Instant,
    compare_at: Instant,
}

/// Runs until the future is dropped. `journal` is this node's working copy.
pub async fn run(host: &Host, journal: &Path) {
    let (handle, local) = (&host.handle, &host.local);
    let copies =
        Copies::new(handle.report().reporter, local.rules_dir.clone(), local.refs_dir.clone(), host.state_dir());
    let (copies, now) = (Arc::new(copies.into()), Instant::now());
    let mut sharing =
        Sharing { host, journal, copies, revision: String::new(), site: Arc::default(), read_at: now, compare_at: now };
    loop {
        let primary = handle.until_replicators(|nodes| nodes.into_iter().find(|node| node.is_primary)).await;
        host.report("release", obstacle(host, &primary));
        let is_replaced =
            |nodes: Vec<ReplicatorNode>| nodes.iter().all(|it| !it.is_primary || it.id != primary.id).then_some(());
        if primary.state.as_ref().is_some_and(|state| !state.is_independent) {
            tokio::select! {
                // The nodes report their broken connections themselves.
                _ = sharing.follow(&primary) => {}
                () = handle.until_replicators(is_replaced) => {}
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Says why the primary of a site that shares its files cannot take this node's edits.
fn obstacle(host: &Host, primary: &ReplicatorNode) -> Option<String> {
    let why = match competitor(host.handle.replicator_nodes()) {
        Some(node) if node.state.is_some() => {
            let name = &node.member.name;
            format!("{name} has a replicator with its own journal, and this node has not; configure all nodes alike")
        }
        None if primary.state.is_none() => {
            let remedy = "start it with `isthmus serve DIR`, or run `isthmus storage move-primary`";
            format!("the primary, {}, cannot run the replicator; {remedy}", primary.member.name)
        }
        _ => return None,
    };
    host.shares_files().then_some(why)
}

impl Sharing<'_> {
    async fn with_copies<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Copies) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let copies = self.copies.clone();
        tokio::task::spawn_blocking(move || work(&mut copies.lock())).await?
    }

    /// Exchanges files with the primary until the connection fails.
    async fn follow(&mut self, primary: &ReplicatorNode) -> io::Result<()> {
        let mut socket = self.host.handle.connect_to_replicator(primary.id).await?;
        let mut changes = Vec::new();
        loop {
            let has_sent = !changes.is_empty();
            message::send(&mut socket, &Request::Files { known: self.revision.clone(), changes }).await?;
            let (mut pause, reply) = (INTERVAL, message::receive(&mut socket).await?);
            self.host.report("release", obstacle(self.host, primary));
            let done = match reply {
                Reply::NotReady => {
                    pause = RETRY_PAUSE;
                    Ok(Vec::new())
                }
                Reply::Absent => match self.seed(&mut socket).await {
                    Ok(()) => Ok(Vec::new()),
                    Err(error) => {
                        let why = format!("it cannot move the site's journal into the store: {error:#}");
                        self.host.report(SUBJECT, Some(why));
                        sleep(INTERVAL).await;
                        return Ok(());
                    }
                },
                Reply::Failed(why) => Err(anyhow::anyhow!("its edits are not active yet: {why}")),
                Reply::Unchanged => self.compare(has_sent).await,
                Reply::Files { revision, files } => {
                    (self.revision, self.site) = (revision, Arc::new(files));
                    (self.read_at, self.compare_at) = (Instant::now(), Instant::now());
                    self.compare(has_sent).await
                }
            };
            changes =
                done.inspect_err(|error| self.host.report(SUBJECT, Some(format!("{error:#}")))).unwrap_or_default();
            if changes.is_empty() || has_sent {
                sleep(pause).await;
            }
        }
    }

    /// Compares the copies with the site's files if that is due, and returns the edits to pass on. After edits were sent, it
    /// first records that they have arrived, so that the next ones are not taken for conflicts.
    async fn compare(&mut self, has_sent: bool) -> anyhow::Result<Vec<Change>> {
        if self.host.settings.borrow().is_none() {
            let text = text_file::decode(&self.site.get(SETTINGS).map_or(Ok("{}".into()), File::content)?)?;
            self.host.settings.send_replace(Some(config::inherited_replicator(&self.host.file, &text)?));
        }
        let now = Instant::now();
        if !has_sent {
            if now < self.read_at {
                return Ok(Vec::new());
            }
            if self.with_copies(Copies::read).await.context("it cannot read its copies of the site's files")? {
                self.compare_at = now;
                return Ok(Vec::new());
            }
            self.read_at = now + (now.elapsed() * 200).min(READ_INTERVAL_MAX);
            if now < self.compare_at {
                return Ok(Vec::new());
            }
        }
        let site = self.site.clone();
        let outcome = self.with_copies(move |copies| copies.compare(&site)).await?;
        if outcome.changes.is_empty() && outcome.problem.is_none() {
            self.compare_at = now + COMPARE_INTERVAL;
        }
        self.host.report(SUBJECT, outcome.problem);
        Ok(outcome.changes)
    }

    /// Sends this node's files and journal, if it has the site's.
    async fn seed(&self, socket: &mut Socket) -> anyhow::Result<()> {
        let host = self.host;
        if !(host.file.exists() || host.shares_files()) || !host.has_site().await {
            return Ok(());
        }
        if self.with_copies(|copies| Ok(copies.has_compared())).await? {
            let age = std::fs::metadata(self.journal).ok().and_then(|file| file.modified().ok()?.elapsed().ok());
            sleep(SEED_DELAY * age.map_or(u32::BITS, |age| age.as_secs().max(1).ilog2())).await;
        }
        let Ok(in_use) = host.journal_file.try_lock() else { return Ok(()) };
        let journal = stored::snapshot(self.journal).await?;
        drop(in_use);
        let mut files = self.with_copies(|copies| copies.seed()).await?;
        let settings = std::fs::read(&host.file).ok().map(|text| File::new(&text));
        files.extend(settings.or_else(|| self.site.get(SETTINGS).cloned()).map(|file| (SETTINGS.to_owned(), file)));
        let mut content = tokio::fs::File::from_std(journal.reopen()?);
        message::send(socket, &Request::Seed { files, journal_bytes: content.metadata().await?.len() }).await?;
        tokio::io::copy(&mut content, socket).await?;
        socket.flush().await?;
        match message::receive(socket).await? {
            Reply::Failed(why) => bail!(why),
            _ => Ok(()),
        }
    }
}
