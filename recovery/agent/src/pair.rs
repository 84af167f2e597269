//! The part of a plan that is particular to a pair with a primary and a standby.

use mailrook_cluster::{recovery_count, recovery_term};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::{NodeDescription, RecoveryError, Request, Survey, skips::term_after_recoveries};

/// The two storage nodes, of which one goes on alone. If the plan has groups, it takes over, and
/// they include the meta group, whose count of recoveries numbers the takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairPlan {
    /// Node that goes on.
    pub stays: NodeId,
    /// Node that stays a member, and is refused until it returns.
    pub absent: NodeId,
    /// Plan with which `absent` has gone on alone too, if the operator has decided against it.
    pub overruled: Option<u64>,
}

impl PairPlan {
    /// Raises the term that a recovery follows, so that one node's counts of recoveries are odd and
    /// the other's even. Two sides that both recover a group then skip to different UIDs.
    pub(crate) fn own_term(self, term: u64) -> u64 {
        let is_odd = !recovery_count(recovery_term(term)).is_multiple_of(2);
        if is_odd == (self.stays > self.absent) { term } else { recovery_term(term) }
    }
}

impl Survey<'_> {
    /// The pair, if one of its nodes answers, and the other is lost or was declared lost before.
    pub fn pair(&self) -> Option<PairPlan> {
        self.nodes.values().find_map(|node| {
            let is_gone = |id: &NodeId| self.lost.contains_key(id) || node.absent() == Some(*id);
            Some(PairPlan {
                stays: node.id,
                absent: node.partner.filter(is_gone)?,
                overruled: None,
            })
        })
    }

    /// True if a node of a pair declares the other lost, and has not served since its start. The other may
    /// have taken over, so this one takes over too.
    pub(crate) fn is_primary_in_doubt(&self) -> bool {
        self.taking_over().is_some_and(|node| !node.led.contains(&ShardId::META))
    }

    /// Raises the term that a recovery follows past those of the takeovers that it cannot know of.
    ///
    /// Whichever node takes over second must skip further, or clients miss its new mail. So a standby that
    /// was in touch with its primary skips least, a primary more, and a standby that has started alone most.
    pub(crate) fn own_term(&self, term: u64) -> u64 {
        let Some(pair) = self.pair() else { return term };
        let unseen = self.taking_over().map_or(0, |node| {
            let directory = node.replicas.iter().find(|of| of.shard == ShardId::META);
            match directory.is_some_and(|of| of.voters.contains(&node.id)) {
                true => 1,
                false if node.synced.is_some() => 0,
                false => 2,
            }
        });
        term_after_recoveries(pair.own_term(term), 2 * unseen)
    }

    /// The node that stays, unless it has declared the other lost before.
    fn taking_over(&self) -> Option<&NodeDescription> {
        self.nodes.get(&self.pair().filter(|pair| self.lost.contains_key(&pair.absent))?.stays)
    }

    /// Has all nodes forget what their merges have left.
    ///
    /// # Errors
    /// Fails if a node does not answer.
    pub async fn dismiss_unmerged(&self) -> Result<(), RecoveryError> {
        for node in self.nodes.values().filter(|node| !node.unmerged.is_empty()) {
            self.ask(node.id, Request::DismissUnmerged).await?;
        }
        Ok(())
    }
}

impl NodeDescription {
    /// Node of its pair that it goes on without.
    pub fn absent(&self) -> Option<NodeId> {
        Some(self.record.as_ref()?.absence?.node)
    }

    /// True if it goes on without `other`, which will not return by itself: that has gone on alone too, or
    /// has taken over in a history that this node has lost.
    pub(crate) fn is_split_from(&self, other: &NodeDescription) -> bool {
        let absence = self.record.as_ref().and_then(|record| record.absence);
        let decided = other.record.as_ref().and_then(|record| record.terms.get(&ShardId::META));
        let is_outdone = |takeover| decided.is_some_and(|term| recovery_count(*term) >= takeover);
        absence.filter(|of| of.node == other.id).is_some_and(|absence| {
            other.absent() == Some(self.id) || absence.takeover.is_some_and(is_outdone)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_sides_never_reach_the_same_count_of_recoveries() {
        let count = |stays, absent, recoveries: u64| {
            let pair = PairPlan { stays: NodeId(stays), absent: NodeId(absent), overruled: None };
            recovery_count(recovery_term(pair.own_term((recoveries << 32) + 7)))
        };
        for (one, other) in (0..4).flat_map(|one| (0..4).map(move |other| (one, other))) {
            assert_ne!(count(1, 2, one), count(2, 1, other));
            assert!((one + 1..=one + 2).contains(&count(1, 2, one)));
        }
    }
}
