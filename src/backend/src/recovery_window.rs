//! [`RecoverableData`]: typed calls for the history of a bucket name, its recoverable data, and its ordered change feed.
use crate::{Body, Cursor, Error, Store};
use std::ops::Range;
use storage_model::version::{Hlc, VersionId};
use storage_object::audit::deletes::{DeleteQuery, DeleteRecord};
pub use storage_object::ordered::{OrderedBatch, Setting};
pub use storage_object::recovery_window::*;

/// The recoverable data of a store. Versions are named by their [`source_id`].
#[derive(Clone, Copy)]
pub struct RecoverableData<'a>(pub &'a dyn Store);

/// Sends a request, and unpacks the response of the same name.
macro_rules! ask {
    ($store:expr, $name:ident $arguments:tt) => {
        match $store.recovery_window(Request::$name $arguments).await? {
            Some(Response::$name(response)) => Ok(response),
            _ => Err(unsupported()),
        }
    };
}

pub(crate) fn unsupported() -> Error {
    let why = "this store keeps no recoverable data, because it is external; use a bundled peer \
               with a recovery window, after `isthmus failover switch` if that is a standby";
    Error::Invalid(why.into())
}

impl RecoverableData<'_> {
    /// Returns one page of the live and kept versions of a bucket name.
    pub async fn history(&self, query: HistoryQuery) -> Result<HistoryPage, Error> {
        ask!(self.0, History(query))
    }

    /// Looks up a live or kept version.
    pub async fn entry(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Entry>, Error> {
        ask!(self.0, Entry { bucket: bucket.into(), key: key.into(), id: *id.as_bytes() })
    }

    /// Streams a byte range of a live or kept version. SSE-C data stays encrypted.
    pub async fn read(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error> {
        self.0.pieces().ok_or_else(unsupported)?.read_range(&format!("{bucket}{WITH_KEPT}"), key, id, range).await
    }

    /// Returns the offsets that a peer's clock has had.
    pub async fn peer_clock(&self, site: &str) -> Result<RemoteClock, Error> {
        ask!(self.0, PeerClock { site: site.into() })
    }

    /// Says how far a peer's clock has been ahead since a local time, so that the history corrects the times of its changes.
    pub async fn note_peer_clock(&self, site: &str, since_millis: u64, ahead_millis: i64) -> Result<(), Error> {
        ask!(self.0, NotePeerClock { site: site.into(), since_millis, ahead_millis })
    }

    /// Sets whether the store keeps every state until the consumer's floor has passed it. Returns since when it does.
    pub async fn set_order(&self, bucket: &str, consumer: &str, setting: Setting) -> Result<Hlc, Error> {
        ask!(self.0, SetOrder { bucket: bucket.into(), consumer: consumer.into(), setting }).map(Hlc::from_bits)
    }

    /// Returns about `limit` changes after a cursor, in their true order. It waits and fails like [`crate::ObjectOperations::changes`].
    pub async fn ordered_changes(
        &self,
        bucket: &str,
        consumer: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<OrderedBatch, Error> {
        ask!(self.0, Changes { bucket: bucket.into(), consumer: consumer.into(), cursor: cursor.cloned(), limit })
    }

    /// Lists the buckets that have had a name, oldest first.
    pub async fn incarnations(&self, bucket: &str) -> Result<Vec<Incarnation>, Error> {
        ask!(self.0, Incarnations { bucket: bucket.into() })
    }

    /// Lists the settings of one of those buckets that have changed since a time.
    pub async fn setting_changes(
        &self,
        bucket: &str,
        incarnation: &str,
        since_millis: u64,
    ) -> Result<Vec<SettingChange>, Error> {
        ask!(self.0, SettingChanges { bucket: bucket.into(), incarnation: incarnation.into(), since_millis })
    }

    /// Describes every bucket name that has a recovery window or recoverable data.
    pub async fn usage(&self) -> Result<Vec<Recoverable>, Error> {
        let Some(Response::Usage(all)) = self.0.recovery_window(Request::Usage).await? else { return Ok(Vec::new()) };
        Ok(all)
    }

    /// Creates an empty bucket with the settings that a deleted one had at a time, or fails with [`Error::BucketExists`].
    pub async fn revive(&self, bucket: &str, incarnation: &str, as_of_millis: u64) -> Result<(), Error> {
        ask!(self.0, Revive { bucket: bucket.into(), incarnation: incarnation.into(), as_of_millis })
    }

    /// Gives a bucket that a peer has created again the settings of a time that belong to this site, such as notifications.
    pub async fn revive_own_settings(&self, bucket: &str, as_of_millis: u64) -> Result<(), Error> {
        ask!(self.0, ReviveOwnSettings { bucket: bucket.into(), as_of_millis })
    }

    /// Frees one page of kept versions before their time.
    pub async fn free(&self, request: Free) -> Result<Freed, Error> {
        ask!(self.0, Free(request))
    }

    /// Frees one page of the noncurrent versions that only the window holds.
    pub async fn free_old(&self, request: FreeOld) -> Result<FreedOld, Error> {
        let Some(Response::FreeOld(freed)) = self.0.recovery_window(Request::FreeOld(request)).await? else {
            return Ok(FreedOld::default());
        };
        Ok(freed)
    }

    /// Returns the latest count of what each bucket holds, or `None` if the store does not count that.
    pub async fn space(&self) -> Result<Option<Vec<BucketSpace>>, Error> {
        let Some(Response::Space(all)) = self.0.recovery_window(Request::Space).await? else { return Ok(None) };
        Ok(Some(all))
    }

    /// Frees one page of the noncurrent and kept versions that were written after a time.
    pub async fn free_written(&self, request: FreeWritten) -> Result<Freed, Error> {
        ask!(self.0, FreeWritten(request))
    }

    /// Returns how a version was permanently deleted, even if the window no longer keeps it.
    pub async fn removal(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Removal>, Error> {
        ask!(self.0, Removal { bucket: bucket.into(), key: key.into(), id: *id.as_bytes() })
    }

    /// Searches the store's delete log. Returns `None` if it has none, because it is external.
    pub async fn deletes(&self, query: DeleteQuery) -> Result<Option<Vec<DeleteRecord>>, Error> {
        let Some(Response::Deletes(all)) = self.0.recovery_window(Request::Deletes(query)).await? else {
            return Ok(None);
        };
        Ok(Some(all))
    }

    /// Runs one step of an erasure.
    pub async fn erase(&self, request: Erase) -> Result<Erased, Error> {
        ask!(self.0, Erase(request))
    }
}
