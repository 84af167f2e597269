//! A server under callgrind, which counts the user-space instructions of all its threads.
//!
//! Steps run one at a time, so that the size of a group commit does not depend on timing. Timers
//! still do: their instructions are measured on the idle server, and subtracted.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::harness::{trust_loopback, wait_until};
use mailrook_tests::peer::run_command;
use tempfile::TempDir;

use super::search_index;
use super::system::System;

/// Wait for deferred work, such as the login history, which is written every two seconds.
const SETTLE: Duration = Duration::from_secs(3);
/// Minimum time over which the idle rate is measured: several periods of the frequent timers.
const IDLE_WINDOW: Duration = Duration::from_secs(4);
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Name of callgrind's output; dumps append their number, from 1.
const DUMP: &str = "callgrind.out";

/// Control of a running callgrind.
pub(crate) struct Callgrind {
    pid: u32,
    /// Holds the dumps and vgdb's pipes.
    folder: TempDir,
    /// The server, unless the harness has started it.
    server: Option<Child>,
}

/// Instruction count of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Count {
    /// Instructions per operation, without those of the idle server.
    pub per_operation: f64,
    /// Share of all instructions that was subtracted as idle, from 0 to 1.
    pub idle_share: f64,
}

/// Instructions in a period of time.
#[derive(Debug, Clone, Copy)]
struct Window {
    instructions: u64,
    elapsed: Duration,
}

/// Fails if valgrind cannot be run.
pub(crate) fn check_installed() -> io::Result<()> {
    run_command(Command::new("valgrind").args(["--tool=callgrind", "--version"])).map_err(|error| {
        io::Error::other(format!("cannot run valgrind (apt-get install valgrind): {error}"))
    })
}

impl Callgrind {
    /// Restarts the server under callgrind. Its keys, accounts and mail are made before, at full
    /// speed.
    pub(crate) fn restart(system: &mut System) -> io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let node = system.node()?;
        search_index::await_node(node)?;
        node.stop()?;
        node.restart_under(&wrapper(folder.path()))?;
        search_index::await_node(node)?;
        let pid = node.info().nodes[0].pid;
        Ok(Self { pid, folder, server: None })
    }

    /// Like [`Callgrind::restart`], for a server that was restarted with further settings, which
    /// `mailrook dev` would discard. It runs until this value is dropped.
    pub(crate) fn restart_configured(system: &mut System) -> io::Result<Self> {
        let (folder, node) = (tempfile::tempdir()?, system.node()?);
        search_index::await_node(node)?;
        let binary = fs::read_link(format!("/proc/{}/exe", node.info().nodes[0].pid))?;
        node.kill_node(0)?;
        let [program, options @ ..] = wrapper(folder.path());
        let mut command = Command::new(program);
        trust_loopback(&mut command, "");
        let server = command
            .args(options)
            .arg(binary)
            .args(["serve", "--keep-root", "--end-with-stdin", "--config"])
            .arg(&node.info().config[0])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(fs::File::options().append(true).open(node.log())?)
            .spawn()?;
        let callgrind = Self { pid: server.id(), folder, server: Some(server) };
        wait_until(START_TIMEOUT, "the server under valgrind", || node.is_ready(0))?;
        Ok(callgrind)
    }

    /// Counts `steps` calls of `step` after a warm-up, and writes their profile. `step` takes a
    /// serial number, and returns the number of operations that it ran.
    pub(crate) fn count(
        &self,
        steps: usize,
        profile: &Path,
        mut step: impl FnMut(usize) -> io::Result<usize>,
    ) -> io::Result<Count> {
        let mut serials = 0..;
        let mut run = |steps: usize| -> io::Result<usize> {
            serials.by_ref().take(steps).map(&mut step).sum()
        };
        // The first warm-up fills the server's caches. The second has valgrind translate the code
        // again, which stalls the timers.
        run(steps / 2)?;
        self.send(&["instrumentation", "on"])?;
        run(steps / 20)?;
        thread::sleep(SETTLE);

        let begin = self.send(&["zero"])?;
        let operations = run(steps)?;
        thread::sleep(SETTLE);
        let load = self.dump(1, begin)?;
        fs::copy(self.folder.path().join(format!("{DUMP}.1")), profile)?;

        let begin = self.send(&["zero"])?;
        thread::sleep(IDLE_WINDOW);
        Count::new(load, self.dump(2, begin)?, operations)
    }

    /// Makes the dump with this number, which covers the time since `begin`.
    fn dump(&self, number: u32, begin: Instant) -> io::Result<Window> {
        let elapsed = self.send(&["dump"])? - begin;
        let path = self.folder.path().join(format!("{DUMP}.{number}"));
        let instructions = fs::read(path)
            .and_then(|dump| parse_instructions(&String::from_utf8_lossy(&dump)))
            .map_err(|error| io::Error::other(format!("unusable callgrind dump: {error}")))?;
        Ok(Window { instructions, elapsed })
    }

    /// Runs a monitor command, and returns the time at which it was sent: vgdb exits up to a second
    /// after the command has taken effect.
    fn send(&self, command: &[&str]) -> io::Result<Instant> {
        let sent = Instant::now();
        run_command(
            Command::new("vgdb")
                .arg(path_option("--vgdb-prefix=", &self.folder.path().join("vgdb")))
                .arg(format!("--pid={}", self.pid))
                // Waits for valgrind's poll instead of using ptrace, which may be forbidden.
                .args(["--max-invoke-ms=0", "--cmd-time-out=120"])
                .args(command),
        )?;
        Ok(sent)
    }
}

