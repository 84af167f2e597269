//! Typed tables and settings.

use std::time::Duration;

use futures::FutureExt;
use mailrook_shared_state::{
    Change, Codec, Edit, NotACounter, Setting, Swap, Table, UPDATE_ATTEMPTS_MAX,
};
use mailrook_store_api::{StoreError, shard::SharedTableId};
use mailrook_types::Timestamp;

use crate::MemoryCluster;

const ID: SharedTableId = SharedTableId(77);
const NUMBERS: Table<u32> = Table::new(ID, Codec::VERSIONED);
const BYTES: Table<Vec<u8>> = Table::new(ID, Codec::BYTES);
const COUNTERS: Table<i64> = Table::new(ID, Codec::COUNTER);
const SETTING: Setting<u32> = Setting::new("number", Codec::JSON);

fn increment(number: Option<u32>) -> (Edit<u32>, u32) {
    let next = number.unwrap_or(0) + 1;
    (Edit::Put(next, None), next)
}

/// Runs a call from inside an edit, as a competing writer. The memory store never waits.
fn at_once<T>(call: impl Future<Output = Result<T, StoreError>>) -> T {
    call.now_or_never().unwrap().unwrap()
}

#[test]
fn codecs_keep_their_stored_form() {
    assert_eq!(NUMBERS.encode(&5), [0, 5]);
    assert_eq!(Table::new(ID, Codec::POSTCARD).encode(&5_u32), [5]);
    assert_eq!(Table::new(ID, Codec::JSON).encode(&5_u32), b"5");
    assert_eq!(COUNTERS.encode(&5), [5, 0, 0, 0, 0, 0, 0, 0]);
}

#[tokio::test]
async fn update_runs_again_after_a_conflict() {
    let store = MemoryCluster::new();
    let updated = NUMBERS.update(&store, b"k", |number| {
        if number.is_none() {
            at_once(NUMBERS.put(b"k", &10, None).apply(&store));
        }
        increment(number)
    });
    assert_eq!(updated.await.unwrap(), 11);
    assert_eq!(NUMBERS.get(&store, b"k").await.unwrap(), Some(11));
    let deleted = NUMBERS.update(&store, b"k", |_| (Edit::Delete, ()));
    deleted.await.unwrap();
    assert_eq!(NUMBERS.get(&store, b"k").await.unwrap(), None);
}

#[tokio::test]
async fn update_gives_up_after_too_many_conflicts() {
    let (store, mut attempts) = (MemoryCluster::new(), 0);
    let updated = NUMBERS.update(&store, b"k", |number| {
        attempts += 1;
        at_once(NUMBERS.update(&store, b"k", increment));
        increment(number)
    });
    assert!(matches!(updated.await, Err(StoreError::Unavailable(_))));
    assert_eq!(attempts, UPDATE_ATTEMPTS_MAX);
}

#[tokio::test]
async fn update_with_a_lost_reply_is_applied_once() {
    let store = MemoryCluster::new();
    store.set_loses_replies(true);
    assert!(NUMBERS.update(&store, b"k", increment).await.is_err());
    assert_eq!(NUMBERS.get(&store, b"k").await.unwrap(), Some(1));
}

#[tokio::test]
async fn undecodable_row_is_kept_unless_the_table_discards_it() {
    let store = MemoryCluster::new();
    let rows = vec![BYTES.put(b"a", &vec![9], None), NUMBERS.put(b"b", &2, None)];
    Change::apply_all(&store, rows).await.unwrap();
    let updated = NUMBERS.update(&store, b"a", increment).await;
    assert!(matches!(updated, Err(StoreError::Internal(_))));
    let scan = NUMBERS.scan(&store, b"", 10).await.unwrap();
    assert_eq!(scan.rows, [(b"b".to_vec(), 2)]);
    assert_eq!(scan.undecodable[0].0, b"a");
    let cache = NUMBERS.discarding_undecodable();
    assert_eq!(cache.update(&store, b"a", increment).await.unwrap(), 1);
}

#[tokio::test]
async fn batch_returns_each_result_and_rows_expire() {
    let store = MemoryCluster::new();
    let expires = Some(Timestamp::now().saturating_add(Duration::from_secs(600)));
    let insert = |number| NUMBERS.compare_and_put(b"k", None, &number, expires);
    let swaps = Change::apply_all(&store, vec![insert(1), insert(2)]).await;
    let conflict = Swap::Conflict(Some(vec![0, 1]));
    assert_eq!(swaps.unwrap(), [Swap::Written, conflict]);
    let adds = [b"c", b"c", b"k"].map(|key| COUNTERS.add(key, 2, None));
    let totals = Change::apply_all(&store, adds.into()).await;
    assert_eq!(totals.unwrap(), [Ok(2), Ok(4), Err(NotACounter)]);
    store.advance_log_time(Duration::from_secs(601));
    assert_eq!(NUMBERS.get(&store, b"k").await.unwrap(), None);
}

#[tokio::test]
async fn setting_update_keeps_a_concurrent_change() {
    let directory = &MemoryCluster::new();
    let updated = SETTING.update(directory, |number| {
        if number.is_none() {
            assert_eq!(at_once(SETTING.get_or_insert(directory, 10)), 10);
        }
        Ok::<_, StoreError>(Some(number.unwrap_or(0) + 1))
    });
    assert_eq!(updated.await.unwrap(), Some(11));
    assert_eq!(SETTING.get_or_insert(directory, 5).await.unwrap(), 11);
    let removed = SETTING.compare_and_put(directory, Some(b"11".to_vec()), None);
    assert_eq!(removed.await.unwrap(), Swap::Written);
    assert_eq!(SETTING.get(directory).await.unwrap(), None);
}

#[tokio::test]
async fn conditional_setting_obeys_the_directory_limits() {
    let (store, unnamed) = (MemoryCluster::new(), Setting::new("", Codec::JSON));
    let refused = unnamed.get_or_insert(&store, 1_u32).await;
    assert!(matches!(refused, Err(StoreError::Unacceptable(_))));
}
