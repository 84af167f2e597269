//! Nodes that join or restart: when they send mail, and when the next one may stop.

use mailrook_test_dns::TestDnsServer;
use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::http,
};

/// Waits until `status` says, or no longer says, that SPF lacks the address.
fn until_unlisted(node: &Node, address: &str, expected: bool) {
    wait_until(TIMEOUT, "the SPF verdict", || {
        let shown = node.done(&["status"]);
        match shown.contains(&format!("does not list {address}")) == expected {
            true => Ok(()),
            false => Err(shown),
        }
    })
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_nodes_wait_for_spf_and_stay_synced_when_another_dies() {
    let dns = TestDnsServer::start().await.unwrap();
    // As behind NAT, the host names give the public addresses. No mail is sent.
    dns.add_records(
        "n1.example.test A 192.0.2.1\nn2.example.test A 192.0.2.2\nn3.example.test A 192.0.2.3\n\
         example.test TXT v=spf1 ip4:192.0.2.1 ip4:192.0.2.3 -all",
    );
    let mut machines = Machines::new(3);
    for node in &machines.nodes {
        node.configure(&format!(
            "[dns]\nservers = ['{}']\ndnssec = 'off'\n[outgoing]\nsource_addresses = ['127.0.0.1']\n",
            dns.address()
        ));
    }
    machines.start(1);
    machines.nodes[0].done(&["domain", "add", "example.test"]);
    machines.join(1, 0);
    machines.join(2, 0);
    let nodes = &mut machines.nodes;
    until_unlisted(&nodes[0], "192.0.2.2", true);
    nodes[1].configure("wait_for_spf = false\n");
    nodes[1].until_started();
    nodes[1].done(&["reload"]);
    until_unlisted(&nodes[1], "192.0.2.2", false);

    for node in nodes.iter() {
        node.done(&["status", "--synced", "--wait", "2m"]);
    }
    nodes[0].done(&["status", "--safe-to-stop", "--wait", "2m"]);
    nodes[2].kill();
    assert_eq!(nodes[0].run(&["status", "--safe-to-stop"]).0, 3);
    for node in &nodes[..2] {
        assert_eq!(http(node.port("http"), "/safe-to-stop").0, 503);
        wait_until(TIMEOUT, "a synced survivor", || {
            match http(node.port("http"), "/readyz/synced") {
                (200, _) => Ok(()),
                (_, why) => Err(why),
            }
        })
        .unwrap();
        let log = node.log();
        assert!(!log.contains("ended before the shutdown"), "{log}");
    }
}
