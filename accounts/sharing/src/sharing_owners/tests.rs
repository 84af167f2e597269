//! Index of the accounts that share mailboxes.

use mailrook_kv::{Versioned, decode, encode};
use mailrook_shard::{SharedTableOp, SharedTableReply};
use mailrook_shared_state::table_ids::SHARING_OWNERS;
use mailrook_store_api::SharedTables;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Domain};

use super::{ShareAudience, SharingOwners};

/// Minimum age at which an owner may be removed from the index.
const RETENTION_SECS: i64 = 24 * 3_600;

/// Backdates the first owner of the only stored entry by the retention time.
async fn backdate_first_owner(cluster: &MemoryCluster) {
    let mut entries = cluster.scan(SHARING_OWNERS, Vec::new(), 1).await.unwrap();
    let (key, stored) = entries.remove(0);
    let Versioned::<Vec<(AccountId, i64)>>::V1(mut owners) = decode(&stored).unwrap();
    owners[0].1 -= RETENTION_SECS;
    let put = SharedTableOp::CompareAndPut {
        expected: Some(stored),
        value: encode(&Versioned::V1(owners)),
        expires: None,
    };
    let replies = cluster.update(vec![(SHARING_OWNERS, key, put)]).await.unwrap();
    assert!(matches!(replies[..], [SharedTableReply::Done(_)]));
}

async fn owners(cluster: &MemoryCluster, audience: &ShareAudience) -> Vec<u64> {
    let read = SharingOwners::read(cluster, audience).await.unwrap();
    read.owners().map(|owner| owner.0).collect()
}

#[tokio::test]
async fn owners_are_noted_once_and_forgotten_late() {
    let cluster = MemoryCluster::new();
    let audience = ShareAudience::Account(AccountId(7));
    for owner in [1, 2, 1] {
        let noted = SharingOwners::record_owner(&cluster, &audience, AccountId(owner)).await;
        assert!(noted.unwrap());
    }
    assert_eq!(owners(&cluster, &audience).await, [1, 2]);
    let domain = ShareAudience::Domain(Domain::parse("example.test").unwrap());
    assert!(owners(&cluster, &domain).await.is_empty());
    // The owner was added just now: the access list may still be on its way.
    let read = SharingOwners::read(&cluster, &audience).await.unwrap();
    read.remove_idle_owners(&cluster, &[AccountId(1)]).await.unwrap();
    assert_eq!(owners(&cluster, &audience).await, [1, 2]);
    backdate_first_owner(&cluster).await;
    let old = SharingOwners::read(&cluster, &audience).await.unwrap();
    let late = SharingOwners::read(&cluster, &audience).await.unwrap();
    // An owner that is added again is not removed because of an older read.
    SharingOwners::record_owner(&cluster, &audience, AccountId(1)).await.unwrap();
    old.remove_idle_owners(&cluster, &[AccountId(1)]).await.unwrap();
    late.remove_idle_owners(&cluster, &[AccountId(1), AccountId(2)]).await.unwrap();
    assert_eq!(owners(&cluster, &audience).await, [1, 2]);
}
