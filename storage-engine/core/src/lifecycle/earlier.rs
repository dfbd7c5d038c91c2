//! Exempts a bucket's earlier history from its history window. Pure.
//!
//! A version belongs to the earlier history if it was already noncurrent when the window began. The date of the next version
//! cannot decide that, because the versions in between expire. So a version from before the window expires only with evidence
//! that it was still current afterwards: a later write that names it as its base. Losing that evidence keeps the version.
use super::{Amount, Due, Fate};
use storage_model::version::{Hlc, Order, Version};

/// The versions that a history window must not expire, because they were already noncurrent when the window began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierHistory {
    /// The index of the history window's rule.
    pub rule: usize,
    pub until: Hlc,
}

/// Removes the actions on the earlier history from those of one key. It takes the versions from newest to oldest.
pub struct Sieve {
    earlier: Option<EarlierHistory>,
    /// The previously evaluated version, which is the next newer one. It may have been deleted since.
    successor: Option<Successor>,
    /// An action that applies only if the key has no older version.
    undecided: Option<Due>,
    spared: Amount,
}

/// The write that made a version noncurrent.
struct Successor {
    order: Order,
    base: Option<Order>,
    /// When the write made the older versions noncurrent.
    effective: Hlc,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Expires,
    Stays,
    ExpiresIfOldest,
}

impl Sieve {
    /// Starts filtering the actions of one key. Without an earlier history, every action passes.
    pub fn new(earlier: Option<EarlierHistory>) -> Sieve {
        Sieve { earlier, successor: None, undecided: None, spared: Amount::default() }
    }

    /// Takes the next older version, the time at which this store committed it, and the action that it caused.
    /// Returns the action if it applies.
    pub fn take(&mut self, version: &Version, stored_millis: u64, due: Option<Due>) -> Option<Due> {
        let Some(earlier) = self.earlier else { return due };
        let Some(birth) = &version.birth else { return due };

        // An expiry marker is dated when its object was due, which can be long before a rule hid it.
        let effective = if version.is_expiry_marker() { Hlc::from_millis(stored_millis) } else { birth.order.hlc };
        let this = Successor { order: birth.order.clone(), base: birth.base.clone(), effective };
        let successor = self.successor.replace(this);
        if version.is_live()
            && let Some(newer) = self.undecided.take()
        {
            self.spared += Amount::of(&newer.version);
        }

        let due = due?;
        if due.fate != Fate::Purge || due.rule != Some(earlier.rule) {
            return Some(due);
        }
        match decide_expiry(&due.order, successor.as_ref(), earlier.until) {
            Verdict::Expires => return Some(due),
            Verdict::Stays => self.spared += Amount::of(&due.version),
            Verdict::ExpiresIfOldest => self.undecided = Some(due),
        }
        None
    }

    /// Finishes the evaluation of a key. `marker` is the removal of its last delete marker, if one is due. Returns the
    /// remaining action that applies, and the amount of versions that were exempted.
    pub fn end(self, marker: Option<Due>) -> (Option<Due>, Amount) {
        // The versions that such a marker hides may still be on their way from a peer.
        let is_earlier = |due: &Due| {
            let is_before = self.earlier.is_some_and(|it| due.rule == Some(it.rule) && due.order.hlc <= it.until);
            is_before && !due.version.is_expiry_marker()
        };
        let marker = marker.filter(|due| !is_earlier(due));
        (self.undecided.or(marker), self.spared)
    }
}

