//! Accounts: identity, addresses, disabled state, settings and the guard.

use std::time::Duration;

use mailrook_directory::disablement::{DisabledBy, Disablement};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    Mailstore,
    meta::{DomainLimits, PolicyKey, PolicyKind, PolicySubject, Revocations},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

#[tokio::test]
async fn dry_run_meets_the_limits_of_a_domain() {
    let (rig, mut random) = (Rig::new().await, StdRng::seed_from_u64(1));
    let key = PolicyKey::of(PolicyKind::DOMAIN_LIMITS, PolicySubject::Domain(domain("x.test")));
    let limits = DomainLimits { accounts: Some(5), storage_bytes: Some(1_000) };
    rig.change(MetaCommand::ChangePolicies(vec![policies::put(key, &limits)])).await;
    let mut refusals = String::new();
    for round in 0..15 {
        let mut users = Vec::new();
        for id in 0..8 {
            let address = format!("{}{id}", ["a", "b"][random.random_range(0..2)]);
            let quota_bytes = Some(random.random_range(1..400));
            let user = User { quota_bytes, ..person(&id.to_string(), &address) };
            users.extend(random.random_bool(0.8).then_some(user));
        }
        rig.list(users, vec![team("g", "all", &["0", "3", "7"])]);
        let commands = rig.commands.load(Ordering::SeqCst);
        let preview = rig.run(&SyncOptions { dry_run: true, ..forced() }).await;
        assert_eq!(rig.commands.load(Ordering::SeqCst), commands);
        assert_eq!(preview, rig.run(&forced()).await, "round {round}");
        refusals += &problems(&preview).concat();
    }
    assert!(refusals.contains("its limit is 5") && refusals.contains("storage limit"));
}

#[tokio::test]
async fn a_dry_run_reports_what_the_run_then_does() {
    let rig = Rig::new().await;
    let users = vec![person("1", "Ann ann.lee"), disabled(person("2", "bob"))];
    rig.list(users, vec![team("g", "all", &["1", "2"])]);
    let dry_run = true;
    let preview = rig.run(&SyncOptions { dry_run, ..forced() }).await;
    assert_eq!(rig.commands.load(Ordering::SeqCst), 0);
    let report = rig.settle(&forced()).await;
    assert_eq!(preview, report);
    let expected =
        ["account_added Ann", "alias_added ann.lee", "account_added bob", "group_added all"];
    assert_eq!(changes(&report), expected);
    let ann = rig.account("ann").await;
    assert_eq!((ann.ldap_id().as_deref(), ann.enabled), (Some("1"), true));
    assert!(!rig.account("bob").await.enabled);
    assert_eq!(rig.recipients("ann.lee").await, [ann.id]);
    let mailstore: Arc<dyn Mailstore> = Arc::new(rig.cluster.clone());
    assert!(mailstore.mailboxes(ann.id).await.unwrap().is_some());
}

#[tokio::test]
async fn swaps_and_chains_of_addresses_keep_each_account() {
    let rig = Rig::new().await;
    let users = |addresses: [&str; 3]| {
        let numbered = ["1", "2", "3"].into_iter().zip(addresses);
        Vec::from_iter(numbered.map(|(id, addresses)| person(id, addresses)))
    };
    rig.sync(users(["a", "b", "c"]), Vec::new()).await;
    let mut ids = Vec::new();
    for address in ["a", "b", "c"] {
        ids.push(rig.account(address).await.id);
    }
    for addresses in [["b", "a", "c"], ["a", "c", "d"], ["e a", "d", "c"], ["a e", "d", "C"]] {
        let report = rig.sync(users(addresses), Vec::new()).await;
        assert_eq!(report.problems, []);
        assert!(!report.counts.contains_key(&ChangeKind::AccountDisplaced));
        for (addresses, id) in addresses.iter().zip(&ids) {
            for address in addresses.split(' ') {
                assert_eq!(rig.recipients(address).await, [*id], "{address}");
            }
        }
    }
    assert_eq!(rig.recipients("b").await, []);
    assert_eq!(rig.account("c").await.address, at("C"));
}

