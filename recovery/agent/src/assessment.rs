//! Judges a survey: the groups that need a recovery, and their best replicas.

use std::collections::BTreeSet;

use mailrook_cluster::ReplicaReport;
use mailrook_types::{NodeId, ShardId};

use crate::{DirectoryFacts, NodeDescription, Survey, skips::term_after_recoveries};

impl Survey<'_> {
    /// Survivors that run from old copies of their data directories.
    pub fn old_copies(&self) -> BTreeSet<NodeId> {
        let known = self.nodes.values().flat_map(|node| &node.old_copies);
        known.filter(|id| self.nodes.contains_key(id)).copied().collect()
    }

    /// The latest account directory that a survivor can read.
    pub fn directory(&self) -> Option<&DirectoryFacts> {
        let all = self.nodes.values().filter_map(|node| node.directory.as_ref());
        all.max_by_key(|facts| facts.time_ms)
    }

    /// All groups that the survivors know.
    pub fn groups(&self) -> BTreeSet<ShardId> {
        let replicas = self.nodes.values().flat_map(|node| &node.replicas);
        let held = replicas.filter(|replica| replica.has_content()).map(|replica| replica.shard);
        let listed = self.directory().into_iter().flat_map(|facts| facts.shards.iter().copied());
        held.chain(listed).chain([ShardId::META]).collect()
    }

    /// True if the group has no quorum among the survivors, or no intact replica that may run.
    pub fn needs_recovery(&self, shard: ShardId) -> bool {
        let Some((_, latest)) = self.latest_replica(shard) else {
            return true;
        };
        if self.is_primary_in_doubt() {
            return true;
        }
        let old_copies = self.old_copies();
        let usable = Vec::from_iter(self.replicas(shard).filter(|(node, replica)| {
            let is_stale =
                replica.has_content() && replica.recovery_count() < latest.recovery_count();
            !is_stale && !replica.is_set_aside && !old_copies.contains(node)
        }));
        let has_majority = |voters: &BTreeSet<NodeId>| {
            2 * usable.iter().filter(|(node, _)| voters.contains(node)).count() > voters.len()
        };
        // The reports of a working group are from different moments, so its leader counts more.
        let has_quorum = self.nodes.values().any(|node| node.led.contains(&shard))
            || !latest.voter_sets.is_empty() && latest.voter_sets.iter().all(has_majority);
        !has_quorum || !usable.iter().any(|(_, replica)| replica.is_intact())
    }

    /// The replica from which the group continues.
    pub fn best_replica(&self, shard: ShardId) -> Option<(NodeId, &ReplicaReport)> {
        let takes_damaged = self.accepts_damage && !self.replicas(shard).any(|of| of.1.is_intact());
        let is_usable = |of: &ReplicaReport| {
            of.is_intact() || takes_damaged && of.has_content() && of.has_tables
        };
        let intact = || self.replicas(shard).filter(|(_, replica)| is_usable(replica));
        let best = intact().max_by_key(|(_, replica)| position(replica))?;
        // Reverted machines may have served since, with terms and indexes that others have too, and
        // without a recovery that the revert has undone.
        let reverted = if self.pair().is_none() { self.old_copies() } else { BTreeSet::new() };
        let later = Vec::from_iter(intact().filter(|(node, of)| {
            of.log_time_ms > best.1.log_time_ms
                && (of.recovery_count() == best.1.recovery_count() || reverted.contains(node))
        }));
        // After a restart, a committed entry may not be applied yet.
        let has_served = later.iter().any(|(_, replica)| {
            replica.applied.time_ms > best.1.log_time_ms || 2 * later.len() > replica.voters.len()
        });
        let served =
            later.into_iter().max_by_key(|(_, replica)| replica.log_time_ms).unwrap_or(best);
        Some(if has_served && !self.old_copies().is_empty() { served } else { best })
    }

    /// The replica whose log is the most up to date (Raft §5.4.1), even if its tables are damaged.
    pub fn latest_replica(&self, shard: ShardId) -> Option<(NodeId, &ReplicaReport)> {
        let replicas = self.replicas(shard).filter(|(_, replica)| replica.has_content());
        replicas.max_by_key(|(_, replica)| position(replica))
    }

    /// Term that a recovery of the group follows: at least `known`, and the highest that any node knows.
    pub fn term(&self, shard: ShardId, known: u64) -> u64 {
        let yielded = term_after_recoveries(0, self.yielded);
        let seen = self.nodes.values().map(|node| node.term(shard)).fold(yielded, u64::max);
        self.pair().map_or(known, |pair| pair.own_term(known)).max(self.own_term(seen))
    }

    fn replicas(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &ReplicaReport)> {
        self.nodes.values().filter_map(move |node| {
            Some((node.id, node.replicas.iter().find(|replica| replica.shard == shard)?))
        })
    }
}

impl NodeDescription {
    /// Highest term that its replica of the group has seen, or that a recovery has begun.
    pub(crate) fn term(&self, shard: ShardId) -> u64 {
        let begun = self.record.as_ref().and_then(|record| record.terms.get(&shard).copied());
        let replica = self.replicas.iter().find(|replica| replica.shard == shard);
        begun.max(replica.map(|replica| replica.term)).unwrap_or(0)
    }
}

pub(crate) fn position(replica: &ReplicaReport) -> (u64, u64) {
    (replica.last_term, replica.last_index)
}
