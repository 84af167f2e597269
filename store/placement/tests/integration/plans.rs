//! Single situations and their plans.
//!
//! A group is written as `leader* voter voter + learner learner(filling) - recorded`.

#![allow(clippy::unwrap_used, reason = "tests may")]

use mailrook_placement::{
    LeaderPreference, MaskedFaults, NodePlacementState, PlacementAction, PlacementGroup,
    PlacementInput, PlacementLearner, PlacementNode, ReplacementObstacle,
    groups_unwritable_without, node_loss_impacts, plan, replacement_obstacle, stuck_replicas,
    under_replicated_groups, zone_loss_impacts,
};
use mailrook_types::{NodeId, ShardId};

const HEAL_AFTER_MS: u64 = 600_000;

/// Builds nodes 1 to `count`, each in a zone of its own.
fn view(count: u64, groups: &[&str]) -> PlacementInput {
    let node = |id| PlacementNode {
        id: NodeId(id),
        name: format!("mail{id}"),
        zone: format!("rack-{id}"),
        state: NodePlacementState::Active,
        unreachable_for_ms: None,
        disk_full: false,
        degraded: None,
        fsync_ms: 0,
        is_in_leader_backoff: false,
    };
    let groups = groups.iter().enumerate();
    PlacementInput {
        replicas_wanted: 3,
        heal_after_ms: HEAL_AFTER_MS,
        groups_per_node_max: 64,
        disks: [].into(),
        masked_faults: MaskedFaults::default(),
        leader_preference: LeaderPreference::default(),
        nodes: (1..=count).map(node).collect(),
        groups: groups.map(|(at, text)| group(u32::try_from(at).unwrap() + 1, text)).collect(),
    }
}

fn group(shard: u32, text: &str) -> PlacementGroup {
    let mut group = PlacementGroup {
        shard: ShardId(shard),
        leader: None,
        led_for_ms: 3_600_000,
        voters: Vec::new(),
        learners: Vec::new(),
        lagging_voters: Vec::new(),
        stopped_replicas: Vec::new(),
        repairing_replicas: Vec::new(),
        log_only_replicas: Vec::new(),
        overdue_repairs: Vec::new(),
        in_joint_config: false,
        assigned_nodes: Vec::new(),
    };
    let mut part = 0;
    for word in text.split_whitespace() {
        if ["+", "-"].contains(&word) {
            part = if word == "+" { 1 } else { 2 };
            continue;
        }
        let filling = word.ends_with("(filling)");
        let digits = word.trim_end_matches("(filling)").trim_end_matches('*');
        let node = NodeId(digits.parse().unwrap());
        group.assigned_nodes.push(node);
        match part {
            0 => group.voters.push(node),
            1 => group.learners.push(PlacementLearner { node, caught_up: !filling }),
            _ => {}
        }
        if word.ends_with('*') {
            group.leader = Some(node);
        }
    }
    group
}

fn node(view: &mut PlacementInput, id: u64) -> &mut PlacementNode {
    view.nodes.iter_mut().find(|node| node.id.0 == id).unwrap()
}

fn degrade(view: &mut PlacementInput, id: u64) {
    node(view, id).degraded = Some("slow fsync".to_owned());
}

/// Plan as text, as in `1: vote 1 2 3`.
fn planned(view: &PlacementInput) -> Vec<String> {
    let text = |action: &PlacementAction| {
        let shard = action.shard();
        match action {
            PlacementAction::CreateGroup { node, .. } => format!("{shard}: create {}", node.0),
            PlacementAction::AddLearner { node, .. } => format!("{shard}: add {}", node.0),
            PlacementAction::RemoveLearner { node, .. } => format!("{shard}: remove {}", node.0),
            PlacementAction::DropReplica { node, .. } => format!("{shard}: drop {}", node.0),
            PlacementAction::TransferLeader { to, .. } => format!("{shard}: lead {}", to.0),
            PlacementAction::ChangeVoters { voters, .. } => {
                let voters: Vec<_> = voters.iter().map(|id| id.0.to_string()).collect();
                format!("{shard}: vote {}", voters.join(" "))
            }
        }
    };
    plan(view).iter().map(|p| text(&p.action)).collect()
}

fn reasons(view: &PlacementInput) -> Vec<String> {
    plan(view).into_iter().map(|planned| planned.reason).collect()
}

#[test]
fn single_voter_becomes_three_at_once() {
    assert!(planned(&view(1, &["1*"])).is_empty());
    assert_eq!(planned(&view(2, &["1*"])), ["1: add 2"]);
    assert!(
        planned(&view(2, &["1* + 2"])).is_empty(),
        "two voters survive nothing that one does not"
    );
    assert_eq!(planned(&view(3, &["1* + 2"])), ["1: add 3"]);
    assert!(planned(&view(3, &["1* + 2 3(filling)"])).is_empty());
    let ready = view(3, &["1* + 2 3"]);
    assert_eq!(planned(&ready), ["1: vote 1 2 3"]);
    assert_eq!(reasons(&ready), ["mail2, mail3 caught up and can be promoted to voter"]);
    assert!(planned(&view(3, &["1* 2 3"])).is_empty());
}

