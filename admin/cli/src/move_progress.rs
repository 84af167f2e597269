//! Waits for account moves, and shows their progress.
//!
//! Moves run independently of this command. If the server is briefly unresponsive, because a node
//! died or leaders changed, both the moves and the wait continue. Ctrl-C stops only the wait.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
    time::Duration,
};

use mailrook_admin_api::{
    AccountMoveInfo, AccountMoveRequest, AdminClient, AdminClientError, AdminRequest,
};
use tokio::time::Instant;

use super::{CliError, moves::AT_ONCE};

/// Polling interval for the progress of moves.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// Time without a response after which the command stops waiting. It covers a node restart, and is
/// shorter than the retention of move records.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Retry interval while the server does not respond.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Waits until all requested moves have finished, and returns their results.
pub(super) async fn wait(
    client: &AdminClient,
    asked: &[AccountMoveRequest],
    shows: bool,
) -> Result<Vec<AccountMoveInfo>, CliError> {
    let look = async |ids: &[u64]| {
        let (moves, paused, _) = client.send(AdminRequest::move_show(ids.to_vec())).await?;
        Ok((moves, paused))
    };
    let interrupted = async {
        if tokio::signal::ctrl_c().await.is_err() {
            // Without a signal handler, Ctrl-C terminates the process as usual.
            std::future::pending::<()>().await;
        }
    };
    wait_unless(interrupted, until_settled(look, asked, shows)).await
}

async fn wait_unless(
    interrupted: impl Future<Output = ()>,
    settled: impl Future<Output = Result<Vec<AccountMoveInfo>, CliError>>,
) -> Result<Vec<AccountMoveInfo>, CliError> {
    tokio::select! {
        biased;
        settled = settled => settled,
        () = interrupted => Err(CliError::Interrupted(
            "stopped waiting; the moves continue: `mailrook cluster move list` shows them, \
             `mailrook cluster move cancel` cancels them"
                .to_owned(),
        )),
    }
}

