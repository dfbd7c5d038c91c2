//! The role `store` with a `cluster` section: one node of a store that spans several.
use super::{AdminState, StartMarker, registry, serve_until_stopped};
use crate::Failed::{self, Configuration, Internal};
use crate::private_files::PrivateFiles;
use crate::{attach_services, console, take_or_bind, take_reserved, write_ports};
use anyhow::Context;
use futures::FutureExt;
use futures::future::BoxFuture;
use isthmus_config as config;
use isthmus_support::{crash, shutdown};
use isthmus_telemetry::store::StoreMetrics;
use std::path::Path;
use std::sync::Arc;
use storage_cluster::{ClusterHandle, ClusterNode, ClusterSettings};
use storage_core::clock::SystemClock;
use storage_model::version::Origin;
use storage_node::{OpenOptions, Standby, StoreNode};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Runs the node until it receives a shutdown signal.
pub(super) async fn serve(
    file: &Path,
    settings: config::Store,
    cluster: ClusterSettings,
    new_store: bool,
    options: OpenOptions,
) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let (.., node) = start(file, settings, cluster, new_store, options, &mut Vec::new(), stop).await?;
    node.await
}

/// Binds the node's listeners, or takes them from `reserved`. Returns their addresses, a handle, and a future that runs the
/// node until `stop` is cancelled.
pub(crate) async fn start(
    file: &Path,
    mut settings: config::Store,
    cluster: ClusterSettings,
    new_store: bool,
    options: OpenOptions,
    reserved: &mut Vec<std::net::TcpListener>,
    stop: CancellationToken,
) -> Result<(serde_json::Value, ClusterHandle, BoxFuture<'static, Result<(), Failed>>), Failed> {
    let marker = StartMarker::beside(file, &settings.origin);
    settings.store.had_store = marker.exists() && !new_store;
    let private_files = PrivateFiles::prepare(Some(&settings.store), None).with_secret(&settings.api.files.key);
    storage_drive::index::home::place_in(settings.index_dir.clone());
    let origin = Origin::new(&settings.origin);
    let store = StoreNode::without_drives(&settings.store, Arc::new(SystemClock), origin, options).await;
    let store = store.context("cannot start the node").map_err(Configuration)?;
    let node_file = config::NodeFile::new(file, cluster.clone());
    let mut store = store.reading_again(file, Arc::new(node_file.reloader()));
    crate::apply_file(&store, file, settings.minio_compatibility).await;
    attach_services(&mut store, &settings.store).await.map_err(Configuration)?;
    store.serve_api(&settings.api).await.map_err(|e| Configuration(e.into()))?;
    if let Some(listener) = take_reserved(reserved, settings.store.s3_listen) {
        store.use_s3_listener(listener);
    }
    store.bind().await.map_err(|e| Configuration(e.into()))?;

    if let Some(console) = settings.store.console.as_mut().filter(|console| console.session_key_file.is_none()) {
        // The nodes that `isthmus serve` sets up all have this key.
        console.session_key_file = Some(settings.api.files.key.with_file_name("ca.key")).filter(|file| file.is_file());
    }
    let console = console::start(&store, &settings.store, &settings.origin, reserved).await.map_err(Configuration)?;

    let (s3, api) = (store.s3_addr(), store.api_addr());
    let metrics = StoreMetrics::of(&store);
    let standby = Standby::new(store, settings.store, options);
    let node = ClusterNode::bind(standby, &settings.api, &cluster).await.map_err(|e| Configuration(e.into()))?;
    node.set_zone(settings.zone);
    node.edit_pools_with(move |command| node_file.edit_pools(command).map_err(|error| format!("{error:#}")));
    let admin = take_or_bind(reserved, settings.admin_listen, "admin").await.map_err(Configuration)?;
    let addresses =
        serde_json::json!({ "s3": s3, "api": api, "cluster": node.addr(), "admin": admin.local_addr().ok() });
    let addresses = console::with_address(addresses, console.as_ref());
    tracing::info!(origin = settings.origin, node = cluster.node, %addresses, "Listening.");
    write_ports(settings.ports_file.as_deref(), &addresses).map_err(Internal)?;

    tokio::spawn(report_crash(node.handle()));
    let handle = node.handle();
    let after_joining = AbortOnDropHandle::new(tokio::spawn(async move {
        handle.joined().await;
        tokio::task::spawn_blocking(move || {
            marker.write(options);
            private_files.restrict();
        });
    }));
    let handle = node.handle();
    let registry = registry(&settings.origin, metrics.in_cluster(node.handle()));
    let state = AdminState { registry, readiness: Box::new(move || handle.readiness()), stop: stop.clone() };
    let handle = node.handle();
    let running = node.run(stop);
    let serving = async move {
        let _tasks = (after_joining, console);
        let task = tokio::spawn(async { running.await.context("the node has failed") });
        serve_until_stopped(admin, state, shutdown::DEADLINE + storage_cluster::HANDOVER_WAIT_MAX, task).await
    };
    Ok((addresses, handle, serving.boxed()))
}

/// Tells the other nodes about a recent crash of this one.
async fn report_crash(handle: ClusterHandle) {
    const SUBJECT: &str = "crash";
    let Some(earlier) = crash::recent() else { return };
    handle.update_replicator(|state| _ = state.problems.insert(SUBJECT.into(), format!("it {earlier}")));
    crash::forgotten().await;
    handle.update_replicator(|state| _ = state.problems.remove(SUBJECT));
}
