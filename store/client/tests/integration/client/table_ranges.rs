//! Key ranges and batched reads of the cluster-wide tables.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_mailbox::{SharedTableId, SharedTableOp};
use mailrook_store_api::SharedTables;
use mailrook_store_client::StoreClientOptions;
use mailrook_types::ShardId;

use crate::client::rig::{Meddler, meddled_client, open};

struct Unchanged;

impl Meddler for Unchanged {}

#[tokio::test]
async fn pages_list_a_range_of_two_shards_in_descending_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let table = SharedTableId(23);
    let client = meddled_client(&node, StoreClientOptions::default(), || Unchanged).await;
    for is_indexed in [false, true] {
        let put = |number: u8| {
            let (value, expires) = (vec![number], None);
            (table, vec![b'k', number], SharedTableOp::Put { value, expires })
        };
        client.update((0..100).map(put).collect()).await.unwrap();
        if is_indexed {
            assert!(client.index_tables().await.unwrap() > 0);
            assert_eq!(client.index_tables().await.unwrap(), 0);
        }
        for limit in [0, 70, 200] {
            let found = client.scan(table, vec![b'k'], limit).await.unwrap();
            assert_eq!(found.len(), limit.min(100) as usize, "indexed: {is_indexed}");
        }
        let (mut listed, mut unread_end) = (Vec::new(), Some(vec![b'k', 90]));
        while let Some(end) = unread_end {
            let page = client.scan_descending(table, vec![b'k', 5]..end, 30);
            let page = page.await.unwrap();
            assert!(page.entries.len() <= 30);
            unread_end = page.unread_end();
            listed.extend(page.entries.into_iter().flat_map(|(_, value)| value));
        }
        assert_eq!(listed, Vec::from_iter((5..90).rev()), "indexed: {is_indexed}");
    }
    node.shutdown().await;
}

/// Counts the reads of shards.
struct Counting(Arc<AtomicU32>);

impl Meddler for Counting {
    fn read_barrier<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        self.0.fetch_add(u32::from(group.shard() != ShardId::META), Ordering::SeqCst);
        group.read_barrier()
    }
}

#[tokio::test]
async fn get_many_keeps_the_order_and_reads_each_shard_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let table = SharedTableId(23);
    let reads = Arc::new(AtomicU32::new(0));
    // The last row's values do not fit in one answer per shard.
    for bytes in [2, 400_000] {
        let counting = || Counting(Arc::clone(&reads));
        let client = meddled_client(&node, StoreClientOptions::default(), counting).await;
        let values = Vec::from_iter((0..10_u8).map(|key| (key % 2 == 0).then(|| vec![key; bytes])));
        for (key, value) in (0_u8..).zip(values.clone()) {
            let op = value
                .map_or(SharedTableOp::Delete, |value| SharedTableOp::Put { value, expires: None });
            client.update(vec![(table, vec![key], op)]).await.unwrap();
        }
        reads.store(0, Ordering::SeqCst);
        let found = client.get_many(table, (0..10).map(|key| vec![key]).collect()).await.unwrap();
        assert!(found == values, "{bytes} bytes");
        assert!(bytes != 2 || reads.load(Ordering::SeqCst) <= 2);
    }
    node.shutdown().await;
}

/// Never answers a read of a shard, and sets the shard's bit.
struct Silent(Arc<AtomicU32>);

impl Meddler for Silent {
    fn read_barrier<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        if group.shard() == ShardId::META {
            return group.read_barrier();
        }
        self.0.fetch_or(1 << group.shard().0, Ordering::SeqCst);
        std::future::pending().boxed()
    }
}

#[tokio::test]
async fn scan_queries_all_shards_before_one_answers() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let queried = Arc::new(AtomicU32::new(0));
    let silent = || Silent(Arc::clone(&queried));
    let client = meddled_client(&node, StoreClientOptions::default(), silent).await;
    let both_queried = async {
        while queried.load(Ordering::SeqCst).count_ones() < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = both_queried => {}
        ended = client.scan(SharedTableId(23), Vec::new(), 9) => panic!("{ended:?}"),
    }
    node.shutdown().await;
}

/// Never answers a read of shard 1.
struct FirstShardDown;

impl Meddler for FirstShardDown {
    fn read_barrier<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        match group.shard() {
            ShardId(1) => std::future::pending().boxed(),
            _ => group.read_barrier(),
        }
    }
}

#[tokio::test]
async fn available_part_omits_a_silent_shard() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = meddled_client(&node, StoreClientOptions::default(), || Unchanged).await;
    let table = SharedTableId(23);
    let put = |key: u8| (table, vec![key], SharedTableOp::Put { value: vec![key], expires: None });
    client.update((0..40).map(put).collect()).await.unwrap();
    assert!(client.available_part().await.unwrap().is_none());

    let client = meddled_client(&node, StoreClientOptions::default(), || FirstShardDown).await;
    let part = client.available_part().await.unwrap().unwrap();
    let found = part.scan(table, Vec::new(), 99).await.unwrap();
    assert!((1..40).contains(&found.len()));
    let page = part.scan_descending(table, vec![0]..vec![99], 99).await.unwrap();
    assert_eq!(page.entries.len(), found.len());
    for key in 0..40 {
        let value = part.get(table, vec![key]).await.unwrap();
        assert_eq!(value.is_some(), found.contains(&(vec![key], vec![key])));
    }
    node.shutdown().await;
}
