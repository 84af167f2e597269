//! Waits for migrations, and shows their progress.
//!
//! Migrations run in the cluster, independently of this command. The wait survives a restart of
//! the node, and Ctrl-C stops only the wait.

use std::{
    io::{self, IsTerminal, Write},
    time::Duration,
};

use mailrook_admin_api::{AdminClient, MigrationInfo};
use mailrook_types::Address;
use tokio::time::{Instant, sleep};

use super::{
    report::Report,
    status::{fetch, progress_line},
};
use crate::{CliError, Context};

/// Initial polling interval. It grows to at most a twentieth of the elapsed time.
const POLL_INTERVAL_FIRST: Duration = Duration::from_millis(10);

/// Pause between two polls in a long wait.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time without a response after which the command stops waiting. It covers a node restart.
const UNREACHABLE_MAX: Duration = Duration::from_secs(120);

/// Adds the state of the migrations to `report`, after waiting for their results unless `no_wait`
/// is set.
pub(super) async fn complete(
    report: &mut Report,
    client: &AdminClient,
    no_wait: bool,
    context: &Context,
) -> Result<(), CliError> {
    let users = report.accepted();
    if no_wait {
        report.set_migrations(fetch(client, &users).await?);
        return Ok(());
    }
    let shows_progress = !context.output.is_json() && io::stderr().is_terminal();
    let show = |line: &str| {
        if shows_progress {
            let _ = write!(io::stderr(), "\r\x1b[K{line}");
        }
    };
    let poll = async |users: &[Address]| fetch(client, users).await;
    let settled = tokio::select! {
        settled = until_settled(users, poll, &show) => settled,
        Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted(
            "stopped waiting; the migrations continue: see `mailrook migrate status`".to_owned(),
        )),
    };
    show("");
    report.set_migrations(settled?);
    Ok(())
}

async fn until_settled(
    mut users: Vec<Address>,
    poll: impl AsyncFn(&[Address]) -> Result<Vec<MigrationInfo>, CliError>,
    show: &impl Fn(&str),
) -> Result<Vec<MigrationInfo>, CliError> {
    let mut all: Vec<MigrationInfo> = Vec::new();
    let started = Instant::now();
    let mut responded = started;
    while !users.is_empty() {
        let began = Instant::now();
        match poll(&users).await {
            Ok(migrations) => {
                responded = Instant::now();
                all.retain(|migration| !migration.pending);
                all.extend(migrations);
                let pending = all.iter().filter(|migration| migration.pending);
                users = pending.map(|migration| migration.user.clone()).collect();
                show(&progress_line(&all));
            }
            Err(CliError::Unreachable(error)) if responded.elapsed() >= UNREACHABLE_MAX => {
                return Err(CliError::Unreachable(format!(
                    "{error}; the migrations continue: run `mailrook migrate status` on any node"
                )));
            }
            Err(CliError::Unreachable(_)) => show("The server does not respond; retrying."),
            Err(error) => return Err(error),
        }
        if !users.is_empty() {
            let pause = (started.elapsed() / 20).clamp(POLL_INTERVAL_FIRST, POLL_INTERVAL);
            // Polling thousands of accounts must not keep the server busy.
            sleep((began.elapsed() * 4).clamp(pause, UNREACHABLE_MAX / 4)).await;
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::{super::status::tests::migration, *};

    #[tokio::test(start_paused = true)]
    async fn wait_survives_a_restart_and_polls_only_pending_accounts() {
        let polls = Cell::new(0);
        let poll = async |users: &[Address]| {
            polls.set(polls.get() + 1);
            let slow = |pending| MigrationInfo { pending, ..migration("b") };
            match (polls.get(), users.len()) {
                (1, 2) => Ok(vec![migration("a"), slow(true)]),
                (2..=9, 1) => Err(CliError::Unreachable("restarting".to_owned())),
                (10, 1) => Ok(vec![slow(false)]),
                other => panic!("unexpected poll {other:?}"),
            }
        };
        let users = vec![migration("a").user, migration("b").user];
        let settled = until_settled(users, poll, &|_| {}).await.unwrap();
        assert_eq!(settled, [migration("a"), migration("b")]);
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_soon_after_a_quick_migration() {
        let start = Instant::now();
        let poll = async |_: &[Address]| {
            Ok(vec![MigrationInfo {
                pending: start.elapsed() < Duration::from_millis(410),
                ..migration("a")
            }])
        };
        let users = vec![migration("a").user];
        until_settled(users, poll, &|_| {}).await.unwrap();
        assert!(start.elapsed() < Duration::from_millis(440));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_if_the_server_stays_down() {
        let poll = async |_: &[Address]| Err(CliError::Unreachable("down".to_owned()));
        let result = until_settled(vec![migration("a").user], poll, &|_| {}).await;
        assert!(matches!(result, Err(CliError::Unreachable(_))));
    }
}
