//! A standalone server caches directory reads until the directory changes.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::ReadView;
use mailrook_meta::RecipientResolution;
use mailrook_store_api::AccountDirectory;
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{Address, Feature, ShardId};
use tokio::task::coop::{consume_budget, has_budget_remaining};

use crate::client::rig::{Meddler, add_account, client_of, meddled_client, open, raise_level};

/// Counts the reads of the meta group's state.
struct CountReads(Arc<AtomicUsize>);

impl Meddler for CountReads {
    fn visit_state(
        &self,
        group: &dyn ConsensusGroup,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<(), GroupError> {
        if group.shard() == ShardId::META {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
        group.visit_state(visit)
    }
}

#[tokio::test]
async fn a_standalone_server_reads_once_per_revision() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let options = StoreClientOptions::default();
    let reads = Arc::new(AtomicUsize::new(0));
    let client = meddled_client(&node, options, || CountReads(Arc::clone(&reads))).await;
    raise_level(&client, Feature::ReadLeases.level()).await;
    add_account(&client, "alice").await;
    // The commands of an independent client reach the cache only through the replica.
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let admin = client_of(groups, options).await;

    let directory = client.cached_directory();
    let exists = async |name: &str| {
        let address = Address::parse(&format!("{name}@example.test")).unwrap();
        let resolution = directory.resolve(&address).await.unwrap();
        matches!(resolution, RecipientResolution::Local { .. })
    };
    assert!(exists("alice").await && !exists("bob").await);
    let before = reads.load(Ordering::SeqCst);
    let cold = client.directory_cache_stats();
    assert!(exists("alice").await && !exists("bob").await);
    assert_eq!(reads.load(Ordering::SeqCst), before);
    let warm = client.directory_cache_stats();
    assert_eq!((warm.hits, warm.misses), (cold.hits + 2, cold.misses));

    add_account(&admin, "bob").await;
    // A busy task must see the change too.
    while has_budget_remaining() {
        consume_budget().await;
    }
    assert!(exists("alice").await && exists("bob").await);
    node.shutdown().await;
}
