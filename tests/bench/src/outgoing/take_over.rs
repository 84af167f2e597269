//! Take-over of the queue of a front end that dies while it sends.
//!
//! Three nodes, two of them front ends. All messages are submitted to the one that will die, and a
//! few are being sent when it does.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network};
use mailrook_tests::harness::wait_until;
use mailrook_tests::outside::{Outside, Step};

use crate::sample::median;

const MESSAGES: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(60);
const DOMAIN: &str = "waits.example";

/// Measures the take-over this many times; returns a table.
pub(super) fn measure(times: usize, progress: &mut dyn Write) -> io::Result<String> {
    let dns = Network::DNS;
    let mut cluster = Cluster::start(ClusterOptions {
        accounts: 1,
        fronts: Some(2),
        settings: format!(
            "[dns]\nservers = [\"{dns}\"]\ndnssec = \"off\"\n\n[[smtp_client]]\npreset = \"application\"\nlogins = [\"*\"]\n"
        ),
        ..ClusterOptions::default()
    })?;
    let limits = ["sending", "limits", "--site", "--messages=1000000", "--recipients=1000000"];
    cluster.member(0).ask(&limits, "")?;
    let mut outside = Outside::new(&cluster.network, &cluster.folder().join("outside"))?;
    let (mut first_ms, mut last_ms) = (Vec::new(), Vec::new());
    for time in 0..times {
        let (first, last) = lose_one(&mut cluster, &mut outside, time)?;
        writeln!(progress, "take-over {}: first {first:?}, last {last:?}", time + 1)?;
        first_ms.push(first.as_secs_f64() * 1_000.0);
        last_ms.push(last.as_secs_f64() * 1_000.0);
    }
    let mut text = String::from(
        "| front end killed (kill -9) with its queue | ms | wanted |\n|---|---|---|\n",
    );
    let mut row = |what: &str, values: &[f64], wanted: &str| {
        let (middle, low, high) = median(values);
        let _ = writeln!(text, "| {what} | {middle:.0} ({low:.0}–{high:.0}) | {wanted} |");
    };
    row("until the other delivers the first message", &first_ms, "≤ 5,000");
    let last = format!("until it has delivered all {MESSAGES}");
    row(&last, &last_ms, "");
    Ok(text)
}

/// Time until the first and the last message arrive from the other front end.
fn lose_one(
    cluster: &mut Cluster,
    outside: &mut Outside,
    time: usize,
) -> io::Result<(Duration, Duration)> {
    let (struck, other) = (time % 2, (time + 1) % 2);
    let remote = outside.remote(&format!("{time}.{DOMAIN}"))?;
    // Hold all connections, so that no message arrives before the kill.
    let holds: Vec<_> = (0..MESSAGES).map(|_| remote.hold(Step::Mail)).collect();
    cluster.stop(other)?;
    let (account, port) = (cluster.accounts()[0].clone(), cluster.ports().submission);
    let submit = || {
        let mut smtp = Smtp::login(port, &account.user, &account.password)?;
        for number in 0..MESSAGES {
            let message = format!("Subject: {number}\r\n\r\nwaits\r\n");
            let to = format!("someone@{time}.{DOMAIN}");
            smtp.send_stuffed(&account.user, &[&to], &dot_stuffed(message.as_bytes()))?;
        }
        smtp.quit()
    };
    cluster.member(struck).space().within(submit)??;
    holds[0].wait(TIMEOUT)?;
    cluster.start_node(other)?;
    cluster.wait_until_ready(other)?;
    cluster.kill9(struck)?;
    let since = Instant::now();
    drop(holds);
    wait_until(TIMEOUT, "the first message", || remote.count() > 0)?;
    let first = since.elapsed();
    let here = || {
        let arrivals = remote.arrivals();
        let subjects = arrivals.iter().map(|arrival| arrival.field("Subject"));
        subjects.collect::<BTreeSet<String>>().len()
    };
    wait_until(TIMEOUT, "the last message", || remote.count() >= MESSAGES && here() == MESSAGES)?;
    let last = since.elapsed();
    cluster.heal()?;
    cluster.wait_until_whole()?;
    Ok((first, last))
}
