//! Counts the drives of each erasure set that can serve reads and writes now.
use storage_object::Objects;
use storage_object::pools::SetStatus;

/// The drives of one erasure set, by their last known state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Availability {
    /// The position of the set's pool among those in use. MinIO numbers pools from 0, without gaps.
    pub pool: usize,
    pub set: u8,
    pub total: usize,
    /// The drives that count towards quorums.
    pub online: usize,
    pub rebuilding: usize,
    /// The drives that take writes, including those that are being rebuilt.
    pub writable: usize,
    /// The number of data shards.
    pub needed_to_read: usize,
    pub needed_to_write: usize,
}

impl Availability {
    /// Counts the drives of every set that holds data, without accessing them.
    pub fn of_sets(objects: &Objects) -> Vec<Availability> {
        let pools = objects.pools.statuses();
        let in_use = pools.iter().filter(|pool| pool.state.holds_data()).enumerate();
        in_use.flat_map(|(position, pool)| pool.sets.iter().map(move |set| Availability::of(position, set))).collect()
    }

    fn of(pool: usize, set: &SetStatus) -> Availability {
        let mut counts = Availability {
            pool,
            set: set.id.index,
            total: set.drives.len(),
            needed_to_read: set.quorum.k,
            needed_to_write: set.quorum.write(),
            ..Availability::default()
        };
        for drive in &set.drives {
            let is_online = drive.health().offline.is_none();
            let is_writable = drive.takes_writes();
            counts.online += usize::from(is_online);
            counts.rebuilding += usize::from(is_writable && !is_online);
            counts.writable += usize::from(is_writable);
        }
        counts
    }

    pub fn can_read(&self) -> bool {
        self.online >= self.needed_to_read
    }

    pub fn can_write(&self) -> bool {
        self.can_read() && self.writable >= self.needed_to_write
    }
}
