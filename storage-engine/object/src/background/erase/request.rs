//! Decides what an erasure covers. Pure.
use crate::background::recovery_window::{Erase, Erased};
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::{Birth, Version};

/// Returns when a version's content was written. A restored copy has the time of its original, whose data it brings back.
fn written_millis(version: &Version) -> u64 {
    version.birth.as_ref().map_or_else(|| version.max_hlc().millis(), Birth::modified_millis)
}

impl Erase {
    fn all_keys(&self) -> impl Iterator<Item = &str> {
        [&self.key].into_iter().chain(&self.more_keys).map(String::as_str)
    }

    fn is_under(&self, key: &str, asked: &str) -> bool {
        if self.is_prefix { key.starts_with(asked) } else { key == asked }
    }

    /// Returns the keys or prefixes in order, without those that another one covers. There is at least one.
    pub(super) fn keys(&self) -> Vec<&str> {
        let mut keys = Vec::from_iter(self.all_keys());
        keys.sort_unstable();
        keys.dedup_by(|later, earlier| self.is_under(later, earlier));
        keys
    }

    pub(super) fn covers(&self, key: &str) -> bool {
        self.all_keys().any(|asked| self.is_under(key, asked))
    }

    /// Whether a version was written after the erasure began, or may have been.
    pub(super) fn spares(&self, version: &Version, now_millis: u64) -> bool {
        let written = written_millis(version);
        let is_later = self.through_millis < written && written <= now_millis + SKEW_MAX_MILLIS;
        is_later || self.doubts(version, now_millis)
    }

    /// Whether a version's date is in the future, and so cannot tell if it was written after the erasure began.
    ///
    /// Just after the command, such a date comes from an earlier wrong clock, unless this store's own clock is behind.
    pub(super) fn doubts(&self, version: &Version, now_millis: u64) -> bool {
        let latest_millis = now_millis + SKEW_MAX_MILLIS;
        let is_clock_behind = latest_millis < self.through_millis;
        (self.spares_future || is_clock_behind) && written_millis(version) > latest_millis.max(self.through_millis)
    }

    /// Records that something was found under a key.
    pub(super) fn note_match(&self, key: &str, done: &mut Erased) {
        done.matched.extend(self.all_keys().filter(|asked| self.is_under(key, asked)).map(String::from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Hlc, Order, Origin, VersionId, VersionKind};

    #[test]
    fn a_date_in_the_future_is_erased_only_at_once_and_by_a_store_whose_clock_is_right() {
        const HOUR: u64 = 3_600_000;
        let spared = |spares_future: bool, now_hours: u64| {
            let request = Erase { through_millis: 10 * HOUR, spares_future, ..Erase::default() };
            [9, 11].map(|hours| {
                let hlc = Hlc::from_millis(hours * HOUR);
                let order = Order { hlc, origin: Origin::new("fra"), version_id: VersionId::NULL };
                let birth = Some(Birth::blank(order, VersionKind::Object));
                request.spares(&Version { birth, ..Version::blank("key", VersionId::NULL) }, now_hours * HOUR)
            })
        };
        assert_eq!(spared(false, 10), [false, false]);
        assert_eq!([spared(true, 10), spared(false, 1), spared(false, 12)], [[false, true]; 3]);
    }

    #[test]
    fn overlapping_prefixes_are_erased_once() {
        let more_keys = ["a/b", "c", "a/", "c"].map(String::from).into();
        let request = Erase { key: "a/c".into(), more_keys, is_prefix: true, ..Erase::default() };
        assert_eq!(request.keys(), ["a/", "c"]);
        assert_eq!(Erase { is_prefix: false, ..request }.keys(), ["a/", "a/b", "a/c", "c"]);
    }
}