fn pair(primary: u64, groups: &[&str]) -> PlacementInput {
    let mut pair = view(2, groups);
    pair.leader_preference.primary = Some(NodeId(primary));
    pair
}

#[test]
fn primary_gets_every_vote_and_every_new_shard() {
    let groups = ["1* + 2", "2* + 1", "1 2*", "1* + 2(filling)", "1*", ""];
    assert_eq!(planned(&pair(2, &groups)), ["1: vote 2", "3: vote 2", "5: add 2", "6: create 2"],);
    let mut settled = pair(2, &["2* + 1", "2* + 1"]);
    settled.leader_preference.zone = Some("rack-1".to_owned());
    assert!(planned(&settled).is_empty() && under_replicated_groups(&settled).is_empty());
}

#[test]
fn switch_over_waits_for_a_fit_node() {
    let faults: [fn(&mut PlacementInput); 4] = [
        |view| node(view, 2).unreachable_for_ms = Some(0),
        |view| node(view, 2).disk_full = true,
        |view| degrade(view, 2),
        |view| view.groups[0].stopped_replicas = vec![NodeId(2)],
    ];
    for (at, fault) in faults.into_iter().enumerate() {
        let mut view = pair(2, &["1* + 2"]);
        fault(&mut view);
        assert!(planned(&view).is_empty(), "{at}");
    }
}

#[test]
fn absent_standby_keeps_its_replicas_until_it_is_replaced() {
    let mut away = pair(1, &["1* + 2"]);
    node(&mut away, 2).unreachable_for_ms = Some(HEAL_AFTER_MS);
    assert!(planned(&away).is_empty());
    assert!(under_replicated_groups(&away)[0].advice.contains("node replace mail2"));
    node(&mut away, 2).state = NodePlacementState::Removed;
    assert_eq!(planned(&away), ["1: remove 2"]);
}

#[test]
fn absent_node_is_replaced_only_after_a_delay() {
    let mut away = view(4, &["1* 2 3"]);
    node(&mut away, 3).unreachable_for_ms = Some(HEAL_AFTER_MS - 1);
    assert!(planned(&away).is_empty());
    let poor = &under_replicated_groups(&away)[0];
    assert_eq!((poor.replicas_available, poor.replicas_wanted), (2, 3));
    assert_eq!(poor.reason, "mail3 is unreachable, and will be replaced after 10 min of downtime");
    // A node without a replacement may keep its replica.
    for other in [NodePlacementState::Removed, NodePlacementState::Draining] {
        node(&mut away, 4).state = other;
        assert_eq!(
            under_replicated_groups(&away)[0].reason,
            "mail3 is unreachable, and no other node can take over its replica"
        );
    }
    node(&mut away, 4).state = NodePlacementState::Active;

    node(&mut away, 3).unreachable_for_ms = Some(HEAL_AFTER_MS);
    assert_eq!(planned(&away), ["1: add 4"]);
    assert_eq!(reasons(&away), ["mail4 replaces mail3, which is lost"]);
    assert_eq!(under_replicated_groups(&away)[0].reason, "mail4 will receive a replica next");
    away.groups = vec![group(1, "1* 2 3 + 4")];
    assert_eq!(planned(&away), ["1: vote 1 2 4"]);
    away.groups = vec![group(1, "1* 2 4 + 3")];
    assert_eq!(planned(&away), ["1: remove 3"]);
    away.groups = vec![group(1, "1* 2 4 - 3")];
    assert_eq!(planned(&away), ["1: drop 3"]);
}

#[test]
fn voter_is_not_removed_without_a_replacement() {
    let mut gone = view(3, &["1* 2 3"]);
    node(&mut gone, 3).unreachable_for_ms = Some(HEAL_AFTER_MS);
    assert!(planned(&gone).is_empty(), "1 alone would be no copy of anything");
    assert_eq!(stuck_replicas(&gone)[0].node, NodeId(3));
    assert_eq!(under_replicated_groups(&gone)[0].reason, "only 2 nodes can hold a replica");
    let mut five = view(5, &["1* 2 3 4 5"]);
    five.replicas_wanted = 5;
    for id in [4, 5] {
        node(&mut five, id).unreachable_for_ms = Some(HEAL_AFTER_MS);
    }
    assert_eq!(
        planned(&five),
        ["1: vote 1 2 3"],
        "of five voters with two gone no other may fail; of three one may"
    );
}

