//! Mail that scripts generate: vacation replies, notifications, rejection notices, and the notice
//! for the owner of a failed script.

use bytes::Bytes;
use mailrook_sieve::{Action, Notify, Vacation};
use mailrook_sieve_mail::{
    GeneratedMail, ScriptFailure, SenderTrust, Trigger, check_vacation, header_recipients,
    notification, parse_mailbox, reject_notice, split_delivery_fields, vacation_key,
    vacation_period, vacation_reply,
};
use mailrook_store_api::{
    StoreError, batch_jobs,
    meta::RecipientResolution,
    shard::{
        Custody, HoldOwner, HoldReason, JobHold, MessageProvenance, QueuedDsnNotify,
        QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient, SenderStatus, SieveMail, TrackingId,
        TransportRequirements,
    },
};
use mailrook_types::{Address, ReversePath, SpecialUse};

use super::{Planner, event::Event, targets::Target};
use crate::delivery::Attempt;

/// Maximum header recipients that are checked for being aliases of the account. The envelope
/// recipient is always checked.
const ALIAS_LOOKUPS_MAX: usize = 32;

/// Interval between notices about the same script.
const NOTICE_INTERVAL_SECS: u32 = 86_400;

/// Owned parts of a [`Trigger`].
struct TriggerParts {
    header: Vec<u8>,
    aliases: Vec<Address>,
    id: String,
}

