//! The role `site` on one of several nodes: a store node, which runs the site's replicator whenever it is the primary.
//!
//! - `primary` runs the replicator for one term, and `sharing` keeps each node's files in step with the site's.
//! - `routing` takes the connections of peers and commands to wherever the replicator runs, and `paused` answers without one.
//! - `host` is what these share, `message` what they send, and `hooks` what they add to the replicator.
mod host;
mod message;
mod paused;
mod primary;
mod routing;
mod sharing;

use super::Failed::{self, Configuration, Internal};
use super::listener::{bind_ports, bind_socket};
use super::private_files::PrivateFiles;
use super::replication::Replication;
use super::store::node;
use super::{exit_code, print_problems, write_ports};
use anyhow::Context;
use host::Host;
use isthmus_config as config;
use isthmus_journal::sqlite::SqliteJournal;
use isthmus_report::Kind;
use isthmus_support::shutdown;
use serde_json::{Value as Json, json};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::replicator::ReplicatorNode;
use storage_core::text_file;
use storage_node::OpenOptions;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long a node that starts waits to hear from all others, before it runs the replicator by itself.
const OTHERS_WAIT: Duration = Duration::from_secs(3);
/// How long the last node that runs only the store must be down before the others continue without it.
const RESTART_WAIT: Duration = Duration::from_secs(600);

/// Runs the node that `file` configures. `replicator_file` need not exist. Returns the exit code after a shutdown
/// signal. The other arguments are those of [`super::site::run_on`].
pub async fn run(
    file: &Path,
    replicator_file: &Path,
    new_store: bool,
    reserved: Vec<TcpListener>,
    listening: &(dyn Fn(&Json) + Sync),
) -> u8 {
    let replicator = replicator_file.exists().then(|| config::replicator(Some(replicator_file), None));
    match (config::store(file), replicator.transpose()) {
        (Ok(store), Ok(replicator)) => {
            exit_code(serve(file, store, replicator_file, replicator, new_store, reserved, listening).await)
        }
        (Err(problems), _) | (_, Err(problems)) => print_problems(&problems),
    }
}

/// Whether a manifest may have a resource of this kind. Validating thousands of rules would delay the node's start.
fn mentions(rules_dir: &Path, kind: Kind) -> bool {
    let files = std::fs::read_dir(rules_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut texts = files.filter(|path| isthmus_rule::watch_directory::is_manifest(path)).flat_map(text_file::read);
    texts.any(|text| text.contains(kind.word()))
}

async fn serve(
    file: &Path,
    mut store: config::Store,
    replicator_file: &Path,
    replicator: Option<config::Replicator>,
    new_store: bool,
    mut reserved: Vec<TcpListener>,
    listening: &(dyn Fn(&Json) + Sync),
) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let cluster = store.cluster.take().context("a node needs a `cluster` section").map_err(Configuration)?;
    let (site, name, files) = (store.origin.clone(), cluster.node.clone(), store.api.files.clone());
    let is_configured = replicator.is_some();
    let settings = match replicator {
        Some(settings) => settings,
        None => config::inherited_replicator(replicator_file, "{}").map_err(Configuration)?,
    };
    let private_files = PrivateFiles::prepare(None, Some(&settings));
    let stop_node = CancellationToken::new();
    // Empty drives do not say whether the site is a standby, or which keys its peers hold.
    let may_resync = mentions(&settings.rules_dir, Kind::Peer);
    let wait_for_replicator = may_resync || mentions(&settings.rules_dir, Kind::FailoverGroup);
    let options = OpenOptions { wait_for_replicator, ..OpenOptions::default() };
    let (bound, handle, node) =
        Box::pin(node::start(file, store, cluster, new_store, options, &mut reserved, stop_node.clone())).await?;
    let (to_replicator, from_nodes) = mpsc::channel(1);
    handle.offer_replicator(to_replicator);

    let ports = if is_configured { Some(bind_ports(&settings, reserved).await.map_err(Configuration)?) } else { None };
    let socket = bind_socket(&settings.admin_socket).map_err(Configuration)?;
    private_files.restrict();
    let (peer, admin) = ports.as_ref().map(|(peers, admin)| (peers.address(), admin.address())).unwrap_or_default();
    let addresses = json!({ "peer": peer, "admin": admin, "socket": settings.admin_socket });
    tracing::info!(site, %addresses, "Listening.");
    write_ports(settings.ports_file.as_deref(), &addresses).map_err(Internal)?;
    listening(&json!({
        "site": site, "node": name, "s3": bound["s3"], "probes": bound["admin"], "admin": admin,
        "console_url": bound["console_url"],
    }));

    let endpoint = bound["api"].as_str().context("the private API is not bound").map_err(Internal)?.to_owned();
    let host = Arc::new(Host::new(handle, (endpoint, files), replicator_file, settings));
    if is_configured {
        host.settings.send_replace(Some(host.local.clone()));
    }
    let _routing = AbortOnDropHandle::new(tokio::spawn(routing::serve(host.clone(), ports, socket, from_nodes)));
    let (stored, replicated) = tokio::join!(
        async {
            let _then = stop.clone().drop_guard();
            node.await
        },
        async {
            // The links of an independent replicator need the node while they drain, so it stops afterwards.
            let _then = stop_node.drop_guard();
            Box::pin(replicate(&host, &stop)).await
        },
    );
    _ = std::fs::remove_file(&host.local.admin_socket);
    // The tasks have run until now, because a primary serves until it has handed over.
    replicated.map(drop).and(stored)
}

