//! Execution of requests on the store.

mod acl;
mod identity;
mod read;
mod write;

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_sharing::subscriptions::SharedSubscriptions;
use mailrook_store_api::{
    AccountDirectory, Mailstore, MailstoreCalls, OperationTracker, SharedTables,
    shard::{AdoptionChangeCall, ShardQueryCall, account_operation, adoption_change},
};
use mailrook_types::AccountId;
use parking_lot::Mutex;

use crate::{
    Destination, Folder, MailError, OpenedFolder,
    request::{Request, Response},
};

/// Parts of the store that hold an account's mail and its shares.
#[derive(Clone)]
pub struct Stores {
    /// Mailboxes and messages.
    pub mailstore: Arc<dyn Mailstore>,
    /// Directory, in which the grantees of ACLs are looked up.
    pub directory: Arc<dyn AccountDirectory>,
    /// Tables with the index of shares.
    pub tables: Arc<dyn SharedTables>,
}

/// Account in the store, with the fencing token of its writer.
pub(crate) struct LocalAccount {
    stores: Stores,
    id: AccountId,
    token: Option<u64>,
    /// Idle operation sequences. They are reused, because the shard caches each sequence's last
    /// reply for a day.
    sequences: Mutex<Vec<OperationTracker>>,
}

impl LocalAccount {
    pub(crate) fn new(stores: Stores, id: AccountId, token: Option<u64>) -> LocalAccount {
        LocalAccount { stores, id, token, sequences: Mutex::default() }
    }

    pub(crate) async fn claim(&self, is_exclusive: bool) -> Result<(), MailError> {
        self.change(adoption_change::claim(is_exclusive)).await
    }

    pub(crate) fn execute(&self, request: Request) -> BoxFuture<'_, Result<Response, MailError>> {
        Box::pin(self.execute_unboxed(request))
    }

    async fn execute_unboxed(&self, request: Request) -> Result<Response, MailError> {
        let change = match request {
            Request::Fence => return self.fence().await.map(Response::Fence),
            Request::Folders => return self.folders().await.map(Response::Folders),
            Request::Layout => return self.layout().await.map(Response::Layout),
            Request::Uids(id) => return self.uids(id).await.map(Response::Uids),
            Request::Index(id, uids) => return self.index(id, uids).await.map(Response::Index),
            Request::Read(id, uids) => return self.read(id, uids).await.map(Response::Messages),
            Request::Origins(id, origins) => {
                return self.origins(id, &origins).await.map(Response::Origins);
            }
            Request::Uidls(id, after) => return self.uidls(id, after).await.map(Response::Uidls),
            Request::Acl(id) => return self.acl(id).await.map(Response::Acl),
            Request::Shares(id) => return self.shares(id).await.map(Response::Shares),
            Request::Recreate(name, acl) => {
                return self.recreate(&name, acl).await.map(Response::Recreated);
            }
            Request::Identify(user) => return self.identify(&user).await.map(Response::Identity),
            Request::Locate(users) => return self.locate(users).await.map(Response::Located),
            Request::Contacts(since) => return self.contacts(since).await.map(Response::Contacts),
            Request::SetAcl(id, entries) => {
                return self.set_acl(id, entries).await.map(Response::SkippedGrantees);
            }
            Request::Add(folder, messages) => {
                return self
                    .add(Destination::Folder(folder), messages, None)
                    .await
                    .map(Response::Added);
            }
            Request::AddStored(to, messages) => {
                return self.add(to, messages, None).await.map(Response::Added);
            }
            Request::Copies(id, first) => {
                return self
                    .copies(id, first)
                    .await
                    .map(|(page, next)| Response::Copies(page, next));
            }
            Request::Usage => {
                let usage = self.store().quota(self.id).await?;
                return usage.map(Response::Usage).ok_or(MailError::NoSuchAccount);
            }
            Request::OpenPipeline | Request::AddPipelined(..) => {
                return Err(MailError::Refused("only the admin API has pipelines".to_owned()));
            }
            Request::SetFlags(id, flags) => {
                return self.set_flags(id, flags).await.map(Response::DroppedKeywords);
            }
            Request::Expunge(id, uids) => {
                return self.expunge(id, &uids).await.map(|()| Response::Done);
            }
            Request::SetUidls(id, uidls) => {
                return self.set_uidls(id, &uidls).await.map(|()| Response::Done);
            }
            Request::Open(name, special_use, numbers) => {
                self.prevent_inheritance(&name).await?;
                let open = adoption_change::open_mailbox(name.clone(), special_use, numbers);
                let opened = self.change(open).await?;
                return Ok(Response::Opened(OpenedFolder {
                    folder: Folder::new(name, opened.special_use, &opened.status),
                    keeps_uids: opened.keeps_uids,
                }));
            }
            Request::Delete(folder) => {
                let delete = adoption_change::delete_mailbox(folder.name, folder.id);
                return match self.change(delete).await {
                    Ok(()) | Err(MailError::NoSuchFolder) => Ok(Response::Done),
                    Err(error) => Err(error),
                };
            }
            Request::Finish(id) => adoption_change::finish_mailbox(id),
            Request::Reset(folder) => adoption_change::reset_mailbox(folder.name, folder.id),
            Request::Rename(from, to) => adoption_change::rename_mailbox(from, to),
            Request::Subscribe(name, subscribed) => {
                let names = Box::pin(self.subscriptions().prepare(&name, subscribed)).await?;
                for name in names {
                    self.change(adoption_change::subscribe(name, subscribed)).await?;
                }
                return Ok(Response::Done);
            }
        };
        self.change(change).await.map(|()| Response::Done)
    }

    fn subscriptions(&self) -> SharedSubscriptions<'_> {
        SharedSubscriptions {
            directory: &*self.stores.directory,
            store: self.store(),
            tables: &*self.stores.tables,
            user: self.id,
        }
    }

    fn store(&self) -> &(dyn Mailstore + 'static) {
        &*self.stores.mailstore
    }

    /// Takes an operation sequence for a write.
    async fn take_sequence(&self) -> Result<OperationTracker, MailError> {
        let idle = self.sequences.lock().pop();
        match idle {
            Some(sequence) => Ok(sequence),
            None => Ok(self.store().open_operation_sequence().await?),
        }
    }

    async fn change<T>(&self, change: AdoptionChangeCall<T>) -> Result<T, MailError> {
        let operation = account_operation::adopt(self.token, change);
        let mut sequence = self.take_sequence().await?;
        let reply = self.store().write_account(&mut sequence, self.id, operation);
        let reply = reply.await?;
        self.sequences.lock().push(sequence);
        Ok(reply?)
    }

    async fn query<T>(&self, query: ShardQueryCall<Option<T>>) -> Result<T, MailError> {
        let answer = self.store().read_account(self.id, query).await?;
        answer.ok_or(MailError::NoSuchFolder)
    }
}
