//! Copies an account's data between shards.

use std::{collections::HashSet, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_mailbox::{
    BodyChunk, BodyChunkCodec, BodySource, MovedKeyValue, MovedKeyValues, UploadChunkCommand,
    account_move_step::{self, InstallFailure},
    limits::MOVED_BYTES_MAX,
    shard_command, shard_query,
};
use mailrook_store_api::StoreError;
use mailrook_store_client::{ShardCalls, new_upload_id};
use mailrook_types::{BatchSize, BlobHash, UploadId};

use super::{ActiveMove, MoveInterruption, NOTE_EVERY};

/// Maximum commands in flight per move: enough to keep a shard's log busy without delaying other
/// writes.
const UNDER_WAY: usize = 4;

/// Maximum size of a body that is sent inline with its message. A command can carry the same amount
/// of other data, and must fit in one log entry.
const INLINE_MAX: u32 = 128 << 10;

/// Time to live of an upload after its last chunk; by then, the mover that started it must have
/// died. The value matches that of client uploads, and exceeds the time that a chunk can be in
/// flight.
const UPLOAD_LIFE: Duration = Duration::from_secs(3600);

impl ActiveMove<'_> {
    /// Copies all of the account's key-value pairs, or those that changed in `round`, and returns
    /// the bytes copied. While the account is online (`while_used`), the copy obeys the operator's
    /// pause and rate limit settings.
    pub(super) async fn copy(
        &mut self,
        round: Option<u32>,
        while_used: bool,
    ) -> Result<u64, MoveInterruption> {
        // Not a `Listing`: the shard returns the cursor, and may refuse any page.
        let (mut after, mut all) = (None, 0);
        loop {
            if while_used {
                self.wait_while_paused().await?;
            }
            let query = shard_query::moved_key_values(
                self.account(),
                self.fencing_token,
                round,
                after.take(),
            );
            let page = self.mover.shards.read_shard(self.account_move.from, query);
            let (pairs, next) = page.await?.ok_or(MoveInterruption::TakenOver)?;
            let messages = pairs.iter().filter(|pair| pair.message.is_some()).count();
            let bytes = self.install(pairs).await?;
            all += bytes;
            self.copy_progress.messages += messages as u64;
            self.copy_progress.bytes += bytes;
            if while_used {
                self.wait_for_throttle(bytes).await?;
            }
            if while_used && self.progress_saved.elapsed() >= NOTE_EVERY {
                self.report_progress().await?;
            }
            match next {
                Some(next) => after = Some(next),
                None => return Ok(all),
            }
        }
    }

    /// Writes key-value pairs to the target shard, along with any message bodies that it lacks.
    async fn install(&self, mut pairs: Vec<MovedKeyValue>) -> Result<u64, MoveInterruption> {
        self.add_bodies(&mut pairs).await?;
        let bytes = pairs.iter().map(copied_bytes).sum();
        let parts = split_into_batches(pairs);
        stream::iter(parts)
            .map(|part| self.install_part(part))
            .buffer_unordered(UNDER_WAY)
            .try_collect::<()>()
            .await?;
        self.bodies.report_losses(self.account_move.to).await;
        Ok(bytes)
    }

    async fn install_part(&self, part: Vec<MovedKeyValue>) -> Result<(), MoveInterruption> {
        if let [pair] = &part[..]
            && pair.bytes() > MOVED_BYTES_MAX
        {
            return self.install_long(&part).await;
        }
        // Retry, because bodies that the target had may be purged before the pairs arrive.
        for _ in 0..BODIES_TRIES {
            let mut again = part.clone();
            match self
                .shard_step(self.account_move.to, account_move_step::install(part.clone()))
                .await?
            {
                Ok(()) => return Ok(()),
                Err(InstallFailure::BodiesMissing(missing)) => {
                    let missing: HashSet<_> = missing.into_iter().collect();
                    self.bring_bodies(&mut again, &missing).await?;
                    for some in split_into_batches(again) {
                        match self
                            .shard_step(self.account_move.to, account_move_step::install(some))
                            .await?
                        {
                            Ok(()) => {}
                            Err(InstallFailure::BodiesMissing(_)) => break,
                            Err(InstallFailure::Mismatch) => return Err(content_mismatch()),
                        }
                    }
                }
                Err(InstallFailure::Mismatch) => return Err(content_mismatch()),
            }
        }
        Err(MoveInterruption::Abandon(
            "copied message bodies repeatedly went missing on the target shard".to_owned(),
        ))
    }

    /// Installs a key-value pair that is too large for one log entry.
    async fn install_long(&self, part: &[MovedKeyValue]) -> Result<(), MoveInterruption> {
        for _ in 0..BODIES_TRIES {
            if self.install_uploaded(part).await? {
                return Ok(());
            }
        }
        // The body has since been purged.
        Err(body_removed())
    }

    /// Writes key-value pairs to the target shard as a chunked upload. Returns false if the upload
    /// or a body no longer exists.
    async fn install_uploaded(&self, part: &[MovedKeyValue]) -> Result<bool, MoveInterruption> {
        let bytes = MovedKeyValues(part.to_vec()).encode();
        let raw = |bytes: &[u8]| BodyChunk { codec: BodyChunkCodec::Raw, bytes: bytes.to_vec() };
        let chunks: Vec<BodyChunk> = bytes.chunks(BodyChunk::RAW_LEN).map(raw).collect();
        let upload = new_upload_id()?;
        let mut digests = Vec::with_capacity(chunks.len());
        for (index, chunk) in (0..).zip(chunks) {
            digests.push(self.upload_chunk(upload, index, chunk).await?);
        }
        let step = account_move_step::install_uploaded(upload, digests);
        match self.shard_step(self.account_move.to, step).await? {
            Ok(()) => Ok(true),
            Err(InstallFailure::BodiesMissing(_)) => Ok(false),
            Err(InstallFailure::Mismatch) => Err(content_mismatch()),
        }
    }

    async fn upload_chunk(
        &self,
        upload: UploadId,
        index: u32,
        chunk: BodyChunk,
    ) -> Result<[u8; 32], MoveInterruption> {
        let digest = *blake3::hash(&chunk.bytes).as_bytes();
        // Expiry is based on log time. Each chunk extends it for the entire upload.
        let now = self.mover.shards.log_time(self.account_move.to).await?;
        let command = shard_command::upload(UploadChunkCommand {
            upload,
            index,
            expires: now.saturating_add(UPLOAD_LIFE),
            chunk,
        });
        let uploaded = self.mover.shards.write_shard(self.account_move.to, command);
        match uploaded.await? {
            Ok(()) => Ok(digest),
            Err(refusal) => Err(MoveInterruption::Abandon(refusal.to_string())),
        }
    }

    /// Attaches bodies to the messages for which the target shard is missing them.
    async fn add_bodies(&self, pairs: &mut [MovedKeyValue]) -> Result<(), MoveInterruption> {
        let messages = pairs.iter().filter_map(|pair| pair.message.as_ref());
        let mut hashes: Vec<BlobHash> = messages.map(|message| message.hash).collect();
        hashes.sort_unstable_by_key(|hash| hash.0);
        hashes.dedup();
        if hashes.is_empty() {
            return Ok(());
        }
        let query = shard_query::bodies_missing(hashes.clone());
        let missing = self.mover.shards.read_shard(self.account_move.to, query);
        let missing = match missing.await {
            // The copies repair the target's.
            Err(StoreError::Damaged(_)) => HashSet::from_iter(hashes),
            missing => HashSet::from_iter(missing?),
        };
        self.bring_bodies(pairs, &missing).await
    }

    async fn bring_bodies(
        &self,
        pairs: &mut [MovedKeyValue],
        missing: &HashSet<BlobHash>,
    ) -> Result<(), MoveInterruption> {
        let mut brought = HashSet::new();
        let messages = pairs.iter_mut().filter_map(|pair| pair.message.as_mut());
        let mut wanted: Vec<_> = messages
            .filter(|message| missing.contains(&message.hash) && brought.insert(message.hash))
            .collect();
        let mut at = 0;
        while at < wanted.len() {
            if wanted[at].body_size > INLINE_MAX {
                let source = self.upload(wanted[at].hash, wanted[at].body_size).await?;
                wanted[at].source = Some(source);
                at += 1;
                continue;
            }
            let hashes = wanted[at..].iter().map(|message| message.hash).collect();
            let bodies = self.bodies.small_bodies(hashes, wanted[at].body_size);
            // The message may have been deleted since. A later round copies the deletion; this
            // batch is retried.
            let bodies = bodies.await?.ok_or_else(body_removed)?;
            if bodies.is_empty() {
                return Err(StoreError::Internal(
                    "the response contains no message bodies".to_owned(),
                )
                .into());
            }
            for chunks in bodies {
                wanted[at].source = Some(BodySource::Inline(chunks));
                at += 1;
            }
        }
        Ok(())
    }

    /// Uploads a large body to the target shard in chunks.
    async fn upload(&self, hash: BlobHash, size: u32) -> Result<BodySource, MoveInterruption> {
        let upload = new_upload_id()?;
        let count = size.div_ceil(BodyChunk::RAW_LEN as u32);
        let send = async |index: u32| -> Result<[u8; 32], MoveInterruption> {
            let chunk = self.bodies.chunk(hash, index).await?.ok_or_else(body_removed)?;
            self.upload_chunk(upload, index, chunk).await
        };
        let digests = stream::iter(0..count).map(send).buffered(UNDER_WAY);
        let digests = digests.try_collect().await?;
        Ok(BodySource::Uploaded { upload, digests })
    }
}

