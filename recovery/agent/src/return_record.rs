//! A node's progress in its return after a takeover or a revert, and the step that needs a closed store.

use std::{fs, io, path::PathBuf};

use mailrook_cluster::{NodeOpenError, QuorumRecovery, former_groups};
use mailrook_control::MemberList;
use mailrook_store_client::state_machine_factory;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    GroupSource, PlanRecord, RecoveryError, RecoveryFiles,
    files::{at, write},
};

/// Progress of a return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReturnStage {
    /// The node gives up its replicas at its next start. With a damaged log, it stays at this stage,
    /// and the repair of the node quarantines them.
    Yielded,
    /// The node has no replicas, and their tables await the merge.
    Unmerged,
    /// The merge ended at this time.
    Merged(Timestamp),
    /// Like [`ReturnStage::Unmerged`], but for the groups that go on from reverted nodes.
    Superseded,
}

/// Latest return of a node. It is kept for good, because every hello names the takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReturnRecord {
    /// Node that has stored it. A file that another identity has left behind is ignored.
    pub node: NodeId,
    /// Number of the takeover.
    pub takeover: u64,
    pub stage: ReturnStage,
    /// Lines on what this merge or an earlier one has left, until the operator dismisses them.
    pub left: Vec<String>,
}

mailrook_kv::wire_format!(ReturnRecord, "record of a return");

impl ReturnRecord {
    pub(crate) fn is_merged(&self) -> bool {
        matches!(self.stage, ReturnStage::Merged(_))
    }
}

impl RecoveryFiles {
    /// Number of the last takeover for which the node has given up its replicas.
    pub fn yielded_to(&self) -> u64 {
        self.load_return().ok().flatten().map_or(0, |record| record.takeover)
    }

    pub(crate) fn load_return(&self) -> Result<Option<ReturnRecord>, RecoveryError> {
        self.read_own(&self.return_path(), ReturnRecord::decode, |record| record.node)
    }

    pub(crate) fn save_return(&self, record: &ReturnRecord) -> Result<(), RecoveryError> {
        write(&self.return_path(), &record.encode())
    }

    /// Gives up the node's replicas and its plan, which both belong to the abandoned history.
    pub(crate) fn give_up_history(
        &self,
        record: ReturnRecord,
        opened: Result<QuorumRecovery, NodeOpenError>,
    ) -> Result<(), RecoveryError> {
        let plan = self.plan_path();
        if let Err(error) = fs::remove_file(&plan)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(at(&plan)(error));
        }
        // The operator has chosen the other node's history, even if that node was reverted.
        MemberList::forget_generations(&self.cluster).map_err(RecoveryError::failed)?;
        let mut store = match opened {
            Err(NodeOpenError::Damaged { .. }) => return self.save_return(&record),
            opened => opened.map_err(RecoveryError::failed)?,
        };
        let given_up = store.give_up_replicas(&state_machine_factory(), |_| true);
        store.close();
        given_up.map_err(RecoveryError::failed)?;
        self.save_return(&ReturnRecord { stage: ReturnStage::Unmerged, ..record })
    }

    /// Gives up the replicas that lose to those of reverted nodes, so that they are merged.
    pub(crate) fn give_up_superseded(
        &self,
        store: &mut QuorumRecovery,
        plan: &PlanRecord,
    ) -> Result<(), RecoveryError> {
        if plan.superseded().next().is_none() {
            return Ok(());
        }
        drop(fs::remove_dir_all(self.merge_folder()));
        let (takeover, left) =
            self.load_return()?.map(|of| (of.takeover, of.left)).unwrap_or_default();
        let stage = ReturnStage::Superseded;
        self.save_return(&ReturnRecord { node: plan.node, takeover, stage, left })?;
        let machines = &state_machine_factory();
        let given_up = store.give_up_replicas(machines, |shard| plan.is_superseded(shard));
        given_up.map_err(RecoveryError::failed)
    }

    /// Adapts the node's return to its own recovery. If it goes on from all its former tables, they are the
    /// site's history. If it goes on from a backup, that may lack what has been merged.
    pub(crate) fn revise_return(
        &self,
        store: &QuorumRecovery,
        plan: &PlanRecord,
    ) -> Result<(), RecoveryError> {
        let Some(record) = self.load_return()? else { return Ok(()) };
        let source_of = |shard| plan.own_groups().find(|of| *of.0 == shard).map(|of| of.1.source);
        let is_restored = plan.own_groups().any(|(_, of)| of.source == GroupSource::Restored);
        let stage = if source_of(ShardId::META) == Some(GroupSource::FORMER_TABLES)
            && former_groups(&self.store).values().all(Option::is_none)
        {
            ReturnStage::Merged(plan.changed)
        } else if is_restored
            && record.is_merged()
            && store.repeat_merge().map_err(RecoveryError::failed)?
        {
            ReturnStage::Unmerged
        } else {
            return Ok(());
        };
        self.save_return(&ReturnRecord { stage, ..record })
    }

    fn return_path(&self) -> PathBuf {
        self.recovery.join("return")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn return_encoding_is_stable() {
        let encode = |stage| {
            let left = vec!["a".to_owned()];
            hex::encode(ReturnRecord { node: NodeId(1), takeover: 3, stage, left }.encode())
        };
        let stages =
            [ReturnStage::Yielded, ReturnStage::Unmerged, ReturnStage::Merged(Timestamp(2))];
        assert_eq!(stages.map(encode), ["00010300010161", "00010301010161", "0001030204010161"]);
        assert_eq!(encode(ReturnStage::Superseded), "00010303010161");
    }
}
