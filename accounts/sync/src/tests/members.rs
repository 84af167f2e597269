//! Members of groups without an account, and restrictions on the senders of groups.

use mailrook_ldap::{Contact, EntryId, Senders};
use mailrook_rules::{AliasAccess, AliasRestrictions, AliasSender, AliasSenders};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::ReversePath;

use super::*;

fn contact(id: &str, address: &str) -> Contact {
    Contact { id: EntryId(id.to_owned()), dn: format!("cn={id}"), address: at(address) }
}

async fn sync_with(
    rig: &Rig,
    users: Vec<User>,
    groups: Vec<Group>,
    contacts: Vec<Contact>,
) -> SyncReport {
    rig.list(users, groups);
    rig.source.update(|snapshot| snapshot.contacts = contacts);
    rig.settle(&forced()).await
}

async fn remote_recipients(rig: &Rig, address: &str) -> Vec<Address> {
    match rig.cluster.resolve(&at(address)).await.unwrap() {
        RecipientResolution::Local { elsewhere, .. } => elsewhere,
        _ => Vec::new(),
    }
}

#[tokio::test]
async fn members_who_get_no_mail_are_reported() {
    let rig = Rig::new().await;
    rig.add_local_account("taken").await;
    let users = vec![person("1", "ann"), person("2", "bob@else.test"), person("3", "taken")];
    let inner =
        Group { missing_members: vec!["cn=printer".to_owned()], ..team("inner", "", &["2", "3"]) };
    let groups = vec![team("g", "all", &["1", "inner"]), inner];
    let report = rig.sync(users, groups).await;
    let expected = "mail for all@x.test does not reach 3 of its members: cn=printer; uid=2; uid=3.";
    assert!(report.problems[0].text.starts_with(expected), "{report:#?}");
    assert_eq!(report.problem_count, 2);
    assert!(report.problems[0].text.contains("ldap.login_attributes"));
    assert_eq!(remote_recipients(&rig, "all").await, []);

    let silent = SyncOptions { report_missing_members: false, ..forced() };
    assert_eq!(rig.settle(&silent).await.problem_count, 1);
}

#[tokio::test]
async fn contacts_get_mail_at_their_remote_address() {
    let rig = Rig::new().await;
    let users = || vec![person("1", "ann"), disabled(person("2", "bob@else.test"))];
    let groups = || {
        vec![
            team("g", "all", &["1", "2", "inner", "loop", "twin"]),
            team("inner", "partners", &["far"]),
        ]
    };
    let contacts = |far| {
        vec![
            contact("1", "private@else.test"),
            contact("2", "bob@else.test"),
            contact("loop", "all"),
            contact("far", far),
            contact("twin", far),
        ]
    };
    sync_with(&rig, users(), groups(), Vec::new()).await;
    for far in ["far@else.test", "moved@else.test"] {
        let report = sync_with(&rig, users(), groups(), contacts(far)).await;
        assert!(report.problems[0].text.contains("members: cn=loop; uid=2."));
        assert_eq!(report.skipped, 0);
        assert!(report.changes[0].detail.ends_with("external: 1"));
        for group in ["all", "partners"] {
            assert_eq!(remote_recipients(&rig, group).await, [at(far)], "{group}");
        }
    }
    sync_with(&rig, users(), groups(), Vec::new()).await;
    assert_eq!(remote_recipients(&rig, "all").await, []);
    assert_eq!(rig.recipients("all").await, [rig.account("ann").await.id]);
}

#[tokio::test]
async fn removed_address_is_reported_instead_of_joining_a_group() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "ann")], vec![team("g", "all", &["1"])]).await;
    rig.add_local_account("ann+old").await;
    rig.change(MetaCommand::RemoveAccount(at("ann+old"))).await;
    let (groups, contacts) = (vec![team("g", "all", &["1", "c"])], vec![contact("c", "ann+old")]);
    let report = sync_with(&rig, vec![person("1", "ann")], groups, contacts).await;
    assert!(report.problems[0].text.contains("does not reach 1 of its members: cn=c."));
    assert!(report.changes.is_empty(), "{report:#?}");
}

fn listed(ids: &[&str]) -> Option<Senders> {
    let ids = ids.iter().map(|id| EntryId((*id).to_owned()));
    Some(Senders::Listed(ids.collect()))
}

/// Syncs a group with Ann as its member and `list` as an alias, and a group `board` with Bob.
async fn sync_senders(rig: &Rig, address: &str, senders: Option<Senders>) -> SyncReport {
    let users = vec![person("1", "ann"), person("2", "bob"), person("3", "cid")];
    let group = Group { senders, ..team("g", &format!("{address} list"), &["1"]) };
    let groups = vec![group, team("board", "", &["2"])];
    sync_with(rig, users, groups, vec![contact("far", "far@else.test")]).await
}

/// Lists the local and remote senders that `list` does not refuse.
async fn permitted(rig: &Rig) -> String {
    let (restrictions, list, mut names) = (AliasRestrictions::default(), at("list"), Vec::new());
    for name in ["ann", "bob", "cid", "far", "stranger"] {
        let address = at(name);
        let path = ReversePath::Address(at(&format!("{name}@else.test")));
        let sender = match rig.cluster.account_by_address(&address).await.unwrap() {
            Some(record) => AliasSender::User(record.id, &address),
            None => AliasSender::Remote(&path),
        };
        let access = restrictions.check(rig, &list, sender).await.unwrap();
        names.extend((!matches!(access, AliasAccess::Denied(_))).then_some(name));
    }
    names.join(" ")
}

