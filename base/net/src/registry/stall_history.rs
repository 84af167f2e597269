//! History of a session's stalled commands, which were delayed by a slow store.
//!
//! Several stalled store calls of one command count as one stall, because the client sees only the
//! command.

use std::{collections::VecDeque, time::Duration};

use mailrook_types::{NodeId, ShardId, StalledCall, StalledCallCause, Timestamp};
use tokio::time::Instant;

/// Command that had to wait for the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StalledCommand {
    /// Time at which the command resumed or failed.
    pub at: Timestamp,
    /// Command name, such as `UID FETCH`; `None` for a stall between commands.
    pub command: Option<&'static str>,
    /// Cause of the first stalled call.
    pub cause: StalledCallCause,
    /// Shard of the first stalled call.
    pub shard: ShardId,
    /// Leader of the shard before the call, if known.
    pub leader_before: Option<NodeId>,
    /// Node that responded to the last call; `None` if none did.
    pub leader_after: Option<NodeId>,
    /// Total time spent in stalled calls.
    pub duration: Duration,
    /// Number of retries.
    pub retries: u32,
    /// True if the last call got a response.
    pub is_answered: bool,
}

/// All stalled commands of a session. Few sessions have any.
#[derive(Clone, Debug, Default)]
pub(super) struct StallHistory {
    pub(super) stalled_commands: u32,
    pub(super) retried_calls: u32,
    /// Latest stalled commands, the oldest first.
    pub(super) last: VecDeque<StalledCommand>,
    /// Stall of the current command so far.
    current: Option<CurrentStall>,
}

/// Maximum number of stalled commands kept per session. The log has all of them.
pub const STALLED_COMMANDS_KEPT_MAX: usize = 8;

#[derive(Clone, Debug)]
struct CurrentStall {
    first: StalledCall,
    leader_after: Option<NodeId>,
    stalled: Duration,
    replays: u32,
    done: bool,
    /// Start of the period covered by `stalled`; the next field is its end.
    since: Instant,
    until: Instant,
    /// Start time of the most recent stalled call, which determines the outcome.
    last_began: Instant,
}

impl StallHistory {
    /// Adds a stalled call that ended at `now`.
    pub(super) fn record_stall(&mut self, stall: StalledCall, now: Instant) {
        let began = now.checked_sub(stall.duration).unwrap_or(now);
        let Some(held) = &mut self.current else {
            self.current = Some(CurrentStall {
                leader_after: stall.leader_after,
                stalled: stall.duration,
                replays: stall.retries,
                done: stall.is_answered,
                since: began,
                until: now,
                last_began: began,
                first: stall,
            });
            return;
        };
        // Calls may overlap; count the time only once.
        held.stalled += now.saturating_duration_since(began.max(held.until));
        held.stalled += held.since.saturating_duration_since(began);
        held.since = held.since.min(began);
        held.until = now;
        held.replays = held.replays.saturating_add(stall.retries);
        // Calls may be nested; the one that started last determines the outcome.
        if began >= held.last_began {
            held.last_began = began;
            held.done = stall.is_answered;
            held.leader_after = stall.leader_after.or(held.leader_after);
        }
    }

    /// Finalises the current command's stall, if any, when the command completes or resumes after a
    /// response.
    pub(super) fn finish_command(
        &mut self,
        command: Option<&'static str>,
    ) -> Option<StalledCommand> {
        let held = self.current.take()?;
        let resumed = StalledCommand {
            at: Timestamp::now(),
            command,
            cause: held.first.cause,
            shard: held.first.shard,
            leader_before: held.first.leader_before,
            leader_after: held.leader_after,
            duration: held.stalled,
            retries: held.replays,
            is_answered: held.done,
        };
        self.stalled_commands =
            self.stalled_commands.saturating_add(u32::from(resumed.is_answered));
        self.retried_calls = self.retried_calls.saturating_add(resumed.retries);
        if self.last.len() >= STALLED_COMMANDS_KEPT_MAX {
            self.last.pop_front();
        }
        self.last.push_back(resumed.clone());
        Some(resumed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall(lasted_ms: u64, replays: u32, done: bool) -> StalledCall {
        StalledCall {
            cause: StalledCallCause::FailOver,
            shard: ShardId(3),
            leader_before: Some(NodeId(3)),
            leader_after: done.then_some(NodeId(1)),
            duration: Duration::from_millis(lasted_ms),
            retries: replays,
            is_answered: done,
        }
    }

    #[test]
    fn what_holds_up_one_command_is_one_story() {
        let (mut history, now) = (StallHistory::default(), Instant::now());
        let at = |ms| now + Duration::from_millis(ms);
        history.record_stall(stall(100, 2, false), at(100));
        // It waited while the first one did, and a little longer.
        history.record_stall(stall(60, 1, false), at(120));
        history.record_stall(stall(30, 1, true), at(200));
        let reported = history.finish_command(Some("FETCH")).unwrap();
        assert_eq!(reported.duration, Duration::from_millis(150));
        assert_eq!((reported.retries, reported.is_answered), (4, true));
        assert_eq!(reported.leader_after, Some(NodeId(1)));
        assert_eq!(history.finish_command(Some("FETCH")), None);
        assert_eq!((history.stalled_commands, history.retried_calls), (1, 4));
    }

    #[test]
    fn a_call_that_others_are_a_part_of_does_not_hide_how_they_ended() {
        let (mut history, now) = (StallHistory::default(), Instant::now());
        let at = |ms| now + Duration::from_millis(ms);
        history.record_stall(stall(50, 3, false), at(100));
        history.record_stall(stall(100, 1, true), at(100));
        let reported = history.finish_command(None).unwrap();
        assert!(!reported.is_answered);
        assert_eq!(reported.duration, Duration::from_millis(100));
        assert_eq!((history.stalled_commands, history.retried_calls), (0, 4));
    }

    #[test]
    fn only_the_last_ones_are_kept() {
        let mut history = StallHistory::default();
        for n in 1..=20 {
            history.record_stall(stall(n, 1, true), Instant::now());
            history.finish_command(None);
        }
        assert_eq!((history.stalled_commands, history.last.len()), (20, STALLED_COMMANDS_KEPT_MAX));
        assert_eq!(history.last[0].duration, Duration::from_millis(13));
    }
}
