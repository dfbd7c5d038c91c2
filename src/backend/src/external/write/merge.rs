//! Merges a peer's version into the rows of its key, and stores its data if it is new.
use super::copies::KeyWriter;
use super::plan;
use crate::external::notes::REBUILT;
use crate::external::row::{Row, Rows, order_of};
use crate::external::{Depth, is_provisional};
use crate::s3::headers::Attributes;
use crate::{Applied, Body, Error};
use isthmus_link::cover::MARKER;
use isthmus_link::planted::{self, Planted};
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::{Birth, Hlc, Purges, Stamp, Version, VersionId, merge};

/// Merges `version`. On success, the store holds its state and serves the key's newest version.
pub(super) async fn apply(writer: &mut KeyWriter<'_>, version: Version, body: Option<Body>) -> Result<Applied, Error> {
    // A versioned bucket cannot be given a null version, so it is stored under the ID that every site derives for it.
    let version = version.displaced().unwrap_or(version);
    if version.id.is_null() || version.id == MARKER {
        return Ok(Applied::AlreadyPresent);
    }
    let is_new = !writer.guard.rows.contains_key(&version.id) && !version.is_displaced() && version.is_live();
    // Listing one key is slow in a large MinIO directory, and MinIO sorts a new object into place by itself.
    if !(is_new && !version.is_delete_marker() && writer.can_write_blindly()) {
        writer.refresh(if is_new { Depth::Listing } else { Depth::Attributes }).await?;
    }
    let version = resolve_derived_null_id(&writer.guard.rows, version);
    let id = version.id;
    let row = writer.guard.rows.get(&id);
    let held = row.map_or_else(|| Version::blank(&version.key, id), |row| row.version.clone());
    let is_stored = held.is_delete_marker() || row.is_some_and(|row| !row.copies.is_empty());
    let mut whole = merge_records(&held, &version);
    if whole.is_live() && !is_stored && version.birth.is_none() {
        // A lock has cancelled a delete, but the data is gone. Without its birth, comparisons show the version as missing.
        tracing::warn!(key = whole.key, version_id = %id, "A peer has locked a version that is already deleted here.");
        whole.birth = None;
    }
    check_lock(writer, &whole)?;
    let must_create = whole.is_live() && !is_stored;
    let applied = match (whole == held && !must_create, held.purged().and(whole.purged())) {
        (_, Some(_)) if version.purges.is_empty() => Applied::Superseded,
        (true, _) => Applied::AlreadyPresent,
        (false, _) => Applied::Applied,
    };
    if must_create {
        if body.is_none() && whole.birth.as_ref().is_some_and(|birth| birth.size_bytes > 0) {
            return Ok(Applied::NeedsBody);
        }
        create(writer, whole, body).await?;
    } else if whole != held {
        save_version_record(writer, whole).await?;
    }
    writer.settle(Some(id)).await?;
    Ok(applied)
}

/// Converts a change to the local null version, which peers address by its derived ID.
fn resolve_derived_null_id(rows: &Rows, version: Version) -> Version {
    let null = rows.get(&VersionId::NULL).map(|row| &row.version);
    match null.filter(|null| null.is_live() && null.displaced_id() == Some(version.id)) {
        Some(null) => Version { purges: version.purges.clone(), ..version.as_change_to(null) },
        None => version,
    }
}

/// Merges two records. A birth that was rebuilt from a replica, after the catalog was lost, gives way to the peer's.
fn merge_records(held: &Version, arriving: &Version) -> Version {
    let mut whole = held.clone();
    let gives_way = |ours: &Birth, theirs: &Birth| {
        (ours.kind, ours.size_bytes) == (theirs.kind, theirs.size_bytes)
            && (is_provisional(held) || ours.crc64nvme == theirs.crc64nvme && theirs.order <= ours.order)
    };
    if arriving.birth.as_ref().is_some_and(|theirs| held.birth.as_ref().is_none_or(|ours| gives_way(ours, theirs))) {
        whole.birth.clone_from(&arriving.birth);
    }
    let change = Version { birth: whole.birth.clone(), ..arriving.clone() };
    merge::join(&mut whole, &change);
    whole
}

