//! Streams bucket events to a connected client, from the moment it connected. Nothing is stored for it.
//!
//! The client's access is checked ([`Audience`]) before each event is sent and once per [`CHECK_INTERVAL`]. A client that has
//! lost its access receives nothing further and is disconnected.
use super::changes::DeliveryCursor;
use super::message::{Context, record};
use super::minio::{RecordFormat, user_metadata};
use super::outcome::{KeyChanges, Target};
use super::{EventRegistry, SendRule};
use bytes::Bytes;
use futures::stream::{self, BoxStream, SelectAll, StreamExt};
use serde_json::json;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::Cursor;
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Version};
use storage_object::{Bucket, Error, Objects, Versioning};
use tokio::time::{Instant, sleep, sleep_until};

/// The number of changes that are read from the change feed at a time.
const BATCH: usize = 100;
/// The longest time without output, because clients and proxies close a connection that stays silent for longer.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Delay before the store is read again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often an idle listener is authorized again, and a listener to the whole store looks for new buckets.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The events that a client asks for.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// The event types, key prefix and key suffix to match. The rule's notification target is ignored.
    pub rule: SendRule,
    /// How often to send an empty record, which shows the client that the connection is alive.
    pub ping: Option<Duration>,
}

/// A client that is listening for bucket events.
#[async_trait::async_trait]
pub trait Audience: Send + Sync {
    /// Whether the client's credentials are still valid.
    fn is_authenticated(&self) -> bool;
    /// Whether the client may now receive the events of a bucket.
    async fn may_receive(&self, bucket: &str) -> Result<bool, Error>;
    /// Whether the client may now see an object's metadata.
    async fn may_read(&self, bucket: &str, version: &Version) -> bool;
    /// An object key in the form that the client expects.
    fn key(&self, key: &str) -> String;
}

impl EventRegistry {
    /// Streams future events as JSON lines to a client whose access `audience` checks. If `buckets` is `None`, the stream
    /// covers every current and future bucket whose events the client may receive.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn listen(
        &self,
        audience: Arc<dyn Audience>,
        objects: &Objects,
        buckets: Option<Vec<Bucket>>,
        region: &Arc<str>,
        wanted: Wanted,
    ) -> Result<BoxStream<'static, Bytes>, Error> {
        let mut listener = Listener {
            next_ping: Instant::now() + wanted.ping_interval(),
            next_check: Instant::now() + CHECK_INTERVAL,
            shared: Arc::new(Shared {
                objects: objects.clone(),
                region: region.clone(),
                wanted,
                audience,
                format: self.minio_format,
            }),
            scope: Scope::Buckets(buckets.iter().flatten().map(|bucket| bucket.name.clone()).collect()),
            feeds: SelectAll::new(),
        };
        match buckets {
            Some(buckets) => {
                for bucket in buckets {
                    listener.feeds.push(listener.shared.follow(bucket, None).await?);
                }
            }
            None => {
                let mut scan = StoreScan::default();
                scan.run(&listener.shared, &mut listener.feeds).await?;
                listener.scope = Scope::Store(scan);
            }
        }
        Ok(stream::unfold(listener, Listener::next).take_until(self.ends.clone().cancelled_owned()).boxed())
    }
}

impl Wanted {
    fn ping_interval(&self) -> Duration {
        self.ping.unwrap_or(SILENCE_MAX).min(SILENCE_MAX)
    }
}

/// The lines of one bucket, each with the bucket's name.
type Feed = BoxStream<'static, (String, Bytes)>;

/// The state that all change feeds of one listener share.
struct Shared {
    objects: Objects,
    region: Arc<str>,
    wanted: Wanted,
    audience: Arc<dyn Audience>,
    format: RecordFormat,
}

struct Listener {
    shared: Arc<Shared>,
    scope: Scope,
    feeds: SelectAll<Feed>,
    next_ping: Instant,
    next_check: Instant,
}

enum Scope {
    Buckets(Vec<String>),
    Store(StoreScan),
}

impl Listener {
    /// The next line, or `None` once the listener has ended.
    async fn next(mut self) -> Option<(Bytes, Listener)> {
        loop {
            tokio::select! {
                biased;
                () = sleep_until(self.next_check) => {
                    if !self.check().await {
                        return None;
                    }
                    self.next_check = Instant::now() + CHECK_INTERVAL;
                }
                () = sleep_until(self.next_ping) => {
                    self.next_ping = Instant::now() + self.shared.wanted.ping_interval();
                    // Clients ignore white space between lines.
                    let ping = if self.shared.wanted.ping.is_some() { "{\"Records\":[]}\n" } else { " " };
                    return Some((Bytes::from_static(ping.as_bytes()), self));
                }
                Some((bucket, line)) = self.feeds.next() => {
                    if self.shared.may_send(&bucket).await {
                        return Some((line, self));
                    }
                }
            }
        }
    }

    /// Returns whether the listener continues. An unavailable store does not end it.
    async fn check(&mut self) -> bool {
        if !self.shared.audience.is_authenticated() {
            return false;
        }
        match &mut self.scope {
            Scope::Buckets(names) => {
                for name in names.iter() {
                    if matches!(self.shared.audience.may_receive(name).await, Ok(false)) {
                        return false;
                    }
                }
                !self.feeds.is_empty()
            }
            Scope::Store(scan) => {
                if let Err(error) = scan.run(&self.shared, &mut self.feeds).await {
                    tracing::debug!(%error, "Cannot list buckets for an event listener; retrying.");
                }
                true
            }
        }
    }
}

