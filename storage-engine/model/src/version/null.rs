//! Conflict resolution between null versions from different sites.
//!
//! A key has only one null version, but each site may have written its own before versioning was enabled. When two
//! meet, the newer one remains the null version. The older one is *displaced*: it is kept as a regular version whose ID
//! is derived from its key and order, so all sites choose the same ID without coordination.
//!
//! The derived ID also identifies one specific write of the null version, which `null` cannot. Later changes to that
//! write, such as tags, retention or deletion, are replicated under this ID.
use super::expiry::finish_id;
use super::{Birth, Order, Purges, Stamp, Version, VersionId};
use sha2::{Digest as _, Sha256};
use std::cmp::Ordering;

/// What a store does with a null version that arrives from another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The store already has this write, so the two states are merged.
    Join,
    /// The arriving version becomes the null version. `keep` is the previous null version under its derived ID, which
    /// must be stored first.
    Replace { keep: Option<Version> },
    /// The existing null version stays, and the arriving one is stored as this regular version with a derived ID.
    Displace(Version),
    /// The existing null version stays, and the arriving one is discarded because it was already overwritten or
    /// deleted.
    Drop,
}

/// Resolves the conflict between an `arriving` null version and the one that the store has (`held`).
///
/// If `arriving` is a permanent delete, it only removes the existing version if its author can have seen that version.
pub fn arrival(held: Option<&Version>, arriving: &Version) -> Arrival {
    let Some(theirs) = &arriving.birth else { return Arrival::Drop };
    let Some((held, ours)) = held.and_then(|held| Some((held, held.birth.as_ref()?))) else {
        return Arrival::Replace { keep: None };
    };
    match ours.order.cmp(&theirs.order) {
        Ordering::Equal => Arrival::Join,
        Ordering::Less => Arrival::Replace { keep: held.displaced().filter(|_| !is_delete_of(arriving, held)) },
        // A site overwrites its own null version, so this is a late copy of an earlier write.
        Ordering::Greater if ours.order.origin == theirs.order.origin || is_delete_of(held, arriving) => Arrival::Drop,
        Ordering::Greater => arriving.displaced().map_or(Arrival::Drop, Arrival::Displace),
    }
}

/// Whether `later` is a permanent delete of the live null version `earlier`.
///
/// A version that was ever locked is displaced instead. The tombstone of its displaced form records which locks the author of
/// the delete had seen, and so decides as for any other version.
fn is_delete_of(later: &Version, earlier: &Version) -> bool {
    let (Some(purge), Some(tombstone), Some(birth)) = (later.purged(), &later.birth, &earlier.birth) else {
        return false;
    };
    let has_seen_it = tombstone.order.origin == birth.order.origin || tombstone.base.as_ref() == Some(&birth.order);
    has_seen_it
        && earlier.is_live()
        && earlier.guards().is_empty()
        && (earlier.is_delete_marker() || !purge.removes_marker())
}

impl Version {
    /// Returns the derived version ID under which this null version is kept if a newer null version from another site
    /// replaces it. Returns `None` if this is not a null version.
    pub fn displaced_id(&self) -> Option<VersionId> {
        let birth = self.birth.as_ref().filter(|_| self.id.is_null())?;
        Some(derived_id(&self.key, &birth.order))
    }

    /// Converts this null version to a regular version with a derived ID. That form is kept when a newer null version
    /// from another site replaces this one. Returns `None` if this is not a null version.
    pub fn displaced(&self) -> Option<Version> {
        Some(self.with_id(self.displaced_id()?))
    }

    /// Whether this is a former null version, kept under a derived ID because a newer null version from another site
    /// replaced it.
    pub fn is_displaced(&self) -> bool {
        self.birth.as_ref().is_some_and(|birth| self.id == derived_id(&self.key, &birth.order))
    }

    /// Returns the other form in which another site may store the same write. For a null version, that is a regular
    /// version with the derived ID. For a former null version that has a derived ID, it is the null version.
    pub fn twin(&self) -> Option<Version> {
        self.displaced().or_else(|| self.is_displaced().then(|| self.with_id(VersionId::NULL)))
    }

    /// Returns the tombstone to write when a client overwrites or deletes this null version at `stamp`. The tombstone
    /// has the derived version ID under which other sites may keep the version. Returns `None` if this is not a null
    /// version.
    pub fn displaced_tombstone(&self, stamp: Stamp) -> Option<Version> {
        let purges = match self.purged() {
            Some(_) => self.purges.clone(),
            None => Purges::one(self.guards(), stamp.removing(self)),
        };
        let later_guards = self.later_guards.clone();
        Some(Version { purges, later_guards, ..Version::blank(&self.key, self.displaced_id()?) })
    }

