//! A user with an in-memory store, and the requests that he sends.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_bayes::{JunkClassifier, JunkTrainer};
use mailrook_jmap::{
    AccessibleAccount, CallContext, Id, Invocation, Limits, MethodError, Methods, Request, execute,
};
use mailrook_store_api::{
    AppendRequest, Mailstore, PreparedMessage, StoreFuture, UploadError, default_mailboxes,
    shard::{
        AccountAdminOperation, AccountOperation, AccountOperationReply, AppendResult, MailboxRef,
        QuotaLimit,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Flags, MailboxName, SystemFlags, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{BlobMethods, MAIL_CAPABILITY, MailMethods, UploadSource};

/// Longest message that may be created.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Uploads(Mutex<HashMap<(AccountId, Id), Bytes>>);

impl UploadSource for Uploads {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.lock().get(&(account, id.clone())).cloned();
        async move { Ok(file) }.boxed()
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        let mut files = self.0.lock();
        let id = Id::parse(&format!("Uw{}", files.len())).unwrap();
        files.insert((account, id.clone()), file);
        async move { Ok(id) }.boxed()
    }
}

/// Methods by their data types, as the server has them.
struct AllMethods<'r>(&'r Rig);

impl Methods for AllMethods<'_> {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        match call.name.starts_with("Blob/") {
            true => self.0.blobs.call(call, context),
            false => self.0.methods.call(call, context),
        }
    }
}

/// User with two accounts, `a1` and `a2`. A third one is somebody else's.
pub(crate) struct Rig {
    pub(crate) store: MemoryCluster,
    pub(crate) bayes: Arc<JunkClassifier>,
    pub(crate) methods: Arc<MailMethods>,
    blobs: BlobMethods,
    uploads: Arc<Uploads>,
    requests: AtomicU64,
}

impl Rig {
    pub(crate) async fn new() -> Rig {
        let store = MemoryCluster::new();
        for account in 1..=3 {
            let create = AccountOperation::Account(AccountAdminOperation::Create {
                mailboxes: default_mailboxes(),
                quota: QuotaLimit::default(),
            });
            execute_operation(&store, AccountId(account), create).await;
        }
        Rig::over(store)
    }

    /// Another node that serves the same user.
    pub(crate) fn beside(&self) -> Rig {
        Rig::over(self.store.connect_process())
    }

    pub(super) fn over(store: MemoryCluster) -> Rig {
        let uploads = Arc::new(Uploads::default());
        let files = Arc::clone(&uploads) as Arc<dyn UploadSource>;
        let methods = MailMethods::new(Arc::new(store.clone()), files, MESSAGE_BYTES_MAX);
        let methods = methods.with_sharing(Arc::new(store.clone()), Arc::new(store.clone()));
        let bayes = JunkClassifier::new(Arc::new(store.clone()));
        let trainer = JunkTrainer::with_ham_delay(
            Arc::clone(&bayes),
            Arc::new(store.clone()),
            Some(Default::default()),
        );
        let methods = Arc::new(methods.with_trainer(trainer));
        Rig {
            bayes,
            blobs: BlobMethods(Arc::clone(&methods)),
            methods,
            store,
            uploads,
            requests: AtomicU64::new(0),
        }
    }

    pub(crate) fn upload(&self, id: &str, file: &[u8]) {
        let id = Id::parse(id).unwrap();
        let file = Bytes::copy_from_slice(file);
        self.uploads.0.lock().insert((AccountId(1), id), file);
    }

    /// Sends calls, and returns the name and the arguments of each response.
    pub(crate) async fn send(&self, calls: Value) -> Vec<(String, Value)> {
        self.send_as(calls, self.next_request()).await
    }

