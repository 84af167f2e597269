//! The record of a fork: each group's state when this node took over, without its mail.
//!
//! The other node needs it for its merge, because its own tables have moved on. The files hold
//! password hashes, and are readable only by their owner.

use std::{
    cmp::Reverse,
    fs,
    io::{self, Read, Seek},
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use mailrook_cluster::{
    ImportPosition, QuorumRecovery, SurvivingReplica, former_groups, recovery_term,
};
use mailrook_kv::{ApplyError, KeySpace, KvError, ReadView, ScanDirection};
use mailrook_mailbox::{queue_keys, read_outline, skip_count};
use mailrook_store_client::state_machine_factory;
use mailrook_types::{BatchSize, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::{
    GroupSource, PlanRecord, RecoveryAgent, RecoveryChannel, RecoveryError, RecoveryFiles, Request,
    Response,
    files::{at, write},
};

/// Size of the part of a record that one response carries.
const PAGE_BYTES: BatchSize = BatchSize::new(2 << 20);

/// State of one group at the fork.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForkRecord {
    pub position: ImportPosition,
    /// Number of times that a shard had skipped its UIDs.
    pub skips: u32,
    /// Keys and values in [`KeySpace::Index`].
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
}

mailrook_kv::wire_format!(ForkRecord, "record of a fork");

impl ForkRecord {
    /// Applies the replica's entries from before `term_end`, and reads the result.
    fn take(replica: &SurvivingReplica, term_end: u64) -> Result<ForkRecord, ApplyError> {
        let position = replica.apply_log(&*state_machine_factory()(replica.shard()), term_end)?;
        Ok(ForkRecord::read(replica, position)?)
    }

    /// Reads the replica's tables, which are at `position`.
    pub(crate) fn read(
        replica: &SurvivingReplica,
        position: ImportPosition,
    ) -> Result<ForkRecord, KvError> {
        let read = |view: &dyn ReadView| -> Result<ForkRecord, KvError> {
            if replica.shard() != ShardId::META {
                let (skips, records) = (skip_count(view)?, read_outline(view)?);
                return Ok(ForkRecord { position, skips, records });
            }
            let mut records = Vec::new();
            view.scan(KeySpace::Index, &[], &[0xff], ScanDirection::Forward, &mut |key, value| {
                records.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })?;
            Ok(ForkRecord { position, skips: 0, records })
        };
        let closed = || KvError::Engine("the tables are closed".to_owned());
        replica.read_tables(read).ok_or_else(closed)?
    }
}

impl RecoveryFiles {
    /// Records the fork of all groups, after their recovery and before they run. The record of an
    /// earlier takeover stays, because the other node has not been merged since.
    pub(crate) fn record_fork(
        &self,
        store: &QuorumRecovery,
        record: &PlanRecord,
    ) -> Result<(), RecoveryError> {
        // The end of former tables is a fork only if it precedes the other node's record, which goes
        // with their merge. Their queue still shows what the other node has cancelled, because the merge
        // has given it every job.
        let has_merged = self.load_return()?.is_some_and(|of| of.is_merged());
        // If the latest tables of a group were of no use, it goes on from those of an earlier return.
        let passed_over = former_groups(&self.store);
        for replica in store.surviving_replicas() {
            let (shard, path) = (replica.shard(), self.fork_path(replica.shard()));
            let recovered = record.own_groups().find(|(recovered, _)| **recovered == shard);
            let is_merged = (has_merged || passed_over.contains_key(&shard))
                && recovered.is_some_and(|(_, of)| of.source == GroupSource::FORMER_TABLES);
            if path.exists() || is_merged && shard == ShardId::META {
                continue;
            }
            let term_end = recovered.map_or(u64::MAX, |(_, group)| recovery_term(group.term));
            match ForkRecord::take(&replica, term_end) {
                Ok(mut fork) => {
                    let queue = queue_keys();
                    fork.records.retain(|(key, _)| !is_merged || queue.contains(key));
                    write(&path, &fork.encode())?;
                }
                // The merge then adds all that the cluster lacks, even if it was deleted.
                Err(error) => tracing::error!(%shard, %error, "cannot record the group's fork"),
            }
        }
        Ok(())
    }

    /// File with the positions from which the groups have gone on without the node `lost`.
    pub fn positions_path(&self, lost: NodeId) -> PathBuf {
        self.recovery.join(format!("lost-{}", lost.0))
    }

    pub(crate) fn fork_folder(&self) -> PathBuf {
        self.recovery.join("fork")
    }

    pub(crate) fn fork_path(&self, shard: ShardId) -> PathBuf {
        self.fork_folder().join(shard.to_string())
    }
}

/// Reads a part of a record's file. It is empty at the end, or if there is no file.
pub(crate) fn read_page(path: &Path, offset: u64) -> Result<Vec<u8>, RecoveryError> {
    let mut page = Vec::new();
    let read = fs::File::open(path).and_then(|mut file| {
        file.seek(io::SeekFrom::Start(offset))?;
        file.take(PAGE_BYTES.get() as u64).read_to_end(&mut page)
    });
    match read {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(path)(error)),
        _ => Ok(page),
    }
}

