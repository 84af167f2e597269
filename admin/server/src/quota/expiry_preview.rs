//! Counts the mail that a new age for the other folders would expire.

use std::time::Duration;

use mailrook_admin_api::{ExpiringMail, LimitSetting, QuotaReply};
use mailrook_limits::retention::{Autoexpunge, expiry_clock::ExpiryClock};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{AccountRecord, PolicySubject};
use mailrook_types::{Address, Domain, Timestamp, Uid, UidSet};

use super::{
    autoexpunge::{ExpiringMailbox, ExpiryRules, check_ages},
    edited,
    usage::{ShardTask, run_on_shards},
};
use crate::request_handler::{AdminError, RequestHandler};

/// Accounts per request, which then takes at most twice the timeout of one.
const PAGE_ACCOUNTS: u32 = 64;
/// Timeout for counting one account's mail.
const COUNT_TIMEOUT: Duration = Duration::from_secs(15);

impl RequestHandler {
    pub(crate) async fn preview_autoexpunge(
        &self,
        (domain, account): (Option<Domain>, Option<Address>),
        other_days: LimitSetting,
        after: Option<Address>,
        now: Timestamp,
    ) -> Result<QuotaReply, AdminError> {
        check_ages(&[Some(other_days)])?;
        let (owner, record) = self.autoexpunge_owner(&domain, &account).await?;
        let records = match record {
            Some(record) => vec![*record],
            None => self.account_records(domain, after, PAGE_ACCOUNTS).await?,
        };
        let before = ExpiryRules::new(policies::list(&*self.directory, None).await?);
        let other_days = edited(None, Some(other_days), owner == PolicySubject::Site);
        let rules = before.with_other_days(owner, other_days);
        let clock = ExpiryClock::read(&*self.tables, now).await?;
        let mut counts: Vec<ShardTask<'_, (u64, u64)>> = Vec::new();
        for record in &records {
            let other_days = rules.ages(record).other_days;
            if record.home.is_here() && other_days != before.ages(record).other_days {
                let ages = Autoexpunge { other_days, ..Autoexpunge::default() };
                counts
                    .push((record.shard, Box::pin(self.count_expired(record, ages, &clock, now))));
            }
        }
        let mut expiring = ExpiringMail::default();
        for counted in run_on_shards(counts, COUNT_TIMEOUT).await {
            expiring.uncounted_accounts += u64::from(counted.is_err());
            let (messages, bytes) = counted.unwrap_or_default();
            expiring.accounts += u64::from(messages > 0);
            expiring.messages += messages;
            expiring.bytes += bytes;
        }
        let next = records.get(PAGE_ACCOUNTS as usize - 1).map(|last| last.address.clone());
        Ok(QuotaReply::AutoexpungePreview { expiring, next })
    }

    /// Returns the number and the estimated size of an account's expired messages. Save dates ascend
    /// with UIDs, so a binary search finds the number.
    async fn count_expired(
        &self,
        record: &AccountRecord,
        ages: Autoexpunge,
        clock: &ExpiryClock,
        now: Timestamp,
    ) -> Result<(u64, u64), AdminError> {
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
}
