//! The role `replicator` with `journal_in_store`: one of a site's replicators is active, and the others stand by to take over.
//!
//! The store grants the lease that selects the active one, and fences the journal. `standby` serves the listeners meanwhile.
mod standby;

use super::Failed::{self, Configuration, Internal};
use super::listener::Listeners;
use super::private_files::PrivateFiles;
use super::remote_store::RemoteStore;
use super::replication::Replication;
use anyhow::{Context, anyhow};
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::{self as store, Completeness, ObjectOperations};
use isthmus_config as config;
use isthmus_config::setup::address;
use isthmus_journal::sqlite::{self, SqliteJournal};
use isthmus_journal::stored::{self, StoredJournal};
use isthmus_journal::{self as journal, Journal};
use isthmus_replicator::state::accepted_documents;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_object::journal::JournalRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const LEASE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a replicator without a journal of its own waits for one that has the site's.
const EARLIER_JOURNAL_WAIT: Duration = Duration::from_mins(5);
/// The address at which the other replicators reach this one, if it is not that of the default route.
const ADDRESS_VARIABLE: &str = "ISTHMUS_POD_IP";

/// An expected delay of the takeover, during which the standby stays ready.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Waiting(&'static str);

pub(super) async fn serve(
    mut settings: config::Replicator,
    private_files: PrivateFiles,
    stop: CancellationToken,
) -> Result<(), Failed> {
    let journal::Settings::Sqlite(path) = settings.journal.clone() else {
        return Err(Configuration(anyhow!("journal_in_store needs a SQLite journal")));
    };
    let mut private_files = Some(private_files);
    loop {
        let open = |journal| Replication::with_journal(settings.clone(), journal);
        // The working copy may have the last valid version of a Site that is invalid now.
        let local = SqliteJournal::open(&path).await.ok().map(Arc::new);
        let earlier: Arc<dyn Journal> = match &local {
            Some(local) if accepted_documents::load(&**local).await.is_ok() => local.clone(),
            _ => Arc::new(sqlite::placeholder().await.context("cannot create a journal").map_err(Internal)?),
        };
        let Some(opened) = stop.run_until_cancelled(open(earlier)).await else { break };
        if let Some(local) = local {
            local.close().await;
        }
        let mut replication = opened?;
        let remote = RemoteStore::of_site(&replication).await?;
        let listeners = Listeners::bind(&settings, Vec::new()).await.map_err(Configuration)?;
        private_files.take().into_iter().for_each(PrivateFiles::restrict);
        let ports = listeners.peers.address().zip(listeners.admin.address());
        let (peer, admin) = ports.context("the listeners have no address").map_err(Internal)?;
        let addresses = serde_json::json!({ "peer": peer, "admin": admin, "socket": settings.admin_socket });
        remote.announce(&addresses, settings.ports_file.as_deref())?;

        let owner = format!("{}@{}", entropy::id().as_simple(), reachable_address(peer));
        let stored = StoredJournal { store: remote.store.clone(), owner, path: path.clone() };
        let (active, seen) = watch::channel(None);
        let failure = watch::Sender::default();
        let journal = tokio::select! {
            journal = wait_for_journal(&stored, &replication, &remote.store, &active, &failure) => Arc::new(journal),
            () = standby::serve(listeners.clone(), remote.store.clone(), seen, failure.subscribe(), &stop) => break,
        };
        tracing::info!("This replicator is active.");
        let (ending, fenced) = (stop.child_token(), journal.ended());
        let replicate = async {
            // Only the journal has the last valid version of an invalid resource. Otherwise, the API server is not needed.
            if settings.kubernetes.is_none() || !replication.snapshot().is_complete() {
                let Some(opened) = ending.run_until_cancelled(open(journal.clone())).await else { return Ok(()) };
                replication = opened?;
            }
            replication.journal = journal.clone();
            remote.replicate(replication.listening(listeners, Default::default()), ending.clone()).await;
            Ok(())
        };
        let hold_lease = async {
            fenced.run_until_cancelled(renew(&stored)).await;
            tracing::warn!("The journal has another owner, or the store has lost it. This replicator stands by.");
            remote.closed.cancel();
            ending.cancel();
            journal.close().await;
            std::future::pending().await
        };
        tokio::select! {
            replicated = replicate => replicated?,
            () = hold_lease => {}
        }
        journal.close().await;
        if stop.is_cancelled() {
            drop(timeout(LEASE_INTERVAL, release(&stored)).await);
            break;
        }
        (settings.peer_listen, settings.admin_listen) = (peer, admin);
        // The listeners close when their tasks have ended.
        sleep(LEASE_INTERVAL).await;
    }
    tracing::info!("Stopped.");
    Ok(())
}

