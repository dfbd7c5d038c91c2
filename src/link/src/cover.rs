//! Names the *covers* with which an external store or an S3 target hides a permanently deleted version instead of destroying it.
//!
//! A cover lies on top of its key. It is a delete marker, or it repeats the version that clients must read. Its ID consists of a
//! hash of that original and of its own date, so it is recognised after a crash and without a journal. Unlike a substitute marker
//! (`hiding.rs`), a cover is no version of any site: it exists only in that bucket, and is never replicated.
use sha2::{Digest, Sha256};
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use storage_protocol::drill::is_drill_key;

/// The original of every cover that is a delete marker, and the ID under which the journal records it. A key needs only one.
pub const MARKER: VersionId = VersionId::from_bytes([0xff; 16]);
/// The length of the hash at the start of an ID. The other six bytes are the date in Unix milliseconds.
const HASH_BYTES: usize = 10;

/// Returns the ID of the cover that repeats `original` at a date in Unix milliseconds.
pub fn id(key: &str, original: VersionId, millis: u64) -> VersionId {
    let hash = Sha256::new().chain_update(b"cover").chain_update(original.as_bytes()).chain_update(key).finalize();
    let mut bytes = u128::from(millis).to_be_bytes();
    bytes[..HASH_BYTES].copy_from_slice(&hash[..HASH_BYTES]);
    VersionId::from_bytes(bytes)
}

/// Returns the date that an ID has if it is that of a cover.
pub fn millis_in(id: VersionId) -> u64 {
    id.as_bytes()[HASH_BYTES..].iter().fold(0, |millis, byte| (millis << 8) | u64::from(*byte))
}

/// Returns the date of `cover`, if that is the ID of a cover which repeats `original`.
pub fn date(cover: VersionId, key: &str, original: VersionId) -> Option<Hlc> {
    let millis = millis_in(cover);
    (id(key, original, millis) == cover).then_some(Hlc::from_millis(millis))
}

/// Returns the cover of `original` as a version of its own. A restore brings it back as such, above what it hides.
pub fn of(original: &Version, millis: u64) -> Version {
    let version_id = id(&original.key, original.id, millis);
    let mut cover = Version { id: version_id, ..original.clone() };
    if let Some(birth) = &mut cover.birth {
        birth.order.version_id = version_id;
        birth.order.hlc = Hlc::from_millis(millis);
    }
    cover
}

/// Whether a version has the form that [`of`] returns. This is cheaper than looking for its original.
pub fn has_form(version: &Version) -> bool {
    version.birth.as_ref().is_some_and(|birth| birth.order.hlc == Hlc::from_millis(millis_in(version.id)))
}

/// Returns the delete marker with the ID [`MARKER`].
pub fn marker(key: &str) -> Version {
    let order = Order { hlc: Hlc::ZERO, origin: Origin::default(), version_id: MARKER };
    Version { birth: Some(Birth::blank(order, VersionKind::DeleteMarker)), ..Version::blank(key, MARKER) }
}

/// Whether a key's deleted versions are destroyed instead of hidden. A drill must leave nothing behind.
pub fn is_disposable(key: &str) -> bool {
    is_drill_key(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_tells_its_date_only_for_its_own_key_and_original() {
        let cover = of(&marker("k"), 1_800_000_000_123);
        assert_eq!(date(cover.id, "k", MARKER), Some(Hlc::from_millis(1_800_000_000_123)));
        assert_eq!(date(cover.id, "l", MARKER), None);
        assert_eq!(date(cover.id, "k", VersionId::NULL), None);
        assert!(has_form(&cover) && !has_form(&marker("k")));
    }

    #[test]
    fn an_id_never_changes_between_releases() {
        assert_eq!(id("k", MARKER, 0x0102_0304_0506).to_string(), "b63575d2a206e49f5f36010203040506");
    }
}
