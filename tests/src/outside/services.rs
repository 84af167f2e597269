//! Programs that are started in a network, and stopped together.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Space;
use crate::harness::{Guard, ProcessTree, wait_until};

/// Timeout of a start: rspamd compiles its patterns first.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// Running programs, each with its own process group.
pub(super) struct Services {
    space: Arc<Space>,
    log: PathBuf,
    children: Vec<Child>,
    /// Stop the programs if this process dies first.
    guards: Vec<Guard>,
}

impl Services {
    /// Makes an empty list. The programs' output goes to a file in this folder.
    pub(super) fn new(space: &Arc<Space>, folder: &Path) -> io::Result<Self> {
        Ok(Self {
            space: Arc::clone(space),
            log: folder.join("said.log"),
            children: Vec::new(),
            guards: Vec::new(),
        })
    }

    /// Starts a program.
    pub(super) fn launch(&mut self, mut command: Command) -> io::Result<()> {
        let mut log = OpenOptions::new();
        let log = log.create(true).append(true).open(&self.log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.process_group(0).spawn()?;
        self.guards.push(Guard::new(child.id(), None)?);
        self.children.push(child);
        Ok(())
    }

    /// Waits until a program listens at this address.
    pub(super) fn wait_for(&self, address: SocketAddr) -> io::Result<()> {
        let what = format!("{address} to answer");
        let answers = || {
            let connect = || TcpStream::connect_timeout(&address, START_TIMEOUT);
            self.space.within(connect).is_ok_and(|stream| stream.is_ok())
        };
        wait_until(START_TIMEOUT, &what, answers)
            .map_err(|e| io::Error::new(e.kind(), format!("{e}: {}", self.said())))
    }

    /// Output of the programs.
    pub(super) fn said(&self) -> String {
        let said = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&said).into_owned()
    }

    /// Processes of the programs.
    pub(super) fn processes(&self) -> ProcessTree {
        ProcessTree::new(self.children.iter().map(Child::id).collect())
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.guards.clear();
        let pids = self.processes().pids();
        // In reverse order, as a program may need the earlier ones until its end.
        for mut child in self.children.drain(..).rev() {
            if let Some(pid) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::TERM);
            }
            let ended = wait_until(START_TIMEOUT, "a program to end", || {
                !matches!(child.try_wait(), Ok(None))
            });
            if ended.is_err() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        let alive = |pid: &u32| Path::new(&format!("/proc/{pid}")).exists();
        let ended = wait_until(START_TIMEOUT, "their children to end", || !pids.iter().any(alive));
        if let Err(error) = ended {
            let _ = writeln!(io::stderr(), "{error}");
        }
    }
}
