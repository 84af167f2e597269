//! Requests and replies of `mailrook message`.

use mailrook_types::{AccountId, Address, Domain, MailboxId, Timestamp, Uid, UidSet, UidValidity};
use serde::{Deserialize, Serialize};

use crate::{Target, audit::some, operation::operations};

/// Maximum number of messages that one request removes.
pub const MESSAGES_REMOVED_MAX: usize = 1000;

operations! {
    command: "message" => Message;
    replies: MessageReply in Message { message_reply } => *message_reply;

    /// Request to search, read or remove stored messages across accounts.
    pub enum MessageRequest {
        /// Searches for messages, and returns one page of results.
        Search(search: Box<MessageSearch>) => {
            operation: read "search" in Messages;
            call: search -> MessagePage;
            reply: Found(found) => found;
            permission: Manage;
            targets: search.targets();
            audit: true;
            subject: Some(search.describe());
            next_page: Found(page) => search.after = Some(page.next?);
        }

        /// Like `Search`, for messages that the client is going to export.
        Export(search: Box<MessageSearch>) => {
            operation: read "export" in Messages;
            call: export -> MessagePage;
            reply: Found(found) => found;
            audit: true;
            subject: Some(search.describe());
            next_page: Found(page) => search.after = Some(page.next?);
        }

        /// Reads at most 1 MiB of a message that a search has found, without marking it as read.
        Read {
            location: MailboxLocation,
            uid: Uid,
            /// Byte offset to read from: `next` from the previous chunk.
            #[serde(default)]
            offset: u32,
        } => {
            operation: read "read" in Messages;
            call: read -> MessageChunk;
            reply: Chunk(chunk) => chunk;
            audit: true;
            subject: Some(format!(
                "{}, mailbox {:?}, UIDVALIDITY {}, UID {uid}",
                location.account, location.mailbox, location.uid_validity
            ));
            series: true;
        }

        /// Expunges messages that a search has found. They are not kept, except under a legal hold.
        Remove {
            location: MailboxLocation,
            /// UIDs of the messages to expunge, at most 1,000.
            uids: UidSet,
        } => {
            operation: write "remove" in Messages;
            call: remove -> UidSet;
            reply: Removed(removed) => removed;
            permission: Manage;
            targets: [Target::Subject(&location.account)];
            subject: Some(format!(
                "{}, mailbox {:?}, UIDVALIDITY {}, UIDs {uids}",
                location.account, location.mailbox, location.uid_validity
            ));
        }

        /// Removes all of an account's messages with these bodies, kept mail included, and makes
        /// restores skip them. `recover` carries earlier removals over with it.
        MarkRemoved {
            account: Address,
            /// BLAKE3 digests of the bodies in hexadecimal, at most 1,000.
            bodies: Vec<String>,
        } => {
            operation: write "mark-removed" in Messages;
            call: mark_removed -> u64;
            reply: Marked(marked) => marked;
            subject: Some(format!("{account}, bodies {}", some(bodies)));
            deadline: None;
        }
    }
}

/// Search in a domain, in specific accounts or, if neither is set, in all accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct MessageSearch {
    pub domain: Option<Domain>,
    pub accounts: Vec<Address>,
    /// Full name of the only mailbox to search in each account; for kept mail, its former folder.
    pub mailbox: Option<String>,
    /// Sender in `From`. An address (with its subaddresses) or `@domain` matches exactly, and other
    /// text as a substring.
    pub from: Option<String>,
    /// Recipient in `To`, `Cc` or `Bcc`, matched like `from`.
    pub to: Option<String>,
    pub subject: Option<String>,
    pub message_id: Option<String>,
    /// Text to search for in the header or the body.
    pub text: Option<String>,
    /// Like `text`, but only in names and addresses, the subject, file names and displayed text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visible_text: Option<String>,
    /// Earliest time of arrival, in milliseconds since 1970.
    pub since: Option<Timestamp>,
    /// Selects messages that arrived before this time, in milliseconds since 1970.
    pub before: Option<Timestamp>,
    /// Pagination cursor: `next` from the previous page.
    pub after: Option<MessageCursor>,
}

/// Progress of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageCursor {
    /// Last account that has been searched completely.
    pub account: Option<Address>,
    /// Last message that was searched in the partly searched account that follows `account`.
    pub message: Option<(AccountId, MailboxId, Uid)>,
    /// Shards that did not respond, and are skipped for the rest of the search.
    pub unreachable_shards: Vec<u32>,
}

