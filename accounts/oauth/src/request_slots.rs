//! Limits in-flight requests to the issuer, in total and per client IP address. A request first
//! acquires a slot for its address, so that one address cannot hold or queue for more than its
//! share of the total.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum number of concurrent requests: roughly what an issuer accepts from one client. Also
/// bounds what an unresponsive issuer can tie up.
const SLOTS_MAX: usize = 64;

/// Maximum number of concurrent requests per IP address: enough for an office behind NAT, while
/// leaving seven eighths of the slots for other clients.
const SLOTS_PER_ADDRESS_MAX: usize = SLOTS_MAX / 8;

/// Concurrency limiter for requests to the issuer.
pub(crate) struct RequestSlots {
    all: Semaphore,
    /// Slots of each IP address that has running or waiting requests. Bounded by the number of
    /// sessions.
    by_address: Mutex<HashMap<IpAddr, AddressSlots>>,
}

struct AddressSlots {
    slots: Arc<Semaphore>,
    /// Number of running and waiting requests.
    users: usize,
}

impl RequestSlots {
    pub(crate) fn new() -> RequestSlots {
        RequestSlots { all: Semaphore::new(SLOTS_MAX), by_address: Mutex::default() }
    }

    /// Runs `what` once a slot is free. `from` is `None` for local clients, which are subject only
    /// to the total limit.
    pub(crate) async fn run<T>(&self, from: Option<IpAddr>, what: impl Future<Output = T>) -> T {
        let guard = from.map(|address| AddressSlotsGuard::begin(self, address));
        let _own = match &guard {
            Some(guard) => acquire_slot(&guard.slots).await,
            None => None,
        };
        let _place = acquire_slot(&self.all).await;
        what.await
    }
}

/// Waits for a permit. Always succeeds, because these semaphores are never closed.
async fn acquire_slot(slots: &Semaphore) -> Option<SemaphorePermit<'_>> {
    slots.acquire().await.ok()
}

/// Keeps a request registered under its IP address until dropped.
struct AddressSlotsGuard<'p> {
    of: &'p RequestSlots,
    address: IpAddr,
    slots: Arc<Semaphore>,
}

impl AddressSlotsGuard<'_> {
    fn begin(of: &RequestSlots, address: IpAddr) -> AddressSlotsGuard<'_> {
        let mut by_address = of.by_address.lock();
        let of_address = by_address.entry(address).or_insert_with(|| AddressSlots {
            slots: Arc::new(Semaphore::new(SLOTS_PER_ADDRESS_MAX)),
            users: 0,
        });
        of_address.users += 1;
        AddressSlotsGuard { of, address, slots: Arc::clone(&of_address.slots) }
    }
}

impl Drop for AddressSlotsGuard<'_> {
    fn drop(&mut self) {
        let mut by_address = self.of.by_address.lock();
        if let Some(of_address) = by_address.get_mut(&self.address) {
            of_address.users -= 1;
            if of_address.users == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use tokio::time::timeout;

    use super::*;

    fn address(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, last]))
    }

    /// Begins requests that are never answered.
    async fn occupy(
        slots: &Arc<RequestSlots>,
        from: Option<IpAddr>,
        count: usize,
    ) -> Vec<Occupier> {
        let mut tasks = Vec::new();
        for _ in 0..count {
            let slots = Arc::clone(slots);
            let task = tokio::spawn(async move { slots.run(from, pending::<()>()).await });
            tasks.push(Occupier(task));
        }
        // Each task runs until it waits.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        tasks
    }

    struct Occupier(tokio::task::JoinHandle<()>);

    impl Drop for Occupier {
        fn drop(&mut self) {
            self.0.abort();
        }
    }

    async fn gets_in(slots: &RequestSlots, from: Option<IpAddr>) -> bool {
        let soon = Duration::from_millis(50);
        timeout(soon, slots.run(from, async {})).await.is_ok()
    }

    #[tokio::test]
    async fn one_address_keeps_nobody_else_out() {
        let slots = Arc::new(RequestSlots::new());
        let stranger = occupy(&slots, address(1), 10 * SLOTS_MAX).await;
        assert!(!gets_in(&slots, address(1)).await);
        assert!(gets_in(&slots, address(2)).await);
        assert!(gets_in(&slots, None).await);
        assert_eq!(slots.all.available_permits(), SLOTS_MAX - SLOTS_PER_ADDRESS_MAX);
        drop(stranger);
        // Requests that were given up are forgotten.
        while !slots.by_address.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        assert!(gets_in(&slots, address(1)).await);
    }

    #[tokio::test]
    async fn all_of_them_together_have_a_bound() {
        let slots = Arc::new(RequestSlots::new());
        let mut strangers = Vec::new();
        for last in 0..8 {
            strangers.push(occupy(&slots, address(last), SLOTS_PER_ADDRESS_MAX).await);
        }
        assert!(!gets_in(&slots, address(9)).await && !gets_in(&slots, None).await);
        strangers.pop();
        assert!(gets_in(&slots, address(9)).await);
    }
}
