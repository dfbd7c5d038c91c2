//! Saves which bucket names the store sends to its peers and which have a recovery window, so that CreateBucket can enable
//! versioning and the window in the same write.
//!
//! A round would do so only after a client's first writes, and none runs until a replicator has connected.
use serde::de::DeserializeOwned;
use serde_json::json;
use storage_core::shared_buckets::{DEFAULT_DAYS, Scope, Subject, Windows};
use storage_model::version::Hlc;
use storage_object::bucket::name::DRILL_PREFIX;
use storage_object::bucket::state::Sharing;
use storage_object::system::document::{DocumentContent, is_race};
use storage_object::{Bucket, BucketLock, Error, Objects, Versioning};

const KEY: &str = "bucket-selection";
const SCOPES: &str = "scopes";
const WINDOWS: &str = "windows";
const NAMED: &str = "named";
const HAS_DEFAULTS: &str = "has_defaults";

#[derive(Default, PartialEq)]
pub struct Selection {
    pub scopes: Vec<Scope>,
    pub windows: Windows,
    /// Whether the buckets of the scopes get the default window.
    pub has_defaults: bool,
}

/// Decodes a saved field. If that fails, the next replicator that connects replaces it.
fn decode<T: DeserializeOwned + Default>(content: &DocumentContent, field: &str) -> T {
    content.fields.get(field).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

async fn load(objects: &Objects) -> Result<Selection, Error> {
    let content = objects.system.document(KEY).await?.map(|it| it.content).unwrap_or_default();
    let windows = Windows { general: decode(&content, WINDOWS), named: decode(&content, NAMED) };
    Ok(Selection { scopes: decode(&content, SCOPES), windows, has_defaults: decode(&content, HAS_DEFAULTS) })
}

/// Creates a client's bucket, with the versioning and the windows that its name calls for.
pub async fn create(objects: &Objects, name: &str, lock: Option<BucketLock>, owner: &str) -> Result<(), Error> {
    let saved = if name.starts_with(DRILL_PREFIX) { Selection::default() } else { load(objects).await? };
    let is_sent = saved.scopes.iter().any(|scope| scope.selects(name));
    let mut bucket = Bucket {
        versioning: if is_sent || lock.is_some() { Versioning::Enabled } else { Versioning::Unversioned },
        is_versioning_requested: lock.is_some(),
        lock,
        owner: Some(owner.to_owned()),
        ..objects.buckets.new_bucket(name, Versioning::Unversioned)
    };

    let mut sharing = Sharing::alone(&bucket);
    let is_replicated = is_sent && saved.has_defaults;
    let default_days = is_replicated.then_some(DEFAULT_DAYS);
    let effective = saved.windows.effective(Subject { is_replicated, default_days, ..sharing.subject(&bucket) });
    if effective.recovery_days.is_none() {
        return objects.buckets.insert_bucket(bucket).await.map(drop);
    }

    sharing.set_recovery(effective.recovery_days, Hlc::from_millis(bucket.created_millis));
    sharing.set_windows(&mut bucket, &effective, objects.clock.present());
    let created = objects.buckets.swap_shared_bucket(&bucket, &sharing, None).await;
    created.map_err(|error| if is_race(&error) { Error::BucketExists } else { error })
}

/// Saves the selection, if it has changed.
pub async fn save(objects: &Objects, selection: Selection) -> Result<(), Error> {
    if load(objects).await? == selection {
        return Ok(());
    }
    let Selection { scopes, windows, has_defaults } = selection;
    let fields = [
        (SCOPES, json!(scopes)),
        (WINDOWS, json!(windows.general)),
        (NAMED, json!(windows.named)),
        (HAS_DEFAULTS, json!(has_defaults)),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value.to_string())).into();
    objects.system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
}
