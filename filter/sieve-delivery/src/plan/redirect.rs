//! `redirect` (RFC 5228 §4.2) and forwarding.
//!
//! Each redirect adds `Delivered-To` with the account's address, as aliases do. A message is
//! redirected neither from nor to an address that it has passed through.

use std::collections::HashMap;

use bytes::Bytes;
use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_mime::{HeaderField, parse_header_fields};
use mailrook_rules::{AliasAccess, AliasSender};
use mailrook_sieve::{Action, ActionKind};
use mailrook_sieve_mail::{
    MARK_FIELD, Setting, is_from_any, is_redirect_loop, split_delivery_fields, without_spam_status,
};
use mailrook_sieve_store::SieveConfig;
use mailrook_store_api::{
    StoreError,
    meta::RecipientResolution,
    shard::{
        Custody, ForwardOwner, MessageProvenance, QueuedDsnNotify, QueuedEnvelope,
        QueuedMessageOrigin, QueuedRecipient, SenderStatus, TrackingId,
    },
};
use mailrook_types::{AccountId, Address, ReversePath};

use super::{
    EDITS_REFUSED, Planner, edited_header::without_delivery_fields, event::Event, targets::Target,
};
use crate::{ForwardedFields, RemoteRedirect, evaluation::tracking_id};

/// Time for which an account remembers that it has redirected a message that another account
/// redirected to it, as in Pigeonhole.
const PASSED_ON_SECS: u32 = 12 * 3600;

/// Redirect whose target the site allows.
struct Redirect<'a> {
    action: &'a Action,
    target: Address,
    local: Vec<Target>,
    remote: Vec<Address>,
    /// True if the target is a group that includes the account itself, which keeps the message
    /// instead of getting it a second time.
    includes_owner: bool,
}

/// Reason for not redirecting.
enum Refusal {
    /// The redirect cannot work as intended, so the owner is notified.
    Fault(String),
    /// This message is deliberately not redirected; the owner is not notified.
    Expected(&'static str),
}

/// The message as it is redirected.
struct Content {
    head: Bytes,
    /// The message and the index of its body, if the script edited it.
    edited: Option<(Bytes, u32)>,
    provenance: MessageProvenance,
    is_author_edited: bool,
}

impl Planner<'_> {
    /// Adds all redirects. Returns false if any was left out, so that the message must be kept.
    pub(super) async fn redirect(&mut self, actions: &[Action]) -> Result<bool, StoreError> {
        let mut asked = Vec::new();
        for action in actions {
            if let ActionKind::Redirect { address } = &action.kind {
                asked.push((action, address));
            }
        }
        if asked.is_empty() {
            return Ok(true);
        }
        let original = self.original_header().await?;
        let mut is_complete = true;
        let mut groups: Vec<Vec<Redirect<'_>>> = Vec::new();
        // A redirect beyond the limit is left out, and the script's other actions stand: RFC 5228
        // §4.2 lets a policy ignore a redirect if the message is kept. `site_refusal` explains a
        // limit of zero, which applies only to users.
        let max = match self.attempt.service.dependencies.store.config().redirects_max {
            0 => SieveConfig::default().redirects_max,
            max => max,
        };
        // Counts by script of the site or domain; the user's forwarding and script count together.
        let mut counts = HashMap::new();
        for (action, address) in asked {
            let script = (!self.is_users(action)).then_some(action.chain_index);
            let count = counts.entry(script).or_insert(0);
            let checked = self.check(action, address, &original).await?;
            *count += u64::from(checked.is_ok());
            let checked = match checked {
                Ok(_) if *count > max => Err(Refusal::Fault(format!(
                    "a message may be forwarded to at most {max} targets in total"
                ))),
                checked => checked,
            };
            match checked {
                Ok(redirect) if self.is_passed_on(&redirect.target) => {
                    // The earlier copy may be on its way round a cycle of accounts that have all
                    // passed the message on. It is safe only if it left the site, or was kept here.
                    is_complete &= redirect.local.is_empty() || redirect.includes_owner;
                    let event = Event::RedirectedBefore(redirect.target);
                    self.plan.events.push(event);
                }
                Ok(mut redirect) => {
                    if let Some(why) = self.remove_blocked(&mut redirect, &original).await? {
                        self.refuse(action, address, Refusal::Fault(why));
                        is_complete = false;
                        if redirect.local.is_empty() && redirect.remote.is_empty() {
                            continue;
                        }
                    }
                    if let Err(why) = self.reserve_recipients(action, redirect.remote.len()) {
                        self.refuse(action, address, Refusal::Fault(why));
                        is_complete = false;
                        continue;
                    }
                    is_complete &= !redirect.includes_owner;
                    if self.remove_served(&mut redirect).await? {
                        self.plan.events.push(Event::RedirectedBefore(redirect.target));
                        continue;
                    }
                    let mut known = groups.iter();
                    let is_alike = |other: &Action| {
                        other.header == action.header
                            && self.is_users(other) == self.is_users(action)
                    };
                    match known.position(|group| is_alike(group[0].action)) {
                        Some(at) => groups[at].push(redirect),
                        None => groups.push(vec![redirect]),
                    }
                }
                Err(refusal) => {
                    self.refuse(action, address, refusal);
                    is_complete = false;
                }
            }
        }
        for group in groups {
            is_complete &= self.redirect_group(group, &original).await?;
        }
        Ok(is_complete)
    }

