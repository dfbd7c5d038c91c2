//! Keeps a SQLite journal in the store, so that another node can continue with it. `docs/design/replicator-takeover.md` has the
//! format.
//!
//! The local file is only a working copy. After each transaction, the pages that have changed go to the store, and only then
//! does the write return. `layout` decides where they go, `format` encodes them, and `writer` does the I/O.
mod format;
mod layout;
mod writer;

use super::Error;
use super::sqlite::SqliteJournal;
use format::Head;
use futures::{StreamExt, TryStreamExt, stream};
use layout::Layout;
use std::any::Any;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_protocol::journal::{JournalRequest, JournalStore};
use tempfile::NamedTempFile;
use writer::Start;

/// How many segments are read or written at once.
const SEGMENTS_AT_ONCE: usize = 8;

fn unavailable(error: impl ToString + Any) -> Error {
    let any: &dyn Any = &error;
    let is_full = matches!(any.downcast_ref::<storage_protocol::Error>(), Some(storage_protocol::Error::Full))
        || any.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::StorageFull);
    Error::unavailable(error.to_string(), is_full)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(unavailable)?.map_err(unavailable)
}

fn wal_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push("-wal");
    name.into()
}

/// One replicator's access to the journal in a store.
#[derive(Clone)]
pub struct StoredJournal {
    pub store: Arc<dyn JournalStore>,
    /// A name that no other replicator, and no earlier start of this one, has used.
    pub owner: String,
    /// The working copy. It must not be open.
    pub path: PathBuf,
}

impl StoredJournal {
    /// Fences the previous owner, and replaces the working copy with the store's journal. Returns `None`, and leaves the file
    /// alone, if the store has no journal or has lost a part of it.
    pub async fn take_over(&self) -> Result<Option<SqliteJournal>, Error> {
        let text = self.call(JournalRequest::Take { owner: self.owner.clone() }).await?.concat();
        if text.is_empty() {
            return Ok(None);
        }
        let head = Head::parse(&text)?;
        let file = temporary_beside(&self.path)?;
        let Some(layout) = self.download(&head, file.as_file()).await? else {
            tracing::error!("The store has lost a part of the journal; an earlier local copy takes its place.");
            return Ok(None);
        };
        self.replace(file)?;
        self.open(Some(Start { head, layout })).await.map(Some)
    }

    /// Opens the working copy, or an empty journal, after [`take_over`](Self::take_over) has found none. The store has it once
    /// a write has succeeded.
    pub async fn adopt(&self) -> Result<SqliteJournal, Error> {
        self.open(None).await
    }

    /// Replaces the working copy.
    pub async fn install(&self, file: NamedTempFile) -> Result<(), Error> {
        // The file is synced because it may be the only copy of the journal until the store has it.
        self.replace(blocking(move || file.as_file().sync_all().map(|()| file)).await?)
    }

    async fn open(&self, start: Option<Start>) -> Result<SqliteJournal, Error> {
        let journal = SqliteJournal::open_working_copy(&self.path).await?;
        let saver = writer::spawn(self.clone(), journal.connection(), start).await?;
        Ok(journal.with_saver(saver))
    }

    fn replace(&self, file: NamedTempFile) -> Result<(), Error> {
        match fs::remove_file(wal_path(&self.path)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unavailable(error)),
            _ => file.persist(&self.path).map(drop).map_err(|failed| unavailable(failed.error)),
        }
    }

    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, Error> {
        self.store.call(request).await.map_err(unavailable)
    }

    /// Writes the pages into a file. Returns `None` if some are missing or damaged.
    async fn download(&self, head: &Head, file: &File) -> Result<Option<Layout>, Error> {
        let read = |segment: String| async move {
            Ok((Some(segment.clone()), self.call(JournalRequest::Get { segment }).await?.concat()))
        };
        let segments = stream::iter(head.segments.clone()).map(read).buffered(SEGMENTS_AT_ONCE);
        let mut parts = segments.chain(stream::iter([Ok::<_, Error>((None, head.recent.clone()))]));
        let mut layout = Layout::default();
        while let Some((segment, data)) = parts.try_next().await? {
            let (codec, file) = (head.codec.clone(), file.try_clone().map_err(unavailable)?);
            let written = blocking(move || {
                let Some(pages) = codec.decode(&data) else { return Ok(None) };
                pages.iter().try_for_each(|(page, bytes)| file.write_all_at(bytes, codec.offset_of(*page)))?;
                Ok(Some(Vec::from_iter(pages.into_iter().map(|(page, _)| page))))
            });
            let Some(pages) = written.await? else { return Ok(None) };
            layout.place(segment, &pages);
        }
        file.set_len(head.size_bytes).map_err(unavailable)?;
        Ok(Some(layout))
    }
}

/// Creates a file that can become the working copy at `path`.
pub fn temporary_beside(path: &Path) -> Result<NamedTempFile, Error> {
    let file =
        tempfile::Builder::new().prefix(storage_core::durable::TEMPORARY_PREFIX).tempfile_in(path.with_file_name("."));
    file.map_err(unavailable)
}

/// Copies a journal that is not open. A working copy is not synced, so a power cut can damage it, and the copy is then empty.
pub async fn snapshot(path: &Path) -> Result<NamedTempFile, Error> {
    let copy = temporary_beside(path)?;
    if !path.exists() {
        return Ok(copy);
    }
    let copied = async {
        let journal = SqliteJournal::open(path).await?;
        let copied = journal.copy_to(copy.path()).await;
        journal.close().await;
        copied
    };
    match copied.await {
        Err(error) if is_damaged(&error) => {
            tracing::warn!(%error, "Ignoring a damaged local copy of the journal.");
            temporary_beside(path)
        }
        result => result.map(|()| copy),
    }
}

/// Whether SQLite has reported `SQLITE_CORRUPT` or `SQLITE_NOTADB`, and not a lock or a later release's tables.
fn is_damaged(error: &Error) -> bool {
    matches!(error, Error::Unusable(why) if ["(code: 11)", "(code: 26)"].iter().any(|code| why.contains(code)))
}

#[cfg(test)]
mod tests;
