//! The checks of a version's record that do not depend on who sent it. They apply to received and to fetched versions.
use isthmus_backend::{Error, Store};
use storage_core::clock::{DATE_AHEAD_MAX_MILLIS, SKEW_MAX_MILLIS};
use storage_model::version::guard::GuardRefusal;
use storage_model::version::{Guards, Stamp, Version, VersionId, VersionKind};

/// Longest key. Source: Amazon S3 User Guide, "Naming Amazon S3 objects".
const KEY_BYTES_MAX: usize = 1024;

/// Returns how many milliseconds a version must wait for this site's clock, or `None` if it can be applied now.
///
/// A date ahead of this clock only orders the versions of one key, and is taken as it is. But a retention must not end
/// early because the clock of another site is ahead.
pub(crate) fn too_early_ms(version: &Version, now: u64) -> Option<u64> {
    let until_date_is_plausible = version.max_hlc().millis().checked_sub(now.saturating_add(DATE_AHEAD_MAX_MILLIS));
    let until_retentions_end = version.purges.iter().filter_map(|(seen, purge)| retention_left_ms(seen, purge, now));
    until_retentions_end.chain(until_date_is_plausible).max()
}

/// Returns how much longer a retention lasts by this site's clock, if a clock that is ahead let `purge` happen after its end.
fn retention_left_ms(seen: &Guards, purge: &Stamp, now: u64) -> Option<u64> {
    let until_millis = match seen.permit_purge(now) {
        Err(GuardRefusal::Compliance { until_millis } | GuardRefusal::Governance { until_millis }) => until_millis,
        Ok(()) | Err(GuardRefusal::Hold) => return None,
    };
    debug_assert!(until_millis >= now, "only a retention that has not ended refuses a delete");

    let had_ended_there = purge.hlc.millis() >= until_millis;
    let is_clock_ahead = purge.hlc.millis() >= now.saturating_add(SKEW_MAX_MILLIS);
    (had_ended_there && is_clock_ahead).then_some(until_millis - now)
}

/// What is wrong with the record of an incoming version.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("invalid key length of {0} bytes")]
    KeyLength(usize),
    #[error("version {id} has a different version ID, {in_sort_key}, in its sort key")]
    SortKey { id: VersionId, in_sort_key: VersionId },
    #[error("the part sizes do not add up to the object size of {0} bytes")]
    PartSizes(u64),
}

/// Checks that an incoming version's record is consistent and valid under S3's rules. No later step validates it.
pub(crate) fn check_well_formed(version: &Version) -> Result<(), Malformed> {
    if !(1..=KEY_BYTES_MAX).contains(&version.key.len()) {
        return Err(Malformed::KeyLength(version.key.len()));
    }

    // A record without a birth carries only later changes, such as tags or a permanent delete.
    let Some(birth) = &version.birth else { return Ok(()) };
    if !version.id.is_null() && birth.order.version_id != version.id {
        return Err(Malformed::SortKey { id: version.id, in_sort_key: birth.order.version_id });
    }

    // The sizes come from the peer, so their sum may overflow.
    let parts = birth.parts.iter().try_fold(0u64, |sum, part| sum.checked_add(part.size_bytes));
    if !birth.parts.is_empty() && parts != Some(birth.size_bytes) {
        return Err(Malformed::PartSizes(birth.size_bytes));
    }
    Ok(())
}

/// Whether permanently deleting `version` would remove object data from the store, rather than only a delete marker. Always
/// false for the `null` version ID: an object stored under that ID is kept under a derived ID instead of being deleted.
pub(crate) async fn deletes_data(store: &dyn Store, bucket: &str, version: &Version) -> Result<bool, Error> {
    if version.id.is_null() {
        return Ok(false);
    }

    // The ID may be the derived ID of the key's null version, which is stored under `null` until another one displaces it.
    let by_id = store.stat(bucket, &version.key, version.id).await?;
    let null = store.stat(bucket, &version.key, VersionId::NULL).await?;
    let by_derived_id = null.filter(|null| null.displaced_id() == Some(version.id));

    let is_object = |held: &Version| held.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
    Ok(by_id.iter().chain(&by_derived_id).any(is_object))
}
