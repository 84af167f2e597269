//! Broadcasts between the processes of a cluster.

use std::{sync::Arc, time::Duration};

use mailrook_mailbox::{SharedTableId, SharedTableOp};
use mailrook_shared_state::ClusterBroadcast;
use mailrook_store_api::SharedTables;

use crate::MemoryCluster;

const TABLE: SharedTableId = SharedTableId(77);
const KEPT: Duration = Duration::from_secs(60);

/// Number of attempts to read a missing row.
const ROW_READS_MAX: u8 = 5;

fn part(process: &MemoryCluster) -> ClusterBroadcast {
    ClusterBroadcast::new(Arc::new(process.clone()), TABLE, KEPT)
}

async fn put_row(cluster: &MemoryCluster, row: i64, text: &str) {
    let key = [b"r".as_slice(), &row.to_be_bytes()].concat();
    let put = SharedTableOp::Put { value: text.into(), expires: None };
    cluster.update(vec![(TABLE, key, put)]).await.unwrap();
}

async fn hears(part: &mut ClusterBroadcast) -> String {
    String::from_utf8(part.receive().await.unwrap().concat()).unwrap()
}

#[tokio::test]
async fn each_hears_once_what_others_tell() {
    let cluster = MemoryCluster::new();
    let (mut first, mut second) = (part(&cluster), part(&cluster.connect_process()));
    assert_eq!(hears(&mut second).await, "");
    for text in ["a", "b"] {
        first.publish(text.into()).await.unwrap();
    }
    second.publish("c".into()).await.unwrap();
    assert_eq!(hears(&mut second).await, "ab");
    assert_eq!(hears(&mut second).await, "");
    assert_eq!(hears(&mut first).await, "c");
    // A process that starts later receives the rows that are kept.
    drop((first, second));
    assert_eq!(hears(&mut part(&cluster)).await, "abc");
    cluster.advance_log_time(2 * KEPT);
    assert_eq!(hears(&mut part(&cluster)).await, "");
}

#[tokio::test]
async fn who_could_not_hear_has_not_missed_it_nor_hears_itself() {
    let cluster = MemoryCluster::new();
    let process = cluster.connect_process();
    let (mut first, mut second) = (part(&cluster), part(&process));
    second.publish("own".into()).await.unwrap();
    process.set_reachable(false);
    first.publish("a".into()).await.unwrap();
    assert!(second.receive().await.is_err());
    process.set_reachable(true);
    assert_eq!(hears(&mut second).await, "a");
}

/// A row is counted before it is stored.
#[tokio::test]
async fn a_row_that_comes_late_is_heard_and_one_that_never_comes_is_forgotten() {
    let cluster = MemoryCluster::new();
    let mut second = part(&cluster.connect_process());
    for _ in 0..2 {
        let add = SharedTableOp::Add { delta: 1, expires: None };
        cluster.update(vec![(TABLE, b"h".to_vec(), add)]).await.unwrap();
    }
    assert_eq!(hears(&mut second).await, "");
    put_row(&cluster, 1, "late").await;
    assert_eq!(hears(&mut second).await, "late");
    for _ in 0..ROW_READS_MAX {
        assert_eq!(hears(&mut second).await, "");
    }
    // The second row is no longer pending.
    put_row(&cluster, 2, "too late").await;
    assert_eq!(hears(&mut second).await, "");
}