fn reachable_address(listen: SocketAddr) -> SocketAddr {
    let given = std::env::var(ADDRESS_VARIABLE).ok().and_then(|ip| ip.parse().ok());
    let own = given.or_else(address::own).filter(|_| listen.ip().is_unspecified());
    own.map_or_else(|| config::address::near(listen), |ip| SocketAddr::new(ip, listen.port()))
}

/// Asks for the lease, and returns its holder.
async fn lease(stored: &StoredJournal) -> Result<String, store::Error> {
    Ok(stored.store.call(JournalRequest::Lease { owner: stored.owner.clone() }).await?.concat())
}

async fn release(stored: &StoredJournal) {
    _ = stored.store.call(JournalRequest::Release { owner: stored.owner.clone() }).await;
}

/// Renews the lease until another replicator has it.
async fn renew(stored: &StoredJournal) {
    while !lease(stored).await.is_ok_and(|holder| holder != stored.owner) {
        sleep(LEASE_INTERVAL).await;
    }
}

/// Waits until this replicator has the lease and the journal. `active` has the peer listener of the one that does meanwhile,
/// and `failure` says why this one cannot take over.
async fn wait_for_journal(
    stored: &StoredJournal,
    replication: &Replication,
    store: &NetworkStore,
    active: &watch::Sender<Option<SocketAddr>>,
    failure: &watch::Sender<Option<String>>,
) -> SqliteJournal {
    let (mut logged, mut unserved_since) = (String::new(), None);
    loop {
        let why = match lease(stored).await {
            Ok(holder) if holder == stored.owner => {
                active.send_replace(None);
                let taken = tokio::select! {
                    taken = take_or_create(stored, replication, store, &mut unserved_since) => taken,
                    () = renew(stored) => continue,
                };
                match taken {
                    Ok(journal) => return journal,
                    Err(error) => {
                        release(stored).await;
                        failure
                            .send_replace((!error.is::<Waiting>()).then(|| format!("cannot take over: {error:#}\n")));
                        format!("{error:#}")
                    }
                }
            }
            Ok(holder) => {
                let address = holder.split_once('@').and_then(|(_, address)| address.parse().ok());
                active.send_if_modified(|active| std::mem::replace(active, address) != address);
                if failure.borrow().is_some() && standby::is_served(store).await {
                    failure.send_replace(None);
                }
                "another replicator is active".into()
            }
            Err(error) => error.to_string(),
        };
        if std::mem::replace(&mut logged, why) != logged {
            tracing::info!(why = logged, "This replicator stands by.");
        }
        sleep(LEASE_INTERVAL).await;
    }
}

/// Takes the store's journal over. If there is none, the local one becomes it, unless another replicator may have a better one.
async fn take_or_create(
    stored: &StoredJournal,
    replication: &Replication,
    store: &NetworkStore,
    unserved_since: &mut Option<Instant>,
) -> anyhow::Result<SqliteJournal> {
    if let Some(journal) = stored.take_over().await? {
        return Ok(journal);
    }
    let copy = stored::snapshot(&stored.path).await?;
    let local = SqliteJournal::open(copy.path()).await?;
    let has_history = !local.accepted_specs().await?.is_empty() || !local.links(None).await?.is_empty();
    local.close().await;
    if !has_history {
        if standby::is_served(store).await {
            *unserved_since = None;
            anyhow::bail!(Waiting("a replicator without journal_in_store is active"));
        }
        // Every link registers a consumer, except one that imports.
        let resources = replication.snapshot();
        let is_new = matches!(store.completeness(None).await?, Some((Completeness::Unchecked, _)))
            || (resources.foreign.is_empty() && resources.migrations.is_empty() && store.consumers().await?.is_empty());
        let has_waited = unserved_since.get_or_insert_with(Instant::now).elapsed() > EARLIER_JOURNAL_WAIT;
        anyhow::ensure!(
            is_new || has_waited,
            Waiting("waiting up to five minutes for the replicator that has the site's journal")
        );
    }
    stored.install(copy).await?;
    let journal = stored.adopt().await?;
    if let Err(error) = journal.save().await {
        journal.close().await;
        return Err(error.into());
    }
    Ok(journal)
}
