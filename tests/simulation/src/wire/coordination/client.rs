//! The clients of a site. Some compete for a few keys with conditional writes, and one writes other keys without conditions.
//! Each checks, right after a response, what the response promises.
use super::World;
use super::history::{Condition, History, Latest, Moment, Outcome, Write};
use super::site::{Peers, Site};
use crate::wire::locked;
use crate::wire::rng::Rng;
use crate::wire::store::BUCKET;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::{Birth, Version, VersionId};
use storage_object::{Body, BodyClaims, Conditions, Error, NewObject, Objects, PartRef};
use tokio::time::{sleep, timeout};

/// The keys that only get conditional writes.
pub const CONDITIONAL_KEYS: [&str; 2] = ["lock", "table"];
/// The keys that only get writes without conditions.
pub const PLAIN_KEYS: [&str; 3] = ["wal-0", "wal-1", "wal-2"];
/// The metadata entry that names the write that created an object.
const WRITE_ENTRY: &str = "write";
/// The longest pause between two requests of a client, in milliseconds.
const PAUSE_MAX_MS: u64 = 1_200;
/// The longest wait of a client that disconnects before it has a response, in milliseconds.
const DISCONNECT_MAX_MS: u64 = 4_000;

/// Returns the write that created an object.
pub fn write_of(birth: &Birth) -> Option<Moment> {
    birth.metadata.get(WRITE_ENTRY)?.parse().ok()
}

/// The data of a write. No two writes have the same, so no ETag comes twice.
fn data_of(write: Moment) -> Bytes {
    format!("write {write};").repeat(1 + (write % 200) as usize).into()
}

fn body_of(write: Moment) -> Body {
    stream::iter([Ok(data_of(write))]).boxed()
}

/// Whether the error is a 503, after which a write may still take effect.
fn is_unknown(error: &Error) -> bool {
    matches!(error, Error::Replication(_) | Error::Unavailable(_))
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::PreconditionFailed(_) | Error::NoSuchKey)
}

/// The kind of a write that a synchronous rule covers.
#[derive(Clone, Copy, Debug)]
enum Change {
    Object,
    DeleteMarker,
    Purge,
    Tags,
    Conditional,
}

impl Change {
    /// The name under which the report counts the writes that were found at enough peers.
    fn name(self) -> &'static str {
        match self {
            Change::Object => "synchronous object",
            Change::DeleteMarker => "synchronous delete marker",
            Change::Purge => "synchronous purge",
            Change::Tags => "synchronous tags",
            Change::Conditional => "synchronous conditional write",
        }
    }
}

/// One client of a site's running store.
pub struct Client<'a> {
    world: &'a World,
    site: &'a Site,
    objects: &'a Objects,
    rng: Rng,
}

impl<'a> Client<'a> {
    pub fn new(world: &'a World, site: &'a Site, objects: &'a Objects) -> Self {
        Client { world, site, objects, rng: site.fork_rng() }
    }

