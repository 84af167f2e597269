//! Reverse lookup from stored chunks to messages, to name the mail that damage affects.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, BlobHash, UploadId};

use crate::{
    AccountMoveStage, body,
    field_reader::Damage,
    key::{self, account_table},
    part::PartList,
    record::{AccountRecord, IndexRecord, MessageRecord, NameRecord, UploadRecord},
    scan::{all_key_values, continue_if, first_keys, scan, scan_prefix},
};

/// Message whose body contains one of the chunks that were looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkOwner {
    /// Account of the message.
    pub account: AccountId,
    /// Name of the mailbox that contains the message.
    pub mailbox: String,
    /// UID of the message in that mailbox.
    pub uid: u32,
}

/// Finds up to `limit` messages in mailboxes whose bodies contain any of the chunks or parts.
/// Reads the record of every message in the shard, but no chunks. Skips accounts that have moved away.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn find_chunk_owners(
    view: &dyn ReadView,
    chunk_keys: &[Vec<u8>],
    limit: usize,
) -> Result<Vec<ChunkOwner>, KvError> {
    let mut hashes = BTreeSet::new();
    let with_parts = chunks_with_parts(view, chunk_keys)?;
    for chunk_key in chunk_keys.iter().chain(&with_parts) {
        hashes.extend(body_of_chunk(view, chunk_key)?);
    }
    let mut owners = Vec::new();
    let mut last = None;
    while !hashes.is_empty()
        && owners.len() < limit
        && let Some(account) = account_after(view, last)?
    {
        let messages = messages_with_bodies(view, account, &hashes)?;
        if !messages.is_empty() && !has_left(view, account)? {
            owners.extend(locate(view, account, &messages, limit - owners.len())?);
        }
        last = Some(account);
    }
    Ok(owners)
}

/// True if the chunks and parts only await deletion: nothing refers to their bodies, except the
/// messages of accounts that have moved away.
///
/// # Errors
/// Reading fails, or a record is damaged.
pub fn are_chunks_obsolete(view: &dyn ReadView, chunk_keys: &[Vec<u8>]) -> Result<bool, KvError> {
    let (mut hashes, mut references) = (BTreeSet::new(), 0);
    let with_parts = chunks_with_parts(view, chunk_keys)?;
    let chunks = chunk_keys.iter().filter(|chunk_key| !chunk_key.starts_with(&[key::PART]));
    for chunk_key in chunks.chain(&with_parts) {
        let Some(hash) = body_of_chunk(view, chunk_key)? else {
            return Ok(false);
        };
        let Some(record) = body::find(view, &hash)? else {
            return Ok(false);
        };
        if hashes.insert(hash) {
            references += record.refs;
        }
    }
    let (mut last, mut moved) = (None, 0);
    while let Some(account) = account_after(view, last)? {
        if has_left(view, account)? {
            moved += messages_with_bodies(view, account, &hashes)?.len() as u64;
        }
        last = Some(account);
    }
    Ok(!hashes.is_empty() && moved == references)
}

/// Returns the next account that has data on this shard.
fn account_after(
    view: &dyn ReadView,
    last: Option<AccountId>,
) -> Result<Option<AccountId>, KvError> {
    let start = last.map_or_else(|| vec![key::ACCOUNT], |id| prefix_end(&key::account_prefix(id)));
    let Some(first) = first_keys(view, &start, &[key::ACCOUNT + 1], 1)?.pop() else {
        return Ok(None);
    };
    let id = first[1..].first_chunk().ok_or(Damage("an account key is truncated"))?;
    Ok(Some(AccountId(u64::from_be_bytes(*id))))
}

/// True if the account's data on this shard is the leftover of a move.
fn has_left(view: &dyn ReadView, account: AccountId) -> Result<bool, KvError> {
    let Some(stored) = view.get(KeySpace::Index, &key::account(account))? else {
        return Ok(false);
    };
    let last_move = AccountRecord::decode(&stored)?.last_move;
    Ok(last_move.is_some_and(|last_move| {
        matches!(
            last_move.stage(),
            AccountMoveStage::Fenced(_) | AccountMoveStage::Dropping | AccountMoveStage::Clearing
        )
    }))
}

