//! Sharing of one read barrier among the commands that a session has already received.
//!
//! A read is linearizable if its leader has passed a barrier, or committed a proposal, that began
//! after the command arrived. So a session remembers the leader of its last store call until it
//! reads more input. Any call that this leader does not answer ends the sharing, because the session
//! may have seen a later state.

use std::cell::Cell;

use mailrook_types::{NodeId, ShardId};

tokio::task_local! {
    static CURRENT: Cell<SharedBarrier>;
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

/// Snapshot of a session's shared barrier.
#[derive(Clone, Copy, Debug, Default)]
pub struct SharedBarrier {
    confirmed: Option<Leadership>,
    /// Number of updates, which reveals those that were concurrent with a call.
    version: u64,
}

impl SharedBarrier {
    /// Runs a session whose reads share barriers. It must call [`SharedBarrier::reset`] whenever it
    /// has received input. Tasks that it spawns share nothing.
    pub fn scope<F: Future>(session: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Cell::default(), session)
    }

    /// Makes the session's next read pass a new barrier.
    pub fn reset() {
        SharedBarrier::default().record(None);
    }

    /// Takes a snapshot before a store call; `None` outside a [`SharedBarrier::scope`].
    pub fn current() -> Option<SharedBarrier> {
        CURRENT.try_with(Cell::get).ok()
    }

    /// True if a read needs no barrier while this leadership lasts.
    pub fn covers(&self, leadership: Leadership) -> bool {
        self.confirmed == Some(leadership)
    }

    /// Records the end of the call for which the snapshot was taken, and the leadership that the
    /// call confirmed, if any.
    pub fn record(self, confirmed: Option<Leadership>) {
        // An error means that the task shares no barriers.
        let _ = CURRENT.try_with(|current| {
            let latest = current.get();
            if confirmed.is_none() || confirmed != latest.confirmed {
                current.set(SharedBarrier {
                    confirmed: confirmed.filter(|_| latest.version == self.version),
                    version: latest.version + 1,
                });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn barrier_is_not_shared_after_a_concurrent_call_or_new_input() {
        let [old, new] = [1, 2].map(|term| Leadership {
            shard: ShardId(1),
            leader: NodeId(term),
            term,
        });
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
