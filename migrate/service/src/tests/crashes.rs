//! Every command, with every kind of node failure at each of its steps.

use std::time::Duration;

use mailrook_admin_api::{MigrationAction, MigrationState};
use mailrook_store_api::meta::AccountHome;
use tokio::time::sleep;

use super::{
    CUTOVER, FINISH, ROLLBACK, following,
    world::{Fault, at_backend},
};

/// Time for which a login waits for a switching account.
const LOGIN_WAIT: Duration = Duration::from_secs(30);

/// Runs `action` after `before`, once for each fault and point. Returns the number of points.
async fn survives_faults(
    before: Option<MigrationAction>,
    action: MigrationAction,
    (state, home): (MigrationState, AccountHome),
) -> u32 {
    for point in 0.. {
        for fault in Fault::ALL {
            let case = format!("{fault:?} at point {point}");
            let (world, first) = following().await;
            if let Some(before) = before {
                world.change(before).await;
            }
            let second = world.start_node("second");
            sleep(Duration::from_millis(300)).await;
            first.set_trap(point, fault);
            let mut info = world.change(action).await;
            let has_sprung = first.take_trap();
            if info.aborted.is_some() {
                // An error within a step aborts the command, and leaves the account in service.
                assert!(matches!(fault, Fault::StoreError), "{case}: {info:?}");
                let old_home = before.map_or(at_backend(), |_| AccountHome::Here);
                world.assert_intact(&old_home, &case).await;
                info = world.change(action).await;
            }
            assert_eq!(info.state, state, "{case}");
            world.assert_intact(&home, &case).await;

            // A frozen node wakes up meanwhile, and must not undo anything.
            sleep(Duration::from_secs(12)).await;
            assert_eq!(world.info().await.state, state, "{case}");
            world.assert_intact(&home, &case).await;
            let longest = world.mail.lock().longest_switch;
            assert!(longest < LOGIN_WAIT, "{case}: switching for {longest:?}");
            let record = world.admin.table.get(world.account).await.unwrap().unwrap();
            assert_eq!(record.password.is_none(), record.has_ended(), "{case}");
            first.kill();
            second.kill();
            if !has_sprung {
                return point;
            }
        }
    }
    unreachable!("a command has a finite number of steps")
}

#[tokio::test(start_paused = true)]
async fn cutover_survives_a_fault_at_every_step() {
    let end = (MigrationState::CutOver, AccountHome::Here);
    assert!(survives_faults(None, CUTOVER, end).await >= 20);
}

#[tokio::test(start_paused = true)]
async fn rollback_survives_a_fault_at_every_step() {
    let end = (MigrationState::RolledBack, at_backend());
    assert!(survives_faults(Some(CUTOVER), ROLLBACK, end).await >= 20);
}

#[tokio::test(start_paused = true)]
async fn finish_survives_a_fault_at_every_step() {
    let end = (MigrationState::Finished, AccountHome::Here);
    assert!(survives_faults(Some(CUTOVER), FINISH, end).await >= 10);
}

#[tokio::test(start_paused = true)]
async fn cancel_survives_a_fault_at_every_step() {
    let end = (MigrationState::Cancelled, at_backend());
    assert!(survives_faults(None, MigrationAction::Cancel, end).await >= 8);
}

#[tokio::test(start_paused = true)]
async fn cancel_during_a_cutover_wins_or_is_refused() {
    let mut ends = Vec::new();
    for delay_ms in (0..700).step_by(25) {
        let (world, node) = following().await;
        world.request(CUTOVER).await;
        sleep(Duration::from_millis(delay_ms)).await;
        let is_cancelled = world.request(MigrationAction::Cancel).await.error.is_none();
        let (state, home) = match is_cancelled {
            true => (MigrationState::Cancelled, at_backend()),
            false => (MigrationState::CutOver, AccountHome::Here),
        };
        assert_eq!(world.settled().await.state, state);
        world.assert_intact(&home, &format!("{delay_ms} ms")).await;
        ends.push(is_cancelled);
        node.kill();
    }
    assert!(ends.contains(&true) && ends.contains(&false));
}
