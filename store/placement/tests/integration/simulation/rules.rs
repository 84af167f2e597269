//! Rules that hold for every plan.

use std::collections::BTreeSet;

use mailrook_placement::{
    ACTIONS_MAX, LEADER_TRANSFERS_MAX, LEARNERS_SYNCING_PER_NODE_MAX,
    LEARNERS_SYNCING_PER_SENDER_MAX, NodePlacementState, PlacementAction, PlacementInput,
    PlannedAction, plan,
};
use mailrook_types::NodeId;

use crate::simulation::model::{Group, HEAL_AFTER_MS, Model};

pub fn check(model: &Model, view: &PlacementInput, planned: &[PlannedAction]) {
    assert_eq!(plan(view), planned, "the same view gives the same plan");
    assert!(planned.len() <= ACTIONS_MAX);
    let shards: BTreeSet<_> = planned.iter().map(|planned| planned.action.shard()).collect();
    assert_eq!(shards.len(), planned.len(), "one thing at a time: {planned:?}");
    for planned in planned {
        assert!(!planned.reason.is_empty());
        check_one(model, &planned.action);
    }
    let transfers = planned.iter();
    let transfers =
        transfers.filter(|p| matches!(p.action, PlacementAction::TransferLeader { .. }));
    assert!(transfers.count() <= LEADER_TRANSFERS_MAX);
    check_fills(model, planned);
}

fn check_one(model: &Model, action: &PlacementAction) {
    let group = &model.groups[&action.shard()];
    if let PlacementAction::CreateGroup { node, .. } = action {
        assert!(group.recorded.is_empty(), "{action:?}: it was made before");
        assert!(is_fit(model, *node), "{action:?}");
        return;
    }
    let leader = group.leader.unwrap_or_else(|| panic!("{action:?} without a leader"));
    assert!(model.up(leader));
    assert!(group.next.is_none(), "{action:?}: a change is under way");
    assert!(model.has_quorum(&group.voters), "{action:?} without a quorum");
    match action {
        PlacementAction::CreateGroup { .. } => {}
        PlacementAction::AddLearner { node, .. } => {
            assert!(is_fit(model, *node), "{action:?}");
            assert!(!is_member(group, *node), "{action:?}");
        }
        PlacementAction::ChangeVoters { voters, .. } => check_vote(model, group, voters),
        PlacementAction::RemoveLearner { node, .. } => assert!(group.learners.contains_key(node)),
        PlacementAction::DropReplica { node, .. } => {
            assert!(group.recorded.contains(node));
            assert!(!is_member(group, *node), "{action:?}: it takes part");
        }
        PlacementAction::TransferLeader { to, .. } => {
            assert!(group.voters.contains(to) && *to != leader);
            assert!(!model.nodes[to].is_witness, "{action:?}");
            assert!(is_fit(model, *to), "{action:?}");
        }
    }
}

fn check_vote(model: &Model, group: &Group, voters: &[NodeId]) {
    let voters: BTreeSet<NodeId> = voters.iter().copied().collect();
    assert!(model.has_quorum(&voters), "{voters:?} have no quorum");
    assert_ne!(voters, group.voters);
    let can_commit = |voters: &BTreeSet<NodeId>| {
        let writers = voters.iter().filter(|id| model.up(**id) && !model.nodes[*id].full);
        writers.count() > voters.len() / 2
    };
    assert!(can_commit(&voters) || !can_commit(&group.voters), "{voters:?} cannot write");
    for new in voters.difference(&group.voters) {
        assert_eq!(group.learners.get(new), Some(&0), "{new} has not everything");
        assert!(is_fit(model, *new));
    }
    let removed = |id: &&NodeId| model.nodes[*id].state == NodePlacementState::Removed;
    let present = group.voters.iter().filter(|id| !removed(id)).count();
    let least = if model.copies == 1 { 1 } else { present.min(3) };
    assert!(voters.len() >= least, "{:?} to {voters:?}", group.voters);
    // Votes are only taken from leaving nodes, or to reduce the number of voters.
    for old in group.voters.difference(&voters) {
        let moved = voters.len() >= group.voters.len() && !voters.is_subset(&group.voters);
        assert!(moved || !stays(model, *old) || voters.len() < group.voters.len());
    }
}

fn check_fills(model: &Model, planned: &[PlannedAction]) {
    // Sender and receiver of each catch-up.
    let mut all = Vec::new();
    for group in model.groups.values().filter(|group| group.leader.is_some()) {
        let filling = (group.learners.iter()).filter(|(id, left)| **left > 0 && model.up(**id));
        all.extend(filling.map(|(id, _)| (group.leader, *id)));
    }
    for planned in planned {
        if let PlacementAction::AddLearner { shard, node } = planned.action {
            let leader = model.groups[&shard].leader;
            all.push((leader, node));
            let sent = all.iter().filter(|(from, _)| *from == leader).count();
            assert!(sent <= LEARNERS_SYNCING_PER_SENDER_MAX as usize, "{all:?}");
            let on_node = all.iter().filter(|(_, to)| *to == node).count();
            assert!(on_node <= LEARNERS_SYNCING_PER_NODE_MAX as usize, "{all:?}");
        }
    }
}

pub fn is_member(group: &Group, id: NodeId) -> bool {
    group.voters.contains(&id) || group.learners.contains_key(&id)
}

/// True if the node stays in the cluster, reachable or not.
pub fn stays(model: &Model, id: NodeId) -> bool {
    let node = &model.nodes[&id];
    let gone = node.down_since_ms.is_some_and(|since| model.now_ms - since >= HEAL_AFTER_MS);
    node.state == NodePlacementState::Active && !gone && !(node.is_witness && model.copies == 1)
}

/// True if the node can get new replicas and votes.
pub fn is_fit(model: &Model, id: NodeId) -> bool {
    stays(model, id) && model.up(id) && !model.nodes[&id].full
}
