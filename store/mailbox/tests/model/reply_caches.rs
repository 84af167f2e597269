//! Reference model of the reply caches.

use std::collections::BTreeMap;

use mailrook_mailbox::{AccountOperationReply, CommandRefusal, DeliveryOutcome, SharedTableReply};
use mailrook_types::OperationId;

use crate::account::{Outcome, limit};

const DAY: i64 = 86_400_000;

#[derive(Clone, Debug)]
pub enum CachedReply {
    Change(Result<AccountOperationReply, CommandRefusal>),
    Delivery(Vec<DeliveryOutcome>),
    Table(Result<Vec<SharedTableReply>, CommandRefusal>),
}

#[derive(Clone, Debug, Default)]
pub struct ReplyCache {
    lowest: u64,
    used: i64,
    kept: BTreeMap<u64, CachedReply>,
}

/// Cached replies of an account, or of the tables.
#[derive(Clone, Debug, Default)]
pub struct ReplyCaches(BTreeMap<(u64, u64), ReplyCache>);

impl ReplyCaches {
    pub fn begin(&self, now: i64, op: &OperationId) -> Outcome<Option<CachedReply>> {
        let cache = self.0.get(&(op.client.0, op.sequence)).filter(|cache| cache.used + DAY > now);
        let cache = cache.cloned().unwrap_or_default();
        if op.number < op.lowest_unanswered || op.number < cache.lowest {
            return Err(CommandRefusal::StaleOperation);
        }
        if let Some(kept) = cache.kept.get(&op.number) {
            return Ok(Some(kept.clone()));
        }
        let lowest = cache.lowest.max(op.lowest_unanswered);
        if cache.kept.range(lowest..).count() >= 64 {
            return Err(limit("64 unanswered operations in a lane"));
        }
        Ok(None)
    }

    pub fn keep(&mut self, now: i64, op: &OperationId, reply: CachedReply) {
        let cache = self.0.entry((op.client.0, op.sequence)).or_default();
        if cache.used + DAY <= now {
            *cache = ReplyCache::default();
        }
        cache.used = now;
        cache.lowest = cache.lowest.max(op.lowest_unanswered);
        cache.kept = cache.kept.split_off(&cache.lowest);
        cache.kept.insert(op.number, reply);
    }
}
