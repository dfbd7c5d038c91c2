//! [`KeepSetting`]: what a bucket keeps, as a state-based CRDT that its sites exchange. It is stored and sent as JSON, so no
//! name may change.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most sites whose lengths are recorded, and the longest name of one. They bound what a peer can make a store write.
const SITES_MAX: usize = 32;
const SITE_BYTES_MAX: usize = 64;
/// The longest window that a resource can set.
const DAYS_MAX: u32 = 99_999;

/// What a bucket keeps, as far as that is the same at all of its sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeepSetting {
    /// Whether anybody has asked for versioning, so that no window expires the old versions. This is never withdrawn.
    pub is_versioning_requested: bool,
    /// Whether GetBucketVersioning reports versioning that an earlier release has enabled. Only a new copy takes this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_earlier_versioning: bool,
    /// Whether the bucket came from an earlier release that has yet to say if its versions must stay. Only a new copy takes this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_doubt: bool,
    #[serde(skip_serializing_if = "Lengths::is_empty")]
    pub lengths: Lengths,
}

impl KeepSetting {
    /// Returns the value without the lengths that any site but this one has written.
    pub fn of_site(&self, site: &str) -> KeepSetting {
        let mut part = self.clone();
        for lengths in [&mut part.lengths.chosen, &mut part.lengths.minimums] {
            lengths.retain(|writer, _| writer == site);
        }
        part
    }

    /// Merges a peer's value. Unless the peer `may_shorten` the window, its lengths count only where they keep more.
    pub fn merge(&mut self, theirs: &KeepSetting, may_shorten: bool) {
        self.is_versioning_requested |= theirs.is_versioning_requested;

        let Lengths { chosen, minimums } = &mut self.lengths;
        if may_shorten {
            // Being replaced is a later state of the same write.
            merge_by(chosen, &theirs.lengths.chosen, |_, it| (it.hlc, it.days.is_none(), it.days));
        }

        // A minimum that has ended must not hide one that still counts.
        let by_days = |site: &str, it: Length| (!has_ended(chosen, site, it), it.days, it.hlc);
        merge_by(minimums, &theirs.lengths.minimums, by_days);
        if !may_shorten {
            merge_by(minimums, theirs.lengths.chosen.iter().filter(|(_, it)| it.days.is_some()), by_days);
        }
    }
}

/// The lengths that sites have given the bucket's own recovery window: a multi-value register, read as its longest value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lengths {
    /// The last write of each site.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    chosen: BTreeMap<String, Length>,
    /// The longest write of each site that may not shorten the window, because of its age or of the peer that has sent it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    minimums: BTreeMap<String, Length>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Length {
    hlc: u64,
    /// `None` once the site has withdrawn the length, or a write that had seen it has replaced it.
    days: Option<u32>,
}

impl Lengths {
    pub fn is_empty(&self) -> bool {
        self.chosen.is_empty() && self.minimums.is_empty()
    }

    /// Records a write of `site` at the time `hlc`. A length replaces all that the site has seen, and `None` only its own.
    pub fn write(&mut self, site: &str, days: Option<u32>, hlc: u64) {
        if days.is_some() {
            for seen in self.chosen.values_mut() {
                seen.days = None;
            }
        }
        let last = self.chosen.get(site).map_or(0, |it| it.hlc);
        self.chosen.insert(site.into(), Length { hlc: hlc.max(last.saturating_add(1)), days });
    }

    /// Records a write of `site` that counts only where it keeps more, until that site writes again.
    pub fn write_minimum(&mut self, site: &str, days: u32, hlc: u64) {
        self.minimums.insert(site.into(), Length { hlc, days: Some(days) });
    }

    /// Ends every length that this site has seen, except that of the site `spared`. A later write of any site counts again.
    pub fn clear(&mut self, spared: Option<&str>) {
        let all = Vec::from_iter(self.chosen.iter().chain(&self.minimums).map(|(site, it)| (site.clone(), it.hlc)));
        for (site, hlc) in all.into_iter().filter(|(site, _)| Some(site.as_str()) != spared) {
            let ended = self.chosen.entry(site).or_default();
            *ended = Length { hlc: ended.hlc.max(hlc), days: None };
        }
    }

    /// Returns the length that replaces the window of a site. Of concurrent writes, the longest counts.
    pub fn days(&self) -> Option<u32> {
        self.chosen.values().filter_map(|it| it.days).max()
    }

    /// Returns the length below which the window must not fall. A minimum ends once its site is known to have written again.
    pub fn minimum_days(&self) -> Option<u32> {
        self.minimums
            .iter()
            .filter(|(site, it)| !has_ended(&self.chosen, site, **it))
            .filter_map(|(_, it)| it.days)
            .max()
    }
}

/// Whether the write that a site's `minimum` stands for, or a later one, is among the `chosen` lengths.
fn has_ended(chosen: &BTreeMap<String, Length>, site: &str, minimum: Length) -> bool {
    chosen.get(site).is_some_and(|known| known.hlc >= minimum.hlc)
}

