//! Makes the write of a restore for one key, and fetches its data from a peer if this site lacks it.
use super::key_history::size;
use super::plan::{Skip, Step, Write};
use super::site::Site;
use crate::error::AdminError;
use crate::outbound::peer_reads::{body, with_timeout};
use backon::{ExponentialBuilder, Retryable};
use isthmus_backend::Error;
use isthmus_backend::recovery_window::{HistoryQuery, RecoverableData};
use isthmus_peer::frame::read::ReadRequest;
use isthmus_report::restore::RestoreRequest;
use std::sync::Arc;
use storage_model::version::{Birth, Order, Version};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::recovery_window::source_id;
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

impl Writer {
    /// Returns what became of the step. It fails only if other keys would fail too.
    pub async fn apply(self: Arc<Self>, key: String, step: Step) -> Result<(String, Step), AdminError> {
        let Step::Write(write @ Write { is_done: false, .. }) = &step else { return Ok((key, step)) };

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

    /// Adds the earlier versions, and then the one that must be current. Each depends on the one before.
    async fn write_all(&self, key: &str, write: &Write) -> Result<Restored, Error> {
        let mut expected = write.expected.clone();
        for version in &write.earlier {
            match self.write_with_retries(key, Some(version), &expected).await? {
                Restored::Written => {}
                // The final comparison reports it. The key must still get its current version.
                Restored::SourceGone => continue,
                Restored::Changed => return Ok(Restored::Changed),
            }

            // If the newest version is not the copy, a client has written the key since.
            let Some(written) = self.order_of_copy(version).await? else { return Ok(Restored::Changed) };
            expected = Some(written);
        }
        self.write_with_retries(key, write.source.as_ref(), &expected).await
    }

    /// Returns the order of a key's newest version, if that is the restored copy of `source`.
    async fn order_of_copy(&self, source: &Version) -> Result<Option<Order>, Error> {
        let query =
            HistoryQuery { bucket: self.request.target().into(), prefix: source.key.clone(), after: None, limit: 1 };
        let newest = RecoverableData(&*self.site.status.store).history(query).await?.entries.into_iter().next();
        let birth = newest.and_then(|entry| entry.version.birth);
        Ok(birth.filter(|birth| birth.restored_from() == Some(source_id(source))).map(|birth| birth.order))
    }

    async fn write_with_retries(
        &self,
        key: &str,
        source: Option<&Version>,
        expected: &Option<Order>,
    ) -> Result<Restored, Error> {
        // These errors mean that nothing was written.
        let is_of_source = |error: &Error| matches!(error, Error::Body(_) | Error::Tier { .. });
        (|| self.write(key, source, expected)).retry(ExponentialBuilder::new()).when(is_of_source).await
    }

    /// Makes a copy of `source` the key's current version or, with `None`, deletes the key.
    async fn write(&self, key: &str, source: Option<&Version>, expected: &Option<Order>) -> Result<Restored, Error> {
        // `source` has the tags of the restored time, and the stored version may have others.
        let tags = source.and_then(|version| version.tags.as_ref()).map(|tags| &tags.set);
        let restore = |source, body| {
            let request = Restore {
                bucket: self.request.target().into(),
                key: key.into(),
                expected: expected.clone(),
                source,
                tags: tags.cloned(),
                is_cover: false,
            };
            self.site.status.store.restore_version(request, body)
        };
        let Some(version) = source else { return restore(RestoreSource::Marker, None).await };

        // This site's data comes first, even if the request names a peer.
        let id = source_id(version);
        let from_here = restore(RestoreSource::Stored { bucket: self.request.bucket.clone(), id }, None).await;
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
        restore(supplied, Some(data)).await
    }
}
