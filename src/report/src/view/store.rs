//! The rows for the drives, pools and nodes of a store.
use super::{EMPTY, or_empty};
use crate::pools::{drain_progress, layout};
use crate::state::{Badge, Tone};
use crate::{DriveReport, PoolReport, StoreReport};
use isthmus_support::words::{bytes, seconds};
use serde::Serialize;
use std::collections::BTreeSet;
use storage_core::feed::sets::{PoolId, SetId};
use storage_protocol::cluster::{NodeReport, NodeRole};
use storage_protocol::pools::PoolState;

/// One drive.
#[derive(Serialize)]
pub struct DriveRow<'a> {
    pub report: &'a DriveReport,
    /// `online`, `slow` or `offline`, or the stage of healing if the drive is known to lack data.
    pub state: Badge<'a>,
    pub healing: Option<Healing<'a>>,
    /// Why the drive is offline or slow.
    pub problem: Option<&'a str>,
}

/// The healing of a drive.
#[derive(Serialize)]
pub struct Healing<'a> {
    /// `checking`, `catching up` or `rebuilding`, or `waiting` while the store cannot heal the drive.
    pub stage: &'a str,
    /// Whether the drive is known to lack data. Otherwise it is only being checked.
    pub lacks_data: bool,
    pub percent: f64,
    pub seconds_left: Option<u64>,
}

impl<'a> DriveRow<'a> {
    pub fn of(store: &StoreReport, drive: &'a DriveReport) -> Self {
        let healing = store.healing_of(drive).map(|healing| {
            // Only a primary heals, and only from a set that it can read.
            let lacks_sources = store.sets().iter().any(|set| !set.is_readable() && set.drives.contains(&drive));
            let is_waiting = lacks_primary(store) || lacks_sources;
            Healing {
                stage: if is_waiting { "waiting" } else { healing.state() },
                lacks_data: healing.lacks_data(),
                percent: healing.percent,
                seconds_left: if is_waiting { None } else { healing.seconds_left },
            }
        });

        // A drive that is being rebuilt is listed as offline although nothing is wrong with it, so healing comes first.
        let (tone, word) = match &healing {
            Some(healing) if healing.lacks_data => (Tone::Warn, healing.stage),
            _ if drive.offline.is_some() => (Tone::Bad, "offline"),
            _ if drive.slow.is_some() => (Tone::Warn, "slow"),
            _ => (Tone::Good, "online"),
        };
        let problem = drive.offline.as_deref().or(drive.slow.as_deref());
        DriveRow { report: drive, state: Badge { tone, word }, healing, problem }
    }

    /// Returns the healing that the drive's state names, if it does.
    pub fn missing_data(&self) -> Option<&Healing<'a>> {
        self.healing.as_ref().filter(|healing| healing.lacks_data)
    }

    /// Describes a drive that is not simply online, such as `drive 1 offline: REASON`.
    fn remark(&self) -> Option<String> {
        let drive = self.report.drive;
        let Some(Healing { stage, percent, seconds_left, .. }) = self.missing_data() else {
            return self.problem.map(|why| format!("drive {drive} {}: {why}", self.state.word));
        };
        let left = seconds_left.map(|left| format!(", about {} left", seconds(left as f64)));
        Some(format!("drive {drive} is {stage}: {percent:.1} %{}", left.unwrap_or_default()))
    }
}

/// Whether the store spans several nodes, of which none is the primary.
pub fn lacks_primary(store: &StoreReport) -> bool {
    store.cluster.as_ref().is_some_and(|cluster| cluster.primary.is_none())
}

/// Whether so few nodes or drives are available that the store accepts no write at all. With several erasure sets, one of them
/// may still accept some.
pub fn refuses_all_writes(store: &StoreReport) -> bool {
    let writable = store.drives.iter().filter(|drive| drive.offline.is_none() || drive.is_rebuilding()).count();
    let lacks_quorum = !store.has_several_sets() && writable < store.write_quorum as usize;
    lacks_primary(store) || lacks_quorum
}

/// Returns the free bytes of the fullest drive, or `None` if no drive has been measured.
pub fn lowest_free_bytes(store: &StoreReport) -> Option<u64> {
    // A missing drive reports no space at all.
    store.drives.iter().filter(|drive| drive.total_bytes > 0).map(|drive| drive.free_bytes).min()
}

/// Describes the drives in one line, with the reason of each that is offline or slow.
pub fn drives_line(store: &StoreReport) -> String {
    let free = lowest_free_bytes(store).map_or("unknown".into(), bytes);
    let totals = format!("{}/{} drives online, lowest free space {free}", store.online(), store.drives.len());
    let remarks = store.drives.iter().filter_map(|drive| DriveRow::of(store, drive).remark());
    Vec::from_iter([totals].into_iter().chain(remarks)).join(", ")
}

