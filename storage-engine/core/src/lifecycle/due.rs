//! Computes the lifecycle actions for the versions of one key: which is due, when, and by which rule.
//!
//! The actions and their dates depend only on the rules and the versions, so sites with the same rules and versions write the
//! same records. A store may add a delete marker long after its date, for example under a new rule. Clients could read the
//! object until then, so the actions on the hidden version wait until their days have also passed since that moment.
use super::{Lifecycle, Noncurrent, age_start};
use storage_model::version::{Hlc, Order, Tags, Version, VersionKind};

const DAY_MILLIS: u64 = 86_400_000;

/// The first midnight (UTC) that is more than `days` days after `millis`.
pub fn midnight_after(millis: u64, days: u32) -> u64 {
    (millis / DAY_MILLIS + u64::from(days) + 1).saturating_mul(DAY_MILLIS)
}

/// The lifecycle action to apply to a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Expires the current version: adds a delete marker or, in an unversioned bucket, deletes the version.
    Expire,
    /// Permanently deletes a noncurrent version.
    Purge,
    /// Permanently deletes a delete marker that has no older versions.
    RemoveMarker,
    /// Permanently deletes a delete marker that a lifecycle rule added, because it hides a version that arrived later from
    /// another site. That version becomes current again.
    Uncover,
}

/// A lifecycle action on one version, and the time at which it is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// The version as it was when the rules were evaluated.
    pub version: Version,
    pub order: Order,
    pub fate: Fate,
    /// When the action is due. The delete marker or deletion gets this timestamp, even if it is applied later.
    pub at: Hlc,
    /// The index of the lifecycle rule. `None` if the action corrects an earlier action, which was taken before a version
    /// arrived from another site.
    pub rule: Option<usize>,
    /// Whether a legal hold blocks the action until the hold is removed.
    pub is_held: bool,
}

/// A scheduled transition of a version's data to a tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    pub class: String,
    pub at: Hlc,
    /// The index of the lifecycle rule that causes the transition.
    pub rule: usize,
}

impl Lifecycle {
    /// Returns the lifecycle action for the current version of a key, or `None` if there is none. `versions` must be ordered
    /// newest first.
    pub fn latest_due<'v>(&self, versions: impl IntoIterator<Item = &'v Version>) -> Option<Due> {
        let mut history = History::new(self);
        let mut taken = versions.into_iter().map(|version| (version.is_live(), history.take(version)));
        taken.find(|(is_live, _)| *is_live)?.1
    }
}

/// Evaluates lifecycle rules over the versions of one key, which are passed in from newest to oldest.
pub struct History<'r> {
    rules: &'r Lifecycle,
    /// Delete markers above the latest version that were permanently deleted.
    removed: Vec<RemovedMarker>,
    /// The timestamp of the previously evaluated version, which is the next newer one. `None` at the start of the key.
    successor: Option<Hlc>,
    /// When the next version really became noncurrent, in Unix milliseconds.
    noncurrent_since: u64,
    /// The time by which a noncurrent version's days must have passed, in Unix milliseconds.
    until_millis: u64,
    /// The key's latest version, while it is a delete marker and no older version has been evaluated.
    marker: Option<Version>,
    /// The number of noncurrent versions evaluated so far, not counting delete markers.
    newer: u32,
}

struct RemovedMarker {
    order: Order,
    removed_at: Hlc,
    /// Whether a lifecycle rule removed this client's delete marker because the key had no older version.
    had_nothing_below: bool,
}

impl<'r> History<'r> {
    /// Starts the evaluation of one key.
    pub fn new(rules: &'r Lifecycle) -> Self {
        History::until(rules, u64::MAX)
    }

    /// Whether the next version is beyond the number of versions and days that a rule keeps.
    fn exceeds(&self, limit: Noncurrent) -> bool {
        self.newer >= limit.kept && midnight_after(self.noncurrent_since, limit.days) <= self.until_millis
    }

    /// Returns the earliest transition for `version`. Call it before passing that version to [`History::take`].
    pub fn transition(&self, version: &Version) -> Option<Transition> {
        let birth = version.birth.as_ref().filter(|birth| birth.size_bytes > 0 && version.is_live())?;
        let times = self.rules.rules.iter().enumerate().filter_map(|(number, rule)| {
            let (millis, class) = match self.successor {
                None => {
                    let (when, class) = rule.transition.as_ref()?;
                    (when.of(age_start(version, birth.order.hlc.millis())), class)
                }
                Some(newer_at) => {
                    let (when, class) = rule.noncurrent_transition.as_ref()?;
                    self.exceeds(*when)
                        .then(|| (midnight_after(age_start(version, newer_at.millis()), when.days), class))?
                }
            };
            let applies = rule.covers.has(version) && rule.is_large_enough(birth.size_bytes, class);
            applies.then_some((millis.min(MILLIS_MAX), number, class))
        });
        times.min().map(|(millis, rule, class)| Transition { class: class.clone(), at: Hlc::from_millis(millis), rule })
    }

    /// Evaluates the next older version of the key, which may already be deleted. Returns the resulting action, if any. The
    /// action applies to this version, or to the delete marker directly above it.
    pub fn take(&mut self, version: &Version) -> Option<Due> {
        let birth = version.birth.as_ref()?;
        let is_marker = birth.kind == VersionKind::DeleteMarker;
        if let Some(purge) = version.purged() {
            if is_marker && self.successor.is_none() {
                // The tombstone of a null version is dated at its removal, which may be later than the current version.
                let order = birth.base.as_ref().filter(|_| version.id.is_null()).unwrap_or(&birth.order);
                self.removed.push(RemovedMarker {
                    order: order.clone(),
                    removed_at: purge.hlc,
                    had_nothing_below: purge.origin.is_lifecycle() && !version.is_expiry_marker(),
                });
            }
            return None;
        }
        match self.successor.replace(birth.order.hlc) {
            None if is_marker => {
                self.marker = Some(version.clone());
                None
            }
            None => self.expire(version),
            Some(newer_at) => {
                let marker = self.marker.take();
                if !is_marker && let Some(uncovered) = marker.and_then(|marker| self.uncover(&marker, version)) {
                    return Some(uncovered);
                }
                let due = self.purge(version, newer_at);
                self.newer += u32::from(!is_marker);
                due
            }
        }
    }

