//! Transfer of messages to a shard: in the command that makes them visible, or in chunks before it.
//!
//! Large bodies are uploaded first, one upload each. An APPEND of hundreds of messages (RFC 3502)
//! must be a single command to be atomic: if the remaining data does not fit in a Raft log entry,
//! it is sent as one more upload.

use std::{pin::pin, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_cluster::simulation;
use mailrook_mailbox::{
    AppendBatch, BodyChunk, BodyChunkCodec, BodySource, MailboxRef, NewMessage, ReplacementMessage,
    SieveActions, UploadChunkCommand, shard_command,
};
use mailrook_store_api::{PreparedActions, PreparedMessage, StoreError};
use mailrook_types::{Flags, ShardId, Timestamp, UploadId};
use tokio::{sync::Mutex, time::timeout};

use crate::{StoreClient, group_client::internal};

/// Maximum stored size of a body that is sent inline in a command. Together with at most 256 KiB of
/// derived data, it stays below the Raft log's limit of 512 KiB per entry.
const INLINE_MAX: usize = 128 << 10;

/// Maximum total size of the messages sent inline in an APPEND command. Leaves a quarter of the
/// Raft log's entry limit free.
const APPEND_INLINE_MAX: usize = 384 << 10;

/// Maximum total size of the bodies in an APPEND's upload. With the derived data they stay below
/// the shard's limit, and storing them blocks other commands for tens of milliseconds. Further
/// bodies are uploaded separately.
const UPLOADED_BODIES_MAX: usize = 1 << 20;

/// Maximum total size of the messages that one recipient's Sieve scripts edited or generated, for
/// them to be sent inline.
const SIEVE_INLINE_MAX: usize = 32 << 10;

/// Maximum chunks in flight per upload: 4 MiB per round trip to the leader and its followers. This
/// also bounds the data queued ahead of other commands.
const CHUNKS_UNDER_WAY: usize = 16;

/// Lifetime of an unused upload: longer than any call with all retries.
const UPLOAD_LIFE: Duration = Duration::from_secs(3600);

/// Message to store in a mailbox.
#[derive(Clone, Copy)]
pub(crate) struct StoredMessageParts<'a> {
    pub(crate) message: &'a PreparedMessage,
    /// Header fields to prepend to this recipient's copy of the message.
    pub(crate) prefix: &'a [u8],
    pub(crate) flags: &'a Flags,
    pub(crate) internal_date: Timestamp,
}

/// Room for the bodies of `actions` in a command, whatever their encoding. Larger ones are uploaded.
pub(crate) fn sieve_inline_max(actions: &PreparedActions) -> usize {
    let len: usize = actions.bodies.iter().map(|body| body.size() as usize).sum();
    len.min(SIEVE_INLINE_MAX)
}

impl StoreClient {
    /// Uploads the message's body, unless it fits the command, and returns its source for the command.
    pub(crate) async fn send_body(
        &self,
        shard: ShardId,
        message: &PreparedMessage,
    ) -> Result<BodySource, StoreError> {
        let body = message.chunks();
        if message.stored_len() <= INLINE_MAX {
            return Ok(inline(body));
        }
        let mut sources = self.upload_bodies(shard, &[body]).await?;
        sources.pop().ok_or_else(no_source)
    }

