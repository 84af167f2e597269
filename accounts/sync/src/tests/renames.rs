//! Renames, and what depends on an account's address: shares, back ends and migrations.

use mailrook_store_api::{
    Mailstore,
    meta::{AccountHome, Backend, BackendEndpoint, BackendTls, ExternalHome},
    shard::{AccountOperation, AclGrantee, MailboxRef},
};
use mailrook_types::{MailboxName, Rights, RightsUpdate};

use super::*;

/// Creates a rig whose domain has its unknown users at the back end `old`, and syncs Ann and Bob.
async fn with_backend() -> Arc<Rig> {
    let rig = Rig::new().await;
    let mut backend = Box::new(Backend::new("old"));
    backend.imap =
        Some(BackendEndpoint { host: "old.test".to_owned(), port: 993, tls: BackendTls::Implicit });
    let epoch_before = 0;
    rig.change(MetaCommand::PutBackend { backend, epoch_before }).await;
    rig.change(MetaCommand::SetDomainBackend {
        domain: domain("x.test"),
        backend: Some("old".to_owned()),
    })
    .await;
    rig.sync(vec![person("1", "ann"), person("2", "bob")], Vec::new()).await;
    rig
}

fn at_backend(login: Option<&str>) -> AccountHome {
    AccountHome::Backend(ExternalHome {
        backend: "old".to_owned(),
        login: login.map(str::to_owned),
    })
}

async fn set_home(rig: &Rig, address: &str, home: AccountHome) -> AccountId {
    let record = rig.account(address).await;
    rig.change(MetaCommand::SetHome { account: record.id, epoch_before: record.home_epoch, home })
        .await;
    record.id
}

#[tokio::test]
async fn shares_with_anyone_end_when_their_owner_moves_to_another_domain() {
    let rig = Rig::new().await;
    rig.change(MetaCommand::AddDomain(domain("y.test"))).await;
    rig.sync(vec![person("1", "ann")], Vec::new()).await;
    let (ann, store): (_, &dyn Mailstore) = (rig.account("ann").await.id, &rig.cluster);
    let share = AccountOperation::SetAcl {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        grantee: AclGrantee::Anyone,
        update: RightsUpdate::Replace,
        rights: Rights::parse("lr").unwrap(),
    };
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let shared = store.execute_operation(&mut sequence, ann, share).await;
    shared.unwrap().unwrap();
    for (address, dry_run, count) in
        [("lee", false, 1), ("lee@y.test", true, 1), ("lee@y.test", false, 0)]
    {
        rig.list(vec![person("1", address)], Vec::new());
        let options = SyncOptions { dry_run, ..forced() };
        assert_eq!(changes(&rig.run(&options).await), ["account_renamed lee"]);
        let shared = store.shared_mailboxes(ann, vec![AclGrantee::Anyone]).await;
        assert_eq!(shared.unwrap().unwrap().len(), count, "{address}");
    }
}

#[tokio::test]
async fn an_account_at_a_back_end_is_renamed_only_once_it_has_a_login_name() {
    let rig = with_backend().await;
    assert_eq!(rig.account("ann").await.home, at_backend(None));
    let swapped = vec![person("1", "bob"), person("2", "ann")];
    assert_eq!(rig.sync(swapped, Vec::new()).await.changes, []);

    let users = || vec![person("1", "lee"), person("2", "bob")];
    let report = rig.sync(users(), Vec::new()).await;
    assert_eq!(changes(&report), ["alias_added lee"]);
    assert!(problems(&report)[0].ends_with("backend assign old ann@x.test --login NAME"));

    let ann = set_home(&rig, "ann", at_backend(Some("ann"))).await;
    assert_eq!(rig.sync(users(), Vec::new()).await.problems, []);
    assert_eq!(rig.account("lee").await.id, ann);
}

#[tokio::test]
async fn an_account_keeps_its_address_until_its_migration_ends() {
    let rig = with_backend().await;
    let ann = set_home(&rig, "ann", AccountHome::Here).await;
    let bob = set_home(&rig, "bob", AccountHome::Here).await;
    *rig.migrating.lock() = vec![ann, bob];
    let users = || vec![person("1", "lee"), person("3", "bob")];
    let report = rig.sync(users(), Vec::new()).await;
    assert_eq!(changes(&report), ["account_disabled bob", "alias_added lee"]);
    assert_eq!(report.problem_count, 2);

    rig.migrating.lock().clear();
    assert_eq!(rig.sync(users(), Vec::new()).await.problems, []);
    assert_eq!(rig.account("lee").await.id, ann);
    // The back end still has the former Bob's mail under this address.
    let newcomer = rig.account("bob").await;
    assert!(newcomer.id != bob && newcomer.home.is_here());
}
