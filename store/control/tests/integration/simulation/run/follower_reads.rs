//! Reads through a follower that is cut off together with its leader, while the other nodes may elect a new one. The
//! follower still confirms the old term, which must count only if the two are a quorum.

use std::sync::{Arc, atomic::AtomicBool};

use mailrook_cluster::GroupStatus;
use mailrook_meta::MetaCommand;
use mailrook_store_api::Mailstore;
use mailrook_types::{AccountId, Feature, NodeId, ShardId};

use super::{RECOVERED_MAX_MS, Run};
use crate::simulation::{chance::Chance, failure::Failure, front, invariants, sound};

/// Duration of a partition: enough for an election, and for writes on the other side.
const PARTITION_MS: u64 = 6000;

/// Interval between pipelined commands on each node.
const PIPELINES_EVERY_MS: u64 = 300;

/// Grows a shard from three voters to five. Cuts off its leader with a follower at a step of that change, which the
/// seed selects, and again afterwards.
pub fn run_follower_reads(seed: u64) -> Result<(), Failure> {
    let mut run = Run::with_size(sound(seed), (5, 1), 1);
    let accounts = run.make()?;
    for member in run.world.members.values() {
        let client = member.client.lock().clone();
        if let (Some(host), Some(client)) = (&member.host, client) {
            host.spawn(async move {
                // A client confirms terms only once it has read the feature level.
                assert!(client.has_feature(Feature::FollowerQueries).await.unwrap());
            });
        }
    }
    let stop = Arc::new(AtomicBool::new(false));
    run.load(&accounts, &stop);
    // Each node learns the account's shard while it can reach the directory.
    let mut chance = Chance::of(seed, 7);
    run.start_pipelines(&accounts, &mut chance);
    run.until(1000, |_| false);
    let operator = front::client(&run.world.shared, &run.world.ids());
    run.world.front.spawn(async move {
        front::command(&operator, MetaCommand::SetCopies(5)).await;
    });
    run.copies = 5;
    for is_grown in [false, true] {
        let is_due = |status: &GroupStatus| match (is_grown, seed % 3) {
            (true, _) => !status.changing && status.voters.len() == 5,
            (false, 0) => status.changing && status.voters.len() > 3,
            (false, 1) => status.changing && !status.learners.is_empty(),
            (false, _) => !status.learners.is_empty(),
        };
        let due = |run: &Run| run.shard_leader().filter(|(_, status)| is_due(status));
        run.until(RECOVERED_MAX_MS, |run| due(run).is_some());
        let Some((leader, status)) = due(&run) else {
            return Err(Failure::Liveness(run.describe(false)));
        };
        let mut followers = match status.learners.is_empty() {
            true => status.voters,
            false => status.learners,
        };
        followers.retain(|id| *id != leader.0);
        let follower = NodeId(*chance.pick(&followers).unwrap());
        run.read_in_partition([leader, follower], &accounts, &mut chance);
    }
    let recovered = run.recover(&accounts, &stop);
    invariants::check(&run.into_evidence(recovered))
}

impl Run {
    fn shard_leader(&self) -> Option<(NodeId, GroupStatus)> {
        let leader = self.leaders()[1]?;
        Some((leader, self.world.node(leader)?.group(ShardId(1))?.status()))
    }

    fn read_in_partition(
        &mut self,
        pair: [NodeId; 2],
        accounts: &[AccountId],
        chance: &mut Chance,
    ) {
        for other in self.world.ids().into_iter().filter(|id| !pair.contains(id)) {
            for node in pair {
                self.world.shared.net.cut(node, other);
                self.world.shared.net.cut(other, node);
            }
        }
        for _ in 0..PARTITION_MS / PIPELINES_EVERY_MS {
            self.start_pipelines(accounts, chance);
            self.until(PIPELINES_EVERY_MS, |_| false);
        }
        self.world.shared.net.heal();
    }
}
