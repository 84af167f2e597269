//! Accounts that would refuse all mail after their cutover. Copying ignores quotas.

use std::time::Duration;

use mailrook_limits::quota::{Allowance, effective_limit};
use mailrook_migrate_mailbox::AccountMail;
use mailrook_store_api::shard::{AccountAdminOperation, AccountOperation, QuotaLimit};
use mailrook_types::AccountId;
use tokio::time::timeout;

use crate::{
    Survey, SyncError, SyncItem, SyncStores, pass::Pass, remote::Remote, retention::is_retained,
    survey::survey,
};

/// Time that `migrate check` spends on measuring an account: half of what it has for one.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(25);

/// Use of a quota from which the retained mail is exempted. Below it, the account has room anyway.
const EXEMPT_FROM_PERCENT: u64 = 80;

const FULL: &str = "the mail fills it, so new mail would be refused after the cutover; raise it with \
                    `mailrook quota set`, or run `mailrook migrate start ADDRESS --accept quota`";

impl Pass<'_> {
    /// Reports a failure if the copy fills the quota. The retained mail does not count.
    pub async fn check_quota(&mut self) -> Result<(), SyncError> {
        let Some(limit) = read_limit(self.stores, self.account).await? else {
            return Ok(());
        };
        // The retained mail takes up the allowance that an earlier attempt has granted.
        let extra = Allowance::read(&*self.stores.directory, self.account).await?;
        let limit = QuotaLimit {
            storage_bytes: limit.storage_bytes.map(|max| max.saturating_sub(extra.storage_bytes)),
            messages: limit.messages.map(|max| max.saturating_sub(extra.messages)),
        };
        let mut folders = self.mail.folders().await?.folders;
        folders.retain(|folder| !is_retained(&folder.name));
        if fills(limit, folders.iter().map(|it| (it.size_bytes, it.messages))) {
            self.report.fail(SyncItem::Quota, FULL);
        }
        Ok(())
    }

    /// Adds the retained mail to the quota of an account that is nearly full.
    pub async fn exempt_retained(&mut self) -> Result<(), SyncError> {
        let Some(limit) = read_limit(self.stores, self.account).await? else {
            return Ok(());
        };
        let reduce = |max: u64| max.saturating_mul(EXEMPT_FROM_PERCENT) / 100;
        let near = QuotaLimit {
            storage_bytes: limit.storage_bytes.map(reduce),
            messages: limit.messages.map(reduce),
        };
        let folders = self.mail.folders().await?.folders;
        if fills(near, folders.iter().map(|it| (it.size_bytes, it.messages))) {
            let retained = measure_retained(&self.mail).await?;
            set_allowance(self.stores, self.account, retained).await?;
        }
        Ok(())
    }
}

/// Reduces the account's allowance to the retained mail that its migration leaves behind. Idempotent.
pub async fn settle_allowance(stores: &SyncStores, account: AccountId) -> Result<(), SyncError> {
    let granted = Allowance::read(&*stores.directory, account).await?;
    if granted == Allowance::default() {
        return Ok(());
    }
    let left = match stores.directory.account_by_id(account).await? {
        Some(_) => measure_retained(&AccountMail::open(stores.for_mail(), account)).await?,
        None => Allowance::default(),
    };
    let allowance = Allowance {
        storage_bytes: left.storage_bytes.min(granted.storage_bytes),
        messages: left.messages.min(granted.messages),
    };
    set_allowance(stores, account, allowance).await
}

async fn measure_retained(mail: &AccountMail) -> Result<Allowance, SyncError> {
    let mut retained = Allowance::default();
    for folder in mail.folders().await?.folders.iter().filter(|it| is_retained(&it.name)) {
        retained.storage_bytes += folder.size_bytes;
        retained.messages += folder.messages;
    }
    Ok(retained)
}

/// Stores an allowance, and gives the shard the resulting limit.
async fn set_allowance(
    stores: &SyncStores,
    account: AccountId,
    allowance: Allowance,
) -> Result<(), SyncError> {
    allowance.grant(&*stores.directory, account).await?;
    if let Some(limit) = read_limit(stores, account).await? {
        let change = AccountOperation::Account(AccountAdminOperation::SetQuota(limit));
        let mut sequence = stores.mailstore.open_operation_sequence().await?;
        let outcome = stores.mailstore.execute_operation(&mut sequence, account, change).await?;
        outcome
            .map_err(|refusal| SyncError::Refused(format!("cannot set the quota: {refusal}")))?;
    }
    Ok(())
}

/// Measures the account on the old server if it has a quota, and describes any problem.
pub(crate) async fn survey_quota(
    remote: &mut Remote,
    stores: &SyncStores,
    account: AccountId,
) -> Result<Option<&'static str>, SyncError> {
    let Some(limit) = read_limit(stores, account).await? else {
        return Ok(None);
    };
    match timeout(MEASURE_TIMEOUT, Box::pin(survey(remote))).await {
        Ok(Ok(found)) => Ok(problem(limit, &found)),
        _ => {
            Ok(Some("the account could not be measured; `mailrook migrate start` checks its copy"))
        }
    }
}

/// Describes the problem if the mail of a dry run would fill the quota.
pub(crate) fn problem(limit: QuotaLimit, found: &Survey) -> Option<&'static str> {
    fills(limit, found.folders.iter().map(|it| (it.bytes, it.messages))).then_some(FULL)
}

/// Reads the quota, if there is one, from the directory: the shard may not have it yet.
pub(crate) async fn read_limit(
    stores: &SyncStores,
    account: AccountId,
) -> Result<Option<QuotaLimit>, SyncError> {
    let Some(record) = stores.directory.account_by_id(account).await? else {
        return Ok(None);
    };
    let limit = effective_limit(&*stores.directory, &record).await?;
    Ok((limit != QuotaLimit::default()).then_some(limit))
}

/// True if folders with these bytes and messages leave no room.
fn fills(limit: QuotaLimit, folders: impl Iterator<Item = (u64, u64)>) -> bool {
    let (mut bytes, mut messages) = (0_u64, 0_u64);
    for (size, count) in folders {
        (bytes, messages) = (bytes.saturating_add(size), messages + count);
    }
    limit.storage_bytes.is_some_and(|max| bytes >= max)
        || limit.messages.is_some_and(|max| messages >= max)
}
