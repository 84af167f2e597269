//! Contact cards on a shard in memory.

use super::*;
use crate::{
    AccountAdminOperation, AccountOperation, ContactsPage, ContactsQuery, ShardAnswer,
    ShardCommand, ShardQuery, testing::*,
};

fn operation(if_in_state: Option<ContactsState>, writes: Vec<CardWrite>) -> AccountOperation {
    AccountOperation::Contacts(ContactsOperation { if_in_state, writes })
}

fn write(world: &mut World, writes: Vec<CardWrite>) -> Vec<CardOutcome> {
    match world.change(operation(None, writes)) {
        Ok(AccountOperationReply::Contacts(Some(changed))) => changed.outcomes,
        other => panic!("{other:?}"),
    }
}

fn create(key: u64, content: &str) -> CardWrite {
    CardWrite::Create { key, token: None, content: content.to_owned() }
}

fn update(id: CardId, version: u64, content: &str) -> CardWrite {
    CardWrite::Update(StoredCard { id, version, content: content.to_owned() })
}

fn id(key: u64, created: u64) -> CardId {
    CardId { key, created }
}

fn ask(world: &World, query: ContactsQuery) -> ContactsPage {
    let account = ACCOUNT;
    match world.ask(&ShardQuery::Contacts { account, query }) {
        ShardAnswer::Contacts(page) => page,
        other => panic!("{other:?}"),
    }
}

fn changes(world: &World, since: u64, limit: u32) -> ContactsPage {
    let query = ContactsQuery::Changes { since, limit, with_content: true };
    ask(world, query)
}

#[test]
fn stale_writes_are_refused_and_ids_are_not_reused() {
    let (mut world, first) = (World::new(), id(7, 1));
    let writes = vec![
        create(7, "a"),
        create(7, "b"),
        update(first, 1, "c"),
        update(first, 1, "d"),
        CardWrite::Destroy(first),
        create(7, "e"),
        update(first, 4, "f"),
        CardWrite::Destroy(first),
    ];
    let expected = [
        CardOutcome::Done(first),
        CardOutcome::Exists(first),
        CardOutcome::Done(first),
        CardOutcome::Conflict,
        CardOutcome::Done(first),
        CardOutcome::Done(id(7, 4)),
        CardOutcome::NotFound,
        CardOutcome::NotFound,
    ];
    assert_eq!(write(&mut world, writes), expected);
    let cards = ask(&world, ContactsQuery::Cards(vec![6, 7])).cards;
    assert_eq!(Vec::from_iter(cards.iter().map(|of| &of.content)), ["e"]);
}

#[test]
fn a_recovery_invalidates_the_state() {
    let mut world = World::new();
    write(&mut world, vec![create(1, "a")]);
    let before = changes(&world, 0, 1).state;
    world.apply(&ShardCommand::SkipNumbers);
    let after = changes(&world, 0, 1).state;
    let mut is_applied = |state| {
        let reply = world.change(operation(Some(state), vec![create(2, "b")]));
        reply != Ok(AccountOperationReply::Contacts(None))
    };
    assert!(!is_applied(before));
    assert!(is_applied(after));
}

#[test]
fn changes_are_paged_by_count_and_size() {
    let mut world = World::new();
    write(&mut world, (1..=3).map(|key| create(key, "a")).collect());
    let writes = vec![CardWrite::Destroy(id(2, 2)), update(id(1, 1), 1, "b")];
    write(&mut world, writes);
    let first = changes(&world, 0, 2);
    assert_eq!((first.cards.len(), first.cards[0].id), (1, id(3, 3)));
    assert_eq!((first.destroyed, first.next), (vec![id(2, 2)], Some(4)));
    let second = changes(&world, 4, 1);
    assert_eq!((second.cards[0].id, second.next), (id(1, 1), None));

    let large = "x".repeat(CARD_BYTES_MAX);
    let writes = (10..30).map(|key| create(key, &large));
    write(&mut world, writes.collect());
    assert_eq!(changes(&world, 5, 100).next, Some(20));
    let by_key = ask(&world, ContactsQuery::Cards((10..30).collect()));
    assert_eq!((by_key.cards.len(), by_key.next), (15, Some(15)));
}

#[test]
fn a_full_account_can_only_shrink() {
    let mut world = World::new();
    let large = "x".repeat(CARD_BYTES_MAX);
    let count = CARDS_BYTES_MAX / CARD_BYTES_MAX as u64;
    let mut writes = Vec::from_iter((1..=count).map(|key| create(key, &large)));
    writes.extend([
        create(0, "a"),
        update(id(1, 1), 1, "b"),
        create(0, "a"),
        update(id(1, 1), count + 1, &large),
    ]);
    let expected = [
        CardOutcome::NoSpace,
        CardOutcome::Done(id(1, 1)),
        CardOutcome::Done(id(0, count + 2)),
        CardOutcome::NoSpace,
    ];
    assert_eq!(write(&mut world, writes)[count as usize..], expected);
}

#[test]
fn the_oldest_destroyed_cards_are_forgotten() {
    let mut world = World::new();
    let cycle = |n: u64| [create(1, "a"), CardWrite::Destroy(id(1, 2 * n + 1))];
    let cycles = 0..u64::from(DESTROYED_CARDS_MAX) + 3;
    let writes = Vec::from_iter(cycles.flat_map(cycle));
    for batch in writes.chunks(CARD_BATCH_MAX) {
        write(&mut world, batch.to_vec());
    }
    let page = changes(&world, 0, 1);
    assert_eq!((page.floor, page.destroyed), (6, vec![id(1, 7)]));
}

#[test]
fn cards_are_purged_in_steps_after_the_account_is_removed() {
    let mut world = World::new();
    write(&mut world, (0..200).map(|key| create(key, "a")).collect());
    write(&mut world, vec![CardWrite::Destroy(id(0, 1))]);
    let delete = AccountOperation::Account(AccountAdminOperation::Delete);
    world.change(delete).unwrap();
    assert!(world.pairs() > 200);
    for _ in 0..3 {
        world.now += 86_400_000;
        world.apply(&ShardCommand::Tick);
    }
    assert_eq!(world.pairs(), 2, "the tombstone and the shard's record");
}
