//! Delivers a received message and produces the replies for its recipients.
//!
//! The message is prepared once. Each account gets one copy with its own header fields, however
//! many recipients resolve to it. A reply is sent only after the store has committed. A retry after
//! a lost acknowledgement is recognised by its key (`deduplication_key`), and adds nothing to
//! mailboxes that already have the message.
//!
//! Mail from another MTA is delivered to local mailboxes first and then queued for remote
//! recipients (`outgoing`), because the MTA retries until both steps succeed. A mail client may
//! never retry, so its mail is queued first. If queueing fails, no recipient has the message; if it
//! succeeds, the queue can also take over the local copies that fail.
//!
//! The steps: `preparation` filters, checks and prepares the message, `copies` delivers it to local
//! accounts through their Sieve scripts, `decision` determines the replies and what is left to the queue, and `outgoing`
//! enqueues that part.
//!
//! SMTP has one reply for all recipients. If delivery to any of them fails temporarily, the reply
//! is 4yz, and the client's retry delivers the missing copies.

mod copies;
mod correspondents;
mod decision;
pub(crate) mod deduplication_key;
mod discards;
mod held;
mod homes;
mod inbound_fallback;
pub(crate) mod outgoing;
mod preparation;
mod replies;
mod restrictions;
mod rules;
mod sender_account;
mod sieve;
mod suspension;

use std::mem;

use mailrook_smtp_proto::{HelloName, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    OperationTracker, StoreError, TransmissionBegin,
    meta::LoginAccount,
    shard::{DeliveryAckConfirmation, EnqueueAckConfirmation},
};
use mailrook_types::{AccountId, ReversePath, Timestamp};

pub(crate) use self::{
    copies::{CopyOutcomes, DeliveryPlan, send},
    discards::Discards,
    held::check_quarantine,
    replies::reply_to_error,
};
use self::{
    copies::{count_copies, deliver_locally, hold, reject_larger_than_quota},
    correspondents::Correspondents,
    decision::{DeliveryConditions, DeliveryDecision, is_delivered, remote_parts},
    preparation::{judge, prepare, take_body},
    replies::stored_reply,
};
use crate::{
    client_rights::ClientRights,
    direct_submission::DirectDelivery,
    guarded_filter::GuardedFilterSession,
    journal::{self, JournalEntry},
    policy,
    relay_permission::RelayPermission,
    report_delivery::{ReportConfirmations, SuccessDsn, send_report},
    server::SmtpServerState,
    success_dsn,
    trace::TraceInfo,
    transaction::MailTransaction,
};

/// SMTP replies for a message, and the mailbox deliveries that they acknowledge.
pub(crate) struct DeliveryReplies {
    /// One reply for each recipient, in order.
    pub(crate) replies: Vec<SmtpReply>,
    /// Indices of the recipients for which the message was a retry, so that nothing was stored.
    pub(crate) retried: Vec<usize>,
    /// Delivered copies that the replies acknowledge.
    pub(crate) acknowledged: Vec<DeliveryAckConfirmation>,
    /// Queued messages that the replies acknowledge.
    pub(crate) acknowledged_queued: Vec<EnqueueAckConfirmation>,
    /// True if the piggybacked confirmations have reached the store.
    pub(crate) confirmations_stored: bool,
}

/// Session and client that a message belongs to.
#[derive(Clone)]
pub(crate) struct DeliveryContext<'a> {
    pub(crate) shared: &'a SmtpServerState,
    /// Authenticated user.
    pub(crate) user: Option<&'a LoginAccount>,
    /// Relay permission that replaces authentication. `user` is then its pseudo account, which has
    /// no mailbox.
    pub(crate) permission: Option<&'a RelayPermission>,
    /// Rights of the client. If there is no `user`, the message is outside them.
    pub(crate) rights: Option<&'a ClientRights>,
    /// Permission of a local program, even if the message is outside it.
    pub(crate) program: Option<&'a RelayPermission>,
    pub(crate) hello: Option<&'a HelloName>,
    /// Start time of the transmission.
    pub(crate) begun: TransmissionBegin,
    /// Parameters of a direct submission, whose user authenticated outside SMTP.
    pub(crate) direct: Option<&'a DirectDelivery>,
    pub(crate) trace: TraceInfo<'a>,
}

