//! Steps of an account move, on the source and on the target shard.

use std::{collections::HashSet, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, prefix_end};
use mailrook_types::{AccountId, UploadId};

use crate::{
    AccountMoveCommand, AccountMoveReply, AccountMoveStage, AccountMoveStep, BodySource,
    CommandRefusal, MovedKeyValue, MovedKeyValues, MovedMessageDetail, NewMessageBody,
    account_move_record::{AccountMoveRecord, MoveStepStatus, check_step},
    body,
    digest::PairHashSum,
    field_reader::Damage,
    key::{self, ExpiringEntry, account_table, detail_table},
    limits::{MOVE_DELETED_KEYS_MAX, MOVED_BYTES_MAX, MOVED_CHUNKS_MAX},
    message::content_digest,
    purge::mailboxes_to_purge,
    record::{
        AccountRecord, DeduplicationRecord, MaildropLockRecord, MessageRecord, PRESENT,
        ReplyCacheRecord,
    },
    scan::{self, scan_prefix},
    transaction::{AccountEdit, HandlerResult, ShardTransaction},
};

pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &AccountMoveCommand,
) -> HandlerResult<AccountMoveReply> {
    let mut account = tx.account_or_new(command.account)?;
    let known = account.record.last_move;
    let found = check_step(known, account.record.is_live(), command.token, &command.step);
    if found == MoveStepStatus::Stale {
        let is_missing = known.is_none() && !account.record.is_live();
        return Err(match &command.step {
            AccountMoveStep::StartCopyRound { .. } if is_missing => CommandRefusal::NoSuchAccount,
            _ => CommandRefusal::StaleAccountMove,
        }
        .into());
    }
    // A mover that sends a step has taken over the move, even if the step was already executed.
    let stage = known.map_or(AccountMoveStage::Served, AccountMoveRecord::stage);
    account.record.last_move = Some(AccountMoveRecord::new(command.token, stage));
    let at = &command.cursor;
    let reply = match (&command.step, found) {
        (AccountMoveStep::StartCopyRound { round, noted_from }, found) => {
            let rounds = (*round, *noted_from);
            start_copy_round(&mut account, known, rounds, found, at)?
        }
        (AccountMoveStep::Fence, found) => fence(&mut account, stage, found)?,
        (AccountMoveStep::Return, found) => return_to_service(&mut account, stage, found, at)?,
        (_, MoveStepStatus::Done) => AccountMoveReply::Done,
        (AccountMoveStep::Begin, _) => {
            clear(&mut account, AccountMoveStage::Clearing, AccountMoveStage::Incoming, at)?
        }
        (AccountMoveStep::Install(pairs), _) => install(&mut account, pairs)?,
        (AccountMoveStep::InstallUploaded { upload, digests }, _) => {
            install_uploaded(&mut account, *upload, digests)?
        }
        (AccountMoveStep::Complete { record }, _) => complete(&mut account, record)?,
        (AccountMoveStep::Open, _) => open(&mut account)?,
        (AccountMoveStep::Drop | AccountMoveStep::Discard, _) => {
            clear(&mut account, AccountMoveStage::Dropping, AccountMoveStage::Gone, at)?
        }
    };
    account.commit();
    Ok(reply)
}

impl AccountEdit<'_> {
    fn set_stage(&mut self, stage: AccountMoveStage) {
        if let Some(last_move) = &mut self.record.last_move {
            *last_move = AccountMoveRecord::new(last_move.token(), stage);
        }
    }
}

/// Starts a copy round, and deletes the change records of earlier rounds that have been copied.
fn start_copy_round(
    account: &mut AccountEdit<'_>,
    known: Option<AccountMoveRecord>,
    (round, noted_from): (u32, u32),
    found: MoveStepStatus,
    cursor: &[u8],
) -> Result<AccountMoveReply, KvError> {
    if round == 1 && found == MoveStepStatus::ToDo {
        // An earlier, abandoned move may have left notes.
        let forgotten = delete_change_notes(account, u32::MAX, cursor)?;
        if forgotten != AccountMoveReply::Done {
            account.record.last_move = known;
            return Ok(forgotten);
        }
    }
    if found == MoveStepStatus::ToDo {
        account.set_stage(AccountMoveStage::Copying(round));
    }
    delete_change_notes(account, noted_from.min(round), cursor)
}

