//! Handle to the mail of one account, in the store or behind the admin API.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_admin_api::AdminClient;
use mailrook_restore_plan::Message;
use mailrook_store_api::shard::{
    ContactsPage, ForeignNumbers, MessageIndexEntry, MessageOrigin, MigrationFence, NewMessage,
    QuotaUsage, StoredUidl, UidChoice,
};
use mailrook_types::{
    AccountId, Address, Call, Flags, Keyword, MailboxId, MailboxName, Rights, SpecialUse, Uid,
    UidSet,
};

use crate::{
    AddedMessages, Destination, Folder, FolderList, FolderShares, ForeignMessage, Grantee,
    MailError, NamespaceLayout, OpenedFolder, PipelinePosition, StoredMessage, Stores,
    local::LocalAccount,
    request::{self, Purpose, Request, Response, WireRequest, WireResponse},
};

/// Size at which a batch of messages is full: large enough that parsing overlaps with commits, and
/// small enough that its buffers stay below 8 MiB, the size at which jemalloc returns freed buffers
/// to the kernel immediately. A single message may be larger, up to 1 GiB.
pub const BATCH_BYTES: usize = 3 << 20;

/// Number of messages at which a batch is full.
pub const BATCH_MESSAGES: usize = 2_000;

/// Reader and writer of one account's mail. Clones share their state, and calls may run
/// concurrently. Neither the quota nor the size limit for new mail applies.
#[derive(Clone)]
pub struct AccountMail(Arc<Target>);

enum Target {
    Local(LocalAccount),
    Remote { client: AdminClient, user: Address, purpose: Purpose },
}

impl AccountMail {
    /// Opens an account through the admin API, for import and export. All calls are refused unless
    /// this cluster hosts the account.
    pub fn connect(client: AdminClient, user: Address) -> AccountMail {
        AccountMail(Arc::new(Target::Remote { client, user, purpose: Purpose::Transfer }))
    }

    /// Like [`AccountMail::connect`], but also reads the hidden local copy of an account that an
    /// external back end hosts.
    pub fn connect_to_local_copy(client: AdminClient, user: Address) -> AccountMail {
        AccountMail(Arc::new(Target::Remote { client, user, purpose: Purpose::LocalCopy }))
    }

    /// Like [`AccountMail::connect_to_local_copy`], but also writes that copy.
    pub fn connect_for_restore(client: AdminClient, user: Address) -> AccountMail {
        AccountMail(Arc::new(Target::Remote { client, user, purpose: Purpose::Restore }))
    }

    /// Opens an account in the store without a fencing token, for reading, or for writing
    /// while no migration holds it exclusively.
    pub fn open(stores: Stores, account: AccountId) -> AccountMail {
        let local = LocalAccount::new(stores, account, None);
        AccountMail(Arc::new(Target::Local(local)))
    }

    /// Opens an account for its migration, and stores `fence` in its shard. From then on, writes
    /// with a lower token fail with [`MailError::Superseded`].
    ///
    /// An exclusive fence applies while an external back end hosts the account: the shard defers
    /// deliveries, refuses other writers and hides the account's shares. It stays until a claim
    /// that is not exclusive, which the cutover (or an abandoned migration) must make. Sieve
    /// scripts are not fenced.
    ///
    /// Tokens must increase monotonically over the account's lifetime, even across migrations. A
    /// token that has given up exclusivity cannot take it again, so that a delayed claim cannot
    /// undo a later one: a rollback needs a higher token. Repeating a claim is harmless.
    pub async fn claim(
        stores: Stores,
        account: AccountId,
        fence: MigrationFence,
    ) -> Result<AccountMail, MailError> {
        let local = LocalAccount::new(stores, account, Some(fence.token));
        local.claim(fence.is_exclusive).await?;
        Ok(AccountMail(Arc::new(Target::Local(local))))
    }

    /// Reads the account's migration fence; `None` if it has never been claimed.
    pub async fn fence(&self) -> Result<Option<MigrationFence>, MailError> {
        self.call(request::fence()).await
    }

    /// Lists all folders and subscriptions.
    pub async fn folders(&self) -> Result<FolderList, MailError> {
        self.call(request::folders()).await
    }

    /// Reads the account's IMAP namespaces; `None` without any.
    pub async fn layout(&self) -> Result<Option<NamespaceLayout>, MailError> {
        self.call(request::layout()).await
    }

    /// Returns all UIDs of a folder.
    pub async fn uids(&self, folder: &Folder) -> Result<UidSet, MailError> {
        self.call(request::uids(folder.id)).await
    }

    /// Returns flags, date, size and MODSEQ of the first few thousand messages among `uids`,
    /// ascending. For the next page, call again with the remaining UIDs; an empty page marks the end.
    pub async fn index(
        &self,
        folder: &Folder,
        uids: UidSet,
    ) -> Result<Vec<MessageIndexEntry>, MailError> {
        self.call(request::index(folder.id, uids)).await
    }