impl Planner<'_> {
    pub(super) async fn vacation(
        &mut self,
        action: &Action,
        vacation: &Vacation,
    ) -> Result<(), StoreError> {
        let attempt = self.attempt;
        let seconds = u32::try_from(vacation_period(vacation).as_secs()).unwrap_or(u32::MAX);
        let id = match attempt.mail.sender {
            ReversePath::Address(sender) if seconds > 0 => {
                Some(TrackingId(vacation_key(vacation, sender)))
            }
            _ => None,
        };
        if id.is_some_and(|id| attempt.is_tracked(id, self.knowledge)) {
            let why = "the sender has already received one".to_owned();
            self.plan.events.push(Event::NotReplied(why));
            return Ok(());
        }
        if let Some(why) = self.domain_suspension(action).await? {
            self.plan.events.push(Event::NotReplied(why.to_owned()));
            return Ok(());
        }
        let mut parts = self.trigger_parts().await?;
        let mut candidates = header_recipients(&parts.header);
        candidates.truncate(ALIAS_LOOKUPS_MAX);
        if let ReversePath::Address(sender) = attempt.mail.sender {
            candidates.push(sender.clone());
        }
        parts.aliases = attempt.own(candidates, vacation.from.as_deref()).await?;
        let trigger = parts.trigger(&attempt);
        match check_vacation(vacation, &trigger) {
            Ok(to) => {
                if let Some(why) = Box::pin(self.reply_obstacle(to, &parts.header)).await? {
                    self.plan.events.push(Event::NotReplied(why));
                    return Ok(());
                }
                if let Err(why) = self.reserve_recipients(action, 1) {
                    self.fail(action, &why);
                    self.plan.events.push(Event::NotReplied(why));
                    return Ok(());
                }
                // Boxed, so that it does not enlarge the future of every delivery.
                let names = Box::pin(attempt.sender_names(&parts.aliases)).await?;
                let reply = vacation_reply(vacation, &trigger, to, &names);
                self.send(action, reply, "v").await?;
                self.plan.actions.tracked.extend(id.map(|id| (id, seconds)));
                self.plan.events.push(Event::Replied(to.clone()));
            }
            Err(why) => self.plan.events.push(Event::NotReplied(why.to_string())),
        }
        Ok(())
    }

    /// Returns the reason why a vacation reply that is due must not be sent.
    async fn reply_obstacle(
        &self,
        to: &Address,
        header: &[u8],
    ) -> Result<Option<String>, StoreError> {
        if self.ends_in_junk().await? {
            return Ok(Some("the message is filed as spam".to_owned()));
        }
        self.address_block(to, header).await
    }

    /// True if the plan stores a copy in or below the account's Junk mailbox.
    async fn ends_in_junk(&self) -> Result<bool, StoreError> {
        let copy = self.attempt.copy;
        let mut names = Vec::new();
        for filing in &self.plan.actions.filings {
            if filing.special_use == Some(SpecialUse::Junk) {
                return Ok(true);
            }
            names.extend(filing.mailbox.as_ref().or(copy.mailbox.as_ref()));
        }
        if names.is_empty() {
            return Ok(false);
        }
        let mailstore = &self.attempt.service.dependencies.mailstore;
        let list = mailstore.mailboxes(copy.account).await?;
        let mut mailboxes = list.into_iter().flat_map(|list| list.mailboxes);
        let junk = mailboxes.find(|mailbox| mailbox.special_use == Some(SpecialUse::Junk));
        Ok(names.into_iter().any(|name| match &junk {
            Some(junk) => *name == junk.name || name.is_below(&junk.name),
            None => name.as_str() == "Junk",
        }))
    }

    pub(super) async fn notify(
        &mut self,
        action: &Action,
        notify: &Notify,
    ) -> Result<(), StoreError> {
        let attempt = self.attempt;
        let mut parts = self.trigger_parts().await?;
        parts.aliases = attempt.own(Vec::new(), notify.from.as_deref()).await?;
        let mail = match notification(notify, &parts.trigger(&attempt)) {
            Ok(mail) => mail,
            Err(why) => {
                self.plan.events.push(Event::NotNotified(why.to_string()));
                return Ok(());
            }
        };
        // A notification can quote the message, so the rules for forwarding apply.
        let suspension = self.notification_suspension(action, &mail.recipients);
        if let Some(why) = Box::pin(suspension).await? {
            self.plan.events.push(Event::NotNotified(why.to_owned()));
            return Ok(());
        }
        for to in &mail.recipients {
            let blocked = Box::pin(self.address_block(to, &parts.header)).await?;
            if let Some(why) = self.site_refusal(action, to).await?.or(blocked) {
                self.fail(action, &why);
                self.plan.events.push(Event::NotNotified(why));
                return Ok(());
            }
        }
        if let Err(why) = self.reserve_recipients(action, mail.recipients.len()) {
            self.fail(action, &why);
            self.plan.events.push(Event::NotNotified(why));
            return Ok(());
        }
        let event = Event::Notified(mail.recipients.len());
        self.plan.events.push(event);
        self.send(action, mail, "n").await
    }

    /// Rejects a message that has been accepted. Only a verified sender is notified
    /// (RFC 5429 §2.1); without a notice, the message stays in custody.
    pub(super) async fn reject_late(
        &mut self,
        action: &Action,
        reason: &str,
    ) -> Result<(), StoreError> {
        let attempt = self.attempt;
        let parts = self.trigger_parts().await?;
        let to = attempt.recipient.envelope_to;
        let notice = reject_notice(&parts.trigger(&attempt), to, reason)
            .map_err(|why| why.to_string())
            .and_then(|notice| self.reserve_recipients(action, 1).map(|()| notice));
        let note = match notice {
            Ok(notice) => {
                self.send(action, notice, "r").await?;
                "the sender is notified".to_owned()
            }
            Err(why) => {
                self.hold_rejected(&why).await?;
                format!("without a notice: {why}")
            }
        };
        self.plan.events.push(Event::Rejected(Some(note)));
        Ok(())
    }

    /// Holds a rejected message as undeliverable, unless it is the site's own automatic mail.
    async fn hold_rejected(&mut self, why: &str) -> Result<(), StoreError> {
        let attempt = self.attempt;
        if attempt.mail.custody.generated_by.is_some() {
            return Ok(());
        }
        let provenance =
            MessageProvenance { is_junk: attempt.recipient.is_junk, ..attempt.mail.provenance };
        let mut envelope = self.local_envelope(provenance, false);
        envelope.prefix = split_delivery_fields(&attempt.copy.prefix).1.to_vec();
        envelope.custody.is_journal_due = false;
        let mut jobs = batch_jobs(self.recipients([Target {
            address: attempt.recipient.owner.clone(),
            account: Some(attempt.copy.account),
        }]))
        .concat();
        let detail = format!("rejected by a Sieve script, without a notice: {why}");
        for job in &mut jobs {
            job.hold = Some(JobHold {
                reason: HoldReason::Undeliverable,
                owner: HoldOwner::Site,
                detail: detail.clone(),
                since: attempt.now,
            });
        }
        self.plan.actions.outgoing.push(SieveMail { envelope, jobs, body: None });
        self.plan.hold_detail = Some(detail);
        Ok(())
    }

    /// Adds a notice about the first failure of the user's scripts (RFC 5228 §2.10.6).
    pub(super) async fn tell_owner(&mut self) -> Result<(), StoreError> {
        let attempt = self.attempt;
        let mut failures = self.plan.failures.iter();
        let Some(first) = failures.find(|failure| failure.is_users).cloned() else {
            return Ok(());
        };
        let failure =
            ScriptFailure { script: &first.script, setting: first.setting, error: &first.error };
        let id = TrackingId(failure.tracking_key());
        if attempt.is_tracked(id, self.knowledge) {
            return Ok(());
        }
        let parts = self.trigger_parts().await?;
        let notice = failure.notice(&parts.trigger(&attempt));
        self.plan.actions.notice = Some(self.add_body(notice.into()).await?);
        self.plan.actions.tracked.push((id, NOTICE_INTERVAL_SECS));
        Ok(())
    }

    /// Signs and queues a message. `kind` extends the log ID of the incoming one.
    async fn send(
        &mut self,
        action: &Action,
        mail: GeneratedMail,
        kind: &str,
    ) -> Result<(), StoreError> {
        let Attempt { service, now, .. } = self.attempt;
        let requirements = TransportRequirements {
            eight_bit: !mail.content.is_ascii(),
            smtputf8: mail.needs_smtputf8(),
            // RFC 8689 §5: it may quote the message.
            require_tls: self.attempt.mail.requirements.require_tls,
        };
        let content = Bytes::from(mail.content);
        let outbound = &service.dependencies.outbound;
        let envelope = QueuedEnvelope {
            reverse_path: mail.sender,
            prefix: outbound.sign(&mail.author_domain, content.clone()).await?,
            envid: None,
            return_full: None,
            requirements,
            account: self.sending_account(action),
            origin: QueuedMessageOrigin::Automatic,
            log_id: format!("{}-{kind}", self.attempt.mail.log_id),
            received: now,
            expires: now.saturating_add(service.dependencies.lifetime),
            custody: Custody {
                generated_by: Some(self.attempt.copy.account),
                is_journal_due: true,
                ..Custody::default()
            },
        };
        let mut targets = Vec::new();
        for address in mail.recipients {
            targets.extend(self.attempt.automatic_targets(address).await?);
        }
        let recipients = targets.into_iter().map(|target| QueuedRecipient {
            target: target.local(),
            address: target.address,
            original_recipient: None,
            // RFC 3834 §3.3: NOTIFY=NEVER.
            notify: Some(QueuedDsnNotify::default()),
            last_diagnostic: None,
        });
        let recipients = recipients.collect();
        let body = self.add_body(content).await?;
        self.queue(&envelope, recipients, Some(body));
        Ok(())
    }

    async fn trigger_parts(&self) -> Result<TriggerParts, StoreError> {
        let (mail, account) = (self.attempt.mail.log_id, self.attempt.copy.account);
        Ok(TriggerParts {
            header: self.original_header().await?,
            aliases: Vec::new(),
            id: format!("{mail} {account} {}", self.plan.actions.bodies.len()),
        })
    }
}