#[test]
fn removed_node_loses_its_vote() {
    let mut removed = view(3, &["1* 2 3"]);
    node(&mut removed, 3).state = NodePlacementState::Removed;
    assert_eq!(planned(&removed), ["1: vote 1 2"]);
}

#[test]
fn unchangeable_groups_are_skipped() {
    let mut lost = view(4, &["1 2* 3"]);
    lost.groups[0].leader = None;
    node(&mut lost, 3).unreachable_for_ms = Some(HEAL_AFTER_MS);
    assert!(planned(&lost).is_empty(), "no leader");
    lost.groups[0].leader = Some(NodeId(2));
    lost.groups[0].in_joint_config = true;
    assert!(planned(&lost).is_empty(), "a change is under way");
    lost.groups[0].in_joint_config = false;
    node(&mut lost, 1).unreachable_for_ms = Some(0);
    assert!(planned(&lost).is_empty(), "no quorum");
    node(&mut lost, 1).unreachable_for_ms = None;
    assert_eq!(planned(&lost), ["1: add 4"]);
}

#[test]
fn drained_node_hands_over_leaderships_first() {
    let mut drained = view(4, &["1* 2 3", "2* 1 3"]);
    node(&mut drained, 1).state = NodePlacementState::Draining;
    assert_eq!(planned(&drained), ["1: lead 3", "2: add 4"]);
    assert_eq!(reasons(&drained)[0], "mail1 is handing over its replicas");
    drained.groups = vec![group(1, "1 2 3* + 4"), group(2, "2* 1 3 + 4(filling)")];
    assert_eq!(planned(&drained), ["1: vote 2 3 4"]);

    let mut three = view(3, &["1 2* 3"]);
    node(&mut three, 1).state = NodePlacementState::Draining;
    assert!(planned(&three).is_empty());
    assert_eq!(
        stuck_replicas(&three)[0].reason,
        "mail1 is being drained, and no other node can take over its replica: add a node, or make room on one"
    );
}

#[test]
fn leader_without_a_vote_hands_over() {
    let mut odd = view(4, &["1 2 3 + 4*"]);
    assert_eq!(planned(&odd), ["1: lead 1"]);
    assert_eq!(reasons(&odd)[0], "mail4 is the leader but not a voter");
    odd.groups = vec![group(1, "1* 2 3 + 4")];
    assert_eq!(planned(&odd), ["1: remove 4"]);
}

#[test]
fn single_replica_can_move() {
    let mut single = view(2, &["1*"]);
    single.replicas_wanted = 1;
    node(&mut single, 1).state = NodePlacementState::Draining;
    assert_eq!(planned(&single), ["1: add 2"]);
    single.groups = vec![group(1, "1* + 2(filling)")];
    assert!(planned(&single).is_empty());
    single.groups = vec![group(1, "1* + 2")];
    assert_eq!(planned(&single), ["1: vote 2"]);
}

#[test]
fn full_disk_gets_no_new_replica() {
    let mut full = view(3, &["1* 2 3", "1 2* 3"]);
    node(&mut full, 2).disk_full = true;
    assert_eq!(planned(&full), ["2: lead 3"]);
    let mut grows = view(3, &["1*"]);
    node(&mut grows, 2).disk_full = true;
    assert_eq!(planned(&grows), ["1: add 3"]);
    grows.groups = vec![group(1, "1* + 2 3")];
    assert!(planned(&grows).is_empty(), "2 could not keep what it votes for");
}

#[test]
fn lagging_voter_is_not_asked_to_lead() {
    let mut drained = view(4, &["1* 2 3"]);
    node(&mut drained, 1).state = NodePlacementState::Draining;
    drained.groups[0].lagging_voters = vec![NodeId(2)];
    assert_eq!(planned(&drained), ["1: lead 3"]);
}

#[test]
fn replicas_prefer_other_zones_then_emptier_nodes() {
    let mut zones = view(4, &["1* 2 4", "1* 2 4", "1*"]);
    for id in [1, 2, 3] {
        node(&mut zones, id).zone = "rack-a".to_owned();
    }
    assert_eq!(planned(&zones)[0], "3: add 4", "another zone, though it has more");

    let mut better = view(4, &["1* 2 3"]);
    for id in [1, 2, 3] {
        node(&mut better, id).zone = "rack-a".to_owned();
    }
    assert_eq!(planned(&better), ["1: add 4"]);
    assert_eq!(reasons(&better), ["mail4 replaces mail1, to spread replicas across zones"]);
    better.groups = vec![group(1, "1* 2 3 + 4")];
    assert_eq!(planned(&better), ["1: lead 2"], "1 is the one to go");
    better.groups = vec![group(1, "1 2* 3 + 4")];
    assert_eq!(planned(&better), ["1: vote 2 3 4"]);
}

