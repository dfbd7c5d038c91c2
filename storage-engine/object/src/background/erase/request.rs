//! Decides what an erasure covers. Pure.
use crate::background::recovery_window::{Erase, Erased};
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::Version;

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

    /// Whether a version was written after the erasure began.
    pub(super) fn spares(&self, version: &Version, now_millis: u64) -> bool {
        let written = version.birth.as_ref().map_or_else(|| version.max_hlc(), |birth| birth.order.hlc).millis();
        // A version that is dated further ahead got its date from a wrong clock, and was not just written.
        self.through_millis < written && written <= now_millis + SKEW_MAX_MILLIS
    }

    /// Records that something was found under a key.
    pub(super) fn note_match(&self, key: &str, done: &mut Erased) {
        done.matched.extend(self.all_keys().filter(|asked| self.is_under(key, asked)).map(String::from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_prefixes_are_erased_once() {
        let more_keys = ["a/b", "c", "a/", "c"].map(String::from).into();
        let request = Erase { key: "a/c".into(), more_keys, is_prefix: true, ..Erase::default() };
        assert_eq!(request.keys(), ["a/", "c"]);
        assert_eq!(Erase { is_prefix: false, ..request }.keys(), ["a/", "a/b", "a/c", "c"]);
    }
}