/// Takes this node's part in replication until `stop` is cancelled. Returns the task that must run for as long as the node does.
async fn replicate(host: &Arc<Host>, stop: &CancellationToken) -> Result<Option<AbortOnDropHandle<((), ())>>, Failed> {
    let Some(journal) = host.journal_path() else {
        host.handle.update_replicator(|state| state.is_independent = true);
        let opening = async {
            let replication = Replication::open(host.local.clone()).await?;
            host.handle.joined().await;
            Ok(replication)
        };
        let Some(opened) = stop.run_until_cancelled(opening).await else { return Ok(None) };
        return host.replicate(opened?, None, stop.clone()).await.map(|()| None);
    };
    if host.file.exists() && !host.shares_files() && host.has_site().await {
        replicate_beside_plain_stores(host, &journal, stop).await?;
    }
    let host = host.clone();
    let task = tokio::spawn(async move { tokio::join!(primary::run(&host, &journal), sharing::run(&host, &journal)) });
    let mut task = AbortOnDropHandle::new(task);
    if let Some(ended) = stop.run_until_cancelled(&mut task).await {
        ended.context("the replicator's task failed").map_err(Internal)?;
    }
    Ok(Some(task))
}

/// Runs the replicator on its local journal until every node could take it over. A node that runs only the store cannot.
async fn replicate_beside_plain_stores(
    host: &Arc<Host>,
    journal: &Path,
    stop: &CancellationToken,
) -> Result<(), Failed> {
    let handle = &host.handle;
    let can_all_replicate = |nodes: Vec<ReplicatorNode>| {
        nodes.iter().all(|it| !it.is_up || it.is_removed || it.state.is_some()).then_some(())
    };
    // A node that is down may run only the store, and merely be restarting.
    let are_all_up = |nodes: Vec<ReplicatorNode>| nodes.iter().all(|it| it.is_up || it.is_removed).then_some(());
    let heard = async {
        handle.joined().await;
        timeout(OTHERS_WAIT, handle.until_replicators(are_all_up)).await.is_ok()
    };
    let Some(has_heard_all) = stop.run_until_cancelled(heard).await else { return Ok(()) };
    if has_heard_all && can_all_replicate(handle.replicator_nodes()).is_some() {
        return Ok(());
    }
    handle.update_replicator(|state| state.is_independent = true);
    let journal =
        Arc::new(SqliteJournal::open(journal).await.context("cannot open the journal").map_err(Configuration)?);
    let settings = host.known_settings().await;
    let replication = Replication::with_journal(settings, journal.clone()).await?;
    let ending = stop.child_token();
    let converted = async {
        loop {
            handle.until_replicators(can_all_replicate).await;
            drop(timeout(RESTART_WAIT, handle.until_replicators(are_all_up)).await);
            if can_all_replicate(handle.replicator_nodes()).is_some() {
                break;
            }
        }
        ending.cancel();
        std::future::pending().await
    };
    tokio::select! {
        replicated = host.replicate(replication, None, ending.clone()) => replicated?,
        () = converted => {}
    }
    journal.close().await;
    handle.update_replicator(|state| state.is_independent = false);
    Ok(())
}
