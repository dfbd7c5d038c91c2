//! [`InventoryWriter`] writes the inventories that are due. The manifest's checksum is written last and marks an inventory
//! as complete. An interrupted inventory starts again from the beginning.
use super::row::{self, Column};
use super::{ARN, Inventory, KIND};
use crate::RequestGate;
use crate::bucket::named;
use crate::handler::S3Handler;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream::{self, StreamExt};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;
use storage_core::lifecycle::midnight_after;
use storage_core::worker::{self, Worker};
use storage_drive::entropy;
use storage_model::version::Encryption;
use storage_object::list::PAGE_MAX;
use storage_object::{Error, ListMarker, ListQuery, NewObject, Objects};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const LOOK_EVERY: Duration = Duration::from_mins(5);
/// The target size of an inventory file. A file is built in memory, and ends with the listing page that exceeds this size.
const FILE_BYTES: usize = 8 << 20;

/// Writes the inventories of all buckets of one store.
pub struct InventoryWriter {
    objects: Objects,
    /// Authorizes the author of each inventory.
    handler: Option<S3Handler>,
}

impl InventoryWriter {
    /// Creates a writer that writes every inventory without checking permissions. A running store uses
    /// [`InventoryWriter::of`].
    pub fn new(objects: Objects) -> Self {
        InventoryWriter { objects, handler: None }
    }

    /// Creates a writer that checks permissions through `gate`. It skips an inventory if the user who configured it is no
    /// longer allowed to do so.
    pub fn of(gate: &RequestGate) -> Self {
        let handler = gate.provisioner.handler.clone();
        InventoryWriter { objects: handler.objects.clone(), handler: Some(handler) }
    }