/// One pool.
#[derive(Serialize)]
pub struct PoolRow<'a> {
    pub report: &'a PoolReport,
    /// Whether the pool should hold data, and the store has found none of its drives.
    pub is_missing: bool,
    pub tone: Tone,
    /// The sets with their data and parity shards, such as `2 x 12+4`.
    pub layout: Option<String>,
    /// The drives that are online, and all of them, such as `7/8`.
    pub online: String,
    pub drain_percent: Option<String>,
    /// How far the drain is, or what to do after it.
    pub drain: String,
}

impl<'a> PoolRow<'a> {
    /// Returns the pools, except those that were removed.
    pub fn all(pools: &'a [PoolReport]) -> Vec<Self> {
        pools.iter().filter(|pool| pool.state != PoolState::Removed).map(PoolRow::of).collect()
    }

    fn of(pool: &'a PoolReport) -> Self {
        let online: u32 = pool.sets.iter().map(|set| set.online_drives).sum();
        let drives: u32 = pool.sets.iter().map(|set| set.drives).sum();
        let has_drives_in_use = pool.state.holds_data() && drives > 0;

        let tone = match pool.state {
            _ if pool.is_missing() => Tone::Bad,
            PoolState::Active => Tone::Good,
            _ => Tone::Info,
        };
        let drain = match &pool.drain {
            Some(drain) => drain_progress(drain),
            None if pool.state == PoolState::Drained => format!("done: isthmus storage pool remove {}", pool.id),
            None => EMPTY.into(),
        };
        PoolRow {
            report: pool,
            is_missing: pool.is_missing(),
            tone,
            layout: layout(pool),
            online: or_empty(has_drives_in_use.then(|| format!("{online}/{drives}"))),
            drain_percent: pool.drain.as_ref().map(|drain| format!("{:.1}", drain.percent())),
            drain,
        }
    }
}

/// One node of a store that spans several.
#[derive(Serialize)]
pub struct NodeRow<'a> {
    pub report: &'a NodeReport,
    pub role: Badge<'static>,
    /// The pools in which the node has drives.
    pub pools: BTreeSet<PoolId>,
}

impl<'a> NodeRow<'a> {
    pub fn of(node: &'a NodeReport) -> Self {
        let tone = match node.role {
            NodeRole::Removed => Tone::Idle,
            NodeRole::Primary | NodeRole::Follower if node.problems.is_empty() => Tone::Good,
            NodeRole::Primary | NodeRole::Follower => Tone::Warn,
            _ => Tone::Bad,
        };
        NodeRow { report: node, role: Badge { tone, word: node.role.name() }, pools: pools_of(node) }
    }
}

/// Returns the pools in which a node has drives.
pub fn pools_of(node: &NodeReport) -> BTreeSet<PoolId> {
    let first = node.pool.unwrap_or(SetId::FIRST.pool);
    node.slots.iter().map(|drive| SetId::pool_of_drive(*drive)).chain([first]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::store;

    fn states(store: &StoreReport) -> Vec<(Tone, &str)> {
        let badges = store.drives.iter().map(|drive| DriveRow::of(store, drive).state);
        badges.map(|Badge { tone, word }| (tone, word)).collect()
    }

    #[test]
    fn a_drive_that_lacks_data_shows_its_healing_instead_of_online_or_offline() {
        let expected = [
            (Tone::Warn, "rebuilding"),
            (Tone::Warn, "catching up"),
            (Tone::Good, "online"),
            (Tone::Warn, "slow"),
            (Tone::Bad, "offline"),
            (Tone::Good, "online"),
        ];
        assert_eq!(states(&store("rc?sx.", Some(0))), expected);
    }

    #[test]
    fn no_end_of_a_rebuild_is_promised_while_its_set_cannot_be_read() {
        let line = |drives| {
            let mut store = store(drives, Some(0));
            store.drives[0].healing.as_mut().unwrap().seconds_left = Some(90);
            drives_line(&store)
        };
        assert!(line("r...").ends_with("drive 0 is rebuilding: 0.0 %, about 1m30s left"));
        assert!(line("rxx.").contains("drive 0 is waiting: 0.0 %, drive 1 offline: /mnt/disk is gone"));
    }

    #[test]
    fn the_free_space_of_drives_that_were_not_measured_is_unknown() {
        let store = StoreReport { drives: vec![DriveReport::default()], ..StoreReport::default() };
        assert_eq!(drives_line(&store), "1/1 drives online, lowest free space unknown");
    }

    #[test]
    fn a_drive_that_is_being_rebuilt_counts_towards_the_write_quorum() {
        assert_eq!(["xr..", "xx.."].map(|drives| refuses_all_writes(&store(drives, Some(0)))), [false, true]);
    }
}
