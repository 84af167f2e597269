//! The agent's work after a recovery: it records the outcome in the directory, and watches for lost
//! nodes that return.

use std::time::Duration;

use mailrook_control::{Absence, node_records};
use mailrook_formation::keep_secret_at_removal;
use mailrook_recovery_state::{Fork, UNRECONCILED, expect_replicas, unmark_clone};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{meta_command, meta_query},
};
use mailrook_types::Timestamp;
use tokio::time::timeout;

use crate::{
    PlanRecord, RecoveryAgent, RecoveryChannel, RecoveryError, Request, Stage, check_split,
};

/// Longest interval between probes of the lost nodes. Until then it is a tenth of the plan's age.
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Shortest interval between probes, and between attempts to write to the directory.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Time after a recovery for which lost nodes are probed.
const PROBED_FOR: Duration = Duration::from_secs(30 * 86_400);

/// Problem that `status` reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryProblem {
    /// A plan keeps replicas stopped, or waits for a restart.
    Unfinished,
    /// The directory has yet to record a recovery, because of this error.
    Unrecorded(String),
    /// The lost node with this name is running.
    Returned(String),
    /// The lost node with this name was recovered without this one.
    Diverged(String),
    /// This node and the one of its pair with this name have both gone on alone.
    Split(String),
    /// This node's former history awaits its merge, whose last attempt may have failed.
    Unmerged(Option<String>),
    /// A merge has ended without these things.
    LeftUnmerged(Vec<String>),
}

impl RecoveryAgent {
    /// Lists the current problems.
    pub fn problems(&self) -> Vec<RecoveryProblem> {
        let mut problems = self.findings.lock().clone();
        if self.record().as_ref().is_some_and(PlanRecord::is_open) {
            problems.push(RecoveryProblem::Unfinished);
        }
        let (returned, error) = (self.returned.lock().clone(), self.merge_error.lock().clone());
        if let Some(record) = returned {
            if !record.is_merged() || error.is_some() {
                problems.push(RecoveryProblem::Unmerged(error));
            }
            if !record.left.is_empty() {
                problems.push(RecoveryProblem::LeftUnmerged(record.left));
            }
        }
        problems
    }

    /// Lets an old copy reach the nodes that have joined since it was made, until it has read the directory.
    pub fn learn_new_members(&self) {
        let Some((members, network)) = self.access().ok().and_then(|access| access.peers) else {
            return;
        };
        let was_old_copy =
            |of: PlanRecord| of.stage != Stage::Finished && of.plan.old_copies.contains(&of.node);
        if members.is_old_copy() || self.record().is_some_and(was_old_copy) {
            for (id, address) in members.add_unknown() {
                network.set_node_address(id, &address);
            }
        }
    }

    /// Does the follow-up work of every plan, and never returns.
    pub async fn follow_up(&self, directory: &dyn AccountDirectory) {
        loop {
            let mut pause = Duration::MAX;
            if let Some(record) = self.record() {
                let age = Timestamp::now().distance(record.changed);
                if record.stage == Stage::Applied {
                    pause = RETRY_INTERVAL;
                    let error = self.finish(record, directory).await.err();
                    let problem = error.map(|error| RecoveryProblem::Unrecorded(error.to_string()));
                    *self.findings.lock() = Vec::from_iter(problem);
                } else if self.probe_lost().await || !record.lost.is_empty() && age < PROBED_FOR {
                    pause = (age / 10).clamp(RETRY_INTERVAL, PROBE_INTERVAL_MAX);
                }
            }
            drop(timeout(pause, self.changed.notified()).await);
        }
    }

    async fn finish(
        &self,
        record: PlanRecord,
        directory: &dyn AccountDirectory,
    ) -> Result<(), RecoveryError> {
        if record.plan.pair.is_some_and(|pair| pair.overruled.is_some()) {
            // The copy that has refused this one the backup repository is giving up its history.
            unmark_clone(directory).await.map_err(RecoveryError::failed)?;
        }
        if record.plan.pair.is_some_and(|pair| pair.stays == record.node)
            && let Some(Absence { node, takeover: Some(takeover) }) = record.absence
        {
            Fork::Node { node, takeover }.record(directory).await.map_err(RecoveryError::failed)?;
        }
        let recorded = match record.plan.survivors.first() == Some(&record.node) {
            true => record_outcome(&record, directory).await,
            // A slow node would record a history again that has since been merged.
            false => node_records(directory).await.map(drop),
        };
        recorded.map_err(RecoveryError::failed)?;
        let _one = self.changing.lock().await;
        match self.record().as_ref() == Some(&record) {
            true => self.save(record.at(Stage::Finished)).await,
            false => Ok(()),
        }
    }

    /// Returns true if a lost node answers.
    async fn probe_lost(&self) -> bool {
        let (mut returned, absent) = (Vec::new(), self.absent());
        for (to, lost) in self.lost() {
            returned.push(match self.call(Request::Describe.relayed(to, lost.address)).await {
                Err(RecoveryError::Silent(_)) => continue,
                _ if absent == Some(to) => match check_split(self, None).await {
                    Ok(()) => RecoveryProblem::Split(lost.name),
                    // It returns by itself.
                    Err(_) => continue,
                },
                Err(RecoveryError::Disowned) => RecoveryProblem::Diverged(lost.name),
                _ => RecoveryProblem::Returned(lost.name),
            });
        }
        let has_returned = !returned.is_empty();
        *self.findings.lock() = returned;
        has_returned
    }
}

/// Records the abandoned history, has the groups reconciled, and removes the lost nodes, so that others
/// can take their names.
async fn record_outcome(
    record: &PlanRecord,
    directory: &dyn AccountDirectory,
) -> Result<(), StoreError> {
    if let Some(history) = record.decision.as_ref().and_then(|of| of.abandoned.clone()) {
        Fork::Backup(history).record(directory).await?;
    }
    if record.decision.is_some() {
        UNRECONCILED.put(directory, Some(&record.changed)).await?;
    }
    let nodes = node_records(directory).await?;
    let copies = directory.read(meta_query::cluster_settings()).await?.copies;
    let stores = nodes.iter().filter(|node| node.has_store()).count();
    for node in &nodes {
        let is_absent = record.absence.is_some_and(|absence| absence.node == node.id);
        if node.is_member() && record.lost.contains_key(&node.id) && !is_absent {
            expect_replicas(directory, copies.min(u8::try_from(stores).unwrap_or(u8::MAX))).await?;
            keep_secret_at_removal(directory, node.id, &nodes).await?;
            let removed = directory.write(meta_command::remove_lost_node(node.id)).await?;
            removed.map_err(|refusal| StoreError::Unacceptable(refusal.to_string()))?;
        }
    }
    Ok(())
}