#[test]
fn few_replicas_are_filled_at_a_time() {
    let groups = ["1*"; 10];
    assert_eq!(planned(&view(2, &groups)), ["1: add 2", "2: add 2"]);
    assert_eq!(planned(&view(6, &groups)).len(), 6);
}

/// Builds four groups for each of the first `used` nodes, with voters on its next neighbours.
fn ring(nodes: u64, used: u64, voters: u64) -> PlacementInput {
    let text = |number: u64| {
        let ids = (number..number + voters).map(|id| (id % used + 1).to_string());
        ids.collect::<Vec<_>>().join(" ") + "*"
    };
    let groups: Vec<String> = (0..4 * used).map(text).collect();
    view(nodes, &Vec::from_iter(groups.iter().map(String::as_str)))
}

/// Adds learners that never finish until the planner waits, and returns their number.
fn concurrent_catch_ups(mut view: PlacementInput) -> usize {
    let mut started = 0;
    loop {
        let before = started;
        for planned in plan(&view) {
            let PlacementAction::AddLearner { shard, node } = planned.action else {
                panic!("{planned:?}");
            };
            let (group, caught_up) = (&mut view.groups[shard.0 as usize - 1], false);
            group.assigned_nodes.push(node);
            group.learners.push(PlacementLearner { node, caught_up });
            started += 1;
        }
        if started == before {
            return started;
        }
    }
}

#[test]
fn repair_and_rebalancing_scale_with_the_nodes() {
    for nodes in [6, 24] {
        let repairs = concurrent_catch_ups(ring(nodes, nodes, 2));
        assert_eq!(repairs as u64, 2 * nodes);
        let joined = nodes / 3;
        let moves = concurrent_catch_ups(ring(nodes + joined, nodes, 3));
        assert_eq!(moves as u64, 2 * joined);
    }
}

#[test]
fn node_capacity_is_limited() {
    let mut small = view(3, &["1 2* 3", "1*"]);
    small.groups_per_node_max = 1;
    assert!(planned(&small).is_empty());
    assert_eq!(under_replicated_groups(&small)[0].reason, "only one node can hold a replica");
}

#[test]
fn meta_group_is_planned_first() {
    let mut grows = view(3, &["1* + 2 3", "1* + 2 3"]);
    grows.groups[1].shard = ShardId::META;
    assert_eq!(planned(&grows), ["0: vote 1 2 3", "1: vote 1 2 3"]);
}

#[test]
fn new_shard_is_created_once() {
    let mut new = view(3, &["1* 2 3", "", ""]);
    new.replicas_wanted = 1;
    new.groups[0] = group(1, "1*");
    assert_eq!(planned(&new), ["2: create 2", "3: create 3"]);
    new.groups[1].assigned_nodes = vec![NodeId(2)];
    new.groups[2].assigned_nodes = vec![NodeId(3)];
    assert!(planned(&new).is_empty(), "somebody may have made them");
}

#[test]
fn leaders_are_balanced_by_chained_transfers() {
    let even = view(3, &["1* 2 3", "1* 2 3", "2* 1 3"]);
    assert_eq!(planned(&even), ["1: lead 3"]);
    // Node 4 leads nothing and shares no group with node 1: node 3 hands a group to it first, and gets one
    // from node 1 later.
    let chain = ["1* 2 3", "1* 2 3", "2* 1 3", "3* 2 4"];
    let mut apart = view(4, &chain);
    apart.groups_per_node_max = 1;
    assert_eq!(planned(&apart), ["4: lead 4", "1: lead 3"]);
    let mut young = even.clone();
    young.groups[0].led_for_ms = 0;
    young.groups[1].led_for_ms = 0;
    assert!(planned(&young).is_empty(), "a fail-over settles first");
}

#[test]
fn status_reports_the_effect_of_the_next_failure() {
    let mut cluster = view(3, &["1* 2 3", "1*", "1* + 2"]);
    let losing: Vec<_> = node_loss_impacts(&cluster)
        .into_iter()
        .map(|(node, c)| (node.0, c.without_quorum.len(), c.without_copy.len(), c.elections))
        .collect();
    assert_eq!(losing, [(1, 2, 1, 1), (2, 0, 0, 0), (3, 0, 0, 0)]);
    node(&mut cluster, 3).unreachable_for_ms = Some(1);
    let losing: Vec<_> = node_loss_impacts(&cluster)
        .into_iter()
        .map(|(node, c)| (node.0, c.without_quorum.len()))
        .collect();
    assert_eq!(losing, [(1, 3), (2, 1)], "3 is lost already");
}

