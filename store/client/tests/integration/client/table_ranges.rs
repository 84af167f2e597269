//! Key ranges of the cluster-wide tables are read alike at every feature level.

use mailrook_mailbox::{LEVEL_TABLE_RANGES, SharedTableId, SharedTableOp};
use mailrook_store_api::SharedTables;
use mailrook_store_client::StoreClientOptions;

use crate::client::rig::{Meddler, meddled_client, open, raise_level};

struct Unchanged;

impl Meddler for Unchanged {}

#[tokio::test]
async fn pages_list_a_range_of_two_shards_in_descending_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let table = SharedTableId(1);
    for level in [LEVEL_TABLE_RANGES - 1, LEVEL_TABLE_RANGES] {
        let client = meddled_client(&node, StoreClientOptions::default(), || Unchanged).await;
        raise_level(&client, level).await;
        let put = |number: u8| {
            let (value, expires) = (vec![number], None);
            (
                table,
                vec![b'k', number],
                SharedTableOp::Put { value, expires },
            )
        };
        client.update((0..100).map(put).collect()).await.unwrap();
        let (mut listed, mut unread_end) = (Vec::new(), Some(vec![b'k', 90]));
        while let Some(end) = unread_end {
            let page = client.scan_descending(table, vec![b'k', 5]..end, 30);
            let page = page.await.unwrap();
            assert!(page.entries.len() <= 30);
            unread_end = page.unread_end();
            listed.extend(page.entries.into_iter().flat_map(|(_, value)| value));
        }
        assert_eq!(listed, Vec::from_iter((5..90).rev()), "level {level}");
    }
    node.shutdown().await;
}
