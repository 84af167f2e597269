//! Typed calls and paging, against the real state machines.

use std::sync::Arc;

use mailrook_kv::KvStore;
use mailrook_mailbox::{CommandRefusal, NewMailbox, account_operation, shard_query};
use mailrook_meta::{
    DomainRecord, MetaAnswer, MetaCommand, MetaQuery, MetaRefusal, MetaReply, NewAccount,
    meta_command,
    meta_list::{self, Listing},
    meta_query,
};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, Mailstore, MailstoreCalls, StoreError, StoreFuture,
};
use mailrook_types::{AccountId, Address, Domain, MailboxName};

use crate::MemoryCluster;

const DOMAINS: [&str; 5] = ["a.test", "b.test", "c.test", "d.test", "e.test"];

async fn cluster_with_domains() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    for name in DOMAINS {
        let add = meta_command::add_domain(Domain::parse(name).unwrap());
        cluster.write(add).await.unwrap().unwrap();
    }
    cluster
}

fn new_account(address: &str) -> NewAccount {
    NewAccount {
        address: Address::parse(address).unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    }
}

fn domains_in_pairs() -> Listing<DomainRecord> {
    Listing::new(|last: Option<&DomainRecord>| {
        meta_query::domains(last.map(|last| last.domain.clone()), 2)
    })
}

fn names(records: &[DomainRecord]) -> Vec<String> {
    let names = records.iter().map(|record| record.domain.to_string());
    names.collect()
}

#[tokio::test]
async fn directory_command_returns_its_record_or_its_refusal() {
    let directory: Arc<dyn AccountDirectory> = Arc::new(cluster_with_domains().await);
    // Spawning proves that the futures are `Send`.
    let task = tokio::spawn(async move {
        let add = meta_command::add_account(new_account("ann@a.test"));
        let added = directory.write(add).await.unwrap().unwrap();
        let found = directory.read(meta_query::account_by_id(added.id)).await;
        assert_eq!(found.unwrap().as_ref(), Some(&added));
        let listed = directory.list(meta_list::accounts(None)).all().await;
        assert_eq!(listed.unwrap(), [*added]);

        let add = meta_command::add_account(new_account("ann@unknown.test"));
        let refused = directory.write(meta_command::any(add.request)).await;
        assert!(matches!(refused, Ok(Err(MetaRefusal::NoSuchDomain(_)))));
    });
    task.await.unwrap();
}

#[tokio::test]
async fn account_operation_returns_its_result_or_its_refusal() {
    let cluster = cluster_with_domains().await;
    let add = meta_command::add_account(new_account("ann@a.test"));
    let account = cluster.write(add).await.unwrap().unwrap().id;
    let store: &dyn Mailstore = &cluster;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let create = account_operation::create_mailbox(NewMailbox {
        name: MailboxName::parse("Bills").unwrap(),
        special_use: None,
        subscribed: false,
    });
    let created = store.write_account(&mut sequence, account, create.clone());
    let mailbox = created.await.unwrap().unwrap();
    let again = store.write_account(&mut sequence, account, create).await;
    assert_eq!(again.unwrap(), Err(CommandRefusal::MailboxExists));

    let uids = |account| store.read_account(account, shard_query::uids(account, mailbox));
    assert!(uids(account).await.unwrap().unwrap().is_empty());
    assert_eq!(uids(AccountId(999)).await.unwrap(), None);
}

#[tokio::test]
async fn list_returns_each_record_once_when_pages_and_records_are_mixed() {
    let cluster = cluster_with_domains().await;
    let mut pages = cluster.list(domains_in_pairs());
    let first = pages.next_record().await.unwrap().unwrap();
    assert_eq!(names(&[first]), DOMAINS[..1]);
    let rest_of_page = pages.next_page().await.unwrap().unwrap();
    assert_eq!(names(&rest_of_page), DOMAINS[1..2]);
    assert_eq!(names(&pages.all().await.unwrap()), DOMAINS[2..]);
}

#[tokio::test]
async fn list_reports_an_outage_and_resumes_at_the_same_page() {
    let cluster = cluster_with_domains().await;
    let mut pages = cluster.list(domains_in_pairs());
    pages.next_page().await.unwrap().unwrap();
    cluster.set_reachable(false);
    let failed = pages.next_record().await;
    assert!(matches!(failed, Err(StoreError::Unavailable(_))));
    cluster.set_reachable(true);
    assert_eq!(names(&pages.all().await.unwrap()), DOMAINS[2..]);
}

#[tokio::test]
async fn local_listing_reads_all_pages() {
    let cluster = cluster_with_domains().await;
    let snapshot = cluster.0.meta.lock().snapshot();
    let answer = |query: &MetaQuery| {
        mailrook_meta::answer_query(&snapshot, 0, query).map_err(crate::internal)
    };
    let all = domains_in_pairs().read_all(answer).unwrap();
    assert_eq!(names(&all), DOMAINS);
}

/// Directory that answers every query with a secret setting.
struct MismatchedDirectory;

impl AccountDirectory for MismatchedDirectory {
    fn command(&self, _command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        Box::pin(async { Ok(MetaReply::Done) })
    }

    fn query(&self, _query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        Box::pin(async { Ok(MetaAnswer::Setting(Some(b"secret".to_vec()))) })
    }
}

#[tokio::test]
async fn mismatched_reply_is_an_internal_error_and_not_an_empty_list() {
    let listed = MismatchedDirectory.list(meta_list::domains()).all().await;
    let Err(StoreError::Internal(text)) = listed else {
        panic!("{listed:?}");
    };
    assert_eq!(text, "unexpected reply to domains");
    let add = meta_command::add_account(new_account("ann@a.test"));
    let added = MismatchedDirectory.write(add).await;
    assert!(matches!(added, Err(StoreError::Internal(_))));
}
