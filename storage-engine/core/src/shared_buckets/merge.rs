//! Decides what a store changes when it compares its own notice with a peer's.
//!
//! Only a tombstone deletes a bucket, and only an empty one that no claim binds. The absence of a bucket at the peer
//! means nothing.
use super::entry::{Generations, Register, Setting, SharedBucket, TOMBSTONES_MAX, includes, trim, union};
use super::notice::{Notice, Obstacle};
use std::collections::BTreeSet;

/// The next change that a store must make to follow a peer's bucket. The store applies steps until none is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Store these tombstones, which combine the local ones with those of the peer.
    Remember(Generations),
    /// Delete the bucket, provided that it is still empty.
    Delete,
    /// Create the bucket with this identity and these settings, or give them to the existing one.
    Write(SharedBucket),
    Refuse(Obstacle),
}

/// Whether the local bucket is in use, which decides if it may be deleted or replaced.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Whether the bucket is known to have neither versions nor incomplete multipart uploads.
    pub is_empty: bool,
    /// Whether the bucket is bound to some peer's bucket, so that replicas may be in flight to it.
    pub is_bound: bool,
    /// Whether the bucket or one of its copies may hold objects, and no common past with the peer's bucket is known.
    pub has_unrelated_objects: bool,
}

/// Returns the next change, if any. The `unmatched` users in `theirs` must be those of the local site.
pub fn next_step(ours: &Notice, theirs: &Notice, usage: Usage) -> Option<Step> {
    if !ours.agreed(theirs).receives {
        return None;
    }
    let tombstones = trim(union(&ours.tombstones, &theirs.tombstones), ours.bucket.as_ref());
    if !includes(&ours.tombstones, &tombstones) {
        return Some(Step::Remember(tombstones));
    }
    let offered = theirs.living(ours);
    // Object Lock is copied even if settings are not shared, because a copy without it could receive no more objects.
    let takes = |setting: Setting| ours.takes(theirs, setting) || setting == Setting::Lock && !ours.has_lock();
    let starts_with = |setting: Setting| setting.is_initial() || takes(setting);
    let Some(own) = &ours.bucket else {
        return offered.map(|offered| Step::Write(join(&SharedBucket::default(), offered, &starts_with)));
    };
    let joined = offered.filter(|offered| offered.is_same(own)).map(|offered| join(own, offered, &takes));
    if joined.as_ref().unwrap_or(own).is_deleted(&tombstones) {
        if ours.claimed.is_some() {
            let mut kept = own.clone();
            kept.revive(&tombstones);
            return (kept != *own).then_some(Step::Write(kept));
        }
        return Some(if usage.is_empty { Step::Delete } else { Step::Refuse(Obstacle::HoldsData) });
    }
    if let Some(joined) = joined {
        return (joined != *own).then_some(Step::Write(joined));
    }

    let offered = offered?;
    if own.team().zip(offered.team()).is_some_and(|(own, other)| own.is_same(&other)) {
        return Some(Step::Write(join(own, offered, &takes)));
    }
    let differences = differences(ours, theirs, own, offered);
    let was_revived = |bucket: &SharedBucket| bucket.ids.values().any(|generation| *generation > 0);
    // If either bucket was revived, or tombstones may have been dropped, one may be a predecessor of the other.
    let are_independent = !was_revived(own) && !was_revived(offered) && tombstones.len() < TOMBSTONES_MAX;
    // Of two unrelated buckets, only an empty one takes the first step, and the other then finds its own ID at the peer. One-way
    // replication into an existing bucket is fan-in, which the receiving site has asked for.
    let would_mix = usage.has_unrelated_objects && ours.agreed(theirs).sends;
    if differences.is_empty() && are_independent && !would_mix {
        return Some(Step::Write(join(own, offered, &takes)));
    }
    // An unused bucket, such as one that the configuration created on new drives, becomes a copy of the peer's. It gives
    // up its identity, or it would connect the peer's bucket with others that it has met.
    let is_unused = usage.is_empty && !usage.is_bound && !was_revived(own);
    let only_gains =
        differences.iter().all(|it| !matches!(it, Setting::Owner | Setting::Team) && !own.settings.contains_key(it));
    if is_unused && only_gains && (!differences.is_empty() || was_revived(offered)) {
        return Some(Step::Write(SharedBucket { ids: offered.ids.clone(), ..join(own, offered, &starts_with) }));
    }
    Some(Step::Refuse(Obstacle::Unrelated(differences)))
}

