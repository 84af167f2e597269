//! The return of a node that was taken over from: it yields, restarts without replicas, and has its
//! former tables merged. Only then does it take replicas again.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use mailrook_cluster::{FormerTables, ImportPosition, Node, recovery_count};
use mailrook_cold::{ColdReader, ColdView, TierError, read_parts};
use mailrook_control::PARTNER_WENT_ON;
use mailrook_kv::{KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView};
use mailrook_mailbox::{ColdPart, ShardCommand, skip_count};
use mailrook_pacing::Backoff;
use mailrook_recovery_state::Fork;
use mailrook_store_client::{ShardClient, StoreClient};
use mailrook_types::{ShardId, Timestamp};
use tokio::time::sleep;

use crate::{
    ForkCause, HistoryMerger, MergeOutcome, RecoveryAgent, RecoveryError, ReturnedGroup,
    ReturnedState,
    agent::blocking,
    describe_left,
    fork::ForkRecord,
    return_record::{ReturnRecord, ReturnStage},
};

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Interval between checks for replicas that have caught up.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after a merge until the tables that no replica has replaced are removed.
const REUSED_WITHIN: Duration = Duration::from_secs(3 * 86_400);

/// Maximum number of stored lines on what a merge has left.
const LINES_MAX: usize = 1000;

const LOG_DAMAGED: &str = "all changes since the takeover, because the Raft log was damaged; the \
    tables are in the quarantine";

impl RecoveryAgent {
    /// Durably gives up this node's history for that of a takeover, and restarts. The call blocks.
    pub(crate) fn yield_to(&self, takeover: u64) -> Result<(), RecoveryError> {
        let mut returned = self.returned.lock();
        let access = self.access()?;
        if let Ok(node) = access.node() {
            node.fence(PARTNER_WENT_ON);
        }
        if returned.as_ref().is_some_and(|record| !record.is_merged()) {
            // The progress of an interrupted merge says nothing about the next.
            drop(fs::remove_dir_all(self.files().merge_folder()));
        }
        let left = returned.as_ref().map(|record| record.left.clone()).unwrap_or_default();
        let record =
            ReturnRecord { node: access.identity.1, takeover, stage: ReturnStage::Yielded, left };
        self.files().save_return(&record)?;
        *returned = Some(record);
        tracing::warn!("restarting to return as the standby, and to merge this node's changes");
        self.restart_now();
        Ok(())
    }

    /// Changes the record of the return, unless the node has yielded again since `takeover`.
    pub(crate) fn update_return(
        &self,
        takeover: u64,
        change: impl FnOnce(&mut ReturnRecord),
    ) -> Result<(), RecoveryError> {
        let mut returned = self.returned.lock();
        let known = returned.clone().filter(|record| record.takeover == takeover);
        let mut record = known.ok_or(RecoveryError::Conflict)?;
        change(&mut record);
        self.files().save_return(&record)?;
        *returned = Some(record);
        Ok(())
    }

    /// Completes the return that was under way at this start.
    pub(crate) async fn finish_return(
        &self,
        client: &StoreClient,
        merger: &Arc<dyn HistoryMerger>,
    ) {
        // Without access, the node has just yielded, and its replicas are still in place.
        let takeover = self.returned.lock().as_ref().map(|record| record.takeover);
        let Some(takeover) = takeover.filter(|_| self.access().is_ok()) else { return };
        let mut retry = RETRY;
        while let Err(error) = self.try_return(takeover, client, merger).await {
            tracing::warn!(%error, "cannot merge this node's former history yet; will retry");
            *self.merge_error.lock() = Some(error.to_string());
            sleep(retry.next_delay()).await;
        }
    }

