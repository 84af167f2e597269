//! Folders of an account in the store.

use std::fmt;

use mailrook_store_api::shard::MailboxStatus;
use mailrook_types::{Address, MailboxId, MailboxName, ModSeq, SpecialUse, Uid, UidValidity};
use serde::{Deserialize, Serialize};

/// Folder with its counters at the time of the call that returned it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// Mailbox ID, which survives a rename but not a reset of the folder.
    pub id: MailboxId,
    /// Full name.
    pub name: MailboxName,
    /// Special use (RFC 6154).
    pub special_use: Option<SpecialUse>,
    /// UIDVALIDITY.
    pub uid_validity: UidValidity,
    /// UIDNEXT.
    pub uid_next: Uid,
    /// HIGHESTMODSEQ, which rises with every change to the folder's messages.
    pub highest_modseq: ModSeq,
    /// Number of messages.
    pub messages: u64,
    /// Total size of the messages.
    pub size_bytes: u64,
}

impl Folder {
    pub(crate) fn new(
        name: MailboxName,
        special_use: Option<SpecialUse>,
        status: &MailboxStatus,
    ) -> Folder {
        Folder {
            id: status.id,
            name,
            special_use,
            uid_validity: status.uid_validity,
            uid_next: status.uid_next,
            highest_modseq: status.highest_modseq,
            messages: status.messages,
            size_bytes: status.size_bytes,
        }
    }
}

/// All folders and subscriptions of an account, ascending by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderList {
    /// Existing folders.
    pub folders: Vec<Folder>,
    /// Subscribed names, whether or not the folders exist.
    pub subscriptions: Vec<MailboxName>,
}

/// Folder that is ready for messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedFolder {
    /// The folder.
    pub folder: Folder,
    /// True if the folder has the source's UIDVALIDITY, so that messages can keep their UIDs.
    /// Otherwise their [`UidChoice`](crate::UidChoice) must name no UID.
    pub keeps_uids: bool,
}

/// Holder of rights to a folder (RFC 4314 §2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// One user, by local account address.
    User(Address),
    /// All users of the owner's domain.
    Anyone,
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Grantee::User(address) => address.fmt(f),
            Grantee::Anyone => f.write_str("anyone"),
        }
    }
}
