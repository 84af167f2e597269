//! Detection of accounts that would refuse all mail after their cutover. Copying ignores quotas.

use std::time::Duration;

use mailrook_quota::effective_limit;
use mailrook_store_api::shard::QuotaLimit;
use mailrook_types::AccountId;
use tokio::time::timeout;

use crate::{
    Survey, SyncError, SyncItem, SyncStores, pass::Pass, remote::Remote, retention::is_retained,
    survey::survey,
};

/// Time that `migrate check` spends on measuring an account: half of what it has for one.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(25);

const FULL: &str = "the mail fills it, so new mail would be refused after the cutover; raise it with \
                    `mailrook quota set`, or run `mailrook migrate start ADDRESS --accept quota`";

impl Pass<'_> {
    /// Reports a failure if the copy fills the quota. The retained mail has a check of its own.
    pub async fn check_quota(&mut self) -> Result<(), SyncError> {
        let Some(limit) = read_limit(self.stores, self.account).await? else {
            return Ok(());
        };
        let mut folders = self.mail.folders().await?.folders;
        folders.retain(|folder| !is_retained(&folder.name));
        if fills(limit, folders.iter().map(|it| (it.size_bytes, it.messages))) {
            self.report.fail(SyncItem::Quota, FULL);
        }
        Ok(())
    }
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
