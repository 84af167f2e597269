//! Clean shutdown marker, which guarantees that the hard state file is up to date with the Raft
//! log.
//!
//! After a crash, there is no way to know what a damaged log has lost. After a clean shutdown, the
//! hard state file has that information: it was updated after the last log write, and it contains
//! the votes. A damaged log can then be replaced by a new one, provided that the state stores
//! contain all of its entries. The marker is removed before the next write to the log.
//!
//! On-disk format: [`StoredCleanStop`] as a versioned record, followed by its little-endian CRC-32.

use std::{fs, io};

use mailrook_kv::{decode, encode};
use serde::{Deserialize, Serialize};

use super::{DataDir, replace_file, sync_dir};

const FILE_NAME: &str = "clean-stop";

/// Name and length of a log file.
type LogFile = (String, u64);

#[derive(Serialize, Deserialize)]
enum StoredCleanStop {
    V1 {
        /// Generation (write count) of the hard state file at the shutdown.
        generation: u64,
        /// Log files at the time of the shutdown. A mismatch means that a version without marker
        /// support has since written to the log.
        log_files: Vec<LogFile>,
        /// True while the log is being replaced, in which case its current contents are ignored.
        is_discarding_log: bool,
    },
}

/// State of the log directory after a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CleanStop {
    /// The log has not been written since it was closed, but may be damaged.
    Log,
    /// Leftovers of a log whose replacement was interrupted.
    DiscardedLog,
}

impl DataDir {
    /// Writes the marker, with `generation`, the hard state file's write count. The log must
    /// already be closed.
    pub(crate) fn record_clean_stop(&self, generation: u64) -> io::Result<()> {
        let log_files = self.log_files()?;
        self.write_clean_stop_file(&StoredCleanStop::V1 {
            generation,
            log_files,
            is_discarding_log: false,
        })
    }

    /// Reads the marker. Returns `None` if it is unreadable, or if anything was written after the
    /// clean shutdown.
    pub(crate) fn read_clean_stop(&self, generation: u64) -> Option<CleanStop> {
        let bytes = fs::read(self.root.join(FILE_NAME)).ok()?;
        let (record, crc) = bytes.split_last_chunk::<4>()?;
        if crc32fast::hash(record) != u32::from_le_bytes(*crc) {
            return None;
        }
        let StoredCleanStop::V1 { generation: recorded, log_files, is_discarding_log } =
            decode(record).ok()?;
        if recorded != generation {
            return None;
        }
        if is_discarding_log {
            return Some(CleanStop::DiscardedLog);
        }
        (self.log_files().ok()? == log_files).then_some(CleanStop::Log)
    }

    /// Quarantines the log so that a new one is created. If a crash interrupts this, the marker
    /// makes the next startup retry it.
    pub(crate) fn discard_log(&self, generation: u64) -> Result<(), crate::NodeOpenError> {
        let recorded = self.write_clean_stop_file(&StoredCleanStop::V1 {
            generation,
            log_files: Vec::new(),
            is_discarding_log: true,
        });
        recorded
            .map_err(|source| super::io_error("writing", &self.root.join(FILE_NAME), source))?;
        self.quarantine_log()
    }

    /// Removes the marker. Must be called before writing to the log.
    pub(crate) fn remove_clean_stop(&self) -> io::Result<()> {
        match fs::remove_file(self.root.join(FILE_NAME)) {
            Ok(()) => sync_dir(&self.root),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn write_clean_stop_file(&self, record: &StoredCleanStop) -> io::Result<()> {
        let mut bytes = encode(record);
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        replace_file(&self.root.join(FILE_NAME), &bytes)
    }

    fn log_files(&self) -> io::Result<Vec<LogFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.log_path())? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            files.push((name, entry.metadata()?.len()));
        }
        files.sort();
        Ok(files)
    }
}
