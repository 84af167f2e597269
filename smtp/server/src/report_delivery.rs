//! Delivery of success reports (`success_dsn`) to senders, once for each transmission.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_smtp_proto::MailCommand;
use mailrook_store_api::{
    DeliveryRequest, MailboxRecipient, OperationTracker, OutgoingMessage, PreparedMessage,
    StoreError, Transmission,
    meta::LoginAccount,
    shard::{
        DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome, EnqueueAckConfirmation,
        TransportRequirements,
    },
};
use mailrook_types::{Flags, ReversePath};

use crate::{
    delivery::{DeliveryContext, send},
    success_dsn::{SuccessAction, SuccessReport},
    transaction::AcceptedRecipient,
};

/// Confirmations for a delivered or queued report.
#[derive(Default)]
pub(crate) struct ReportConfirmations {
    pub(crate) copy: Option<DeliveryAckConfirmation>,
    pub(crate) queued: Vec<EnqueueAckConfirmation>,
}

/// Sends a report to the sender of a message, unless that is `<>` (RFC 3461 §4). `header` is the message's header, `of`
/// its key.
pub(crate) async fn send_report(
    context: &DeliveryContext<'_>,
    sequence: &mut Option<OperationTracker>,
    mail: &MailCommand,
    reported: &[(&AcceptedRecipient, SuccessAction)],
    header: &[u8],
    of: DeduplicationKey,
) -> Result<ReportConfirmations, StoreError> {
    let ReversePath::Address(to) = &mail.reverse_path else {
        return Ok(ReportConfirmations::default());
    };
    let trace = &context.trace;
    let report = SuccessReport {
        hostname: trace.hostname,
        to,
        id: trace.id,
        envid: mail.envid.as_deref(),
        at: trace.at,
        header,
    };
    let octets = report.write(reported);
    let message = Arc::new(PreparedMessage::new(&octets)?);
    let key = report_key(of, reported);
    match (context.logged_in(), &context.shared.outgoing) {
        (Some(user), _) => Ok(ReportConfirmations {
            copy: deliver(context, sequence, user, message, key).await?,
            queued: Vec::new(),
        }),
        (None, Some(outgoing)) => {
            let needs = TransportRequirements {
                eight_bit: !octets.is_ascii(),
                smtputf8: report.needs_smtputf8(reported),
                // RFC 8689 §5: a report needs TLS as its message did.
                require_tls: mail.require_tls,
            };
            let (to, lifetime) = (to.clone(), outgoing.dependencies.lifetime);
            let begun = context.begun;
            let transmission = Transmission { key, begun };
            let mut dsn =
                OutgoingMessage::new_dsn(to, message, needs, trace.id, trace.at, lifetime);
            if let Some(signers) = &outgoing.dependencies.signers
                && let Some(signer) = signers.signer_for(trace.hostname).await?
            {
                dsn.envelope.prefix = signer.dkim_signature(b"", &octets);
            }
            Ok(ReportConfirmations {
                copy: None,
                queued: outgoing
                    .enqueue(vec![dsn], transmission)
                    .await?
                    .confirmations,
            })
        }
        // DSN is not offered without a queue.
        (None, None) => Ok(ReportConfirmations::default()),
    }
}

/// Key that identifies a repeated report. A sender may send one message in several transactions for many recipients,
/// each with its report.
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

/// Delivers a report to a user's INBOX, unless that is full.
async fn deliver(
    context: &DeliveryContext<'_>,
    sequence: &mut Option<OperationTracker>,
    user: &LoginAccount,
    message: Arc<PreparedMessage>,
    key: DeduplicationKey,
) -> Result<Option<DeliveryAckConfirmation>, StoreError> {
    let account = user.record.id;
    let recipient = MailboxRecipient {
        account,
        mailbox: None,
        instead_of: None,
        prefix: Bytes::from_static(b"Return-Path: <>\r\n"),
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
    match send(context.shared, sequence, delivery).await?.pop() {
        Some(Ok(DeliveryOutcome::Delivered(place) | DeliveryOutcome::Duplicate(place))) => {
            Ok(Some(DeliveryAckConfirmation {
                account,
                mailbox: place.mailbox,
                uid: place.uid,
                key,
            }))
        }
        Some(Ok(DeliveryOutcome::Refused(refusal))) => {
            tracing::info!(%refusal, "cannot deliver a report of success");
            Ok(None)
        }
        Some(Err(error)) => Err(error),
        None => Err(StoreError::Internal("an answer is missing".to_owned())),
    }
}
