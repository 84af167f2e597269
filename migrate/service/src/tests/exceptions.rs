//! Storage and lifetime of `--exclude`, `--accept` and `--no-training`.

use mailrook_admin_api::{
    AdminRequest, MigrationAccount, MigrationAction, MigrationExceptions, MigrationState, Secret,
};
use mailrook_migrate_sync::Exceptions;

use super::{
    CUTOVER, FINISH, following,
    world::{PASSWORD, Trouble, World},
};
use crate::{engine::Step, table::EXCEPTIONS_ROWS};

/// Runs `start --accept`, and returns its refusal.
pub(super) async fn accept(world: &World, item: &str, clear: bool) -> Option<String> {
    let account = MigrationAccount {
        user: world.user.clone(),
        login: None,
        password: None,
        exceptions: MigrationExceptions {
            exclude: Vec::new(),
            accept: vec![item.to_owned()],
            clear,
            no_training: false,
        },
    };
    let call = AdminRequest::migration_start(vec![account], false, false);
    let outcome = world.ask(call.request).await;
    world.settled().await;
    outcome.error
}

#[tokio::test(start_paused = true)]
async fn accepted_item_lasts_until_it_is_cleared_or_the_migration_ends() {
    let (world, _node) = following().await;
    world.mail.lock().trouble = Some((Step::FinalDelta, Trouble::BadMessage));
    assert!(accept(&world, "7", false).await.unwrap().contains("such as"));
    for (clear, state) in [(true, MigrationState::Following), (false, MigrationState::CutOver)] {
        assert_eq!(accept(&world, "UID 7 in INBOX", false).await, None);
        assert_eq!(accept(&world, "UID 8 in INBOX", clear).await, None);
        assert_eq!(world.change(CUTOVER).await.state, state);
    }
    world.change(FINISH).await;
    let stored = world.admin.table.exceptions(world.account).await.unwrap();
    assert_eq!(stored, Exceptions::default());
}

#[tokio::test(start_paused = true)]
async fn removal_is_accepted_for_one_pass() {
    let (world, _node) = following().await;
    assert_eq!(accept(&world, "removal", false).await, None);
    assert!(world.mail.lock().exceptions.accepts_removal);
    world.change(CUTOVER).await;
    assert!(!world.mail.lock().exceptions.accepts_removal);
}

#[tokio::test(start_paused = true)]
async fn initial_copy_trains_the_spam_filter_unless_told_not_to() {
    for no_training in [false, true] {
        let world = World::new().await;
        let account = MigrationAccount {
            user: world.user.clone(),
            login: None,
            password: Some(Secret::new(PASSWORD.to_owned())),
            exceptions: MigrationExceptions { no_training, ..MigrationExceptions::default() },
        };
        let call = AdminRequest::migration_start(vec![account], false, false);
        assert_eq!(world.ask(call.request).await.error, None);
        // A repeated `start` keeps the choice.
        assert_eq!(world.start().await.error, None);
        let _node = world.start_node("first");
        world.settled().await;
        assert_eq!(world.change(CUTOVER).await.state, MigrationState::CutOver);
        assert_eq!(world.mail.lock().trainings, u32::from(!no_training));
    }
}

#[test]
fn stored_exceptions_keep_their_format() {
    let mut exceptions = Exceptions::default();
    exceptions.exclude("A").unwrap();
    exceptions.accept("folder \"B\"").unwrap();
    exceptions.accept("removal").unwrap();
    assert_eq!(EXCEPTIONS_ROWS.encode(&exceptions), b"\x00\x01\x01A\x01\x08folder B\x01\x00");
}

#[tokio::test(start_paused = true)]
async fn large_loss_is_purged_only_with_consent() {
    let forced = MigrationAction::Finish { force: true };
    for (accepted, planned, done) in [(6, "delete 6", "deleted 6"), (2, "keep 6", "kept 6")] {
        let (world, _node) = following().await;
        // The consent does not cover what earlier passes have removed.
        world.mail.lock().retained.lost = 6 - accepted;
        world.mail.lock().removals = accepted;
        assert_eq!(accept(&world, "removal", false).await, None);
        world.mail.lock().retained.messages = 6;
        world.change(CUTOVER).await;
        let dry_run = AdminRequest::migration_change(vec![world.user.clone()], forced, true);
        let preview = world.ask(dry_run.request).await.preview.unwrap();
        assert!(preview.notes[0].contains(planned));
        let info = world.change(forced).await;
        assert_eq!(info.state, MigrationState::Finished);
        assert!(info.notes.concat().contains(done));
        assert_eq!(world.mail.lock().is_purged, accepted == 6);
    }
}
