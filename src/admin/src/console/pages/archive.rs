//! Downloads a folder or a selection as a ZIP archive, which is written while the browser reads it.
//!
//! Each object is read with the user's credentials. If one fails, the connection is aborted before the archive's directory
//! is sent, so the browser reports a failure and the partial file is not a valid archive.
mod encoder;

use super::listing::{folder_of, last_modified};
use super::selection::{BATCH_KEYS, PARALLEL_REQUESTS, Selection};
use super::{Reply, Visit, transfer};
use crate::console::browser::header;
use crate::console::client::{Client, object_path};
use crate::console::error::{Error, Result};
use anyhow::{Context, anyhow};
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use encoder::{Encoder, entry_name};
use futures::TryStreamExt;
use futures::future::try_join_all;
use hyper::{HeaderMap, Method, StatusCode};
use isthmus_support::https::signing::Keys;
use isthmus_support::words::printable;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use storage_s3::LocalConnector;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// The memory for all archives of a process. ZIP ends with a directory, so every entry is kept until then.
pub const MEMORY_BYTES: usize = 64 << 20;
/// The memory for the buffers of one archive.
const BUFFER_BYTES: usize = 1 << 20;
/// The memory for one entry, apart from the copies of its name.
const ENTRY_BYTES: usize = 640;
const NAME_COPIES: usize = 4;
const OBJECTS_MAX: usize = 50_000;
/// For how long objects are checked before the download begins. Until then, an error can be shown on a page.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);

pub async fn of_folder(visit: &Visit<'_>) -> Result<Reply> {
    download(visit, Selection::of_folder(folder_of(visit.params.text("prefix")))).await
}

pub async fn of_selection(visit: &Visit<'_>) -> Result<Reply> {
    download(visit, Selection::of_form(&visit.params)?).await
}

async fn download(visit: &Visit<'_>, selection: Selection) -> Result<Reply> {
    let folder = folder_of(visit.params.text("prefix"));
    let title = folder.rsplit('/').find(|name| !name.is_empty()).unwrap_or(visit.bucket());
    let contents = Contents::list(visit, &selection, folder, title).await?;
    contents.check(visit).await?;
    let archive = Box::new(Archive {
        store: visit.client.store.clone(),
        address: visit.client.address,
        browser_headers: visit.client.browser_headers.clone(),
        credentials: visit.client.keys.clone(),
        bucket: visit.bucket().to_owned(),
        encoder: Some(Encoder::default()),
        object: None,
        contents,
    });
    let chunks = futures::stream::try_unfold(archive, |mut archive| async move {
        let chunk = archive.next_chunk().await;
        if let Err(error) = &chunk {
            tracing::warn!(bucket = archive.bucket, error = format!("{error:#}"), "Aborted a ZIP download.");
        }
        chunk.map(|chunk| chunk.map(|chunk| (chunk, archive)))
    });
    let response = transfer::attachment(&format!("{title}.zip"), "application/zip");
    response.body(Body::from_stream(chunks)).map(Reply::Raw).map_err(Error::upstream)
}

/// The objects of an archive, and the memory for their entries.
struct Contents {
    keys_by_name: BTreeMap<String, String>,
    memory: OwnedSemaphorePermit,
}

impl Contents {
    /// Lists a selection within `folder`, which becomes the directory `title` of the archive.
    async fn list(visit: &Visit<'_>, selection: &Selection, folder: &str, title: &str) -> Result<Contents> {
        let mut contents = Contents { keys_by_name: BTreeMap::new(), memory: reserve(visit, BUFFER_BYTES)? };
        let mut next = Some(String::new());
        while let Some(after) = next {
            let keys = selection.batch(visit, &after, false).await?;
            next = keys.get(BATCH_KEYS - 1).cloned();
            for key in keys {
                let name = entry_name(&format!("{title}/{}", key.strip_prefix(folder).unwrap_or(&key)));
                contents.add(visit, name, key)?;
            }
        }
        if contents.keys_by_name.is_empty() {
            return Err(Error::new(StatusCode::NOT_FOUND, "There are no objects to download."));
        }
        Ok(contents)
    }

