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

use crate::{buffered_stream::BufferedStream, command_result::CommandError, session::ImapSession};

/// Progress of a command.
#[derive(Debug)]
pub(crate) struct Progress {
    interval: Duration,
    /// True if the responses omit the INPROGRESS code.
    is_hidden: bool,
    done: AtomicU32,
    total: AtomicU32,
}

impl Progress {
    pub(crate) fn new(session: &ImapSession) -> Progress {
        Progress {
            interval: session.context.settings.progress_interval,
            is_hidden: session.profile.hides("INPROGRESS"),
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
            let (done, of) =
                (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed));
            let code = ImapResponseCode::InProgress {
                tag: tag.clone(),
                // RFC 9585 §4: the finished amount must be less than the total.
                progress: (done < of).then_some((done, of)),
            };
            ImapResponseWriter::new(stream.output(), false).untagged(
                ResponseStatus::Ok,
                (!self.is_hidden).then_some(&code),
                "still in progress",
            );
            stream.flush().await?;
        }
    }
}
