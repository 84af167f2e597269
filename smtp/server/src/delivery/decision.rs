//! Determines the replies, and the part left to the queue, after a message's local copies have been
//! delivered.
//!
//! This module does no I/O: `delivery` executes the decision, and the tests compare decisions.

use std::collections::HashSet;

use mailrook_smtp_proto::{SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    StoreError,
    shard::{CommandRefusal, DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome},
};
use mailrook_types::Address;

use super::{
    CopyOutcomes, DeliveryPlan,
    replies::{reply_to_error, reply_to_refusal, stored_reply, worst_reply},
};
use crate::{policy, transaction::AcceptedRecipient};

/// Conditions of a delivery that do not depend on its results.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryConditions<'a> {
    /// Message id, for the replies.
    pub(crate) id: &'a str,
    pub(crate) service: SmtpServiceKind,
    /// True if mail can be queued.
    pub(crate) has_queue: bool,
    /// True for a client that has no retry queue: a mail client, or a device with a relay
    /// permission.
    pub(crate) is_mail_program: bool,
    /// True if copies have been queued on hold, which a failure reply would contradict.
    pub(crate) has_held_copies: bool,
    /// Number of recipients that the client named. A filter has added the rest.
    pub(crate) named: usize,
}

/// SMTP replies for a message, and the recipients that the queue must deliver to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeliveryDecision {
    /// One reply for each recipient. For SMTP they are all the same.
    pub(crate) replies: Vec<SmtpReply>,
    /// Recipients for which some or all copies must be delivered by the queue.
    pub(crate) queued: Vec<QueuedPart>,
    /// For each recipient, true if delivery is complete and nothing has to be queued.
    pub(crate) is_fully_delivered: Vec<bool>,
}

/// Local deliveries of one recipient that must be queued, in addition to its remote addresses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct QueuedPart {
    /// Index of the recipient.
    pub(crate) rcpt: usize,
    /// Indices of the copies for local accounts that get the message later.
    pub(crate) deferred_copies: Vec<usize>,
}

impl DeliveryDecision {
    /// Makes the decision from the `outcomes` of the local copies in `plan`.
    pub(crate) fn new(
        conditions: DeliveryConditions<'_>,
        rcpts: &[AcceptedRecipient],
        plan: &DeliveryPlan,
        outcomes: &CopyOutcomes,
    ) -> DeliveryDecision {
        let mut deferred = deferred_copies(conditions, rcpts, outcomes);
        if conditions.has_queue && conditions.service == SmtpServiceKind::Lmtp {
            // An added recipient has no reply of its own, so its deferral would be everybody's.
            let named = || plan.copies_of_rcpt.iter().take(conditions.named).flatten();
            let is_added = |copy: &usize| named().all(|other| other != copy);
            deferred.extend(
                (0..outcomes.len())
                    .filter(|copy| is_over_quota(&outcomes[*copy]) && is_added(copy)),
            );
        }
        let is_deferred = |copy: &&usize| deferred.contains(*copy);
        let mut decision = DeliveryDecision {
            replies: Vec::with_capacity(rcpts.len()),
            queued: Vec::new(),
            is_fully_delivered: Vec::with_capacity(rcpts.len()),
        };
        for (rcpt, copies) in rcpts.iter().zip(&plan.copies_of_rcpt) {
            let delivered_now = copies.iter().filter(|copy| !is_deferred(copy));
            let reply = reply_for(delivered_now, outcomes, &rcpt.resolved.address, conditions.id);
            decision.replies.push(reply);
            let is_local = rcpt.resolved.is_local();
            let is_fully_delivered = is_local && !copies.iter().any(|copy| is_deferred(&copy));
            decision.is_fully_delivered.push(is_fully_delivered);
        }
        decision.unify_replies(conditions);
        if conditions.has_queue {
            let left = (0..rcpts.len()).filter(|rcpt| {
                !decision.replies[*rcpt].code.is_failure() && !decision.is_fully_delivered[*rcpt]
            });
            let queued = left.map(|rcpt| {
                let copies = plan.copies_of_rcpt[rcpt].iter();
                QueuedPart { rcpt, deferred_copies: copies.filter(is_deferred).copied().collect() }
            });
            decision.queued = queued.collect();
        }
        decision
    }

    /// Indices, in ascending order, of the recipients that an earlier transmission had already
    /// fully delivered to.
    pub(crate) fn retried_recipients(
        &self,
        plan: &DeliveryPlan,
        outcomes: &CopyOutcomes,
        is_newly_queued: bool,
    ) -> Vec<usize> {
        let is_retried = |rcpt: &usize| {
            let copies = || plan.copies_of_rcpt[*rcpt].iter().map(|copy| &outcomes[*copy]);
            let is_new = copies().any(|copy| matches!(copy, Ok(DeliveryOutcome::Delivered(_))));
            !is_new
                && match self.is_fully_delivered[*rcpt] {
                    true => copies().any(is_delivered),
                    false => !is_newly_queued,
                }
        };
        (0..self.replies.len()).filter(is_retried).collect()
    }

