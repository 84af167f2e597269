//! Steps before a delivery: the filter's verdict, its changes, the checks of a submitted message, and the signatures.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use bytes::Bytes;
use mailrook_hooks::smtp_filter::{
    DeliveryInstructions, MessageVerdict, ReceivedMessage, SenderAuthentication,
};
use mailrook_rules::RuleIndex;
use mailrook_smtp_proto::{EnhancedCode, MailCommand, ReplyCode, RetParameter, SmtpReply};
use mailrook_store_api::{
    StoreError,
    budget::Reservation,
    shard::{Custody, DeduplicationKey, JobHold, MessageProvenance, SenderTrust},
};
use mailrook_types::{AccountId, ReversePath};

use super::{
    DeliveryContext, Discards,
    decision::has_remote_recipients,
    deduplication_key::{has_message_id, random_key},
    held::{HeldDestinations, hook_hold},
    homes, outgoing,
    restrictions::CopyRestrictions,
    rules::{AllowRules, MessageRules, RuleEffects},
    sender_account, sieve, suspension,
};
use crate::{
    envelope_changes::apply_envelope_changes,
    guarded_filter::GuardedFilterSession,
    header_addresses,
    message_buffer::MessageBuffer,
    message_preparation::{self, DeliverableMessage},
    metrics::add,
    outgoing::{ForwardReversePaths, MessageSigners, SigningBasis, separate_body},
    policy,
    server::SmtpServerState,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Message that the filter has accepted.
pub(super) struct JudgedMessage {
    mail: MailCommand,
    rcpts: Vec<AcceptedRecipient>,
    octets: Bytes,
    /// Recipients that were excluded because of a loop or a rule, with their replies.
    pub(super) looping: Vec<(usize, SmtpReply)>,
    /// Destinations that access rules put on hold.
    pub(super) held: HeldDestinations,
    enforced_junk: HashSet<AccountId>,
    rule_index: Option<Arc<RuleIndex>>,
    client: Option<IpAddr>,
    instructions: DeliveryInstructions,
}

/// Message that is ready for delivery, with its recipients.
pub(super) struct PreparedDelivery {
    pub(super) mail: MailCommand,
    pub(super) rcpts: Vec<AcceptedRecipient>,
    pub(super) message: DeliverableMessage,
    /// Deduplication key of the transmission, which is the same for a retry.
    pub(super) key: DeduplicationKey,
    /// Header fields added to all copies.
    pub(super) added_fields: Vec<u8>,
    /// Replacements of `added_fields` for individual accounts.
    account_fields: BTreeMap<AccountId, Vec<u8>>,
    pub(super) reverse_paths: ForwardReversePaths,
    pub(super) junk_accounts: Vec<AccountId>,
    /// Those of `junk_accounts` whose scripts may not file the copy elsewhere.
    pub(super) enforced_junk: HashSet<AccountId>,
    /// True if the message is treated as spam for users on external back ends.
    pub(super) is_junk_for_all: bool,
    pub(super) authentication: SenderAuthentication,
    pub(super) provenance: MessageProvenance,
    /// Custody as the recipients' scripts get it. See also [`Self::queued_custody`].
    pub(super) custody: Custody,
    /// Hold on all copies and journal reports, if a hook quarantined the message.
    pub(super) quarantine: Option<Box<JobHold>>,
    /// True if copies have been moved out of `rcpts` and queued on hold.
    pub(super) has_held_copies: bool,
    /// Header to return in a success DSN. Empty if none is requested.
    pub(super) report_header: Vec<u8>,
    pub(super) memory: Option<Reservation>,
}

impl PreparedDelivery {
    /// Returns the header fields added to an account's copy.
    pub(super) fn fields_for(&self, account: AccountId) -> &[u8] {
        let own = self.account_fields.get(&account);
        own.unwrap_or(&self.added_fields)
    }

    /// Returns the custody of the queued copies. A trusted client may send for a local account too,
    /// but most of its mail is stored at once, so its sender is looked up only here.
    pub(super) async fn queued_custody(&self, context: &DeliveryContext<'_>) -> Custody {
        let mut custody = self.custody.clone();
        custody.is_scheduled = context.release_at().is_some();
        if context.user.is_none() && self.authentication == SenderAuthentication::Trusted {
            custody.sender_account = sender_account::find(context, &self.mail.reverse_path).await;
        }
        custody
    }
}

/// Runs the filter on a received message. Returns `None` if the message is to be acknowledged and
/// discarded. An error applies to all recipients.
pub(super) async fn judge(
    context: &DeliveryContext<'_>,
    filter: &mut GuardedFilterSession,
    transaction: MailTransaction,
    octets: Bytes,
    discards: &mut Discards,
) -> Result<Option<JudgedMessage>, SmtpReply> {
    let trace = &context.trace;
    let MailTransaction {
        mail,
        recipients: mut rcpts,
        begun: _,
        earliest_begin: _,
        homes_revision,
        rules,
        journals: _,
        body: _,
    } = transaction;
    homes::follow_changes(context, homes_revision, &mut rcpts).await;
    let mut looping = outgoing::exclude_looping(&octets, &mut rcpts, trace.service)?;
    let rule_index = rules.index.clone();
    let client = filter.original_client(trace.ip, &octets);
    let rules = MessageRules::new(context, client, &rules, &mail.reverse_path, &octets).await;
    let rules = rules.map(|rules| rules.with_possible_clients(filter.possible_clients(&octets)));
    let allow_rules = rules.as_ref().map(|rules| AllowRules { rules, rcpts: &rcpts });
    let recipients = rcpts.iter().map(AcceptedRecipient::to_recipient_info);
    let received = ReceivedMessage {
        id: trace.id,
        mail: &mail,
        recipients: recipients.collect(),
        octets: octets.clone(),
        received: trace.at,
        exemptions: allow_rules.as_ref().map(|rules| rules as _),
    };
    let mut instructions = match Box::pin(filter.judge_message(received)).await {
        MessageVerdict::Deliver(instructions) => instructions,
        MessageVerdict::Refuse(reply) => return Err(reply),
        MessageVerdict::Discard(filter) => {
            // A discarded message is acknowledged and journaled, which takes a right to its authors.
            let fixed = fix_header(context, &octets, None);
            let current = fixed.as_ref().unwrap_or(&octets);
            Box::pin(message_preparation::check_authors(context, current)).await?;
            let is_outgoing = has_remote_recipients(&rcpts);
            suspension::check(context, &mail.reverse_path, current, is_outgoing).await?;
            for rcpt in &rcpts {
                discards.add_recipient(rcpt, &filter);
            }
            return Ok(None);
        }
    };
    if context.vouches_for(&mail.reverse_path) {
        instructions.authentication = SenderAuthentication::Trusted;
        instructions.forwarding_refusal = None;
    } else if context.is_first_hop() {
        instructions.authentication = SenderAuthentication::NotChecked;
    }
    let RuleEffects { held, enforced_junk } = match &rules {
        Some(rules) => {
            rules.apply(context, &mut rcpts, &mut instructions, &mut looping, discards)?
        }
        None => RuleEffects::default(),
    };
    Ok(Some(JudgedMessage {
        mail,
        rcpts,
        octets,
        looping,
        held,
        enforced_junk,
        rule_index,
        client,
        instructions,
    }))
}

/// Applies the filter's changes, then checks and prepares the message. An error applies to all
/// recipients.
pub(super) async fn prepare(
    context: &DeliveryContext<'_>,
    judged: JudgedMessage,
    memory: Reservation,
    held: &mut HeldDestinations,
    discards: &mut Discards,
) -> Result<PreparedDelivery, SmtpReply> {
    let JudgedMessage {
        mut mail,
        mut rcpts,
        octets,
        looping: _,
        held: _,
        enforced_junk,
        rule_index,
        client,
        mut instructions,
    } = judged;
    // A retry carries the original sender, regardless of what a filter changed.
    let sender = mail.reverse_path.clone();
    let has_message_id = has_message_id(&octets);
    let named = rcpts.len();
    apply_envelope_changes(context, &mut mail, &octets, &mut rcpts, &mut instructions, discards)
        .await?;
    let restrictions = CopyRestrictions {
        context,
        sender: &sender,
        client,
        octets: &octets,
        instructions: &instructions,
        rules: rule_index.as_deref(),
        named,
    };
    restrictions.stop_forwards(&mut rcpts, held, discards)?;
    restrictions.hold_failing_members(&rcpts, held).await;
    discards.forget_reached(&rcpts);
    let mut custody = Custody {
        sender_trust: policy::sender_trust(
            &mail.reverse_path,
            &octets,
            &instructions.authentication,
        ),
        sender_account: match context.user {
            Some(_) => sender_account::find(context, &mail.reverse_path).await,
            None => None,
        },
        ..Custody::default()
    };
    if is_passed_on(context, &sender).await {
        custody.sender_trust = SenderTrust::Unverified;
    }
    let is_forged = is_probably_forged(&instructions, custody.sender_trust);
    limit_reports(&mut mail, &mut rcpts, &instructions.authentication, is_forged);
    let wants_report = |rcpt: &AcceptedRecipient| rcpt.notify.is_some_and(|notify| notify.success);
    let report_header = match rcpts.iter().any(wants_report) {
        true => mailrook_sender::bounded_header(&octets).to_vec(),
        false => Vec::new(),
    };
    let changed = fix_header(context, &octets, instructions.replacement.take());
    let current = changed.as_ref().unwrap_or(&octets);
    let missing = message_preparation::check_submitted_header(context, &mail, current).await?;
    for fields in instructions.account_fields.values_mut() {
        fields.extend_from_slice(&missing);
    }
    let added_fields = [mem::take(&mut instructions.header_fields), missing].concat();
    let is_outgoing = has_remote_recipients(&rcpts);
    suspension::check(context, &mail.reverse_path, current, is_outgoing).await?;
    let basis = SigningBasis::of(context, &mail.reverse_path, current);
    let (reverse_paths, signers) = match is_outgoing {
        true => {
            let checked = &instructions.authentication;
            outgoing::prepare_outgoing(context, &mail, current, basis, checked, &rcpts).await?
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
    let provenance =
        sieve::provenance(context, &mail.reverse_path, &instructions, message.is_binary, basis);
    Ok(PreparedDelivery {
        key,
        provenance,
        custody,
        quarantine: (instructions.quarantine).map(|hooks| Box::new(hook_hold(context, &hooks))),
        has_held_copies: false,
        authentication: instructions.authentication,
        mail,
        rcpts,
        message,
        added_fields,
        account_fields: instructions.account_fields,
        reverse_paths,
        junk_accounts: instructions.junk_accounts,
        enforced_junk,
        is_junk_for_all: instructions.is_junk_for_all,
        report_header,
        memory: Some(memory),
    })
}

/// Takes the message data out of the transaction and checks it.
pub(super) async fn take_body(
    shared: &SmtpServerState,
    body: Option<MessageBuffer>,
) -> Result<(Bytes, Reservation), SmtpReply> {
    let body = body.ok_or_else(|| {
        policy::store_unreachable(&StoreError::Internal(
            "end of data without a message in progress".to_owned(),
        ))
    })?;
    let Ok((octets, memory)) = body.finish().await else {
        let text = "too much mail in flight, try again later";
        return Err(SmtpReply::new(
            ReplyCode::InsufficientStorage452,
            EnhancedCode::SYSTEM_FULL,
            text,
        ));
    };
    policy::check_loop(&octets, &shared.settings.hostname)?;
    add(&shared.metrics.octets_received, octets.len() as u64);
    Ok((Bytes::from(octets), memory))
}

/// True if a client of this site passes on mail from a sender that nobody has authenticated, who
/// must get no bounce. An MTA's senders in the hosted domains are taken for its users.
async fn is_passed_on(context: &DeliveryContext<'_>, sender: &ReversePath) -> bool {
    let ReversePath::Address(address) = sender else {
        return false;
    };
    if let Some(program) = context.program {
        return context.user.is_none() && !program.is_sender_allowed(address);
    }
    let directory = &context.shared.dependencies.directory;
    context.user.is_some()
        && !context.vouches_for(sender)
        && !matches!(directory.has_domain(&address.domain).await, Ok(true))
}

/// True if no host may send a DSN for the message: it is spam, or fails SPF.
///
/// Forwarded mail fails SPF too, and may bounce if its sender is the authenticated author.
fn is_probably_forged(instructions: &DeliveryInstructions, trust: SenderTrust) -> bool {
    instructions.suppress_reports
        || policy::fails_spf(&instructions.authentication) && trust != SenderTrust::Trusted
}

/// Limits the DSNs that are sent if the envelope sender may be spoofed.
fn limit_reports(
    mail: &mut MailCommand,
    rcpts: &mut [AcceptedRecipient],
    authentication: &SenderAuthentication,
    is_forged: bool,
) {
    if is_forged {
        rcpts.iter_mut().for_each(AcceptedRecipient::disable_reports);
    }
    if !policy::is_sender_authenticated(&mail.reverse_path, authentication) {
        rcpts.iter_mut().for_each(AcceptedRecipient::report_failures_only);
        // Otherwise anyone could use a bounce to send arbitrary content to a third party.
        mail.ret = Some(RetParameter::Headers);
    }
}

/// Qualifies and rewrites addresses in the header, and separates the header from the body.
/// `replacement` is the filter's version of the message. Returns `None` if nothing changed.
pub(super) fn fix_header(
    context: &DeliveryContext<'_>,
    octets: &Bytes,
    replacement: Option<Bytes>,
) -> Option<Bytes> {
    let mut changed = replacement;
    if let Some(permission) = context.permission.or(context.program) {
        let current = changed.as_ref().unwrap_or(octets);
        changed = header_addresses::qualify_addresses(current, permission).or(changed);
    }
    if context.user.is_some() {
        let current = changed.as_ref().unwrap_or(octets);
        let rules = &context.shared.settings.rewrite_rules;
        changed = header_addresses::rewrite_senders(current, rules).or(changed);
    }
    // Runs after the rewrite rules, which may refer to this machine's name.
    if let Some(permission) = context.permission.or(context.program) {
        let (current, settings) = (changed.as_ref().unwrap_or(octets), &context.shared.settings);
        changed =
            header_addresses::qualify_machine_names(current, permission, settings).or(changed);
    }
    let current = changed.as_ref().unwrap_or(octets);
    separate_body(current, context.is_first_hop()).or(changed)
}