/// Deletes a batch of change records that belong to copy rounds before `round`.
fn delete_change_notes(
    account: &mut AccountEdit<'_>,
    round: u32,
    cursor: &[u8],
) -> Result<AccountMoveReply, KvError> {
    let start = key::move_changes(account.id);
    let end = match round {
        u32::MAX => prefix_end(&start),
        round => key::move_changes_from(account.id, round),
    };
    let notes = keys_to_delete(account, start, &end, cursor)?;
    let reply = step_progress(&notes);
    for note in notes {
        account.view.delete(KeySpace::Index, note);
    }
    Ok(reply)
}

/// Builds the reply to a move step that deletes these keys.
fn step_progress(keys: &[Vec<u8>]) -> AccountMoveReply {
    match keys.last() {
        Some(last) if keys.len() >= MOVE_DELETED_KEYS_MAX => {
            AccountMoveReply::More { cursor: last.clone() }
        }
        _ => AccountMoveReply::Done,
    }
}

/// Returns the first keys of a range, as many as one step deletes. If `cursor` is in the range, it
/// starts there: the deleted keys before it have left tombstones that RocksDB would have to skip
/// one by one.
fn keys_to_delete(
    account: &AccountEdit<'_>,
    start: Vec<u8>,
    end: &[u8],
    cursor: &[u8],
) -> Result<Vec<Vec<u8>>, KvError> {
    let start = match *cursor > *start && cursor < end {
        true => cursor.to_vec(),
        false => start,
    };
    scan::first_keys(account.view.as_read_view(), &start, end, MOVE_DELETED_KEYS_MAX)
}

fn fence(
    account: &mut AccountEdit<'_>,
    stage: AccountMoveStage,
    found: MoveStepStatus,
) -> Result<AccountMoveReply, KvError> {
    if let (AccountMoveStage::Copying(round), MoveStepStatus::ToDo) = (stage, found) {
        // Purging happens only where the account is served.
        for mailbox in mailboxes_to_purge(account)? {
            account.dequeue_purge(mailbox)?;
        }
        account.set_stage(AccountMoveStage::Fenced(round));
        account.notify_watchers();
    }
    let record = AccountRecord { last_move: None, ..account.record.clone() };
    let record = record.encode();
    Ok(AccountMoveReply::Fenced { record })
}

/// Ends an abandoned move: this shard resumes serving the account.
fn return_to_service(
    account: &mut AccountEdit<'_>,
    stage: AccountMoveStage,
    found: MoveStepStatus,
    cursor: &[u8],
) -> Result<AccountMoveReply, KvError> {
    if found == MoveStepStatus::ToDo {
        account.set_stage(AccountMoveStage::Served);
        if matches!(stage, AccountMoveStage::Fenced(_)) {
            resume_service(account)?;
        }
    }
    // The account is already served, so nobody waits for this.
    delete_change_notes(account, u32::MAX, cursor)
}

fn open(account: &mut AccountEdit<'_>) -> Result<AccountMoveReply, KvError> {
    account.set_stage(AccountMoveStage::Served);
    account.raise_shard_skips();
    resume_service(account)?;
    Ok(AccountMoveReply::Done)
}

/// Resumes background cleanup after a move, by queueing the purges that were suspended while the
/// account was not served. Expired entries were postponed in the meantime.
fn resume_service(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    for mailbox in mailboxes_to_purge(account)? {
        account.queue_purge(mailbox)?;
    }
    account.notify_watchers();
    Ok(())
}

/// Returns the expiry queue entry of a key-value pair, if it has one, and its time.
fn expiry_of(
    account: AccountId,
    key: &[u8],
    value: &[u8],
) -> Result<Option<(ExpiringEntry, i64)>, KvError> {
    let Some(expiring) = key::expiring_of(account, key)? else {
        return Ok(None);
    };
    let time_ms = match &expiring {
        ExpiringEntry::CachedReplies(..) => ReplyCacheRecord::decode(value)?.queued_ms,
        ExpiringEntry::Maildrop(_) => MaildropLockRecord::decode(value)?.queued_ms,
        _ => DeduplicationRecord::decode(value)?.expires_ms,
    };
    Ok(Some((expiring, time_ms)))
}

