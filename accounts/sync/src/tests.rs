//! Runs against the real directory in memory. This file has the rig.

mod accounts;
mod groups;
mod guard;
mod histories;
mod local;
mod members;
mod renames;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use mailrook_ldap::{Group, Snapshot, User};
use mailrook_store_api::{
    AccountDirectory, StoreError, StoreFuture,
    meta::{
        AccountRecord, Credential, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount,
        RecipientResolution,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_ldap::{MemorySource, group, user};
use mailrook_types::{AccountId, Address, Domain};

use crate::*;

/// Cluster with the domain `x.test`, and a source.
struct Rig {
    cluster: MemoryCluster,
    source: MemorySource,
    migrating: parking_lot::Mutex<Vec<AccountId>>,
    commands: AtomicUsize,
    queries: AtomicUsize,
    /// Number of transactions after which a run is cut off.
    budget: AtomicUsize,
}

impl AccountDirectory for Rig {
    fn command(&self, mut command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        Box::pin(async move {
            self.commands.fetch_add(1, Ordering::SeqCst);
            if let MetaCommand::Transact { transactions, .. } = &mut command {
                let budget = self.budget.load(Ordering::SeqCst);
                if transactions.len() > budget {
                    transactions.truncate(budget);
                    self.cluster.command(command).await?;
                    return Err(StoreError::Unavailable("cut off".to_owned()));
                }
                self.budget.fetch_sub(transactions.len(), Ordering::SeqCst);
            }
            self.cluster.command(command).await
        })
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        self.queries.fetch_add(1, Ordering::SeqCst);
        self.cluster.query(query)
    }
}

/// Parses an address, in `x.test` unless it has a domain.
fn at(text: &str) -> Address {
    match text.contains('@') {
        true => Address::parse(text).unwrap(),
        false => Address::parse(&format!("{text}@x.test")).unwrap(),
    }
}

fn domain(text: &str) -> Domain {
    Domain::parse(text).unwrap()
}

/// Builds a user from its addresses, of which the first is the main one.
fn person(id: &str, addresses: &str) -> User {
    let mut addresses = addresses.split(' ').map(at);
    User {
        dn: format!("uid={id}"),
        logins: vec![format!("u{id}")],
        address: addresses.next(),
        aliases: addresses.collect(),
        ..user(id, "unused@x.test")
    }
}

/// Builds a group likewise.
fn team(id: &str, addresses: &str, members: &[&str]) -> Group {
    let mut addresses = addresses.split_whitespace().map(at);
    Group {
        address: addresses.next(),
        aliases: addresses.collect(),
        ..group(id, id, None, members)
    }
}

fn disabled(user: User) -> User {
    User { disabled: true, ..user }
}

fn forced() -> SyncOptions {
    SyncOptions { force: true, ..SyncOptions::default() }
}

/// Lists the changes as `kind local-part`.
fn changes(report: &SyncReport) -> Vec<String> {
    let line = |change: &Change| format!("{} {}", change.kind.name(), change.subject.local);
    report.changes.iter().map(line).collect()
}

fn problems(report: &SyncReport) -> Vec<String> {
    let line = |problem: &Problem| format!("{} {}", problem.subject, problem.text);
    report.problems.iter().map(line).collect()
}

impl Rig {
    async fn new() -> Arc<Rig> {
        let rig = Rig {
            cluster: MemoryCluster::new(),
            source: MemorySource::new(),
            migrating: parking_lot::Mutex::default(),
            commands: AtomicUsize::new(0),
            queries: AtomicUsize::new(0),
            budget: AtomicUsize::new(usize::MAX),
        };
        rig.change(MetaCommand::AddDomain(domain("x.test"))).await;
        Arc::new(rig)
    }

    fn list(&self, users: Vec<User>, groups: Vec<Group>) {
        self.source.set_snapshot(Snapshot { users, groups, ..Snapshot::default() });
    }

    fn renames(&self) -> RenameServices {
        let migrating = self.migrating.lock().clone();
        RenameServices::new(Arc::new(self.cluster.clone()), move || {
            Box::pin(std::future::ready(Ok(migrating.clone())))
        })
    }

    async fn run(&self, options: &SyncOptions) -> SyncReport {
        let (renames, progress) = (self.renames(), Progress::default());
        let (tables, source) = (&self.cluster, &self.source);
        reconcile(self, tables, &renames, source, options, &progress).await
    }

    /// Runs to completion, and checks that a second run sends no command and has the same problems.
    async fn settle(&self, options: &SyncOptions) -> SyncReport {
        let report = self.run(options).await;
        assert_eq!(report.outcome, Outcome::Completed);
        let commands = self.commands.load(Ordering::SeqCst);
        let again = self.run(options).await;
        assert_eq!(again.outcome, Outcome::Completed);
        assert_eq!(again.changes, [], "after {report:#?}");
        assert_eq!(self.commands.load(Ordering::SeqCst), commands);
        let subjects =
            |of: &SyncReport| Vec::from_iter(of.problems.iter().map(|one| one.subject.clone()));
        assert_eq!(subjects(&again), subjects(&report), "{report:#?}");
        report
    }

    async fn sync(&self, users: Vec<User>, groups: Vec<Group>) -> SyncReport {
        self.list(users, groups);
        self.settle(&forced()).await
    }

    async fn change(&self, command: MetaCommand) {
        let reply = self.cluster.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
    }

    async fn add_local_account(&self, address: &str) -> AccountId {
        self.change(MetaCommand::AddAccount(NewAccount {
            address: at(address),
            credential: Some(password("main")),
            quota_storage_bytes: None,
            quota_messages: None,
        }))
        .await;
        self.account(address).await.id
    }

    async fn add_local_alias(&self, address: &str, target: &str) {
        let (address, targets) = (at(address), vec![at(target)]);
        self.change(MetaCommand::AddAlias { address, targets }).await;
    }

    async fn set_enabled(&self, address: &str, enabled: bool) {
        let address = at(address);
        self.change(MetaCommand::SetEnabled { address, enabled }).await;
    }

    async fn account(&self, address: &str) -> AccountRecord {
        let found = self.cluster.account_by_address(&at(address)).await.unwrap();
        *found.unwrap_or_else(|| panic!("there is no account {address}"))
    }

    /// Lists the accounts that get the mail for an address, ascending.
    async fn recipients(&self, address: &str) -> Vec<AccountId> {
        let mut ids = match self.cluster.resolve(&at(address)).await.unwrap() {
            RecipientResolution::Local { accounts, .. } => {
                Vec::from_iter(accounts.iter().map(|one| one.account))
            }
            RecipientResolution::NoSuchUser => Vec::new(),
            other => panic!("{address}: {other:?}"),
        };
        ids.sort_unstable();
        ids
    }
}

fn password(name: &str) -> Credential {
    Credential { name: name.to_owned(), verifier: b"2 local".to_vec(), ..Credential::ldap("") }
}
