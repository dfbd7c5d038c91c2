//! Role `site`: a store node and a replicator in one process, connected by function calls. Everything is checked and
//! opened before a port is bound, and stopped in the opposite order.
use super::Failed::{Configuration, Internal};
use super::private_files::PrivateFiles;
use super::replication::Replication;
use super::{Failed, attach_services, exit_code, print_problems, take_reserved, write_ports};
use anyhow::{Context, anyhow};
use isthmus_backend::bundled::BundledStore;
use isthmus_config as config;
use isthmus_replicator::inbound::read::neighbour::Neighbours;
use isthmus_replicator::outbound::refill::DeclaredLoss;
use isthmus_report::{OtherCertificate, OtherCertificates, Validity};
use isthmus_support::shutdown;
use isthmus_telemetry::metrics::Metrics;
use isthmus_telemetry::trace;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use storage_drive::mounts;
use storage_model::version::Origin;
use storage_node::StoreNode;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs the `site` role until it receives a shutdown signal, and returns the exit code. `new_store` allows starting on empty
/// drives although the site had a store before. `listening` is called with the addresses once all listeners are bound.
pub async fn run(file: &Path, new_store: bool, listening: impl FnOnce(&serde_json::Value)) -> u8 {
    run_on(file, new_store, Vec::new(), listening).await
}

/// Runs the `site` role like [`run`], but on listeners that are already bound. A new site binds them when it chooses its
/// ports and keeps them open, so that another site starting at the same time cannot choose the same ports.
pub async fn run_on(
    file: &Path,
    new_store: bool,
    reserved: Vec<TcpListener>,
    listening: impl FnOnce(&serde_json::Value),
) -> u8 {
    match config::site(file) {
        Ok(settings) => exit_code(serve(file, settings, new_store, reserved, listening).await),
        Err(problems) => print_problems(&problems),
    }
}

async fn serve(
    file: &Path,
    mut settings: config::Site,
    new_store: bool,
    mut reserved: Vec<TcpListener>,
    listening: impl FnOnce(&serde_json::Value),
) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let (ports_file, admin_listen) = (settings.replicator.ports_file.clone(), settings.replicator.admin_listen);
    let private_files = PrivateFiles::prepare(Some(&settings.store), Some(&settings.replicator));
    // This may wait for an API server that is unreachable.
    let Some(opened) = stop.run_until_cancelled(Replication::open(settings.replicator)).await else {
        return Ok(());
    };
    let replication = opened?;
    replication.site.check_bundled().map_err(|message| Configuration(anyhow!(message)))?;
    let origin = Origin::new(&replication.site.site_id);
    // The journal reveals the loss at once, so a member on replaced disks never passes for complete.
    let may_resync = replication.receives_from_members()
        && settings.store.all_drives().iter().all(|drive| mounts::is_whole_disk(drive));
    let is_backup = file.with_added_extension("started").exists();
    let knows_store = replication.knows_store().await?;
    settings.store.had_store = !new_store && !may_resync && (is_backup || knows_store);
    // Otherwise the empty site would ask a load balancer for clients until a peer has revealed the loss.
    let is_new_site = !is_backup && replication.snapshot().peers.is_empty();
    let has_yet_to_join = is_new_site && replication.was_resyncing().await?;
    let kind_of_loss = if is_new_site { DeclaredLoss::Site } else { DeclaredLoss::Drives };
    let loss = (new_store && (!knows_store || has_yet_to_join)).then_some(kind_of_loss);
    storage_drive::index::home::place_in(settings.index_dir.clone());
    let open = Box::pin(StoreNode::open(&settings.store, clock.clone(), origin));
    let node = super::opening::with_probes(admin_listen, open).await;
    let node = node.context("cannot open the store").map_err(Configuration)?;
    node.objects().completeness.expect_check().await;
    let mut node = node.reading_again(file, Arc::new(config::store_again(file, config::Role::Site)));
    super::apply_file(&node, file, settings.minio_compatibility).await;
    attach_services(&mut node, &settings.store).await.map_err(Configuration)?;
    replication.declare_groups(&BundledStore(node.objects())).await;

    if let Some(listener) = take_reserved(&mut reserved, settings.store.s3_listen) {
        node.use_s3_listener(listener);
    }
    node.bind().await.map_err(|e| Configuration(e.into()))?;
    let site = replication.site.site_id.clone();
    let console = super::console::start(&node, &settings.store, &site, &mut reserved).await.map_err(Configuration)?;
    let replication = replication.bind_reserved(reserved).await.map_err(Configuration)?;
    private_files.restrict();
    let mut addresses = super::console::with_address(replication.addresses(), console.as_ref());
    addresses["s3"] = serde_json::json!(node.s3_addr());
    tracing::info!(site, %addresses, "Listening.");
    write_ports(ports_file.as_deref(), &addresses).map_err(Internal)?;
    addresses["site"] = site.as_str().into();
    listening(&addresses);

    trace::at_site(&site);
    let mut metrics = Metrics::of(&site);
    metrics.collect_store(isthmus_telemetry::store::StoreMetrics::of(&node));
    let (tasks, store_stop) = (TaskTracker::new(), CancellationToken::new());
    let replication = replication.also_showing(store_certificates(&node)).store_ended_at(node.objects().feed.end());
    let replication = replication.with_accounts(node.accounts()).with_provisioning(node.provisioner());
    let replication = replication.taking_commands(Arc::new(node.relay())).after_loss(loss);
    let bundled = Arc::new(BundledStore(node.objects()));
    let neighbours = Arc::new(Neighbours::default());
    bundled.0.reader.set_neighbour(neighbours.clone());
    let store = tasks.spawn(node.run(store_stop.clone()));

    // Intake and links stop first, then the store below them. Whatever has not ended by the deadline is reported and
    // cut.
    replication.run(bundled, metrics, clock, &tasks, stop, store_stop.clone(), neighbours).await;
    store_stop.cancel();
    match tokio::time::timeout(shutdown::DEADLINE, store).await {
        Ok(Ok(Ok(()))) => {
            tracing::info!("Stopped.");
            Ok(())
        }
        Ok(Ok(Err(e))) => Err(Internal(anyhow!(e).context("cannot serve S3"))),
        Ok(Err(e)) => Err(Internal(anyhow!(e).context("the store task failed"))),
        Err(_) => Err(Internal(anyhow!("the store did not stop within {}s", shutdown::DEADLINE.as_secs()))),
    }
}

/// The certificates that the store's own listeners show.
fn store_certificates(node: &StoreNode) -> OtherCertificates {
    let (s3, api) = (node.certificate(), node.api_identity());
    let other = |whose: &str, valid: (u64, u64)| OtherCertificate { whose: whose.into(), holds: Validity::from(valid) };
    Arc::new(move || {
        let s3 = s3.iter().map(|shown| other("the S3 listener's", shown.valid_millis()));
        let api = api.iter().filter_map(|shown| Some(other("the private API's", shown.valid_millis()?)));
        s3.chain(api).collect()
    })
}
