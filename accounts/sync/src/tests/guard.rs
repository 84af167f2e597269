//! Protection against mistakes: the losses that are held back, and the changes that still apply.

use std::ops::Range;

use super::*;

/// Builds the users with these IDs, whose addresses are `template` with the ID in place of `#`.
fn people(ids: Range<u32>, template: &str) -> Vec<User> {
    let ids = ids.map(|id| id.to_string());
    Vec::from_iter(ids.map(|id| person(&id, &template.replace('#', &id))))
}

/// Runs a sync that stops for this reason, and returns the changes that it applied. A dry run
/// before it must report the same, and another run must apply nothing.
pub(super) async fn stopped(rig: &Rig, reason: &str) -> Vec<String> {
    let dry_run = SyncOptions { dry_run: true, ..SyncOptions::default() };
    let preview = rig.run(&dry_run).await;
    let report = rig.run(&SyncOptions::default()).await;
    let is_stopped = matches!(&report.outcome, Outcome::Stopped(why) if why.contains(reason));
    assert!(is_stopped, "{report:#?}");
    assert_eq!(preview, report);
    assert_eq!(report.applied_count, report.applied.len() as u64);
    let again = rig.run(&SyncOptions::default()).await;
    assert!(matches!(again.outcome, Outcome::Stopped(_)), "{again:#?}");
    assert_eq!(again.applied, []);
    changes(&SyncReport { changes: report.applied, ..SyncReport::default() })
}

#[tokio::test]
async fn explicit_disables_always_apply() {
    for addresses in ["u#", "u#@else.test"] {
        let rig = Rig::new().await;
        rig.sync(people(0..23, "u#"), Vec::new()).await;
        let mut users = people(6..24, "u#");
        users.extend(people(0..6, addresses).into_iter().map(disabled));
        rig.list(users, Vec::new());
        let report = rig.settle(&SyncOptions::default()).await;
        assert_eq!(report.counts[&ChangeKind::AccountDisabled], 6);
        assert!(rig.account("u23").await.enabled);
    }
}

#[tokio::test]
async fn vanished_users_are_held_back_and_the_rest_applies() {
    let rig = Rig::new().await;
    let all = |members: &[&str]| vec![team("g", "all", members)];
    rig.sync(people(0..9, "u# a#"), all(&["0", "6", "7"])).await;
    let ann = rig.account("u0").await.id;
    let mut users = people(6..8, "u# a#");
    users.push(disabled(person("8", "u8 a8")));
    users.extend([person("new", "new a1"), person("successor", "u0")]);
    rig.list(users, all(&["6", "new"]));

    let applied = stopped(&rig, "disable 6 of 9 synced accounts").await;
    let expected = ["account_disabled u8", "account_added new", "group_updated all"];
    assert_eq!(applied, expected);
    let cause = "uid=successor gets no account: u0@x.test belongs to a vanished entry";
    let found = problems(&rig.run(&SyncOptions::default()).await);
    assert!(found.iter().any(|one| one.starts_with(cause)), "{found:?}");
    let held = rig.account("u0").await;
    assert_eq!((held.id, held.enabled), (ann, true));
    assert_eq!(rig.recipients("a1").await, [rig.account("u1").await.id]);
    let (stayed, joined) = (rig.account("u6").await.id, rig.account("new").await.id);
    assert_eq!(rig.recipients("all").await, [ann, stayed, joined]);

    let held_back = rig.run(&SyncOptions::default()).await.changes;
    assert_eq!(rig.settle(&forced()).await.changes, held_back);
    assert_eq!(rig.recipients("all").await, [stayed, joined]);
}

#[tokio::test]
async fn group_that_vanishes_with_many_users_is_held_back() {
    let rig = Rig::new().await;
    rig.sync(people(0..8, "u#"), vec![team("g", "all", &["0"])]).await;
    // The directory was loaded again, which gave all entries new IDs.
    let users = (0..8).map(|n| person(&format!("new{n}"), &format!("u{n}")));
    rig.list(users.collect(), vec![team("newg", "all", &["new0"])]);
    assert!(stopped(&rig, "disable 8 of 8").await.is_empty());
    assert_eq!(rig.recipients("all").await, [rig.account("u0").await.id]);
}

