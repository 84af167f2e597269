//! Messages whose final dot is sent, and whose reply is still awaited.
//!
//! The remote may have such a message already. If the process ended now, another runner would send it again
//! (RFC 1047). So a stopping runner first lets no more messages get that far, and then waits for these replies.

use tokio::sync::watch;

/// Count of the awaited final replies of one runner. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FinalReplies(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    awaited: usize,
    is_closed: bool,
}

/// Guard that delays the stop of the runner until the remote has replied to a message.
#[derive(Debug)]
pub struct AwaitedReply(FinalReplies);

impl FinalReplies {
    /// Counts one more reply. `None` once the runner is about to end: the message must not be completed.
    pub(crate) fn expect_one(&self) -> Option<AwaitedReply> {
        let is_counted = self.0.send_if_modified(|state| {
            state.awaited += usize::from(!state.is_closed);
            !state.is_closed
        });
        is_counted.then(|| AwaitedReply(self.clone()))
    }

    /// Admits no more messages. Returns the number of replies that are still awaited.
    pub(crate) fn close(&self) -> usize {
        self.0.send_modify(|state| state.is_closed = true);
        self.0.borrow().awaited
    }

    /// Waits until no reply is awaited.
    pub(crate) async fn wait_for_all(&self) {
        // The sender lives as long as `self`.
        let _ = self
            .0
            .subscribe()
            .wait_for(|state| state.awaited == 0)
            .await;
    }
}

impl Drop for AwaitedReply {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| state.awaited -= 1);
    }
}