/// Finds the buckets of a listener to the whole store.
#[derive(Default)]
struct StoreScan {
    /// When the previous scan began, and the buckets that existed then.
    previous: Option<(Hlc, BTreeSet<BucketId>)>,
    followed: BTreeSet<BucketId>,
}

impl StoreScan {
    /// Adds a feed for each bucket that has none yet and that the client may receive.
    async fn run(&mut self, shared: &Arc<Shared>, feeds: &mut SelectAll<Feed>) -> Result<(), Error> {
        let began = shared.objects.clock.present();
        let buckets = shared.objects.buckets.list().await?;
        let present: BTreeSet<BucketId> = buckets.iter().map(|bucket| bucket.id).collect();
        self.followed.retain(|id| present.contains(id));
        for bucket in buckets {
            let id = bucket.id;
            if self.followed.contains(&id) {
                continue;
            }
            let created_after = self.previous.as_ref().filter(|(_, known)| !known.contains(&id)).map(|(at, _)| *at);
            let feed = match shared.audience.may_receive(&bucket.name).await {
                Ok(true) => shared.follow(bucket, created_after).await,
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match feed {
                Ok(feed) => feeds.push(feed),
                Err(Error::NoSuchBucket(_)) => continue,
                Err(error) => return Err(error),
            }
            self.followed.insert(id);
        }
        self.previous = Some((began, present));
        Ok(())
    }
}

impl Shared {
    /// Follows a bucket from now on. A bucket that was created after `created_after` is followed from its first change.
    async fn follow(self: &Arc<Self>, bucket: Bucket, created_after: Option<Hlc>) -> Result<Feed, Error> {
        let (since, cursor) = match created_after {
            Some(since) => (since, None),
            None => (self.objects.clock.present(), Some(self.objects.feed.head(&bucket.name).await?)),
        };
        let told = DeliveryCursor::nothing_since(since);
        let reader = FeedReader { shared: self.clone(), bucket, since, cursor, told, lines: VecDeque::new() };
        Ok(stream::unfold(reader, FeedReader::next).boxed())
    }

    /// Whether an event of `bucket` may be sent. Waits while the bucket's policy cannot be read.
    async fn may_send(&self, bucket: &str) -> bool {
        loop {
            match self.audience.may_receive(bucket).await {
                Ok(is_allowed) => return is_allowed,
                Err(Error::NoSuchBucket(_)) => return false,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Turns the change feed of one bucket into lines.
struct FeedReader {
    shared: Arc<Shared>,
    bucket: Bucket,
    /// When the client began to listen.
    since: Hlc,
    cursor: Option<Cursor>,
    told: DeliveryCursor,
    lines: VecDeque<Bytes>,
}

impl FeedReader {
    /// The next line, or `None` once the bucket was deleted.
    async fn next(mut self) -> Option<((String, Bytes), FeedReader)> {
        loop {
            if let Some(line) = self.lines.pop_front() {
                return Some(((self.bucket.name.clone(), line), self));
            }
            match self.shared.objects.feed.changes_in_order(&self.bucket.name, self.cursor.as_ref(), BATCH).await {
                Ok(batch) if batch.bucket != self.bucket.id.0.as_simple().to_string() => return None,
                Ok(batch) => {
                    for event in &batch.events {
                        while let Err(error) = self.queue(&event.version).await {
                            if matches!(error, Error::NoSuchBucket(_)) {
                                return None;
                            }
                            sleep(RETRY_DELAY).await;
                        }
                    }
                    self.cursor = Some(batch.cursor);
                }
                Err(Error::NoSuchBucket(_) | Error::Expired) => return None,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn queue(&mut self, changed: &Version) -> Result<(), Error> {
        let Shared { objects, region, wanted, audience, format } = &*self.shared;
        let here = objects.origin();
        let mut changes = KeyChanges::new();
        for news in self.told.news(changed, here) {
            // A migration imports the bucket's whole history, of which only the newest changes are events.
            if news.at < self.since && self.bucket.migration.as_ref().is_some_and(|state| state.covers(news.at)) {
                continue;
            }
            changes.push_back((Arc::new(changed.clone()), news));
        }

        let target = Target { here, takes_replicated: true, told: &self.told };
        let events = target.events(objects, &self.bucket.name, changes).await?;
        for (version, news) in events {
            let version = &*version;
            self.told.note(version.id, &news, here);
            let name = format.names(news.name).find(|name| wanted.rule.covers(*name, &version.key));
            if let Some(name) = name {
                let may_read = audience.may_read(&self.bucket.name, version).await;
                let owner = self.bucket.owner.as_deref().unwrap_or_default();
                let is_versioned = self.bucket.versioning != Versioning::Unversioned;
                let context = Context { bucket: &self.bucket.name, owner, region, is_versioned };
                let mut record = record(&context, "", version, &news, &format!("s3:{}", name.as_str()));
                format.convert(&mut record, user_metadata(version).filter(|_| may_read));
                // As in MinIO, keys are URL-encoded for notification targets but not for listeners.
                record["s3"]["object"]["key"] = audience.key(&version.key).into();
                self.lines.push_back(format!("{}\n", json!({ "Records": [record] })).into());
            }
        }
        Ok(())
    }
}
