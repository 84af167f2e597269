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
        let done = |()| Response::Done;
        Ok(match request {
            Request::Fence => Response::Fence(self.fence().await?),
            Request::Folders => Response::Folders(self.folders().await?),
            Request::Layout => Response::Layout(self.layout().await?),
            Request::Uids(id) => Response::Uids(self.uids(id).await?),
            Request::Index(id, uids) => Response::Index(self.index(id, uids).await?),
            Request::Read(id, uids) => Response::Messages(self.read(id, uids).await?),
            Request::Origins(id, origins) => Response::Origins(self.origins(id, &origins).await?),
            Request::Uidls(id, after) => Response::Uidls(self.uidls(id, after).await?),
            Request::Acl(id) => Response::Acl(self.acl(id).await?),
            Request::Shares(id) => Response::Shares(self.shares(id).await?),
            Request::Recreate(name, acl) => Response::Recreated(self.recreate(&name, acl).await?),
            Request::Identify(user) => Response::Identity(self.identify(&user).await?),
            Request::Locate(users) => Response::Located(self.locate(users).await?),
            Request::Contacts(since) => Response::Contacts(self.contacts(since).await?),
            Request::SetAcl(id, acl) => Response::SkippedGrantees(self.set_acl(id, acl).await?),
            Request::Add(folder, messages) => {
                Response::Added(self.add(Destination::Folder(folder), messages, None).await?)
            }
            Request::AddStored(to, stored) => Response::Added(self.add(to, stored, None).await?),
            Request::Copies(id, first) => {
                let (page, next) = self.copies(id, first).await?;
                Response::Copies(page, next)
            }
            Request::Usage => {
                Response::Usage(self.store().quota(self.id).await?.ok_or(MailError::NoSuchAccount)?)
            }
            Request::OpenPipeline | Request::AddPipelined(..) => {
                return Err(MailError::Refused("only the admin API has pipelines".to_owned()));
            }
            Request::SetFlags(id, flags) => {
                Response::DroppedKeywords(self.set_flags(id, flags).await?)
            }
            Request::Expunge(id, uids) => done(self.expunge(id, &uids).await?),
            Request::SetUidls(id, uidls) => done(self.set_uidls(id, &uidls).await?),
            Request::Open(name, special_use, numbers) => {
                self.prevent_inheritance(&name).await?;
                let open = adoption_change::open_mailbox(name.clone(), special_use, numbers);
                let opened = self.change(open).await?;
                let folder = Folder::new(name, opened.special_use, &opened.status);
                Response::Opened(OpenedFolder { folder, keeps_uids: opened.keeps_uids })
            }
            Request::Delete(folder) => {
                match self.change(adoption_change::delete_mailbox(folder.name, folder.id)).await {
                    Ok(()) | Err(MailError::NoSuchFolder) => Response::Done,
                    Err(error) => return Err(error),
                }
            }
            Request::Finish(id) => done(self.change(adoption_change::finish_mailbox(id)).await?),
            Request::Reset(folder) => {
                done(self.change(adoption_change::reset_mailbox(folder.name, folder.id)).await?)
            }
            Request::Rename(from, to) => {
                done(self.change(adoption_change::rename_mailbox(from, to)).await?)
            }
            Request::Subscribe(name, subscribed) => {
                for name in Box::pin(self.subscriptions().prepare(&name, subscribed)).await? {
                    self.change(adoption_change::subscribe(name, subscribed)).await?;
                }
                Response::Done
            }
        })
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