impl<'a> DeliveryContext<'a> {
    /// The authenticated user, excluding the pseudo account of a relay permission.
    pub(crate) fn logged_in(&self) -> Option<&'a LoginAccount> {
        self.user.filter(|_| self.permission.is_none())
    }

    /// Account for the queued envelope: the user's, or a local program's pseudo account, which routes its bounces.
    pub(crate) fn submitting_account(&self) -> Option<AccountId> {
        let is_device = self.permission.is_some_and(|permission| !permission.is_for_programs());
        self.user.filter(|_| !is_device).map(|user| user.record.id)
    }

    /// True if the client may send to remote recipients.
    pub(crate) fn may_relay(&self) -> bool {
        self.user.is_some() && self.rights.is_none_or(|rights| rights.may_relay)
    }

    /// True if the message is submitted, and its sender is the client's own.
    pub(crate) fn vouches_for(&self, sender: &ReversePath) -> bool {
        let is_foreign = |rights: &ClientRights| rights.is_foreign(sender, self.logged_in());
        self.user.is_some() && !self.rights.is_some_and(is_foreign)
    }

    /// True if this server is the first to handle the message, and so completes its header.
    pub(crate) fn is_first_hop(&self) -> bool {
        self.user.is_some() || self.program.is_some()
    }

    /// Earliest time at which the message may be delivered.
    pub(crate) fn release_at(&self) -> Option<Timestamp> {
        self.direct.and_then(|direct| direct.release_at)
    }

    fn conditions(&self, has_held_copies: bool, named: usize) -> DeliveryConditions<'_> {
        let service = self.trace.service;
        DeliveryConditions {
            id: self.trace.id,
            service,
            has_queue: self.shared.outgoing.is_some(),
            is_mail_program: self.permission.is_some() || service == SmtpServiceKind::Submission,
            has_held_copies,
            named,
        }
    }
}

/// Delivers a message. `sequence` is the session's operation sequence; it is replaced if an
/// operation got no response from the store. `confirmed` is piggybacked on the delivery.
pub(crate) async fn deliver(
    context: &DeliveryContext<'_>,
    filter: &mut GuardedFilterSession,
    sequence: &mut Option<OperationTracker>,
    transaction: MailTransaction,
    confirmed: Vec<DeliveryAckConfirmation>,
) -> DeliveryReplies {
    let rcpts = transaction.recipients.len();
    let verdict = try_deliver(context, filter, sequence, transaction, confirmed)
        .await
        .map_err(|refusal| filter.soften_denial(refusal))
        .unwrap_or_else(|refusal| DeliveryReplies::replies_only(vec![refusal; rcpts]));
    let is_taken = verdict.replies.iter().any(|reply| !reply.code.is_failure());
    if let (Some(user), Some(outgoing), true) = (context.user, &context.shared.outgoing, is_taken) {
        outgoing.sending_counters.count_message(user.record.id, rcpts);
    }
    verdict
}

