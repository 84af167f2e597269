//! Reads from the directory in a domain of more than one page.

use std::{sync::atomic::Ordering, time::Duration};

use futures::future::join_all;
use mailrook_jmap::Limits;
use serde_json::json;

use super::rig::Rig;

const ACCOUNTS: usize = 1_500;

/// Two pages of accounts, and the empty one that ends the list.
const PAGES: usize = 3;

#[tokio::test(start_paused = true)]
async fn searches_share_one_read_and_do_not_wait_for_the_next() {
    let rig = Rig::new().await;
    for number in 1..ACCOUNTS {
        rig.add(&format!("user{number}@a.test")).await;
    }
    let pages = || rig.directory.pages.load(Ordering::SeqCst);
    let texts = ["user1499", "user999", "alice"];
    let found = join_all(texts.map(|text| rig.search(text))).await;
    assert_eq!(found, texts.map(|text| [format!("{text}@a.test")]));
    let all = rig.try_call("Principal/query", json!({"calculateTotal": true}));
    let all = all.await.unwrap();
    let limit = Limits::default().max_objects_in_get;
    assert_eq!(all["total"], ACCOUNTS);
    assert_eq!(all["limit"], limit);
    assert_eq!(all["ids"].as_array().unwrap().len(), limit);
    let whole = rig.try_call("Principal/get", json!({})).await;
    assert_eq!(whole.unwrap_err(), "requestTooLarge");
    assert_eq!(pages(), PAGES);

    // The listing is due after two seconds.
    rig.add("newcomer@a.test").await;
    tokio::time::advance(Duration::from_millis(1_900)).await;
    assert!(rig.search("newcomer").await.is_empty());
    assert_eq!(rig.search("newcomer@a.test").await, ["newcomer@a.test"]);
    assert_eq!(pages(), PAGES);
    tokio::time::advance(Duration::from_millis(200)).await;
    assert!(rig.search("newcomer").await.is_empty());
    // The paused clock advances only when the background read has finished.
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(rig.search("newcomer").await, ["newcomer@a.test"]);
    assert_eq!(pages(), 2 * PAGES);
}
