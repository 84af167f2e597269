//! Tracks which acknowledgements a client is known to have received, so that a retried message is
//! delivered only once.
//!
//! A client that sends a command after a `250` has received the reply, so identical bytes after
//! that are a new message. Commands that were already pipelined (as Postfix does with QUIT) prove
//! nothing: if the connection breaks, the client retries, and the message must not be delivered
//! twice. The `250` also counts as received if the connection closes cleanly and the client's TCP
//! stack has acknowledged all bytes sent to it. A device that then disconnects and sends the same
//! alarm an hour later is sending a new message. The exception is a temporary failure: an LMTP
//! client may stop at the first `4yz`, leave the `250` for other recipients unread in its buffer,
//! and retry for all recipients.
//!
//! Devices with a relay permission get the benefit of the doubt, because their firmware may use one
//! `Message-ID` for all alarms, reset its connections, or leave them open. A `250` written before
//! such a device disconnected counts as received.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use mailrook_store_api::shard::{
    DeduplicationKey, DeliveryAckConfirmation, EnqueueAckConfirmation,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

/// Tracks the `250` replies to messages on one connection: those sent, and those that the client is
/// known to have received.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgementTracker {
    sent: Vec<DeliveryAckConfirmation>,
    /// Acknowledgements sent for queued messages.
    sent_queued: Vec<EnqueueAckConfirmation>,
    /// Number of client lines that may have been sent before the acknowledgement arrived.
    lines_before: u64,
    /// True if a temporary failure was sent along with the unconfirmed acknowledgements.
    has_deferral: bool,
    confirmed: Vec<DeliveryAckConfirmation>,
    /// Confirmations of received `250` replies that were piggybacked on a delivery. The store has
    /// them, or will soon.
    in_flight: VecDeque<Vec<DeliveryAckConfirmation>>,
}

/// Number of deliveries whose piggybacked confirmations are tracked. Older confirmations have had
/// that many commits in which to reach the store.
const IN_FLIGHT_DELIVERIES_MAX: usize = 64;

/// Maximum number of recipients across the tracked deliveries, or in the last one alone: 600 KB.
const IN_FLIGHT_RECIPIENTS_MAX: usize = 10_000;

impl AcknowledgementTracker {
    /// Records an acknowledgement that is about to be sent, after `lines_seen` lines and with
    /// `unread` input buffered. Each LF in `unread` may end a line. `None` means that more input
    /// was pending than was read, so no later line can prove receipt.
    pub(crate) fn record_sent(
        &mut self,
        deliveries: Vec<DeliveryAckConfirmation>,
        queued: Vec<EnqueueAckConfirmation>,
        lines_seen: u64,
        unread: Option<&[u8]>,
    ) {
        let lines = |unread: &[u8]| {
            let unfinished = unread.last().is_some_and(|byte| *byte != b'\n');
            unread.iter().filter(|byte| **byte == b'\n').count() as u64 + u64::from(unfinished)
        };
        // Replies arrive in order: a client that has received this one has received those before it.
        append(&mut self.sent, deliveries);
        append(&mut self.sent_queued, queued);
        self.lines_before = unread.map_or(u64::MAX, |unread| lines_seen + lines(unread));
    }

    /// Records that the replies which are about to be sent include a temporary failure.
    pub(crate) fn record_deferral(&mut self) {
        self.has_deferral = true;
    }

