//! Counts and delays a server's reads of the files that hold message bodies.
//!
//! Reads that the page cache serves count. Bodies in the server's own memory need none.

use std::io;
use std::time::Duration;

use mailrook_tests::cluster::{Control, DiskFault, DiskOp, Shim};
use tempfile::TempDir;

use super::system::System;

/// Control of the shim in a running server.
pub(crate) struct BodyReads {
    control: Control,
    _folder: TempDir,
}

impl BodyReads {
    /// Restarts the server with the shim.
    pub(crate) fn restart(system: &mut System) -> io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let control = Shim::build(folder.path())?.control(&folder.path().join("control"))?;
        system.restart_with_shim(&control)?;
        Ok(Self { control, _folder: folder })
    }

    /// Delays each read from now on.
    pub(crate) fn delay(&self, by: Duration) -> io::Result<()> {
        self.control.inject(DiskOp::BodyRead, DiskFault::Slow(by))
    }

    /// Ends the delay, and returns the number of reads that were delayed since the restart.
    pub(crate) fn stop(&self) -> io::Result<u64> {
        self.control.calm()?;
        self.control.hits(DiskOp::BodyRead)
    }

    /// Counts the reads of the whole server while `work` runs.
    pub(crate) fn count<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<u64> {
        let before = self.stop()?;
        self.delay(Duration::from_micros(1))?;
        work()?;
        Ok(self.stop()? - before)
    }

    /// Fails unless a download from the first account counts: a zero would then mean nothing.
    pub(crate) fn check_counting(&self, system: &System) -> io::Result<()> {
        let mut imap = system.imap(0)?;
        imap.ok("EXAMINE INBOX")?;
        self.count(|| imap.fetch_discarding("UID FETCH 1:20 BODY.PEEK[]"))?;
        match self.stop()? {
            0 => Err(io::Error::other("the shim sees no body reads")),
            _ => imap.logout(),
        }
    }
}
