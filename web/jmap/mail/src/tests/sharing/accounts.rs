//! The list of shared accounts, and their states.

use std::{ops::Range, time::Duration};

use futures::FutureExt;
use mailrook_jmap::SharedAccountSource;
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError, StoreFuture,
    meta::{MetaAnswer, MetaQuery, MetaReply},
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    MailMethods,
    tests::rig::{MESSAGE_BYTES_MAX, Uploads},
};

/// Tables whose answers to reads arrive late.
struct SlowTables {
    store: MemoryCluster,
    delay: Mutex<Duration>,
}

impl SharedTables for SlowTables {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        SharedTables::update(&self.store, changes)
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        let delay = *self.delay.lock();
        async move {
            let value = SharedTables::get(&self.store, table, key).await;
            sleep(delay).await;
            value
        }
        .boxed()
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        SharedTables::scan(&self.store, table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.store.scan_descending(table, keys, limit)
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_read_neither_replaces_a_newer_list_nor_blocks_the_session() {
    let rig = Rig::with_users().await;
    let store = Arc::new(rig.cluster.clone());
    let tables = Arc::new(SlowTables {
        store: rig.cluster.clone(),
        delay: Mutex::new(Duration::from_secs(2)),
    });
    let uploads = Arc::new(Uploads::default());
    let methods = MailMethods::new(Arc::clone(&store) as _, uploads, MESSAGE_BYTES_MAX);
    let methods = methods.with_sharing(store, Arc::clone(&tables) as _);
    let source = SharedMailAccounts(Arc::new(methods));

    assert!(source.cached(BOB).is_empty());
    sleep(Duration::from_secs(1)).await;
    rig.grant_bob("INBOX", "lr").await;
    *tables.delay.lock() = Duration::ZERO;
    assert_eq!(source.read(BOB).await.len(), 1);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(source.cached(BOB).len(), 1);

    *tables.delay.lock() = Duration::from_secs(60);
    let listed = timeout(Duration::from_secs(5), source.read(BOB)).await;
    assert_eq!(listed.unwrap().len(), 1);
}

#[tokio::test]
async fn a_new_mailbox_is_no_delivery() {
    let rig = Rig::with_users().await;
    rig.delegate_to_bob("lr").await;
    let source = rig.shared_accounts();
    let before = source.states(BOB, ALICE).await.unwrap().unwrap();
    rig.folder("Done").await;
    let after = source.states(BOB, ALICE).await.unwrap().unwrap();
    assert_ne!(after["Mailbox"], before["Mailbox"]);
    assert_eq!(after["EmailDelivery"], before["EmailDelivery"]);
}

#[tokio::test]
async fn an_account_is_listed_and_open_only_while_it_shares_a_mailbox() {
    let rig = Rig::with_users().await;
    let source = rig.shared_accounts();
    let is_open = async |user| {
        let response = rig.ask(user, "Mailbox/get", json!({})).await;
        let is_open = response["type"] != "accountNotFound";
        assert_eq!(source.read(user).await.len(), usize::from(is_open));
        assert_eq!(source.states(user, ALICE).await.unwrap().is_some(), is_open);
        is_open
    };
    assert!(!is_open(BOB).await);
    rig.grant("INBOX", AclGrantee::Anyone, "lr").await;
    assert!(is_open(BOB).await);
    assert!(!is_open(CAROL).await);
    let listed = source.read(BOB).await;
    assert_eq!(listed[0].address.to_string(), "alice@a.test");
    assert!(listed[0].is_read_only);
    rig.grant("INBOX", AclGrantee::Anyone, "").await;
    assert!(!is_open(BOB).await);

    rig.delegate_to_bob("lrswipkxte").await;
    assert!(is_open(BOB).await);
    let listed = source.read(BOB).await;
    assert!(!listed[0].is_read_only);
    assert_eq!(listed[0].capabilities[0].1["mayCreateTopLevelMailbox"], true);
    rig.delegate_to_bob("").await;
    assert!(!is_open(BOB).await);
}

#[tokio::test(start_paused = true)]
async fn the_cached_list_follows_grants_without_waiting_for_the_store() {
    let rig = Rig::with_users().await;
    let source = rig.shared_accounts();
    let seconds_until = async |count: usize| {
        let mut seconds = 0;
        while source.cached(BOB).len() != count {
            sleep(Duration::from_secs(1)).await;
            seconds += 1;
            assert!(seconds < 100, "the list never has {count} accounts");
        }
        seconds
    };
    assert!(source.read(BOB).await.is_empty());
    rig.delegate_to_bob("lr").await;
    assert!(seconds_until(1).await <= 3);
    rig.delegate_to_bob("").await;
    assert!(seconds_until(0).await <= 3);
    // The index of shares is not read for each request.
    rig.grant_bob("INBOX", "lr").await;
    assert!((20..=33).contains(&seconds_until(1).await));

    rig.cluster.set_reachable(false);
    assert_eq!(source.read(BOB).await.len(), 1);
    assert!(source.states(BOB, ALICE).await.is_err());
}

#[tokio::test]
async fn pushed_states_are_those_of_the_methods() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lr").await;
    for is_whole in [false, true] {
        if is_whole {
            rig.delegate_to_bob("lr").await;
        }
        let source = rig.shared_accounts();
        let before = source.states(BOB, ALICE).await.unwrap().unwrap();
        rig.add("INBOX", "new").await;
        let after = source.states(BOB, ALICE).await.unwrap().unwrap();
        assert!(after.iter().all(|(name, state)| before[name] != *state));
        for name in ["Email", "Mailbox", "Thread"] {
            let method = format!("{name}/get");
            let response = rig.ask(BOB, &method, json!({"ids": []})).await;
            assert_eq!(response["state"], after[name]);
        }
    }
}

#[tokio::test]
async fn an_access_check_reads_only_the_rights() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lr").await;
    let source = rig.shared_accounts();
    let before = rig.cluster.mail_queries();
    assert!(source.has_access(BOB, ALICE).await.unwrap());
    assert_eq!(rig.cluster.mail_queries() - before, 1);
    assert!(!source.has_access(CAROL, ALICE).await.unwrap());
    rig.cluster.set_reachable(false);
    assert!(source.has_access(BOB, ALICE).await.is_err());
}

