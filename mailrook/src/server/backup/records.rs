//! Facts about backups that all nodes share: settings of the directory.
//!
//! They are in the backup, too. The cluster's id tells a cluster that was restored from it, which must not go on in the
//! place where the first one writes.

use std::collections::BTreeMap;

use mailrook_backup::{Recipient, RepositorySecrets};
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Setting with the [`RepositorySecrets`].
const SECRETS: &str = "backup-secrets";
/// Setting with the [`BackupRecords`].
const RECORDS: &str = "backup-records";

/// Secrets that the servers write with, and the cluster that they are of.
#[derive(Serialize, Deserialize)]
struct SecretsRecord {
    cluster: String,
    secrets: RepositorySecrets,
}

/// Repository that this cluster writes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryRecord {
    /// Its id: another one in its place means that a disk is not mounted.
    pub repository: String,
    /// Public keys of the last backup, for the next one without any.
    pub recipients: Vec<Recipient>,
}

/// Snapshot that was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub id: String,
    /// Place that it is in.
    pub to: String,
    /// Milliseconds since 1970.
    pub time_ms: i64,
    pub bytes: u64,
    pub new_bytes: u64,
    /// Id of its repository; `None` in the records of older programs.
    #[serde(default)]
    pub repository: Option<String>,
    /// Keys that open it; empty in the records of older programs.
    #[serde(default)]
    pub recipients: Vec<Recipient>,
}

/// Repositories and the last results of the work on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecords {
    cluster: String,
    #[serde(default)]
    pub repositories: BTreeMap<String, RepositoryRecord>,
    /// Last snapshot at the configured place.
    #[serde(default)]
    pub last: Option<SnapshotRecord>,
    /// Last time that the repository was found whole, in milliseconds since 1970.
    #[serde(default)]
    pub verified_ms: Option<i64>,
    /// Reason why the last prune of the configured place failed.
    #[serde(default)]
    pub prune_failure: Option<String>,
}

impl BackupRecords {
    /// Records a snapshot at the configured place. Results for another repository no longer apply.
    pub fn set_last(&mut self, made: SnapshotRecord) {
        let is_elsewhere = |last: &SnapshotRecord| {
            last.to != made.to || (last.repository.is_some() && last.repository != made.repository)
        };
        if self.last.as_ref().is_some_and(is_elsewhere) {
            self.verified_ms = None;
            self.prune_failure = None;
        }
        self.last = Some(made);
    }

    /// Describes a change of place or keys since the last snapshot. Until the next one the present cannot be restored.
    pub fn unapplied_change(&self, to: &str, recipients: &[Recipient]) -> Option<String> {
        let last = self.last.as_ref()?;
        if last.to != to {
            return Some(format!(
                "backup.to has changed, and {to} has no snapshot yet"
            ));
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

/// Access to the shared facts.
pub struct SharedRecords<'a> {
    pub directory: &'a dyn AccountDirectory,
    /// Id of this cluster.
    pub cluster: u128,
    /// Held during an update: a snapshot, a prune and a verification may end at the same time.
    pub updating: &'a tokio::sync::Mutex<()>,
}

impl SharedRecords<'_> {
    /// Secrets that this cluster's servers write with, which are made at the first time.
    ///
    /// # Errors
    /// The directory cannot be reached, or the system gives no random numbers.
    pub async fn secrets(&self) -> Result<RepositorySecrets, String> {
        // The second round reads what the first one has written: of two nodes that make them at once one wins.
        for _ in 0..2 {
            let known: Option<SecretsRecord> = self.read(SECRETS).await?;
            if let Some(known) = known.filter(|known| known.cluster == self.cluster_name()) {
                return Ok(known.secrets);
            }
            let secrets = RepositorySecrets::generate().map_err(|error| error.to_string())?;
            let cluster = self.cluster_name();
            self.write(SECRETS, &SecretsRecord { cluster, secrets })
                .await?;
        }
        Err(format!("the setting {SECRETS} does not stay"))
    }

    /// Repositories and last results.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn records(&self) -> Result<BackupRecords, String> {
        let known: Option<BackupRecords> = self.read(RECORDS).await?;
        let known = known.filter(|known| known.cluster == self.cluster_name());
        Ok(known.unwrap_or_else(|| BackupRecords {
            cluster: self.cluster_name(),
            ..BackupRecords::default()
        }))
    }

    /// Changes the records. Only one node has backups in hand, and whatever is lost between two is written again.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn update(&self, change: impl FnOnce(&mut BackupRecords)) -> Result<(), String> {
        let _updating = self.updating.lock().await;
        let before = self.records().await?;
        let mut records = before.clone();
        change(&mut records);
        match records == before {
            true => Ok(()),
            false => self.write(RECORDS, &records).await,
        }
    }

    fn cluster_name(&self) -> String {
        format!("{:032x}", self.cluster)
    }

    async fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, String> {
        let query = MetaQuery::Setting(name.to_owned());
        match self.directory.query(query).await {
            Ok(MetaAnswer::Setting(None)) => Ok(None),
            Ok(MetaAnswer::Setting(Some(value))) => {
                let read = serde_json::from_slice(&value);
                read.map(Some)
                    .map_err(|error| format!("the setting {name} is damaged: {error}"))
            }
            Ok(other) => Err(format!("the directory's answer does not fit: {other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn write(&self, name: &str, value: &impl Serialize) -> Result<(), String> {
        let value = serde_json::to_vec(value).map_err(|error| error.to_string())?;
        let command = MetaCommand::PutSetting {
            name: name.to_owned(),
            value: Some(value),
        };
        match self.directory.command(command).await {
            Ok(MetaReply::Refused(refusal)) => Err(refusal.to_string()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::memory::MemoryCluster;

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
        };
        let mut records = BackupRecords::default();
        records.set_last(made("one"));
        assert_eq!(records.unapplied_change("/a", &old), None);
        assert!(
            records
                .unapplied_change("/b", &old)
                .unwrap()
                .contains("backup.to")
        );
        assert!(
            records
                .unapplied_change("/a", &new)
                .unwrap()
                .contains("backup.recipients")
        );
        records.verified_ms = Some(1);
        records.set_last(made("one"));
        assert_eq!(records.verified_ms, Some(1));
        records.set_last(made("two"));
        assert_eq!(records.verified_ms, None);
    }

    #[tokio::test]
    async fn a_restored_cluster_begins_anew() {
        let store = MemoryCluster::new();
        let updating = tokio::sync::Mutex::default();
        let shared = |cluster| SharedRecords {
            updating: &updating,
            directory: &store,
            cluster,
        };
        let secrets = shared(1).secrets().await.unwrap();
        assert!(shared(1).secrets().await.unwrap() == secrets);
        let update = |records: &mut BackupRecords| records.verified_ms = Some(7);
        shared(1).update(update).await.unwrap();
        assert_eq!(shared(1).records().await.unwrap().verified_ms, Some(7));
        // The same directory under another id.
        assert_eq!(shared(2).records().await.unwrap().verified_ms, None);
        assert!(shared(2).secrets().await.unwrap() != secrets);
    }
}
