//! NOTIFY (RFC 5465 §8).

use super::{
    fetch::fetch_items,
    input::{Input, ParseResult},
};
use crate::{
    command::{
        FetchItem, ImapCommand, NotifyEventGroup, NotifyEventSet, NotifyMailboxFilter,
        NotifySetCommand, SelectedMailboxEvents,
    },
    error::ParseError,
};

/// Maximum numbers of event groups in one NOTIFY, and of mailboxes in one event group: each is
/// compared with every mailbox that changes.
const GROUPS_MAX: usize = 64;
const MAILBOXES_MAX: usize = 1_000;

const EVENTS: &str = "events in parentheses, or NONE";

pub(super) fn notify(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("SET or NONE")?;
    match input.word("SET or NONE")?.as_str() {
        "NONE" => return Ok(ImapCommand::Notify(None)),
        "SET" => {}
        _ => return Err(ParseError::Expected("SET or NONE")),
    }
    let mut set = NotifySetCommand::default();
    input.expect_space("mailboxes with events")?;
    if input.eat_word_and_space("STATUS") {
        set.status = true;
    }
    let mut count = 0;
    loop {
        count += 1;
        if count > GROUPS_MAX {
            return Err(ParseError::NotificationOverflow);
        }
        group(input, &mut set)?;
        if input.is_at_end() {
            return Ok(ImapCommand::Notify(Some(set)));
        }
        input.expect_space("mailboxes with events")?;
    }
}

fn group(input: &mut Input<'_>, set: &mut NotifySetCommand) -> ParseResult<()> {
    const FILTER: &str = "a mailbox filter";
    input.expect_byte(b'(', "mailboxes with events in parentheses")?;
    input.eat_spaces();
    let filter = input.word(FILTER)?;
    input.expect_space(EVENTS)?;
    let mailboxes = match filter.as_str() {
        "SELECTED" | "SELECTED-DELAYED" => {
            let selected = selected(input, filter.len() > "SELECTED".len())?;
            // RFC 5465 §6.1
            if set.selected.replace(selected).is_some() {
                return Err(ParseError::Combination("the selected mailbox is specified twice"));
            }
            return end_of_group(input);
        }
        "INBOXES" => NotifyMailboxFilter::Inboxes,
        "PERSONAL" => NotifyMailboxFilter::Personal,
        "SUBSCRIBED" => NotifyMailboxFilter::Subscribed,
        "SUBTREE" => NotifyMailboxFilter::Subtree(mailboxes(input)?),
        "MAILBOXES" => NotifyMailboxFilter::Mailboxes(mailboxes(input)?),
        _ => return Err(ParseError::Expected(FILTER)),
    };
    let mut fetch = Vec::new();
    let events = events(input, &mut fetch)?;
    if !fetch.is_empty() {
        return Err(ParseError::Combination(
            "fetch items are only allowed for the selected mailbox",
        ));
    }
    set.groups.push(NotifyEventGroup { mailboxes, events });
    end_of_group(input)
}

fn end_of_group(input: &mut Input<'_>) -> ParseResult<()> {
    input.eat_spaces();
    input.expect_byte(b')', "')'")
}

fn selected(input: &mut Input<'_>, delayed: bool) -> ParseResult<SelectedMailboxEvents> {
    let mut fetch = Vec::new();
    let events = events(input, &mut fetch)?;
    let has = |event| events.has_any(event);
    // RFC 5465 §5. For other mailboxes, the RFC's own examples use MessageNew by itself.
    let together = has(NotifyEventSet::MESSAGE_NEW) == has(NotifyEventSet::MESSAGE_EXPUNGE)
        && (has(NotifyEventSet::MESSAGE_NEW) || !has(NotifyEventSet::FLAG_CHANGE));
    if !together {
        return Err(ParseError::Combination(
            "MessageNew and MessageExpunge must be specified together, and FlagChange requires both",
        ));
    }
    // RFC 5465 §6.1
    if NotifyEventSet::ALL
        .iter()
        .any(|(event, _)| !NotifyEventSet::MESSAGES.has_any(*event) && has(*event))
    {
        return Err(ParseError::Combination(
            "only message events are allowed for the selected mailbox",
        ));
    }
    Ok(SelectedMailboxEvents { delayed, events, fetch })
}

/// Parses one mailbox name, or several in parentheses, and the space after them.
fn mailboxes(input: &mut Input<'_>) -> ParseResult<Vec<String>> {
    let mut names = Vec::new();
    if input.peek() == Some(b'(') {
        input.list("mailbox names in parentheses", false, |input| {
            if names.len() == MAILBOXES_MAX {
                return Err(ParseError::NotificationOverflow);
            }
            names.push(input.mailbox()?);
            Ok(())
        })?;
    } else {
        names.push(input.mailbox()?);
    }
    input.expect_space(EVENTS)?;
    Ok(names)
}

/// Parses events in parentheses, as in the grammar, or without them, as in the example of §3.1.
fn events(input: &mut Input<'_>, fetch: &mut Vec<FetchItem>) -> ParseResult<NotifyEventSet> {
    let mut events = NotifyEventSet::NONE;
    let in_parentheses = input.eat(b'(');
    input.eat_spaces();
    loop {
        let name = input.atom(EVENTS)?;
        if name.eq_ignore_ascii_case("NONE") && !in_parentheses && events.is_empty() {
            return Ok(events);
        }
        let event = NotifyEventSet::parse(name).ok_or(ParseError::BadEvent)?;
        events |= event;
        let is_parted = input.eat_spaces();
        if event == NotifyEventSet::MESSAGE_NEW && is_parted && input.peek() == Some(b'(') {
            *fetch = fetch_items(input)?;
            input.eat_spaces();
        }
        if input.peek() == Some(b')') {
            if in_parentheses {
                input.eat(b')');
            }
            return Ok(events);
        }
    }
}
