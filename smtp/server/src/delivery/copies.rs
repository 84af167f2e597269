//! Copies of a message for local accounts, and their delivery to the store.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use futures::future::join_all;
use mailrook_sender::junk_mailbox_name;
use mailrook_sieve_delivery::{IncomingMail, IncomingRecipient, SPAM_FLAG, delivery_prefix};
use mailrook_smtp_proto::SmtpReply;
use mailrook_store_api::{
    DeliveryRequest, MailboxRecipient, Mailstore, OperationTracker, StoreError,
    shard::{CommandRefusal, DeliveryAckConfirmation, DeliveryOutcome},
};
use mailrook_types::{AccountId, Flags, MailboxName};

use super::{DeliveryContext, preparation::PreparedDelivery, sieve};
use crate::{metrics::count, policy, server::SmtpServerState, trace::TraceInfo};

/// Result of each mailbox delivery, in the order of the [`DeliveryPlan`].
pub(crate) type CopyOutcomes = Vec<Result<DeliveryOutcome, StoreError>>;

/// Mailbox copies of a message to deliver, and their mapping to the RCPT commands.
pub(crate) struct DeliveryPlan {
    pub(crate) recipients: Vec<MailboxRecipient>,
    pub(crate) copies_of_rcpt: Vec<Vec<usize>>,
}

impl DeliveryPlan {
    /// Plans one copy per account.
    pub(super) fn new(prepared: &PreparedDelivery, trace: &TraceInfo<'_>) -> DeliveryPlan {
        let (rcpts, reverse_path) = (&prepared.rcpts, &prepared.mail.reverse_path);
        let mut plan = DeliveryPlan {
            recipients: Vec::new(),
            copies_of_rcpt: Vec::with_capacity(rcpts.len()),
        };
        let mut known: HashMap<AccountId, usize> = HashMap::new();
        for rcpt in rcpts {
            // A copy names only its own recipient, so that others stay hidden.
            let to = &rcpt.resolved.address;
            let received = trace.received_field(Some(to));
            let mut targets = Vec::with_capacity(rcpt.resolved.targets.len());
            for target in &rcpt.resolved.targets {
                targets.push(*known.entry(target.account).or_insert_with(|| {
                    let added = [received.as_bytes(), prepared.fields_for(target.account)];
                    plan.recipients.push(MailboxRecipient {
                        account: target.account,
                        mailbox: target.mailbox.clone(),
                        instead_of: None,
                        prefix: delivery_prefix(reverse_path, to, &target.address, &added).into(),
                        flags: Flags::default(),
                    });
                    plan.recipients.len() - 1
                }));
            }
            plan.copies_of_rcpt.push(targets);
        }
        plan
    }

    /// Flags the copies for these accounts as spam, and redirects them to Junk, even if a subaddress
    /// named another mailbox.
    pub(super) async fn redirect_to_junk(
        &mut self,
        shared: &SmtpServerState,
        accounts: &[AccountId],
    ) {
        let accounts: HashSet<&AccountId> = accounts.iter().collect();
        let mailstore = &*shared.dependencies.mailstore;
        let copies = self.recipients.iter_mut();
        let junk = copies.filter(|copy| accounts.contains(&copy.account));
        join_all(junk.map(async |copy| {
            let junk = junk_mailbox_name(mailstore, copy.account).await;
            let asked = mem::replace(&mut copy.mailbox, junk);
            copy.instead_of = asked.or_else(|| Some(MailboxName::inbox()));
            copy.prefix = Bytes::from([&copy.prefix[..], SPAM_FLAG].concat());
            count(&shared.metrics.copies_junk);
        }))
        .await;
    }
}

