//! Downloading of messages in batches, so that the store writes one while the next arrives.
//!
//! All messages are requested at once. If that fails, or leaves some out, the affected messages are
//! fetched one at a time, so that one bad message does not fail the others.

use std::time::Duration;

use mailrook_imap_client::{ClientError, FetchItems, FetchedMessage, RESPONSE_BYTES_MAX};
use mailrook_migrate_mailbox::{BATCH_BYTES, BATCH_MESSAGES};
use mailrook_pacing::BytePacer;
use mailrook_types::{Uid, UidSet};
use tokio::{sync::mpsc, time::Instant};

use crate::{
    error::Fault,
    placeholders::is_placeholder,
    remote::{Attempts, Remote, imap},
};

/// Age at which a batch is passed on even if it is not full, so that a slow copy makes progress.
const BATCH_AGE_MAX: Duration = Duration::from_secs(2);

/// Downloaded messages, each with a body, and failures with their reasons.
#[derive(Default)]
pub(crate) struct Batch {
    pub messages: Vec<FetchedMessage>,
    pub failures: Vec<(Uid, String)>,
}

/// Downloads `uids` of the open folder into `batches`. Messages that were expunged meanwhile are
/// left out.
pub(crate) async fn download(
    remote: &mut Remote,
    uids: UidSet,
    rate: &BytePacer,
    batches: mpsc::Sender<Batch>,
) -> Result<(), Fault> {
    let mut download = Download {
        todo: uids,
        rate,
        batches,
        batch: Batch::default(),
        bytes: 0,
        started: Instant::now(),
    };
    let result = download.run(remote).await;
    download.flush().await;
    result
}

struct Download<'a> {
    todo: UidSet,
    rate: &'a BytePacer,
    batches: mpsc::Sender<Batch>,
    batch: Batch,
    bytes: usize,
    started: Instant,
}

impl Download<'_> {
    async fn run(&mut self, remote: &mut Remote) -> Result<(), Fault> {
        while !self.todo.is_empty() {
            let result = self.fetch(remote, self.todo.clone()).await?;
            if self.todo.is_empty() {
                break;
            }
            let is_cut_off = !remote.is_connected();
            self.todo = self.todo.intersection(&imap!(remote, client => client.uids())?);
            let suspects = match result {
                Err(_) if is_cut_off => self.todo.first().into_iter().collect(),
                _ => self.todo.clone(),
            };
            for (first, last) in Vec::<(u32, u32)>::from(suspects) {
                for uid in (first..=last).filter_map(Uid::new) {
                    self.fetch_singly(remote, uid).await?;
                }
            }
        }
        Ok(())
    }

    async fn fetch_singly(&mut self, remote: &mut Remote, uid: Uid) -> Result<(), Fault> {
        let result = self.fetch(remote, UidSet::from_range(uid..=uid)).await?;
        if self.todo.remove(uid) {
            let reason = match result {
                Ok(()) => "the old server returns no content".to_owned(),
                Err(error) => error.to_string(),
            };
            self.batch.failures.push((uid, reason));
            self.flush_if_full().await;
        }
        Ok(())
    }

    /// Fetches `uids`, and continues after each pause that the server asks for.
    async fn fetch(
        &mut self,
        remote: &mut Remote,
        mut uids: UidSet,
    ) -> Result<Result<(), ClientError>, Fault> {
        let mut attempts = Attempts::new(0);
        loop {
            if self.batches.is_closed() {
                return Err(Fault::Item("the download was cancelled".to_owned()));
            }
            let client = remote.client().await?;
            let result: Result<(), ClientError> = async {
                let mut fetch = client.fetch(&uids, FetchItems::MESSAGE).await?;
                while !self.batches.is_closed()
                    && let Some(message) = fetch.next().await?
                {
                    self.accept(message).await;
                }
                Ok(())
            }
            .await;
            let Err(throttled @ ClientError::Throttled { .. }) = result else {
                return Ok(result);
            };
            let left = uids.intersection(&self.todo);
            if left.is_empty() {
                return Ok(Ok(()));
            } else if left != uids {
                attempts = Attempts::new(0);
            }
            uids = left;
            self.flush().await;
            attempts.retry(throttled).await?;
        }
    }

    async fn accept(&mut self, message: FetchedMessage) {
        let size = message.body.as_ref().map_or(0, Vec::len);
        if message.too_large {
            self.todo.remove(message.uid);
            let reason = format!("the message is larger than {} MiB", RESPONSE_BYTES_MAX >> 20);
            self.batch.failures.push((message.uid, reason));
        } else if size > 0 && !message.body.as_deref().is_some_and(is_placeholder) {
            self.todo.remove(message.uid);
            self.batch.messages.push(message);
            self.bytes += size;
            self.rate.pace(size as u64).await;
        }
        self.flush_if_full().await;
    }

    async fn flush_if_full(&mut self) {
        let count = self.batch.messages.len() + self.batch.failures.len();
        if self.bytes >= BATCH_BYTES
            || count >= BATCH_MESSAGES
            || self.started.elapsed() >= BATCH_AGE_MAX
        {
            self.flush().await;
        }
    }

    async fn flush(&mut self) {
        let mut batch = std::mem::take(&mut self.batch);
        if !batch.messages.is_empty() || !batch.failures.is_empty() {
            batch.messages.sort_by_key(|message| message.uid);
            // If the receiver is gone, it has failed and reports its own error.
            let _ = self.batches.send(batch).await;
        }
        (self.bytes, self.started) = (0, Instant::now());
    }
}
