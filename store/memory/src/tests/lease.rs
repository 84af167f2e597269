//! Leases in a cluster-wide table.

use std::{sync::Arc, time::Duration};

use mailrook_shared_state::{
    Expiry, Lease, LeaseFormat, LeaseHolder, LeaseRow, LeaseStore, LeaseTerms, Token,
};
use mailrook_store_api::{StoreError, shard::SharedTableId};
use tokio::time::{Instant, sleep, timeout};

use crate::MemoryCluster;

const SECOND: Duration = Duration::from_secs(1);
const DURATION: Duration = Duration::from_secs(60);
const STOP_AFTER: Duration = Duration::from_secs(45);

const OBSERVED: LeaseTerms = LeaseTerms {
    duration: DURATION,
    renew_interval: Duration::from_secs(10),
    stop_after: Some(STOP_AFTER),
    expiry: Expiry::Observed,
};

/// Format whose value is the node's number and a count of writes.
struct Node(u8);

impl LeaseFormat for Node {
    fn holder(&self, value: &[u8]) -> LeaseHolder {
        match value[0] == self.0 {
            true => LeaseHolder::ThisNode,
            false => LeaseHolder::Other,
        }
    }

    fn claim(&self, current: Option<&[u8]>) -> Vec<u8> {
        vec![self.0, current.map_or(0, |value| value[1].wrapping_add(1))]
    }
}

/// Row whose replies to writes arrive late.
struct SlowRow(LeaseRow, Duration);

impl LeaseStore for SlowRow {
    type Error = StoreError;

    async fn read(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.read().await
    }

    async fn compare_and_put(
        &self,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<Result<(), Option<Vec<u8>>>, StoreError> {
        let reply = self.0.compare_and_put(expected, value, lifetime).await;
        sleep(self.1).await;
        reply
    }
}

fn row(store: &Arc<MemoryCluster>) -> LeaseRow {
    LeaseRow::new(store.clone(), SharedTableId(77), b"l")
}

async fn contend(lease: &mut Lease<LeaseRow, impl LeaseFormat>) -> bool {
    lease.refresh().await.unwrap();
    lease.try_acquire().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn observed_lease_expires_only_without_renewals_whatever_the_log_time() {
    let store = Arc::new(MemoryCluster::new());
    let [mut first, mut second] = [1, 2].map(|node| Lease::new(row(&store), Node(node), OBSERVED));
    assert!(contend(&mut first).await);
    assert!(!contend(&mut second).await);
    assert!(timeout(DURATION * 3, first.hold()).await.is_err());
    store.advance_log_time(DURATION * 100);
    assert!(!contend(&mut second).await);
    sleep(DURATION - SECOND).await;
    assert!(!contend(&mut second).await);
    sleep(SECOND).await;
    assert!(contend(&mut second).await);
    assert!(!first.renew().await.unwrap());
    first.release().await.unwrap();
    assert!(second.renew().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn stored_lease_ends_by_log_time_or_release() {
    let store = Arc::new(MemoryCluster::new());
    let terms = LeaseTerms { expiry: Expiry::Stored, ..OBSERVED };
    let [mut first, mut second] = [1, 2].map(|id| Lease::new(row(&store), Token(vec![id]), terms));
    assert!(contend(&mut first).await);
    assert!(!contend(&mut second).await);
    sleep(DURATION * 2).await;
    assert!(!contend(&mut second).await);
    first.release().await.unwrap();
    assert!(contend(&mut second).await);
    store.advance_log_time(DURATION + SECOND);
    assert!(contend(&mut first).await);
}

#[tokio::test(start_paused = true)]
async fn holder_stops_at_its_deadline_during_an_outage_unless_its_work_is_fenced() {
    for stop_after in [Some(STOP_AFTER), None] {
        let store = Arc::new(MemoryCluster::new());
        let terms = LeaseTerms { stop_after, ..OBSERVED };
        let mut lease = Lease::new(row(&store), Node(1), terms);
        assert!(contend(&mut lease).await);
        store.set_reachable(false);
        let began = Instant::now();
        let stopped = timeout(DURATION * 3, lease.hold()).await;
        assert_eq!(stopped.ok().map(|()| began.elapsed()), stop_after);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reply_does_not_postpone_the_deadline() {
    let store = Arc::new(MemoryCluster::new());
    let mut lease = Lease::new(SlowRow(row(&store), SECOND * 30), Node(1), OBSERVED);
    let began = Instant::now();
    assert!(lease.try_acquire().await.unwrap());
    timeout(DURATION, lease.hold()).await.unwrap();
    assert_eq!(began.elapsed(), STOP_AFTER);
    // The cancelled renewal was applied, so the release takes two attempts.
    lease.release().await.unwrap();
    assert_eq!(row(&store).read().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn lost_reply_does_not_end_the_lease() {
    let store = Arc::new(MemoryCluster::new());
    let mut lease = Lease::new(row(&store), Node(1), OBSERVED);
    assert!(contend(&mut lease).await);
    store.set_loses_replies(true);
    assert!(lease.renew().await.is_err());
    store.set_loses_replies(false);
    assert!(timeout(DURATION * 3, lease.hold()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn slowly_failing_renewal_is_retried_before_the_deadline() {
    let store = Arc::new(MemoryCluster::new());
    let mut lease = Lease::new(SlowRow(row(&store), SECOND * 11), Node(1), OBSERVED);
    assert!(lease.try_acquire().await.unwrap());
    // The first renewal fails at 32 s. The second must begin at once to end before 45 s.
    store.set_reachable(false);
    let outage = async {
        sleep(SECOND * 15).await;
        store.set_reachable(true);
    };
    let (held, ()) = tokio::join!(timeout(DURATION * 3, lease.hold()), outage);
    assert!(held.is_err());
}