impl Drop for Callgrind {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

impl Count {
    fn new(load: Window, idle: Window, operations: usize) -> io::Result<Self> {
        let total = load.instructions as f64;
        let background = idle.instructions as f64 * load.elapsed.div_duration_f64(idle.elapsed);
        if background >= total {
            return Err(io::Error::other(format!(
                "the load is no busier than the idle server: {load:?} against {idle:?}"
            )));
        }
        Ok(Self {
            per_operation: (total - background) / operations as f64,
            idle_share: background / total,
        })
    }
}

/// Command line of valgrind, with its files in `folder`.
fn wrapper(folder: &Path) -> [OsString; 8] {
    [
        "valgrind".into(),
        "--quiet".into(),
        "--tool=callgrind".into(),
        "--instr-atstart=no".into(),
        // Threads run one at a time, and a busy one must not starve the timers.
        "--fair-sched=yes".into(),
        // In basic blocks: few enough that an idle server's timers reach the next poll.
        "--vgdb-poll=500".into(),
        path_option("--vgdb-prefix=", &folder.join("vgdb")),
        path_option("--callgrind-out-file=", &folder.join(DUMP)),
    ]
}

fn path_option(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(path);
    option
}

/// Reads the instruction count of a dump from `totals:`, its last line, which a truncated dump lacks.
fn parse_instructions(dump: &str) -> io::Result<u64> {
    let field = |name: &str| {
        let value = dump.lines().find_map(|line| line.strip_prefix(name));
        value.ok_or_else(|| io::Error::other(format!("no line `{name}`")))
    };
    let (events, totals) = (field("events:")?, field("totals:")?);
    let mut columns = events.split_whitespace().zip(totals.split_whitespace());
    let total = columns.find_map(|(event, total)| (event == "Ir").then_some(total));
    match total.map(str::parse::<u64>) {
        Some(Ok(instructions)) if instructions > 0 && dump.ends_with('\n') => Ok(instructions),
        _ => Err(io::Error::other(format!(
            "no instruction count in `events:{events}` and `totals:{totals}`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "# callgrind format\nversion: 1\npositions: line\nevents: Ir\n\
        summary: 12000128\n\nfn=(1) main\n0 12000014\n\n";

    fn window(instructions: u64, seconds: u64) -> Window {
        Window { instructions, elapsed: Duration::from_secs(seconds) }
    }

    #[test]
    fn callgrind_parser_reads_the_instruction_total() {
        let dump = format!("{HEAD}totals: 12000129\n");
        assert_eq!(parse_instructions(&dump).unwrap(), 12_000_129);
        assert_eq!(parse_instructions("events: Dr Ir\ntotals: 5 7\n").unwrap(), 7);
    }

    #[test]
    fn callgrind_parser_rejects_truncated_empty_and_malformed_dumps() {
        for end in ["", "totals: 120", "totals:\n", "totals: 0\n", "totals: many\n"] {
            assert!(parse_instructions(&format!("{HEAD}{end}")).is_err(), "{end}");
        }
        assert!(parse_instructions("").is_err());
        assert!(parse_instructions("events: Dr\ntotals: 5\n").is_err());
    }

    #[test]
    fn instruction_count_subtracts_the_idle_rate() {
        let count = Count::new(window(1_000, 20), window(50, 4), 10).unwrap();
        assert_eq!((count.per_operation, count.idle_share), (75.0, 0.25));
    }

    #[test]
    fn instruction_count_below_the_idle_rate_is_an_error() {
        assert!(Count::new(window(200, 20), window(50, 4), 10).is_err());
    }
}
