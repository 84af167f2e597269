//! Applies the access rules to a complete message.
//!
//! Each account or remote address has a verdict of its own, but SMTP has one reply for all of them.
//! A message is rejected only if no destination is to get it. Otherwise a bounce would be
//! backscatter, and dropping a copy would lose mail silently. A rejected copy therefore goes to
//! Junk, or is held if it has no mailbox in this cluster or is for a restricted alias.

use std::{collections::HashSet, fmt, net::IpAddr};

use mailrook_directory::subaddress::subaddress_owners;
use mailrook_hooks::smtp_filter::{
    DeliveryInstructions, SenderAuthentication, SpamExemption, SpamExemptions,
};
use mailrook_mailauth::AuthenticationResults;
use mailrook_rules::{Action, Destination, RuleMatch, RuleMatcher, SenderProof};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    meta::PolicySubject,
    shard::{HoldKind, HoldOwner, HoldReason, JobHold},
};
use mailrook_types::{AccountId, Address, ReversePath, Timestamp};
use tokio::time::timeout;

use super::{DeliveryContext, Discards, held::HeldDestinations, homes::LOOKUP_TIMEOUT};
use crate::{
    access_rules::{RuleClient, TransactionRules, header_authors, rejection, rule_rejection},
    policy::{has_dns_failure, recipient::RemoteDelivery, sender_proof},
    transaction::AcceptedRecipient,
};

/// Access rules of a transaction, matched against its message.
pub(super) struct MessageRules<'a> {
    state: &'a TransactionRules,
    sender: ReversePath,
    authors: Vec<Address>,
    matcher: Option<RuleMatcher<'a>>,
}

/// Allow rules for the recipients of a message, in the form that the spam filter queries.
pub(super) struct AllowRules<'a> {
    pub(super) rules: &'a MessageRules<'a>,
    pub(super) rcpts: &'a [AcceptedRecipient],
}

/// Effects of the rules on the copies of an accepted message.
#[derive(Default)]
pub(super) struct RuleEffects {
    pub(super) held: HeldDestinations,
    /// Accounts whose copy an enforced rule sends to Junk.
    pub(super) enforced_junk: HashSet<AccountId>,
}

/// Verdict for one account or remote address.
struct Verdict<'a> {
    address: Address,
    /// The destination's account, if its mailbox is in this cluster.
    mailbox: Option<AccountId>,
    /// True for a remote target of an alias.
    is_forward: bool,
    cause: Option<Cause<'a>>,
}

