//! The role `store`: a store in its own process, which serves the private API to its replicator.
pub(super) mod node;

use super::Failed::{Configuration, Internal};
use super::private_files::PrivateFiles;
use super::{Failed, attach_services, exit_code, print_problems, write_ports};
use anyhow::{Context, anyhow};
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use isthmus_config as config;
use isthmus_support::{crash, shutdown};
use isthmus_telemetry::crashes::CrashMetrics;
use isthmus_telemetry::exported_spans::SpanMetrics;
use isthmus_telemetry::metrics::{self, CONTENT_TYPE};
use isthmus_telemetry::store::StoreMetrics;
use isthmus_telemetry::trace;
use prometheus_client::registry::Registry;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_cluster::NotReady;
use storage_core::clock::{Clock, SystemClock};
use storage_core::worker::{self, Worker};
use storage_core::{durable, listen};
use storage_model::version::Origin;
use storage_node::{OpenOptions, StoreNode};
use storage_object::Completeness;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Runs the `store` role until it receives a shutdown signal, and returns the exit code. `new_store` allows starting on empty
/// drives although they held a store before.
pub async fn run(file: &Path, new_store: bool) -> u8 {
    run_with(file, new_store, OpenOptions::default()).await
}

/// Runs the `store` role like [`run`], and treats empty volumes as `options` say.
pub async fn run_with(file: &Path, new_store: bool, options: OpenOptions) -> u8 {
    match config::store(file) {
        Ok(settings) => exit_code(serve_boxed(file, settings, new_store, options).await),
        Err(problems) => print_problems(&problems),
    }
}

/// Returns a boxed future, so that this crate compiles it instead of each crate that awaits it.
fn serve_boxed(
    file: &Path,
    mut settings: config::Store,
    new_store: bool,
    mut options: OpenOptions,
) -> futures::future::BoxFuture<'_, Result<(), Failed>> {
    let has_replicator = !settings.api.clients.is_empty();
    let marker = StartMarker::beside(file, &settings.origin);
    options.wait_for_replicator |= has_replicator && marker.may_replace_a_store(new_store);

    match settings.cluster.take() {
        Some(cluster) => Box::pin(node::serve(file, settings, cluster, new_store, options)),
        None => Box::pin(serve(file, settings, new_store, options)),
    }
}

async fn serve(file: &Path, mut settings: config::Store, new_store: bool, options: OpenOptions) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let marker = StartMarker::beside(file, &settings.origin);
    settings.store.had_store = marker.exists() && !new_store;
    let private_files = PrivateFiles::prepare(Some(&settings.store), None).with_secret(&settings.api.files.key);
    storage_drive::index::home::place_in(settings.index_dir.clone());
    let open = Box::pin(StoreNode::open_with(&settings.store, clock, Origin::new(&settings.origin), options));
    let node = super::opening::with_probes(settings.admin_listen, open).await;
    let node = node.context("cannot open the store").map_err(Configuration)?;
    marker.write(options);
    private_files.restrict();
    let mut node = node.reading_again(file, Arc::new(config::store_again(file, config::Role::Store)));
    super::apply_file(&node, file, settings.minio_compatibility).await;
    attach_services(&mut node, &settings.store).await.map_err(Configuration)?;
    node.serve_api(&settings.api).await.map_err(|e| Configuration(e.into()))?;

    node.bind().await.map_err(|e| Configuration(e.into()))?;
    let admin = listen::bind("admin", settings.admin_listen).await.map_err(|e| Configuration(e.into()))?;
    let addresses =
        serde_json::json!({ "s3": node.s3_addr(), "api": node.api_addr(), "admin": admin.local_addr().ok() });
    let console = super::console::start(&node, &settings.store, &settings.origin, &mut Vec::new()).await;
    let console = console.map_err(Configuration)?;
    let addresses = super::console::with_address(addresses, console.as_ref());
    tracing::info!(origin = settings.origin, %addresses, "Listening.");
    write_ports(settings.ports_file.as_deref(), &addresses).map_err(Internal)?;

    let objects = node.objects();
    tokio::spawn(objects.workers().scope(report_crash()));
    let readiness = Box::new(move || match objects.completeness.current() {
        Some(Completeness::Unchecked) => Err(NotReady::Unchecked),
        _ => Ok(()),
    });
    let state =
        AdminState { registry: registry(&settings.origin, StoreMetrics::of(&node)), readiness, stop: stop.clone() };
    let serving = tokio::spawn(async { node.run(stop).await.context("cannot serve S3") });
    serve_until_stopped(admin, state, shutdown::DEADLINE, serving).await
}

