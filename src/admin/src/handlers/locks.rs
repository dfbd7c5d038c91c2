//! The admin socket route behind `isthmus bucket locks`. It lists the retention and legal hold of a bucket's versions,
//! one page at a time.
use crate::operations::RouteGroup;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_backend::Error;
use isthmus_replicator::Replicator;
use isthmus_replicator::error::AdminError;
use isthmus_report::lock::{LockPage, LockReport};
use serde::Deserialize;
use std::sync::Arc;

/// The most keys in one page of the listing.
const KEYS: usize = 1_000;

#[derive(Deserialize)]
pub(super) struct Asked {
    bucket: String,
    #[serde(default)]
    prefix: String,
    after: Option<String>,
}

pub(super) async fn page(State(replicator): State<Arc<Replicator>>, Query(asked): Query<Asked>) -> Response {
    RouteGroup::Store.respond(read_page(&replicator, &asked).await)
}

async fn read_page(replicator: &Replicator, asked: &Asked) -> Result<LockPage, AdminError> {
    let stretch = replicator.local_store().stretch(&asked.bucket, &asked.prefix, asked.after.as_deref(), KEYS).await;
    let stretch = stretch.map_err(|error| match error {
        Error::NoSuchBucket(_) => AdminError::NotFound(format!("{error}; `isthmus bucket list` lists the buckets")),
        _ => AdminError::Unavailable(error.to_string()),
    })?;
    let now = replicator.now_millis();
    let versions = stretch.versions.iter().filter_map(|version| LockReport::of(version, now)).collect();
    Ok(LockPage { versions, next: stretch.through })
}