    /// True if the client is not yet known to have received a `250` that was sent.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.sent.is_empty() || !self.sent_queued.is_empty()
    }

    /// True if a clean close of the connection proves that the client received the pending `250`
    /// replies.
    pub(crate) fn is_confirmed_by_close(&self) -> bool {
        !self.has_deferral
    }

    /// Confirms the `250` replies whose receipt the client's line count proves. Returns the confirmations for
    /// queued messages.
    pub(crate) fn confirm_by_lines(&mut self, lines: u64) -> Vec<EnqueueAckConfirmation> {
        if lines <= self.lines_before {
            return Vec::new();
        }
        self.confirm_all()
    }

    /// Marks all `250` replies as received by the client. Returns the confirmations for queued
    /// messages.
    pub(crate) fn confirm_all(&mut self) -> Vec<EnqueueAckConfirmation> {
        self.has_deferral = false;
        self.confirmed.append(&mut self.sent);
        std::mem::take(&mut self.sent_queued)
    }

    /// Deduplication keys of messages whose `250` the client may not have received.
    pub(crate) fn unconfirmed_keys(&self) -> Vec<DeduplicationKey> {
        let delivered = self.sent.iter().map(|confirmation| confirmation.key);
        let mut keys: Vec<_> =
            delivered.chain(self.sent_queued.iter().map(|confirmation| confirmation.key)).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Confirmations, not yet passed to the store, that the client has received its `250` replies.
    pub(crate) fn confirmed(&self) -> &[DeliveryAckConfirmation] {
        &self.confirmed
    }

    /// Marks the confirmations as piggybacked on a delivery.
    pub(crate) fn mark_in_flight(&mut self) {
        if !self.confirmed.is_empty() {
            self.in_flight.push_back(std::mem::take(&mut self.confirmed));
        }
        let is_much = |taken: &VecDeque<Vec<_>>| {
            taken.len() > IN_FLIGHT_DELIVERIES_MAX
                || taken.iter().map(Vec::len).sum::<usize>() > IN_FLIGHT_RECIPIENTS_MAX
        };
        while self.in_flight.len() > 1 && is_much(&self.in_flight) {
            self.in_flight.pop_front();
        }
    }

    /// Confirmations of received `250` replies that may still be in flight to the store.
    pub(crate) fn in_flight(&self) -> Vec<DeliveryAckConfirmation> {
        self.in_flight.iter().flatten().cloned().collect()
    }

    /// Drops all confirmations once the store has them.
    pub(crate) fn mark_stored(&mut self) {
        self.confirmed.clear();
        self.in_flight.clear();
    }
}

/// Appends acknowledgements. If a client never waits for replies, the oldest are dropped and stay
/// unconfirmed.
fn append<T>(confirmations: &mut Vec<T>, more: Vec<T>) {
    let kept = IN_FLIGHT_RECIPIENTS_MAX.max(more.len());
    confirmations.extend(more);
    let excess = confirmations.len().saturating_sub(kept);
    confirmations.drain(..excess);
}

/// Messages of closing sessions that are still checking whether their client received the `250`.
/// The check takes a round trip, during which a script may already send another message with
/// identical bytes.
#[derive(Debug, Default)]
pub(crate) struct ClosingSessions {
    /// Number of closing sessions for each deduplication key.
    undecided: Mutex<HashMap<DeduplicationKey, usize>>,
    decided: Notify,
}

/// Timeout for a closing session's check ([`CLIENT_ACK_TIMEOUT`]) and for storing its result.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the client's TCP stack to acknowledge the last replies. A lost packet is
/// retransmitted within a second.
pub(crate) const CLIENT_ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Idle time after which a `250` sent to a device with a relay permission counts as received. If a
/// command arrives sooner, no separate commit is needed.
pub(crate) const DEVICE_CONFIRMATION_DELAY: Duration = Duration::from_millis(100);

impl ClosingSessions {
    /// Registers the messages of a closing session, until the returned guard is dropped.
    pub(crate) fn register(self: &Arc<Self>, keys: Vec<DeduplicationKey>) -> ClosingSession {
        let mut undecided = self.undecided.lock();
        for key in &keys {
            *undecided.entry(*key).or_default() += 1;
        }
        ClosingSession { of: Arc::clone(self), keys }
    }

    /// Waits until no closing session is still checking a message with this deduplication key.
    pub(crate) async fn wait_until_decided(&self, key: &DeduplicationKey) {
        let decided = async {
            loop {
                let decided = self.decided.notified();
                tokio::pin!(decided);
                decided.as_mut().enable();
                if !self.undecided.lock().contains_key(key) {
                    return;
                }
                decided.await;
            }
        };
        if timeout(DECISION_TIMEOUT, decided).await.is_err() {
            tracing::debug!(
                "timed out waiting to learn whether an earlier identical message was acknowledged to its client"
            );
        }
    }
}

