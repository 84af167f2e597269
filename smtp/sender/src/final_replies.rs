//! Tracks messages whose final dot has been sent and whose reply is still pending.
//!
//! The remote host may already have accepted such a message. If the process exited now, another
//! runner would send a duplicate (RFC 1047). A stopping runner therefore first blocks further final
//! dots, and then waits for the pending replies.

use tokio::sync::watch;

/// Number of pending final replies of one runner. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct FinalReplies(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    awaited: usize,
    is_closed: bool,
}

/// Guard that delays the runner's shutdown until the remote host has replied to the final dot.
#[derive(Debug)]
pub struct AwaitedReply(FinalReplies);

impl FinalReplies {
    /// Registers a pending reply. Returns `None` if the runner is about to exit, in which case the
    /// final dot must not be sent.
    pub(crate) fn expect_one(&self) -> Option<AwaitedReply> {
        let is_counted = self.0.send_if_modified(|state| {
            state.awaited += usize::from(!state.is_closed);
            !state.is_closed
        });
        is_counted.then(|| AwaitedReply(self.clone()))
    }

    /// Blocks any further end of data from being sent. Returns the number of final replies still
    /// pending.
    pub(crate) fn close(&self) -> usize {
        self.0.send_modify(|state| state.is_closed = true);
        self.0.borrow().awaited
    }

    /// Waits until no reply is pending.
    pub(crate) async fn wait_for_all(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|state| state.awaited == 0).await;
    }
}

impl Drop for AwaitedReply {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| state.awaited -= 1);
    }
}
