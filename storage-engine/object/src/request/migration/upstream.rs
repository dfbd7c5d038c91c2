//! [`Upstream`]: sends the requests of a migrating bucket to its old store, and admits or holds its writes.
use super::Migrations;
use super::client::{OldClient, OldRequest, Payload};
use super::reply::{self, ForwardError, LOOP_HEADER, Reply};
use super::traffic::{Traffic, WriteInFlight};
use crate::metadata::admission::{self, Fence, Reason};
use crate::metadata::bucket::migration::{Migration, OldBucket, require};
use crate::metadata::system::secret;
use crate::{Body, Bucket, Error};
use bytes::Bytes;
use futures::{StreamExt, stream};
use hyper::Method;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::record::BucketId;
use tokio::time::{Instant, sleep};

/// The associated data with which the credentials are encrypted.
pub(super) const SECRET_NAME: &str = "migration";
/// How long a request is retried. It covers a quick restart of the old store, and leaves clients time for their own retries.
const RETRY_MAX: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// The old store of a bucket, with the migration state as it was read.
#[derive(Clone)]
pub struct Upstream {
    pub(super) migrations: Arc<Migrations>,
    pub(super) bucket: String,
    pub(super) bucket_id: BucketId,
    pub(super) state: Arc<Migration>,
    pub(super) traffic: Arc<Traffic>,
    /// The write that the requests belong to. It is in flight until this value is dropped.
    write: Option<Arc<WriteInFlight>>,
}

impl Upstream {
    pub(super) fn in_any_phase(migrations: &Arc<Migrations>, bucket: &Bucket) -> Option<Upstream> {
        let state = bucket.migration.clone()?;
        Some(Upstream {
            migrations: migrations.clone(),
            bucket: bucket.name.clone(),
            bucket_id: bucket.id,
            traffic: migrations.traffic(bucket.id, &state),
            state,
            write: None,
        })
    }

    /// Whether `cached` is still what [`Upstream::of`] returns for the bucket.
    pub fn is_current(cached: Option<&Upstream>, bucket: &Bucket) -> bool {
        cached.map(|cached| &cached.state) == bucket.migration.as_ref().filter(|state| state.is_active())
    }

    /// Returns the old bucket, without its credentials.
    pub fn old(&self) -> &OldBucket {
        &self.state.old
    }

    /// Whether both buckets are in one old store and have the same credentials, so that it can copy between them.
    pub fn shares_store_with(&self, other: &Upstream) -> bool {
        self.old().url == other.old().url && self.state.name == other.state.name
    }

    pub(super) fn old_with_keys(&self) -> Result<OldBucket, Error> {
        let text = secret::text_of(&self.migrations.bucket_admin.encryptor.keys, SECRET_NAME, &self.state.secret)?;
        let keys = serde_json::from_str(&text).map_err(|_| Error::Corrupt("the migration's credentials".into()))?;
        Ok(OldBucket { keys, ..self.state.old.clone() })
    }

    /// Reads the state again. Unlike a client's read, this never presumes the outcome of a change that is in doubt.
    pub(super) async fn reload(&self) -> Result<Upstream, Error> {
        let bucket = self.migrations.buckets.bucket_by_name(&self.bucket).await?;
        let current = Upstream::in_any_phase(&self.migrations, &bucket).filter(|_| bucket.id == self.bucket_id);
        current.ok_or(Error::NoSuchBucket(bucket.name))
    }

    /// Replaces the state by compare-and-set. The caller holds [`Traffic::turn`].
    pub(super) async fn save(&self, next: Migration) -> Result<Upstream, Error> {
        let next = Arc::new(next);
        let change = |bucket: &mut Bucket| {
            require(bucket.migration.as_ref() == Some(&self.state), "the migration's state has changed; try again")?;
            bucket.migration = Some(next.clone());
            Ok(())
        };
        self.migrations.buckets.change_bucket(&self.bucket, change).await?;
        tracing::info!(bucket = self.bucket, phase = ?next.phase, "Migration state saved.");
        self.reload().await
    }

    pub(super) fn hold_left_millis(&self) -> Option<u64> {
        self.state.hold_left_millis(&self.traffic.log_id, self.migrations.sets.clock.now_millis())
    }

    /// Reads the state again, and releases a hold that has ended. The release is a write, because that excludes a cutover
    /// whose own write has failed and could still take effect. The caller holds [`Traffic::turn`].
    pub(super) async fn release_expired(&self) -> Result<Upstream, Error> {
        let current = self.reload().await?;
        if current.hold_left_millis() != Some(0) {
            return Ok(current);
        }
        Box::pin(current.save(current.state.released(self.migrations.sets.clock.now_millis()))).await
    }

    /// Admits a write to `keys`, after waiting for the end of any hold. Returns the old store to send it to, or `None` if
    /// the migration has been completed and the write is local.
    pub async fn begin_write(&self, keys: Vec<String>, begins_upload: bool) -> Result<Option<Upstream>, Error> {
        if self.traffic.receipts.is_full() {
            self.save_receipts().await?;
        }
        admission::admit(&self.bucket, self.migrations.buckets.changes(), || self.try_admit_write(&keys, begins_upload))
            .await
    }

