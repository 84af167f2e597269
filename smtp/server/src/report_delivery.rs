//! Delivers success DSNs (`success_dsn`) to senders, once per transmission.

use std::sync::Arc;

use mailrook_sieve_delivery::{IncomingMail, IncomingRecipient, delivery_prefix};
use mailrook_smtp_proto::MailCommand;
use mailrook_store_api::{
    DeliveryRequest, MailboxRecipient, OperationTracker, OutgoingMessage, PreparedMessage,
    StoreError, Transmission,
    meta::LoginAccount,
    shard::{
        DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome, EnqueueAckConfirmation,
        LocalTarget, MessageProvenance, SenderStatus, TransportRequirements,
    },
};
use mailrook_types::{AccountId, Address, Flags, ReversePath};

use crate::{
    delivery::{DeliveryContext, send},
    success_dsn::{SuccessAction, write_report},
    transaction::AcceptedRecipient,
};

/// Confirmations to pass to the store for a success DSN that was delivered or queued.
#[derive(Default)]
pub(crate) struct ReportConfirmations {
    pub(crate) copy: Option<DeliveryAckConfirmation>,
    pub(crate) queued: Vec<EnqueueAckConfirmation>,
}

/// Success DSN that is due for a message.
pub(crate) struct SuccessDsn<'a> {
    pub(crate) mail: &'a MailCommand,
    pub(crate) reported: &'a [(&'a AcceptedRecipient, SuccessAction)],
    /// Header of the message.
    pub(crate) header: &'a [u8],
    /// Deduplication key of the message.
    pub(crate) message_key: DeduplicationKey,
    /// Local account that the message's sender names.
    pub(crate) sender_account: Option<AccountId>,
    /// True if the site has journals. The DSN is then always queued, because the queue journals it.
    pub(crate) has_journals: bool,
}

/// Sends a DSN to the sender of a message, unless the sender is `<>` (RFC 3461 §4).
pub(crate) async fn send_report(
    context: &DeliveryContext<'_>,
    sequence: &mut Option<OperationTracker>,
    due: &SuccessDsn<'_>,
) -> Result<ReportConfirmations, StoreError> {
    let SuccessDsn { mail, reported, header, .. } = *due;
    let ReversePath::Address(to) = &mail.reverse_path else {
        return Ok(ReportConfirmations::default());
    };
    let trace = &context.trace;
    let (octets, needs) = write_report(context, mail, to, reported, header);
    let message = Arc::new(PreparedMessage::new(&octets)?);
    let key = report_key(due.message_key, reported);
    let user = context.logged_in().filter(|user| user.record.home.is_here());
    let account = user.map(|user| user.record.id).or(due.sender_account);
    let outgoing = &context.shared.outgoing;
    let is_journaled = due.has_journals && outgoing.is_some();
    match (user.filter(|_| !is_journaled), outgoing) {
        (Some(user), _) => Ok(ReportConfirmations {
            copy: deliver(context, sequence, user, to, message, needs, key).await?,
            queued: Vec::new(),
        }),
        (None, Some(outgoing)) => {
            let (to, lifetime) = (to.clone(), outgoing.dependencies.lifetime);
            let begun = context.begun;
            let transmission = Transmission { key, begun };
            let mut dsn =
                OutgoingMessage::new_dsn(to, message, needs, trace.id, trace.at, lifetime);
            dsn.envelope.custody.is_journal_due = true;
            for recipient in dsn.jobs.iter_mut().flat_map(|job| &mut job.recipients) {
                recipient.target = account.map(|account| LocalTarget { account, filing: None });
            }
            if let Some(signers) = &outgoing.dependencies.signers
                && let Some(signer) = signers.signer_for(trace.hostname).await?
            {
                dsn.envelope.prefix = signer.dkim_signature(b"", &octets);
            }
            Ok(ReportConfirmations {
                copy: None,
                queued: outgoing.enqueue(vec![dsn], transmission).await?.confirmations,
            })
        }
        // DSN is not offered without a queue.
        (None, None) => Ok(ReportConfirmations::default()),
    }
}

/// Deduplication key of a DSN. A message for many recipients may arrive in several transactions,
/// each of which gets its own DSN.
fn report_key(
    of: DeduplicationKey,
    reported: &[(&AcceptedRecipient, SuccessAction)],
) -> DeduplicationKey {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook success report 2");
    hasher.update(&of.0);
    for (rcpt, _) in reported {
        hasher.update(rcpt.resolved.address.to_string().as_bytes());
        hasher.update(b"\0");
    }
    DeduplicationKey(*hasher.finalize().as_bytes())
}

/// Delivers a DSN to a user, unless the mailbox is full.
async fn deliver(
    context: &DeliveryContext<'_>,
    sequence: &mut Option<OperationTracker>,
    user: &LoginAccount,
    to: &Address,
    message: Arc<PreparedMessage>,
    requirements: TransportRequirements,
    key: DeduplicationKey,
) -> Result<Option<DeliveryAckConfirmation>, StoreError> {
    let account = user.record.id;
    let recipient = MailboxRecipient {
        account,
        mailbox: None,
        instead_of: None,
        prefix: delivery_prefix(&ReversePath::Null, to, &user.record.address, &[]).into(),
        flags: Flags::default(),
    };
    let delivery = DeliveryRequest {
        message,
        received: context.trace.at,
        key: Some(key),
        begun: Some(context.begun),
        recipients: vec![recipient],
        confirmed_acks: Vec::new(),
    };
    let provenance = MessageProvenance {
        sender: SenderStatus::Submitted,
        is_author_verified: true,
        ..MessageProvenance::default()
    };
    let (log_id, sender) = (format!("{}-r", context.trace.id), ReversePath::Null);
    let mail = IncomingMail { requirements, ..IncomingMail::new(&log_id, &sender, provenance) };
    let owner = [IncomingRecipient::new(&user.record.address)];
    match send(context.shared, sequence, delivery, &mail, &owner).await?.pop() {
        Some(Ok(DeliveryOutcome::Delivered(place) | DeliveryOutcome::Duplicate(place))) => {
            Ok(Some(DeliveryAckConfirmation {
                account,
                mailbox: place.mailbox,
                uid: place.uid,
                key,
            }))
        }
        Some(Ok(DeliveryOutcome::Refused(refusal))) => {
            tracing::info!(%refusal, "cannot deliver a success DSN");
            Ok(None)
        }
        Some(Err(error)) => Err(error),
        None => Err(StoreError::Internal("a delivery result is missing".to_owned())),
    }
}
