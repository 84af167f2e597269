//! Memory budget for messages that are being received, and the share of each client.
//!
//! A message holds its memory while the client sends it, for up to an hour, so a few slow clients
//! could exhaust the budget and block everyone else. Each user, and each unauthenticated network,
//! is therefore limited to a share, and only that owner's messages wait when the share is
//! exhausted. An office behind NAT counts as many users.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use mailrook_types::{
    AccountId,
    message_memory::{SMTP_MEMORY_UNIT as MEMORY_UNIT, smtp_memory_min},
};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// Each client's share is the budget divided by this number, so it takes eight clients to exhaust
/// the budget. With the default budget (1 GB), a company behind one address gets 125 MB: two
/// messages of maximum size, or 25,000 typical ones.
const SHARE_DIVISOR: u64 = 8;

/// Minimum number of users and networks with a memory share before unused shares are pruned; fewer
/// are not worth the scan.
const OWNERS_PRUNED_MIN: usize = 64;

/// Memory budget of all sessions.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    /// Total budget in octets. All other amounts are counted in [`MEMORY_UNIT`]s.
    memory_max: u64,
    all: Arc<Semaphore>,
    owners: Mutex<OwnerShares>,
}

/// User or network that a share of the memory budget belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum BudgetOwner {
    /// Authenticated user, regardless of the client's address.
    Account(AccountId),
    /// Unauthenticated clients at this address
    /// ([`mailrook_net::ConnectionLimiter::client_prefix`]).
    Network(IpAddr),
}

/// Memory shares of the users and networks that are currently sending messages.
#[derive(Debug)]
struct OwnerShares {
    shares: HashMap<BudgetOwner, Weak<Semaphore>>,
    /// Map size at which unused shares are pruned, so the map has at most twice the entries in use.
    prune_at: usize,
}

/// Handle through which a message reserves memory from the total budget and from its client's
/// share.
pub(crate) struct MemoryShare {
    all: Arc<Semaphore>,
    of_owner: Option<Arc<Semaphore>>,
}

/// Memory that is reserved until this is dropped.
pub(crate) struct MemoryReservation {
    all: OwnedSemaphorePermit,
    of_owner: Option<OwnedSemaphorePermit>,
}

impl MemoryBudget {
    /// Creates a budget of `memory_max` octets.
    pub(crate) fn new(memory_max: u64) -> MemoryBudget {
        MemoryBudget {
            memory_max,
            all: Arc::new(Semaphore::new(units(memory_max))),
            owners: Mutex::new(OwnerShares {
                shares: HashMap::new(),
                prune_at: OWNERS_PRUNED_MIN,
            }),
        }
    }

    /// Returns the memory share for a message of up to `size_max` octets. Without an owner, only
    /// the total budget applies.
    pub(crate) fn share(&self, owner: Option<BudgetOwner>, size_max: u64) -> MemoryShare {
        let units = self.share_units(size_max);
        MemoryShare {
            all: Arc::clone(&self.all),
            of_owner: owner.map(|owner| self.owners.lock().share(owner, units)),
        }
    }

    fn share_units(&self, size_max: u64) -> usize {
        let share = (self.memory_max / SHARE_DIVISOR).max(smtp_memory_min(size_max));
        units(share.min(self.memory_max))
    }

    /// Units that are not reserved.
    #[cfg(test)]
    pub(crate) fn available_units(&self) -> usize {
        self.all.available_permits()
    }
}

fn units(octets: u64) -> usize {
    let units = usize::try_from(octets / MEMORY_UNIT).unwrap_or(usize::MAX);
    units.clamp(1, Semaphore::MAX_PERMITS)
}

impl OwnerShares {
    /// Returns the semaphore for a user's or network's memory share. It lives while a message holds
    /// it or one of its permits.
    fn share(&mut self, owner: BudgetOwner, units: usize) -> Arc<Semaphore> {
        if let Some(known) = self.shares.get(&owner).and_then(Weak::upgrade) {
            return known;
        }
        if self.shares.len() >= self.prune_at {
            self.shares.retain(|_, share| share.strong_count() > 0);
            self.prune_at = OWNERS_PRUNED_MIN.max(2 * self.shares.len());
        }
        let share = Arc::new(Semaphore::new(units));
        self.shares.insert(owner, Arc::downgrade(&share));
        share
    }
}

