//! Part of a delivery for other systems: the checks before it, and its way into the queue.

use mailrook_mail_filter::{DeliveryInstructions, SenderAuthentication};
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{MailboxRecipient, StoreError, Transmission, meta::LocalRecipient};
use mailrook_types::{Address, LocalPart};

use super::{
    DeliveryContext, DeliveryPlan, decision::QueuedPart, preparation::PreparedDelivery,
    reply_to_error,
};
use crate::{
    metrics::count,
    outgoing::{
        Enqueued, ForwardReversePaths, MessageEnqueuer, MessageSigners, OutgoingMessageBuilder,
        OutgoingRecipient, ReversePathSelector, forwarding_domains,
    },
    policy::{self, recipient::RemoteDelivery},
    transaction::AcceptedRecipient,
};

/// Separator of a subaddress, as in the directory: `user+mailbox`.
const SUBADDRESS_SEPARATOR: char = '+';

/// Removes recipients through whose address the message has passed before, and returns their replies. Where one reply
/// is for all recipients, it is the error.
pub(crate) fn exclude_looping(
    octets: &[u8],
    rcpts: &mut [AcceptedRecipient],
    service: SmtpServiceKind,
) -> Result<Vec<(usize, SmtpReply)>, SmtpReply> {
    let mut looping = Vec::new();
    for (at, rcpt) in rcpts.iter_mut().enumerate() {
        let route = &rcpt.resolved;
        if let RemoteDelivery::Forwarded(_) = route.remote
            && let Err(reply) = policy::check_forward(octets, &route.address)
        {
            if service != SmtpServiceKind::Lmtp {
                return Err(reply);
            }
            rcpt.exclude();
            looping.push((at, reply));
        }
    }
    Ok(looping)
}

/// Refuses a message that the filter does not allow to be forwarded, if a recipient's address forwards. SMTP has one
/// reply for all, so the others do not get it either; the client can send it to them alone. With LMTP no filter is
/// asked.
pub(crate) fn check_forwarding_allowed(
    context: &DeliveryContext<'_>,
    instructions: &DeliveryInstructions,
    rcpts: &[AcceptedRecipient],
) -> Result<(), SmtpReply> {
    match &instructions.forwarding_refusal {
        Some(refused) if forwarding_domains(rcpts).next().is_some() => {
            count(&context.shared.metrics.junk_not_passed_on);
            Err(refused.clone())
        }
        _ => Ok(()),
    }
}

/// Finds the reverse paths for an outgoing message, and its signers. `octets` are the outgoing ones.
pub(crate) async fn prepare_outgoing(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    octets: &[u8],
    authentication: &SenderAuthentication,
    rcpts: &[AcceptedRecipient],
) -> Result<(ForwardReversePaths, MessageSigners), SmtpReply> {
    let reverse_paths = forward_reverse_paths(context, mail, octets, authentication, rcpts).await;
    let reverse_paths = reverse_paths.inspect_err(|refused| {
        if refused.enhanced == Some(EnhancedCode::NOT_AUTHORISED) && !refused.code.is_temporary() {
            count(&context.shared.metrics.impostors_refused);
        }
    })?;
    let signers = MessageSigners::find_signers(context, mail, octets, authentication, rcpts).await;
    Ok((
        reverse_paths,
        signers.map_err(|error| reply_to_error(&error))?,
    ))
}

/// Reverse paths for an outgoing message, or the reason why it may not be forwarded.
pub(crate) async fn forward_reverse_paths(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    octets: &[u8],
    authentication: &SenderAuthentication,
    rcpts: &[AcceptedRecipient],
) -> Result<ForwardReversePaths, SmtpReply> {
    let Some(outgoing) = &context.shared.outgoing else {
        return Ok(ForwardReversePaths::default());
    };
    let selector = ReversePathSelector {
        outgoing,
        sender: &mail.reverse_path,
        octets,
        authentication,
        hostname: context.trace.hostname,
        at: context.trace.at,
    };
    selector.select(rcpts).await
}

/// Refuses a binary message for other systems, few of which accept BDAT. Only signed parts remain binary: re-encoding
/// them would break the signature.
pub(crate) fn check_binary_relay(is_binary: bool, leaves: bool) -> Result<(), SmtpReply> {
    if !(is_binary && leaves) {
        return Ok(());
    }
    let text = "the message has binary parts: encode them for recipients on other systems";
    Err(SmtpReply::new(
        ReplyCode::TransactionFailed554,
        EnhancedCode::CONVERSION_UNSUPPORTED,
        text,
    ))
}

/// Enqueues a message for the recipients that the queue serves.
pub(super) async fn enqueue(
    context: &DeliveryContext<'_>,
    prepared: &PreparedDelivery,
    plan: &DeliveryPlan,
    queued: &[QueuedPart],
) -> Result<Enqueued, StoreError> {
    let Some(outgoing) = context
        .shared
        .outgoing
        .as_ref()
        .filter(|_| !queued.is_empty())
    else {
        return Ok(Enqueued::default());
    };
    let enqueuer = MessageEnqueuer {
        outgoing,
        builder: OutgoingMessageBuilder {
            mail: &prepared.mail,
            message: &prepared.message,
            trace: &context.trace,
            account: context.submitting_account(),
            lifetime: outgoing.dependencies.lifetime,
            release_at: context.release_at(),
        },
        fields: &prepared.added_fields,
        reverse_paths: &prepared.reverse_paths,
    };
    let recipients = queued.iter().map(|part| {
        let rcpt = &prepared.rcpts[part.rcpt];
        let addresses = part.deferred_copies.iter().filter_map(|copy| {
            let copy = &plan.recipients[*copy];
            let mut accounts = rcpt.resolved.targets.iter();
            let account = accounts.find(|account| account.account == copy.account)?;
            Some(account_address(account, copy))
        });
        OutgoingRecipient {
            rcpt,
            deferred_accounts: addresses.collect(),
        }
    });
    let recipients: Vec<OutgoingRecipient<'_>> = recipients.collect();
    let transmission = Transmission {
        key: prepared.key,
        begun: context.begun,
    };
    enqueuer.enqueue(&recipients, transmission).await
}

/// Address that leads to this account, and to the mailbox that the copy was for, if one can express that.
fn account_address(account: &LocalRecipient, copy: &MailboxRecipient) -> Address {
    let address = &account.address;
    let user = address.local.as_str();
    // The text behind the first separator would be read as the mailbox.
    let mailbox = copy
        .mailbox
        .as_ref()
        .filter(|_| !user.contains(SUBADDRESS_SEPARATOR));
    let detailed = mailbox.and_then(|mailbox| {
        let local = format!("{user}{SUBADDRESS_SEPARATOR}{}", mailbox.as_str());
        let escaped = local.replace('\\', "\\\\").replace('"', "\\\"");
        LocalPart::parse(&format!("\"{escaped}\"")).ok()
    });
    Address {
        local: detailed.unwrap_or_else(|| address.local.clone()),
        domain: address.domain.clone(),
    }
}
