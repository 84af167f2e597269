//! Operation numbering, which makes each operation take effect only once, however often it is
//! retried.

use std::time::Duration;

use mailrook_shard::{CommandRefusal, MaildropLockHolder};
use mailrook_types::{OperationId, StoreClientId};
use tokio::time::Instant;

use crate::OperationFingerprint;

/// Tracks the numbered operations of one client, usually one session. Each operation is started,
/// retried until a reply arrives, and then marked as answered.
///
/// The store caches replies from the oldest unanswered operation on. An operation that never got a
/// reply is abandoned once [`OperationTracker::UNANSWERED_MAX`] more have been started: a later
/// retry is refused, never executed twice.
#[derive(Debug)]
pub struct OperationTracker {
    client: StoreClientId,
    sequence: u64,
    next: u64,
    unanswered: Vec<u64>,
    unanswered_operations: Vec<UnansweredOperation>,
}

/// Started operation that has no reply yet, with its fingerprint.
#[derive(Debug)]
struct UnansweredOperation {
    n: u64,
    fingerprint: OperationFingerprint,
    since: Instant,
}

/// Operation that is ready to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartedOperation {
    /// ID of the operation.
    pub op: OperationId,
    /// True if it was sent before, so that it may already have taken effect.
    pub is_repeat: bool,
}

impl StartedOperation {
    /// True if the operation should be retried under a new ID: this reply is the cached refusal of
    /// an earlier attempt, whose cause may no longer apply.
    pub fn should_retry_as_new<T>(&self, outcome: &Result<T, CommandRefusal>) -> bool {
        // `StaleOperation` does not imply that the operation had no effect.
        self.is_repeat && !matches!(outcome, Ok(_) | Err(CommandRefusal::StaleOperation))
    }
}

impl OperationTracker {
    /// Number of operations that may follow an unanswered one before it is abandoned. Equals the
    /// number of replies that the shard caches.
    pub const UNANSWERED_MAX: usize = 64;

    /// Time within which an identical request counts as a retry of the unanswered operation.
    /// Clients retry soon after a temporary failure; the shard caches the reply for much longer.
    pub const RESUME_WITHIN_MAX: Duration = Duration::from_secs(10 * 60);

    /// Creates a tracker for a new operation sequence. `client` must not have used the number
    /// `sequence` before.
    pub fn new(client: StoreClientId, sequence: u64) -> OperationTracker {
        OperationTracker {
            client,
            sequence,
            next: 1,
            unanswered: Vec::new(),
            unanswered_operations: Vec::new(),
        }
    }

    /// ID under which this session locks a maildrop.
    pub fn maildrop_lock_holder(&self) -> MaildropLockHolder {
        MaildropLockHolder { client: self.client, session: self.sequence }
    }

    /// True if an operation has an unknown outcome, and may thus still take effect.
    pub fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// True if an operation with this fingerprint has an unknown outcome.
    pub fn is_unanswered(&self, fingerprint: OperationFingerprint) -> bool {
        self.unanswered_operations.iter().any(|operation| {
            operation.fingerprint == fingerprint && self.unanswered.contains(&operation.n)
        })
    }

    /// Starts a new operation.
    pub fn begin_operation(&mut self) -> OperationId {
        let n = self.next;
        self.next += 1;
        // The shard caches every reply from the lowest unanswered operation on, so the limit
        // applies to the range of numbers, not to the count of unanswered operations.
        self.unanswered.retain(|earlier| n - earlier < OperationTracker::UNANSWERED_MAX as u64);
        self.unanswered.push(n);
        self.operation_id(n)
    }

    /// Starts an operation, or resumes the unanswered one with the same fingerprint, so that it
    /// takes effect once.
    pub fn begin_or_resume(&mut self, fingerprint: OperationFingerprint) -> StartedOperation {
        let unanswered = &self.unanswered;
        self.unanswered_operations.retain(|operation| {
            unanswered.contains(&operation.n)
                && operation.since.elapsed() < OperationTracker::RESUME_WITHIN_MAX
        });
        let earlier = self
            .unanswered_operations
            .iter()
            .find(|operation| operation.fingerprint == fingerprint);
        if let Some(UnansweredOperation { n, .. }) = earlier {
            let op = self.operation_id(*n);
            return StartedOperation { op, is_repeat: true };
        }
        let op = self.begin_operation();
        self.unanswered_operations.push(UnansweredOperation {
            n: op.number,
            fingerprint,
            since: Instant::now(),
        });
        StartedOperation { op, is_repeat: false }
    }

