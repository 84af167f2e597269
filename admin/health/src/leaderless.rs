//! Detects Raft groups that have been leaderless for longer than an election takes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use mailrook_types::ShardId;
use parking_lot::Mutex;

/// Grace period without a leader, the same as for the account directory. Clients notice only a
/// pause, and a load balancer that redirected them would find every other node in the same state.
const ELECTED_WITHIN: Duration = Duration::from_secs(5);

/// Leaderless Raft groups, with the time when each was first seen leaderless. Only readiness probes
/// observe groups, so a group that gains and loses a leader between two probes is reported slightly
/// early.
#[derive(Default)]
pub struct LeaderlessGroups {
    groups: Mutex<BTreeMap<ShardId, Observation>>,
}

enum Observation {
    Led,
    WithoutSince(Instant),
}

impl LeaderlessGroups {
    /// Records whether a Raft group has a leader. Returns true if the group has been leaderless for
    /// too long, or is leaderless while no other group on this node is known to have a leader.
    pub fn look(&self, shard: ShardId, is_led: bool, now: Instant) -> bool {
        let mut groups = self.groups.lock();
        if is_led {
            groups.insert(shard, Observation::Led);
            return false;
        }
        let Some(looked) = groups.get_mut(&shard) else {
            // A new replica on an operational node gets the same grace period.
            let works = groups.values().any(|known| matches!(known, Observation::Led));
            if works {
                groups.insert(shard, Observation::WithoutSince(now));
            }
            return !works;
        };
        match looked {
            Observation::Led => {
                *looked = Observation::WithoutSince(now);
                false
            }
            Observation::WithoutSince(since) => {
                now.saturating_duration_since(*since) > ELECTED_WITHIN
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_given_its_time() {
        let leaderless = LeaderlessGroups::default();
        let begin = Instant::now();
        let look = |is_led, seconds: u64| {
            leaderless.look(ShardId(3), is_led, begin + Duration::from_secs(seconds))
        };
        assert!(look(false, 0), "it never had a leader");
        assert!(look(false, 9));
        assert!(!look(true, 10));
        assert!(!look(false, 11));
        assert!(!look(false, 16));
        assert!(look(false, 17));
        assert!(!look(true, 18));
        assert!(!look(false, 40), "it had one when it was last looked at");
        assert!(!look(true, 41));
        let other =
            |seconds| leaderless.look(ShardId(4), false, begin + Duration::from_secs(seconds));
        assert!(!other(41), "a new copy is being made");
        assert!(other(47), "each group has its own time");
    }
}
