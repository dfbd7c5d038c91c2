//! Saves which bucket names the store sends to its peers and which have a recovery window, so that CreateBucket can enable
//! versioning and the window in the same write.
//!
//! A round would do so only after a client's first writes, and none runs until a replicator has connected.
use serde::de::DeserializeOwned;
use serde_json::json;
use storage_core::shared_buckets::{Scope, Subject, Windows};
use storage_model::version::Hlc;
use storage_object::bucket::name::DRILL_PREFIX;
use storage_object::bucket::state::Sharing;
use storage_object::system::document::{DocumentContent, is_race};
use storage_object::{Bucket, BucketLock, Error, Objects, Versioning};

const KEY: &str = "bucket-selection";
const SCOPES: &str = "scopes";
const WINDOWS: &str = "windows";
const NAMED: &str = "named";

#[derive(Default, PartialEq)]
pub struct Selection {
    pub scopes: Vec<Scope>,
    pub windows: Windows,
}

/// Decodes a saved field. If that fails, the next replicator that connects replaces it.
fn decode<T: DeserializeOwned + Default>(content: &DocumentContent, field: &str) -> T {
    content.fields.get(field).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

async fn load(objects: &Objects) -> Result<Selection, Error> {
    let content = objects.system.document(KEY).await?.map(|it| it.content).unwrap_or_default();
    let windows = Windows { general: decode(&content, WINDOWS), named: decode(&content, NAMED) };
    Ok(Selection { scopes: decode(&content, SCOPES), windows })
}

/// Creates a client's bucket, with the versioning and the windows that its name calls for.
pub async fn create(objects: &Objects, name: &str, lock: Option<BucketLock>, owner: &str) -> Result<(), Error> {
    let saved = if name.starts_with(DRILL_PREFIX) { Selection::default() } else { load(objects).await? };
    let owner = Some(owner.to_owned());
    let effective = saved.windows.effective(Subject { bucket: name, ..Subject::default() });
    if effective.recovery_days.is_none() {
        let is_versioned = lock.is_some() || saved.scopes.iter().any(|scope| scope.selects(name));
        let versioning = if is_versioned { Versioning::Enabled } else { Versioning::Unversioned };
        return objects.buckets.make_bucket(name, versioning, lock, owner, None).await.map(drop);
    }
    let bucket = Bucket { lock, owner, ..objects.buckets.new_bucket(name, Versioning::Enabled) };
    let mut sharing = Sharing { ids: [(bucket.id.0.as_simple().to_string(), 0)].into(), ..Sharing::default() };
    sharing.set_recovery(effective.recovery_days, Hlc::from_millis(bucket.created_millis));
    sharing.set_windows(&effective, objects.clock.present());
    let created = objects.buckets.swap_shared_bucket(&bucket, &sharing, None).await;
    created.map_err(|error| if is_race(&error) { Error::BucketExists } else { error })
}

/// Saves the selection, if it has changed.
pub async fn save(objects: &Objects, selection: Selection) -> Result<(), Error> {
    if load(objects).await? == selection {
        return Ok(());
    }
    let Selection { scopes, windows } = selection;
    let fields = [(SCOPES, json!(scopes)), (WINDOWS, json!(windows.general)), (NAMED, json!(windows.named))];
    let fields = fields.map(|(name, value)| (name.to_owned(), value.to_string())).into();
    objects.system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
}
