//! Records the multipart uploads that are open at the old store, one system object each.
//!
//! A cutover waits for them, and policies evaluate their parts with the options that they began with. The old store's own
//! list cannot replace the records: MinIO lists a bucket's uploads only from the memory of one server.
use super::client::OldRequest;
use super::message::OpenUpload;
use super::upstream::Upstream;
use crate::Error;
use crate::metadata::system::document::{DocumentContent, SystemDocument, is_race};
use futures::future::try_join_all;
use hyper::{Method, StatusCode};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The most uploads that are listed, and the most whose last use is remembered.
const LISTED_MAX: usize = 1000;
const REMEMBERED_MAX: usize = 10_000;
/// How many uploads are looked up at the old store concurrently.
const CHECKS_AT_ONCE: usize = 16;
/// The fields of a record. Any others are the upload's options, whose names begin with `x-amz-`.
const KEY: &str = "key";
const ID: &str = "id";

impl Upstream {
    fn uploads_prefix(&self) -> String {
        format!("migration-upload/{}/", self.bucket_id.0.as_simple())
    }

    fn upload_key(&self, key: &str, id: &str) -> String {
        format!("{}{}", self.uploads_prefix(), hex::encode(Sha256::digest(format!("{id} {key}"))))
    }

    /// Notes that an upload is in use, and returns whether this process has already recorded it.
    pub fn touch_upload(&self, id: &str) -> bool {
        self.traffic.uploads.lock().get_mut(id).map(|used| *used = Instant::now()).is_some()
    }

    /// Records an upload, unless it has a record.
    pub async fn record_upload(&self, key: &str, id: &str, mut options: BTreeMap<String, String>) -> Result<(), Error> {
        let system = &self.migrations.system;
        let _turn = system.turns.take(id).await;
        if self.touch_upload(id) {
            return Ok(());
        }
        options.extend([(KEY.to_owned(), key.to_owned()), (ID.to_owned(), id.to_owned())]);
        let content = DocumentContent { fields: options, ..DocumentContent::default() };
        match Box::pin(system.swap_document(&self.upload_key(key, id), None, Some(&content))).await {
            Err(error) if !is_race(&error) => return Err(error),
            _ => {}
        }
        let mut uploads = self.traffic.uploads.lock();
        if uploads.len() >= REMEMBERED_MAX {
            uploads.pop_first();
        }
        uploads.insert(id.to_owned(), Instant::now());
        Ok(())
    }

    /// Returns the options that an upload began with, or `None` if it has no record.
    pub async fn upload_options(&self, key: &str, id: &str) -> Result<Option<BTreeMap<String, String>>, Error> {
        let record = Box::pin(self.migrations.system.document(&self.upload_key(key, id))).await?;
        Ok(record.map(|record| record.content.fields))
    }

    /// Removes the record of an upload that has ended.
    pub async fn forget_upload(&self, key: &str, id: &str) -> Result<(), Error> {
        self.traffic.uploads.lock().remove(id);
        let system = &self.migrations.system;
        let Some(record) = Box::pin(system.document(&self.upload_key(key, id))).await? else { return Ok(()) };
        Box::pin(system.delete_document(&record)).await
    }

    /// Lists the recorded uploads. If there are too many, it keeps those that were used last.
    pub(super) async fn recorded_uploads(&self) -> Result<Vec<OpenUpload>, Error> {
        let prefix = self.uploads_prefix();
        let mut uploads: Vec<OpenUpload> = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let (records, next) = Box::pin(self.migrations.system.documents_after(&prefix, after.as_deref())).await?;
            uploads.extend(records.iter().map(|record| self.upload_of(record)));
            uploads.sort_by_key(|upload| upload.idle_millis);
            uploads.truncate(LISTED_MAX);
            if next.is_none() {
                return Ok(uploads);
            }
            after = next;
        }
    }

    fn upload_of(&self, record: &SystemDocument) -> OpenUpload {
        let field = |name: &str| record.content.fields.get(name).cloned().unwrap_or_default();
        let used = self.traffic.uploads.lock().get(&field(ID)).copied().unwrap_or(self.traffic.started);
        let idle_millis = u64::try_from(used.elapsed().as_millis()).unwrap_or(u64::MAX);
        OpenUpload { key: field(KEY), upload_id: field(ID), idle_millis }
    }

    /// Lists the recorded uploads that the old store still has, and forgets the others.
    pub(super) async fn open_uploads(&self) -> Result<Vec<OpenUpload>, Error> {
        let recorded = self.recorded_uploads().await?;
        let mut open = Vec::new();
        for batch in recorded.chunks(CHECKS_AT_ONCE) {
            let checks: Vec<_> = batch.iter().map(|upload| self.upload_if_still_open(upload)).collect();
            open.extend(try_join_all(checks).await?.into_iter().flatten());
        }
        Ok(open)
    }

    async fn upload_if_still_open(&self, upload: &OpenUpload) -> Result<Option<OpenUpload>, Error> {
        let parts = OldRequest::new(Method::GET, &upload.key).query("uploadId", &upload.upload_id);
        let Err(error) = self.ask(parts.query("max-parts", "1")).await else { return Ok(Some(upload.clone())) };
        if !error.is(StatusCode::NOT_FOUND) {
            return Err(Error::unavailable(format!("cannot check the upload of {:?}: {error}", upload.key)));
        }
        self.forget_upload(&upload.key, &upload.upload_id).await.map(|()| None)
    }
}