fn install(
    account: &mut AccountEdit<'_>,
    pairs: &[MovedKeyValue],
) -> HandlerResult<AccountMoveReply> {
    check_bounds(account, pairs)?;
    let messages = pairs.iter().filter_map(|pair| pair.message.as_ref());
    let mut missing = Vec::new();
    let mut brought = HashSet::new();
    for message in messages {
        if message.source.is_some()
            && body::require_body(account.view, account.now, &to_new_body(message)).is_ok()
        {
            brought.insert(message.hash);
        } else if !brought.contains(&message.hash)
            && body::find(account.view.as_read_view(), &message.hash)?.is_none()
        {
            missing.push(message.hash);
        }
    }
    if !missing.is_empty() {
        return Ok(AccountMoveReply::BodiesMissing(missing));
    }
    if !pairs.iter().all(has_valid_message_detail) {
        return Ok(AccountMoveReply::Mismatch);
    }
    // Install pairs that carry a body first, so that other pairs can refer to that body.
    let (bring, others): (Vec<_>, Vec<_>) = pairs.iter().partition(|pair| brings_body(pair));
    for pair in bring.into_iter().chain(others) {
        install_key_value(account, pair)?;
    }
    Ok(AccountMoveReply::Done)
}

fn install_uploaded(
    account: &mut AccountEdit<'_>,
    upload: UploadId,
    digests: &[[u8; 32]],
) -> HandlerResult<AccountMoveReply> {
    if digests.len() > MOVED_CHUNKS_MAX {
        let text = format!("{MOVED_CHUNKS_MAX} chunks of pairs in a step of a move");
        return Err(CommandRefusal::Limit(text).into());
    }
    let bytes = body::read_upload(account.view, account.now, upload, digests)?;
    let reply = install(account, &MovedKeyValues::decode(&bytes)?.0)?;
    body::drop_upload(account.view, upload)?;
    Ok(reply)
}

fn brings_body(pair: &MovedKeyValue) -> bool {
    let message = pair.message.as_ref();
    message.is_some_and(|message| message.source.is_some())
}

fn check_bounds(account: &AccountEdit<'_>, pairs: &[MovedKeyValue]) -> Result<(), CommandRefusal> {
    let bytes: usize = pairs.iter().map(MovedKeyValue::bytes).sum();
    if bytes > MOVED_BYTES_MAX && pairs.len() > 1 {
        let text = format!("{MOVED_BYTES_MAX} bytes in a step of a move");
        return Err(CommandRefusal::Limit(text));
    }
    let fits = |pair: &MovedKeyValue| {
        let part = key::account_table_of(account.id, &pair.key);
        let is_message = part == Some(account_table::MESSAGE) && pair.value.is_some();
        part.is_some_and(|part| part > account_table::ACCOUNT)
            && is_message == pair.message.is_some()
    };
    match pairs.iter().all(fits) {
        true => Ok(()),
        false => Err(CommandRefusal::Limit(
            "pairs of the account, messages with what stands beside them".to_owned(),
        )),
    }
}

/// True if the detail and signature match the digest in the message record.
fn has_valid_message_detail(pair: &MovedKeyValue) -> bool {
    let (Some(value), Some(message)) = (&pair.value, &pair.message) else {
        return true;
    };
    MessageRecord::decode(value).is_ok_and(|record| {
        record.hash == message.hash
            && record.content == content_digest(&message.detail, &message.signature)
    })
}

fn to_new_body(message: &MovedMessageDetail) -> NewMessageBody {
    NewMessageBody {
        hash: message.hash,
        size: message.body_size,
        crlf_growth: 0,
        source: message.source.clone().unwrap_or(BodySource::Inline(Vec::new())),
        detail: Vec::new(),
        signature: Vec::new(),
    }
}

/// Writes or deletes a key-value pair of a moving account, along with its associated data elsewhere
/// in the shard.
fn install_key_value(account: &mut AccountEdit<'_>, pair: &MovedKeyValue) -> Result<(), KvError> {
    let old = account.get(&pair.key)?;
    let Some(value) = &pair.value else {
        return match old {
            Some(old) => delete_key_value(account, pair.key.clone(), &old),
            None => Ok(()),
        };
    };
    if let Some(message) = &pair.message {
        match &old {
            None => install_message(account, &pair.key, message)?,
            // Only the reference count may differ; a message itself never changes.
            Some(old) if MessageRecord::decode(old)?.hash == message.hash => {}
            Some(_) => return Err(Damage("a message's body has changed").into()),
        }
    }
    delete_expiry(account, &pair.key, old.as_deref())?;
    if let Some((expiring, time_ms)) = expiry_of(account.id, &pair.key, value)? {
        // The expiry scan never revisits times that it has already passed.
        let time_ms = time_ms.max(account.expired_until_ms() + 1);
        let queue_key = key::expiry(time_ms, &expiring);
        account.view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
    }
    account.put(pair.key.clone(), old.as_deref(), value.to_vec());
    Ok(())
}

