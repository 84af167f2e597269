//! Waits for Mailrook's background indexing, so that a load does not pay for its own setup.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::cluster::Cluster;
use mailrook_tests::harness::{Node, http_get};

/// Gauge of the accounts with mail to index. A release without the index lacks it.
const BACKLOG: &str = "mailrook_word_index_backlog";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Enough for the 10 GB of `catch-up`.
const TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// Waits for every node of `mailrook dev`.
pub(crate) fn await_node(node: &Node) -> io::Result<()> {
    node.info().nodes.iter().try_for_each(|node| await_port(node.ports.http))
}

/// Waits for every running node.
pub(crate) fn await_cluster(cluster: &Cluster) -> io::Result<()> {
    let port = cluster.ports().http;
    let members = cluster.numbers().into_iter().map(|n| cluster.member(n));
    members
        .filter(|member| member.pid().is_some())
        .try_for_each(|member| member.space().within(|| await_port(port))?)
}

/// Waits for two empty backlogs in a row, because a follower applies the last change late.
fn await_port(port: u16) -> io::Result<()> {
    let (begin, mut was_empty) = (Instant::now(), false);
    while begin.elapsed() < TIMEOUT {
        match http_get(port, "/metrics").map(|page| has_backlog(&page)) {
            Ok(None) => return Ok(()),
            Ok(Some(false)) if was_empty => return Ok(()),
            Ok(Some(has_backlog)) => was_empty = !has_backlog,
            // A busy node may miss the read timeout.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(io::Error::other(format!("{BACKLOG} is not 0 after {TIMEOUT:?}")))
}

fn has_backlog(metrics: &str) -> Option<bool> {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(BACKLOG)?.strip_prefix(' '))?;
    Some(value.parse() != Ok(0.0_f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_is_read_from_the_gauge_and_unknown_without_it() {
        let page = |value| format!("# TYPE {BACKLOG} gauge\n{BACKLOG} {value}\n");
        assert_eq!(has_backlog(&page(10)), Some(true));
        assert_eq!(has_backlog(&page(0)), Some(false));
        assert_eq!(has_backlog("mailrook_ready 1\n"), None);
    }
}
