//! Expiry of mail, by the time at which it came into its mailbox (SAVEDATE), or at which that became
//! or ceased to be Trash or Junk if that is later.

use std::collections::HashMap;

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AutoexpungeInfo, LimitSetting, QuotaReply};
use mailrook_limits::retention::{Autoexpunge, RetentionPolicy, age, expiry_clock::ExpiryClock};
use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_store_api::{
    MailstoreCalls,
    meta::{AccountRecord, PolicySubject},
    shard::{CommandRefusal, MailboxInfo, account_operation},
};
use mailrook_types::{
    AccountId, Address, BatchSize, Domain, MailboxId, SpecialUse, Timestamp, Uid, UidSet,
};
use tracing::info;

use super::{CONCURRENCY, edited, expiry_start::ExpiryStarts, kept_use::note_kept_mail, shown};
use crate::request_handler::{AdminError, RequestHandler};

/// Maximum autoexpunge age that can be set: a hundred years.
const DAYS_MAX: u64 = 36_500;
/// Number of messages in the first batch read from a mailbox. Usually few or none have expired.
pub(super) const FIRST_BATCH_MESSAGES: BatchSize = BatchSize::new(16);
/// Number of messages in each later batch, and in one command.
pub(super) const BATCH_MESSAGES: u32 = 1_000;
/// Maximum number of batches per mailbox in one sweep. The next sweep continues with the rest.
const BATCHES_MAX: usize = 20;

/// All autoexpunge settings, by owner.
pub(super) struct ExpiryRules(HashMap<PolicySubject, Autoexpunge>);

/// Mailbox that has messages and an age limit.
pub(super) struct ExpiringMailbox {
    pub(super) mailbox: MailboxInfo,
    /// Messages that were saved before this time have expired.
    pub(super) cutoff: Timestamp,
    now: Timestamp,
}

