//! Saves which bucket names the store sends to its peers, so that CreateBucket can enable versioning in the same write.
//!
//! A round would enable it only after a client's first writes, and none runs until a replicator has connected.
use storage_core::shared_buckets::Scope;
use storage_object::bucket::name::DRILL_PREFIX;
use storage_object::system::document::DocumentContent;
use storage_object::{Error, Objects};

const KEY: &str = "bucket-selection";
const FIELD: &str = "scopes";

/// Reads the saved scopes. If they cannot be decoded, the next replicator that connects replaces them.
async fn load(objects: &Objects) -> Result<Vec<Scope>, Error> {
    let document = objects.0.system.document(KEY).await?;
    Ok(document.and_then(|it| serde_json::from_str(it.content.fields.get(FIELD)?).ok()).unwrap_or_default())
}

/// Whether a new bucket of this name will be sent to a peer.
pub async fn includes(objects: &Objects, bucket: &str) -> Result<bool, Error> {
    Ok(!bucket.starts_with(DRILL_PREFIX) && load(objects).await?.iter().any(|scope| scope.selects(bucket)))
}

/// Saves the scopes that send buckets, if they have changed.
pub async fn save(objects: &Objects, scopes: &[Scope]) -> Result<(), Error> {
    if load(objects).await? == scopes {
        return Ok(());
    }
    let fields = [(FIELD.to_owned(), serde_json::json!(scopes).to_string())].into();
    objects.0.system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
}
