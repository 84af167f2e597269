//! A user with an in-memory store.

use std::{cell::Cell, collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::{
    AccessibleAccount, CORE_CAPABILITY, CallContext, Id, Invocation, Limits, MethodError, Methods,
    Request, execute,
};
use mailrook_jmap_mail::{BlobMethods, MailMethods, UploadSource};
use mailrook_sieve_store::{SieveConfig, SieveStore};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreFuture, UploadError,
    meta::{MetaCommand, NewAccount, meta_command},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{FILTERS_CAPABILITY, ScriptBlobs, SieveMethods, SieveServices};

#[derive(Default)]
struct Uploads(Mutex<HashMap<(AccountId, Id), Bytes>>);

impl UploadSource for Uploads {
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let file = self.0.lock().get(&(account, id.clone())).cloned();
        async move { Ok(file) }.boxed()
    }

    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        let mut files = self.0.lock();
        let id = Id::parse(&format!("U{}", files.len())).unwrap();
        files.insert((account, id.clone()), file);
        async move { Ok(id) }.boxed()
    }
}

struct AllMethods {
    sieve: SieveMethods,
    blobs: BlobMethods,
}

impl Methods for AllMethods {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        match call.name.split('/').next() {
            Some("Blob") => self.blobs.call(call, context),
            Some("Email" | "Mailbox") => self.blobs.0.call(call, context),
            _ => self.sieve.call(call, context),
        }
    }
}

/// User `u@a.test`, who can also access the account of `other@a.test`.
pub(super) struct Rig {
    pub(super) cluster: MemoryCluster,
    pub(super) store: SieveStore,
    pub(super) account: AccountId,
    pub(super) other: AccountId,
    methods: AllMethods,
    uploads: Arc<Uploads>,
    requests: Cell<u64>,
}

impl Rig {
    pub(super) async fn new() -> Rig {
        Rig::with_config(SieveConfig::default()).await
    }

    pub(super) async fn with_config(config: SieveConfig) -> Rig {
        let cluster = MemoryCluster::new();
        let domain = MetaCommand::AddDomain(Domain::parse("a.test").unwrap());
        cluster.command(domain).await.unwrap();
        let account = add_account(&cluster, "u@a.test").await;
        let other = add_account(&cluster, "other@a.test").await;
        let shared = Arc::new(cluster.clone());
        let store = SieveStore::new(shared.clone(), shared.clone(), config);
        let uploads = Arc::new(Uploads::default());
        let files = Arc::new(ScriptBlobs { sieve: store.clone(), uploads: uploads.clone() });
        let mail = Arc::new(MailMethods::new(shared.clone(), files, 4 << 20));
        let sieve = SieveMethods::new(SieveServices {
            sieve: store.clone(),
            mailstore: shared.clone(),
            directory: shared.clone(),
            tables: shared,
            blobs: Arc::clone(&mail),
        });
        let blobs = BlobMethods(mail);
        Rig {
            cluster,
            store,
            account,
            other,
            methods: AllMethods { sieve, blobs },
            uploads,
            requests: Cell::new(1_000),
        }
    }

    pub(super) fn methods(&self) -> &SieveMethods {
        &self.methods.sieve
    }

    pub(super) async fn upload(&self, text: &str) -> Id {
        let file = Bytes::copy_from_slice(text.as_bytes());
        self.uploads.write(self.account, file).await.unwrap()
    }

    /// Calls a method in a new request, and returns the response or the method's error.
    pub(super) async fn call(&self, method: &str, arguments: Value) -> Value {
        self.requests.set(self.requests.get() + 1);
        let mut responses = self.send(self.requests.get(), &[(method, arguments)]).await;
        responses.remove(0)
    }

    /// Sends calls under a request number: the same number again is a retry.
    pub(super) async fn send(&self, number: u64, calls: &[(&str, Value)]) -> Vec<Value> {
        let call = |(method, arguments): &(&str, Value)| {
            let mut arguments = arguments.as_object().unwrap().clone();
            let own = json!(self.account.to_string());
            arguments.entry("accountId").or_insert(own);
            json!([method, arguments, "c"])
        };
        let calls: Vec<Value> = calls.iter().map(call).collect();
        let using = [CORE_CAPABILITY, FILTERS_CAPABILITY];
        let body = json!({"using": using, "methodCalls": calls}).to_string();
        let limits = Arc::new(Limits::default());
        let request = Request::parse(body.as_bytes(), &limits, &using).unwrap();
        let accounts = [self.account, self.other].map(|account| AccessibleAccount {
            id: Id::parse(&account.to_string()).unwrap(),
            account,
        });
        let mut context = CallContext::new(limits, accounts.to_vec());
        context.request_key[..8].copy_from_slice(&number.to_be_bytes());
        let response = execute(request, &self.methods, context).await;
        let responses = response.method_responses.into_iter();
        responses.map(|reply| Value::Object(reply.arguments)).collect()
    }
}

async fn add_account(cluster: &MemoryCluster, address: &str) -> AccountId {
    let address = Address::parse(address).unwrap();
    let add = MetaCommand::AddAccount(NewAccount {
        address: address.clone(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    cluster.write(meta_command::any(add)).await.unwrap().unwrap();
    let record = cluster.account_by_address(&address).await.unwrap().unwrap();
    cluster.create_account(&record).unwrap();
    record.id
}
