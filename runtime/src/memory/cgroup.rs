//! Reads the memory limits of cgroup v1 and v2.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// cgroup v1 reports "no limit" as a number close to `i64::MAX`.
const UNLIMITED: u64 = 1 << 62;

/// The limits in bytes of a process's cgroup and its ancestors, innermost first, each with its cgroup's directory.
/// `None` means this process.
pub fn limits(pid: Option<u32>) -> Vec<(PathBuf, u64)> {
    let read = |path: &Path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned());
    let process = pid.map_or("self".into(), |pid| pid.to_string());
    let groups = read(format!("/proc/{process}/cgroup").as_ref()).unwrap_or_default();
    find(&groups, &read("/proc/self/mountinfo".as_ref()).unwrap_or_default(), read)
}

fn find(groups: &str, mounts: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<(PathBuf, u64)> {
    let limit = |directory: &Path| {
        let number = |file| read(&directory.join(file))?.trim().parse::<u64>().ok();
        // Includes the v1 ancestors that a container cannot see.
        let inherited = || {
            let statistics = read(&directory.join("memory.stat"))?;
            statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
        };
        let bytes = number("memory.max").or_else(inherited).or_else(|| number("memory.limit_in_bytes"))?;
        (bytes < UNLIMITED).then(|| (directory.to_owned(), bytes))
    };
    let mut limits = Vec::new();
    for (mount_point, own) in mounts.lines().filter_map(|mount| locate(groups, mount)) {
        limits.extend(own.ancestors().take_while(|path| path.starts_with(&mount_point)).filter_map(limit));
    }
    limits
}

/// If this line of proc_pid_mountinfo(5) mounts the process's memory cgroup: the mount point and the cgroup's directory.
fn locate(groups: &str, mount: &str) -> Option<(PathBuf, PathBuf)> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let (paths, file_system) = mount.split_once(" - ")?;
    let is_v2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (if is_v2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(Path::new(path))
    })?;
    let unescape = |path: &str| PathBuf::from(path.replace("\\040", " ").replace("\\134", "\\"));
    let mut paths = paths.split(' ').skip(3).map(unescape);
    let (root, mount_point) = (paths.next()?, paths.next()?);
    // A path that starts with `..` lies outside our cgroup namespace.
    let own = mount_point.join(group.strip_prefix(root).ok().filter(|path| !path.starts_with(".."))?);
    Some((mount_point, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Vec<u64> {
        let read = |path: &Path| Some(files.iter().find(|(name, _)| Path::new(name) == path)?.1.to_string());
        find(groups, mounts, read).into_iter().map(|(_, bytes)| bytes).collect()
    }

    #[test]
    fn v2_limits_include_ancestors() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /cg rw shared:9 - cgroup2 cgroup2 rw\n";
        let files = [
            ("/cg/a/b/c/memory.max", "900\n"),
            ("/cg/a/b/memory.max", "max\n"),
            ("/cg/a/memory.max", "500\n"),
        ];
        assert_eq!(found("0::/a/b/c\n", mounts, &files), [900, 500]);
        assert!(found("0::/other\n", mounts, &files).is_empty());
        let container = [("/cg/memory.max", "700\n")];
        assert_eq!(found("0::/\n", mounts, &container), [700]);
        assert!(found("0::/../other\n", mounts, &container).is_empty());
    }

    #[test]
    fn v1_limits_include_ancestors_outside_the_container() {
        let groups = "5:cpu:/other\n4:memory:/pod\\x2d1/a\n0::/\n";
        let mounts = "2 1 0:2 /pod\\134x2d1/a /cg/memory ro - cgroup cgroup rw,memory\n";
        let unlimited = ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n");
        let inherited = ("/cg/memory/memory.stat", "rss 1\nhierarchical_memory_limit 500\n");
        assert!(found(groups, mounts, &[unlimited]).is_empty());
        assert_eq!(found(groups, mounts, &[unlimited, inherited]), [500]);
    }
}