    /// Returns a change that applies this version's tags, ACL and Object Lock state to the null version given as
    /// `null`.
    pub fn as_change_to(&self, null: &Version) -> Version {
        Version { id: null.id, birth: null.birth.clone(), purges: Purges::default(), ..self.clone() }
    }

    fn with_id(&self, id: VersionId) -> Version {
        let renamed = |birth: &Birth| Birth { order: Order { version_id: id, ..birth.order.clone() }, ..birth.clone() };
        Version { id, birth: self.birth.as_ref().map(renamed), ..self.clone() }
    }
}

/// Returns the ID of a displaced null version: the first half of a SHA-256 of the key and of when and where the version
/// was written. Part of the replication protocol.
fn derived_id(key: &str, order: &Order) -> VersionId {
    let mut hash = Sha256::new();
    hash.update(b"displaced");
    hash.update(order.hlc.bits().to_be_bytes());
    finish_id(hash, &order.origin, key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{Guards, Hlc, Origin, VersionKind};

    fn stamp(millis: u64, origin: &str) -> Stamp {
        Stamp::new(Hlc::from_millis(millis), Origin::new(origin))
    }

    fn null(millis: u64, origin: &str, kind: VersionKind) -> Version {
        let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new(origin), version_id: VersionId::NULL };
        Version { birth: Some(Birth::blank(order, kind)), ..Version::blank("ledger", VersionId::NULL) }
    }

    fn object(millis: u64, origin: &str) -> Version {
        null(millis, origin, VersionKind::Object)
    }

    /// The record that deletes the null version `of`.
    fn tombstone(millis: u64, origin: &str, of: &Version) -> Version {
        let mut version = null(millis, origin, VersionKind::DeleteMarker);
        version.birth.as_mut().unwrap().base = of.birth.as_ref().map(|birth| birth.order.clone());
        Version { purges: stamp(millis, origin).removing(of).into(), ..version }
    }

    #[test]
    fn both_sites_keep_the_older_write_under_the_same_id() {
        let (older, newer) = (object(1, "fra"), object(2, "ams"));
        let kept = older.displaced().unwrap();
        assert_eq!(arrival(Some(&older), &newer), Arrival::Replace { keep: Some(kept.clone()) });
        assert_eq!(arrival(Some(&newer), &older), Arrival::Displace(kept.clone()));
        assert!(kept.is_displaced() && !older.is_displaced());
        assert_eq!((kept.twin(), older.twin()), (Some(older), Some(kept)));
    }

    #[test]
    fn the_derived_id_never_changes_between_releases() {
        assert_eq!(object(1, "fra").displaced_id().unwrap().to_string(), "5f82e17c2f622f47a7c0d5bc6a608347");
    }

    #[test]
    fn a_delete_removes_only_what_its_author_had_seen() {
        let (of_fra, of_ams) = (object(1, "fra"), object(2, "ams"));
        let deleted = tombstone(5, "fra", &of_fra);
        assert_eq!(arrival(Some(&of_fra), &deleted), Arrival::Replace { keep: None });
        assert_eq!(arrival(Some(&of_ams), &deleted), Arrival::Replace { keep: of_ams.displaced() });
        assert_eq!(arrival(Some(&deleted), &of_ams), Arrival::Displace(of_ams.displaced().unwrap()));
        let seen = tombstone(5, "fra", &of_ams);
        assert_eq!(arrival(Some(&of_ams), &seen), Arrival::Replace { keep: None });
        assert_eq!(arrival(Some(&seen), &of_ams), Arrival::Drop);
    }

    #[test]
    fn neither_an_overwrite_nor_the_removal_of_a_marker_deletes_data() {
        let first = object(1, "fra");
        let undeleted = tombstone(5, "fra", &null(2, "fra", VersionKind::DeleteMarker));
        for later in [object(2, "fra"), undeleted] {
            assert_eq!(arrival(Some(&first), &later), Arrival::Replace { keep: first.displaced() });
            assert_eq!(arrival(Some(&later), &first), Arrival::Drop);
        }
    }

    #[test]
    fn a_locked_version_survives_its_delete() {
        let held = Version { later_guards: Guards::default().hold(true, &stamp(2, "ams")), ..object(1, "fra") };
        let deleted = tombstone(5, "fra", &held);
        assert_eq!(arrival(Some(&held), &deleted), Arrival::Replace { keep: held.displaced() });
        let at_ams = tombstone(5, "ams", &held);
        assert_eq!(arrival(Some(&at_ams), &held), Arrival::Displace(held.displaced().unwrap()));
    }
}
