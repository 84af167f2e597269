//! `mailrook export`: copies an account to files or to another IMAP server.

mod account_data;
mod files;
mod imap;
mod pages;
pub(crate) mod search_results;
mod selection;
mod shares;

use std::{collections::HashSet, path::PathBuf};

use clap::Args;
use mailrook_admin_cli::{CliError, Context};
use mailrook_migrate_formats::Problem;
use mailrook_migrate_mailbox::{AccountMail, Folder, FolderList};
use mailrook_types::Address;

use crate::{
    location::Destination,
    report::{Report, fatal},
};

/// Arguments of `mailrook export`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mailrook export alice@example.org --to maildir:/srv/export/alice\n  \
     mailrook export alice@example.org --to mbox:alice\n  \
     mailrook export alice@example.org --to imaps://alice@example.net@imap.example.net\n\n\
     A directory must be new or empty. An IMAP server gets only the messages that it lacks.\n\
     Exits with status 1 if any mail was not exported, and lists that mail."
)]
pub struct ExportArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    /// Destination: maildir:DIR, mbox:DIR, imaps://USER@HOST:PORT, or imap://… for STARTTLS
    // Parsed later, because clap would print a password that is in a refused value.
    #[arg(long, value_name = "DESTINATION")]
    to: String,
    /// Read the IMAP password from the first line of standard input, instead of prompting
    #[arg(long)]
    password_stdin: bool,
    /// CA certificates for the IMAP server, in PEM, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Also export into IMAP folders that are shared more widely than here
    #[arg(long)]
    allow_shared: bool,
    /// For an account hosted on a back end, export the local copy made by its migration
    #[arg(long)]
    local_copy: bool,
}

/// Runs `mailrook export`.
///
/// # Errors
/// Fails if any mail was not exported.
pub fn run_export(arguments: &ExportArguments, context: &Context) -> Result<(), CliError> {
    let destination = Destination::parse(&arguments.to);
    let destination = destination.map_err(|why| CliError::Usage(format!("invalid --to: {why}")))?;
    let remedy = match destination {
        Destination::Files(_) if arguments.password_stdin || arguments.ca_file.is_some() => {
            let text = "--password-stdin and --ca-file apply only to an IMAP server";
            return Err(CliError::Usage(text.to_owned()));
        }
        Destination::Files(_) if arguments.allow_shared => {
            let text = "--allow-shared applies only to an IMAP server";
            return Err(CliError::Usage(text.to_owned()));
        }
        Destination::Files(_) => "the export is incomplete; repeat it with a new directory",
        Destination::Imap(_) => "run the export again to add what is missing",
    };
    let mut report = Report::default();
    let (destination, progress) = (&destination, &mut report);
    let result = context.ask_all(|client| async move {
        let address = &arguments.address;
        let mail = match arguments.local_copy {
            true => AccountMail::connect_to_local_copy(client.clone(), address.clone()),
            false => AccountMail::connect(client.clone(), address.clone()),
        };
        let account = mail.folders().await.map_err(|error| fatal(address, error))?;
        match destination {
            Destination::Files(to) => {
                let data = account_data::read(&client, &mail, address, &account, progress).await;
                files::export(&mail, address, &account, None, data, to, progress).await?
            }
            Destination::Imap(to) => imap::export(&mail, arguments, &account, to, progress).await?,
        }
        let after = mail.folders().await.map_err(|error| fatal(address, error))?;
        warn_of_new_mail(&account, &after, progress);
        Ok(())
    });
    report.finish(&context.output, result, "exported", remedy)
}

/// Warns of folders that gained messages during the export. Folders are read one after another, so
/// a message that is moved meanwhile may be missed in both.
fn warn_of_new_mail(before: &FolderList, after: &FolderList, report: &mut Report) {
    let state = |folder: &Folder| (folder.id, folder.uid_next);
    let known: HashSet<_> = before.folders.iter().map(state).collect();
    for folder in after.folders.iter().filter(|folder| !known.contains(&state(folder))) {
        let reason = "mail that was delivered or moved here during the export is not included";
        report.warn(Problem::new(&folder.name, reason));
    }
}
