//! `mailrook message search` and `mailrook message remove`. The command that exports search results
//! is implemented with the other export commands, and uses [`find`].

mod remove;

use std::collections::BTreeMap;

use clap::Args;
use mailrook_admin_api::{
    AdminCall, FoundMessage, KeptMessageKind, MailboxLocation, MessagePage, MessageRequest,
    MessageSearch, Pages,
};
use mailrook_types::{Address, Domain, Timestamp, UidSet};

pub use self::remove::{RemoveArguments, run_remove};
use super::{
    CliError, Context,
    names::{parse_address, parse_domain},
    output::{counted, one_line, table},
    point_in_time::parse_past,
};

/// Maximum number of results, which are all kept in memory: about 500 MB.
const RESULTS_MAX: usize = 1_000_000;

/// Width of the subject in a table.
const SUBJECT_CHARS_MAX: usize = 60;

/// Accounts to search, and the criteria, all of which a message must meet.
#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Search only the accounts of this domain
    #[arg(long, value_parser = parse_domain, conflicts_with = "account")]
    domain: Option<Domain>,
    /// Search only this account; may be repeated
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    account: Vec<Address>,
    /// Search only the mailbox with this full name, such as INBOX
    #[arg(long, value_name = "NAME")]
    mailbox: Option<String>,
    /// Exact address or @domain in the From field, or other text that the field contains
    #[arg(long = "sender", value_name = "TEXT")]
    from: Option<String>,
    /// Like --sender, for the To, Cc and Bcc fields
    #[arg(long = "recipient", value_name = "TEXT")]
    to: Option<String>,
    /// Text in the subject
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,
    /// Exact Message-ID, with or without angle brackets
    #[arg(long, value_name = "ID")]
    message_id: Option<String>,
    /// Text anywhere in the header or the body
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,
    /// Like --text, but ignoring markup and hidden header fields
    #[arg(long, value_name = "TEXT")]
    visible_text: Option<String>,
    /// Match messages that arrived at or after this time: 2d, "yesterday 14:00", 2026-12-01
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Match messages that arrived before this time
    #[arg(long = "until", value_name = "TIME", value_parser = parse_before)]
    before: Option<Timestamp>,
}

impl SearchArguments {
    /// Builds the request for the first page.
    pub fn to_search(&self) -> MessageSearch {
        MessageSearch {
            domain: self.domain.clone(),
            accounts: self.account.clone(),
            mailbox: self.mailbox.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            subject: self.subject.clone(),
            message_id: self.message_id.clone(),
            text: self.text.clone(),
            visible_text: self.visible_text.clone(),
            since: self.since,
            before: self.before,
            after: None,
        }
    }
}

/// Parses `--until`. `6m` is refused: if it is meant as months, it would select nearly all mail.
fn parse_before(text: &str) -> Result<Timestamp, String> {
    let lower = text.trim().to_lowercase();
    let span = lower.strip_suffix(" ago").unwrap_or(&lower);
    match span.strip_suffix('m').map(|count| count.trim().parse::<u32>()) {
        Some(Ok(count)) => Err(format!("write \"{count} months\" or \"{count} minutes\"")),
        _ => parse_past(text),
    }
}

/// Runs `mailrook message search`.
///
/// # Errors
/// Fails after printing the results if any mail could not be searched.
pub fn run_search(arguments: &SearchArguments, context: &Context) -> Result<(), CliError> {
    let found = find(arguments.to_search(), MessageRequest::search, context)?;
    context.output.print(&found, || results_text(&found));
    check_complete(&found)
}

/// Collects all pages of a search, and warns about mail that could not be searched. `request` names
/// the purpose for the audit log.
///
/// # Errors
/// Fails if the server refuses the search, or the directory is unavailable.
pub fn find(
    search: MessageSearch,
    request: fn(Box<MessageSearch>) -> AdminCall<MessagePage>,
    context: &Context,
) -> Result<MessagePage, CliError> {
    let mut all = MessagePage::default();
    let mut pages = Pages::new(request(Box::new(search.clone())));
    while let Some(page) = context.next_page(&mut pages)? {
        all.messages.extend(page.messages);
        all.unsearched.extend(page.unsearched);
        all.searched_accounts += page.searched_accounts;
        all.searched_mailboxes += page.searched_mailboxes;
        if all.messages.len() > RESULTS_MAX {
            return Err(CliError::Refused(format!(
                "more than {} match; narrow the search, for example with --since",
                counted(RESULTS_MAX as u64, "message", "messages")
            )));
        }
    }
    for left_out in &all.unsearched {
        let (account, reason) = (&left_out.account, &left_out.reason);
        (context.output).warn(&format!("not searched: {account}: {reason}"));
    }
    if let Some(name) =
        search.mailbox.filter(|_| all.searched_mailboxes == 0 && all.messages.is_empty())
    {
        (context.output).warn(&format!("no searched account has a mailbox {name:?}"));
    }
    Ok(all)
}

/// Groups the results by mailbox.
fn by_mailbox(found: &MessagePage) -> BTreeMap<&MailboxLocation, UidSet> {
    let mut mailboxes: BTreeMap<_, UidSet> = BTreeMap::new();
    for message in &found.messages {
        let uids = mailboxes.entry(&message.location).or_default();
        uids.insert(message.uid);
    }
    mailboxes
}

/// Checks that a search has covered all mail.
///
/// # Errors
/// Fails with exit status 3 if it has not.
pub fn check_complete(found: &MessagePage) -> Result<(), CliError> {
    match found.unsearched.is_empty() {
        true => Ok(()),
        false => Err(CliError::Unreachable(
            "the result is incomplete: some mail could not be searched".to_owned(),
        )),
    }
}

fn results_text(found: &MessagePage) -> String {
    let row = |message: &FoundMessage| {
        vec![
            message.location.account.to_string(),
            mailbox_text(message),
            message.uid.to_string(),
            message.date.clone(),
            if message.read { "yes" } else { "no" }.to_owned(),
            message.from.clone(),
            one_line(&message.subject, SUBJECT_CHARS_MAX),
        ]
    };
    let rows: Vec<Vec<String>> = found.messages.iter().map(row).collect();
    let heads = ["ACCOUNT", "MAILBOX", "UID", "DATE", "READ", "FROM", "SUBJECT"];
    let read = found.messages.iter().filter(|message| message.read).count();
    format!(
        "{}Found {} ({read} read). Searched {} in {}.\n",
        table(&heads, &rows, ""),
        counted(rows.len() as u64, "message", "messages"),
        counted(found.searched_mailboxes, "mailbox", "mailboxes"),
        counted(found.searched_accounts, "account", "accounts"),
    )
}

/// Names a message's mailbox or, for kept mail, its former folder.
fn mailbox_text(message: &FoundMessage) -> String {
    let Some(kept) = &message.kept else {
        return message.location.mailbox.clone();
    };
    let note = match kept.kind {
        KeptMessageKind::Deleted | KeptMessageKind::Draft => "kept",
        KeptMessageKind::Removed => "kept, removed",
    };
    format!("{} ({note})", kept.folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_does_not_take_months_for_minutes() {
        for text in ["6m", " 6M", "6 m ago"] {
            assert!(parse_before(text).unwrap_err().contains("6 months"));
        }
        let [months, minutes] = ["6 months", "6 minutes"].map(|text| parse_before(text).unwrap());
        assert!(months < parse_before("yesterday 2pm").unwrap() && months < minutes);
    }
}