impl MemoryShare {
    /// Reserves memory. Waits for it, but no longer than `timeout`.
    ///
    /// The owner's share is acquired first, because waiting for it blocks no other owner.
    pub(crate) async fn reserve(
        &self,
        units: u32,
        time_limit: Duration,
    ) -> Option<MemoryReservation> {
        let take = async {
            let of_holder = match &self.of_owner {
                Some(share) => Some(Arc::clone(share).acquire_many_owned(units).await.ok()?),
                None => None,
            };
            let all = Arc::clone(&self.all).acquire_many_owned(units).await.ok()?;
            Some(MemoryReservation {
                all,
                of_owner: of_holder,
            })
        };
        timeout(time_limit, take).await.ok().flatten()
    }
}

impl MemoryReservation {
    /// Size of the reservation, in memory units.
    pub(crate) fn units(&self) -> u32 {
        u32::try_from(self.all.num_permits()).unwrap_or(u32::MAX)
    }

    /// Merges another reservation from the same memory share into this one.
    pub(crate) fn merge(&mut self, more: MemoryReservation) {
        self.all.merge(more.all);
        if let (Some(held), Some(more)) = (&mut self.of_owner, more.of_owner) {
            held.merge(more);
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::message_memory::SMTP_BUFFER_GROWTH_MAX;

    use super::*;

    const SOON: Duration = Duration::from_millis(20);
    const MIB: u64 = 1 << 20;

    fn site(text: &str) -> Option<BudgetOwner> {
        Some(BudgetOwner::Network(text.parse().unwrap()))
    }

    #[tokio::test]
    async fn one_network_holds_an_eighth() {
        let memory = MemoryBudget::new(80 * MIB);
        let of = |address| memory.share(site(address), MIB);
        let exempt = memory.share(None, MIB);
        let share = u32::try_from(10 * MIB / MEMORY_UNIT).unwrap();

        let first = of("192.0.2.7");
        let mut held = first.reserve(share - 1, SOON).await.unwrap();
        held.merge(first.reserve(1, SOON).await.unwrap());
        drop(first);
        // Another message of that network waits and fails; others have memory.
        assert!(of("192.0.2.7").reserve(1, SOON).await.is_none());
        let user = memory.share(Some(BudgetOwner::Account(AccountId(7))), MIB);
        assert!(user.reserve(share, SOON).await.is_some());
        let other = of("192.0.2.8").reserve(share, SOON).await.unwrap();
        // A client without an owner is limited by the whole budget: eight eighths less two.
        let rest = exempt.reserve(6 * share, SOON).await.unwrap();
        assert!(exempt.reserve(1, SOON).await.is_none());
        drop((held, other, rest));
        assert!(of("192.0.2.7").reserve(share, SOON).await.is_some());
        assert_eq!(memory.available_units(), 8 * share as usize);
    }

    #[test]
    fn the_largest_message_fits_a_share() {
        let (memory, size_max) = (MemoryBudget::new(64_000_000), 50_000_000);
        let octets = memory.share_units(size_max) as u64 * MEMORY_UNIT;
        assert!(
            octets >= size_max + SMTP_BUFFER_GROWTH_MAX as u64,
            "{octets}"
        );
        let small = MemoryBudget::new(10_000_000);
        assert_eq!(small.share_units(size_max), small.available_units());
    }

    /// The memory that [`smtp_memory_min`] names is enough, octet by octet as sessions take it.
    #[tokio::test]
    async fn the_least_budget_takes_the_largest_message() {
        let size_max = 5_000_001;
        let take = async |memory_max: u64| {
            let memory = MemoryBudget::new(memory_max);
            let mut body = crate::message_buffer::MessageBuffer::new(
                memory.share(site("192.0.2.7"), size_max),
                SOON,
            );
            let mut left = usize::try_from(size_max).unwrap();
            while left > 0 {
                let some = left.min(16_000);
                body.push(&vec![b'x'; some]).await;
                left -= some;
            }
            !body.is_out_of_memory()
        };
        assert!(take(smtp_memory_min(size_max)).await);
        assert!(!take(size_max - MEMORY_UNIT).await);
    }

    #[tokio::test]
    async fn forgets_networks_without_messages() {
        let memory = MemoryBudget::new(1024 * MIB);
        let kept = memory.share(site("192.0.2.7"), MIB).reserve(3, SOON).await;
        for n in 0..10_000_u32 {
            drop(memory.share(Some(BudgetOwner::Network(n.to_be_bytes().into())), MIB));
        }
        assert!(memory.owners.lock().shares.len() <= OWNERS_PRUNED_MIN);
        let known = memory.share(site("192.0.2.7"), MIB).of_owner.unwrap();
        assert_eq!(known.available_permits(), memory.share_units(MIB) - 3);
        drop(kept);
    }
}
