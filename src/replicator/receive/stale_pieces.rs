//! Removes old pieces of large versions that never arrived completely. An interrupted transfer normally continues
//! within minutes; one that stays interrupted for days is so rare that it may be sent again from the start.
//!
//! Spawned by `replicator.rs`. It is safe to drop it at any point.
use crate::rule::watch_folder::Snapshot;
use crate::store::Store;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::clock::Clock;
use tokio::sync::watch;

/// Age of the newest piece, in milliseconds, at which nothing can be waiting for the pieces: one week.
const AGE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;
/// Time between two runs. The first run comes early enough for a process that is restarted every day.
const EVERY: Duration = Duration::from_secs(3600);

/// Checks, until it is dropped, every bucket that a peer may write.
pub async fn forget(store: Arc<dyn Store>, rules: watch::Receiver<Snapshot>, clock: Arc<dyn Clock>) {
    loop {
        tokio::time::sleep(EVERY).await;
        let Some(pieces) = store.pieces() else { return };
        let inbound = |snapshot: &Snapshot| -> BTreeSet<String> {
            let grants = snapshot.rules.peers.values().flat_map(|peer| &peer.inbound);
            grants.map(|grant| grant.bucket.clone()).collect()
        };
        let buckets = inbound(&rules.borrow());
        for bucket in buckets {
            let before = clock.now_millis().saturating_sub(AGE_MAX_MS);
            match pieces.forget_pieces(&bucket, before).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(bucket, count, "Removed stale chunks of incomplete transfers."),
                Err(e) => {
                    tracing::warn!(bucket, error = %e, "Cannot remove stale chunks of incomplete transfers; will retry.")
                }
            }
        }
    }
}