    /// Writes inventories as they become due, until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let work = async {
            let worker = Worker::start("inventory");
            loop {
                sleep(LOOK_EVERY).await;
                worker.try_pass("Cannot write inventories; retrying later.", self.write_due()).await;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Writes the inventories that are due. Failed ones are reported in the store's health status.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the configurations cannot be read. [`Error::Incomplete`] if an inventory would miss objects.
    pub async fn write_due(&self) -> Result<(), Error> {
        if self.objects.reader.is_incomplete() || self.objects.completeness.has_gap(|_| true) {
            return Err(Error::Incomplete);
        }
        let (troubles, mut tried) = (&self.objects.problems.inventories, BTreeSet::new());
        for bucket in self.objects.buckets.buckets_that_may_have(KIND).await? {
            // The local copy is incomplete until the cutover.
            if bucket.is_migrating() {
                continue;
            }
            let text = self.objects.buckets.bucket_document(&bucket.name, KIND).await?;
            for (id, inventory) in named::read::<Inventory>(text.as_deref()) {
                let now = self.objects.now_millis();
                if let Some(doubt) = self.objects.clock.doubt() {
                    worker::postpone(doubt);
                } else if inventory.is_due(now) {
                    let name = format!("the inventory {id} of bucket {}", bucket.name);
                    worker::progress(&name);
                    let failed = self.write(&bucket.name, &id, &inventory, now).await.err();
                    let failed = failed.map(|why| format!("{name} cannot be written: {why}"));
                    failed.iter().for_each(worker::fail_quietly);
                    troubles.note(&name, failed);
                    tried.insert(name);
                }
            }
        }
        troubles.retain(|name| tried.contains(name));
        Ok(())
    }

    async fn write(&self, bucket: &str, id: &str, inventory: &Inventory, now: u64) -> Result<(), Error> {
        let (folder, columns, to) = (inventory.folder(bucket, id), row::columns(inventory), &inventory.destination);
        let (mut files, mut addresses, mut after) = (Vec::new(), String::new(), None);
        while files.is_empty() || after.is_some() {
            self.authorize(bucket, id, inventory).await?;
            let bytes = self.next_file(bucket, inventory, &columns, &mut after).await?;
            // Listing a large bucket takes minutes.
            self.authorize(bucket, id, inventory).await?;
            let (key, size) = (format!("{folder}data/{}.csv.gz", entropy::id()), bytes.len());
            let md5 = self.put(inventory, &key, "application/gzip", bytes).await?;
            addresses += &format!("s3://{to}/{key}\n");
            files.push(json!({"key": key, "size": size, "MD5checksum": md5}));
        }
        let schema: Vec<&str> = columns.iter().map(|(name, _)| *name).collect();
        let manifest = json!({
            "sourceBucket": bucket,
            "destinationBucket": format!("{ARN}{to}"),
            "version": "2016-11-30",
            "creationTimestamp": now.to_string(),
            "fileFormat": "CSV",
            "fileSchema": format!("Bucket, {}", schema.join(", ")),
            "files": files,
        });
        let at = jiff::Timestamp::from_millisecond(now.cast_signed()).unwrap_or_default();
        let for_hive = format!("{folder}hive/dt={}/symlink.txt", at.strftime("%F-%H-%M"));
        let stem = format!("{folder}{}/manifest", at.strftime("%FT%H-%MZ"));
        self.put(inventory, &for_hive, "text/plain", addresses.into()).await?;
        let md5 = self.put(inventory, &format!("{stem}.json"), "application/json", manifest.to_string().into()).await?;
        self.put(inventory, &format!("{stem}.checksum"), "text/plain", md5.into()).await?;
        let note = |text: Option<&str>| {
            let mut all = named::read::<Inventory>(text);
            // If the configuration was changed meanwhile, it stays due.
            if let Some(held) = all.get_mut(id).filter(|held| *held == inventory) {
                held.written_millis = Some(now);
            }
            Some(json!(all).to_string())
        };
        self.objects.buckets.edit_bucket_document(bucket, KIND, &note).await
    }

    async fn authorize(&self, bucket: &str, id: &str, inventory: &Inventory) -> Result<(), Error> {
        match self.handler.as_ref().zip(inventory.author.as_ref()) {
            Some((handler, author)) => author.check(handler, bucket, id, inventory).await,
            None => Ok(()),
        }
    }

    /// Returns the next inventory file as compressed CSV, and advances `after`. That becomes `None` at the end of the bucket.
    async fn next_file(
        &self,
        bucket: &str,
        inventory: &Inventory,
        columns: &[Column],
        after: &mut Option<ListMarker>,
    ) -> Result<Vec<u8>, Error> {
        let mut file = GzEncoder::new(Vec::new(), Compression::fast());
        loop {
            let begun = Instant::now();
            let (prefix, versions) = (inventory.prefix.clone().unwrap_or_default(), inventory.has_all_versions);
            let query = ListQuery { prefix, delimiter: None, after: after.take(), limit: PAGE_MAX, versions };
            let page = self.objects.reader.list_exactly(bucket, query).await?;
            let lines: String = page.entries.iter().filter_map(|entry| row::line(bucket, columns, entry)).collect();
            file.write_all(lines.as_bytes()).map_err(Error::Body)?;
            *after = page.next;
            if after.is_none() || file.get_ref().len() >= FILE_BYTES {
                return file.finish().map_err(Error::Body);
            }
            // Pause so that the inventory runs only a quarter of the time, and leaves the drives to clients.
            sleep(storage_drive::REST_MAX.min(begun.elapsed() * 3)).await;
        }
    }

    /// Writes one file and returns its MD5.
    async fn put(&self, inventory: &Inventory, key: &str, kind: &str, bytes: Vec<u8>) -> Result<String, Error> {
        let to = &inventory.destination;
        if self.objects.buckets.bucket_to_read(to).await?.id.0 != inventory.destination_id {
            return Err(Error::Conflict(format!("bucket {to} was deleted and created again; set the inventory again")));
        }
        let encryption = inventory.master_key.as_deref().map_or_else(Encryption::by_store, Encryption::by_key);
        let object = NewObject {
            headers: BTreeMap::from([("content-type".to_owned(), kind.to_owned())]),
            encryption: inventory.is_encrypted.then_some(encryption),
            ..NewObject::default()
        };
        let md5 = hex::encode(fast_md5::digest(&bytes));
        self.objects.operations.put(to, key, object, stream::iter([Ok(bytes.into())]).boxed()).await.map(|_| md5)
    }
}

impl Inventory {
    fn is_due(&self, now: u64) -> bool {
        let rest_days = if self.is_weekly { 6 } else { 0 };
        // A report time in the future comes from a wrong clock, so the inventory is due then too.
        self.is_enabled && self.written_millis.is_none_or(|at| !(at..midnight_after(at, rest_days)).contains(&now))
    }
}
