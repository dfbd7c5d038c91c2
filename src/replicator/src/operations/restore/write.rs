//! Makes the writes of a restore for one key, and fetches its data from a peer if this site lacks it.
//!
//! Only one of a key's writes changes what clients read, so an interruption leaves its content from before or its restored one.
use super::key_history::size;
use super::plan::{Method, Skip, Step, Write};
use super::site::Site;
use crate::error::{AdminError, is_unknown_request};
use crate::outbound::peer_reads::{body, with_timeout};
use backon::{ExponentialBuilder, Retryable};
use isthmus_backend::Error;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_peer::frame::read::ReadRequest;
use isthmus_report::restore::RestoreRequest;
use std::sync::Arc;
use storage_model::version::{Birth, Order, Version};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::recovery_window::{Incarnation, source_id};
use storage_object::{AppliedLifecycle, Body};
use tokio::sync::Semaphore;

/// The most bytes that are being copied. A larger object than a quarter of this is streamed, and counts as a quarter.
pub(super) const BYTES_AT_ONCE: usize = 16 << 20;

pub(super) struct Writer {
    pub site: Arc<Site>,
    pub request: RestoreRequest,
    /// The bucket's name at the peer that the request names.
    pub peer_bucket: String,
    pub bytes: Semaphore,
}

/// Where a new version goes among those of its key.
#[derive(Clone, Copy)]
enum Place<'a> {
    /// It becomes current, if this is still the key's latest version.
    Above(Option<&'a Order>),
    /// It takes the place of its noncurrent original.
    OfOriginal,
}

/// Whether the store has release 0.4.0, which reports no owner. It can only restore by copies with new dates.
pub(super) fn is_of_old_store(bucket: &Incarnation) -> bool {
    bucket.owner.is_none()
}

/// Whether an object that only delete markers hide can come back by their removal, here and at every destination.
pub(super) async fn may_remove_markers(site: &Site, bucket: &str) -> Result<bool, AdminError> {
    // Only a recovery window keeps the removed markers, without which the past would change.
    let store = &*site.status.store;
    let latest = RecoverableData(store).incarnations(bucket).await?.pop();
    let has_window = |it: &Incarnation| it.deleted_millis.is_none() && it.complete_since_millis.is_some();
    if latest.is_none_or(|it| !has_window(&it) || is_of_old_store(&it)) {
        return Ok(false);
    }

    let rules = AppliedLifecycle::of(&store.bucket(bucket).await?.documents).unwrap_or_default().rules;
    let expires_objects = rules.is_some_and(|it| it.rules.iter().any(|rule| rule.expires.is_some()));

    // The object's new lifecycle age travels in its tags. An external store and release 0.4.0 ignore it, and an S3 target also
    // has rules that this site does not know.
    let set = site.status.links.applied();
    let reaches_all = set.links_of(&site.status.site).filter(|(rule, _)| rule.bucket == bucket).all(|(rule, to)| {
        let sends_changes = rule.replicate.delete_markers && rule.replicate.tags && rule.filter.tags.is_empty();
        let knows_new_age = site.connections.get(&to.peer).is_some_and(|peer| peer.store_lacks().is_empty());
        sends_changes && set.peers.contains_key(&to.peer) && (knows_new_age || !expires_objects)
    });
    Ok(reaches_all)
}

impl Writer {
    /// Returns what became of the step. It fails only if other keys would fail too.
    pub async fn apply(self: Arc<Self>, key: String, mut step: Step) -> Result<(String, Step), AdminError> {
        let Step::Write(write @ Write { is_done: false, .. }) = &mut step else { return Ok((key, step)) };

        // The versions of a key are written one after another, so the largest one bounds the memory.
        let largest = write.earlier.iter().chain(&write.source).map(size).max().unwrap_or(0);
        let _room = self.bytes.acquire_many(largest.min(BYTES_AT_ONCE as u64 / 4) as u32).await;

        let skip = match self.write_all(&key, write).await {
            Ok(Restored::Written) => return Ok((key, step)),
            Ok(Restored::Changed) => Skip::Changed,
            Ok(Restored::SourceGone) => Skip::Gone,
            Err(error @ (Error::Replication(_) | Error::Incomplete)) => {
                return Err(AdminError::Unavailable(error.to_string()));
            }
            Err(error @ (Error::Unavailable(_) | Error::Full | Error::QuotaReached(_) | Error::NoSuchBucket(_))) => {
                return Err(error.into());
            }
            Err(error) => Skip::Failed(error.to_string()),
        };
        Ok((key, Step::Skip(skip)))
    }