/// Keeps for each site the length with the higher `rank`. It ignores those that no site can have written.
fn merge_by<'a, R: Ord>(
    ours: &mut BTreeMap<String, Length>,
    theirs: impl IntoIterator<Item = (&'a String, &'a Length)>,
    rank: impl Fn(&str, Length) -> R,
) {
    for (site, sent) in theirs {
        let is_valid = site.len() <= SITE_BYTES_MAX && sent.days.is_none_or(|days| (1..=DAYS_MAX).contains(&days));
        let wins = ours.get(site).map_or(ours.len() < SITES_MAX, |held| rank(site, *sent) > rank(site, *held));
        if is_valid && wins {
            ours.insert(site.clone(), *sent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(seen: &KeepSetting, site: &str, days: Option<u32>, hlc: u64) -> KeepSetting {
        let mut next = seen.clone();
        next.lengths.write(site, days, hlc);
        next
    }

    fn first(site: &str, days: u32, hlc: u64) -> KeepSetting {
        written(&KeepSetting::default(), site, Some(days), hlc)
    }

    fn merged(ours: &KeepSetting, theirs: &KeepSetting, may_shorten: bool) -> KeepSetting {
        let mut next = ours.clone();
        next.merge(theirs, may_shorten);
        next
    }

    fn read(setting: &KeepSetting) -> (Option<u32>, Option<u32>) {
        (setting.lengths.days(), setting.lengths.minimum_days())
    }

    #[test]
    fn a_later_length_replaces_those_that_it_has_seen_and_of_concurrent_ones_the_longer_wins() {
        let at_fra = first("fra", 365, 9);
        assert_eq!(read(&merged(&at_fra, &written(&at_fra, "ams", Some(7), 1), true)), (Some(7), None));

        let unaware = written(&first("ams", 90, 20), "ams", Some(7), 21);
        assert_eq!(read(&merged(&at_fra, &unaware, true)), (Some(365), None));
    }

    #[test]
    fn the_order_and_the_repetition_of_merges_do_not_matter() {
        let at_fra = first("fra", 365, 9);
        let all = [
            written(&at_fra, "ams", Some(7), 1),
            written(&at_fra, "fra", None, 3),
            merged(&first("waw", 2, 5), &first("vault", 50, 5), false),
            KeepSetting { is_versioning_requested: true, ..at_fra },
        ];
        for one in &all {
            assert_eq!(merged(one, one, true), *one);
            for two in &all {
                let both = merged(one, two, true);
                assert_eq!(both, merged(two, one, true));
                for three in &all {
                    assert_eq!(merged(&both, three, true), merged(one, &merged(two, three, true), true));
                }
            }
        }
    }

    #[test]
    fn a_peer_that_may_not_shorten_the_window_cannot_take_back_its_length_either() {
        let long = first("fra", 365, 1);
        let at_ams = merged(&KeepSetting::default(), &long, false);
        assert_eq!(read(&at_ams), (None, Some(365)));

        let withdrawn = written(&long, "fra", None, 2);
        for later in [&withdrawn, &written(&long, "fra", Some(1), 2)] {
            assert_eq!(read(&merged(&at_ams, later, false)), (None, Some(365)));
        }

        // The length returns to its site only if that has lost its data.
        assert_eq!(read(&merged(&withdrawn, &at_ams, false)), (None, None));
        assert_eq!(read(&merged(&KeepSetting::default(), &at_ams, false)), (None, Some(365)));
    }

    #[test]
    fn a_cleared_length_does_not_return_but_a_later_one_counts() {
        let long = first("fra", 365, 1);
        for (may_shorten, later) in [(true, (Some(90), None)), (false, (None, Some(90)))] {
            let mut at_ams = merged(&KeepSetting::default(), &long, may_shorten);
            at_ams.lengths.clear(None);
            assert_eq!(read(&merged(&at_ams, &long, may_shorten)), (None, None));
            assert_eq!(read(&merged(&at_ams, &written(&long, "fra", Some(90), 2), may_shorten)), later);
        }

        let mut both = merged(&first("ams", 7, 1), &long, true);
        both.lengths.clear(Some("ams"));
        assert_eq!(read(&both), (Some(7), None));
    }

    #[test]
    fn a_length_that_no_resource_can_have_is_ignored() {
        for days in [0, u32::MAX] {
            assert_eq!(merged(&KeepSetting::default(), &first("fra", days, 1), true), KeepSetting::default());
        }
    }

    #[test]
    fn the_golden_setting_is_read() {
        let golden = r#"{"is_versioning_requested": true, "lengths": {"chosen": {"ams": {"hlc": 1, "days": null},
            "fra": {"hlc": 2, "days": 7}}, "minimums": {"waw": {"hlc": 3, "days": 90}}}}"#;
        let setting: KeepSetting = serde_json::from_str(golden).unwrap();
        assert_eq!((setting.is_versioning_requested, read(&setting)), (true, (Some(7), Some(90))));
    }
}
