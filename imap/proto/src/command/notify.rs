//! NOTIFY (RFC 5465).

use super::FetchItem;

/// `NOTIFY SET`: the notifications that the client requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotifySetCommand {
    /// `STATUS`: send the current status of all matching mailboxes immediately.
    pub status: bool,
    /// `selected` or `selected-delayed`; `None` disables notifications for the selected mailbox.
    pub selected: Option<SelectedMailboxEvents>,
    /// Events for mailboxes other than the selected one. A mailbox may match several event groups.
    pub groups: Vec<NotifyEventGroup>,
}

/// Requested events of the selected mailbox (RFC 5465 §6.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectedMailboxEvents {
    /// True for `selected-delayed`: expunges are reported only during commands that permit it.
    pub delayed: bool,
    /// Message events. `MessageNew` and `MessageExpunge` always occur together.
    pub events: NotifyEventSet,
    /// Items to fetch for each new message.
    pub fetch: Vec<FetchItem>,
}

/// Requested events of a group of mailboxes (RFC 5465 §8, `event-group`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyEventGroup {
    /// Mailboxes that the event group applies to.
    pub mailboxes: NotifyMailboxFilter,
    /// Requested events; empty for `NONE`.
    pub events: NotifyEventSet,
}

/// Mailboxes that an event group applies to (RFC 5465 §6.2 to §6.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotifyMailboxFilter {
    /// `inboxes`: mailboxes to which mail is delivered.
    Inboxes,
    /// `personal`: all mailboxes of the user.
    Personal,
    /// `subscribed`
    Subscribed,
    /// `subtree`: the named mailboxes and their descendants.
    Subtree(Vec<String>),
    /// `mailboxes`: exactly the named mailboxes.
    Mailboxes(Vec<String>),
}

/// Set of events (RFC 5465 §5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotifyEventSet(u8);

impl NotifyEventSet {
    /// No event.
    pub const NONE: NotifyEventSet = NotifyEventSet(0);
    /// `MessageNew`
    pub const MESSAGE_NEW: NotifyEventSet = NotifyEventSet(1);
    /// `MessageExpunge`
    pub const MESSAGE_EXPUNGE: NotifyEventSet = NotifyEventSet(2);
    /// `FlagChange`
    pub const FLAG_CHANGE: NotifyEventSet = NotifyEventSet(4);
    /// `MailboxName`
    pub const MAILBOX_NAME: NotifyEventSet = NotifyEventSet(8);
    /// `SubscriptionChange`
    pub const SUBSCRIPTION_CHANGE: NotifyEventSet = NotifyEventSet(16);
    /// `MailboxMetadataChange`
    pub const MAILBOX_METADATA_CHANGE: NotifyEventSet = NotifyEventSet(32);
    /// `ServerMetadataChange`
    pub const SERVER_METADATA_CHANGE: NotifyEventSet = NotifyEventSet(64);

    /// Events that concern messages.
    pub const MESSAGES: NotifyEventSet = NotifyEventSet(1 | 2 | 4);

    /// All events with their names on the wire.
    pub const ALL: [(NotifyEventSet, &'static str); 7] = [
        (NotifyEventSet::MESSAGE_NEW, "MessageNew"),
        (NotifyEventSet::MESSAGE_EXPUNGE, "MessageExpunge"),
        (NotifyEventSet::FLAG_CHANGE, "FlagChange"),
        (NotifyEventSet::MAILBOX_NAME, "MailboxName"),
        (NotifyEventSet::SUBSCRIPTION_CHANGE, "SubscriptionChange"),
        (NotifyEventSet::MAILBOX_METADATA_CHANGE, "MailboxMetadataChange"),
        (NotifyEventSet::SERVER_METADATA_CHANGE, "ServerMetadataChange"),
    ];

    /// Parses an event name, ignoring case.
    pub fn parse(name: &str) -> Option<NotifyEventSet> {
        let matching = |(_, known): &&(NotifyEventSet, &str)| known.eq_ignore_ascii_case(name);
        NotifyEventSet::ALL.iter().find(matching).map(|(event, _)| *event)
    }

    /// True if the sets have an event in common.
    pub const fn has_any(self, other: NotifyEventSet) -> bool {
        self.0 & other.0 != 0
    }

    /// True if the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl std::ops::BitOr for NotifyEventSet {
    type Output = NotifyEventSet;
    fn bitor(self, other: NotifyEventSet) -> NotifyEventSet {
        NotifyEventSet(self.0 | other.0)
    }
}

impl std::ops::BitOrAssign for NotifyEventSet {
    fn bitor_assign(&mut self, other: NotifyEventSet) {
        self.0 |= other.0;
    }
}