    /// Makes the key's current state right, and then adds the earlier versions below that.
    async fn write_all(&self, key: &str, write: &mut Write) -> Result<Restored, Error> {
        if !write.is_current_right {
            let outcome = self.write_current(key, write).await?;
            if outcome != Restored::Written {
                return Ok(outcome);
            }
        }

        // The final comparison reports a version whose data is gone.
        for version in &write.earlier {
            if self.write_with_retries(key, Some(version), Place::OfOriginal).await? == Restored::Changed {
                return Ok(Restored::Changed);
            }
        }
        Ok(Restored::Written)
    }

    /// Makes the one write that clients see. `write` then has the method that was used.
    async fn write_current(&self, key: &str, write: &mut Write) -> Result<Restored, Error> {
        let place = Place::Above(write.expected.as_ref());
        if write.method == Method::RemoveMarkers
            && let Some(version) = &write.source
        {
            let hidden = RestoreSource::Hidden { id: source_id(version) };
            let outcome = self.ask_store(key, Some(version), place, hidden, None).await;

            // The version may have expired since it was read, and a store of release 0.4.0 refuses the request.
            let needs_copy = match &outcome {
                Ok(restored) => *restored == Restored::SourceGone,
                Err(error) => is_unknown_request(error, "Hidden"),
            };
            if !needs_copy {
                return outcome;
            }
            write.method = Method::Add;
        }
        self.write_with_retries(key, write.source.as_ref(), place).await
    }

    async fn write_with_retries(
        &self,
        key: &str,
        source: Option<&Version>,
        place: Place<'_>,
    ) -> Result<Restored, Error> {
        // These errors mean that nothing was written.
        let is_of_source = |error: &Error| matches!(error, Error::Body(_) | Error::Tier { .. });
        (|| self.write(key, source, place)).retry(ExponentialBuilder::new()).when(is_of_source).await
    }

    /// Sends one request to the store. `version` has the tags of the restored time, and the stored version may have others.
    async fn ask_store(
        &self,
        key: &str,
        version: Option<&Version>,
        place: Place<'_>,
        source: RestoreSource,
        body: Option<Body>,
    ) -> Result<Restored, Error> {
        let expected = match place {
            Place::Above(latest) => latest.cloned(),
            Place::OfOriginal => None,
        };
        let tags = version.and_then(|version| version.tags.as_ref()).map(|tags| tags.set.clone());
        let bucket = self.request.target().into();
        let request = Restore { bucket, key: key.into(), expected, source, tags, is_cover: false };
        self.site.status.store.restore_version(request, body).await
    }

    /// Adds a copy of `source` or, with `None`, a delete marker.
    async fn write(&self, key: &str, source: Option<&Version>, place: Place<'_>) -> Result<Restored, Error> {
        let Some(version) = source else { return self.ask_store(key, None, place, RestoreSource::Marker, None).await };
        let id = source_id(version);
        if matches!(place, Place::OfOriginal) {
            return self.ask_store(key, source, place, RestoreSource::Earlier { id }, None).await;
        }

        // This site's data comes first, even if the request names a peer.
        let stored = RestoreSource::Stored { bucket: self.request.bucket.clone(), id };
        let from_here = self.ask_store(key, source, place, stored, None).await;
        let lacks_data =
            matches!(from_here, Ok(Restored::SourceGone) | Err(Error::NoSuchBucket(_) | Error::Corrupt(_)));
        if !lacks_data {
            return from_here;
        }
        let Some(peer) = &self.request.from else { return from_here };

        let connection = self.site.connections.get(peer).and_then(|peer| peer.connection());
        let connection = connection.ok_or_else(|| Error::Replication(format!("{peer} is down")))?;
        let read = ReadRequest::of_history(&self.peer_bucket, key, id);
        let data = with_timeout(body(&connection, &read, 0..version.birth.as_ref().map_or(0, Birth::sent_bytes)));
        let supplied = RestoreSource::Supplied { bucket: self.peer_bucket.clone(), version: Box::new(version.clone()) };
        self.ask_store(key, source, place, supplied, Some(data)).await
    }
}
