//! Resource limits for SEARCH, SORT and THREAD: memory, and time spent on I/O threads.

use std::{sync::Arc, time::Duration};

use mailrook_imap_proto::response::ImapResponseCode;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    MailAccessContext,
    command_result::{CommandError, TaggedResponse},
};

/// Memory budget in KiB for messages held by all searches in this process. A message larger than
/// the budget is searched by itself.
pub(crate) const SEARCH_MEMORY_KIB: u32 = 256 << 10;

/// Number of attempts to submit a job while the blocking pool is overloaded.
const POOL_TRIES: u32 = 100;

/// Delay between attempts to submit a job to the blocking pool.
const POOL_PAUSE: Duration = Duration::from_millis(100);

/// Runs a computation on the blocking pool, so that it does not stall the I/O threads.
pub(crate) async fn run_on_blocking_pool<W, R>(
    context: &MailAccessContext,
    work: W,
    run: impl Fn(&W) -> R + Copy + Send + 'static,
) -> Result<R, CommandError>
where
    W: Send + Sync + 'static,
    R: Send + 'static,
{
    let work = Arc::new(work);
    for _ in 0..POOL_TRIES {
        let job = Arc::clone(&work);
        if let Ok(done) = context.blocking_pool.run(move || run(&job)).await {
            return Ok(done);
        }
        tokio::time::sleep(POOL_PAUSE).await;
    }
    let reply = TaggedResponse::no("too many concurrent searches, try again later");
    Err(reply.with_code(ImapResponseCode::Unavailable).into())
}

/// Acquires `len` bytes of the search memory budget. Callers must not already hold any, or they
/// could deadlock.
pub(crate) async fn acquire_search_memory(
    context: &MailAccessContext,
    len: usize,
) -> Result<OwnedSemaphorePermit, CommandError> {
    let units = u32::try_from(len.div_ceil(1 << 10)).unwrap_or(u32::MAX);
    // The semaphore lives as long as the process, and is never closed.
    Arc::clone(&context.search_memory)
        .acquire_many_owned(units.min(SEARCH_MEMORY_KIB))
        .await
        .map_err(|_| CommandError::CloseSession("server shutting down, please reconnect"))
}
