//! Queues the copies that access rules hold. `mailrook queue release` delivers them.

use std::{collections::HashSet, mem};

use mailrook_smtp_proto::SmtpReply;
use mailrook_types::Address;

use super::{
    DeliveryContext, DeliveryPlan, decision::QueuedPart, outgoing, preparation::PreparedDelivery,
    reply_to_error,
};
use crate::{outgoing::Enqueued, transaction::AcceptedRecipient};

/// Accounts and remote addresses to hold, each with the index of its recipient.
pub(super) type HeldDestinations = HashSet<(usize, Address)>;

/// Removes the held destinations from the recipients, and queues the message for them on hold. This
/// comes before any other delivery, so that a failure defers the message for all recipients.
///
/// A destination that another recipient reaches without a hold is not held. It would get a second
/// copy on release; or, if its own copy is queued too, the queue would mistake that copy for a
/// retry.
pub(super) async fn enqueue_held(
    context: &DeliveryContext<'_>,
    prepared: &mut PreparedDelivery,
    held: &HeldDestinations,
) -> Result<Enqueued, SmtpReply> {
    if held.is_empty() {
        return Ok(Enqueued::default());
    }
    let is_held = |at: usize, address: &Address| held.contains(&(at, address.clone()));
    let mut passing: HashSet<Address> = HashSet::new();
    for (at, rcpt) in prepared.rcpts.iter().enumerate() {
        let addresses = rcpt.resolved.destinations().map(|(address, _)| address);
        passing.extend(addresses.filter(|address| !is_held(at, address)).cloned());
    }
    let split = |(at, rcpt): (usize, &mut AcceptedRecipient)| {
        rcpt.split_off(|address| is_held(at, address) && !passing.contains(address))
    };
    let rcpts = prepared.rcpts.iter_mut().enumerate();
    let rcpts: Vec<AcceptedRecipient> = rcpts.filter_map(split).collect();
    prepared.has_held_copies = !rcpts.is_empty();
    let (sender, fields) = (&prepared.mail.reverse_path, &prepared.added_fields);
    let mut plan = DeliveryPlan::new(&rcpts, sender, &context.trace, fields);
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

    let others = mem::replace(&mut prepared.rcpts, rcpts);
    prepared.on_hold = true;
    let enqueued = outgoing::enqueue(context, prepared, &plan, &parts).await;
    (prepared.rcpts, prepared.on_hold) = (others, false);
    enqueued.map_err(|error| reply_to_error(&error))
}