/// Directory in which one account cannot be read.
struct PartialDirectory {
    store: MemoryCluster,
    unavailable: Mutex<AccountId>,
}

impl AccountDirectory for PartialDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.store.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        let unavailable = *self.unavailable.lock();
        if matches!(query, MetaQuery::AccountById(id) if id == unavailable) {
            let error = StoreError::Unavailable("no quorum".to_owned());
            let deadline = sleep(Duration::from_secs(20));
            return deadline.map(|()| Err(error)).boxed();
        }
        AccountDirectory::query(&self.store, query)
    }
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_owner_stays_listed_and_hides_no_other() {
    let rig = Rig::with_users().await;
    rig.grant_bob("INBOX", "lr").await;
    let audience = ShareAudience::Account(BOB);
    let recorded = SharingOwners::record_owner(&rig.cluster, &audience, CAROL);
    assert!(recorded.await.unwrap());
    let store = Arc::new(rig.cluster.clone());
    let directory =
        Arc::new(PartialDirectory { store: rig.cluster.clone(), unavailable: Mutex::new(CAROL) });
    let uploads = Arc::new(Uploads::default());
    let methods = MailMethods::new(Arc::clone(&store) as _, uploads, MESSAGE_BYTES_MAX);
    let methods = methods.with_sharing(Arc::clone(&directory) as _, store);
    let source = SharedMailAccounts(Arc::new(methods));

    for unavailable in [CAROL, ALICE] {
        *directory.unavailable.lock() = unavailable;
        let listed = source.read(BOB).await;
        let owners: Vec<AccountId> = listed.iter().map(|shared| shared.account).collect();
        assert_eq!(owners, [ALICE]);
    }
}
