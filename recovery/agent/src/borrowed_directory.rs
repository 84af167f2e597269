//! The account directory for a node whose shards lose to those of reverted nodes, while it has no
//! directory to give up with them. Only one from its own history says whose mail they hold, because the
//! reverted nodes may have assigned the same IDs again.

use std::{collections::BTreeMap, fs, path::PathBuf};

use mailrook_cluster::{ImportPosition, SurvivingReplica};
use mailrook_kv::{KeySpace, WriteOp};
use mailrook_store_client::state_machine_factory;
use mailrook_types::{NodeId, ShardId};

use crate::{
    NodeAccess, PlanRecord, RecoveryAgent, RecoveryError, RecoveryFiles, Request,
    agent::blocking,
    files::write,
    fork::{ForkRecord, read_page},
};

impl RecoveryAgent {
    /// Stores the latest directory of the nodes that were not reverted. They still have it, because none
    /// restarts before all have the decision.
    pub(crate) async fn borrow_directory(&self, record: &PlanRecord) -> Result<(), RecoveryError> {
        if !self.access()?.has_lost_history() {
            return Ok(());
        }
        let (plan, mut all) = (&record.plan, Vec::new());
        for node in plan.survivors.difference(&plan.old_copies) {
            let request = |offset| Request::ReadDirectory { by: record.node, offset };
            // A lender that has failed must not block a decided plan. The merge reports what lacks an owner.
            all.extend(self.fetch_record(*node, request).await.unwrap_or_default());
        }
        let Some(latest) = all.into_iter().max_by_key(|of| of.position.time_ms) else {
            return Ok(());
        };
        let path = self.files().borrowed_directory_path();
        blocking(move || write(&path, &latest.encode())).await
    }
}

impl NodeAccess {
    /// False for a node that has joined the reverted ones since, and so knows of no old copy.
    fn has_lost_history(&self) -> bool {
        self.peers.as_ref().is_some_and(|(members, _)| !members.old_copies().is_empty())
    }
}

/// Reads an intact directory. A stopped replica's tables may lack much of its log, which must stay unapplied.
fn read_directory(replica: &SurvivingReplica) -> Option<ForkRecord> {
    let report = replica.report(false).ok().filter(|report| report.is_intact())?;
    if !replica.is_set_aside() {
        return ForkRecord::read(replica, report.applied).ok();
    }
    let (index, term, time_ms) = (report.last_index, report.last_term, report.log_time_ms);
    let record = ForkRecord::read(replica, ImportPosition { index, term, time_ms }).ok()?;
    let machine = state_machine_factory()(ShardId::META);
    let writes =
        replica.try_entries_after(&*machine, report.applied.index, |_, all| Ok(all.clone()));
    let mut records = BTreeMap::from_iter(record.records);
    for (_, key, write) in writes.ok()?.into_writes().filter(|of| of.0 == KeySpace::Index) {
        match write {
            WriteOp::Put(value) => records.insert(key, value),
            WriteOp::Delete => records.remove(&key),
        };
    }
    Some(ForkRecord { records: records.into_iter().collect(), ..record })
}

impl RecoveryFiles {
    /// Reads a part of this node's directory, as it was at the request for the first.
    pub(crate) fn lend_directory(
        &self,
        access: &NodeAccess,
        (by, offset): (NodeId, u64),
    ) -> Result<Vec<u8>, RecoveryError> {
        let path = self.recovery.join(format!("work/directory-{by}"));
        if !access.has_lost_history() {
            return Ok(Vec::new());
        } else if offset == 0 {
            let replica = access.surviving()?.into_iter().find(|of| of.shard() == ShardId::META);
            let record = replica.as_ref().and_then(read_directory);
            let Some(record) = record else { return Ok(Vec::new()) };
            write(&path, &record.encode())?;
        }
        let page = read_page(&path, offset)?;
        if page.is_empty() {
            drop(fs::remove_file(path));
        }
        Ok(page)
    }

    /// Reads the borrowed directory; `None` if there is none, or if it is damaged.
    pub(crate) fn borrowed_directory(&self) -> Option<ForkRecord> {
        ForkRecord::decode(&fs::read(self.borrowed_directory_path()).ok()?).ok()
    }

    pub(crate) fn borrowed_directory_path(&self) -> PathBuf {
        self.recovery.join("directory")
    }
}