/// Decides whether the window may expire a noncurrent version.
fn decide_expiry(version: &Order, successor: Option<&Successor>, until: Hlc) -> Verdict {
    if version.hlc > until {
        return Verdict::Expires;
    }
    let Some(successor) = successor.filter(|it| it.effective > until) else { return Verdict::Stays };
    let Some(base) = &successor.base else { return Verdict::Stays };

    // An external store does not say which version a write replaced, so its versions name themselves as their base. The only
    // version that the key had from before the window was then the current one.
    let is_base_unknown = base.version_id == successor.order.version_id;
    if is_base_unknown {
        let is_of_same_store = version.origin == successor.order.origin;
        return if is_of_same_store { Verdict::ExpiresIfOldest } else { Verdict::Stays };
    }

    let had_version_between = base > version;
    if had_version_between { Verdict::Stays } else { Verdict::Expires }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::{History, Lifecycle, midnight_after};
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use storage_model::version::{Birth, Origin, VersionId, VersionKind};

    const DAY: u64 = 86_400_000;
    const WINDOW_DAYS: u32 = 30;
    const BEGAN: u64 = 1_000 * DAY + 1;

    /// Returns the versions of a key that was written on these days, newest first.
    fn written(days: &BTreeSet<u64>, is_external: bool) -> Vec<Version> {
        let mut versions: Vec<Version> = Vec::new();
        for day in days {
            let version_id = VersionId::from_bytes(u128::from(*day).to_be_bytes());
            let order = Order { hlc: Hlc::from_millis(day * DAY), origin: Origin::new("fra"), version_id };
            let base = if is_external {
                Some(Order { hlc: order.hlc.before(), ..order.clone() })
            } else {
                versions.first().and_then(|it| Some(it.birth.as_ref()?.order.clone()))
            };
            let birth = Birth { base, ..Birth::blank(order, VersionKind::Object) };
            versions.insert(0, Version { birth: Some(birth), ..Version::blank("key", version_id) });
        }
        versions
    }

    fn day_of(version: &Version) -> u64 {
        version.birth.as_ref().unwrap().order.hlc.millis() / DAY
    }

    /// Scans on each of these days. What expires leaves no tombstone, as if they were collected at once.
    fn scan(mut versions: Vec<Version>, days: impl Iterator<Item = u64>) -> BTreeSet<u64> {
        let mut rules = Lifecycle::default();
        rules.add_history_window(WINDOW_DAYS);
        for day in days {
            let mut history = History::until(&rules, day * DAY);
            let mut sieve = Sieve::new(Some(EarlierHistory { rule: 0, until: Hlc::from_millis(BEGAN) }));
            let mut due = Vec::new();
            for version in versions.iter().filter(|it| day_of(it) <= day) {
                let stored_millis = day_of(version) * DAY;
                due.extend(sieve.take(version, stored_millis, history.take_stored(version, stored_millis)));
            }
            due.extend(sieve.end(history.end()).0);
            versions.retain(|version| due.iter().all(|it| it.version.id != version.id));
        }
        versions.iter().map(day_of).collect()
    }

    proptest! {
        #[test]
        fn exactly_the_versions_that_were_noncurrent_before_the_window_outlive_it(
            days in proptest::collection::btree_set(900..1_100u64, 1..8),
            last_day in 1_100..1_140u64,
        ) {
            let ordered = Vec::from_iter(days.iter().copied());
            let mut expected = BTreeSet::from([*days.last().unwrap()]);
            for pair in ordered.windows(2) {
                let hidden_millis = pair[1] * DAY;
                if hidden_millis <= BEGAN || midnight_after(hidden_millis, WINDOW_DAYS) > last_day * DAY {
                    expected.insert(pair[0]);
                }
            }
            prop_assert_eq!(scan(written(&days, false), 1_000..=last_day), expected);
        }
    }

    #[test]
    fn a_version_stays_after_a_client_has_deleted_the_one_that_hid_it() {
        let mut versions = written(&[900, 950, 1_010, 1_020].into(), false);
        versions.retain(|it| day_of(it) != 950);
        assert_eq!(scan(versions, 1_000..1_100), [900, 1_020].into());
    }

    #[test]
    fn a_key_of_an_external_store_loses_its_only_earlier_version_but_no_history() {
        assert_eq!(scan(written(&[900, 1_010].into(), true), 1_000..1_100), [1_010].into());
        assert_eq!(scan(written(&[900, 950, 1_010, 1_020].into(), true), 1_000..1_100), [900, 950, 1_020].into());
    }
}
