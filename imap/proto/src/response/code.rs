//! Response codes (RFC 9051 §7.1, RFC 5530 and extensions).

use mailrook_types::{Flags, MailboxId, ModSeq, UidSet, UidValidity};

use crate::command::Tag;

/// Machine-readable response code, sent in brackets in a status response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImapResponseCode {
    /// `ALERT`: the text must be shown to the user.
    Alert,
    /// `ALREADYEXISTS`
    AlreadyExists,
    /// `APPENDUID` (RFC 9051 §7.1, RFC 3502): the UIDs of the appended messages.
    AppendUid(UidValidity, UidSet),
    /// `AUTHENTICATIONFAILED`
    AuthenticationFailed,
    /// `BADCHARSET`, with the charsets that SEARCH supports.
    BadCharset,
    /// `BADEVENT`, with the events that NOTIFY supports (RFC 5465 §3.1).
    BadEvent,
    /// `BADURL` (RFC 4469 §4.1): the URL that cannot be resolved.
    BadUrl(String),
    /// `CANNOT`: the request can never be fulfilled.
    Cannot,
    /// `CAPABILITY`, with the capabilities separated by spaces.
    Capability(String),
    /// `CLOSED`: the previously selected mailbox has been closed (RFC 7162 §3.2.11).
    Closed,
    /// `COMPRESSIONACTIVE` (RFC 4978)
    CompressionActive,
    /// `COPYUID`: UIDs in the source and, in the same order, in the destination.
    CopyUid(UidValidity, UidSet, UidSet),
    /// `CORRUPTION`
    Corruption,
    /// `EXPUNGEISSUED`
    ExpungeIssued,
    /// `HIGHESTMODSEQ`
    HighestModSeq(ModSeq),
    /// `INPROGRESS` (RFC 9585): progress of a long-running command.
    InProgress {
        /// Tag of the command.
        tag: Tag,
        /// Finished and total amount of work; `None` if unknown.
        progress: Option<(u32, u32)>,
    },
    /// `INUSE`
    InUse,
    /// `LIMIT`
    Limit,
    /// `MAILBOXID` (RFC 8474)
    MailboxId(super::ObjectId<MailboxId>),
    /// `METADATA LONGENTRIES` (RFC 5464 §4.2.1): the size of the largest omitted value.
    MetadataLongEntries(u64),
    /// `METADATA MAXSIZE` (RFC 5464 §4.3): the largest permitted value.
    MetadataMaxSize(u64),
    /// `METADATA NOPRIVATE`: other users' mailboxes have no private annotations.
    MetadataNoPrivate,
    /// `METADATA TOOMANY`
    MetadataTooMany,
    /// `MODIFIED` (RFC 7162): sequence numbers or UIDs, depending on the command.
    Modified(UidSet),
    /// `NONEXISTENT`
    NonExistent,
    /// `NOPERM`
    NoPerm,
    /// `NOTIFICATIONOVERFLOW` (RFC 5465 §5.8): no more notifications are sent.
    NotificationOverflow,
    /// `OVERQUOTA`
    OverQuota,
    /// `PERMANENTFLAGS`
    PermanentFlags {
        /// Flags that can be changed permanently.
        flags: Flags,
        /// `\*`: new keywords can be created.
        new_keywords: bool,
    },
    /// `PRIVACYREQUIRED`
    PrivacyRequired,
    /// `READ-ONLY`
    ReadOnly,
    /// `READ-WRITE`
    ReadWrite,
    /// `SERVERBUG`
    ServerBug,
    /// `TOOBIG` (RFC 7888)
    TooBig,
    /// `TRYCREATE`
    TryCreate,
    /// `UIDNEXT`
    UidNext(u32),
    /// `UIDREQUIRED` (RFC 9586 §3): sequence numbers must not be used.
    UidRequired,
    /// `UIDVALIDITY`
    UidValidity(UidValidity),
    /// `UNAVAILABLE`: try again later.
    Unavailable,
    /// `UNKNOWN-CTE` (RFC 3516)
    UnknownCte,
    /// `UNSEEN` (RFC 3501): the first unseen message.
    Unseen(u32),
    /// `USEATTR` (RFC 6154)
    UseAttr,
}

impl ImapResponseCode {
    /// The code's name on the wire.
    pub fn name(&self) -> &'static str {
        match self {
            ImapResponseCode::Alert => "ALERT",
            ImapResponseCode::AlreadyExists => "ALREADYEXISTS",
            ImapResponseCode::AppendUid(..) => "APPENDUID",
            ImapResponseCode::AuthenticationFailed => "AUTHENTICATIONFAILED",
            ImapResponseCode::BadCharset => "BADCHARSET",
            ImapResponseCode::BadEvent => "BADEVENT",
            ImapResponseCode::BadUrl(_) => "BADURL",
            ImapResponseCode::Cannot => "CANNOT",
            ImapResponseCode::Capability(_) => "CAPABILITY",
            ImapResponseCode::Closed => "CLOSED",
            ImapResponseCode::CompressionActive => "COMPRESSIONACTIVE",
            ImapResponseCode::CopyUid(..) => "COPYUID",
            ImapResponseCode::Corruption => "CORRUPTION",
            ImapResponseCode::ExpungeIssued => "EXPUNGEISSUED",
            ImapResponseCode::HighestModSeq(_) => "HIGHESTMODSEQ",
            ImapResponseCode::InProgress { .. } => "INPROGRESS",
            ImapResponseCode::InUse => "INUSE",
            ImapResponseCode::Limit => "LIMIT",
            ImapResponseCode::MailboxId(_) => "MAILBOXID",
            ImapResponseCode::MetadataLongEntries(_) => "METADATA LONGENTRIES",
            ImapResponseCode::MetadataMaxSize(_) => "METADATA MAXSIZE",
            ImapResponseCode::MetadataNoPrivate => "METADATA NOPRIVATE",
            ImapResponseCode::MetadataTooMany => "METADATA TOOMANY",
            ImapResponseCode::Modified(_) => "MODIFIED",
            ImapResponseCode::NonExistent => "NONEXISTENT",
            ImapResponseCode::NoPerm => "NOPERM",
            ImapResponseCode::NotificationOverflow => "NOTIFICATIONOVERFLOW",
            ImapResponseCode::OverQuota => "OVERQUOTA",
            ImapResponseCode::PermanentFlags { .. } => "PERMANENTFLAGS",
            ImapResponseCode::PrivacyRequired => "PRIVACYREQUIRED",
            ImapResponseCode::ReadOnly => "READ-ONLY",
            ImapResponseCode::ReadWrite => "READ-WRITE",
            ImapResponseCode::ServerBug => "SERVERBUG",
            ImapResponseCode::TooBig => "TOOBIG",
            ImapResponseCode::TryCreate => "TRYCREATE",
            ImapResponseCode::UidNext(_) => "UIDNEXT",
            ImapResponseCode::UidRequired => "UIDREQUIRED",
            ImapResponseCode::UidValidity(_) => "UIDVALIDITY",
            ImapResponseCode::Unavailable => "UNAVAILABLE",
            ImapResponseCode::UnknownCte => "UNKNOWN-CTE",
            ImapResponseCode::Unseen(_) => "UNSEEN",
            ImapResponseCode::UseAttr => "USEATTR",
        }
    }
}
