//! Describes a queued message for the Sieve scripts of its local recipients.

use mailrook_sieve_delivery::IncomingMail;
use mailrook_store_api::shard::{
    MessageProvenance, QueuedEnvelope, QueuedMessageOrigin, SenderStatus,
};

/// Builds the description of a queued message that Sieve scripts need, from its envelope.
pub(crate) fn incoming_mail(envelope: &QueuedEnvelope) -> IncomingMail<'_> {
    let sender = &envelope.reverse_path;
    IncomingMail {
        envid: envelope.envid.as_deref(),
        return_full: envelope.return_full,
        requirements: envelope.requirements,
        is_local_redirect: matches!(envelope.origin, QueuedMessageOrigin::LocalRedirect(_)),
        custody: envelope.custody.clone(),
        ..IncomingMail::new(&envelope.log_id, sender, provenance(envelope))
    }
}

/// Returns the spam and authentication results stored in this envelope.
pub(crate) fn provenance(envelope: &QueuedEnvelope) -> MessageProvenance {
    let ours = |sender| MessageProvenance {
        sender,
        is_author_verified: true,
        ..MessageProvenance::default()
    };
    match envelope.origin {
        QueuedMessageOrigin::Deferred(_, provenance)
        | QueuedMessageOrigin::EnforcedJunk(_, provenance)
        | QueuedMessageOrigin::LocalRedirect(provenance) => provenance,
        QueuedMessageOrigin::Inbound(_) if envelope.account.is_some() => {
            ours(SenderStatus::Submitted)
        }
        // The filter's findings were not kept, so assume the worst. The account keeps the message.
        QueuedMessageOrigin::Inbound(_) => MessageProvenance {
            sender: SenderStatus::Forged,
            is_forwarding_refused: true,
            ..MessageProvenance::default()
        },
        QueuedMessageOrigin::Forward => MessageProvenance::default(),
        // These are already signed.
        QueuedMessageOrigin::Submission
        | QueuedMessageOrigin::Dsn
        | QueuedMessageOrigin::Report
        | QueuedMessageOrigin::Journal
        | QueuedMessageOrigin::Automatic => ours(SenderStatus::Verified),
    }
}
