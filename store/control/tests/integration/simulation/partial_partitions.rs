//! Layouts of broken links in which mail must keep flowing.

use crate::simulation::{
    log, number,
    run::{Layout, run_partial_partition},
};

/// Links of the majority in the layouts of five nodes.
const MAJORITY: [(usize, usize); 3] = [(2, 3), (3, 4), (2, 4)];

fn check(seed: u64, layout: &Layout) {
    log();
    let result = run_partial_partition(seed, layout);
    result.unwrap_or_else(|broken| panic!("seed {seed}, {layout:?}: {broken}"));
}

fn majority_and(links: &[(usize, usize)], served: &[usize]) -> Layout {
    Layout::five_with(&[&MAJORITY[..], links].concat(), served)
}

/// With a fourth node, the controller could also replace the one that it does not reach directly.
#[test]
#[ignore = "needs --long"]
fn a_link_that_is_down_one_way_stops_no_node_and_moves_no_replica() {
    let layout = Layout {
        nodes: 4,
        shards: 1,
        copies: 3,
        cuts: vec![(1, 0)],
        served: vec![0, 1, 2, 3],
        is_relaying: true,
    };
    check(1, &layout);
}

/// The layout of openraft's issue 2080: the leader's heartbeats keep one voter of the majority from voting.
#[test]
#[ignore = "needs --system"]
fn a_leader_without_a_quorum_steps_down() {
    let layout = Layout { is_relaying: false, ..majority_and(&[(0, 2)], &[2, 3, 4]) };
    check(2, &layout);
}

#[test]
#[ignore = "needs --long"]
fn leaders_move_to_where_all_reach_them_and_stay() {
    // With as many groups as nodes, the balancer wants a leader on each node.
    let layout = Layout { shards: 4, ..majority_and(&[(0, 2), (0, 3), (1, 4)], &[0, 1, 2, 3, 4]) };
    check(3, &layout);
}

/// Node 4 still receives the leader's entries, and so stands for election, but its requests reach only node 3.
#[test]
#[ignore = "needs --long"]
fn an_election_that_only_deposes_the_leader_is_soon_repeated() {
    let layout = Layout {
        cuts: vec![(0, 2), (0, 3), (1, 4), (2, 0), (3, 0), (4, 0), (4, 1), (4, 2)],
        ..Layout::five_with(&[], &[0, 1, 2, 3, 4])
    };
    check(12, &layout);
}

/// `MAILROOK_SIM_SEEDS=1000` tries a tenth as many layouts, and `MAILROOK_SIM_SEED=7` repeats one.
#[test]
#[ignore = "needs --system"]
fn nodes_that_reach_a_majority_are_served_in_any_layout() {
    let seeds = match number("MAILROOK_SIM_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=number("MAILROOK_SIM_SEEDS").map_or(1, |seeds| seeds.div_ceil(10)),
    };
    for seed in seeds {
        check(seed, &Layout::random(seed));
    }
}