    async fn try_admit_write(
        &self,
        keys: &[String],
        begins_upload: bool,
    ) -> Result<Result<Option<Upstream>, Fence>, Error> {
        loop {
            let current = self.reload().await?;
            if !current.state.is_active() {
                return Ok(Ok(None));
            }
            if !current.state.holds(begins_upload) {
                // The write is counted before the state is read again, so a hold either stops it or waits for it.
                let mut write = WriteInFlight::begin(&current.traffic);
                if self.reload().await?.state.revision == current.state.revision {
                    write.keys = keys.to_vec();
                    return Ok(Ok(Some(Upstream { write: Some(Arc::new(write)), ..current })));
                }
            } else if let Some(left @ 1..) = current.hold_left_millis() {
                let until = Some(Instant::now() + Duration::from_millis(left));
                return Ok(Err(Fence { reason: Reason::Cutover, until }));
            } else {
                let _turn = current.traffic.turn.lock().await;
                current.release_expired().await?;
            }
        }
    }

    /// Saves a forwarded write's receipt, and confirms that the write may be acknowledged.
    ///
    /// A new primary does not wait for the writes of a deposed one,
    /// so this reads from the drives, which only the current primary can do.
    pub async fn confirm_write(&self) -> Result<(), Error> {
        self.save_receipts().await?;
        if self.migrations.cluster.view.get().is_some() {
            Box::pin(self.migrations.system.document(SECRET_NAME)).await?;
        }
        Ok(())
    }

    /// Sends a request without a body.
    pub async fn ask(&self, request: OldRequest) -> Result<Reply, ForwardError> {
        self.send(request, Payload::Bytes(Bytes::new())).await
    }

    /// Sends a request, and repeats it for a short time if that cannot apply it twice.
    pub async fn send(&self, request: OldRequest, payload: Payload) -> Result<Reply, ForwardError> {
        let request = request.header(LOOP_HEADER, "true");
        let client = self.client().await?;
        let (bytes, body, stream_bytes) = match payload {
            Payload::Bytes(bytes) => (Some(bytes), None, 0),
            Payload::Stream(body, size_bytes) => (None, Some(body), size_bytes),
        };
        let mut unread = body;
        let write = self.write.as_ref().filter(|_| !request.method.is_safe());
        let deadline = Instant::now() + RETRY_MAX;
        let mut pause = PAUSE_MIN;
        loop {
            let lent = Arc::new(Mutex::new(unread));
            let payload = match &bytes {
                Some(bytes) => Payload::Bytes(bytes.clone()),
                None => Payload::Stream(taken_on_first_read(lent.clone()), stream_bytes),
            };
            self.traffic.requests.fetch_add(1, Ordering::Relaxed);
            if let Some(write) = write {
                write.unanswered.fetch_add(1, Ordering::Relaxed);
            }
            let result = exchange(&*client, &request, payload).await;
            if let (Some(_), Ok(reply)) = (write, &result) {
                self.traffic.receipts.add(&request, reply, self.migrations.sets.clock.now_millis());
            }
            unread = lent.lock().take();
            let is_unknown = matches!(result, Err(ForwardError::Unknown(_))) && unread.is_none();
            if let Some(write) = write.filter(|_| !is_unknown) {
                write.unanswered.fetch_sub(1, Ordering::Relaxed);
            }
            let is_transient = matches!(result, Err(ForwardError::Busy(_) | ForwardError::Unknown(_)));
            let can_repeat = (bytes.is_some() || unread.is_some()) && (!is_unknown || request.is_idempotent());
            if !is_transient || !can_repeat || Instant::now() + pause > deadline {
                return result;
            }
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Records why a request could not be forwarded, for the log and the migration's status.
    pub fn note_error(&self, error: &str) {
        self.traffic.note_error(&self.bucket, error);
    }

    async fn client(&self) -> Result<Arc<dyn OldClient>, ForwardError> {
        let mut cached = self.traffic.client.lock().await;
        if let Some((state, client)) = &*cached
            && (Arc::ptr_eq(state, &self.state) || state.old == self.state.old && state.secret == self.state.secret)
        {
            return Ok(client.clone());
        }
        let old = self.old_with_keys().map_err(|error| ForwardError::Setup(error.to_string()))?;
        let client = connect(&self.migrations, &old).await?;
        *cached = Some((self.state.clone(), client.clone()));
        Ok(client)
    }
}

/// Checks that this store can list the old bucket.
pub(super) async fn probe(migrations: &Arc<Migrations>, old: &OldBucket) -> Result<(), ForwardError> {
    let client = connect(migrations, old).await?;
    let list = OldRequest::new(Method::GET, "").query("max-keys", "1").header(LOOP_HEADER, "true");
    exchange(&*client, &list, Payload::Bytes(Bytes::new())).await.map(drop)
}

async fn connect(migrations: &Arc<Migrations>, old: &OldBucket) -> Result<Arc<dyn OldClient>, ForwardError> {
    let connector = migrations.connector.get();
    let connector = connector.ok_or_else(|| ForwardError::Setup("this store has no S3 client".into()))?;
    connector.connect(old).await.map_err(ForwardError::Setup)
}

async fn exchange(client: &dyn OldClient, request: &OldRequest, payload: Payload) -> Result<Reply, ForwardError> {
    let response = client.send(request, payload).await?;
    reply::read(request, response).await
}

/// Leaves a body in `slot` until it is read, so that it can be sent again if no connection could be made.
fn taken_on_first_read(slot: Arc<Mutex<Option<Body>>>) -> Body {
    stream::iter(std::iter::from_fn(move || slot.lock().take())).flatten().boxed()
}
