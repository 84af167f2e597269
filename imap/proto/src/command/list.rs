//! LIST and STATUS (RFC 9051 §6.3.9 to §6.3.11, RFC 5258, RFC 5819, RFC 6154).

use super::MetadataEntryName;

/// `LIST`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListCommand {
    /// The reference name.
    pub reference: String,
    /// The patterns, with `*` and `%` as wildcards; at least one. A single empty pattern requests
    /// the hierarchy separator, unless [`ListCommand::extended`] is set.
    pub patterns: Vec<String>,
    /// Selection options: the kinds of mailboxes to list.
    pub select: ListSelectionOptions,
    /// Return options: the data to return for each mailbox.
    pub returns: ListReturnOptions,
    /// True if any part of the extended syntax was used (RFC 5258 §3).
    pub extended: bool,
    /// True for `XLIST`, Gmail's predecessor of RFC 6154, which has only the basic syntax.
    pub is_xlist: bool,
}

/// The selection options of LIST (RFC 5258 §3.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListSelectionOptions {
    /// `SUBSCRIBED`
    pub subscribed: bool,
    /// `REMOTE`: has no effect, because Mailrook has no remote mailboxes.
    pub remote: bool,
    /// `RECURSIVEMATCH`; only valid with another selection option.
    pub recursive_match: bool,
    /// `SPECIAL-USE`
    pub special_use: bool,
}

/// The return options of LIST (RFC 5258 §3.2, RFC 5819, RFC 6154).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListReturnOptions {
    /// `SUBSCRIBED`
    pub subscribed: bool,
    /// `CHILDREN`
    pub children: bool,
    /// `SPECIAL-USE`
    pub special_use: bool,
    /// `MYRIGHTS` (RFC 8440)
    pub my_rights: bool,
    /// `STATUS (…)`, without duplicates; empty if not requested.
    pub status: Vec<StatusItem>,
    /// `METADATA (…)` (RFC 9590), without duplicates; empty if not requested.
    pub metadata: Vec<MetadataEntryName>,
}

/// Status data item that STATUS can return (RFC 9051 §6.3.11).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StatusItem {
    /// `MESSAGES`
    Messages,
    /// `RECENT` (RFC 3501)
    Recent,
    /// `UIDNEXT`
    UidNext,
    /// `UIDVALIDITY`
    UidValidity,
    /// `UNSEEN`
    Unseen,
    /// `DELETED`
    Deleted,
    /// `SIZE` (RFC 8438)
    Size,
    /// `HIGHESTMODSEQ` (RFC 7162)
    HighestModSeq,
    /// `APPENDLIMIT` (RFC 7889)
    AppendLimit,
    /// `MAILBOXID` (RFC 8474)
    MailboxId,
    /// `DELETED-STORAGE` (RFC 9208)
    DeletedStorage,
    /// `X-GUID`, Dovecot's mailbox ID
    Guid,
}

impl StatusItem {
    /// All items with their names on the wire.
    pub const ALL: [(StatusItem, &'static str); 12] = [
        (StatusItem::Messages, "MESSAGES"),
        (StatusItem::Recent, "RECENT"),
        (StatusItem::UidNext, "UIDNEXT"),
        (StatusItem::UidValidity, "UIDVALIDITY"),
        (StatusItem::Unseen, "UNSEEN"),
        (StatusItem::Deleted, "DELETED"),
        (StatusItem::Size, "SIZE"),
        (StatusItem::HighestModSeq, "HIGHESTMODSEQ"),
        (StatusItem::AppendLimit, "APPENDLIMIT"),
        (StatusItem::MailboxId, "MAILBOXID"),
        (StatusItem::DeletedStorage, "DELETED-STORAGE"),
        (StatusItem::Guid, "X-GUID"),
    ];

    /// Parses an item name, ignoring case.
    pub fn parse(name: &str) -> Option<StatusItem> {
        let matching = |(_, known): &&(StatusItem, &str)| known.eq_ignore_ascii_case(name);
        StatusItem::ALL.iter().find(matching).map(|(item, _)| *item)
    }
}
