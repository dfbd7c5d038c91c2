//! The methods of [`Objects`] for the change feed, replicas and coordination with other sites.
use crate::coordination::{Reply, Request};
use crate::metadata::holds::{self, Holds};
use crate::metadata::journal::JournalRequest;
use crate::{Applied, Body, Completeness, ConsumerUsage, Destination, Error, Objects, PieceLayout, Stretch};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::activity::Activity;
use storage_core::feed::delivery::{Destinations, Progress};
use storage_core::feed::{Backlog, Cursor, FeedBatch, Interest};
use storage_model::version::{Version, VersionId};

impl Objects {
    /// Reads or changes the store's copy of what holds replication back.
    ///
    /// # Errors
    /// After [`Error::Unavailable`], a change may still take effect.
    pub fn holds(&self, request: holds::Request) -> BoxFuture<'_, Result<Holds, Error>> {
        Box::pin(holds::execute(&self.0.system, request))
    }

    forward! { feed:
        /// Lists the buckets that may have changed since the response with this token. It waits up to `wait` for a change of
        /// settings, or for the first write to a bucket since its [backlog](Objects::backlog) was measured.
        ///
        /// # Errors
        /// [`Error::Unavailable`] if the change feed cannot be read.
        pub async fn activity(token: &str, wait: Duration) -> Result<Activity, Error>;
        /// Measures the changes after `cursor` that match `interest`, counting each version once. A short backlog is
        /// counted exactly. For a long one, the oldest part is counted and the rest is estimated from the lengths of the
        /// logs.
        ///
        /// # Errors
        /// Fails if `cursor` has expired ([`Error::Expired`]), too few drives answer, or the bucket does not exist.
        pub async fn backlog(name: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
        /// Returns up to `limit` changes of a bucket after `cursor`, or from the start for `None`. Waits until there is a
        /// change.
        ///
        /// # Errors
        /// - [`Error::Expired`]: the cursor belongs to another store, or the start of the feed lacks deletes whose
        ///   tombstones were packed. Compare the bucket instead.
        /// - [`Error::Unavailable`]: too few drives answered to guarantee completeness; retry.
        /// - [`Error::NoSuchBucket`]: the bucket does not exist, or was deleted or recreated while the call waited.
        pub async fn changes(name: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
        /// Returns up to `limit` changes of a bucket after `cursor`, with the changes of each key in commit order. In all
        /// other respects it behaves like [`Objects::changes`].
        ///
        /// # Errors
        /// As [`Objects::changes`].
        pub async fn changes_in_order(name: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
        /// Returns a cursor at the current end of a bucket's change feed. Changes acknowledged before the call lie before
        /// it, and changes that start later lie after it. In-flight changes may be on either side.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: call again.
        pub async fn head(bucket: &str) -> Result<Cursor, Error>;
        /// Lists the registered change feed consumers of all buckets.
        ///
        /// # Errors
        /// [`Error::Unavailable`]. A partial list is never returned.
        pub async fn consumers() -> Result<Vec<ConsumerUsage>, Error> = consumer_usage;
        /// Registers a change feed consumer. From then on, changes that it has not durably processed are retained.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Invalid`] for a name that is empty or too long,
        /// [`Error::Unavailable`]: it may be registered; call again.
        pub async fn register(bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
        /// Records how far a consumer has read (`cursor`), and how far it has durably processed the changes (`floor`).
        ///
        /// # Errors
        /// - [`Error::Expired`]: a cursor belongs to another store.
        /// - [`Error::Invalid`]: the consumer is not registered.
        /// - [`Error::NoSuchBucket`].
        /// - [`Error::Unavailable`]: the position may or may not have been committed; retry.
        pub async fn commit(bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
        /// Records which versions have reached a consumer's destination. If `place` is given, the same write also saves the
        /// consumer's positions, as [`Objects::commit`] does.
        ///
        /// # Errors
        /// As [`Objects::commit`].
        pub async fn commit_progress(bucket: &str, consumer: &str, place: Option<(Cursor, Cursor)>, progress: Progress)
            -> Result<(), Error>;
        /// Removes a change feed consumer, which releases the data retained for it. It succeeds if the consumer is unknown.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: call again.
        pub async fn deregister(bucket: &str, consumer: &str) -> Result<(), Error>;
        /// Returns the replication destinations of a bucket, or `None` if it has none.
        ///
        /// # Errors
        /// [`Error::Unavailable`].
        pub async fn destinations(bucket: &str) -> Result<Option<Arc<[Destination]>>, Error>;
        /// Returns a cursor at the end of the change feeds of all buckets. Everything acknowledged so far lies before it.
        pub fn end() -> Cursor;
    }

    forward! { replicas:
        /// Merges a replica from another site into this store. It keeps its version ID, order and origin.
        ///
        /// # Errors
        /// - [`Error::BadDigest`], [`Error::Body`]: the data does not match the version; send it again.
        /// - [`Error::Keys`]: the version must be encrypted, and this store has no usable key.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
        pub async fn apply(bucket: &str, version: Version, body: Option<Body>, traceparent: Option<String>)
            -> Result<Applied, Error>;
        /// Durably stores one chunk of a large version. It is idempotent. `crc64nvme` is the checksum of the chunk's data.
        /// For a null version, pass its [`Version::displaced_id`], because all keys share the ID `null`.
        ///
        /// # Errors
        /// [`Error::Invalid`] if the chunk number is out of range. After [`Error::BadDigest`] or [`Error::Body`], nothing
        /// was written.
        pub async fn put_piece(bucket: &str, version: VersionId, layout: PieceLayout, number: u32, crc64nvme: u64,
            body: Body) -> Result<(), Error>;
        /// Returns the numbers of the version's transfer chunks that are stored durably.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn pieces(bucket: &str, version: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error>;
        /// Merges a replica from another site into this store, taking its data from the transfer chunks that
        /// [`Objects::put_piece`] stored. In all other respects it behaves like [`Objects::apply`].
        ///
        /// # Errors
        /// [`Error::BadDigest`] if the assembled chunks do not match the version. They are then deleted.
        pub async fn apply_pieces(bucket: &str, version: Version, layout: PieceLayout, traceparent: Option<String>)
            -> Result<Applied, Error>;
        /// Deletes the chunks of unfinished transfers whose newest chunk was written before `before_millis`, and returns
        /// how many.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn forget_pieces(bucket: &str, before_millis: u64) -> Result<u64, Error>;
        /// Gives an existing version its data again. `body` must yield the data in the form in which it is replicated, so
        /// SSE-C data stays encrypted. On return, a write quorum of drives has synced all its shards.
        ///
        /// # Errors
        /// - [`Error::NoSuchVersion`]: the version does not exist, or was deleted or overwritten meanwhile.
        /// - [`Error::BadDigest`], [`Error::Body`]: `body` is not the version's data.
        /// - [`Error::Invalid`]: the data is in a storage tier.
        /// - [`Error::Keys`]: the version's master key is missing.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
        pub async fn restore_data(bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error> = repair_data;
    }

    forward! { packs:
        /// Returns the full state of about `limit` keys that begin with `prefix` and sort after `after`. A key is never
        /// split between results.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`] or [`Error::Unavailable`]. A partial range is never returned.
        pub async fn stretch(bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;

    }

    forward! { coordinator:
        /// Executes a replicator's request. `body` is the data of [`Request::Decide`], and the returned body is that of
        /// [`Reply::Proposal`].
        ///
        /// # Errors
        /// [`Error::Conflict`] refuses a [`Request::Move`] and says why. After [`Error::Unavailable`], a request may still take
        /// effect.
        pub async fn coordinate(request: Request, body: Option<Body>) -> Result<(Reply, Option<Body>), Error>;
        /// Replaces the replication destinations of all buckets. Only the lists that have changed are written.
        ///
        /// # Errors
        /// [`Error::Unavailable`], [`Error::Full`]: the change applies, but may be lost at a restart; call again.
        pub async fn set_destinations(all: Destinations) -> Result<(), Error>;
    }

    forward! { completeness:
        /// Returns whether the store is complete, or `None` if it does not track that.
        pub fn completeness() -> Option<Completeness>;
    }

    forward! { journal:
        /// Executes a request for the journal. A change is durable when it returns.
        ///
        /// # Errors
        /// After [`Error::Unavailable`], a change may still take effect.
        pub fn journal(request: JournalRequest) -> BoxFuture<'_, Result<Vec<String>, Error>>;
    }
}
