//! State of a pool: its requests, and the rules by which they get memory.

mod eviction;
mod turns;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use mailrook_pacing::LogLimiter;
use tokio::{sync::oneshot, time::Instant};

pub(crate) use self::eviction::Evictable;
use crate::{
    MemoryUse, PoolUsage, ResourceOwner, UseUsage,
    partitions::{Charge, Partitions},
    stall_clock::StallClock,
};

/// Number of owners in a report.
const TOP_OWNERS: usize = 5;

static REFUSAL_LOG: LogLimiter = LogLimiter::new(10, Duration::from_secs(60));

/// Identity of a request. Older requests have lower numbers.
pub(crate) type RequestId = u64;

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) total: Partitions,
    uses: [UseLedger; MemoryUse::ALL.len()],
    requests: BTreeMap<RequestId, Request>,
    /// Waiting requests. Dropping a sender wakes its task.
    waiters: BTreeMap<RequestId, oneshot::Sender<()>>,
    next_id: RequestId,
    /// Starved request whose claim is kept free, and until when.
    priority: Option<(RequestId, Instant)>,
    /// Number of times that bulk memory was granted or released.
    pub(crate) progress: u64,
}

#[derive(Default)]
struct UseLedger {
    partitions: Partitions,
    refusals: u64,
    last_refusal: Option<Instant>,
    last_eviction: Option<(ResourceOwner, Instant)>,
}

/// Memory that a request asks for.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demand {
    /// Bytes to hold now, including those already held.
    pub(crate) bytes: u64,
    /// Bytes that the request is known to need later.
    pub(crate) expected: u64,
    /// Most bytes that the request will need; 0 restricts it to headroom.
    pub(crate) claim: u64,
}

pub(crate) struct Request {
    memory_use: MemoryUse,
    owner: ResourceOwner,
    pub(crate) charge: Charge,
    demand: Demand,
    /// Contents of an upload, for as long as it may be evicted.
    pub(crate) upload: Option<Arc<dyn Evictable>>,
    pub(crate) clock: StallClock,
    pub(crate) is_refused: bool,
    /// Number of requests that were admitted while this was the oldest waiter.
    overtaken: u32,
}

impl Demand {
    pub(crate) fn exactly(bytes: u64) -> Demand {
        Demand { bytes, expected: bytes, claim: bytes }
    }

    pub(crate) fn headroom(bytes: u64) -> Demand {
        Demand { bytes, ..Demand::default() }
    }
}

impl Ledger {
    pub(crate) fn set_cap(&mut self, memory_use: MemoryUse, bytes: u64) {
        self.uses[memory_use as usize].partitions.limit = bytes;
    }

    pub(crate) fn open(&mut self, memory_use: MemoryUse, owner: ResourceOwner) -> RequestId {
        self.next_id += 1;
        let request = Request {
            memory_use,
            owner,
            charge: Charge::default(),
            demand: Demand::default(),
            upload: None,
            clock: StallClock::default(),
            is_refused: false,
            overtaken: 0,
        };
        self.requests.insert(self.next_id, request);
        self.next_id
    }

    pub(crate) fn close(&mut self, id: RequestId) {
        self.release(id);
        self.requests.remove(&id);
    }

    pub(crate) fn request_mut(&mut self, id: RequestId) -> &mut Request {
        let request = self.requests.get_mut(&id);
        request.expect("a request is open until its reservation is dropped")
    }

    pub(crate) fn is_waiting(&self, id: RequestId) -> bool {
        self.waiters.contains_key(&id)
    }

    /// Grants a demand, unless it has to wait for memory or for its turn.
    pub(crate) fn try_grow(&mut self, id: RequestId, demand: Demand) -> bool {
        let request = self.request_mut(id);
        request.demand = demand;
        if request.is_refused {
            return false;
        }
        if demand.bytes <= request.charge.bytes() {
            return true;
        }
        let has_turn = request.charge.bulk > 0 || self.waiters.is_empty();
        self.grant_headroom(id) || (has_turn && self.grant_bulk(id))
    }

    /// Grants a demand, or returns a channel that closes at the end of its wait.
    pub(crate) fn grow(&mut self, id: RequestId, demand: Demand) -> Option<oneshot::Receiver<()>> {
        let request = &self.requests[&id];
        let raises_claim = request.charge.bulk > 0 && demand.claim > request.demand.claim;
        if request.is_refused || self.try_grow(id, demand) {
            return None;
        }
        // Others were admitted on the old claim, and may wait for this request in turn. It counts as
        // stalling, so that eviction breaks the cycle.
        self.request_mut(id).clock.set_running(raises_claim);
        let (sender, receiver) = oneshot::channel();
        self.waiters.insert(id, sender);
        self.serve_waiters();
        Some(receiver)
    }

    pub(crate) fn shrink(&mut self, id: RequestId, bytes: u64) {
        let mut charge = self.requests[&id].charge;
        charge.headroom = charge.headroom.min(bytes);
        charge.bulk = charge.bulk.min(bytes);
        self.set_charge(id, charge);
        self.serve_waiters();
    }

    /// Charges memory that is already allocated to a new request.
    pub(crate) fn charge_allocated(&mut self, id: RequestId, bytes: u64) {
        let headroom = bytes.min(self.headroom_allowance(&self.requests[&id], bytes));
        let charge = Charge { headroom, bulk: 0, excess: bytes - headroom };
        self.set_charge(id, charge);
    }