impl ExpiryRules {
    pub(super) fn new(records: Vec<Stored<Autoexpunge>>) -> ExpiryRules {
        let entries = records.into_iter().map(|of| (of.key.owner, of.value));
        ExpiryRules(entries.collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if any owner keeps deleted mail.
    pub(super) fn keeps_deleted(&self) -> bool {
        self.0.values().any(|ages| !ages.keep_deleted().is_zero())
    }

    /// Returns the ages that apply to an account.
    pub(super) fn ages(&self, record: &AccountRecord) -> Autoexpunge {
        let owners = RetentionPolicy::owners(record);
        let levels = owners.iter().filter_map(|owner| self.0.get(owner).copied());
        levels.fold(Autoexpunge::default(), Autoexpunge::or)
    }

    /// Returns a copy in which one owner has another age for the other folders.
    pub(super) fn with_other_days(&self, owner: PolicySubject, days: Option<u64>) -> ExpiryRules {
        let mut rules = self.0.clone();
        rules.entry(owner).or_default().other_days = days;
        ExpiryRules(rules)
    }
}

impl RequestHandler {
    pub(super) async fn list_autoexpunge(&self) -> Result<QuotaReply, AdminError> {
        let mut rules = ExpiryRules::new(policies::list(&*self.directory, None).await?).0;
        let site = rules.remove(&PolicySubject::Site).unwrap_or_default();
        let site = site.or(Autoexpunge::built_in(&*self.directory).await?);
        if site != Autoexpunge::default() {
            rules.insert(PolicySubject::Site, site);
        }
        let reads: Vec<_> =
            rules.into_iter().map(|(owner, ages)| self.describe_autoexpunge(owner, ages)).collect();
        let found: Vec<_> = (stream::iter(reads).buffered(CONCURRENCY).try_collect()).await?;
        let mut settings: Vec<AutoexpungeInfo> = found.into_iter().flatten().collect();
        settings.sort_by(|a, b| (&a.account, &a.domain).cmp(&(&b.account, &b.domain)));
        Ok(QuotaReply::Autoexpunge(settings))
    }

    async fn describe_autoexpunge(
        &self,
        owner: PolicySubject,
        ages: Autoexpunge,
    ) -> Result<Option<AutoexpungeInfo>, AdminError> {
        Ok(match owner {
            PolicySubject::Site => Some(describe(None, None, ages)),
            PolicySubject::Domain(domain) => Some(describe(Some(domain), None, ages)),
            PolicySubject::Account(id) => (self.directory.account_by_id(id).await?)
                .map(|record| describe(None, Some(record.address), ages)),
            PolicySubject::Alias(_) => None,
        })
    }

    /// Changes the ages of Trash, Junk and the other folders, and the time for which mail is kept.
    pub(super) async fn set_autoexpunge(
        &self,
        (domain, account): (Option<Domain>, Option<Address>),
        settings: [Option<LimitSetting>; 4],
    ) -> Result<QuotaReply, AdminError> {
        check_ages(&settings)?;
        let [trash_days, junk_days, other_days, keep_deleted_days] = settings;
        let (owner, record) = self.autoexpunge_owner(&domain, &account).await?;
        if keep_deleted_days.is_some() {
            note_kept_mail(&*self.directory).await?;
        }
        let is_site = owner == PolicySubject::Site;
        let built_in = match is_site {
            true => Autoexpunge::built_in(&*self.directory).await?,
            false => Autoexpunge::default(),
        };
        let keep_deleted_days = match keep_deleted_days {
            // Below level 17, an unset time can pass for an opt-out of 0.5.0.
            Some(LimitSetting::Inherited) if is_site && built_in.keep_deleted_days.is_none() => {
                Some(LimitSetting::Value(Autoexpunge::KEEP_DELETED_DAYS))
            }
            Some(LimitSetting::Unlimited) => Some(LimitSetting::Value(0)),
            setting => setting,
        };
        let edit = move |old: Autoexpunge| Autoexpunge {
            trash_days: edited(old.trash_days, trash_days, is_site),
            junk_days: edited(old.junk_days, junk_days, is_site),
            other_days: edited(old.other_days, other_days, is_site),
            keep_deleted_days: edited(old.keep_deleted_days, keep_deleted_days, is_site),
        };
        let (value, changed) = self.edit_limits(owner, edit).await?;
        if let (Some(record), Some(_)) = (&record, keep_deleted_days) {
            self.follow_retention(record).await?;
        }
        let setting = describe(domain, record.map(|record| record.address), value.or(built_in));
        Ok(QuotaReply::AutoexpungeSet { setting, changed })
    }

    /// Resolves the owner of a setting, with its record if it is an account.
    pub(super) async fn autoexpunge_owner(
        &self,
        domain: &Option<Domain>,
        account: &Option<Address>,
    ) -> Result<(PolicySubject, Option<Box<AccountRecord>>), AdminError> {
        match (domain, account) {
            (None, None) => Ok((PolicySubject::Site, None)),
            (Some(domain), None) => {
                self.known_domain(domain).await?;
                Ok((PolicySubject::Domain(domain.clone()), None))
            }
            (None, Some(address)) => {
                let record = self.known_account(address).await?;
                Ok((PolicySubject::Account(record.id), Some(record)))
            }
            (Some(_), Some(_)) => {
                let text = "specify either a domain or an account, not both";
                Err(AdminError::Invalid(text.to_owned()))
            }
        }
    }

    /// True while a domain rename has yet to move the account. It moves the domain's settings first,
    /// so the account would get the site's.
    pub(super) async fn is_changing_domain(
        &self,
        record: &AccountRecord,
    ) -> Result<bool, AdminError> {
        let domain = self.directory.domain_record(&record.address.domain).await?;
        Ok(domain.is_none_or(|domain| domain.alias_of.is_some()))
    }

    /// Lists an account's mailboxes in which mail may have expired; none while it is being migrated.
    pub(super) async fn expiring_mailboxes(
        &self,
        record: &AccountRecord,
        ages: Autoexpunge,
        clock: &ExpiryClock,
        now: Timestamp,
    ) -> Result<Vec<ExpiringMailbox>, AdminError> {
        let [trash, junk, other] = [ages.trash_days, ages.junk_days, ages.other_days].map(age);
        let mut expiring = Vec::new();
        if trash.or(junk).or(other).is_none() {
            return Ok(expiring);
        }
        let Some(list) = self.mailstore.mailboxes(record.id).await? else {
            return Ok(expiring);
        };
        let starts = ExpiryStarts::observe(&*self.tables, record.id, &list.mailboxes, now).await?;
        if self.is_changing_domain(record).await? {
            return Ok(expiring);
        }
        if let Some(migrations) = self.host.migrations()
            && migrations.is_migrating(record.id).await?
        {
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

    /// Expunges the mail that has reached its maximum age.
    pub(super) async fn expire_mail(
        &self,
        record: &AccountRecord,
        expiring: &[ExpiringMailbox],
    ) -> Result<(), AdminError> {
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
    ) -> Result<u64, AdminError> {
        let mut unread = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let (mut expunged, mut limit) = (0, FIRST_BATCH_MESSAGES.get_u32());
        for _ in 0..BATCHES_MAX {
            let read = (self.mailstore).index(account, mailbox, unread.clone(), limit);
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
    ) -> Result<u64, AdminError> {
        let change = account_operation::remove(mailbox, uids);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let outcome = (self.mailstore).write_account(&mut sequence, account, change);
        match outcome.await? {
            Ok(expunged) => Ok(expunged.uids.len()),
            Err(CommandRefusal::NoSuchAccount | CommandRefusal::NoSuchMailbox) => Ok(0),
            Err(refusal) => {
                Err(AdminError::Refused(format!("cannot expunge expired mail: {refusal}")))
            }
        }
    }
}

pub(super) fn check_ages(settings: &[Option<LimitSetting>]) -> Result<(), AdminError> {
    for setting in settings {
        if matches!(setting, Some(LimitSetting::Value(days)) if !(1..=DAYS_MAX).contains(days)) {
            return Err(AdminError::Invalid(format!(
                "the age must be between 1 and {DAYS_MAX} days; \"none\" turns the setting off"
            )));
        }
    }
    Ok(())
}

fn describe(
    domain: Option<Domain>,
    account: Option<Address>,
    value: Autoexpunge,
) -> AutoexpungeInfo {
    let is_site = domain.is_none() && account.is_none();
    AutoexpungeInfo {
        domain,
        account,
        trash_days: shown(value.trash_days, is_site),
        junk_days: shown(value.junk_days, is_site),
        other_days: shown(value.other_days, is_site),
        keep_deleted_days: match value.keep_deleted_days {
            Some(0) => LimitSetting::Unlimited,
            days => shown(days, is_site),
        },
    }
}
