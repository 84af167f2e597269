//! Reader of message bodies that continues after a failure of the back end.

use std::{borrow::Cow, ops::Range, time::Duration};

use bytes::Bytes;
use mailrook_store_api::{BodyReadAhead, Mailstore, StoreError};
use mailrook_types::{AccountId, BlobHash};
use tokio::time::{Instant, sleep};

/// Replaces NUL, which neither literals nor POP3 may carry (RFC 9051 §4.3, RFC 1939 §3), with 0x80,
/// as Dovecot does, so that sizes stay right. `BINARY` returns the original bytes.
pub(crate) fn replace_nul(bytes: &[u8]) -> Cow<'_, [u8]> {
    match memchr::memchr(0, bytes) {
        None => Cow::Borrowed(bytes),
        Some(_) => {
            let shown = |byte: &u8| if *byte == 0 { 0x80 } else { *byte };
            Cow::Owned(bytes.iter().map(shown).collect())
        }
    }
}

/// Stored body of a message.
#[derive(Clone, Copy)]
pub(crate) struct StoredBody<'s> {
    pub(crate) store: &'s dyn Mailstore,
    pub(crate) read_ahead: &'s BodyReadAhead,
    pub(crate) account: AccountId,
    pub(crate) hash: BlobHash,
}

/// Pause before a failed read is repeated. Most failures take a while themselves, but some occur at
/// once.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl StoredBody<'_> {
    /// Reads bytes from the start of a range that is not empty: at least one, and perhaps not all.
    ///
    /// `retry_timeout` is the time for which an unavailable store is asked again, beyond the time of the
    /// calls themselves. It is zero where the client can be told to try again later; within a
    /// literal the only alternative is to close the connection.
    pub(crate) async fn read(
        self,
        range: Range<u32>,
        retry_timeout: Duration,
    ) -> Result<Bytes, StoreError> {
        let begun = Instant::now();
        let (account, hash) = (self.account, self.hash);
        loop {
            let read = self
                .read_ahead
                .read(self.store, account, hash, range.clone());
            match read.await {
                Ok(bytes) if bytes.is_empty() => return Err(self.truncated_error()),
                // A back end that died has a successor soon, so that the client need not notice.
                Err(StoreError::Unavailable(cause)) if begun.elapsed() < retry_timeout => {
                    tracing::debug!(
                        cause,
                        "the store is unavailable; trying again to read a message that is being sent"
                    );
                    sleep(RETRY_PAUSE).await;
                }
                read => return read,
            }
        }
    }

    /// Reads all bytes of a range, which is not empty and lies within one chunk.
    pub(crate) async fn read_all(
        self,
        range: Range<u32>,
        retry_timeout: Duration,
    ) -> Result<Bytes, StoreError> {
        let expected = range.len();
        let bytes = self.read(range, retry_timeout).await?;
        match bytes.len() < expected {
            true => Err(self.truncated_error()),
            false => Ok(bytes),
        }
    }

    fn truncated_error(self) -> StoreError {
        StoreError::Internal(format!("the body {} ends before its size", self.hash))
    }
}
