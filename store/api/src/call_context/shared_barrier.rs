//! Sharing of one read barrier among the commands that a session has already received.
//!
//! A read is linearizable if its leader has passed a barrier, or committed a proposal, that began
//! after the command arrived. So a session remembers the leader of its last store call until it
//! reads more input. Any call that this leader does not answer ends the sharing, because the session
//! may have seen a later state.

use std::cell::Cell;

use mailrook_shard::MailboxVersion;
use mailrook_types::{NodeId, ShardId};
use tokio::time::Instant;

tokio::task_local! {
    // Boxed, to keep the future of an idle session small.
    static CURRENT: Box<Cell<SharedBarrier>>;
}

/// Leader of a group in one Raft term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The group.
    pub shard: ShardId,
    /// Its leader.
    pub leader: NodeId,
    /// The leader's term.
    pub term: u64,
}

/// The session's last query that a leader answered.
#[derive(Clone, Copy, Debug)]
pub struct LastRead {
    /// The leader.
    pub leadership: Leadership,
    /// Version of the mailbox that was read, if another node has reported it.
    pub mailbox: Option<MailboxVersion>,
    /// The answer reflects every write that was acknowledged before this time.
    pub as_of: Instant,
    /// Value of [`SharedBarrier::events`] at which the session has seen no later state.
    latest_at: Option<u64>,
}

/// Snapshot of a session's shared barrier.
#[derive(Clone, Copy, Debug)]
pub struct SharedBarrier {
    confirmed: Option<Leadership>,
    /// Number of updates of `confirmed`, which reveals those that were concurrent with a call.
    version: u64,
    /// Number of finished calls and of resets.
    events: u64,
    reset_at: Instant,
    last_read: Option<LastRead>,
}

impl SharedBarrier {
    /// Runs a session whose reads share barriers. It must call [`SharedBarrier::reset`] whenever it
    /// has received input. Tasks that it spawns share nothing.
    pub fn scope<F: Future>(session: F) -> impl Future<Output = F::Output> {
        let barrier = SharedBarrier {
            confirmed: None,
            version: 0,
            events: 0,
            reset_at: Instant::now(),
            last_read: None,
        };
        CURRENT.scope(Box::new(Cell::new(barrier)), session)
    }

    /// Makes the session's next read pass a new barrier.
    pub fn reset() {
        update(|latest| {
            latest.confirmed = None;
            latest.version += 1;
            latest.events += 1;
            latest.reset_at = Instant::now();
        });
    }

    /// Takes a snapshot before a store call; `None` outside a [`SharedBarrier::scope`].
    pub fn current() -> Option<SharedBarrier> {
        CURRENT.try_with(|current| current.get()).ok()
    }

    /// True if a read needs no barrier while this leadership lasts.
    pub fn covers(&self, leadership: Leadership) -> bool {
        self.confirmed == Some(leadership)
    }

    /// Records the end of the call for which the snapshot was taken, and the leadership that the
    /// call confirmed, if any.
    pub fn record(self, confirmed: Option<Leadership>) {
        update(|latest| {
            latest.events += 1;
            if confirmed.is_none() {
                latest.last_read = None;
            }
            if confirmed.is_none() || confirmed != latest.confirmed {
                latest.confirmed = confirmed.filter(|_| latest.version == self.version);
                latest.version += 1;
            }
        });
    }

    /// Records the answer to the query for which the snapshot was taken, directly after
    /// [`SharedBarrier::record`].
    pub fn record_read(self, mailbox: Option<MailboxVersion>) {
        update(|latest| {
            let before = latest.events.saturating_sub(1);
            // A concurrent call may have seen a later state, unless it returned the same version.
            let agrees = |last: LastRead| last.latest_at == Some(before) && last.mailbox == mailbox;
            let is_latest = self.events == before || latest.last_read.is_some_and(agrees);
            let latest_at = is_latest.then_some(latest.events);
            latest.last_read = latest.confirmed.map(|leadership| LastRead {
                leadership,
                mailbox,
                as_of: self.reset_at,
                latest_at,
            });
        });
    }

    /// Returns the last read, unless a later call has failed or has confirmed no leader.
    pub fn last_read(&self) -> Option<LastRead> {
        self.last_read
    }

    /// True if reading the same state as the last read is linearizable, because the session has
    /// neither received input nor finished another call since.
    pub fn may_repeat_read(&self) -> bool {
        self.last_read.is_some_and(|last| last.latest_at == Some(self.events))
    }
}

fn update(change: impl FnOnce(&mut SharedBarrier)) {
    // An error means that the task shares no barriers.
    let _ = CURRENT.try_with(|current| {
        let mut latest = current.get();
        change(&mut latest);
        current.set(latest);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn read_is_not_repeated_after_a_write_or_new_input() {
        let leadership = Some(Leadership { shard: ShardId(1), leader: NodeId(1), term: 1 });
        let current = || SharedBarrier::current().unwrap();
        let end_read = |call: SharedBarrier| {
            call.record(leadership);
            call.record_read(None);
            current().may_repeat_read()
        };
        SharedBarrier::scope(async {
            assert_eq!([current(), current()].map(end_read), [true, true]);
            // A write overtakes a read.
            let slow = current();
            current().record(leadership);
            assert!(!current().may_repeat_read() && !end_read(slow));
            assert!(end_read(current()));
            SharedBarrier::reset();
            assert!(!current().may_repeat_read() && current().last_read().is_some());
            current().record(None);
            assert!(current().last_read().is_none());
        })
        .await;
    }

    #[tokio::test]
    async fn barrier_is_not_shared_after_a_concurrent_call_or_new_input() {
        let [old, new] =
            [1, 2].map(|term| Leadership { shard: ShardId(1), leader: NodeId(term), term });
        assert!(SharedBarrier::current().is_none());
        let current = || SharedBarrier::current().unwrap();
        SharedBarrier::scope(async {
            // Concurrent calls to the same leader agree.
            for call in [current(), current()] {
                call.record(Some(old));
                assert!(current().covers(old) && !current().covers(new));
            }
            let slow = current();
            current().record(Some(new));
            slow.record(Some(old));
            assert!(!current().covers(old));
            let slow = current();
            SharedBarrier::reset();
            slow.record(Some(new));
            assert!(!current().covers(new));
        })
        .await;
    }
}
