//! Invariant checks for shard-wide data: bodies, uploads and tables.

use std::collections::BTreeSet;

use mailrook_kv::{KeySpace, KvError, prefix_end};
use mailrook_types::{BlobHash, StoreClientId, UploadId};

use super::{InvariantCheck, account::check_reply_cache};
use crate::{
    field_reader::Damage,
    key::{self, ExpiringEntry, parse_table_entry},
    limits::TABLE_SLOTS,
    record::{
        BodyRecord, ReplyCacheRecord, SharedTableRecord, SlotRecord, SlotRecordsGuard, SlotState,
        UploadRecord,
    },
    scan::{KeyValue, all_key_values, scan},
    slot_of_table_key, stored_chunk,
    table_index::IndexProgress,
};

pub(super) fn check(check: &mut InvariantCheck<'_>) -> Result<(), KvError> {
    let mut chunks = BTreeSet::new();
    scan(check.view, KeySpace::Body, &[], &prefix_end(&[0xfe]), |key, _| {
        chunks.insert(key.to_vec());
        Ok(std::ops::ControlFlow::Continue(()))
    })?;
    super::parts::check(check, &mut chunks)?;
    check_bodies(check, &mut chunks)?;
    check_uploads(check, &mut chunks)?;
    check.expect(chunks.is_empty(), || {
        format!("{} chunks belong to no body or upload", chunks.len())
    });
    let gone = check_slots(check)?;
    check_tables(check, &gone)?;
    for (key, value) in all_key_values(check.view, KeySpace::Index, &[key::TABLE_CACHED_REPLIES])? {
        let (client, sequence) = key::two_u64(key.get(1..).unwrap_or_default())?;
        let expiring = ExpiringEntry::TableCachedReplies(StoreClientId(client), sequence);
        check_reply_cache(check, &ReplyCacheRecord::decode(&value)?, &expiring);
    }
    Ok(())
}

fn check_bodies(
    check: &mut InvariantCheck<'_>,
    chunks: &mut BTreeSet<Vec<u8>>,
) -> Result<(), KvError> {
    let mut refs = std::mem::take(&mut check.body_refs);
    for (key, value) in all_key_values(check.view, KeySpace::Index, &[key::BODY])? {
        let hash = BlobHash(*key.last_chunk().ok_or(Damage("a key is truncated"))?);
        let record = BodyRecord::decode(&value)?;
        let found = refs.remove(&hash).unwrap_or(0);
        check.expect(found == record.refs, || {
            format!("body {hash} has {found} references, but its record says {}", record.refs)
        });
        check.expect(record.expires_ms.is_some() == (found == 0), || {
            format!(
                "body {hash} is referenced but has an expiry time, or is unreferenced and has none"
            )
        });
        if let Some(expires_ms) = record.expires_ms {
            check.expect_queued(expires_ms, &ExpiringEntry::Body(hash));
        }
        for chunk in 0..record.chunks {
            let there = chunks.remove(&record.chunk_key(&hash, chunk));
            check.expect(there, || format!("body {hash} is missing chunk {chunk}"));
        }
        if let Some(upload) = record.place {
            let used = check.view.get(KeySpace::Index, &key::upload(upload))?;
            let used = used.map(|bytes| UploadRecord::decode(&bytes)).transpose()?;
            check.expect(used == Some(UploadRecord::Used(hash)), || {
                format!("body {hash} refers to an upload that does not belong to it")
            });
        }
    }
    check.expect(refs.is_empty(), || format!("messages refer to missing bodies: {refs:?}"));
    Ok(())
}

fn check_uploads(
    check: &mut InvariantCheck<'_>,
    chunks: &mut BTreeSet<Vec<u8>>,
) -> Result<(), KvError> {
    const HEAD_LEN: usize = 17;
    let all = all_key_values(check.view, KeySpace::Index, &[key::UPLOAD])?;
    for (key, value) in &all {
        let id: Option<&[u8; 16]> = key.get(1..).and_then(<[u8]>::first_chunk);
        let id = UploadId(u128::from_be_bytes(*id.ok_or(Damage("a key is truncated"))?));
        if key.len() == HEAD_LEN {
            check_upload(check, id, &UploadRecord::decode(value)?, &all)?;
            continue;
        }
        let number = key::last_u32(key)?;
        let chunk_key = key::chunk(&BlobHash([0; 32]), Some(id), number);
        chunks.remove(&chunk_key);
        if crate::cold::chunk_parts(check.view, &chunk_key)?.iter().any(|of| of.location.is_some())
        {
            continue;
        }
        let stored = stored_chunk::get(check.view, &chunk_key)?;
        let same =
            stored.is_some_and(|chunk| blake3::hash(&chunk.bytes).as_bytes() == value.as_slice());
        check.expect(same, || format!("{id:?} chunk {number} does not match its digest"));
    }
    Ok(())
}

