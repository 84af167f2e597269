//! Reads on a node that leads several shards and is cut off, while the other nodes elect new leaders and accept writes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use mailrook_types::NodeId;

use super::{Run, Scenario};
use crate::simulation::{chance::Chance, failure::Failure, front::Load, invariants};

/// Short enough for the round trips of a LAN, in which a leader asks only its fastest quorum.
const STEP_MS: u64 = 2;

/// Time in which the clients learn their accounts' shards.
const WARM_UP_MS: u64 = 1500;

/// Duration of the partition: enough for an election, and for writes on the other side.
const PARTITION_MS: u64 = 6000;

/// Runs the simulation, and fails with the broken invariants.
pub fn run_deposed_leader(scenario: Scenario) -> Result<(), Failure> {
    // With more shards than nodes, some node leads several.
    let mut run = Run::with_size(scenario, (3, 4), 4);
    let accounts = run.make()?;
    run.world.set_step(STEP_MS);
    let (mut others, leaders) = (run.world.ids(), run.leaders());
    let led = |node: &NodeId| leaders[1..].iter().filter(|leader| **leader == Some(*node)).count();
    others.sort_by_key(led);
    let deposed = others.pop().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let mut chance = Chance::of(scenario.seed, 7);
    for (node, append_percent) in [(deposed, 0), (others[0], 100)] {
        let member = &run.world.members[&node];
        // A client for each account, so that none waits for another shard.
        for account in &accounts {
            let stop = Arc::clone(&stop);
            let load = Load {
                client: member.client.lock().clone().unwrap(),
                chance: Chance::of(chance.next(), 0),
                append_percent,
                goes_on: Arc::new(move || !stop.load(Ordering::Relaxed)),
                ..run.reader(&[*account])
            };
            member.host.as_ref().unwrap().spawn(load.run());
        }
    }
    run.until(WARM_UP_MS, |_| false);
    for other in others {
        run.world.shared.net.cut(deposed, other);
        run.world.shared.net.cut(other, deposed);
    }
    run.until(PARTITION_MS, |_| false);
    run.world.shared.net.heal();
    let recovered = run.recover(&accounts, &stop);
    invariants::check(&run.into_evidence(recovered))
}
