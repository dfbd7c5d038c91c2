//! Saves the [`Relation`] of a bucket to the bucket with which written rules connect it at a peer.
//!
//! Each bucket name and peer has one system object. It names the bucket's ID, so it does not count for a later bucket of that name.
use super::local::Local;
use storage_core::shared_buckets::past::Relation;
use storage_object::system::document::{DocumentContent, RACES_MAX, is_race};
use storage_object::{Error, Objects};

fn key(local: &Local, peer: &str) -> String {
    format!("bucket-relations/{}/{peer}", local.name)
}

fn decode(content: &DocumentContent, local: &Local) -> Option<Relation> {
    serde_json::from_str(content.fields.get(&local.notice.local_id)?).ok()
}

pub async fn load(objects: &Objects, local: &Local, peer: &str) -> Result<Option<Relation>, Error> {
    let document = objects.system.presumed_document(&key(local, peer)).await?;
    Ok(document.and_then(|it| decode(&it.content, local)))
}

/// Saves a relation, unless the bucket is missing or has a later one.
pub async fn raise(objects: &Objects, local: &Local, peer: &str, relation: Relation) -> Result<(), Error> {
    let key = key(local, peer);
    let fields = [(local.notice.local_id.clone(), serde_json::json!(relation).to_string())].into();
    let content = DocumentContent { fields, ..DocumentContent::default() };
    for _ in 0..RACES_MAX {
        let held = objects.system.document(&key).await?;
        if local.stored.held.is_none() || held.as_ref().and_then(|it| decode(&it.content, local)) >= Some(relation) {
            return Ok(());
        }
        match objects.system.swap_document(&key, held.as_ref().map(|it| &it.order), Some(&content)).await {
            Err(error) if is_race(&error) => {}
            swapped => return swapped.map(drop),
        }
    }
    Err(Error::unavailable(format!("bucket {} is being modified concurrently", local.name)))
}
