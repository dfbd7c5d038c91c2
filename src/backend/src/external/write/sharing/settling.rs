//! Tells a client's edit of a bucket setting from a stale read. Pure.
//!
//! AWS shows a changed setting only after a while, and until then its reads alternate between the old and the new value.
//! A value that was replaced moments ago therefore counts as an edit only if the store still shows it once it has settled.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How long after a change a store may still show an earlier value.
pub(super) const LAG_MAX_MILLIS: u64 = 5 * 60_000;

/// The digest of a value, or `None` for the default.
pub(super) type Digest = Option<String>;

/// The recent changes of one setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settling {
    until_millis: u64,
    replaced: BTreeSet<Digest>,
    /// Whether the store did not show a write of this site at once. It may show that in another form, and out of order.
    has_unseen_write: bool,
}

/// The interpretation of a value that was read from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The value may be outdated, and is ignored.
    Stale,
    /// The value is the one that the sites share.
    Shared,
    /// A client has changed the setting since the last read.
    Edit,
    /// A client has changed the setting at some time after this site's last write.
    EditAfterWrite,
}

/// A value that was read from the store, compared with what this site knew before.
pub(super) struct Read<'a> {
    pub shown: &'a Digest,
    /// Whether the value differs from that of the last read that was not ignored.
    pub is_new: bool,
    /// Whether the value has the same effect as the one that the sites share.
    pub is_shared: bool,
}

impl Settling {
    pub fn is_over(&self, now_millis: u64) -> bool {
        now_millis >= self.until_millis
    }

    pub fn judge(&self, read: &Read<'_>, now_millis: u64) -> Reading {
        let may_be_stale = self.has_unseen_write || self.replaced.contains(read.shown);
        if may_be_stale && !self.is_over(now_millis) {
            return Reading::Stale;
        }

        // No read has counted since the write, so only the written value can tell whether a client has changed it.
        if self.has_unseen_write {
            return if read.is_shared { Reading::Shared } else { Reading::EditAfterWrite };
        }
        if read.is_new { Reading::Edit } else { Reading::Shared }
    }

    /// Records a client's edit, after which the store may go back to the `old` value until the given time.
    pub fn note_edit(&mut self, old: Digest, until_millis: u64) {
        self.replaced.insert(old);
        self.until_millis = until_millis;
    }

    /// Records a write of this site, and whether the next read has shown it. Returns whether that read counts.
    pub fn note_write(&mut self, old: Digest, is_shown: bool, until_millis: u64) -> bool {
        self.note_edit(old, until_millis);
        self.has_unseen_write |= !is_shown;
        !self.has_unseen_write
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A store whose reads return any value that it has held within the lag, and a site that shares the setting.
    #[derive(Default)]
    struct World {
        now: u64,
        writes: Vec<(u64, Digest)>,
        settling: Settling,
        seen: Digest,
        shared: Digest,
        edits: usize,
    }

    impl World {
        fn show(&self, pick: usize) -> Digest {
            let settled = self.writes.iter().rposition(|(at, _)| at + LAG_MAX_MILLIS <= self.now);
            let mut possible = Vec::from_iter(self.writes[settled.unwrap_or(0)..].iter().map(|it| it.1.clone()));
            possible.extend(settled.is_none().then_some(None));
            possible.swap_remove(pick % possible.len())
        }

        fn read(&mut self, pick: usize) {
            let shown = self.show(pick);
            let read = Read { shown: &shown, is_new: shown != self.seen, is_shared: shown == self.shared };
            let reading = self.settling.judge(&read, self.now);
            if reading == Reading::Stale {
                return;
            }
            if self.settling.is_over(self.now) {
                self.settling = Settling::default();
            }
            if reading != Reading::Shared {
                self.settling.note_edit(self.seen.clone(), self.now + LAG_MAX_MILLIS);
                self.shared.clone_from(&shown);
                self.edits += 1;
            }
            self.seen = shown;
        }

        fn write(&mut self, value: Digest, pick: usize) {
            self.writes.push((self.now, value.clone()));
            let shown = self.show(pick);
            if self.settling.note_write(self.seen.clone(), shown == value, self.now + LAG_MAX_MILLIS) {
                self.seen = shown;
            }
            self.shared = value;
        }
    }

    /// Seconds since the last step, who writes which value, and which of the possible values the reads return.
    fn steps() -> impl Strategy<Value = Vec<(u64, bool, Digest, usize)>> {
        prop::collection::vec((0..400_u64, any::<bool>(), prop::option::of("[abc]"), 0..60_usize), 1..30)
    }

    proptest! {
        #[test]
        fn the_writes_of_peers_never_return_as_edits(steps in steps()) {
            let mut world = World::default();
            for (seconds, is_write, value, pick) in steps {
                world.now += seconds * 1000;
                world.read(pick);
                if is_write && value != world.shared {
                    world.write(value, pick / 3);
                }
            }
            prop_assert_eq!(world.edits, 0);
        }

        #[test]
        fn the_sites_end_with_the_last_value_whoever_wrote_it(steps in steps()) {
            let mut world = World::default();
            for (seconds, is_of_peer, value, pick) in steps {
                world.now += seconds * 1000;
                world.read(pick);
                if !is_of_peer {
                    world.writes.push((world.now, value));
                } else if value != world.shared {
                    world.write(value, pick / 3);
                }
            }

            world.now += LAG_MAX_MILLIS;
            world.read(0);
            prop_assert_eq!(&world.shared, &world.show(0));
        }
    }

    #[test]
    fn a_new_value_counts_at_once_and_the_replaced_one_does_not() {
        let mut world = World { writes: vec![(0, Some("a".into()))], ..World::default() };
        world.read(0);
        world.read(1);
        assert_eq!((world.show(1), world.shared.as_deref(), world.edits), (None, Some("a"), 1));
    }
}
