//! IMAP commands of RFC 3501, RFC 9051 and the extensions that Mailrook advertises.
//!
//! These values are syntactically valid. The session does the checks that need the store: whether a
//! mailbox exists, and whether its name is allowed. Mailbox names are plain strings, decoded to
//! UTF-8.

mod fetch;
mod list;
mod metadata;
mod notify;
mod search;
mod select;
mod sequence;
mod url;

use std::fmt;

pub use mailrook_types::Date;
use mailrook_types::{FlagUpdate, Flags, ModSeq, Rights, RightsUpdate, SpecialUse, Timestamp};

use crate::error::ParseError;

pub use self::{
    fetch::{BodySection, ByteRange, FetchCommand, FetchItem, SectionText},
    list::{ListCommand, ListReturnOptions, ListSelectionOptions, StatusItem},
    metadata::{GetMetadataCommand, MetadataDepth, MetadataEntryName, SetMetadataCommand},
    notify::{
        NotifyEventGroup, NotifyEventSet, NotifyMailboxFilter, NotifySetCommand,
        SelectedMailboxEvents,
    },
    search::{
        ResultRange, SearchCommand, SearchKey, SearchReturnOptions, SortCommand, SortCriterion,
        SortField, ThreadAlgorithm, ThreadCommand,
    },
    select::{QresyncParameters, SelectCommand},
    sequence::{SequenceBound, SequenceRange, SequenceSet},
    url::MessageUrl,
};

/// Command tag, echoed in the tagged response (RFC 9051 §2.2.1).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Tag(Box<str>);

impl Tag {
    /// Maximum tag length. Clients use fewer than 20 bytes, and the response echoes the tag.
    pub const LEN_MAX: usize = 128;

    /// Checks RFC 9051 §9, `tag`: one or more `ASTRING-CHAR` except `+`.
    pub fn parse(bytes: &[u8]) -> Option<Tag> {
        let in_tag = |b: &u8| b.is_ascii_graphic() && !b"(){%*\"\\+".contains(b);
        if bytes.is_empty() || bytes.len() > Tag::LEN_MAX || !bytes.iter().all(in_tag) {
            return None;
        }
        std::str::from_utf8(bytes).ok().map(|text| Tag(text.into()))
    }

    /// The tag as the client wrote it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Bytes that must not be logged, such as passwords and SASL responses. `Debug` shows only the
/// length.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretBytes(Box<[u8]>);

impl SecretBytes {
    /// Wraps bytes that must not be shown.
    pub fn new(bytes: impl Into<Box<[u8]>>) -> SecretBytes {
        SecretBytes(bytes.into())
    }

    /// Returns the secret bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
}

/// A command and its tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaggedCommand {
    /// Tag to echo in the tagged response.
    pub tag: Tag,
    /// The parsed command.
    pub command: ImapCommand,
}