/// Reply to a [`MessageRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MessageReply {
    /// Page of a search.
    Found(MessagePage),
    /// Messages that were expunged. Any other requested messages no longer existed.
    Removed(UidSet),
    /// Part of a message.
    Chunk(MessageChunk),
    /// Number of bodies that were not marked as removed before.
    Marked(u64),
}

/// Part of a stored message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessageChunk {
    /// Content of the chunk, in Base64.
    pub octets: String,
    /// Offset of the next chunk; `None` at the end of the message.
    pub next: Option<u32>,
}

/// Results of a search, or one page of them. A page may be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessagePage {
    pub messages: Vec<FoundMessage>,
    pub searched_accounts: u64,
    pub searched_mailboxes: u64,
    pub unsearched: Vec<UnsearchedMail>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub next: Option<MessageCursor>,
}

/// Full identity of a mailbox, which ensures that a UID still refers to the same message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MailboxLocation {
    pub account: Address,
    pub account_id: AccountId,
    pub mailbox: String,
    pub mailbox_id: MailboxId,
    pub uid_validity: UidValidity,
}

/// Message that matches a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundMessage {
    #[serde(flatten)]
    pub location: MailboxLocation,
    pub uid: Uid,
    /// Time of arrival (RFC 3339).
    pub date: String,
    /// First address in `From`.
    pub from: String,
    pub subject: String,
    /// `Message-ID`, without angle brackets.
    pub message_id: Option<String>,
    /// True if the message has the flag `\Seen`.
    pub read: bool,
    pub bytes: u32,
    /// Set for kept mail. All kept mail of an account has the same location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<KeptMessageInfo>,
}

/// Origin of a kept message: one that was deleted, but is still stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeptMessageInfo {
    /// Folder that the message was in before it went to Trash.
    pub folder: String,
    /// Time of deletion (RFC 3339).
    pub deleted: String,
    pub kind: KeptMessageKind,
}

/// Way in which a kept message was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeptMessageKind {
    /// A user or the expiry has expunged it.
    Deleted,
    /// It was expunged from Drafts under a legal hold.
    Draft,
    /// An administrator has removed it, and a legal hold has preserved it.
    Removed,
}

/// An account or domain whose mail could not be searched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnsearchedMail {
    /// Address of the account, or `@domain` for users who have no account in this cluster.
    pub account: String,
    pub reason: String,
}

impl MailboxLocation {
    /// Mailbox ID of an account's kept mail: the highest integer that is exact in JavaScript, so that
    /// it follows all real mailboxes.
    pub const KEPT_ID: MailboxId = MailboxId((1 << 53) - 1);
}

impl MessageSearch {
    /// Returns the text search criteria, each with the name of its command-line option.
    pub fn texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("from", &self.from),
            ("to", &self.to),
            ("subject", &self.subject),
            ("message-id", &self.message_id),
            ("text", &self.text),
            ("visible-text", &self.visible_text),
        ];
        (all.into_iter()).filter_map(|(name, text)| Some((name, text.as_deref()?)))
    }

    /// True if the search has any criterion that restricts the messages of a mailbox.
    pub fn has_criterion(&self) -> bool {
        self.texts().next().is_some() || self.since.is_some() || self.before.is_some()
    }

    fn targets(&self) -> Vec<Target<'_>> {
        let mut targets = Vec::from_iter(self.domain.iter().map(Target::Domain));
        targets.extend(self.accounts.iter().map(Target::Subject));
        if targets.is_empty() {
            targets.push(Target::Site);
        }
        let last = self.after.iter().flat_map(|cursor| &cursor.account);
        targets.extend(last.map(|address| Target::Domain(&address.domain)));
        targets
    }

    fn describe(&self) -> String {
        let mut parts: Vec<String> = self.accounts.iter().map(Address::to_string).collect();
        parts.extend(self.domain.iter().map(Domain::to_string));
        if parts.is_empty() {
            parts.push("all accounts".to_owned());
        }
        let mailbox = self.mailbox.as_deref().map(|name| ("mailbox", name));
        for (name, text) in self.texts().chain(mailbox) {
            parts.push(format!("{name} {text:?}"));
        }
        for (name, time) in [("since", self.since), ("before", self.before)] {
            parts.extend(time.map(|time| format!("{name} {}", time.rfc3339())));
        }
        parts.extend(self.after.as_ref().map(|_| "continued".to_owned()));
        parts.join(", ")
    }
}
