//! Fits the limits of the S3 listener to the memory and the open files that the process may use.
use super::cgroup;
use storage_core::listen::OpenFileLimit;
use storage_drive::descriptors;
use storage_s3::BudgetShares;
use storage_services::config::{Limits, MEMORY_BYTES_MIN};

/// Returns the limits that apply in this process, and logs them.
pub(super) fn for_this_process(configured: &Limits, drives: usize) -> Limits {
    descriptors::share_among(drives);
    let files = OpenFileLimit::of_process();
    let limits = fit_to_resources(configured, cgroup::memory_limit_bytes(), files, descriptors::of_drives(drives));
    let BudgetShares { total_bytes: memory_bytes, connections_max, .. } = BudgetShares::of(&limits);
    if connections_max < configured.connections_max {
        tracing::warn!(
            connections_max,
            connections_per_address_max = limits.connections_per_address_max,
            memory_bytes,
            open_files_max = files.0,
            "Lowered the S3 connection limit to fit the memory budget and the limit of open files. To allow more \
             connections, raise store.limits.memory_bytes or `ulimit -Hn`."
        );
    } else {
        tracing::debug!(connections_max, memory_bytes, "Applied the connection and memory limits of the S3 listener.");
    }
    limits
}

/// Divides the open files among the drives that are about to be opened, and half the size of the memory budget among the
/// caches of their indexes.
pub(super) fn share_among_drives(configured: &Limits, drives: usize) {
    descriptors::share_among(drives);
    let limits = fit_to_resources(configured, cgroup::memory_limit_bytes(), OpenFileLimit::of_process(), 0);
    storage_drive::index::lsm::set_cache_bytes(BudgetShares::of(&limits).total_bytes as usize / 2 / drives.max(1));
}

/// The budget defaults to a quarter of the cgroup's limit. The rest is for the index, replication and the page cache, which
/// the cgroup also counts.
fn fit_to_resources(
    configured: &Limits,
    cgroup_bytes: Option<u64>,
    files: OpenFileLimit,
    files_of_drives: usize,
) -> Limits {
    let connections = files.for_s3(configured.connections_max as usize, files_of_drives);
    let limits = Limits {
        connections_max: u32::try_from(connections).unwrap_or(u32::MAX),
        memory_bytes: configured.memory_bytes.or(cgroup_bytes.map(|bytes| (bytes / 4).max(MEMORY_BYTES_MIN))),
        ..configured.clone()
    };
    // One address keeps its share of a lowered total, so that it cannot take every connection.
    let total = u64::from(BudgetShares::of(&limits).connections_max);
    let per_address =
        (u64::from(configured.connections_per_address_max) * total).div_ceil(configured.connections_max.max(1).into());
    Limits { connections_per_address_max: u32::try_from(per_address).unwrap_or(u32::MAX), ..limits }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_overrides_the_cgroup_and_few_open_files_mean_few_connections() {
        let fitted = |memory_bytes, cgroup_bytes, files| {
            let limits = fit_to_resources(
                &Limits { memory_bytes, ..Limits::default() },
                cgroup_bytes,
                OpenFileLimit(files),
                384,
            );
            (limits.memory_bytes, limits.connections_max)
        };
        assert_eq!(fitted(None, None, 65_536), (None, 1024));
        assert_eq!(fitted(None, Some(2 << 30), 65_536), (Some(512 << 20), 1024));
        assert_eq!(fitted(None, Some(100 << 20), 1024), (Some(MEMORY_BYTES_MIN), 352));
        assert_eq!(fitted(Some(1 << 30), Some(2 << 30), 65_536), (Some(1 << 30), 1024));
    }

    #[test]
    fn the_limit_per_address_is_lowered_with_the_total() {
        let per_address = |connections_per_address_max, cgroup_bytes, files| {
            let configured = Limits { connections_per_address_max, ..Limits::default() };
            fit_to_resources(&configured, cgroup_bytes, OpenFileLimit(files), 384).connections_per_address_max
        };
        assert_eq!(per_address(512, None, 65_536), 512);
        assert_eq!(per_address(512, Some(256 << 20), 65_536), 128);
        assert_eq!(per_address(512, None, 1024), 176);
        assert_eq!(per_address(1024, None, 1024), 352, "a proxy may still use every connection");
        assert_eq!(per_address(1, None, 1024), 1);
    }
}
