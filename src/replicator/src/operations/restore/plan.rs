//! Decides what a restore does to each key, and what speaks against it. Pure.
use super::key_history::{KeyHistory, is_cover, object, reads_alike, size};
use isthmus_report::history::exact_time;
use isthmus_report::restore::{RestoreCounts, RestoreReport, SAMPLES_MAX};
use storage_model::version::{Order, Version};
use storage_object::recovery_window::{self, Entry, Incarnation};

/// What a restore brings back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The deleted objects. All other changes stay.
    Deleted,
    /// The current object of each key.
    Current,
    /// Also the noncurrent versions that were permanently deleted.
    Versions,
}

/// The purpose of one pass of a restore over its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// The pass plans the restore, or writes for the first time.
    First,
    /// The pass undoes the changes that a returning peer has brought. The first pass ended at `written_at`.
    Again { written_at: u64 },
    /// The pass compares the keys with the restored time. The first pass ended at `written_at`.
    Compare { written_at: u64 },
}

/// What the decision on a key depends on, apart from its history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub scope: Scope,
    pub pass: Pass,
    /// The present time, in Unix milliseconds.
    pub now: u64,
    /// Whether an object that only delete markers hide may come back by their removal.
    pub may_remove_markers: bool,
}

/// Why a key is left as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Skip {
    #[error("a change is dated after the start of the restore; to undo that too, restore to this exact time again")]
    Changed,
    #[error("it is dated in the future, so it was written under a wrong clock")]
    Future,
    #[error("the data of its version is not at this site; try --from with the site that wrote it")]
    Gone,
    #[error("{0}")]
    Failed(String),
}

/// What a restore does to one key.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// The key has no object, and needs none.
    Absent,
    Keep,
    Skip(Skip),
    Write(Write),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Write {
    /// The noncurrent versions to add again once the current one is right, the oldest first.
    pub earlier: Vec<Version>,
    /// The version that clients must read, or `None` to delete the key.
    pub source: Option<Version>,
    pub method: Method,
    /// The current version or marker, on which the write depends.
    pub expected: Option<Order>,
    pub effect: Effect,
    /// Whether at most the noncurrent versions remain to be written.
    pub is_current_right: bool,
    /// Whether an earlier attempt has made this write.
    pub is_done: bool,
}

impl Write {
    /// Whether the object comes back under its own version ID, or stays under its present one. A delete changes no ID either.
    pub fn keeps_version_id(&self) -> bool {
        self.source.is_none() || self.method != Method::Add
    }
}

/// How a key gets its current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// It had that state when the restore began.
    Keep,
    RemoveMarkers,
    /// It gets a copy or a delete marker.
    Add,
}

/// What a write changes for a client that reads the key, compared with when the restore began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Reverts,
    Undeletes,
    Deletes,
    /// The write only brings back earlier versions.
    None,
}

/// A step, and what the plan must say about its key.
pub(super) struct Decision {
    pub step: Step,
    pub versions_left_out: u64,
    pub is_uncertain: bool,
}

/// Decides on a key. `source` and `target` are the same, unless the restore writes to another bucket.
pub(super) fn decide(source: &KeyHistory, target: &KeyHistory, context: Context) -> Decision {
    let step = step(source, target, context);
    let returned = if let Step::Write(write) = &step { write.earlier.len() as u64 } else { 0 };
    let versions_left_out = if context.scope == Scope::Deleted { 0 } else { source.missing.len() as u64 - returned };
    Decision { step, versions_left_out, is_uncertain: source.is_uncertain }
}

