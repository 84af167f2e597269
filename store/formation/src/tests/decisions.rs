//! Single decisions of an empty node.

use super::empty;
use crate::{
    commitment,
    decision::{EmptyState, FoundingId, MachineState, Observation, Obstacle, Step, decide},
};

const FOUNDING: Option<FoundingId> = Some(FoundingId(7));

fn committed(at: usize) -> EmptyState {
    empty(at, 3, FOUNDING)
}

fn seen(state: EmptyState) -> Option<MachineState> {
    Some(MachineState::Empty(state))
}

fn member(cluster: u128) -> Option<MachineState> {
    Some(MachineState::Member { cluster })
}

/// Decides from the states of three founders, followed by those of the seeds.
fn step(own: &EmptyState, states: &[Option<MachineState>]) -> Step {
    let all = Vec::from_iter(states.iter().enumerate().map(|(at, state)| Observation {
        address: at.to_string(),
        state: state.clone().ok_or_else(|| Obstacle::Unobserved("no response".to_owned())),
    }));
    decide(own, &all[..3], &all[3..], FoundingId(9))
}

fn assert_waits(step: &Step, words: &str) {
    assert!(matches!(step, Step::Wait(reason) if reason.contains(words)), "{step:?}");
}

#[test]
fn founding_needs_every_founder_to_answer_agree_and_commit() {
    let with = |third| step(&committed(0), &[seen(committed(0)), seen(committed(1)), third]);
    assert_eq!(with(seen(committed(2))), Step::Found);
    assert_waits(&with(None), "founder 2: no response");
    assert_waits(&with(seen(empty(2, 4, FOUNDING))), "the same list");
    assert_waits(&with(seen(committed(1))), "also named n1");
    for other in [None, Some(FoundingId(8))] {
        assert_waits(&with(seen(empty(2, 3, other))), "once all have committed");
    }
    let veto = Some("no store role".to_owned());
    assert_waits(&with(seen(EmptyState { veto, ..committed(2) })), "no store role");
}

#[test]
fn commitment_binds_until_the_coordinator_has_moved_on() {
    let with = |first| step(&committed(1), &[first, seen(committed(1)), member(5)]);
    assert_waits(&with(None), "committed to a founding");
    assert_waits(&with(seen(committed(0))), "committed to a founding");
    assert_waits(&with(member(6)), "does not belong here");
    assert_eq!(with(member(5)), Step::Commit(None));
    assert_eq!(with(seen(empty(0, 3, None))), Step::Commit(None));
}

#[test]
fn member_among_the_seeds_prevents_a_founding() {
    let mut states = Vec::from_iter((0..3).map(|at| seen(empty(at, 3, None))));
    assert_waits(&step(&empty(3, 3, None), &states), "not in cluster.founders");
    states.push(member(5));
    assert_eq!(step(&empty(0, 3, None), &states), Step::Join(vec!["3".to_owned()]));
}

#[test]
fn commitment_is_read_back_until_it_is_withdrawn() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("cluster");
    assert_eq!(commitment::load(&folder).unwrap(), None);
    for founding in [FOUNDING, Some(FoundingId(u64::MAX)), None] {
        commitment::save(&folder, founding).unwrap();
        assert_eq!(commitment::load(&folder).unwrap(), founding);
    }
}

#[test]
fn shared_reason_to_wait_is_given_once() {
    assert_eq!(
        step(&committed(1), &[None, seen(committed(1)), None]),
        Step::Wait("founders 0, 2: no response".to_owned())
    );
}
