//! Changes since a state, and large address books.

use mailrook_store_api::Mailstore;
use serde_json::{Value, json};

use super::rig::Rig;

async fn changes(rig: &Rig, since: &Value, max: u64) -> Value {
    let arguments = json!({"sinceState": since, "maxChanges": max});
    rig.call("ContactCard/changes", arguments).await
}

fn lists(changes: &Value) -> Value {
    json!([changes["created"], changes["updated"], changes["destroyed"]])
}

#[tokio::test]
async fn a_card_counts_as_created_on_whichever_page_it_appears() {
    let rig = Rig::new().await;
    let old = rig.create_all(vec![json!({}); 2]).await;
    let since = rig.state().await;
    let new = rig.create_all(vec![json!({}); 3]).await;
    rig.set(json!({"update": {&old[0]: {"kind": "org"}}})).await;
    let set = json!({"update": {&new[0]: {"kind": "org"}}, "destroy": [old[1], new[2]]});
    rig.set(set).await;

    let first = changes(&rig, &since, 2).await;
    assert_eq!(lists(&first), json!([[new[1]], [old[0]], []]));
    assert_eq!(first["hasMoreChanges"], true);
    let second = changes(&rig, &first["newState"], 10).await;
    assert_eq!(second["created"], json!([new[0]]));
    assert_eq!(second["hasMoreChanges"], false);
    assert_eq!(second["newState"], rig.state().await);

    let all = changes(&rig, &since, 10).await;
    assert_eq!(lists(&all), json!([[new[1], new[0]], [old[0]], [old[1]]]));
    for unknown in ["", "x", "0-999", "1-1"] {
        let refused = changes(&rig, &json!(unknown), 10).await;
        assert_eq!(refused["type"], "cannotCalculateChanges", "{unknown}");
    }
}

#[tokio::test]
async fn a_change_wakes_the_watchers_of_the_account() {
    let rig = Rig::new().await;
    let mut watch = rig.cluster.watch_account(rig.account).await.unwrap();
    rig.create(json!({})).await;
    let woken = futures::FutureExt::now_or_never(watch.wait_for_change());
    assert!(matches!(woken, Some(Ok(Some(_)))));
}

#[tokio::test]
async fn a_large_book_is_written_in_batches_and_searched_with_one_read() {
    let rig = Rig::new().await;
    let card = |n| json!({"emails": {"e": {"address": format!("user{n}@example.org")}}});
    let mut watch = rig.cluster.watch_account(rig.account).await.unwrap();
    rig.create(card(0)).await;
    let before = watch.wait_for_change().await.unwrap().unwrap();
    let ids = rig.create_all((1..=6_000).map(card).collect()).await;
    // Each operation takes one MODSEQ.
    let after = watch.wait_for_change().await.unwrap().unwrap();
    assert_eq!(after.0 - before.0, 12);

    let search = json!({"filter": {"email": "user5999@"}});
    assert_eq!(rig.query(search.clone()).await, json!([ids[5_998]]));
    let queries = rig.cluster.mail_queries();
    assert_eq!(rig.query(search).await, json!([ids[5_998]]));
    assert_eq!(rig.cluster.mail_queries(), queries + 1);
    let all = rig.call("ContactCard/get", json!({})).await;
    assert_eq!(all["type"], "requestTooLarge");

    // More cards are destroyed than the store remembers, so the cached index is of no use.
    let since = rig.state().await;
    for batch in ids.chunks(500) {
        rig.set(json!({"destroy": batch})).await;
    }
    let refused = changes(&rig, &since, 10).await;
    assert_eq!(refused["type"], "cannotCalculateChanges");
    assert_eq!(rig.query(json!({})).await.as_array().unwrap().len(), 1);
}
