//! Staging accounts: a restore fills them under a temporary address, and leaves them behind if it
//! is killed.
//!
//! A directory setting lists the addresses, so that `status` need not search all domains for them.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::{AccountDirectory, meta::MetaCommand};
use mailrook_types::Address;

use super::request_handler::{AdminError, RequestHandler};

/// Directory setting that lists the temporary addresses of restores, one per line. If an address
/// has no account, its restore has finished.
const SETTING: &str = "restore-staging";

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
    /// Records a staging address before its account is created, and removes the addresses of
    /// finished restores.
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
    let lines = directory.setting(SETTING).await?.unwrap_or_default();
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
