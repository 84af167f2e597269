//! The rig with the methods for contacts.

use std::{ops::Deref, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::Id;
use mailrook_jmap::uploads::UploadError;
use mailrook_jmap_mail::{MailMethods, UploadSource};
use mailrook_store_api::StoreFuture;
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::JmapRig;
use mailrook_types::AccountId;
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
    jmap: JmapRig,
    pub(super) other: AccountId,
}

impl Deref for Rig {
    type Target = JmapRig;

    fn deref(&self) -> &JmapRig {
        &self.jmap
    }
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let mut jmap = JmapRig::new(MemoryCluster::new(), &[CONTACTS_CAPABILITY]);
        jmap.add_domain("a.test").await;
        jmap.account = jmap.add_account("u@a.test", None).await;
        let other = jmap.add_account("other@a.test", None).await;
        let store = Arc::new(jmap.cluster.clone());
        let mail = MailMethods::new(store.clone(), Arc::new(Uploads), 4 << 20);
        jmap.register("", Arc::new(ContactMethods::new(store, Arc::new(mail))));
        Rig { jmap, other }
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
