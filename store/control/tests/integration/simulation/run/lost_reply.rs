//! Withholds the reply to a committed append until the client has given up.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::{
    failure::Failure,
    front::{DEADLINE, Load},
    invariants,
    world::FRONT,
};

/// Longer than the client waits for the append, and shorter than it waits for its next call as well.
const WITHHELD_FOR: Duration = DEADLINE.saturating_add(Duration::from_millis(500));

/// Runs the simulation, and fails with the broken invariants.
pub fn run_lost_reply(scenario: Scenario) -> Result<(), Failure> {
    let mut run = Run::with_size(scenario, (3, 1), 1);
    let accounts = run.make()?;
    let load = Load { retry: scenario.retry, ..run.reader(&accounts) };
    let (net, nodes, account) = (run.world.shared.net.clone(), run.world.ids(), accounts[0]);
    let has_ended = Arc::new(AtomicBool::new(false));
    let ended = Arc::clone(&has_ended);
    run.world.front.spawn(async move {
        // With a known leader and an open sequence, the next append is a single request.
        let mut sequence = None;
        while load.append(&mut sequence, account).await.is_err() {}
        nodes.iter().for_each(|node| net.cut(*node, FRONT));
        let heal = async {
            tokio::time::sleep(WITHHELD_FOR).await;
            net.heal();
        };
        // The ledger records the outcome.
        let _ = tokio::join!(load.append(&mut sequence, account), heal);
        ended.store(true, Ordering::Relaxed);
    });
    if !run.until(RECOVERED_MAX_MS, |_| has_ended.load(Ordering::Relaxed)) {
        return Err(Failure::Liveness(run.describe(run.is_whole())));
    }
    let recovered = run.read_back(&accounts, Duration::ZERO);
    invariants::check(&run.into_evidence(recovered))
}
