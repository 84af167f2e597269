//! Progress responses for long-running commands (RFC 9585), so that middleboxes do not drop the
//! connection as idle.

use std::{
    pin::pin,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use mailrook_imap_proto::{
    command::Tag,
    response::{ImapResponseCode, ResponseStatus},
    writer::ImapResponseWriter,
};
use tokio::time::timeout;

use crate::{MailAccessContext, buffered_stream::BufferedStream, command_result::CommandError};

/// Progress of a command.
#[derive(Debug)]
pub(crate) struct Progress {
    interval: Duration,
    done: AtomicU32,
    total: AtomicU32,
}

impl Progress {
    pub(crate) fn new(context: &MailAccessContext) -> Progress {
        Progress {
            interval: context.settings.progress_interval,
            done: AtomicU32::new(0),
            total: AtomicU32::new(0),
        }
    }

    /// Sets the finished and the total amount of work.
    pub(crate) fn update(&self, done: u64, of: u64) {
        let saturated = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        self.total.store(saturated(of), Ordering::Relaxed);
        self.done.store(saturated(done), Ordering::Relaxed);
    }

    /// Waits for `work`, and sends progress responses meanwhile.
    pub(crate) async fn report_while<T>(
        &self,
        stream: &mut BufferedStream,
        tag: &Tag,
        work: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        let mut work = pin!(work);
        loop {
            if let Ok(done) = timeout(self.interval, &mut work).await {
                return Ok(done);
            }
            let (done, of) = (
                self.done.load(Ordering::Relaxed),
                self.total.load(Ordering::Relaxed),
            );
            let code = ImapResponseCode::InProgress {
                tag: tag.clone(),
                // RFC 9585 §4: the finished amount must be less than the total.
                progress: (done < of).then_some((done, of)),
            };
            ImapResponseWriter::new(stream.output(), false).untagged(
                ResponseStatus::Ok,
                Some(&code),
                "still in progress",
            );
            stream.flush().await?;
        }
    }
}
