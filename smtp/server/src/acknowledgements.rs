//! Tracks which acknowledgements a client is known to have received, so that a message that is sent again by mistake is
//! delivered only once.
//!
//! A client that sends a command after a `250` has received it: the same bytes are then a new message. Commands that it
//! had already sent (pipelined, as Postfix does with QUIT) prove nothing: if the connection breaks, the client sends
//! the message again, and it must not be delivered twice. But if the connection ends properly and the client's system
//! has acknowledged all our bytes, the `250` was received as well. A device that disconnects after it, and sends the
//! same alarm an hour later, sends a new message. That does not hold after a temporary failure: an LMTP client may
//! give up at the first `4yz`, with the `250` for other recipients unread in its own buffer, and retry for all of them.
//!
//! Devices with a relay permission get the benefit of the doubt, as their firmware may use one `Message-ID` for all
//! alarms, reset its connections, or leave them open: a `250` that was written before they left counts as received.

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

/// Acknowledgements of one connection: those sent, and those known to be received.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgementTracker {
    sent: Vec<DeliveryAckConfirmation>,
    /// The same for messages in the queue.
    sent_queued: Vec<EnqueueAckConfirmation>,
    /// Number of client lines that may have been sent before the acknowledgement arrived.
    lines_before: u64,
    /// True if a temporary failure was sent along with the unconfirmed acknowledgements.
    has_deferral: bool,
    confirmed: Vec<DeliveryAckConfirmation>,
    /// Confirmations that went along with a delivery: the store has them, or will soon.
    in_flight: VecDeque<Vec<DeliveryAckConfirmation>>,
}

/// Number of deliveries whose confirmations are remembered. Older ones have had the time of as many commits to arrive.
const IN_FLIGHT_DELIVERIES_MAX: usize = 64;

/// Number of recipients in all of them together, or in the last one alone: 600 KB.
const IN_FLIGHT_RECIPIENTS_MAX: usize = 10_000;

impl AcknowledgementTracker {
    /// Records an acknowledgement that is about to be sent, after `lines_seen` lines, while `unread` was waiting. Each
    /// LF in it may end a line. `None` means that more was waiting than was read: it is then never known which line
    /// came later.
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

    /// True if an acknowledgement is not confirmed yet.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.sent.is_empty() || !self.sent_queued.is_empty()
    }

    /// True if an orderly end of the connection confirms the acknowledgements.
    pub(crate) fn is_confirmed_by_close(&self) -> bool {
        !self.has_deferral
    }

    /// Confirms acknowledgements after the client has sent this many lines. Returns the queued messages among them.
    pub(crate) fn confirm_by_lines(&mut self, lines: u64) -> Vec<EnqueueAckConfirmation> {
        if lines <= self.lines_before {
            return Vec::new();
        }
        self.confirm_all()
    }

    /// Confirms all acknowledgements. Returns the queued messages among them.
    pub(crate) fn confirm_all(&mut self) -> Vec<EnqueueAckConfirmation> {
        self.has_deferral = false;
        self.confirmed.append(&mut self.sent);
        std::mem::take(&mut self.sent_queued)
    }

    /// Keys of messages whose `250` the client may not have received.
    pub(crate) fn unconfirmed_keys(&self) -> Vec<DeduplicationKey> {
        let delivered = self.sent.iter().map(|confirmation| confirmation.key);
        let mut keys: Vec<_> = delivered
            .chain(self.sent_queued.iter().map(|confirmation| confirmation.key))
            .collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Confirmations that the store does not have yet.
    pub(crate) fn confirmed(&self) -> &[DeliveryAckConfirmation] {
        &self.confirmed
    }

    /// Marks the confirmations as sent along with a delivery.
    pub(crate) fn mark_in_flight(&mut self) {
        if !self.confirmed.is_empty() {
            self.in_flight
                .push_back(std::mem::take(&mut self.confirmed));
        }
        let is_much = |taken: &VecDeque<Vec<_>>| {
            taken.len() > IN_FLIGHT_DELIVERIES_MAX
                || taken.iter().map(Vec::len).sum::<usize>() > IN_FLIGHT_RECIPIENTS_MAX
        };
        while self.in_flight.len() > 1 && is_much(&self.in_flight) {
            self.in_flight.pop_front();
        }
    }

    /// Confirmations that may still be on their way to the store.
    pub(crate) fn in_flight(&self) -> Vec<DeliveryAckConfirmation> {
        self.in_flight.iter().flatten().cloned().collect()
    }

    /// Forgets all confirmations: the store has them.
    pub(crate) fn mark_stored(&mut self) {
        self.confirmed.clear();
        self.in_flight.clear();
    }
}

/// Appends acknowledgements. For a client that never waits for replies the oldest are dropped, and stay unconfirmed.
fn append<T>(confirmations: &mut Vec<T>, more: Vec<T>) {
    let kept = IN_FLIGHT_RECIPIENTS_MAX.max(more.len());
    confirmations.extend(more);
    let excess = confirmations.len().saturating_sub(kept);
    confirmations.drain(..excess);
}

/// Messages of sessions that are closing and still check if their clients received the `250`. That takes a round trip,
/// in which a script may already send its next message with the same bytes.
#[derive(Debug, Default)]
pub(crate) struct ClosingSessions {
    /// Number of sessions for each key.
    undecided: Mutex<HashMap<DeduplicationKey, usize>>,
    decided: Notify,
}

/// Time limit for the check of a closing session ([`CLIENT_ACK_TIMEOUT`]) and the storing of its result.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for the client's system to acknowledge the last replies: a lost packet is sent again within a second.
pub(crate) const CLIENT_ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Silence of a device after which its `250` is confirmed. A command that comes sooner saves the commit for that.
pub(crate) const DEVICE_CONFIRMATION_DELAY: Duration = Duration::from_millis(100);

impl ClosingSessions {
    /// Registers the messages of a closing session, until the returned guard is dropped.
    pub(crate) fn register(self: &Arc<Self>, keys: Vec<DeduplicationKey>) -> ClosingSession {
        let mut undecided = self.undecided.lock();
        for key in &keys {
            *undecided.entry(*key).or_default() += 1;
        }
        ClosingSession {
            of: Arc::clone(self),
            keys,
        }
    }

    /// Waits until no closing session still checks a message with this key.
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
                "timed out waiting for the check of an earlier message with the same bytes"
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
        vec![EnqueueAckConfirmation {
            key,
            transmission_id: 1,
        }]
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
        assert_eq!(
            deliver(IN_FLIGHT_RECIPIENTS_MAX + 5),
            IN_FLIGHT_RECIPIENTS_MAX + 5
        );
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
        assert_eq!(
            confirmations.unconfirmed_keys(),
            [DeduplicationKey([1; 32])]
        );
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
