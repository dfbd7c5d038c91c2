//! Adds a version that repeats an earlier one, which is how an external store covers or accepts a late write.
//!
//! Such a store has no conditional write on which this could rely. Instead, the new version is dated as early as possible, so
//! that whatever a client writes meanwhile sorts above it.
use crate::external::ExternalStore;
use crate::{Applied, Error};
use storage_model::version::{Birth, Guards, Hlc, MadeBy, Order, Stamp, Tags, Version, VersionId, VersionKind};
use storage_model::wire::Fields;
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::recovery_window::source_id;

/// Returns one key to the state of a live version, or deletes it. The new version is dated after `after_millis`.
pub async fn write_again(store: &ExternalStore, restore: Restore, after_millis: u64) -> Result<Restored, Error> {
    let Restore { bucket, key, expected, source, is_cover, .. } = restore;

    // The event of a client's write may still be on its way.
    store.refresh(&bucket, std::slice::from_ref(&key)).await?;
    let versions = store.versions_of(&bucket, &key).await?;
    let latest = versions.first().and_then(|version| version.birth.as_ref()).map(|birth| birth.order.clone());
    if latest != expected {
        return Ok(Restored::Changed);
    }

    let model = match source {
        RestoreSource::Marker => None,
        RestoreSource::Stored { id, .. } => match versions.iter().find(|version| source_id(version) == id) {
            Some(version) => Some(Box::pin(store.prepare(&bucket, version)).await?),
            None => return Ok(Restored::SourceGone),
        },
        RestoreSource::Supplied { .. } => return Err(Error::Invalid("the version must be in this store".into())),
        RestoreSource::Hidden { .. } | RestoreSource::Earlier { .. } => {
            return Err(Error::Invalid("an external store can only add a current version".into()));
        }
    };
    let body = match &model {
        Some(model) if !model.is_live() => return Ok(Restored::SourceGone),
        Some(model) => Some(Box::pin(store.read_version(&bucket, &key, model.id)).await?),
        None => None,
    };

    let millis = latest.as_ref().map_or(0, |order| order.hlc.millis()).max(after_millis) + 1;
    let version_id = VersionId::from_uuid(storage_drive::entropy::id());
    let order = Order { hlc: Hlc::from_millis(millis), origin: store.origin().clone(), version_id };
    let mut version = repeated_version(&key, model.as_ref(), order, latest);
    if is_cover {
        version.birth.iter_mut().for_each(Birth::set_cover);
    }
    match Box::pin(super::apply(store, &bucket, version, body)).await? {
        Applied::Applied => Ok(Restored::Written),
        _ => Ok(Restored::Changed),
    }
}

/// Returns a version with the content and tags of `model`, or else a delete marker.
fn repeated_version(key: &str, model: Option<&Version>, order: Order, base: Option<Order>) -> Version {
    let mut version = Version::blank(key, order.version_id);
    let Some((model, old)) = model.and_then(|model| Some((model, model.birth.clone()?))) else {
        let mut marker = Birth { base, ..Birth::blank(order, VersionKind::DeleteMarker) };
        marker.set_hides_nothing();
        version.birth = Some(marker);
        return version;
    };

    let stamp = Stamp::new(order.hlc, order.origin.clone());
    version.tags = model.tags.as_ref().map(|tags| Tags::new(stamp, tags.set.clone()));
    let (guards, unknown) = (Guards::default(), Fields::default());
    let mut birth = Birth { order, base, guards, made_by: MadeBy::COPY, unknown, ..old.clone() };
    birth.keep_date_of(&old);
    birth.set_restored_from(source_id(model));
    version.birth = Some(birth);
    version
}
