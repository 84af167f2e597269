//! Reads through a follower that is cut off together with its leader, while the other nodes may elect a new one. The
//! follower still confirms the old term, which must count only if the two are a quorum.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicBool},
};

use mailrook_cluster::GroupStatus;
use mailrook_meta::MetaCommand;
use mailrook_types::{AccountId, NodeId, ShardId};

use super::{RECOVERED_MAX_MS, Run};
use crate::simulation::{chance::Chance, failure::Failure, front, invariants, sound};

/// Duration of a partition: enough for an election, and for writes on the other side.
const PARTITION_MS: u64 = 6000;

/// Interval between pipelined commands on each node.
const PIPELINES_EVERY_MS: u64 = 300;

/// Membership entries that replace a voter: a new learner, the joint and the new configuration, and the removal.
const ENTRIES_PER_CHANGE: u64 = 4;

/// Grows a shard from three voters to five, shrinks it again, and replaces a voter. Cuts off its leader with a follower
/// during each change, and while there are five voters.
pub fn run_follower_reads(seed: u64) -> Result<(), Failure> {
    let mut run = Run::with_size(sound(seed), (5, 1), 1);
    let accounts = run.make()?;
    let stop = Arc::new(AtomicBool::new(false));
    run.load(&accounts, &stop);
    // Each node learns the account's shard while it can reach the directory.
    let mut chance = Chance::of(seed, 7);
    run.start_pipelines(&accounts, &mut chance);
    run.until(1000, |_| false);
    run.copies = 5;
    run.read_during_change(MetaCommand::SetCopies(5), &accounts, &mut chance)?;
    run.read_in_partition(&accounts, &mut chance)?;
    run.copies = 3;
    run.read_during_change(MetaCommand::SetCopies(3), &accounts, &mut chance)?;
    let (leader, status) = run.wait_for_leader(|_, _| true)?;
    let node = match seed.is_multiple_of(2) {
        true => leader,
        false => NodeId(*chance.pick(&status.voters).unwrap()),
    };
    let drain = MetaCommand::SetNodeDraining { node, draining: true };
    run.read_during_change(drain, &accounts, &mut chance)?;
    let recovered = run.recover(&accounts, &stop);
    invariants::check(&run.into_evidence(recovered))
}

impl Run {
    fn shard_leader(&self) -> Option<(NodeId, GroupStatus)> {
        let leader = self.leaders()[1]?;
        Some((leader, self.world.node(leader)?.group(ShardId(1))?.status()))
    }

    /// Waits until the shard has a leader whose status satisfies `is_due`.
    fn wait_for_leader(
        &mut self,
        mut is_due: impl FnMut(&Run, &GroupStatus) -> bool,
    ) -> Result<(NodeId, GroupStatus), Failure> {
        let mut found = None;
        self.until(RECOVERED_MAX_MS, |run| {
            let run: &Run = run;
            found = run.shard_leader().filter(|(_, status)| is_due(run, status));
            found.is_some()
        });
        found.ok_or_else(|| Failure::Liveness(self.describe(false)))
    }

    /// Changes the membership, with a partition while the entry that the seed selects is uncommitted.
    fn read_during_change(
        &mut self,
        command: MetaCommand,
        accounts: &[AccountId],
        chance: &mut Chance,
    ) -> Result<(), Failure> {
        let drained = match &command {
            MetaCommand::SetNodeDraining { node, .. } => Some(node.0),
            _ => None,
        };
        let is_done = move |run: &Run, status: &GroupStatus| {
            run.is_whole() && drained.is_none_or(|node| !status.voters.contains(&node))
        };
        let operator = front::client(&self.world.shared, &self.world.ids());
        self.world.front.spawn(async move {
            front::command(&operator, command).await;
        });
        // Shrinking begins with the joint configuration, because it needs no learner.
        let is_shrinking = self.copies == 3 && drained.is_none();
        let entry =
            (self.scenario.seed % ENTRIES_PER_CHANGE).saturating_sub(u64::from(is_shrinking));
        let mut seen = BTreeSet::new();
        self.wait_for_leader(|run, status| {
            if status.changing {
                seen.insert((status.voters.clone(), status.learners.clone()));
            }
            seen.len() as u64 > entry || is_done(run, status)
        })?;
        self.read_in_partition(accounts, chance)?;
        self.wait_for_leader(is_done).map(drop)
    }

    /// Cuts off the shard's leader with one voter or learner.
    fn read_in_partition(
        &mut self,
        accounts: &[AccountId],
        chance: &mut Chance,
    ) -> Result<(), Failure> {
        let (leader, status) = self.wait_for_leader(|_, _| true)?;
        let mut followers = [status.voters, status.learners].concat();
        followers.retain(|id| *id != leader.0);
        let pair = [leader, NodeId(*chance.pick(&followers).unwrap())];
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
        Ok(())
    }
}
