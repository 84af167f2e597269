//! Reads a queued message in chunks, so that a large message is never held in memory in full.

use std::{collections::BTreeMap, fmt, sync::Arc};

use mailrook_store_api::{
    MailQueue, PreparedMessage, StoreError, decompress_chunk,
    shard::{BodyChunk, ClaimedDeliveryJob},
};
use mailrook_types::{BlobHash, ShardId};
use parking_lot::Mutex;

use crate::{DeliveryDiagnostic, DeliveryResult};

/// Maximum size of a message that is cached during delivery: 32 KiB, which covers most mail. With
/// the maximum number of active jobs, the cache takes 64 MB.
const CACHED_LEN_MAX: usize = 32 << 10;

/// Number of chunks fetched from another node per request: one megabyte per round trip and per
/// message in flight.
const REMOTE_CHUNKS: u32 = 4;

/// Reason why a message could not be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BodyReadError {
    /// The store is temporarily unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The queue no longer has the message: the job is finished or deleted.
    #[error("the message is no longer in the queue")]
    Gone,
}

/// Result for the recipients of an unreadable message. It is a deferral rather than "not
/// attempted", which would make the job be claimed again in a tight loop.
pub(crate) fn unreadable_body_result() -> DeliveryResult {
    DeliveryResult::Deferred(DeliveryDiagnostic::local(
        "4.3.0",
        "temporary error reading the message from the queue",
    ))
}

/// Reader for one queued message.
#[derive(Clone)]
pub struct QueuedBodyReader {
    queue: Arc<dyn MailQueue>,
    shard: ShardId,
    hash: BlobHash,
    size: u32,
    prefix: Arc<[u8]>,
    /// The cached message, if this front end has just queued it.
    cached: Option<Arc<PreparedMessage>>,
    /// Message chunks that were read ahead, by chunk index.
    ahead: Arc<Mutex<BTreeMap<u32, BodyChunk>>>,
}

impl fmt::Debug for QueuedBodyReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueuedBodyReader")
            .field("shard", &self.shard)
            .field("hash", &self.hash)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

impl QueuedBodyReader {
    pub(crate) fn new(
        queue: Arc<dyn MailQueue>,
        shard: ShardId,
        job: &ClaimedDeliveryJob,
    ) -> QueuedBodyReader {
        QueuedBodyReader {
            queue,
            shard,
            hash: job.hash,
            size: job.size,
            prefix: job.envelope.prefix.clone().into(),
            cached: None,
            ahead: Arc::default(),
        }
    }

    /// Caches the message if it matches the job and is small enough, to avoid reading it from the
    /// store.
    pub(crate) fn with_cached(self, message: Option<&Arc<PreparedMessage>>) -> QueuedBodyReader {
        let is_it = |message: &&Arc<PreparedMessage>| {
            message.hash() == self.hash && message.stored_len() <= CACHED_LEN_MAX
        };
        QueuedBodyReader { cached: message.filter(is_it).cloned(), ..self }
    }

    /// Returns a reader with one more header field at the top.
    pub(crate) fn with_field(&self, field: &str) -> QueuedBodyReader {
        QueuedBodyReader {
            prefix: [field.as_bytes(), &self.prefix[..]].concat().into(),
            ..self.clone()
        }
    }

    /// Size of the message in bytes, including the added header fields.
    pub fn size(&self) -> u64 {
        self.prefix.len() as u64 + u64::from(self.size)
    }

    /// Header fields prepended to the message.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Reads the chunk with this index. Returns `None` past the last chunk.
    ///
    /// # Errors
    /// See [`BodyReadError`].
    pub async fn read_chunk(&self, number: u32) -> Result<Option<Vec<u8>>, BodyReadError> {
        // Most messages have a single chunk; avoid a request for a second.
        if number as usize >= (self.size as usize).div_ceil(BodyChunk::RAW_LEN) {
            return Ok(None);
        }
        let chunk = match &self.cached {
            Some(message) => message.chunks().get(number as usize).cloned(),
            None => self.read_stored_chunk(number).await?,
        };
        // An incomplete message must never be sent as a complete one.
        Ok(Some(decompress_chunk(chunk.ok_or(BodyReadError::Gone)?)?))
    }

