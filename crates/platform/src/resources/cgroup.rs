//! Finds the memory limit of this process in Linux's control groups; see cgroups(7). Other systems
//! have none of the files.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// Version 1 shows "no limit" as a number just below 2^63.
const UNLIMITED_MIN: u64 = 1 << 62;

/// The two versions of cgroups. A system can have both, but only one of them controls memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// The lowest memory limit of the process's group and of those above it. `root` is the root of the
/// file system.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    let groups = read(&root.join("proc/self/cgroup"));
    let mounts = read(&root.join("proc/self/mountinfo"));
    let mut limits = Vec::new();
    for (version, group) in groups.lines().filter_map(memory_group) {
        for mount in
            mounts.lines().filter_map(Mount::parse).filter(|candidate| candidate.version == version)
        {
            let Some(relative_path) = mount.path_of(group) else { continue };
            let mount_point = root.join(&mount.point);
            limits.extend(
                relative_path
                    .ancestors()
                    .filter_map(|path| limit_of(&mount_point.join(path), version)),
            );
        }
    }
    limits.into_iter().min()
}

/// The group in a line of `/proc/self/cgroup`, if its hierarchy can control memory.
fn memory_group(line: &str) -> Option<(Version, &Path)> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let version = match controllers {
        "" => Version::V2,
        _ if has_memory_controller(controllers) => Version::V1,
        _ => return None,
    };
    Some((version, Path::new(group)))
}

fn has_memory_controller(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// A mounted hierarchy that can control memory.
struct Mount {
    version: Version,
    /// The group that is visible at the mount point. In a container it is often the container's
    /// own.
    group: PathBuf,
    /// The mount point, without the leading slash.
    point: PathBuf,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`; see proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _, options] if has_memory_controller(options) => Version::V1,
            _ => return None,
        };
        let mut fields = mount.split(' ').skip(3);
        let group = fields.next()?;
        let point = fields.next()?.strip_prefix('/')?;
        Some(Self { version, group: unescape(group), point: unescape(point) })
    }

    /// The path of a group below the mount point; `None` if the mount does not show it.
    fn path_of<'a>(&self, group: &'a Path) -> Option<&'a Path> {
        let relative_path = group.strip_prefix(&self.group).ok()?;
        // A group outside the process's cgroup namespace begins with `..`.
        let is_inside = relative_path.components().all(|part| matches!(part, Component::Normal(_)));
        if is_inside { Some(relative_path) } else { None }
    }
}

/// Decodes the four characters that `mountinfo` writes in octal.
fn unescape(path: &str) -> PathBuf {
    let path = path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
    path.replace("\\134", "\\").into()
}

/// The limit of the group in this directory.
fn limit_of(group: &Path, version: Version) -> Option<u64> {
    let file = |name| read(&group.join(name));
    let texts = match version {
        // The statistics include the limits of groups that a container cannot see.
        Version::V1 => {
            let statistics = file("memory.stat");
            let mut lines = statistics.lines();
            let inherited = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
            [file("memory.limit_in_bytes"), inherited.unwrap_or_default().to_owned()]
        }
        // Above `memory.high` the kernel throttles the process so much that it cannot serve.
        Version::V2 => [file("memory.max"), file("memory.high")],
    };
    let limits = texts.iter().filter_map(|text| text.trim().parse().ok());
    limits.filter(|bytes| *bytes < UNLIMITED_MIN).min()
}

/// The text of a file; empty if it cannot be read. The paths of other mounts need not be UTF-8.
fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const UNIFIED: &str = "30 25 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    const NO_LIMIT: &str = "9223372036854771712\n";

    /// The limit on a system with these groups, mounts and files.
    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name =
            format!("cgroup-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let root = std::env::temp_dir().join(name);
        let process = [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)];
        for (path, text) in process.iter().chain(files) {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("create");
            fs::write(path, text).expect("write");
        }
        let limit = memory_limit(&root);
        fs::remove_dir_all(root).expect("remove");
        limit
    }

    #[test]
    fn the_lowest_limit_of_nested_groups_counts() {
        let files = [
            ("cg/pods/memory.max", "900\n"),
            ("cg/pods/a:b/memory.max", "max\n"),
            ("cg/pods/a:b/memory.high", "max\n"),
            ("cg/pods/a:b/etcd/memory.max", "1000\n"),
            ("cg/pods/other/memory.max", "800\n"),
            ("cg/pods/other/memory.high", "700\n"),
        ];
        assert_eq!(limit("0::/pods/a:b/etcd\n", UNIFIED, &files), Some(900));
        assert_eq!(limit("0::/pods/other\n", UNIFIED, &files), Some(700));
        assert_eq!(limit("0::/\n", UNIFIED, &files), None);
    }

    #[test]
    fn a_container_sees_its_group_at_the_mount_point() {
        let files = [("cg/memory.max", "500\n"), ("my cg/memory.max", "600\n")];
        assert_eq!(limit("0::/\n", UNIFIED, &files), Some(500));
        let mount = "30 25 0:26 /a\\134x2db /my\\040cg ro - cgroup2 cgroup rw\n";
        assert_eq!(limit("0::/a\\x2db\n", mount, &files), Some(600));
        assert_eq!(limit("0::/a\\x2dbc\n", mount, &files), None);
        assert_eq!(limit("0::/../outside\n", UNIFIED, &files), None);
    }

    #[test]
    fn version_1_is_found_beside_version_2() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/1\n0::/\n";
        let mounts = "31 25 0:27 / /cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                      32 25 0:28 /docker/1 /memory rw - cgroup cgroup rw,memory\n";
        let mounts = format!("{UNIFIED}{mounts}");
        let of = |own: &str, inherited: &str| {
            let statistics = format!("cache 1\nhierarchical_memory_limit {inherited}");
            let files = [
                ("memory/memory.limit_in_bytes", own),
                ("memory/memory.stat", statistics.as_str()),
            ];
            limit(groups, &mounts, &files)
        };
        assert_eq!(of("300\n", "300\n"), Some(300));
        assert_eq!(of(NO_LIMIT, "200\n"), Some(200));
        assert_eq!(of(NO_LIMIT, NO_LIMIT), None);
    }

    #[test]
    fn missing_and_corrupted_files_set_no_limit() {
        assert_eq!(memory_limit(Path::new("/no/such/root")), None);
        assert_eq!(limit("0::/\n", UNIFIED, &[("cg/memory.max", "-1 kB")]), None);
        let files = [("cg/memory.max", "500\n")];
        for end in 0..UNIFIED.find("cgroup2").expect("a type") {
            assert_eq!(limit("0::/\n", &UNIFIED[..end], &files), None);
        }
        assert_eq!(limit("0:\n:\n\n", UNIFIED, &files), None);
    }
}
