//! Repair of a stored body by a command that carries the same message.
//!
//! Damage is local to a replica, so it must not affect a reply or a record. A repair only rewrites
//! values of [`KeySpace::Body`] that the index already refers to, and they decode to the same bytes
//! as before. A value that cannot be read never fails the command. Cold parts are the same on all
//! replicas, and become local again.

use mailrook_kv::{KeySpace, KvError, LOST_BODY};

use crate::{
    AppendBatch, BodyChunk, BodySource, ChunkRemains, MailboxRef, NewMessageBody, body, cold, key,
    part, record::BodyRecord, stored_chunk, transaction::WriteView,
};

/// Rewrites the damaged chunks and parts of the body with this `record` from `intact`.
pub(crate) fn repair(
    view: &mut dyn WriteView,
    now: i64,
    intact: &NewMessageBody,
    record: &BodyRecord,
) -> Result<(), KvError> {
    let (hash, count) = (&intact.hash, record.chunks as usize);
    match &intact.source {
        BodySource::Inline(chunks) if chunks.len() == count => {
            for (number, chunk) in (0..).zip(chunks) {
                let key = record.chunk_key(hash, number);
                recall_parts(view, now, &key, chunk)?;
                repair_from_chunk(view, key, chunk)?;
            }
        }
        BodySource::Uploaded { upload, digests }
            if digests.len() == count && body::has_digests(view, now, *upload, digests)? =>
        {
            for number in 0..record.chunks {
                let upload_key = key::chunk(hash, Some(*upload), number);
                repair_from_upload(view, record.chunk_key(hash, number), &upload_key)?;
            }
        }
        // The command only refers to the body, or an earlier recipient has used up the upload.
        _ => {}
    }
    Ok(())
}

/// Repairs the bodies of a batch for [`MailboxRef::REPAIR_ONLY`].
pub(crate) fn repair_if_requested(
    view: &mut dyn WriteView,
    now: i64,
    batch: &AppendBatch,
) -> Result<(), KvError> {
    if batch.mailbox == MailboxRef::REPAIR_ONLY {
        for message in &batch.messages {
            if let Some(record) = body::find(view.as_read_view(), &message.body.hash)? {
                repair(view, now, &message.body, &record)?;
            }
        }
    }
    Ok(())
}

/// Depends only on the index, because it changes records.
fn recall_parts(
    view: &mut dyn WriteView,
    now: i64,
    chunk_key: &[u8],
    intact: &BodyChunk,
) -> Result<(), KvError> {
    let Some(split) = stored_chunk::split(intact) else {
        return Ok(());
    };
    if cold::chunk_parts(view.as_read_view(), chunk_key)?.iter().any(|of| of.location.is_some()) {
        split.parts.iter().try_for_each(|bytes| part::recall(view, now, bytes))?;
    }
    Ok(())
}

fn repair_from_chunk(
    view: &mut dyn WriteView,
    chunk_key: Vec<u8>,
    intact: &BodyChunk,
) -> Result<(), KvError> {
    if let Some(remains) = ChunkRemains::from_chunk(intact) {
        return remains.repair(view, chunk_key);
    }
    let stored = read_chunk(view, &chunk_key);
    if stored.as_ref() == Some(intact) {
        return Ok(());
    }
    let mut by_digest = None;
    if let Some(split) = stored_chunk::split(intact) {
        let digests = Vec::from_iter(split.parts.iter().map(|part| *blake3::hash(part).as_bytes()));
        let keys = Vec::from_iter(digests.iter().map(|digest| key::part(digest)));
        let mut has_parts = keys == part::listed_keys(view.as_read_view(), &chunk_key)?;
        for (key, bytes) in keys.iter().zip(&split.parts) {
            has_parts &= part::repair(view, key, bytes)?;
        }
        by_digest = has_parts.then(|| stored_chunk::by_digest(&split, &digests));
    }
    if stored.is_none() && is_damaged(view, &chunk_key) {
        // The parts of another encoding cannot be referenced without changing records.
        let value = by_digest.unwrap_or_else(|| stored_chunk::self_contained(intact));
        view.put(KeySpace::Body, chunk_key, value);
    }
    Ok(())
}

fn repair_from_upload(
    view: &mut dyn WriteView,
    chunk_key: Vec<u8>,
    upload_key: &[u8],
) -> Result<(), KvError> {
    let parts = |key: &[u8]| part::listed_keys(view.as_read_view(), key);
    // The upload has already repaired its parts, so a large attachment is not read again.
    if parts(&chunk_key)? == parts(upload_key)? {
        if read_value(view, &chunk_key).is_none()
            && is_damaged(view, &chunk_key)
            && let Some(intact) = read_value(view, upload_key)
        {
            view.put(KeySpace::Body, chunk_key, intact);
        }
    } else if is_damaged(view, &chunk_key)
        && let Some(intact) = read_chunk(view, upload_key)
    {
        view.put(KeySpace::Body, chunk_key, stored_chunk::self_contained(&intact));
    }
    Ok(())
}

/// False after a transient error, so that an intact chunk keeps the encoding of the other replicas.
fn is_damaged(view: &dyn WriteView, key: &[u8]) -> bool {
    match stored_chunk::get(view.as_read_view(), key) {
        Ok(chunk) => chunk.is_none_or(|chunk| chunk.bytes.is_empty()),
        Err(error) => matches!(error, KvError::Damaged(_)),
    }
}

/// Returns `None` for an unreadable chunk. A restore puts an empty chunk in place of a lost one.
fn read_chunk(view: &dyn WriteView, key: &[u8]) -> Option<BodyChunk> {
    let chunk = stored_chunk::get(view.as_read_view(), key).ok()?;
    chunk.filter(|chunk| !chunk.bytes.is_empty())
}

/// Like [`read_chunk`], but returns the stored value with its format byte, and reads no parts.
fn read_value(view: &dyn WriteView, key: &[u8]) -> Option<Vec<u8>> {
    let value = view.get(KeySpace::Body, key).ok()?;
    value.filter(|value| value.len() > 1 && value.as_slice() != LOST_BODY)
}

#[cfg(test)]
mod tests;
