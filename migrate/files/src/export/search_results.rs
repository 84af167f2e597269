//! `mailrook message export`: writes the results of a search as one export per account.

use std::collections::BTreeMap;

use clap::Args;
use mailrook_admin_api::{FoundMessage, MessagePage, MessageRequest, UnsearchedMail};
use mailrook_admin_cli::{
    CliError, Context, counted,
    message::{SearchArguments, check_complete, find},
    table,
};
use mailrook_migrate_formats::{AccountData, Problem, create_empty_directory};
use mailrook_migrate_mailbox::AccountMail;
use mailrook_types::{Address, percent_encode};
use serde::Serialize;

use super::{files, selection::select};
use crate::{
    location::Files,
    report::{Report, fatal},
};

/// Arguments of `mailrook message export`.
#[derive(Debug, Args)]
pub struct ResultsExportArguments {
    #[command(flatten)]
    search: SearchArguments,
    /// Destination: mbox:DIR or maildir:DIR
    #[arg(long, value_name = "DESTINATION", value_parser = Files::parse)]
    out: Files,
}

/// Result of the command.
#[derive(Serialize)]
struct ResultsExport<'a> {
    exported: u64,
    accounts: Vec<AccountExport<'a>>,
    unsearched: &'a [UnsearchedMail],
}

#[derive(Serialize)]
struct AccountExport<'a> {
    account: &'a Address,
    directory: String,
    found: u64,
    exported: u64,
    failures: Vec<Problem>,
}

/// Search results of a single account.
type AccountResults<'a> = Vec<&'a FoundMessage>;

pub(crate) fn run(arguments: &ResultsExportArguments, context: &Context) -> Result<(), CliError> {
    let (out, output) = (&arguments.out, &context.output);
    // Check the directory before the search, which may be slow.
    create_empty_directory(&out.path).map_err(|error| {
        CliError::Refused(format!("cannot write {}: {error}", out.path.display()))
    })?;
    let search = arguments.search.to_search();
    let found = find(search, MessageRequest::export, context)?;
    let export = |(account, results)| export_account(account, &results, out, context);
    let accounts: Vec<AccountExport<'_>> = by_account(&found).into_iter().map(export).collect();
    let mut is_complete = true;
    for export in &accounts {
        is_complete &= export.failures.is_empty();
        for failure in export.failures.iter().filter(|_| !output.is_json()) {
            output.error(&format!("{}: {failure}", export.account));
        }
    }
    let result = ResultsExport {
        exported: accounts.iter().map(|export| export.exported).sum(),
        accounts,
        unsearched: &found.unsearched,
    };
    output.print(&result, || result.text());
    if !is_complete {
        let text = "the export is incomplete; repeat it with a new directory";
        return Err(CliError::Refused(text.to_owned()));
    }
    check_complete(&found)
}

fn by_account(found: &MessagePage) -> BTreeMap<&Address, AccountResults<'_>> {
    let mut accounts: BTreeMap<_, AccountResults<'_>> = BTreeMap::new();
    for message in &found.messages {
        accounts.entry(&message.location.account).or_default().push(message);
    }
    accounts
}

fn export_account<'a>(
    account: &'a Address,
    results: &AccountResults<'_>,
    out: &Files,
    context: &Context,
) -> AccountExport<'a> {
    let to = Files { format: out.format, path: out.path.join(directory_name(account)) };
    let mut report = Report::default();
    let written = context.ask_all(|client| async {
        let mail = AccountMail::connect(client, account.clone());
        let list = mail.folders().await;
        let mut list = list.map_err(|error| fatal(account, error))?;
        let selection = select(&mut list, results);
        files::export(
            &mail,
            account,
            &list,
            Some(&selection),
            AccountData::default(),
            &to,
            &mut report,
        )
        .await
    });
    let (exported, mut failures) = report.into_totals();
    let found = results.len() as u64;
    let directory = to.path.display().to_string();
    if let Err(error) = written {
        failures.push(Problem::new(&directory, error));
    }
    if failures.is_empty() && exported < found {
        let missing = counted(found - exported, "message was", "messages were");
        let reason = format!("{missing} moved or deleted after the search");
        failures.push(Problem::new(&directory, reason));
    }
    AccountExport { account, directory, found, exported, failures }
}

/// Escapes an address, whose local part may contain slashes and dots, to one path component.
fn directory_name(account: &Address) -> String {
    percent_encode(&account.to_string()).replace("%40", "@")
}

impl ResultsExport<'_> {
    fn text(&self) -> String {
        let row = |export: &AccountExport<'_>| {
            vec![
                export.account.to_string(),
                export.found.to_string(),
                export.exported.to_string(),
                export.directory.clone(),
            ]
        };
        let rows: Vec<Vec<String>> = self.accounts.iter().map(row).collect();
        format!(
            "{}Exported {}.",
            table(&["ACCOUNT", "FOUND", "EXPORTED", "DIRECTORY"], &rows, ""),
            counted(self.exported, "message", "messages")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_stays_one_path_component() {
        for (address, name) in [
            ("ann.lee@example.test", "ann.lee@example.test"),
            ("a/b@example.test", "a%2Fb@example.test"),
            ("\"../x\"@example.test", "%22..%2Fx%22@example.test"),
        ] {
            assert_eq!(directory_name(&Address::parse(address).unwrap()), name);
        }
    }
}