async fn save_version_record(writer: &mut KeyWriter<'_>, version: Version) -> Result<(), Error> {
    if let Some(displaced) = version.displaced().filter(|_| version.purged().is_some()) {
        writer.guard.rows.insert(displaced.id, Row::new(Version { birth: None, ..displaced }));
    }
    let id = version.id;
    writer.row(id).version = version;
    writer.guard.save().await
}

async fn create(writer: &mut KeyWriter<'_>, version: Version, body: Option<Body>) -> Result<(), Error> {
    let Some(birth) = &version.birth else { return Ok(()) };
    if birth.encryption.is_some() && !birth.is_sealed_by_store() {
        return Err(Error::Invalid(
            "an external store cannot receive an object with a customer-provided key (SSE-C); exclude it from the rule"
                .into(),
        ));
    }
    if version.is_delete_marker() && replace_stand_in(writer, birth).await? {
        return save_version_record(writer, version).await;
    }
    let newest = plan::newest(&writer.guard.rows).map(|row| &row.version);
    let newer = newest.filter(|newest| order_of(newest) > Some(&birth.order)).map(|newer| newer.id);
    if writer.target.dialect().orders_by_time() {
        if birth.order.hlc.millis() > writer.now_millis() + SKEW_MAX_MILLIS {
            return Err(Error::Unavailable(
                "the version is dated in the future, so it would hide later writes to this store; check the clocks of both sites".into(),
            ));
        }
    } else if let Some(newer) = newer {
        if version.is_delete_marker() {
            // In the store, this version would hide the newer one. It is written if it ever becomes the newest.
            return save_version_record(writer, version).await;
        }
        // The newer version will have to be written again, so it must not be covered unless it can be read.
        writer.guard.prepare(newer).await?;
    }
    writer.create(&version, body, None).await?;
    if writer.keeps_order() || planted::has(Planted::RacingWriteUnseen) {
        writer.listed = None;
        return Ok(());
    }
    // A client may have written a newer version during the upload.
    writer.refresh(Depth::Listing).await
}

/// Assigns to a peer's delete marker the copy that a rebuilt catalog mistook for a local delete, if there is one. The mistaken
/// delete is withdrawn, because peers may have received it.
async fn replace_stand_in(writer: &mut KeyWriter<'_>, marker: &Birth) -> Result<bool, Error> {
    let catalog = writer.store.catalog(writer.bucket).await?;
    let (rows, site) = (&writer.guard.rows, writer.store.origin().clone());
    let must_guess = !writer.target.dialect().keeps_ids() && catalog.note(&REBUILT).is_some();
    let guess = || plan::stand_in(rows, &marker.order, &site, catalog.info.created_millis);
    let found = plan::doubtful_twin(rows, marker.order.version_id).or_else(|| must_guess.then(guess).flatten());
    let Some(id) = found.map(|row| row.version.id) else { return Ok(false) };

    let stamp = Stamp::new(Hlc::from_millis(writer.now_millis()), site);
    let stand_in = writer.row(id);
    stand_in.version.purges = Purges::from(stamp.removing(&stand_in.version));
    let copies = std::mem::take(&mut stand_in.copies);
    writer.row(marker.order.version_id).copies = copies;
    Ok(true)
}

fn check_lock(writer: &KeyWriter<'_>, version: &Version) -> Result<(), Error> {
    if version.is_live() && !writer.target.has_lock() && plan::is_locked(&Attributes::of(version), writer.now_millis())
    {
        return Err(Error::Invalid(
            "the version is locked, but the peer's bucket has no Object Lock; enable it there and allow \
             s3:GetBucketObjectLockConfiguration, or disable replicate.objectLock"
                .into(),
        ));
    }
    Ok(())
}