    /// Removes the local targets that get the message through the same alias. Returns true if that
    /// leaves no target.
    async fn remove_served(&self, redirect: &mut Redirect<'_>) -> Result<bool, StoreError> {
        let action = redirect.action;
        if redirect.local.is_empty() || action.header.is_some() || !self.is_users(action) {
            return Ok(false);
        }
        for target in std::mem::take(&mut redirect.local) {
            if !self.attempt.is_served_by_alias(&target).await? {
                redirect.local.push(target);
            }
        }
        Ok(redirect.local.is_empty() && redirect.remote.is_empty())
    }

    /// Removes the remote targets that enforced rules block, and returns the reason for one.
    async fn remove_blocked(
        &self,
        redirect: &mut Redirect<'_>,
        header: &[u8],
    ) -> Result<Option<String>, StoreError> {
        let mut reason = None;
        for target in std::mem::take(&mut redirect.remote) {
            match self.remote_block(&target, header).await? {
                None => redirect.remote.push(target),
                blocked => reason = blocked,
            }
        }
        Ok(reason)
    }

    /// True if a redirect could fail without causing a bounce.
    pub(super) fn could_vanish(&self) -> bool {
        let notify = self.attempt.recipient.notify;
        let can_bounce = *self.attempt.mail.sender != ReversePath::Null
            && notify.is_none_or(|notify| notify.failure);
        !can_bounce && self.has(|event| matches!(event, Event::Redirected(_)))
    }

    /// Returns the reason if the site forbids this action to send to `target`.
    pub(super) async fn site_refusal(
        &self,
        action: &Action,
        target: &Address,
    ) -> Result<Option<String>, StoreError> {
        if !self.is_users(action) {
            return Ok(None);
        }
        let (attempt, service) = (self.attempt, self.attempt.service);
        let user = AliasSender::User(attempt.copy.account, attempt.recipient.owner);
        let directory = &*service.dependencies.directory;
        match service.aliases.check(directory, target, user).await? {
            AliasAccess::Permitted => {
                let refusal = service.dependencies.store.forwarding_refusal(target).await?;
                Ok(refusal.map(|refusal| refusal.to_string()))
            }
            _ => Ok(Some(format!("you are not permitted to send to {target}"))),
        }
    }

