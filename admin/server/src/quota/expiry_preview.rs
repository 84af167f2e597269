//! Counts the mail that a new age for the other folders would expire.

use std::time::Duration;

use mailrook_admin_api::{ExpiringMail, LimitSetting, QuotaReply};
use mailrook_directory::sweep::{ShardTask, run_on_shards};
use mailrook_limits::retention::{Autoexpunge, expiry_clock::ExpiryClock};
use mailrook_quota_sweep::ExpiryRules;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{PolicySubject, meta_query},
};
use mailrook_types::{Address, Domain, Timestamp};

use super::{ages::check_ages, edited};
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
            None => self.directory.read(meta_query::accounts(domain, after, PAGE_ACCOUNTS)).await?,
        };
        let before = ExpiryRules::new(policies::list(&*self.directory, None).await?);
        let other_days = edited(None, Some(other_days), owner == PolicySubject::Site);
        let rules = before.with_other_days(owner, other_days);
        let clock = ExpiryClock::read(&*self.tables, now).await?;
        let services = self.quota_services();
        let mut counts: Vec<ShardTask<'_, (u64, u64)>> = Vec::new();
        for record in &records {
            let other_days = rules.ages(record).other_days;
            if record.home.is_here() && other_days != before.ages(record).other_days {
                let ages = Autoexpunge { other_days, ..Autoexpunge::default() };
                let count = services.count_expired(record, ages, &clock, now);
                counts.push((record.shard, Box::pin(count)));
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
}
