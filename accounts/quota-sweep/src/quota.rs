//! Repair of the quota limits that an account's shard enforces, and its usage of them.

use mailrook_directory::sweep::SweepError;
use mailrook_limits::quota::effective_limit;
use mailrook_store_api::shard::{
    AccountAdminOperation, AccountOperation, CommandRefusal, QuotaLimit, QuotaUsage,
};
use mailrook_types::AccountId;

use crate::QuotaServices;

/// Maximum attempts at a change that conflicts with concurrent changes to the same setting.
pub const ATTEMPTS_MAX: usize = 5;

impl QuotaServices<'_> {
    /// Returns an account's usage, and corrects its shard's limits unless they are as `expected`.
    /// The directory is read again after each write, so the last writer leaves the current limits.
    pub async fn enforce_quota(
        &self,
        account: AccountId,
        expected: QuotaLimit,
    ) -> Result<Option<QuotaUsage>, SweepError> {
        let mut usage = match self.mailstore.quota(account).await? {
            Some(usage) if usage.limit != expected => usage,
            other => return Ok(other),
        };
        for _ in 0..ATTEMPTS_MAX {
            let Some(record) = self.directory.account_by_id(account).await? else {
                return Ok(None);
            };
            let limit = effective_limit(self.directory, &record).await?;
            if limit == usage.limit {
                return Ok(Some(usage));
            }
            let change = AccountOperation::Account(AccountAdminOperation::SetQuota(limit));
            let mut sequence = self.mailstore.open_operation_sequence().await?;
            let outcome = self.mailstore.execute_operation(&mut sequence, account, change);
            match outcome.await? {
                Ok(_) => usage.limit = limit,
                Err(CommandRefusal::NoSuchAccount) => return Ok(None),
                Err(refusal) => return Err(SweepError::Refused(refusal.to_string())),
            }
        }
        Err(contended())
    }
}

/// Returns the usage in percent of the tighter quota limit, rounded down; `None` without limits.
pub fn used_percent(usage: &QuotaUsage) -> Option<u64> {
    let storage = percent(usage.storage_bytes, usage.limit.storage_bytes);
    storage.max(percent(usage.messages, usage.limit.messages))
}

pub(crate) fn percent(used: u64, limit: Option<u64>) -> Option<u64> {
    Some(used.saturating_mul(100).checked_div(limit?).unwrap_or(100))
}

/// Returns the error after [`ATTEMPTS_MAX`] conflicts.
pub fn contended() -> SweepError {
    SweepError::Unavailable("the setting is being changed by someone else; try again".to_owned())
}
