//! Describes a received message and its recipients for Sieve scripts.

use std::collections::HashMap;

use mailrook_hooks::smtp_filter::{DeliveryInstructions, SenderAuthentication};
use mailrook_mailauth::DmarcResult;
use mailrook_sieve_delivery::{IncomingMail, IncomingRecipient};
use mailrook_smtp_proto::{RetParameter, SmtpServiceKind};
use mailrook_store_api::shard::{MessageProvenance, QueuedDsnNotify, SenderStatus};
use mailrook_types::{Address, ReversePath};

use super::{DeliveryContext, DeliveryPlan, preparation::PreparedDelivery};
use crate::{
    outgoing::{SigningBasis, transport_requirements},
    policy,
    transaction::AcceptedRecipient,
};

/// Summarises the filter's results. The Junk decision is made separately for each account.
pub(super) fn provenance(
    context: &DeliveryContext<'_>,
    sender: &ReversePath,
    instructions: &DeliveryInstructions,
    is_binary: bool,
    basis: SigningBasis,
) -> MessageProvenance {
    let authentication = &instructions.authentication;
    // A trusted gateway or LMTP client passes on forged senders too.
    let is_trusted = *authentication == SenderAuthentication::Trusted;
    let fails_dmarc = matches!(
        authentication,
        SenderAuthentication::Checked(results) if results.dmarc.result == DmarcResult::Fail
    );
    MessageProvenance {
        // A redirect of submitted mail is signed: for its author if verified, or else its sender.
        sender: if context.user.is_some() && is_trusted {
            match basis {
                SigningBasis::Author | SigningBasis::Sender => SenderStatus::Submitted,
                SigningBasis::Unsigned => SenderStatus::Verified,
            }
        } else if instructions.suppress_reports || fails_dmarc || policy::fails_spf(authentication)
        {
            SenderStatus::Forged
        } else if !is_trusted && policy::is_sender_authenticated(sender, authentication) {
            SenderStatus::Verified
        } else {
            SenderStatus::Unverified
        },
        is_author_verified: is_trusted && (context.user.is_none() || basis == SigningBasis::Author),
        is_forwarding_refused: instructions.forwarding_refusal.is_some() || is_binary,
        is_junk: false,
        spam_percent: instructions.spam_percent,
    }
}

pub(super) fn incoming_mail<'a>(
    context: &DeliveryContext<'a>,
    prepared: &'a PreparedDelivery,
) -> IncomingMail<'a> {
    let mail = &prepared.mail;
    IncomingMail {
        log_id: context.trace.id,
        sender: &mail.reverse_path,
        provenance: prepared.provenance,
        authentication: Some(&prepared.authentication),
        submitter: context.logged_in().map(|user| &user.record.address),
        envid: mail.envid.as_deref(),
        return_full: mail.ret.map(|ret| ret == RetParameter::Full),
        requirements: transport_requirements(mail, &prepared.message),
        is_local_redirect: false,
        custody: prepared.custody.clone(),
    }
}

/// Envelope recipients that reach an account besides the first one, by the index of its copy.
pub(super) type OtherRecipients = HashMap<usize, Vec<Address>>;

/// Finds the accounts that several different envelope recipients resolve to.
pub(super) fn other_recipients(
    rcpts: &[AcceptedRecipient],
    plan: &DeliveryPlan,
) -> OtherRecipients {
    let mut others = OtherRecipients::new();
    if rcpts.len() < 2 {
        return others;
    }
    let mut first: Vec<Option<&Address>> = vec![None; plan.recipients.len()];
    for (rcpt, copies) in rcpts.iter().zip(&plan.copies_of_rcpt) {
        let address = &rcpt.resolved.address;
        for copy in copies {
            if *first[*copy].get_or_insert(address) != address {
                let known = others.entry(*copy).or_default();
                if !known.contains(address) {
                    known.push(address.clone());
                }
            }
        }
    }
    others
}

/// Describes the recipient of each copy in `plan` for Sieve. If several recipients resolve to the
/// same account, the DSN parameters of the first one apply.
pub(super) fn incoming_recipients<'a>(
    service: SmtpServiceKind,
    prepared: &'a PreparedDelivery,
    plan: &DeliveryPlan,
    others: &'a OtherRecipients,
) -> Vec<IncomingRecipient<'a>> {
    let is_local = |rcpt: &AcceptedRecipient| rcpt.resolved.is_local();
    let is_only_copy = plan.recipients.len() == 1 && prepared.rcpts.iter().all(is_local);
    let mut recipients: Vec<IncomingRecipient<'a>> = Vec::with_capacity(plan.recipients.len());
    for (rcpt, copies) in prepared.rcpts.iter().zip(&plan.copies_of_rcpt) {
        let may_reject = match service {
            _ if prepared.has_held_copies => false,
            SmtpServiceKind::Lmtp => copies.len() == 1 && is_local(rcpt),
            _ => is_only_copy,
        };
        for (target, copy) in rcpt.resolved.targets.iter().zip(copies) {
            // The plan numbers its copies in this order.
            if let Some(known) = recipients.get_mut(*copy) {
                known.may_reject &= may_reject;
                continue;
            }
            let original = rcpt.original.as_ref();
            recipients.push(IncomingRecipient {
                owner: &target.address,
                envelope_to: &rcpt.resolved.address,
                other_envelope_to: others.get(copy).map_or(&[], Vec::as_slice),
                original: original.map(|of| (&*of.address_type, &*of.address)),
                notify: rcpt.notify.map(|notify| QueuedDsnNotify {
                    success: notify.success,
                    failure: notify.failure,
                    delay: notify.delay,
                }),
                is_junk: plan.recipients[*copy].instead_of.is_some(),
                is_junk_enforced: prepared.enforced_junk.contains(&target.account),
                may_reject,
            });
        }
    }
    recipients
}
