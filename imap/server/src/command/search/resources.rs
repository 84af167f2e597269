//! Resource limits for SEARCH, SORT and THREAD: time spent on I/O threads.

use std::{sync::Arc, time::Duration};

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_message_scan::ScanError;
use mailrook_types::AccountId;

use crate::{
    MailAccessContext,
    command_result::{CommandError, MAILBOX_GONE, TaggedResponse},
};

/// Number of attempts to submit a job while the blocking pool is overloaded.
const POOL_TRIES: u32 = 100;

/// Delay between attempts to submit a job to the blocking pool.
const POOL_PAUSE: Duration = Duration::from_millis(100);

/// Runs a computation over `len` bytes of an account's mail on the blocking pool, so that it does
/// not stall the I/O threads.
pub(crate) async fn run_on_blocking_pool<W, R>(
    context: &MailAccessContext,
    account: AccountId,
    len: usize,
    work: W,
    run: impl Fn(&W) -> R + Copy + Send + 'static,
) -> Result<R, CommandError>
where
    W: Send + Sync + 'static,
    R: Send + 'static,
{
    let pool = context.blocking_pool.for_account(account);
    let work = Arc::new(work);
    for _ in 0..POOL_TRIES {
        let job = Arc::clone(&work);
        if let Ok(done) = pool.run_sized(len, move || run(&job)).await {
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