fn check_upload(
    check: &mut InvariantCheck<'_>,
    id: UploadId,
    record: &UploadRecord,
    all: &[KeyValue],
) -> Result<(), KvError> {
    let head = key::upload(id);
    let digests =
        all.iter().filter(|(key, _)| key.starts_with(&head) && key.len() > head.len()).count();
    match record {
        UploadRecord::Open { expires_ms, chunks } => {
            check.expect(digests == *chunks as usize, || {
                format!("{id:?} has a wrong number of chunks in its record")
            });
            check.expect_queued(*expires_ms, &ExpiringEntry::Upload(id));
        }
        UploadRecord::Used(hash) => {
            let body = crate::body::find(check.view, hash)?;
            let placed = body.is_some_and(|body| body.place == Some(id)) && digests == 0;
            check.expect(placed, || format!("{id:?} belongs to a missing body"));
        }
    }
    Ok(())
}

/// Checks the slot records. Returns the slots that must not have entries.
fn check_slots(check: &mut InvariantCheck<'_>) -> Result<BTreeSet<u16>, KvError> {
    let (mut found, mut gone) = (SlotRecordsGuard::default(), BTreeSet::new());
    for (key, value) in all_key_values(check.view, KeySpace::Index, &[key::SLOT])? {
        let slot = key::parse_slot(&key)?;
        check.expect(slot < TABLE_SLOTS, || format!("there is no slot {slot}"));
        if SlotRecord::decode(&value)?.state == SlotState::Gone {
            gone.insert(slot);
        }
        found.count += 1;
        found.sum.add(KeySpace::Index, &key, &value);
    }
    let guard = match check.view.get(KeySpace::Index, &key::slot_records_guard())? {
        Some(bytes) => Some(SlotRecordsGuard::decode(&bytes)?),
        None => None,
    };
    let noted = guard.unwrap_or_default();
    check.expect(
        noted == found && guard.is_some() == (found.count > 0),
        || {
            format!(
                "{} slots have records, the guard record says {}, or a record does not match its digest",
                found.count, noted.count
            )
        },
    );
    Ok(gone)
}

fn check_tables(check: &mut InvariantCheck<'_>, gone: &BTreeSet<u16>) -> Result<(), KvError> {
    let progress = IndexProgress::read(check.view)?;
    let indexed = all_key_values(check.view, KeySpace::Index, &[key::TABLE_INDEX])?;
    let mut indexed: BTreeSet<Vec<u8>> = indexed.into_iter().map(|(key, _)| key).collect();
    for (key, value) in all_key_values(check.view, KeySpace::Index, &[key::TABLE])? {
        let (slot, table, entry) =
            parse_table_entry(&key).ok_or(Damage("a cluster-wide table key is truncated"))?;
        check.expect(slot == slot_of_table_key(table, entry), || {
            format!("an entry of {table:?} is in the wrong slot {slot}")
        });
        check.expect(!gone.contains(&slot), || {
            format!("an entry of {table:?} was left in slot {slot}, which has moved away")
        });
        if let Some(progress) = &progress
            && table.is_indexed()
        {
            let is_indexed = indexed.remove(&key::table_index(table, entry));
            let is_pending = progress.next.as_ref().is_some_and(|next| key >= *next);
            check.expect(is_indexed || is_pending, || {
                format!("an entry of {table:?} is missing from the table index")
            });
        }
        if let Some(expires_ms) = SharedTableRecord::decode(&value)?.expires_ms {
            check.expect_queued(expires_ms, &ExpiringEntry::Entry(slot, table, entry.to_vec()));
        }
    }
    check.expect(indexed.is_empty(), || {
        format!("{} keys of the table index have no entry", indexed.len())
    });
    Ok(())
}
