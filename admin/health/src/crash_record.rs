//! Durable count of a node's consecutive crashes.
//!
//! The file `crashes` in the data directory holds the count that applies if the process dies now,
//! as a little-endian `u32` followed by its complement. It has no timestamps, so clock jumps do not
//! affect it, and it is overwritten in place, so it works on a full disk. Failures are only logged:
//! an unreadable record counts as zero.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::Crashes;

const FILE_NAME: &str = "crashes";

/// Record of the current run. Dropping it, as a failed start does, leaves the count as it was.
pub struct CrashRecord {
    /// `None` if the file is unusable, and after its last write.
    file: Arc<Mutex<Option<File>>>,
    crashes: Crashes,
}

impl CrashRecord {
    /// Reads the record, and counts this run as a crash until it ends in another way.
    pub fn open(data_dir: &Path) -> CrashRecord {
        let path = data_dir.join(FILE_NAME);
        let file = open_locked(&path)
            .inspect_err(|error| warn!(path = %path.display(), %error, "cannot count crashes"))
            .ok();
        let count = file.as_ref().and_then(read).unwrap_or(0);
        if count > 0 {
            warn!(crashes = count, "the server is starting after a crash");
        }
        write(file.as_ref(), count.saturating_add(1));
        CrashRecord { file: Arc::new(Mutex::new(file)), crashes: Crashes::new(count) }
    }

    /// Crashes before this run.
    pub fn crashes(&self) -> Crashes {
        self.crashes
    }

    /// Returns a task that forgets the earlier crashes once this run has proved stable.
    pub fn forget_when_stable(&self) -> impl Future<Output = ()> + use<> {
        let (file, stable_at) = (Arc::clone(&self.file), self.crashes.stable_at());
        async move {
            tokio::time::sleep_until(stable_at).await;
            // An error means that the runtime is shutting down.
            let _ = spawn_blocking(move || write(file.lock().as_ref(), 1)).await;
        }
    }

    /// Records a requested stop, which resets the count. Blocks on the disk.
    pub fn record_stop(self) {
        self.close(0);
    }

    fn close(&self, count: u32) {
        write(self.file.lock().take().as_ref(), count);
    }
}

impl Drop for CrashRecord {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.close(self.crashes.count());
        }
    }
}

/// The lock keeps a second server on the same directory from changing the record.
fn open_locked(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = options.mode(0o600).open(path)?;
    file.try_lock()?;
    Ok(file)
}

fn read(file: &File) -> Option<u32> {
    let mut words = [[0; 4]; 2];
    file.read_exact_at(words.as_flattened_mut(), 0).ok()?;
    let [count, complement] = words.map(u32::from_le_bytes);
    (count == !complement).then_some(count)
}

fn write(file: Option<&File>, count: u32) {
    let Some(file) = file else { return };
    let words = [count, !count].map(u32::to_le_bytes);
    let written = file.write_all_at(words.as_flattened(), 0);
    if let Err(error) = written.and_then(|()| file.sync_data()) {
        warn!(%error, "cannot update the count of crashes");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Ends a run as SIGKILL does, and returns the crashes before it.
    fn kill(record: CrashRecord) -> u32 {
        record.file.lock().take();
        record.crashes().count()
    }

    #[test]
    fn kills_count_but_failed_starts_do_not_and_a_stop_resets() {
        let dir = tempfile::tempdir().unwrap();
        let start = || CrashRecord::open(dir.path());
        for crashes in 0..4 {
            drop(start());
            assert_eq!(kill(start()), crashes);
        }
        start().record_stop();
        assert_eq!(kill(start()), 0);
    }

    #[test]
    fn second_server_leaves_the_record_alone() {
        let dir = tempfile::tempdir().unwrap();
        let start = || CrashRecord::open(dir.path());
        let (first, second) = (start(), start());
        first.record_stop();
        drop(second);
        assert_eq!(kill(start()), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn stable_run_forgets_earlier_crashes() {
        let dir = tempfile::tempdir().unwrap();
        let start = || CrashRecord::open(dir.path());
        kill(start());
        kill(start());
        let record = start();
        assert!(record.crashes().problem("n1").is_some());
        record.forget_when_stable().await;
        assert_eq!(record.crashes().problem("n1"), None);
        kill(record);
        assert_eq!(kill(start()), 1);
    }

    #[test]
    fn damaged_or_unwritable_record_counts_as_zero() {
        let dir = tempfile::tempdir().unwrap();
        let run = || kill(CrashRecord::open(dir.path()));
        let path = dir.path().join(FILE_NAME);
        fs::create_dir(&path).unwrap();
        assert_eq!([run(), run()], [0, 0]);
        fs::remove_dir(&path).unwrap();
        for length in 0..12 {
            fs::write(&path, vec![7; length]).unwrap();
            assert_eq!([run(), run()], [0, 1]);
        }
        fs::write(&path, [2, 0, 0, 0, 253, 255, 255, 255]).unwrap();
        assert_eq!(run(), 2);
    }
}
