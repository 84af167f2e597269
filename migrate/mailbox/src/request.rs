//! Calls of [`AccountMail`](crate::AccountMail) as data, so that they can be sent through the admin
//! API. Command and server may differ in version, so variants are only appended.

use std::collections::BTreeMap;

use mailrook_kv::wire_format;
use mailrook_restore_plan::Message;
use mailrook_store_api::shard::{
    ContactsPage, ForeignNumbers, MessageIndexEntry, MessageOrigin, MigrationFence, NewMessage,
    QuotaUsage, StoredUidl, UidChoice,
};
use mailrook_types::{
    Address, Flags, Keyword, MailboxId, MailboxName, Rights, SpecialUse, Uid, UidSet, calls,
};
use serde::{Deserialize, Serialize};

use crate::{
    AddedMessages, Destination, Folder, FolderList, FolderShares, ForeignMessage, Grantee,
    MailError, NamespaceLayout, OpenedFolder, PipelinePosition, StoredMessage,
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
    OpenPipeline,
    AddPipelined(PipelinePosition, Folder, Vec<ForeignMessage>),
    Layout,
    Shares(MailboxId),
    Recreate(MailboxName, Vec<(Grantee, Rights)>),
    Identify(Address),
    Locate(BTreeMap<Address, String>),
    Contacts(u64),
    Copies(MailboxId, Uid),
    Usage,
    AddStored(Destination, Vec<(UidChoice, NewMessage)>),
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
    Pipeline(PipelinePosition),
    Layout(Option<NamespaceLayout>),
    Shares(FolderShares),
    Recreated(bool),
    Identity(Option<String>),
    Located(BTreeMap<Address, Option<Address>>),
    Contacts(ContactsPage),
    Copies(Vec<Message>, Option<Uid>),
    Usage(QuotaUsage),
}