    pub(super) fn next_request(&self) -> u64 {
        self.requests.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends calls under a number: the same one again is a retry.
    pub(crate) async fn send_as(&self, calls: Value, number: u64) -> Vec<(String, Value)> {
        let using = ["urn:ietf:params:jmap:core", MAIL_CAPABILITY];
        self.send_by(&[AccountId(1), AccountId(2)], &using, calls, number).await
    }

    /// Sends calls as the user who owns these accounts.
    pub(super) async fn send_by(
        &self,
        accounts: &[AccountId],
        using: &[&str],
        calls: Value,
        number: u64,
    ) -> Vec<(String, Value)> {
        let limits = Arc::new(Limits::default());
        let body = json!({"using": using, "methodCalls": calls}).to_string();
        let request = Request::parse(body.as_bytes(), &limits, using).unwrap();
        let account = |account: &AccountId| AccessibleAccount {
            id: Id::parse(&account.to_string()).unwrap(),
            account: *account,
        };
        let mut context = CallContext::new(limits, accounts.iter().map(account).collect());
        context.request_key[..8].copy_from_slice(&number.to_be_bytes());
        let response = execute(request, &AllMethods(self), context).await;
        let responses = response.method_responses.into_iter();
        responses.map(|reply| (reply.name, Value::Object(reply.arguments))).collect()
    }

    /// Calls one method on the first account, and returns its response, or the type of its error.
    pub(crate) async fn call(&self, method: &str, mut arguments: Value) -> Result<Value, String> {
        let object = arguments.as_object_mut().unwrap();
        object.entry("accountId").or_insert(json!("a1"));
        let mut responses = self.send(json!([[method, arguments, "c"]])).await;
        let (name, response) = responses.remove(0);
        match &*name {
            "error" => Err(response["type"].as_str().unwrap().to_owned()),
            _ => Ok(response),
        }
    }

    /// Id of a mailbox of the first account.
    pub(crate) async fn mailbox(&self, name: &str) -> String {
        let arguments = json!({"properties": ["name"]});
        let response = self.call("Mailbox/get", arguments).await.unwrap();
        let mailboxes = response["list"].as_array().unwrap();
        let found = mailboxes.iter().find(|mailbox| mailbox["name"] == name);
        found.unwrap()["id"].as_str().unwrap().to_owned()
    }

    /// Appends a message as IMAP does.
    pub(crate) async fn append(
        &self,
        mailbox: &str,
        raw: &str,
        received_s: i64,
        flags: SystemFlags,
    ) -> AppendResult {
        let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
            messages: vec![(message, Flags::system(flags), Timestamp::from_secs(received_s))],
        };
        let store: &dyn Mailstore = &self.store;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        store.append(&mut sequence, AccountId(1), append).await.unwrap().unwrap()
    }

    /// Appends many unread messages, a thousand in each step of the store.
    pub(crate) async fn append_many(&self, mailbox: &str, count: usize) {
        let message = Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\n").unwrap());
        let messages = vec![(message, Flags::default(), Timestamp(0)); count];
        let store: &dyn Mailstore = &self.store;
        let mut sequence = store.open_operation_sequence().await.unwrap();
        for messages in messages.chunks(1_000) {
            let append = AppendRequest {
                mailbox: MailboxRef::Name(MailboxName::parse(mailbox).unwrap()),
                messages: messages.to_vec(),
            };
            let appended = store.append(&mut sequence, AccountId(1), append).await;
            appended.unwrap().unwrap();
        }
    }

    /// Ids that a query finds.
    pub(crate) async fn query(&self, arguments: Value) -> Vec<String> {
        let response = self.call("Email/query", arguments).await.unwrap();
        strings(&response["ids"])
    }

    pub(crate) async fn operate(&self, operation: AccountOperation) -> AccountOperationReply {
        execute_operation(&self.store, AccountId(1), operation).await
    }
}

async fn execute_operation(
    store: &dyn Mailstore,
    account: AccountId,
    operation: AccountOperation,
) -> AccountOperationReply {
    let mut sequence = store.open_operation_sequence().await.unwrap();
    store.execute_operation(&mut sequence, account, operation).await.unwrap().unwrap()
}

pub(crate) fn strings(list: &Value) -> Vec<String> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item.as_str().unwrap().to_owned()).collect()
}
