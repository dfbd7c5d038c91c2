//! Archives finished audit log files in a bucket, under compliance retention.
use super::AuditLog;
use async_trait::async_trait;
use fast_md5::Md5;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_core::durable;
use storage_core::worker::Worker;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_object::{Body, BodyClaims, Error, NewObject, Objects, Protection};
use storage_services::config::AuditBucket;
use tokio::fs::File;
use tokio::time::sleep;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

/// How often the audit directory is checked for finished files.
const LOOK_EVERY: Duration = Duration::from_mins(1);
const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// The background task that moves finished audit files into the audit bucket.
pub struct AuditKeeper {
    log: Arc<AuditLog>,
    objects: Objects,
    archive: Arc<dyn AuditArchive>,
}

/// A finished audit file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ArchivedFile {
    /// Its key in the audit bucket.
    pub name: String,
    pub md5: [u8; 16],
    pub size_bytes: u64,
}

/// The place that finished audit files are moved to.
#[async_trait]
pub trait AuditArchive: Send + Sync + 'static {
    /// Stores a file durably. Storing the same file again has no effect.
    async fn store(&self, file: ArchivedFile, body: Body) -> Result<(), Error>;
}

/// The audit bucket of a store that this process coordinates.
pub struct BucketArchive {
    pub objects: Objects,
    pub bucket: AuditBucket,
}

impl AuditKeeper {
    /// Creates the task. `bucket` must exist and have Object Lock enabled.
    pub fn new(log: Arc<AuditLog>, objects: Objects, bucket: AuditBucket) -> AuditKeeper {
        AuditKeeper::with_archive(log, objects.clone(), Arc::new(BucketArchive { objects, bucket }))
    }

    /// Creates the task for a node that may have to send its files to another one. `objects` only provides the time.
    pub fn with_archive(log: Arc<AuditLog>, objects: Objects, archive: Arc<dyn AuditArchive>) -> AuditKeeper {
        AuditKeeper { log, objects, archive }
    }

    /// Moves files until `stop` is cancelled. It may be dropped at any time: a file is deleted only once its copy is durable.
    pub async fn run(&self, stop: &CancellationToken) {
        let worker = Worker::start("audit-archive");
        let warning = "Archiving the audit log in its bucket failed; the files stay in audit_dir and will be retried.";
        loop {
            worker.try_pass(warning, self.keep_finished()).await;
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(LOOK_EVERY) => {}
            }
        }
    }

    /// Moves the finished audit log files into the audit bucket.
    ///
    /// # Errors
    /// A file could not be read or uploaded. That file and all later ones stay in the directory.
    pub async fn keep_finished(&self) -> Result<(), Error> {
        for name in self.log.finished_files(self.objects.now_millis()).map_err(Error::Body)? {
            let path = name.within(&self.log.folder);
            let (md5, size_bytes) = digest(&path).await.map_err(Error::Body)?;
            let body = ReaderStream::new(File::open(&path).await.map_err(Error::Body)?).boxed();
            self.archive.store(ArchivedFile { name: name.to_string(), md5, size_bytes }, body).await?;
            let removed = tokio::task::spawn_blocking(move || durable::remove_file(&path)).await;
            removed.unwrap_or_else(|error| Err(error.into())).map_err(Error::Body)?;
        }
        Ok(())
    }
}

#[async_trait]
impl AuditArchive for BucketArchive {
    async fn store(&self, file: ArchivedFile, body: Body) -> Result<(), Error> {
        let ArchivedFile { ref name, md5, size_bytes } = file;
        // If a process crashed between copying and deleting the file, the bucket already has it.
        if let Ok(held) = self.objects.reader.open(&self.bucket.name, name, None).await
            && held.version().birth.as_ref().is_some_and(|birth| birth.etag == hex::encode(md5))
        {
            return Ok(());
        }
        let until_millis = self.objects.now_millis() + u64::from(self.bucket.keep_days) * DAY_MILLIS;
        let retention = Some(Retention { mode: RetentionMode::Compliance, until_millis });
        let new = NewObject {
            headers: BTreeMap::from([("content-type".into(), "application/x-ndjson".into())]),
            protection: Protection { retention, legal_hold: false },
            expect: BodyClaims { md5: Some(md5), size_bytes: Some(size_bytes), ..BodyClaims::default() },
            ..NewObject::default()
        };
        self.objects.operations.put(&self.bucket.name, name, new, body).await.map(|_| ())
    }
}

async fn digest(path: &Path) -> std::io::Result<([u8; 16], u64)> {
    let (mut md5, mut size_bytes, mut chunks) = (Md5::new(), 0, ReaderStream::new(File::open(path).await?));
    while let Some(chunk) = chunks.try_next().await? {
        md5.update(&chunk);
        size_bytes += chunk.len() as u64;
    }
    Ok((md5.finalize(), size_bytes))
}
