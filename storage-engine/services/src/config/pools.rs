//! The pools of a store on one machine, as they are configured.
use super::Settings;
use super::problem::Problems;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use storage_drive::DRIVES_MAX;
use storage_object::pools::{PoolId, SETS_MAX, SetId, split_into_sets};

/// The most drives in a pool.
pub const POOL_DRIVES_MAX: usize = SETS_MAX * DRIVES_MAX;

/// The drives of one pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolSettings {
    pub id: PoolId,
    /// One directory per drive. Consecutive ones form an erasure set.
    pub drives: Vec<PathBuf>,
    /// The number of parity shards in each set. Default: half of its drives, at most 4.
    pub parity: Option<u8>,
}

/// Returns the size of the erasure sets that a pool of `drives` drives has on one machine.
///
/// # Errors
/// A message for users, if the drives cannot form equal sets.
pub fn drives_per_set(drives: usize) -> Result<usize, String> {
    split_into_sets(1, drives).map(|shape| shape.drives_per_node).ok_or_else(|| {
        let fewer = (1..=drives.min(POOL_DRIVES_MAX)).rfind(|fewer| split_into_sets(1, *fewer).is_some()).unwrap_or(1);
        format!(
            "{drives} drives cannot be split into at most {SETS_MAX} equal erasure sets of 4 to {DRIVES_MAX} drives; \
             use another number, such as {fewer}"
        )
    })
}

impl Settings {
    /// Returns the configured pools in the order of their IDs, including pool 1.
    pub fn all_pools(&self) -> Vec<PoolSettings> {
        let mut pools: Vec<_> = self.first_pool().into_iter().chain(self.pools.iter().cloned()).collect();
        pools.sort_by_key(|pool| pool.id);
        pools
    }

    /// Returns the directories of all pools.
    pub fn all_drives(&self) -> Vec<PathBuf> {
        self.all_pools().into_iter().flat_map(|pool| pool.drives).collect()
    }

    fn first_pool(&self) -> Option<PoolSettings> {
        let pool = || PoolSettings { id: SetId::FIRST.pool, drives: self.drives.clone(), parity: self.parity };
        (!self.drives.is_empty()).then(pool)
    }

    pub(super) fn add_pool_problems(&self, problems: &mut Problems) {
        problems.repeated("drives", "the drive", self.drives.iter().map(|d| d.display()));
        match self.first_pool() {
            Some(pool) => pool.layout_problem().into_iter().for_each(|(key, why)| problems.push(key, why)),
            None if self.pools.is_empty() => {
                problems.push_general("drives is empty; list at least one directory".into())
            }
            None if self.parity.is_some() => {
                problems.push("parity", "parity applies only to `drives`; remove it, or set it in the pool".into());
            }
            None => {}
        }
        problems.repeated("pools", "the pool", self.pools.iter().map(|pool| pool.id));
        let mut earlier: Vec<&PathBuf> = self.drives.iter().collect();
        for pool in &self.pools {
            let mut add = |why: String| problems.push("pools", format!("pool {}: {why}", pool.id));
            if pool.id <= SetId::FIRST.pool {
                add("the ID must be 2 or higher, because `drives` is pool 1".into());
            }
            if let Some((_, why)) = pool.layout_problem() {
                add(why);
            }
            for dir in &pool.drives {
                if earlier.contains(&dir) {
                    add(format!("{} is listed twice; give each drive its own directory", dir.display()));
                } else if let Some(other) =
                    earlier.iter().find(|other| dir.starts_with(other) || other.starts_with(dir))
                {
                    let (dir, other) = (dir.display(), other.display());
                    add(format!("{dir} overlaps the drive {other}; give each its own directory"));
                }
                earlier.push(dir);
            }
        }
    }
}

impl PoolSettings {
    /// Returns the field that makes the layout impossible, and why.
    fn layout_problem(&self) -> Option<(&'static str, String)> {
        let per_set = match drives_per_set(self.drives.len()) {
            Ok(per_set) => per_set,
            Err(why) => return Some(("drives", why)),
        };
        let parity = self.parity.filter(|parity| usize::from(*parity) * 2 > per_set)?;
        let of_set = if per_set < self.drives.len() { " in each erasure set" } else { "" };
        Some(("parity", format!("parity {parity} must not exceed half of the {per_set} drives{of_set}")))
    }
}
