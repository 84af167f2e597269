//! Memory and CPU limits for servers, with cgroup v1 or v2.
//!
//! Every cgroup is a child of the one in which the test run began, so the limits on the run still
//! apply.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::Errno;

use super::ProcessTree;

/// Child cgroup for the processes that were in its parent: in v2, a cgroup with processes cannot
/// limit its children. They stay there, because other test processes may rely on the controller.
const LEAF: &str = "mailrook-test-run";
/// Attempts to empty a cgroup, whose processes may fork meanwhile.
const EVACUATIONS_MAX: usize = 100;

/// Removes the cgroups in its arguments at the end of its input, once their processes have ended.
const REMOVE: &str = r#"cat >/dev/null
for group; do
    for _ in $(seq 300); do rmdir "$group"; [ -d "$group" ] || break; sleep 0.1; done
done"#;
/// Period of a CPU quota: the kernel's default, which container runtimes keep.
const CPU_PERIOD_US: u32 = 100_000;

/// Cgroups with the same memory limit and no swap. They are removed when this value is dropped, or
/// this process ends.
#[derive(Debug)]
pub struct MemoryCgroups(Cgroups);

impl MemoryCgroups {
    /// Creates `count` cgroups. The error says what this needs.
    pub fn new(count: usize, limit_bytes: u64) -> io::Result<Self> {
        let limit = limit_bytes.to_string();
        let set_limit = |group: &Path, is_v2: bool| -> io::Result<()> {
            let (memory_file, swap_file, swap_limit) = if is_v2 {
                ("memory.max", "memory.swap.max", "0")
            } else {
                ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", limit.as_str())
            };
            fs::write(group.join(memory_file), &limit)?;
            // A kernel without swap accounting lacks the file.
            if group.join(swap_file).exists() {
                fs::write(group.join(swap_file), swap_limit)?;
            }
            Ok(())
        };
        Cgroups::new("memory", count, &set_limit).map(Self)
    }

    /// Number of processes in all cgroups that the kernel has killed for lack of memory.
    pub fn oom_kills(&self) -> io::Result<u64> {
        let of_group = |group: &PathBuf| -> io::Result<u64> {
            let events = fs::read_to_string(group.join("memory.events"))
                .or_else(|_| fs::read_to_string(group.join("memory.oom_control")))?;
            let count = events.lines().find_map(|l| l.strip_prefix("oom_kill "));
            count.unwrap_or_default().parse().map_err(io::Error::other)
        };
        self.0.groups.iter().map(of_group).sum()
    }

    /// Wraps the program and arguments of `command`, so that it starts in the cgroup with this index.
    pub(crate) fn wrap(&self, index: usize, command: &Command) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", r#"echo $$ >"$0" && exec "$@""#])
            .arg(self.0.groups[index].join("cgroup.procs"))
            .arg(command.get_program())
            .args(command.get_args());
        shell
    }
}

/// Cgroups with the same CPU quota. Drop this value after their processes have ended.
#[derive(Debug)]
pub struct CpuCgroups(Cgroups);

impl CpuCgroups {
    /// Creates `count` cgroups, each with this percentage of a core. The error says what this needs.
    pub fn new(count: usize, percent: u32) -> io::Result<Self> {
        let quota_us = CPU_PERIOD_US / 100 * percent;
        let set_limit = |group: &Path, is_v2: bool| {
            if is_v2 {
                return fs::write(group.join("cpu.max"), format!("{quota_us} {CPU_PERIOD_US}"));
            }
            fs::write(group.join("cpu.cfs_period_us"), CPU_PERIOD_US.to_string())?;
            fs::write(group.join("cpu.cfs_quota_us"), quota_us.to_string())
        };
        Cgroups::new("cpu", count, &set_limit).map(Self)
    }

    /// Moves running processes into the cgroup with this index. Their later children inherit it.
    pub fn adopt(&self, index: usize, processes: &ProcessTree) -> io::Result<()> {
        let members = self.0.groups[index].join("cgroup.procs");
        // The second pass finds children that were forked during the first.
        for pid in (0..2).flat_map(|_| processes.pids()) {
            match fs::write(&members, pid.to_string()) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {}
                result => result?,
            }
        }
        Ok(())
    }
}

/// Writes a limit into a new cgroup; the flag is true with cgroup v2.
type SetLimit<'a> = &'a dyn Fn(&Path, bool) -> io::Result<()>;

