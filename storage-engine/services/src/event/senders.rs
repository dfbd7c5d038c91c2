//! Runs one sender for each pair of bucket and notification target that is configured and allowed.
use super::sender::{Receiver, Sender};
use super::{CONSUMERS, EventReceiver, EventRegistry, Notifications};
use crate::config::EventReceiverSettings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_model::record::BucketId;
use storage_object::{Bucket, Error, Objects};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The pause before the buckets that could not be read are checked again.
const AGAIN: Duration = Duration::from_secs(2);
/// How long the senders may take to save their positions when the store stops.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Starts and stops the tasks that deliver a store's bucket events.
pub struct EventSenders {
    objects: Objects,
    book: Arc<EventRegistry>,
    receivers: BTreeMap<String, Receiver>,
    region: Arc<str>,
    first_user: Arc<str>,
}

/// A handle to a running sender, through which it gets new rules or is stopped.
struct Running {
    rules: watch::Sender<Arc<Notifications>>,
    stop: CancellationToken,
}

impl Running {
    /// Stops the sender, and waits until it has ended, which drops its end of `rules`.
    async fn end(self) {
        self.stop.cancel();
        self.rules.closed().await;
    }
}

impl EventSenders {
    /// Creates the senders. `connections` holds the connection to each configured notification target, by name.
    pub fn new(
        objects: Objects,
        book: Arc<EventRegistry>,
        settings: &[EventReceiverSettings],
        connections: &BTreeMap<String, Arc<dyn EventReceiver>>,
        (region, first_user): (&str, &str),
    ) -> EventSenders {
        let receiver = |settings: &EventReceiverSettings| {
            let name = settings.name.clone();
            let connection = connections.get(&name)?.clone();
            Some((
                name.clone(),
                Receiver { name, connection, takes_replicated: settings.replicated, minio_format: book.minio_format },
            ))
        };
        let receivers = settings.iter().filter_map(receiver).collect();
        EventSenders { objects, book, receivers, region: region.into(), first_user: first_user.into() }
    }

