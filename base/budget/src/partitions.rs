//! Accounting under one limit: the size of the pool, or the cap of a use.

use std::collections::HashMap;

use crate::ResourceOwner;

/// Headroom is a quarter of a limit. One owner gets half of that, which must hold a JMAP request.
const HEADROOM_DIVISOR: u64 = 4;

/// A small request has at most an eighth of the headroom: 5 MB on a node of 512 MiB.
const SMALL_DIVISOR: u64 = 8;

/// A tiny request has at most this part of the headroom: most mail, even on a node of 512 MiB.
const TINY_DIVISOR: u64 = 128;

/// Headroom that an owner may hold for a tiny request, as a multiple of what stays free. For other
/// requests it is 1, so ordinary mail passes the large messages of the same gateway.
const TINY_SHARE_FACTOR: u64 = 3;

/// Memory that one request holds.
#[derive(Clone, Copy, Default)]
pub(crate) struct Charge {
    pub(crate) headroom: u64,
    pub(crate) bulk: u64,
    /// Bytes that were allocated without permission. They count only against their owner.
    pub(crate) excess: u64,
}

/// Headroom and bulk memory in use under one limit.
#[derive(Default)]
pub(crate) struct Partitions {
    pub(crate) limit: u64,
    headroom: u64,
    bulk: u64,
    headroom_by_owner: HashMap<ResourceOwner, u64>,
}

impl Charge {
    pub(crate) fn bytes(self) -> u64 {
        self.headroom + self.bulk
    }
}

impl Partitions {
    pub(crate) fn used(&self) -> u64 {
        self.headroom + self.bulk
    }

    pub(crate) fn bulk_max(&self) -> u64 {
        self.limit - self.headroom_max()
    }

    pub(crate) fn is_small(&self, bytes: u64) -> bool {
        bytes <= self.headroom_max() / SMALL_DIVISOR
    }

    pub(crate) fn is_tiny(&self, bytes: u64) -> bool {
        bytes <= self.headroom_max() / TINY_DIVISOR
    }

    pub(crate) fn has_bulk(&self, more: u64) -> bool {
        more <= self.bulk_max().saturating_sub(self.bulk)
    }

    pub(crate) fn headroom_of(&self, owner: ResourceOwner) -> u64 {
        self.headroom_by_owner.get(&owner).copied().unwrap_or(0)
    }

    /// Further headroom that an owner may take for a request of `bytes`. Its share is proportional
    /// to what stays free (Choudhury and Hahne's dynamic threshold), so some is always left.
    pub(crate) fn headroom_allowance(&self, owner: ResourceOwner, bytes: u64) -> u64 {
        let factor = match self.is_tiny(bytes) {
            true => TINY_SHARE_FACTOR,
            false => 1,
        };
        let free = self.headroom_max().saturating_sub(self.headroom);
        (factor * free).saturating_sub(self.headroom_of(owner)) / (factor + 1)
    }

    pub(crate) fn replace(&mut self, owner: ResourceOwner, old: Charge, new: Charge) {
        self.bulk = self.bulk - old.bulk + new.bulk;
        self.headroom = self.headroom - old.headroom + new.headroom;
        let owned = self.headroom_by_owner.entry(owner).or_default();
        *owned = *owned - old.headroom - old.excess + new.headroom + new.excess;
        if *owned == 0 {
            self.headroom_by_owner.remove(&owner);
        }
    }

    fn headroom_max(&self) -> u64 {
        self.limit / HEADROOM_DIVISOR
    }
}
