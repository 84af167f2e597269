//! Crashes each node in turn just after it has compacted the log of a busy shard.

use std::sync::{Arc, atomic::AtomicBool};

use mailrook_types::{NodeId, ShardId};

use super::{RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::{failure::Failure, invariants};

/// Time for the compaction to reach the disk, whose slowest sync takes 60 ms.
const SYNCED_AFTER_MS: u64 = 100;

/// Runs the simulation, and fails with the broken invariants.
pub fn run_compaction_crashes(scenario: Scenario) -> Result<(), Failure> {
    let mut run = Run::with_size(scenario, (3, 1), 1);
    let accounts = run.make()?;
    let stop = Arc::new(AtomicBool::new(false));
    run.load(&accounts, &stop);
    let mut ids = run.world.ids().into_iter();
    let crashed = ids.try_for_each(|id| run.crash_after_compaction(id));
    let recovered = crashed.and_then(|()| run.recover(&accounts, &stop));
    invariants::check(&run.into_evidence(recovered))
}

impl Run {
    fn crash_after_compaction(&mut self, id: NodeId) -> Result<(), Failure> {
        let purged_index =
            |run: &Run| Some(run.world.node(id)?.group(ShardId(1))?.status().purged_index);
        let before = purged_index(self);
        if !self.until(RECOVERED_MAX_MS, |run| purged_index(run) > before) {
            let state = self.describe(self.is_whole());
            return Err(Failure::Liveness(format!("{id} has not compacted its log; {state}")));
        }
        self.until(SYNCED_AFTER_MS, |_| false);
        self.world.crash(id, 100);
        Ok(())
    }
}