    fn operation_id(&self, n: u64) -> OperationId {
        OperationId {
            client: self.client,
            sequence: self.sequence,
            number: n,
            lowest_unanswered: self.unanswered.first().copied().unwrap_or(n),
        }
    }

    /// Records that an operation's reply arrived. Earlier unanswered operations that create, delete
    /// or rename mailboxes can no longer be resumed, because a deleted mailbox may have been
    /// created again since.
    pub fn mark_answered(&mut self, op: OperationId) {
        self.unanswered.retain(|n| *n != op.number);
        let answered = self.unanswered_operations.iter().find(|operation| operation.n == op.number);
        let of_names =
            answered.is_some_and(|operation| operation.fingerprint.affects_mailbox_names());
        self.unanswered_operations.retain(|operation| {
            operation.n != op.number && !(of_names && operation.fingerprint.affects_mailbox_names())
        });
    }
}

#[cfg(test)]
mod tests {
    use mailrook_shard::AccountOperation;
    use mailrook_types::{AccountId, MailboxName};

    use super::*;

    #[test]
    fn an_unanswered_operation_holds_the_floor() {
        let mut sequence = OperationTracker::new(StoreClientId(1), 1);
        let first = sequence.begin_operation();
        let second = sequence.begin_operation();
        assert_eq!(
            (first.number, first.lowest_unanswered, second.number, second.lowest_unanswered),
            (1, 1, 2, 1)
        );
        sequence.mark_answered(second);
        assert_eq!(sequence.begin_operation().lowest_unanswered, 1);
        sequence.mark_answered(first);
        assert_eq!(sequence.begin_operation().lowest_unanswered, 3);
    }

    #[test]
    fn an_abandoned_operation_does_not_hold_the_floor_for_ever() {
        let mut sequence = OperationTracker::new(StoreClientId(1), 1);
        let abandoned = sequence.begin_operation();
        for _ in 0..1000 {
            let op = sequence.begin_operation();
            assert!(op.number - op.lowest_unanswered < OperationTracker::UNANSWERED_MAX as u64);
            sequence.mark_answered(op);
        }
        assert!(sequence.begin_operation().lowest_unanswered > abandoned.number);
    }

    #[test]
    fn what_is_in_doubt_is_the_same_operation_when_it_is_asked_for_again() {
        let delete = |name: &str| {
            AccountOperation::DeleteMailbox(MailboxName::parse(name).expect("a good name"))
        };
        let fingerprint =
            |name: &str| OperationFingerprint::from_operation(AccountId(1), &delete(name)).unwrap();
        let mut sequence = OperationTracker::new(StoreClientId(1), 1);
        let first = sequence.begin_or_resume(fingerprint("a"));
        assert!(!first.is_repeat);
        let other = sequence.begin_or_resume(fingerprint("b"));
        assert_ne!(first.op.number, other.op.number);
        let again = sequence.begin_or_resume(fingerprint("a"));
        assert_eq!((again.op, again.is_repeat), (first.op, true));
        sequence.mark_answered(again.op);
        // A request after an answer is a new one, and older unanswered ones on names may mean
        // something else by then.
        let next = sequence.begin_or_resume(fingerprint("a"));
        assert_eq!((next.op.number, next.is_repeat), (3, false));
        assert!(!sequence.begin_or_resume(fingerprint("b")).is_repeat);
        for _ in 0..OperationTracker::UNANSWERED_MAX {
            sequence.begin_operation();
        }
        let late = sequence.begin_or_resume(fingerprint("b"));
        assert!(!late.is_repeat, "its reply is not kept any more");
    }
}
