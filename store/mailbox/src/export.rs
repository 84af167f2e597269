//! Lists the keys of all stored chunks by reading the records that refer to them, because a scan of
//! the body key space would read every body.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection};
use mailrook_types::{BlobHash, UploadId};

use crate::{
    field_reader::Damage,
    key::{self, ACCOUNT, BODY, PART, UPLOAD, detail_table},
    part::{self, PartRecord},
    record::{BodyRecord, DetailRecord},
};

/// Prefix of the keys of all body records, in [`KeySpace::Index`].
pub const BODY_RECORDS: &[u8] = &[BODY];

/// Calls `visit` with the key in [`KeySpace::Body`] of each chunk of a body or an unfinished
/// upload, and of each local part, until `visit` breaks.
///
/// The content under a key never changes: bodies are keyed by their hash and encoding, uploads by a
/// random ID, and parts by their digest. The chunks of one body are visited in order.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn visit_chunk_keys(
    view: &dyn ReadView,
    visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
) -> Result<(), KvError> {
    let mut damage: Option<KvError> = None;
    let (start, end) = ([BODY], [PART + 1]);
    view.scan(KeySpace::Index, &start, &end, ScanDirection::Forward, &mut |key, value| {
        match chunk_keys(key, value) {
            Ok(keys) => keys.into_iter().try_for_each(|key| visit(&key)),
            Err(error) => {
                damage = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    damage.map_or(Ok(()), Err)
}

/// Returns the key of a message's body record, given the message's record in [`KeySpace::Detail`].
/// `None` for other records.
pub fn message_body_key(key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let [ACCOUNT, rest @ ..] = key else {
        return None;
    };
    if rest.get(size_of::<u64>()) != Some(&detail_table::DETAIL) {
        return None;
    }
    // Damage is reported by the code that actually reads the record.
    let record = DetailRecord::decode(value).ok()?;
    Some(key::body(&record.hash))
}

/// Keys in [`KeySpace::Body`] of a body's chunks; none if there is no such body.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn body_chunk_keys(view: &dyn ReadView, hash: &BlobHash) -> Result<Vec<Vec<u8>>, KvError> {
    let key = key::body(hash);
    match view.get(KeySpace::Index, &key)? {
        Some(record) => chunk_keys(&key, &record),
        None => Ok(Vec::new()),
    }
}

/// Keys in [`KeySpace::Body`] of the parts that a body's chunks reference.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn body_part_keys(view: &dyn ReadView, hash: &BlobHash) -> Result<Vec<Vec<u8>>, KvError> {
    let mut keys = Vec::new();
    for chunk_key in body_chunk_keys(view, hash)? {
        keys.extend(part::listed_keys(view, &chunk_key)?);
    }
    Ok(keys)
}

/// Returns the keys in [`KeySpace::Body`] that the record of a body, an upload or a part owns.
///
/// # Errors
/// The record is damaged.
pub fn chunk_keys(key: &[u8], value: &[u8]) -> Result<Vec<Vec<u8>>, KvError> {
    const ID_LEN: usize = size_of::<u128>();
    match key {
        [BODY, hash @ ..] => {
            let hash =
                BlobHash(hash.try_into().map_err(|_| Damage("a body's key has the wrong length"))?);
            let record = BodyRecord::decode(value)?;
            let chunks = 0..record.chunks;
            Ok(chunks.map(|chunk| record.chunk_key(&hash, chunk)).collect())
        }
        // The digest of an unfinished upload's chunk. A finished one has none: its chunks belong to a body.
        [UPLOAD, rest @ ..] if rest.len() > ID_LEN => {
            let id = rest.first_chunk().ok_or(Damage("an upload key is truncated"))?;
            let upload = UploadId(u128::from_be_bytes(*id));
            let chunk = key::last_u32(key)?;
            Ok(vec![key::chunk(&BlobHash([0; 32]), Some(upload), chunk)])
        }
        [PART, ..] => {
            let is_local = PartRecord::decode(value)?.is_local();
            Ok(Vec::from_iter(is_local.then(|| key.to_vec())))
        }
        _ => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, ops::ControlFlow};

    use mailrook_kv::{KeySpace, KvStore, ReadView, ScanDirection};
    use mailrook_types::{Timestamp, UploadId};

    use crate::{
        AccountOperation, BodyChunk, BodyChunkCodec, BodySource, MailboxRef, ShardCommand,
        UploadChunkCommand, message_body_key, testing::*, visit_chunk_keys,
    };

    fn chunk(text: &[u8]) -> BodyChunk {
        BodyChunk { codec: BodyChunkCodec::Raw, bytes: text.to_vec() }
    }

    fn upload(world: &mut World, upload: u128, chunks: &[&[u8]]) {
        for (index, text) in (0..).zip(chunks) {
            let expires = Timestamp(world.now + 60_000);
            world.apply(&ShardCommand::Upload(UploadChunkCommand {
                upload: UploadId(upload),
                index,
                expires,
                chunk: chunk(text),
            }));
        }
    }

    #[test]
    fn every_stored_chunk_is_named() {
        let mut world = World::new();
        world.append(3);
        upload(&mut world, 7, &[b"one", b"two"]);
        let AccountOperation::Append(mut large) = append(MailboxRef::Id(INBOX), 1) else {
            unreachable!()
        };
        let digest = |text: &[u8]| *blake3::hash(text).as_bytes();
        large.messages[0].body.hash.0[0] ^= 0xff;
        large.messages[0].body.size = BodyChunk::RAW_LEN as u32 + 1;
        large.messages[0].body.source = BodySource::Uploaded {
            upload: UploadId(7),
            digests: vec![digest(b"one"), digest(b"two")],
        };
        world.change(AccountOperation::Append(large)).unwrap();
        upload(&mut world, 8, &[b"unfinished"]);
        world.append_chunk(200, split_chunk(&["logo", "file", "logo"]));

        let snapshot = world.store.snapshot();
        let mut stored = BTreeSet::new();
        let mut add = |key: &[u8], _: &[u8]| {
            stored.insert(key.to_vec());
            ControlFlow::Continue(())
        };
        snapshot.scan(KeySpace::Body, &[], &[0xff], ScanDirection::Forward, &mut add).unwrap();
        let mut of_messages = BTreeSet::new();
        let mut add = |key: &[u8], value: &[u8]| {
            of_messages.extend(message_body_key(key, value));
            ControlFlow::Continue(())
        };
        snapshot.scan(KeySpace::Detail, &[], &[0xff], ScanDirection::Forward, &mut add).unwrap();
        let exists = |key: &Vec<u8>| snapshot.get(KeySpace::Index, key).unwrap().is_some();
        assert!(of_messages.len() > 1 && of_messages.iter().all(exists));
        let mut named = Vec::new();
        visit_chunk_keys(&snapshot, &mut |key| {
            named.push(key.to_vec());
            ControlFlow::Continue(())
        })
        .unwrap();
        assert!(stored.len() > 3, "{}", stored.len());
        assert_eq!(named.len(), stored.len());
        assert_eq!(named.into_iter().collect::<BTreeSet<_>>(), stored);
    }
}
