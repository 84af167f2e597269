//! `mailrook backup browse`: lists a backup's contents at a point in time.

use clap::Args;
use mailrook_admin_cli::{CliError, Context, human_bytes, one_line, table};
use mailrook_store_api::{meta::AccountRecord, shard::MailboxInfo};
use mailrook_types::Address;
use serde_json::json;

use super::SourceArguments;
use crate::{
    account_state::{AccountState, DirectoryState, PastMessage},
    error::RestoreError,
    losses::Losses,
    repository::RepositorySource,
};

/// Maximum length of a sender or subject in a table.
const TEXT_CHARS_MAX: usize = 50;

/// Arguments of `mailrook backup browse`.
#[derive(Debug, Args)]
pub struct BrowseArguments {
    /// Account to browse; omit to list all accounts
    #[arg(value_parser = Address::parse)]
    account: Option<Address>,
    /// Mailbox whose messages to list
    mailbox: Option<String>,
    #[command(flatten)]
    source: SourceArguments,
}

/// Lists accounts, mailboxes or messages.
pub fn run(arguments: &BrowseArguments, context: &Context) -> Result<(), CliError> {
    let source = arguments.source.open(context)?;
    let mut losses = Losses::default();
    let result = DirectoryState::salvage(&source, |directory| {
        directory.report(&mut losses)?;
        source.warn_if_short(context);
        let Some(address) = &arguments.account else {
            return list_accounts(directory, context);
        };
        let record = directory.account(address)?;
        let record =
            record.ok_or_else(|| directory.no_account(address, &source.target_time_text()))?;
        list_account(&source, &record, arguments.mailbox.as_deref(), &mut losses, context)
    });
    source.warn_of_damage(context);
    result?;
    match losses.is_empty() {
        true => Ok(()),
        false => Err(CliError::Refused(format!(
            "the list is incomplete, and a restore would be too:{}",
            losses.text().trim_end()
        ))),
    }
}

fn list_account(
    source: &RepositorySource,
    record: &AccountRecord,
    mailbox: Option<&str>,
    losses: &mut Losses,
    context: &Context,
) -> Result<(), RestoreError> {
    let address = &record.address;
    AccountState::salvage(source, (record.shard, record.id), None, |state| {
        losses.add_all(address, &state.replay.problems);
        let mailboxes = state.mailboxes()?.mailboxes;
        let Some(name) = mailbox else {
            list_mailboxes(&mailboxes, context);
            return Ok(());
        };
        let wanted = mailboxes.iter().find(|info| {
            info.name.as_str() == name
                || name.eq_ignore_ascii_case("inbox") && info.name.as_str() == "INBOX"
        });
        let Some(wanted) = wanted else {
            return Err(RestoreError::Failed(format!(
                "{address} had no mailbox {name:?} at that time: omit the mailbox to list all mailboxes"
            )));
        };
        list_messages(&state.messages(wanted)?, context);
        Ok(())
    })
}

fn list_accounts(directory: &DirectoryState<'_>, context: &Context) -> Result<(), RestoreError> {
    let accounts = directory.accounts()?;
    let addresses: Vec<String> = accounts.iter().map(|of| of.address.to_string()).collect();
    context.output.print(&json!({ "accounts": addresses }), || {
        let rows: Vec<_> = addresses.iter().map(|of| vec![of.clone()]).collect();
        table(&["ACCOUNT"], &rows, "There were no accounts.")
    });
    Ok(())
}

fn list_mailboxes(mailboxes: &[MailboxInfo], context: &Context) {
    let all: Vec<_> = mailboxes
        .iter()
        .map(|info| {
            json!({
                "name": info.name.as_str(),
                "messages": info.status.messages,
                "unseen": info.status.unseen,
                "bytes": info.status.size_bytes,
            })
        })
        .collect();
    context.output.print(&json!({ "mailboxes": all }), || {
        let row = |info: &MailboxInfo| {
            vec![
                info.name.to_string(),
                info.status.messages.to_string(),
                info.status.unseen.to_string(),
                human_bytes(info.status.size_bytes),
            ]
        };
        let rows: Vec<_> = mailboxes.iter().map(row).collect();
        let heads = ["MAILBOX", "MESSAGES", "UNSEEN", "SIZE"];
        table(&heads, &rows, "The account had no mailboxes yet.")
    });
}

fn list_messages(messages: &[PastMessage], context: &Context) {
    let all: Vec<_> = messages
        .iter()
        .map(|message| {
            let (from, subject) = message.sender_and_subject();
            json!({
                "uid": message.entry.uid.get(),
                "date": message.entry.internal_date.rfc3339(),
                "from": from,
                "subject": subject,
                "bytes": message.entry.size,
            })
        })
        .collect();
    context.output.print(&json!({ "messages": all }), || {
        let row = |message: &PastMessage| {
            let (from, subject) = message.sender_and_subject();
            vec![
                message.entry.uid.to_string(),
                message.entry.internal_date.rfc3339(),
                one_line(&from, TEXT_CHARS_MAX),
                one_line(&subject, TEXT_CHARS_MAX),
                human_bytes(message.entry.size.into()),
            ]
        };
        let rows: Vec<_> = messages.iter().map(row).collect();
        let heads = ["UID", "DATE", "FROM", "SUBJECT", "SIZE"];
        table(&heads, &rows, "The mailbox had no messages.")
    });
}
