//! What a SQLite journal does as the working copy of a journal in the store.
use super::SqliteJournal;
use crate::Error;
use crate::saver::Saver;
use sqlx::{Connection, SqliteConnection};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

impl SqliteJournal {
    /// Opens a working copy. Nothing reaches the store until it has a [saver](Self::with_saver).
    pub(crate) async fn open_working_copy(path: &Path) -> Result<Self, Error> {
        let journal = SqliteJournal::open_as(path, true).await?;
        // This is no migration, because an earlier release refuses a journal whose history has an unknown entry.
        let sql = "CREATE TABLE IF NOT EXISTS site_file (name TEXT PRIMARY KEY, file TEXT NOT NULL) STRICT";
        sqlx::query(sql).execute(&mut *journal.connection.lock().await).await?;
        Ok(journal)
    }

    /// Returns the connection, which the task behind the saver locks while it reads pages.
    pub(crate) fn connection(&self) -> Arc<Mutex<SqliteConnection>> {
        self.connection.clone()
    }

    /// Makes every write wait until `saver` has saved it.
    pub(crate) fn with_saver(mut self, saver: Saver) -> Self {
        self.saver = Some(saver);
        self
    }

    /// Makes the transactions that have ended durable in the store, if the journal is kept there.
    pub async fn save(&self) -> Result<(), Error> {
        let Some(saver) = &self.saver else { return Ok(()) };
        saver.save().await
    }

    /// Returns a token that is cancelled when a journal in the store is closed, or has another owner.
    pub fn ended(&self) -> CancellationToken {
        self.saver.as_ref().map(|saver| saver.ended.child_token()).unwrap_or_default()
    }

    /// Releases the file, although tasks may still use the journal. Their calls fail from now on.
    pub async fn close(&self) {
        if let Some(saver) = &self.saver {
            saver.stop().await;
        }
        if let Ok(empty) = SqliteConnection::connect("sqlite::memory:").await {
            let file = std::mem::replace(&mut *self.connection.lock().await, empty);
            _ = file.close().await;
        }
    }

    /// Writes the database into an empty file.
    pub(crate) async fn copy_to(&self, path: &Path) -> Result<(), Error> {
        let query = sqlx::query("VACUUM INTO ?").bind(path.to_string_lossy().into_owned());
        Ok(query.execute(&mut *self.connection.lock().await).await.map(drop)?)
    }

    /// Returns the files that the nodes of a site share, by name.
    pub async fn site_files(&self) -> Result<Vec<(String, String)>, Error> {
        Ok(sqlx::query_as("SELECT name, file FROM site_file").fetch_all(&mut *self.connection.lock().await).await?)
    }

    /// Writes and deletes such files in one transaction.
    pub async fn change_site_files(&self, changes: Vec<(String, Option<String>)>) -> Result<(), Error> {
        let mut db = self.connection.lock().await;
        let mut tx = db.begin().await?;
        for (name, file) in changes {
            let query = match file {
                Some(file) => sqlx::query("INSERT OR REPLACE INTO site_file (file, name) VALUES (?, ?)").bind(file),
                None => sqlx::query("DELETE FROM site_file WHERE name = ?"),
            };
            query.bind(name).execute(&mut *tx).await?;
        }
        tx.commit().await?;
        drop(db);
        self.save().await
    }
}
