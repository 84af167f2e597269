//! Tracks groups that were recovered from this node's replicas (`mailrook recover`), until
//! their placement records have been updated.
//!
//! No members may be added to these groups until then, because the records still list nodes with
//! stale replicas.
//!
//! Stored as a versioned record in the file `recovered` in the cluster directory. The file is
//! absent if there are no such groups.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use mailrook_cluster::GroupError;
use mailrook_kv::{decode, encode};
use mailrook_types::ShardId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    files::{self, FileError, damaged},
    wire::ControlRequest,
};

const FILE: &str = "recovered";

#[derive(Serialize, Deserialize)]
enum Stored {
    V1(BTreeSet<ShardId>),
}

/// Persistent list of recovered groups.
#[derive(Debug)]
pub struct QuorumRecoveredGroups {
    path: PathBuf,
    shards: Mutex<BTreeSet<ShardId>>,
}

impl QuorumRecoveredGroups {
    /// Loads the list from the cluster directory.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn open(folder: &Path) -> Result<QuorumRecoveredGroups, FileError> {
        let path = folder.join(FILE);
        let shards = match files::read(&path)? {
            Some(bytes) => {
                let Stored::V1(shards) = decode(&bytes).map_err(|error| damaged(&path, error))?;
                shards
            }
            None => BTreeSet::new(),
        };
        let shards = Mutex::new(shards);
        Ok(QuorumRecoveredGroups { path, shards })
    }

    /// Adds groups to the list. Must be called before they are recovered.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add(&self, shards: &[ShardId]) -> Result<(), FileError> {
        self.change(|all| all.extend(shards))
    }

    pub(crate) fn forget(&self, shard: ShardId) -> Result<(), FileError> {
        self.change(|all| {
            all.remove(&shard);
        })
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.shards.lock().iter().copied().collect()
    }

    /// Refuses to add members to a recovered group, or to drop its replica.
    pub(crate) fn check_membership_change(
        &self,
        request: &ControlRequest,
    ) -> Result<(), GroupError> {
        let (ControlRequest::AddLearner(shard, _)
        | ControlRequest::ChangeVoters(shard, _)
        | ControlRequest::DropReplica(shard)
        | ControlRequest::RemoveReplica(shard, _)) = request
        else {
            return Ok(());
        };
        if self.shards.lock().contains(shard) {
            let cause = "the group was recovered from this replica, and the directory has not recorded the recovery yet";
            return Err(GroupError::Refused { cause: cause.to_owned() });
        }
        Ok(())
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<ShardId>)) -> Result<(), FileError> {
        let mut shards = self.shards.lock();
        let mut next = shards.clone();
        change(&mut next);
        if next.is_empty() {
            files::remove(&self.path)?;
        } else if next != *shards {
            files::replace(&self.path, &encode(&Stored::V1(next.clone())))?;
        }
        *shards = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::NodeId;

    use super::*;

    #[test]
    fn a_recovered_group_gets_no_members_before_its_record() {
        let dir = tempfile::tempdir().unwrap();
        let open = || QuorumRecoveredGroups::open(dir.path()).unwrap();
        open().add(&[ShardId(0), ShardId(3)]).unwrap();
        let recovered = open();
        let add = ControlRequest::AddLearner(ShardId(3), NodeId(1));
        assert!(recovered.check_membership_change(&add).is_err());
        let dropped = ControlRequest::DropReplica(ShardId(3));
        assert!(recovered.check_membership_change(&dropped).is_err());
        assert!(
            recovered
                .check_membership_change(&ControlRequest::AddLearner(ShardId(1), NodeId(1)))
                .is_ok()
        );
        recovered.forget(ShardId(3)).unwrap();
        assert!(recovered.check_membership_change(&add).is_ok());
        assert_eq!(open().shards(), [ShardId(0)]);
        recovered.forget(ShardId(0)).unwrap();
        assert!(!dir.path().join(FILE).exists());
    }
}