fn step(source: &KeyHistory, target: &KeyHistory, context: Context) -> Step {
    let Context { scope, pass, now, may_remove_markers } = context;
    let before = object(&target.at_start);
    let current = object(&target.current);
    let unchanged = if current.is_some() { Step::Keep } else { Step::Absent };

    // An undelete concerns only the keys that had lost their object when it began.
    let wanted = object(if scope == Scope::Deleted { &source.last_object } else { &source.then });
    let was_deleted = object(&source.at_start).is_none() && wanted.is_some();
    if scope == Scope::Deleted && !was_deleted {
        return unchanged;
    }

    // A restore can wait for a peer for days. Lifecycle rules go on meanwhile, and what they expire is not damage.
    let expired_at = target.current.as_ref().filter(|it| it.version.is_expiry_marker()).map(Entry::added_at);
    let has_expired_since_first_pass = match pass {
        Pass::First => false,
        Pass::Again { written_at } | Pass::Compare { written_at } => expired_at.is_some_and(|at| at > written_at),
    };
    if has_expired_since_first_pass {
        return unchanged;
    }

    // The earlier versions need a newer one above them at every site, and expiry markers are not replicated.
    let earlier = if scope == Scope::Versions { &source.earlier[..] } else { &[] };
    let newest_earlier = earlier.first().and_then(|it| it.birth.as_ref()).map(|birth| birth.order.hlc);
    let hides_earlier =
        |it: &Entry| !it.version.is_expiry_marker() && it.order().map(|order| order.hlc) > newest_earlier;
    let has_room_below = earlier.is_empty() || target.current.as_ref().is_some_and(hides_earlier);

    // A key that an earlier attempt has restored still counts as a write, so that the counts survive a crash.
    let is_current_right = reads_alike(wanted, current) && has_room_below;
    let is_done = is_current_right && earlier.is_empty();
    let effect = match (before, wanted) {
        _ if reads_alike(wanted, before) => Effect::None,
        (_, None) => Effect::Deletes,
        (None, Some(_)) => Effect::Undeletes,
        (Some(_), Some(_)) => Effect::Reverts,
    };
    if is_done && effect == Effect::None {
        return unchanged;
    }

    let is_as_before = before.map(Entry::order) == current.map(Entry::order);
    if !is_current_right {
        // What a client has written since the restore began is newer than the user's decision, so it stays.
        // An expiry is not a client's write, and neither is a cover or the restore's own removal of a marker.
        let was_covered = current.is_some_and(is_cover) && reads_alike(before, current);
        let was_replaced = !is_as_before && expired_at.is_none() && !was_covered && !target.was_unhidden;
        if target.has_later_write || was_replaced {
            let is_in_future = target.current.as_ref().is_some_and(|it| it.added_at() > now);
            return Step::Skip(if is_in_future { Skip::Future } else { Skip::Changed });
        }

        // An older version must not stand in for one whose data never arrived.
        if wanted.is_some_and(|it| !it.has_data) {
            return Step::Skip(Skip::Gone);
        }
    }

    // The first pass has dealt with every key that the returning peer has not changed.
    let has_late_arrival = source.has_late_arrival || target.has_late_arrival;
    if !is_done && matches!(pass, Pass::Again { .. }) && !has_late_arrival {
        return unchanged;
    }

    // An object that expires during the first pass was there when the restore began, and still needs a write.
    let has_vanished = effect == Effect::None && current.is_none() && wanted.is_some();
    let effect = if has_vanished { Effect::Reverts } else { effect };

    let can_unhide = may_remove_markers && wanted.is_some_and(|it| target.only_markers_hide(it) && hides_earlier(it));
    let was_unhidden = is_current_right && wanted.is_some() && wanted.map(Entry::order) == current.map(Entry::order);
    let method = if is_current_right && is_as_before {
        Method::Keep
    } else if can_unhide || was_unhidden {
        Method::RemoveMarkers
    } else {
        Method::Add
    };

    Step::Write(Write {
        earlier: earlier.iter().rev().cloned().collect(),
        source: wanted.map(|it| it.version.clone()),
        method,
        expected: target.current.as_ref().and_then(Entry::order).cloned(),
        effect,
        is_current_right,
        is_done,
    })
}

impl Step {
    /// Says how the key differs from the restored time, if it does.
    pub fn difference(&self) -> Option<String> {
        match self {
            Step::Absent | Step::Keep | Step::Write(Write { is_done: true, .. }) => None,
            Step::Skip(why) => Some(why.to_string()),
            Step::Write(_) => Some("it has changed since it was checked; restore to this exact time again".into()),
        }
    }

    /// Whether the key has the object that it should have.
    pub fn has_right_object(&self) -> bool {
        matches!(self, Step::Keep | Step::Write(Write { is_done: true, source: Some(_), .. }))
    }
}

pub(super) fn count(counts: &mut RestoreCounts, key: &str, step: &Step) {
    match step {
        Step::Absent => {}
        Step::Keep => counts.unchanged += 1,
        Step::Skip(why) => {
            counts.skipped += 1;
            if counts.samples.len() < SAMPLES_MAX {
                counts.samples.insert(key.into(), why.to_string());
            }
        }
        Step::Write(write @ Write { earlier, source, effect, .. }) => {
            match effect {
                Effect::Reverts => counts.reverted += 1,
                Effect::Undeletes => counts.undeleted += 1,
                Effect::Deletes => counts.deleted += 1,
                Effect::None => counts.unchanged += u64::from(source.is_some()),
            }
            counts.versions += earlier.len() as u64;
            let copied = source.iter().filter(|_| !write.keeps_version_id());
            counts.bytes += earlier.iter().chain(copied).map(size).sum::<u64>();
        }
    }
}

/// Of the buckets that have had one name, returns the one that had it at `time`, or last before. `all` begins with the oldest.
pub(super) fn incarnation_at(all: &[Incarnation], time: u64) -> Option<&Incarnation> {
    recovery_window::incarnation_at(all, time, |it| it.created_millis)
}

/// Lists the signs that a plan is not what its author meant.
pub(super) fn objections(report: &RestoreReport, complete_since: Option<u64>) -> Vec<String> {
    let RestoreReport { plan, request, .. } = report;
    let mut objections = Vec::new();

    // Undeleting replaces nothing, so an incomplete history is no reason to refuse it.
    if let Some(since) = complete_since
        && report.to < since
        && !request.undelete
    {
        objections.push(format!("the earliest time that can be restored completely is {}", exact_time(since)));
    }

    // A plan that only skips keys changes nothing, and already says why.
    let leaves_no_objects = plan.reverted + plan.undeleted + plan.unchanged + plan.versions == 0;
    let only_skips = plan.skipped > 0 && plan.deleted == 0;
    if leaves_no_objects && !only_skips {
        objections.push("the result has no objects; check the time and the prefix".into());
    }

    let is_into_other_bucket = request.target() != request.bucket;
    if is_into_other_bucket && plan.reverted + plan.deleted > 0 {
        objections.push(format!("bucket {} has other objects, which are replaced or deleted", request.target()));
    }
    objections
}

#[cfg(test)]
mod tests;
