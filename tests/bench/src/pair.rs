//! Two storage nodes: the cost of waiting for the standby, and the duration of a failover.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use mailrook_tests::harness::{Account, Node, NodeOptions, Ports, in_parallel, wait_until};
use serde_json::{Value, json};

use super::expunge::append;
use super::loads;
use super::sample::median;
use super::system::{ACCOUNTS, System};

const TIMEOUT: Duration = Duration::from_secs(300);
/// Accounts that are filled at once before a failover.
const FILLED_ACCOUNTS: usize = 10;
/// Messages that each of them generates at a time.
const FILL_STEP: usize = 10_000;

/// Measures SMTP deliveries to new pairs without and with a primary, in turn, and returns the table.
pub fn measure_pair(rounds: u64, progress: &mut dyn Write) -> io::Result<String> {
    let load = loads::ALL.iter().find(|load| load.name == "smtp-4k-three");
    let load = load.ok_or_else(|| io::Error::other("no load smtp-4k-three"))?;
    let mut rates = [vec![], vec![]];
    for round in 1..=rounds {
        for (has_primary, rates) in [false, true].into_iter().zip(&mut rates) {
            let mut system = System::of_node(start(ACCOUNTS, has_primary)?);
            let rate = (load.run)(&mut system, false, round)?[0].value;
            if has_primary && !is_protected(system.node()?) {
                // A primary that has gone on alone would look faster than it is.
                writeln!(progress, "round {round}: the standby was behind at the end")?;
            }
            writeln!(progress, "round {round}, waiting: {has_primary}: {rate:.0} messages/s")?;
            rates.push(rate);
        }
    }
    let [without, with] = rates.map(|rates| median(&rates).0);
    Ok(format!(
        "| load | without waiting | with waiting | ratio |\n|---|---|---|---|\n\
         | SMTP in until readable, 4 KiB, two nodes | {without:.0}/s | {with:.0}/s | {:.2} × |",
        with / without
    ))
}

/// Measures a failover with so many stored messages, and returns the table.
pub fn measure_pair_failover(messages: usize, progress: &mut dyn Write) -> io::Result<String> {
    let (mut node, each) = (start(FILLED_ACCOUNTS, true)?, messages.div_ceil(FILLED_ACCOUNTS));
    writeln!(progress, "storing {messages} messages")?;
    let (port, accounts) = (node.ports().imap, node.info().accounts.clone());
    in_parallel(FILLED_ACCOUNTS, |at| {
        let mut imap = Imap::login(port, &accounts[at].user, &accounts[at].password)?;
        let end = (at + 1) * each;
        let mut firsts = (at * each..end).step_by(FILL_STEP);
        firsts.try_for_each(|first| append(&mut imap, "INBOX", first..end.min(first + FILL_STEP)))
    })?;
    wait_until(TIMEOUT, "the standby to catch up", || is_protected(&node))?;
    node.kill_node(0)?;

    let (standby, begun) = (node.info().nodes[1].ports, Instant::now());
    run(&node, 1, &["recover", "--lost", "node1", "--yes"])?;
    let command = begun.elapsed().as_secs_f64();
    // The accounts are on several shards.
    for account in &accounts {
        wait_until(TIMEOUT, "mail on the standby", || {
            use_mail(standby, account, each).map_err(|error| error.to_string())
        })?;
    }
    Ok(format!(
        "| load | figure | target |\n|---|---|---|\n\
         | failover of a pair with {messages} messages; the command took {command:.1} s | {:.1} s | ≤ 30 s |",
        begun.elapsed().as_secs_f64()
    ))
}

fn start(accounts: usize, has_primary: bool) -> io::Result<Node> {
    let options = NodeOptions { nodes: 2, accounts: accounts as u32, ..NodeOptions::default() };
    let node = Node::start_with(options)?;
    if has_primary {
        run(&node, 0, &["cluster", "set", "--primary", "node1", "--yes"])?;
        wait_until(TIMEOUT, "the primary to wait for its standby", || is_protected(&node))?;
    }
    Ok(node)
}

/// True if the first node has every vote, and waits for a standby that has all entries.
fn is_protected(node: &Node) -> bool {
    let status = node.json_at(0, &["status"]).unwrap_or_default();
    let is_placed = |group: &Value| group["voters"] == json!(["node1"]);
    status["cluster"]["pair"]["lag"] == 0
        && status["cluster"]["groups"].as_array().is_some_and(|all| all.iter().all(is_placed))
        && !status["problems"].to_string().contains("is alone")
}

fn run(node: &Node, index: usize, arguments: &[&str]) -> io::Result<()> {
    let output = node.command_at(index, arguments)?;
    let failure = || io::Error::other(format!("{arguments:?}: {output:?}"));
    output.status.success().then_some(()).ok_or_else(failure)
}

/// Delivers a message, and fetches it from behind the `stored` ones.
fn use_mail(ports: Ports, account: &Account, stored: usize) -> io::Result<()> {
    let text = dot_stuffed(b"Subject: failover\r\n\r\nafter the failover\r\n");
    Smtp::connect(ports.smtp)?.send_stuffed("sender@client.example", &[&account.user], &text)?;
    let mut imap = Imap::login(ports.imap, &account.user, &account.password)?;
    imap.ok("EXAMINE INBOX")?;
    let fetched = imap.ok(&format!("FETCH {} BODY.PEEK[TEXT]", stored + 1))?.lines().concat();
    match fetched.contains("after the failover") {
        true => Ok(()),
        false => Err(io::Error::other(format!("another message: {fetched}"))),
    }
}