    async fn try_return(
        &self,
        takeover: u64,
        client: &StoreClient,
        merger: &Arc<dyn HistoryMerger>,
    ) -> Result<(), RecoveryError> {
        let known = self.returned.lock().clone().filter(|record| record.takeover == takeover);
        let Some(record) = known else { return Ok(()) };
        let mut merged_at = Timestamp::now();
        if let ReturnStage::Merged(time) = record.stage {
            merged_at = time;
        } else {
            let mut left = match record.stage {
                ReturnStage::Superseded => {
                    let recorded = Fork::Superseded(record.node).record(client).await;
                    recorded.map_err(RecoveryError::failed)?;
                    self.merge(client, Arc::clone(merger), ForkCause::Revert).await?
                }
                _ => self.merge(client, Arc::clone(merger), ForkCause::Takeover).await?,
            };
            left.extend((record.stage == ReturnStage::Yielded).then(|| LOG_DAMAGED.to_owned()));
            left.iter().for_each(|line| tracing::warn!("{}", describe_left(line)));
            self.update_return(takeover, |record| {
                record.stage = ReturnStage::Merged(merged_at);
                record.left.extend(left);
                record.left.truncate(LINES_MAX);
            })?;
            tracing::warn!("this node's former history is merged, and it now catches up");
        }

        drop(fs::remove_dir_all(self.files().merge_folder()));
        drop(fs::remove_file(self.files().borrowed_directory_path()));
        let node = self.access()?.node()?;
        blocking(move || node.release_former_tables().map_err(RecoveryError::failed)).await?;
        Fork::forget_node(client, record.node).await.map_err(RecoveryError::failed)?;
        *self.merge_error.lock() = None;
        self.discard_merged_tables(client, merged_at).await
    }