    /// Replaces the replies of the recipients that could not be queued.
    pub(crate) fn refuse_queued(&mut self, conditions: DeliveryConditions<'_>, reply: &SmtpReply) {
        for part in self.queued.drain(..) {
            self.replies[part.rcpt] = reply.clone();
        }
        self.unify_replies(conditions);
    }

    /// Passes on the failure of a recipient that a hook added, which gets no LMTP reply. A deferral
    /// goes to all `named` recipients, and a rejection to those that the hook removed.
    pub(crate) fn answer_for_added(&mut self, rcpts: &[AcceptedRecipient], named: usize) {
        let (replies, added) = self.replies.split_at_mut(named);
        for failure in added.iter().filter(|reply| reply.code.is_failure()) {
            for (reply, rcpt) in replies.iter_mut().zip(rcpts) {
                if failure.code.is_temporary()
                    || (!reply.code.is_failure() && rcpt.resolved.delivery_count() == 0)
                {
                    reply.clone_from(failure);
                }
            }
        }
    }

    /// Makes the replies the same for all recipients, unless the protocol is LMTP.
    fn unify_replies(&mut self, conditions: DeliveryConditions<'_>) {
        if conditions.service != SmtpServiceKind::Lmtp {
            let reply = worst_reply(&self.replies).unwrap_or_else(|| stored_reply(conditions.id));
            self.replies.fill(reply);
        }
    }

    /// Returns the confirmations for the mailbox deliveries that the positive replies acknowledge.
    ///
    /// Copies added by a retry stay unconfirmed, so that the store keeps their keys for the full
    /// retention period. The first attempt may have left the same copies to the queue, whose
    /// delivery would otherwise count as a new message.
    pub(crate) fn acknowledged_copies(
        &self,
        plan: &DeliveryPlan,
        outcomes: &CopyOutcomes,
        key: DeduplicationKey,
    ) -> Vec<DeliveryAckConfirmation> {
        // The client will retry a copy that also belongs to a recipient with a negative reply.
        let behind = |failed: bool| -> HashSet<usize> {
            let those = self.replies.iter().zip(&plan.copies_of_rcpt);
            let those = those.filter(|(reply, _)| reply.code.is_failure() == failed);
            those.flat_map(|(_, copies)| copies.iter().copied()).collect()
        };
        let mut indexes: Vec<usize> = behind(false).difference(&behind(true)).copied().collect();
        indexes.sort_unstable();
        let is_known = |outcome: &_| matches!(outcome, Ok(DeliveryOutcome::Duplicate(_)));
        let is_repeated = outcomes.iter().any(is_known);
        let confirmation = |index: usize| {
            let location = match outcomes.get(index) {
                Some(Ok(DeliveryOutcome::Duplicate(location))) => location,
                Some(Ok(DeliveryOutcome::Delivered(location))) if !is_repeated => location,
                _ => return None,
            };
            Some(DeliveryAckConfirmation {
                account: plan.recipients[index].account,
                mailbox: location.mailbox,
                uid: location.uid,
                key,
            })
        };
        indexes.into_iter().filter_map(confirmation).collect()
    }
}

/// Derives a recipient's reply from the results of its copies.
fn reply_for<'a>(
    copies: impl Iterator<Item = &'a usize>,
    outcomes: &CopyOutcomes,
    address: &Address,
    id: &str,
) -> SmtpReply {
    let failures: Vec<SmtpReply> = copies
        .filter_map(|index| match outcomes.get(*index) {
            Some(Ok(DeliveryOutcome::Delivered(_) | DeliveryOutcome::Duplicate(_))) => None,
            Some(Ok(DeliveryOutcome::Refused(refusal))) => Some(reply_to_refusal(refusal, address)),
            Some(Err(error)) => Some(reply_to_error(error)),
            None => Some(policy::store_unreachable(&StoreError::Internal(
                "a delivery result is missing".to_owned(),
            ))),
        })
        .collect();
    worst_reply(&failures).unwrap_or_else(|| stored_reply(id))
}

