//! Records of the newest data that the repository should contain. Without them, the loss of the
//! newest files would go undetected.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    BackupError, SnapshotId, SnapshotSummary,
    archive::{GroupLog, LOG_BEGIN_FILE, LOG_END_FILE, LogBegin, LogEnd},
    recovery_points::position_in,
    repository::Repository,
};

/// The snapshot that was committed last.
#[derive(Serialize, Deserialize)]
pub(crate) struct LatestSnapshot {
    pub(crate) id: SnapshotId,
    pub(crate) time_ms: i64,
    /// Last archived log entry of each Raft group when the snapshot was committed.
    pub(crate) last_entries: BTreeMap<u32, u64>,
}

impl Repository {
    pub(crate) fn latest(&self) -> Result<Option<LatestSnapshot>, BackupError> {
        Ok(self.inventory()?.and_then(|inventory| inventory.newest))
    }

    pub(crate) fn log_end(&self) -> Result<Option<LogEnd>, BackupError> {
        self.read_optional(LOG_END_FILE, LogEnd::decode)
    }

    pub(crate) fn log_begin_ms(&self) -> Result<Option<i64>, BackupError> {
        self.read_optional(LOG_BEGIN_FILE, |file| Some(LogBegin::decode(file).ok()?.0))
    }

    pub(crate) fn read_optional<T>(
        &self,
        name: &str,
        decode: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, BackupError> {
        match self.read_signed(name) {
            Err(BackupError::Missing { .. }) => Ok(None),
            file => {
                decode(&file?).map(Some).ok_or_else(|| self.damaged(name, "it cannot be decoded"))
            }
        }
    }

    /// Last index that each group's archived log should contain. Call this before listing the logs,
    /// which only grow.
    pub(crate) fn last_entries(
        &self,
        newest: Option<&SnapshotSummary>,
    ) -> Result<BTreeMap<u32, u64>, BackupError> {
        let Some(newest) = newest else {
            return Ok(BTreeMap::new());
        };
        let latest = unless_damaged(self.latest())?.filter(|latest| latest.id == newest.id);
        let mut entries = latest.map(|latest| latest.last_entries).unwrap_or_default();
        // An older record may name a removed group, or entries that a recovery has undone.
        let end = unless_damaged(self.log_end())?.filter(|end| end.time_ms >= newest.time_ms);
        for (group, index) in end.into_iter().flat_map(|end| end.last_entries) {
            let last = entries.entry(group).or_default();
            *last = index.max(*last);
        }
        Ok(entries)
    }

    /// Lists a group's archived log files. The log is expected to reach the index from
    /// [`Repository::last_entries`].
    pub(crate) fn expected_log(
        &self,
        group: u32,
        newest: Option<&SnapshotSummary>,
        last_entries: &BTreeMap<u32, u64>,
    ) -> Result<GroupLog, BackupError> {
        let mut log = self.log(group)?;
        if let (Some(newest), Some(last)) = (newest, last_entries.get(&group)) {
            log.expected_last = Some(log.expected_end(position_in(newest, group), *last).index);
        }
        Ok(log)
    }
}

/// Treats a corrupt metadata record as absent. It holds no mail, and verification reports it.
pub(crate) fn unless_damaged<T>(
    read: Result<Option<T>, BackupError>,
) -> Result<Option<T>, BackupError> {
    match read {
        Err(BackupError::Damaged { .. }) => Ok(None),
        read => read,
    }
}
