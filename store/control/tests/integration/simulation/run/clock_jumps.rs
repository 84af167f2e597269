//! Clocks of all nodes jump ahead under load: while they run, which the logs must not follow, and across a restart, which
//! a rewind must undo on all replicas alike.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use mailrook_mailbox::ShardCommand;
use mailrook_meta::MetaCommand;
use mailrook_store_client::ShardClient;
use mailrook_types::ShardId;

use super::{Evidence, RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::failure::Failure;
use crate::simulation::{
    front::{self, Retry},
    invariants,
    watch::Watch,
    world::EPOCH_MS,
};

const JUMP_MS: i64 = 300 * 86_400_000;

/// Longer than a leader takes to follow a clock that has jumped.
const WRONG_FOR_MS: u64 = 35_000;

/// Runs the simulation, and fails with the broken promise.
pub fn run_clock_jumps(seed: u64) -> Result<(), Failure> {
    // Three nodes, and one or two shards.
    let scenario = Scenario { seed: seed * 2, injected_fault: None, retry: Retry::Never };
    invariants::check(&Run::new(scenario).run_clock_jumps()?)
}

impl Run {
    fn run_clock_jumps(mut self) -> Result<Evidence, Failure> {
        let accounts = self.make()?;
        let stop = Arc::new(AtomicBool::new(false));
        self.load(&accounts, &stop);

        self.set_clocks(JUMP_MS);
        if self.until(WRONG_FOR_MS, |run| run.logs_ahead() > 0) {
            return Err(Failure::Safety("a log has followed a jump of running clocks".to_owned()));
        }

        // Cached replies last a day of log time, so no retry may span the jump: clients restart with the nodes.
        stop.store(true, Ordering::Relaxed);
        self.until(2_000, |_| false);
        for id in self.world.ids() {
            self.world.crash(id, 100);
        }
        let stop = Arc::new(AtomicBool::new(false));
        self.load(&accounts, &stop);
        if !self.until(RECOVERED_MAX_MS, |run| run.is_whole() && run.logs_ahead() > 0) {
            return Err(Failure::Liveness("no log has followed the clocks of a start".to_owned()));
        }

        self.set_clocks(0);
        self.until(2_000, |_| false);
        let is_rewound = self.rewind();
        if !self.until(RECOVERED_MAX_MS, |run| {
            is_rewound.load(Ordering::Relaxed) && run.logs_ahead() == 0
        }) {
            return Err(Failure::Liveness(format!("not rewound {}", self.describe(true))));
        }
        // From here on the time must not go back again. Other replicas take over, and replay the rewind.
        for id in self.world.ids() {
            self.world.crash(id, 100);
        }
        self.until(RECOVERED_MAX_MS, |run| run.is_whole() && run.logs_ahead() == 0);
        self.until(2_000, |_| false);
        self.watch = Watch::default();
        let mut recovered = self.recover(&accounts, &stop);
        if self.logs_ahead() > 0 {
            recovered = Err(Failure::Safety(format!("ahead again {}", self.describe(true))));
        }
        Ok(self.into_evidence(recovered))
    }

    fn set_clocks(&mut self, skew_ms: i64) {
        for member in self.world.members.values() {
            member.skew_ms.store(skew_ms, Ordering::Relaxed);
        }
    }

    /// Number of replicas whose log time is more than a minute ahead of the true time.
    fn logs_ahead(&self) -> usize {
        let limit_ms = EPOCH_MS + self.world.shared.now_ms() as i64 + 60_000;
        let replicas = self.groups().flatten();
        replicas.filter(|status| status.log_time_ms > limit_ms).count()
    }

    /// Starts to rewind all groups. The flag is set when that is done.
    fn rewind(&mut self) -> Arc<AtomicBool> {
        let client = front::client(&self.world.shared, &self.world.ids());
        let (shards, is_done) = (self.world.shards, Arc::new(AtomicBool::new(false)));
        let done = Arc::clone(&is_done);
        self.world.front.spawn(async move {
            front::command(&client, MetaCommand::RewindTime).await;
            for shard in (1..=shards).map(ShardId) {
                let from = client.log_time(shard).await.unwrap();
                let rewind = client.shard_command(shard, ShardCommand::RewindTime { from });
                rewind.await.unwrap();
            }
            done.store(true, Ordering::Relaxed);
        });
        is_done
    }
}
