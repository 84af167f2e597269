//! Changes of leader on slow and stalled logs.

use mailrook_placement::LEADER_SETTLE_MS;
use mailrook_types::{NodeId, ShardId};

use super::{RECOVERED_MAX_MS, Run};
use crate::simulation::{disk::Speed, failure::Failure, sound};

/// Time for which the new leaders are observed: more than an election takes.
const OBSERVED_MS: u64 = 10_000;

/// Time within which a slow disk is reported.
const REPORTED_MAX_MS: u64 = 60_000;

/// Slows down the logs of all nodes, so that an election takes seconds. The balancer must not start one, and one that
/// replaces a failed leader must be given time to finish. The disks must be reported, without degrading a node.
pub fn run_slow_disks(seed: u64) -> Result<(), Failure> {
    let mut run = Run::with_size(sound(seed), (3, 1), 1);
    run.world.set_step(10);
    let accounts = run.make()?;
    run.load(&accounts, &Default::default());
    for member in run.world.members.values() {
        member.disk.set_speed(Speed::Around(700));
    }
    // The founder still leads both groups.
    run.expect_term(LEADER_SETTLE_MS + 5000, 1)?;
    let founder = run.world.founder().unwrap();
    run.world.crash(founder, RECOVERED_MAX_MS);
    run.expect_term(OBSERVED_MS, 2)?;
    let is_reported = |run: &mut Run| {
        let mut nodes = run.world.ids().into_iter().filter_map(|id| run.world.node(id));
        nodes.any(|node| node.health().slow_disk.is_some() && node.health().degraded.is_none())
    };
    match run.until(REPORTED_MAX_MS, is_reported) {
        true => Ok(()),
        false => Err(Failure::Liveness("no slow disk is reported".to_owned())),
    }
}

/// Transfers leadership to a node whose log has just stalled. The third node must take over before Raft's election
/// timeout of at least four seconds.
pub fn run_stalled_successor(seed: u64) -> Result<(), Failure> {
    let mut run = Run::with_size(sound(seed), (3, 1), 1);
    run.make()?;
    run.until(1000, |_| false);
    let (founder, stalled, third) = (run.world.founder().unwrap(), NodeId(1), NodeId(2));
    let members = &run.world.members;
    members[&stalled].disk.set_speed(Speed::Exactly(RECOVERED_MAX_MS));
    let leader = run.world.node(founder).unwrap();
    members[&founder].host.as_ref().unwrap().spawn(async move {
        // Only the resulting leader matters.
        let _ = leader.transfer_leader(ShardId::META, stalled).await;
    });
    match run.until(3900, |run| run.leaders()[0] == Some(third)) {
        true => Ok(()),
        false => Err(Failure::Liveness(run.describe(false))),
    }
}

impl Run {
    /// Checks that after this time every group has a leader in `term`.
    fn expect_term(&mut self, after_ms: u64, term: u64) -> Result<(), Failure> {
        self.until(after_ms, |_| false);
        let is_led = self.leaders().iter().all(Option::is_some);
        if is_led && self.groups().flatten().all(|status| status.term == term) {
            return Ok(());
        }
        let state = self.describe(false);
        Err(Failure::Liveness(format!("expected leaders in term {term}; {state}")))
    }
}
