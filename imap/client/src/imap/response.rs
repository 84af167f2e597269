//! Response types that the strict and the lenient parser both produce.

use mailrook_types::{ModSeq, Uid, UidSet, UidValidity};

use super::{AclEntry, CopyUid, FetchedMessage, ListEntry, MailboxStatus, Namespaces};
use crate::{ClientError, Result};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Continue,
    Status(Status),
    Capability(Vec<String>),
    Namespaces(Namespaces),
    /// LIST or LSUB.
    List(ListEntry),
    MailboxStatus(Vec<u8>, MailboxStatus),
    Acl(Vec<u8>, Vec<AclEntry>),
    Exists(u32),
    /// SEARCH or ESEARCH.
    Search(UidSet),
    Fetch(Box<FetchedMessage>),
    /// EXPUNGE, VANISHED, or a FETCH of flags without a UID.
    Changed,
    /// A response that no command needs.
    Other,
    /// A response that a command may need, but neither parser can read. Holds its first words.
    Unreadable(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) tag: Option<String>,
    pub(crate) kind: StatusKind,
    pub(crate) code: Option<Code>,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusKind {
    Ok,
    No,
    Bad,
    Bye,
    PreAuth,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Capability(Vec<String>),
    PermanentFlags(Vec<String>),
    UidNext(Uid),
    UidValidity(UidValidity),
    HighestModSeq(ModSeq),
    AppendUid(UidValidity, Uid),
    CopyUid(CopyUid),
    /// The name of any other code, in upper case.
    Other(String),
}

impl Status {
    pub(crate) fn error(&self) -> ClientError {
        let code = match &self.code {
            Some(Code::Other(name)) => Some(name.as_str()),
            _ => None,
        };
        ClientError::from_reply(code, &self.text)
    }

    /// Returns the code of an OK, and an error for anything else.
    pub(crate) fn into_result(self) -> Result<Option<Code>> {
        match self.kind {
            StatusKind::Ok => Ok(self.code),
            _ => Err(self.error()),
        }
    }
}

impl Response {
    /// Creates a FETCH response from items that were collected in [`FetchedMessage::empty`].
    pub(crate) fn fetch(uid: Option<Uid>, mut message: FetchedMessage) -> Response {
        if let Some(flags) = &mut message.flags {
            flags.retain(|flag| !flag.eq_ignore_ascii_case("\\Recent"));
        }
        match uid {
            Some(uid) => Response::Fetch(Box::new(FetchedMessage { uid, ..message })),
            None if message.has_immutable_item() => {
                Response::Unreadable("FETCH without a UID".to_owned())
            }
            None => Response::Changed,
        }
    }
}

impl FetchedMessage {
    pub(crate) fn empty() -> FetchedMessage {
        FetchedMessage {
            uid: Uid::MIN,
            flags: None,
            modseq: None,
            date: None,
            size: None,
            header: None,
            body: None,
            too_large: false,
            gmail_id: None,
            gmail_thread: None,
            gmail_labels: None,
        }
    }

    /// True if the message has an item that servers send only on request.
    pub(crate) fn has_immutable_item(&self) -> bool {
        self.date.is_some()
            || self.size.is_some()
            || self.header.is_some()
            || self.body.is_some()
            || self.too_large
    }
}

/// Error for a listing that would be incomplete, which a caller could mistake for deletions.
pub(crate) fn unreadable(start: &str) -> ClientError {
    ClientError::Temporary(format!("cannot parse a server response: {start}"))
}
