//! Backup state shared by all nodes, stored as settings in the account directory.
//!
//! These settings are backed up too. The cluster id identifies a cluster restored from the backup,
//! which must not write to the original cluster's repository.

use std::collections::BTreeMap;

use mailrook_backup::{Recipient, RepositorySecrets};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use serde::{Deserialize, Serialize};

use crate::error::ServiceError;

const SECRETS_NAME: &str = "backup-secrets";
const SECRETS: Setting<SecretsRecord> = Setting::new(SECRETS_NAME, Codec::JSON);
const RECORDS: Setting<BackupRecords> = Setting::new("backup-records", Codec::JSON);

/// Secrets used to write backups, with the id of the cluster that owns them.
#[derive(Serialize, Deserialize)]
struct SecretsRecord {
    cluster: String,
    secrets: RepositorySecrets,
}

/// Returns the ID of the cluster that made a backup, given the settings of its directory.
pub fn backed_up_cluster(read_setting: impl Fn(&str) -> Option<Vec<u8>>) -> Option<u128> {
    let record: SecretsRecord = serde_json::from_slice(&read_setting(SECRETS_NAME)?).ok()?;
    u128::from_str_radix(&record.cluster, 16).ok()
}

/// Repository that this cluster writes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryRecord {
    /// Repository id. A different id at the same location means that a disk is not mounted.
    pub repository: String,
    /// Public keys that the last backup was encrypted for; used if the next backup specifies none.
    pub recipients: Vec<Recipient>,
}

/// Record of a completed snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub id: String,
    /// Repository location.
    pub to: String,
    /// Time of the snapshot, in Unix milliseconds.
    pub time_ms: i64,
    pub bytes: u64,
    pub new_bytes: u64,
    /// Repository id; `None` in records written by older versions.
    #[serde(default)]
    pub repository: Option<String>,
    /// Public keys that the snapshot is encrypted for; empty in records written by older versions.
    #[serde(default)]
    pub recipients: Vec<Recipient>,
    /// Description of the damaged mail that the snapshot omits; absent if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omission: Option<String>,
    /// Timeline and log time at which each group was read; empty in records of releases before 0.5.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub positions: BTreeMap<u32, (u64, i64)>,
}

/// Known repositories, and the latest results of snapshots, pruning and verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecords {
    cluster: String,
    #[serde(default)]
    pub repositories: BTreeMap<String, RepositoryRecord>,
    /// Last snapshot in the configured repository.
    #[serde(default)]
    pub last: Option<SnapshotRecord>,
    /// Time of the last successful verification, in Unix milliseconds.
    #[serde(default)]
    pub verified_ms: Option<i64>,
    /// Time of the last successful `backup verify`, as recorded in the repository.
    #[serde(default)]
    pub manually_verified_ms: Option<i64>,
    /// Reason why the last prune of the configured repository failed.
    #[serde(default)]
    pub prune_failure: Option<String>,
}

impl BackupRecords {
    /// Time of the last successful verification, scheduled or manual.
    pub fn last_verified_ms(&self) -> Option<i64> {
        self.verified_ms.max(self.manually_verified_ms)
    }

    /// Records the latest snapshot of the configured repository, and discards results for any other
    /// repository.
    pub fn set_last(&mut self, made: SnapshotRecord) {
        let is_elsewhere = |last: &SnapshotRecord| {
            last.to != made.to || (last.repository.is_some() && last.repository != made.repository)
        };
        if self.last.as_ref().is_some_and(is_elsewhere) {
            self.verified_ms = None;
            self.manually_verified_ms = None;
            self.prune_failure = None;
        }
        self.last = Some(made);
    }

    /// Describes a change of repository or keys since the last snapshot. The current state cannot
    /// be restored until the next snapshot.
    pub fn unapplied_change(&self, to: &str, recipients: &[Recipient]) -> Option<String> {
        let last = self.last.as_ref()?;
        if last.to != to {
            return Some(format!("backup.to has changed, and {to} has no snapshot yet"));
        }
        let before = match last.recipients.is_empty() {
            true => &self.repositories.get(to)?.recipients,
            false => &last.recipients,
        };
        let is_same = before.iter().all(|key| recipients.contains(key))
            && recipients.iter().all(|key| before.contains(key));
        (!is_same).then(|| {
            "backup.recipients has changed, and there is no snapshot for the new keys yet"
                .to_owned()
        })
    }
}

/// Access to the shared backup records.
pub struct SharedRecords<'a> {
    pub directory: &'a dyn AccountDirectory,
    /// Id of this cluster.
    pub cluster: u128,
}

