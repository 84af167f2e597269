//! Indexing of documents. No account is locked while the extractor runs.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_cache::Cache;
use mailrook_mime::decode_transfer;
use mailrook_search_text::{SearchedText, binary_parts};
use mailrook_store_api::{AttachmentTexts, budget::MemoryUse};
use mailrook_types::{BlobHash, BodyPart, ShardId};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use crate::{
    Content, WordIndex,
    account_index::AccountIndex,
    host::{COLD_PART, REPLICA_ERROR, blocking, fingerprint},
    indexer::Step,
    segment::Entry,
    word_index::AccountKey,
};

/// Limits at which a batch ends: messages, text and time.
pub(crate) const BATCH_MESSAGES_MAX: usize = 256;
pub(crate) const BATCH_BYTES: usize = 1 << 20;
const BATCH_TIME: Duration = Duration::from_millis(500);

/// Maximum text of all documents of one message, which fits a reply between nodes.
pub(crate) const MESSAGE_TEXT_BYTES_MAX: usize = 4 << 20;

/// Encoded bytes that are read to recognize a document.
const SNIFFED_BYTES: u32 = 4 << 10;

/// Encoded size above which a part is not read: 32 MiB in base64.
const PART_BYTES_MAX: u32 = 44 << 20;

/// Interval at which an extraction checks whether a request is waiting for memory.
const YIELD_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct ExtractionState {
    /// Held while a document is in memory.
    turn: Mutex<()>,
    /// Text by the digest of its document, which often has many recipients.
    recent: Cache<[u8; 32], Arc<str>>,
    failures: AtomicUsize,
}

impl ExtractionState {
    pub(crate) fn new(cache_bytes: u64) -> ExtractionState {
        let recent = Cache::<[u8; 32], Arc<str>>::builder()
            .max_capacity(cache_bytes)
            .weigher(|_, text| 256 + text.len() as u32)
            .time_to_live(Duration::from_secs(600))
            .build();
        ExtractionState { turn: Mutex::new(()), recent, failures: AtomicUsize::new(0) }
    }
}

/// Text of a message's documents with its body hash; `None` if it is purged.
pub(crate) type Extracted = Option<(BlobHash, AttachmentTexts)>;

/// Storage that an extraction may read.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Replica,
    ReplicaAndTier,
}

impl WordIndex {
    /// Extracts and indexes the documents of some messages, and defers those with cold parts.
    pub(crate) async fn extract_batch(&self, key: AccountKey) -> io::Result<Step> {
        let pending = self.with_account(key, |account| {
            let pending = account.pending(Content::Attachments);
            if !pending.is_empty() {
                account.check_space()?;
            }
            Ok(pending.iter().rev().take(BATCH_MESSAGES_MAX).collect::<Vec<u64>>())
        });
        let mut ids = pending.await?;
        if ids.is_empty() {
            return Ok(Step::Idle);
        }
        // A document that always makes the extractor fail must not hold up the others.
        let failures = &self.0.extraction.failures;
        let first = failures.load(Ordering::Relaxed) % ids.len();
        ids.rotate_left(first);
        let (started, mut bytes, mut results) = (Instant::now(), 0, Vec::new());
        for id in ids {
            if bytes >= BATCH_BYTES || started.elapsed() >= BATCH_TIME {
                break;
            }
            let result = self.extract_message(key, id, Source::Replica).await;
            match &result {
                Err(error) if error.kind() == COLD_PART => {
                    self.0.deferred.add(key, id);
                    continue;
                }
                Ok(Some((_, texts))) => bytes += text_bytes(texts),
                Err(error) if error.kind() != REPLICA_ERROR => {
                    failures.fetch_add(1, Ordering::Relaxed);
                    if results.is_empty() {
                        return result.map(|_| Step::Unfinished);
                    }
                    break;
                }
                _ => {}
            }
            results.push((id, result));
        }
        if results.is_empty() {
            return Ok(Step::Unfinished);
        }
        self.write(key, move |account| store(account, &results)).await
    }

    pub(crate) async fn extract_message(
        &self,
        (shard, account): AccountKey,
        id: u64,
        source: Source,
    ) -> io::Result<Extracted> {
        let replica = self.replica(shard);
        let Some((hash, structure, _)) = blocking(move || replica.message(account, id)).await?
        else {
            return Ok(None);
        };
        let mut texts = AttachmentTexts::new();
        for (section, part) in binary_parts(&structure) {
            let text = self.extract_part(shard, hash, part, source).await?;
            if !text.is_empty() {
                texts.push((section, text));
                truncate_longest(&mut texts);
            }
        }
        Ok(Some((hash, texts)))
    }

