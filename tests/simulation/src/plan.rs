//! The generator: a seed gives a site, and a list of events.
//!
//! An event chooses its node, user and messages only when it happens, with a generator of its own. So
//! any sublist of the events is a valid plan.

use std::panic::Location;

use mailrook_simulated_os::Chance;

use crate::actors::{
    ADMIN_ACTIONS, Action, CLIENT_ACTIONS, FAILOVER, FAULTS, IDLE, OPERATOR_VISIT, SETTLE,
};

/// Minimum number of client operations in a plan.
const CLIENT_OPERATIONS_MIN: usize = 100;

/// Size from which a batch is taken to count bytes, not items.
const BATCH_BYTES_MIN: usize = 100_000;

/// Shape and features of a site.
#[derive(Clone, Debug)]
pub struct SitePlan {
    /// One is a standalone server, and two are a primary and its standby.
    pub nodes: usize,
    pub shards: u64,
    pub has_backup: bool,
    pub has_cold_tier: bool,
    pub has_catch_all: bool,
    pub has_sieve: bool,
    pub has_word_index: bool,
    /// True for the smallest log and buffers that the configuration allows, and for small batches.
    pub has_small_buffers: bool,
}

/// Something that happens to a site.
#[derive(Clone, Copy)]
pub struct Event {
    /// Position in the complete plan.
    pub number: usize,
    pub action: &'static Action,
}

/// Returns the site of a seed.
pub fn site(seed: u64) -> SitePlan {
    let chance = &mut Chance::of(seed, 1);
    let has_backup = chance.percent(50);
    SitePlan {
        nodes: [1, 2, 2, 2, 3, 3, 3, 5][chance.index(8)],
        shards: [1, 2, 2][chance.index(3)],
        has_backup,
        has_cold_tier: has_backup && chance.percent(30),
        has_catch_all: chance.percent(50),
        has_sieve: chance.percent(30),
        has_word_index: chance.percent(50),
        has_small_buffers: chance.percent(50),
    }
}

/// Returns the events of a seed: phases, each of which has a fault and then traffic.
pub fn events(seed: u64) -> Vec<Event> {
    let chance = &mut Chance::of(seed, 2);
    let [clients, admin, faults] =
        [CLIENT_ACTIONS, ADMIN_ACTIONS, FAULTS].map(|all| Mix::new(all, chance));
    let phases = chance.range(4, 9) as usize;
    let mut actions = Vec::new();
    for phase in 0..=phases {
        if phase > 0 {
            let is_calm = phase == 1 || chance.percent(12);
            actions.extend((is_calm && phase > 1).then_some(&SETTLE));
            actions.extend((is_calm && chance.percent(60)).then_some(&FAILOVER));
            actions.extend((0..chance.range(1, 3)).map(|_| faults.draw(chance)));
            if chance.percent(75) {
                actions.push(&OPERATOR_VISIT);
            }
        }
        for _ in 0..CLIENT_OPERATIONS_MIN.div_ceil(phases + 1) {
            actions.push(clients.draw(chance));
            if chance.percent(25) {
                actions.push(admin.draw(chance));
            }
        }
        if phase > 0 && chance.percent(12) {
            actions.push(&IDLE);
        }
    }
    actions.into_iter().enumerate().map(|(number, action)| Event { number, action }).collect()
}

/// Lowers the size of a batch to a few items, or to a small part of its bytes.
pub fn small_batch_size(seed: u64, declared_at: &Location<'_>, size: usize) -> usize {
    let chance = &mut Chance::of(seed, (u64::from(declared_at.line()) << 32) + size as u64);
    if size < BATCH_BYTES_MIN { 2 + chance.index(6) } else { size >> chance.range(5, 9) }
}

/// True if the site and the names of the events, joined by `; `, contain `texts` in this order.
pub fn matches(seed: u64, texts: &[String]) -> bool {
    let names = Vec::from_iter(events(seed).iter().map(|event| event.action.name));
    let plan = format!("{:?} {}", site(seed), names.join("; "));
    texts.iter().try_fold(&plan[..], |rest, text| Some(rest.split_once(text)?.1)).is_some()
}

/// Random subset of actions. Leaving some out lets the others meet more often (Groce et al., "Swarm
/// Testing", 2012).
struct Mix(Vec<&'static Action>);

impl Mix {
    fn new(all: &'static [Action], chance: &mut Chance) -> Mix {
        // The first action of each list is always there.
        let chosen = all.iter().enumerate().filter(|(index, _)| *index == 0 || chance.percent(70));
        Mix(chosen.flat_map(|(_, action)| std::iter::repeat_n(action, action.weight)).collect())
    }

    fn draw(&self, chance: &mut Chance) -> &'static Action {
        self.0[chance.index(self.0.len())]
    }
}
