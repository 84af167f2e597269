//! Retries of requests that fail while a group elects its leader.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Repeats `attempt` for `retry_for`, while its error `is_temporary`. Returns the last result.
pub(crate) async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    retry_for: Duration,
    is_temporary: impl Fn(&E) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    let end = Instant::now() + retry_for;
    loop {
        match attempt().await {
            Err(error) if is_temporary(&error) && Instant::now() < end => {}
            result => return result,
        }
        sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_outlast_an_election_but_not_a_lost_quorum() {
        for (error, failing_seconds, expected) in [
            ("no leader", 2, (Ok(()), 2)),
            ("no leader", 60, (Err("no leader"), 3)),
            ("damaged", 2, (Err("damaged"), 0)),
        ] {
            let begun = Instant::now();
            let attempt = || async move {
                if begun.elapsed().as_secs() < failing_seconds { Err(error) } else { Ok(()) }
            };
            let result = retry(Duration::from_secs(3), |it| *it == "no leader", attempt).await;
            assert_eq!((result, begun.elapsed().as_secs()), expected);
        }
    }
}
