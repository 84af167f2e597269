//! `limit` and `prefix` in lists.

use super::{queue::enqueue, *};

fn column(rows: &Value, name: &str) -> Vec<Value> {
    Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row[name].clone()))
}

#[tokio::test]
async fn a_search_is_paged_across_domains() {
    let server = start();
    for domain in ["a.test", "b.test"] {
        let add = json!({"command": "domain-add", "domain": domain, "without_keys": true});
        server.ask(add).await;
        for n in 100..200 {
            let (user, alias) = (format!("u{n}@{domain}"), format!("x{n}@{domain}"));
            (server.ask(json!({"command": "account-add", "address": user}))).await;
            let add = json!({"command": "alias-add", "address": alias, "targets": [user]});
            server.ask(add).await;
        }
    }
    let mut list = json!({"command": "account-list", "prefix": "U15", "limit": 2});
    let page = server.ask(list.clone()).await;
    assert_eq!(column(&page["accounts"], "user"), ["u150@a.test", "u151@a.test"]);
    list["after"] = json!("u158@a.test");
    let page = server.ask(list).await;
    assert_eq!(column(&page["accounts"], "user"), ["u159@a.test", "u150@b.test"]);
    let list = json!({"command": "alias-list", "prefix": "x170", "domain": "a.test"});
    let page = server.ask(list).await;
    assert_eq!(column(&page["aliases"], "alias"), ["x170@a.test"]);
    let page = (server.ask(json!({"command": "domain-list", "limit": 1}))).await;
    assert_eq!(column(&page["domains"], "domain"), ["a.test"]);
    let page = (server.ask(json!({"command": "domain-list", "limit": 0}))).await;
    assert_eq!(page["refused"], "limit must be at least 1");
}

#[tokio::test]
async fn short_pages_of_the_queue_leave_no_job_out() {
    let server = start();
    for sender in ["a@a.test", "b@a.test", "a@a.test"] {
        enqueue(&server.twin, sender, &["x@x.test", "y@y.test"], 0, b"x").await;
    }
    for filter in [json!({}), json!({"from": "a@a.test"})] {
        let mut list = json!({"command": "queue-list", "filter": filter});
        let all = column(&server.ask(list.clone()).await["queued"], "id");
        list["limit"] = json!(3);
        for expected in [&all[..3], &all[3..]] {
            let page = server.ask(list.clone()).await;
            assert_eq!(column(&page["queued"], "id"), expected);
            list["after"] = page["next"].clone();
        }
    }
    for limit in [0, 2] {
        let summary = (server.ask(json!({"command": "queue-summary", "limit": limit}))).await;
        assert_eq!(summary["jobs"], 6);
        assert_eq!(summary["senders"]["counted_jobs"], limit);
    }
}

#[tokio::test]
async fn a_short_page_returns_early_matches_without_reading_a_long_queue() {
    let server = start();
    let others = Vec::from_iter((0..100).map(|n| format!("x@d{n}.test")));
    let others = Vec::from_iter(others.iter().map(String::as_str));
    enqueue(&server.twin, "a@a.test", &["x@x.test"], 0, b"x").await;
    for _ in 0..11 {
        enqueue(&server.twin, "b@a.test", &others, 0, b"x").await;
    }
    enqueue(&server.twin, "a@a.test", &["y@y.test"], 0, b"x").await;
    let mut list = json!({"command": "queue-list", "filter": {"from": "a@a.test"}, "limit": 50});
    for destination in ["x.test", "y.test"] {
        let page = server.ask(list.clone()).await;
        assert_eq!(column(&page["queued"], "destination"), [destination]);
        list["after"] = page["next"].clone();
    }
}
