//! Calls of [`AccountMail`](crate::AccountMail) as data, so that they can be sent through the admin
//! API. Command and server may differ in version, so variants are only appended.

use mailrook_kv::wire_format;
use mailrook_store_api::shard::{
    ForeignNumbers, MessageIndexEntry, MessageOrigin, MigrationFence, StoredUidl,
};
use mailrook_types::{
    Address, Flags, Keyword, MailboxId, MailboxName, Rights, SpecialUse, Uid, UidSet,
};
use serde::{Deserialize, Serialize};

use crate::{
    AddedMessages, Folder, FolderList, ForeignMessage, Grantee, MailError, OpenedFolder,
    StoredMessage,
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Fence,
    Folders,
    Uids(MailboxId),
    Index(MailboxId, UidSet),
    Read(MailboxId, UidSet),
    Origins(MailboxId, Vec<MessageOrigin>),
    Uidls(MailboxId, Option<Uid>),
    Acl(MailboxId),
    Open(MailboxName, Option<SpecialUse>, Option<ForeignNumbers>),
    Finish(MailboxId),
    Reset(Folder),
    Delete(Folder),
    Rename(MailboxName, MailboxName),
    Subscribe(MailboxName, bool),
    SetAcl(MailboxId, Vec<(Grantee, Rights)>),
    Add(Folder, Vec<ForeignMessage>),
    SetFlags(MailboxId, Vec<(Uid, Flags)>),
    Expunge(MailboxId, UidSet),
    SetUidls(MailboxId, Vec<StoredUidl>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Done,
    Fence(Option<MigrationFence>),
    Folders(FolderList),
    Uids(UidSet),
    Index(Vec<MessageIndexEntry>),
    Messages(Vec<StoredMessage>),
    Origins(Vec<Option<Uid>>),
    Uidls(Vec<StoredUidl>),
    Acl(Vec<(Grantee, Rights)>),
    Opened(OpenedFolder),
    SkippedGrantees(Vec<(Grantee, String)>),
    Added(AddedMessages),
    DroppedKeywords(Vec<Keyword>),
}

impl Request {
    pub fn is_read_only(&self) -> bool {
        use Request::{Acl, Fence, Folders, Index, Origins, Read, Uidls, Uids};
        matches!(
            self,
            Fence | Folders | Uids(_) | Index(..) | Read(..) | Origins(..) | Uidls(..) | Acl(_)
        )
    }
}

/// Body of a request to the admin API.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WireRequest {
    pub user: Address,
    pub request: Request,
    /// True to read the local copy even if an external back end hosts the account.
    pub reads_local_copy: bool,
}

/// Body of the admin API's response to a [`WireRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WireResponse(pub Result<Response, MailError>);

wire_format!(WireRequest, "mail request");
wire_format!(WireResponse, "mail response");
