//! Tests of the invariants: each planted bug must break the one that is meant to find it.

use mailrook_cluster::FaultInjection;

use crate::simulation::{
    failure::Failure,
    front::Retry,
    is_long, log,
    run::{
        Scenario, run, run_compaction_crashes, run_deposed_leader, run_lost_reply,
        run_recreated_replicas, run_slow_standby,
    },
    sound,
};

/// Number of seeds within which random faults must find a bug.
const CAUGHT_WITHIN: u64 = 20;

fn planted(bug: FaultInjection) -> Scenario {
    Scenario { injected_fault: Some(bug), ..sound(1) }
}

/// Checks that a script breaks `invariant` with the bug, and nothing without it.
fn caught_by_script(script: fn(Scenario) -> Result<(), Failure>, bug: Scenario, invariant: &str) {
    log();
    script(sound(bug.seed)).unwrap_or_else(|broken| panic!("without the bug: {broken}"));
    let broken = script(bug).expect_err("the bug broke no invariant").to_string();
    assert!(broken.contains(invariant), "{broken}");
}

/// Tries seeds until their random faults break `invariant`. The scenario's seed comes first, which only saves time: if
/// a change has made it miss, `--nocapture` shows which one to put in its place.
fn caught_at_random(bug: Scenario, invariant: &str) {
    let others = (1..=CAUGHT_WITHIN).filter(|seed| *seed != bug.seed);
    let is_caught = std::iter::once(bug.seed).chain(others).any(|seed| {
        run(Scenario { seed, ..bug }).is_err_and(|broken| {
            println!("seed {seed}: {broken}");
            broken.to_string().contains(invariant)
        })
    });
    assert!(is_caught, "{bug:?}: {CAUGHT_WITHIN} seeds do not break {invariant}");
}

#[test]
#[ignore = "needs --system"]
fn acknowledging_before_a_quorum_is_caught() {
    caught_at_random(planted(FaultInjection::AckBeforeQuorum), "no_acknowledged_command_is_lost");
}

#[test]
#[ignore = "needs --system"]
fn reading_without_a_barrier_is_caught() {
    let bug = Scenario { seed: 2, ..planted(FaultInjection::ReadWithoutBarrier) };
    caught_at_random(bug, "reads_are_linearizable");
}

#[test]
#[ignore = "needs --system"]
fn forgetting_the_operation_id_is_caught() {
    let bug = Scenario { retry: Retry::UnderANewId, ..sound(4) };
    let invariant = "each_operation_once";
    caught_by_script(run_lost_reply, bug, invariant);
    if is_long() {
        caught_at_random(bug, invariant);
    }
}

#[test]
#[ignore = "needs --system"]
fn forgetting_a_vote_is_caught() {
    let bug = planted(FaultInjection::ForgetVote);
    caught_by_script(run_recreated_replicas, bug, "votes_never_go_back");
}

#[test]
#[ignore = "needs --system"]
fn cutting_the_log_too_early_is_caught() {
    let bug = planted(FaultInjection::CutUnflushed);
    // The node's own check of its log finds it, before anything is started on it.
    let invariant = "the tables have lost entries that they had flushed";
    caught_by_script(run_compaction_crashes, bug, invariant);
    if is_long() {
        caught_at_random(bug, invariant);
    }
}

#[test]
fn applying_before_the_fsync_of_the_standby_is_caught() {
    let bug = planted(FaultInjection::ApplyBeforeStandby);
    caught_by_script(run_slow_standby, bug, "the_standby_has_all_that_was_seen");
}

#[test]
fn reusing_a_shared_term_check_is_caught() {
    let bug = planted(FaultInjection::ReuseTermCheck);
    caught_by_script(run_deposed_leader, bug, "reads_are_linearizable");
}
