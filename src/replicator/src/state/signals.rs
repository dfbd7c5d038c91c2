//! Wakes the tasks that wait for a change to a bucket, and limits how many of them act at once.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// What may have changed in a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Updates {
    pub objects: bool,
    pub settings: bool,
    /// Whether anything may have changed. Nothing is known about this bucket in particular, and all others get the same update.
    pub anything: bool,
}

impl Updates {
    pub const NONE: Updates = Updates { objects: false, settings: false, anything: false };
    pub const OBJECTS: Updates = Updates { objects: true, ..Updates::NONE };
    pub const SETTINGS: Updates = Updates { settings: true, ..Updates::NONE };
    pub const ANYTHING: Updates = Updates { anything: true, ..Updates::NONE };

    fn and(self, other: Updates) -> Updates {
        Updates {
            objects: self.objects || other.objects,
            settings: self.settings || other.settings,
            anything: self.anything || other.anything,
        }
    }
}

/// The bucket updates that one task has not read yet.
#[derive(Default)]
pub(crate) struct Signal {
    updates: Mutex<Updates>,
    raised: Notify,
}

impl Signal {
    pub fn raise(&self, updates: Updates) {
        let mut unread = self.updates.lock();
        if unread.and(updates) != *unread {
            *unread = unread.and(updates);
            self.raised.notify_waiters();
        }
    }

    pub fn unread(&self) -> Updates {
        *self.updates.lock()
    }

    /// Takes the unread updates. Call it before reading the bucket, so that a later change raises the signal again.
    pub fn take(&self) -> Updates {
        std::mem::take(&mut *self.updates.lock())
    }

    /// Waits for an unread update of a wanted kind. Cancel-safe.
    pub async fn wait(&self, is_wanted: fn(Updates) -> bool) {
        loop {
            let raised = self.raised.notified();
            if is_wanted(self.unread()) {
                return;
            }
            raised.await;
        }
    }
}

/// Subscribers by bucket name.
pub(crate) struct Subscribers<T>(Mutex<BTreeMap<(String, usize), Arc<T>>>);

impl<T> Default for Subscribers<T> {
    fn default() -> Self {
        Subscribers(Mutex::default())
    }
}

/// Removes a subscriber when it is dropped.
pub(crate) struct Subscription<T> {
    all: Arc<Subscribers<T>>,
    key: (String, usize),
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

impl<T> Subscribers<T> {
    pub fn add(self: &Arc<Self>, bucket: &str, subscriber: &Arc<T>) -> Subscription<T> {
        let mut all = self.0.lock();
        let number = all.range(range_of(bucket)).next_back().map_or(0, |((_, last), _)| last + 1);
        let key = (bucket.to_owned(), number);
        all.insert(key.clone(), subscriber.clone());
        Subscription { all: self.clone(), key }
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Visits the subscribers of a bucket, and returns whether it has any.
    pub fn visit(&self, bucket: &str, visit: impl Fn(&T)) -> bool {
        self.0.lock().range(range_of(bucket)).inspect(|(_, subscriber)| visit(subscriber)).count() > 0
    }

    pub fn visit_all(&self, visit: impl Fn(&T)) {
        self.0.lock().values().for_each(|subscriber| visit(subscriber));
    }
}

fn range_of(bucket: &str) -> std::ops::RangeInclusive<(String, usize)> {
    (bucket.to_owned(), 0)..=(bucket.to_owned(), usize::MAX)
}

/// A queue for work that all links may want at the same moment. A link whose own bucket has changed uses a second lane.
pub(crate) struct Lanes {
    ordinary: Arc<Semaphore>,
    urgent: Arc<Semaphore>,
}

/// A place in one of the [`Lanes`].
pub(crate) type Turn = OwnedSemaphorePermit;

impl Lanes {
    pub fn new(ordinary: usize, urgent: usize) -> Self {
        Lanes { ordinary: Arc::new(Semaphore::new(ordinary)), urgent: Arc::new(Semaphore::new(urgent)) }
    }

    /// Waits for a turn in the ordinary lane, and also in the urgent lane once `becomes_urgent` has completed.
    pub async fn turn(&self, becomes_urgent: impl Future<Output = ()>) -> Turn {
        let urgent = async {
            becomes_urgent.await;
            self.urgent.clone().acquire_owned().await
        };
        let turn = tokio::select! {
            biased;
            turn = self.ordinary.clone().acquire_owned() => turn,
            turn = urgent => turn,
        };
        turn.expect("the semaphores are never closed")
    }
}
