//! Direct access to the store, as administrators and other protocols have it. Refusals panic.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_store_api::{
    AppendRequest, DirectoryCalls, Mailstore, PreparedMessage,
    meta::{AccountRecord, MetaCommand, NewAccount, PolicyChange, meta_command},
    shard::{AccountOperation, AccountOperationReply, AppendResult, MailboxRef, MailboxStatus},
};
use mailrook_types::{AccountId, Domain, Flags, MailboxName, SystemFlags, Timestamp};

use crate::{JmapRig, address};

impl JmapRig {
    /// Executes a command of the directory.
    pub fn command(&self, command: MetaCommand) -> BoxFuture<'_, ()> {
        Box::pin(async { self.cluster.write(meta_command::any(command)).await.unwrap().unwrap() })
    }

    /// Adds a domain.
    pub fn add_domain(&self, name: &str) -> BoxFuture<'_, ()> {
        self.command(MetaCommand::AddDomain(Domain::parse(name).unwrap()))
    }

    /// Adds an alias.
    pub fn add_alias(&self, alias: &str, targets: &[&str]) -> BoxFuture<'_, ()> {
        let targets = targets.iter().copied().map(address).collect();
        self.command(MetaCommand::AddAlias { address: address(alias), targets })
    }

    /// Adds an account to the directory only, like one that has never been used.
    pub fn add_record(&self, text: &str, quota_bytes: Option<u64>) -> BoxFuture<'_, AccountRecord> {
        let add = meta_command::add_account(NewAccount {
            address: address(text),
            credential: None,
            quota_storage_bytes: quota_bytes,
            quota_messages: None,
        });
        Box::pin(async { *self.cluster.write(add).await.unwrap().unwrap() })
    }

    /// Adds an account with the default mailboxes.
    pub fn add_account(&self, text: &str, quota_bytes: Option<u64>) -> BoxFuture<'_, AccountId> {
        let create = |record: AccountRecord| {
            self.cluster.create_account(&record).unwrap();
            record.id
        };
        self.add_record(text, quota_bytes).map(create).boxed()
    }

    /// Changes policy records, and returns the outcome of each change.
    pub fn change_policies(&self, changes: Vec<PolicyChange>) -> BoxFuture<'_, Vec<bool>> {
        let change = meta_command::change_policies(changes);
        Box::pin(async { self.cluster.write(change).await.unwrap().unwrap() })
    }

    /// Returns the store as a trait object, which has further methods.
    pub fn mailstore(&self) -> &(dyn Mailstore + 'static) {
        &self.cluster
    }

    /// Executes an operation on the primary account.
    pub fn operate(&self, operation: AccountOperation) -> BoxFuture<'_, AccountOperationReply> {
        self.operate_on(self.account, operation)
    }

    /// Executes an operation on any account.
    pub fn operate_on(
        &self,
        account: AccountId,
        operation: AccountOperation,
    ) -> BoxFuture<'_, AccountOperationReply> {
        Box::pin(async move {
            let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
            let reply = self.cluster.execute_operation(&mut sequence, account, operation);
            reply.await.unwrap().unwrap()
        })
    }

    /// Returns the status of a mailbox of the primary account, if it exists.
    pub fn status(&self, mailbox: &str) -> BoxFuture<'_, Option<MailboxStatus>> {
        self.mailstore().status(self.account, by_name(mailbox)).map(Result::unwrap).boxed()
    }

    /// Appends a message to a mailbox of the primary account, as IMAP does.
    pub fn append(
        &self,
        mailbox: &str,
        raw: &str,
        received_s: i64,
        flags: SystemFlags,
    ) -> BoxFuture<'_, AppendResult> {
        let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
        let messages = vec![(message, Flags::system(flags), Timestamp::from_secs(received_s))];
        self.execute_append(AppendRequest { mailbox: by_name(mailbox), messages }).boxed()
    }

    /// Appends many unread messages, a thousand in each step of the store.
    pub fn append_many<'a>(&'a self, mailbox: &'a str, count: usize) -> BoxFuture<'a, ()> {
        let message = Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\n").unwrap());
        let all = vec![(message, Flags::default(), Timestamp(0)); count];
        Box::pin(async move {
            for messages in all.chunks(1_000) {
                let append = AppendRequest { mailbox: by_name(mailbox), messages: messages.into() };
                self.execute_append(append).await;
            }
        })
    }

    async fn execute_append(&self, append: AppendRequest) -> AppendResult {
        let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
        self.mailstore().append(&mut sequence, self.account, append).await.unwrap().unwrap()
    }
}

fn by_name(mailbox: &str) -> MailboxRef {
    MailboxRef::Name(MailboxName::parse(mailbox).unwrap())
}
