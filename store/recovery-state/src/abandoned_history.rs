//! Histories that are in the backup, but that the cluster does not continue.

use std::collections::BTreeMap;

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

const HISTORIES: Setting<'static, Vec<AbandonedHistory>> =
    Setting::new(mailrook_store_api::meta::SETTING_ABANDONED_HISTORIES, Codec::VERSIONED);

/// The backup service's records of rollbacks, by repository. Only that service writes them.
const ROLLBACKS: Setting<'static, BTreeMap<String, SkipProgress>> =
    Setting::new("backup-rollbacks", Codec::JSON);

/// Maximum number of candidates in one history, so that several histories fit into a setting.
const CANDIDATES_MAX: usize = 1000;

/// History that a rollback or a quorum recovery has left behind, until `mailrook recover` merges it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedHistory {
    /// Point in time at which a restore reads all of it, in Unix milliseconds.
    pub end_ms: i64,
    /// Groups that have forked, each with its candidates, latest first. The list may be empty.
    pub forks: BTreeMap<ShardId, Vec<ForkCandidate>>,
}

/// Position in the cluster's own log. The fork is after the latest one that the backup has too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkCandidate {
    /// Index of the entry.
    pub index: u64,
    /// Log time at the entry, in Unix milliseconds.
    pub time_ms: i64,
}

/// Part of the record of a rollback.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SkipProgress {
    history_end_ms: Option<i64>,
    is_skip_complete: bool,
}

impl AbandonedHistory {
    /// Lists the histories that wait to be merged, oldest first.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn list(directory: &dyn AccountDirectory) -> Result<Vec<Self>, StoreError> {
        Ok(HISTORIES.get(directory).await?.unwrap_or_default())
    }

    /// Lists the histories in a stored value of the setting; none if it is unreadable.
    pub fn from_stored(stored: Option<&[u8]>) -> Vec<Self> {
        HISTORIES.decode(stored).ok().flatten().unwrap_or_default()
    }

    /// True while the cluster may still assign UIDs that a recorded history has used.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn awaits_skip(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
        let histories = AbandonedHistory::list(directory).await?;
        let is_listed = |end_ms| histories.iter().any(|history| history.end_ms == end_ms);
        let rollbacks = ROLLBACKS.get(directory).await?.unwrap_or_default();
        let mut rollbacks = rollbacks.values();
        Ok(rollbacks.any(|of| !of.is_skip_complete && of.history_end_ms.is_some_and(is_listed)))
    }

    /// Records this history, unless one with the same end is recorded.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn record(mut self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let each = CANDIDATES_MAX / self.forks.len().max(1);
        self.forks.values_mut().for_each(|candidates| candidates.truncate(each));
        let add = |all: Option<Vec<Self>>| {
            let mut all = all.unwrap_or_default();
            if let Err(at) = all.binary_search_by_key(&self.end_ms, |known| known.end_ms) {
                all.insert(at, self.clone());
            }
            Ok::<_, StoreError>(Some(all))
        };
        HISTORIES.update(directory, add).await.map(drop)
    }

    /// Forgets the history with this end, or all of them.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn forget(
        directory: &dyn AccountDirectory,
        end_ms: Option<i64>,
    ) -> Result<(), StoreError> {
        let remove = |all: Option<Vec<Self>>| {
            let mut all = all.unwrap_or_default();
            all.retain(|known| end_ms.is_some_and(|end_ms| known.end_ms != end_ms));
            Ok::<_, StoreError>((!all.is_empty()).then_some(all))
        };
        HISTORIES.update(directory, remove).await.map(drop)
    }
}
