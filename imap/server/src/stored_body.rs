//! Reads message bodies through the body cache, retrying across back-end failures.

use std::{borrow::Cow, ops::Range, time::Duration};

use bytes::Bytes;
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{StoreError, shard::BodyChunk};
use mailrook_types::{AccountId, BlobHash};
use tokio::time::{Instant, sleep};

use crate::{MailAccessContext, body_cache::ChunkKey};

/// Length of each chunk of a body but the last.
pub(crate) const CHUNK_LEN: u32 = BodyChunk::RAW_LEN as u32;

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
    pub(crate) context: &'s MailAccessContext,
    pub(crate) read_ahead: &'s BodyReadAhead,
    pub(crate) account: AccountId,
    /// Hash of the body, from the details that the command has read.
    pub(crate) hash: BlobHash,
    /// Size of the body in bytes.
    pub(crate) size: u32,
}

/// Delay before retrying a failed read. Most failures are slow anyway, but some are immediate.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl StoredBody<'_> {
    /// Registers a range for read-ahead, except for its cached chunks: one miss would otherwise
    /// read a whole window of them again.
    pub(crate) fn plan(self, range: Range<u32>) {
        let plan = |range| self.read_ahead.plan(self.hash, self.size, range);
        let mut start = range.start;
        for number in range.start / CHUNK_LEN..range.end.div_ceil(CHUNK_LEN) {
            if self.context.body_cache.touch(&self.chunk_key(number)) {
                plan(start..number * CHUNK_LEN);
                start = (number + 1).saturating_mul(CHUNK_LEN);
            }
        }
        plan(start..range.end);
    }

    fn chunk_key(self, number: u32) -> ChunkKey {
        ChunkKey { account: self.account, hash: self.hash, number }
    }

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
        let key = self.chunk_key(range.start / CHUNK_LEN);
        let start = key.number * CHUNK_LEN;
        let within = (range.start - start) as usize..(range.end - start) as usize;
        let cached = self.context.body_cache.get(&key);
        if let Some(chunk) = cached.filter(|chunk| within.end <= chunk.len()) {
            return Ok(chunk.slice(within));
        }
        let is_whole = range == (start..start.saturating_add(CHUNK_LEN).min(self.size));
        let bytes = self.read_from_store(range, retry_timeout).await?;
        if is_whole {
            self.context.body_cache.record_read(key, &bytes);
        }
        Ok(bytes)
    }

    async fn read_from_store(
        self,
        range: Range<u32>,
        retry_timeout: Duration,
    ) -> Result<Bytes, StoreError> {
        let begun = Instant::now();
        let (account, hash) = (self.account, self.hash);
        loop {
            let read = self.read_ahead.read(&*self.context.store, account, hash, range.clone());
            match read.await {
                Ok(bytes) if bytes.len() < range.len() => return Err(self.truncated_error()),
                Err(error) if error.is_tier_failure() => return Err(error),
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
        StoreError::Internal(format!("body {} is shorter than its recorded size", self.hash))
    }
}
