//! Queries for moving an account to another shard.

use std::ops::ControlFlow;

use mailrook_kv::{AnswerBudget, KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, BatchSize, BlobHash};

use super::QueryFailure;
use crate::{
    AccountMoveProgress, AccountMoveStage, LoadedChunk, MoveFencingToken, MovedKeyValue,
    MovedMessageDetail, ShardAnswer, body,
    field_reader::Damage,
    key::{self, account_table, detail_table},
    limits::MOVED_BYTES_MAX,
    record::{AccountRecord, DetailRecord, MessageRecord},
    scan::scan,
};

/// Maximum size of the bodies that one query verifies: a fraction of a second on a hard disk.
const VERIFIED_BYTES_MAX: u32 = 32 << 20;

pub(super) fn move_progress(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<Option<AccountMoveProgress>, KvError> {
    let Some(stored) = view.get(KeySpace::Index, &key::account(account))? else {
        return Ok(None);
    };
    let last_move = AccountRecord::decode(&stored)?.last_move;
    Ok(last_move.map(|last_move| last_move.0))
}

pub(super) fn moved_key_values(
    view: &dyn ReadView,
    account: AccountId,
    by: MoveFencingToken,
    round: Option<u32>,
    after: Option<&[u8]>,
) -> Result<ShardAnswer, QueryFailure> {
    let leaves = move_progress(view, account)?.is_some_and(|standing| {
        standing.token == by
            && matches!(standing.stage, AccountMoveStage::Copying(_) | AccountMoveStage::Fenced(_))
    });
    if !leaves {
        return Err(QueryFailure::AccountNotHere);
    }
    let mut page = KeyValuePage::default();
    match round {
        None => page.read_all(view, account, after)?,
        Some(round) => page.read_changed(view, account, round, after)?,
    }
    let last = page.pairs.last().map(|pair| pair.key.clone());
    Ok(ShardAnswer::MovedKeyValues { next: last.filter(|_| page.is_cut), pairs: page.pairs })
}

/// Page of key-value pairs that fits in one response.
#[derive(Default)]
struct KeyValuePage {
    pairs: Vec<MovedKeyValue>,
    bytes: usize,
    is_cut: bool,
}

impl KeyValuePage {
    fn read_all(
        &mut self,
        view: &dyn ReadView,
        account: AccountId,
        after: Option<&[u8]>,
    ) -> Result<(), KvError> {
        let prefix = key::account_prefix(account);
        let start = start_after(after, &prefix);
        let own = key::account(account);
        scan(view, KeySpace::Index, &start, &prefix_end(&prefix), |key, value| match key == own {
            true => Ok(ControlFlow::Continue(())),
            false => self.add_key_value(view, account, key, Some(value)),
        })
    }

    fn read_changed(
        &mut self,
        view: &dyn ReadView,
        account: AccountId,
        round: u32,
        after: Option<&[u8]>,
    ) -> Result<(), KvError> {
        let prefix = key::move_changes_from(account, round);
        let note = after.map(|after| key::move_change(account, round, after));
        let start = start_after(note.as_deref(), &prefix);
        scan(view, KeySpace::Index, &start, &prefix_end(&prefix), |note, _| {
            let (_, _, key) = key::parse_move_change(note)?;
            let value = view.get(KeySpace::Index, &key)?;
            self.add_key_value(view, account, &key, value.as_deref())
        })
    }

    fn add_key_value(
        &mut self,
        view: &dyn ReadView,
        account: AccountId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<ControlFlow<()>, KvError> {
        let message = match value {
            Some(value) if key::account_table_of(account, key) == Some(account_table::MESSAGE) => {
                Some(moved_message_detail(view, account, key, value)?)
            }
            _ => None,
        };
        let pair = MovedKeyValue {
            key: key.to_vec(),
            value: value.map(|value| value.to_vec().into()),
            message,
        };
        self.bytes += pair.bytes();
        if self.bytes > BatchSize::new(MOVED_BYTES_MAX).get() && !self.pairs.is_empty() {
            self.is_cut = true;
            return Ok(ControlFlow::Break(()));
        }
        self.pairs.push(pair);
        Ok(ControlFlow::Continue(()))
    }
}

fn start_after(after: Option<&[u8]>, prefix: &[u8]) -> Vec<u8> {
    match after {
        Some(after) => [after, &[0]].concat(),
        None => prefix.to_vec(),
    }
}

/// Returns the detail, the signature and the body hash that belong to a message record.
fn moved_message_detail(
    view: &dyn ReadView,
    account: AccountId,
    key: &[u8],
    value: &[u8],
) -> Result<MovedMessageDetail, KvError> {
    let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
    let id = u64::from_be_bytes(*id);
    let get = |part| {
        let found = view.get(KeySpace::Detail, &key::message_entry(account, part, id))?;
        found.ok_or_else(|| KvError::from(Damage("a message has no details")))
    };
    let detail = get(detail_table::DETAIL)?;
    Ok(MovedMessageDetail {
        hash: MessageRecord::decode(value)?.hash,
        body_size: DetailRecord::decode(&detail)?.body_size,
        detail,
        signature: get(detail_table::SIGNATURE)?,
        source: None,
    })
}

/// Returns the bodies that a move must copy: all that are not verified to be readable here, without
/// the cold tier.
pub(super) fn missing_bodies(
    view: &dyn ReadView,
    hashes: &[BlobHash],
) -> Result<Vec<BlobHash>, KvError> {
    let (mut missing, mut room) = (Vec::new(), VERIFIED_BYTES_MAX);
    for hash in hashes {
        let Some(record) = body::find(view, hash)?.filter(|record| record.size <= room) else {
            missing.push(*hash);
            continue;
        };
        room -= record.size;
        let is_local = |number| {
            let read = body::chunks(view, hash, number, 1);
            read.is_ok_and(|chunks| !super::has_cold_parts(&chunks.unwrap_or_default()))
        };
        if !(0..record.chunks).all(is_local) {
            missing.push(*hash);
        }
    }
    Ok(missing)
}

/// Returns as many of these bodies as fit in one response, stopping at the first body that is
/// longer than one chunk. Returns `None` if one of them is not on this shard.
pub(super) fn bodies(
    view: &dyn ReadView,
    hashes: &[BlobHash],
) -> Result<Option<Vec<Vec<LoadedChunk>>>, KvError> {
    let (mut bodies, mut budget) = (Vec::new(), AnswerBudget::default());
    for hash in hashes {
        let Some(chunks) = body::chunks(view, hash, 0, 2)? else {
            return Ok(None);
        };
        if chunks.len() > 1 || !budget.try_reserve(chunks.iter().map(LoadedChunk::stored_len).sum())
        {
            break;
        }
        bodies.push(chunks);
    }
    Ok(Some(bodies))
}
