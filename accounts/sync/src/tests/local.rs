//! Local accounts and aliases beside synced ones: conflicts, adoption and unlinking.

use mailrook_directory::display_name::DisplayName;

use super::*;

fn adopting(adopt: Selection) -> SyncOptions {
    SyncOptions { adopt, ..forced() }
}

#[tokio::test]
async fn local_objects_are_linked_only_on_request() {
    let rig = Rig::new().await;
    let ann = rig.add_local_account("ann").await;
    let bob = rig.add_local_account("bob").await;
    for (alias, target) in [("lee", "ann"), ("info", "bob"), ("all", "bob")] {
        rig.add_local_alias(alias, target).await;
    }
    let users = vec![person("1", "ann lee info"), person("2", "bob")];
    let report = rig.sync(users, vec![team("g", "all", &["1", "2"])]).await;
    assert_eq!((report.changes.len(), report.problem_count), (0, 3));
    assert!(problems(&report)[1].ends_with("`mailrook account sync --adopt ann@x.test`"));

    let report = rig.settle(&adopting(Selection::Only(vec![at("ANN"), at("typo")]))).await;
    assert_eq!(
        changes(&report),
        ["account_adopted ann", "account_updated ann", "alias_adopted lee"]
    );
    let typo = "typo@x.test cannot be adopted: no entry has this address".to_owned();
    assert!(problems(&report).contains(&typo));
    assert_eq!(rig.account("bob").await.ldap_id(), None);

    let report = rig.settle(&adopting(Selection::All)).await;
    assert_eq!(
        changes(&report),
        ["account_adopted bob", "account_updated bob", "group_adopted all"]
    );
    assert_eq!(rig.account("ann").await.ldap_id().as_deref(), Some("1"));
    assert_eq!(rig.recipients("all").await, [ann, bob]);
    assert_eq!(rig.recipients("info").await, [bob]);
    assert_eq!(report.problem_count, 1);
}

#[tokio::test]
async fn unlinked_objects_are_left_alone() {
    let rig = Rig::new().await;
    let users = vec![person("1", "ann lee"), person("2", "bob")];
    rig.sync(users, vec![team("g", "all", &["1"])]).await;
    let named = Selection::Only(["ann", "all", "typo"].map(at).to_vec());
    let preview = unlink(&*rig, &rig.cluster, &named, true).await;
    assert!(rig.account("ann").await.ldap_id().is_some());
    let report = unlink(&*rig, &rig.cluster, &named, false).await;
    assert_eq!(report, preview);
    assert_eq!(changes(&report), ["unlinked all", "unlinked ann", "unlinked lee"]);
    assert_eq!(problems(&report), ["typo@x.test is not synced from LDAP"]);

    assert_eq!(changes(&rig.sync(Vec::new(), Vec::new()).await), ["account_disabled bob"]);
    let ann = rig.account("ann").await;
    assert!(ann.enabled && ann.credentials.is_empty());
    assert_eq!(rig.recipients("all").await, [ann.id]);
}

#[tokio::test]
async fn a_rebuilt_directory_is_linked_to_the_old_accounts() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "ann lee")], vec![team("g", "all list", &["1"])]).await;
    let ann = rig.account("ann").await.id;
    unlink(&*rig, &rig.cluster, &Selection::All, false).await;
    rig.list(vec![person("9", "ann lee")], vec![team("h", "all list", &["9"])]);
    assert_eq!(rig.settle(&adopting(Selection::All)).await.problems, []);
    assert_eq!(rig.account("ann").await.ldap_id().as_deref(), Some("9"));
    for address in ["ann", "lee", "all", "list"] {
        assert_eq!(rig.recipients(address).await, [ann]);
    }
}

#[tokio::test]
async fn a_restored_account_is_linked_again_once_the_restore_ends() {
    let rig = Rig::new().await;
    rig.add_local_account("restoring-1").await;
    let (address, credential) = (at("restoring-1"), Credential::ldap("1"));
    rig.change(MetaCommand::PutCredential { address, credential }).await;
    let users = || vec![person("1", "ann lee")];
    assert_eq!(rig.sync(users(), Vec::new()).await.changes, []);
    let (from, to) = (at("restoring-1"), at("ann"));
    rig.change(MetaCommand::RenameAccount { from, to }).await;
    let report = rig.sync(users(), Vec::new()).await;
    assert_eq!(changes(&report), ["account_updated ann", "alias_added lee"]);
}

#[tokio::test]
async fn targets_that_were_added_by_hand_are_removed() {
    let rig = Rig::new().await;
    rig.add_local_account("bob").await;
    rig.sync(vec![person("1", "ann lee")], vec![team("g", "all", &["1"])]).await;
    rig.add_local_alias("lee", "bob").await;
    rig.add_local_alias("all", "bob@else.test").await;
    let report = rig.settle(&forced()).await;
    assert_eq!(changes(&report), ["alias_updated lee", "group_updated all"]);
    assert_eq!(rig.recipients("lee").await, [rig.account("ann").await.id]);
}

#[tokio::test]
async fn display_name_comes_from_ldap_and_survives_unlinking() {
    let rig = Rig::new().await;
    let ann = User { name: Some("Ann Lee".to_owned()), ..person("1", "ann") };
    rig.sync(vec![ann], Vec::new()).await;
    let id = rig.account("ann").await.id;
    for is_from_ldap in [true, false] {
        let found = DisplayName::read(&*rig, id).await.unwrap().unwrap();
        assert_eq!(found.name.as_str(), "Ann Lee");
        assert_eq!(found.is_from_ldap, is_from_ldap);
        unlink(&*rig, &rig.cluster, &Selection::All, false).await;
    }
}

#[tokio::test]
async fn recreated_user_adopts_the_old_account_only_by_name() {
    for is_displaced in [false, true] {
        let rig = Rig::new().await;
        let users = |id| vec![person(id, "ann lee"), person("2", "bob")];
        rig.sync(users("1"), Vec::new()).await;
        let old = rig.account("ann").await.id;
        rig.list(users("3"), Vec::new());
        if is_displaced {
            rig.settle(&adopting(Selection::All)).await;
            assert_ne!(rig.account("ann").await.id, old);
            rig.change(MetaCommand::RemoveAccount(at("ann"))).await;
        }
        rig.settle(&adopting(Selection::Only(vec![at("ann")]))).await;
        let ann = rig.account("ann").await;
        assert_eq!((ann.id, ann.enabled, ann.ldap_id()), (old, true, Some("3".to_owned())));
        assert_eq!(rig.recipients("lee").await, [old]);
    }
}