/// Maximum attempts to write messages whose bodies are being purged concurrently.
const BODIES_TRIES: usize = 3;

fn content_mismatch() -> MoveInterruption {
    MoveInterruption::Abandon("a copied message does not match its record".to_owned())
}

/// Error for a message that was deleted long ago, and whose body was purged during the copy.
fn body_removed() -> MoveInterruption {
    StoreError::Unavailable("a message was deleted while its body was being copied".to_owned())
        .into()
}

/// Splits key-value pairs into batches that each fit in one command.
fn split_into_batches(pairs: Vec<MovedKeyValue>) -> Vec<Vec<MovedKeyValue>> {
    let mut parts: Vec<Vec<MovedKeyValue>> = Vec::new();
    let mut bytes = usize::MAX;
    for pair in pairs {
        let len = pair.bytes();
        if bytes.saturating_add(len) > BatchSize::new(MOVED_BYTES_MAX).get() {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += len;
        if let Some(part) = parts.last_mut() {
            part.push(pair);
        }
    }
    parts
}

/// Returns the bytes to copy for a key-value pair, including an uploaded body.
fn copied_bytes(pair: &MovedKeyValue) -> u64 {
    let uploaded = pair.message.as_ref().map_or(0, |message| match message.source {
        Some(BodySource::Uploaded { .. }) => message.body_size,
        _ => 0,
    });
    pair.bytes() as u64 + u64::from(uploaded)
}