impl SharedRecords<'_> {
    /// Returns the cluster's backup secrets, generating them on first use.
    ///
    /// # Errors
    /// Fails if the account directory is unreachable, or the random number generator fails.
    pub async fn secrets(&self) -> Result<RepositorySecrets, ServiceError> {
        if let Some(secrets) = self.stored_secrets().await? {
            return Ok(secrets);
        }
        // A second write would replace the secrets with which the repository was created.
        let generated = RepositorySecrets::generate();
        let generated = generated.map_err(|error| ServiceError::Refused(error.to_string()))?;
        let keep_or_create = |stored: Option<SecretsRecord>| {
            let own = stored.filter(|stored| stored.cluster == self.cluster_name());
            Ok::<_, StoreError>(Some(own.unwrap_or_else(|| SecretsRecord {
                cluster: self.cluster_name(),
                secrets: generated.clone(),
            })))
        };
        let stored = SECRETS.update(self.directory, keep_or_create).await?;
        Ok(stored.map_or(generated, |record| record.secrets))
    }

    async fn stored_secrets(&self) -> Result<Option<RepositorySecrets>, ServiceError> {
        let known = SECRETS.get(self.directory).await?;
        let own = known.filter(|known| known.cluster == self.cluster_name());
        Ok(own.map(|known| known.secrets))
    }

    /// Reads the known repositories and the latest results.
    ///
    /// # Errors
    /// Fails if the account directory is unreachable.
    pub async fn records(&self) -> Result<BackupRecords, ServiceError> {
        Ok(self.own_records(RECORDS.get(self.directory).await?))
    }

    /// Updates the records. `change` runs again if another task or node wrote them in the meantime.
    ///
    /// # Errors
    /// Fails if the account directory is unreachable.
    pub async fn update(
        &self,
        mut change: impl FnMut(&mut BackupRecords),
    ) -> Result<(), ServiceError> {
        let edit = |stored: Option<BackupRecords>| {
            let before = self.own_records(stored.clone());
            let mut records = before.clone();
            change(&mut records);
            Ok::<_, StoreError>(if records == before { stored } else { Some(records) })
        };
        RECORDS.update(self.directory, edit).await?;
        Ok(())
    }

    /// Returns `stored` if it belongs to this cluster, and empty records otherwise.
    fn own_records(&self, stored: Option<BackupRecords>) -> BackupRecords {
        let own = stored.filter(|stored| stored.cluster == self.cluster_name());
        own.unwrap_or_else(|| BackupRecords {
            cluster: self.cluster_name(),
            ..BackupRecords::default()
        })
    }

    fn cluster_name(&self) -> String {
        format!("{:032x}", self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::{
        StoreFuture,
        meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
    };
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[test]
    fn a_change_of_place_or_key_needs_a_snapshot() {
        let key = || vec![mailrook_backup::Identity::generate().unwrap().recipient()];
        let (old, new) = (key(), key());
        let made = |repository: &str| SnapshotRecord {
            id: "id".to_owned(),
            to: "/a".to_owned(),
            time_ms: 1,
            bytes: 1,
            new_bytes: 1,
            repository: Some(repository.to_owned()),
            recipients: old.clone(),
            omission: None,
            positions: BTreeMap::new(),
        };
        let mut records = BackupRecords::default();
        records.set_last(made("one"));
        assert_eq!(records.unapplied_change("/a", &old), None);
        assert!(records.unapplied_change("/b", &old).unwrap().contains("backup.to"));
        assert!(records.unapplied_change("/a", &new).unwrap().contains("backup.recipients"));
        records.verified_ms = Some(1);
        records.set_last(made("one"));
        assert_eq!(records.verified_ms, Some(1));
        records.set_last(made("two"));
        assert_eq!(records.verified_ms, None);
    }

    /// Directory that lets other tasks run before it applies a command.
    struct SlowDirectory(MemoryCluster);

    impl AccountDirectory for SlowDirectory {
        fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            Box::pin(async {
                tokio::task::yield_now().await;
                self.0.command(command).await
            })
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            AccountDirectory::query(&self.0, query)
        }
    }

    #[tokio::test]
    async fn racing_coordinators_get_the_stored_secrets() {
        let directory = SlowDirectory(MemoryCluster::new());
        // The second cluster finds the secrets of the first, as after a restore.
        for cluster in [1, 2] {
            let [one, other] = [(); 2].map(|()| SharedRecords { directory: &directory, cluster });
            let (first, second) = tokio::join!(one.secrets(), other.secrets());
            let stored = one.stored_secrets().await.unwrap().unwrap();
            assert!(first.unwrap() == stored && second.unwrap() == stored);
        }
    }

    #[tokio::test]
    async fn racing_coordinators_keep_both_updates() {
        let directory = SlowDirectory(MemoryCluster::new());
        let [one, other] = [(); 2].map(|()| SharedRecords { directory: &directory, cluster: 1 });
        let (first, second) = tokio::join!(
            one.update(|records| records.verified_ms = Some(1)),
            other.update(|records| records.manually_verified_ms = Some(2)),
        );
        first.and(second).unwrap();
        let records = one.records().await.unwrap();
        assert_eq!(records.verified_ms, Some(1));
        assert_eq!(records.manually_verified_ms, Some(2));
    }

    #[tokio::test]
    async fn a_restored_cluster_gets_new_secrets_and_records() {
        let store = MemoryCluster::new();
        let shared = |cluster| SharedRecords { directory: &store, cluster };
        let secrets = shared(1).secrets().await.unwrap();
        assert!(shared(1).secrets().await.unwrap() == secrets);
        let update = |records: &mut BackupRecords| records.verified_ms = Some(7);
        shared(1).update(update).await.unwrap();
        assert_eq!(shared(1).records().await.unwrap().verified_ms, Some(7));
        let stored = store.setting(SECRETS_NAME).await.unwrap();
        assert_eq!(backed_up_cluster(|_| stored.clone()), Some(1));
        // The same directory under another id.
        assert_eq!(shared(2).records().await.unwrap().verified_ms, None);
        assert!(shared(2).secrets().await.unwrap() != secrets);
    }
}