#[tokio::test]
async fn a_newcomer_gets_an_old_address_and_nothing_else() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "ann boss spare")], Vec::new()).await;
    let old = rig.account("ann").await.id;
    rig.add_local_alias("finance", "ann").await;
    rig.add_local_alias("board", "boss").await;

    let report = rig.sync(vec![person("2", "ann boss")], Vec::new()).await;
    let expected = [
        "account_disabled ann",
        "account_displaced ann",
        "account_added ann",
        "alias_removed boss",
        "alias_added boss",
    ];
    assert_eq!(changes(&report), expected);
    assert!(report.changes[3].detail.ends_with("replaced in board@x.test"));
    let new = rig.account("ann").await;
    assert!(new.enabled && new.id != old);
    assert_eq!(rig.recipients("boss").await, [new.id]);
    let former = format!("ann.former-{}", old.0);
    for address in [former.as_str(), "finance", "board", "spare"] {
        assert_eq!(rig.recipients(address).await, [old], "{address}");
    }

    let both = vec![person("1", "ann"), person("2", "ann")];
    let report = rig.sync(both, Vec::new()).await;
    let problem = format!("uid=1 keeps the address {former}@x.test: ann@x.test belongs to uid=2");
    assert_eq!(problems(&report), [problem]);
    assert!(rig.account(&former).await.enabled);
}

#[tokio::test]
async fn disabling_ends_sessions_and_app_passwords_until_the_entry_returns() {
    for gone in [Vec::new(), vec![disabled(person("1", "ann"))], vec![person("1", "ann@else.test")]]
    {
        let rig = Rig::new().await;
        rig.sync(vec![person("1", "ann")], Vec::new()).await;
        let (address, credential) = (at("ann"), password("phone"));
        rig.change(MetaCommand::PutCredential { address, credential }).await;
        let before = last_revocation(&rig).await;

        assert_eq!(changes(&rig.sync(gone, Vec::new()).await), ["account_disabled ann"]);
        let ann = rig.account("ann").await;
        assert_eq!((ann.enabled, ann.credentials.len()), (false, 1));
        assert!(last_revocation(&rig).await > before);
        assert_eq!(rig.recipients("ann").await, [ann.id]);

        let report = rig.sync(vec![person("1", "ann")], Vec::new()).await;
        assert_eq!(changes(&report), ["account_enabled ann"]);
        assert!(rig.account("ann").await.enabled);
    }
}

