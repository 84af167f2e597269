//! Transfer of messages to a shard: in the command that makes them visible, or in chunks before it.
//!
//! Large bodies are uploaded first, each by itself. An APPEND of hundreds of messages (RFC 3502) must be one command to be
//! atomic: if the rest does not fit an entry of the log, it is one more upload.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_cluster::simulation;
use mailrook_mailbox::{
    AppendBatch, BodyChunk, BodyChunkCodec, BodySource, MailboxRef, NewMessage, ReplacementMessage,
    ShardCommand, ShardReply, UploadChunkCommand,
};
use mailrook_store_api::{PreparedMessage, StoreError};
use mailrook_types::{Flags, ShardId, Timestamp, UploadId};

use crate::{StoreClient, client::unexpected_reply, feature_level::new_body};

/// Maximum stored size of a body in its command: with the derived data of at most 256 KiB it stays below the log's
/// limit of 512 KiB per entry.
const INLINE_MAX: usize = 128 << 10;

/// Maximum size of an APPEND's messages in its command, which leaves a quarter of the log's limit.
const APPEND_INLINE_MAX: usize = 384 << 10;

/// Maximum size of the bodies in the upload of an APPEND: with the derived data they stay below the shard's limit, and are
/// stored in some ten milliseconds, for which others wait. Further bodies are uploaded each by itself.
const UPLOADED_BODIES_MAX: usize = 1 << 20;

/// Concurrent chunks per upload: 4 MiB for each round trip to the leader and its followers, and no more than that ahead
/// of other commands.
const CHUNKS_UNDER_WAY: usize = 16;

/// Lifetime of an unused upload: longer than any call with all retries.
const UPLOAD_LIFE: Duration = Duration::from_secs(3600);

/// Message to store in a mailbox.
#[derive(Clone, Copy)]
pub(crate) struct StoredMessageParts<'a> {
    pub(crate) message: &'a PreparedMessage,
    /// Header fields that precede the message in this copy.
    pub(crate) prefix: &'a [u8],
    pub(crate) flags: &'a Flags,
    pub(crate) internal_date: Timestamp,
}

impl StoreClient {
    /// Uploads the message's body, unless it fits the command, and returns its source for the command.
    pub(crate) async fn send_body(
        &self,
        shard: ShardId,
        message: &PreparedMessage,
    ) -> Result<BodySource, StoreError> {
        if message.stored_len() <= INLINE_MAX {
            return Ok(inline(message));
        }
        let mut sources = self.upload_bodies(shard, &[message]).await?;
        sources.pop().ok_or_else(no_source)
    }

    /// Uploads what does not fit the command of an APPEND, and returns the messages for the operation that makes them
    /// visible.
    pub(crate) async fn send_messages(
        &self,
        shard: ShardId,
        mailbox: &MailboxRef,
        all: &[StoredMessageParts<'_>],
    ) -> Result<ReplacementMessage, StoreError> {
        let sources = self.send_bodies(shard, all).await?;
        let detail_level = self.detail_level().await;
        let new = all.iter().zip(sources).map(|(of, source)| {
            Ok(NewMessage {
                body: new_body(of.message, source, detail_level)?,
                prefix: of.prefix.to_vec(),
                internal_date: of.internal_date,
                flags: of.flags.clone(),
            })
        });
        let to = AppendBatch {
            mailbox: mailbox.clone(),
            messages: new.collect::<Result<_, StoreError>>()?,
        };
        let bytes = to.encode();
        if bytes.len() <= APPEND_INLINE_MAX {
            return Ok(ReplacementMessage::Carried(to));
        }
        let chunks: Vec<BodyChunk> = bytes.chunks(BodyChunk::RAW_LEN).map(raw).collect();
        let upload = new_upload_id()?;
        self.upload(shard, &[(upload, &chunks)]).await?;
        let digests = digests(&chunks);
        Ok(ReplacementMessage::Uploaded { upload, digests })
    }

    /// Uploads those bodies that do not travel with the other data of their messages, and returns the sources of all.
    async fn send_bodies(
        &self,
        shard: ShardId,
        all: &[StoredMessageParts<'_>],
    ) -> Result<Vec<BodySource>, StoreError> {
        let mut room = UPLOADED_BODIES_MAX;
        let (mut sources, mut apart) = (Vec::with_capacity(all.len()), Vec::new());
        for message in all.iter().map(|of| of.message) {
            let len = message.stored_len();
            if len <= INLINE_MAX && len <= room {
                room -= len;
                sources.push(Some(inline(message)));
            } else {
                apart.push(message);
                sources.push(None);
            }
        }
        let mut uploaded = match apart.is_empty() {
            true => Vec::new(),
            false => self.upload_bodies(shard, &apart).await?,
        }
        .into_iter();
        let sources = sources.into_iter();
        sources
            .map(|source| source.or_else(|| uploaded.next()).ok_or_else(no_source))
            .collect()
    }

    async fn upload_bodies(
        &self,
        shard: ShardId,
        messages: &[&PreparedMessage],
    ) -> Result<Vec<BodySource>, StoreError> {
        let mut uploads = Vec::with_capacity(messages.len());
        let mut sources = Vec::with_capacity(messages.len());
        for message in messages {
            let upload = new_upload_id()?;
            uploads.push((upload, message.chunks()));
            let digests = digests(message.chunks());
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
        // Log time decides about the expiry: with a slow clock of this machine the upload would expire at once.
        let now = self.inner.groups.log_time(shard).await?;
        let expires = now.saturating_add(UPLOAD_LIFE);
        let send = async |(upload, index, chunk): (UploadId, u32, &BodyChunk)| {
            let chunk = chunk.clone();
            let command = ShardCommand::Upload(UploadChunkCommand {
                upload,
                index,
                expires,
                chunk,
            });
            match self.inner.groups.shard_command(shard, &command).await? {
                ShardReply::Uploaded(Ok(())) => Ok(()),
                other => Err(unexpected_reply(&other)),
            }
        };
        let mut chunks = Vec::new();
        for (upload, pieces) in uploads {
            chunks.extend(
                (0..)
                    .zip(*pieces)
                    .map(|(index, chunk)| (*upload, index, chunk)),
            );
        }
        stream::iter(chunks)
            .map(send)
            .buffer_unordered(CHUNKS_UNDER_WAY)
            .try_collect::<()>()
            .await
    }
}

fn no_source() -> StoreError {
    StoreError::Internal("the upload has no source".to_owned())
}

fn inline(message: &PreparedMessage) -> BodySource {
    BodySource::Inline(message.chunks().to_vec())
}

/// Chunk without compression.
fn raw(bytes: &[u8]) -> BodyChunk {
    BodyChunk {
        codec: BodyChunkCodec::Raw,
        bytes: bytes.to_vec(),
    }
}

fn digests(chunks: &[BodyChunk]) -> Vec<[u8; 32]> {
    let digest = |chunk: &BodyChunk| *blake3::hash(&chunk.bytes).as_bytes();
    chunks.iter().map(digest).collect()
}

/// Random id for an upload.
///
/// # Errors
/// The system has no random numbers.
pub fn new_upload_id() -> Result<UploadId, StoreError> {
    let mut id = [0; 16];
    simulation::fill_random(&mut id)
        .map_err(|error| StoreError::Internal(format!("no random number: {error}")))?;
    Ok(UploadId(u128::from_le_bytes(id)))
}
