//! Message bodies, stored once for each shard with a reference count, and the uploads that become
//! bodies.

use std::ops::{ControlFlow, Range};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, prefix_end};
use mailrook_types::{BlobHash, UploadId};

use crate::{
    BodyChunk, BodyChunkCodec, BodySource, CommandRefusal, LoadedChunk, NewMessageBody,
    UploadChunkCommand, body_repair,
    field_reader::Damage,
    key::{self, ExpiringEntry},
    limits::{CHUNKS_MAX, UNREFERENCED_BODY_RETENTION, UPLOAD_RETENTION_MAX, millis},
    record::{BodyRecord, PRESENT, UploadRecord},
    stored_chunk,
    transaction::{HandlerResult, WriteView},
};

pub(crate) fn find(view: &dyn ReadView, hash: &BlobHash) -> Result<Option<BodyRecord>, KvError> {
    match view.get(KeySpace::Index, &key::body(hash))? {
        Some(bytes) => Ok(Some(BodyRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

/// Returns `count` chunks of a body starting with chunk `first`, or fewer at the end of the body.
/// Returns `None` if the body does not exist.
pub(crate) fn chunks(
    view: &dyn ReadView,
    hash: &BlobHash,
    first: u32,
    count: u32,
) -> Result<Option<Vec<LoadedChunk>>, KvError> {
    // A legacy inline chunk is stored under the hash alone, and only if the body record exists.
    if (first, count) == (0, 1)
        && let Some(chunk) = stored_chunk::load(view, &key::chunk(hash, None, 0), None)?
    {
        return Ok(Some(vec![chunk]));
    }
    let Some(record) = find(view, hash)? else {
        return Ok(None);
    };
    let mut chunks = Vec::new();
    for number in first..first.saturating_add(count).min(record.chunks) {
        let chunk = stored_chunk::load(view, &record.chunk_key(hash, number), None)?;
        chunks.push(chunk.ok_or(Damage("a chunk of a body is missing"))?);
    }
    Ok(Some(chunks))
}

/// Reads the chunks that cover a range of a body, without the attachment parts outside it. Returns
/// `None` if the body does not exist. The caller reads their [cold](LoadedChunk::cold) parts.
///
/// # Errors
/// Reading fails, or a value that the range needs is damaged.
pub fn load_body_range(
    view: &dyn ReadView,
    hash: &BlobHash,
    range: &Range<u32>,
) -> Result<Option<Vec<LoadedChunk>>, KvError> {
    let Some(record) = find(view, hash)? else {
        return Ok(None);
    };
    let mut chunks = Vec::new();
    for (number, within) in chunk_ranges(&record, range) {
        let chunk = stored_chunk::load(view, &record.chunk_key(hash, number), Some(within))?;
        chunks.push(chunk.ok_or(Damage("a chunk of a body is missing"))?);
    }
    Ok(Some(chunks))
}

/// Returns the number of each chunk that covers a range of a body, and that range relative to it.
pub(crate) fn chunk_ranges(
    record: &BodyRecord,
    range: &Range<u32>,
) -> impl Iterator<Item = (u32, Range<usize>)> {
    let chunk_len = BodyChunk::RAW_LEN as u32;
    let numbers = range.start / chunk_len..range.end.div_ceil(chunk_len).min(record.chunks);
    numbers.map(move |number| {
        let in_chunk = |offset: u32| offset.saturating_sub(number * chunk_len) as usize;
        (number, in_chunk(range.start)..in_chunk(range.end))
    })
}

fn find_upload(view: &dyn WriteView, id: UploadId) -> Result<Option<UploadRecord>, KvError> {
    match view.get(KeySpace::Index, &key::upload(id))? {
        Some(bytes) => Ok(Some(UploadRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

/// Refuses unless `body` is already stored or is fully supplied by the command. Writes nothing.
pub(crate) fn require_body(
    view: &dyn WriteView,
    now: i64,
    body: &NewMessageBody,
) -> HandlerResult<()> {
    if find(view.as_read_view(), &body.hash)?.is_some() {
        return Ok(());
    }
    let expected = u64::from(body.size).div_ceil(BodyChunk::RAW_LEN as u64);
    let there = match &body.source {
        BodySource::Inline(chunks) => chunks.len() as u64 == expected,
        BodySource::Uploaded { upload, digests } => {
            digests.len() as u64 == expected && has_digests(view, now, *upload, digests)?
        }
    };
    if there { Ok(()) } else { Err(CommandRefusal::BodyMissing.into()) }
}

/// True if the upload is open, and consists of the chunks with these digests.
pub(crate) fn has_digests(
    view: &dyn WriteView,
    now: i64,
    id: UploadId,
    digests: &[[u8; 32]],
) -> Result<bool, KvError> {
    if digests.is_empty() {
        return Ok(true);
    }
    let Some(UploadRecord::Open { expires_ms, chunks }) = find_upload(view, id)? else {
        return Ok(false);
    };
    if expires_ms <= now || chunks as usize != digests.len() {
        return Ok(false);
    }
    for (chunk, digest) in (0..).zip(digests) {
        if view.get(KeySpace::Index, &key::upload_digest(id, chunk))?.as_deref() != Some(digest) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the contents of an upload that holds data other than a message body.
pub(crate) fn read_upload(
    view: &dyn WriteView,
    now: i64,
    id: UploadId,
    digests: &[[u8; 32]],
) -> HandlerResult<Vec<u8>> {
    if digests.is_empty() || !has_digests(view, now, id, digests)? {
        return Err(CommandRefusal::BodyMissing.into());
    }
    let mut bytes = Vec::new();
    for number in 0..digests.len() as u32 {
        let key = key::chunk(&BlobHash([0; 32]), Some(id), number);
        let loaded = stored_chunk::load(view.as_read_view(), &key, Some(0..0))?;
        let chunk = loaded.ok_or(Damage("a chunk of an upload is missing"))?.chunk;
        if chunk.codec != BodyChunkCodec::Raw {
            return Err(CommandRefusal::BodyMissing.into());
        }
        bytes.extend_from_slice(&chunk.bytes);
    }
    Ok(bytes)
}

/// Adds `messages` references to `body`, and stores it if it is new or damaged. [`require_body`]
/// must have accepted it.
pub(crate) fn add_reference(
    view: &mut dyn WriteView,
    now: i64,
    body: &NewMessageBody,
    messages: u64,
) -> Result<(), KvError> {
    let record = match find(view.as_read_view(), &body.hash)? {
        Some(mut record) => {
            body_repair::repair(view, now, body, &record)?;
            if let Some(expires_ms) = record.expires_ms.take() {
                view.delete(
                    KeySpace::Index,
                    key::expiry(expires_ms, &ExpiringEntry::Body(body.hash)),
                );
            }
            if let BodySource::Uploaded { upload, .. } = &body.source
                && record.place != Some(*upload)
            {
                drop_upload(view, *upload)?;
            }
            record.refs += messages;
            record
        }
        None => store(view, now, body, messages)?,
    };
    view.put(KeySpace::Index, key::body(&body.hash), record.encode());
    Ok(())
}

/// Stores the inline chunks of a new body, or assigns its uploaded chunks to it.
fn store(
    view: &mut dyn WriteView,
    now: i64,
    body: &NewMessageBody,
    refs: u64,
) -> Result<BodyRecord, KvError> {
    let mut record = BodyRecord {
        refs,
        size: body.size,
        chunks: u64::from(body.size).div_ceil(BodyChunk::RAW_LEN as u64) as u32,
        place: None,
        expires_ms: None,
        encoding: None,
    };
    match &body.source {
        BodySource::Inline(chunks) => {
            record.encoding = encoding_digest(chunks);
            for (number, chunk) in (0..).zip(chunks) {
                let key = record.chunk_key(&body.hash, number);
                stored_chunk::put(view, now, key, chunk)?;
            }
        }
        BodySource::Uploaded { digests, .. } if digests.is_empty() => {}
        BodySource::Uploaded { upload, .. } => {
            forget_upload(view, *upload)?;
            let used = UploadRecord::Used(body.hash);
            view.put(KeySpace::Index, key::upload(*upload), used.encode());
            record.place = Some(*upload);
        }
    }
    Ok(record)
}

/// Tells the encodings of one message apart, because backups and catch-up identify chunks by key.
fn encoding_digest(chunks: &[BodyChunk]) -> Option<[u8; 8]> {
    if chunks.iter().all(BodyChunk::is_legacy) {
        return None;
    }
    let mut hasher = blake3::Hasher::new();
    for chunk in chunks {
        hasher.update(&chunk.bytes);
    }
    hasher.finalize().as_bytes().first_chunk().copied()
}

/// Adds a reference to a body that already has one.
pub(crate) fn share_reference(view: &mut dyn WriteView, hash: &BlobHash) -> Result<(), KvError> {
    let mut record =
        find(view.as_read_view(), hash)?.ok_or(Damage("a message's body is missing"))?;
    record.refs += 1;
    view.put(KeySpace::Index, key::body(hash), record.encode());
    Ok(())
}

/// Removes one reference. A body without references stays readable for a while, and its size is
/// returned.
pub(crate) fn release_reference(
    view: &mut dyn WriteView,
    now: i64,
    hash: &BlobHash,
) -> Result<Option<u32>, KvError> {
    let mut record =
        find(view.as_read_view(), hash)?.ok_or(Damage("a message's body is missing"))?;
    record.refs =
        record.refs.checked_sub(1).ok_or(Damage("a body has fewer references than messages"))?;
    if record.refs == 0 {
        let expires_ms = now.saturating_add(millis(UNREFERENCED_BODY_RETENTION));
        record.expires_ms = Some(expires_ms);
        let queue_key = key::expiry(expires_ms, &ExpiringEntry::Body(*hash));
        view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
    }
    view.put(KeySpace::Index, key::body(hash), record.encode());
    Ok((record.refs == 0).then_some(record.size))
}

/// Deletes a body without references. Returns the number of its chunks.
pub(crate) fn remove(
    view: &mut dyn WriteView,
    hash: &BlobHash,
    record: &BodyRecord,
) -> Result<u32, KvError> {
    for chunk in 0..record.chunks {
        stored_chunk::delete(view, record.chunk_key(hash, chunk))?;
    }
    if let Some(upload) = record.place {
        view.delete(KeySpace::Index, key::upload(upload));
    }
    view.delete(KeySpace::Index, key::body(hash));
    Ok(record.chunks)
}

/// Stores one chunk of an upload.
pub(crate) fn store_upload_chunk(
    view: &mut dyn WriteView,
    now: i64,
    sent: &UploadChunkCommand,
) -> HandlerResult<()> {
    if sent.index >= CHUNKS_MAX {
        return Err(CommandRefusal::Limit(format!("a body has at most {CHUNKS_MAX} chunks")).into());
    }
    let id = sent.upload;
    let (known, old_expires_ms) = match find_upload(view, id)? {
        // The upload has already become a body, so this is a delayed retry.
        Some(UploadRecord::Used(_)) => return Ok(()),
        Some(UploadRecord::Open { expires_ms, chunks }) if expires_ms > now => {
            (chunks, Some(expires_ms))
        }
        Some(UploadRecord::Open { .. }) => {
            drop_upload(view, id)?;
            (0, None)
        }
        None => (0, None),
    };
    let digest_key = key::upload_digest(id, sent.index);
    let is_new = view.get(KeySpace::Index, &digest_key)?.is_none();
    let latest = now.saturating_add(millis(UPLOAD_RETENTION_MAX));
    let asked = sent.expires.0.clamp(now.saturating_add(1), latest);
    let expires_ms = asked.max(old_expires_ms.unwrap_or(asked));
    if let Some(old) = old_expires_ms {
        view.delete(KeySpace::Index, key::expiry(old, &ExpiringEntry::Upload(id)));
    }
    let queue_key = key::expiry(expires_ms, &ExpiringEntry::Upload(id));
    view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
    let digest = blake3::hash(&sent.chunk.bytes);
    view.put(KeySpace::Index, digest_key, digest.as_bytes().to_vec());
    let chunk_key = key::chunk(&BlobHash([0; 32]), Some(id), sent.index);
    if !is_new {
        stored_chunk::delete(view, chunk_key.clone())?;
    }
    stored_chunk::put(view, now, chunk_key, &sent.chunk)?;
    let record = UploadRecord::Open { expires_ms, chunks: known + u32::from(is_new) };
    view.put(KeySpace::Index, key::upload(id), record.encode());
    Ok(())
}

/// Deletes an upload with its chunks, unless it has become a body. Returns the number of its
/// chunks.
pub(crate) fn drop_upload(view: &mut dyn WriteView, id: UploadId) -> Result<u32, KvError> {
    let chunks = forget_upload(view, id)?;
    for chunk in &chunks {
        stored_chunk::delete(view, key::chunk(&BlobHash([0; 32]), Some(id), *chunk))?;
    }
    Ok(chunks.len() as u32)
}

/// Deletes the records of an open upload, but not its chunks, whose numbers are returned.
fn forget_upload(view: &mut dyn WriteView, id: UploadId) -> Result<Vec<u32>, KvError> {
    let Some(UploadRecord::Open { expires_ms, .. }) = find_upload(view, id)? else {
        return Ok(Vec::new());
    };
    let prefix = key::upload(id);
    let mut digests = Vec::new();
    view.scan(
        KeySpace::Index,
        &prefix,
        &prefix_end(&prefix),
        ScanDirection::Forward,
        &mut |key, _| {
            digests.push(key.to_vec());
            ControlFlow::Continue(())
        },
    )?;
    let mut chunks = Vec::with_capacity(digests.len());
    for key in digests {
        if key.len() > prefix.len() {
            chunks.push(key::last_u32(&key)?);
        }
        view.delete(KeySpace::Index, key);
    }
    view.delete(KeySpace::Index, key::expiry(expires_ms, &ExpiringEntry::Upload(id)));
    Ok(chunks)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;
    use mailrook_types::{Timestamp, UploadId};

    use crate::{
        AccountOperation, BodyChunk, BodyChunkCodec, BodySource, CommandRefusal, MailboxRef,
        ShardAnswer, ShardCommand, ShardQuery, ShardReply, UploadChunkCommand, has_bodies_to_free,
        has_overdue_cleanup, limits::CHUNKS_MAX, testing::*,
    };

    const UPLOAD: UploadId = UploadId(9);

    fn send(world: &mut World, index: u32, text: &[u8]) -> ShardReply {
        let chunk = BodyChunk { codec: BodyChunkCodec::Lz4, bytes: text.to_vec() };
        let expires = Timestamp(world.now + 60_000);
        world.apply(&ShardCommand::Upload(UploadChunkCommand {
            upload: UPLOAD,
            index,
            expires,
            chunk,
        }))
    }

    /// APPEND of one uploaded body of two chunks.
    fn append_uploaded() -> AccountOperation {
        let AccountOperation::Append(mut to) = append(MailboxRef::Id(INBOX), 1) else {
            unreachable!()
        };
        let digest = |text: &[u8]| *blake3::hash(text).as_bytes();
        to.messages[0].body.size = BodyChunk::RAW_LEN as u32 + 1;
        to.messages[0].body.source =
            BodySource::Uploaded { upload: UPLOAD, digests: vec![digest(b"one"), digest(b"two")] };
        AccountOperation::Append(to)
    }

    fn chunks(world: &World, first: u32) -> ShardAnswer {
        world.ask(&ShardQuery::Chunks { hash: body(0).hash, first, count: 5 })
    }

    #[test]
    fn an_upload_becomes_a_body_when_it_is_whole() {
        let mut world = World::new();
        send(&mut world, 0, b"one");
        assert_eq!(world.change(append_uploaded()), Err(CommandRefusal::BodyMissing));
        send(&mut world, 1, b"twx");
        assert_eq!(world.change(append_uploaded()), Err(CommandRefusal::BodyMissing));
        send(&mut world, 1, b"two");
        assert!(world.change(append_uploaded()).is_ok());
        let second = BodyChunk { codec: BodyChunkCodec::Lz4, bytes: b"two".to_vec() };
        assert_eq!(chunks(&world, 1), ShardAnswer::Chunks(vec![second]));
        // A repeated chunk does not change the body.
        assert_eq!(send(&mut world, 1, b"else"), ShardReply::Uploaded(Ok(())));
        assert!(
            matches!(chunks(&world, 1), ShardAnswer::Chunks(chunks) if chunks[0].bytes == b"two")
        );
    }

    #[test]
    fn repeated_chunk_of_an_abandoned_upload_leaks_no_part() {
        let mut world = World::new();
        let before = world.pairs();
        for parts in [["a", "b"], ["a", "b"], ["b", "c"]] {
            let expires = Timestamp(world.now + 60_000);
            world.apply(&ShardCommand::Upload(UploadChunkCommand {
                upload: UPLOAD,
                index: 0,
                expires,
                chunk: split_chunk(&parts),
            }));
        }
        world.now += 60_001;
        world.apply(&ShardCommand::Tick);
        assert_eq!(world.pairs(), before);
    }

    #[test]
    fn an_upload_that_nobody_used_goes() {
        let mut world = World::new();
        let before = world.pairs();
        send(&mut world, 0, b"one");
        send(&mut world, 1, b"two");
        world.now += 60_001;
        assert_eq!(world.change(append_uploaded()), Err(CommandRefusal::BodyMissing));
        assert_eq!(world.pairs(), before);
    }

    #[test]
    fn a_body_outlives_its_last_message_by_an_hour() {
        let mut world = World::new();
        world.append(1);
        world.change(AccountOperation::Remove { mailbox: INBOX, uids: set("1") }).unwrap();
        world.now += 3_590_000;
        world.apply(&ShardCommand::Tick);
        assert!(matches!(chunks(&world, 0), ShardAnswer::Chunks(_)));
        world.now += 20_000;
        world.apply(&ShardCommand::Tick);
        assert_eq!(chunks(&world, 0), ShardAnswer::NoSuchBody);
    }

    #[test]
    fn where_a_disk_is_short_of_room_bodies_go_after_minutes() {
        let mut world = World::new();
        let remove = |world: &mut World, uids: &str| {
            let uids = set(uids);
            let removed = world.change(AccountOperation::Remove { mailbox: INBOX, uids });
            removed.unwrap();
        };
        let free = |world: &mut World, from| {
            let has_some = has_bodies_to_free(&world.store.snapshot(), world.now + 1).unwrap();
            match world.apply(&ShardCommand::FreeBodies(from)) {
                ShardReply::BodiesFreed(next) => (has_some, next),
                other => panic!("{other:?}"),
            }
        };
        let is_there = |world: &World| matches!(chunks(world, 0), ShardAnswer::Chunks(_));
        world.append(1);
        assert_eq!(free(&mut world, None), (false, None));
        assert!(is_there(&world), "it has a message");
        remove(&mut world, "1");
        world.now += 299_000;
        assert_eq!(free(&mut world, None), (false, None));
        assert!(is_there(&world), "somebody may be reading it");
        // The body is in use again.
        world.append(1);
        world.now += 10_000;
        assert_eq!(free(&mut world, None), (false, None));
        remove(&mut world, "2");
        world.now += 301_000;
        assert_eq!(free(&mut world, None), (true, None));
        assert_eq!(chunks(&world, 0), ShardAnswer::NoSuchBody);
    }

    #[test]
    fn bodies_are_freed_in_steps() {
        let mut world = World::new();
        for first in [0, 1_000, 2_000] {
            let mut change = append(MailboxRef::Id(INBOX), 1_000);
            if let AccountOperation::Append(append) = &mut change {
                for (number, message) in (first..).zip(&mut append.messages) {
                    message.body.hash.0[..4].copy_from_slice(&u32::to_be_bytes(number));
                }
            }
            world.change(change).unwrap();
        }
        let (mailbox, uids) = (INBOX, set("1:3000"));
        world.change(AccountOperation::Remove { mailbox, uids }).unwrap();
        // The messages are purged first.
        while has_overdue_cleanup(&world.store.snapshot(), world.now).unwrap() {
            world.apply(&ShardCommand::Tick);
        }
        world.now += 301_000;
        let (mut from, mut steps) = (None, 0);
        loop {
            steps += 1;
            match world.apply(&ShardCommand::FreeBodies(from)) {
                ShardReply::BodiesFreed(None) => break,
                ShardReply::BodiesFreed(next) => from = next,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(steps, 3, "each a body and its chunk");
        assert!(!has_bodies_to_free(&world.store.snapshot(), world.now).unwrap());
    }

    #[test]
    fn chunks_have_a_bound() {
        let mut world = World::new();
        let ShardReply::Uploaded(Err(CommandRefusal::Limit(_))) = send(&mut world, CHUNKS_MAX, b"")
        else {
            panic!("a chunk beyond the largest body was taken");
        };
    }
}
