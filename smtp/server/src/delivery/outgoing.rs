//! Outbound part of a delivery: the checks for remote recipients, and enqueueing.

use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    MailboxRecipient, StoreError, Transmission, meta::LocalRecipient, shard::JobHold,
};
use mailrook_types::{Address, LocalPart, RecipientDelimiters};

use super::{
    DeliveryContext, DeliveryPlan, decision::QueuedPart, preparation::PreparedDelivery,
    reply_to_error,
};
use crate::{
    metrics::count,
    outgoing::{
        DeferredCopy, Enqueued, ForwardReversePaths, MessageEnqueuer, MessageSigners,
        OutgoingMessageBuilder, OutgoingRecipient, ReversePathSelector, SigningBasis,
    },
    policy::{self, recipient::RemoteDelivery},
    transaction::AcceptedRecipient,
};

/// Separator of `user+mailbox` that the queue understands with any recipient delimiters.
const SUBADDRESS_SEPARATOR: char = '+';

/// Removes recipients whose address has already forwarded this message, and returns their replies.
/// If one reply covers all recipients, that reply is returned as the error.
pub(crate) fn exclude_looping(
    octets: &[u8],
    rcpts: &mut [AcceptedRecipient],
    service: SmtpServiceKind,
) -> Result<Vec<(usize, SmtpReply)>, SmtpReply> {
    let mut looping = Vec::new();
    let has_own_reply = service == SmtpServiceKind::Lmtp || rcpts.len() == 1;
    for (at, rcpt) in rcpts.iter_mut().enumerate() {
        let route = &rcpt.resolved;
        let checked = match (&route.remote, &route.external[..]) {
            (RemoteDelivery::Forwarded(_), _) => policy::check_forward(octets, &route.address),
            // Next to other recipients, the queue ends the loop with a bounce.
            (_, [only]) if has_own_reply && route.targets.is_empty() => {
                policy::check_backend(octets, &only.address)
            }
            _ => Ok(()),
        };
        if let Err(reply) = checked {
            if service != SmtpServiceKind::Lmtp {
                return Err(reply);
            }
            rcpt.exclude();
            looping.push((at, reply));
        }
    }
    Ok(looping)
}

/// Finds the reverse paths and signers for an outbound message. `octets` is the message as it will
/// be sent.
pub(crate) async fn prepare_outgoing(
    context: &DeliveryContext<'_>,
    mail: &MailCommand,
    octets: &[u8],
    basis: SigningBasis,
    authentication: &SenderAuthentication,
    rcpts: &[AcceptedRecipient],
) -> Result<(ForwardReversePaths, MessageSigners), SmtpReply> {
    let reverse_paths = forward_reverse_paths(context, mail, octets, authentication, rcpts).await;
    let reverse_paths = reverse_paths.inspect_err(|refused| {
        if refused.enhanced == Some(EnhancedCode::NOT_AUTHORISED) && !refused.code.is_temporary() {
            count(&context.shared.metrics.spoofed_rejected);
        }
    })?;
    let signers =
        MessageSigners::find_signers(context, mail, octets, basis, authentication, rcpts).await;
    Ok((reverse_paths, signers.map_err(|error| reply_to_error(&error))?))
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
        srs: &outgoing.srs_rewriter,
        sender: &mail.reverse_path,
        octets,
        authentication,
        hostname: context.trace.hostname,
        at: context.trace.at,
    };
    selector.select(rcpts).await
}

/// Rejects a binary message for remote recipients, because few hosts accept BDAT. Only signed parts
/// remain binary, since re-encoding them would break the signature.
pub(crate) fn check_binary_relay(is_binary: bool, leaves: bool) -> Result<(), SmtpReply> {
    if !(is_binary && leaves) {
        return Ok(());
    }
    let text = "the message has binary parts, which must be encoded for remote recipients";
    Err(SmtpReply::new(ReplyCode::TransactionFailed554, EnhancedCode::CONVERSION_UNSUPPORTED, text))
}

/// Enqueues a message for the recipients that the queue must deliver to, under `hold` if given.
pub(super) async fn enqueue(
    context: &DeliveryContext<'_>,
    prepared: &PreparedDelivery,
    plan: &DeliveryPlan,
    queued: &[QueuedPart],
    hold: Option<&JobHold>,
) -> Result<Enqueued, StoreError> {
    let Some(outgoing) = context.shared.outgoing.as_ref().filter(|_| !queued.is_empty()) else {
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
            custody: prepared.queued_custody(context).await,
            hold,
        },
        fields: &prepared.added_fields,
        reverse_paths: &prepared.reverse_paths,
        is_junk_for_all: prepared.is_junk_for_all,
        provenance: prepared.provenance,
    };
    let recipients = queued.iter().map(|part| {
        let rcpt = &prepared.rcpts[part.rcpt];
        let copies = part.deferred_copies.iter().filter_map(|copy| {
            let copy = &plan.recipients[*copy];
            let mut accounts = rcpt.resolved.targets.iter();
            let account = accounts.find(|account| account.account == copy.account)?;
            Some(DeferredCopy {
                account: copy.account,
                address: account_address(account, copy, &rcpt.resolved.address),
                is_junk: copy.instead_of.is_some(),
                is_junk_enforced: prepared.enforced_junk.contains(&copy.account),
                fields: prepared.fields_for(copy.account),
            })
        });
        OutgoingRecipient { rcpt, deferred_copies: copies.collect() }
    });
    let recipients: Vec<OutgoingRecipient<'_>> = recipients.collect();
    let transmission = Transmission { key: prepared.key, begun: context.begun };
    let enqueued = enqueuer.enqueue(&recipients, transmission).await?;
    crate::message_trace::note_queued(&recipients, context.release_at(), hold);
    Ok(enqueued)
}

/// Address that resolves to this account and, if a subaddress can express it, to the copy's target
/// mailbox.
fn account_address(account: &LocalRecipient, copy: &MailboxRecipient, named: &Address) -> Address {
    let address = &account.address;
    let user = address.local.as_str();
    // Scripts must find the detail after the delimiter that the sender used.
    if let (Some(detail), Some(mailbox)) = (&account.mailbox, &copy.mailbox)
        && detail.as_str().eq_ignore_ascii_case(mailbox.as_str())
        && named.local.delimiter_before(detail.as_str()).is_some_and(|c| c != SUBADDRESS_SEPARATOR)
        && RecipientDelimiters::ALL.users(&named.to_lowercase()).contains(&address.to_lowercase())
    {
        return named.clone();
    }
    // Text after the first separator would be parsed as the mailbox name.
    let mailbox = copy.mailbox.as_ref().filter(|_| !user.contains(SUBADDRESS_SEPARATOR));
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
