//! Deterministic lifecycle deletes, which all sites produce identically and can distinguish from client deletes.
//!
//! The ID of an expiration's delete marker is derived from the expired version and its due time, so two sites with the
//! same rules create the same marker. Permanent deletes carry a reserved origin that no site uses. Neither is
//! replicated, because each site applies its own lifecycle rules.
use super::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use sha2::{Digest as _, Sha256};

/// The origin of lifecycle deletes. The parentheses keep it apart from the names of sites.
const LIFECYCLE: &str = "(lifecycle)";

impl Origin {
    /// Returns the reserved origin that marks a permanent delete as made by a lifecycle rule rather than by a site.
    pub fn lifecycle() -> Origin {
        Origin::new(LIFECYCLE)
    }
    /// Whether this is the reserved origin of lifecycle deletes.
    pub fn is_lifecycle(&self) -> bool {
        self.as_str() == LIFECYCLE
    }
}

impl Version {
    /// Creates the deterministic delete marker for a version that expired at `at`, which must be later than that
    /// version.
    pub fn expiry_marker(key: &str, expired: &Order, at: Hlc) -> Version {
        let version_id = marker_id(key, expired, at);
        let order = Order { hlc: at, origin: expired.origin.clone(), version_id };
        let mut marker = Version::blank(key, version_id);
        marker.birth = Some(Birth { base: Some(expired.clone()), ..Birth::blank(order, VersionKind::DeleteMarker) });
        marker
    }

    /// Whether this is a delete marker that a lifecycle rule created for an expired version.
    pub fn is_expiry_marker(&self) -> bool {
        let birth = self.birth.as_ref().filter(|birth| birth.kind == VersionKind::DeleteMarker);
        let made_for = birth.and_then(|birth| Some((birth.base.as_ref()?, birth.order.hlc)));
        made_for.is_some_and(|(expired, at)| self.id == marker_id(&self.key, expired, at))
    }

    /// Whether a lifecycle rule permanently deleted this version. For a version that is not deleted, whether it is a
    /// delete marker that a lifecycle rule created.
    pub fn is_by_lifecycle(&self) -> bool {
        match self.purged() {
            Some(purge) => purge.origin.is_lifecycle(),
            None => self.is_expiry_marker(),
        }
    }
}

/// Derives the ID of the delete marker for an expired version, which is the first half of a SHA-256.
fn marker_id(key: &str, expired: &Order, at: Hlc) -> VersionId {
    let mut hash = Sha256::new();
    hash.update(b"expired");
    hash.update(expired.hlc.bits().to_be_bytes());
    hash.update(expired.version_id.as_bytes());
    hash.update(at.bits().to_be_bytes());
    finish_id(hash, &expired.origin, key)
}

/// Finishes deriving a version ID: adds an origin and an object key to the hash, and uses the first half of the digest
/// as the ID.
pub(super) fn finish_id(mut hash: Sha256, origin: &Origin, key: &str) -> VersionId {
    // The origin has no fixed length, so the key comes last and after a zero byte.
    hash.update(origin.as_str().as_bytes());
    hash.update([0]);
    hash.update(key.as_bytes());
    let digest = hash.finalize();
    let (first, _) = digest.split_first_chunk::<16>().expect("a SHA-256 has 32 bytes");
    VersionId::from_bytes(*first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Stamp;

    fn order(millis: u64) -> Order {
        let version_id = VersionId::from_bytes([7; 16]);
        Order { hlc: Hlc::from_millis(millis), origin: Origin::new("ams"), version_id }
    }

    #[test]
    fn a_marker_is_known_by_its_id_and_differs_with_key_version_and_time() {
        let marker = |key, expired, at| Version::expiry_marker(key, &order(expired), Hlc::from_millis(at));
        let one = marker("k", 1, 9);
        assert_eq!(one, marker("k", 1, 9), "every site makes the same");
        assert!(one.is_expiry_marker() && one.is_by_lifecycle());
        for other in [marker("l", 1, 9), marker("k", 2, 9), marker("k", 1, 8)] {
            assert_ne!(one.id, other.id);
        }
        assert!(one.birth.as_ref().is_some_and(|birth| birth.order > order(1)), "it is above what it hides");
        let of_client = Version { id: VersionId::from_bytes([1; 16]), ..one.clone() };
        assert!(!of_client.is_expiry_marker());
        let removed = Version { purges: Stamp::new(Hlc::from_millis(10), Origin::new("ams")).into(), ..one };
        assert!(!removed.is_by_lifecycle(), "a client removed it");
    }
}
