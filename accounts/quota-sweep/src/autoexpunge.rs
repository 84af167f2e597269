//! Expiry of mail, by the time at which it came into its mailbox (SAVEDATE), or at which that became
//! or ceased to be Trash or Junk if that is later.

use std::collections::HashMap;

use mailrook_directory::sweep::SweepError;
use mailrook_limits::retention::{Autoexpunge, RetentionPolicy, age, expiry_clock::ExpiryClock};
use mailrook_shared_state::policies::Stored;
use mailrook_store_api::{
    MailstoreCalls,
    meta::{AccountRecord, PolicySubject},
    shard::{CommandRefusal, MailboxInfo, account_operation},
};
use mailrook_types::{AccountId, BatchSize, MailboxId, SpecialUse, Timestamp, Uid, UidSet};
use tracing::info;

use crate::{QuotaServices, expiry_start::ExpiryStarts};

/// Number of messages in the first batch read from a mailbox. Usually few or none have expired.
pub(crate) const FIRST_BATCH_MESSAGES: BatchSize = BatchSize::new(16);
/// Number of messages in each later batch, and in one command.
pub(crate) const BATCH_MESSAGES: u32 = 1_000;
/// Maximum number of batches per mailbox in one sweep. The next sweep continues with the rest.
const BATCHES_MAX: usize = 20;

/// All autoexpunge settings, by owner.
pub struct ExpiryRules(pub HashMap<PolicySubject, Autoexpunge>);

/// Mailbox that has messages and an age limit.
pub(crate) struct ExpiringMailbox {
    pub(crate) mailbox: MailboxInfo,
    /// Messages that were saved before this time have expired.
    cutoff: Timestamp,
    now: Timestamp,
}

