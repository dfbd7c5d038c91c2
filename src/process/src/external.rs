//! The role `replicator` in front of an external S3 store. It starts without the store, and reports why that is unusable.
use super::Failed::{self, Configuration, Internal};
use super::private_files::PrivateFiles;
use super::replication::Replication;
use super::{exit_code, print_problems, write_ports};
use anyhow::Context;
use isthmus_config as config;
use isthmus_support::shutdown;
use isthmus_telemetry::metrics::Metrics;
use isthmus_telemetry::trace;
use serde_json::Value as Json;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs the replicator that `file` configures, and returns the exit code after a shutdown signal. The other arguments are
/// those of [`super::site::run_on`].
pub async fn run_on(file: &Path, reserved: Vec<TcpListener>, listening: &(dyn Fn(&Json) + Sync)) -> u8 {
    let settings = match config::replicator(Some(file), None) {
        Ok(settings) => settings,
        Err(problems) => return print_problems(&problems),
    };
    let served = async {
        let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
        let private_files = PrivateFiles::prepare(None, Some(&settings));
        let Some(opened) = stop.run_until_cancelled(Replication::open(settings)).await else {
            return Ok(());
        };
        Box::pin(serve(opened?, private_files, reserved, listening, stop)).await
    };
    exit_code(served.await)
}

/// Runs the replicator until `stop` is cancelled and its links have drained.
pub(super) async fn serve(
    replication: Replication,
    private_files: PrivateFiles,
    reserved: Vec<TcpListener>,
    listening: &(dyn Fn(&Json) + Sync),
    stop: CancellationToken,
) -> Result<(), Failed> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let store = replication.external_store(clock.clone()).await.map_err(Configuration)?;
    let site = replication.site.site_id.clone();
    let ports_file = replication.config.ports_file.clone();

    let replication = replication.bind_reserved(reserved).await.map_err(Configuration)?;
    private_files.restrict();
    let mut addresses = replication.addresses();
    let url = store.rest().endpoint().url.clone();
    tracing::info!(site, store = url, %addresses, "Listening.");
    write_ports(ports_file.as_deref(), &addresses).map_err(Internal)?;
    addresses["site"] = site.as_str().into();
    addresses["store"] = url.into();
    listening(&addresses);

    trace::at_site(&site);
    let drained = CancellationToken::new();
    let replication = replication.with_provisioning(store.clone());
    replication.run(store, Metrics::of(&site), clock, &TaskTracker::new(), stop, drained.clone(), Arc::default()).await;
    drained.cancel();
    tracing::info!("Stopped.");
    Ok(())
}