/// Copies for local accounts that the queue delivers later.
fn deferred_copies(
    conditions: DeliveryConditions<'_>,
    rcpts: &[AcceptedRecipient],
    outcomes: &CopyOutcomes,
) -> HashSet<usize> {
    let mut deferred: HashSet<usize> = match queues_unreachable(conditions, rcpts, outcomes) {
        true => unreachable_copies(outcomes).collect(),
        false => HashSet::new(),
    };
    // The account has left for a back end since it was resolved. The queue finds its new home.
    let has_left = |copy: &usize| match outcomes[*copy] {
        Ok(DeliveryOutcome::Refused(CommandRefusal::AccountMigrating)) => conditions.has_queue,
        _ => false,
    };
    deferred.extend((0..outcomes.len()).filter(has_left));
    let is_queued = conditions.has_held_copies || !deferred.is_empty();
    if is_queued || has_remote_recipients(rcpts) || outcomes.iter().any(is_delivered) {
        deferred.extend(full_copies(conditions, outcomes));
    }
    deferred
}

/// True if any recipient is remote, or at a back end.
pub(crate) fn has_remote_recipients(rcpts: &[AcceptedRecipient]) -> bool {
    let mut rcpts = rcpts.iter();
    rcpts.any(|rcpt| !rcpt.resolved.is_local())
}

/// Returns the parts to queue for the remote recipients only, without deferred local copies.
pub(crate) fn remote_parts(rcpts: &[AcceptedRecipient]) -> Vec<QueuedPart> {
    let is_remote = |rcpt: &usize| !rcpts[*rcpt].resolved.is_local();
    let part = |rcpt| QueuedPart { rcpt, deferred_copies: Vec::new() };
    (0..rcpts.len()).filter(is_remote).map(part).collect()
}

fn unreachable_copies(outcomes: &CopyOutcomes) -> impl Iterator<Item = usize> {
    let is_unreachable = |outcome: &_| matches!(outcome, Err(StoreError::Unavailable(_)));
    let indexed = outcomes.iter().enumerate();
    indexed.filter_map(move |(index, outcome)| is_unreachable(outcome).then_some(index))
}

pub(crate) fn is_delivered(outcome: &Result<DeliveryOutcome, StoreError>) -> bool {
    use DeliveryOutcome::{Delivered, Duplicate};
    matches!(outcome, Ok(Delivered(_) | Duplicate(_)))
}

fn is_over_quota(outcome: &Result<DeliveryOutcome, StoreError>) -> bool {
    use CommandRefusal::{Limit, OverQuota};
    matches!(outcome, Ok(DeliveryOutcome::Refused(OverQuota | Limit(_))))
}

/// Copies for over-quota accounts that are left to the queue because other recipients get the
/// message. With a single reply, the client would otherwise retry until the last account has space,
/// and finally bounce the message for all recipients. With LMTP, each recipient has its own reply
/// and the client's queue works as well as this one; its retries are deduplicated for recipients
/// that have the message. For a mail client, which may never retry, a full disk is treated like a
/// full mailbox.
fn full_copies<'a>(
    conditions: DeliveryConditions<'_>,
    outcomes: &'a CopyOutcomes,
) -> impl Iterator<Item = usize> + 'a {
    let is_possible = conditions.has_queue && conditions.service != SmtpServiceKind::Lmtp;
    let is_mail_program = conditions.is_mail_program;
    let is_full = move |outcome: &Result<DeliveryOutcome, StoreError>| match outcome {
        Err(StoreError::Full(_)) => is_mail_program,
        _ => is_over_quota(outcome),
    };
    let indexed = outcomes.iter().enumerate().filter(move |_| is_possible);
    indexed.filter_map(move |(index, outcome)| is_full(outcome).then_some(index))
}

/// True if copies for unreachable shards are queued, rather than left to the client's retry.
///
/// After a `250`, this server owes each recipient the message or the sender a bounce, and the
/// sender may be spoofed. That is justified if one reply covers several recipients and some already
/// have the message, because a `451` would cause retries for as long as one shard is down. A mail
/// client has no queue and would show an error, so its messages are always queued. But if no
/// recipient has the message yet, a remote MTA can queue it just as well, and will try this site's
/// other MX hosts. With LMTP, each recipient has its own reply, and only the missing ones are
/// retried.
///
/// The shard may already have the copy if only its response was lost, so the queued message keeps
/// the transmission's key (`QueuedMessageOrigin::Inbound`).
fn queues_unreachable(
    conditions: DeliveryConditions<'_>,
    rcpts: &[AcceptedRecipient],
    outcomes: &CopyOutcomes,
) -> bool {
    let has_others =
        || unreachable_copies(outcomes).count() < outcomes.len() || has_remote_recipients(rcpts);
    let is_worth_it =
        conditions.is_mail_program || (conditions.service != SmtpServiceKind::Lmtp && has_others());
    is_worth_it && conditions.has_queue
}

#[cfg(test)]
mod tests;
