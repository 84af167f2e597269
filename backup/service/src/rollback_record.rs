//! Progress of the recovery from a rollback. It is in the account directory, so that it outlasts
//! both the coordinator and the log entries that showed the rollback.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use serde::{Deserialize, Serialize};

use crate::{error::ServiceError, rollback_step::Mailboxes};

/// Records by repository id.
const RECORDS: Setting<BTreeMap<String, RollbackRecord>> =
    Setting::new("backup-rollbacks", Codec::JSON);

/// Last rollback that one repository has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackRecord {
    pub stage: RollbackStage,
    /// Time of the detection, in Unix milliseconds.
    pub detected_ms: i64,
    /// Skip count that every shard must reach; 0 until it is chosen.
    pub skips: u32,
    /// Log time after which UIDs may have been reused.
    pub since_ms: i64,
    /// Groups that have skipped their numbers.
    pub skipped: BTreeSet<u32>,
    /// True once all groups have skipped, and the accounts that moved meanwhile were checked.
    #[serde(default)]
    pub is_skip_complete: bool,
    /// Mailboxes that still need a new UIDVALIDITY, because their account was being moved.
    pub unrenewed: Mailboxes,
    /// End of the abandoned history. `Fork::awaits_skip` reads this and
    /// `is_skip_complete`.
    #[serde(default)]
    pub history_end_ms: Option<i64>,
    /// True once the directory has had that history, which a merge removes again.
    #[serde(default)]
    pub is_history_recorded: bool,
}

/// Stage of the recovery from a rollback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RollbackStage {
    /// No rollback was ever detected.
    #[default]
    Absent,
    /// Backups wait for a new timeline.
    Detected,
    /// The new timeline began at this time, in Unix milliseconds.
    Resumed(i64),
    /// Another copy of the cluster uses the repository. Only `recover --keep` ends this stage.
    Cloned,
}

impl RollbackRecord {
    /// Reads the record for a repository id.
    pub async fn read(
        directory: &dyn AccountDirectory,
        repository: &str,
    ) -> Result<RollbackRecord, ServiceError> {
        let mut records = RollbackRecord::read_all(directory).await?;
        Ok(records.remove(repository).unwrap_or_default())
    }

    /// Reads all records, by repository id.
    pub async fn read_all(
        directory: &dyn AccountDirectory,
    ) -> Result<BTreeMap<String, RollbackRecord>, ServiceError> {
        Ok(RECORDS.get(directory).await?.unwrap_or_default())
    }

    /// Replaces this record with `next`.
    ///
    /// # Errors
    /// Fails if the stored record has changed, which stops a deposed coordinator.
    pub async fn replace(
        &self,
        directory: &dyn AccountDirectory,
        repository: &str,
        next: &RollbackRecord,
    ) -> Result<(), ServiceError> {
        let replace = |records: Option<BTreeMap<String, RollbackRecord>>| {
            let mut records = records.unwrap_or_default();
            let stored = records.insert(repository.to_owned(), next.clone()).unwrap_or_default();
            match stored == *self || stored == *next {
                true => Ok(Some(records)),
                false => Err(StoreError::Unavailable(
                    "the record of the rollback has just changed".into(),
                )),
            }
        };
        RECORDS.update(directory, replace).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mailrook_recovery_state::{AbandonedHistory, Fork};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn merge_waits_for_the_skip_of_its_own_rollback() {
        let (store, absent) = (MemoryCluster::new(), RollbackRecord::default());
        let detected = RollbackRecord { stage: RollbackStage::Detected, ..absent.clone() };
        absent.replace(&store, "only used with --to", &detected).await.unwrap();
        let skipping = RollbackRecord { history_end_ms: Some(7), ..detected };
        absent.replace(&store, "a", &skipping).await.unwrap();
        Fork::Backup(AbandonedHistory { end_ms: 7, forks: BTreeMap::new() })
            .record(&store)
            .await
            .unwrap();
        assert!(Fork::awaits_skip(&store).await.unwrap());
        let skipped = RollbackRecord { is_skip_complete: true, ..skipping.clone() };
        skipping.replace(&store, "a", &skipped).await.unwrap();
        assert!(!Fork::awaits_skip(&store).await.unwrap());
    }

    #[tokio::test]
    async fn kept_node_of_a_pair_is_no_clone() {
        let (store, absent) = (MemoryCluster::new(), RollbackRecord::default());
        let cloned = RollbackRecord { stage: RollbackStage::Cloned, skips: 3, ..absent.clone() };
        absent.replace(&store, "a", &cloned).await.unwrap();
        mailrook_recovery_state::unmark_clone(&store).await.unwrap();
        assert_eq!(
            RollbackRecord::read(&store, "a").await.unwrap(),
            RollbackRecord { skips: 3, ..absent }
        );
    }

    #[tokio::test]
    async fn deposed_coordinator_cannot_change_the_record() {
        let stored = r#"{"stage":{"resumed":4},"detected_ms":3,"skips":1,"since_ms":2,"skipped":[0],"unrenewed":[[5,1]]}"#;
        let resumed: RollbackRecord = serde_json::from_str(stored).unwrap();
        let (store, old) = (MemoryCluster::new(), RollbackRecord::default());
        old.replace(&store, "a", &resumed).await.unwrap();
        assert!(old.replace(&store, "a", &old).await.is_err());
        assert_eq!(RollbackRecord::read(&store, "a").await.unwrap(), resumed);
        assert_eq!(RollbackRecord::read(&store, "b").await.unwrap(), old);
    }
}