    /// Finishes the evaluation of the key. Returns the removal of its delete marker, if no older version remains and a rule
    /// applies.
    pub fn end(self) -> Option<Due> {
        let marker = self.marker?;
        let born = marker.birth.as_ref()?.order.hlc.millis();
        let (at, rule) = self.rules.earliest(|rule| {
            let days = match rule.expires {
                _ if !self.rules.applies(rule, &marker) => None,
                // Within the window, a version that the marker hides may still arrive from a peer.
                _ if rule.removes_markers && rule.id == super::HISTORY_RULE => rule.noncurrent.map(|it| it.days),
                _ if rule.removes_markers => Some(0),
                Some(super::Expires::AfterDays(days)) => Some(days),
                _ => None,
            };
            days.map(|days| midnight_after(born, days))
        })?;
        action_for(&marker, Fate::RemoveMarker, at, Some(rule))
    }

    fn expire(&self, version: &Version) -> Option<Due> {
        let order = &version.birth.as_ref()?.order;
        // A delete marker that was removed for having no older version also hid this one, which had not been replicated yet.
        // A later restore of this version has undone that delete.
        let renewed_at = version.tags.as_ref().and_then(Tags::renewed_at);
        let still_hides = |marker: &RemovedMarker| marker.order > *order && Some(marker.order.hlc) > renewed_at;
        let hidden = self.removed.iter().filter(|marker| marker.had_nothing_below && still_hides(marker));
        let hidden = hidden.map(|marker| marker.order.hlc.max(order.hlc.next())).max();
        let (mut at, rule) = match hidden {
            Some(at) => (at, None),
            None => self.rules.expiry(version).map(|(at, rule)| (at, Some(rule)))?,
        };
        // A user who removed the expiry marker wants the object back, so it does not expire again before the next midnight.
        let id = |at| Version::expiry_marker(&version.key, order, at).id;
        while let Some(removed) = self.removed.iter().find(|marker| marker.order.version_id == id(at)) {
            at = Hlc::from_millis(midnight_after(removed.removed_at.max(at).millis(), 0));
        }
        action_for(version, Fate::Expire, at, rule)
    }

    fn purge(&self, version: &Version, newer_at: Hlc) -> Option<Due> {
        let (at, rule) = self.rules.earliest(|rule| {
            let limit = rule.noncurrent.filter(|limit| self.exceeds(*limit) && self.rules.applies(rule, version))?;
            Some(midnight_after(age_start(version, newer_at.millis()), limit.days))
        })?;
        action_for(version, Fate::Purge, at, Some(rule))
    }

    /// Returns the removal of an expiry marker that was created for a version older than `below`, and so hides `below` by
    /// mistake. Returns `None` if `below` was itself due by the time of the marker.
    fn uncover(&self, marker: &Version, below: &Version) -> Option<Due> {
        let (above, order) = (marker.birth.as_ref()?, &below.birth.as_ref()?.order);
        let was_unknown = marker.is_expiry_marker() && above.base.as_ref().is_some_and(|base| base < order);
        let is_due_too = self.rules.expiry(below).is_some_and(|(at, _)| at <= above.order.hlc);
        if was_unknown && !is_due_too { action_for(marker, Fate::Uncover, above.order.hlc, None) } else { None }
    }

    /// Starts an evaluation that leaves out the noncurrent versions whose days have not passed by `until_millis`.
    pub fn until(rules: &'r Lifecycle, until_millis: u64) -> History<'r> {
        History {
            rules,
            removed: Vec::new(),
            successor: None,
            noncurrent_since: 0,
            until_millis,
            marker: None,
            newer: 0,
        }
    }

    /// Evaluates a version like [`History::take`], given the time at which this store committed it.
    pub fn take_stored(&mut self, version: &Version, stored_millis: u64) -> Option<Due> {
        let due = self.take(version);
        if let Some(birth) = version.birth.as_ref().filter(|_| version.is_live()) {
            self.noncurrent_since = if version.is_expiry_marker() { stored_millis } else { birth.order.hlc.millis() };
        }
        due
    }
}

fn action_for(version: &Version, fate: Fate, at: Hlc, rule: Option<usize>) -> Option<Due> {
    let birth = version.birth.as_ref()?;
    let guards = version.guards();
    // Only a purge removes bytes. It is dated after the retention, or the drives would refuse it.
    let retained = guards.retention().filter(|_| fate != Fate::Expire).map(|retention| retention.until_millis);
    let free_at = retained.map_or(0, |until| until.div_ceil(DAY_MILLIS).saturating_mul(DAY_MILLIS));
    Some(Due {
        version: version.clone(),
        order: birth.order.clone(),
        fate,
        at: at.max(Hlc::from_millis(free_at.min(MILLIS_MAX))),
        rule,
        is_held: guards.is_held() && fate != Fate::Expire,
    })
}

/// The largest time, in Unix milliseconds, that a hybrid logical clock timestamp can hold.
pub(super) const MILLIS_MAX: u64 = (1 << 48) - 1;
