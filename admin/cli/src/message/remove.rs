//! `mailrook message remove`: searches once, and expunges exactly the messages that it listed.

use clap::Args;
use mailrook_admin_api::{
    FoundMessage, JournalRequest, KeptMessageKind, MESSAGES_REMOVED_MAX, MailboxLocation,
    MessagePage, MessageRequest,
};
use mailrook_types::{Uid, UidSet};
use serde::Serialize;

use super::{SearchArguments, by_mailbox, check_complete, find, results_text};
use crate::{CliError, Context, confirm::confirm, output::counted};

/// Arguments of `mailrook message remove`.
#[derive(Debug, Args)]
pub struct RemoveArguments {
    #[command(flatten)]
    search: SearchArguments,
    /// List the messages without removing them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Result of the command.
#[derive(Serialize)]
struct Removal<'a> {
    dry_run: bool,
    #[serde(flatten)]
    found: &'a MessagePage,
    removed: u64,
    /// Messages that were found, but that this command has not removed.
    not_removed: Vec<&'a FoundMessage>,
}

/// Runs `mailrook message remove`.
///
/// # Errors
/// Fails if a message that was found is not removed, or if any mail could not be searched.
pub fn run_remove(arguments: &RemoveArguments, context: &Context) -> Result<(), CliError> {
    let (search, output) = (arguments.search.to_search(), &context.output);
    if !search.has_criterion() {
        let text = "select the messages with --sender, --recipient, --subject, --message-id, --text, \
                    --visible-text, --since or --until";
        return Err(CliError::Usage(text.to_owned()));
    }
    if output.is_json() && !arguments.yes && !arguments.dry_run {
        let text = "--json cannot be combined with a confirmation prompt: pass --dry-run or --yes";
        return Err(CliError::Usage(text.to_owned()));
    }
    let names_accounts = !search.accounts.is_empty();
    let mut found = find(search, MessageRequest::search, context)?;
    // A legal hold preserves what an earlier run has removed.
    (found.messages).retain(|message| {
        message.kept.as_ref().is_none_or(|of| of.kind != KeptMessageKind::Removed)
    });
    // For other roles, the server leaves out the recipients of journals.
    if !names_accounts && context.may_call("journal/list")? {
        spare_journals(&mut found, context)?;
    }
    if !output.is_json() {
        output.print(&found, || results_text(&found));
    }
    let total = counted(found.messages.len() as u64, "message", "messages");
    let mut removal =
        Removal { dry_run: arguments.dry_run, found: &found, removed: 0, not_removed: Vec::new() };
    if !arguments.dry_run && !found.messages.is_empty() {
        if !arguments.yes {
            confirm(&format!("Permanently remove {total}?"))?;
        }
        remove_all(&mut removal, context);
    }
    output.print(&removal, || match removal.dry_run {
        true => format!("Dry run: {total} would be removed."),
        false => format!("Removed {}.", counted(removal.removed, "message", "messages")),
    });
    if !removal.not_removed.is_empty() {
        return Err(CliError::Refused(format!(
            "{} not removed; run the command again to find what is left",
            counted(removal.not_removed.len() as u64, "message was", "messages were")
        )));
    }
    check_complete(&found)
}

/// Excludes search results in accounts that receive journal reports. A report contains the text of
/// the journaled message, so removing a phishing mail would otherwise remove its record too.
fn spare_journals(found: &mut MessagePage, context: &Context) -> Result<(), CliError> {
    for journal in context.send(JournalRequest::list())?.journals {
        let (before, to) = (found.messages.len(), journal.to);
        (found.messages).retain(|message| message.location.account != to);
        let spared = (before - found.messages.len()) as u64;
        if spared > 0 {
            context.output.warn(&format!(
                "left out {} in {to}, which receives a journal; specify it with --account to remove \
                 mail there",
                counted(spared, "message", "messages")
            ));
        }
    }
    Ok(())
}

/// Removes the messages of each mailbox, even if removal fails in other mailboxes.
fn remove_all(removal: &mut Removal<'_>, context: &Context) {
    let found = removal.found;
    let mut left = by_mailbox(found);
    // Kept mail goes first: it counts as removed once a message with the same body is.
    let mut mailboxes = Vec::from_iter(&mut left);
    mailboxes.sort_by_key(|(location, _)| location.mailbox_id != MailboxLocation::KEPT_ID);
    for (location, uids) in mailboxes {
        let before = uids.len();
        let failure = match remove_from(location, uids, context) {
            Err(error) => Some(error.to_string()),
            Ok(()) if uids.is_empty() => None,
            Ok(()) => Some(format!("UIDs {uids} were moved or deleted after the search")),
        };
        removal.removed += before - uids.len();
        if let Some(why) = failure {
            let (account, mailbox) = (&location.account, &location.mailbox);
            (context.output).warn(&format!("{account}, mailbox {mailbox:?}: {why}"));
        }
    }
    let is_left = |message: &&FoundMessage| left[&message.location].contains(message.uid);
    removal.not_removed = found.messages.iter().filter(is_left).collect();
}

/// Expunges messages; the UIDs of those that were not expunged remain in `uids`.
fn remove_from(
    location: &MailboxLocation,
    uids: &mut UidSet,
    context: &Context,
) -> Result<(), CliError> {
    let all: Vec<Uid> = uids.iter().collect();
    for some in all.chunks(MESSAGES_REMOVED_MAX) {
        let call = MessageRequest::remove(location.clone(), some.iter().copied().collect());
        *uids = uids.difference(&context.send(call)?);
    }
    Ok(())
}
