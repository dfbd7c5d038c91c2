//! Reads the memory limit of the process's control group, in cgroup v2 and v1.
//!
//! Source: the Linux manual pages cgroups(7) and proc_pid_mountinfo(5).
use std::path::Path;

/// cgroup v1 reports "no limit" as a number close to `i64::MAX`.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// Returns the lowest memory limit of the process's cgroup and its visible ancestors, or `None` if there is none.
pub(super) fn memory_limit_bytes() -> Option<u64> {
    lowest_limit(|path| std::fs::read_to_string(path).ok())
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let Some(group) = groups.lines().find_map(|line| mount.group_in(line)) else { continue };
        // In a container, the mount often shows only the container's own group.
        let below = Path::new(group).strip_prefix(mount.root).unwrap_or(Path::new(""));
        let file = if mount.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        let files = below.ancestors().map(|directory| Path::new(mount.point).join(directory).join(file));
        limits.extend(files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()));
    }
    limits.into_iter().filter(|bytes| *bytes < UNLIMITED_BYTES).min()
}

/// A mounted cgroup hierarchy that can have the memory controller.
struct Mount<'a> {
    is_v2: bool,
    /// The group that is visible at `point`.
    root: &'a str,
    point: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let is_v2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options] if names_memory(options) => false,
            _ => return None,
        };
        let mut fields = mount.split(' ').skip(3);
        Some(Mount { is_v2, root: fields.next()?, point: fields.next()? })
    }

    /// Returns the group in a line of `/proc/self/cgroup`, if the line is about this hierarchy.
    fn group_in<'b>(&self, line: &'b str) -> Option<&'b str> {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let matches = if self.is_v2 { controllers.is_empty() } else { names_memory(controllers) };
        matches.then_some(group)
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)][..], files].concat();
        lowest_limit(|path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n")))
    }

    #[test]
    fn the_lowest_limit_of_a_v2_group_and_its_ancestors_counts() {
        let mounts = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        let files = [("/sys/fs/cgroup/a.slice/b/memory.max", "max"), ("/sys/fs/cgroup/a.slice/memory.max", "700")];
        assert_eq!(limit("0::/a.slice/b", mounts, &files), Some(700));
        assert_eq!(limit("0::/other", mounts, &files), None);
        assert_eq!(limit("0::/", mounts, &[("/sys/fs/cgroup/memory.max", "900")]), Some(900));
    }

    #[test]
    fn a_v1_limit_is_found_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/elsewhere\n4:memory:/docker/abc\n0::/";
        let mount = |root| format!("40 36 0:36 {root} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory");
        let top = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        let own = "/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes";
        let unlimited = (top, "9223372036854771712");
        assert_eq!(limit(groups, &mount("/"), &[unlimited, (own, "500")]), Some(500));
        assert_eq!(limit(groups, &mount("/"), &[unlimited]), None);
        assert_eq!(limit(groups, &mount("/docker/abc"), &[(top, "300")]), Some(300));
    }
}
