//! Requests about sending limits, holds and relay hosts.

use super::{queue::enqueue, *};

const USER: &str = "one@example.test";

async fn site() -> Server {
    let server = start();
    let add_domain =
        json!({"command": "domain-add", "domain": "example.test", "without_keys": true});
    server.ask(add_domain).await;
    let add_account = json!({"command": "account-add", "address": USER, "password": null});
    server.ask(add_account).await;
    server
}

async fn ask(server: &Server, operation: &str, mut request: Value) -> Value {
    request["command"] = json!("sending");
    request["operation"] = json!(operation);
    let reply = server.ask(request).await;
    reply.get("sending_reply").unwrap_or(&reply).clone()
}

#[tokio::test]
async fn each_limit_comes_from_the_most_specific_owner() {
    let server = site().await;
    let set = async |owner: &str, changes: Value| {
        let request = json!({"owner": owner, "changes": changes});
        ask(&server, "limits", request).await
    };
    let per_hour = |limit: u64| json!({"per_hour": limit});
    set("site", json!({"hold_bounces": per_hour(50), "messages": per_hour(9)})).await;
    set("example.test", json!({"messages": per_hour(7)})).await;
    let shown = set("One@example.test", json!({"hold_bounces": per_hour(0)})).await;
    let limit =
        |per_hour: Value, set_by: &str| json!({"per_hour": per_hour, "set_by": set_by, "count": 0});
    let expected = json!({
        "messages": limit(json!(7), "domain"),
        "recipients": limit(json!(10_000), "default"),
        "hold_recipients": limit(Value::Null, "default"),
        "hold_bounces": limit(Value::Null, "account"),
    });
    assert_eq!(shown["limits"], expected);
    assert_eq!(shown["changed"], true);
    let again = set(USER, json!({"hold_bounces": per_hour(0)})).await;
    assert_eq!(again["changed"], false);
    let inherited = set(USER, json!({"hold_bounces": "inherit"})).await;
    assert_eq!(inherited["limits"]["hold_bounces"], limit(json!(50), "site"));
    let listed = ask(&server, "limit-list", json!({})).await;
    assert_eq!(listed["owners"].as_array().unwrap().len(), 2, "{listed}");
    assert!(set("typo.test", json!({})).await["refused"].is_string());
}

#[tokio::test]
async fn a_hold_is_a_problem_until_it_is_released() {
    let server = site().await;
    let problems = async || crate::sending_problems(&server.twin).await;
    let hold = |reason: &str| json!({"address": USER, "reason": reason});
    assert!(ask(&server, "hold", hold("two\nlines")).await["refused"].is_string());
    assert_eq!(ask(&server, "hold", hold("phishing")).await["changed"], true);
    assert_eq!(ask(&server, "hold", hold("other")).await["changed"], false);
    assert_eq!(
        problems().await[0].found,
        "Outbound mail of one@example.test is on hold: phishing."
    );
    for changed in [true, false] {
        let released = ask(&server, "release", json!({"address": USER})).await;
        assert_eq!(released["changed"], changed);
    }
    assert!(problems().await.is_empty());
}

#[tokio::test]
async fn relay_hosts_are_checked_and_listed_without_passwords() {
    let server = site().await;
    let relay = |sender: &Value, host: &str, tls: Value| {
        json!({"sender": sender, "host": host, "port": 587, "tls": tls,
               "login": {"user": "us", "password": "s3cret"}})
    };
    let senders = [
        json!({"account": USER}),
        json!({"address": "shop@example.test"}),
        json!({"address": "shop@foreign.test"}),
        json!({"domain": "example.test"}),
        json!({"domain": "foreign.test"}),
    ];
    for sender in &senders {
        for changed in [true, false] {
            let set = ask(&server, "relay-set", relay(sender, "r.test", Value::Null)).await;
            assert_eq!(set["changed"], changed, "{set}");
            assert_eq!(set["relay"]["tls"], "verified");
        }
    }
    for (host, tls) in [("r.test", json!("never")), ("[192.0.2.1]", Value::Null)] {
        let set = ask(&server, "relay-set", relay(&senders[0], host, tls)).await;
        assert!(set["refused"].is_string(), "{set}");
    }
    let listed = ask(&server, "relay-list", json!({})).await;
    assert!(!listed.to_string().contains("s3cret"));
    for sender in &senders {
        let relays = listed["relays"].as_array().unwrap();
        assert!(relays.iter().any(|relay| relay["sender"] == *sender));
        let remove = async || ask(&server, "relay-remove", json!({"sender": sender})).await;
        assert_eq!(remove().await["changed"], true);
        assert!(remove().await["refused"].is_string());
    }
}

#[tokio::test]
async fn the_queue_is_summarized_by_sender() {
    let server = site().await;
    enqueue(&server.twin, "<>", &["c@x.test"], 0, b"bounce").await;
    enqueue(&server.twin, USER, &["a@x.test", "b@example.test"], 0, b"x").await;
    let filter = json!({"user": USER, "outbound": true});
    let page = server.ask(json!({"command": "queue-list", "filter": filter})).await;
    let [job] = &page["queued"].as_array().unwrap()[..] else {
        panic!("{page}");
    };
    assert_eq!(job["destination"], "x.test");
    let hold = json!({"command": "queue-change", "jobs": [job["id"]], "change": "hold"});
    server.ask(hold).await;
    let summary = server.ask(json!({"command": "queue-summary"})).await;
    let top = summary["senders"]["top"].as_array().unwrap().iter();
    let rows: Vec<_> =
        top.map(|of| json!([of["sender"], of["user"], of["jobs"], of["held"]])).collect();
    assert_eq!(rows, [json!([USER, USER, 2, 1]), json!([null, null, 1, 0])]);
    assert_eq!(summary["senders"]["counted_jobs"], 3);
}
