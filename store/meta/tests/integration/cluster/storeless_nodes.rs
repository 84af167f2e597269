//! Nodes without a store: they join, change and leave, and no group is ever assigned to one.

use mailrook_meta::{
    FeatureLevels, MetaCommand, MetaReply, NodeDescription, NodeState, StorelessNodeRoles,
};
use mailrook_types::{Feature, NodeId};

use crate::cluster::rig::{Group, drain, hash, node, place, token};

const BOTH: StorelessNodeRoles = StorelessNodeRoles { front: true, proxy: true };

/// Description of a node whose program supports nodes without a store.
fn newer(id: u64) -> NodeDescription {
    NodeDescription {
        levels: FeatureLevels { lowest: 1, highest: Feature::StorelessNodes.level() },
        ..node(id)
    }
}

fn join_front(secret: u64, node: NodeDescription, roles: StorelessNodeRoles) -> MetaCommand {
    MetaCommand::JoinStorelessNode { secret_hash: hash(secret), node, roles }
}

fn announce_front(node: NodeDescription, roles: StorelessNodeRoles) -> MetaCommand {
    MetaCommand::AnnounceStorelessNode { node, roles }
}

/// Cluster at that feature level with two stores, and shard 1 on the first.
fn group() -> Group {
    let mut group = Group::with_one_node();
    group.done(MetaCommand::AnnounceNode(newer(1)));
    group.join(newer(2));
    group.done(MetaCommand::RaiseFeatureLevel { to: Feature::StorelessNodes.level() });
    group.done(place(1, 0, &[1]));
    group
}

fn state(group: &Group, name: &str) -> NodeState {
    group.node(name).unwrap().state
}

#[test]
fn a_node_without_a_store_joins_and_stays_one() {
    let mut group = group();
    group.done_twice(token(7, 60_000));
    group.done_twice(join_front(7, newer(3), BOTH));
    assert_eq!(state(&group, "mail3"), NodeState::Storeless(BOTH));
    let mail_alone = StorelessNodeRoles { proxy: false, ..BOTH };
    group.done_twice(announce_front(newer(3), mail_alone));
    assert_eq!(state(&group, "mail3"), NodeState::Storeless(mail_alone));
    assert!(!group.node("mail3").unwrap().has_store());
    assert!(group.node("mail3").unwrap().is_member());
}

#[test]
fn nodes_without_a_store_need_the_feature_level() {
    let mut group = Group::with_nodes(2);
    group.done(token(7, 60_000));
    let needs = "nodes without the store role need feature level 7, and the cluster is at 1: once every node runs a version \
                 that knows it, say `mailrook cluster upgrade`";
    assert_eq!(group.refused(join_front(7, newer(3), BOTH)), needs);
    assert_eq!(group.refused(announce_front(newer(2), BOTH)), needs);
    // The token is still valid.
    group.done(MetaCommand::JoinNode { secret_hash: hash(7), node: newer(3) });
}

#[test]
fn a_node_without_a_store_gets_no_replica() {
    let mut group = group();
    group.done(token(7, 60_000));
    group.done(join_front(7, newer(3), BOTH));
    let no_store = "node mail3 has no store, and thus no replicas: `mailrook node remove mail3` removes it at once";
    assert_eq!(group.refused(place(1, 1, &[1, 3])), no_store);
    assert_eq!(group.refused(place(2, 0, &[3])), no_store);
    for draining in [true, false] {
        assert_eq!(group.refused(drain(3, draining)), no_store);
    }
    group.done_twice(MetaCommand::RemoveNode(NodeId(3)));
    assert!(!group.nodes().iter().any(|node| node.id.0 == 3 && node.is_member()));
    let back = group.refused(announce_front(newer(3), BOTH));
    assert!(back.contains("was removed from this cluster"), "{back}");
}

#[test]
fn a_node_can_give_up_an_empty_store() {
    let mut group = group();
    group.done(place(1, 1, &[1, 2]));
    let said = group.refused(announce_front(newer(2), BOTH));
    assert_eq!(said, "node mail2 still has replicas of 1 groups (1): drain it first");
    group.done(drain(2, true));
    group.done(place(1, 2, &[1]));
    group.done_twice(announce_front(newer(2), BOTH));
    assert_eq!(state(&group, "mail2"), NodeState::Storeless(BOTH));
    // It gets its store back.
    group.done_twice(MetaCommand::AnnounceNode(newer(2)));
    assert_eq!(state(&group, "mail2"), NodeState::Active);
    group.done(place(1, 3, &[1, 2]));
}

#[test]
fn the_last_store_cannot_be_given_up() {
    let mut group = group();
    group.done(MetaCommand::RemoveNode(NodeId(2)));
    group.done(token(7, 60_000));
    group.done(join_front(7, newer(3), BOTH));
    let last = "node mail1 is the last node with the store role";
    assert_eq!(
        group.refused(MetaCommand::RemoveLostNode(NodeId(1))),
        last,
        "what has no store cannot take its place"
    );
    let idle = StorelessNodeRoles { front: false, proxy: false };
    assert_eq!(group.refused(announce_front(newer(3), idle)), "a node has at least one role");
    // The first node of a cluster needs a store.
    let mut empty = Group::new();
    assert!(matches!(empty.apply(announce_front(newer(1), BOTH)), MetaReply::Refused(_)));
}