impl RecoveryAgent {
    /// Returns the earliest record of a group's fork on these nodes, which may include this one.
    pub(crate) async fn fetch_fork(
        &self,
        nodes: &[NodeId],
        shard: ShardId,
    ) -> Result<Option<ForkRecord>, RecoveryError> {
        let mut forks = Vec::new();
        for node in nodes {
            forks.extend(
                self.fetch_record(*node, |offset| Request::ReadFork { shard, offset }).await?,
            );
        }
        // One of them may have only the queue.
        Ok(forks.into_iter().min_by_key(|fork| (fork.position.index, Reverse(fork.records.len()))))
    }

    /// Reads a record from a node, with a request for each offset; `None` if it is missing or damaged.
    pub(crate) async fn fetch_record(
        &self,
        node: NodeId,
        request: impl Fn(u64) -> Request,
    ) -> Result<Option<ForkRecord>, RecoveryError> {
        let (own, mut bytes) = (self.access()?.identity.1, Vec::new());
        loop {
            let read = request(bytes.len() as u64);
            let read = if node == own { read } else { read.relayed(node, String::new()) };
            match self.call(read).await? {
                Response::Page(page) if !page.is_empty() => bytes.extend(page),
                _ => break,
            }
        }
        let record = (!bytes.is_empty()).then(|| ForkRecord::decode(&bytes));
        let log = |error: &mailrook_kv::RecordError| tracing::error!(%node, %error, "cannot read the record of a group's fork");
        Ok(record.and_then(|record| record.inspect_err(log).ok()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use futures::FutureExt;
    use mailrook_types::Timestamp;

    use super::*;
    use crate::{LocalReplicas, Member, NodeAccess, Plan, Stage};

    #[test]
    fn fork_is_withheld_until_the_directory_has_recorded_the_takeover() {
        let (node, path) = (NodeId(1), PathBuf::new);
        let files = RecoveryFiles { store: path(), cluster: path(), recovery: path() };
        let agent = RecoveryAgent::new(files, || {});
        let plan = Plan {
            id: 1,
            survivors: [node].into(),
            lost: BTreeMap::new(),
            old_copies: BTreeSet::new(),
            groups: [ShardId::META].into(),
            replaces_site: false,
            pair: None,
        };
        agent.resume(Some(PlanRecord {
            node,
            plan,
            stage: Stage::Applied,
            changed: Timestamp(0),
            decision: None,
            set_aside: BTreeSet::new(),
            lost: BTreeMap::new(),
            terms: BTreeMap::new(),
            absence: None,
        }));
        let member = Member { name: "n1".to_owned(), address: String::new() };
        let replicas = LocalReplicas::Unusable;
        let access = NodeAccess { identity: (1, node), member, replicas, peers: None };
        agent.attach(access).now_or_never().unwrap().unwrap();
        let reply = agent.fetch_fork(&[NodeId(1)], ShardId::META).now_or_never().unwrap();
        assert!(reply.is_err_and(|error| error.is_temporary()));
    }
}
