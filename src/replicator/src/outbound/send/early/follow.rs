//! Follows the open writes of the local store with one request, and passes each to the links of its bucket.
use super::spare_time::SpareTime;
use super::{Early, KEEP_ENDED_MILLIS, KEEP_FORGOTTEN_MILLIS, LinkUploads};
use crate::state::signals::{Subscribers, Subscription};
use isthmus_backend::{OpenWrite, OpenWrites, Store, WritesQuery, is_unknown_operation};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker::{self, Worker};
use storage_model::version::VersionId;
use tokio::time::sleep;

/// How long the store may wait for a change.
const WAIT_MILLIS: u64 = 1_000;
/// The pause between two requests, so that one response reports many changes of a busy store.
const BATCHING_PAUSE: Duration = Duration::from_millis(5);
/// The pause after an error, and while there is no reason to ask.
const PAUSE: Duration = Duration::from_secs(1);

/// The open writes of a site. The store limits their number.
#[derive(Default)]
pub(crate) struct SiteUploads {
    state: Mutex<State>,
    links: Arc<Subscribers<LinkUploads>>,
}

#[derive(Default)]
struct State {
    /// The position of the store's last answer.
    position: Option<(u64, u64)>,
    writes: BTreeMap<VersionId, Arc<OpenWrite>>,
    /// By Peer name.
    spare_times: BTreeMap<String, Weak<SpareTime>>,
}

impl SiteUploads {
    /// Creates the state of a link to a site. It follows the bucket's writes until the subscription is dropped.
    pub fn subscribe(&self, bucket: &str, peer: &str, clock: Arc<dyn Clock>) -> (Early, Subscription<LinkUploads>) {
        let mut state = self.state.lock();
        state.spare_times.retain(|_, it| it.strong_count() > 0);
        let spare_time = state.spare_times.get(peer).and_then(Weak::upgrade).unwrap_or_default();
        state.spare_times.insert(peer.into(), Arc::downgrade(&spare_time));

        let uploads = Arc::new(LinkUploads::new(spare_time, clock));
        uploads.update(|ledger| {
            state.writes.values().filter(|write| write.bucket == bucket).for_each(|write| ledger.open(write.clone()));
            ledger.knows_open_writes = state.position.is_some();
        });
        let subscription = self.links.add(bucket, &uploads);
        (Early(Some(uploads)), subscription)
    }

    /// Follows the store until the future is dropped.
    pub async fn follow(&self, store: &dyn Store, clock: &dyn Clock) {
        let Some(pieces) = store.pieces() else { return };
        let worker = Worker::start("open-writes");
        loop {
            // A store that is asked keeps the chunks of its uploads in memory, which only links have a use for.
            if self.links.count() == 0 || !pieces.takes_segments() {
                worker.sync_pass(|| ());
                sleep(PAUSE).await;
                continue;
            }

            let after = self.state.lock().position;
            let answer = pieces.open_writes(WritesQuery { buckets: None, after, wait_millis: WAIT_MILLIS }).await;
            let pause = worker.sync_pass(|| match answer {
                Ok(answer) => {
                    self.apply(answer, clock.now_millis());
                    BATCHING_PAUSE
                }
                // The store has been replaced by one of an earlier release.
                Err(error) if is_unknown_operation(&error) => PAUSE,
                Err(error) => {
                    worker::fail("Cannot list the uploads in progress at the local store; will retry.", error);
                    PAUSE
                }
            });
            sleep(pause).await;
        }
    }

    fn apply(&self, answer: OpenWrites, now: u64) {
        let OpenWrites { position, is_complete, changed, mut ended } = answer;
        let mut state = self.state.lock();
        let before = state.position.replace(position);
        let changed = BTreeMap::from_iter(changed.into_iter().map(|write| (write.segment.id, Arc::new(write))));

        // A store that has restarted no longer lists the uploads that its clients may still complete.
        let has_restarted = before.is_some_and(|(run, _)| run != position.0);
        let needed_until = now + if has_restarted { KEEP_FORGOTTEN_MILLIS } else { KEEP_ENDED_MILLIS };
        if is_complete {
            ended.extend(state.writes.keys().filter(|id| !changed.contains_key(id)));
        }

        for id in ended {
            if let Some(write) = state.writes.remove(&id) {
                self.links.visit(&write.bucket, |link| link.update(|ledger| ledger.end(id, needed_until)));
            }
        }
        for (id, write) in changed {
            self.links.visit(&write.bucket, |link| link.update(|ledger| ledger.open(write.clone())));
            state.writes.insert(id, write);
        }
        if before.is_none() {
            self.links.visit_all(|link| link.update(|ledger| ledger.knows_open_writes = true));
        }
    }
}
