//! Detection of the memory that this process may use. See cgroups(7) and proc_pid_mountinfo(5).

use std::{fs, path::Path, sync::LazyLock};

/// Memory that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// Size in bytes.
    pub bytes: u64,
    /// Origin of the limit.
    pub source: LimitSource,
}

/// Origin of a [`MemoryLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitSource {
    /// Physical memory.
    Machine,
    /// The process's control group, or one of its ancestors.
    Cgroup,
}

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

impl MemoryLimit {
    /// Returns the limit of this process. It is read once, so that a reload derives the same sizes
    /// as the start did.
    pub fn current() -> MemoryLimit {
        static LIMIT: LazyLock<MemoryLimit> = LazyLock::new(|| {
            // systemd's `ProcSubset=pid` hides /proc/meminfo.
            let system = rustix::system::sysinfo();
            let physical = u128::from(system.totalram) * u128::from(system.mem_unit);
            detect(u64::try_from(physical).unwrap_or(u64::MAX), &|path| {
                Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
            })
        });
        *LIMIT
    }

    /// Default budget, in bytes. The rest is for the program, connections, the working memory of
    /// commands, the allocator and the page cache.
    pub fn default_budget(self) -> u64 {
        ((self.bytes >> 20) * 5 / 8) << 20
    }
}

fn detect(physical: u64, read: ReadFile<'_>) -> MemoryLimit {
    let machine = meminfo_total(read).map_or(physical, |total| total.min(physical));
    let (bytes, source) = match cgroup_limit(read) {
        Some(limit) if limit < machine => (limit, LimitSource::Cgroup),
        _ => (machine, LimitSource::Machine),
    };
    MemoryLimit { bytes, source }
}

/// Reads `MemTotal`, where LXC shows a limit that is set outside the container's cgroup namespace.
fn meminfo_total(read: ReadFile<'_>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    field(&text, "MemTotal:")?.checked_mul(1024)
}

fn cgroup_limit(read: ReadFile<'_>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let limit = |mount| mount_limit(mount, &groups, read);
    mounts.lines().filter_map(limit).min()
}

/// Returns the lowest limit from the process's group up to the root of one mount.
fn mount_limit(mount: &str, groups: &str, read: ReadFile<'_>) -> Option<u64> {
    let has = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let (paths, file_system) = mount.split_once(" - ")?;
    let controller = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if has(options, "memory") => "memory",
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(path))
    })?;
    let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\");
    let mut paths = paths.split(' ').skip(3).map(unescape);
    let (root, mount_point) = (paths.next()?, paths.next()?);
    // A container without a cgroup namespace sees its full path, but mounts only its own group.
    let ancestors = group.strip_prefix(root).ok()?.ancestors();
    let limit = |group| group_limit(&Path::new(&mount_point).join(group), read);
    ancestors.filter_map(limit).min()
}

/// Reads the limit of one group. Without one, version 2 has `max`, and version 1 a huge number.
fn group_limit(dir: &Path, read: ReadFile<'_>) -> Option<u64> {
    let own = ["memory.max", "memory.high", "memory.limit_in_bytes"]
        .into_iter()
        .filter_map(|name| read(&dir.join(name))?.trim().parse::<u64>().ok());
    // Version 1 also reports the limit of ancestors that are not mounted.
    let stat = read(&dir.join("memory.stat")).unwrap_or_default();
    own.chain(field(&stat, "hierarchical_memory_limit ")).min()
}

fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHYSICAL: u64 = 8192;
    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";

    /// Detects the limit with the group `root` mounted at /cg.
    fn limit(version: &str, root: &str, groups: &str, files: &[(&str, &str)]) -> u64 {
        let mounts = format!(
            "1 0 8:1 / / rw - ext4 /dev/sda rw\n40 1 0:36 {root} /cg rw shared:9 - {version}\n"
        );
        let process = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts.as_str())];
        let limit = detect(PHYSICAL, &|path| {
            let mut all = process.iter().chain(files);
            let (_, text) = all.find(|(name, _)| Path::new(name) == path)?;
            Some(format!("{text}\n"))
        });
        assert_eq!(limit.source == LimitSource::Cgroup, limit.bytes < PHYSICAL);
        limit.bytes
    }

    #[test]
    fn lowest_limit_of_all_ancestors_applies() {
        for lowest in ["/cg/memory.max", "/cg/a/memory.high", "/cg/a/b/memory.max"] {
            let files = [
                (lowest, "512"),
                ("/cg/a/memory.max", "1024"),
                ("/cg/a/b/memory.high", "max"),
                ("/cg/other/memory.max", "1"),
            ];
            assert_eq!(limit(V2, "/", "1:cpu:/other\n0::/a/b", &files), 512);
        }
    }

    #[test]
    fn container_limit_is_found_with_and_without_a_namespace() {
        for (root, path) in [("/", "/"), ("/pod/a:b", "/pod/a:b"), ("/a\\134x2d", "/a\\x2d")] {
            let groups = format!("4:memory:{path}\n0::{path}");
            for (version, file) in [
                (V2, ("/cg/memory.max", "512")),
                (V1, ("/cg/memory.limit_in_bytes", "512")),
                (V1, ("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 512")),
            ] {
                assert_eq!(limit(version, root, &groups, &[file]), 512, "{root} {file:?}");
            }
        }
    }

    #[test]
    fn machine_memory_applies_without_a_lower_limit() {
        for text in ["max", "9223372036854771712", "9000", ""] {
            assert_eq!(limit(V2, "/", "0::/", &[("/cg/memory.max", text)]), PHYSICAL);
        }
        assert_eq!(limit(V2, "/other", "0::/a", &[("/cg/memory.max", "1")]), PHYSICAL);
        assert_eq!(detect(PHYSICAL, &|_| None).bytes, PHYSICAL);
        let lxc = detect(PHYSICAL, &|_| Some("MemTotal:   2 kB\n".to_owned()));
        assert_eq!(lxc.bytes, 2048);
    }
}