    async fn read_stored_chunk(&self, number: u32) -> Result<Option<BodyChunk>, StoreError> {
        let known = self.ahead.lock().remove(&number);
        if known.is_some() {
            return Ok(known);
        }
        let is_short = self.size as usize <= BodyChunk::RAW_LEN;
        let count = match is_short || self.queue.has_replica(self.shard) {
            true => 1,
            false => REMOTE_CHUNKS,
        };
        let chunks = (self.queue).read_body_chunks(self.shard, self.hash, number, count);
        let mut chunks = chunks.await?.unwrap_or_default().into_iter();
        let first = chunks.next();
        *self.ahead.lock() = (number + 1..).zip(chunks).collect();
        Ok(first)
    }

    /// The added header fields and the message, up to `limit` bytes together.
    ///
    /// # Errors
    /// See [`BodyReadError`].
    pub async fn read_head(&self, limit: usize) -> Result<Vec<u8>, BodyReadError> {
        let mut all = self.prefix.to_vec();
        let room = limit.saturating_sub(all.len());
        all.extend(self.read_message(room).await?);
        all.truncate(limit);
        Ok(all)
    }

    /// The message without added header fields, up to `limit` bytes.
    ///
    /// # Errors
    /// See [`BodyReadError`].
    pub async fn read_message(&self, limit: usize) -> Result<Vec<u8>, BodyReadError> {
        let mut all = Vec::with_capacity(limit.min(self.size as usize));
        let mut number = 0;
        while all.len() < limit {
            match self.read_chunk(number).await? {
                Some(piece) => all.extend_from_slice(&piece),
                None => break,
            }
            number += 1;
        }
        all.truncate(limit);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::{OutgoingMessage, shard::NewDeliveryJob};
    use mailrook_store_memory::MemoryCluster;

    use super::*;
    use crate::testing::{job, recipient};

    #[tokio::test]
    async fn chunks_from_another_node_come_some_at_a_time() {
        let lines = (0..150_000).map(|number| format!("{number:08}\r\n"));
        let text = format!("Subject: x\r\n\r\n{}", lines.collect::<String>());
        let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
        let mut job = job(1);
        (job.hash, job.size) = (message.hash(), message.size());
        let store = MemoryCluster::new();
        let mail = OutgoingMessage {
            envelope: job.envelope.clone(),
            message,
            jobs: vec![NewDeliveryJob {
                destination: job.destination.clone(),
                recipients: vec![recipient("r@remote.test")],
                due: None,
                hold: None,
            }],
        };
        store.enqueue(mail, None, None).await.unwrap();
        let reader = QueuedBodyReader::new(Arc::new(store.clone()), ShardId(1), &job);
        assert!(reader.read_message(usize::MAX).await.unwrap() == text.as_bytes());
        reader.read_chunk(0).await.unwrap();
        store.set_reachable(false);
        for number in 1..REMOTE_CHUNKS {
            assert!(reader.read_chunk(number).await.unwrap().is_some());
        }
        assert!(reader.read_chunk(REMOTE_CHUNKS).await.is_err());
    }

    #[tokio::test]
    async fn what_is_at_hand_is_not_read_from_the_store() {
        let text = b"Subject: x\r\n\r\ntext\r\n";
        let message = Arc::new(PreparedMessage::new(text).unwrap());
        let mut job = job(1);
        (job.hash, job.size) = (message.hash(), message.size());
        let store = MemoryCluster::new();
        store.set_reachable(false);
        let reader = QueuedBodyReader::new(Arc::new(store), ShardId(1), &job);
        assert!(reader.read_message(usize::MAX).await.is_err());
        let other = Arc::new(PreparedMessage::new(b"another\r\n").unwrap());
        assert!(reader.clone().with_cached(Some(&other)).read_chunk(0).await.is_err());
        let reader = reader.with_cached(Some(&message));
        assert_eq!(reader.read_message(usize::MAX).await.unwrap(), text);
        assert_eq!(reader.read_chunk(1).await.unwrap(), None);
    }
}
