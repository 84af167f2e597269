//! Limit on the wait for a busy shard, for work that must end before a lease or a key expires.

use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs `work`, whose store calls are not extended beyond `limit` from now. Each call keeps its
/// normal timeout. Tasks that `work` spawns are not limited.
pub fn with_busy_wait_limit<F: Future>(
    limit: Duration,
    work: F,
) -> impl Future<Output = F::Output> {
    DEADLINE.scope(clamp_busy_wait(Instant::now() + limit), work)
}

/// Returns the earlier of `deadline` and the current task's limit.
pub fn clamp_busy_wait(deadline: Instant) -> Instant {
    DEADLINE.try_with(|limit| deadline.min(*limit)).unwrap_or(deadline)
}