calls! {
    Request => Response;

    pub(crate) fn fence() -> Option<MigrationFence> {
        Request::Fence;
        Response::Fence(fence) => fence,
    }

    pub(crate) fn folders() -> FolderList {
        Request::Folders;
        Response::Folders(list) => list,
    }

    pub(crate) fn layout() -> Option<NamespaceLayout> {
        Request::Layout;
        Response::Layout(layout) => layout,
    }

    pub(crate) fn uids(id: MailboxId) -> UidSet {
        Request::Uids(id);
        Response::Uids(uids) => uids,
    }

    pub(crate) fn index(id: MailboxId, uids: UidSet) -> Vec<MessageIndexEntry> {
        Request::Index(id, uids);
        Response::Index(entries) => entries,
    }

    pub(crate) fn read(id: MailboxId, uids: UidSet) -> Vec<StoredMessage> {
        Request::Read(id, uids);
        Response::Messages(messages) => messages,
    }

    pub(crate) fn origins(id: MailboxId, origins: Vec<MessageOrigin>) -> Vec<Option<Uid>> {
        Request::Origins(id, origins);
        Response::Origins(uids) => uids,
    }

    pub(crate) fn uidls(id: MailboxId, after: Option<Uid>) -> Vec<StoredUidl> {
        Request::Uidls(id, after);
        Response::Uidls(uidls) => uidls,
    }

    pub(crate) fn acl(id: MailboxId) -> Vec<(Grantee, Rights)> {
        Request::Acl(id);
        Response::Acl(entries) => entries,
    }

    pub(crate) fn shares(id: MailboxId) -> FolderShares {
        Request::Shares(id);
        Response::Shares(shares) => shares,
    }

    pub(crate) fn recreate(name: MailboxName, acl: Vec<(Grantee, Rights)>) -> bool {
        Request::Recreate(name, acl);
        Response::Recreated(is_new) => is_new,
    }

    pub(crate) fn identify(address: Address) -> Option<String> {
        Request::Identify(address);
        Response::Identity(identity) => identity,
    }

    pub(crate) fn locate(identities: BTreeMap<Address, String>) -> BTreeMap<Address, Option<Address>> {
        Request::Locate(identities);
        Response::Located(addresses) => addresses,
    }

    pub(crate) fn contacts(since: u64) -> ContactsPage {
        Request::Contacts(since);
        Response::Contacts(page) => page,
    }

    pub(crate) fn open(
        name: MailboxName,
        special_use: Option<SpecialUse>,
        numbers: Option<ForeignNumbers>,
    ) -> OpenedFolder {
        Request::Open(name, special_use, numbers);
        Response::Opened(opened) => opened,
    }

    pub(crate) fn finish(id: MailboxId) -> () {
        Request::Finish(id);
        Response::Done => (),
    }

    pub(crate) fn reset(folder: Folder) -> () {
        Request::Reset(folder);
        Response::Done => (),
    }

    pub(crate) fn delete(folder: Folder) -> () {
        Request::Delete(folder);
        Response::Done => (),
    }

    pub(crate) fn subscribe(name: MailboxName, subscribed: bool) -> () {
        Request::Subscribe(name, subscribed);
        Response::Done => (),
    }

    pub(crate) fn set_acl(
        id: MailboxId,
        entries: Vec<(Grantee, Rights)>,
    ) -> Vec<(Grantee, String)> {
        Request::SetAcl(id, entries);
        Response::SkippedGrantees(skipped) => skipped,
    }

    pub(crate) fn add(folder: Folder, messages: Vec<ForeignMessage>) -> AddedMessages {
        Request::Add(folder, messages);
        Response::Added(added) => added,
    }

    pub(crate) fn add_stored(to: Destination, messages: Vec<(UidChoice, NewMessage)>) -> AddedMessages {
        Request::AddStored(to, messages);
        Response::Added(added) => added,
    }

    pub(crate) fn copies(id: MailboxId, first: Uid) -> (Vec<Message>, Option<Uid>) {
        Request::Copies(id, first);
        Response::Copies(page, next) => (page, next),
    }

    pub(crate) fn usage() -> QuotaUsage {
        Request::Usage;
        Response::Usage(usage) => usage,
    }

    pub(crate) fn rename(from: MailboxName, to: MailboxName) -> () {
        Request::Rename(from, to);
        Response::Done => (),
    }

    pub(crate) fn open_pipeline() -> PipelinePosition {
        Request::OpenPipeline;
        Response::Pipeline(first) => first,
    }

    pub(crate) fn add_pipelined(
        position: PipelinePosition,
        folder: Folder,
        messages: Vec<ForeignMessage>,
    ) -> AddedMessages {
        Request::AddPipelined(position, folder, messages);
        Response::Added(added) => added,
    }

    pub(crate) fn set_flags(id: MailboxId, flags: Vec<(Uid, Flags)>) -> Vec<Keyword> {
        Request::SetFlags(id, flags);
        Response::DroppedKeywords(dropped) => dropped,
    }

    pub(crate) fn expunge(id: MailboxId, uids: UidSet) -> () {
        Request::Expunge(id, uids);
        Response::Done => (),
    }

    pub(crate) fn set_uidls(id: MailboxId, uidls: Vec<StoredUidl>) -> () {
        Request::SetUidls(id, uidls);
        Response::Done => (),
    }
}

impl Request {
    pub fn is_read_only(&self) -> bool {
        use Request::{Acl, Fence, Folders, Index, Layout, Origins, Read, Uidls, Uids};
        matches!(
            self,
            Fence
                | Folders
                | Layout
                | Uids(_)
                | Index(..)
                | Read(..)
                | Origins(..)
                | Uidls(..)
                | Acl(_)
                | Self::Shares(_)
                | Self::Identify(_)
                | Self::Locate(_)
                | Self::Contacts(_)
                | Self::Copies(..)
                | Self::Usage
        )
    }
}

/// Body of a request to the admin API.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WireRequest {
    pub user: Address,
    pub request: Request,
    pub purpose: Purpose,
}

/// Purpose of a request, which decides what it may do with an account that an external back end hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Nothing.
    Transfer,
    /// Read its local copy.
    LocalCopy,
    /// Read and write that.
    Restore,
}

/// Body of the admin API's response to a [`WireRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WireResponse(pub Result<Response, MailError>);

wire_format!(WireRequest, "mail request");
wire_format!(WireResponse, "mail response");
