//! [`Space`]: the free space of a disk, and the thresholds at which writes are refused and compaction becomes more
//! aggressive.
use super::log::SEGMENT_BYTES;
use std::ops::Range;

const MIB: u64 = 1 << 20;
/// The lower and upper bounds of the reserve, which is the space that objects cannot use.
const RESERVE: (u64, u64) = (64 * MIB, 512 * MIB);
/// The least and the most free space over which writes slow down. It spans at least eight log segments, so that freeing
/// one changes the pace only a little.
const SLOWDOWN: (u64, u64) = (32 * MIB, 16 * SEGMENT_BYTES);

/// The free and total bytes of a drive's file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    free: u64,
    total: u64,
}

impl From<(u64, u64)> for Space {
    fn from((free, total): (u64, u64)) -> Self {
        Space { free, total }
    }
}

impl Space {
    /// Returns the space that objects cannot use. Deletes need it, and so do the log and the index, whose compactions
    /// copy before they free.
    fn reserve(self) -> u64 {
        (self.total / 32).clamp(RESERVE.0, RESERVE.1)
    }

    /// Returns the bytes that objects can still use.
    pub fn room_bytes(self) -> u64 {
        self.free.saturating_sub(self.reserve())
    }

    /// Returns the fraction of the disk that objects can still use.
    fn room(self) -> f64 {
        self.room_bytes() as f64 / self.total.max(1) as f64
    }

    /// Whether the drive is too full to accept new objects.
    pub fn is_full(self) -> bool {
        self.free < self.reserve()
    }

    /// Whether a full drive still takes the versions of a restore. Deletes and compaction keep the rest of the reserve.
    pub(crate) fn fits_restores(self) -> bool {
        self.fits_copies(self.reserve() / 8)
    }

    /// Whether in-flight writes or a compaction could make the drive full.
    pub fn is_nearly_full(self) -> bool {
        self.free < self.slowdown().start
    }

    /// The free bytes at which writes are paced. They run at full speed above this range, and wait below it.
    fn slowdown(self) -> Range<u64> {
        let nearly_full = self.reserve() + self.reserve() / 4;
        nearly_full..nearly_full + (self.total / 128).clamp(SLOWDOWN.0, SLOWDOWN.1)
    }

    /// Returns how much writes must yield to compaction. It rises from 0, where compaction stops pausing, to 1, where
    /// the drive is nearly full.
    pub fn pressure(self) -> f64 {
        let Range { start, end } = self.slowdown();
        (end.saturating_sub(self.free) as f64 / (end - start) as f64).min(1.0)
    }

    /// Returns the size for new log segments. Compaction copies a segment before freeing it, so small disks get small
    /// segments.
    pub fn segment_bytes(self) -> u64 {
        (self.total / 1_024 / MIB * MIB).clamp(4 * MIB, SEGMENT_BYTES)
    }

    /// Whether free space is so low that reclaiming it takes priority over client requests.
    pub fn is_short(self) -> bool {
        self.room() < 0.15
    }

    /// Returns how long compaction pauses, as a multiple of its working time. `dead` is the fraction of the segment
    /// that is obsolete.
    ///
    /// The less free space there is, the shorter the pause. Under steady overwrites, compaction therefore settles at
    /// the required pace without bursts. It deliberately settles when little space is free: on a fuller disk, more of
    /// each segment is obsolete, so fewer live bytes are copied per byte freed.
    pub fn pause_factor(self, dead: f64) -> f64 {
        if self.pressure() > 0.0 {
            return 0.0;
        }
        let most = if dead >= 0.5 { 3.0 } else { 15.0 };
        (400.0 * (self.room() - 0.01)).clamp(0.0, most)
    }

    /// Whether there is enough free space for compaction to copy `bytes` before it frees anything.
    pub fn fits_copies(self, bytes: u64) -> bool {
        self.free >= self.reserve() / 2 + bytes
    }

    /// Returns the fraction of a log segment that must be obsolete (dead) before the segment is compacted. The fraction
    /// decreases as the disk fills. Otherwise, evenly spread overwrites could fill the disk before any segment
    /// qualifies.
    pub fn least_dead(self) -> f64 {
        (2.0 * self.room()).clamp(0.05, 0.5)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_grows_with_the_disk_up_to_a_limit() {
        for (total_mib, reserve_mib) in [(500_u64, 64_u64), (8_192, 256), (1 << 24, 512)] {
            assert!(Space::from(((reserve_mib << 20) - 1, total_mib << 20)).is_full());
            assert!(!Space::from((reserve_mib << 20, total_mib << 20)).is_full());
        }
    }

    #[test]
    fn compaction_hurries_as_room_runs_out() {
        let pause =
            |room_mib: u64, dead| Space::from(((512 + room_mib) * MIB, 100_000 * MIB)).pause_factor(dead).round();
        assert_eq!([50_000, 3_000, 2_000, 1_000, 0].map(|room| pause(room, 0.2)), [15.0, 8.0, 4.0, 0.0, 0.0]);
        assert_eq!([50_000, 1_000].map(|room| pause(room, 0.9)), [3.0, 0.0]);
    }

    #[test]
    fn writes_slow_down_gradually_and_only_once_compaction_does_not_pause() {
        for total in [500 * MIB, 14_000 * MIB, 1 << 44] {
            for free in (0..total.min(2_000 * MIB)).step_by(MIB as usize) {
                let space = Space::from((free, total));
                let after_compaction = Space::from((free + space.segment_bytes(), total));
                assert!((0.0..0.13).contains(&(space.pressure() - after_compaction.pressure())), "{space:?}");
                assert!(space.pressure() == 0.0 || space.pause_factor(0.2) == 0.0, "{space:?}");
                assert!(space.pressure() == 1.0 || !space.is_nearly_full(), "{space:?}");
            }
            assert_eq!(Space::from((total / 4, total)).pressure(), 0.0);
        }
    }

    #[test]
    fn eight_drives_on_one_full_disk_can_each_copy_a_segment() {
        for (total_mib, segment_mib) in [(500, 4), (10_000, 9), (32_768, 32)] {
            let reserve = Space::from((0, total_mib * MIB)).reserve();
            let space = Space::from((reserve, total_mib * MIB));
            assert_eq!(space.segment_bytes(), segment_mib * MIB);
            assert!(space.fits_copies(8 * space.segment_bytes()));
        }
        assert_eq!(Space::from((0, 1 << 44)).segment_bytes(), SEGMENT_BYTES);
    }

    #[test]
    fn overwrites_spread_over_all_segments_start_compaction_before_the_disk_is_full() {
        let total = 100_u64 << 30;
        for live in (10..=90).map(|percent| total / 100 * percent) {
            // Two thirds of the free space are used up, and every segment has its share of what died.
            let dead = (total - live) * 2 / 3;
            let space = Space::from((total - live - dead, total));
            assert!(dead as f64 / live as f64 >= space.least_dead(), "{live} bytes live");
        }
    }
}