    fn add(&mut self, visit: &Visit<'_>, name: String, key: String) -> Result<()> {
        let bytes = ENTRY_BYTES + NAME_COPIES * name.len().max(key.len());
        let objects = self.keys_by_name.len();
        if objects == OBJECTS_MAX || self.memory.num_permits() + bytes > MEMORY_BYTES {
            return Err(Error::invalid(format!(
                "One archive can hold only {objects} of these objects. Select fewer folders, or use an S3 client."
            )));
        }
        self.memory.merge(reserve(visit, bytes)?);
        let Some(other) = self.keys_by_name.insert(name, key) else { return Ok(()) };
        let other = printable(&other);
        Err(Error::invalid(format!(
            "{other} would get the name of another file in the archive. Download it separately."
        )))
    }

    async fn check(&self, visit: &Visit<'_>) -> Result<()> {
        let deadline = Instant::now() + CHECK_TIME_MAX;
        let mut keys = self.keys_by_name.values();
        while keys.len() > 0 && Instant::now() < deadline {
            let checks = Vec::from_iter(keys.by_ref().take(PARALLEL_REQUESTS).map(|key| check_object(visit, key)));
            try_join_all(checks).await?;
        }
        Ok(())
    }
}

fn reserve(visit: &Visit<'_>, bytes: usize) -> Result<OwnedSemaphorePermit> {
    let memory = visit.console.archive_memory.clone();
    memory.try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)).map_err(|_| {
        Error::new(StatusCode::SERVICE_UNAVAILABLE, "Too many archives are being downloaded. Try again later.")
    })
}

async fn check_object(visit: &Visit<'_>, key: &str) -> Result<()> {
    let path = object_path(visit.bucket(), key)?;
    let Err(error) = visit.client.send_with_retries(Method::HEAD, &path).await else { return Ok(()) };
    let cause = match error.status {
        400 => "It may be encrypted with a customer's key (SSE-C).",
        403 => "Your policies do not allow it.",
        404 => "It has been deleted.",
        _ => error.message.as_str(),
    };
    let message = format!("Nothing was downloaded, because {} cannot be read. {cause}", printable(key));
    Err(Error { message, ..error })
}

/// A download in progress, which outlives its [`Visit`].
struct Archive {
    store: LocalConnector,
    address: SocketAddr,
    browser_headers: HeaderMap,
    credentials: Option<Keys>,
    bucket: String,
    /// The ZIP encoder, or `None` once the archive is complete.
    encoder: Option<Encoder>,
    /// The key and the remaining data of the current entry.
    object: Option<(String, BodyDataStream)>,
    contents: Contents,
}

impl Archive {
    async fn next_chunk(&mut self) -> anyhow::Result<Option<Bytes>> {
        let Some(encoder) = &mut self.encoder else { return Ok(None) };
        if let Some((key, body)) = &mut self.object
            && let Some(data) = body.try_next().await.with_context(|| format!("cannot read {key:?}"))?
        {
            return encoder.data(&data).map(Some);
        }
        let Some((name, key)) = self.contents.keys_by_name.pop_first() else {
            return self.encoder.take().map(Encoder::finish).transpose();
        };
        let keys = self.credentials.clone();
        let client = Client { store: &self.store, address: self.address, browser_headers: &self.browser_headers, keys };
        let unreadable = |error: Error| anyhow!("cannot read {key:?}: {}", error.message);
        let path = object_path(&self.bucket, &key).map_err(unreadable)?;
        let (head, body) = client.send_with_retries(Method::GET, &path).await.map_err(unreadable)?.into_parts();
        // hyper fails a body that is shorter than this.
        let size_bytes: u64 = header(&head.headers, "content-length").parse().context("the store sent no length")?;
        self.object = Some((key, body.into_data_stream()));
        encoder.begin(&name, size_bytes, last_modified(&head.headers)).map(Some)
    }
}
