//! The CRDT merge (join) of two states of one version. It is commutative, associative and idempotent. The store and the
//! replicator both use it, and there are no other merge rules.
use super::{Birth, Version};

/// The result of merging another state into a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// Whether the merge changed the version.
    pub changed: bool,
    /// Whether two different versions had the same ID. The merge keeps the one that sorts higher, and an operator must
    /// investigate.
    pub equivocation: bool,
}

/// Merges `other` into `version`. Both must have the same key and version ID.
pub fn join(version: &mut Version, other: &Version) -> Joined {
    debug_assert_eq!(
        (&version.key, version.id),
        (&other.key, other.id),
        "only records of the same version can be merged"
    );
    let mut joined = Joined::default();
    // The null version is a register: the greatest order replaces the whole record, tags and purge included. Whoever applies
    // a replica keeps the loser under another ID first (`null.rs`).
    // Components without a birth belong to no record and lose to any.
    if version.id.is_null() && birth_order(version) != birth_order(other) {
        if birth_order(other) > birth_order(version) {
            *version = other.clone();
            joined.changed = true;
        }
        return joined;
    }
    let before = version.state_hash();
    if let Some(theirs) = &other.birth {
        match &version.birth {
            None => version.birth = Some(theirs.clone()),
            Some(ours) if ours == theirs => {}
            Some(ours) => {
                joined.equivocation = true;
                if rank(theirs) > rank(ours) {
                    version.birth = Some(theirs.clone());
                }
            }
        }
    }
    // The last writer wins. For equal stamps the contents are compared, so that all sites choose the same.
    if other.tags > version.tags {
        version.tags = other.tags.clone();
    }
    if other.access > version.access {
        version.access = other.access.clone();
    }
    // Guards and purges only accumulate; `guard.rs` derives from them which purge is in effect.
    version.later_guards.join(&other.later_guards);
    version.purges.join(&other.purges);
    version.unknown.join(&other.unknown);
    joined.changed = before != version.state_hash();
    joined
}

fn birth_order(version: &Version) -> Option<&super::Order> {
    version.birth.as_ref().map(|b| &b.order)
}

fn rank(birth: &Birth) -> (&super::Order, &Birth) {
    (&birth.order, birth)
}

/// Whether two versions of a key were written concurrently. They were if they come from different sites, and the site
/// that wrote `later` had not seen `earlier` or anything newer (as recorded in `later.base`).
pub fn is_conflict(later: &Birth, earlier: &Birth) -> bool {
    // The ID is left out, because it changes when a null version is displaced.
    let is_below = |base: &super::Order| (base.hlc, &base.origin) < (earlier.order.hlc, &earlier.order.origin);
    later.order > earlier.order
        && later.order.origin != earlier.order.origin
        && later.base.as_ref().is_none_or(is_below)
        // A version that a restore has put back has a new origin, which no base names.
        && [later, earlier].iter().all(|it| it.reinserted_at().is_none())
}

/// Returns the conflicts between a newly arrived version and the other `versions` of its key, as (later, earlier)
/// pairs.
pub fn conflicts<'a>(arrived: &Version, versions: &[&'a Version]) -> Vec<(&'a Version, &'a Version)> {
    // An arriving null version is held as the null version or in its displaced form.
    let is_same_write = |held: &&&Version| match &arrived.birth {
        Some(birth) if held.id.is_null() => birth_order(held) == Some(&birth.order),
        Some(_) => held.id == arrived.displaced_id().unwrap_or(arrived.id),
        None => false,
    };
    let Some(&ours) = versions.iter().find(is_same_write) else { return Vec::new() };
    let was_null = |version: &Version| version.id.is_null() || version.is_displaced();
    let conflict = |&other: &&'a Version| {
        let (later, earlier) = if birth_order(ours) > birth_order(other) { (ours, other) } else { (other, ours) };
        let (above, below) = (later.birth.as_ref()?, earlier.birth.as_ref()?);
        // The base of a null version may be an earlier write that it overwrote, which proves nothing.
        let are_rivals = above.order.origin != below.order.origin && was_null(later) && was_null(earlier);
        (are_rivals || is_conflict(above, below)).then_some((later, earlier))
    };
    versions.iter().filter_map(conflict).collect()
}