async fn last_revocation(rig: &Rig) -> u64 {
    match rig.query(MetaQuery::Revocations { after: None }).await {
        Ok(MetaAnswer::Revocations(Revocations { last, .. })) => last,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_account_that_was_disabled_by_hand_stays_disabled() {
    let rig = Rig::new().await;
    let users = || vec![person("1", "before"), person("2", "after"), person("3", "offboarded")];
    rig.sync(users(), Vec::new()).await;
    rig.set_enabled("before", false).await;
    rig.sync(Vec::new(), Vec::new()).await;
    keep_disabled(&*rig, rig.account("after").await.id).await.unwrap();
    let (address, name) = (at("offboarded"), "main".to_owned());
    rig.change(MetaCommand::RemoveCredential { address, name }).await;

    rig.list(users(), Vec::new());
    let mut options = SyncOptions { adopt: Selection::All, ..forced() };
    assert_eq!(rig.settle(&options).await.problems, []);
    for address in ["before", "after", "offboarded"] {
        assert!(!rig.account(address).await.enabled, "{address}");
    }
    assert_eq!(rig.account("offboarded").await.credentials, []);
    options.adopt = Selection::Only(vec![at("offboarded")]);
    assert_eq!(changes(&rig.settle(&options).await), ["account_adopted offboarded"]);
}

#[tokio::test]
async fn the_quota_of_an_entry_wins_and_a_local_one_stays_otherwise() {
    let rig = Rig::new().await;
    let ann = |quota_bytes| {
        let name = Some(" Ann\r\n Lee".to_owned());
        vec![User { quota_bytes, name, ..person("1", "ann") }]
    };
    rig.sync(ann(None), Vec::new()).await;
    let (address, storage_bytes, messages) = (at("ann"), Some(7), Some(9));
    rig.change(MetaCommand::SetQuota { address, storage_bytes, messages }).await;
    for (listed, stored) in
        [(None, Some(7)), (Some(500), Some(500)), (Some(0), Some(u64::MAX)), (None, None)]
    {
        rig.sync(ann(listed), Vec::new()).await;
        let record = rig.account("ann").await;
        assert_eq!((record.quota_storage_bytes, record.quota_messages), (stored, Some(9)));
    }
    let key = Link::key(PolicySubject::Account(rig.account("ann").await.id));
    let link = policies::get::<Link>(&*rig, key).await.unwrap().unwrap();
    assert_eq!(link.value.name.as_deref(), Some("Ann Lee"));
}

#[test]
fn links_keep_their_format() {
    let link = Link {
        id: "1".to_owned(),
        name: Some("Ann".to_owned()),
        logins: vec!["ann".to_owned()],
        has_quota: true,
        disabled: true,
        is_group: true,
        has_senders: false,
    };
    let golden = r#"{"id":"1","name":"Ann","logins":["ann"],"has_quota":true,"disabled":true,"is_group":true}"#;
    assert_eq!(link.encode(), golden.as_bytes());
    assert_eq!(serde_json::from_str::<Link>(golden).unwrap(), link);
    assert_eq!(Link::to("1").encode(), br#"{"id":"1"}"#);
    let restricted = Link { has_senders: true, ..Link::to("1") };
    assert_eq!(restricted.encode(), br#"{"id":"1","has_senders":true}"#);
}

#[tokio::test]
async fn many_losses_and_an_outage_stop_the_run() {
    let rig = Rig::new().await;
    let users =
        |count| Vec::from_iter((0..count).map(|n: u32| person(&n.to_string(), &format!("u{n}"))));
    let groups = || vec![team("g", "g", &["0"]), team("h", "h", &["0"])];
    rig.sync(users(20), groups()).await;
    for (users, groups, expected) in [
        (users(14), groups(), "disable 6 of 20 synced accounts,"),
        (users(20), Vec::new(), "empty 2 of 2 synced groups,"),
    ] {
        rig.list(users, groups);
        let outcome = rig.run(&SyncOptions::default()).await.outcome;
        assert!(matches!(&outcome, Outcome::Stopped(why) if why.contains(expected)), "{outcome:?}");
    }
    let commands = rig.commands.load(Ordering::SeqCst);
    rig.source.set_outage(true);
    assert!(matches!(rig.run(&forced()).await.outcome, Outcome::Failed(_)));
    assert_eq!(rig.commands.load(Ordering::SeqCst), commands);

    rig.source.set_outage(false);
    rig.list(users(15), groups());
    let report = rig.settle(&SyncOptions::default()).await;
    assert_eq!(report.counts[&ChangeKind::AccountDisabled], 5);
    rig.list(Vec::new(), Vec::new());
    let never_stops = SyncOptions { disable_percent_max: 100, ..SyncOptions::default() };
    assert_eq!(rig.settle(&never_stops).await.counts[&ChangeKind::AccountDisabled], 15);
}

#[tokio::test]
async fn the_loss_of_many_aliases_stops_the_run() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "ann a b c d e f")], Vec::new()).await;
    rig.list(vec![person("1", "ann")], Vec::new());
    let outcome = rig.run(&SyncOptions::default()).await.outcome;
    let expected = "remove 6 of 6 synced aliases";
    assert!(matches!(&outcome, Outcome::Stopped(why) if why.contains(expected)), "{outcome:?}");
    assert_eq!(rig.recipients("a").await, [rig.account("ann").await.id]);
    for (addresses, removed) in [("ann a b", 4), ("ann", 2)] {
        rig.list(vec![person("1", addresses)], Vec::new());
        let report = rig.settle(&SyncOptions::default()).await;
        assert_eq!(report.counts[&ChangeKind::AliasRemoved], removed);
    }
}

#[tokio::test]
async fn a_leaver_whose_address_resembles_that_of_a_restore_is_disabled() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "restoring-team")], Vec::new()).await;
    let report = rig.sync(Vec::new(), Vec::new()).await;
    assert_eq!(changes(&report), ["account_disabled restoring-team"]);
}

#[tokio::test]
async fn a_filter_that_cannot_be_evaluated_enables_nobody() {
    let rig = Rig::new().await;
    rig.sync(vec![disabled(person("1", "former"))], Vec::new()).await;
    rig.source.set_snapshot(Snapshot {
        users: vec![person("1", "former")],
        may_miss_disabled: true,
        ..Snapshot::default()
    });
    rig.settle(&forced()).await;
    assert!(!rig.account("former").await.enabled);

    rig.sync(vec![person("1", "former")], Vec::new()).await;
    assert!(rig.account("former").await.enabled);
}

