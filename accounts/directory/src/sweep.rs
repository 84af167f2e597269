//! Work on many accounts at once, which an unreachable shard delays only briefly.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use mailrook_store_api::{StoreError, meta::AccountRecord};
use mailrook_types::ShardId;
use thiserror::Error;
use tokio::time::timeout;

/// Timeout for a quick request about one account: longer than a failover, shorter than the store's
/// deadline.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent requests to the store.
pub const CONCURRENCY: usize = 32;

/// Number of timeouts after which a shard's other accounts on the page are not tried. A single
/// timeout may be due to the account, which may be moving.
const SHARD_TIMEOUTS_MAX: usize = 3;

/// Failure of a sweep, or of its work on one account.
#[derive(Debug, Error)]
pub enum SweepError {
    /// A call to the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A change was refused.
    #[error("{0}")]
    Refused(String),
    /// Any other temporary failure.
    #[error("{0}")]
    Unavailable(String),
}

/// Visits each account as a task of [`run_on_shards`].
pub fn visit_accounts<'a, T: Send + 'a, E: From<SweepError> + Send + 'a, F>(
    records: &'a [AccountRecord],
    each_max: Duration,
    visit: impl Fn(&'a AccountRecord) -> F,
) -> BoxFuture<'a, Vec<Result<T, E>>>
where
    F: Future<Output = Result<T, E>> + Send + 'a,
{
    let tasks = records.iter().map(|record| (record.shard, visit(record).boxed()));
    Box::pin(run_on_shards(tasks.collect(), each_max))
}

/// Work for one account, with the shard that it waits for.
pub type ShardTask<'a, T, E = SweepError> = (ShardId, BoxFuture<'a, Result<T, E>>);

/// Runs tasks concurrently, and returns their results in order. An unreachable shard costs about
/// one timeout, however many tasks it has.
pub async fn run_on_shards<T: Send, E: From<SweepError>>(
    tasks: Vec<ShardTask<'_, T, E>>,
    each_max: Duration,
) -> Vec<Result<T, E>> {
    let silent = |shard| E::from(SweepError::Unavailable(format!("shard {shard} does not answer")));
    let mut timeouts: BTreeMap<ShardId, usize> = BTreeMap::new();
    let mut results = BTreeMap::new();
    let mut waiting = tasks.into_iter().enumerate();
    let mut running = stream::FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENCY
            && let Some((at, (shard, task))) = waiting.next()
        {
            if timeouts.get(&shard).copied().unwrap_or(0) >= SHARD_TIMEOUTS_MAX {
                results.insert(at, Err(silent(shard)));
            } else {
                running.push(async move { (at, shard, timeout(each_max, task).await) });
            }
        }
        let Some((at, shard, result)) = running.next().await else {
            return results.into_values().collect();
        };
        *timeouts.entry(shard).or_default() += usize::from(result.is_err());
        results.insert(at, result.unwrap_or_else(|_| Err(silent(shard))));
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_shard_costs_one_timeout_and_fails_only_its_accounts() {
        let task = |number: u32| -> ShardTask<'static, u32> {
            let work = async move {
                if number % 4 == 1 {
                    pending::<()>().await;
                }
                sleep(Duration::from_millis(50)).await;
                Ok(number)
            };
            (ShardId(number % 4), Box::pin(work))
        };
        let started = Instant::now();
        let results = run_on_shards((0..500).map(task).collect(), READ_TIMEOUT).await;
        assert!(started.elapsed() < READ_TIMEOUT * 2);
        let found: Vec<_> = results.into_iter().map(Result::ok).collect();
        let expected: Vec<_> = (0..500).map(|n| (n % 4 != 1).then_some(n)).collect();
        assert_eq!(found, expected);
    }
}
