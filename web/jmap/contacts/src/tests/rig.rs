//! A user with an in-memory store.

use std::{cell::Cell, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::{AccessibleAccount, CallContext, Id, Limits, Request, execute};
use mailrook_jmap_mail::{MailMethods, UploadSource};
use mailrook_store_api::{
    AccountDirectory, StoreFuture, UploadError,
    meta::{MetaCommand, NewAccount},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain};
use serde_json::{Value, json};

use crate::{CONTACTS_CAPABILITY, ContactMethods, Object};

/// Uploads `Ugif`, `Usvg` and `Ularge`.
struct Uploads;

impl UploadSource for Uploads {
    fn read<'a>(&'a self, _: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>> {
        let file = match id.as_str() {
            "Ugif" => Some(Bytes::from_static(b"GIF89a")),
            "Usvg" => Some(Bytes::from_static(b"<svg/>")),
            "Ularge" => Some(Bytes::from(b"GIF89a".repeat(50_000))),
            _ => None,
        };
        async move { Ok(file) }.boxed()
    }

    fn write(&self, _: AccountId, _: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        unreachable!("contacts upload nothing")
    }
}

/// User `u@a.test`, on a server that also has `other@a.test`.
pub(super) struct Rig {
    pub(super) cluster: MemoryCluster,
    pub(super) account: AccountId,
    pub(super) other: AccountId,
    methods: ContactMethods,
    requests: Cell<u64>,
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let cluster = MemoryCluster::new();
        let domain = MetaCommand::AddDomain(Domain::parse("a.test").unwrap());
        cluster.command(domain).await.unwrap();
        let store = Arc::new(cluster.clone());
        let mail = MailMethods::new(store.clone(), Arc::new(Uploads), 4 << 20);
        Rig {
            account: add_account(&cluster, "u@a.test").await,
            other: add_account(&cluster, "other@a.test").await,
            cluster,
            methods: ContactMethods::new(store, Arc::new(mail)),
            requests: Cell::new(1_000),
        }
    }

    /// Calls a method in a new request, and returns the response or the method's error.
    pub(super) async fn call(&self, method: &str, arguments: Value) -> Value {
        self.requests.set(self.requests.get() + 1);
        self.send(self.requests.get(), method, arguments).await
    }

    /// Calls a method under a request number: the same number again is a retry.
    pub(super) async fn send(&self, number: u64, method: &str, mut arguments: Value) -> Value {
        let id = Id::parse(&self.account.to_string()).unwrap();
        if arguments["accountId"].is_null() {
            arguments["accountId"] = json!(id);
        }
        let using = [CONTACTS_CAPABILITY];
        let body = json!({"using": using, "methodCalls": [[method, arguments, "c"]]});
        let limits = Arc::new(Limits::default());
        let request = Request::parse(body.to_string().as_bytes(), &limits, &using).unwrap();
        let account = self.account;
        let mut context = CallContext::new(limits, vec![AccessibleAccount { id, account }]);
        context.request_key[..8].copy_from_slice(&number.to_be_bytes());
        let mut response = execute(request, &self.methods, context).await;
        Value::Object(response.method_responses.remove(0).arguments)
    }

    pub(super) async fn set(&self, arguments: Value) -> Value {
        self.call("ContactCard/set", arguments).await
    }

    /// Creates a card, and returns its id.
    pub(super) async fn create(&self, card: Value) -> String {
        self.create_all(vec![card]).await.remove(0)
    }

    /// Creates cards in order, and returns their ids.
    pub(super) async fn create_all(&self, cards: Vec<Value>) -> Vec<String> {
        let mut ids = Vec::new();
        for batch in cards.chunks(500) {
            let create = batch.iter().enumerate();
            let create = create.map(|(index, card)| (format!("k{index:03}"), card.clone()));
            let set = self.set(json!({"create": Object::from_iter(create)})).await;
            assert!(set["created"].is_object(), "{set}");
            assert_eq!(set["notCreated"], Value::Null);
            let created = set["created"].as_object().unwrap().values();
            ids.extend(created.map(|card| card["id"].as_str().unwrap().to_owned()));
        }
        ids
    }

    pub(super) async fn get(&self, id: &str) -> Value {
        self.call("ContactCard/get", json!({"ids": [id]})).await["list"][0].clone()
    }

    pub(super) async fn state(&self) -> Value {
        self.call("ContactCard/get", json!({"ids": []})).await["state"].clone()
    }

    /// Returns the ids that a query finds, or the type of its error.
    pub(super) async fn query(&self, arguments: Value) -> Value {
        let response = self.call("ContactCard/query", arguments).await;
        response.get("ids").unwrap_or(&response["type"]).clone()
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
    cluster.command(add).await.unwrap();
    let record = cluster.account_by_address(&address).await.unwrap().unwrap();
    cluster.create_account(&record).unwrap();
    record.id
}
