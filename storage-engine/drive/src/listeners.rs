//! Per-bucket change notifications for one drive.
//!
//! A drive logs the changes of all buckets, but a change feed reader should only wake up for its own bucket. The
//! committer sends the notifications, and the engine's change feed waits for them.
use super::Lsn;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::record::BucketId;
use tokio::sync::watch;

/// How many of a bucket's last notifications are remembered, and for how many buckets.
const RECENT: usize = 6;
const BUCKETS_MAX: usize = 1 << 15;
/// Below this number of channels, those without readers are kept for the next read.
const CHANNELS_KEPT: usize = 64;

/// The change feed readers that are waiting on a drive, by bucket.
#[derive(Default)]
pub struct Listeners(Mutex<State>);

#[derive(Default)]
struct State {
    channels: BTreeMap<BucketId, watch::Sender<Lsn>>,
    /// How many channels had readers when the others were last removed.
    in_use: usize,
    /// The heads of each bucket's last notifications, oldest first. Nothing is known up to `since`.
    recent: BTreeMap<BucketId, [Lsn; RECENT]>,
    since: Option<Lsn>,
}

impl Listeners {
    /// Returns a receiver that is notified whenever a change to the bucket becomes visible in the log.
    pub fn listen(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        let mut state = self.0.lock();
        if state.channels.len() >= CHANNELS_KEPT + 2 * state.in_use {
            state.channels.retain(|_, channel| channel.receiver_count() > 0);
            state.in_use = state.channels.len();
        }
        state.channels.entry(bucket).or_insert_with(|| watch::Sender::new(0)).subscribe()
    }

    /// Notifies the readers of `buckets` that the log has new changes up to `head`.
    pub fn notify(&self, buckets: &BTreeSet<BucketId>, head: Lsn) {
        let mut state = self.0.lock();
        if state.since.is_none() || state.recent.len() >= BUCKETS_MAX {
            (state.recent, state.since) = (BTreeMap::new(), Some(head));
        }
        for bucket in buckets {
            let recent = state.recent.entry(*bucket).or_default();
            recent.rotate_left(1);
            recent[RECENT - 1] = head;
            if let Some(channel) = state.channels.get(bucket) {
                channel.send_replace(head);
            }
        }
    }

    /// Whether only a few commits after `after` are known to have changed the bucket.
    pub(crate) fn has_few_commits(&self, bucket: BucketId, after: Lsn) -> bool {
        let state = self.0.lock();
        state.since.is_some_and(|since| since <= after)
            && state.recent.get(&bucket).is_none_or(|heads| heads[0] <= after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(number: u128) -> BucketId {
        BucketId(uuid::Uuid::from_u128(number))
    }

    #[test]
    fn only_channels_with_readers_stay() {
        let listeners = Listeners::default();
        let reader = listeners.listen(bucket(0));
        (1..1_000).for_each(|number| drop(listeners.listen(bucket(number))));
        listeners.notify(&[bucket(0)].into(), 7);
        assert_eq!(*reader.borrow(), 7);
        assert!(listeners.0.lock().channels.len() <= CHANNELS_KEPT + 2);
    }

    #[test]
    fn commits_to_other_buckets_do_not_count() {
        let (listeners, busy, quiet) = (Listeners::default(), bucket(1), bucket(2));
        (10..100).for_each(|head| listeners.notify(&[busy].into(), head));
        let few = [(quiet, 9), (quiet, 10), (busy, 10), (busy, 97)];
        assert_eq!(few.map(|(bucket, after)| listeners.has_few_commits(bucket, after)), [false, true, false, true]);
    }
}