/// Returns the keys of the chunks that reference any of the parts among `keys`.
fn chunks_with_parts(view: &dyn ReadView, keys: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, KvError> {
    let digests: BTreeSet<&[u8]> =
        keys.iter().filter_map(|part| part.strip_prefix(&[key::PART])).collect();
    let mut chunks = Vec::new();
    let (start, end) = ([key::CHUNK_BY_HASH], [key::PART]);
    scan(view, KeySpace::Index, &start, &end, |chunk_key, value| {
        let listed = PartList::decode(value)?.digests;
        if listed.iter().any(|digest| digests.contains(&digest[..])) {
            chunks.push(chunk_key.to_vec());
        }
        Ok(continue_if(!digests.is_empty()))
    })?;
    Ok(chunks)
}

/// Returns the body that a chunk belongs to; `None` for a chunk of an unfinished upload.
fn body_of_chunk(view: &dyn ReadView, chunk_key: &[u8]) -> Result<Option<BlobHash>, KvError> {
    let upload = match chunk_key {
        [key::CHUNK_BY_HASH, rest @ ..] => return Ok(rest.first_chunk().copied().map(BlobHash)),
        [key::CHUNK_BY_UPLOAD, rest @ ..] => rest.first_chunk().copied().map(u128::from_be_bytes),
        _ => None,
    };
    let Some(upload) = upload else {
        return Ok(None);
    };
    let record = view.get(KeySpace::Index, &key::upload(UploadId(upload)))?;
    Ok(match record.as_deref().map(UploadRecord::decode).transpose()? {
        Some(UploadRecord::Used(hash)) => Some(hash),
        _ => None,
    })
}

fn messages_with_bodies(
    view: &dyn ReadView,
    account: AccountId,
    hashes: &BTreeSet<BlobHash>,
) -> Result<BTreeSet<u64>, KvError> {
    let prefix = key::account_table_prefix(account, account_table::MESSAGE);
    let mut messages = BTreeSet::new();
    scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
        if hashes.contains(&MessageRecord::decode(value)?.hash) {
            messages.extend(key.last_chunk().copied().map(u64::from_be_bytes));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(messages)
}

/// Finds the mailboxes and UIDs of messages. Deleted mailboxes have no name, and are skipped.
fn locate(
    view: &dyn ReadView,
    account: AccountId,
    messages: &BTreeSet<u64>,
    limit: usize,
) -> Result<Vec<ChunkOwner>, KvError> {
    let prefix = key::account_table_prefix(account, account_table::NAME);
    let mut names = BTreeMap::from([(crate::KEPT_MAILBOX_ID, "(kept mail)".to_owned())]);
    for (key, value) in all_key_values(view, KeySpace::Index, &prefix)? {
        let name = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        names.insert(NameRecord::decode(&value)?.mailbox, name);
    }
    let prefix = key::account_table_prefix(account, account_table::INDEX);
    let mut owners = Vec::new();
    scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
        if messages.contains(&IndexRecord::decode(value)?.message) {
            let (mailbox, uid) = key::mailbox_and_uid(account, key)?;
            owners.extend(names.get(&mailbox).map(|name| ChunkOwner {
                account,
                mailbox: name.clone(),
                uid,
            }));
        }
        Ok(continue_if(owners.len() < limit))
    })?;
    Ok(owners)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;
    use mailrook_types::{BlobHash, Timestamp, UploadId};

    use super::{ChunkOwner, are_chunks_obsolete, find_chunk_owners};
    use crate::{
        AccountMoveCommand, AccountMoveStep, AccountOperation, BodyChunk, BodyChunkCodec,
        BodySource, MailboxRef, MoveFencingToken, ShardCommand, UploadChunkCommand, key,
        testing::{ACCOUNT, World, append},
    };

    #[test]
    fn chunks_lead_to_every_message_with_their_body() {
        let mut world = World::new();
        world.append(3);
        let archive = MailboxRef::Id(world.create("Archive").unwrap());
        world.change(append(archive.clone(), 2)).unwrap();
        let chunk = BodyChunk { codec: BodyChunkCodec::Raw, bytes: b"text".to_vec() };
        let upload = UploadId(7);
        world.apply(&ShardCommand::Upload(UploadChunkCommand {
            upload,
            index: 0,
            expires: Timestamp(world.now + 60_000),
            chunk,
        }));
        let AccountOperation::Append(mut uploaded) = append(archive, 1) else { unreachable!() };
        let digests = vec![*blake3::hash(b"text").as_bytes()];
        uploaded.messages[0].body.hash = BlobHash([9; 32]);
        uploaded.messages[0].body.source = BodySource::Uploaded { upload, digests };
        world.change(AccountOperation::Append(uploaded)).unwrap();

        let chunks = [None, Some(upload)].map(|place| key::chunk(&BlobHash([1; 32]), place, 0));
        let owners = |limit| find_chunk_owners(&world.store.snapshot(), &chunks, limit).unwrap();
        let expected = [("INBOX", 2), ("Archive", 2), ("Archive", 3)]
            .map(|(name, uid)| ChunkOwner { account: ACCOUNT, mailbox: name.to_owned(), uid });
        assert_eq!(owners(10), expected);
        assert_eq!(owners(1), expected[..1]);
    }

    #[test]
    fn account_that_has_moved_away_owns_no_chunks() {
        let mut world = World::new();
        world.append(3);
        let chunks = [key::chunk(&BlobHash([1; 32]), None, 0)];
        let start = AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 };
        for (step, count) in [(start, 1), (AccountMoveStep::Fence, 0), (AccountMoveStep::Return, 1)]
        {
            world.apply(&ShardCommand::MoveAccount(AccountMoveCommand {
                account: ACCOUNT,
                token: MoveFencingToken { move_id: 1, takeover: 0 },
                step,
                cursor: Vec::new(),
            }));
            let owners = find_chunk_owners(&world.store.snapshot(), &chunks, 9);
            assert_eq!(owners.unwrap().len(), count);
            assert_eq!(are_chunks_obsolete(&world.store.snapshot(), &chunks).unwrap(), count == 0);
        }
    }
}