    /// Lists all messages of a folder, or of [the kept mail](mailrook_store_api::shard::KEPT_MAILBOX_ID).
    pub async fn copies(&self, folder: MailboxId) -> Result<Vec<Message>, MailError> {
        let (mut all, mut next) = (Vec::new(), Some(Uid::MIN));
        while let Some(first) = next {
            let (page, after) = self.call(request::copies(folder, first)).await?;
            all.extend(page);
            next = after;
        }
        Ok(all)
    }

    /// Reads the account's quota, and its use.
    pub async fn usage(&self) -> Result<QuotaUsage, MailError> {
        self.call(request::usage()).await
    }

    /// Reads the first messages among `uids`, ascending: about [`BATCH_BYTES`], or one larger
    /// message. For the next page, call again with the remaining UIDs; an empty page marks the end.
    pub async fn read_messages(
        &self,
        folder: &Folder,
        uids: UidSet,
    ) -> Result<Vec<StoredMessage>, MailError> {
        self.call(request::read(folder.id, uids)).await
    }

    /// Returns, for each origin, the UID under which its message was added to the folder, even if it
    /// has been expunged since. `None` if it was never added, or kept its own UID other than with
    /// [`UidChoice::Once`].
    pub async fn find_origins(
        &self,
        folder: &Folder,
        origins: Vec<MessageOrigin>,
    ) -> Result<Vec<Option<Uid>>, MailError> {
        self.call(request::origins(folder.id, origins)).await
    }

    /// Returns a page of the stored POP3 UIDLs, by ascending UID. For the next page, continue after the
    /// last UID; an empty page marks the end. For a message without a stored UIDL, POP3 serves
    /// [`Uidl::derived`](crate::Uidl::derived).
    pub async fn uidls(
        &self,
        inbox: &Folder,
        after: Option<Uid>,
    ) -> Result<Vec<StoredUidl>, MailError> {
        self.call(request::uidls(inbox.id, after)).await
    }

    /// Returns a folder's ACL, without the owner.
    pub async fn acl(&self, folder: &Folder) -> Result<Vec<(Grantee, Rights)>, MailError> {
        self.call(request::acl(folder.id)).await
    }

    /// Like [`AccountMail::acl`], but includes groups.
    pub async fn shares(&self, folder: &Folder) -> Result<FolderShares, MailError> {
        self.call(request::shares(folder.id)).await
    }

    /// Reads a page of contact cards. `since` is 0 for the first, and then the last page's `next`.
    pub async fn contacts(&self, since: u64) -> Result<ContactsPage, MailError> {
        self.call(request::contacts(since)).await
    }

    /// Returns an identity for [`AccountMail::locate`]; `None` if there is no such account.
    pub async fn identify(&self, address: &Address) -> Result<Option<String>, MailError> {
        self.call(request::identify(address.clone())).await
    }

    /// Maps former addresses to the current, lowercase ones of the same accounts, or to `None` after
    /// a removal. The result is empty if the identities come from another site.
    pub async fn locate(
        &self,
        identities: BTreeMap<Address, String>,
    ) -> Result<BTreeMap<Address, Option<Address>>, MailError> {
        self.call(request::locate(identities)).await
    }

    /// Creates a folder together with its ACL. Returns false if it exists, and so keeps its rights.
    /// [`AccountMail::set_acl`] then names the entries that were left out.
    pub async fn recreate_folder(
        &self,
        name: &MailboxName,
        acl: Vec<(Grantee, Rights)>,
    ) -> Result<bool, MailError> {
        self.call(request::recreate(name.clone(), acl)).await
    }

    /// Creates a folder and its parents if they are missing, and adopts the source's UIDVALIDITY and
    /// UIDNEXT (`numbers`) if the folder has never held a message. Call it again in each pass with
    /// the current numbers. New folders inherit no ACL.
    ///
    /// Under an exclusive fence, UIDNEXT is adopted at once, and a folder is reset first if it is
    /// empty, or holds only copies made under another UIDVALIDITY. A folder that has received any
    /// other message is never reset: it reports `keeps_uids: false`, also after a rollback. Then
    /// rename it (renaming INBOX moves its messages) or reset it, and open it again.
    ///
    /// If another folder has `special_use`, the attribute moves to this folder only if the other has
    /// never held a message, or under an exclusive fence, so open the folders with special uses first.
    /// An unused default folder that loses its use is deleted. `None` leaves the folder's use as it is.
    pub async fn open_folder(
        &self,
        name: &MailboxName,
        special_use: Option<SpecialUse>,
        numbers: Option<ForeignNumbers>,
    ) -> Result<OpenedFolder, MailError> {
        self.call(request::open(name.clone(), special_use, numbers)).await
    }

    /// Raises UIDNEXT to the value that [`AccountMail::open_folder`] was given. Not needed under an
    /// exclusive fence.
    pub async fn finish_folder(&self, folder: &Folder) -> Result<(), MailError> {
        self.call(request::finish(folder.id)).await
    }

