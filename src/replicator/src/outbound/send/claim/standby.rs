//! Watches the owners of all links that other processes run, with one query per second in place of one per link.
use isthmus_journal::{Journal, LinkId};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;

const EVERY: Duration = Duration::from_secs(1);

struct Waiter {
    link: LinkId,
    owner: String,
    /// The link waits until this sender is dropped.
    waits: oneshot::Sender<()>,
}

/// The links that have begun to wait since the last query.
#[derive(Default)]
pub(super) struct Standby(Mutex<Vec<Waiter>>);

impl Standby {
    /// Waits until `owner` may no longer hold the link's lease.
    pub async fn wait(&self, link: LinkId, owner: String) {
        let (waits, ended) = oneshot::channel();
        self.0.lock().push(Waiter { link, owner, waits });
        _ = ended.await;
    }

    /// Runs until the future is dropped.
    pub async fn watch(&self, journal: &dyn Journal) {
        let (mut waiters, mut revision) = (Vec::new(), String::new());
        loop {
            tokio::time::sleep(EVERY).await;
            let new = std::mem::take(&mut *self.0.lock());
            if !new.is_empty() {
                revision.clear();
            }
            waiters.extend(new);
            if waiters.is_empty() {
                continue;
            }
            match journal.owners(&mut revision).await {
                Ok(None) => {}
                Ok(Some(owners)) => {
                    waiters.retain(|it: &Waiter| !it.waits.is_closed() && owners.get(&it.link) == Some(&it.owner))
                }
                // Each link then meets the error itself, and reports it.
                Err(_) => waiters.clear(),
            }
        }
    }
}
