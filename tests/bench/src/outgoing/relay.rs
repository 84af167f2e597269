//! Twenty sessions submit messages of 4 KiB for one remote, which accepts all. The clock stops when
//! it has the last.
//!
//! Postfix relays for its loopback without a login, and Mailrook's users log in once a session,
//! which favours Postfix. Neither signs.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mailrook_tests::client::Smtp;
use mailrook_tests::cluster::{Cluster, ClusterOptions, Space};
use mailrook_tests::harness::{Account, ProcessTree, in_parallel, wait_until};
use mailrook_tests::outside::{Postfix, PostfixOptions, Remote};

use super::{Clock, Figure, MAILROOK};
use crate::loads::Templates;

const MESSAGES: usize = 4_000;
const SESSIONS: usize = 20;
const OCTETS: usize = 4_096;
const LOAD: &str = "submission until the remote has it, 4 KiB, 20 sessions (3 × wanted)";
const DOMAIN: &str = "example.test";
const TO: &str = "someone@remote.example";
/// Timeout for the queue to drain.
const DRAINED_WITHIN: Duration = Duration::from_secs(300);

fn remote_address() -> SocketAddr {
    ([127, 0, 0, 1], 2600).into()
}

/// Measures both servers in turn.
pub(super) fn measure(rounds: usize, progress: &mut dyn Write) -> io::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for round in 1..=rounds {
        for measure in [postfix, mailrook] {
            let figure = measure(round as u64)?;
            let (server, value) = (figure.server, figure.value);
            writeln!(progress, "relay, round {round}, {server}: {value:.0} messages/s")?;
            figures.push(figure);
        }
    }
    Ok(figures)
}

fn postfix(round: u64) -> io::Result<Figure> {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::Builder::new().prefix("mailrook-relay-").tempdir()?;
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))?;
    let space = Arc::new(Space::new()?);
    let remote = remote_address();
    // Postfix's limits should not be measured: it gets as many processes and connections as help,
    // and no delay for clients.
    let more = format!(
        "relayhost = [{}]:{}\ndefault_process_limit = 200\nin_flow_delay = 0\ninitial_destination_concurrency = {SESSIONS}\n\
         default_destination_concurrency_limit = {SESSIONS}\nsmtp_destination_concurrency_limit = {SESSIONS}\n\
         smtp_tls_security_level = none\n",
        remote.ip(),
        remote.port()
    );
    let postfix = Postfix::start(&PostfixOptions {
        folder: &folder.path().join("postfix"),
        space: &space,
        listen: ([127, 0, 0, 1], 25).into(),
        hostname: "relay.bench.example",
        certificate: None,
        trusted: None,
        keys: None,
        more: &more,
    })?;
    submitted(round, "Postfix", &space, postfix.processes(), |_| {
        Ok(("sender@bench.example".to_owned(), Smtp::connect(25)?))
    })
}

fn mailrook(round: u64) -> io::Result<Figure> {
    let remote = remote_address();
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        accounts: SESSIONS,
        settings: format!(
            "[[smtp_client]]\npreset = \"application\"\nlogins = [\"*\"]\n\n\
             [[outgoing.route]]\ndomain = \"*\"\nhost = \"{}\"\nport = {}\ntls = \"never\"\n",
            remote.ip(),
            remote.port()
        ),
        ..ClusterOptions::default()
    })?;
    let node = cluster.member(0);
    let limits = ["sending", "limits", "--site", "--messages=1000000", "--recipients=1000000"];
    node.ask(&limits, "")?;
    let keys = node.ask(&["domain", "dkim", "list", DOMAIN], "")?;
    for key in keys.as_array().into_iter().flatten() {
        let selector = key["selector"].as_str().unwrap_or_default();
        node.ask(&["domain", "dkim", "retire", DOMAIN, selector], "")?;
    }
    let processes = ProcessTree::new(node.pid().into_iter().collect());
    let port = cluster.ports().submission;
    submitted(round, MAILROOK, node.space(), processes, |session| {
        let Account { user, password } = &cluster.accounts()[session];
        Ok((user.clone(), Smtp::login(port, user, password)?))
    })
}

/// Runs the load on one server; `log_in` returns a session's sender and connection.
fn submitted(
    round: u64,
    server: &'static str,
    space: &Space,
    processes: ProcessTree,
    log_in: impl Fn(usize) -> io::Result<(String, Smtp)> + Sync,
) -> io::Result<Figure> {
    let templates = Templates::new(round, OCTETS);
    let remote = space.within(|| Remote::start(remote_address(), None))??;
    let clock = Clock::start(processes);
    in_parallel(SESSIONS, |session| {
        space.enter()?;
        let (from, mut smtp) = log_in(session)?;
        let mut text = Vec::new();
        for serial in (session..MESSAGES).step_by(SESSIONS) {
            templates.fill(serial, &mut text);
            smtp.send_stuffed(&from, &[TO], &text)?;
        }
        smtp.quit()
    })?;
    let is_drained = || remote.count() >= MESSAGES;
    wait_until(DRAINED_WITHIN, "the remote to have all", is_drained)?;
    let figure = clock.stop(LOAD, server, MESSAGES);
    let mut serials: Vec<String> = remote.arrivals().iter().map(|a| a.field("X-Serial")).collect();
    serials.sort_unstable();
    serials.dedup();
    if (serials.len(), remote.count()) != (MESSAGES, MESSAGES) {
        let text = format!("{server}: {} of {MESSAGES}, {} in all", serials.len(), remote.count());
        return Err(io::Error::other(text));
    }
    Ok(figure)
}
