//! The accounts that a `mailrook migrate` command applies to.

use std::path::{Path, PathBuf};

use clap::Args;
use mailrook_admin_api::{AdminClient, MigrationAccount, MigrationExceptions};
use mailrook_migrate_config::account_file::{FormatOptions, parse_list};
use mailrook_types::{Address, Domain};

use crate::{CliError, account_import, moves::accounts_of, output::Output};

/// Accounts, given by address, by domain or in a file.
#[derive(Debug, Args)]
pub struct Selection {
    /// Addresses of the accounts
    #[arg(value_parser = Address::parse, value_name = "ADDRESS")]
    pub(super) users: Vec<Address>,
    /// Select all accounts of this domain
    #[arg(long, value_parser = Domain::parse, conflicts_with_all = ["users", "file"])]
    pub(super) domain: Option<Domain>,
    /// Select the accounts in this file: one address per line, or a table with the columns address,
    /// login and password
    #[arg(long, value_name = "FILE", conflicts_with = "users")]
    file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatOptions,
}

impl Selection {
    /// True if no address, domain or file was given.
    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.domain.is_none() && self.file.is_none()
    }

    /// Fails unless accounts were given.
    pub(super) fn require(&self) -> Result<(), CliError> {
        match self.is_empty() {
            true => Err(CliError::Usage(
                "specify the accounts: addresses, --domain DOMAIN or --file FILE".to_owned(),
            )),
            false => Ok(()),
        }
    }

    /// Returns the selected accounts; the list is never empty.
    pub(super) async fn accounts(
        &self,
        client: &AdminClient,
        output: Output,
    ) -> Result<Vec<MigrationAccount>, CliError> {
        let mut users = match (&self.domain, &self.file) {
            (_, Some(file)) => return read_list(file, &self.format, output),
            (Some(domain), None) => match accounts_of(client, domain).await? {
                none if none.is_empty() => {
                    return Err(CliError::Refused(format!(
                        "{domain} has no accounts in this cluster; create them with `mailrook \
                         account import`"
                    )));
                }
                users => users,
            },
            (None, None) => self.users.clone(),
        };
        users.dedup();
        let account = |user| MigrationAccount {
            user,
            login: None,
            password: None,
            exceptions: MigrationExceptions::default(),
        };
        Ok(users.into_iter().map(account).collect())
    }

    /// Returns the addresses of the accounts.
    pub(super) async fn addresses(
        &self,
        client: &AdminClient,
        output: Output,
    ) -> Result<Vec<Address>, CliError> {
        let accounts = self.accounts(client, output).await?;
        Ok(accounts.into_iter().map(|account| account.user).collect())
    }
}

/// Reads an account list, which must not be empty. The path `-` means standard input.
fn read_list(
    path: &Path,
    options: &FormatOptions,
    output: Output,
) -> Result<Vec<MigrationAccount>, CliError> {
    let bytes = account_import::read(path).map_err(|error| error.to_string());
    let list = bytes.and_then(|bytes| parse_list(&bytes, options));
    let list = list.map_err(|why| CliError::Refused(format!("{}: {why}", path.display())))?;
    for (line, reason) in list.skipped {
        output.warn(&format!("{}: skipped line {line}: {reason}", path.display()));
    }
    Ok(list.accounts)
}