/// Delivers the copies for local accounts.
pub(super) async fn deliver_locally(
    context: &DeliveryContext<'_>,
    sequence: &mut Option<OperationTracker>,
    plan: &DeliveryPlan,
    prepared: &PreparedDelivery,
    confirmed: Vec<DeliveryAckConfirmation>,
) -> CopyOutcomes {
    let accounts = plan.recipients.len();
    if accounts == 0 {
        return Vec::new();
    }
    let delivery = DeliveryRequest {
        message: Arc::clone(&prepared.message.prepared),
        received: context.trace.at,
        key: Some(prepared.key),
        begun: Some(context.begun),
        recipients: plan.recipients.clone(),
        confirmed_acks: confirmed,
    };
    let mail = sieve::incoming_mail(context, prepared);
    let others = sieve::other_recipients(&prepared.rcpts, plan);
    let recipients = sieve::incoming_recipients(context.trace.service, prepared, plan, &others);
    match send(context.shared, sequence, delivery, &mail, &recipients).await {
        Ok(outcomes) if outcomes.len() == accounts => outcomes,
        Ok(_) => vec![
            Err(StoreError::Internal(
                "the store returned the wrong number of results".to_owned()
            ));
            accounts
        ],
        Err(error) => vec![Err(error); accounts],
    }
}

/// Turns the deferral of a message's only copy into a rejection if the message is larger than the
/// account's entire quota. The store reports both cases as over quota.
pub(super) async fn reject_larger_than_quota(
    mailstore: &dyn Mailstore,
    prepared: &PreparedDelivery,
    plan: &DeliveryPlan,
    outcomes: &CopyOutcomes,
    replies: &mut [SmtpReply],
) {
    let [Ok(DeliveryOutcome::Refused(CommandRefusal::OverQuota))] = outcomes.as_slice() else {
        return;
    };
    let prefixes = plan.recipients.iter().map(|copy| copy.prefix.len() as u64);
    let size = u64::from(prepared.message.prepared.size()) + prefixes.sum::<u64>();
    for (reply, rcpt) in replies.iter_mut().zip(&prepared.rcpts) {
        // A copy that is left to the queue has a positive reply.
        if !reply.code.is_temporary() || rcpt.resolved.targets.is_empty() {
            continue;
        }
        // The recipients share the account, but each reply names its own address.
        match policy::quota::check_address(mailstore, &rcpt.resolved, size, false).await {
            Err(rejection) if !rejection.code.is_temporary() => *reply = rejection,
            // The deferral also stands if the quota cannot be read.
            _ => return,
        }
    }
}

/// Returns the outcomes for mailbox copies that the queue will deliver later.
pub(super) fn hold(plan: &DeliveryPlan) -> CopyOutcomes {
    let held = |_: &_| Err(StoreError::Unavailable("held until its scheduled time".to_owned()));
    plan.recipients.iter().map(held).collect()
}

/// Delivers through the recipients' scripts, within the session's operation sequence.
pub(crate) async fn send(
    shared: &SmtpServerState,
    sequence: &mut Option<OperationTracker>,
    delivery: DeliveryRequest,
    mail: &IncomingMail<'_>,
    recipients: &[IncomingRecipient<'_>],
) -> Result<CopyOutcomes, StoreError> {
    let mailstore = &*shared.dependencies.mailstore;
    let mut session_sequence = match sequence.take() {
        Some(sequence) => sequence,
        None => mailstore.open_operation_sequence().await?,
    };
    let outcomes = match &shared.dependencies.sieve {
        Some(sieve) => sieve.deliver(&mut session_sequence, delivery, mail, recipients).await?,
        None => mailstore.deliver(&mut session_sequence, delivery).await?,
    };
    // An operation without a response blocks its sequence, so the next message uses a new one.
    if outcomes.iter().all(Result::is_ok) {
        *sequence = Some(session_sequence);
    }
    Ok(outcomes)
}

/// Counts the results in the metrics.
pub(super) fn count_copies(shared: &SmtpServerState, outcomes: &CopyOutcomes) {
    for outcome in outcomes {
        match outcome {
            Ok(DeliveryOutcome::Delivered(_)) => count(&shared.metrics.copies_delivered),
            Ok(DeliveryOutcome::Duplicate(_)) => count(&shared.metrics.copies_suppressed),
            Ok(DeliveryOutcome::Refused(_)) | Err(_) => {}
        }
    }
}
