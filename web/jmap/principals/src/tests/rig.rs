//! A directory with two domains, and the calls of one user.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
};

use mailrook_account_sync::Link;
use mailrook_jmap::{
    AccessibleAccount, CallContext, Id, Invocation, Limits, MethodErrorType, Methods, SharedAccount,
};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreFuture,
    meta::{
        AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount, PolicyChange,
        PolicySubject, meta_command,
    },
    policies,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain};
use serde_json::{Map, Value, json};

use crate::{PrincipalMethods, account_principal_id};

pub(super) fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

pub(super) fn id_of(record: &AccountRecord) -> Id {
    account_principal_id(record.id, &record.address)
}

/// Directory that counts the pages of accounts that are read from it.
pub(super) struct CountingDirectory {
    store: MemoryCluster,
    pub(super) pages: AtomicUsize,
    /// Highest feature level that it reports.
    pub(super) level_max: AtomicU32,
}

impl AccountDirectory for CountingDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.store.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        if matches!(query, MetaQuery::Accounts { .. }) {
            self.pages.fetch_add(1, Ordering::SeqCst);
        }
        Box::pin(async move {
            let mut answer = AccountDirectory::query(&self.store, query).await?;
            if let MetaAnswer::ClusterSettings(settings) = &mut answer {
                let level_max = self.level_max.load(Ordering::SeqCst);
                settings.feature_level = settings.feature_level.min(level_max);
            }
            Ok(answer)
        })
    }
}

pub(super) struct Rig {
    pub(super) store: MemoryCluster,
    pub(super) directory: Arc<CountingDirectory>,
    pub(super) alice: AccountRecord,
    /// Accounts that share with Alice.
    pub(super) sharing: Vec<AccountRecord>,
    is_lookup_enabled: Arc<AtomicBool>,
    methods: PrincipalMethods,
}

impl Rig {
    pub(super) async fn new() -> Rig {
        let store = MemoryCluster::new();
        for domain in ["a.test", "b.test"] {
            execute(&store, MetaCommand::AddDomain(Domain::parse(domain).unwrap())).await;
        }
        let directory = Arc::new(CountingDirectory {
            store: store.clone(),
            pages: AtomicUsize::new(0),
            level_max: AtomicU32::new(u32::MAX),
        });
        let is_lookup_enabled = Arc::new(AtomicBool::new(true));
        let setting = Arc::clone(&is_lookup_enabled);
        let methods = PrincipalMethods::new(
            Arc::clone(&directory) as _,
            Arc::new(store.clone()),
            move || setting.load(Ordering::SeqCst),
        );
        Rig {
            alice: add_account(&store, "alice@a.test").await,
            sharing: Vec::new(),
            store,
            directory,
            is_lookup_enabled,
            methods,
        }
    }

    pub(super) fn turn_lookup_off(&self) {
        self.is_lookup_enabled.store(false, Ordering::SeqCst);
    }

    pub(super) async fn execute(&self, command: MetaCommand) {
        execute(&self.store, command).await;
    }

    pub(super) async fn add(&self, text: &str) -> AccountRecord {
        add_account(&self.store, text).await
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
        self.execute(MetaCommand::SetEnabled { address, enabled }).await;
        record
    }

    pub(super) async fn add_alias(&self, text: &str, targets: &[&str]) {
        let targets = targets.iter().copied().map(address).collect();
        let address = address(text);
        self.execute(MetaCommand::AddAlias { address, targets }).await;
    }

    pub(super) async fn link(&self, owner: PolicySubject, name: &str, is_group: bool) {
        let link = Link {
            id: format!("entry of {name}"),
            name: Some(name.to_owned()),
            is_group,
            ..Link::default()
        };
        self.put(policies::put(Link::key(owner), &link)).await;
    }

    pub(super) async fn put(&self, change: PolicyChange) {
        let changed = policies::change(&self.store, vec![change]).await;
        changed.unwrap().unwrap();
    }

    fn context(&self) -> CallContext {
        let id = |record: &AccountRecord| Id::parse(&record.id.to_string()).unwrap();
        let own = AccessibleAccount { id: id(&self.alice), account: self.alice.id };
        let mut context = CallContext::new(Arc::new(Limits::default()), vec![own]);
        let shared = self.sharing.iter().map(|record| SharedAccount {
            id: id(record),
            account: record.id,
            address: record.address.clone(),
            is_read_only: true,
            capabilities: Vec::new(),
        });
        context.shared_accounts = shared.collect();
        let object = |of: &AccountRecord| (of.id.to_string(), json!({"name": of.address}));
        let objects = self.sharing.iter().chain([&self.alice]).map(object);
        context.session_accounts = Arc::new(Map::from_iter(objects));
        context
    }

    /// Calls a method, by default on Alice's account.
    pub(super) async fn call(&self, name: &str, with: Value) -> Result<Value, MethodErrorType> {
        let mut arguments = with.as_object().unwrap().clone();
        let own = json!(self.alice.id.to_string());
        arguments.entry("accountId").or_insert(own);
        let call = Invocation { name: name.to_owned(), arguments, call_id: String::new() };
        let replies = self.methods.call(call, &mut self.context()).await;
        let reply = replies.map_err(|error| error.kind)?.remove(0);
        assert_eq!(reply.name, name);
        Ok(Value::Object(reply.arguments))
    }

    /// Names of the principals with these ids; unknown ids are left out.
    pub(super) async fn names(&self, ids: Value) -> Vec<String> {
        let got = self.call("Principal/get", json!({"ids": ids})).await.unwrap();
        let list = got["list"].as_array().unwrap().iter();
        list.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Names of the principals that a query finds.
    pub(super) async fn query(&self, arguments: Value) -> Vec<String> {
        let mut found = self.call("Principal/query", arguments).await.unwrap();
        self.names(found["ids"].take()).await
    }

    pub(super) async fn search(&self, text: &str) -> Vec<String> {
        self.query(json!({"filter": {"text": text}})).await
    }
}

async fn execute(store: &MemoryCluster, command: MetaCommand) {
    store.write(meta_command::any(command)).await.unwrap().unwrap();
}

async fn add_account(store: &MemoryCluster, text: &str) -> AccountRecord {
    let account = NewAccount {
        address: address(text),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    execute(store, MetaCommand::AddAccount(account)).await;
    let record = store.account_by_address(&address(text)).await;
    *record.unwrap().unwrap()
}
