//! Starts a store on volumes that an orchestrator such as Kubernetes may have replaced with empty ones.
use futures::future::join_all;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use storage_core::durable;
use storage_core::worker::Worker;
use storage_object::{Completeness, Objects};

/// How long a start waits for drive directories to be created. A hung disk must not delay it.
const CREATE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause between attempts to read whether the store is empty.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// How a store treats empty volumes when it starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Whether a missing drive directory is created if its parent exists, so that the drive is rebuilt.
    pub create_drive_directories: bool,
    /// Whether an empty store refuses S3 requests until its replicator has checked it for data loss.
    pub wait_for_replicator: bool,
}

/// Creates the drive directories that are missing. Their parents are the volumes, and are never created.
pub(super) async fn create_drive_directories(dirs: &[PathBuf]) {
    let creations = dirs.iter().map(|dir| async move {
        let path = dir.clone();
        let created = tokio::task::spawn_blocking(move || durable::create_dir(&path)).await;
        match created.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => tracing::info!(directory = %dir.display(), "Created a drive directory on a new volume."),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => tracing::warn!(directory = %dir.display(), %error, "Cannot create a drive directory."),
        }
    });
    // The healer finds a directory that appears later.
    drop(tokio::time::timeout(CREATE_WAIT_MAX, join_all(creations)).await);
}

/// Reads what the store may lack. An empty store that waits for its replicator refuses S3 requests from now on.
pub(super) async fn load_completeness(objects: &Objects) {
    match objects.completeness.track_completeness().await {
        Ok(()) if objects.completeness.current() == Some(Completeness::Unchecked) => {
            tracing::info!("The drives are empty; S3 requests get 503 until the replicator has checked for data loss.");
        }
        Ok(()) => {}
        Err(error) => {
            tracing::warn!(%error, "Cannot tell whether the store is empty; S3 requests get 503 until enough drives answer.");
        }
    }
}

/// Finishes [`load_completeness`] in the background, if too few drives answered at startup.
pub(super) async fn finish_loading(objects: &Objects) {
    if objects.completeness.load_completeness().await.is_ok() {
        return;
    }
    let worker = Worker::start("empty-store-check");
    while worker
        .try_pass("Cannot tell whether the store is empty; will retry.", objects.completeness.load_completeness())
        .await
        .is_none()
    {
        tokio::time::sleep(LOAD_INTERVAL).await;
    }
    worker.finish();
}
