//! The real process in which one seed runs.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::chown,
    path::Path,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use rustix::{
    process::{Resource, Rlimit, Signal, getrlimit, set_parent_process_death_signal, setrlimit},
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};

use crate::{
    checker::{Rule, Violation},
    plan,
    report::{Report, fixed_words},
    world::{ROOT, config::CERTIFICATE},
};

/// CPU time after which a run is taken to hang. An unoptimised one takes about fifteen seconds.
const CPU_SECONDS_MAX: u64 = 180;

/// Real time after which it is, should it block outside the simulated system.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Start of the name of a run's working directory.
const DIRECTORY_PREFIX: &str = "mailrook-simulation.";

/// Settings with which `malloc` keeps freed memory, and shares it among the threads.
const MALLOC_TUNABLES: &str = "glibc.malloc.arena_max=1:glibc.malloc.tcache_count=256:\
    glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=1073741824";

/// User and group `nobody`. Commands that root runs would switch the user of the whole real process.
const NOBODY: u32 = 65_534;

/// Runs a seed in a new process, with all its events or some. Copies the log to `log`.
pub fn spawn(
    seed: u64,
    events: Option<&[usize]>,
    core: usize,
    log: Option<&Path>,
) -> io::Result<Report> {
    mailrook_simulated_os::fix_addresses_of_children();
    let dir = tempfile::Builder::new().prefix(DIRECTORY_PREFIX).tempdir()?;
    let (report_path, log_path) = (dir.path().join("report"), dir.path().join("log"));
    let mut command = Command::new(env::current_exe()?);
    command.args([&seed.to_string(), "--child", &core.to_string()]);
    if let Some(events) = events {
        command.arg("--events").args(events.iter().map(usize::to_string));
    }
    let inherited = ["MAILROOK_LOG", "MAILROOK_PLANT", "RUST_BACKTRACE", "LD_LIBRARY_PATH"];
    let mut child = (command.current_dir(&dir).env_clear())
        .envs(env::vars_os().filter(|(name, _)| inherited.iter().any(|it| name == it)))
        .envs([("TZ", "UTC"), ("TMPDIR", ROOT), ("SSL_CERT_FILE", CERTIFICATE)])
        .env("GLIBC_TUNABLES", MALLOC_TUNABLES)
        .stdin(Stdio::null())
        .stdout(File::create(&report_path)?)
        // The servers log without a thread only to a regular file.
        .stderr(File::create(&log_path)?)
        .spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() && began.elapsed() < TIMEOUT {
        sleep(Duration::from_millis(10));
    }
    child.kill()?;
    let (status, text) =
        (child.wait()?, String::from_utf8_lossy(&fs::read(log_path)?).into_owned());
    log.map(|path| fs::write(path, &text)).transpose()?;
    let mut report: Report = serde_json::from_slice(&fs::read(report_path)?).unwrap_or_else(|_| {
        let last_lines = Vec::from_iter(text.lines().skip(text.lines().count().saturating_sub(15)));
        let description = format!(
            "the simulation ended with {status} (its limit is {CPU_SECONDS_MAX} s of CPU time):\n{}",
            last_lines.join("\n")
        );
        let violation = Violation {
            rule: Rule::InvariantsHold,
            circumstances: BTreeSet::new(),
            seconds: 0,
            description,
        };
        Report { violations: vec![violation], ..Report::default() }
    });
    report.reached.extend(text.lines().filter_map(warning).map(|it| (format!("warning: {it}"), 1)));
    Ok(report)
}

/// Returns the fixed text of a server's warning or error. Those show the paths of repair and recovery.
fn warning(line: &str) -> Option<String> {
    let (_, rest) = line.split_once(" WARN ").or_else(|| line.split_once(" ERROR "))?;
    Some(fixed_words(rest.rsplit_once("}: ").map_or(rest, |(_spans, rest)| rest)))
}

/// Runs a seed in this process, and prints the report.
pub fn main(seed: u64, numbers: Option<&[usize]>, core: usize) -> io::Result<()> {
    if !env::current_dir()?
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(DIRECTORY_PREFIX))
    {
        return Err(io::Error::other("--child is for the simulation's own use"));
    }
    // One thread runs at a time, and handing over within a core is several times as fast.
    let allowed = sched_getaffinity(None)?;
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    let mut own = CpuSet::new();
    own.set(cores[core % cores.len()]);
    sched_setaffinity(None, &own)?;
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let limit = Some(CPU_SECONDS_MAX);
    setrlimit(Resource::Cpu, Rlimit { current: limit, maximum: limit })?;
    if Uid::effective().is_root() {
        chown(".", Some(NOBODY), Some(NOBODY))?;
        let (user, group) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
        setgroups(&[])?;
        setresgid(group, group, group).and_then(|()| setresuid(user, user, user))?;
    }
    // The simulated servers ignore signals. A change of the user clears this setting.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let mut events = plan::events(seed);
    events.retain(|event| numbers.is_none_or(|numbers| numbers.contains(&event.number)));
    let report = crate::run::run(seed, plan::site(seed), events);
    writeln!(io::stdout(), "{}", serde_json::to_string(&report)?)
}