    /// Runs the senders until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::new());
        let mut allowed = self.book.allowed.subscribe();
        let look = async {
            let worker = Worker::start("events");
            let mut revivals = self.objects.buckets.watch_revivals();
            self.queue_all_buckets(&worker).await;
            loop {
                let changed = tokio::select! {
                    changed = self.book.changed() => changed,
                    Ok(()) = revivals.changed() => {
                        self.queue_all_buckets(&worker).await;
                        continue;
                    }
                    Ok(()) = allowed.changed() => {
                        self.queue_all_buckets(&worker).await;
                        continue;
                    }
                };
                for name in changed {
                    let update = async {
                        match self.look_at(&name, &mut tasks, &mut running, stop).await {
                            Ok(()) | Err(Error::NoSuchBucket(_)) => Ok(()),
                            Err(error) => Err(format!("bucket {name}: {error}")),
                        }
                    };
                    if worker.try_pass("Cannot read the notification configuration; retrying.", update).await.is_none()
                    {
                        sleep(AGAIN).await;
                        self.book.look_at([name]);
                    }
                }
                while tasks.try_join_next().is_some() {}
                running.retain(|_, sender: &mut Running| !sender.rules.is_closed());
            }
        };
        let _ = stop.run_until_cancelled(look).await;
        drop(timeout(STOP_MAX, async { while tasks.join_next().await.is_some() {} }).await);
    }

    /// Queues every bucket to be checked. Retries until the buckets can be listed.
    async fn queue_all_buckets(&self, worker: &Worker) {
        let warning = "Cannot list the buckets to send their events; retrying.";
        loop {
            if let Some(buckets) = worker.try_pass(warning, self.objects.buckets.list()).await {
                return self.book.look_at(buckets.into_iter().map(|bucket| bucket.name));
            }
            sleep(AGAIN).await;
        }
    }

    /// Starts and stops the senders of a bucket to match its configuration. The feed consumer of a target that the bucket
    /// no longer names, or may no longer use, is removed, so that no events are kept for it.
    async fn look_at(
        &self,
        name: &str,
        tasks: &mut JoinSet<()>,
        running: &mut BTreeMap<(BucketId, String), Running>,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let _alone = self.book.one_at_a_time.lock().await;
        let bucket = self.objects.buckets.bucket_to_read(name).await?;
        let rules = Arc::new(self.book.rules(&self.objects, name).await?);
        let (known, unknown): (BTreeSet<&str>, BTreeSet<&str>) =
            rules.receivers().into_iter().partition(|name| self.receivers.contains_key(*name));
        if !unknown.is_empty() {
            let receivers = unknown.into_iter().collect::<Vec<_>>().join(", ");
            tracing::warn!(
                bucket = name,
                receivers,
                "The bucket uses notification targets that are not in store.event_receivers. Its events for them are discarded."
            );
        }
        let (wanted, denied): (BTreeSet<&str>, BTreeSet<&str>) =
            known.into_iter().partition(|target| self.book.allowed.borrow().allows(target, name));
        for receiver in denied {
            tracing::warn!(
                bucket = name,
                receiver,
                "The bucket is not in allowed_buckets of a notification target that it uses. Its events for that target are discarded."
            );
        }
        for consumer in self.objects.feed.consumer_names(name).await? {
            let Some(receiver) = consumer.strip_prefix(CONSUMERS).filter(|name| !wanted.contains(name)) else {
                continue;
            };
            if let Some(sender) = running.remove(&(bucket.id, receiver.to_owned())) {
                // If the target is added again, a save that is still under way would move the new consumer back.
                sender.end().await;
            }
            self.objects.feed.deregister(name, &consumer).await?;
        }
        for receiver in wanted {
            self.book.register(&self.objects, name, receiver).await?;
            let place = (bucket.id, receiver.to_owned());
            match running.get(&place).filter(|sender| !sender.rules.is_closed()) {
                Some(sender) => drop(sender.rules.send_replace(rules.clone())),
                None => drop(running.insert(place, self.start(&bucket, receiver, &rules, tasks, stop))),
            }
        }
        Ok(())
    }

    fn start(
        &self,
        bucket: &Bucket,
        receiver: &str,
        rules: &Arc<Notifications>,
        tasks: &mut JoinSet<()>,
        stop: &CancellationToken,
    ) -> Running {
        let (to_sender, rules) = watch::channel(rules.clone());
        let stop = stop.child_token();
        let sender = Sender {
            objects: self.objects.clone(),
            bucket: bucket.clone(),
            receiver: self.receivers[receiver].clone(),
            rules,
            region: self.region.clone(),
            first_user: self.first_user.clone(),
        };
        tasks.spawn(worker::inherit(sender.run(stop.clone())));
        Running { rules: to_sender, stop }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::consumer_of;
    use crate::event::tests::{all_to, put, receivers};
    use storage_object::Versioning;
    use storage_object::fixture::Set;

    #[tokio::test]
    async fn a_slow_save_of_a_removed_target_does_not_move_the_position_of_its_successor() {
        let objects = Set::new().start();
        let book = Arc::new(EventRegistry::new(&receivers(&["one"])));
        let senders = EventSenders::new(objects.clone(), book.clone(), &[], &BTreeMap::new(), ("eu-1", "ann"));
        objects.buckets.create_bucket("logs", Versioning::Enabled).await.unwrap();
        book.set_rules(&objects, "logs", &all_to(&["one"])).await.unwrap();
        let old_position = objects.feed.head("logs").await.unwrap();
        put(&objects, "logs", "undelivered").await;

        // This task stands for a sender whose save reaches the store only after the sender was told to stop.
        let (rules, held_by_sender) = watch::channel(Arc::default());
        let stop = CancellationToken::new();
        let bucket = objects.buckets.bucket_to_read("logs").await.unwrap();
        let mut running = BTreeMap::from([((bucket.id, "one".to_owned()), Running { rules, stop: stop.clone() })]);
        let added_again = CancellationToken::new();
        let slow_save = async {
            stop.cancelled().await;
            _ = timeout(Duration::from_millis(300), added_again.cancelled()).await;
            _ = objects.feed.commit_with_note("logs", &consumer_of("one"), &old_position, "").await;
            drop(held_by_sender);
        };
        let remove_and_add = async {
            book.set_rules(&objects, "logs", &Notifications::default()).await.unwrap();
            senders.look_at("logs", &mut JoinSet::new(), &mut running, &CancellationToken::new()).await.unwrap();
            book.set_rules(&objects, "logs", &all_to(&["one"])).await.unwrap();
            added_again.cancel();
        };
        tokio::join!(slow_save, remove_and_add);

        let consumer = objects.feed.consumer("logs", &consumer_of("one")).await.unwrap().unwrap();
        assert_ne!(consumer.cursor, Some(old_position), "the new target would get an event from before it was added");
    }
}