#[test]
fn nodes_without_space_do_not_count_for_new_mail() {
    let mut cluster = view(3, &["1* 2 3"]);
    node(&mut cluster, 3).disk_full = true;
    let losing = |cluster: &PlacementInput| -> Vec<_> {
        let all = node_loss_impacts(cluster).into_iter();
        all.map(|(node, c)| (node.0, c.without_quorum.len(), c.without_room.len())).collect()
    };
    assert_eq!(losing(&cluster), [(1, 0, 1), (2, 0, 1), (3, 0, 0)]);
    cluster.groups[0].lagging_voters = vec![NodeId(3)];
    assert_eq!(
        under_replicated_groups(&cluster)[0].reason,
        "mail3 is lagging because its disk is full"
    );
    // Once it is behind, it does not count for the quorum either.
    assert_eq!(losing(&cluster), [(1, 1, 0), (2, 1, 0), (3, 0, 0)]);
    // A loss is not blamed for what is already so.
    cluster.groups[0].lagging_voters.clear();
    node(&mut cluster, 2).disk_full = true;
    assert_eq!(losing(&cluster), [(1, 0, 0), (2, 0, 0), (3, 0, 0)]);
}

/// Builds nodes in these zones; those in zone `far` are witnesses.
fn sites(zones: &[&str], groups: &[&str]) -> PlacementInput {
    let mut cluster = view(zones.len() as u64, groups);
    for (node, zone) in cluster.nodes.iter_mut().zip(zones) {
        node.zone = (*zone).to_owned();
        if *zone == "far" {
            cluster.leader_preference.witnesses.insert(node.id);
        }
    }
    cluster
}

fn fatal_zones(cluster: &PlacementInput) -> Vec<&str> {
    let all = zone_loss_impacts(cluster).into_iter();
    all.filter(|(_, lost)| !lost.without_quorum.is_empty() || !lost.without_room.is_empty())
        .map(|(zone, _)| zone)
        .collect()
}

#[test]
fn a_zone_with_a_majority_is_forecast() {
    let groups = ["1* 2 3"];
    assert_eq!(fatal_zones(&sites(&["east", "east", "west"], &groups)), ["east"]);
    assert!(fatal_zones(&sites(&["east", "west", "far"], &groups)).is_empty());
    assert!(zone_loss_impacts(&sites(&["", "", ""], &groups)).is_empty());
    assert!(zone_loss_impacts(&sites(&["east"], &["1*"])).is_empty());
    let mut five = sites(&["east", "east", "west", "west", "far"], &["1* 2 3 4 5"]);
    assert!(fatal_zones(&five).is_empty());
    node(&mut five, 4).disk_full = true;
    assert_eq!(fatal_zones(&five), ["east"]);
}

#[test]
fn the_only_relay_is_a_single_point_of_failure() {
    let fatal_nodes = |cluster: &PlacementInput| -> Vec<u64> {
        let all = node_loss_impacts(cluster).into_iter();
        all.filter(|(_, lost)| !lost.without_quorum.is_empty()).map(|(node, _)| node.0).collect()
    };
    let mut cluster = view(4, &["1* 2 3"]);
    let faults = &mut cluster.masked_faults;
    faults.relays = (1..=3).map(|id| (NodeId(id), format!("rack-{id}"))).collect();
    faults.broken_links.insert((NodeId(3), NodeId(1)));
    assert_eq!(fatal_nodes(&cluster), [2]);
    assert_eq!(fatal_zones(&cluster), ["rack-2"]);

    // A second relay, without a store, helps unless it is lost with the first.
    let relays = &mut cluster.masked_faults.relays;
    relays.insert(NodeId(9), "rack-2".to_owned());
    assert!(fatal_nodes(&cluster).is_empty());
    assert_eq!(fatal_zones(&cluster), ["rack-2"]);

    // A relay matters to a group of which it has no replica.
    node(&mut cluster, 2).unreachable_for_ms = Some(1);
    cluster.masked_faults.relays = [(NodeId(4), "rack-4".to_owned())].into();
    assert_eq!(fatal_nodes(&cluster), [1, 3, 4]);
}

#[test]
fn the_last_intact_replica_is_not_dispensable() {
    let last_replicas = |group: &str, damaged: &[u64]| -> Vec<u64> {
        let mut cluster = view(3, &[group]);
        let damaged = damaged.iter().map(|id| (ShardId(1), NodeId(*id)));
        cluster.masked_faults.damaged_replicas = damaged.collect();
        let all = node_loss_impacts(&cluster).into_iter();
        all.filter(|(_, lost)| !lost.without_copy.is_empty()).map(|(node, _)| node.0).collect()
    };
    assert!(last_replicas("1* 2 3", &[3]).is_empty());
    assert_eq!(last_replicas("1* 2 3", &[1, 3]), [2]);
    assert_eq!(last_replicas("1*", &[1]), [1]);
}