/// Lists a recent crash as a failing worker, which the replicator includes in the site's status.
async fn report_crash() {
    let Some(earlier) = crash::recent() else { return };
    let reporter = Worker::start_temporary(crash::WORKER);
    reporter.sync_pass(|| worker::fail_quietly(earlier));
    crash::forgotten().await;
}

/// A file beside the configuration, which records that there was a store. This role has no journal to remember that.
struct StartMarker {
    path: PathBuf,
    text: String,
}

impl StartMarker {
    fn beside(config: &Path, origin: &str) -> StartMarker {
        StartMarker { path: config.with_added_extension("started"), text: format!("{origin} has a store\n") }
    }

    fn exists(&self) -> bool {
        std::fs::read_to_string(&self.path).is_ok_and(|text| text == self.text)
    }

    /// Whether empty drives may be those of a store that has lost its data. Only a replicator can then tell.
    fn may_replace_a_store(&self, new_store: bool) -> bool {
        if self.exists() {
            return new_store;
        }

        // A missing marker proves nothing if no earlier start could have written one, as in a pod.
        let probe = self.path.with_added_extension("probe");
        let is_writable = durable::write_output(&probe, &self.text, durable::ORDINARY).is_ok();
        _ = std::fs::remove_file(&probe);
        !is_writable
    }

    fn write(&self, options: OpenOptions) {
        // A store that waits for its replicator is safe on empty drives even without the marker.
        if !self.exists()
            && let Err(error) = durable::write_output(&self.path, &self.text, durable::ORDINARY)
            && !options.wait_for_replicator
        {
            tracing::info!(note = %self.path.display(), %error, "Cannot write the marker file; if all drives are empty at the next start, they will be formatted as a new store.");
        }
    }
}

/// Registers the metrics of the process, and names its site in traces.
fn registry(origin: &str, store: StoreMetrics) -> Registry {
    let mut registry = metrics::registry(origin);
    registry.register_collector(Box::new(store));
    registry.register_collector(Box::new(CrashMetrics));
    trace::at_site(origin);
    if let Some(counts) = trace::counts() {
        registry.register_collector(Box::new(SpanMetrics(counts)));
    }
    registry
}

/// Serves the admin listener until the store's task ends, or has missed its deadline after a shutdown signal.
async fn serve_until_stopped(
    admin: TcpListener,
    state: AdminState,
    deadline: std::time::Duration,
    mut store: JoinHandle<anyhow::Result<()>>,
) -> Result<(), Failed> {
    let stop = state.stop.clone();
    let admin_stop = CancellationToken::new();
    tokio::spawn(serve_admin(admin, Arc::new(state), admin_stop.clone()));
    let drained = match stop.run_until_cancelled(&mut store).await {
        Some(ended) => Ok(ended),
        None => tokio::time::timeout(deadline, store).await,
    };
    admin_stop.cancel();
    match drained {
        Ok(Ok(Ok(()))) => {
            tracing::info!("Stopped.");
            Ok(())
        }
        Ok(Ok(Err(e))) => Err(Internal(e)),
        Ok(Err(e)) => Err(Internal(anyhow!(e).context("the store task failed"))),
        Err(_) => Err(Internal(anyhow!("the store did not stop within {}s", deadline.as_secs()))),
    }
}

/// What the admin listener serves from.
struct AdminState {
    registry: Registry,
    readiness: Box<dyn Fn() -> Result<(), NotReady> + Send + Sync>,
    stop: CancellationToken,
}

/// Serves probes and metrics until `stop`. They answer while everything else drains.
async fn serve_admin(listener: TcpListener, admin: Arc<AdminState>, stop: CancellationToken) {
    let probes = Router::new().route("/livez", get(|| async { "ok\n" })).route("/readyz", get(readyz));
    let router = probes.route("/metrics", get(scrape)).with_state(admin);
    super::admin_listener::serve_port(super::listener::Listener::Port(listener.into()), router, &stop).await;
}

async fn readyz(State(admin): State<Arc<AdminState>>) -> impl IntoResponse {
    let readiness = if admin.stop.is_cancelled() { Err(NotReady::Stopping) } else { (admin.readiness)() };
    match readiness {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn scrape(State(admin): State<Arc<AdminState>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], metrics::text(&[&admin.registry]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marker_that_could_exist_and_does_not_shows_a_first_start() {
        let dir = tempfile::tempdir().unwrap();
        let marker = StartMarker::beside(&dir.path().join("store.yaml"), "fra");
        assert!(!marker.may_replace_a_store(false));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);

        marker.write(OpenOptions::default());
        assert_eq!([false, true].map(|new_store| marker.may_replace_a_store(new_store)), [false, true]);

        let unwritable = StartMarker::beside(&marker.path.join("store.yaml"), "fra");
        assert!(unwritable.may_replace_a_store(false));
    }
}
