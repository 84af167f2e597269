//! The child process: `mailrook extract-text DOCUMENT_BYTES MEMORY_BYTES CPU_SECONDS [SKIPPED_STEPS]`.
//!
//! It limits itself, reads the document from its standard input, and prints [`READY`] and the text.
//! The systemd unit allows `prlimit64` and `setpriority`, but not `setrlimit` or `nice`.

use std::{
    env, fs,
    io::{self, Read, Write},
    process::ExitCode,
};

use rustix::process::{self, DumpableBehavior, Resource, Rlimit};

use crate::format;

pub(crate) const SUBCOMMAND: &str = "extract-text";

/// Start of the output. No failure before it is the document's fault.
pub(crate) const READY: &[u8] = b"ready\n";

/// About a tenth of a contended core. At 19, a busy node would time out on ordinary documents.
const NICENESS: i32 = 10;
const STACK_BYTES_MAX: u64 = 4 << 20;

/// Extracts one document and returns the exit code, if an `Extractor` started this process. Call it
/// before any file is opened.
pub fn run_if_child() -> Option<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    arguments.next().filter(|first| first == SUBCOMMAND)?;
    let mut number = || arguments.next()?.to_str()?.parse::<u64>().ok();
    match run(number()?, number()?, number()?, number().unwrap_or(0)) {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            let _ = writeln!(io::stderr(), "{error}");
            Some(ExitCode::FAILURE)
        }
    }
}

fn run(
    document_bytes: u64,
    memory_bytes: u64,
    cpu_seconds: u64,
    skipped_steps: u64,
) -> io::Result<()> {
    yield_to_server();
    close_inherited_files()?;
    limit_self(memory_bytes, cpu_seconds)
        .map_err(|error| io::Error::other(format!("cannot set resource limits: {error}")))?;
    let mut document = vec![0; usize::try_from(document_bytes).map_err(io::Error::other)?];
    io::stdin().read_exact(&mut document)?;
    let mut stdout = io::stdout().lock();
    stdout.write_all(READY)?;
    format::read(document, skipped_steps, &mut stdout)
        .map_err(|error| io::Error::other(error.reason()))
}

/// Failures are ignored: the priority may be lower already, and /proc may be read-only.
fn yield_to_server() {
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let _ = process::setpriority_process(None, NICENESS);
    // Otherwise `top` and the kernel's log would show "exe".
    let _ = rustix::thread::set_name(c"mailrook-text");
}

/// raft-engine opens the Raft log without `O_CLOEXEC`.
fn close_inherited_files() -> io::Result<()> {
    let descriptors: Vec<i32> = fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    for descriptor in descriptors.into_iter().filter(|&number| number > 2) {
        // The descriptor of the listing is closed already.
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}

fn limit_self(more_bytes: u64, cpu_seconds: u64) -> io::Result<()> {
    let total_bytes = mapped_bytes()?.saturating_add(more_bytes);
    for (resource, soft, hard) in [
        // Not RLIMIT_DATA: under systemd's `ProcSubset=pid`, jemalloc commits memory by mapping over
        // a reservation, which can exceed that limit.
        (Resource::As, total_bytes, total_bytes),
        (Resource::Stack, STACK_BYTES_MAX, STACK_BYTES_MAX),
        // The soft limit sends SIGXCPU, which tells it apart from a kill by someone else.
        (Resource::Cpu, cpu_seconds, cpu_seconds.saturating_add(2)),
        (Resource::Nofile, 0, 0),
    ] {
        let inherited = process::getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let [current, maximum] = [soft, hard].map(|limit| Some(limit.min(inherited)));
        process::setrlimit(resource, Rlimit { current, maximum })?;
    }
    // A core dump would contain the document, and RLIMIT_CORE does not apply to a dump handler.
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Address space that the program, its libraries and the allocator already take.
fn mapped_bytes() -> io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mut words = status.split_whitespace().skip_while(|&word| word != "VmSize:");
    let kib = words.nth(1).and_then(|word| word.parse::<u64>().ok());
    Ok(kib.ok_or_else(|| io::Error::other("no VmSize in /proc/self/status"))? << 10)
}
