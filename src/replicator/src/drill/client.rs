//! The drill's test client: puts and deletes objects at a constant rate and records every result. It does not wait for
//! slow writes. The store sends them through its S3 listener, so a fence or a standby refuses them too.
use super::site::DrillSite;
use crate::outbound::drill_registry::DrillPrefix;
use bytes::Bytes;
use isthmus_backend::Error;
use isthmus_drill::ledger::{Acked, Ledger};
use isthmus_drill::{Load, Plan};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Most writes under way at once. If the store becomes so slow that all are taken, further writes are skipped.
const AT_ONCE: usize = 64;
/// After this time the client gives up on a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the answers to writes that were begun before the fence.
const STARTED_WRITES_TIMEOUT: Duration = Duration::from_secs(6);

/// A drill's running test client. Dropping it stops the client.
pub(super) struct Client {
    ledger: Arc<Mutex<Ledger>>,
    turns: Arc<Semaphore>,
    stop: DropGuard,
}

impl Client {
    /// Starts the test client, which writes to the drill's buckets and prefixes at this site.
    pub(super) fn start(site: &Arc<DrillSite>, plan: &Plan) -> Client {
        let stop = CancellationToken::new().drop_guard();
        let client = Client { ledger: Arc::default(), turns: Arc::new(Semaphore::new(AT_ONCE)), stop };
        let (ledger, turns, id, load) = (client.ledger.clone(), client.turns.clone(), plan.id.clone(), plan.load);
        let (target, every) = (site.clone(), Duration::from_micros(plan.write_every_micros()));
        let places = target.drills.places(&id);
        let writing = async move {
            let mut ticks = interval(every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for number in 0..usize::MAX {
                ticks.tick().await;
                let Ok(turn) = turns.clone().try_acquire_owned() else {
                    ledger.lock().count(|c| c.skipped += 1);
                    continue;
                };
                let (target, id, ledger, places) = (target.clone(), id.clone(), ledger.clone(), places.clone());
                tokio::spawn(async move { write(&target, &id, &places, number, load, &ledger, turn).await });
            }
        };
        site.tasks.spawn_until(client.stop.token().clone(), writing);
        client
    }

    /// Returns the results of the test client's writes so far.
    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Stops the test client from starting new writes.
    pub(super) fn stop(&self) {
        self.stop.token().cancel();
    }

    /// Waits until every write started before this call has completed.
    pub(super) async fn wait_for_started_writes(&self) {
        let all = u32::try_from(AT_ONCE).expect("few");
        // Writes begun in the meantime are refused at once, or answered within their own time limit.
        let _ = timeout(STARTED_WRITES_TIMEOUT, self.turns.acquire_many(all)).await;
    }
}

/// One write, and the answer to its client.
async fn write(
    target: &DrillSite,
    id: &str,
    places: &[DrillPrefix],
    number: usize,
    load: Load,
    ledger: &Mutex<Ledger>,
    _turn: OwnedSemaphorePermit,
) {
    if target.drills.fault(id).is_none_or(|fault| fault.is_fenced) {
        return ledger.lock().count(|c| c.refused += 1);
    }
    let Some(client) = target.shared.store.client() else { return };
    if places.is_empty() {
        return;
    }
    // 37 and 100 have no common divisor, so deletes are spread evenly.
    let is_delete = number * 37 % 100 < load.delete_percent as usize;
    let to_delete = ledger.lock().key(number / 2).filter(|_| is_delete);
    let bytes = if to_delete.is_some() { 0 } else { u64::from(load.object_bytes) };
    let is_delete = to_delete.is_some();
    let DrillPrefix { bucket, prefix } = &places[number % places.len()];
    let (bucket, key) = to_delete.unwrap_or_else(|| (bucket.clone(), format!("{prefix}writes/{number:08}")));
    let answer = timeout(WRITE_TIMEOUT, async {
        match is_delete {
            true => client.delete(&bucket, &key).await,
            false => client.put(&bucket, &key, Bytes::from(vec![b'd'; load.object_bytes as usize])).await,
        }
    });
    match answer.await {
        Ok(Ok(version_id)) => {
            let at = target.shared.clock.now_millis();
            ledger.lock().ack(Acked { bucket, key, version_id, at, bytes, is_delete });
        }
        Ok(Err(Error::Conflict(_))) => ledger.lock().count(|c| c.refused += 1),
        Ok(Err(_)) | Err(_) => ledger.lock().count(|c| c.failed += 1),
    }
}
