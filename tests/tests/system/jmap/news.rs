//! News of mail at another node than the one that took it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Smtp, dot_stuffed};

use super::nodes::{COUNT, Nodes};

const ACCOUNT: usize = 1;
const MESSAGES: usize = 20;

/// Prints the time between the reply to a delivery and the news of it, which is to be within 100 ms.
pub fn arrive_at_another_node(nodes: &Nodes) {
    let leader = nodes.leader(ACCOUNT);
    // Neither takes the mail nor leads the account's shard.
    let (asked, takes) = ((leader + 1) % COUNT, (leader + 2) % COUNT);
    let mut changes = nodes.jmap(asked, ACCOUNT).follow("EmailDelivery").unwrap();
    let user = &nodes.account(ACCOUNT).user;
    let mut smtp = Smtp::connect(nodes.ports(takes).smtp).unwrap();
    let (mut times, mut told): (Vec<Duration>, BTreeSet<String>) = Default::default();
    for number in 0..MESSAGES {
        let message = dot_stuffed(format!("Subject: {number}\r\n\r\ntext\r\n").as_bytes());
        smtp.send_stuffed("sender@client.example", &[user], &message).unwrap();
        let sent = Instant::now();
        let states = changes.next_change().unwrap();
        times.push(sent.elapsed());
        told.insert(states["EmailDelivery"].as_str().unwrap().to_owned());
    }
    assert_eq!(told.len(), MESSAGES, "each delivery has a state");
    times.sort();
    println!(
        "news of a delivery at another node: median {:?}, slowest {:?}",
        times[MESSAGES / 2],
        times[MESSAGES - 1]
    );
}