/// Returns the settings that keep two buckets from being merged. Equal texts differ if their names mean different users.
fn differences(ours: &Notice, theirs: &Notice, own: &SharedBucket, offered: &SharedBucket) -> BTreeSet<Setting> {
    let mut found = own.differences(offered);
    let registers = own.settings.iter().chain(&offered.settings);
    found.extend(registers.filter(|(_, it)| !it.unmatched.is_empty() || !it.former.is_empty()).map(|(it, _)| *it));
    let is_declared =
        |it: &Setting| *it != Setting::Team && (ours.declared.contains(it) || theirs.declared.contains(it));
    found.retain(|it| ours.compares(theirs, *it) && !is_declared(it));
    found
}

fn join(own: &SharedBucket, offered: &SharedBucket, takes: &dyn Fn(Setting) -> bool) -> SharedBucket {
    let mut settings = own.settings.clone();
    for (setting, sent) in &offered.settings {
        let held = own.settings.get(setting);
        let is_newer = takes(*setting) && held.is_none_or(|held| sent.rank() > held.rank());
        let mut next = match held {
            _ if is_newer => sent.clone(),
            Some(held) if held.rank() == sent.rank() && sent.text.is_some() => held.clone(),
            _ => continue,
        };
        // A user stays matched, and becomes so as soon as one peer that knows the user has the same one.
        if let Some(held) = held.filter(|held| held.digest == sent.digest) {
            next.unmatched.retain(|user| held.excludes(user) && sent.excludes(user));
        }
        settings.insert(*setting, next);
    }
    SharedBucket { ids: union(&own.ids, &offered.ids), settings }
}

/// Returns the local bucket with newer stamps for the claimed settings that the peer has overwritten but does not declare.
/// Only the peer's own writes count. A value that it relays may be a third site's declaration, and the two would take turns.
pub fn reasserted(ours: &Notice, theirs: &Notice) -> Option<SharedBucket> {
    let (claimed, origin) = ours.claimed.as_ref().zip(ours.origin.as_ref())?;
    let (own, other) = ours.living(theirs).zip(theirs.living(ours)).filter(|(own, other)| own.is_same(other))?;
    let mut next = own.clone();
    for setting in claimed.iter().filter(|setting| theirs.takes(ours, **setting)) {
        let Some(sent) = other.settings.get(setting) else { continue };
        let held = own.settings.get(setting).cloned().unwrap_or_default();
        if theirs.origin.as_ref() == Some(&sent.origin) && sent.digest != held.digest && sent.rank() > held.rank() {
            next.settings
                .insert(*setting, Register { hlc: sent.hlc.saturating_add(1), origin: origin.clone(), ..held });
        }
    }
    (next != *own).then_some(next)
}

/// Returns the local bucket after an operator has merged it with the peer's, whose settings win. They are written again by
/// `origin` no earlier than `hlc`, so that they also win at the sites that share the local bucket.
pub fn merged(ours: &Notice, theirs: &Notice, hlc: u64, origin: &str) -> Option<SharedBucket> {
    let (own, offered) = ours.bucket.as_ref().zip(theirs.living(ours))?;
    let mut next = join(own, offered, &|setting| ours.takes(theirs, setting));
    if ours.living(theirs).is_none() {
        next.ids = offered.ids.clone();
    }
    for setting in differences(ours, theirs, own, offered) {
        if setting != Setting::Lock && ours.takes(theirs, setting) {
            let hlc = next.settings.get(&setting).map_or(0, |last| last.hlc.saturating_add(1)).max(hlc);
            let value = offered.settings.get(&setting).cloned().unwrap_or_default();
            next.settings.insert(setting, Register { hlc, origin: origin.into(), ..value });
        }
    }
    Some(next)
}

/// Returns the local bucket after an operator has restored it from an archive, whose site ID is `origin`. It gains only the
/// settings that it lacks, and of those that the archive has chosen for itself only the owner and the encryption.
pub fn restored(ours: &Notice, theirs: &Notice, origin: &str) -> Option<SharedBucket> {
    let agreed = ours.agreed(theirs);
    let offered = theirs.living(ours).filter(|_| agreed.sends && ours.bucket.as_ref() == ours.living(theirs))?;
    let own = ours.bucket.clone().unwrap_or_default();
    let takes = |setting: Setting| {
        let is_shared = setting.is_initial() || agreed.settings && ours.compares(theirs, setting);
        let is_wanted =
            matches!(setting, Setting::Owner | Setting::Encryption) || offered.settings[&setting].origin != origin;
        is_shared && is_wanted && !own.settings.contains_key(&setting) && !ours.declared.contains(&setting)
    };
    Some(join(&own, offered, &takes))
}
