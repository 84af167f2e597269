//! Two nodes that change one setting at the same time.

use mailrook_mailauth::{DkimAlgorithm, DkimKeyState, DomainDkimKeys};
use mailrook_store_api::{
    DirectoryCalls, StoreFuture,
    meta::{
        MetaAnswer, MetaCommand, MetaQuery, MetaReply, NewAccount, RENAME_STEP_RECORDS,
        meta_command,
    },
};
use mailrook_types::Timestamp;

use super::*;
use crate::{
    dkim::replace_keys, lifecycle::RENAMES, staged_accounts::STAGED,
    unfinished_list::UnfinishedList,
};

/// Directory that lets the other writer run between a read and the write that depends on it.
struct SlowWrites(MemoryCluster);

impl AccountDirectory for SlowWrites {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.0.command(command).await
        })
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        AccountDirectory::query(&self.0, query)
    }
}

fn domain(name: &str) -> Domain {
    Domain::parse(name).unwrap()
}

async fn add_domain(directory: &SlowWrites, name: &str) {
    directory.write(meta_command::add_domain(domain(name))).await.unwrap().unwrap();
}

async fn add_account(directory: &SlowWrites, address: &str) {
    let account = NewAccount {
        address: Address::parse(address).unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    directory.write(meta_command::add_account(account)).await.unwrap().unwrap();
}

/// Records two names concurrently, and returns the sorted list.
async fn race(list: &UnfinishedList, directory: &SlowWrites, names: [&str; 2]) -> Vec<String> {
    let [first, second] = names.map(|name| list.record(directory, name.to_owned()));
    tokio::try_join!(first, second).unwrap();
    let mut listed = list.names(directory).await.unwrap();
    listed.sort();
    listed
}

#[tokio::test(start_paused = true)]
async fn one_of_two_racing_dkim_changes_is_refused() {
    let (directory, domain) = (SlowWrites(MemoryCluster::new()), domain("a.test"));
    let no_keys = || DomainDkimKeys::from_stored(&domain, None).unwrap();
    let [first, second] = ["one", "two"].map(|selector| {
        let mut keys = no_keys();
        keys.create(selector, DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(1)).unwrap();
        keys
    });
    let before = no_keys();
    let winner = match tokio::join!(
        replace_keys(&directory, &before, &first),
        replace_keys(&directory, &before, &second)
    ) {
        (Ok(()), Err(AdminError::Unavailable(_))) => first,
        (Err(AdminError::Unavailable(_)), Ok(())) => second,
        other => panic!("{other:?}"),
    };
    let stored = directory.setting(&DomainDkimKeys::setting_name(&domain)).await;
    assert_eq!(stored.unwrap(), winner.to_stored().map(|bytes| bytes.to_vec()));
}

#[tokio::test(start_paused = true)]
async fn racing_restores_are_both_listed() {
    let directory = SlowWrites(MemoryCluster::new());
    let staged = ["one@a.test", "two@a.test"];
    add_domain(&directory, "a.test").await;
    for address in staged {
        add_account(&directory, address).await;
    }
    assert_eq!(race(&STAGED, &directory, staged).await, staged);
}

#[tokio::test(start_paused = true)]
async fn restore_that_begins_while_it_is_pruned_stays_listed() {
    let directory = SlowWrites(MemoryCluster::new());
    add_domain(&directory, "a.test").await;
    STAGED.record(&directory, "one@a.test".to_owned()).await.unwrap();
    // The second restore finds no account for the first, which is created before it writes.
    let second = STAGED.record(&directory, "two@a.test".to_owned());
    let ((), recorded) = tokio::join!(biased; add_account(&directory, "one@a.test"), second);
    recorded.unwrap();
    assert_eq!(STAGED.names(&directory).await.unwrap(), ["two@a.test", "one@a.test"]);
}

#[tokio::test(start_paused = true)]
async fn racing_renames_are_both_listed() {
    let directory = SlowWrites(MemoryCluster::new());
    let renames = [("a.test", "new-a.test"), ("b.test", "new-b.test")];
    for (old, new) in renames {
        add_domain(&directory, old).await;
        // More accounts than one step of the rename moves.
        for user in 0..=RENAME_STEP_RECORDS {
            add_account(&directory, &format!("user{user}@{old}")).await;
        }
        let step = directory.write(meta_command::rename_domain(domain(old), domain(new)));
        assert!(!step.await.unwrap().unwrap().is_complete);
    }
    let names = renames.map(|(_, new)| new);
    assert_eq!(race(&RENAMES, &directory, names).await, names);
}
