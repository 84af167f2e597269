//! State of the site, read through the queries that logins and deliveries use.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::SessionInfo;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::DelegatedAccess;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, MailQueue, Mailstore,
    meta::{
        AccountRecord, AliasRecord, DomainRecord, PolicyKind, PolicyRecord, PolicySelection,
        PolicySubject, meta_list,
    },
    shard::{AclEntry, DeliveryJobInfo, MailboxRef},
};
use mailrook_types::{AccountId, Address, MailboxName, ShardId};
use serde_json::{Value, json};

use super::site::{Site, address};

/// The only shard of a memory cluster.
const SHARD: ShardId = ShardId(1);

/// More jobs than a run creates.
const JOBS_MAX: u32 = 1_000;

pub struct Snapshot {
    pub domains: Vec<DomainRecord>,
    pub accounts: BTreeMap<AccountId, Account>,
    pub aliases: Vec<AliasRecord>,
    pub policies: Vec<PolicyRecord>,
    pub jobs: Vec<DeliveryJobInfo>,
    pub sessions: Vec<SessionInfo>,
    /// Shared scripts, and the keys of the other domains.
    pub site_settings: Vec<Value>,
}

pub struct Account {
    pub record: AccountRecord,
    /// Addresses that a login may send from.
    pub senders: Vec<Address>,
    /// Access of a login to other accounts.
    pub delegations: BTreeMap<AccountId, DelegatedAccess>,
    /// Targets of the forwarding and of the active script.
    pub forwards: Vec<Address>,
    /// Counters that grow with each change of the scripts and of the vacation response.
    pub sieve_states: [u64; 2],
    pub inbox_acl: Vec<AclEntry>,
    pub messages: u64,
}

impl Snapshot {
    pub async fn read(site: &Site) -> Snapshot {
        let store = &*site.store;
        let mut accounts = BTreeMap::new();
        for record in store.list(meta_list::accounts(None)).all().await.unwrap() {
            accounts.insert(record.id, Account::read(site, record).await);
        }
        let mut all_policies = Vec::new();
        for kind in PolicyKind::RULE.0..=PolicyKind::NAMESPACES.0 {
            let selection = PolicySelection::Kind(PolicyKind(kind));
            all_policies.extend(policies::records(store, selection).await.unwrap());
        }
        let mut site_settings = Vec::new();
        for (id, body) in [
            ("sieve-list", json!({"owner": "own.test"})),
            ("sieve-list", json!({"owner": "other.test"})),
            ("dkim-list", json!({"domain": "other.test"})),
        ] {
            site_settings.push(site.run(id, body).await);
        }
        let (jobs, _) = store.list_jobs(SHARD, None, None, JOBS_MAX).await.unwrap();
        let sessions = site.host.0.lock().unwrap().clone();
        Snapshot {
            domains: store.list(meta_list::domains()).all().await.unwrap(),
            aliases: store.list(meta_list::aliases(None)).all().await.unwrap(),
            accounts,
            policies: all_policies,
            jobs,
            sessions,
            site_settings,
        }
    }

    pub fn policies_of(&self, kind: PolicyKind) -> impl Iterator<Item = &PolicyRecord> {
        self.policies.iter().filter(move |of| of.key.kind == kind)
    }

    pub fn address_of(&self, id: AccountId) -> &Address {
        &self.accounts[&id].record.address
    }

    /// Finds the account that has this address, in any spelling.
    pub fn account_at(&self, address: &Address) -> Option<AccountId> {
        let address = canonical(address);
        let mut records = self.accounts.values().map(|account| &account.record);
        records.find(|of| canonical(&of.address) == address).map(|of| of.id)
    }

    pub fn accounts_in<'a>(&'a self, domain: &'a str) -> impl Iterator<Item = &'a AccountRecord> {
        let records = self.accounts.values().map(|account| &account.record);
        records.filter(move |record| record.address.domain.as_str() == domain)
    }
}

impl Account {
    async fn read(site: &Site, record: AccountRecord) -> Account {
        let (id, store): (_, &dyn Mailstore) = (record.id, &*site.store);
        let name = record.address.to_string();
        let login = site.store.login_account(&name).await.unwrap().unwrap();
        let delegations = DelegatedAccess::of(&*site.store, PolicySubject::Account(id));
        let sieve = site.handler.sieve.list(id).await.unwrap();
        let forwarding = site.handler.sieve.current_forwarding(&sieve.forwarding);
        let mut forwards = forwarding.await.unwrap().targets;
        if let Some(script) = sieve.scripts.iter().find(|of| Some(of.id) == sieve.active) {
            let body = json!({"owner": name, "name": script.name});
            let reply = site.run("sieve-get", body).await;
            let text = STANDARD.decode(reply["script"].as_str().unwrap()).unwrap();
            // Every script is a single `redirect`.
            let text = String::from_utf8(text).unwrap();
            forwards.extend(text.split('"').nth(1).map(address));
        }
        let inbox = MailboxRef::Name(MailboxName::inbox());
        Account {
            record,
            senders: login.senders,
            delegations: delegations.await.unwrap(),
            forwards,
            sieve_states: [sieve.scripts_state, sieve.vacation_state],
            inbox_acl: store.access_list(id, inbox).await.unwrap().unwrap(),
            messages: store.quota(id).await.unwrap().unwrap().messages,
        }
    }
}

/// Returns an address in lowercase, and in its primary domain.
pub fn canonical(of: &Address) -> Address {
    match of.domain.as_str().starts_with("alias.") {
        true => address(&of.to_string().replace("@alias.", "@")).to_lowercase(),
        false => of.to_lowercase(),
    }
}
