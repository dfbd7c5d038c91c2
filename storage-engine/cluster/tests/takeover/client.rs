//! [`Clients`]: sends requests to any node's object layer, records the answers, and checks the invariants against them.
use crate::history::{Action, Operation, Value, is_linearizable};
use crate::{Verdict, Violation, within};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_core::feed::Cursor;
use storage_model::version::VersionId;
use storage_object::{Conditions, Error, ListQuery, NewObject, Objects};

pub const VERSIONED: &str = "versioned";
pub const UNVERSIONED: &str = "unversioned";
pub const SMALL: usize = 800;
/// The size of an object whose shards are files.
pub const LARGE: usize = 4_300_000;

/// A bucket and a key in it.
pub type Key = (&'static str, &'static str);

/// What a read has found: the value and ETag, if the key exists.
pub type Found = Option<(u64, String)>;

#[derive(Default)]
struct Known {
    time: u64,
    histories: BTreeMap<Key, Vec<Operation>>,
    sizes: BTreeMap<u64, usize>,
    /// The acknowledged versions of the versioned bucket.
    versions: BTreeMap<VersionId, (Key, u64)>,
    cursor: Option<Cursor>,
    /// The versions that the change feed has delivered, with their keys.
    followed: BTreeMap<VersionId, String>,
}

#[derive(Clone, Default)]
pub struct Clients(Arc<Mutex<Known>>);

fn body_of(value: u64, size: usize) -> Vec<u8> {
    value.to_le_bytes().repeat(size / 8)
}

