//! How much memory the process may use: the machine's, or less where a control group limits it.

use std::fs;
use std::path::Path;

/// Returns the limit in bytes, or 0 if the system does not report it.
pub(crate) fn available_bytes() -> u64 {
    available_below(Path::new("/"))
}

fn available_below(root: &Path) -> u64 {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let machine = total_bytes(&read("proc/meminfo")).unwrap_or(0);
    let groups = read("proc/self/cgroup");
    let limits = groups.lines().filter_map(|line| group_limit(root, line));
    limits.fold(machine, u64::min)
}

fn total_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo
        .lines()
        .find_map(|it| it.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

/// Returns the lowest memory limit among the control group that a line of `/proc/self/cgroup` names
/// and its parents. In a container, the group may be mounted as the root, so the folders of its
/// path may not exist. See cgroups(7).
fn group_limit(root: &Path, line: &str) -> Option<u64> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let (mount, files): (_, &[_]) = match controllers {
        // Above `memory.high`, the kernel throttles the process so much that it is unusable.
        "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
        "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
        _ => return None,
    };
    let limit_of = |group: &Path, file| {
        let text = fs::read_to_string(root.join(mount).join(group).join(file)).ok()?;
        text.trim().parse().ok()
    };
    let group = Path::new(group.trim_start_matches('/'));
    let limits = group
        .ancestors()
        .flat_map(|group| files.iter().filter_map(move |file| limit_of(group, file)));
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn available(files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let meminfo = ("proc/meminfo", "MemTotal:   8000 kB\nMemFree: 1 kB\n");
        for (path, text) in files.iter().chain([&meminfo]) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        available_below(root.path())
    }

    #[test]
    fn available_memory_is_the_lowest_machine_or_cgroup_limit() {
        assert_eq!(available(&[]), 8000 * 1024);
        let service = [
            ("proc/self/cgroup", "0::/system.slice/holdfast.service\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "5000\n"),
            (
                "sys/fs/cgroup/system.slice/holdfast.service/memory.max",
                "max\n",
            ),
        ];
        assert_eq!(available(&service), 5000);
        let container = [
            ("proc/self/cgroup", "0::/\n"),
            ("sys/fs/cgroup/memory.max", "6000\n"),
        ];
        assert_eq!(available(&container), 6000);
        let throttled = [
            container[0],
            container[1],
            ("sys/fs/cgroup/memory.high", "5500\n"),
        ];
        assert_eq!(available(&throttled), 5500);
        let version_1 = [
            ("proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "7000\n"),
        ];
        assert_eq!(available(&version_1), 7000);
        assert_eq!(available_below(Path::new("/no/such/folder")), 0);
    }
}