impl Attempt<'_> {
    /// Returns the addresses that resolve to this account alone, among `candidates`, the envelope
    /// recipient and an action's `:from`. A user may not send from a group's address.
    async fn own(
        &self,
        mut candidates: Vec<Address>,
        from: Option<&str>,
    ) -> Result<Vec<Address>, StoreError> {
        candidates.push(self.recipient.envelope_to.clone());
        candidates.extend(from.and_then(parse_mailbox).map(|(_, address)| address));
        let mut own = Vec::new();
        for address in candidates {
            if address == *self.recipient.owner || own.contains(&address) {
                continue;
            }
            let directory = &self.service.dependencies.directory;
            if let RecipientResolution::Local { accounts, elsewhere, external } =
                directory.resolve(&address).await?
                && elsewhere.is_empty()
                && external.is_empty()
                && accounts.iter().all(|to| to.account == self.copy.account)
            {
                own.push(address);
            }
        }
        Ok(own)
    }
}

impl TriggerParts {
    fn trigger<'a>(&'a self, attempt: &Attempt<'a>) -> Trigger<'a> {
        Trigger {
            message: &self.header,
            sender: attempt.mail.sender,
            sender_trust: match attempt.mail.provenance.sender {
                SenderStatus::Unverified => SenderTrust::Unknown,
                SenderStatus::Forged => SenderTrust::Forged,
                SenderStatus::Verified | SenderStatus::Submitted => SenderTrust::Verified,
            },
            is_spam: attempt.recipient.is_junk,
            owner: attempt.recipient.owner,
            aliases: &self.aliases,
            hostname: &attempt.service.dependencies.hostname,
            id: self.id.as_bytes(),
            now: attempt.now,
        }
    }
}