    /// Fails a request for good, and frees its memory.
    pub(crate) fn refuse(&mut self, id: RequestId) {
        self.fail(id, "no memory became free");
    }

    fn evict(&mut self, id: RequestId) {
        let request = &self.requests[&id];
        self.uses[request.memory_use as usize].last_eviction =
            Some((request.owner, Instant::now()));
        self.fail(id, "its upload held up others");
    }

    fn fail(&mut self, id: RequestId, reason: &str) {
        let request = self.request_mut(id);
        if std::mem::replace(&mut request.is_refused, true) {
            return;
        }
        if let Some(upload) = request.upload.take() {
            upload.evict();
        }
        if let Some(suppressed) = REFUSAL_LOG.try_take(Instant::now().into_std()) {
            tracing::warn!(
                owner = request.owner.to_string(),
                memory_use = request.memory_use.name(),
                reason,
                suppressed,
                "a request was deferred for lack of memory"
            );
        }
        let index = request.memory_use as usize;
        self.uses[index].refusals += 1;
        self.uses[index].last_refusal = Some(Instant::now());
        self.release(id);
    }

    pub(crate) fn usage(&self) -> PoolUsage {
        let mut by_owner: HashMap<ResourceOwner, u64> = HashMap::new();
        for Request { owner, charge, .. } in self.requests.values() {
            *by_owner.entry(*owner).or_default() += charge.bytes() + charge.excess;
        }
        let mut top_owners: Vec<(ResourceOwner, u64)> = by_owner.into_iter().collect();
        top_owners.retain(|(_, bytes)| *bytes > 0);
        top_owners.sort_unstable_by_key(|(owner, bytes)| (Reverse(*bytes), *owner));
        top_owners.truncate(TOP_OWNERS);
        let uses = MemoryUse::ALL.map(|memory_use| {
            let of_use = &self.uses[memory_use as usize];
            let has_use = |id: &&RequestId| self.requests[*id].memory_use == memory_use;
            UseUsage {
                memory_use,
                used: of_use.partitions.used(),
                waiting: self.waiters.keys().filter(has_use).count() as u64,
                refusals: of_use.refusals,
                since_refusal: of_use.last_refusal.map(|at| at.elapsed()),
                last_eviction: of_use.last_eviction.map(|(owner, at)| (owner, at.elapsed())),
            }
        });
        PoolUsage {
            total: self.total.limit,
            used: self.total.used(),
            waiting: self.waiters.len() as u64,
            uses: uses.into(),
            top_owners,
        }
    }

    fn release(&mut self, id: RequestId) {
        self.waiters.remove(&id);
        self.priority.take_if(|(holder, _)| *holder == id);
        self.set_charge(id, Charge::default());
        self.serve_waiters();
    }

    fn grant_headroom(&mut self, id: RequestId) -> bool {
        let request = &self.requests[&id];
        let bytes = request.demand.bytes;
        let fits = self.may_use_headroom(request)
            && bytes <= request.charge.headroom + self.headroom_allowance(request, bytes);
        if fits {
            let charge = Charge { headroom: bytes, ..Charge::default() };
            self.set_charge(id, charge);
        }
        fits
    }

    fn grant_bulk(&mut self, id: RequestId) -> bool {
        let request = &self.requests[&id];
        let need = self.remaining_claim(request);
        let (in_total, in_cap) = self.kept_free_from(request);
        let can_finish =
            self.total.has_bulk(need + in_total) && self.cap(request).has_bulk(need + in_cap);
        if request.demand.claim == 0 || !can_finish {
            return false;
        }
        let charge = Charge {
            bulk: request.demand.bytes.min(request.charge.bulk + need),
            ..Charge::default()
        };
        self.set_charge(id, charge);
        self.renew_priority(id);
        true
    }

    fn may_use_headroom(&self, request: &Request) -> bool {
        let size = request.demand.bytes.max(request.demand.expected);
        let is_small = self.total.is_small(size) && self.cap(request).is_small(size);
        request.charge.bulk == 0 && (is_small || request.demand.claim == 0)
    }

    fn headroom_allowance(&self, request: &Request, bytes: u64) -> u64 {
        let in_total = self.total.headroom_allowance(request.owner, bytes);
        in_total.min(self.cap(request).headroom_allowance(request.owner, bytes))
    }

    /// Bulk memory that a request may still need. A claim above a limit takes all of it.
    fn remaining_claim(&self, request: &Request) -> u64 {
        let limit = self.total.bulk_max().min(self.cap(request).bulk_max());
        (request.demand.claim.min(limit)).saturating_sub(request.charge.bulk)
    }

    /// True if bulk memory of `other` counts against a limit that blocks `waiter`.
    fn is_in_the_way(&self, other: &Request, waiter: &Request) -> bool {
        let need = self.remaining_claim(waiter);
        !self.total.has_bulk(need)
            || (other.memory_use == waiter.memory_use && !self.cap(waiter).has_bulk(need))
    }

    fn cap(&self, request: &Request) -> &Partitions {
        &self.uses[request.memory_use as usize].partitions
    }

    fn set_charge(&mut self, id: RequestId, new: Charge) {
        let request = self.request_mut(id);
        let old = std::mem::replace(&mut request.charge, new);
        let (owner, index) = (request.owner, request.memory_use as usize);
        self.total.replace(owner, old, new);
        self.uses[index].partitions.replace(owner, old, new);
        self.progress += u64::from(old.bulk != new.bulk);
    }
}