impl ExpiryRules {
    /// Indexes the stored settings.
    pub fn new(records: Vec<Stored<Autoexpunge>>) -> ExpiryRules {
        let entries = records.into_iter().map(|of| (of.key.owner, of.value));
        ExpiryRules(entries.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if any owner keeps deleted mail.
    pub(crate) fn keeps_deleted(&self) -> bool {
        self.0.values().any(|ages| !ages.keep_deleted().is_zero())
    }

    /// Returns the ages that apply to an account.
    pub fn ages(&self, record: &AccountRecord) -> Autoexpunge {
        let owners = RetentionPolicy::owners(record);
        let levels = owners.iter().filter_map(|owner| self.0.get(owner).copied());
        levels.fold(Autoexpunge::default(), Autoexpunge::or)
    }

    /// Returns a copy in which one owner has another age for the other folders.
    pub fn with_other_days(&self, owner: PolicySubject, days: Option<u64>) -> ExpiryRules {
        let mut rules = self.0.clone();
        rules.entry(owner).or_default().other_days = days;
        ExpiryRules(rules)
    }
}

impl QuotaServices<'_> {
    /// True while a domain rename has yet to move the account. It moves the domain's settings first,
    /// so the account would get the site's.
    pub(crate) async fn is_changing_domain(
        &self,
        record: &AccountRecord,
    ) -> Result<bool, SweepError> {
        let domain = self.directory.domain_record(&record.address.domain).await?;
        Ok(domain.is_none_or(|domain| domain.alias_of.is_some()))
    }

    /// Lists an account's mailboxes in which mail may have expired; none while it is being migrated.
    pub(crate) async fn expiring_mailboxes(
        &self,
        record: &AccountRecord,
        ages: Autoexpunge,
        clock: &ExpiryClock,
        now: Timestamp,
    ) -> Result<Vec<ExpiringMailbox>, SweepError> {
        let [trash, junk, other] = [ages.trash_days, ages.junk_days, ages.other_days].map(age);
        let mut expiring = Vec::new();
        if trash.or(junk).or(other).is_none() {
            return Ok(expiring);
        }
        let Some(list) = self.mailstore.mailboxes(record.id).await? else {
            return Ok(expiring);
        };
        let starts = ExpiryStarts::observe(self.tables, record.id, &list.mailboxes, now).await?;
        if self.is_changing_domain(record).await? || self.host.is_migrating(record.id).await? {
            return Ok(expiring);
        }
        for mailbox in list.mailboxes {
            let age = match mailbox.special_use {
                Some(SpecialUse::Trash) => trash,
                Some(SpecialUse::Junk) => junk,
                // This mail has not been sent yet.
                Some(SpecialUse::Scheduled) => None,
                _ => other,
            };
            if let Some(cutoff) = age.map(|age| clock.cutoff(age))
                && mailbox.status.messages > 0
                && starts.is_before(mailbox.status.id, cutoff)
            {
                expiring.push(ExpiringMailbox { mailbox, cutoff, now: clock.now() });
            }
        }
        Ok(expiring)
    }

    /// Returns the number and the estimated size of an account's expired messages. Save dates ascend
    /// with UIDs, so a binary search finds the number.
    pub async fn count_expired(
        &self,
        record: &AccountRecord,
        ages: Autoexpunge,
        clock: &ExpiryClock,
        now: Timestamp,
    ) -> Result<(u64, u64), SweepError> {
        let (mut messages, mut bytes) = (0, 0);
        for expiring in self.expiring_mailboxes(record, ages, clock, now).await? {
            let ExpiringMailbox { mailbox, cutoff, .. } = expiring;
            let status = mailbox.status;
            let uids = self.mailstore.uids(record.id, status.id).await?.unwrap_or_default();
            // The oldest message comes first, because it often settles the question.
            let (mut old, mut young, mut next) = (0, uids.len(), 0);
            while let Some(uid) = uids.nth(next).filter(|_| old < young) {
                let rest = UidSet::from_range(uid..=Uid::MAX);
                let found = self.mailstore.index(record.id, status.id, rest, 1).await?;
                match found.unwrap_or_default().first().is_some_and(|entry| entry.saved < cutoff) {
                    true => old = next + 1,
                    false => young = next,
                }
                next = u64::midpoint(old, young);
            }
            messages += old;
            bytes += status.size_bytes / status.messages * old;
        }
        Ok((messages, bytes))
    }

    /// Expunges the mail that has reached its maximum age.
    pub(crate) async fn expire_mail(
        &self,
        record: &AccountRecord,
        expiring: &[ExpiringMailbox],
    ) -> Result<(), SweepError> {
        for ExpiringMailbox { mailbox, cutoff, now } in expiring {
            let messages = self.expunge_before(record.id, mailbox.status.id, *cutoff, *now).await?;
            if messages > 0 {
                let (user, mailbox) = (&record.address, mailbox.name.to_string());
                info!(%user, ?mailbox, messages, "expunged expired mail");
            }
        }
        Ok(())
    }

    /// Expunges the messages that were saved before `cutoff`, and returns their number. Save dates
    /// ascend with UIDs, so the search ends at the first younger message, unless a wrong clock has
    /// dated that one after `now`.
    async fn expunge_before(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        cutoff: Timestamp,
        now: Timestamp,
    ) -> Result<u64, SweepError> {
        let mut unread = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let (mut expunged, mut limit) = (0, FIRST_BATCH_MESSAGES.get_u32());
        for _ in 0..BATCHES_MAX {
            let read = self.mailstore.index(account, mailbox, unread.clone(), limit);
            let entries = read.await?.unwrap_or_default();
            let Some(last) = entries.last() else { break };
            let expired = entries.iter().filter(|entry| entry.saved < cutoff);
            let uids: UidSet = expired.map(|entry| entry.uid).collect();
            if !uids.is_empty() {
                expunged += self.expunge_expired(account, mailbox, uids).await?;
            }
            if entries.len() < limit as usize || (cutoff..=now).contains(&last.saved) {
                break;
            }
            unread = unread.difference(&UidSet::from_range(Uid::MIN..=last.uid));
            limit = BATCH_MESSAGES;
        }
        Ok(expunged)
    }

    async fn expunge_expired(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
    ) -> Result<u64, SweepError> {
        let change = account_operation::remove(mailbox, uids);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let outcome = self.mailstore.write_account(&mut sequence, account, change);
        match outcome.await? {
            Ok(expunged) => Ok(expunged.uids.len()),
            Err(CommandRefusal::NoSuchAccount | CommandRefusal::NoSuchMailbox) => Ok(0),
            Err(refusal) => {
                Err(SweepError::Refused(format!("cannot expunge expired mail: {refusal}")))
            }
        }
    }
}
