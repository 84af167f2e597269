//! Groups as distribution lists and as grantees.

use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{SendAs, grant_key};
use mailrook_store_api::meta::{GROUP_MEMBERS_MAX, PolicyKind, PolicySubject};

use super::*;

fn users() -> Vec<User> {
    vec![person("1", "ann"), person("2", "bob"), person("3", "cid")]
}

/// Lets the members of a group send as `ceo`.
async fn grant(rig: &Rig, group: &str) {
    let owner = PolicySubject::Account(rig.add_local_account("ceo").await);
    let key = grant_key(PolicyKind::SEND_AS, &owner, &PolicySubject::Alias(at(group)));
    let change = policies::put(key, &SendAs {});
    rig.change(MetaCommand::ChangePolicies(vec![change])).await;
}

async fn grantees(rig: &Rig) -> Vec<&'static str> {
    let mut names = Vec::new();
    for name in ["ann", "bob", "cid"] {
        let login = rig.login_account(&at(name).to_string()).await.unwrap();
        names.extend(login.unwrap().senders.contains(&at("ceo")).then_some(name));
    }
    names
}

#[tokio::test]
async fn nested_groups_and_cycles_reach_all_their_users() {
    let rig = Rig::new().await;
    let groups = vec![
        team("a", "all everyone", &["1", "hidden"]),
        team("hidden", "", &["2", "b", "unknown"]),
        team("b", "back", &["a"]),
        team("Sales & Support", "", &["3"]),
    ];
    assert_eq!(rig.sync(users(), groups).await.skipped, 2);
    let both = [rig.account("ann").await.id, rig.account("bob").await.id];
    for address in ["all", "everyone", "back"] {
        assert_eq!(rig.recipients(address).await, both, "{address}");
    }
    let group_domain = Some(domain("x.test"));
    let report = rig.settle(&SyncOptions { group_domain, ..forced() }).await;
    assert_eq!(changes(&report), ["group_added sales-support", "group_added hidden"]);
}

#[tokio::test]
async fn grants_follow_the_group_and_its_members() {
    let rig = Rig::new().await;
    let other = |address| team("h", address, &["3"]);
    rig.sync(users(), vec![team("g", "a", &["1", "2"]), other("b")]).await;
    grant(&rig, "a").await;
    for (groups, expected) in [
        (vec![team("g", "b", &["1", "2"]), other("a")], &["ann", "bob"][..]),
        (vec![team("g", "c b", &["1"]), other("a")], &["ann"]),
        (vec![team("g", "b c", &["1"])], &["ann"]),
        (vec![team("g", "b", &[])], &[]),
        (vec![team("g", "b", &["2"])], &["bob"]),
        (Vec::new(), &[]),
        (vec![team("g", "d", &["1"])], &["ann"]),
        (vec![other("d")], &[]),
    ] {
        let report = rig.sync(users(), groups).await;
        assert_eq!(report.problems, []);
        assert_eq!(grantees(&rig).await, expected, "{report:#?}");
    }
}

#[tokio::test]
async fn a_new_group_is_not_a_member_where_its_predecessor_was() {
    let rig = Rig::new().await;
    rig.sync(users(), vec![team("g", "inner", &["1"])]).await;
    rig.add_local_alias("outer", "inner").await;
    rig.add_local_alias("outer", "cid").await;
    grant(&rig, "outer").await;
    assert_eq!(grantees(&rig).await, ["ann", "cid"]);
    assert_eq!(changes(&rig.sync(users(), Vec::new()).await), ["group_emptied inner"]);
    let report = rig.sync(users(), vec![team("h", "inner", &["2"])]).await;
    assert_eq!(changes(&report), ["group_removed inner", "group_added inner"]);
    assert_eq!(report.changes[0].detail, "removed from outer@x.test");
    assert_eq!(grantees(&rig).await, ["cid"]);
}

#[tokio::test]
async fn an_empty_group_does_not_make_postmaster_unknown() {
    let rig = Rig::new().await;
    rig.sync(users(), vec![team("g", "postmaster", &["2"])]).await;
    assert_eq!(rig.recipients("postmaster").await, [rig.account("bob").await.id]);
    grant(&rig, "postmaster").await;
    rig.sync(users(), vec![team("g", "postmaster", &[])]).await;
    let waiting = RecipientResolution::Local {
        accounts: Vec::new(),
        elsewhere: vec![at("postmaster")],
        external: Vec::new(),
    };
    assert_eq!(rig.resolve(&at("postmaster")).await.unwrap(), waiting);
}

#[tokio::test]
async fn the_largest_group_takes_few_requests_and_a_larger_one_only_shrinks() {
    let rig = Rig::new().await;
    let ids = Vec::from_iter((0..GROUP_MEMBERS_MAX + 2).map(|n| n.to_string()));
    let ids = Vec::from_iter(ids.iter().map(String::as_str));
    let users = Vec::from_iter(ids.iter().map(|id| person(id, &format!("u{id}"))));
    rig.list(users.clone(), vec![team("g", "all", &ids[..GROUP_MEMBERS_MAX])]);
    let report = rig.run(&forced()).await;
    assert_eq!(report.counts[&ChangeKind::AccountAdded], ids.len() as u64);
    assert_eq!((report.changes.len(), report.problem_count), (CHANGES_LISTED_MAX, 0));
    assert!(rig.commands.load(Ordering::SeqCst) < 30);
    assert_eq!(rig.recipients("all").await.len(), GROUP_MEMBERS_MAX);

    rig.list(users, vec![team("g", "all", &ids[1..])]);
    let report = rig.run(&forced()).await;
    assert_eq!(report.changes[0].detail, "members: 4999 (+0 -1)");
    assert!(problems(&report)[0].contains("has 5001 members"));
    assert!(rig.queries.load(Ordering::SeqCst) < 50);

    let commands = rig.commands.load(Ordering::SeqCst);
    assert_eq!(rig.run(&forced()).await.changes, []);
    assert_eq!(rig.commands.load(Ordering::SeqCst), commands);
}
