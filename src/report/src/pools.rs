//! Judges quorum and free space for each erasure set of a store, and describes pools as text.
use super::{DrainReport, DriveReport, PoolReport, SetReport, StoreReport};
use isthmus_support::words::{bytes, count, seconds};
use storage_drive::Space;
use storage_protocol::pools::PoolState;

/// New data avoids a set of which no more than one part in this many is free, if another pool has room.
const AVOIDED_PARTS: u64 = 20;

/// One erasure set that holds data, with its drives.
pub struct ErasureSet<'a> {
    pool: &'a PoolReport,
    report: &'a SetReport,
    /// ` in pool 2` or ` in set 1 of pool 2` for use in a sentence. Empty if the store has no other set.
    pub location: String,
    pub drives: Vec<&'a DriveReport>,
    /// How many drives must be online to read objects, and therefore to rebuild a drive.
    pub needed_to_read: usize,
    pub write_quorum: usize,
}

fn space(drive: &DriveReport) -> Space {
    Space::from((drive.free_bytes, drive.total_bytes))
}

fn has_drive(set: &SetReport, drive: &DriveReport) -> bool {
    drive.drive.checked_sub(set.first_drive).is_some_and(|slot| slot < set.drives)
}

impl ErasureSet<'_> {
    pub fn online(&self) -> usize {
        self.drives.iter().filter(|drive| drive.offline.is_none()).count()
    }

    pub fn is_readable(&self) -> bool {
        self.online() >= self.needed_to_read
    }

    /// Counts the drives that are online or being rebuilt, and whose space passes `test`.
    pub(crate) fn count_available_drives(&self, test: fn(Space) -> bool) -> usize {
        self.drives.iter().filter(|d| (d.offline.is_none() || d.is_rebuilding()) && test(space(d))).count()
    }

    fn takes_new_data(&self) -> bool {
        self.pool.state == PoolState::Active
    }

    /// Returns how many drives the set is short of a quorum, and what follows from that.
    fn shortage(&self, has_space_elsewhere: bool) -> Option<(usize, String)> {
        let ErasureSet { location, needed_to_read, write_quorum, .. } = self;
        let (of, online, answering) = (self.drives.len(), self.online(), self.count_available_drives(|_| true));
        let needs_space = self.takes_new_data() && !has_space_elsewhere;
        let writable = if needs_space { self.count_available_drives(|space| !space.is_full()) } else { answering };
        let message = if self.is_readable() {
            let except = if answering >= *write_quorum { " except for deletes" } else { "" };
            format!(
                "the store is read-only{location}{except}: {writable} of {of} drives accept writes, and \
                 {write_quorum} are required"
            )
        } else {
            format!(
                "the store is unavailable: {online} of {of} drives{location} are online, and {needed_to_read} are \
                 required to read objects or rebuild a drive"
            )
        };
        let missing = write_quorum.saturating_sub(writable).max(needed_to_read.saturating_sub(online));
        (missing > 0).then_some((missing, message))
    }
}

impl StoreReport {
    /// Returns the pools that hold data.
    pub fn pools_in_use(&self) -> impl Iterator<Item = &PoolReport> {
        self.pools.iter().filter(|pool| pool.state.holds_data())
    }

    /// Whether the store is, or once was, more than one erasure set. Only then do reports mention pools.
    pub fn has_several_sets(&self) -> bool {
        self.pools.len() > 1 || self.pools.iter().any(|pool| pool.sets.len() > 1)
    }

    /// Returns the pool and the set of a drive, if the report has its pool.
    pub fn place_of(&self, drive: &DriveReport) -> Option<(&PoolReport, &SetReport)> {
        self.pools.iter().find_map(|pool| Some((pool, pool.sets.iter().find(|set| has_drive(set, drive))?)))
    }

    /// Returns the erasure sets that hold data.
    pub fn sets(&self) -> Vec<ErasureSet<'_>> {
        let places = self.pools_in_use().flat_map(|pool| pool.sets.iter().map(move |set| (pool, set)));
        let sets = places.map(|(pool, set)| ErasureSet {
            pool,
            report: set,
            location: match pool.sets.len() {
                _ if !self.has_several_sets() => String::new(),
                1 => format!(" in pool {}", pool.id),
                _ => format!(" in set {} of pool {}", set.index, pool.id),
            },
            drives: self.drives.iter().filter(|drive| has_drive(set, drive)).collect(),
            needed_to_read: set.drives.saturating_sub(set.parity) as usize,
            write_quorum: set.write_quorum as usize,
        });
        sets.collect()
    }

    /// Whether some active pool takes any key, because each of its sets has a write quorum of drives that pass `test`.
    fn has_pool_with(&self, sets: &[ErasureSet<'_>], test: fn(Space) -> bool) -> bool {
        self.pools.iter().filter(|pool| pool.state == PoolState::Active && !pool.is_missing()).any(|pool| {
            let mut own = sets.iter().filter(|set| set.pool.id == pool.id);
            own.all(|set| set.count_available_drives(test) >= set.write_quorum)
        })
    }

    /// Returns, for each set that refuses requests, how many drives it lacks and a message.
    pub fn shortages(&self) -> Vec<(usize, String)> {
        let sets = self.sets();
        let has_room = self.has_pool_with(&sets, |space| !space.is_full());
        sets.iter().filter_map(|set| set.shortage(has_room)).collect()
    }

    /// Counts the drives that are full or nearly full, except in sets whose new data goes to another pool.
    pub(crate) fn full_drives(&self) -> usize {
        let sets = self.sets();
        let active = self.pools.iter().filter(|pool| pool.state == PoolState::Active).count();
        // A rejected write frees its shards again, so a drive that rejects large objects stays just above its reserve.
        let has_room = active > 1 && self.has_pool_with(&sets, |space| !space.is_nearly_full());
        let is_avoided =
            |set: &ErasureSet<'_>| has_room && set.report.free_bytes <= set.report.usable_bytes / AVOIDED_PARTS;
        let filling = sets.iter().filter(|set| set.takes_new_data() && !is_avoided(set));
        filling.map(|set| set.count_available_drives(Space::is_nearly_full)).sum()
    }
}

/// Formats the sets of a pool with their data and parity shards, such as `2 x 12+4`.
pub fn layout(pool: &PoolReport) -> Option<String> {
    let set = pool.sets.first()?;
    Some(format!("{} x {}+{}", pool.sets.len(), set.drives.saturating_sub(set.parity), set.parity))
}

/// Describes how far a drain is, and how long it will take or why it waits.
pub fn drain_progress(drain: &DrainReport) -> String {
    let outlook = match (&drain.waiting_for, drain.seconds_left) {
        (Some(why), _) => format!("waiting: {why}"),
        (None, Some(left)) => format!("about {} left", seconds(left as f64)),
        (None, None) => "time left unknown".into(),
    };
    let versions = count(drain.versions_left, "version");
    format!("{:.1} %, {versions} ({}) to move, {outlook}", drain.percent(), bytes(drain.bytes_left))
}

#[cfg(test)]
mod tests;
