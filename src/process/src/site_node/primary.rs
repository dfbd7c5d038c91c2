//! Runs the site's replicator for each term in which this node is the primary, on the journal and the files in the store.
use super::host::{Host, REPLICATOR_PROBLEM, Stored};
use super::message::{Reply, Socket};
use crate::Failed;
use crate::replication::Replication;
use anyhow::{Context, ensure};
use isthmus_admin::site_files::active::{self, ActiveFiles};
use isthmus_admin::site_files::{Change, Files};
use isthmus_journal::sqlite::SqliteJournal;
use isthmus_journal::stored::{StoredJournal, temporary_beside};
use isthmus_rule::paths::ACTIVE_DIR;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::replicator::ReplicatorNode;
use storage_drive::entropy;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the nodes have to send the site's files before their absence is reported. In a new site, only the first node has
/// them, and the others may elect a primary well before it has joined.
const SEED_WAIT: Duration = Duration::from_mins(1);
/// How often the files that the replicator writes in the background are saved. With many files, it is less often.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const NO_FILES: &str = "no running node has the site's resources; start the node that ran the replicator, or restore rules/ and \
                        refs/ from a backup on any node";

/// Returns a node whose own replicator would compete with that of the primary. A first node that runs only the store
/// may have a separate one.
pub fn competitor(nodes: Vec<ReplicatorNode>) -> Option<ReplicatorNode> {
    nodes.into_iter().find(|node| node.is_up && node.state.as_ref().map_or(node.id == 0, |state| state.is_independent))
}

/// Runs until the future is dropped. `path` is the working copy of the journal.
pub async fn run(host: &Host, path: &Path) {
    let (handle, left_by_crash) = (&host.handle, host.state_dir().join(ACTIVE_DIR));
    _ = tokio::task::spawn_blocking(move || active::clear(&left_by_crash)).await;
    loop {
        handle.until_replicators(|nodes| competitor(nodes).is_none().then_some(())).await;
        let (objects, ended) = handle.next_term().await;
        let watch = async {
            ended.run_until_cancelled(handle.until_replicators(competitor)).await;
            ended.cancel();
        };
        let serve = async {
            while !ended.is_cancelled() {
                let store = Arc::new(objects.clone());
                let stored = StoredJournal { store, owner: entropy::id().to_string(), path: path.to_owned() };
                if let Err(error) = Box::pin(serve_term(host, stored, &ended)).await {
                    report(host, &error);
                    ended.run_until_cancelled(sleep(RETRY_PAUSE)).await;
                }
            }
        };
        tokio::join!(biased; watch, serve);
        host.report(REPLICATOR_PROBLEM, None);
    }
}

fn report(host: &Host, error: &anyhow::Error) {
    host.report(REPLICATOR_PROBLEM, Some(format!("it cannot start the replicator: {error:#}")));
}

async fn serve_term(host: &Host, stored: StoredJournal, ended: &CancellationToken) -> anyhow::Result<()> {
    let mut _file = host.journal_file.lock().await;
    let Some(taken) = ended.run_until_cancelled(stored.take_over()).await else { return Ok(()) };
    let (journal, seed) = match taken? {
        Some(journal) => (journal, None),
        None => {
            drop(_file);
            let seed = ended.run_until_cancelled(wait_for_seed(host)).await;
            host.stored.send_replace(Stored::Unknown);
            host.report(REPLICATOR_PROBLEM, None);
            let Some((files, journal)) = seed.flatten() else { return Ok(()) };
            _file = host.journal_file.lock().await;
            stored.install(journal).await?;
            (stored.adopt().await?, Some(files))
        }
    };
    let journal = Arc::new(journal);
    let close = async {
        journal.ended().run_until_cancelled(ended.cancelled()).await;
        journal.close().await;
    };
    let serve = async {
        let served = serve_files(host, &journal, seed).await;
        journal.close().await;
        served
    };
    tokio::join!(close, serve).1
}

