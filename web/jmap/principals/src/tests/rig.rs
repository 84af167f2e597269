//! The rig with the methods for principals, over a directory with two domains.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use mailrook_account_sync::Link;
use mailrook_jmap::{CORE_CAPABILITY, Id, SharedAccount};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply, PolicySubject},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::{JmapRig, address, jmap_id};
use serde_json::{Map, Value, json};

use crate::{PrincipalMethods, account_principal_id};

pub(super) fn id_of(record: &AccountRecord) -> Id {
    account_principal_id(record.id, &record.address)
}

/// Directory that counts the pages of accounts that are read from it.
pub(super) struct CountingDirectory {
    store: MemoryCluster,
    pub(super) pages: AtomicUsize,
}

impl AccountDirectory for CountingDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.store.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        if matches!(query, MetaQuery::Accounts { .. }) {
            self.pages.fetch_add(1, Ordering::SeqCst);
        }
        AccountDirectory::query(&self.store, query)
    }
}

pub(super) struct Rig {
    jmap: JmapRig,
    pub(super) directory: Arc<CountingDirectory>,
    pub(super) alice: AccountRecord,
    is_lookup_enabled: Arc<AtomicBool>,
}

impl Deref for Rig {
    type Target = JmapRig;

    fn deref(&self) -> &JmapRig {
        &self.jmap
    }
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let store = MemoryCluster::new();
        let mut jmap = JmapRig::new(store.clone(), &[CORE_CAPABILITY]);
        jmap.add_domain("a.test").await;
        jmap.add_domain("b.test").await;
        let alice = jmap.add_record("alice@a.test", None).await;
        jmap.account = alice.id;
        let directory =
            Arc::new(CountingDirectory { store: store.clone(), pages: AtomicUsize::new(0) });
        let is_lookup_enabled = Arc::new(AtomicBool::new(true));
        let setting = Arc::clone(&is_lookup_enabled);
        let methods =
            PrincipalMethods::new(Arc::clone(&directory) as _, Arc::new(store), move || {
                setting.load(Ordering::SeqCst)
            });
        jmap.register("", Arc::new(methods));
        let mut rig = Rig { jmap, directory, alice, is_lookup_enabled };
        rig.set_sharing(&[]);
        rig
    }

    /// Sets the accounts that share with Alice.
    pub(super) fn set_sharing(&mut self, owners: &[AccountRecord]) {
        let shared = owners.iter().map(|record| SharedAccount {
            id: jmap_id(record.id),
            account: record.id,
            address: record.address.clone(),
            is_read_only: true,
            capabilities: Vec::new(),
        });
        self.jmap.shared_accounts = shared.collect();
        let object = |of: &AccountRecord| (of.id.to_string(), json!({"name": of.address}));
        let objects = owners.iter().chain([&self.alice]).map(object);
        self.jmap.session_accounts = Arc::new(Map::from_iter(objects));
    }

    pub(super) fn turn_lookup_off(&self) {
        self.is_lookup_enabled.store(false, Ordering::SeqCst);
    }

    pub(super) async fn add(&self, text: &str) -> AccountRecord {
        self.add_record(text, None).await
    }

    /// Adds an account with a display name, as the LDAP sync stores it.
    pub(super) async fn add_named(&self, text: &str, name: &str) -> AccountRecord {
        let record = self.add(text).await;
        self.link(PolicySubject::Account(record.id), name, false).await;
        record
    }

    pub(super) async fn add_disabled(&self, text: &str) -> AccountRecord {
        let record = self.add(text).await;
        let (address, enabled) = (address(text), false);
        self.command(MetaCommand::SetEnabled { address, enabled }).await;
        record
    }

    pub(super) async fn link(&self, owner: PolicySubject, name: &str, is_group: bool) {
        let link = Link {
            id: format!("entry of {name}"),
            name: Some(name.to_owned()),
            is_group,
            ..Link::default()
        };
        self.change_policies(vec![policies::put(Link::key(owner), &link)]).await;
    }

    /// Names of the principals with these ids; unknown ids are left out.
    pub(super) async fn names(&self, ids: Value) -> Vec<String> {
        let got = self.try_call("Principal/get", json!({"ids": ids})).await.unwrap();
        let list = got["list"].as_array().unwrap().iter();
        list.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Names of the principals that a query finds.
    pub(super) async fn query(&self, arguments: Value) -> Vec<String> {
        let mut found = self.try_call("Principal/query", arguments).await.unwrap();
        self.names(found["ids"].take()).await
    }

    pub(super) async fn search(&self, text: &str) -> Vec<String> {
        self.query(json!({"filter": {"text": text}})).await
    }
}