#[tokio::test]
async fn senders_follow_the_entry() {
    let rig = Rig::new().await;
    for (address, senders, expected) in [
        ("all", listed(&["3", "board"]), "bob cid"),
        ("renamed", listed(&["3", "far"]), "cid far"),
        ("renamed", listed(&["g"]), "ann"),
        ("renamed", Some(Senders::Authenticated), "ann bob cid"),
        ("renamed", listed(&[]), ""),
        ("renamed", None, "ann bob cid far stranger"),
    ] {
        let report = sync_senders(&rig, address, senders).await;
        assert_eq!(permitted(&rig).await, expected, "{report:#?}");
        assert_eq!(report.problem_count, u64::from(expected.is_empty()));
    }
    sync_senders(&rig, "all", listed(&["3"])).await;
    let report = rig.sync(Vec::new(), Vec::new()).await;
    assert_eq!(report.counts[&ChangeKind::GroupRemoved], 1);
}

#[tokio::test]
async fn local_restriction_stays_until_the_entry_has_one() {
    let rig = Rig::new().await;
    sync_senders(&rig, "all", None).await;
    let key = PolicyKey::of(PolicyKind::ALIAS_SENDERS, PolicySubject::Alias(at("all")));
    let members = AliasSenders { members: true, ..AliasSenders::default() };
    let change = policies::put(key, &members);
    rig.change(MetaCommand::ChangePolicies(vec![change])).await;
    assert_eq!(sync_senders(&rig, "all", None).await.changes, []);

    sync_senders(&rig, "all", listed(&["3"])).await;
    assert_eq!(permitted(&rig).await, "cid");
}

#[tokio::test]
async fn lost_restriction_is_held_back_while_members_are_synced() {
    let rig = Rig::new().await;
    sync_senders(&rig, "all", listed(&["3"])).await;
    let open = team("g", "all list", &["2"]);
    rig.source.update(|snapshot| snapshot.groups[0] = open);
    let applied = guard::stopped(&rig, "remove 1 of 1 synced sender restrictions").await;
    assert_eq!(applied, ["group_updated all"]);
    assert_eq!(permitted(&rig).await, "cid");
    assert_eq!(rig.recipients("all").await, [rig.account("bob").await.id]);
}

#[tokio::test]
async fn held_back_senders_and_members_are_not_reported_as_lost() {
    let rig = Rig::new().await;
    sync_senders(&rig, "all", listed(&["3"])).await;
    rig.source.update(|snapshot| {
        for user in &mut snapshot.users {
            user.address = None;
        }
    });
    assert!(guard::stopped(&rig, "disable 3 of 3").await.is_empty());
    assert_eq!(rig.run(&SyncOptions::default()).await.problems, []);
    assert_eq!(permitted(&rig).await, "cid");
}

#[tokio::test]
async fn unreadable_restriction_keeps_its_last_value() {
    let unguarded = SyncOptions { disable_percent_max: 100, ..SyncOptions::default() };
    for visible in [None, Some(Senders::Authenticated)] {
        let rig = Rig::new().await;
        sync_senders(&rig, "all", listed(&["3"])).await;
        rig.source.update(|snapshot| snapshot.groups[0].senders = visible);
        let report = rig.settle(&unguarded).await;
        assert_eq!(permitted(&rig).await, "cid");
        assert!(problems(&report)[0].contains("keeps its last sender restriction"));
    }
}

#[tokio::test]
async fn restriction_of_a_nested_group_applies_to_the_outer_one() {
    let rig = Rig::new().await;
    let users = || vec![person("1", "ann"), person("2", "bob"), person("3", "cid")];
    let groups = |address, senders| {
        let inner = Group { senders, ..team("board", address, &["2"]) };
        vec![team("g", "list", &["1", "board"]), inner]
    };
    rig.sync(users(), groups("", listed(&["3", "board"]))).await;
    assert_eq!(permitted(&rig).await, "bob cid");
    rig.list(users(), groups("", None));
    assert_eq!(rig.settle(&SyncOptions::default()).await.problem_count, 1);
    assert_eq!(permitted(&rig).await, "bob cid");
    rig.sync(users(), groups("board", None)).await;
    assert_eq!(permitted(&rig).await, "ann bob cid far stranger");

    let key = PolicyKey::of(PolicyKind::ALIAS_SENDERS, PolicySubject::Alias(at("board")));
    let members = AliasSenders { members: true, ..AliasSenders::default() };
    rig.change(MetaCommand::ChangePolicies(vec![policies::put(key, &members)])).await;
    for address in ["board", "renamed"] {
        rig.sync(users(), groups(address, None)).await;
        assert_eq!(permitted(&rig).await, "bob");
    }
    rig.sync(users(), vec![team("g", "list", &["1"])]).await;
    assert_eq!(permitted(&rig).await, "ann bob cid far stranger");
}