    /// Deletes each group's tables once its replica has caught up. Until then, a takeover needs them.
    async fn discard_merged_tables(
        &self,
        client: &StoreClient,
        merged_at: Timestamp,
    ) -> Result<(), RecoveryError> {
        loop {
            let node = self.access()?.node()?;
            // They may be the last copy of the mail while the other node is away.
            let is_due = Timestamp::now().distance(merged_at) > REUSED_WITHIN
                && Fork::list(client).await.is_ok();
            // The plans from before the return were given up.
            let has_recovered = self.record().is_some_and(|record| !record.terms.is_empty());
            let is_left = blocking(move || {
                if is_due {
                    node.remove_merged_tables(has_recovered).map_err(RecoveryError::failed)?;
                }
                node.delete_replaced_tables().map_err(RecoveryError::failed)
            });
            if !is_left.await? {
                return Ok(());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Runs the merger, and returns the lines on what is left.
    async fn merge(
        &self,
        client: &StoreClient,
        merger: Arc<dyn HistoryMerger>,
        cause: ForkCause,
    ) -> Result<Vec<String>, RecoveryError> {
        let access = self.access()?;
        let mut stores =
            Vec::from_iter(access.peers.iter().flat_map(|(all, _)| all.store_members()));
        stores.retain(|node| Some(*node) != self.absent());
        let node = access.node()?;
        let tables = blocking(move || node.open_former_tables().map_err(RecoveryError::failed));
        let (tables, mut forks, mut skips) = (tables.await?, BTreeMap::new(), Vec::new());
        for shard in Vec::from_iter(tables.keys().copied().filter(|_| cause == ForkCause::Takeover))
        {
            let Some(fork) = self.fetch_fork(&stores, shard).await? else { continue };
            // A state after a recovery that these tables lack is none of theirs.
            let end = tables[&shard].opened.as_ref().map_or(u64::MAX, |(_, end)| end.term);
            if recovery_count(fork.position.term) > recovery_count(end) {
                continue;
            }
            let opened = tables[&shard].opened.as_ref().filter(|_| shard != ShardId::META);
            let reached = opened.and_then(|(store, _)| skip_count(&**store as &dyn ReadView).ok());
            skips.extend(
                reached.filter(|count| *count > fork.skips).map(|of| (shard, of - fork.skips)),
            );
            forks.insert(shard, fork);
        }
        let (node, work_dir) = (access.node()?, self.files().merge_folder());
        fs::create_dir_all(&work_dir).map_err(RecoveryError::failed)?;
        // A shard that is unavailable must not hold back the others' mail.
        drop(self.skip_past(client, &skips).await);
        let (cold, files) = (client.cold().clone(), self.files().clone());
        let left = blocking(move || {
            let borrowed = files.borrowed_directory().filter(|_| cause == ForkCause::Revert);
            // Without the directory's record, a missing one does not show that a shard is new.
            let is_new = |shard: &&ShardId| {
                forks.contains_key(&ShardId::META) && !forks.contains_key(*shard)
            };
            for shard in tables.keys().filter(is_new) {
                node.forget_former_group(*shard).map_err(RecoveryError::failed)?;
            }
            let mut outcome =
                run_merger(&*merger, (&tables, borrowed), (forks, cause), &cold, &work_dir)?;
            // The merge has reported the accounts on groups of which this node has no tables.
            outcome.damaged.retain(|shard| tables.contains_key(shard));
            let known = tables.iter().filter(|(_, tables)| tables.is_damaged);
            outcome.damaged.extend(known.map(|(shard, _)| *shard));
            quarantine_damaged(&node, outcome)
        });
        let left = left.await?;
        self.skip_past(client, &skips).await.map(|()| left)
    }

    /// Has each shard skip once past the former history's own `skips`. Its clients then fetch the merged
    /// mail, and a later takeover does not land on its UIDs.
    async fn skip_past(
        &self,
        client: &StoreClient,
        skips: &[(ShardId, u32)],
    ) -> Result<(), RecoveryError> {
        let skip = async |(shard, skipped): (ShardId, u32)| {
            let done = self.files().merge_folder().join(format!("skip-{shard}"));
            if !done.exists() {
                let all =
                    (0..=skipped).map(|_| client.shard_command(shard, ShardCommand::SkipNumbers));
                try_join_all(all).await.map_err(RecoveryError::failed)?;
                fs::write(done, b"").map_err(RecoveryError::failed)?;
            }
            Ok(())
        };
        join_all(Vec::from_iter(skips.iter().copied().map(skip))).await.into_iter().collect()
    }
}

fn run_merger(
    merger: &dyn HistoryMerger,
    (tables, borrowed): (&BTreeMap<ShardId, FormerTables>, Option<ForkRecord>),
    (forks, cause): (BTreeMap<ShardId, ForkRecord>, ForkCause),
    cold: &ColdReader,
    work_dir: &Path,
) -> Result<MergeOutcome, RecoveryError> {
    let load = |(shard, fork): (ShardId, ForkRecord)| {
        let (store, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
        fork.records.into_iter().for_each(|(key, value)| batch.put(KeySpace::Index, key, value));
        store.write(batch).map(|()| (shard, (store.snapshot(), fork.position)))
    };
    let forks: Result<BTreeMap<ShardId, (_, ImportPosition)>, KvError> =
        forks.into_iter().map(load).collect();
    let (forks, mut groups) = (forks.map_err(RecoveryError::failed)?, BTreeMap::new());
    let borrowed = borrowed.map(|record| load((ShardId::META, record))).transpose();
    let borrowed = borrowed.map_err(RecoveryError::failed)?;
    if let Some((shard, (view, position))) = &borrowed {
        let end = ReturnedState { view, position: *position };
        groups.insert(*shard, ReturnedGroup { fork: None, end });
    }
    let fetch = |part: &ColdPart| -> Result<Vec<u8>, TierError> {
        Ok(read_parts(&*cold.store()?, &[*part], 0)?.concat())
    };
    let ends = Vec::from_iter(tables.iter().filter_map(|(shard, tables)| {
        let (store, position) = tables.opened.as_ref()?;
        Some((*shard, ColdView { state: &**store as &dyn ReadView, fetch: &fetch }, *position))
    }));
    for (shard, view, position) in &ends {
        let end = ReturnedState { view, position: *position };
        let fork =
            forks.get(shard).map(|(view, position)| ReturnedState { view, position: *position });
        // Tables that end before the fork have nothing that the cluster lacks.
        let is_later = |at: ImportPosition| (at.term, at.index) > (position.term, position.index);
        let fork = fork.map(|fork| if is_later(fork.position) { end } else { fork });
        groups.insert(*shard, ReturnedGroup { fork, end });
    }
    merger.merge(&groups, cause, work_dir).map_err(RecoveryError::Failed)
}

fn quarantine_damaged(node: &Node, outcome: MergeOutcome) -> Result<Vec<String>, RecoveryError> {
    let mut left = Vec::new();
    for shard in outcome.damaged {
        node.mark_former_tables_damaged(shard).map_err(RecoveryError::failed)?;
        left.push(format!("the damaged part of group {shard}, whose tables are in the quarantine"));
    }
    left.extend(outcome.left);
    Ok(left)
}
