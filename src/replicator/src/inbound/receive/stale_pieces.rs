//! A cancel-safe background task that removes the chunks of abandoned large transfers. An interrupted transfer normally
//! resumes within minutes; one that is interrupted for days starts again from the beginning.
use crate::state::grants::local_buckets;
use isthmus_backend::{Error, Store};
use isthmus_rule::Resources;
use isthmus_rule::pull;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker::{self, Worker};
use tokio::sync::watch;

/// The chunks of a transfer count as abandoned once the newest is this old, in milliseconds (one week).
const AGE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;
/// Time between two runs. The first run comes early enough for a process that is restarted every day.
const EVERY: Duration = Duration::from_hours(1);

pub(crate) async fn run(store: Arc<dyn Store>, rules: watch::Receiver<Resources>, clock: Arc<dyn Clock>) {
    let worker = Worker::start("stale-chunks");
    loop {
        tokio::time::sleep(EVERY).await;
        let Some(chunks) = store.pieces() else { return worker.finish() };

        let mut buckets = written_buckets(&rules.borrow());
        let has_patterns = rules.borrow().peers.values().any(|peer| peer.has_patterns());
        let remove = async {
            if has_patterns {
                match local_buckets(&*store).await {
                    Ok(all) => buckets.extend(all),
                    Err(e) => worker::fail("Cannot list the buckets to remove stale chunks; will retry.", e),
                }
            }

            for bucket in buckets {
                let before = clock.now_millis().saturating_sub(AGE_MAX_MS);
                match chunks.forget_pieces(&bucket, before).await {
                    // A grant may name a bucket that does not exist yet.
                    Ok(0) | Err(Error::NoSuchBucket(_)) => {}
                    Ok(count) => tracing::info!(bucket, count, "Removed stale chunks of incomplete transfers."),
                    Err(e) => worker::fail(
                        "Cannot remove stale chunks of incomplete transfers; will retry.",
                        format_args!("bucket {bucket}: {e}"),
                    ),
                }
            }
        };
        worker.pass(remove).await;
    }
}

/// Lists the buckets that the resources name as the destination of a peer, an import, a migration or a restored copy.
fn written_buckets(set: &Resources) -> BTreeSet<String> {
    let grants = set.peers.values().flat_map(|peer| &peer.inbound).filter(|grant| !grant.is_pattern());
    let imports = set.rules.values().filter(|rule| rule.is_import()).map(|rule| rule.bucket.clone());
    let migrated = set.migrations.values().flat_map(|migration| migration.buckets.keys().cloned());
    let restored = set.sites.keys().flat_map(|site| pull::copies(set, site)).map(|(rule, _)| rule.bucket.clone());
    grants.map(|grant| grant.bucket.clone()).chain(imports).chain(migrated).chain(restored).collect()
}