#[tokio::test]
async fn lost_main_addresses_are_held_back() {
    let rig = Rig::new().await;
    rig.sync(people(0..8, "u#"), Vec::new()).await;
    let ann = rig.account("u0").await.id;
    let mut rotated = people(0..8, "u#");
    for (index, user) in rotated.iter_mut().enumerate() {
        user.address = Some(at(&format!("u{}", (index + 1) % 8)));
    }
    let mut all_but_one = people(0..7, "wrong#");
    all_but_one.push(person("7", "u7"));
    for (users, reason) in [
        (rotated, "drop 8 of 8 synced main addresses"),
        (all_but_one, "drop 7 of 8 synced main addresses"),
    ] {
        rig.list(users, Vec::new());
        assert!(stopped(&rig, reason).await.is_empty());
        assert_eq!(rig.recipients("u0").await, [ann]);
    }

    let leavers = people(0..8, "former#").into_iter().map(disabled);
    rig.list(leavers.collect(), Vec::new());
    assert_eq!(stopped(&rig, "drop 8 of 8").await.len(), 8);
    assert!(!rig.account("u0").await.enabled);

    // Enabling all accounts needs `force`; a rename that keeps the old addresses does not.
    rig.sync(people(0..8, "u#"), Vec::new()).await;
    rig.list(people(0..8, "new# u#"), Vec::new());
    rig.settle(&SyncOptions::default()).await;
    assert_eq!(rig.account("new0").await.id, ann);
}

#[tokio::test]
async fn emptied_groups_keep_their_members() {
    let rig = Rig::new().await;
    let groups = vec![team("g", "g list", &["0"]), team("h", "h", &["0"])];
    rig.sync(people(0..1, "u#"), groups).await;
    rig.list(people(0..2, "u#"), vec![team("h", "h", &[])]);
    let applied = stopped(&rig, "empty 2 of 2 synced groups").await;
    assert_eq!(applied, ["account_added u1"]);
    for address in ["g", "list", "h"] {
        assert_eq!(rig.recipients(address).await, [rig.account("u0").await.id]);
    }
}

#[tokio::test]
async fn source_without_users_is_an_outage() {
    let rig = Rig::new().await;
    rig.settle(&SyncOptions::default()).await;
    rig.sync(people(0..1, "u#"), Vec::new()).await;
    rig.list(Vec::new(), Vec::new());
    let outcome = rig.run(&SyncOptions::default()).await.outcome;
    let is_outage = matches!(&outcome, Outcome::Failed(why) if why.contains("matches nobody"));
    assert!(is_outage, "{outcome:?}");
    assert!(rig.account("u0").await.enabled);
    let report = rig.settle(&forced()).await;
    assert_eq!(changes(&report), ["account_disabled u0"]);
}

#[tokio::test]
async fn mass_enabling_is_held_back() {
    let rig = Rig::new().await;
    let with_leavers = |count: u32| {
        let mut users = people(count..20, "u#");
        users.extend(people(0..count, "u#").into_iter().map(disabled));
        users
    };
    rig.sync(with_leavers(0), Vec::new()).await;
    let report = rig.sync(with_leavers(9), Vec::new()).await;
    assert!(report.changes[0].detail.contains("forwarding suspended"));
    rig.list(with_leavers(8), Vec::new());
    let report = rig.settle(&SyncOptions::default()).await;
    assert_eq!(changes(&report), ["account_enabled u8"]);

    rig.list(people(0..21, "u#"), Vec::new());
    assert_eq!(stopped(&rig, "enable 8 of 8").await, ["account_added u20"]);
    assert!(!rig.account("u0").await.enabled);
    let report = rig.settle(&forced()).await;
    assert_eq!(report.counts[&ChangeKind::AccountEnabled], 8);
}