#[derive(Clone, Copy)]
enum Cause<'a> {
    Rule(RuleMatch<'a>),
    /// The given alias requires an authenticated sender, but authentication did not succeed.
    Unproven(&'a Address),
}

impl<'a> MessageRules<'a> {
    /// Prepares the access rules for a message; `None` if no rule or alias restriction can apply.
    pub(super) async fn new(
        context: &DeliveryContext<'_>,
        ip: Option<IpAddr>,
        state: &'a TransactionRules,
        sender: &ReversePath,
        message: &[u8],
    ) -> Option<MessageRules<'a>> {
        if state.index.is_none() && state.needs_proof.is_empty() {
            return None;
        }
        let client = RuleClient { user: context.user, is_device: context.permission.is_some(), ip };
        let authors = header_authors(message);
        let mut names = authors.clone();
        if state.index.as_deref().is_some_and(|index| index.uses_senders()) {
            // An unavailable directory must not hold up mail whose recipients were accepted.
            let owners = subaddress_owners(&*context.shared.dependencies.directory, names.clone());
            if let Ok(Ok(owners)) = Box::pin(timeout(LOOKUP_TIMEOUT, owners)).await {
                names.extend(owners.into_values());
            }
        }
        let matcher = state.index.as_deref().map(|index| {
            RuleMatcher::new(index, client.envelope(sender))
                .with_sender_owner(state.sender_owner.as_ref())
                .with_header(message, &names)
        });
        Some(MessageRules { state, sender: sender.clone(), authors, matcher })
    }

    /// See [`RuleMatcher::with_possible_clients`].
    pub(super) fn with_possible_clients(mut self, clients: Vec<IpAddr>) -> MessageRules<'a> {
        self.matcher = self.matcher.map(|matcher| matcher.with_possible_clients(clients));
        self
    }

    /// Removes the destinations that do not get the message. A recipient with a reply of its own is
    /// added to `refused`; an error applies to all recipients.
    pub(super) fn apply(
        &self,
        context: &DeliveryContext<'_>,
        rcpts: &mut [AcceptedRecipient],
        instructions: &mut DeliveryInstructions,
        refused: &mut Vec<(usize, SmtpReply)>,
        discards: &mut Discards,
    ) -> Result<RuleEffects, SmtpReply> {
        let (mut proof, is_inconclusive) = self.proof(context, &instructions.authentication);
        proof.envelope |= instructions.is_sender_vouched;
        let of_all = |proof: SenderProof| -> Vec<Vec<Verdict<'a>>> {
            let verdicts = rcpts.iter().map(|rcpt| self.verdicts(rcpt, proof));
            verdicts.collect()
        };
        let verdicts = of_all(proof);
        let all = || verdicts.iter().flatten();
        if is_inconclusive {
            let if_proven = of_all(SenderProof::ALL);
            let mut pairs = all().zip(if_proven.iter().flatten());
            if pairs.any(|(now, proven)| now.is_dropped() && !proven.is_dropped()) {
                return Err(deferral("the sender cannot be verified now, try again later"));
            }
        }
        record(context, all());
        let has_own_replies = context.trace.service == SmtpServiceKind::Lmtp;
        let for_all = match context.user {
            _ if has_own_replies => None,
            // A user sees the reply, and can send the message again to the others.
            Some(_) => verdicts.iter().find_map(|of_rcpt| refusal(of_rcpt.iter())),
            None => refusal(all()),
        };
        if let Some(reply) = for_all {
            return Err(reply);
        }
        let mut plan = RulePlan::default();
        for (at, (rcpt, verdicts)) in rcpts.iter_mut().zip(&verdicts).enumerate() {
            match refusal(verdicts.iter()).filter(|_| has_own_replies) {
                Some(reply) => {
                    rcpt.exclude();
                    refused.push((at, reply));
                }
                None => plan.add(at, rcpt, verdicts, context.trace.at, discards),
            }
        }
        (instructions.junk_accounts).extend(plan.junk.difference(&plan.delivered));
        let enforced_junk = plan.enforced_junk.difference(&plan.delivered).copied().collect();
        Ok(RuleEffects { held: plan.held, enforced_junk })
    }

    fn verdicts(&self, rcpt: &AcceptedRecipient, proof: SenderProof) -> Vec<Verdict<'a>> {
        let route = &rcpt.resolved;
        let state = self.state;
        let unproven = (state.needs_proof.get(&route.address)).filter(|_| !proof.envelope);
        let verdict = |(at, to): (usize, Destination<'_>)| {
            let rule = self.decide(to, proof);
            let overrides = rule.is_some_and(|of| of.rule.action == Action::Discard);
            Verdict {
                address: to.address.clone(),
                mailbox: to.account.filter(|_| at < route.targets.len()),
                is_forward: matches!(route.remote, RemoteDelivery::Forwarded(_))
                    && at >= route.targets.len() + route.external.len(),
                cause: match unproven {
                    Some(alias) if !overrides => Some(Cause::Unproven(alias)),
                    _ => rule.map(Cause::Rule),
                },
            }
        };
        let destinations = state.destinations(route).into_iter();
        destinations.enumerate().map(verdict).collect()
    }

    fn decide(&self, to: Destination<'_>, proof: SenderProof) -> Option<RuleMatch<'a>> {
        self.matcher.as_ref()?.decide(to, proof)
    }

    /// Returns the authenticated senders, and true if a retry could authenticate more of them.
    fn proof(
        &self,
        context: &DeliveryContext<'_>,
        authentication: &SenderAuthentication,
    ) -> (SenderProof, bool) {
        match authentication {
            SenderAuthentication::Checked(results) => {
                (self.proven_by(results), has_dns_failure(results))
            }
            SenderAuthentication::Unavailable => (SenderProof::default(), true),
            // MAIL has checked a user's sender. A trusted gateway passes on forged ones too.
            SenderAuthentication::Trusted | SenderAuthentication::NotChecked => {
                let (envelope, author) = (context.vouches_for(&self.sender), false);
                (SenderProof { envelope, author }, false)
            }
        }
    }

    fn proven_by(&self, results: &AuthenticationResults) -> SenderProof {
        sender_proof(&self.sender, &self.authors, results)
    }
}

impl SpamExemptions for AllowRules<'_> {
    fn exemption(&self, authentication: &AuthenticationResults) -> SpamExemption {
        let proof = self.rules.proven_by(authentication);
        let verdicts = |proof: SenderProof| {
            (self.rcpts.iter()).flat_map(move |rcpt| self.rules.verdicts(rcpt, proof))
        };
        let is_allowed = |one: &Verdict<'_>| one.action() == Some(Action::Allow);
        let (allowed, others): (Vec<Verdict<'_>>, Vec<Verdict<'_>>) =
            verdicts(proof).partition(is_allowed);
        let mut accounts: Vec<AccountId> = allowed.iter().filter_map(|one| one.mailbox).collect();
        accounts.sort_unstable();
        SpamExemption {
            accounts,
            is_for_any: !allowed.is_empty(),
            is_for_all: !allowed.is_empty() && others.is_empty(),
            has_other_forwards: others.iter().any(|one| one.mailbox.is_none()),
            awaits_proof: allowed.is_empty()
                && has_dns_failure(authentication)
                && verdicts(SenderProof::ALL).any(|one| is_allowed(&one)),
        }
    }
}

