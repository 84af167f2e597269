//! Changes that a filter makes to the recipients and the sender of a message.
//!
//! Added recipients are resolved as at RCPT, with the same rules for the same client, so that a
//! filter's mistake cannot create an open relay. The client does not know about them, so an
//! undeliverable one is skipped and logged. But if the filter also removed recipients, it probably
//! meant to redirect the message; in that case the message is deferred, so that it is not lost.

use std::{mem, slice};

use mailrook_hooks::{
    RecipientChange,
    smtp_filter::{DeliveryInstructions, SenderAuthentication},
};
use mailrook_smtp_proto::{
    EnhancedCode, ForwardPath, MailCommand, NotifyParameter, ReplyCode, SmtpReply,
};
use mailrook_types::Address;
use tracing::{info, warn};

use crate::{
    delivery::{DeliveryContext, Discards, outgoing},
    message_preparation,
    metrics::count,
    policy::{
        self,
        recipient::{RecipientLookup, RemoteDelivery},
    },
    transaction::{self, AcceptedRecipient},
};

/// Applies the filter's changes. Added recipients are appended after all others.
pub(crate) async fn apply_envelope_changes(
    context: &DeliveryContext<'_>,
    mail: &mut MailCommand,
    received: &[u8],
    rcpts: &mut Vec<AcceptedRecipient>,
    instructions: &mut DeliveryInstructions,
    discards: &mut Discards,
) -> Result<(), SmtpReply> {
    let id = context.trace.id;
    let lookup = context.shared.recipient_lookup(context.may_relay(), &mail.reverse_path);
    if let Some(reverse_path) = instructions.reverse_path.take() {
        info!(mail = id, from = %reverse_path, "a filter replaced the sender");
        mail.reverse_path = reverse_path;
    }
    let wanted = mem::take(&mut instructions.recipient_changes);
    let addition = RecipientAddition {
        context,
        lookup,
        mail,
        received,
        octets: instructions.replacement.as_deref().unwrap_or(received),
        authentication: &instructions.authentication,
        stays_here: instructions.forwarding_refusal.as_ref(),
    };
    let (mut is_removed, mut is_missed, mut is_full) = (false, false, false);
    let named = rcpts.len();
    for change in wanted {
        match change {
            RecipientChange::Remove(address) => {
                info!(mail = id, %address, "a filter removed a recipient");
                is_removed |= remove(&address, rcpts, &instructions.removed_by, discards);
            }
            RecipientChange::Add { address, notify } => {
                match addition.find(rcpts, &address, notify).await {
                    Ok(added) => {
                        info!(mail = id, %address, "a filter added a recipient");
                        if instructions.is_junk_for_all {
                            let accounts = added.resolved.targets.iter();
                            let accounts = accounts.map(|target| target.account);
                            instructions.junk_accounts.extend(accounts);
                        }
                        rcpts.push(added);
                    }
                    // The recipient cannot be resolved now.
                    Err(reply) if reply.code == ReplyCode::LocalError451 => return Err(reply),
                    Err(reply) => {
                        count(&context.shared.metrics.additions_missed);
                        warn!(mail = id, %address, %reply, "cannot deliver to a recipient that a filter added");
                        is_missed = true;
                        // There is no queue. This reply may be permanent, and names the recipient.
                        is_full |= reply.enhanced == Some(EnhancedCode::MAILBOX_FULL);
                    }
                }
            }
        }
    }
    if !is_removed {
        // A DSN for a queued local copy would disclose the recipient. The default is `NEVER`.
        for added in rcpts[named..].iter_mut().filter(|added| !added.resolved.targets.is_empty()) {
            added.notify.get_or_insert_default();
        }
    }
    match is_full || (is_removed && is_missed) {
        false => Ok(()),
        true => Err(SmtpReply::new(
            ReplyCode::LocalError451,
            EnhancedCode::SYSTEM,
            "a mail filter added an undeliverable recipient, try again later",
        )),
    }
}

/// Removes the recipient with this address, ignoring case. `filters` are the names for the trace.
/// Returns true if there was one.
fn remove(
    address: &Address,
    rcpts: &mut [AcceptedRecipient],
    filters: &[String],
    discards: &mut Discards,
) -> bool {
    let address = address.to_lowercase();
    let removed = rcpts.iter_mut().filter(|rcpt| {
        let route = &rcpt.resolved;
        route.delivery_count() > 0 && route.address.to_lowercase() == address
    });
    let mut is_found = false;
    for rcpt in removed {
        discards.add_recipient(rcpt, &filters.join(" or "));
        rcpt.exclude();
        is_found = true;
    }
    is_found
}

/// Message to which a filter adds a recipient.
struct RecipientAddition<'a> {
    context: &'a DeliveryContext<'a>,
    lookup: RecipientLookup<'a>,
    mail: &'a MailCommand,
    /// Message as received. It contains the trace fields of earlier hops, even if the filter
    /// removes them.
    received: &'a [u8],
    /// Message bytes as they will be delivered, after the filter's changes.
    octets: &'a [u8],
    authentication: &'a SenderAuthentication,
    /// Reply that rejects forwarding, if the filter does not allow it.
    stays_here: Option<&'a SmtpReply>,
}

impl RecipientAddition<'_> {
    /// Resolves an added recipient, and checks that the message can be sent to that recipient.
    async fn find(
        &self,
        rcpts: &[AcceptedRecipient],
        address: &Address,
        notify: Option<NotifyParameter>,
    ) -> Result<AcceptedRecipient, SmtpReply> {
        let RecipientAddition { context, mail, received, octets, authentication, .. } = self;
        let (mut path, mut original) = (ForwardPath::Address(address.clone()), None);
        let shared = context.shared;
        policy::rewrite::rewrite_recipient(
            &shared.settings.rewrite_rules,
            &mut path,
            &mut original,
        );
        let route = policy::recipient::resolve_recipient(self.lookup, path).await?;
        transaction::check_count(rcpts, &route)?;
        // Otherwise the queue takes the copy for a full mailbox.
        if shared.outgoing.is_none() {
            let mailstore = &*shared.dependencies.mailstore;
            policy::quota::check_address(mailstore, &route, octets.len() as u64, false).await?;
        }
        let added = AcceptedRecipient { resolved: route, notify, original };
        // The client could not know that the message had to be encoded.
        let leaves = !added.resolved.is_local();
        outgoing::check_binary_relay(
            leaves && message_preparation::stays_binary(mail.body, octets),
            leaves,
        )?;
        if let RemoteDelivery::Forwarded(_) = added.resolved.remote {
            if let Some(refused) = self.stays_here {
                return Err(refused.clone());
            }
            policy::check_forward(received, &added.resolved.address)?;
            let alone = slice::from_ref(&added);
            outgoing::forward_reverse_paths(context, mail, octets, authentication, alone).await?;
        }
        Ok(added)
    }
}
