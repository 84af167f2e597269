//! Order in which waiting requests get memory.
//!
//! Only admission to bulk memory is a matter of turns. A request that has some grows whenever it
//! can finish, because others may depend on that.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

use super::{Ledger, Request, RequestId};
use crate::ResourceOwner;

/// Number of requests that may overtake the oldest waiter. Then none is admitted before it.
const OVERTAKEN_MAX: u32 = 16;

/// Time for which the claim of a starved request is kept free after each growth. Otherwise it would
/// wait again for every MiB. A slow client loses this priority.
const PRIORITY_TIME: Duration = Duration::from_secs(1);

/// An owner's requests for bulk memory.
#[derive(Default)]
pub(super) struct OwnerLoad {
    /// Number of requests that hold some or wait.
    pub(super) requests: usize,
    /// Bytes and id of the request that holds the most.
    pub(super) largest: (u64, RequestId),
}

impl Ledger {
    /// Grants what fits: first to owners with few requests, and then to requests that need little.
    pub(super) fn serve_waiters(&mut self) {
        while !self.waiters.is_empty() && self.serve_round() {}
    }

    pub(super) fn renew_priority(&mut self, id: RequestId) {
        if self.requests[&id].overtaken >= OVERTAKEN_MAX {
            self.priority = Some((id, Instant::now() + PRIORITY_TIME));
        }
    }

    pub(crate) fn expire_priority(&mut self, now: Instant) {
        if self.priority.take_if(|(_, end)| *end <= now).is_some() {
            self.serve_waiters();
        }
    }

    /// Bulk memory that `request` must leave to the one with priority: in total, and under its cap.
    pub(super) fn kept_free_from(&self, request: &Request) -> (u64, u64) {
        let Some((id, _)) = self.priority.filter(|_| request.charge.bulk == 0) else {
            return (0, 0);
        };
        let starved = &self.requests[&id];
        let bytes = self.remaining_claim(starved);
        let shares_cap = starved.memory_use == request.memory_use;
        (bytes, if shares_cap { bytes } else { 0 })
    }

    pub(super) fn owner_loads(&self) -> HashMap<ResourceOwner, OwnerLoad> {
        let mut loads: HashMap<ResourceOwner, OwnerLoad> = HashMap::new();
        for (id, request) in &self.requests {
            if request.charge.bulk > 0 || self.is_waiting(*id) {
                let load = loads.entry(request.owner).or_default();
                load.requests += 1;
                load.largest = load.largest.max((request.charge.bulk, *id));
            }
        }
        loads
    }

    /// Tries each waiter once. Returns true if any was served.
    fn serve_round(&mut self) -> bool {
        let loads = self.owner_loads();
        let mut order: Vec<RequestId> = self.waiters.keys().copied().collect();
        let oldest = order[0];
        let starving = (self.requests[&oldest].overtaken >= OVERTAKEN_MAX).then_some(oldest);
        order.sort_by_cached_key(|id| {
            let request = &self.requests[id];
            let load = loads[&request.owner].requests;
            (starving != Some(*id), load, self.remaining_claim(request))
        });
        let mut first_blocked: Option<RequestId> = None;
        for &id in &order {
            let request = &self.requests[&id];
            let is_new = request.charge.bulk == 0;
            let must_yield = first_blocked.is_some_and(|first| {
                let (first, own) = (&self.requests[&first], &loads[&request.owner]);
                let had_turn = own.largest.0 > 0 && own.requests > loads[&first.owner].requests;
                is_new
                    && (had_turn || starving == first_blocked)
                    && self.is_in_the_way(request, first)
            });
            if !self.grant_headroom(id) {
                if must_yield || !self.grant_bulk(id) {
                    first_blocked.get_or_insert(id);
                    continue;
                }
                self.request_mut(oldest).overtaken += u32::from(is_new);
            }
            self.waiters.remove(&id);
            self.request_mut(id).clock.set_running(true);
        }
        self.waiters.len() < order.len()
    }
}