#[tokio::test]
async fn disabled_users_outside_the_filter_are_not_held_back() {
    let rig = Rig::new().await;
    rig.sync(people(0..20, "u#"), Vec::new()).await;
    for leaver in people(0..6, "u#") {
        rig.source.add_disabled_outside_filter(leaver.id);
    }
    rig.list(people(12..20, "u#"), Vec::new());
    assert_eq!(stopped(&rig, "disable 6 of 20").await.len(), 6);
    assert!(!rig.account("u5").await.enabled);
    assert!(rig.account("u6").await.enabled);
}

#[tokio::test]
async fn locked_users_do_not_hide_a_wrong_disabled_filter() {
    for (count, is_unmatched) in [(5, false), (40, true)] {
        let rig = Rig::new().await;
        let leavers = people(0..count, "u#").into_iter().map(disabled);
        rig.sync(leavers.collect(), Vec::new()).await;
        rig.source.update(|snapshot| {
            snapshot.is_disabled_filter_unmatched = is_unmatched;
            for user in &mut snapshot.users[..3] {
                user.disabled = false;
            }
        });
        assert!(stopped(&rig, "enable 3 of").await.is_empty());
    }
}

#[tokio::test]
async fn lost_login_names_are_held_back() {
    let rig = Rig::new().await;
    let groups = vec![team("g", "posix", &["0"])];
    rig.sync(people(0..8, "u#"), groups).await;
    rig.source.update(|snapshot| {
        snapshot.groups[0].members.clear();
        for user in &mut snapshot.users[..7] {
            user.logins.clear();
        }
    });
    assert!(stopped(&rig, "drop login names of 7 of 8").await.is_empty());
    let report = rig.settle(&forced()).await;
    assert_eq!(report.counts[&ChangeKind::AccountUpdated], 7);
    rig.settle(&SyncOptions::default()).await;
}

#[tokio::test]
async fn stopped_sync_drops_no_address() {
    let rig = Rig::new().await;
    rig.sync(people(0..9, "u# a#"), Vec::new()).await;
    rig.list(vec![person("0", "a0"), person("1", "u1")], Vec::new());
    assert!(stopped(&rig, "disable 7 of 9").await.is_empty());
    assert_eq!(rig.recipients("a0").await, [rig.account("u0").await.id]);
    assert_eq!(rig.recipients("a1").await, [rig.account("u1").await.id]);
}

#[tokio::test]
async fn surviving_groups_do_not_hide_the_loss_of_the_others() {
    let rig = Rig::new().await;
    let groups = ["a", "b", "c", "d", "e"].map(|id| team(id, id, &["0", "1"]));
    rig.sync(people(0..2, "u#"), groups.to_vec()).await;
    rig.source.update(|snapshot| {
        snapshot.groups[0].members.clear();
        snapshot.groups[1].members.clear();
    });
    assert!(stopped(&rig, "empty 2 of 5").await.is_empty());
    rig.list(people(0..2, "u#"), groups[..1].to_vec());
    assert!(stopped(&rig, "empty 4 of 5").await.is_empty());

    rig.list(people(0..2, "u#"), groups[..3].to_vec());
    let report = rig.settle(&SyncOptions::default()).await;
    assert_eq!(report.counts[&ChangeKind::GroupRemoved], 2);
}

#[tokio::test]
async fn only_member_of_two_groups_leaves_both() {
    let rig = Rig::new().await;
    let groups = ["a", "b", "c", "d", "e"].map(|id| team(id, id, &["0"]));
    rig.sync(people(0..1, "u#"), groups.to_vec()).await;
    rig.source.update(|snapshot| {
        snapshot.groups[0].members.clear();
        snapshot.groups[1].members.clear();
    });
    let report = rig.settle(&SyncOptions::default()).await;
    assert_eq!(report.counts.values().sum::<u64>(), 2);
}
