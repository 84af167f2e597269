//! Search of a message whose body is gone by the time it is read.

use mailrook_store_api::{
    AccountWatch, AppendRequest, MaildropLockOutcome, MessageLocation, OperationTracker,
    PreparedActions, RestoreRequest, SearchIndex, StoreError, StoreFuture,
    budget::MemoryPool,
    shard::{
        AccountOperation, AccountOperationReply, AppendResult, CommandRefusal,
        DeliveryAckConfirmation, DeliveryOutcome, MailboxRef, MaildropLockCommand, ShardAnswer,
        ShardQuery,
    },
};
use mailrook_types::BlobHash;

use super::*;

/// Read-only store without bodies.
struct LostBodies {
    twin: MemoryCluster,
    /// True if the first message of INBOX is expunged just before a body is read.
    expunges: bool,
}

impl Mailstore for LostBodies {
    fn query(&self, account: AccountId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        Mailstore::query(&self.twin, account, query)
    }

    fn read_body(
        &self,
        account: AccountId,
        hash: BlobHash,
        _: u32,
        _: u32,
    ) -> StoreFuture<'_, Bytes> {
        Box::pin(async move {
            if self.expunges {
                let store: &dyn Mailstore = &self.twin;
                let inbox = store.status(account, MailboxRef::Name(MailboxName::inbox()));
                let mailbox = inbox.await.unwrap().unwrap().id;
                let uids = UidSet::from_range(Uid::MIN..=Uid::MIN);
                let remove = AccountOperation::Remove { mailbox, uids };
                let mut sequence = store.open_operation_sequence().await.unwrap();
                let removed = store.execute_operation(&mut sequence, account, remove);
                removed.await.unwrap().unwrap();
            }
            Err(StoreError::Internal(format!("body {hash} does not exist")))
        })
    }

    fn memory_pool(&self) -> &MemoryPool {
        self.twin.memory_pool()
    }

    fn search_index(&self) -> &SearchIndex {
        self.twin.search_index()
    }

    fn watch_account(&self, _: AccountId) -> StoreFuture<'_, AccountWatch> {
        unreachable!()
    }

    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker> {
        unreachable!()
    }

    fn execute_operation<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: AccountId,
        _: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        unreachable!()
    }

    fn append<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: AccountId,
        _: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        unreachable!()
    }

    fn replace<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: AccountId,
        _: MessageLocation,
        _: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        unreachable!()
    }

    fn restore<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: AccountId,
        _: RestoreRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        unreachable!()
    }

    fn deliver<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: DeliveryRequest,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        unreachable!()
    }

    fn deliver_with_sieve<'a>(
        &'a self,
        _: &'a mut OperationTracker,
        _: DeliveryRequest,
        _: Vec<Option<PreparedActions>>,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        unreachable!()
    }

    fn confirm_delivery_acks(&self, _: Vec<DeliveryAckConfirmation>) -> StoreFuture<'_, ()> {
        unreachable!()
    }

    fn flush_confirmations(&self, _: Vec<DeliveryAckConfirmation>) -> StoreFuture<'_, ()> {
        unreachable!()
    }

    fn update_maildrop_lock(
        &self,
        _: MaildropLockCommand,
    ) -> StoreFuture<'_, Result<MaildropLockOutcome, CommandRefusal>> {
        unreachable!()
    }
}

#[tokio::test]
async fn missing_body_is_reported_unless_its_message_was_expunged() {
    let server = site().await;
    kept::keep_deleted(&server, 0).await;
    let text = "Subject: x\r\n\r\nthe needle\r\n";
    deliver(&server, (ANN, "INBOX"), 1, "", text).await;
    for (expunges, unsearched) in [(false, 1), (true, 0)] {
        let twin = server.twin.clone();
        let handler = RequestHandler {
            sieve: sieve_store(&twin),
            directory: Arc::new(twin.clone()),
            tables: Arc::new(twin.clone()),
            queue: Arc::new(twin.clone()),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(1, 1),
            bayes: mailrook_bayes::JunkClassifier::new(Arc::new(twin.clone())),
            host: Arc::new(StillHost),
            mailstore: Arc::new(LostBodies { twin, expunges }),
        };
        let search = serde_json::from_value(json!({"text": "needle"})).unwrap();
        let reply = handler.handle(MessageRequest::search(search).request).await;
        let AdminReply::Message { message_reply } = reply.unwrap() else {
            panic!("not a message reply");
        };
        let MessageReply::Found(page) = *message_reply else {
            panic!("not a page");
        };
        assert_eq!(page.searched_accounts, 2);
        assert!(page.messages.is_empty(), "{page:?}");
        assert_eq!(page.unsearched.len(), unsearched, "{page:?}");
    }
    assert!(found(&server, json!({})).await.is_empty());
}