/// Guard returned by [`ClosingSessions::register`].
#[derive(Debug)]
pub(crate) struct ClosingSession {
    of: Arc<ClosingSessions>,
    keys: Vec<DeduplicationKey>,
}

impl Drop for ClosingSession {
    fn drop(&mut self) {
        let mut undecided = self.of.undecided.lock();
        for key in &self.keys {
            if let Some(sessions) = undecided.get_mut(key) {
                *sessions -= 1;
                if *sessions == 0 {
                    undecided.remove(key);
                }
            }
        }
        drop(undecided);
        self.of.decided.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{AccountId, MailboxId, Uid};

    use super::*;

    fn one() -> Vec<DeliveryAckConfirmation> {
        vec![DeliveryAckConfirmation {
            account: AccountId(1),
            mailbox: MailboxId(1),
            uid: Uid::MIN,
            key: DeduplicationKey([1; 32]),
        }]
    }

    fn queued() -> Vec<EnqueueAckConfirmation> {
        let key = DeduplicationKey([1; 32]);
        vec![EnqueueAckConfirmation { key, transmission_id: 1 }]
    }

    #[test]
    fn a_later_line_confirms() {
        let mut confirmations = AcknowledgementTracker::default();
        confirmations.record_sent(one(), queued(), 4, Some(b""));
        assert_eq!(confirmations.confirm_by_lines(4), []);
        assert!(confirmations.confirmed().is_empty());
        assert_eq!(confirmations.confirm_by_lines(5), queued());
        assert_eq!(confirmations.confirmed().len(), 1);
        confirmations.mark_stored();
        assert_eq!(confirmations.confirm_by_lines(6), []);
        assert!(confirmations.confirmed().is_empty());
    }

    #[test]
    fn all_recipients_of_a_delivery_are_remembered() {
        let mut confirmations = AcknowledgementTracker::default();
        let mut deliver = |recipients: usize| {
            confirmations.record_sent(vec![one().remove(0); recipients], Vec::new(), 0, Some(b""));
            confirmations.confirm_by_lines(1);
            confirmations.mark_in_flight();
            confirmations.in_flight().len()
        };
        assert_eq!(deliver(IN_FLIGHT_RECIPIENTS_MAX + 5), IN_FLIGHT_RECIPIENTS_MAX + 5);
        assert_eq!(deliver(100), 100);
        assert_eq!(deliver(1), 101);
        for _ in 0..IN_FLIGHT_DELIVERIES_MAX {
            deliver(1);
        }
        assert_eq!(deliver(1), IN_FLIGHT_DELIVERIES_MAX);
    }

    #[test]
    fn a_pipelined_line_does_not() {
        let mut confirmations = AcknowledgementTracker::default();
        confirmations.record_sent(one(), queued(), 4, Some(b"NOOP\r\nQUI"));
        assert_eq!(confirmations.confirm_by_lines(6), []);
        assert!(confirmations.confirmed().is_empty());
        assert_eq!(confirmations.confirm_by_lines(7), queued());
        assert_eq!(confirmations.confirmed().len(), 1);
        confirmations.record_sent(one(), queued(), 7, None);
        assert_eq!(confirmations.confirm_by_lines(1_000), []);
        assert_eq!(confirmations.unconfirmed_keys(), [DeduplicationKey([1; 32])]);
        // Everything before it was received, too.
        confirmations.record_sent(one(), queued(), 1_000, Some(b""));
        assert_eq!(confirmations.confirm_all().len(), 2);
        assert!(confirmations.unconfirmed_keys().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_bytes_wait_for_a_session_that_ends() {
        let sessions = Arc::new(ClosingSessions::default());
        let key = DeduplicationKey([1; 32]);
        let (first, second) = (sessions.register(vec![key]), sessions.register(vec![key]));
        let is_decided = async || {
            let waiting = timeout(Duration::from_secs(1), sessions.wait_until_decided(&key));
            waiting.await.is_ok()
        };
        assert!(!is_decided().await);
        drop(first);
        assert!(!is_decided().await);
        drop(second);
        assert!(is_decided().await);
    }
}
