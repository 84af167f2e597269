//! Drops replicas, and creates them again on the same nodes. Random faults rarely do both.

use std::sync::{Arc, atomic::AtomicBool};

use mailrook_meta::MetaCommand;

use super::{RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::{failure::Failure, front, invariants};

/// Runs the simulation, and fails with the broken invariants.
pub fn run_recreated_replicas(scenario: Scenario) -> Result<(), Failure> {
    let mut run = Run::with_size(scenario, (5, 1), 1);
    // A new replica shows its stored term only until the leader's first message.
    run.look_every_ms = 0;
    let accounts = run.make()?;
    for copies in [5, 3, 5] {
        run.copies = usize::from(copies);
        let operator = front::client(&run.world.shared, &run.world.ids());
        run.world.front.spawn(async move {
            front::command(&operator, MetaCommand::SetCopies(copies)).await;
        });
        if !run.until(RECOVERED_MAX_MS, |run| run.is_whole()) {
            return Err(Failure::Liveness(run.describe(false)));
        }
    }
    let stop = Arc::new(AtomicBool::new(false));
    run.load(&accounts, &stop);
    let recovered = run.recover(&accounts, &stop);
    invariants::check(&run.into_evidence(recovered))
}
