//! The plan of a recovery, as every survivor stores it.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_cluster::{recovery_count, recovery_term};
use mailrook_control::Absence;
use mailrook_recovery_state::AbandonedHistory;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::PairPlan;

/// Node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Name of the node.
    pub name: String,
    /// Last known address, as `host:port`.
    pub address: String,
}

/// Nodes and groups that a recovery concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Random ID.
    pub id: u64,
    /// All other members.
    pub survivors: BTreeSet<NodeId>,
    /// Members that the operator has declared lost.
    pub lost: BTreeMap<NodeId, Member>,
    /// Survivors that run from old copies of their data directories, and are admitted again.
    pub old_copies: BTreeSet<NodeId>,
    /// Groups to recover.
    pub groups: BTreeSet<ShardId>,
    /// True if a backed-up site takes the place of this new cluster.
    pub replaces_site: bool,
    /// The pair, if one of its nodes goes on without the other.
    pub pair: Option<PairPlan>,
}

impl Plan {
    /// Lists the lost nodes that do not stay members.
    pub fn removed(&self) -> impl Iterator<Item = &NodeId> {
        self.lost.keys().filter(|id| self.pair.is_none_or(|pair| pair.absent != **id))
    }
}

/// Choices that are made once the groups' replicas have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// Source of each group.
    pub groups: BTreeMap<ShardId, GroupDecision>,
    /// Highest generation of a data directory that any survivor has seen.
    pub generation: u64,
    /// Changes that the backup may have, and that the groups go on without.
    pub abandoned: Option<AbandonedHistory>,
}

/// Start of a recovered group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupDecision {
    /// Node that becomes the group's only voter.
    pub node: NodeId,
    /// Origin of its replica.
    pub source: GroupSource,
    /// Highest term that any replica has seen.
    pub term: u64,
    /// Commands that precede all others.
    pub first_commands: Vec<Vec<u8>>,
}

/// Origin of a recovered group's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupSource {
    /// The node's own replica, with the entries that were sent to it under this ID.
    Replica(u64),
    /// The replica that was restored from the backup on that node.
    Restored,
}

impl GroupSource {
    /// The tables that the node gave up at its return. It is no variant, so that 0.5.0 can read the plan.
    pub const FORMER_TABLES: GroupSource = GroupSource::Replica(u64::MAX);
}

/// Progress of a plan on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The replicas of the plan's groups are stopped.
    Prepared,
    /// The plan was given up before its decision. This stage is final.
    Cancelled,
    /// The node has the decision, and applies it at its next start.
    Decided,
    /// The node's replicas follow the decision.
    Applied,
    /// The directory works, and has recorded the recovery.
    Finished,
}

/// Latest plan of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanRecord {
    /// Node that has stored it. A file that another identity has left behind is ignored.
    pub node: NodeId,
    /// The plan.
    pub plan: Plan,
    /// Its progress.
    pub stage: Stage,
    /// Time at which the stage was reached.
    pub changed: Timestamp,
    /// Decision, from [`Stage::Decided`] on.
    pub decision: Option<Decision>,
    /// Replicas that were running until this plan stopped them.
    pub set_aside: BTreeSet<ShardId>,
    /// Nodes that this plan or an earlier one has declared lost.
    pub lost: BTreeMap<NodeId, Member>,
    /// First term of each group's latest decided recovery.
    pub terms: BTreeMap<ShardId, u64>,
    /// The one of the lost nodes that stays a member, until it returns or is removed.
    pub absence: Option<Absence>,
}

mailrook_kv::wire_format!(PlanRecord, "plan of a recovery");

impl PlanRecord {
    /// Lists the groups that continue on this node.
    pub(crate) fn own_groups(&self) -> impl Iterator<Item = (&ShardId, &GroupDecision)> {
        let groups = self.decision.iter().flat_map(|decision| &decision.groups);
        groups.filter(|(_, group)| group.node == self.node)
    }

    /// True if the decision changes the node's files.
    pub(crate) fn changes_store(&self) -> bool {
        self.own_groups().next().is_some()
            || self.plan.old_copies.contains(&self.node)
            || self.superseded().next().is_some()
    }

    /// Lists the node's replicas that are [superseded](PlanRecord::is_superseded).
    pub(crate) fn superseded(&self) -> impl Iterator<Item = ShardId> {
        self.set_aside.iter().copied().filter(|shard| self.is_superseded(*shard))
    }

    /// True if the group goes on from a reverted node, and this one was not reverted. Its replica may
    /// then have entries that no other has.
    pub(crate) fn is_superseded(&self, shard: ShardId) -> bool {
        let Plan { old_copies, pair, .. } = &self.plan;
        let group = self.decision.as_ref().and_then(|decision| decision.groups.get(&shard));
        pair.is_none()
            && !old_copies.contains(&self.node)
            && group.is_some_and(|of| {
                of.source != GroupSource::Restored && old_copies.contains(&of.node)
            })
    }

    /// True while the plan keeps replicas stopped, or waits for a restart.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Prepared | Stage::Decided)
    }

    /// True if the plan is a takeover in a pair.
    pub(crate) fn takes_over(&self) -> bool {
        self.plan.pair.is_some() && !self.plan.groups.is_empty()
    }

    /// Takes the plan's decision, with what later plans must remember of it.
    pub(crate) fn decide(&mut self, decision: Decision) {
        let terms = decision.groups.iter().map(|(shard, of)| (*shard, recovery_term(of.term)));
        self.terms.extend(terms);
        self.lost.extend(self.plan.lost.clone());
        if let Some(PairPlan { absent: node, .. }) = self.plan.pair {
            let term = self.terms.get(&ShardId::META).filter(|_| self.takes_over());
            let earlier = self.absence.filter(|of| of.node == node).and_then(|of| of.takeover);
            let takeover = term.copied().map(recovery_count).or(earlier);
            self.absence = Some(Absence { node, takeover });
        }
        self.decision = Some(decision);
    }

    /// Moves on to a stage.
    pub(crate) fn at(self, stage: Stage) -> PlanRecord {
        PlanRecord { stage, changed: Timestamp::now(), ..self }
    }
}
