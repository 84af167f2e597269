//! Arguments and results of IMAP commands. A value that the server omitted, or sent in an
//! unreadable form, is `None`.

use mailrook_types::{ModSeq, Timestamp, Uid, UidSet, UidValidity};

/// The server's namespaces (RFC 2342 §5).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// The user's own mailboxes.
    pub personal: Vec<Namespace>,
    /// Mailboxes of other users.
    pub other_users: Vec<Namespace>,
    /// Public mailboxes.
    pub shared: Vec<Namespace>,
}

/// One namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// Prefix of its mailbox names, such as `INBOX.`.
    pub prefix: Vec<u8>,
    /// Hierarchy delimiter.
    pub delimiter: Option<u8>,
}

/// A mailbox in LIST or LSUB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEntry {
    /// Name, exactly as sent, except that INBOX is in upper case.
    pub name: Vec<u8>,
    /// Hierarchy delimiter.
    pub delimiter: Option<u8>,
    /// Attributes with their backslash, special uses (RFC 6154) included.
    pub attributes: Vec<String>,
}

impl ListEntry {
    /// True if the mailbox has an attribute such as `\Sent`, ignoring case.
    pub fn has_attribute(&self, wanted: &str) -> bool {
        (self.attributes.iter()).any(|attribute| attribute.eq_ignore_ascii_case(wanted))
    }

    /// False for a name that is only a level of the hierarchy.
    pub fn is_selectable(&self) -> bool {
        !self.has_attribute("\\Noselect") && !self.has_attribute("\\NonExistent")
    }
}

/// Result of STATUS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MailboxStatus {
    /// Number of messages.
    pub messages: Option<u32>,
    /// UIDVALIDITY.
    pub uid_validity: Option<UidValidity>,
    /// UIDNEXT.
    pub uid_next: Option<Uid>,
    /// HIGHESTMODSEQ, if the server has CONDSTORE and keeps it for this mailbox.
    pub highest_modseq: Option<ModSeq>,
}

/// Result of SELECT and EXAMINE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedMailbox {
    /// Number of messages.
    pub messages: u32,
    /// UIDVALIDITY.
    pub uid_validity: UidValidity,
    /// UIDNEXT.
    pub uid_next: Option<Uid>,
    /// HIGHESTMODSEQ, if the server has CONDSTORE and keeps it for this mailbox.
    pub highest_modseq: Option<ModSeq>,
    /// Flags that can be stored; `\*` stands for any keyword.
    pub permanent_flags: Option<Vec<String>>,
}

/// Items to fetch besides the UID. Those that the server does not support are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchItems {
    /// FLAGS, and MODSEQ if the mailbox has one.
    pub flags: bool,
    /// INTERNALDATE.
    pub date: bool,
    /// RFC822.SIZE.
    pub size: bool,
    /// The header, without setting `\Seen`.
    pub header: bool,
    /// The whole message, without setting `\Seen`.
    pub body: bool,
    /// X-GM-MSGID, X-GM-THRID and X-GM-LABELS.
    pub gmail: bool,
    /// Fetches only messages with a higher MODSEQ (RFC 7162 §3.1.4.1). If the mailbox has no
    /// MODSEQ, all are fetched.
    pub changed_since: Option<ModSeq>,
}

impl FetchItems {
    /// Only the UID.
    pub const UID: FetchItems = FetchItems {
        flags: false,
        date: false,
        size: false,
        header: false,
        body: false,
        gmail: false,
        changed_since: None,
    };
    /// All mutable items.
    pub const FLAGS: FetchItems = FetchItems { flags: true, gmail: true, ..FetchItems::UID };
    /// Everything but the content.
    pub const METADATA: FetchItems = FetchItems { date: true, size: true, ..FetchItems::FLAGS };
    /// Everything needed for a copy. The size is the body's length.
    pub const MESSAGE: FetchItems = FetchItems { date: true, body: true, ..FetchItems::FLAGS };
}

/// A message in a FETCH response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedMessage {
    /// UID.
    pub uid: Uid,
    /// Flags and keywords, even invalid ones, without `\Recent`. 8-bit text is UTF-8 or else
    /// Latin-1.
    pub flags: Option<Vec<String>>,
    /// MODSEQ.
    pub modseq: Option<ModSeq>,
    /// INTERNALDATE, even if it is implausible.
    pub date: Option<InternalDate>,
    /// RFC822.SIZE. Only an estimate: Exchange reports up to three times the body's length.
    pub size: Option<u64>,
    /// The header with its empty line.
    pub header: Option<Vec<u8>>,
    /// The message, unchanged. `None` for NIL; some servers send an empty one instead.
    pub body: Option<Vec<u8>>,
    /// True if the body was skipped because of [`RESPONSE_BYTES_MAX`](crate::RESPONSE_BYTES_MAX).
    pub too_large: bool,
    /// X-GM-MSGID: the same in every Gmail folder.
    pub gmail_id: Option<u64>,
    /// X-GM-THRID.
    pub gmail_thread: Option<u64>,
    /// X-GM-LABELS: mailbox names in modified UTF-7, and system labels such as `\Inbox`. Gmail
    /// omits the label of the selected mailbox.
    pub gmail_labels: Option<Vec<Vec<u8>>>,
}

/// Time of a message's arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InternalDate {
    /// The time.
    pub time: Timestamp,
    /// Its zone, in minutes east of UTC.
    pub zone_minutes: i16,
}

/// An entry of an access control list (RFC 4314 §3.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclEntry {
    /// Login name, group or `anyone`. A leading `-` marks negative rights.
    pub identifier: String,
    /// Letters of the rights.
    pub rights: String,
}

/// A message to append.
#[derive(Clone, Copy, Debug)]
pub struct NewMessage<'a> {
    /// The message.
    pub body: &'a [u8],
    /// Flags and keywords.
    pub flags: &'a [String],
    /// INTERNALDATE; the server's time if `None`.
    pub date: Option<InternalDate>,
}

/// Effect of STORE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreMode {
    /// Sets exactly these flags.
    Replace,
    /// Adds them.
    Add,
    /// Removes them.
    Remove,
}

/// UIDs of copied messages (RFC 4315 §3). Both sets are in the same, ascending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyUid {
    /// UIDVALIDITY of the destination.
    pub uid_validity: UidValidity,
    /// The messages that were copied.
    pub source: UidSet,
    /// Their copies.
    pub destination: UidSet,
}
