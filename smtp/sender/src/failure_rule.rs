//! The rule of custody for a recipient that has failed for good, by a 5yz reply or by queue expiry.
//!
//! This is the only place that decides whether the queue may let go of such a copy. In order, the
//! copy goes to the account that forwarded it, is bounced, or is held as undeliverable.

use std::fmt;

use mailrook_store_api::shard::{
    QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient, SenderTrust,
};
use mailrook_types::{Address, ReversePath};

/// Place that can keep a message that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LastResort {
    /// The store has not been asked, or did not answer.
    Unknown,
    /// The queue, which can hold the message.
    Queue,
    /// The mailbox of the account that forwarded the message, which has this address.
    Owner(Address),
}

/// Action for the copy of a failed recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureAction {
    /// Defer the recipient despite the failure.
    Retry,
    /// Deliver the copy to the account with this address, which forwarded it, with a notice.
    Return(Address),
    /// Send a bounce. The queue keeps the original until the bounce is delivered.
    Bounce,
    /// Hold the copy as undeliverable.
    Hold(NoBounceReason),
    /// Drop this bounce. The queue holds its original as undeliverable instead.
    HoldOriginal,
    /// Drop the copy of a message that this cluster generated.
    Drop(NoBounceReason),
}

/// Reason why a failure is not bounced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoBounceReason {
    /// The reverse path is `<>` (RFC 5321 §4.5.5).
    NullSender,
    /// NOTIFY excludes failures (RFC 3461 §4.1).
    NotRequested,
    /// The reverse path may be forged, so a bounce could be backscatter.
    UntrustedSender,
}

/// Decides what happens to the copy of a recipient that has failed for good.
pub fn failure_action(
    envelope: &QueuedEnvelope,
    recipient: &QueuedRecipient,
    last_resort: &LastResort,
) -> FailureAction {
    if envelope.origin == QueuedMessageOrigin::Journal {
        return FailureAction::Retry;
    }
    if envelope.custody.keeps_original {
        return FailureAction::HoldOriginal;
    }
    match (last_resort, no_bounce_reason(envelope, recipient)) {
        (LastResort::Unknown, _) => FailureAction::Retry,
        (LastResort::Owner(owner), _) => FailureAction::Return(owner.clone()),
        (LastResort::Queue, None) => FailureAction::Bounce,
        (LastResort::Queue, Some(reason)) if is_generated(envelope) => FailureAction::Drop(reason),
        (LastResort::Queue, Some(reason)) => FailureAction::Hold(reason),
    }
}

/// Address to which DSNs of any kind may be sent.
pub(crate) fn dsn_address(envelope: &QueuedEnvelope) -> Result<&Address, NoBounceReason> {
    match (&envelope.reverse_path, envelope.custody.sender_trust) {
        (ReversePath::Null, _) => Err(NoBounceReason::NullSender),
        (ReversePath::Address(sender), SenderTrust::Trusted) => Ok(sender),
        (ReversePath::Address(_), _) => Err(NoBounceReason::UntrustedSender),
    }
}

fn no_bounce_reason(
    envelope: &QueuedEnvelope,
    recipient: &QueuedRecipient,
) -> Option<NoBounceReason> {
    // RFC 3461 §4.1: without NOTIFY, failures are reported.
    let is_requested = recipient.notify.is_none_or(|notify| notify.failure);
    let unrequested = (!is_requested).then_some(NoBounceReason::NotRequested);
    dsn_address(envelope).err().or(unrequested)
}

/// True for mail that this cluster wrote, and therefore never acknowledged to anybody.
fn is_generated(envelope: &QueuedEnvelope) -> bool {
    use QueuedMessageOrigin::{Automatic, Dsn, Report};
    matches!(envelope.origin, Automatic | Dsn | Report) || envelope.custody.generated_by.is_some()
}

impl fmt::Display for NoBounceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoBounceReason::NullSender => "the envelope sender is null",
            // The queue keeps only the resulting NOTIFY, not its cause.
            NoBounceReason::NotRequested => {
                "the sender failed SPF or did not request failure DSNs, or the message is spam"
            }
            NoBounceReason::UntrustedSender => "the envelope sender is not authenticated",
        })
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QueuedDsnNotify;

    use super::*;
    use crate::testing::{address, envelope, recipient};

    type Edit = fn(&mut QueuedEnvelope, &mut QueuedRecipient);

    const NO_BOUNCE: [(Edit, NoBounceReason); 4] = [
        (|mail, _| mail.reverse_path = ReversePath::Null, NoBounceReason::NullSender),
        (|_, to| to.notify = Some(QueuedDsnNotify::default()), NoBounceReason::NotRequested),
        (
            |mail, _| mail.custody.sender_trust = SenderTrust::Unverified,
            NoBounceReason::UntrustedSender,
        ),
        (
            |mail, _| mail.custody.sender_trust = SenderTrust::Unauthenticated,
            NoBounceReason::UntrustedSender,
        ),
    ];

    fn action(edit: Edit, origin: QueuedMessageOrigin, last_resort: &LastResort) -> FailureAction {
        let (mut mail, mut to) = (envelope(), recipient("r@remote.test"));
        mail.origin = origin;
        edit(&mut mail, &mut to);
        failure_action(&mail, &to, last_resort)
    }

    #[test]
    fn accepted_mail_is_returned_bounced_or_held() {
        let (owner, origin) = (address("user@example.test"), QueuedMessageOrigin::Forward);
        let (to_owner, returned) = (LastResort::Owner(owner.clone()), FailureAction::Return(owner));
        assert_eq!(action(|_, _| {}, origin, &to_owner), returned);
        assert_eq!(action(|_, _| {}, origin, &LastResort::Queue), FailureAction::Bounce);
        for (edit, reason) in NO_BOUNCE {
            assert_eq!(action(edit, origin, &to_owner), returned);
            for (last_resort, expected) in [
                (LastResort::Queue, FailureAction::Hold(reason)),
                (LastResort::Unknown, FailureAction::Retry),
            ] {
                assert_eq!(action(edit, origin, &last_resort), expected);
            }
        }
    }

    #[test]
    fn generated_mail_is_dropped_but_a_journal_report_is_retried() {
        use QueuedMessageOrigin::{Automatic, Dsn, Journal, Report};
        let (edit, reason) = NO_BOUNCE[0];
        for origin in [Automatic, Dsn, Report] {
            assert_eq!(action(edit, origin, &LastResort::Queue), FailureAction::Drop(reason));
        }
        assert_eq!(action(edit, Journal, &LastResort::Queue), FailureAction::Retry);
    }
}