fn install_message(
    account: &mut AccountEdit<'_>,
    key: &[u8],
    message: &MovedMessageDetail,
) -> Result<(), KvError> {
    body::add_reference(account.view, account.now, &to_new_body(message), 1)?;
    let id = id_of_message(key)?;
    for (part, bytes) in
        [(detail_table::DETAIL, &message.detail), (detail_table::SIGNATURE, &message.signature)]
    {
        let key = key::message_entry(account.id, part, id);
        account.view.put(KeySpace::Detail, key, bytes.clone());
    }
    Ok(())
}

fn id_of_message(key: &[u8]) -> Result<u64, Damage> {
    let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
    Ok(u64::from_be_bytes(*id))
}

/// Deletes the expiry queue entry of a key-value pair.
fn delete_expiry(
    account: &mut AccountEdit<'_>,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), KvError> {
    if let Some(value) = value
        && let Some((expiring, time_ms)) = expiry_of(account.id, key, value)?
    {
        account.view.delete(KeySpace::Index, key::expiry(time_ms, &expiring));
    }
    Ok(())
}

fn delete_key_value(
    account: &mut AccountEdit<'_>,
    key: Vec<u8>,
    old: &[u8],
) -> Result<(), KvError> {
    delete_expiry(account, &key, Some(old))?;
    if key::account_table_of(account.id, &key) == Some(account_table::MESSAGE) {
        let id = id_of_message(&key)?;
        for part in [detail_table::DETAIL, detail_table::SIGNATURE] {
            account.view.delete(KeySpace::Detail, key::message_entry(account.id, part, id));
        }
        body::release_reference(account.view, account.now, &MessageRecord::decode(old)?.hash)?;
    }
    account.delete(key, old);
    Ok(())
}

fn complete(account: &mut AccountEdit<'_>, record: &[u8]) -> HandlerResult<AccountMoveReply> {
    let Ok(record) = AccountRecord::decode(record) else {
        return Ok(AccountMoveReply::Mismatch);
    };
    if record.last_move.is_some() || !record.is_live() || record.sum != account.record.sum {
        return Ok(AccountMoveReply::Mismatch);
    }
    let last_move = account.record.last_move;
    account.record = AccountRecord { last_move, ..record };
    account.set_stage(AccountMoveStage::Complete);
    Ok(AccountMoveReply::Done)
}

/// Deletes a batch of the account's data. Once all of it is deleted, the move enters the stage
/// `then`.
fn clear(
    account: &mut AccountEdit<'_>,
    meanwhile: AccountMoveStage,
    then: AccountMoveStage,
    cursor: &[u8],
) -> Result<AccountMoveReply, KvError> {
    let sum = account.record.sum;
    let last_move = account.record.last_move;
    // The counters are wrong while data is being deleted.
    account.record = AccountRecord { sum, last_move, ..AccountRecord::default() };
    account.set_stage(meanwhile);
    let prefix = key::account_prefix(account.id);
    if !cursor.starts_with(&prefix) {
        let forgotten = delete_change_notes(account, u32::MAX, cursor)?;
        if forgotten != AccountMoveReply::Done {
            return Ok(forgotten);
        }
    }
    let keys = keys_to_delete(account, prefix.clone(), &prefix_end(&prefix), cursor)?;
    let reply = step_progress(&keys);
    let own = key::account(account.id);
    for key in keys.into_iter().filter(|key| *key != own) {
        if let Some(old) = account.get(&key)? {
            delete_key_value(account, key, &old)?;
        }
    }
    if reply != AccountMoveReply::Done {
        return Ok(reply);
    }
    if !is_empty(account)? {
        // The deletion did not start at the beginning of the range, so it starts over.
        return Ok(AccountMoveReply::More { cursor: Vec::new() });
    }
    account.record.sum = PairHashSum::default();
    account.set_stage(then);
    Ok(AccountMoveReply::Done)
}

/// True if the account record is all that remains of the account.
fn is_empty(account: &AccountEdit<'_>) -> Result<bool, KvError> {
    let prefix = key::account_prefix(account.id);
    let own = key::account(account.id);
    let mut empty = true;
    scan_prefix(account.view.as_read_view(), KeySpace::Index, &prefix, |key, _| {
        if key == own {
            return Ok(ControlFlow::Continue(()));
        }
        empty = false;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(empty)
}

#[cfg(test)]
mod tests;
