//! Plans carried out on a model of a cluster, while random events happen to it.
//!
//! Each planned action is checked against the model ([`rules`]). After the last event, plans must end within
//! a bounded time with the best possible placement ([`settled`]).

#![allow(clippy::unwrap_used, reason = "tests may")]

mod accounts;
mod disks;
mod model;
mod rules;
mod settled;

use model::{Event, Model, WITNESS_ZONE};
use proptest::prelude::*;

fn any_event() -> impl Strategy<Value = Event> {
    let node = 0usize..8;
    prop_oneof![
        4 => (0..=WITNESS_ZONE).prop_map(Event::Join),
        1 => prop::option::of(0..=WITNESS_ZONE).prop_map(Event::Prefer),
        3 => node.clone().prop_map(Event::Fail),
        4 => node.clone().prop_map(Event::Return),
        2 => node.clone().prop_map(Event::Drain),
        2 => node.clone().prop_map(Event::Undrain),
        1 => node.clone().prop_map(Event::Remove),
        1 => node.clone().prop_map(Event::Full),
        2 => node.prop_map(Event::Room),
        1 => (0usize..3).prop_map(|n| Event::Copies([1, 3, 5][n])),
        1 => Just(Event::AddShard),
    ]
}

/// Random events, each with the steps until the next one; a step has one bit for each action that fails.
fn any_script() -> impl Strategy<Value = Vec<(Event, Vec<u16>)>> {
    let steps = prop::collection::vec(any::<u16>(), 0..12);
    prop::collection::vec((any_event(), steps), 0..25)
}

/// Number of cases of a property test.
fn cases() -> u32 {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    if is_long { 600 } else { 200 }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), ..ProptestConfig::default() })]

    #[test]
    fn plans_are_safe_and_finite(shards in 0u32..9, script in any_script()) {
        let mut model = Model::new(shards);
        for (event, steps) in script {
            model.happen(&event);
            for failing in steps {
                let view = model.view();
                let planned = mailrook_placement::plan(&view);
                rules::check(&model, &view, &planned);
                model.step(&planned, failing);
            }
        }
        settled::check(model);
    }
}

/// Grows a cluster from one node to six in two zones, and shrinks it to three.
#[test]
fn cluster_grows_and_shrinks() {
    let mut model = Model::new(8);
    for zone in [0, 1, 1, 0, 1] {
        model.happen(&Event::Join(zone));
        model = settled::check(model);
    }
    let leads = model.leads();
    assert!(leads.values().max().unwrap() - leads.values().min().unwrap() <= 1, "{leads:?}");
    for node in [0, 1, 2] {
        model.happen(&Event::Drain(node));
        model = settled::check(model);
        model.happen(&Event::Remove(node));
    }
    model = settled::check(model);
    assert!(model.groups.values().all(|group| group.voters.len() == 3));
    let leads = model.leads();
    assert_eq!(leads.len(), 3);
    assert_eq!(leads.values().max(), Some(&3), "{leads:?}");
}

#[test]
fn dead_nodes_are_replaced_and_may_return() {
    let mut model = Model::new(8);
    for zone in [0, 0, 0, 0] {
        model.happen(&Event::Join(zone));
    }
    model = settled::check(model);
    model.happen(&Event::Fail(2));
    model = settled::check(model);
    assert!(model.hosts_of(2) == 0, "all its copies are elsewhere");
    model.happen(&Event::Return(2));
    model = settled::check(model);
    assert!(model.hosts_of(2) > 0, "it takes its share again");
}

/// Fails the preferred site of two with a witness, lets it flap, and brings it back.
#[test]
fn leaders_fail_over_and_back_without_flapping() {
    let mut model = Model::new(8);
    for event in [Event::Join(1), Event::Join(WITNESS_ZONE), Event::Prefer(Some(1))] {
        model.happen(&event);
    }
    let leads = |model: &Model| model.leads().into_values().collect::<Vec<_>>();
    model = settled::check(model);
    assert_eq!(leads(&model), [0, 9, 0]);
    model.happen(&Event::Fail(1));
    model = settled::check(model);
    assert_eq!(leads(&model), [9, 0]);
    for _ in 0..10 {
        model.happen(&Event::Return(1));
        for _ in 0..5 {
            assert_eq!(mailrook_placement::plan(&model.view()), []);
            model.step(&[], 0);
        }
        model.happen(&Event::Fail(1));
    }
    model.happen(&Event::Return(1));
    assert_eq!(leads(&settled::check(model)), [0, 9, 0]);
}
