//! Forwarding of an account that a back end hosts.

use bytes::Bytes;
use mailrook_sieve_delivery::{
    ForwardedFields, Outbound, RemoteRedirect, SieveDelivery, SieveDependencies,
};
use mailrook_sieve_store::{Forwarding, SieveConfig, SieveStore};
use mailrook_store_api::StoreFuture;
use mailrook_types::{AccountId, Domain};

use super::*;

const ALICE: &str = "alice@example.test";
const TARGETS: [&str; 2] = ["bob@example.test", "home@remote.test"];

struct Unsigned;

impl Outbound for Unsigned {
    fn forward<'a>(
        &'a self,
        redirect: RemoteRedirect<'a>,
    ) -> StoreFuture<'a, Result<ForwardedFields, String>> {
        let fields =
            ForwardedFields { reverse_path: redirect.sender.clone(), signatures: Vec::new() };
        Box::pin(async move { Ok(Ok(fields)) })
    }

    fn sign<'a>(&'a self, _: &'a Domain, _: Bytes) -> StoreFuture<'a, Vec<u8>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn recipients_this_hour(&self, _: AccountId) -> u64 {
        0
    }

    fn count_recipients(&self, _: AccountId, _: u64) {}
}

fn sieve_store(store: &MemoryCluster) -> SieveStore {
    let shared = Arc::new(store.clone());
    SieveStore::new(shared.clone(), shared, SieveConfig::default())
}

pub(super) fn sieve(store: &MemoryCluster) -> Arc<SieveDelivery> {
    Arc::new(SieveDelivery::new(SieveDependencies {
        store: sieve_store(store),
        mailstore: Arc::new(store.clone()),
        directory: Arc::new(store.clone()),
        outbound: Arc::new(Unsigned),
        hostname: domain("mx.example.test"),
        lifetime: Duration::from_secs(86_400),
    }))
}

impl Site {
    async fn forward_alice(&self, keep_copy: bool) -> AccountId {
        let alice = self.store.account_by_address(&address(ALICE)).await;
        let account = alice.unwrap().unwrap().id;
        let forwarding = Forwarding {
            targets: TARGETS.map(address).to_vec(),
            keep_copy,
            ..Forwarding::default()
        };
        let store = sieve_store(&self.store);
        let saved = store.set_forwarding(account, forwarding, None);
        saved.await.unwrap();
        account
    }

    /// Recipients of all queued mail, sorted.
    async fn forwards(&self) -> Vec<String> {
        let listing = self.store.list_jobs(ShardId(1), None, None, 100);
        let (jobs, _) = listing.await.unwrap();
        let recipients = jobs.iter().flat_map(|job| &job.recipients);
        let mut all: Vec<String> = recipients.map(|to| to.address.to_string()).collect();
        all.sort();
        all
    }
}

#[tokio::test]
async fn account_at_a_back_end_forwards_once_and_keeps_its_spam() {
    for (keep_copy, is_junk) in [(false, false), (true, false), (false, true)] {
        let mut world = World::new().await;
        world.host(1, saying(&[])).await;
        let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
        site.forward_alice(keep_copy).await;
        // The second attempt stands for a retry after a lost report.
        for _ in 0..2 {
            let result = site.send(inbound(is_junk), TEXT, &[ALICE]).await;
            assert!(result.starts_with("delivered"), "{result}");
        }
        let is_kept = !world.lines(&["RCPT"]).is_empty();
        assert_eq!(is_kept, keep_copy || is_junk);
        let expected: &[&str] = if is_junk { &[] } else { &TARGETS };
        assert_eq!(site.forwards().await, expected);
    }
}

#[tokio::test]
async fn copy_that_is_deferred_until_the_cutover_is_forwarded_once() {
    let mut world = World::new().await;
    world.host(1, saying(&[(".", "452 4.2.2 full")])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    site.forward_alice(true).await;
    let result = site.send(inbound(false), TEXT, &[ALICE]).await;
    assert!(result.starts_with("deferred"), "{result}");
    move_alice(&site.store, AccountHome::Here).await;
    site.send(inbound(false), TEXT, &[ALICE]).await;
    assert_eq!(site.count(ALICE, "INBOX").await, 1);
    assert_eq!(site.forwards().await, TARGETS);
}

#[tokio::test]
async fn returned_forward_goes_to_the_back_end() {
    let mut world = World::new().await;
    world.host(1, saying(&[])).await;
    let mut site = Site::new(&world, backend(&world, DeliveryProtocol::Lmtp)).await;
    let mut attempt = errand_of(inbound(false), TEXT.as_bytes(), &[ALICE]).await;
    attempt.job.recipients[0].1.target = Some(LocalTarget {
        account: site.forward_alice(false).await,
        filing: Some(DirectFiling::default()),
    });
    let later = tokio::time::Instant::now() + Duration::from_secs(3600);
    attempt.lease.mark_renewed(later);
    assert_eq!(words(&site.connection.send(&attempt).await), DELIVERED);
    assert!(site.forwards().await.is_empty());
}