    /// Uploads the parts of an APPEND that do not fit in its command, and returns the messages for
    /// the operation that commits them.
    pub(crate) async fn send_messages(
        &self,
        shard: ShardId,
        mailbox: &MailboxRef,
        all: &[StoredMessageParts<'_>],
    ) -> Result<ReplacementMessage, StoreError> {
        let sources = self.send_bodies(shard, all).await?;
        let new = all.iter().zip(sources).map(|(of, source)| NewMessage {
            body: of.message.to_new_body(source),
            prefix: of.prefix.to_vec(),
            internal_date: of.internal_date,
            flags: of.flags.clone(),
        });
        let to = AppendBatch { mailbox: mailbox.clone(), messages: new.collect() };
        // Its wire format adds one byte for the version.
        if mailrook_kv::encoded_len(&to) < APPEND_INLINE_MAX {
            return Ok(ReplacementMessage::Carried(to));
        }
        let (upload, digests) = self.upload_raw(shard, &to.encode()).await?;
        Ok(ReplacementMessage::Uploaded { upload, digests })
    }

    /// Uploads bytes without compression. Returns the upload's ID and the digests of its chunks.
    pub(crate) async fn upload_raw(
        &self,
        shard: ShardId,
        bytes: &[u8],
    ) -> Result<(UploadId, Vec<[u8; 32]>), StoreError> {
        let chunks: Vec<BodyChunk> = bytes.chunks(BodyChunk::RAW_LEN).map(raw).collect();
        let upload = new_upload_id()?;
        self.upload(shard, &[(upload, &chunks)]).await?;
        Ok((upload, digests(&chunks)))
    }

    /// Uploads the bodies that are not sent inline with their messages, and returns the sources of
    /// all bodies.
    async fn send_bodies(
        &self,
        shard: ShardId,
        all: &[StoredMessageParts<'_>],
    ) -> Result<Vec<BodySource>, StoreError> {
        let mut room = UPLOADED_BODIES_MAX;
        let (mut sources, mut apart) = (Vec::with_capacity(all.len()), Vec::new());
        for of in all {
            let (body, len) = (of.message.chunks(), of.message.stored_len());
            if len <= INLINE_MAX && len <= room {
                room -= len;
                sources.push(Some(inline(body)));
            } else {
                apart.push(body);
                sources.push(None);
            }
        }
        let mut uploaded = match apart.is_empty() {
            true => Vec::new(),
            false => self.upload_bodies(shard, &apart).await?,
        }
        .into_iter();
        let sources = sources.into_iter();
        sources.map(|source| source.or_else(|| uploaded.next()).ok_or_else(no_source)).collect()
    }

    /// Uploads the messages that Sieve scripts edited or generated, unless they are small, and
    /// returns the actions for the command.
    pub(crate) async fn send_sieve_bodies(
        &self,
        shard: ShardId,
        actions: &PreparedActions,
    ) -> Result<SieveActions, StoreError> {
        let encoded = Vec::from_iter(actions.bodies.iter().map(|message| message.chunks()));
        let len: usize = actions.bodies.iter().map(|message| message.stored_len()).sum();
        let sources: Vec<BodySource> = match len <= sieve_inline_max(actions) {
            true => encoded.into_iter().map(inline).collect(),
            false => self.upload_bodies(shard, &encoded).await?,
        };
        let bodies = actions.bodies.iter().zip(sources);
        let bodies = bodies.map(|(message, source)| message.to_new_body(source));
        Ok(actions.with_bodies(bodies.collect()))
    }

    async fn upload_bodies(
        &self,
        shard: ShardId,
        bodies: &[&[BodyChunk]],
    ) -> Result<Vec<BodySource>, StoreError> {
        let mut uploads = Vec::with_capacity(bodies.len());
        let mut sources = Vec::with_capacity(bodies.len());
        for body in bodies {
            let upload = new_upload_id()?;
            uploads.push((upload, *body));
            let digests = digests(body);
            sources.push(BodySource::Uploaded { upload, digests });
        }
        self.upload(shard, &uploads).await?;
        Ok(sources)
    }

    async fn upload(
        &self,
        shard: ShardId,
        uploads: &[(UploadId, &[BodyChunk])],
    ) -> Result<(), StoreError> {
        // Expiry is based on log time. If it were based on this machine's clock, a slow clock would
        // make the upload expire immediately.
        let now = self.inner.groups.log_time(shard).await?;
        let expires = now.saturating_add(UPLOAD_LIFE);
        let groups = &self.inner.groups;
        // One chunk of each upload waits at a time, so that uploads take turns.
        let turn = Mutex::new(());
        let send = async |(upload, index, chunk): (UploadId, u32, &BodyChunk)| {
            let waiting = turn.lock().await;
            let window = self.inner.upload_windows.for_leader(groups.known_leader(shard));
            let permit = timeout(groups.deadline(), window.acquire(chunk.bytes.len())).await;
            let permit = permit.map_err(|_| congested())?;
            drop(waiting);
            let chunk = chunk.clone();
            let call = shard_command::upload(UploadChunkCommand { upload, index, expires, chunk });
            let mut write = pin!(groups.write_shard(shard, &call));
            if let Ok(written) = timeout(groups.deadline(), &mut write).await {
                written?.map_err(internal)?;
                permit.complete();
            } else {
                // The shard is busy, and the leader's other shards need the window.
                drop(permit);
                write.await?.map_err(internal)?;
            }
            Ok(())
        };
        let mut chunks = Vec::new();
        for (upload, pieces) in uploads {
            chunks.extend((0..).zip(*pieces).map(|(index, chunk)| (*upload, index, chunk)));
        }
        stream::iter(chunks).map(send).buffer_unordered(CHUNKS_UNDER_WAY).try_collect::<()>().await
    }
}

fn congested() -> StoreError {
    StoreError::Unavailable("too many uploads are waiting for the shard's leader".to_owned())
}

fn no_source() -> StoreError {
    StoreError::Internal("the upload has no source".to_owned())
}

fn inline(body: &[BodyChunk]) -> BodySource {
    BodySource::Inline(body.to_vec())
}

/// Wraps bytes in an uncompressed chunk.
fn raw(bytes: &[u8]) -> BodyChunk {
    BodyChunk { codec: BodyChunkCodec::Raw, bytes: bytes.to_vec() }
}

fn digests(chunks: &[BodyChunk]) -> Vec<[u8; 32]> {
    let digest = |chunk: &BodyChunk| *blake3::hash(&chunk.bytes).as_bytes();
    chunks.iter().map(digest).collect()
}

/// Random id for an upload.
///
/// # Errors
/// The system's random number generator failed.
pub fn new_upload_id() -> Result<UploadId, StoreError> {
    let mut id = [0; 16];
    simulation::fill_random(&mut id).map_err(|error| {
        StoreError::Internal(format!("cannot generate a random number: {error}"))
    })?;
    Ok(UploadId(u128::from_le_bytes(id)))
}
