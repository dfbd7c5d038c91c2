//! Saves which buckets are the same at a peer, so that their links start again while that peer is down.
//!
//! A peer's bindings are spread over a few system objects, so a thousand new buckets need only that many writes.
use std::collections::BTreeMap;
use storage_core::shared_buckets::Binding;
use storage_object::system::document::DocumentContent;
use storage_object::{Error, Objects};

const PREFIX: &str = "bucket-bindings/";
/// The number of system objects over which a peer's bindings are spread. With 32,768 buckets, each has about 400 KB.
const PAGES: u32 = 16;

/// The bindings of one peer, by bucket name.
pub type Bindings = BTreeMap<String, Binding>;

/// Returns the page that holds a bucket's binding.
pub fn page_of(bucket: &str) -> u32 {
    crc_fast::crc32_iscsi(bucket.as_bytes()) % PAGES
}

/// Reads the bindings of all peers. A binding that cannot be decoded is skipped, and the next exchange restores it.
pub async fn load(objects: &Objects) -> Result<BTreeMap<String, Bindings>, Error> {
    let mut all: BTreeMap<String, Bindings> = BTreeMap::new();
    for document in objects.system.documents(PREFIX).await? {
        let Some((peer, _)) = document.key[PREFIX.len()..].rsplit_once('/') else { continue };
        let fields = document.content.fields.into_iter();
        let page = fields.filter_map(|(name, json)| Some((name, serde_json::from_str::<Binding>(&json).ok()?)));
        all.entry(peer.into()).or_default().extend(page);
    }
    Ok(all)
}

/// Replaces one page of a peer's bindings.
pub async fn save(objects: &Objects, peer: String, page: u32, bindings: Bindings) -> Result<(), Error> {
    let key = format!("{PREFIX}{peer}/{page}");
    if bindings.is_empty() {
        return objects.system.delete_key(&key).await;
    }
    let fields = bindings.into_iter().map(|(name, it)| (name, serde_json::json!(it).to_string())).collect();
    objects.system.put_document(&key, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
}
