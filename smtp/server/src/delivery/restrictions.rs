//! Stops single copies that the client did not name: those of an alias's members, and of recipients
//! that a hook added. The other recipients still get the message.

use std::{collections::HashSet, net::IpAddr};

use mailrook_hooks::smtp_filter::DeliveryInstructions;
use mailrook_rules::{Action, Envelope, Rule, RuleIndex};
use mailrook_smtp_proto::{SmtpReply, SmtpServiceKind};
use mailrook_store_api::shard::{HoldKind, HoldOwner, HoldReason, JobHold};
use mailrook_types::{Address, ReversePath};

use super::{DeliveryContext, Discards, held::HeldDestinations};
use crate::{
    access_rules::rule_rejection, metrics::count, policy::recipient::RemoteDelivery,
    transaction::AcceptedRecipient,
};

/// Message whose copies are checked.
pub(super) struct CopyRestrictions<'a> {
    pub(super) context: &'a DeliveryContext<'a>,
    pub(super) sender: &'a ReversePath,
    /// Address of the client, or of the original client behind a gateway.
    pub(super) client: Option<IpAddr>,
    pub(super) octets: &'a [u8],
    pub(super) instructions: &'a DeliveryInstructions,
    pub(super) rules: Option<&'a RuleIndex>,
    /// Number of recipients that the client named. Hooks have added the rest.
    pub(super) named: usize,
}

impl<'a> CopyRestrictions<'a> {
    /// Holds the remote copies of spam, and applies enforced rules to remote copies. Rejects the
    /// message instead if nobody is to get it, unless that would cause a bounce from this site.
    pub(super) fn stop_forwards(
        &self,
        rcpts: &mut [AcceptedRecipient],
        held: &mut HeldDestinations,
        discards: &mut Discards,
    ) -> Result<(), SmtpReply> {
        let spam = self.instructions.forwarding_refusal.as_ref();
        if spam.is_none() && self.rules.is_none() {
            return Ok(());
        }
        let (mut refusals, mut applied, mut has_spam) = (Vec::new(), Vec::new(), false);
        for (at, rcpt) in rcpts.iter_mut().enumerate() {
            let address = &rcpt.resolved.address;
            let (targets, forwarder) = match &rcpt.resolved.remote {
                RemoteDelivery::Forwarded(to) => (to.as_slice(), Some(address)),
                RemoteDelivery::Relayed if at >= self.named => {
                    let login = self.context.logged_in().map(|user| &user.record.address);
                    (std::slice::from_ref(address), login)
                }
                _ => continue,
            };
            let mut discarded = HashSet::new();
            for target in targets {
                let key = (at, target.clone());
                if let Some(rule) = self.blocking_rule(forwarder, target) {
                    let cause = mailrook_trace::cite_rule(&rule.id, &rule.conditions);
                    let hold = self.hold(&cause);
                    if held.get(&key).is_none_or(|earlier| earlier.detail != hold.detail) {
                        applied.push(rule);
                    }
                    refusals.extend((rule.action == Action::Reject).then(|| rule_rejection(rule)));
                    if rule.action == Action::Discard {
                        discards.add(target, cause);
                        discarded.insert(key.1);
                    } else {
                        held.insert(key, hold);
                    }
                } else if let Some(reply) = spam {
                    has_spam = true;
                    refusals.push(reply.clone());
                    held.insert(key, self.hold("spam filter (not forwarded)"));
                }
            }
            if !discarded.is_empty() {
                rcpt.split_off(|address| discarded.contains(address));
            }
        }
        self.context.shared.rules.record(applied);
        if has_spam {
            count(&self.context.shared.metrics.spam_not_forwarded);
        }
        let copies: usize = rcpts.iter().map(|to| to.resolved.delivery_count()).sum();
        match refusals.first() {
            Some(reply) if refusals.len() == copies && self.may_reject() => Err(reply.clone()),
            _ => Ok(()),
        }
    }

    /// Holds the copies for members whose undeliverable mail has filled its store. RCPT could not
    /// defer these alone, and the quarantine has a limit of its own.
    pub(super) async fn hold_failing_members(
        &self,
        rcpts: &[AcceptedRecipient],
        held: &mut HeldDestinations,
    ) {
        let Some(outgoing) = &self.context.shared.outgoing else {
            return;
        };
        for (at, rcpt) in rcpts.iter().enumerate() {
            if rcpt.resolved.delivery_count() < 2 {
                continue;
            }
            let members: Vec<_> = rcpt.resolved.destinations().collect();
            for (member, _) in members {
                if outgoing.failing_targets.contains(member).await {
                    let hold = self.hold("failing target (too much undeliverable mail)");
                    held.entry((at, member.clone())).or_insert(hold);
                }
            }
        }
    }

    fn blocking_rule(&self, forwarder: Option<&Address>, target: &Address) -> Option<&'a Rule> {
        let envelope = Envelope {
            sender: self.sender,
            login: forwarder,
            client: self.client,
            is_submitted: self.context.user.is_some(),
            now: self.context.trace.at,
        };
        self.rules?.forwarding_block(envelope, self.octets, target)
    }

    fn may_reject(&self) -> bool {
        !self.instructions.is_accepted_upstream
            && self.instructions.quarantine.is_none()
            && self.context.trace.service != SmtpServiceKind::Lmtp
    }

    /// Builds a hold of the site, whose reputation and storage are at stake.
    fn hold(&self, cause: &str) -> JobHold {
        let kind = HoldKind::Ordinary(HoldReason::Rule);
        JobHold::new(kind, cause, HoldOwner::Site, self.context.trace.at)
    }
}