#[tokio::test]
async fn conflicts_are_named_and_the_rest_is_synced() {
    let rig = Rig::new().await;
    rig.sync(vec![person("1", "a"), person("2", "b"), person("3", "c")], Vec::new()).await;
    let users = vec![
        person("1", "a shared"),
        person("2", "a"),
        person("3", "b"),
        person("4", "tie"),
        person("5", "tie"),
        person("6", "f shared"),
        disabled(person("7", "f")),
        User { dn: "uid=8".to_owned(), ..person("6", "twin") },
    ];
    let report = rig.sync(users, Vec::new()).await;
    assert_eq!(changes(&report), ["account_added f"]);
    assert_eq!(
        problems(&report),
        [
            "uid=1 does not get an alias: uid=6 has shared@x.test too",
            "uid=2 keeps the address b@x.test: a@x.test belongs to uid=1",
            "uid=3 keeps the address c@x.test: b@x.test belongs to uid=2",
            "uid=4 gets no account: uid=5 has tie@x.test too",
            "uid=5 gets no account: uid=4 has tie@x.test too",
            "uid=6 does not get an alias: uid=1 has shared@x.test too",
            "uid=7 gets no account: uid=6 has f@x.test too",
            "uid=8 is skipped, because it has the same ID as uid=6",
        ]
    );
    let id = mailrook_ldap::EntryId("4".to_owned());
    let preview = preview_entry(&*rig, &rig.renames(), &rig.source, &forced(), &id).await;
    assert_eq!(problems(&preview), ["uid=4 gets no account: uid=5 has tie@x.test too"]);
}

#[tokio::test]
async fn a_refused_step_is_reported_and_leaves_nothing_behind() {
    let rig = Rig::new().await;
    let long = "9".repeat(2000);
    let users =
        vec![person("1", "ann"), User { dn: "uid=9".to_owned(), ..person(&long, "bob rob") }];
    rig.list(users, vec![team("g", "all", &["1", &long])]);
    let report = rig.run(&forced()).await;
    assert_eq!(changes(&report), ["account_added ann", "group_added all"]);
    assert!(problems(&report)[0].starts_with("uid=9 was not updated: limit reached"));
    assert!(problems(&report)[1].contains("lacks 1 of its members"));
    assert_eq!(rig.recipients("rob").await, []);
    assert_eq!(rig.recipients("all").await, [rig.account("ann").await.id]);
}

#[tokio::test]
async fn alias_domains_are_understood_and_other_domains_are_skipped() {
    let rig = Rig::new().await;
    let (alias, primary) = (domain("y.test"), domain("x.test"));
    rig.change(MetaCommand::AddDomainAlias { alias, primary }).await;
    let ann = person("1", "ann@y.test ann lee@y.test ann@else.test");
    let users = vec![ann, person("2", "bob@else.test bob@more.test")];
    let report = rig.sync(users.clone(), Vec::new()).await;
    assert_eq!(changes(&report), ["account_added ann", "alias_added lee"]);
    assert_eq!((report.skipped, report.problem_count), (1, 0));
    assert_eq!(rig.account("ann").await.address, at("ann@x.test"));

    let (from, to) = (domain("x.test"), domain("z.test"));
    rig.change(MetaCommand::RenameDomain { from, to }).await;
    assert_eq!(rig.sync(users, Vec::new()).await.changes, []);
}

