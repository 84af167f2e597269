//! Tests with paused time, against a model of the mail.

mod crashes;
mod exceptions;
mod sharing;
mod world;

use std::time::Duration;

use mailrook_admin_api::{AdminRequest, MigrationAction, MigrationState, MigrationSummary, Pages};
use mailrook_admin_host::{AdminError, MigrationHost};
use mailrook_net::ShutdownTrigger;
use mailrook_shared_state::table_ids::MIGRATIONS;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables,
    meta::{
        AccountHome, BackendSecret, ExternalHome, PolicyChange, PolicyKey, PolicyKind,
        PolicySubject, meta_command,
    },
};
use mailrook_types::{AccountId, Address, Timestamp};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

use crate::{
    engine::Step,
    fetch_summary,
    job::REFUSED_DELAY,
    lease::{Holder, LEASE, LEASE_ROWS, LeaseRecord, Tally},
    record::{Findings, Migration, Phase, Request},
    scheduler::FOLLOW_INTERVAL,
    switch::{ATTEMPTS_MAX, CUTOVER_TIMEOUT},
    table::{FINDINGS_ROWS, RECORD_ROWS},
};
use world::{Node, PASSWORD, Trouble, World, add_account, at_backend};

const PERIOD: Duration = Duration::from_secs(900);
const CUTOVER: MigrationAction =
    MigrationAction::Cutover { rollback_seconds: PERIOD.as_secs(), force: false };
const ROLLBACK: MigrationAction = MigrationAction::Rollback { force: false };
const FINISH: MigrationAction = MigrationAction::Finish { force: false };

/// Returns a world whose account has been copied, and the node that runs its migration.
async fn following() -> (World, Node) {
    let world = World::new().await;
    assert_eq!(world.start().await.error, None);
    let node = world.start_node("first");
    assert_eq!(world.settled().await.state, MigrationState::Following);
    (world, node)
}

async fn summary(world: &World) -> Option<MigrationSummary> {
    sleep(Duration::from_secs(2)).await;
    fetch_summary(&world.cluster, &world.cluster).await.unwrap()
}

async fn holds_password(world: &World) -> bool {
    let entries = world.cluster.scan(MIGRATIONS, Vec::new(), 100).await;
    let has_it = |(_, value): &(_, Vec<u8>)| String::from_utf8_lossy(value).contains(PASSWORD);
    entries.unwrap().iter().any(has_it)
}

#[tokio::test(start_paused = true)]
async fn migration_fetches_stragglers_then_ends_and_erases_the_password() {
    let (world, _node) = following().await;
    sleep(Duration::from_secs(1)).await;
    let info = world.change(CUTOVER).await;
    assert_eq!(info.state, MigrationState::CutOver);
    assert!(info.pause_ms.is_some() && info.rollback_until.is_some());
    let first = [Step::Sync, Step::Verify, Step::FinalDelta];
    assert_eq!(world.mail.lock().steps[..3], first);
    let states = summary(&world).await.unwrap().states;
    assert_eq!(states, [(MigrationState::CutOver, 1)].into());

    world.log_out();
    sleep(PERIOD - Duration::from_secs(10)).await;
    assert!(holds_password(&world).await);
    world.mail.lock().old.insert(0);
    world.mail.lock().ledger.insert(0);
    sleep(FOLLOW_INTERVAL + Duration::from_secs(20)).await;
    assert_eq!(world.info().await.state, MigrationState::Finished);
    world.assert_intact(&AccountHome::Here, "finished").await;
    assert!(!holds_password(&world).await);
    assert!(!world.mail.lock().has_checkpoint);
    assert_eq!(summary(&world).await, None);
    let late = world.request(ROLLBACK).await.error.unwrap();
    assert!(late.contains("period has ended"), "{late}");
}