async fn wait_for_seed(host: &Host) -> Option<(Files, NamedTempFile)> {
    let (sender, mut seeds) = mpsc::channel(1);
    host.stored.send_replace(Stored::Absent(sender));
    if let Ok(seed) = timeout(SEED_WAIT, seeds.recv()).await {
        return seed;
    }
    // Otherwise, the site may have a replicator in a process of its own.
    host.report(REPLICATOR_PROBLEM, host.shares_files().then(|| NO_FILES.into()));
    seeds.recv().await
}

/// Shares the journal's files with the nodes, and runs the replicator on them until the journal is closed.
async fn serve_files(host: &Host, journal: &Arc<SqliteJournal>, seed: Option<Files>) -> anyhow::Result<()> {
    if let Some(files) = seed {
        ActiveFiles::seed(journal, &files).await?;
        tracing::info!("The site's resources and journal are now kept in the store.");
    }
    let files = Arc::new(ActiveFiles::open(host.state_dir().join(ACTIVE_DIR), journal.clone()).await?);
    host.stored.send_replace(Stored::Active(files.clone()));
    let ended = journal.ended();
    let save = async {
        loop {
            let begun = Instant::now();
            let failure = files.save(Vec::new()).await.err();
            host.report("saving", failure.map(|error| format!("it cannot save the site's files: {error:#}")));
            sleep((begun.elapsed() * 200).clamp(SAVE_INTERVAL, 10 * SAVE_INTERVAL)).await;
        }
    };
    // The files stay available after an error, so that an edit on any node can correct it.
    let replicate = async {
        while !ended.is_cancelled() {
            if let Err(failed) = Box::pin(replicate(host, &files, ended.child_token())).await {
                report(host, &failed.into_error());
            }
            ended.run_until_cancelled(sleep(RETRY_PAUSE)).await;
        }
    };
    tokio::join!(ended.run_until_cancelled(save), replicate);
    host.stored.send_replace(Stored::Unknown);
    host.report("saving", None);
    files.close().await;
    Ok(())
}

async fn replicate(host: &Host, files: &Arc<ActiveFiles>, ended: CancellationToken) -> Result<(), Failed> {
    let Some(mut settings) = ended.run_until_cancelled(host.known_settings()).await else {
        return Ok(());
    };
    // The replicator keeps invitations and the reports of drills beside its socket.
    [settings.rules_dir, settings.refs_dir, settings.admin_socket] =
        ["rules", "refs", "admin.sock"].map(|name| files.dir.join(name));
    let replication = Replication::with_journal(settings, files.journal.clone()).await?;
    host.report(REPLICATOR_PROBLEM, None);
    tracing::info!("This node runs the replicator.");
    host.replicate(replication, Some(files.clone()), ended).await
}

/// Answers a node that passes its edits on, and asks for the site's files.
pub async fn share_files(host: &Host, known: &str, changes: Vec<Change>) -> Reply {
    let files = match host.stored.borrow().clone() {
        Stored::Unknown => return Reply::NotReady,
        Stored::Absent(_) => return Reply::Absent,
        Stored::Active(files) => files,
    };
    if !changes.is_empty()
        && let Err(error) = files.save(changes).await
    {
        return Reply::Failed(format!("{error:#}"));
    }
    files.newer_than(known).await.map_or(Reply::Unchanged, |(revision, files)| Reply::Files { revision, files })
}

/// Receives a node's journal, and offers it to a store that has none.
pub async fn take_seed(host: &Host, files: Files, socket: &mut Socket, journal_bytes: u64) -> Reply {
    let received = async {
        let journal = temporary_beside(&host.journal_path().context("the primary has an independent replicator")?)?;
        let mut file = tokio::fs::File::from_std(journal.reopen()?);
        let copied = tokio::io::copy(&mut socket.take(journal_bytes), &mut file).await?;
        ensure!(copied == journal_bytes, "the journal is cut off");
        file.flush().await?;
        if let Stored::Absent(seeds) = &*host.stored.borrow() {
            _ = seeds.try_send((files, journal));
        }
        Ok(Reply::NotReady)
    };
    received.await.unwrap_or_else(|error| Reply::Failed(format!("{error:#}")))
}
