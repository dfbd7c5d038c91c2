//! Executes the requests with which a replicator starts, holds, completes and rolls back a migration.
use super::client::OldConnector;
use super::message::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus};
use super::upstream::{SECRET_NAME, Upstream, probe};
use super::{Migrations, compatibility};
use crate::metadata::bucket::migration::{Migration, MigrationPhase, OldBucket, WriteMark, require};
use crate::metadata::system::secret;
use crate::{Bucket, Error};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Migrations {
    /// Sets the source of the clients for old stores. Only the first call has an effect.
    pub fn set_old_connector(&self, connector: Arc<dyn OldConnector>) {
        _ = self.connector.set(connector);
    }

    /// Lists the migrations of all buckets, including completed ones.
    ///
    /// # Errors
    /// [`Error::Unavailable`]. A partial list is never returned.
    pub async fn list(self: &Arc<Self>) -> Result<Vec<MigrationStatus>, Error> {
        let buckets = self.buckets.list().await?;
        Ok(buckets.iter().filter_map(|bucket| Some(status(&Upstream::in_any_phase(self, bucket)?, None))).collect())
    }

    /// Executes a request about forwarding. A bucket without a migration has no receipts.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub fn forwarding(self: &Arc<Self>, request: ForwardingRequest) -> BoxFuture<'_, Result<ForwardingAnswer, Error>> {
        Box::pin(async move {
            let mut answer = ForwardingAnswer::default();
            match request {
                ForwardingRequest::FromMinio { url } => {
                    answer.is_like_minio = compatibility::add_server(self, url).await?
                }
                ForwardingRequest::Receipts { bucket } => {
                    if let Some(upstream) = find(self, &bucket).await? {
                        answer.batches = upstream.receipts().await?;
                    }
                }
                ForwardingRequest::RemoveReceipts { bucket, ids } => {
                    if let Some(upstream) = find(self, &bucket).await? {
                        upstream.remove_receipts(ids).await?;
                    }
                }
            }
            Ok(answer)
        })
    }

    /// Executes a request about a bucket's migration, and returns the state after it. Returns `None` if the bucket does
    /// not exist or has no migration.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the transition is refused. After [`Error::Unavailable`] it may still take effect.
    pub fn migration<'a>(
        self: &'a Arc<Self>,
        bucket: &'a str,
        request: MigrationRequest,
    ) -> BoxFuture<'a, Result<Option<MigrationStatus>, Error>> {
        Box::pin(async move {
            if let Some(upstream) = find(self, bucket).await? {
                return execute(upstream, request).await.map(Some);
            }
            let MigrationRequest::Start { name, old, object_lock } = request else { return Ok(None) };
            let secret = checked_secret(self, &old).await?;
            let migration = Migration::new(name, &old, secret, self.sets.clock.now_millis());
            Box::pin(self.bucket_admin.begin_migration(bucket, object_lock, migration)).await?;
            tracing::info!(bucket, "Migration started; requests for the bucket's objects go to the old store.");
            Ok(find(self, bucket).await?.map(|upstream| status(&upstream, None)))
        })
    }

    /// Returns the old store of a bucket, or `None` if this store serves the bucket.
    pub fn upstream(self: &Arc<Self>, bucket: &Bucket) -> Option<Upstream> {
        if bucket.is_migrating() { Upstream::in_any_phase(self, bucket) } else { None }
    }
}

async fn find(migrations: &Arc<Migrations>, bucket: &str) -> Result<Option<Upstream>, Error> {
    match migrations.buckets.bucket_by_name(bucket).await {
        Err(Error::NoSuchBucket(_)) => Ok(None),
        bucket => Ok(Upstream::in_any_phase(migrations, &bucket?)),
    }
}

async fn execute(seen: Upstream, request: MigrationRequest) -> Result<MigrationStatus, Error> {
    // The old store is asked before the lock is taken, because held writes need the lock to end an expired hold.
    let mut uploads = None;
    let mut secret = None;
    match &request {
        MigrationRequest::Uploads if seen.state.is_active() => uploads = Some(Box::pin(seen.open_uploads()).await?),
        MigrationRequest::Uploads => uploads = Some(Vec::new()),
        MigrationRequest::Start { old, .. } | MigrationRequest::Renew { old } => {
            secret = changed_credentials(&seen, old).await?
        }
        _ => {}
    }
    let _turn = seen.traffic.turn.lock().await;
    let mut current = seen.release_expired().await?;
    let mut next = next_migration_state(&current, &request, secret)?;
    let mut left_open = Vec::new();
    if current.state.is_active() && !next.is_active() {
        next.ended_at = Some(current.migrations.sets.clock.present().bits());
        left_open = current.recorded_uploads().await?;
        let must_wait = matches!(request, MigrationRequest::Complete { abandon_uploads: false, .. });
        require(left_open.is_empty() || !must_wait, "multipart uploads are still open at the old store")?;
    }
    if next != *current.state {
        current = Box::pin(current.save(next)).await?;
    }
    for upload in left_open {
        // If this fails, the upload's record stays, but is never read again.
        _ = current.forget_upload(&upload.key, &upload.upload_id).await;
    }
    let since = if let MigrationRequest::Written { since } = &request { Some(since) } else { None };
    Ok(MigrationStatus { uploads, ..status(&current, since) })
}