#[tokio::test]
async fn first_local_address_stands_in_for_a_foreign_main_address() {
    let rig = Rig::new().await;
    let users = |addresses| vec![person("1", addresses)];
    let report = rig.sync(users("zoe@else.test zoe ann"), Vec::new()).await;
    assert_eq!(changes(&report), ["account_added zoe", "alias_added ann"]);
    for reordered in ["zoe zoe@else.test ann", "zoe@else.test zoe ann"] {
        assert_eq!(rig.sync(users(reordered), Vec::new()).await.changes, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_another_has_overtaken_changes_nothing() {
    let rig = Rig::new().await;
    rig.list(vec![person("1", "old")], Vec::new());
    rig.source.set_delay(Duration::from_secs(60));
    let (newer, options, progress) = (MemorySource::new(), forced(), Progress::default());
    newer.update(|snapshot| snapshot.users = vec![person("1", "new")]);
    let renames = rig.renames();
    let (slow, fast) = tokio::join!(
        rig.run(&options),
        reconcile(&*rig, &rig.cluster, &renames, &newer, &options, &progress)
    );
    assert_eq!((fast.outcome, progress.get()), (Outcome::Completed, (1, 1)));
    assert_eq!((slow.outcome, slow.changes), (Outcome::Superseded, Vec::new()));
    assert_eq!(rig.account("new").await.ldap_id().as_deref(), Some("1"));
}

async fn disablement(rig: &Rig, address: &str) -> Option<Disablement> {
    let stored = Disablement::fetch(rig, rig.account(address).await.id).await;
    stored.unwrap().map(|stored| stored.value)
}

#[tokio::test]
async fn disabling_suspends_forwarding() {
    let expected = Some(Disablement::new(DisabledBy::Ldap));
    let rig = Rig::new().await;
    let users = || vec![person("1", "ann"), person("2", "bob"), person("3", "cid")];
    rig.sync(users()[..2].to_vec(), Vec::new()).await;
    let left = vec![disabled(person("1", "ann")), disabled(person("3", "cid"))];
    rig.sync(left, Vec::new()).await;
    for address in ["ann", "bob", "cid"] {
        assert_eq!(disablement(&rig, address).await, expected, "{address}");
    }
    rig.sync(users(), Vec::new()).await;
    for address in ["ann", "bob", "cid"] {
        assert!(rig.account(address).await.enabled, "{address}");
        assert_eq!(disablement(&rig, address).await, None, "{address}");
    }
}

#[tokio::test]
async fn disablement_by_an_administrator_outranks_ldap() {
    for by in [DisabledBy::Domain, DisabledBy::Site] {
        let rig = Rig::new().await;
        rig.sync(vec![disabled(person("1", "ann"))], Vec::new()).await;
        let key = Disablement::key(rig.account("ann").await.id);
        let change = policies::put(key, &Disablement::new(by));
        rig.change(MetaCommand::ChangePolicies(vec![change])).await;
        rig.sync(vec![person("1", "ann")], Vec::new()).await;
        assert!(!rig.account("ann").await.enabled);
        assert_eq!(disablement(&rig, "ann").await, Some(Disablement::new(by)));
    }
}

#[tokio::test]
async fn domain_limits_refuse_accounts_and_quotas_but_no_disable() {
    let rig = Rig::new().await;
    let with_quota = |bytes, user| User { quota_bytes: Some(bytes), ..user };
    rig.sync(vec![with_quota(100, person("1", "ann"))], Vec::new()).await;
    let owner = PolicySubject::Domain(domain("x.test"));
    let limits = DomainLimits { accounts: Some(1), storage_bytes: Some(1_000) };
    let change = policies::put(PolicyKey::of(PolicyKind::DOMAIN_LIMITS, owner), &limits);
    rig.change(MetaCommand::ChangePolicies(vec![change])).await;

    let ann = with_quota(5_000, disabled(person("1", "ann lee")));
    rig.list(vec![ann, with_quota(1, person("2", "bob"))], Vec::new());
    let report = rig.run(&SyncOptions::default()).await;
    assert_eq!(changes(&report), ["account_disabled ann", "alias_added lee"]);
    let problems = problems(&report);
    assert!(problems[0].starts_with("uid=1 was not updated: limit"));
    assert!(problems[1].starts_with("uid=2 was not updated: limit"));
    assert_eq!(rig.account("ann").await.quota_storage_bytes, Some(100));
    assert_eq!(rig.recipients("bob").await, []);
}

#[tokio::test]
async fn account_disabled_by_an_earlier_release_needs_a_main_address_to_return() {
    let rig = Rig::new().await;
    rig.sync(vec![disabled(person("1", "ann"))], Vec::new()).await;
    let record = policies::delete(Disablement::key(rig.account("ann").await.id));
    rig.change(MetaCommand::ChangePolicies(vec![record])).await;
    let without_main = User { address: None, aliases: vec![at("ann")], ..person("1", "ann") };
    rig.sync(vec![without_main], Vec::new()).await;
    assert!(!rig.account("ann").await.enabled);
    rig.sync(vec![person("1", "ann")], Vec::new()).await;
    assert!(rig.account("ann").await.enabled);
}

#[tokio::test]
async fn user_without_a_main_address_gets_its_first_local_one() {
    let rig = Rig::new().await;
    let users = |addresses: [&str; 3]| {
        vec![User { address: None, aliases: addresses.map(at).to_vec(), ..person("1", "unused") }]
    };
    let first = users(["zoe@else.test", "zoe", "ann"]);
    let report = rig.sync(first, Vec::new()).await;
    assert_eq!(changes(&report), ["account_added zoe", "alias_added ann"]);
    let reordered = users(["ann", "zoe", "zoe@else.test"]);
    assert_eq!(rig.sync(reordered, Vec::new()).await.changes, []);
}
