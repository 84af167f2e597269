//! Expunged mail on this node's replicas, compared with its free disk space.

use std::time::Duration;

use mailrook_types::{AccountId, ShardId};

use super::{Node, NodeInner};
use crate::UnfreedMail;

impl Node {
    /// Time until enough of an account's expunged mail has expired for an upload of `bytes`. `None`
    /// if the account is within its allowance, or if the disk is full, which affects all accounts.
    pub fn upload_delay(&self, shard: ShardId, account: AccountId, bytes: u64) -> Option<Duration> {
        let inner = &self.inner;
        if inner.reserve.is_full() {
            return None;
        }
        let ledger = &inner.reserve.unfreed;
        ledger.upload_delay(shard, account, bytes, inner.headroom(), inner.clock.now_ms())
    }

    /// Lists the accounts whose expunged mail is not yet freed, in no particular order.
    pub fn unfreed_mail(&self) -> Vec<UnfreedMail> {
        self.groups().flat_map(|group| self.inner.unfreed_mail(group.shard())).collect()
    }
}

impl NodeInner {
    pub(super) fn unfreed_mail(&self, shard: ShardId) -> Vec<UnfreedMail> {
        self.reserve.unfreed.list(shard, self.headroom(), self.clock.now_ms())
    }

    /// True if an account's uploads depend on reclaiming the shard's garbage.
    pub(super) fn limits_uploads(&self, shard: ShardId) -> bool {
        self.unfreed_mail(shard).iter().any(|mail| mail.is_limited)
            || self.reserve.unfreed.is_near_floor(shard, self.headroom())
    }

    fn headroom(&self) -> u64 {
        self.reserve.free_bytes().saturating_sub(self.reserve.reserve_bytes())
    }
}
