//! Queues the copies that access rules and hooks hold. `mailrook queue release` delivers them.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem,
};

use mailrook_sender::is_quarantine_full;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::shard::{HoldOwner, HoldReason, JobHold};
use mailrook_types::Address;

use super::{
    DeliveryContext, DeliveryPlan, decision::QueuedPart, outgoing, preparation::PreparedDelivery,
    reply_to_error, rules::deferral,
};
use crate::{outgoing::Enqueued, transaction::AcceptedRecipient};

/// Holds of accounts and remote addresses, each keyed with the index of its recipient.
pub(super) type HeldDestinations = HashMap<(usize, Address), JobHold>;

/// Logs the verdict of hooks that quarantined the message, and builds its hold. The stored reasons
/// have none for hooks, so admin clients recognise this hold by the first word of its detail.
pub(super) fn hook_hold(context: &DeliveryContext<'_>, hooks: &str) -> JobHold {
    tracing::info!(mail = context.trace.id, hooks, "quarantined by a hook");
    mailrook_trace::note("filter", format_args!("quarantined by hook {hooks}"));
    JobHold {
        reason: HoldReason::Rule,
        owner: HoldOwner::Site,
        detail: format!("hook {hooks}"),
        since: context.trace.at,
    }
}

/// Places one hold on every destination.
pub(super) fn hold_all(rcpts: &[AcceptedRecipient], hold: &JobHold) -> HeldDestinations {
    let mut held = HeldDestinations::new();
    for (at, rcpt) in rcpts.iter().enumerate() {
        for (address, _) in rcpt.resolved.destinations() {
            held.insert((at, address.clone()), hold.clone());
        }
    }
    held
}

/// Checks that the quarantine has room. If not, removes the held destinations from the recipients,
/// and returns the indices of those recipients, which must be deferred. The other destinations get
/// the message now; if there are none, the deferral is returned as the error.
///
/// Submitted mail is exempt: sending limits bound it, and strangers must not be able to block it.
pub(super) async fn check_room(
    context: &DeliveryContext<'_>,
    prepared: &mut PreparedDelivery,
    held: &HeldDestinations,
) -> Result<Vec<usize>, SmtpReply> {
    let mut deferred = Vec::new();
    if held.is_empty() && prepared.quarantine.is_none() {
        return Ok(deferred);
    }
    if context.shared.outgoing.is_none() {
        return Err(deferral(
            "the message must be held, but this server has no queue",
        ));
    }
    let is_full = is_quarantine_full(&*context.shared.dependencies.directory);
    if context.user.is_some() || !is_full.await.map_err(|error| reply_to_error(&error))? {
        return Ok(deferred);
    }
    for (hold, addresses) in group_by_hold(&prepared.rcpts, held) {
        let cause = &hold.detail;
        mailrook_trace::note("rule", format_args!("{cause}: the quarantine is full"));
        for (at, rcpt) in prepared.rcpts.iter_mut().enumerate() {
            if rcpt.split_off(|to| addresses.contains(to)).is_some() {
                deferred.push(at);
            }
        }
    }
    match (prepared.rcpts.iter()).any(|rcpt| rcpt.resolved.delivery_count() > 0) {
        true => Ok(deferred),
        false => Err(no_room_reply()),
    }
}

/// Reply for mail that a full quarantine cannot take (RFC 3463 §3.4). It does not reveal the verdict.
pub(super) fn no_room_reply() -> SmtpReply {
    let text = "insufficient storage for this message, try again later";
    SmtpReply::new(
        ReplyCode::InsufficientStorage452,
        EnhancedCode::SYSTEM_FULL,
        text,
    )
}

/// Removes the held destinations from the recipients, and queues the message for them on hold. This
/// comes before any other delivery, so that a failure defers the message for all recipients.
///
/// Each hold gets a queued message of its own, so that its owner releases no other's copies.
pub(super) async fn enqueue_held(
    context: &DeliveryContext<'_>,
    prepared: &mut PreparedDelivery,
    held: &HeldDestinations,
) -> Result<Enqueued, SmtpReply> {
    let mut enqueued = Enqueued::default();
    if held.is_empty() {
        return Ok(enqueued);
    }
    for (hold, addresses) in group_by_hold(&prepared.rcpts, held) {
        let split = |rcpt: &mut AcceptedRecipient| rcpt.split_off(|to| addresses.contains(to));
        let rcpts = prepared.rcpts.iter_mut().filter_map(split).collect();
        let others = mem::replace(&mut prepared.rcpts, rcpts);
        let queued = enqueue_all(context, prepared, hold).await;
        (prepared.rcpts, prepared.has_held_copies) = (others, true);
        enqueued = enqueued.merge(queued?);
    }
    Ok(enqueued)
}

/// Assigns each held destination to one hold, because it gets one copy. The site's hold overrides a
/// domain's.
///
/// A destination that another recipient reaches without a hold is not held. It would get a second
/// copy on release; or, if its own copy is queued too, the queue would mistake that copy for a
/// retry.
fn group_by_hold<'a>(
    rcpts: &[AcceptedRecipient],
    held: &'a HeldDestinations,
) -> Vec<(&'a JobHold, HashSet<Address>)> {
    let mut holds: BTreeMap<&Address, Option<&JobHold>> = BTreeMap::new();
    for (at, rcpt) in rcpts.iter().enumerate() {
        for (address, _) in rcpt.resolved.destinations() {
            let hold = held.get(&(at, address.clone()));
            let chosen = holds.entry(address).or_insert(hold);
            if chosen.is_some_and(|earlier| hold.is_none_or(|hold| hold.replaces(earlier))) {
                *chosen = hold;
            }
        }
    }
    let mut groups: Vec<(&JobHold, HashSet<Address>)> = Vec::new();
    for (address, hold) in holds {
        let Some(hold) = hold else { continue };
        match groups.iter_mut().find(|(known, _)| *known == hold) {
            Some((_, addresses)) => addresses.extend([address.clone()]),
            None => groups.push((hold, HashSet::from([address.clone()]))),
        }
    }
    groups
}

/// Queues the message on hold for all its recipients.
async fn enqueue_all(
    context: &DeliveryContext<'_>,
    prepared: &PreparedDelivery,
    hold: &JobHold,
) -> Result<Enqueued, SmtpReply> {
    let (sender, fields) = (&prepared.mail.reverse_path, &prepared.added_fields);
    let mut plan = DeliveryPlan::new(&prepared.rcpts, sender, &context.trace, fields);
    let shared = context.shared;
    let mailstore = &*shared.dependencies.mailstore;
    mailstore.resolve_subaddresses(&mut plan.recipients).await;
    plan.redirect_to_junk(shared, &prepared.junk_accounts).await;
    let part = |(rcpt, deferred_copies)| QueuedPart {
        rcpt,
        deferred_copies,
    };
    let copies = mem::take(&mut plan.copies_of_rcpt).into_iter();
    let parts: Vec<QueuedPart> = copies.enumerate().map(part).collect();
    let enqueued = outgoing::enqueue(context, prepared, &plan, &parts, Some(hold)).await;
    enqueued.map_err(|error| reply_to_error(&error))
}
