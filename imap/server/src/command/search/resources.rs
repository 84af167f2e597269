//! Resource limits for SEARCH, SORT and THREAD: memory, and time spent on I/O threads.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_store_api::message_scan::{ScanError, SearchJob, SearchJobResult, SearchPool};
use tokio::sync::Semaphore;

use crate::{
    MailAccessContext,
    command_result::{CommandError, MAILBOX_GONE, TaggedResponse},
};

/// Memory budget in KiB for messages held by all searches in this process. A message larger than
/// the budget is searched by itself.
pub(crate) const SEARCH_MEMORY_KIB: u32 = 256 << 10;

/// Number of attempts to submit a job while the blocking pool is overloaded.
const POOL_TRIES: u32 = 100;

/// Delay between attempts to submit a job to the blocking pool.
const POOL_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of messages that one search has on the blocking pool at a time, for fairness.
const POOL_JOBS_MAX: usize = 8;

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
    Err(too_many_searches())
}

fn too_many_searches() -> CommandError {
    let reply = TaggedResponse::no("too many concurrent searches, try again later");
    reply.with_code(ImapResponseCode::Unavailable).into()
}

impl From<ScanError> for CommandError {
    fn from(error: ScanError) -> CommandError {
        match error {
            ScanError::Store(error) => error.into(),
            ScanError::MailboxGone => MAILBOX_GONE,
            ScanError::Overloaded => too_many_searches(),
        }
    }
}

/// One search's share of the blocking pool.
pub(super) struct PoolShare<'a> {
    context: &'a MailAccessContext,
    /// Free slots. The semaphore is never closed.
    slots: Semaphore,
}

impl PoolShare<'_> {
    pub(super) fn new(context: &MailAccessContext) -> PoolShare<'_> {
        PoolShare {
            context,
            slots: Semaphore::new(POOL_JOBS_MAX),
        }
    }
}

impl SearchPool for PoolShare<'_> {
    fn run(&self, job: SearchJob) -> BoxFuture<'_, Result<SearchJobResult, ScanError>> {
        Box::pin(async move {
            let _slot = self.slots.acquire().await;
            let result = run_on_blocking_pool(self.context, job, SearchJob::run).await;
            result.map_err(|_| ScanError::Overloaded)
        })
    }
}