/// IMAP command other than APPEND and REPLACE, whose messages are streamed (see
/// [`crate::framing`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImapCommand {
    /// `CAPABILITY`
    Capability,
    /// `NOOP`
    Noop,
    /// `LOGOUT`
    Logout,
    /// `UNAUTHENTICATE` (RFC 8437)
    Unauthenticate,
    /// `STARTTLS`
    StartTls,
    /// `AUTHENTICATE`, with the initial response of RFC 4959.
    Authenticate {
        /// The SASL mechanism, in upper case.
        mechanism: String,
        /// The decoded initial response; empty if the client sent `=`. Invalid base64 is reported
        /// only if the mechanism is supported.
        initial_response: Result<Option<SecretBytes>, ParseError>,
    },
    /// `LOGIN`
    Login {
        /// The user's name.
        user: String,
        /// The password.
        password: SecretBytes,
    },
    /// `ENABLE` (RFC 9051 §6.3.1): capability names in upper case, including unknown ones.
    Enable(Vec<String>),
    /// `ID` (RFC 2971); `None` for `NIL`. Field names keep the client's spelling.
    Id(Option<Vec<(String, Option<String>)>>),
    /// `COMPRESS DEFLATE` (RFC 4978)
    CompressDeflate,
    /// `SELECT` and `EXAMINE`
    Select(SelectCommand),
    /// `CREATE`, with the special-use attributes of RFC 6154 §3. The name may end with the
    /// hierarchy separator (RFC 9051 §6.3.4), which the session strips.
    Create {
        /// The mailbox's name.
        mailbox: String,
        /// Special-use attributes to assign to the mailbox.
        special_uses: Vec<SpecialUse>,
    },
    /// `DELETE`
    Delete {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `RENAME`
    Rename {
        /// Current mailbox name.
        from: String,
        /// New mailbox name.
        to: String,
    },
    /// `SUBSCRIBE`
    Subscribe {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `UNSUBSCRIBE`
    Unsubscribe {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `LIST`, basic and extended (RFC 9051 §6.3.9)
    List(ListCommand),
    /// `LSUB` (RFC 3501 §6.3.9)
    Lsub {
        /// The reference name.
        reference: String,
        /// The pattern, with `*` and `%` as wildcards.
        pattern: String,
    },
    /// `NAMESPACE`
    Namespace,
    /// `STATUS`
    Status {
        /// The mailbox's name.
        mailbox: String,
        /// Requested status items, without duplicates.
        items: Vec<StatusItem>,
    },
    /// `IDLE`. The session sends a continuation request and calls
    /// [`crate::framing::ImapFramer::expect_done`].
    Idle,
    /// `GETQUOTA` (RFC 9208)
    GetQuota {
        /// The quota root's name.
        root: String,
    },
    /// `GETQUOTAROOT`
    GetQuotaRoot {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `SETQUOTA`
    SetQuota {
        /// The quota root's name.
        root: String,
        /// Resource names, in upper case, with their limits.
        limits: Vec<(String, u64)>,
    },
    /// `SETACL` (RFC 4314)
    SetAcl {
        /// The mailbox's name.
        mailbox: String,
        /// User or group whose rights change.
        identifier: String,
        /// Operation to apply with `rights`: replace, add or remove.
        update: RightsUpdate,
        /// The rights.
        rights: Rights,
    },
    /// `DELETEACL`
    DeleteAcl {
        /// The mailbox's name.
        mailbox: String,
        /// User or group whose entry is removed.
        identifier: String,
    },
    /// `GETACL`
    GetAcl {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `LISTRIGHTS`
    ListRights {
        /// The mailbox's name.
        mailbox: String,
        /// User or group whose grantable rights are requested.
        identifier: String,
    },
    /// `MYRIGHTS`
    MyRights {
        /// The mailbox's name.
        mailbox: String,
    },
    /// `GETMETADATA` (RFC 5464 §4.2)
    GetMetadata(GetMetadataCommand),
    /// `SETMETADATA` (RFC 5464 §4.3)
    SetMetadata(SetMetadataCommand),
    /// `NOTIFY` (RFC 5465); `None` for `NOTIFY NONE`.
    Notify(Option<NotifySetCommand>),
    /// `CHECK` (RFC 3501 §6.4.1)
    Check,
    /// `CLOSE`
    Close,
    /// `UNSELECT`
    Unselect,
    /// `EXPUNGE`, or `UID EXPUNGE` with its UIDs.
    Expunge {
        /// The UIDs of `UID EXPUNGE`; `None` means all messages flagged `\Deleted`.
        uids: Option<SequenceSet>,
    },
    /// `SEARCH` and `UID SEARCH`
    Search(SearchCommand),
    /// `SORT` and `UID SORT`
    Sort(SortCommand),
    /// `THREAD` and `UID THREAD`
    Thread(ThreadCommand),
    /// `FETCH` and `UID FETCH`
    Fetch(FetchCommand),
    /// `STORE` and `UID STORE`
    Store(StoreCommand),
    /// `COPY` and `UID COPY`
    Copy(CopyOrMoveCommand),
    /// `MOVE` and `UID MOVE`
    Move(CopyOrMoveCommand),
}

/// Arguments of APPEND or REPLACE that precede the first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendCommandHead {
    /// The command's tag.
    pub tag: Tag,
    /// The mailbox's name.
    pub mailbox: String,
    /// Message to remove once the new one is stored; only with REPLACE.
    pub replaced: Option<ReplacedMessage>,
}

/// Message that REPLACE or UID REPLACE removes (RFC 8508 §3.2, §3.3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedMessage {
    /// Sequence set containing a single number.
    pub set: SequenceSet,
    /// True if `set` holds a UID instead of a sequence number.
    pub by_uid: bool,
}

impl AppendCommandHead {
    /// The command's name, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match &self.replaced {
            None => "APPEND",
            Some(replaced) => ["REPLACE", "UID REPLACE"][usize::from(replaced.by_uid)],
        }
    }
}

/// Per-message arguments of an APPEND, which precede the message data (RFC 9051 §6.3.12, RFC 3502).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendMessage {
    /// The flags to set, excluding `\Recent`.
    pub flags: Flags,
    /// The internal date to set.
    pub internal_date: Option<Timestamp>,
    /// `CATENATE` (RFC 4469): the message consists of several pieces.
    pub is_catenated: bool,
    /// First piece of the message; the only one unless CATENATE is used.
    pub piece: AppendPiece,
}

/// Piece of a message, consisting of data referenced by URLs, followed by a literal. The last piece
/// may lack the literal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendPiece {
    /// URLs of stored data to insert before the literal; parse them with [`MessageUrl::parse`].
    pub urls: Vec<String>,
    /// Length of the literal in bytes.
    pub size: u64,
    /// True if the literal is a literal8 (`~{n}`), which may hold NUL.
    pub binary: bool,
    /// True if the client waits for a continuation before it sends the literal.
    pub synchronising: bool,
}

