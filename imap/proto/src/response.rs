//! IMAP server responses: status responses with their codes, and the data of untagged responses.
//!
//! This module defines only the types; [`crate::writer`] serializes them.

mod code;
mod object_id;

use mailrook_types::{ModSeq, SpecialUse, UidSet};

use crate::command::ResultRange;

pub use self::{code::ImapResponseCode, object_id::ObjectId};

/// Condition of a status response (RFC 9051 §7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseStatus {
    /// Success; when untagged, an informational message.
    Ok,
    /// Failure; when untagged, a warning.
    No,
    /// Failed: the command was not understood.
    Bad,
    /// The connection is about to close. Untagged only.
    Bye,
}

impl ResponseStatus {
    /// Returns the status keyword as sent on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            ResponseStatus::Ok => "OK",
            ResponseStatus::No => "NO",
            ResponseStatus::Bad => "BAD",
            ResponseStatus::Bye => "BYE",
        }
    }
}

/// Set of mailbox attributes in LIST (RFC 9051 §7.3.1), excluding special-use attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListAttributes(u16);

impl ListAttributes {
    /// No attribute.
    pub const NONE: ListAttributes = ListAttributes(0);
    /// `\NonExistent`, which implies `\Noselect`. Both are sent, for RFC 3501 clients.
    pub const NON_EXISTENT: ListAttributes = ListAttributes(1 | 2);
    /// `\Noselect`
    pub const NO_SELECT: ListAttributes = ListAttributes(2);
    /// `\HasChildren`
    pub const HAS_CHILDREN: ListAttributes = ListAttributes(8);
    /// `\HasNoChildren`
    pub const HAS_NO_CHILDREN: ListAttributes = ListAttributes(16);
    /// `\Subscribed`
    pub const SUBSCRIBED: ListAttributes = ListAttributes(128);

    /// Bit and wire name of each mailbox attribute.
    pub(crate) const NAMES: [(u16, &'static str); 8] = [
        (1, "\\NonExistent"),
        (2, "\\Noselect"),
        (4, "\\Noinferiors"),
        (8, "\\HasChildren"),
        (16, "\\HasNoChildren"),
        (32, "\\Marked"),
        (64, "\\Unmarked"),
        (128, "\\Subscribed"),
    ];

    /// True if all attributes of `other` are set.
    pub const fn contains(self, other: ListAttributes) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn bits(self) -> u16 {
        self.0
    }
}

impl std::ops::BitOr for ListAttributes {
    type Output = ListAttributes;
    fn bitor(self, other: ListAttributes) -> ListAttributes {
        ListAttributes(self.0 | other.0)
    }
}

impl std::ops::BitOrAssign for ListAttributes {
    fn bitor_assign(&mut self, other: ListAttributes) {
        self.0 |= other.0;
    }
}

/// LIST or LSUB response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListResponse<'a> {
    /// Attributes of the mailbox.
    pub attributes: ListAttributes,
    /// Special-use attributes of the mailbox.
    pub special_uses: &'a [SpecialUse],
    /// Mailbox name in UTF-8; the writer encodes it. Empty in the response to an empty pattern.
    pub name: &'a str,
    /// `CHILDINFO ("SUBSCRIBED")`: a descendant mailbox is subscribed (RFC 5258 §4).
    pub child_subscribed: bool,
    /// `OLDNAME`: the previous name, or the client's spelling of it (RFC 9051 §6.3.9.7).
    pub old_name: Option<&'a str>,
}

/// Item of a STATUS response with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatusValue {
    /// `MESSAGES`
    Messages(u32),
    /// `RECENT`
    Recent(u32),
    /// `UIDNEXT`
    UidNext(u32),
    /// `UIDVALIDITY`
    UidValidity(u32),
    /// `UNSEEN`
    Unseen(u32),
    /// `DELETED`
    Deleted(u32),
    /// `SIZE`
    Size(u64),
    /// `HIGHESTMODSEQ`
    HighestModSeq(ModSeq),
    /// `APPENDLIMIT`; `None` for `NIL`.
    AppendLimit(Option<u64>),
    /// `MAILBOXID`
    MailboxId(ObjectId<mailrook_types::MailboxId>),
    /// `DELETED-STORAGE`
    DeletedStorage(u64),
    /// `X-GUID`, which is made of the owner's account and the ID within it.
    Guid(mailrook_types::AccountId, mailrook_types::MailboxId),
}

/// ESEARCH response (RFC 9051 §7.3.4, RFC 4731). Fields that are `None` are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EsearchResponse {
    /// True if the numbers are UIDs.
    pub by_uid: bool,
    /// The smallest match.
    pub min: Option<u32>,
    /// The largest match.
    pub max: Option<u32>,
    /// Number of matches.
    pub count: Option<u32>,
    /// All matches; omitted if empty, because the grammar does not allow an empty set.
    pub all: Option<UidSet>,
    /// Requested range of the result, and the matches in it, in the result's order (RFC 9394 §3.1).
    pub partial: Option<(ResultRange, Vec<u32>)>,
    /// The highest MODSEQ of the returned messages (RFC 7162 §3.1.5).
    pub mod_seq: Option<ModSeq>,
}

/// Resource of a QUOTA response (RFC 9208 §4.1): name, usage, limit. `STORAGE` counts units of
/// 1,024 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaResource<'a> {
    /// `STORAGE`, `MESSAGE`, …
    pub name: &'a str,
    /// Current usage.
    pub usage: u64,
    /// Maximum usage.
    pub limit: u64,
}