/// Returns the state after a request. `secret` is set if the request changes the credentials or the CA.
fn next_migration_state(
    current: &Upstream,
    request: &MigrationRequest,
    secret: Option<BTreeMap<String, String>>,
) -> Result<Migration, Error> {
    let state = &*current.state;
    let now = current.migrations.sets.clock.now_millis();
    let at = |revision: &u64| state.check_revision(*revision).map(|()| state);
    let mut next = match request {
        MigrationRequest::Start { .. } if state.phase == MigrationPhase::RolledBack => {
            state.moved_to(MigrationPhase::Forwarding, now)
        }
        MigrationRequest::Hold { revision, millis, uploads_only } => {
            at(revision)?.held(&current.traffic.log_id, *millis, *uploads_only, now)?
        }
        MigrationRequest::Release { revision } => at(revision)?.released(now),
        MigrationRequest::Complete { revision, compared, .. } => {
            let (end, in_flight, _) = current.traffic.writes(None);
            at(revision)?.completed(compared, &end, in_flight, now)?
        }
        MigrationRequest::RollBack { revision } => at(revision)?.moved_to(MigrationPhase::RolledBack, now),
        MigrationRequest::Abandon { revision } => {
            let mut next = at(revision)?.moved_to(MigrationPhase::Completed, now);
            next.is_abandoned = true;
            next
        }
        _ => state.clone(),
    };
    if next.is_active() {
        if let MigrationRequest::Start { name, .. } = request {
            next.name.clone_from(name);
        }
        if let (MigrationRequest::Start { old, .. } | MigrationRequest::Renew { old }, Some(secret)) = (request, secret)
        {
            next.old = OldBucket { keys: None, ..old.clone() };
            next.secret = secret;
        }
    }
    Ok(next)
}

/// Returns the credentials to store if `old` differs from what the migration uses.
async fn changed_credentials(seen: &Upstream, old: &OldBucket) -> Result<Option<BTreeMap<String, String>>, Error> {
    let OldBucket { url, bucket, .. } = seen.old();
    let is_same = url.trim_end_matches('/') == old.url.trim_end_matches('/') && *bucket == old.bucket;
    require(is_same, &format!("bucket {} already has a migration from bucket {bucket} at {url}", seen.bucket))?;
    if !seen.state.is_active() || seen.old_with_keys().is_ok_and(|stored| stored == *old) {
        return Ok(None);
    }
    checked_secret(&seen.migrations, old).await.map(Some)
}

/// Tries the credentials, so that wrong ones never replace working ones, and prepares them for storage.
async fn checked_secret(migrations: &Arc<Migrations>, old: &OldBucket) -> Result<BTreeMap<String, String>, Error> {
    let probed = probe(migrations, old).await;
    probed.map_err(|error| Error::unavailable(format!("it cannot list the old bucket {}: {error}", old.bucket)))?;
    secret::fields_of(&migrations.bucket_admin.encryptor.keys, SECRET_NAME, serde_json::json!(old.keys).to_string())
}

fn status(upstream: &Upstream, since: Option<&WriteMark>) -> MigrationStatus {
    let Upstream { state, traffic, .. } = upstream;
    let (mark, writes_in_flight, written) = traffic.writes(since);
    MigrationStatus {
        bucket: upstream.bucket.clone(),
        name: state.name.clone(),
        phase: state.phase,
        is_abandoned: state.is_abandoned,
        revision: state.revision,
        old: state.old.clone(),
        since_millis: state.since_millis,
        hold_left_millis: upstream.hold_left_millis().unwrap_or(0),
        writes_in_flight,
        mark,
        forwarded_requests: traffic.requests.load(Ordering::Relaxed),
        last_error: traffic.last_error(),
        written,
        uploads: None,
    }
}