#[test]
fn a_replica_that_cannot_write_counts_as_lost() {
    let faults: [fn(&mut PlacementInput); 5] = [
        |cluster| degrade(cluster, 3),
        |cluster| node(cluster, 3).unreachable_for_ms = Some(1),
        |cluster| node(cluster, 3).disk_full = true,
        |cluster| cluster.groups[0].lagging_voters = vec![NodeId(3)],
        |cluster| cluster.groups[0].stopped_replicas = vec![NodeId(3)],
    ];
    let healthy = view(3, &["1* 2 3"]);
    assert!(groups_unwritable_without(&healthy, NodeId(2)).is_empty());
    for (at, fault) in faults.into_iter().enumerate() {
        let mut cluster = healthy.clone();
        fault(&mut cluster);
        let fatal: Vec<u64> = (node_loss_impacts(&cluster).into_iter())
            .filter(|(_, lost)| lost.without_quorum.len() + lost.without_room.len() == 1)
            .map(|(node, _)| node.0)
            .collect();
        assert_eq!(fatal, [1, 2], "fault {at}");
        assert_eq!(fatal_zones(&cluster), ["rack-1", "rack-2"], "fault {at}");
        assert_eq!(groups_unwritable_without(&cluster, NodeId(2)), [ShardId(1)], "fault {at}");
        assert!(groups_unwritable_without(&cluster, NodeId(3)).is_empty());
    }
}

#[test]
fn a_drain_does_not_leave_a_majority_of_full_disks() {
    let mut cluster = view(5, &["1* 2 3 4 5"]);
    cluster.replicas_wanted = 5;
    for id in [4, 5] {
        node(&mut cluster, id).state = NodePlacementState::Draining;
    }
    assert_eq!(planned(&cluster), ["1: vote 1 2 3"]);
    for id in [2, 3] {
        node(&mut cluster, id).disk_full = true;
    }
    assert!(planned(&cluster).is_empty());
    let stuck: Vec<u64> = stuck_replicas(&cluster).iter().map(|stuck| stuck.node.0).collect();
    assert_eq!(stuck, [4, 5]);
    let reason = &stuck_replicas(&cluster)[0].reason;
    let expected = "mail4 is being drained, but writes would stop without it";
    assert!(reason.starts_with(expected), "{reason}");
}

#[test]
fn fewer_replicas_keep_those_that_can_write() {
    let mut cluster = view(5, &["1* 2 3 4 5"]);
    node(&mut cluster, 2).disk_full = true;
    cluster.groups[0].stopped_replicas = vec![NodeId(3)];
    assert_eq!(planned(&cluster), ["1: vote 1 4 5"]);
}

#[test]
fn a_witness_leads_only_while_no_other_voter_can() {
    let zones = ["east", "west", "far"];
    let balanced = sites(&zones, &["1* 2 3", "1* 2 3", "2* 1 3", "2* 1 3"]);
    assert!(planned(&balanced).is_empty());
    let mut elected = sites(&zones, &["3* 1 2"]);
    elected.groups[0].led_for_ms = 0;
    node(&mut elected, 1).unreachable_for_ms = Some(1);
    assert_eq!(planned(&elected), ["1: lead 2"]);
    elected.groups[0].lagging_voters = vec![NodeId(2)];
    assert!(planned(&elected).is_empty(), "it has the longest log");
    let mut unreplicated = sites(&["far", "east"], &["1*"]);
    unreplicated.replicas_wanted = 1;
    assert_eq!(planned(&unreplicated), ["1: add 2"]);
}

#[test]
fn leaders_return_to_the_preferred_zone_once_it_is_stable() {
    let mut cluster = sites(&["east", "west", "far"], &["2* 1 3", "2* 1 3", "1* 2 3"]);
    cluster.groups[0].shard = ShardId::META;
    cluster.leader_preference.zone = Some("east".to_owned());
    assert_eq!(planned(&cluster), ["2: lead 1"], "the meta group goes last");
    let mut flapping = cluster.clone();
    flapping.leader_preference.recently_returned.insert(NodeId(1));
    assert!(planned(&flapping).is_empty());
    cluster.groups[1].leader = Some(NodeId(1));
    assert_eq!(planned(&cluster), ["0: lead 1"]);
    let mut young = cluster.clone();
    young.groups[0].led_for_ms = 59_000;
    assert!(planned(&young).is_empty());
    let mut behind = cluster.clone();
    behind.groups[0].lagging_voters = vec![NodeId(1)];
    assert!(planned(&behind).is_empty());
    cluster.groups[0].leader = Some(NodeId(1));
    assert!(planned(&cluster).is_empty(), "balance takes no leader out of the zone");
}

#[test]
fn degraded_node_gets_no_leadership_replica_or_vote() {
    let uneven = ["1* 2 3", "1* 2 3", "2* 1 3"];
    for groups in [&uneven[..], &["1* + 2"], &["1* + 2 3"]] {
        let mut cluster = view(3, groups);
        assert!(planned(&cluster)[0].ends_with('3'), "{groups:?}");
        degrade(&mut cluster, 3);
        assert_eq!(planned(&cluster), [""; 0], "{groups:?}");
    }
}

