//! Garbage collection for finished multipart uploads. Their parts are deleted soon, so that only the object refers to the data.
//! The upload's own system object is kept for a day, so that a repeated Complete gets the same response.
use crate::Error;
use crate::metadata::leftovers::Leftover;
use crate::metadata::system::document::{SystemDocument, is_race};
use crate::metadata::upload::state::{UploadDocument, UploadState};
use crate::metadata::upload::{is_completed_unrecorded, part_documents};
use crate::request::operation::Operations;
use std::collections::BTreeSet;
use storage_model::record::BucketId;
use uuid::Uuid;

const PREFIX: &str = "upload/";
/// How long a client can repeat CompleteMultipartUpload and get the same result, which is a day.
const KEPT_MILLIS: u64 = 24 * 3_600_000;

/// Deletes what finished multipart uploads leave behind.
impl Operations {
    /// Deletes the leftovers of all finished multipart uploads, and of uploads whose bucket is not in `buckets`.
    pub(crate) async fn clean_uploads(&self, buckets: &BTreeSet<BucketId>) -> Result<(), Error> {
        let mut after: Option<String> = None;
        loop {
            let (documents, through) = self.system.documents_after(PREFIX, after.as_deref()).await?;
            for document in &documents {
                let has_bucket = bucket_of(document).is_some_and(|bucket| buckets.contains(&bucket));
                self.clean_upload(document, has_bucket).await?;
            }
            let Some(through) = through else { return Ok(()) };
            after = Some(through);
        }
    }

    /// Deletes the leftovers of one multipart upload, if it has finished or its bucket no longer exists.
    pub(crate) async fn clean_upload(&self, document: &SystemDocument, has_bucket: bool) -> Result<(), Error> {
        // An upload that this release cannot decode stays.
        let Ok(upload) = UploadDocument::from_document(document) else { return Ok(()) };
        if has_bucket && upload.is_in_progress() {
            return self.record_completion(document, upload).await;
        }
        self.uploads.end_upload(&upload.upload.id);
        for part in part_documents(&self.system, &upload.upload.id).await?.into_values() {
            self.system.delete_document(&part).await?;
        }
        match document.order.hlc.millis() + KEPT_MILLIS < self.system.sets.clock.now_millis() {
            true => self.system.delete_document(document).await,
            false => Ok(()),
        }
    }

    /// Marks an upload as completed if its Complete was interrupted after it had created the object.
    async fn record_completion(&self, document: &SystemDocument, upload: UploadDocument) -> Result<(), Error> {
        let (Some(bucket), UploadState::Completing(whole)) = (bucket_of(document), &upload.state) else {
            return Ok(());
        };
        if !is_completed_unrecorded(&self.system, bucket, &upload).await? {
            return Ok(());
        }
        let completed = UploadDocument { state: UploadState::Completed(whole.clone()), ..upload };
        let _change = self.quotas.changing_upload(bucket, &completed.upload.key, &completed.upload.id);
        let swapped =
            self.system.swap_document(&document.key, Some(&document.order), Some(&completed.to_content())).await;
        self.leftovers.push(Leftover::Upload(document.key.clone()));
        match swapped {
            Err(err) if !is_race(&err) => Err(err),
            _ => Ok(()),
        }
    }
}

pub(crate) fn bucket_of(upload: &SystemDocument) -> Option<BucketId> {
    Uuid::try_parse(upload.key.strip_prefix(PREFIX)?.get(..32)?).ok().map(BucketId)
}
