//! The setting `minio_compatibility`, and the buckets that it applies to. `s3/src/minio/compatibility.rs` has its effects.
//!
//! Unless the configuration decides, a migration from MinIO turns it on for its own buckets and for those that are created
//! afterwards. Earlier buckets keep their behavior.
use super::Migrations;
use crate::metadata::system::document::DocumentContent;
use crate::{Bucket, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The system object whose fields are the URLs of the MinIO servers, each with the Unix milliseconds of its first migration.
const KEY: &str = "minio-compatibility";
/// How long the system object is cached. Only a node that is not the primary can miss a change.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// Where the store behaves like MinIO.
#[derive(Clone)]
pub enum Compatibility {
    Configured(bool),
    Migrated(Arc<BTreeMap<String, String>>),
}

impl Compatibility {
    pub fn is_on(&self) -> bool {
        match self {
            Compatibility::Configured(is_on) => *is_on,
            Compatibility::Migrated(servers) => !servers.is_empty(),
        }
    }

    pub fn covers(&self, bucket: &Bucket) -> bool {
        match (self, &bucket.migration) {
            (Compatibility::Configured(is_on), _) => *is_on,
            (Compatibility::Migrated(servers), Some(migration)) => servers.contains_key(&migration.old.url),
            (Compatibility::Migrated(servers), None) => {
                servers.values().any(|since| since.parse().is_ok_and(|since: u64| since <= bucket.created_millis))
            }
        }
    }
}

impl Migrations {
    /// Turns `minio_compatibility` on or off for all buckets, whatever was migrated. Only the first call has an effect.
    pub fn set_minio_compatibility(&self, is_on: bool) {
        _ = self.is_like_minio.set(is_on);
    }

    pub async fn minio_compatibility(&self) -> Result<Compatibility, Error> {
        if let Some(is_on) = self.is_like_minio.get() {
            return Ok(Compatibility::Configured(*is_on));
        }
        if let Some((_, cached)) = self.compatibility.lock().as_ref().filter(|(at, _)| at.elapsed() < CACHED_FOR) {
            return Ok(cached.clone());
        }
        let _turn = self.system.turns.take(KEY).await;
        let stored = Box::pin(self.system.presumed_document(KEY)).await?;
        let read = Compatibility::Migrated(Arc::new(stored.map(|stored| stored.content.fields).unwrap_or_default()));
        *self.compatibility.lock() = Some((Instant::now(), read.clone()));
        Ok(read)
    }
}

/// Records that the old store at `url` is MinIO. Returns whether the setting is on.
pub(super) async fn add_server(migrations: &Arc<Migrations>, url: String) -> Result<bool, Error> {
    let system = &migrations.system;
    let _turn = system.turns.take(KEY).await;
    let mut fields = Box::pin(system.document(KEY)).await?.map(|stored| stored.content.fields).unwrap_or_default();
    let count = fields.len();
    fields.entry(url).or_insert_with(|| migrations.sets.clock.now_millis().to_string());
    if fields.len() > count {
        *migrations.compatibility.lock() = None;
        Box::pin(system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() })).await?;
    }
    Ok(migrations.is_like_minio.get() != Some(&false))
}
