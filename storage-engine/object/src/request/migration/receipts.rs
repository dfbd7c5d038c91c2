//! The durable log of what forwarded writes have created or deleted at the old store.
//!
//! MinIO omits some keys from every listing, and events can be missed, so nothing else proves that an acknowledged write
//! exists. The replicator removes each batch once the local copy has its versions. A batch is one system object, which
//! concurrent writes extend with a group commit.
use super::client::OldRequest;
use super::message::{Receipt, ReceiptBatch};
use super::reply::Reply;
use super::upstream::Upstream;
use super::xml;
use crate::Error;
use crate::metadata::system::document::DocumentContent;
use hyper::Method;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The size from which a batch is not extended, because each commit writes all of it.
const BATCH_BYTES: usize = 8 << 10;
/// The most batches in one answer.
const BATCHES_MAX: usize = 32;
/// The most receipts that wait for the drives before new writes are refused.
const WAITING_MAX: usize = 100_000;
/// The field of the system object that holds one receipt per line, as JSON.
const FIELD: &str = "receipts";

/// The end of a bucket's log in this process.
#[derive(Default)]
pub(super) struct ReceiptLog {
    /// The receipts that are in no batch yet, and the number that were ever added.
    waiting: Mutex<(VecDeque<Receipt>, u64)>,
    tail: tokio::sync::Mutex<Tail>,
    /// The last removed batch of this process. Reading from there skips the delete markers of earlier ones.
    removed: Mutex<Option<String>>,
}

/// The batch that is being extended.
#[derive(Default)]
struct Tail {
    number: u64,
    lines: String,
    /// The number of receipts that were ever moved into a batch, and the number of those that are durable.
    taken: u64,
    saved: u64,
}

/// Returns the receipts for a successful write.
fn receipts_of(request: &OldRequest, reply: &Reply, now_millis: u64) -> Vec<Receipt> {
    let has = |name: &str| request.query.contains_key(name);
    let receipt = |key: String, id: &str, etag: &str| match id {
        "" | "null" => Receipt { key, etag: etag.trim_matches('"').into(), ..Receipt::default() },
        id => Receipt { key, version_id: id.into(), ..Receipt::default() },
    };
    let deleted = |key: String, id: Option<&String>| Receipt {
        is_update: true,
        deleted_at: Some(now_millis),
        ..receipt(key, id.map_or("", String::as_str), "")
    };
    if has("delete") {
        let of_entry = |entry| {
            let key = xml::text(entry, "Key")?;
            Some(match (xml::text(entry, "VersionId"), xml::text(entry, "DeleteMarkerVersionId")) {
                (None, Some(marker)) => receipt(key, &marker, ""),
                (id, _) => deleted(key, id.as_ref()),
            })
        };
        return xml::elements(&reply.document, "Deleted").into_iter().filter_map(of_entry).collect();
    }
    let is_delete = request.method == Method::DELETE && !has("tagging");
    if has("uploads") || has("partNumber") || is_delete && has("uploadId") {
        return Vec::new();
    }
    let creates_marker = reply.header("x-amz-delete-marker").is_some() && !has("versionId");
    if is_delete && !creates_marker {
        return vec![deleted(request.key.clone(), request.query.get("versionId"))];
    }
    // MinIO lists another ETag for an encrypted object than it returns.
    let is_encrypted = reply.headers.keys().any(|name| name.as_str().starts_with("x-amz-server-side-encryption"));
    let is_listed = !is_encrypted || reply.header("server") == Some("AmazonS3");
    let etag = xml::text(&reply.document, "ETag").or(reply.header("etag").map(String::from)).filter(|_| is_listed);
    let id = reply.header("x-amz-version-id").or(request.query.get("versionId").map(String::as_str));
    let is_update = request.is_idempotent() || has("restore");
    vec![Receipt { is_update, ..receipt(request.key.clone(), id.unwrap_or_default(), &etag.unwrap_or_default()) }]
}

impl ReceiptLog {
    /// Queues the receipts of a write. They are saved even if its request is cancelled afterwards.
    pub(super) fn add(&self, request: &OldRequest, reply: &Reply, now_millis: u64) {
        let receipts = receipts_of(request, reply, now_millis);
        let (waiting, added) = &mut *self.waiting.lock();
        *added += receipts.len() as u64;
        waiting.extend(receipts);
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.lock().0.len() >= WAITING_MAX
    }
}

impl Upstream {
    fn receipts_prefix(&self) -> String {
        format!("migration-receipts/{}/", self.bucket_id.0.as_simple())
    }

    /// Makes the receipts durable that were queued before the call. Cancel-safe.
    pub(super) async fn save_receipts(&self) -> Result<(), Error> {
        let added = self.traffic.receipts.waiting.lock().1;
        self.save_until(&mut *self.traffic.receipts.tail.lock().await, added).await
    }

    async fn save_until(&self, tail: &mut Tail, added: u64) -> Result<(), Error> {
        while tail.saved < added {
            if tail.lines.is_empty() {
                tail.number = self.migrations.sets.clock.now_millis().max(tail.number + 1);
            }
            while tail.lines.len() < BATCH_BYTES {
                let Some(receipt) = self.traffic.receipts.waiting.lock().0.pop_front() else { break };
                tail.lines += &format!("{}\n", serde_json::json!(receipt));
                tail.taken += 1;
            }
            let key = format!("{}{:016x}-{}", self.receipts_prefix(), tail.number, self.traffic.log_id);
            let content = DocumentContent { fields: [(FIELD.into(), tail.lines.clone())].into(), ..Default::default() };
            Box::pin(self.migrations.system.put_document(&key, &content)).await?;
            tail.saved = tail.taken;
            if tail.lines.len() >= BATCH_BYTES {
                tail.lines.clear();
            }
        }
        Ok(())
    }

    /// Returns the oldest batches, which are not extended any more. The result is empty only if the log was.
    pub(super) async fn receipts(&self) -> Result<Vec<ReceiptBatch>, Error> {
        let log = &self.traffic.receipts;
        let last = {
            let mut tail = log.tail.lock().await;
            let added = log.waiting.lock().1;
            self.save_until(&mut tail, added).await?;
            tail.lines.clear();
            format!("{:016x}-{}", tail.number, self.traffic.log_id)
        };
        let prefix = self.receipts_prefix();
        let mut after = log.removed.lock().clone();
        loop {
            let page = self.migrations.system.documents_page(&prefix, after.as_deref(), BATCHES_MAX);
            let (documents, next) = Box::pin(page).await?;
            let mut batches = Vec::new();
            for document in &documents {
                let lines = document.content.fields.get(FIELD).into_iter().flat_map(|lines| lines.lines());
                let receipts = lines.map(serde_json::from_str).collect::<Result<_, _>>();
                let receipts = receipts.map_err(|_| Error::Corrupt(document.key.clone()))?;
                batches.push(ReceiptBatch { id: document.key[prefix.len()..].into(), receipts });
            }
            batches.retain(|batch| batch.id <= last || !batch.id.ends_with(&self.traffic.log_id));
            if !batches.is_empty() || next.is_none() {
                return Ok(batches);
            }
            after = next;
        }
    }

    /// Removes batches in the order in which [`Upstream::receipts`] has returned them.
    pub(super) async fn remove_receipts(&self, ids: Vec<String>) -> Result<(), Error> {
        for id in ids {
            let key = self.receipts_prefix() + &id;
            Box::pin(self.migrations.system.delete_key(&key)).await?;
            if id.ends_with(&self.traffic.log_id) {
                *self.traffic.receipts.removed.lock() = Some(key);
            }
        }
        Ok(())
    }
}
