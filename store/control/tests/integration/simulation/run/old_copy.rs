//! Restores a node's disk to an old copy, and starts it with a node that had lagged behind: together they are a
//! majority, and both lack the latest acknowledged appends.

use std::{
    mem,
    sync::{Arc, atomic::AtomicBool},
};

use mailrook_types::NodeId;

use super::{Evidence, RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::failure::Failure;
use crate::simulation::{chance::Chance, front::Retry, invariants};

/// Beyond the end of the simulation.
const FOR_GOOD_MS: u64 = 1 << 40;

/// Time for which the two nodes are observed: several elections.
const WATCHED_MS: u64 = 20_000;

/// Number of appends acknowledged without the lagging node.
const SINCE: usize = 10;

/// Runs the simulation, and fails with the broken promise.
pub fn run_old_copy(seed: u64) -> Result<(), Failure> {
    // Three nodes, and one or two shards.
    let scenario = Scenario { seed: seed * 2, injected_fault: None, retry: Retry::Never };
    let evidence = Run::new(scenario).run_old_copy()?;
    invariants::check(&evidence)
}

impl Run {
    fn run_old_copy(mut self) -> Result<Evidence, Failure> {
        let accounts = self.make()?;
        let stop = Arc::new(AtomicBool::new(false));
        self.load(&accounts, &stop);
        let ids = self.world.ids();
        let first = Chance::of(self.scenario.seed, 5).range(0, ids.len() as u64) as usize;
        let node = |at: usize| ids[(first + at) % ids.len()];
        let (copied, behind, ahead) = (node(0), node(1), node(2));
        self.world.crash(copied, FOR_GOOD_MS);
        let old = self.world.copy(copied);
        self.world.start(copied);
        self.until_served(0)?;
        self.world.crash(behind, FOR_GOOD_MS);
        self.until_served(SINCE)?;
        for id in [copied, ahead] {
            self.world.crash(id, FOR_GOOD_MS);
        }
        let newer = self.world.copy(copied);
        self.world.put_back(copied, &old);
        self.watch_old_copy(&[copied, behind])?;
        self.world.crash(copied, FOR_GOOD_MS);
        self.world.put_back(copied, &newer);
        for id in [copied, ahead] {
            self.world.start(id);
        }
        let recovered = self.recover(&accounts, &stop);
        Ok(self.into_evidence(recovered))
    }

    /// Waits until all groups have a leader among the running nodes, and this many more appends are acknowledged.
    fn until_served(&mut self, appends: usize) -> Result<(), Failure> {
        let before = self.ledger.lock().acknowledged_count();
        let served = self.until(RECOVERED_MAX_MS, |run| {
            let whole = appends > 0 || run.is_whole();
            whole && run.ledger.lock().acknowledged_count() >= before + appends
        });
        match served {
            true => Ok(()),
            false => Err(Failure::Liveness(self.describe(false))),
        }
    }

    /// Checks that these nodes acknowledge nothing, and that the only incident is the rejection of one.
    fn watch_old_copy(&mut self, nodes: &[NodeId]) -> Result<(), Failure> {
        let before = self.ledger.lock().acknowledged_count();
        nodes.iter().for_each(|id| self.world.start(*id));
        let end = self.world.shared.now_ms() + WATCHED_MS;
        let mut refused = false;
        while self.world.shared.now_ms() < end {
            // Incidents are failures elsewhere, and intended here.
            self.world.step();
            for incident in mem::take(&mut *self.world.shared.incidents.lock()) {
                match incident.contains("old copy") {
                    true => refused = true,
                    false => return Err(Failure::Safety(incident)),
                }
            }
        }
        let after = self.ledger.lock().acknowledged_count();
        match refused && after == before {
            true => Ok(()),
            false => Err(Failure::Safety(format!(
                "refused: {refused}; {} appends were acknowledged by an old copy",
                after - before
            ))),
        }
    }
}
