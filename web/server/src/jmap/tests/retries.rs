//! Identical requests: a retry, or a new request.

use mailrook_test_wait::eventually;

use super::*;

/// Sends a request that creates a note, and returns the note's id.
async fn create(router: &Router, site: &Site, key: Option<&str>) -> Value {
    let mut headers = vec![LOGIN, JSON];
    headers.extend(key.map(|key| ("idempotency-key", key)));
    let answer = ask(router, "POST /jmap/api", &headers, create_note(site)).await;
    answer.json()["methodResponses"][0][1]["created"]["k"]["id"].take()
}

async fn wait_for(counter: &AtomicUsize, count: usize) {
    let is_reached = async || counter.load(Ordering::Relaxed) >= count;
    eventually(Duration::from_secs(60), &format!("a count of {count}"), is_reached).await;
}

#[tokio::test]
async fn an_answered_request_is_new_on_any_connection_and_node() {
    let site = Site::new().await;
    let mut pool = [(); 2].map(|()| Client::connect(&site, ShutdownSignal::never()));
    for number in 0..4 {
        let client = &mut pool[number % 2];
        client.send("POST /jmap/api", &create_note(&site)).await;
        client.read_until(&format!("\"N{number}\"")).await;
    }
    let other = node(&site.cluster, &site.notes);
    assert_eq!(create(&other, &site, None).await, "N4");
    let table = mailrook_shared_state::table_ids::JMAP_ANSWERS;
    let left = site.cluster.scan(table, Vec::new(), 10).await;
    assert!(left.unwrap().is_empty());
}

#[tokio::test]
async fn the_same_idempotency_key_gets_the_same_response_from_any_node() {
    let site = Site::new().await;
    let other = node(&site.cluster, &site.notes);
    for router in [&site.router, &other, &site.router] {
        assert_eq!(create(router, &site, Some("one")).await, "N0");
    }
    assert_eq!(site.notes.begun.load(Ordering::Relaxed), 1);
    assert_eq!(create(&other, &site, Some("two")).await, "N1");
    // An empty key is none.
    for (key, expected) in [(None, "N2"), (Some(""), "N3"), (Some(""), "N4")] {
        assert_eq!(create(&other, &site, key).await, expected);
    }
    let calls = json!([["Core/echo", {"create": null}, "0"]]);
    assert_eq!(site.call(calls.clone()).await, calls);
}

#[tokio::test]
async fn a_request_whose_client_left_before_the_response_is_recognised_once() {
    let site = Site::new().await;
    let paused = site.notes.pause.write().await;
    let mut client = Client::connect(&site, ShutdownSignal::never());
    client.send("POST /jmap/api", &create_note(&site)).await;
    wait_for(&site.notes.begun, 1).await;
    drop(client.stream);
    client.serving.await.unwrap();
    drop(paused);
    wait_for(&site.notes.created, 1).await;
    let other = node(&site.cluster, &site.notes);
    assert_eq!(create(&other, &site, None).await, "N0");
    assert_eq!(create(&other, &site, None).await, "N1");
}

#[tokio::test]
async fn identical_requests_that_both_wait_for_their_response_both_create() {
    let site = Site::new().await;
    let other = node(&site.cluster, &site.notes);
    let paused = site.notes.pause.write().await;
    let resume = async {
        wait_for(&site.notes.begun, 2).await;
        drop(paused);
    };
    let (first, second, ()) =
        tokio::join!(create(&site.router, &site, None), create(&other, &site, None), resume);
    assert!(first.is_string() && second.is_string());
    assert_ne!(first, second);
}

#[tokio::test]
async fn a_request_that_created_nothing_and_missed_the_store_runs_again() {
    let site = Site::new().await;
    let set =
        json!({"accountId": site.account.to_string(), "create": {"k": {}}, "destroy": ["N0"]});
    // The response of the first call is kept on its own, that of the last with the whole response.
    let calls = json!([["Note/set", set, "0"], ["Note/set", set, "1"]]);
    let request = json!({"using": ["urn:test:notes"], "methodCalls": calls}).to_string();
    let headers = [LOGIN, JSON, ("idempotency-key", "one")];
    // The third attempt gets the kept response of the second.
    for (is_away, is_destroyed) in [(true, false), (false, true), (true, true)] {
        site.notes.is_away.store(is_away, Ordering::Relaxed);
        let answer = site.ask("POST /jmap/api", &headers, request.clone()).await;
        assert_eq!(answer.status, 200);
        for call in 0..2 {
            let response = &answer.json()["methodResponses"][call][1];
            assert_eq!(response["destroyed"].is_array(), is_destroyed, "{response}");
        }
    }
}