    /// Replaces a folder, even INBOX, with an empty one that has never held a message. Its messages,
    /// ACL and UIDLs are deleted; its children stay. Requires an exclusive fence.
    pub async fn reset_folder(&self, folder: &Folder) -> Result<(), MailError> {
        self.call(request::reset(folder.clone())).await
    }

    /// Deletes a folder with its messages, if it still exists. Its children and its subscription
    /// stay.
    pub async fn delete_folder(&self, folder: &Folder) -> Result<(), MailError> {
        self.call(request::delete(folder.clone())).await
    }

    /// Renames a folder with its children. Subscriptions stay as they are.
    pub async fn rename_folder(
        &self,
        from: &MailboxName,
        to: &MailboxName,
    ) -> Result<(), MailError> {
        self.call(request::rename(from.clone(), to.clone())).await
    }

    /// Subscribes to a name or unsubscribes from it. The folder need not exist.
    pub async fn subscribe(&self, name: &MailboxName, subscribed: bool) -> Result<(), MailError> {
        self.call(request::subscribe(name.clone(), subscribed)).await
    }

    /// Replaces a folder's ACL. An entry for the owner is ignored. Returns the grantees that were
    /// left out, each with the reason.
    pub async fn set_acl(
        &self,
        folder: &Folder,
        entries: Vec<(Grantee, Rights)>,
    ) -> Result<Vec<(Grantee, String)>, MailError> {
        self.call(request::set_acl(folder.id, entries)).await
    }

    /// Adds a batch of messages in order; see [`BATCH_BYTES`] and [`BATCH_MESSAGES`].
    ///
    /// Without an exclusive fence, a UID can only be kept if no higher one has been assigned: send
    /// one batch at a time by ascending UID, and messages without a UID last. Under an exclusive
    /// fence, any order works.
    pub async fn add_messages(
        &self,
        folder: &Folder,
        messages: Vec<ForeignMessage>,
    ) -> Result<AddedMessages, MailError> {
        self.call(request::add(folder.clone(), messages)).await
    }

    /// Like [`AccountMail::add_messages`], for messages in the store's form, which are not parsed again.
    pub async fn add_stored(
        &self,
        to: Destination,
        messages: Vec<(UidChoice, NewMessage)>,
    ) -> Result<AddedMessages, MailError> {
        self.call(request::add_stored(to, messages)).await
    }

    /// Opens a pipeline for [`AccountMail::add_pipelined`], and returns its first position. `None`
    /// if batches must be sent one at a time.
    pub async fn open_pipeline(&self) -> Result<Option<PipelinePosition>, MailError> {
        // A pipeline exists in one process, but a URL may lead to a load balancer.
        if !matches!(&*self.0, Target::Remote { client, .. } if client.is_local()) {
            return Ok(None);
        }
        self.call(request::open_pipeline()).await.map(Some)
    }

    /// Like [`AccountMail::add_messages`], but calls may overlap. Batches are committed in the order
    /// of their positions, and none after one that has failed.
    pub async fn add_pipelined(
        &self,
        position: PipelinePosition,
        folder: &Folder,
        messages: Vec<ForeignMessage>,
    ) -> Result<AddedMessages, MailError> {
        self.call(request::add_pipelined(position, folder.clone(), messages)).await
    }

    /// Replaces the flags of messages; unknown UIDs are ignored. Returns the keywords that were
    /// left out because the folder has reached its limit.
    pub async fn set_flags(
        &self,
        folder: &Folder,
        flags: Vec<(Uid, Flags)>,
    ) -> Result<Vec<Keyword>, MailError> {
        self.call(request::set_flags(folder.id, flags)).await
    }

    /// Expunges messages regardless of their flags; unknown UIDs are ignored.
    pub async fn expunge(&self, folder: &Folder, uids: UidSet) -> Result<(), MailError> {
        self.call(request::expunge(folder.id, uids)).await
    }

    /// Stores the POP3 UIDLs of messages in INBOX, replacing earlier ones; unknown UIDs are
    /// ignored.
    pub async fn set_uidls(&self, inbox: &Folder, uidls: Vec<StoredUidl>) -> Result<(), MailError> {
        self.call(request::set_uidls(inbox.id, uidls)).await
    }

    async fn call<T>(&self, call: Call<Request, Response, T>) -> Result<T, MailError> {
        Ok(call.decoder.decode(self.send(call.request).await?)?)
    }

    async fn send(&self, request: Request) -> Result<Response, MailError> {
        match &*self.0 {
            Target::Local(local) => local.execute(request).await,
            Target::Remote { client, user, purpose } => {
                let (user, purpose) = (user.clone(), *purpose);
                let body = WireRequest { user, request, purpose }.encode();
                let response = WireResponse::decode(&client.mail(body).await?);
                response.map_err(|_| unparsable_response())?.0
            }
        }
    }
}

fn unparsable_response() -> MailError {
    let text = "cannot parse the server's response; is the server running a different version?";
    MailError::Refused(text.to_owned())
}
