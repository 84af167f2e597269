//! The overview, the metric history and the DNS check on three nodes.

use mailrook_admin_api::AdminClient;
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, failing_dns},
};

fn call(node: &Node, request: Value) -> Result<Value, String> {
    let text = std::fs::read_to_string(node.config()).unwrap();
    let config = mailrook_config::Config::parse(&text, node.config()).unwrap();
    let client = AdminClient::new(&config.admin.socket);
    let request = serde_json::from_value(request).unwrap();
    let reply = tokio::runtime::Runtime::new().unwrap().block_on(client.call(&request));
    reply.map(|reply| json!(reply)).map_err(|error| error.to_string())
}

fn until_verdict(node: &Node, text: &str) {
    wait_until(TIMEOUT, text, || {
        let reply = call(node, json!({"command": "overview"})).unwrap();
        let verdict = reply["overview"]["verdict"].to_string();
        verdict.contains(text).then_some(()).ok_or(verdict)
    })
    .unwrap();
}

/// Sends a message with one accepted and one rejected recipient.
fn send_mail(node: &Node) {
    let (mut smtp, _) = Session::open(node.port("smtp"));
    for (line, code) in [
        ("HELO client.test", "250"),
        ("MAIL FROM:<>", "250"),
        ("RCPT TO:<nobody@example.test>", "550"),
        ("RCPT TO:<user@example.test>", "250"),
        ("DATA", "354"),
        ("Subject: counted\r\n\r\ntext\r\n.", "250"),
    ] {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(code), "{line}: {reply}");
    }
}

#[test]
fn one_node_reports_the_traffic_and_failures_of_the_others() {
    let mut machines = Machines::new(3);
    for node in &machines.nodes {
        node.configure(&failing_dns());
    }
    machines.start(3);
    let [n1, n2, n3] = &mut machines.nodes[..] else {
        unreachable!("there are three nodes");
    };
    until_verdict(n1, "Mail is flowing, but no backup is scheduled");

    let check = json!({"command": "domain-dns-check", "domain": "example.test"});
    assert!(call(n1, check.clone()).is_err(), "the domain does not exist");
    call(n1, json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .unwrap();
    let mx = &call(n1, check).unwrap()["dns_check"]["records"][0];
    assert!(mx["expected"]["kind"] == "MX" && mx["verdict"] == "unknown", "{mx}");

    call(n1, json!({"command": "account-add", "address": "user@example.test"})).unwrap();
    // The write at shutdown has a short timeout, which a loaded machine can exceed.
    wait_until(TIMEOUT, "the traffic of a stopped node", || {
        send_mail(n3);
        n3.stop();
        let reply = call(n1, json!({"command": "metric-history"})).unwrap();
        let points = reply["metric_history"]["points"].as_array().unwrap();
        let is_recorded = |name| points.iter().any(|point| point[name].as_u64() > Some(0));
        if ["received", "rejected", "accept_latency_us"].into_iter().all(is_recorded) {
            return Ok(());
        }
        n3.serve();
        n3.until_ready();
        Err(format!("{:?}", points.last()))
    })
    .unwrap();
    until_verdict(n1, "n3 is unreachable, the next node failure could stop it");
    n2.kill();
    until_verdict(n1, "it has no quorum");
}
