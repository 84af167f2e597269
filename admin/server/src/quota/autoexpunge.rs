//! Expiry of mail in Trash and Junk, by the time at which it came into that mailbox (SAVEDATE),
//! or at which the mailbox got its special use if that is later.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AutoexpungeInfo, LimitSetting, QuotaReply};
use mailrook_policies::{self as policies, Policy, Stored};
use mailrook_quota::finite;
use mailrook_store_api::{
    MailstoreCalls,
    meta::{AccountRecord, PolicyKind, PolicySubject},
    shard::{CommandRefusal, account_operation},
};
use mailrook_types::{AccountId, Address, Domain, MailboxId, SpecialUse, Timestamp, Uid, UidSet};
use serde::{Deserialize, Serialize};
use tracing::info;

use super::{CONCURRENCY, edited, expiry_clock::ExpiryClock, expiry_start::ExpiryStarts, shown};
use crate::request_handler::{AdminError, RequestHandler};

/// Maximum autoexpunge age that can be set: a hundred years.
const DAYS_MAX: u64 = 36_500;
/// Number of messages in the first batch read from a mailbox. Usually few or none have expired.
const FIRST_BATCH_MESSAGES: u32 = 16;
/// Number of messages in each later batch, and in one expunge command.
const BATCH_MESSAGES: u32 = 1_000;
/// Maximum number of batches per mailbox in one sweep. The next sweep continues with the rest.
const BATCHES_MAX: usize = 20;

/// Ages in days at which mail in Trash and Junk is expunged. Like a default quota, each is
/// inherited if `None`, and may be unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Autoexpunge {
    trash_days: Option<u64>,
    junk_days: Option<u64>,
}

impl Policy for Autoexpunge {
    const KIND: PolicyKind = PolicyKind::AUTOEXPUNGE;
}

/// All autoexpunge settings, by owner.
pub(super) struct ExpiryRules(HashMap<PolicySubject, Autoexpunge>);

impl ExpiryRules {
    pub(super) fn new(records: Vec<Stored<Autoexpunge>>) -> ExpiryRules {
        let entries = records.into_iter().map(|of| (of.key.owner, of.value));
        ExpiryRules(entries.collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the special uses whose mail expires in this account, each with its maximum age.
    pub(super) fn ages(&self, record: &AccountRecord) -> Vec<(SpecialUse, Duration)> {
        let owners = [
            PolicySubject::Account(record.id),
            PolicySubject::Domain(record.address.domain.clone()),
            PolicySubject::Site,
        ];
        let levels = || owners.iter().filter_map(|owner| self.0.get(owner));
        let ages = [
            (SpecialUse::Trash, levels().find_map(|set| set.trash_days)),
            (SpecialUse::Junk, levels().find_map(|set| set.junk_days)),
        ];
        let age = |days: u64| Duration::from_secs(days.saturating_mul(86_400));
        (ages.into_iter())
            .filter_map(|(special_use, days)| Some((special_use, age(finite(days)?))))
            .collect()
    }
}

impl RequestHandler {
    pub(super) async fn list_autoexpunge(&self) -> Result<QuotaReply, AdminError> {
        let records = policies::list::<Autoexpunge>(&*self.directory, None).await?;
        let reads: Vec<_> =
            (records.into_iter()).map(|stored| self.describe_autoexpunge(stored)).collect();
        let found: Vec<_> = (stream::iter(reads).buffered(CONCURRENCY).try_collect()).await?;
        let mut settings: Vec<AutoexpungeInfo> = found.into_iter().flatten().collect();
        settings.sort_by(|a, b| (&a.account, &a.domain).cmp(&(&b.account, &b.domain)));
        Ok(QuotaReply::Autoexpunge(settings))
    }

    async fn describe_autoexpunge(
        &self,
        stored: Stored<Autoexpunge>,
    ) -> Result<Option<AutoexpungeInfo>, AdminError> {
        Ok(match stored.key.owner {
            PolicySubject::Site => Some(describe(None, None, stored.value)),
            PolicySubject::Domain(domain) => Some(describe(Some(domain), None, stored.value)),
            PolicySubject::Account(id) => (self.directory.account_by_id(id).await?)
                .map(|record| describe(None, Some(record.address), stored.value)),
            PolicySubject::Alias(_) => None,
        })
    }

    pub(super) async fn set_autoexpunge(
        &self,
        domain: Option<Domain>,
        account: Option<Address>,
        trash_days: Option<LimitSetting>,
        junk_days: Option<LimitSetting>,
    ) -> Result<QuotaReply, AdminError> {
        for setting in [trash_days, junk_days] {
            if matches!(setting, Some(LimitSetting::Value(days)) if !(1..=DAYS_MAX).contains(&days))
            {
                return Err(AdminError::Invalid(format!(
                    "the age must be between 1 and {DAYS_MAX} days; \"never\" keeps mail"
                )));
            }
        }
        let (owner, account) = match (&domain, &account) {
            (None, None) => (PolicySubject::Site, None),
            (Some(domain), None) => (PolicySubject::Domain(domain.clone()), None),
            (None, Some(address)) => {
                let record = self.known_account(address).await?;
                (PolicySubject::Account(record.id), Some(record.address))
            }
            (Some(_), Some(_)) => {
                let text = "specify either a domain or an account, not both";
                return Err(AdminError::Invalid(text.to_owned()));
            }
        };
        let is_site = owner == PolicySubject::Site;
        let edit = move |old: Autoexpunge| Autoexpunge {
            trash_days: edited(old.trash_days, trash_days, is_site),
            junk_days: edited(old.junk_days, junk_days, is_site),
        };
        let (value, changed) = self.edit_limits(owner, edit).await?;
        let setting = describe(domain, account, value);
        Ok(QuotaReply::AutoexpungeSet { setting, changed })
    }

    /// Expunges an account's mail that has reached its maximum age, unless the account is being
    /// migrated.
    pub(super) async fn expire_mail(
        &self,
        record: &AccountRecord,
        ages: &[(SpecialUse, Duration)],
        clock: &ExpiryClock,
        now: Timestamp,
    ) -> Result<(), AdminError> {
        if ages.is_empty() {
            return Ok(());
        }
        let Some(list) = self.mailstore.mailboxes(record.id).await? else {
            return Ok(());
        };
        let starts = ExpiryStarts::observe(&*self.tables, record.id, &list.mailboxes, now).await?;
        // A rename moves a domain's settings before its accounts, which would get the site's ages.
        let domain = self.directory.domain_record(&record.address.domain).await?;
        if domain.is_none_or(|domain| domain.alias_of.is_some()) {
            return Ok(());
        }
        if let Some(migrations) = self.host.migrations()
            && migrations.is_migrating(record.id).await?
        {
            return Ok(());
        }
        for mailbox in list.mailboxes {
            let found = ages.iter().find(|(of, _)| Some(*of) == mailbox.special_use);
            let Some((_, age)) = found.filter(|_| mailbox.status.messages > 0) else {
                continue;
            };
            let (cutoff, now) = (clock.cutoff(*age), clock.now());
            if !starts.is_before(mailbox.status.id, cutoff) {
                continue;
            }
            let messages = (self.expunge_before(record.id, mailbox.status.id, cutoff, now)).await?;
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
        let (mut expunged, mut limit) = (0, FIRST_BATCH_MESSAGES);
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
    }
}
