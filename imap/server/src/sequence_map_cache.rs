//! Cache of the sequence maps of large mailboxes, because clients select the same mailbox
//! repeatedly.
//!
//! A cached map is updated incrementally from the changes since it was cached. SELECT therefore
//! reads no more for a large mailbox than for a small one, and a user's sessions share most of
//! their maps.

use std::{sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_store_api::{Mailstore, StoreError, shard::MailboxStatus};
use mailrook_types::{AccountId, MailboxId, ModSeq, Uid, UidSet};

use crate::sequence_map::SequenceMap;

/// Idle time after which a sequence map is evicted from the cache.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Minimum number of assigned UIDs for a mailbox to be cached. Below that, reading all UIDs is
/// faster than reading the changes. Small in tests.
const UIDS_MIN: u32 = if cfg!(test) { 8 } else { 16 << 10 };

/// Maximum number of changed messages that are read to update a map: reading more of them would take
/// longer than reading all UIDs.
const CHANGES_MAX: u32 = if cfg!(test) { 4 } else { 256 };

/// Per-process cache of sequence maps. Relies on UIDs never being reused.
#[derive(Debug)]
pub(crate) struct SequenceMapCache(Cache<(AccountId, MailboxId), Arc<CachedMap>>);

/// Cached sequence map of a mailbox, with all changes up to a MODSEQ.
#[derive(Debug)]
struct CachedMap {
    mod_seq: ModSeq,
    map: SequenceMap,
}

impl Default for SequenceMapCache {
    fn default() -> SequenceMapCache {
        let len = |_: &_, cached: &Arc<CachedMap>| {
            u32::try_from(cached.map.memory_bytes()).unwrap_or(u32::MAX)
        };
        let cache =
            Cache::builder().max_capacity(MemoryShare::ImapSequenceMaps.bytes()).weigher(len);
        SequenceMapCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl SequenceMapCache {
    /// Returns the sequence map of a mailbox, including at least all changes up to `status`; `None`
    /// if the mailbox no longer exists.
    pub(crate) async fn read(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        status: &MailboxStatus,
    ) -> Result<Option<SequenceMap>, StoreError> {
        if let Some(uids) = uids_from_counters(status) {
            return Ok(Some(SequenceMap::new(&uids)));
        }
        let read_all = async || {
            let uids = store.uids(account, status.id).await?;
            Ok(uids.map(|uids| SequenceMap::new(&uids)))
        };
        if status.uid_next.get() < UIDS_MIN {
            return read_all().await;
        }
        let name = (account, status.id);
        let known = self.0.get(&name);
        if let Some(known) = &known
            && known.mod_seq >= status.highest_modseq
        {
            return Ok(Some(known.map.clone()));
        }
        let updated = match known {
            Some(known) => known.update(store, name).await?,
            None => None,
        };
        let current = match updated {
            Some(updated) => updated,
            None => match read_all().await? {
                Some(map) => CachedMap { mod_seq: status.highest_modseq, map },
                None => return Ok(None),
            },
        };
        let map = current.map.clone();
        self.0.insert(name, Arc::new(current));
        Ok(Some(map))
    }
}

/// Returns the UIDs of a mailbox that is empty or has no gaps.
fn uids_from_counters(status: &MailboxStatus) -> Option<UidSet> {
    if status.messages == 0 {
        return Some(UidSet::new());
    }
    // UIDs are distinct and below UIDNEXT, so equal counts mean that there is no gap.
    let last = Uid::new(status.uid_next.get() - 1)?;
    (status.messages == u64::from(last.get())).then(|| UidSet::from_range(Uid::MIN..=last))
}

impl CachedMap {
    /// Returns the map updated with all later changes; `None` if there are too many, or if the
    /// expunge history is incomplete.
    async fn update(
        &self,
        store: &dyn Mailstore,
        (account, mailbox): (AccountId, MailboxId),
    ) -> Result<Option<CachedMap>, StoreError> {
        let page = (None, CHANGES_MAX);
        let changes = store.changes(account, mailbox, self.mod_seq, None, page).await?;
        let Some(changes) = changes.filter(|changes| changes.next.is_none()) else {
            return Ok(None);
        };
        let Some(vanished) = changes.vanished else {
            return Ok(None);
        };
        let mut map = self.map.clone();
        map.remove(&vanished);
        let uids = changes.changed.iter().map(|entry| entry.uid);
        let arrived: UidSet = uids.filter(|uid| map.sequence_number(*uid).is_none()).collect();
        map.add(&arrived);
        Ok(Some(CachedMap { mod_seq: changes.status.highest_modseq, map }))
    }
}