/// Polls the unfinished moves by calling `look`, in batches of the maximum request size, until all
/// have finished.
async fn until_settled(
    look: impl AsyncFn(&[u64]) -> Result<(Vec<AccountMoveInfo>, bool), AdminClientError>,
    asked: &[AccountMoveRequest],
    shows: bool,
) -> Result<Vec<AccountMoveInfo>, CliError> {
    let ids: BTreeSet<u64> = asked.iter().filter_map(|of| of.id).collect();
    let mut left: Vec<u64> = ids.into_iter().collect();
    let mut settled: Vec<AccountMoveInfo> = Vec::new();
    let with_id = asked.iter().filter(|of| of.id.is_some());
    let all: u64 = with_id.map(|of| of.messages).sum();
    let (mut bar, mut told) = (ProgressBar::new(shows), false);
    while !left.is_empty() {
        let (mut under_way, mut still, mut rests) = (0, Vec::new(), false);
        for ids in left.chunks(AT_ONCE) {
            let (moves, all_rest) = patiently(&look, ids, &mut bar).await?;
            rests |= all_rest || moves.iter().any(|info| info.paused && !info.settled);
            for info in moves {
                if info.settled {
                    settled.push(info);
                } else {
                    under_way += info.messages;
                    still.push(info.id);
                }
            }
        }
        left = still;
        if rests && !left.is_empty() && !told {
            told = true;
            bar.say(
                "the moves are paused until `mailrook cluster move resume`; Ctrl-C stops waiting \
             without cancelling them",
            );
        }
        let copied = settled.iter().map(|info| info.messages).sum::<u64>() + under_way;
        bar.show(settled.len(), settled.len() + left.len(), copied, all);
        if !left.is_empty() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
    bar.end();
    settled.sort_by_key(|info| info.id);
    Ok(settled)
}

/// Fetches the state of moves, retrying for up to `SILENCE_MAX` while the server is unreachable or
/// unavailable.
async fn patiently(
    look: &impl AsyncFn(&[u64]) -> Result<(Vec<AccountMoveInfo>, bool), AdminClientError>,
    ids: &[u64],
    bar: &mut ProgressBar,
) -> Result<(Vec<AccountMoveInfo>, bool), CliError> {
    let (begun, mut told) = (Instant::now(), false);
    loop {
        let error = match look(ids).await {
            Ok(progress) => return Ok(progress),
            Err(error @ AdminClientError::Refused(_)) => return Err(error.into()),
            Err(error) => error,
        };
        if begun.elapsed() >= SILENCE_MAX {
            return Err(CliError::Unreachable(format!(
                "{error}; the moves continue in the background: run `mailrook cluster move list` \
                 on any node to see them"
            )));
        }
        if !told {
            told = true;
            bar.say(&format!(
                "{error}; the moves continue in the background. Retrying for up to {} s",
                SILENCE_MAX.as_secs()
            ));
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

/// Progress bar on a terminal.
struct ProgressBar {
    shows: bool,
}

/// Width of the bar in characters.
const BAR_CHARS: usize = 30;

impl ProgressBar {
    fn new(shows: bool) -> ProgressBar {
        let shows = shows && io::stderr().is_terminal();
        ProgressBar { shows }
    }

    fn show(&mut self, arrived: usize, of: usize, messages: u64, all: u64) {
        if self.shows {
            // Errors in writing the progress line are ignored.
            let _ = write!(io::stderr(), "\r\x1b[K{}", bar_text(arrived, of, messages, all));
        }
    }

    /// Clears the bar and prints a message in its place.
    fn say(&mut self, text: &str) {
        self.end();
        let _ = writeln!(io::stderr(), "{text}");
    }

    fn end(&mut self) {
        if self.shows {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

fn bar_text(arrived: usize, of: usize, messages: u64, all: u64) -> String {
    // The count can exceed the total: messages that change or arrive during the move are copied
    // too.
    let (messages, all) = (messages.min(all), all.max(1));
    let full = usize::try_from(messages * BAR_CHARS as u64 / all).unwrap_or(BAR_CHARS);
    let full = if arrived == of { BAR_CHARS } else { full };
    format!(
        "[{}{}] {arrived} of {of} accounts, {messages} of {all} messages",
        "#".repeat(full),
        ".".repeat(BAR_CHARS - full)
    )
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use mailrook_admin_api::AccountMoveRequestOutcome;
    use mailrook_types::Address;

    use super::*;

    fn asked(ids: std::ops::Range<u64>) -> Vec<AccountMoveRequest> {
        let one = |id| AccountMoveRequest {
            user: Address::parse(&format!("u{id}@example.org")).unwrap(),
            from: 1,
            to: 2,
            outcome: AccountMoveRequestOutcome::Asked,
            id: Some(id),
            messages: 1,
            bytes: 1,
            why: None,
        };
        ids.map(one).collect()
    }

    fn shown(ids: &[u64], settled: bool) -> Result<(Vec<AccountMoveInfo>, bool), AdminClientError> {
        let info = |id: &u64| AccountMoveInfo {
            id: *id,
            user: format!("u{id}@example.org"),
            from: 1,
            to: 2,
            state: if settled { "moved" } else { "copying" }.to_owned(),
            cause: None,
            settled,
            messages: 1,
            bytes: 1,
            pause_ms: 1,
            paused: false,
            asked: String::new(),
            changed: String::new(),
        };
        Ok((ids.iter().map(info).collect(), false))
    }

    fn away() -> AdminClientError {
        AdminClientError::Unavailable("no leader".to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_is_away_for_a_minute_is_waited_for() {
        let begun = Instant::now();
        let looks = RefCell::new(Vec::new());
        let look = async |ids: &[u64]| {
            looks.borrow_mut().push(ids.len());
            match begun.elapsed().as_secs() {
                0 => shown(ids, false),
                1..60 => Err(away()),
                _ => shown(ids, true),
            }
        };
        let all = asked(1..1_501);
        let settled = until_settled(&look, &all, false).await.unwrap();
        assert_eq!(settled.len(), 1_500);
        // The moves are polled in batches of the maximum request size.
        let looks = looks.into_inner();
        assert_eq!((looks[0], looks[1]), (1_000, 500));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_stays_away_is_not_waited_for_for_ever() {
        let begun = Instant::now();
        let look = async |_: &[u64]| Err(away());
        let error = until_settled(look, &asked(1..2), false).await.unwrap_err();
        let text = "no leader; the moves continue in the background: ";
        assert!(error.to_string().starts_with(text), "{error}");
        assert!(begun.elapsed() <= SILENCE_MAX + RETRY_EVERY);
        // A refusal is permanent, so it is not retried.
        let begun = Instant::now();
        let look = async |_: &[u64]| Err(AdminClientError::Refused("no".to_owned()));
        let error = until_settled(look, &asked(1..2), false).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), begun.elapsed()), ("no", Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn who_ends_the_waiting_is_told_that_the_moves_go_on() {
        let look = async |ids: &[u64]| shown(ids, false);
        let interrupted = tokio::time::sleep(Duration::from_secs(5));
        let all = asked(1..2);
        let waited = wait_unless(interrupted, until_settled(look, &all, false)).await;
        let error = waited.unwrap_err();
        assert!(error.to_string().contains("the moves continue"), "{error}");
        assert!(matches!(error, CliError::Interrupted(_)));
    }

    #[test]
    fn a_bar_is_never_too_full() {
        assert!(bar_text(0, 2, 0, 0).starts_with("[......"));
        assert!(bar_text(0, 2, 900, 100).contains("100 of 100 messages"));
        assert!(bar_text(2, 2, 0, 0).starts_with(&format!("[{}]", "#".repeat(BAR_CHARS))));
    }
}
