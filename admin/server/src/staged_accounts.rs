//! Staging accounts: a restore fills them under a temporary address, and leaves them behind if it
//! is killed.
//!
//! A directory setting lists the addresses, so that `status` need not search all domains for them.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::{AccountDirectory, StoreFuture};
use mailrook_types::Address;

use super::{
    request_handler::{AdminError, RequestHandler},
    unfinished_list::UnfinishedList,
};

/// Directory setting that lists the temporary addresses of restores, one per line. If an address
/// has no account, its restore has finished.
pub(super) const STAGED: UnfinishedList =
    UnfinishedList { setting: "restore-staging", is_unfinished: has_account };

/// Reports each staging account as an unfinished restore, for `status`. Returns nothing if the
/// directory is unreachable, which is reported separately.
pub async fn unfinished_restores(directory: &dyn AccountDirectory) -> Vec<Finding> {
    let problem = |address: &Address| {
        let found = format!("A restore into {address} is still running, or was interrupted.");
        Finding::new(Severity::Warning, "restore", address, found)
            .with_advice(format!(
                "If it was interrupted, run the same `mailrook restore` again, or discard it: mailrook account remove {address}"
            ))
            .in_subsystem(Subsystem::Backup)
    };
    let staged = staged_accounts(directory).await.unwrap_or_default();
    staged.iter().map(problem).collect()
}

impl RequestHandler {
    /// Records a staging address before and after its account is created, and removes the
    /// addresses of finished restores.
    pub(super) async fn record_staging(&self, address: &Address) -> Result<(), AdminError> {
        Ok(STAGED.record(&*self.directory, address.to_string()).await?)
    }
}

async fn staged_accounts(directory: &dyn AccountDirectory) -> Result<Vec<Address>, AdminError> {
    let mut staged = Vec::new();
    for name in STAGED.names(directory).await? {
        if has_account(directory, &name).await? {
            staged.extend(Address::parse(&name).ok());
        }
    }
    Ok(staged)
}

fn has_account<'a>(directory: &'a dyn AccountDirectory, name: &'a str) -> StoreFuture<'a, bool> {
    Box::pin(async move {
        let Ok(address) = Address::parse(name) else {
            return Ok(false);
        };
        Ok(directory.account_by_address(&address).await?.is_some())
    })
}
