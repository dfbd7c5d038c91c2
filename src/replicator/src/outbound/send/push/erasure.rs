//! Keeps an erased object hidden at a peer that gets the removal of its delete marker, but not the deletion of its data.
//! `link/hiding.rs` makes the decisions.
use super::{Pushed, Route, local_store_error, push_error};
use crate::outbound::send::order::Passage;
use futures::{FutureExt, StreamExt, stream};
use isthmus_backend::{self as store, FeedBatch};
use isthmus_link::hiding::{Hiding, History};
use isthmus_link::order::Placement;
use isthmus_link::{Failure, Reason, Settings, Why};
use isthmus_peer::client::Connection;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::feed::FeedEvent;
use storage_model::version::{Hlc, Order, Version, VersionId};

/// How long the removal of a marker waits. Clients erase the newest version first, so the data may be about to follow.
const REMOVAL_DELAY_MILLIS: u64 = 1_000;
const READS_AT_ONCE: usize = 16;
/// The most versions of a key that the peer is asked for. Background verification finds an older one.
const ASKED_MAX: usize = 8;

/// Whether a change is a client's removal of a delete marker.
pub(crate) fn removes_marker(version: &Version) -> bool {
    version.purged().is_some_and(|purge| purge.removes_marker())
}

/// Returns how much longer a change waits before it is sent, if at all.
pub(crate) fn delay(settings: &Settings, version: &Version, now: u64) -> Option<Duration> {
    let removal = version.purged().filter(|purge| purge.removes_marker() && !settings.sends_deletes())?;
    REMOVAL_DELAY_MILLIS.checked_sub(now.abs_diff(removal.hlc.millis())).map(Duration::from_millis)
}

/// A change that the link does not send, and after which the peer may serve a deleted object.
#[derive(Clone, Copy)]
enum Cause {
    /// A client has deleted data permanently at this time.
    Delete(Hlc),
    /// A relay has received the substitute for this marker.
    Substitute(VersionId),
}

impl Cause {
    fn of(settings: &Settings, version: &Version) -> Option<Cause> {
        if let Some(purge) = version.purged() {
            let is_withheld = !settings.sends_deletes_of(purge.hlc.millis()) && !version.is_by_lifecycle();
            return is_withheld.then(|| Cause::Delete(version.max_hlc()));
        }
        let substitute = Hiding::of(version).filter(|it| settings.forward_all && !it.is_expiry())?;
        Some(Cause::Substitute(substitute.base.version_id))
    }

    /// Returns the removed marker that the link must send again.
    fn removal<'a>(self, settings: &Settings, history: &'a History) -> Option<&'a Version> {
        match self {
            // A later removal has its own place in the order.
            Cause::Delete(at) => {
                Some(history.erasure()?.marker).filter(|it| !settings.commit_order || it.max_hlc() <= at)
            }
            Cause::Substitute(marker) => history.find(marker).filter(|it| removes_marker(it)),
        }
    }
}

impl Route {
    /// Reads all local records of a key.
    pub(crate) async fn history(&self, key: &str) -> Result<History, store::Error> {
        let mut versions = self.store.stretch(&self.bucket, key, None, 1).await?.versions;
        versions.retain(|version| version.key == key);
        Ok(History::new(versions))
    }

    /// Repeats the removal of each marker for which the peer may now need a substitute, because the link skips the cause.
    pub(crate) async fn with_erasures(
        &self,
        settings: &Settings,
        mut batch: FeedBatch,
    ) -> Result<FeedBatch, store::Error> {
        if self.is_import || !settings.delete_markers {
            return Ok(batch);
        }
        let causes = batch.events.iter().filter(|it| it.version.key.starts_with(&settings.prefix));
        let causes = causes.filter_map(|it| Some((it, Cause::of(settings, &it.version)?)));
        let mut keys =
            BTreeMap::from_iter(causes.map(|(it, cause)| (it.version.key.clone(), (it.pending_since, cause))));
        for removal in batch.events.iter().filter(|it| removes_marker(&it.version)) {
            keys.remove(&removal.version.key);
        }

        let read = |(key, found): (String, (u64, Cause))| async move { (self.history(&key).await, found) }.boxed();
        let mut histories = stream::iter(keys).map(read).buffered(READS_AT_ONCE);
        while let Some((history, (pending_since, cause))) = histories.next().await {
            let removal = cause.removal(settings, &history?).cloned();
            batch.events.extend(removal.map(|version| FeedEvent { version, pending_since, traceparent: None }));
        }
        Ok(batch)
    }

    /// If removing a delete marker would expose versions at the peer that this site has deleted, returns the marker's
    /// substitute and those versions.
    pub(crate) async fn exposed(
        &self,
        settings: &Settings,
        key: &str,
    ) -> Result<Option<(Hiding, Vec<Version>)>, Pushed> {
        let history = self.history(key).await.map_err(|e| Pushed::Failed(Failure::Retryable(local_store_error(&e))))?;
        let (hiding, mut objects) = if let Some(erasure) = history.erasure() {
            (erasure.substitute, erasure.objects)
        } else if let Some(received) = history.current().and_then(Hiding::of).filter(|it| !it.is_expiry()) {
            (received, history.versions().iter().filter(|it| it.is_live() && !it.is_delete_marker()).collect())
        } else {
            return Ok(None);
        };
        let is_delete_sent =
            |it: &Version| it.purged().is_some_and(|purge| settings.sends_deletes_of(purge.hlc.millis()));
        objects.retain(|it| !is_delete_sent(it) || it.is_by_lifecycle());
        Ok((!objects.is_empty()).then(|| (hiding, objects.into_iter().take(ASKED_MAX).cloned().collect())))
    }

    /// Sends a substitute ahead of a marker's removal, if the peer needs one. After an error, the removal must wait.
    pub(crate) async fn keep_hidden(
        &self,
        connection: &Connection,
        settings: &Settings,
        key: &str,
        passage: Passage,
    ) -> Result<(), Pushed> {
        let Some((hiding, objects)) = self.exposed(settings, key).await? else { return Ok(()) };
        // A marker that hides nothing would keep the peer's bucket from being deleted.
        if !passage.placement.is_some_and(|it| it.follows_key) && !self.peer_has_any(connection, key, objects).await? {
            return Ok(());
        }
        let placement = passage.placement.and_then(|it| Some(Placement { slot: it.spare?, ..it }));
        match self.hide(connection, settings, key, hiding, Passage { placement, ..passage }).await {
            Pushed::Done(_) => Ok(()),
            failed => Err(failed),
        }
    }

    async fn peer_has_any(&self, connection: &Connection, key: &str, objects: Vec<Version>) -> Result<bool, Pushed> {
        for object in objects {
            let read = ReadRequest::new(&self.peer_bucket, key, Some(object.id));
            match connection.read(read).await.map_err(push_error)? {
                ReadAnswer::Nothing | ReadAnswer::Refused(_) => {}
                ReadAnswer::Unavailable(why) => {
                    return Err(Pushed::Failed(Failure::Retryable(Why::new(Reason::Unavailable, why))));
                }
                ReadAnswer::Version { .. } => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Sends a marker that no link would send. Unless the rule relays, the peer accepts it only under this site's name.
    pub(crate) async fn hide(
        &self,
        connection: &Connection,
        settings: &Settings,
        key: &str,
        mut hiding: Hiding,
        passage: Passage,
    ) -> Pushed {
        if !settings.forward_all {
            hiding.base = Order { origin: settings.own_origin.clone(), ..hiding.base };
        }
        self.push_with(connection, settings, &hiding.marker(key), None, passage).await
    }
}
