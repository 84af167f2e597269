//! Accounts that share folders are cut over together.

use std::time::Duration;

use mailrook_admin_api::{AdminRequest, MigrationAction, MigrationState};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Address};

use super::{
    CUTOVER, following,
    world::{PASSWORD, World, add_account, at_backend},
};
use crate::{
    record::{Migration, Phase},
    sharing::Sharing,
    table::SHARING_ROWS,
};

fn address(name: &str) -> Address {
    Address::parse(&format!("{name}@example.org")).unwrap()
}

/// Adds an account as a pass would leave it.
async fn copied(world: &World, name: &str, colleagues: &[AccountId], failed: u64) -> AccountId {
    let id = add_account(&world.cluster, &address(name), at_backend()).await;
    world.start_of(&address(name), Some(PASSWORD)).await;
    let follow = |record: Option<Migration>| {
        let mut record = record.unwrap();
        (record.phase, record.request, record.failed) = (Phase::Following, None, failed);
        Ok::<_, StoreError>(record)
    };
    world.admin.table.update(id, follow).await.unwrap();
    let sharing =
        Sharing { colleagues: colleagues.iter().copied().collect(), with_anyone: name == "public" };
    world.admin.table.put_sharing(id, sharing).await.unwrap();
    id
}

#[tokio::test(start_paused = true)]
async fn cutover_refuses_only_the_groups_that_it_would_split() {
    let world = World::new().await;
    let a = copied(&world, "a", &[], 0).await;
    let b = copied(&world, "b", &[a], 0).await;
    copied(&world, "c", &[b], 0).await;
    let failing = copied(&world, "failing", &[], 1).await;
    copied(&world, "d", &[failing], 0).await;
    copied(&world, "public", &[], 0).await;
    for (selection, expected) in [
        ("a", "a"),
        ("c", "c"),
        ("a b public", "a b"),
        ("a b c", ""),
        ("a b c d failing", "d failing"),
        ("alice public", "alice public"),
    ] {
        let users = Vec::from_iter(selection.split(' ').map(address));
        let mut refused = world.send(AdminRequest::migration_change(users, CUTOVER, true)).await;
        refused.retain(|outcome| outcome.error.is_some());
        let names = Vec::from_iter(refused.iter().map(|it| it.user.local.as_str()));
        assert_eq!(names.join(" "), expected, "{selection}");
    }
}

#[tokio::test(start_paused = true)]
async fn share_that_is_newer_than_the_last_pass_aborts_the_cutover() {
    let (world, _node) = following().await;
    add_account(&world.cluster, &address("bob"), at_backend()).await;
    world.mail.lock().colleagues.insert(address("bob"));
    let info = world.change(CUTOVER).await;
    assert_eq!(info.state, MigrationState::Following);
    assert!(info.aborted.unwrap().contains("bob@example.org"));
    let refusal = world.request(CUTOVER).await.error.unwrap();
    assert!(refusal.contains("bob@example.org is not ready"));
    world.change(MigrationAction::Cancel).await;
    assert!(world.admin.table.all_sharing().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn member_that_fails_its_verification_keeps_its_group_at_the_back_end() {
    let world = World::new().await;
    world.log_out();
    let a = copied(&world, "a", &[], 0).await;
    let b = copied(&world, "b", &[a], 0).await;
    let unrelated = copied(&world, "public", &[], 0).await;
    let lock_out = |record: Option<Migration>| {
        let mut record = record.unwrap();
        record.password = None;
        Ok::<_, StoreError>(record)
    };
    let table = &world.admin.table;
    table.update(b, lock_out).await.unwrap();
    let users = ["a", "b", "public"].map(address).to_vec();
    world.send(AdminRequest::migration_change(users, CUTOVER, false)).await;
    let _node = world.start_node("first");
    tokio::time::sleep(Duration::from_secs(30)).await;
    let record = table.get(a).await.unwrap().unwrap();
    assert_eq!(record.phase, Phase::Following);
    let why = record.aborted.unwrap();
    assert!(why.contains("b@example.org is not ready ("), "{why}");
    let record = table.get(unrelated).await.unwrap().unwrap();
    assert!(record.phase.lives_here());
}

#[test]
fn stored_sharing_keeps_its_format() {
    let sharing = Sharing { colleagues: [AccountId(7)].into(), with_anyone: true };
    assert_eq!(SHARING_ROWS.encode(&sharing), b"\x00\x01\x07\x01");
}