/// `STORE` (RFC 9051 §6.4.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreCommand {
    /// Messages whose flags change.
    pub set: SequenceSet,
    /// True if the set contains UIDs rather than sequence numbers.
    pub by_uid: bool,
    /// Messages modified after this MODSEQ are skipped (RFC 7162 §3.1.3).
    pub unchanged_since: Option<ModSeq>,
    /// Operation to apply with `flags`: replace, add or remove.
    pub update: FlagUpdate,
    /// `.SILENT`: the new flags are not returned.
    pub silent: bool,
    /// The flags.
    pub flags: Flags,
}

/// Arguments of COPY and MOVE (RFC 9051 §6.4.7, §6.4.8).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyOrMoveCommand {
    /// Messages to copy or move.
    pub set: SequenceSet,
    /// True if the set contains UIDs rather than sequence numbers.
    pub by_uid: bool,
    /// Name of the destination mailbox.
    pub mailbox: String,
}

impl ImapCommand {
    /// True if the command or its response uses sequence numbers, which `ENABLE UIDONLY` forbids
    /// (RFC 9586 §3).
    pub fn uses_sequence_numbers(&self) -> bool {
        match self {
            ImapCommand::Search(search)
            | ImapCommand::Sort(SortCommand { search, .. })
            | ImapCommand::Thread(ThreadCommand { search, .. }) => search.uses_sequence_numbers(),
            ImapCommand::Fetch(fetch) => !fetch.by_uid,
            ImapCommand::Store(store) => !store.by_uid,
            ImapCommand::Copy(transfer) | ImapCommand::Move(transfer) => !transfer.by_uid,
            ImapCommand::Select(select) => {
                let known = select.qresync.as_ref();
                known.is_some_and(|known| known.match_data.is_some())
            }
            _ => false,
        }
    }

    /// The command's name, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            ImapCommand::Capability => "CAPABILITY",
            ImapCommand::Noop => "NOOP",
            ImapCommand::Logout => "LOGOUT",
            ImapCommand::Unauthenticate => "UNAUTHENTICATE",
            ImapCommand::StartTls => "STARTTLS",
            ImapCommand::Authenticate { .. } => "AUTHENTICATE",
            ImapCommand::Login { .. } => "LOGIN",
            ImapCommand::Enable(_) => "ENABLE",
            ImapCommand::Id(_) => "ID",
            ImapCommand::CompressDeflate => "COMPRESS",
            ImapCommand::Select(select) if select.read_only => "EXAMINE",
            ImapCommand::Select(_) => "SELECT",
            ImapCommand::Create { .. } => "CREATE",
            ImapCommand::Delete { .. } => "DELETE",
            ImapCommand::Rename { .. } => "RENAME",
            ImapCommand::Subscribe { .. } => "SUBSCRIBE",
            ImapCommand::Unsubscribe { .. } => "UNSUBSCRIBE",
            ImapCommand::List(_) => "LIST",
            ImapCommand::Lsub { .. } => "LSUB",
            ImapCommand::Namespace => "NAMESPACE",
            ImapCommand::Status { .. } => "STATUS",
            ImapCommand::Idle => "IDLE",
            ImapCommand::GetQuota { .. } => "GETQUOTA",
            ImapCommand::GetQuotaRoot { .. } => "GETQUOTAROOT",
            ImapCommand::SetQuota { .. } => "SETQUOTA",
            ImapCommand::SetAcl { .. } => "SETACL",
            ImapCommand::DeleteAcl { .. } => "DELETEACL",
            ImapCommand::GetAcl { .. } => "GETACL",
            ImapCommand::ListRights { .. } => "LISTRIGHTS",
            ImapCommand::MyRights { .. } => "MYRIGHTS",
            ImapCommand::GetMetadata(_) => "GETMETADATA",
            ImapCommand::SetMetadata(_) => "SETMETADATA",
            ImapCommand::Notify(_) => "NOTIFY",
            ImapCommand::Check => "CHECK",
            ImapCommand::Close => "CLOSE",
            ImapCommand::Unselect => "UNSELECT",
            ImapCommand::Expunge { uids: None } => "EXPUNGE",
            ImapCommand::Expunge { uids: Some(_) } => "UID EXPUNGE",
            ImapCommand::Search(search) => ["SEARCH", "UID SEARCH"][usize::from(search.by_uid)],
            ImapCommand::Sort(sort) => ["SORT", "UID SORT"][usize::from(sort.search.by_uid)],
            ImapCommand::Thread(thread) => {
                ["THREAD", "UID THREAD"][usize::from(thread.search.by_uid)]
            }
            ImapCommand::Fetch(fetch) => ["FETCH", "UID FETCH"][usize::from(fetch.by_uid)],
            ImapCommand::Store(store) => ["STORE", "UID STORE"][usize::from(store.by_uid)],
            ImapCommand::Copy(copy) => ["COPY", "UID COPY"][usize::from(copy.by_uid)],
            ImapCommand::Move(transfer) => ["MOVE", "UID MOVE"][usize::from(transfer.by_uid)],
        }
    }
}
