//! Steps before a delivery: the filter's verdict, its changes, the checks of a submitted message, and the signatures.

use std::mem;

use bytes::Bytes;
use mailrook_mail_filter::{
    DeliveryInstructions, MessageVerdict, ReceivedMessage, SenderAuthentication,
};
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, RetParameter, SmtpReply};
use mailrook_store_api::{StoreError, shard::DeduplicationKey};
use mailrook_types::AccountId;

use super::{
    DeliveryContext,
    decision::has_remote_recipients,
    deduplication_key::{has_message_id, random_key},
    outgoing,
};
use crate::{
    envelope_changes::apply_envelope_changes,
    guarded_filter::GuardedFilterSession,
    header_addresses,
    memory_budget::MemoryReservation,
    message_buffer::MessageBuffer,
    message_preparation::{self, DeliverableMessage},
    metrics::add,
    outgoing::{ForwardReversePaths, MessageSigners, separate_body},
    policy,
    server::SmtpServerState,
    success_dsn,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Message that the filter has accepted.
pub(super) struct JudgedMessage {
    mail: MailCommand,
    rcpts: Vec<AcceptedRecipient>,
    octets: Bytes,
    memory: Option<MemoryReservation>,
    /// Recipients that were excluded because of a loop, with their replies.
    pub(super) looping: Vec<(usize, SmtpReply)>,
    instructions: DeliveryInstructions,
}

/// Message that is ready for delivery, with its recipients.
pub(super) struct PreparedDelivery {
    pub(super) mail: MailCommand,
    pub(super) rcpts: Vec<AcceptedRecipient>,
    pub(super) message: DeliverableMessage,
    /// Key that identifies the transmission, also when the client sends the message again.
    pub(super) key: DeduplicationKey,
    /// Header fields that we add to all copies.
    pub(super) added_fields: Vec<u8>,
    pub(super) reverse_paths: ForwardReversePaths,
    pub(super) junk_accounts: Vec<AccountId>,
    /// Header for a report of success. Empty if none is wanted.
    pub(super) report_header: Vec<u8>,
    pub(super) memory: Option<MemoryReservation>,
}

/// Has a received message judged by the filter. `None` if it is to be acknowledged and dropped. An error refuses it for
/// all recipients.
pub(super) async fn judge(
    context: &DeliveryContext<'_>,
    filter: &mut GuardedFilterSession,
    transaction: MailTransaction,
) -> Result<Option<JudgedMessage>, SmtpReply> {
    let trace = &context.trace;
    let MailTransaction {
        mail,
        recipients: mut rcpts,
        begun: _,
        earliest_begin: _,
        body,
    } = transaction;
    let (octets, memory) = take_body(context.shared, body)?;
    let looping = outgoing::exclude_looping(&octets, &mut rcpts, trace.service)?;
    let recipients = rcpts.iter().map(AcceptedRecipient::to_recipient_info);
    let received = ReceivedMessage {
        id: trace.id,
        mail: &mail,
        recipients: recipients.collect(),
        octets: octets.clone(),
        received: trace.at,
    };
    let mut instructions = match Box::pin(filter.judge_message(received)).await {
        MessageVerdict::Deliver(instructions) => instructions,
        MessageVerdict::Refuse(reply) => return Err(reply),
        MessageVerdict::Discard => return Ok(None),
    };
    if context.user.is_some() {
        instructions.authentication = SenderAuthentication::Trusted;
        instructions.forwarding_refusal = None;
    }
    Ok(Some(JudgedMessage {
        mail,
        rcpts,
        octets,
        memory,
        looping,
        instructions,
    }))
}

/// Applies the filter's changes, checks the message and prepares it. An error refuses it for all recipients.
pub(super) async fn prepare(
    context: &DeliveryContext<'_>,
    judged: JudgedMessage,
) -> Result<PreparedDelivery, SmtpReply> {
    let JudgedMessage {
        mut mail,
        mut rcpts,
        octets,
        memory,
        looping: _,
        mut instructions,
    } = judged;
    // The client repeats the message with the original sender, whatever a filter changed.
    let sender = mail.reverse_path.clone();
    let has_message_id = has_message_id(&octets);
    apply_envelope_changes(context, &mut mail, &octets, &mut rcpts, &mut instructions).await?;
    outgoing::check_forwarding_allowed(context, &instructions, &rcpts)?;
    limit_reports(&mut mail, &mut rcpts, &instructions);
    let wants_report = |rcpt: &AcceptedRecipient| rcpt.notify.is_some_and(|notify| notify.success);
    let report_header = match rcpts.iter().any(wants_report) {
        true => success_dsn::bounded_header(&octets),
        false => Vec::new(),
    };
    let changed = fix_header(context, &octets, instructions.replacement.take());
    let current = changed.as_ref().unwrap_or(&octets);
    let missing = message_preparation::check_submitted_header(context, &mail, current).await?;
    let added_fields = [mem::take(&mut instructions.header_fields), missing].concat();
    let is_outgoing = has_remote_recipients(&rcpts);
    let (reverse_paths, signers) = match is_outgoing {
        true => {
            let authentication = &instructions.authentication;
            outgoing::prepare_outgoing(context, &mail, current, authentication, &rcpts).await?
        }
        false => (ForwardReversePaths::default(), MessageSigners::default()),
    };
    let message = message_preparation::prepare_message(
        context,
        &mail,
        octets,
        changed,
        &added_fields,
        signers,
    );
    let message = message.await?;
    outgoing::check_binary_relay(message.is_binary, is_outgoing)?;
    let key = match context.direct {
        Some(direct) => direct.key,
        None if has_message_id => {
            DeduplicationKey::from_transmission(&sender, &message.received_hash)
        }
        None => random_key().map_err(|error| policy::store_unreachable(&error))?,
    };
    Ok(PreparedDelivery {
        key,
        mail,
        rcpts,
        message,
        added_fields,
        reverse_paths,
        junk_accounts: instructions.junk_accounts,
        report_header,
        memory,
    })
}

/// Takes the text out of the transaction and checks it.
fn take_body(
    shared: &SmtpServerState,
    body: Option<MessageBuffer>,
) -> Result<(Bytes, Option<MemoryReservation>), SmtpReply> {
    let body = body.ok_or_else(|| {
        policy::store_unreachable(&StoreError::Internal(
            "a message ended that had not begun".to_owned(),
        ))
    })?;
    if body.is_out_of_memory() {
        let text = "too much mail is under way here, try again later";
        return Err(SmtpReply::new(
            ReplyCode::InsufficientStorage452,
            EnhancedCode::SYSTEM_FULL,
            text,
        ));
    }
    policy::check_loop(body.octets(), &shared.settings.hostname)?;
    let (octets, memory) = body.into_parts();
    add(&shared.metrics.octets_received, octets.len() as u64);
    Ok((Bytes::from(octets), memory))
}

/// Limits reports to a sender who may be forged.
fn limit_reports(
    mail: &mut MailCommand,
    rcpts: &mut [AcceptedRecipient],
    instructions: &DeliveryInstructions,
) {
    if instructions.suppress_reports {
        rcpts
            .iter_mut()
            .for_each(AcceptedRecipient::disable_reports);
    }
    if !policy::is_sender_authenticated(&mail.reverse_path, &instructions.authentication) {
        rcpts
            .iter_mut()
            .for_each(AcceptedRecipient::report_failures_only);
        // Otherwise anybody could have us send a text to a stranger, as a message that has failed.
        mail.ret = Some(RetParameter::Headers);
    }
}

/// Completes and rewrites addresses in the header, and separates it from the text. `replacement` is the filter's version
/// of the message. `None` if nothing has changed.
fn fix_header(
    context: &DeliveryContext<'_>,
    octets: &Bytes,
    replacement: Option<Bytes>,
) -> Option<Bytes> {
    let mut changed = replacement;
    if let Some(permission) = context.permission {
        let current = changed.as_ref().unwrap_or(octets);
        changed = header_addresses::qualify_addresses(current, permission).or(changed);
    }
    if context.user.is_some() {
        let current = changed.as_ref().unwrap_or(octets);
        let rules = &context.shared.settings.rewrite_rules;
        changed = header_addresses::rewrite_senders(current, rules).or(changed);
    }
    // After the rewrite rules, which may name this machine.
    if let Some(permission) = context.permission {
        let (current, settings) = (changed.as_ref().unwrap_or(octets), &context.shared.settings);
        changed =
            header_addresses::qualify_machine_names(current, permission, settings).or(changed);
    }
    let current = changed.as_ref().unwrap_or(octets);
    separate_body(current, context.user.is_some()).or(changed)
}
