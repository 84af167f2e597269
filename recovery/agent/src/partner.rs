//! A node's work while the other node of its pair is absent: it refuses that node, notices its return
//! or removal, and keeps the record of the fork until the merge.

use std::{fs, sync::Arc, time::Duration};

use mailrook_cluster::recovery_count;
use mailrook_control::{Absence, MemberList};
use mailrook_recovery_state::Fork;
use mailrook_store_api::AccountDirectory;
use mailrook_store_client::StoreClient;
use mailrook_types::ShardId;
use tokio::time::sleep;

use crate::{HistoryMerger, PlanRecord, RecoveryAgent, RecoveryError, Stage, agent::blocking};

/// Interval between checks. The record of a fork must be gone before the merged node has caught up.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl RecoveryAgent {
    /// Has the member list refuse the nodes that were declared lost, and report a takeover.
    pub fn refuse_lost(self: &Arc<Self>, members: &MemberList) {
        let yielded = self.returned.lock().as_ref().map_or(0, |record| record.takeover);
        let term = self.record().and_then(|record| record.terms.get(&ShardId::META).copied());
        let agent = Arc::downgrade(self);
        members.partner().start(yielded, term.map_or(0, recovery_count), move |takeover| {
            // Each further rejection is another attempt, or finds the node restarting.
            if let Some(agent) = agent.upgrade()
                && let Err(error) = agent.yield_to(takeover)
                && !error.is_temporary()
            {
                tracing::error!(%error, "cannot record that the other node has taken over");
            }
        });
        self.declare_lost(members);
    }

    pub(crate) fn declare_lost(&self, members: &MemberList) {
        let absence = self.record().and_then(|record| record.absence);
        let is_absent = |node| absence.is_some_and(|absence| absence.node == node);
        members.declare_lost(self.lost().into_keys().filter(|node| !is_absent(*node)));
        members.partner().set_absence(absence);
    }

    /// Does this node's part in the return of either node of its pair, and never returns.
    pub async fn follow_pair(&self, client: &StoreClient, merger: &Arc<dyn HistoryMerger>) {
        let watch = async {
            let mut is_first = true;
            loop {
                match self.check_partner(client, is_first).await {
                    Ok(()) => is_first = false,
                    Err(error) => tracing::debug!(%error, "cannot check for a former primary"),
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::join!(watch, self.finish_return(client, merger));
    }

    async fn check_partner(
        &self,
        directory: &dyn AccountDirectory,
        is_first: bool,
    ) -> Result<(), RecoveryError> {
        let access = self.access()?;
        let Some((members, _)) = &access.peers else { return Ok(()) };
        if let Some(record) = self.record().filter(|record| record.absence.is_some()) {
            self.overrule(&record).await;
            return self.end_absence(members, record).await;
        }
        let (folder, is_refusing) =
            (self.files().fork_folder(), members.partner().absence().is_some());
        if !is_first && !is_refusing && !folder.exists() {
            return Ok(());
        }
        let former = Fork::on_node(directory).await.map_err(RecoveryError::failed)?;
        let _one = self.changing.lock().await;
        if self.record().is_some_and(|record| record.absence.is_some()) {
            return Ok(());
        }
        // A node that has joined since the takeover learns of it only here.
        let refused = former.filter(|(node, _)| *node != access.identity.1);
        if refused.is_none() || is_first {
            let absence =
                refused.map(|(node, takeover)| Absence { node, takeover: Some(takeover) });
            members.partner().set_absence(absence);
        }
        // A revert has undone this node's return, and `recover` has admitted it as an old copy.
        let yielded = self.returned.lock().as_ref().map_or(0, |record| record.takeover);
        if let Some((node, _)) =
            former.filter(|(_, takeover)| refused.is_none() && *takeover > yielded)
            && self.record().is_some_and(|record| record.plan.old_copies.contains(&node))
        {
            Fork::forget_node(directory, node).await.map_err(RecoveryError::failed)?;
        }
        let is_merged = self.returned.lock().as_ref().is_none_or(|record| record.is_merged());
        if former.is_none() && is_merged && folder.exists() {
            blocking(move || fs::remove_dir_all(folder).map_err(RecoveryError::failed)).await?;
        }
        Ok(())
    }

    /// Forgets the absence once the directory has recorded it, and its node is admitted or removed.
    pub(crate) async fn end_absence(
        &self,
        members: &MemberList,
        mut record: PlanRecord,
    ) -> Result<(), RecoveryError> {
        if record.absence.is_none() {
            return Ok(());
        }
        let _one = self.changing.lock().await;
        let is_due = matches!(record.stage, Stage::Finished | Stage::Cancelled)
            && self.record().as_ref() == Some(&record);
        let Some(absence) = record.absence.take().filter(|_| is_due) else { return Ok(()) };
        if members.others().get(&absence.node).is_none_or(|known| !known.removed) {
            if members.partner().absence().is_some() {
                return Ok(());
            }
            record.lost.remove(&absence.node);
        }
        self.save(record).await?;
        self.declare_lost(members);
        Ok(())
    }
}
