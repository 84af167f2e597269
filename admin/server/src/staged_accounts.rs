//! Accounts that a restore fills under a temporary address, and leaves there if it is killed.
//!
//! A directory setting lists the addresses, so that `status` need not search all domains for them.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaAnswer, MetaCommand, MetaQuery},
};
use mailrook_types::Address;

use super::request_handler::{AdminError, RequestHandler, unexpected_answer};

/// Setting with one address on each line. An address without an account is that of a finished restore.
const SETTING: &str = "restore-staging";

/// Problems for `status`: one for each staged account. None if the directory is unreachable, which is reported
/// separately.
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
    /// Records an address before its account is added, and forgets those of finished restores.
    pub(super) async fn record_staging(&self, address: &Address) -> Result<(), AdminError> {
        let mut staged = staged_accounts(&*self.directory).await?;
        staged.retain(|other| other != address);
        staged.push(address.clone());
        let lines: Vec<String> = staged.iter().map(Address::to_string).collect();
        let put = MetaCommand::PutSetting {
            name: SETTING.to_owned(),
            value: Some(lines.join("\n").into_bytes()),
        };
        self.change(put).await.map(drop)
    }
}

async fn staged_accounts(directory: &dyn AccountDirectory) -> Result<Vec<Address>, AdminError> {
    let lines = match directory
        .query(MetaQuery::Setting(SETTING.to_owned()))
        .await?
    {
        MetaAnswer::Setting(value) => value.unwrap_or_default(),
        other => return Err(unexpected_answer(&other)),
    };
    let mut staged = Vec::new();
    for line in String::from_utf8_lossy(&lines).lines() {
        if let Ok(address) = Address::parse(line)
            && directory.account_by_address(&address).await?.is_some()
        {
            staged.push(address);
        }
    }
    Ok(staged)
}