    async fn extract_part(
        &self,
        shard: ShardId,
        hash: BlobHash,
        part: &BodyPart,
        source: Source,
    ) -> io::Result<String> {
        let size = part.body_end.saturating_sub(part.body_start);
        let read = |size: u32| self.read_part(shard, hash, part, size, source);
        if size > PART_BYTES_MAX {
            return Ok(String::new());
        }
        let (start, _) = read(size.min(SNIFFED_BYTES)).await?;
        if !self.0.host.may_be_document(&start) {
            return Ok(String::new());
        }
        // A download precedes the turn, for which new mail would wait.
        let (downloaded, _buffer, unread_bytes) = match source {
            Source::Replica => (None, None, size),
            Source::ReplicaAndTier => {
                let buffer = self.reserve(MemoryUse::Extraction, u64::from(size)).await?;
                (Some(read(size).await?), Some(buffer), 0)
            }
        };
        let state = &self.0.extraction;
        let _turn = state.turn.lock().await;
        // Until the child starts, its memory covers the encoded copy.
        let bytes = u64::from(unread_bytes) + mailrook_budget::sizing::extraction_bytes();
        let _memory = self.reserve(MemoryUse::Extraction, bytes).await?;
        let (document, digest) = match downloaded {
            Some(downloaded) => downloaded,
            None => read(size).await?,
        };
        if let Some(text) = state.recent.get(&digest) {
            return Ok(text.to_string());
        }
        let text = self.extract_or_yield(&document).await?;
        state.recent.insert(digest, text.as_str().into());
        Ok(text)
    }

    /// Cancels the extraction if a request waits for memory, so that no document delays mail.
    async fn extract_or_yield(&self, document: &[u8]) -> io::Result<String> {
        let mut extraction = self.0.host.extract(document);
        loop {
            if let Ok(result) = timeout(YIELD_INTERVAL, &mut extraction).await {
                return result;
            }
            if self.0.host.memory_pool().usage().waiting > 0 {
                return Err(io::Error::other(
                    "messages in transit need the memory for text extraction",
                ));
            }
        }
    }

    /// Decodes the first `size` bytes of a part. Returns the result and its digest.
    async fn read_part(
        &self,
        shard: ShardId,
        hash: BlobHash,
        part: &BodyPart,
        size: u32,
        source: Source,
    ) -> io::Result<(Vec<u8>, [u8; 32])> {
        let (replica, encoding) = (self.replica(shard), part.fields.encoding.clone());
        let range = part.body_start..part.body_start + size;
        let downloaded = match source {
            Source::Replica => None,
            Source::ReplicaAndTier => Some(replica.download(hash, range.clone()).await?),
        };
        blocking(move || {
            let encoded = match downloaded {
                Some(encoded) => encoded,
                None => replica.body_ranges(hash, &[range])?.pop().unwrap_or_default(),
            };
            let decoded = decode_transfer(&encoding, &encoded).unwrap_or(encoded);
            let digest = *blake3::hash(&decoded).as_bytes();
            Ok((decoded, digest))
        })
        .await
    }
}

/// Writes a segment, without the messages that were erased or indexed in the meantime.
pub(crate) fn store(
    account: &mut AccountIndex,
    results: &[(u64, io::Result<Extracted>)],
) -> io::Result<Step> {
    let pending = account.unindexed(Content::Attachments);
    if pending.is_empty() {
        return Ok(Step::CaughtUp);
    }
    let mut batch = account.new_batch(Content::Attachments)?;
    for (id, result) in results.iter().filter(|(id, _)| pending.contains(*id)) {
        let result = result.as_ref().map(Option::as_ref);
        let result = result.map_err(|error| io::Error::other(error.to_string()));
        let Some((hash, texts)) = account.accept(*id, result)? else {
            continue;
        };
        let mut searched = SearchedText::default();
        for (section, text) in texts {
            searched.add_attachment(section.clone(), text.clone());
        }
        let entry = Entry {
            id: *id,
            fingerprint: fingerprint(hash),
            has_binary_parts: false,
            text_offset: None,
        };
        batch.add(entry, &searched, texts)?;
    }
    account.add_segment(Content::Attachments, batch.finish()?)?;
    Ok(account.batch_outcome(Content::Attachments))
}

pub(crate) fn text_bytes(texts: &[(Vec<u32>, String)]) -> usize {
    texts.iter().map(|(_, text)| text.len()).sum()
}

/// Enforces the limit of a message, so that a huge document costs only its own text.
fn truncate_longest(texts: &mut [(Vec<u32>, String)]) {
    while text_bytes(texts) > MESSAGE_TEXT_BYTES_MAX
        && let Some((_, text)) = texts.iter_mut().max_by_key(|(_, text)| text.len())
    {
        let end = text.floor_char_boundary(text.len() / 8 * 7);
        text.truncate(end);
        text.shrink_to_fit();
    }
}