#[tokio::test(start_paused = true)]
async fn failed_cutover_returns_the_account_to_its_back_end() {
    for (step, trouble, why) in [
        (Step::Verify, Trouble::Down, "unavailable"),
        (Step::Verify, Trouble::BadMessage, "1 item could not"),
        (Step::FinalDelta, Trouble::Down, "unavailable"),
        (Step::FinalDelta, Trouble::BadMessage, "1 item could not"),
        (Step::FinalDelta, Trouble::Hangs, "within 20 seconds"),
    ] {
        let (world, _node) = following().await;
        world.mail.lock().trouble = Some((step, trouble));
        let info = world.change(CUTOVER).await;
        assert_eq!(info.state, MigrationState::Following);
        assert!(info.aborted.unwrap().contains(why), "{why}");
        assert_eq!(info.pause_ms.is_some(), step == Step::FinalDelta);
        let problem = summary(&world).await.unwrap().example.unwrap();
        assert!(problem.starts_with("alice@example.org: the cutover was aborted"));
        world.assert_intact(&at_backend(), why).await;
        assert!(world.mail.lock().longest_switch < CUTOVER_TIMEOUT + Duration::from_secs(1));
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_replaces_the_counts_and_shares_of_the_cutover() {
    let (world, _node) = following().await;
    world.change(CUTOVER).await;
    world.log_out();
    let table = &world.admin.table;
    let outdate = |record: Option<Migration>| {
        let mut record = record.unwrap();
        (record.has_findings, record.progress.messages_total) = (true, 99_999);
        Ok::<_, mailrook_store_api::StoreError>(record)
    };
    let account = table.all().await.unwrap()[0].account;
    let record = table.update(account, outdate).await.unwrap();
    let notes = vec!["ACL of \"Team\": shared with bob@example.org (lr)".to_owned()];
    let findings = Findings { failures: Vec::new(), notes };
    table.put_findings(&record, &findings).await.unwrap();

    let info = world.change(ROLLBACK).await;
    let messages = world.mail.lock().here.len() as u64;
    assert_eq!((info.messages, info.messages_total), (messages, messages));
    assert!(info.notes.is_empty(), "{:?}", info.notes);
}

#[tokio::test(start_paused = true)]
async fn rollback_is_refused_under_a_legal_hold() {
    let (world, _node) = following().await;
    world.change(CUTOVER).await;
    let key = PolicyKey::of(PolicyKind::LEGAL_HOLD, PolicySubject::Account(world.account));
    let hold = PolicyChange { key, version_before: None, value: Some(b"{}".to_vec()) };
    world.cluster.write(meta_command::change_policies(vec![hold])).await.unwrap().unwrap();
    assert!(world.request(ROLLBACK).await.error.unwrap().contains("legal hold"));
}

#[tokio::test(start_paused = true)]
async fn failed_rollback_leaves_the_account_here() {
    for trouble in [Trouble::Down, Trouble::BadMessage] {
        let (world, _node) = following().await;
        world.change(CUTOVER).await;
        world.mail.lock().trouble = Some((Step::SyncBack, trouble));
        let info = world.change(ROLLBACK).await;
        assert_eq!(info.state, MigrationState::CutOver);
        assert!(info.aborted.is_some());
        sleep(Duration::from_secs(1)).await;
        world.assert_intact(&AccountHome::Here, "rollback").await;
    }
}

#[tokio::test(start_paused = true)]
async fn force_accepts_failed_items_but_no_error() {
    let forced = MigrationAction::Cutover { rollback_seconds: 60, force: true };
    let (world, _node) = following().await;
    world.mail.lock().trouble = Some((Step::FinalDelta, Trouble::Down));
    assert_eq!(world.change(forced).await.state, MigrationState::Following);
    world.mail.lock().trouble = Some((Step::FinalDelta, Trouble::BadMessage));
    assert_eq!(world.change(forced).await.state, MigrationState::CutOver);
}

#[tokio::test(start_paused = true)]
async fn cutover_is_retried_after_a_temporary_failure() {
    for step in [Step::Verify, Step::FinalDelta] {
        let (world, _node) = following().await;
        world.mail.lock().trouble = Some((step, Trouble::Down));
        world.request(CUTOVER).await;
        sleep(Duration::from_secs(2)).await;
        world.assert_intact(&at_backend(), "between attempts").await;
        world.mail.lock().trouble = None;
        assert_eq!(world.settled().await.state, MigrationState::CutOver);
    }
}

#[tokio::test(start_paused = true)]
async fn unreachable_node_stops_only_an_unforced_cutover() {
    let (world, _node) = following().await;
    world.mail.lock().unreachable_node = Some("mail3".to_owned());
    let info = world.change(CUTOVER).await;
    assert!(info.aborted.unwrap().contains("mail3 is unreachable"));
    assert_eq!(info.pause_ms, None);
    let forced = MigrationAction::Cutover { rollback_seconds: 60, force: true };
    assert_eq!(world.change(forced).await.state, MigrationState::CutOver);
    assert_eq!(world.change(ROLLBACK).await.state, MigrationState::RolledBack);
}

#[tokio::test(start_paused = true)]
async fn start_after_an_incomplete_rollback_needs_no_force() {
    let (world, _node) = with_leftovers().await;
    assert_eq!(world.info().await.failures, ["UID 7 in \"INBOX\": no body"]);
    assert_eq!(world.start().await.error, None);
    assert_eq!(world.settled().await.state, MigrationState::Following);
}

#[tokio::test(start_paused = true)]
async fn commands_in_any_order_and_twice_keep_all_mail() {
    // `None` is `start`.
    let commands =
        [None, Some(CUTOVER), Some(ROLLBACK), Some(MigrationAction::Cancel), Some(FINISH)];
    for seed in 0..40 {
        let (world, mut rng) = (World::new().await, StdRng::seed_from_u64(seed));
        let node = world.start_node("first");
        for _ in 0..12 {
            let command = commands[rng.random_range(0..commands.len())];
            for _ in 0..2 {
                match command {
                    Some(action) => world.request(action).await,
                    None => world.start().await,
                };
                // The next command may find this one still running.
                sleep(Duration::from_millis(rng.random_range(0..500))).await;
            }
        }
        // The first `start` is refused while another command is running.
        world.start().await;
        world.settled().await;
        world.start().await;
        let is_here = matches!(
            world.settled().await.state,
            MigrationState::CutOver | MigrationState::Finished
        );
        let home = if is_here { AccountHome::Here } else { at_backend() };
        world.assert_intact(&home, &format!("seed {seed}")).await;
        node.kill();
    }
}

/// Returns a world in which a forced rollback has left one item.
async fn with_leftovers() -> (World, Node) {
    let (world, node) = following().await;
    world.change(CUTOVER).await;
    world.log_out();
    world.mail.lock().trouble = Some((Step::SyncBack, Trouble::BadMessage));
    let forced = MigrationAction::Rollback { force: true };
    assert_eq!(world.change(forced).await.failed, 1);
    (world, node)
}

#[tokio::test(start_paused = true)]
async fn leftovers_of_a_rollback_are_reported_until_a_forced_finish() {
    let (world, _node) = with_leftovers().await;
    let reported = summary(&world).await.unwrap();
    assert_eq!((reported.failing, reported.is_abandoned), (1, false));
    assert!(reported.example.as_ref().unwrap().contains("left 1 item"));

    let stored = LEASE_ROWS.read(&world.cluster, b"l").await.unwrap();
    let mut lease = stored.value.unwrap();
    lease.written.0 -= 120_000;
    let swap = LEASE_ROWS.compare_and_put(b"l", stored.stored, &lease, None);
    assert!(swap.apply(&world.cluster).await.unwrap().is_written());
    assert_eq!(summary(&world).await.as_ref(), Some(&reported));

    // A new scheduler finds them in the table.
    world.send(AdminRequest::migration_rate(Some(1))).await;
    assert_eq!(summary(&world).await, Some(reported));

    let forced = MigrationAction::Finish { force: true };
    let other = Address::parse("bob@example.org").unwrap();
    let batch = AdminRequest::migration_change(vec![world.user.clone(), other], forced, false);
    assert!(world.send(batch).await[0].skipped);
    assert!(world.request(FINISH).await.skipped);
    assert_eq!(world.info().await.failed, 1);

    let info = world.change(forced).await;
    assert_eq!((info.state, info.failed), (MigrationState::RolledBack, 0));
    assert_eq!(world.home().await, at_backend());
    assert_eq!(summary(&world).await, None);
}

#[tokio::test(start_paused = true)]
async fn leftovers_of_a_removed_account_are_not_reported() {
    let (world, _node) = with_leftovers().await;
    assert!(summary(&world).await.is_some());
    let remove = meta_command::remove_account(world.user.clone());
    world.cluster.write(remove).await.unwrap().unwrap();
    world.admin.forget(world.account).await.unwrap();
    assert_eq!(summary(&world).await, None);
}

#[tokio::test(start_paused = true)]
async fn list_is_paged_only_on_request() {
    let world = World::new().await;
    let address = |n| Address::parse(&format!("user{n}@example.org")).unwrap();
    let users: Vec<_> = (1..=5).map(address).collect();
    for user in &users {
        add_account(&world.cluster, user, at_backend()).await;
        assert_eq!(world.start_of(user, Some(PASSWORD)).await.error, None);
    }
    let list = |after, limit| AdminRequest::migration_list(Vec::new(), after, limit);
    let (all, _, next) = world.send(list(None, None)).await;
    assert!(all.iter().map(|it| &it.user).eq(&users) && next.is_none());

    let (mut pages, mut sizes, mut paged) = (Pages::new(list(None, Some(2))), vec![], vec![]);
    while let Some(request) = pages.request() {
        let reply = world.admin.handle(request.clone()).await.unwrap();
        let (page, ..) = pages.accept(reply).unwrap();
        sizes.push(page.len());
        paged.extend(page.into_iter().map(|it| it.user));
    }
    paged.sort();
    assert_eq!((sizes, &paged), (vec![2, 2, 1], &users));

    let with_users = AdminRequest::migration_list(users, None, Some(2));
    for call in [list(None, Some(0)), list(Some("?".to_owned()), None), with_users] {
        let refused = world.admin.handle(call.request).await;
        assert!(matches!(refused, Err(AdminError::Invalid(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_period_is_extended_while_stragglers_cannot_be_fetched() {
    let (world, _node) = following().await;
    world.change(CUTOVER).await;
    world.log_out();
    world.mail.lock().trouble = Some((Step::Stragglers, Trouble::Down));
    sleep(PERIOD + FOLLOW_INTERVAL).await;
    assert_eq!(summary(&world).await.unwrap().failing, 1);
    assert!(world.change(FINISH).await.aborted.is_some());
    let info = world.change(MigrationAction::Finish { force: true }).await;
    assert_eq!(info.state, MigrationState::Finished);
    assert!(!info.has_problem() && !holds_password(&world).await);
}

#[tokio::test(start_paused = true)]
async fn failed_item_is_named_and_retried() {
    let world = World::new().await;
    world.log_out();
    world.mail.lock().trouble = Some((Step::Sync, Trouble::BadMessage));
    let _node = world.start_node("first");
    world.start().await;
    let info = world.settled().await;
    assert_eq!(info.failures, ["UID 7 in \"INBOX\": no body"]);
    assert_eq!(summary(&world).await.unwrap().failing, 1);
    world.mail.lock().trouble = None;
    sleep(FOLLOW_INTERVAL).await;
    let info = world.info().await;
    assert!(!info.has_problem() && info.failures.is_empty());
    assert_eq!(summary(&world).await.unwrap().failing, 0);
}

#[tokio::test(start_paused = true)]
async fn outage_is_retried_soon_and_a_refused_login_only_on_request() {
    for (trouble, is_retried) in [(Trouble::Down, true), (Trouble::WrongPassword, false)] {
        let world = World::new().await;
        world.log_out();
        world.mail.lock().trouble = Some((Step::Sync, trouble));
        let node = world.start_node("first");
        world.start().await;
        let info = world.settled().await;
        assert!(info.error.is_some() && info.state == MigrationState::Copying);
        assert!(info.needs_attention);
        world.mail.lock().trouble = None;
        sleep(REFUSED_DELAY / 10).await;
        assert_eq!(world.info().await.error.is_none(), is_retried);
        // The stored password is kept.
        world.start_of(&world.user, None).await;
        assert_eq!(world.settled().await.state, MigrationState::Following);
        node.kill();
    }
}

#[tokio::test(start_paused = true)]
async fn progress_has_an_estimate() {
    let world = World::new().await;
    world.mail.lock().trouble = Some((Step::Sync, Trouble::Slow));
    world.start().await;
    let _node = world.start_node("first");
    sleep(Duration::from_millis(4_500)).await;
    let info = world.info().await;
    let seen = (info.messages, info.messages_total, info.seconds_left);
    assert_eq!(seen, (400, 1_000, Some(6)));
    let info = world.settled().await;
    let seen = (info.messages, info.bytes, info.seconds_left);
    assert_eq!(seen, (1_000, 10_000, None));
}

#[tokio::test(start_paused = true)]
async fn cancel_interrupts_the_first_copy_and_start_begins_again() {
    let world = World::new().await;
    world.mail.lock().trouble = Some((Step::Sync, Trouble::Hangs));
    let _node = world.start_node("first");
    world.start().await;
    sleep(Duration::from_secs(5)).await;
    let early = world.request(CUTOVER).await.error.unwrap();
    assert_eq!(early, "the first copy has not finished");
    let info = world.change(MigrationAction::Cancel).await;
    assert_eq!(info.state, MigrationState::Cancelled);
    assert_eq!(summary(&world).await, None);

    world.mail.lock().trouble = None;
    let refusal = world.start_of(&world.user, None).await.error.unwrap();
    assert!(refusal.contains("no master or OAuth"), "{refusal}");
    world.start().await;
    assert_eq!(world.settled().await.state, MigrationState::Following);
}

#[tokio::test(start_paused = true)]
async fn first_copies_do_not_delay_a_cutover() {
    let (world, _node) = following().await;
    world.mail.lock().trouble = Some((Step::Sync, Trouble::Hangs));
    for number in 0..20 {
        let user = Address::parse(&format!("user{number}@example.org")).unwrap();
        add_account(&world.cluster, &user, at_backend()).await;
        assert_eq!(world.start_of(&user, Some(PASSWORD)).await.error, None);
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(world.mail.lock().steps.len(), 1 + 8);
    assert_eq!(world.change(CUTOVER).await.state, MigrationState::CutOver);
}

#[tokio::test(start_paused = true)]
async fn switch_that_keeps_killing_its_node_is_aborted() {
    let (world, mut node) = following().await;
    world.mail.lock().trouble = Some((Step::FinalDelta, Trouble::Hangs));
    world.request(CUTOVER).await;
    for _ in 0..ATTEMPTS_MAX {
        sleep(Duration::from_secs(1)).await;
        assert!(matches!(world.home().await, AccountHome::Switching(_)));
        node.kill();
        // A restarted node does not wait for its own lease.
        node = world.start_node("first");
    }
    let aborted = world.settled().await.aborted.unwrap();
    assert!(aborted.contains("interrupted"), "{aborted}");
    assert_eq!(world.home().await, at_backend());
}

#[tokio::test(start_paused = true)]
async fn node_that_shuts_down_hands_over_at_once() {
    let world = World::new().await;
    world.start().await;
    let (stop, shutdown) = ShutdownTrigger::new();
    let _first = world.start_node_until("first", shutdown);
    world.settled().await;
    let _second = world.start_node("second");
    sleep(LEASE * 2).await;
    assert_eq!(summary(&world).await.unwrap().node.unwrap(), "first");
    let began = Instant::now();
    stop.shut_down();
    assert_eq!(summary(&world).await.unwrap().node.unwrap(), "second");
    assert!(began.elapsed() < LEASE);
}

#[tokio::test(start_paused = true)]
async fn lease_that_nobody_renews_is_reported() {
    let (world, node) = following().await;
    assert!(!summary(&world).await.unwrap().is_abandoned);
    node.kill();
    sleep(Duration::from_secs(1)).await;
    let stored = world.cluster.get(MIGRATIONS, b"l".to_vec()).await.unwrap();
    let mut lease = LEASE_ROWS.decode(stored.as_deref()).unwrap().unwrap();
    lease.written.0 -= 120_000;
    let swap = LEASE_ROWS.compare_and_put(b"l", stored, &lease, None);
    assert!(swap.apply(&world.cluster).await.unwrap().is_written());
    let summary = summary(&world).await.unwrap();
    assert!(summary.is_abandoned && summary.node.is_none());
}

#[tokio::test(start_paused = true)]
async fn account_that_was_given_another_home_is_not_overwritten() {
    let (world, _node) = following().await;
    world.log_out();
    let account = world.cluster.account_by_id(world.account).await;
    let epoch = account.unwrap().unwrap().home_epoch;
    let set = meta_command::set_home(world.account, epoch, AccountHome::Here);
    world.cluster.write(set).await.unwrap().unwrap();
    sleep(FOLLOW_INTERVAL * 2).await;
    assert!(world.info().await.error.unwrap().contains("back end assignment was changed"));
    assert_eq!(world.mail.lock().steps, [Step::Sync]);
}

#[tokio::test(start_paused = true)]
async fn removed_account_leaves_nothing_behind() {
    let (world, _node) = following().await;
    let remove = meta_command::remove_account(world.user.clone());
    world.cluster.write(remove).await.unwrap().unwrap();
    sleep(FOLLOW_INTERVAL).await;
    assert_eq!(summary(&world).await, None);
    assert_eq!(world.admin.table.all().await.unwrap(), []);
    assert!(!world.mail.lock().has_checkpoint);
}

#[tokio::test(start_paused = true)]
async fn dry_run_and_refusals_change_nothing() {
    let (world, _node) = following().await;
    let before = world.admin.table.all().await.unwrap();
    let dry_run = AdminRequest::MigrationChange {
        users: vec![world.user.clone()],
        action: CUTOVER,
        dry_run: true,
    };
    assert_eq!(world.ask(dry_run).await.error, None);
    assert!(world.request(ROLLBACK).await.skipped);
    assert!(world.request(FINISH).await.skipped);
    let local = Address::parse("bob@example.org").unwrap();
    let unknown = world.start_of(&local, Some(PASSWORD)).await;
    assert!(unknown.error.is_some() && !unknown.skipped);
    let id = add_account(&world.cluster, &local, AccountHome::Here).await;
    assert!(world.start_of(&local, Some(PASSWORD)).await.skipped);
    assert_eq!(world.admin.table.all().await.unwrap(), before);
    assert!(!world.admin.is_migrating(id).await.unwrap());
    assert!(world.admin.is_migrating(world.account).await.unwrap());
    assert_eq!(world.admin.migrating().await.unwrap(), [world.account]);
}

#[tokio::test(start_paused = true)]
async fn back_end_is_in_use_until_the_migration_ends() {
    let (world, _node) = following().await;
    let user_of = |backend: &str| world.admin.migrating_from(backend.to_owned());
    world.change(CUTOVER).await;
    assert_eq!(user_of("old").await.unwrap(), Some(world.user.clone()));
    assert_eq!(user_of("other").await.unwrap(), None);
    world.change(FINISH).await;
    assert_eq!(user_of("old").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn cutover_names_the_colleagues_who_stay_at_the_back_end() {
    let (world, _node) = following().await;
    for (name, home) in [("bob", at_backend()), ("carol", AccountHome::Here)] {
        let user = Address::parse(&format!("{name}@example.org")).unwrap();
        add_account(&world.cluster, &user, home).await;
        world.mail.lock().colleagues.insert(user);
    }
    assert_eq!(exceptions::accept(&world, "sharing", false).await, None);
    let notes = world.change(CUTOVER).await.notes.concat();
    assert!(notes.ends_with("cut over too: bob@example.org"), "{notes}");
    assert!(world.change(ROLLBACK).await.notes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn cancelled_account_that_is_served_here_has_no_error_and_is_skipped() {
    let (world, _node) = following().await;
    world.log_out();
    world.mail.lock().trouble = Some((Step::Sync, Trouble::WrongPassword));
    world.start().await;
    assert!(world.settled().await.error.is_some());
    assert_eq!(world.change(MigrationAction::Cancel).await.error, None);
    assert!(!world.request(CUTOVER).await.skipped);
    let account = world.cluster.account_by_id(world.account).await;
    let epoch = account.unwrap().unwrap().home_epoch;
    let set = meta_command::set_home(world.account, epoch, AccountHome::Here);
    world.cluster.write(set).await.unwrap().unwrap();
    assert!(world.request(CUTOVER).await.skipped);
}

#[tokio::test(start_paused = true)]
async fn retained_mail_is_purged_only_by_finish() {
    for action in [ROLLBACK, FINISH] {
        let (world, _node) = following().await;
        world.change(CUTOVER).await;
        world.change(action).await;
        assert_eq!(world.mail.lock().is_purged, action == FINISH);
    }
}

#[test]
fn stored_values_of_version_0_are_readable() {
    let home = ExternalHome { backend: "old".to_owned(), login: None };
    let user = Address::parse("a@b.org").unwrap();
    let record = Migration {
        password: Some(BackendSecret::new("pw")),
        phase: Phase::CutOver { at: Timestamp(2), until: Timestamp(3) },
        request: Some(Request::Rollback { force: true }),
        ..Migration::new(AccountId(5), user, home, Timestamp(1))
    };
    let findings = Findings { failures: vec!["f".to_owned()], notes: vec!["n".to_owned()] };
    let lease = LeaseRecord {
        holder: Holder::Node("n1".to_owned()),
        nonce: 9,
        written: Timestamp(1),
        tally: Tally::default(),
    };
    let stored =
        [RECORD_ROWS.encode(&record), FINDINGS_ROWS.encode(&findings), LEASE_ROWS.encode(&lease)]
            .map(hex::encode);
    assert_eq!(
        stored,
        [
            "0005076140622e6f7267036f6c640001027077020406010201000000000200000000000000000000",
            "0001016601016e",
            "0000026e31090200000000000000"
        ]
    );
}