#[test]
fn degraded_node_keeps_its_replicas_until_it_is_drained() {
    let mut cluster = view(4, &["3* 1 2"]);
    degrade(&mut cluster, 3);
    assert_eq!(planned(&cluster), [""; 0]);
    let missing = &under_replicated_groups(&cluster)[0];
    assert_eq!(missing.reason, "mail3 is degraded (slow fsync)");
    assert!(missing.advice.contains("mailrook node drain mail3"));
    cluster.groups[0].leader = Some(NodeId(1));
    node(&mut cluster, 3).state = NodePlacementState::Draining;
    assert_eq!(planned(&cluster), ["1: add 4"]);
}

#[test]
fn rebuild_is_promised_only_with_a_quorum_and_a_node_for_it() {
    const FAULTS: [&str; 4] = ["none", "down", "stopped", "degraded"];
    let pairs = FAULTS.iter().flat_map(|a| FAULTS.map(|b| [*a, b])).skip(1);
    for (faults, nodes) in pairs.flat_map(|faults| [(faults, 3), (faults, 4)]) {
        let mut cluster = view(nodes, &["1* 2 3"]);
        for (id, fault) in (2..).zip(faults) {
            match fault {
                "down" => node(&mut cluster, id).unreachable_for_ms = Some(1),
                "stopped" => cluster.groups[0].stopped_replicas.push(NodeId(id)),
                "degraded" => degrade(&mut cluster, id),
                _ => {}
            }
        }
        let is_rebuilt = faults.contains(&"none")
            && (faults.contains(&"stopped") || (faults.contains(&"down") && nodes == 4));
        let missing = &under_replicated_groups(&cluster)[0];
        let context = format!("{faults:?} of {nodes}: {missing:?}");
        assert_eq!(missing.advice.contains("automatically"), is_rebuilt, "{context}");
        assert!(!missing.advice.is_empty() && !missing.reason.contains("mail1"), "{context}");
    }
}

#[test]
fn last_replica_with_working_tables_leads_and_is_not_dispensable() {
    let mut cluster = view(3, &["1* 2 3", "1* 2 3"]);
    assert!(!planned(&cluster).is_empty());
    for group in &mut cluster.groups {
        group.repairing_replicas = vec![NodeId(2), NodeId(3)];
    }
    assert_eq!(planned(&cluster), [""; 0]);
    let impacts = node_loss_impacts(&cluster);
    assert_eq!(impacts[&NodeId(1)].without_copy.len(), 2);
    assert!(impacts[&NodeId(2)].without_quorum.is_empty(), "their logs still count");
    assert_eq!(groups_unwritable_without(&cluster, NodeId(1)).len(), 2);
    let missing = &under_replicated_groups(&cluster)[0];
    assert_eq!(missing.advice, "Keep mail1 running as the source for the repair.");

    cluster.replicas_wanted = 1;
    node(&mut cluster, 1).state = NodePlacementState::Draining;
    assert_eq!(planned(&cluster), [""; 0]);
}

#[test]
fn no_replica_is_promised_from_failed_tables() {
    let mut cluster = view(3, &["1*"]);
    cluster.groups[0].repairing_replicas = vec![NodeId(1)];
    let missing = &under_replicated_groups(&cluster)[0];
    assert!(!missing.reason.contains("will receive"), "{missing:?}");
    assert!(!missing.advice.contains("automatically"), "{missing:?}");
    assert!(missing.advice.contains("recover --key"), "{missing:?}");
}

#[test]
fn node_in_backoff_gains_no_leadership_by_balancing_or_failback() {
    for zone in [None, Some("rack-3".to_owned())] {
        let mut view = view(3, &["1* 2 3", "1* 2 3", "1 2* 3"]);
        view.leader_preference.zone = zone;
        assert!(planned(&view)[0].ends_with("lead 3"));
        node(&mut view, 3).is_in_leader_backoff = true;
        assert!(planned(&view).is_empty());
        assert!(under_replicated_groups(&view).is_empty());
    }
}

#[test]
fn node_in_backoff_leads_only_while_no_other_voter_can() {
    let mut view = view(3, &["1* 2 3"]);
    node(&mut view, 1).is_in_leader_backoff = true;
    assert_eq!(planned(&view), ["1: lead 2"]);
    view.leader_preference.witnesses.insert(NodeId(3));
    node(&mut view, 2).disk_full = true;
    assert!(planned(&view).is_empty());
    view.groups[0].leader = Some(NodeId(2));
    assert_eq!(planned(&view), ["1: lead 1"]);
    view.leader_preference.witnesses.clear();
    assert_eq!(planned(&view), ["1: lead 3"]);
}

