//! Disk faults and a wrong wall clock for one process: see `shim.c`.
//!
//! It replaces libfaketime and libfiu: these read their file at every call or keep it for seconds,
//! which would distort the results of a server that asks for the time at every log entry.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Positions of the arrays in `struct control`, and its length, in 64-bit numbers.
const FAULTS: u64 = 3;
const HITS: u64 = FAULTS + OPS;
const END: u64 = HITS + OPS;
const OPS: u64 = DiskOp::BodyRead as u64 + 1;

/// Kind of system call that a fault applies to.
#[derive(Clone, Copy, Debug)]
pub enum DiskOp {
    /// Reads of RocksDB's SST and blob files.
    TableRead,
    /// Writes to those files, by flushes and compactions.
    TableWrite,
    /// Syncs of those files.
    TableSync,
    /// Reads of the Raft log.
    LogRead,
    /// Writes to the Raft log.
    LogWrite,
    /// Syncs of the Raft log.
    LogSync,
    /// Reads of message bodies: RocksDB's blob files, and Dovecot's mdbox files.
    BodyRead,
}

/// Fault of a system call.
#[derive(Clone, Copy, Debug)]
pub enum DiskFault {
    /// The call takes this much longer.
    Slow(Duration),
    /// The call blocks until the fault ends.
    Hang,
    /// The call fails with `EIO`.
    Fail,
}

/// Library built from the source beside this file, once for a cluster.
pub struct Shim {
    library: PathBuf,
}

impl Shim {
    /// Compiles the library into the folder.
    pub fn build(folder: &Path) -> io::Result<Self> {
        let (source, library) = (folder.join("shim.c"), folder.join("shim.so"));
        fs::write(&source, include_str!("shim.c"))?;
        let mut compiler = Command::new("cc");
        compiler
            .args(["-shared", "-fPIC", "-O1", "-Wall", "-o"])
            .args([&library, &source])
            .arg("-ldl");
        let told = compiler.output().map_err(|e| {
            io::Error::new(e.kind(), format!("the fault tests need a C compiler: {e}"))
        })?;
        if !told.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&told.stderr).into_owned()));
        }
        Ok(Self { library })
    }

    /// Makes the settings of one process's disk and clock.
    pub fn control(&self, file: &Path) -> io::Result<Control> {
        let control = Control {
            library: self.library.clone(),
            path: file.to_owned(),
            file: File::options().read(true).write(true).create(true).truncate(false).open(file)?,
        };
        control.file.set_len(END * 8)?;
        control.calm()?;
        Ok(control)
    }
}

/// Settings of one process.
pub struct Control {
    library: PathBuf,
    path: PathBuf,
    file: File,
}

impl Control {
    /// Adds the library to a command.
    pub fn load(&self, command: &mut Command) {
        command.envs(self.environment());
    }

    /// Environment variables that add the library to a process.
    pub fn environment(&self) -> [(&'static str, &str); 3] {
        [
            ("LD_PRELOAD", self.library.as_os_str()),
            ("MAILROOK_TEST_SHIM", self.path.as_os_str()),
            // These threads of jemalloc sleep until a wall-clock time. They would spin if the
            // process's clock were behind the kernel's.
            ("_RJEM_MALLOC_CONF", OsStr::new("background_thread:false")),
        ]
        .map(|(name, path)| (name, path.to_str().expect("the paths of tests are UTF-8")))
    }

    /// Injects a fault into every call of a kind, until [`Control::calm`].
    pub fn inject(&self, op: DiskOp, fault: DiskFault) -> io::Result<()> {
        let value = match fault {
            DiskFault::Slow(by) => i64::try_from(by.as_micros()).map_err(io::Error::other)?,
            DiskFault::Hang => -1,
            DiskFault::Fail => -2,
        };
        self.set(FAULTS + op as u64, value)
    }

    /// Number of calls of a kind that have met a fault.
    pub fn hits(&self, op: DiskOp) -> io::Result<u64> {
        let mut hits = [0; 8];
        self.file.read_exact_at(&mut hits, (HITS + op as u64) * 8)?;
        Ok(u64::from_ne_bytes(hits))
    }

    /// Makes every sync take this much longer.
    pub fn slow_disk(&self, by: Duration) -> io::Result<()> {
        self.set(0, i64::try_from(by.as_micros()).map_err(io::Error::other)?)
    }

    /// Delays every `pwrite`, which is how the Raft log is written.
    pub fn delay_log_writes(&self, by: Duration) -> io::Result<()> {
        self.set(2, i64::try_from(by.as_micros()).map_err(io::Error::other)?)
    }

    /// Moves the wall clock by this many seconds.
    pub fn clock_off_by(&self, seconds: i64) -> io::Result<()> {
        self.set(1, seconds)
    }

    /// Resets disk and clock.
    pub fn calm(&self) -> io::Result<()> {
        (0..HITS).try_for_each(|at| self.set(at, 0))
    }

    fn set(&self, at: u64, value: i64) -> io::Result<()> {
        self.file.write_all_at(&value.to_ne_bytes(), at * 8)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn run(control: &Control, program: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program);
        control.load(&mut command);
        let output = command.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn shim_shifts_the_wall_clock_and_delays_fsync() {
        let folder = tempfile::tempdir().unwrap();
        let shim = Shim::build(folder.path()).unwrap();
        let control = shim.control(&folder.path().join("control")).unwrap();
        let now = || run(&control, "date", &["+%s"]).trim().parse::<i64>().unwrap();
        let before = now();
        control.clock_off_by(-86_400).unwrap();
        assert!((before - 86_400 - now()).abs() < 60);

        let file = folder.path().join("f");
        fs::write(&file, "x").unwrap();
        let sync = || {
            let begin = Instant::now();
            run(&control, "sync", &["-d", file.to_str().unwrap()]);
            begin.elapsed()
        };
        control.slow_disk(Duration::from_millis(700)).unwrap();
        assert!(sync() >= Duration::from_millis(700));
        control.calm().unwrap();
        assert!((before - now()).abs() < 60);
        // A slow disk may take half a second, too, but rarely three times in a row.
        assert!((0..3).any(|_| sync() < Duration::from_millis(700)));
    }
}