    async fn check<'a>(
        &self,
        action: &'a Action,
        address: &str,
        original: &[u8],
    ) -> Result<Result<Redirect<'a>, Refusal>, StoreError> {
        let attempt = self.attempt;
        let Ok(target) = Address::parse_lenient(address) else {
            return Ok(Err(Refusal::Fault("the address is invalid".to_owned())));
        };
        let Some((target, bound)) = self.current_target(action, target).await? else {
            return Ok(Err(Refusal::Fault("the account was removed".to_owned())));
        };
        if let Some(why) = self.site_refusal(action, &target).await? {
            return Ok(Err(Refusal::Fault(why)));
        }
        if attempt.recipient.is_junk {
            return Ok(Err(Refusal::Expected("spam is not forwarded")));
        }
        if self.is_users(action) && is_from_any(original, self.chain.blocked_senders()) {
            return Ok(Err(Refusal::Expected("the sender is blocked")));
        }
        if is_redirect_loop(original, attempt.recipient.owner, &target) {
            return Ok(Err(Refusal::Expected("mail loop")));
        }
        if action.header.is_some() && !self.may_edit {
            return Ok(Err(Refusal::Fault(EDITS_REFUSED.to_owned())));
        }
        if bound.is_some() {
            return Ok(Ok(Redirect {
                action,
                local: vec![Target { address: target.clone(), account: bound }],
                target,
                remote: Vec::new(),
                includes_owner: false,
            }));
        }
        let directory = &attempt.service.dependencies.directory;
        let mut includes_owner = false;
        let (local, remote) = match directory.resolve(&target).await? {
            RecipientResolution::NotLocal => (Vec::new(), vec![target.clone()]),
            RecipientResolution::Local { mut accounts, elsewhere, external } => {
                includes_owner = accounts.iter().any(|to| to.account == attempt.copy.account);
                accounts.retain(|to| to.account != attempt.copy.account);
                if elsewhere.is_empty() && !includes_owner {
                    let local = attempt.local_targets(&target, accounts, external);
                    (local.await?, elsewhere)
                } else if accounts.is_empty() && elsewhere.is_empty() && external.is_empty() {
                    // A subaddress of the account itself would only run the same script again.
                    return Ok(Err(Refusal::Expected("mail loop")));
                } else {
                    // Expanded here, so that the account is left out and remote members are checked.
                    let delimiters = attempt.delimiters_for(&accounts).await?;
                    (Target::members(None, accounts, external, delimiters), elsewhere)
                }
            }
            RecipientResolution::NoSuchUser => {
                return Ok(Err(Refusal::Fault("no such user".to_owned())));
            }
            RecipientResolution::TooManyTargets => {
                let why = "the address has too many recipients".to_owned();
                return Ok(Err(Refusal::Fault(why)));
            }
        };
        if !remote.is_empty()
            && let Some(why) = Box::pin(self.forwarding_suspension(action)).await?
        {
            return Ok(Err(Refusal::Expected(why)));
        }
        if !remote.is_empty() && attempt.mail.provenance.is_forwarding_refused {
            let why = "spam and binary mail are not forwarded";
            return Ok(Err(Refusal::Expected(why)));
        }
        Ok(Ok(Redirect { action, target, local, remote, includes_owner }))
    }

    /// Returns the target's current address, with its account if the forwarding setting is bound to
    /// one; `None` if that account was removed.
    async fn current_target(
        &self,
        action: &Action,
        target: Address,
    ) -> Result<Option<(Address, Option<AccountId>)>, StoreError> {
        let setting = self.chain.scripts.get(action.chain_index);
        let is_setting = setting.is_some_and(|entry| entry.setting == Some(Setting::Forwarding));
        let Some(forwarding) = self.chain.forwarding().filter(|_| is_setting) else {
            return Ok(Some((target, None)));
        };
        let account = forwarding.binding(&target).map(|binding| binding.account);
        let store = &self.attempt.service.dependencies.store;
        let current = store.current_target(forwarding, &target).await?;
        Ok(current.map(|address| (address, account)))
    }

    /// True if the message reached the account by another path before, and was redirected then.
    /// Without this, accounts that forward to each other would send a copy along every path.
    fn is_passed_on(&mut self, target: &Address) -> bool {
        let attempt = self.attempt;
        attempt.mail.is_local_redirect && attempt.is_tracked(self.path_id(target), self.knowledge)
    }

    fn path_id(&self, target: &Address) -> TrackingId {
        let (mail, target) = (self.attempt.mail.log_id, target.to_string());
        let hash = self.attempt.text.prepared.hash();
        tracking_id(&[b"redirect", mail.as_bytes(), &hash.0, target.as_bytes()])
    }

    /// Queues redirects with the same header and owner. Returns false if any was left out.
    async fn redirect_group(
        &mut self,
        mut group: Vec<Redirect<'_>>,
        original: &[u8],
    ) -> Result<bool, StoreError> {
        let attempt = self.attempt;
        let action = group[0].action;
        let mut content = self.content(action, original).await?;
        let body = content.edited.as_ref().map(|(_, index)| *index);
        let mark = format!("{MARK_FIELD}: {}\r\n", attempt.recipient.owner);
        let mut envelope = QueuedEnvelope {
            prefix: [mark.as_bytes(), &content.head[..]].concat(),
            // A site's script may redirect mail that the user must not get, or know the target of.
            ..self.local_envelope(content.provenance, self.is_users(action))
        };
        if let Some((message, _)) = &content.edited {
            envelope.requirements.eight_bit |= !message.is_ascii();
        }
        let mut is_complete = true;
        if group.iter().any(|redirect| !redirect.remote.is_empty()) {
            content.head = without_spam_status(&content.head).into();
            match self.forward(&content).await? {
                Ok(fields) => {
                    let prefix = [mark.as_bytes(), &fields.signatures[..], &content.head[..]];
                    let remote = QueuedEnvelope {
                        reverse_path: fields.reverse_path,
                        prefix: prefix.concat(),
                        account: self.sending_account(action),
                        origin: QueuedMessageOrigin::Forward,
                        ..envelope.clone()
                    };
                    let to = group.iter().flat_map(|of| of.remote.clone());
                    let to = self.recipients(to.map(Target::by_address));
                    self.queue(&remote, to, body);
                }
                Err(why) => {
                    for redirect in group.iter().filter(|of| !of.remote.is_empty()) {
                        let target = redirect.target.to_string();
                        self.refuse(redirect.action, &target, Refusal::Fault(why.clone()));
                    }
                    group.retain(|redirect| redirect.remote.is_empty());
                    is_complete = false;
                }
            }
        }
        let to = self.recipients(group.iter().flat_map(|of| of.local.clone()));
        self.queue(&envelope, to, body);
        for redirect in group {
            if attempt.mail.is_local_redirect {
                let id = self.path_id(&redirect.target);
                self.plan.actions.tracked.push((id, PASSED_ON_SECS));
            }
            self.plan.events.push(Event::Redirected(redirect.target));
        }
        Ok(is_complete)
    }

    /// Returns the envelope, without a prefix, of a copy for other local accounts. With
    /// `is_returned`, a copy that fails comes back to this account.
    pub(super) fn local_envelope(
        &self,
        provenance: MessageProvenance,
        is_returned: bool,
    ) -> QueuedEnvelope {
        let (attempt, mail) = (self.attempt, self.attempt.mail);
        QueuedEnvelope {
            reverse_path: mail.sender.clone(),
            prefix: Vec::new(),
            envid: mail.envid.map(str::to_owned),
            return_full: mail.return_full,
            requirements: mail.requirements,
            account: None,
            origin: QueuedMessageOrigin::LocalRedirect(provenance),
            log_id: mail.log_id.to_owned(),
            received: attempt.now,
            expires: (attempt.now).saturating_add(attempt.service.dependencies.lifetime),
            custody: Custody {
                sender_trust: mail.custody.sender_trust,
                sender_account: mail.custody.sender_account,
                forwarded_by: is_returned.then(|| ForwardOwner {
                    account: attempt.copy.account,
                    sender: mail.sender.clone(),
                    // Set once the plan is complete.
                    has_copy: false,
                }),
                is_journal_due: true,
                ..Custody::default()
            },
        }
    }

    async fn content(&mut self, action: &Action, original: &[u8]) -> Result<Content, StoreError> {
        let mut provenance = MessageProvenance { is_junk: false, ..self.attempt.mail.provenance };
        let prefix = &self.attempt.copy.prefix;
        let Some(header) = &action.header else {
            return Ok(Content {
                head: prefix.slice(split_delivery_fields(prefix).0.len()..),
                edited: None,
                provenance,
                is_author_edited: false,
            });
        };
        let header = without_spam_status(&without_delivery_fields(header, prefix));
        let header = header.as_slice();
        // The site must not vouch for an author that the script made up, nor sign words that a
        // user's script has put into a local author's message.
        let would_be_signed = provenance.sender == SenderStatus::Submitted && self.is_users(action);
        let is_author_edited = ["From", "Resent-From"]
            .iter()
            .any(|name| fields(original, name) != fields(header, name))
            || (would_be_signed && !authors_fields(original).eq(authors_fields(header)));
        if is_author_edited {
            provenance.is_author_verified = false;
            if provenance.sender == SenderStatus::Submitted {
                provenance.sender = SenderStatus::Verified;
            }
        }
        // A script that deletes `Delivered-To` fields must not defeat loop detection.
        let (mut marks, left) = (fields(original, MARK_FIELD), fields(header, MARK_FIELD));
        marks.retain(|mark| !left.contains(mark));
        let head = marks.concat().into();
        let message = self.attempt.text.with_header(header).await?;
        let index = self.add_body(message.clone()).await?;
        Ok(Content { head, edited: Some((message, index)), provenance, is_author_edited })
    }

    async fn forward(
        &self,
        content: &Content,
    ) -> Result<Result<ForwardedFields, String>, StoreError> {
        let attempt = self.attempt;
        let summary = match content.provenance.is_author_verified {
            true => SenderAuthentication::Trusted,
            false => SenderAuthentication::NotChecked,
        };
        let results = attempt.mail.authentication;
        let redirect = RemoteRedirect {
            sender: attempt.mail.sender,
            domain: &attempt.recipient.owner.domain,
            head: content.head.clone(),
            message: match &content.edited {
                Some((message, _)) => message.clone(),
                None => attempt.text.read_whole().await?,
            },
            authentication: (results.filter(|_| !content.is_author_edited)).unwrap_or(&summary),
            is_author_verified: content.provenance.is_author_verified,
            is_submitted: content.provenance.sender == SenderStatus::Submitted,
            now: attempt.now,
        };
        let outbound = &attempt.service.dependencies.outbound;
        outbound.forward(redirect).await
    }

    /// Returns the distinct recipients for the queue. Their bounces name the address that the
    /// sender used, not the target (RFC 3461 §5.2.7).
    pub(super) fn recipients(
        &self,
        targets: impl IntoIterator<Item = Target>,
    ) -> Vec<QueuedRecipient> {
        let recipient = self.attempt.recipient;
        let given = recipient.original;
        let original = match given.filter(|(_, named)| Address::parse_lenient(named).is_ok()) {
            Some((kind, named)) => (kind.to_owned(), named.to_owned()),
            None => {
                let named = recipient.envelope_to.to_string();
                let kind = if named.is_ascii() { "rfc822" } else { "utf-8" };
                (kind.to_owned(), named)
            }
        };
        // A success DSN covers the delivery to this account, so the redirect requests none.
        let notify = recipient.notify.map(|notify| QueuedDsnNotify { success: false, ..notify });
        let mut targets = Vec::from_iter(targets);
        targets.sort_unstable();
        targets.dedup();
        let queued = |target: Target| QueuedRecipient {
            target: target.local(),
            address: target.address,
            original_recipient: Some(original.clone()),
            notify,
            last_diagnostic: None,
        };
        targets.into_iter().map(queued).collect()
    }

    fn refuse(&mut self, action: &Action, target: &str, refusal: Refusal) {
        let why = match refusal {
            Refusal::Expected(why) => why.to_owned(),
            Refusal::Fault(why) => {
                self.fail(action, &format!("cannot forward to {target}: {why}"));
                why
            }
        };
        let event = Event::NotRedirected(target.to_owned(), why);
        self.plan.events.push(event);
    }
}

/// Returns the complete fields with this name.
fn fields<'a>(header: &'a [u8], name: &str) -> Vec<&'a [u8]> {
    let named = parse_header_fields(header).filter(|field| field.has_name(name));
    named.map(|field| field.raw).collect()
}

/// Returns the fields attributed to the author: all but trace fields and `X-` fields.
fn authors_fields(header: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_authors = |field: &HeaderField<'_>| {
        !matches!(field.name, [b'x' | b'X', b'-', ..])
            && !["Return-Path", "Received", MARK_FIELD].iter().any(|name| field.has_name(name))
    };
    parse_header_fields(header).filter(is_authors).map(|field| field.raw)
}