#[test]
fn backoff_of_most_voters_moves_no_leader() {
    let mut view = view(3, &["1* 2 3", "1 2* 3", "1 2 3*"]);
    node(&mut view, 1).is_in_leader_backoff = true;
    node(&mut view, 2).is_in_leader_backoff = true;
    assert!(planned(&view).is_empty());
}

/// Builds a cluster with one group, whose replicas on `failed` are log-only.
fn with_log_only(nodes: u64, group: &str, failed: &[u64]) -> PlacementInput {
    let mut cluster = view(nodes, &[group]);
    let group = &mut cluster.groups[0];
    group.repairing_replicas = failed.iter().copied().map(NodeId).collect();
    group.log_only_replicas = group.repairing_replicas.clone();
    cluster
}

#[test]
fn node_with_the_only_working_tables_is_named_despite_damage_or_lag() {
    let named = |cluster: &PlacementInput| -> Vec<u64> {
        let all = node_loss_impacts(cluster).into_iter();
        all.filter(|(_, lost)| !lost.without_copy.is_empty()).map(|(node, _)| node.0).collect()
    };
    let mut three = with_log_only(3, "1* 2 3", &[2, 3]);
    three.masked_faults.damaged_replicas = [(ShardId(1), NodeId(1))].into();
    assert_eq!(named(&three), [1]);
    let advice = &under_replicated_groups(&three)[0].advice;
    assert!(advice.starts_with("Keep mail1 running"), "{advice}");
    three.groups[0].repairing_replicas.push(NodeId(1));
    assert_eq!(named(&three), [1]);

    let mut lagging = with_log_only(3, "1 2* 3", &[2, 3]);
    lagging.groups[0].lagging_voters = vec![NodeId(1)];
    assert_eq!(named(&lagging), [1]);

    assert_eq!(named(&with_log_only(2, "1* + 2", &[1])), [2]);
    let mut leaderless = view(2, &["1 + 2(filling)"]);
    leaderless.groups[0].stopped_replicas = vec![NodeId(1)];
    assert_eq!(named(&leaderless), [2]);
}

#[test]
fn overdue_repair_moves_to_a_spare_node_if_the_others_have_a_quorum() {
    let overdue = |nodes: u64| {
        let mut cluster = with_log_only(nodes, "1* 2 3", &[3]);
        cluster.groups[0].overdue_repairs = vec![NodeId(3)];
        cluster
    };
    assert_eq!(planned(&overdue(4)), ["1: add 4"]);
    assert!(planned(&overdue(3)).is_empty());
    let mut needed = overdue(4);
    node(&mut needed, 2).unreachable_for_ms = Some(1);
    assert!(planned(&needed).is_empty());
    // A new controller starts no replacement early, but completes one.
    for (group, expected) in [
        ("1* 2 3", ""),
        ("1* 2 3 + 4(filling)", ""),
        ("1* 2 3 + 4", "1: vote 1 2 4"),
        ("1* 2 4 + 3", "1: remove 3"),
    ] {
        let actions = planned(&with_log_only(4, group, &[3]));
        assert_eq!(actions.concat(), expected, "{group}");
    }
}

#[test]
fn node_is_replaceable_only_if_gone_and_not_needed() {
    let obstacle = |input: &PlacementInput| replacement_obstacle(input, NodeId(3));
    let mut input = view(4, &["1* 2 3", "4"]);
    assert_eq!(obstacle(&input), Some(ReplacementObstacle::Reachable));
    node(&mut input, 3).unreachable_for_ms = Some(0);
    let shard = ShardId(1);
    for id in [1, 2] {
        assert_eq!(obstacle(&input), None);
        input.masked_faults.damaged_replicas.insert((shard, NodeId(id)));
    }
    assert_eq!(obstacle(&input), Some(ReplacementObstacle::NoIntactReplica(shard)));
    input.groups[0].stopped_replicas.push(NodeId(2));
    assert_eq!(obstacle(&input), Some(ReplacementObstacle::NoQuorum(shard)));
    for text in ["3 + 1", "- 3"] {
        input.groups[0] = group(1, text);
        assert_eq!(obstacle(&input), Some(ReplacementObstacle::NoQuorum(shard)));
    }
}

#[test]
fn learner_that_does_not_fit_yields_to_another_node() {
    let mut cluster = view(4, &["1* 2 + 3(filling)"]);
    for (id, used_bytes) in [(1, 300), (2, 300), (3, 900), (4, 100)] {
        let disk = cluster.disks.entry(NodeId(id)).or_default();
        (disk.total_bytes, disk.used_bytes) = (1_000, used_bytes);
        disk.replica_bytes.extend((id < 3).then_some((ShardId(1), 200)));
    }
    assert_eq!(planned(&cluster), ["1: add 4"]);
}
