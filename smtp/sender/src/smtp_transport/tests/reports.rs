//! Results of TLS that are written for domains that want reports.

use mailrook_routing::tlsrpt::{
    DomainTlsResults, TlsPolicyType, TlsResultType,
    storage::{self, TlsResultsKey},
};
use mailrook_shared_state::table_ids;
use mailrook_store_api::SharedTables;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{StoreClientId, Timestamp};

use super::{tls::TESTING, *};

/// All results in the table, by domain.
async fn stored(store: &MemoryCluster) -> Vec<(String, DomainTlsResults)> {
    let today = storage::day_number(Timestamp::now().as_secs() as u64);
    let mut all = Vec::new();
    for day in [today - 1, today] {
        for bucket in 0..=u8::MAX {
            let prefix = storage::key_prefix(day, bucket);
            for (key, value) in store.scan(table_ids::REPORTS, prefix, 100).await.unwrap() {
                let key = TlsResultsKey::parse(&key).unwrap();
                let results = DomainTlsResults::from_stored(&value).unwrap();
                all.push((key.domain.to_string(), results));
            }
        }
    }
    all
}

#[tokio::test]
async fn results_are_written_for_domains_that_ask_for_them() {
    let mut world = World::new().await;
    let resolver = Arc::new(world.dns.resolver());
    let reports = Arc::new(TlsReportCollector::new(resolver, StoreClientId(7)));
    world.reports = Some(Arc::clone(&reports));
    world.unsigned_with(TESTING);
    world.secure_host(1, "mallory.test").await;
    world.dns.add_records(
        "_smtp._tls.remote.test TXT v=TLSRPTv1; rua=mailto:tls@remote.test
         silent.test MX 10 mx1.remote.test",
    );
    let store = MemoryCluster::new();
    for name in ["silent.test", "remote.test", "remote.test"] {
        let connection = world.courier().open(&domain(name)).await.unwrap();
        connection.close().await;
        // The second time it is overwritten, so nothing counts twice.
        reports.write(&store).await;
    }
    let stored = stored(&store).await;
    let [(domain, results)] = stored.as_slice() else {
        panic!("not one domain: {stored:?}");
    };
    assert_eq!(domain, "remote.test");
    let policies = results.clone().into_policies();
    let [of_policy] = policies.as_slice() else {
        panic!("not one policy: {policies:?}");
    };
    assert_eq!(of_policy.policy.policy_type, TlsPolicyType::Sts);
    let summary = of_policy.summary;
    let counts = (summary.total_successful_session_count, summary.total_failure_session_count);
    assert_eq!(counts, (0, 2));
    let details = &of_policy.failure_details[0];
    assert_eq!(details.result_type, TlsResultType::CertificateHostMismatch);
    assert_eq!(details.receiving_ip, Some([127, 0, 0, 1].into()));
}

/// Makes the store unreachable for a while: no result may be lost.
#[tokio::test]
async fn what_could_not_be_written_is_written_later() {
    let mut world = World::new().await;
    let resolver = Arc::new(world.dns.resolver());
    let reports = Arc::new(TlsReportCollector::new(resolver, StoreClientId(7)));
    world.reports = Some(Arc::clone(&reports));
    world.host(1, Manners::default()).await;
    world.dns.add_records("_smtp._tls.remote.test TXT v=TLSRPTv1; rua=mailto:tls@remote.test");
    world.way().await.unwrap().close().await;
    let store = MemoryCluster::new();
    store.set_reachable(false);
    reports.write(&store).await;
    store.set_reachable(true);
    assert_eq!(stored(&store).await.len(), 0);
    reports.write(&store).await;
    let stored = stored(&store).await;
    let failure = &stored[0].1.clone().into_policies()[0].failure_details[0];
    assert_eq!(failure.result_type, TlsResultType::StarttlsNotSupported);
}
