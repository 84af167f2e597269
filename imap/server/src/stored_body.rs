//! Reads message bodies, retrying across back-end failures.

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

/// Delay before retrying a failed read. Most failures are slow anyway, but some are immediate.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl StoredBody<'_> {
    /// Reads all bytes of a range, which is not empty and lies within one chunk.
    ///
    /// `retry_timeout` is the time, from the first attempt, during which a read is retried while
    /// the store is unavailable; it does not cut a running call short. It is zero when a temporary
    /// failure can be returned to the client; inside a literal, the only alternative to retrying is
    /// closing the connection.
    pub(crate) async fn read_all(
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
                Ok(bytes) if bytes.len() < range.len() => return Err(self.truncated_error()),
                // Failover is quick, so a retry can hide the failure from the client.
                Err(StoreError::Unavailable(cause)) if begun.elapsed() < retry_timeout => {
                    tracing::debug!(
                        cause,
                        "the store is unavailable while sending a message; retrying the read"
                    );
                    sleep(RETRY_PAUSE).await;
                }
                read => return read,
            }
        }
    }

    fn truncated_error(self) -> StoreError {
        StoreError::Internal(format!(
            "body {} is shorter than its recorded size",
            self.hash
        ))
    }
}
