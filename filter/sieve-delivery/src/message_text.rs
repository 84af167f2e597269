//! Raw text of a prepared message, decompressed only as far as scripts need it.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mailrook_sieve::Message;
use mailrook_store_api::{PreparedMessage, StoreError, budget::OutOfMemory, decompress_chunk};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::timeout,
};

/// Maximum size of a message that is hashed or signed on an async thread: well under a millisecond.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Maximum edited versions that recipients share. Each takes a call to the store.
const SHARED_VERSIONS_MAX: usize = 4;

/// Size of edited copies up to which a message needs no turn. Neither does its first copy, which
/// takes the place of the received text.
const CONCURRENT_COPY_BYTES_MAX: u64 = 1 << 20;

/// Wait for a turn after which a recipient is deferred: a third of the time for a delivery.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);

/// Edited header, and the message that has it.
type SharedVersion = (Vec<u8>, Arc<PreparedMessage>);

/// Text of a message, shared by its recipients.
pub(crate) struct MessageText {
    pub(crate) prepared: Arc<PreparedMessage>,
    first_chunk: OnceLock<Result<Bytes, StoreError>>,
    whole: OnceLock<Result<Bytes, StoreError>>,
    /// Size of the edited copies that recipients have reserved.
    copied_bytes: AtomicU64,
    /// The node's turn for large edited copies, until they are released.
    turn: Mutex<Option<OwnedMutexGuard<()>>>,
    shared_versions: Mutex<Vec<SharedVersion>>,
}

impl MessageText {
    pub(crate) fn new(prepared: Arc<PreparedMessage>) -> MessageText {
        MessageText {
            prepared,
            first_chunk: OnceLock::new(),
            whole: OnceLock::new(),
            copied_bytes: AtomicU64::new(0),
            turn: Mutex::default(),
            shared_versions: Mutex::default(),
        }
    }

    /// Reserves memory for edited copies. Returns false if other recipients have taken `bytes_max`.
    pub(crate) fn reserve_copies(&self, copies: usize, bytes_max: u64) -> bool {
        let bytes = copies as u64 * u64::from(self.prepared.size());
        self.copied_bytes.fetch_add(bytes, Relaxed) < bytes_max
    }

    /// Waits for the node's only turn if the reserved copies are large, so that their limit holds
    /// for all messages together.
    pub(crate) async fn wait_for_turn(&self, turns: &Arc<Mutex<()>>) -> Result<(), StoreError> {
        let allowed = CONCURRENT_COPY_BYTES_MAX.max(u64::from(self.prepared.size()));
        if self.copied_bytes.load(Relaxed) <= allowed {
            return Ok(());
        }
        let wait = async {
            let mut turn = self.turn.lock().await;
            if turn.is_none() {
                *turn = Some(Arc::clone(turns).lock_owned().await);
            }
        };
        let waited = Box::pin(timeout(TURN_TIMEOUT, wait)).await;
        waited.map_err(|_elapsed| OutOfMemory.into())
    }

    /// Releases the memory reserved for edited copies.
    pub(crate) async fn release_copies(&self) {
        *self.turn.lock().await = None;
        self.copied_bytes.store(0, Relaxed);
    }

    /// Returns the first chunk if that is enough: it is the whole message, or it has the whole
    /// header and the body is not needed.
    pub(crate) fn start(&self, needs_body: bool) -> Result<Option<Bytes>, StoreError> {
        let is_whole = self.prepared.chunks().len() <= 1;
        if needs_body && !is_whole {
            return Ok(None);
        }
        let first = self.first_chunk.get_or_init(|| self.decompress(1));
        let first = first.clone()?;
        Ok((is_whole || !Message::parse(&first).body().is_empty()).then_some(first))
    }

    /// Returns the whole message. Blocks while decompressing, which is slow for a large message.
    pub(crate) fn whole(&self) -> Result<Bytes, StoreError> {
        match self.start(true)? {
            Some(whole) => Ok(whole),
            None => (self.whole.get_or_init(|| self.decompress(usize::MAX))).clone(),
        }
    }

    /// Like [`MessageText::whole`], for async callers.
    pub(crate) async fn read_whole(self: &Arc<Self>) -> Result<Bytes, StoreError> {
        let text = Arc::clone(self);
        offload(self.prepared.size() as usize, move || text.whole()).await?
    }

    /// Returns the header with its empty line.
    pub(crate) async fn read_header(self: &Arc<Self>) -> Result<Bytes, StoreError> {
        let text = match self.start(false)? {
            Some(start) => start,
            None => self.read_whole().await?,
        };
        Ok(text.slice(..Message::parse(&text).header().len()))
    }

    /// Returns the message with its header replaced.
    pub(crate) async fn with_header(self: &Arc<Self>, header: &[u8]) -> Result<Bytes, StoreError> {
        let (old, whole) = (self.read_header().await?, self.read_whole().await?);
        Ok([header, &whole[old.len()..]].concat().into())
    }

    /// Prepares the message with this header, once for all recipients. Returns `None` if there are
    /// too many versions.
    pub(crate) async fn shared_version(
        self: &Arc<Self>,
        header: Vec<u8>,
    ) -> Result<Option<Arc<PreparedMessage>>, StoreError> {
        let mut versions = self.shared_versions.lock().await;
        if let Some((_, message)) = versions.iter().find(|(known, _)| *known == header) {
            return Ok(Some(Arc::clone(message)));
        }
        if versions.len() == SHARED_VERSIONS_MAX {
            return Ok(None);
        }
        let text = self.with_header(&header).await?;
        let message = Arc::new(offload(text.len(), move || PreparedMessage::new(&text)).await??);
        versions.push((header, Arc::clone(&message)));
        Ok(Some(message))
    }

    fn decompress(&self, chunks: usize) -> Result<Bytes, StoreError> {
        let mut text = Vec::new();
        for chunk in self.prepared.chunks().iter().take(chunks) {
            let raw = decompress_chunk(chunk.clone())?;
            match text.is_empty() {
                true => text = raw,
                false => text.extend_from_slice(&raw),
            }
        }
        Ok(text.into())
    }
}

/// Runs work whose cost is linear in `bytes`; on a blocking thread if the input is large.
///
/// # Errors
/// The work panicked, or the process is shutting down.
pub async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StoreError> {
    if bytes <= INLINE_BYTES_MAX {
        return Ok(work());
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| StoreError::Internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_message_at_a_time_has_large_edited_copies() {
        let message = Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\ntext\r\n").unwrap());
        let [first, second, small] = [100_000, 100_000, 2].map(|copies| {
            let text = MessageText::new(Arc::clone(&message));
            text.reserve_copies(copies, u64::MAX);
            text
        });
        let turns = Arc::new(Mutex::new(()));
        for text in [&first, &first, &small] {
            text.wait_for_turn(&turns).await.unwrap();
        }
        second.wait_for_turn(&turns).await.unwrap_err();
        first.release_copies().await;
        second.wait_for_turn(&turns).await.unwrap();
    }
}
