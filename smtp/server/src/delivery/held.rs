//! Queues the copies that access rules and hooks hold. `mailrook queue release` delivers them.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem,
};

use mailrook_sender::{is_quarantine_full, is_quarantine_full_for_users};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::shard::{HoldKind, HoldOwner, JobHold};
use mailrook_types::Address;

use super::{
    DeliveryContext, DeliveryPlan, decision::QueuedPart, outgoing, preparation::PreparedDelivery,
    reply_to_error, rules::deferral,
};
use crate::{outgoing::Enqueued, server::SmtpServerState, transaction::AcceptedRecipient};

/// Holds of accounts and remote addresses, each keyed with the index of its recipient.
pub(super) type HeldDestinations = HashMap<(usize, Address), JobHold>;

/// Logs the verdict of hooks that quarantined the message, and builds its hold.
pub(super) fn hook_hold(context: &DeliveryContext<'_>, hooks: &str) -> JobHold {
    tracing::info!(mail = context.trace.id, hooks, "quarantined by a hook");
    mailrook_trace::note("filter", format_args!("quarantined by hook {hooks}"));
    JobHold::new(HoldKind::Hook, hooks, HoldOwner::Site, context.trace.at)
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

/// Defers the message if the quarantine has no room for its held copies. With LMTP, only their
/// recipients are excluded and added to `refused`. This comes before any delivery, which the
/// client's retries would repeat.
pub(super) async fn check_room(
    context: &DeliveryContext<'_>,
    prepared: &mut PreparedDelivery,
    held: &HeldDestinations,
    refused: &mut Vec<(usize, SmtpReply)>,
) -> Result<(), SmtpReply> {
    let holds_a_copy = !group_by_hold(&prepared.rcpts, held).is_empty();
    if !holds_a_copy && prepared.quarantine.is_none() {
        return Ok(());
    }
    match check_quarantine(context.shared, context.logged_in().is_some()).await {
        Err(reply)
            if context.trace.service == SmtpServiceKind::Lmtp && prepared.quarantine.is_none() =>
        {
            for (at, _) in held.keys() {
                prepared.rcpts[*at].exclude();
                refused.push((*at, reply.clone()));
            }
            Ok(())
        }
        checked => checked,
    }
}

/// Checks that the quarantine has room for a message.
pub(crate) async fn check_quarantine(
    shared: &SmtpServerState,
    is_logged_in: bool,
) -> Result<(), SmtpReply> {
    if shared.outgoing.is_none() {
        return Err(deferral("the message must be held, but this server has no queue"));
    }
    let directory = &*shared.dependencies.directory;
    let is_full = match is_logged_in {
        true => is_quarantine_full_for_users(directory).await,
        false => is_quarantine_full(directory).await,
    };
    if !is_full.map_err(|error| reply_to_error(&error))? {
        return Ok(());
    }
    mailrook_trace::note("rule", format_args!("cannot hold: the quarantine is full"));
    // RFC 3463 §3.4. The reply does not reveal the verdict.
    Err(SmtpReply::new(
        ReplyCode::InsufficientStorage452,
        EnhancedCode::SYSTEM_FULL,
        "insufficient storage for this message, try again later",
    ))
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
        let queued = Box::pin(enqueue_all(context, prepared, hold)).await;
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
    let mut plan = DeliveryPlan::new(prepared, &context.trace);
    let shared = context.shared;
    let mailstore = &*shared.dependencies.mailstore;
    mailstore.resolve_subaddresses(&mut plan.recipients).await;
    plan.redirect_to_junk(shared, &prepared.junk_accounts).await;
    let part = |(rcpt, deferred_copies)| QueuedPart { rcpt, deferred_copies };
    let copies = mem::take(&mut plan.copies_of_rcpt).into_iter();
    let parts: Vec<QueuedPart> = copies.enumerate().map(part).collect();
    let enqueued = outgoing::enqueue(context, prepared, &plan, &parts, Some(hold)).await;
    enqueued.map_err(|error| reply_to_error(&error))
}
