//! The memory that this process may use.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use crate::metrics::Process;

/// The assumed memory of a machine without `/proc`.
const UNKNOWN_MACHINE_BYTES: u64 = 4 << 30;

/// The memory that this process may use. It is the minimum of the machine's memory, the limits of the process's cgroup
/// and its ancestors, `RLIMIT_AS`, half of `RLIMIT_DATA`, and `RLIMIT_RSS`. Linux does not enforce `RLIMIT_RSS`, so
/// that limit only tells the member how much to use.
pub fn memory_bytes() -> usize {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let machine = Some(Process::read().machine_bytes)
        .filter(|bytes| *bytes > 0)
        .or(Some(UNKNOWN_MACHINE_BYTES));
    let rlimit = |resource| getrlimit(resource).current;
    // This limit counts address space that was never touched, such as stacks and what the allocator keeps in stock.
    let data = rlimit(Resource::Data).map(|bytes| bytes / 2);
    let limits = [machine, cgroup_limit(read), rlimit(Resource::As), rlimit(Resource::Rss), data];
    let lowest = limits.into_iter().flatten().min();
    lowest.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
}

/// The lowest memory limit of the process's cgroups (v1 or v2). `read` returns the content of a file.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let limit_in = |mount: &str| {
        let (place, filesystem) = mount.split_once(" - ")?;
        let mut place = place.split(' ').skip(3);
        let root = place.next()?;
        let mount_point = Path::new(place.next()?);
        let (is_v2, files): (_, &[&str]) = match filesystem.split(' ').collect::<Vec<_>>()[..] {
            // Above `memory.high`, Linux throttles the process.
            ["cgroup2", ..] => (true, &["memory.max", "memory.high"]),
            ["cgroup", _, options] if has_memory(options) => (false, &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let group = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_wanted = if is_v2 { controllers.is_empty() } else { has_memory(controllers) };
            is_wanted.then_some(Path::new(path))
        })?;
        // A container may see only its own part of the hierarchy, which begins at `root`.
        let dir = mount_point.join(group.strip_prefix(root).unwrap_or(Path::new("")));
        let dirs = dir.ancestors().take_while(|dir| dir.starts_with(mount_point));
        // Without a limit, cgroup v2 has the word `max`, which fails to parse.
        let paths = dirs.flat_map(|dir| files.iter().map(|file| dir.join(file)));
        let visible = paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok());
        // cgroup v1 also reports the lowest limit of all ancestors, including those that a container cannot see.
        let statistics = read(&dir.join("memory.stat")).unwrap_or_default();
        let inherited = statistics
            .lines()
            .find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
        visible.chain(inherited).min()
    };
    mounts.lines().filter_map(limit_in).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files];
        let all = all.concat();
        cgroup_limit(|path| Some(all.iter().find(|it| Path::new(it.0) == path)?.1.to_owned()))
    }

    #[test]
    fn lowest_limit_of_all_ancestors_counts() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                      30 22 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n";
        let files = [
            ("/sys/fs/cgroup/pods/one/main/memory.max", "max\n"),
            ("/sys/fs/cgroup/pods/one/memory.max", "900\n"),
            ("/sys/fs/cgroup/pods/memory.high", "5000\n"),
        ];
        assert_eq!(limit("0::/pods/one/main\n", mounts, &files), Some(900));
        assert_eq!(limit("0::/pods/two\n", mounts, &files), Some(5000));
        assert_eq!(limit("0::/\n", mounts, &files), None);
    }

    #[test]
    fn container_sees_its_own_part_of_version_1() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/\n";
        let mounts = "31 22 0:27 /other /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      32 22 0:28 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let files = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "700\n")];
        assert_eq!(limit(groups, mounts, &files), Some(700));
    }

    #[test]
    fn limit_of_a_hidden_parent_counts_in_version_1() {
        let mounts =
            "32 22 0:28 /pods/one/main /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let statistics = "rss 5\nhierarchical_memory_limit 600\nhierarchical_memsw_limit 400\n";
        let files = [
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/sys/fs/cgroup/memory/memory.stat", statistics),
        ];
        assert_eq!(limit("4:memory:/pods/one/main\n", mounts, &files), Some(600));
    }
}
