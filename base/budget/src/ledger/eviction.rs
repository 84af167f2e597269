//! Eviction of unfinished uploads that keep other requests from their memory.

use std::time::Duration;

use tokio::time::Instant;

use super::{Ledger, Request, RequestId};
use crate::stall_clock::STALL_TIME;

/// Lag at which an upload gives way to a tiny request of a much smaller owner.
const SHORT_STALL_TIME: Duration = Duration::from_millis(250);

/// Contents of an upload. The pool frees them itself, because their session may be blocked.
pub(crate) trait Evictable: Send + Sync {
    fn evict(&self);
}

impl Ledger {
    /// Evicts the largest upload that must give way to a blocked request, which has `waited` this
    /// long in total. Returns false if there is none.
    pub(crate) fn evict_for(&mut self, id: RequestId, waited: Duration) -> bool {
        let (now, blocked) = (Instant::now(), &self.requests[&id]);
        let loads = (waited >= STALL_TIME).then(|| self.owner_loads());
        // An owner keeps its largest upload, so that it makes progress too. If those alone leave no
        // room, evicting the others would not help.
        let loads = loads.filter(|loads| {
            let kept: u64 = (loads.values().map(|load| load.largest))
                .filter(|(_, other_id)| *other_id != id && self.requests[other_id].upload.is_some())
                .map(|(bytes, _)| bytes)
                .sum();
            kept + blocked.charge.bulk + self.remaining_claim(blocked) <= self.total.bulk_max()
        });
        let is_over_share = |other_id: RequestId, other: &Request| {
            loads.as_ref().is_some_and(|loads| {
                let load = &loads[&other.owner];
                load.largest.1 != other_id && load.requests >= 2 * loads[&blocked.owner].requests
            })
        };
        let gives_way = |other_id: RequestId, other: &Request| {
            let lag = other.clock.lag(now);
            let is_stalled = lag >= STALL_TIME;
            if other.charge.bulk > 0 {
                return self.is_in_the_way(other, blocked)
                    && (is_stalled || is_over_share(other_id, other));
            }
            let is_idle = lag >= SHORT_STALL_TIME || self.is_waiting(other_id);
            self.takes_headroom_from(other, blocked)
                && (is_stalled || (is_idle && self.is_much_smaller(blocked, other)))
        };
        let victim = (self.requests.iter())
            .filter(|(other_id, other)| **other_id != id && other.upload.is_some())
            .filter(|(other_id, other)| gives_way(**other_id, other))
            .max_by_key(|(_, other)| other.charge.bytes());
        let Some((&victim, _)) = victim else {
            return false;
        };
        self.evict(victim);
        true
    }

    /// True if `other` holds headroom that `blocked` could use. An owner who already has more
    /// cannot displace others.
    fn takes_headroom_from(&self, other: &Request, blocked: &Request) -> bool {
        other.charge.headroom > 0
            && self.may_use_headroom(blocked)
            && self.total.headroom_of(other.owner) >= self.total.headroom_of(blocked.owner)
    }

    fn is_much_smaller(&self, blocked: &Request, other: &Request) -> bool {
        let wanted = self.total.headroom_of(blocked.owner) + blocked.demand.bytes;
        self.total.is_tiny(wanted) && self.total.headroom_of(other.owner) > 2 * wanted
    }
}