/// New cgroups of one controller, and the process that removes them.
#[derive(Debug)]
struct Cgroups {
    groups: Vec<PathBuf>,
    remover: Child,
}

impl Cgroups {
    fn new(controller: &str, count: usize, set_limit: SetLimit<'_>) -> io::Result<Self> {
        Self::create(controller, count, set_limit).map_err(|error| {
            io::Error::other(format!(
                "cannot create a {controller} cgroup: {error}; run as root with a writable /sys/fs/cgroup, \
                 and with cgroup v2 in a cgroup that has the {controller} controller, as under \
                 `systemd-run --scope -p Delegate=yes`"
            ))
        })
    }

    fn create(controller: &str, count: usize, set_limit: SetLimit<'_>) -> io::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let mounts = fs::read_to_string("/proc/self/mountinfo")?;
        let own = own_cgroup(controller, &memberships, &mounts)
            .ok_or_else(|| io::Error::other(format!("no {controller} controller is mounted")))?;
        let name = format!("mailrook-test-{:08x}", rand::random::<u32>());
        let parent = own.parent().filter(|_| own.ends_with(LEAF)).unwrap_or(&own);
        let groups: Vec<_> = (0..count).map(|n| parent.join(format!("{name}-{n}"))).collect();
        let is_v2 = parent.join("cgroup.controllers").exists();
        if is_v2 {
            enable_controller(controller, parent)?;
        }
        // Its own process group: an interrupt from the keyboard must not end it.
        let remover = Command::new("/bin/sh")
            .args(["-c", REMOVE, "remover"])
            .args(&groups)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let cgroups = Self { groups, remover };
        for group in &cgroups.groups {
            fs::create_dir(group)?;
            set_limit(group, is_v2)?;
        }
        Ok(cgroups)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.remover.wait();
    }
}

/// Enables the controller for the children of a v2 cgroup. If its processes prevent that, such as
/// the test runner and its shell, they move to [`LEAF`].
fn enable_controller(controller: &str, cgroup: &Path) -> io::Result<()> {
    let leaf = cgroup.join(LEAF);
    for _ in 0..EVACUATIONS_MAX {
        match fs::write(cgroup.join("cgroup.subtree_control"), format!("+{controller}")) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
            result => return result,
        }
        fs::create_dir_all(&leaf)?;
        for pid in fs::read_to_string(cgroup.join("cgroup.procs"))?.lines() {
            // The process may have ended. One that cannot be moved keeps the cgroup busy.
            let _ = fs::write(leaf.join("cgroup.procs"), pid);
        }
    }
    Err(io::Error::other(format!("cannot move the processes of {}", cgroup.display())))
}

/// Directory of a process's cgroup for a controller, from its `cgroup` and `mountinfo` files (proc(5)).
fn own_cgroup(controller: &str, memberships: &str, mounts: &str) -> Option<PathBuf> {
    let has_controller = |list: &str| list.split([',', ' ']).any(|word| word == controller);
    let v1 = memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has_controller(controllers).then_some(path)
    });
    let path = v1.or_else(|| memberships.lines().find_map(|line| line.strip_prefix("0::")))?;
    mounts.lines().find_map(|line| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let is_wanted = match v1 {
            Some(_) => filesystem.starts_with("cgroup ") && has_controller(filesystem),
            None => filesystem.starts_with("cgroup2 "),
        };
        let mut fields = mount.split(' ').skip(3);
        let (root, mount_point) = (fields.next()?, fields.next()?);
        let relative = Path::new(path).strip_prefix(root).ok()?;
        is_wanted.then(|| Path::new(mount_point).join(relative))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_cgroup_is_found_in_the_hierarchy_with_the_controller() {
        let mounts = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                      38 36 0:42 / /cg/unified rw shared:9 - cgroup2 cgroup2 rw\n\
                      40 36 0:36 /pod /cg/memory rw - cgroup cgroup rw,memory\n";
        for (memberships, expected) in [
            ("5:cpu:/\n4:memory:/pod/a\n0::/\n", Some("/cg/memory/a")),
            ("0::/a.scope\n", Some("/cg/unified/a.scope")),
            ("4:memory:/elsewhere\n0::/\n", None),
        ] {
            assert_eq!(own_cgroup("memory", memberships, mounts), expected.map(PathBuf::from));
        }
        let memberships = "6:cpuset:/b\n5:cpu,cpuacct:/a\n0::/\n";
        assert_eq!(own_cgroup("cpu", memberships, mounts), Some("/cg/cpu/a".into()));
    }
}