/// Delivers a message. An error applies to all recipients.
async fn try_deliver(
    context: &DeliveryContext<'_>,
    filter: &mut GuardedFilterSession,
    sequence: &mut Option<OperationTracker>,
    mut transaction: MailTransaction,
    confirmed: Vec<DeliveryAckConfirmation>,
) -> Result<DeliveryReplies, SmtpReply> {
    let DeliveryContext { shared, trace, .. } = context;
    let named = transaction.recipients.len();
    policy::srs_probe::check_message(&transaction.recipients)?;
    let (octets, memory) = take_body(shared, transaction.body.take()).await?;
    let inbound = match context.user {
        Some(_) => {
            Box::pin(inbound_fallback::apply(context, filter, &mut transaction, &octets)).await?
        }
        None => None,
    };
    let context = inbound.as_ref().unwrap_or(context);
    let entry = JournalEntry::capture(&transaction, &octets)?;
    let has_journals = entry.is_some();
    let correspondents = Correspondents::of(context, &transaction, &octets);
    let mut discards = Discards::default();
    let judged = judge(context, filter, transaction, octets, &mut discards);
    let Some(mut judged) = judged.await? else {
        let acknowledged_queued = journal::write(context, entry, &[], b"", None).await?;
        discards.trace();
        let replies = vec![stored_reply(trace.id); named];
        return Ok(DeliveryReplies {
            acknowledged_queued,
            ..DeliveryReplies::replies_only(replies)
        });
    };
    let mut looping = mem::take(&mut judged.looping);
    let mut held = mem::take(&mut judged.held);
    let mut prepared = prepare(context, judged, memory, &mut held, &mut discards).await?;
    if let Some(hold) = &prepared.quarantine {
        held = held::hold_all(&prepared.rcpts, hold);
    }
    if !held.is_empty() || prepared.quarantine.is_some() {
        let checked = held::check_room(context, &mut prepared, &held, &mut looping);
        Box::pin(checked).await?;
    }

    if let Some(direct) = context.direct {
        direct.pass_fence().await?;
    }
    shared.closing_sessions.wait_until_decided(&prepared.key).await;
    let (fields, quarantine) = (&prepared.added_fields, prepared.quarantine.as_deref());
    let journaled = journal::write(context, entry, &prepared.rcpts, fields, quarantine).await?;
    let mut enqueued = held::enqueue_held(context, &mut prepared, &held).await?;
    let mut plan = DeliveryPlan::new(&prepared, trace);
    let mailstore = &*shared.dependencies.mailstore;
    mailstore.resolve_subaddresses(&mut plan.recipients).await;
    plan.redirect_to_junk(shared, &prepared.junk_accounts).await;
    let conditions = context.conditions(prepared.has_held_copies, named);
    let queues_first = conditions.is_mail_program && context.release_at().is_none();
    if queues_first {
        let remote = remote_parts(&prepared.rcpts);
        let queued = outgoing::enqueue(context, &prepared, &plan, &remote, None).await;
        enqueued = enqueued.merge(queued.map_err(|error| reply_to_error(&error))?);
    }
    let took_along = !confirmed.is_empty() && !plan.recipients.is_empty();
    let key = prepared.key;
    let outcomes = match context.release_at() {
        None => deliver_locally(context, sequence, &plan, &prepared, confirmed).await,
        // The queue delivers to all recipients at the release time.
        Some(_) => hold(&plan),
    };
    count_copies(shared, &outcomes);

    let mut decision = DeliveryDecision::new(conditions, &prepared.rcpts, &plan, &outcomes);
    let replies = &mut decision.replies;
    reject_larger_than_quota(mailstore, &prepared, &plan, &outcomes, replies).await;
    if queues_first {
        decision.queued.retain(|part| !part.deferred_copies.is_empty());
    }
    match outgoing::enqueue(context, &prepared, &plan, &decision.queued, None).await {
        Ok(queued) => enqueued = enqueued.merge(queued),
        Err(error) => decision.refuse_queued(conditions, &reply_to_error(&error)),
    }
    for (at, reply) in looping {
        decision.replies[at] = reply;
    }
    decision.answer_for_added(&prepared.rcpts, named);
    let retried = decision.retried_recipients(&plan, &outcomes, enqueued.has_new_message);
    let mut acknowledged_queued = enqueued.confirmations;
    if decision.replies.iter().all(|reply| reply.code.is_failure()) {
        let is_partial = !acknowledged_queued.is_empty() || outcomes.iter().any(is_delivered);
        if is_partial && context.direct.is_some() {
            return Err(partly_sent_reply());
        }
        // The queued part must stay unconfirmed, so that the retry is deduplicated.
        acknowledged_queued.clear();
    }
    drop(prepared.memory.take());
    let mut acknowledged = decision.acknowledged_copies(&plan, &outcomes, key);
    let is_done = |rcpt: usize| decision.is_fully_delivered[rcpt];
    let reported = success_dsn::reportable_recipients(&prepared.rcpts, &decision.replies, is_done);
    let mut report = ReportConfirmations::default();
    if !reported.is_empty() {
        // If this fails, the client retries: the delivered copies are deduplicated, and the DSN is
        // sent then.
        let dsn = SuccessDsn {
            mail: &prepared.mail,
            reported: &reported,
            header: &prepared.report_header,
            message_key: key,
            sender_account: prepared.queued_custody(context).await.sender_account,
            has_journals,
        };
        let sent = send_report(context, sequence, &dsn).await;
        report = sent.map_err(|error| match context.direct {
            Some(_) => partly_sent_reply(),
            None => reply_to_error(&error),
        })?;
    }
    acknowledged.extend(report.copy);
    acknowledged_queued.extend(report.queued);
    let mut replies = decision.replies;
    // The client expects no replies for recipients that a filter added.
    replies.truncate(named);
    correspondents.record(context, &replies);
    if replies.iter().any(|reply| !reply.code.is_failure()) {
        discards.trace();
    }
    // After a deferral, the reports stay unconfirmed, so that the retry adds none.
    if !replies.iter().any(|reply| reply.code.is_temporary()) {
        acknowledged_queued.extend(journaled);
    }
    Ok(DeliveryReplies {
        replies,
        retried,
        acknowledged,
        acknowledged_queued,
        // An unreachable shard may be the one that the confirmations were for.
        confirmations_stored: took_along && outcomes.iter().all(Result::is_ok),
    })
}

/// Reply to a direct submission that failed after some recipients got the message. A rejection
/// would tell a JMAP client that nothing was sent; this reply makes it retry with the same key.
fn partly_sent_reply() -> SmtpReply {
    let text = "a submission was only partly stored";
    reply_to_error(&StoreError::Unavailable(text.to_owned()))
}

impl DeliveryReplies {
    /// Builds a result from SMTP replies alone, without any mailbox deliveries to acknowledge.
    fn replies_only(replies: Vec<SmtpReply>) -> DeliveryReplies {
        DeliveryReplies {
            replies,
            retried: Vec::new(),
            acknowledged: Vec::new(),
            acknowledged_queued: Vec::new(),
            confirmations_stored: false,
        }
    }
}
