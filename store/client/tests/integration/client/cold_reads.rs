//! Reads of a body whose attachment is in the cold tier.

use std::{
    ops::{ControlFlow, Range},
    sync::Arc,
};

use bytes::Bytes;
use mailrook_cluster::Node;
use mailrook_cold::{PackBuilder, PackStore, TierError};
use mailrook_kv::KeySpace;
use mailrook_mailbox::{
    ColdCommand, PackId, PackedPart, ShardCommand, cold::visit_parts, shard_query,
};
use mailrook_store_api::{Mailstore, StoreError, TierWait};
use mailrook_store_client::{ShardCalls, ShardClient, StoreClient, StoreClientOptions};
use mailrook_types::ShardId;
use parking_lot::Mutex;

use crate::client::{
    body_reads::store_message,
    rig::{client_of, open},
};

/// Tier with one pack.
struct Tier {
    content: Bytes,
    /// Failure of the next read.
    failure: Mutex<Option<TierError>>,
}

impl PackStore for Tier {
    fn read(&self, _pack: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError> {
        let bytes = self.content[range.start as usize..range.end as usize].to_vec();
        self.failure.lock().take().map_or(Ok(bytes), Err)
    }

    fn write(&self, _pack: PackId, _content: Bytes) -> Result<(), TierError> {
        unreachable!()
    }

    fn remove(&self, _pack: PackId) -> Result<(), TierError> {
        unreachable!()
    }

    fn list(&self, _directory: &str) -> Result<Vec<(String, u64)>, TierError> {
        unreachable!()
    }

    fn directories(&self) -> Result<Vec<String>, TierError> {
        unreachable!()
    }
}

/// Moves all parts of a shard into a pack, and returns its content.
async fn move_parts(node: &Node, client: &StoreClient, pack: PackId) -> Bytes {
    let group = node.groups().find(|group| group.shard() == pack.shard).unwrap();
    let (mut builder, mut parts) = (PackBuilder::new(pack), Vec::new());
    let read = group.read_with_time(|state, _time_ms| {
        visit_parts(state, &[], &mut |part| {
            let value = state.get(KeySpace::Body, &part.key()).unwrap().unwrap();
            let location = builder.add(&value).unwrap().location;
            parts.push(PackedPart {
                digest: part.digest,
                written_ms: part.written_ms.unwrap(),
                from: None,
                offset: location.offset,
                key: location.key,
            });
            ControlFlow::Continue(())
        })
    });
    read.unwrap().unwrap();
    let content = builder.finish();
    let commit = ColdCommand::Commit { pack, len: content.len() as u64, parts };
    for command in [ColdCommand::Begin(pack), commit] {
        client.shard_command(pack.shard, ShardCommand::Cold(command)).await.unwrap();
    }
    content
}

#[tokio::test]
async fn every_read_returns_cold_bytes_or_fails_temporarily() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let lines = String::from_iter((0..2_000).map(|line| format!("{line:064}\r\n")));
    let text = format!("Content-Transfer-Encoding: base64\r\n\r\n{lines}");
    let (account, message) = store_message(&client, &text).await;
    let (hash, size) = (message.hash(), message.size());
    let shard: ShardId = client.account_loads()[0].shard;
    let chunks = || client.read_shard(shard, shard_query::chunks(hash, 0, 1));
    let local = chunks().await.unwrap().unwrap();
    let pack = PackId { cluster: 1, shard, number: 1 };
    let content = move_parts(&node, &client, pack).await;
    let prefetch = |ranges: [Range<u32>; 2]| {
        let mut download = client.body_prefetcher(account).unwrap();
        download.start(ranges.map(|range| (hash, range)).to_vec()).unwrap()
    };

    // This node cannot reach the tier yet.
    assert_eq!(client.read_body(account, hash, 0, 7).await.unwrap(), "Content");
    assert_eq!(prefetch([0..7, 7..size]).await, ["Content"]);
    for error in [
        client.read_body(account, hash, 0, size).await.err(),
        chunks().await.err(),
        client.salvage_chunk(shard, hash, 0).await.err(),
    ] {
        let Some(StoreError::Unavailable(cause)) = &error else {
            panic!("{error:?}");
        };
        assert_eq!(cause, StoreError::COLD_TIER);
    }

    // A missing pack may be a stale location, so the leader is asked.
    let failure = Mutex::new(Some(TierError::Missing(pack)));
    client.cold().set_store(Some(Arc::new(Tier { content, failure })));
    let totals = client.cold().totals();
    let local_read = client.read_body_with(account, hash, 0..size, TierWait::Never).await;
    assert!(local_read.unwrap_err().is_tier_failure());
    assert_eq!(client.cold().totals(), totals);
    assert!(client.read_body(account, hash, 0, size).await.unwrap() == text);
    assert_eq!(client.cold().totals().failures, totals.failures);
    assert!(chunks().await.unwrap().unwrap() == local);
    let bodies = client.read_shard(shard, shard_query::bodies(vec![hash])).await;
    assert!(bodies.unwrap().unwrap()[0] == local);
    assert!(client.salvage_chunk(shard, hash, 0).await.unwrap() == local[0]);

    let before = client.cold().totals().requests;
    assert!(prefetch([0..1_000, 1_000..size]).await.concat() == text.as_bytes());
    assert_eq!(client.cold().totals().requests, before + 1);
}
