//! Time of the last successful `backup verify`, recorded in the repository for the server's status.
//!
//! The mark is an empty file, `removed/verified.TIME`. Like a damage mark it is unsigned, so it is
//! only displayed, and never postpones the server's own verification.

use bytes::Bytes;

use crate::{BackupError, BackupWriter, repository::Repository};

/// Start of a mark's file name.
pub(crate) const PREFIX: &str = "verified.";

impl BackupWriter {
    /// Time of the last recorded verification up to `now_ms`, in Unix milliseconds.
    pub fn last_verification(&self, now_ms: i64) -> Result<Option<i64>, BackupError> {
        let times = self.shared.repository.marked_times(PREFIX)?.into_iter();
        Ok(times.filter(|time_ms| *time_ms <= now_ms).max())
    }
}

/// Writes a mark, and removes the previous ones.
pub(crate) fn replace(repository: &Repository, time_ms: i64) -> Result<(), BackupError> {
    let name = |time_ms: i64| format!("removed/{PREFIX}{time_ms}");
    let mut previous = repository.marked_times(PREFIX)?.into_iter().filter(|old| *old != time_ms);
    repository.storage.write(&name(time_ms), Bytes::new())?;
    previous.try_for_each(|old| repository.storage.remove(&name(old)))
}
