//! Computes the lifecycle actions for the versions of one key: which is due, when, and by which rule.
//!
//! The result depends only on the rules and the versions, not on the site or the current time. Sites with the same rules
//! and versions therefore reach the same decisions.
use super::Lifecycle;
use crate::version::{Hlc, Order, Version, VersionKind};

const DAY_MILLIS: u64 = 86_400_000;

/// The first midnight (UTC) that is more than `days` days after `millis`.
pub fn midnight_after(millis: u64, days: u32) -> u64 {
    (millis / DAY_MILLIS + u64::from(days) + 1).saturating_mul(DAY_MILLIS)
}

/// What becomes of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is the latest of its key: a delete marker comes above it or, in a bucket without versioning, it is deleted.
    Expire,
    /// It is not the latest: it is deleted for good.
    Purge,
    /// A delete marker with no version below it: it is deleted for good.
    RemoveMarker,
    /// A marker of a lifecycle that hides a version it was not made for, which came later from another site. It is
    /// deleted for good, and the key reads as that version again.
    Uncover,
}

/// A version that goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// As it was taken.
    pub version: Version,
    pub order: Order,
    pub fate: Fate,
    /// When it goes. This is the date of the marker, or of the purge, whenever that is made.
    pub at: Hlc,
    /// The number of the rule; `None`: the lifecycle repairs what an earlier decision could not know.
    pub rule: Option<usize>,
    /// A legal hold forbids it until somebody lifts the hold.
    pub is_held: bool,
}

/// When the bytes of a version move to a tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    pub class: String,
    pub at: Hlc,
    /// The number of the rule.
    pub rule: usize,
}

impl Lifecycle {
    /// What becomes of the latest of these versions of one key, which are given newest first; `None`: it stays.
    pub fn latest_due<'v>(&self, versions: impl IntoIterator<Item = &'v Version>) -> Option<Due> {
        let mut history = History::new(self);
        let mut taken = versions.into_iter().map(|version| (version.is_live(), history.take(version)));
        taken.find(|(is_live, _)| *is_live)?.1
    }
}

/// The versions of one key, taken from the newest to the oldest.
pub struct History<'r> {
    rules: &'r Lifecycle,
    /// Delete markers above the latest version that were deleted for good.
    removed: Vec<RemovedMarker>,
    /// When the version above the next one was written; `None`: the next one is the latest.
    successor: Option<Hlc>,
    /// The latest version if it is a delete marker and nothing below it was taken yet.
    marker: Option<Version>,
    /// Objects taken below the latest version.
    newer: u32,
}

struct RemovedMarker {
    order: Order,
    removed_at: Hlc,
    /// A lifecycle removed a client's marker because nothing was below it.
    had_nothing_below: bool,
}

impl<'r> History<'r> {
    /// No version was taken yet.
    pub fn new(rules: &'r Lifecycle) -> Self {
        History { rules, removed: Vec::new(), successor: None, marker: None, newer: 0 }
    }

    /// The first transition that covers the version that is taken next.
    pub fn transition(&self, version: &Version) -> Option<Transition> {
        let birth = version.birth.as_ref().filter(|birth| birth.size_bytes > 0 && version.is_live())?;
        let times = self.rules.rules.iter().enumerate().filter_map(|(number, rule)| {
            let (millis, class) = match self.successor {
                None => rule.transition.as_ref().map(|(when, class)| (when.of(birth.order.hlc.millis()), class))?,
                Some(newer_at) => {
                    let (when, class) = rule.noncurrent_transition.as_ref()?;
                    (self.newer >= when.kept).then(|| (midnight_after(newer_at.millis(), when.days), class))?
                }
            };
            let applies = rule.covers.has(version) && rule.is_large_enough(birth.size_bytes, class);
            applies.then_some((millis.min(MILLIS_MAX), number, class))
        });
        times.min().map(|(millis, rule, class)| Transition { class: class.clone(), at: Hlc::from_millis(millis), rule })
    }

    /// Takes the next older version, which may be deleted already. Returns what goes, now that this one is known.
    pub fn take(&mut self, version: &Version) -> Option<Due> {
        let birth = version.birth.as_ref()?;
        let is_marker = birth.kind == VersionKind::DeleteMarker;
        if let Some(purge) = version.purged() {
            if is_marker && self.successor.is_none() {
                self.removed.push(RemovedMarker {
                    order: birth.order.clone(),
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

    /// All versions were taken. Returns the marker that has nothing below it, if it goes.
    pub fn end(self) -> Option<Due> {
        let marker = self.marker?;
        let born = marker.birth.as_ref()?.order.hlc.millis();
        let (at, rule) = self.rules.earliest(|rule| {
            let days = match rule.expires {
                _ if !rule.covers.has(&marker) => None,
                _ if rule.removes_markers => Some(0),
                Some(super::Expires::AfterDays(days)) => Some(days),
                _ => None,
            };
            days.map(|days| midnight_after(born, days))
        })?;
        due(&marker, Fate::RemoveMarker, at, Some(rule))
    }

    fn expire(&self, version: &Version) -> Option<Due> {
        let order = &version.birth.as_ref()?.order;
        // A marker that is gone because nothing was below it hid this version as well, which was not here yet.
        let hidden = self.removed.iter().filter(|marker| marker.had_nothing_below && marker.order > *order);
        let hidden = hidden.map(|marker| marker.order.hlc.max(order.hlc.next())).max();
        let (mut at, rule) = match hidden {
            Some(at) => (at, None),
            None => self.rules.expiry(version).map(|(at, rule)| (at, Some(rule)))?,
        };
        // Whoever removed the marker wants the object back, at least until the next midnight.
        let id = |at| Version::expiry_marker(&version.key, order, at).id;
        while let Some(removed) = self.removed.iter().find(|marker| marker.order.version_id == id(at)) {
            at = Hlc::from_millis(midnight_after(removed.removed_at.max(at).millis(), 0));
        }
        due(version, Fate::Expire, at, rule)
    }

    fn purge(&self, version: &Version, newer_at: Hlc) -> Option<Due> {
        let (at, rule) = self.rules.earliest(|rule| {
            let limit = rule.noncurrent.filter(|limit| self.newer >= limit.kept && rule.covers.has(version))?;
            Some(midnight_after(newer_at.millis(), limit.days))
        })?;
        due(version, Fate::Purge, at, Some(rule))
    }

    /// Removes the marker above this version if it was made for an older one, unless this one is due as early.
    fn uncover(&self, marker: &Version, below: &Version) -> Option<Due> {
        let (above, order) = (marker.birth.as_ref()?, &below.birth.as_ref()?.order);
        let was_unknown = marker.is_expiry_marker() && above.base.as_ref().is_some_and(|base| base < order);
        let is_due_too = self.rules.expiry(below).is_some_and(|(at, _)| at <= above.order.hlc);
        if was_unknown && !is_due_too { due(marker, Fate::Uncover, above.order.hlc, None) } else { None }
    }
}

fn due(version: &Version, fate: Fate, at: Hlc, rule: Option<usize>) -> Option<Due> {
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

/// The last millisecond that a clock reading has room for.
pub(super) const MILLIS_MAX: u64 = (1 << 48) - 1;