impl Verdict<'_> {
    fn action(&self) -> Option<Action> {
        self.cause.map(|cause| match cause {
            Cause::Rule(of) => of.rule.action,
            Cause::Unproven(_) => Action::Reject,
        })
    }

    fn is_dropped(&self) -> bool {
        matches!(self.action(), Some(Action::Reject | Action::Discard))
    }

    fn reply(&self) -> Option<SmtpReply> {
        match self.cause? {
            Cause::Rule(of) => (of.rule.action == Action::Reject).then(|| rule_rejection(of.rule)),
            Cause::Unproven(_) => {
                let text = "the recipient accepts this sender only if SPF or DKIM authenticates it";
                Some(rejection(text.to_owned()))
            }
        }
    }
}

impl Cause<'_> {
    /// Builds the hold on the copy for `address`. The rules of an account and the restriction of an
    /// alias belong to their domain.
    fn hold(self, address: &Address, since: Timestamp) -> JobHold {
        let owner = match self {
            Cause::Rule(of) => match of.scope {
                PolicySubject::Site => HoldOwner::Site,
                PolicySubject::Domain(domain) => HoldOwner::Domain(domain.clone()),
                PolicySubject::Account(_) | PolicySubject::Alias(_) => {
                    HoldOwner::Domain(address.domain.clone())
                }
            },
            Cause::Unproven(alias) => HoldOwner::Domain(alias.domain.clone()),
        };
        JobHold::new(HoldKind::Ordinary(HoldReason::Rule), &self.to_string(), owner, since)
    }
}

impl fmt::Display for Cause<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Rule(of) => {
                f.write_str(&mailrook_trace::cite_rule(&of.rule.id, &of.rule.conditions))
            }
            Cause::Unproven(alias) => {
                write!(f, "restricted alias {alias} (unauthenticated sender)")
            }
        }
    }
}

/// Actions for the destinations of an accepted message.
#[derive(Default)]
struct RulePlan {
    held: HeldDestinations,
    junk: HashSet<AccountId>,
    enforced_junk: HashSet<AccountId>,
    /// Accounts that some recipient reaches without a restriction. This overrides `junk`.
    delivered: HashSet<AccountId>,
}

impl RulePlan {
    fn add(
        &mut self,
        at: usize,
        rcpt: &mut AcceptedRecipient,
        verdicts: &[Verdict<'_>],
        now: Timestamp,
        discards: &mut Discards,
    ) {
        let mut discarded = HashSet::new();
        for verdict in verdicts {
            let address = &verdict.address;
            let is_by_rule = matches!(verdict.cause, Some(Cause::Rule(_)));
            match verdict.action().zip(verdict.cause) {
                None | Some((Action::Allow, _)) => self.delivered.extend(verdict.mailbox),
                Some((Action::Junk, _)) if !verdict.is_forward => self.add_junk(verdict),
                Some((Action::Discard, cause)) => {
                    discards.add(address, cause.to_string());
                    discarded.insert(address);
                }
                Some((Action::Reject, _)) if is_by_rule && verdict.mailbox.is_some() => {
                    note_accepted_for_others(address, "goes to Junk");
                    self.add_junk(verdict);
                }
                Some((action @ (Action::Junk | Action::Hold | Action::Reject), cause)) => {
                    if action == Action::Reject {
                        note_accepted_for_others(address, "is held");
                    }
                    let hold = cause.hold(address, now);
                    self.held.insert((at, address.clone()), hold);
                }
            }
        }
        if !discarded.is_empty() {
            rcpt.split_off(|address| discarded.contains(address));
        }
    }

    fn add_junk(&mut self, verdict: &Verdict<'_>) {
        self.junk.extend(verdict.mailbox);
        if matches!(verdict.cause, Some(Cause::Rule(of)) if of.rule.enforced) {
            self.enforced_junk.extend(verdict.mailbox);
        }
    }
}

/// Returns the rejection, if one applies and none of these destinations is to get the message.
fn refusal<'a, 'r: 'a>(
    mut verdicts: impl Iterator<Item = &'a Verdict<'r>> + Clone,
) -> Option<SmtpReply> {
    let is_unwanted = verdicts.clone().all(Verdict::is_dropped);
    verdicts.find_map(Verdict::reply).filter(|_| is_unwanted)
}

fn record<'a, 'r: 'a>(
    context: &DeliveryContext<'_>,
    verdicts: impl Iterator<Item = &'a Verdict<'r>>,
) {
    let (mut rules, mut aliases) = (Vec::new(), HashSet::new());
    for cause in verdicts.filter_map(|verdict| verdict.cause) {
        match cause {
            Cause::Rule(of) => rules.push(of.rule),
            Cause::Unproven(alias) => aliases.extend([alias]),
        }
    }
    for alias in aliases {
        let text = "permits this sender, but neither SPF nor DKIM authenticates it";
        mailrook_trace::note("rule", format_args!("{alias} {text}"));
    }
    context.shared.rules.record(rules);
}

fn note_accepted_for_others(address: &Address, outcome: &str) {
    let text = "not rejected, because other recipients accept the message";
    mailrook_trace::note("rule", format_args!("{text}: the copy for {address} {outcome}"));
}

pub(super) fn deferral(text: &'static str) -> SmtpReply {
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::NOT_AUTHORISED, text)
}