    fn history(&self) -> MutexGuard<'a, History> {
        locked(&self.world.history)
    }

    /// Sends requests until the future is dropped.
    pub async fn run(mut self, is_conditional: bool) {
        loop {
            sleep(Duration::from_millis(self.rng.range(1, PAUSE_MAX_MS))).await;
            if !self.site.clients_write.load(Ordering::Relaxed) {
                continue;
            }
            let result = if is_conditional { self.write_conditionally().await } else { self.write_plainly().await };
            if let Err(what) = result {
                self.history().violations.push(format!("at {}, {what}", self.site.name));
            }
        }
    }

    fn pick(&mut self, keys: &[&'static str]) -> &'static str {
        keys[self.rng.range(0, keys.len() as u64) as usize]
    }

    /// Reads a version, or the latest one, and checks its data. Returns its ID and, if it is an object, its ETag.
    async fn read(&self, key: &str, id: Option<VersionId>) -> Result<(Latest, Option<String>), String> {
        let opened = match self.objects.reader.open(BUCKET, key, id).await {
            Ok(opened) => opened,
            Err(Error::NoSuchKey | Error::NoSuchVersion) => return Ok((None, None)),
            Err(Error::DeleteMarker { version_id, .. }) => return Ok((Some(version_id), None)),
            Err(error) => return Err(format!("cannot read {key}: {error}")),
        };
        let version = opened.version();
        let birth = version.birth.as_ref().ok_or_else(|| format!("{version:?} has no creation record"))?;
        let data: Result<Vec<Bytes>, _> = opened.read(0..birth.size_bytes).try_collect().await;
        let data = data.map_err(|error| format!("cannot read the data of {key}: {error}"))?.concat();
        if write_of(birth).is_none_or(|write| data != data_of(write)) {
            return Err(format!("{version:?} has wrong data"));
        }
        Ok((Some(version.id), Some(birth.etag.clone())))
    }

    /// Creates an object with PUT or with a multipart upload.
    async fn create(&mut self, key: &str, write: Moment, conditions: Conditions) -> Result<VersionId, Error> {
        let new = NewObject { metadata: [(WRITE_ENTRY.into(), write.to_string())].into(), ..NewObject::default() };
        if self.rng.chance(750) {
            return Ok(self
                .objects
                .operations
                .put(BUCKET, key, NewObject { conditions, ..new }, body_of(write))
                .await?
                .version
                .id);
        }
        let upload = self.objects.operations.create_upload(BUCKET, key, new, None, None).await?.id;
        let part =
            self.objects.operations.upload_part(BUCKET, key, &upload, 1, BodyClaims::default(), body_of(write)).await?;
        let parts = vec![PartRef { number: 1, etag: part.etag, checksums: BTreeMap::new() }];
        let complete = || {
            self.objects.operations.complete_upload(
                BUCKET,
                key,
                &upload,
                parts.clone(),
                BTreeMap::new(),
                conditions.clone(),
            )
        };
        let written = match complete().await {
            // A repeated completion must not create a second version. If it fails, the first one is still in doubt.
            Err(error) if is_unknown(&error) => complete().await.map_err(|_| error)?,
            result => result?,
        };
        self.history().count("multipart upload");
        Ok(written.version.id)
    }

    async fn delete(&self, key: &str, conditions: Conditions) -> Result<VersionId, Error> {
        let deleted = self.objects.operations.delete(BUCKET, key, None, conditions, false).await?;
        self.history().count("delete marker");
        deleted.version_id.ok_or_else(|| Error::Invalid("the delete created no delete marker".into()))
    }

    /// Reads a key, and replaces or deletes what it has read. Sometimes it tries to create the key regardless.
    async fn write_conditionally(&mut self) -> Result<(), String> {
        let key = self.pick(&CONDITIONAL_KEYS);
        let etag = self.read(key, None).await?.1.filter(|_| self.rng.chance(900));
        let is_delete = etag.is_some() && self.rng.chance(300);
        let conditions = match &etag {
            Some(etag) => Conditions::of_etag(etag),
            None => Conditions { if_none_match: Some("*".into()), ..Conditions::default() },
        };
        let condition = etag.map_or(Condition::Absent, Condition::Matches);
        let (began, site) = (self.history().now(), self.site.name);
        let number = self.history().writes.len();
        self.history().writes.push(Write { began, site, key, is_delete, condition, outcome: Outcome::Unknown });
        let timeout_ms = if self.rng.chance(600) { self.rng.range(50, DISCONNECT_MAX_MS) } else { u64::from(u32::MAX) };
        let request = async {
            if is_delete { self.delete(key, conditions).await } else { self.create(key, began, conditions).await }
        };
        let result = timeout(Duration::from_millis(timeout_ms), request).await;
        let result = result.unwrap_or_else(|_| Err(Error::Unavailable("the client disconnected".into())));
        let at = self.history().now();
        tracing::info!(site, key, write = began, ?result, "A conditional write ended.");
        match result {
            Ok(id) => {
                let birth = self.site.stored(key).await?.remove(&id).and_then(|version| version.birth);
                let order = birth.ok_or_else(|| format!("a winner's version {id} of {key} is not stored"))?.order;
                self.history().count(if order.origin.as_str() == site { "local win" } else { "forwarded win" });
                self.history().writes[number].outcome = Outcome::Won { at, order };
                self.check_peers(key, id, Change::Conditional, |version| version.birth.is_some()).await?;
                if self.read(key, Some(id)).await?.0 != Some(id) {
                    return Err(format!("a winner cannot read its version {id} of {key}"));
                }
            }
            Err(error) if is_refusal(&error) => {
                self.history().count("refusal");
                self.history().writes[number].outcome = Outcome::Refused { at, then_read: None };
                let then_read = Some(self.read(key, None).await?.0);
                self.history().writes[number].outcome = Outcome::Refused { at, then_read };
            }
            Err(error) if is_unknown(&error) => {
                self.history().count("unknown outcome");
            }
            Err(error) => return Err(format!("a conditional write to {key} got an unexpected error: {error:?}")),
        }
        Ok(())
    }

    /// Creates an object or a delete marker, or tags or permanently deletes a version of any site.
    async fn write_plainly(&mut self) -> Result<(), String> {
        let key = self.pick(&PLAIN_KEYS);
        let live: Vec<Version> = self.site.stored(key).await?.into_values().filter(Version::is_live).collect();
        let known = (!live.is_empty()).then(|| &live[self.rng.range(0, live.len() as u64) as usize]);
        let write = self.history().now();
        let tags = BTreeMap::from([(WRITE_ENTRY.to_owned(), write.to_string())]);
        let (what, result) = match (self.rng.range(0, 100), known) {
            (0..25, Some(known)) if !known.is_delete_marker() => {
                (Change::Tags, self.objects.operations.set_tags(BUCKET, key, Some(known.id), tags.clone(), None).await)
            }
            (25..45, Some(known)) => {
                let deleted =
                    self.objects.operations.delete(BUCKET, key, Some(known.id), Conditions::default(), false).await;
                (Change::Purge, deleted.map(|_| known.id))
            }
            (45..60, _) => (Change::DeleteMarker, self.delete(key, Conditions::default()).await),
            _ => (Change::Object, self.create(key, write, Conditions::default()).await),
        };
        let id = match result {
            Ok(id) => id,
            // Another site may have deleted the version meanwhile.
            Err(error) if is_unknown(&error) || matches!(error, Error::NoSuchVersion) => return Ok(()),
            Err(error) => return Err(format!("a write ({what:?}) to {key} got an unexpected error: {error:?}")),
        };
        let own = self.site.stored(key).await?.remove(&id);
        let own = own.ok_or_else(|| format!("the acknowledged version {id} of {key} is not stored"))?;
        let is_purged = |version: &Version| version.purged().is_some();
        // A link does not send a change that a later one has replaced.
        match (what, &own.tags) {
            (Change::Purge, _) => self.check_peers(key, id, what, is_purged).await,
            _ if is_purged(&own) => Ok(()),
            (Change::Tags, Some(own)) if own.set == tags => {
                let has_tags = |version: &Version| version.tags.as_ref().is_some_and(|it| it.stamp >= own.stamp);
                self.check_peers(key, id, what, |version| has_tags(version) || is_purged(version)).await
            }
            (Change::Tags, _) => Ok(()),
            _ => self.check_peers(key, id, what, |version| version.birth.is_some() || is_purged(version)).await,
        }
    }

    /// Checks that enough peers have a change that was just acknowledged. A scenario never adds `synchronous` while it runs.
    async fn check_peers(
        &self,
        key: &str,
        id: VersionId,
        what: Change,
        has_change: impl Fn(&Version) -> bool,
    ) -> Result<(), String> {
        let Some(peers) = self.site.options().synchronous else { return Ok(()) };
        let mut holders = Vec::new();
        for other in self.world.sites.iter().filter(|other| other.name != self.site.name) {
            if other.stored(key).await?.get(&id).is_some_and(&has_change) {
                holders.push(other.name);
            }
        }
        let needed = if peers == Peers::All { self.world.sites.len() - 1 } else { 1 };
        if holders.len() < needed {
            return Err(format!(
                "a synchronous write ({what:?}, {key}, {id}) is only at {holders:?}, but peers is {peers:?}"
            ));
        }
        self.history().count(what.name());
        Ok(())
    }
}
