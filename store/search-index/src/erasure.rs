//! Removal of the words of deleted mail, as a stage of the store's erasure.

use std::{io, time::Instant};

use mailrook_types::{AccountId, ShardId};

use crate::{WordIndex, account_index::STEP_TIME};

/// Progress of one round of erasure. After a restart, the round begins again.
pub(crate) struct ErasureCursor {
    log_index: u64,
    remaining: Vec<AccountId>,
    /// True if the last of the remaining accounts has been compared with the replica.
    is_reloaded: bool,
}

impl WordIndex {
    /// Does one step of erasing the mail that was deleted up to an applied entry of the Raft log.
    /// Returns the number of bytes rewritten, or `None` if nothing is left. Blocks.
    pub fn erase(&self, shard: ShardId, log_index: u64) -> io::Result<Option<u64>> {
        let cursor = self.0.erasures.lock().remove(&shard);
        let mut cursor = match cursor.filter(|cursor| cursor.log_index == log_index) {
            Some(cursor) => cursor,
            None => ErasureCursor {
                log_index,
                remaining: self.accounts_on_disk(shard)?,
                is_reloaded: false,
            },
        };
        let (started, mut written) = (Instant::now(), None::<u64>);
        while let Some(&account) = cursor.remaining.last() {
            let _guard = self.lock_of(account).blocking_lock();
            let purged = self.with_locked_account((shard, account), &|index| {
                if !cursor.is_reloaded || index.counters.is_none() {
                    index.reload()?;
                }
                let purged = index.purge()?;
                if purged.is_none() {
                    index.save_checkpoint();
                }
                Ok(purged)
            })?;
            cursor.is_reloaded = purged.is_some();
            if purged.is_none() {
                cursor.remaining.pop();
            }
            *written.get_or_insert(0) += purged.unwrap_or(0);
            if started.elapsed() >= STEP_TIME {
                break;
            }
        }
        self.0.erasures.lock().insert(shard, cursor);
        Ok(written)
    }
}