impl Clients {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap()
    }

    fn tick(&self) -> u64 {
        let mut known = self.known();
        known.time += 1;
        known.time
    }

    fn begin(&self, key: Key, action: Action, begun: u64) {
        self.known().histories.entry(key).or_default().push(Operation { action, begun, ended: None });
    }

    fn end(&self, key: Key, begun: u64) {
        let ended = Some(self.tick());
        self.known().histories.entry(key).or_default().iter_mut().rfind(|op| op.begun == begun).unwrap().ended = ended;
    }

    /// Writes a new value, if given only over the `expected` one. Returns whether the write was acknowledged.
    pub async fn put(&self, objects: &Objects, key: Key, size: usize, expected: Option<Found>) -> bool {
        let new = self.tick();
        let (action, conditions) = match expected {
            None => (Action::Write(Some(new)), Conditions::default()),
            Some(None) => (
                Action::Swap { old: None, new },
                Conditions { if_none_match: Some("*".into()), ..Conditions::default() },
            ),
            Some(Some((old, etag))) => (Action::Swap { old: Some(old), new }, Conditions::of_etag(&etag)),
        };
        self.known().sizes.insert(new, size);
        self.begin(key, action, new);
        let body = futures::stream::iter([Ok(body_of(new, size).into())]).boxed();
        let written =
            objects.operations.put(key.0, key.1, NewObject { conditions, ..NewObject::default() }, body).boxed().await;
        match &written {
            Ok(written) => {
                self.end(key, new);
                self.known().versions.extend(written.versioned.then_some((written.version.id, (key, new))));
            }
            // Nobody may ever read this value.
            Err(Error::PreconditionFailed(_) | Error::NoSuchKey) => {
                self.known().histories.entry(key).or_default().retain(|op| op.begun != new);
            }
            Err(Error::Unavailable(_)) => {}
            Err(error) => panic!("PUT {key:?}: {error}"),
        }
        written.is_ok()
    }

    pub async fn delete(&self, objects: &Objects, key: Key) {
        let begun = self.tick();
        self.begin(key, Action::Write(None), begun);
        match objects.operations.delete(key.0, key.1, None, Conditions::default(), false).boxed().await {
            Ok(_) => self.end(key, begun),
            Err(Error::Unavailable(_)) => {}
            Err(error) => panic!("DELETE {key:?}: {error}"),
        }
    }

    async fn read(&self, objects: &Objects, key: Key, version: Option<VersionId>) -> Result<Found, Violation> {
        let unreadable = |why: String| Violation::Unreadable(format!("{key:?}, version {version:?}: {why}"));
        let opened = match objects.reader.open(key.0, key.1, version).boxed().await {
            Ok(opened) => opened,
            Err(Error::NoSuchKey | Error::NoSuchVersion | Error::DeleteMarker { .. }) => return Ok(None),
            Err(Error::Unavailable(why)) => return Err(unreadable(why.to_string())),
            Err(error) => panic!("GET {key:?}: {error}"),
        };
        let birth = opened.version().birth.clone().unwrap();
        let chunks: Result<Vec<_>, _> = opened.read(0..birth.size_bytes).try_collect().await;
        let body: Vec<u8> = chunks.map_err(|error| unreadable(error.to_string()))?.concat();
        let value = u64::from_le_bytes(*body.first_chunk().unwrap());
        let size = self.known().sizes.get(&value).copied();
        assert!(size.is_some_and(|size| body == body_of(value, size)), "{key:?} has bytes that nobody wrote");
        Ok(Some((value, birth.etag)))
    }

    /// Reads the latest version. The caller decides whether a failure is allowed.
    pub async fn get(&self, objects: &Objects, key: Key) -> Result<Found, Violation> {
        let begun = self.tick();
        let found = self.read(objects, key, None).await?;
        let value: Value = found.as_ref().map(|(value, _)| *value);
        self.begin(key, Action::Read(value), begun);
        self.end(key, begun);
        Ok(found)
    }

    /// Waits for the next batch of the change feed.
    pub async fn follow(&self, objects: &Objects) {
        let cursor = self.known().cursor.clone();
        match objects.feed.changes(VERSIONED, cursor.as_ref(), 100).boxed().await {
            Ok(batch) => {
                self.known()
                    .followed
                    .extend(batch.events.iter().map(|event| (event.version.id, event.version.key.clone())));
                self.known().cursor = Some(batch.cursor);
            }
            Err(Error::Unavailable(_)) => {}
            Err(Error::Expired) => self.known().cursor = None,
            Err(error) => panic!("the change feed: {error}"),
        }
    }

    pub async fn check_feed(&self, objects: &Objects, limit: Duration) -> Verdict {
        let lacking = || {
            let known = self.known();
            known
                .versions
                .iter()
                .filter(|(id, _)| !known.followed.contains_key(*id))
                .map(|(_, put)| *put)
                .collect::<Vec<_>>()
        };
        let has_all = async || {
            if !lacking().is_empty() {
                self.follow(objects).await;
            }
            lacking().is_empty()
        };
        if within(limit, has_all).await { Ok(()) } else { Err(Violation::FeedStalled(format!("{:?}", lacking()))) }
    }

    /// Checks that no version was rolled back after the change feed had delivered it.
    pub async fn check_followed(&self, objects: &Objects) -> Verdict {
        let followed = self.known().followed.clone();
        for (id, key) in followed {
            if matches!(objects.reader.stat(VERSIONED, &key, id).boxed().await, Ok(None)) {
                return Err(Violation::NotLinearizable(format!("version {id} of {key} was in the feed, and is gone")));
            }
        }
        Ok(())
    }

    /// Reads every acknowledged version by its ID.
    pub async fn check_versions(&self, objects: &Objects) -> Verdict {
        let versions = self.known().versions.clone();
        for (id, (key, value)) in versions {
            let found = self.read(objects, key, Some(id)).await?;
            if found.as_ref().is_none_or(|(read, _)| *read != value) {
                return Err(Violation::NotLinearizable(format!("version {value} of {key:?} reads as {found:?}")));
            }
        }
        Ok(())
    }

    /// Checks that a listing has every version that was acknowledged before it began, and has it once.
    pub async fn check_listing(&self, objects: &Objects) -> Verdict {
        let versions = self.known().versions.clone();
        let query = ListQuery { versions: true, limit: 1_000, ..ListQuery::default() };
        let page = objects.reader.list(VERSIONED, query).boxed().await;
        let page = page.map_err(|error| Violation::Unreadable(format!("the listing: {error}")))?;
        for (id, put) in versions {
            let times = page.entries.iter().filter(|entry| entry.version.id == id).count();
            if times > 1 || (times == 0 && page.next.is_none()) {
                return Err(Violation::NotLinearizable(format!("{put:?} is listed {times} times")));
            }
        }
        Ok(())
    }

    /// Makes drains wait for these clients, and tells the store how far they have followed the change feed.
    pub async fn confirm_feed(&self, objects: &Objects) -> Result<(), Error> {
        let cursor = self.known().cursor.clone();
        match cursor {
            None => objects.feed.register(VERSIONED, "clients", false).boxed().await.map(drop),
            Some(cursor) => objects.feed.commit(VERSIONED, "clients", &cursor, &cursor).boxed().await,
        }
    }

    pub fn check_histories(&self) -> Verdict {
        for (key, history) in &mut self.known().histories {
            history.sort_by_key(|op| op.begun);
            if !is_linearizable(history) {
                return Err(Violation::NotLinearizable(format!("{key:?}: {history:?}")));
            }
        }
        Ok(())
    }

    /// Returns the number of requests that have succeeded.
    pub fn successes(&self) -> usize {
        self.known().histories.values().flatten().filter(|op| op.ended.is_some()).count()
    }
}
