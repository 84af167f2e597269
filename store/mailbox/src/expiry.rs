//! Removal of expired entries, a bounded amount with each command.
//!
//! The timing of the removal does not matter, because expired entries count as absent. New entries
//! always have a time in the future, so that the processed part of the expiry queue stays empty and
//! is not read again.

use std::{ops::ControlFlow, time::Duration};

use mailrook_kv::{KeySpace, KvError, ReadView, SpaceChange};

use crate::{
    apply::rewind_time,
    body,
    key::{self, ExpiringEntry},
    limits::{
        EXPIRY_INTERVAL, FREE_BODIES_SCAN_MAX, FREE_BODIES_UNITS, UNREFERENCED_BODY_RETENTION,
        UNREFERENCED_BODY_RETENTION_LOW_DISK, millis,
    },
    record::{DeduplicationRecord, MaildropLockRecord, PRESENT, ReplyCacheRecord, ShardRecord},
    reply_cache,
    scan::scan,
    table_index,
    transaction::{AccountEdit, ShardTransaction},
};

/// Removes up to approximately `units` expired records or chunks.
pub(crate) fn expire_some(tx: &mut ShardTransaction<'_>, units: u32) -> Result<(), KvError> {
    if !tx.shard.has_expiry_backlog
        && tx.now < tx.shard.expired_until_ms.saturating_add(millis(EXPIRY_INTERVAL))
    {
        return Ok(());
    }
    let start = key::expiry_from(tx.shard.expired_until_ms);
    let end = key::expiry_from(tx.now.saturating_add(1));
    let mut due = Vec::new();
    scan(tx.view.as_read_view(), KeySpace::Index, &start, &end, |key, _| {
        due.push(key.to_vec());
        let enough = due.len() >= units as usize;
        Ok(if enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    let mut done = 0;
    let mut behind = due.len() >= units as usize;
    for key in due {
        let (time_ms, expiring) = key::parse_expiry(&key)?;
        if done >= units {
            tx.shard.expired_until_ms = time_ms;
            behind = true;
            break;
        }
        tx.shard.expired_until_ms = time_ms;
        tx.view.delete(KeySpace::Index, key);
        done += 1 + expire(tx, &expiring)?;
    }
    tx.shard.has_expiry_backlog = behind;
    if !behind {
        tx.shard.expired_until_ms = tx.now;
    }
    Ok(())
}

/// True if there is expired or deleted data that commands would remove.
pub fn has_overdue_cleanup(view: &dyn ReadView, now_ms: i64) -> Result<bool, KvError> {
    let shard = ShardRecord::read(view)?;
    let mut overdue = shard.has_expiry_backlog
        || shard.mailboxes_to_purge > 0
        || rewind_time::is_unfinished(view)?;
    let start = key::expiry_from(shard.expired_until_ms);
    let end = key::expiry_from(now_ms.saturating_add(1));
    if !overdue && start < end {
        scan(view, KeySpace::Index, &start, &end, |_, _| {
            overdue = true;
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(overdue)
}

/// Returns the key range of the expiry queue whose unreferenced bodies have already been kept for
/// the minimum time.
fn freeable_range(shard: &ShardRecord, from_ms: i64, now: i64) -> Option<(Vec<u8>, Vec<u8>)> {
    let start = key::expiry_from(from_ms.max(shard.expired_until_ms));
    let sooner_ms =
        millis(UNREFERENCED_BODY_RETENTION) - millis(UNREFERENCED_BODY_RETENTION_LOW_DISK);
    let end = key::expiry_from(now.saturating_add(sooner_ms + 1));
    (start < end).then_some((start, end))
}

/// True if [`ShardCommand::FreeBodies`](crate::ShardCommand::FreeBodies) would remove any bodies.
/// Reads all expiry queue entries of the next hour.
pub fn has_bodies_to_free(view: &dyn ReadView, now_ms: i64) -> Result<bool, KvError> {
    let Some((start, end)) = freeable_range(&ShardRecord::read(view)?, i64::MIN, now_ms) else {
        return Ok(false);
    };
    let mut found = false;
    scan(view, KeySpace::Index, &start, &end, |key, _| {
        found = matches!(key::parse_expiry(key)?, (_, ExpiringEntry::Body(_)));
        Ok(match found {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
    })?;
    Ok(found)
}

/// Removes unreferenced bodies ahead of their expiry, starting with those that expire at `from_ms`.
/// Returns the expiry time at which to continue.
pub(crate) fn free_bodies(
    tx: &mut ShardTransaction<'_>,
    from_ms: i64,
) -> Result<Option<i64>, KvError> {
    let Some((start, end)) = freeable_range(&tx.shard, from_ms, tx.now) else {
        return Ok(None);
    };
    let mut bodies = Vec::new();
    let (mut entries, mut last_ms, mut next_ms) = (0, i64::MIN, None);
    scan(tx.view.as_read_view(), KeySpace::Index, &start, &end, |key, _| {
        let (time_ms, expiring) = key::parse_expiry(key)?;
        // Entries with the same time are processed together, as the next command continues by
        // time. Their bodies are gone by then.
        if bodies.len() >= FREE_BODIES_UNITS as usize
            || entries >= FREE_BODIES_SCAN_MAX && time_ms > last_ms
        {
            next_ms = Some(time_ms);
            return Ok(ControlFlow::Break(()));
        }
        entries += 1;
        last_ms = time_ms;
        if matches!(expiring, ExpiringEntry::Body(_)) {
            bodies.push((time_ms, expiring));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let (mut done, mut freed) = (0, None);
    for (time_ms, body) in bodies {
        if done >= FREE_BODIES_UNITS {
            next_ms = Some(time_ms);
            break;
        }
        tx.view.delete(KeySpace::Index, key::expiry(time_ms, &body));
        done += 1 + expire(tx, &body)?;
        freed = Some(SpaceChange::Freed { expires_ms: time_ms });
    }
    tx.space_changes.extend(freed);
    Ok(next_ms)
}

/// Removes one expired entry. Returns the number of chunks deleted with it.
fn expire(tx: &mut ShardTransaction<'_>, expiring: &ExpiringEntry) -> Result<u32, KvError> {
    match expiring {
        ExpiringEntry::CachedReplies(..)
        | ExpiringEntry::Delivery(..)
        | ExpiringEntry::Maildrop(_) => expire_of_account(tx, expiring).map(|()| 0),
        ExpiringEntry::Body(hash) => match body::find(tx.view.as_read_view(), hash)? {
            Some(record) if record.refs == 0 => body::remove(tx.view, hash, &record),
            _ => Ok(0),
        },
        ExpiringEntry::Upload(upload) => body::drop_upload(tx.view, *upload),
        ExpiringEntry::Entry(slot, table, entry) => {
            table_index::delete_entry(tx.view, *slot, *table, entry);
            Ok(0)
        }
        ExpiringEntry::TableCachedReplies(client, sequence) => {
            expire_table_replies(tx, key::table_cached_replies(*client, *sequence), expiring)
                .map(|()| 0)
        }
    }
}

fn expire_table_replies(
    tx: &mut ShardTransaction<'_>,
    key: Vec<u8>,
    expiring: &ExpiringEntry,
) -> Result<(), KvError> {
    let Some(stored) = tx.view.get(KeySpace::Index, &key)? else {
        return Ok(());
    };
    match reply_cache::reschedule_expiry(ReplyCacheRecord::decode(&stored)?, tx.now) {
        None => tx.view.delete(KeySpace::Index, key),
        Some(record) => {
            let queue_key = key::expiry(record.queued_ms, expiring);
            tx.view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
            tx.view.put(KeySpace::Index, key, record.encode());
        }
    }
    Ok(())
}

fn expire_of_account(
    tx: &mut ShardTransaction<'_>,
    expiring: &ExpiringEntry,
) -> Result<(), KvError> {
    let now = tx.now;
    let (ExpiringEntry::CachedReplies(id, ..)
    | ExpiringEntry::Delivery(id, ..)
    | ExpiringEntry::Maildrop(id)) = expiring
    else {
        return Ok(());
    };
    // An account that has moved away took its entries with it.
    let Some(mut account) = tx.account(*id)? else {
        return Ok(());
    };
    match account.record.last_move {
        Some(last_move) if last_move.is_partial() && !last_move.is_incoming() => {}
        // An account that is being moved does not change.
        Some(last_move) if !last_move.is_served() => {
            let later = key::expiry(now.saturating_add(millis(RETRY_WHILE_MOVING_AFTER)), expiring);
            tx.view.put(KeySpace::Index, later, PRESENT.to_vec());
        }
        _ => {
            expire_in_account(&mut account, expiring, now)?;
            account.commit();
        }
    }
    Ok(())
}

/// Delay before an entry of a moving account is examined again: several times as long as a move
/// blocks an account.
const RETRY_WHILE_MOVING_AFTER: Duration = Duration::from_secs(60);

/// Removes an entry of an account if it has actually expired.
fn expire_in_account(
    account: &mut AccountEdit<'_>,
    expiring: &ExpiringEntry,
    now: i64,
) -> Result<(), KvError> {
    match expiring {
        ExpiringEntry::CachedReplies(_, client, sequence) => {
            let key = key::cached_replies(account.id, *client, *sequence);
            let Some(stored) = account.get(&key)? else {
                return Ok(());
            };
            let record = reply_cache::reschedule_expiry(ReplyCacheRecord::decode(&stored)?, now);
            let kept = record.map(|record| (record.queued_ms, record.encode()));
            delete_or_requeue(account, expiring, key, &stored, kept);
        }
        ExpiringEntry::Delivery(_, mailbox, delivery) => {
            let key = key::delivery(account.id, *mailbox, delivery);
            if let Some(stored) = account.get(&key)?
                && DeduplicationRecord::decode(&stored)?.expires_ms <= now
            {
                account.delete(key, &stored);
            }
        }
        ExpiringEntry::Maildrop(_) => {
            let key = key::maildrop(account.id);
            let Some(stored) = account.get(&key)? else {
                return Ok(());
            };
            let record = MaildropLockRecord::decode(&stored)?.reschedule_expiry(now);
            let kept = record.map(|record| (record.queued_ms, record.encode()));
            delete_or_requeue(account, expiring, key, &stored, kept);
        }
        _ => {}
    }
    Ok(())
}

/// Deletes an expired record or, if `kept` is set, writes that record with its new expiry time.
fn delete_or_requeue(
    account: &mut AccountEdit<'_>,
    expiring: &ExpiringEntry,
    key: Vec<u8>,
    stored: &[u8],
    kept: Option<(i64, Vec<u8>)>,
) {
    let Some((queued_ms, record)) = kept else {
        account.delete(key, stored);
        return;
    };
    let queue_key = key::expiry(queued_ms, expiring);
    account.view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
    account.put(key, Some(stored), record);
}
