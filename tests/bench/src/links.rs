//! Duration of single IMAP commands with 1 and 20 ms between three nodes, beside one Dovecot.

use std::fmt::Write as _;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use mailrook_tests::client::Imap;
use mailrook_tests::cluster::{Cluster, ClusterOptions};
use mailrook_tests::corpus::Message;
use mailrook_tests::harness::wait_until;
use mailrook_tests::peer::install;

use super::leaders::{BALANCE_TIMEOUT, is_balanced};
use super::loads::append_all;
use super::mail_sets::realistic_mail;
use super::sample::median;
use super::search_index;
use super::system::{Kind, System};
use super::table::machine;

/// Round-trip times: within a city, and between cities.
const ROUND_TRIPS_MS: [u64; 2] = [1, 20];
/// Row and command, in which `#` stands for a UID that no other command names.
const COMMANDS: [(&str, &str); 7] = [
    ("SELECT", "SELECT INBOX"),
    ("NOOP", "NOOP"),
    ("SEARCH SUBJECT", "UID SEARCH SUBJECT meeting"),
    ("LIST", "LIST \"\" *"),
    ("STORE", "UID STORE # +FLAGS (\\Flagged)"),
    ("BODY.PEEK[] during a sync", "UID FETCH # BODY.PEEK[]"),
    ("opening unread mail", "UID FETCH # BODY[]"),
];

/// Runs each command `repeats` times in each position, and returns a table of medians.
pub fn measure_links(repeats: usize, folder: &Path) -> io::Result<String> {
    install()?;
    let uids_per_session = COMMANDS.len() * repeats;
    let mail: Vec<_> = realistic_mail(1).take(2 * uids_per_session).collect();
    let peer = System::start(Kind::Mdbox, &folder.join("peer"), 1, None)?;
    append_all(&mut peer.imap(0)?, "INBOX", &mail)?;
    let mut columns = vec![("Dovecot".to_owned(), medians_ms(peer.imap(0)?, 0, repeats)?)];
    drop(peer);
    for ms in ROUND_TRIPS_MS {
        let cluster = start(&mail, Duration::from_millis(ms))?;
        let leader = cluster.leader_of(0)?;
        for (at, role) in ["leader", "follower"].into_iter().enumerate() {
            let imap = cluster.imap((leader + at) % cluster.copies(), 0)?;
            let medians = medians_ms(imap, at * uids_per_session, repeats)?;
            columns.push((format!("{ms} ms, {role}"), medians));
        }
        if cluster.leader_of(0)? != leader {
            return Err(io::Error::other("the leader changed during the measurement"));
        }
    }
    let names: Vec<_> = columns.iter().map(|(name, _)| name.as_str()).collect();
    let mut table = format!(
        "{}. Medians of {repeats} commands, in ms.\n\n| command | {} |\n|---|{}\n",
        machine(),
        names.join(" | "),
        "---|".repeat(names.len())
    );
    for (row, (name, _)) in COMMANDS.iter().enumerate() {
        let cells: Vec<_> = columns.iter().map(|(_, ms)| format!("{:.2}", ms[row])).collect();
        let _ = writeln!(table, "| {name} | {} |", cells.join(" | "));
    }
    Ok(table)
}

fn start(mail: &[Message], round_trip: Duration) -> io::Result<Cluster> {
    let mut cluster = Cluster::start(ClusterOptions { accounts: 1, ..ClusterOptions::default() })?;
    append_all(&mut cluster.imap(0, 0)?, "INBOX", mail)?;
    cluster.add_latency(round_trip)?;
    wait_until(BALANCE_TIMEOUT, "balanced leaderships", || {
        cluster.view().is_ok_and(|view| is_balanced(&view, cluster.copies()))
    })?;
    search_index::await_cluster(&cluster)?;
    Ok(cluster)
}

/// Median duration of each command, on the messages after `uid`.
fn medians_ms(mut imap: Imap, mut uid: usize, repeats: usize) -> io::Result<Vec<f64>> {
    let mut medians = Vec::new();
    for (_, command) in COMMANDS {
        let mut times = Vec::new();
        for _ in 0..repeats {
            uid += 1;
            let (command, begin) = (command.replace('#', &uid.to_string()), Instant::now());
            imap.fetch_discarding(&command)?;
            times.push(begin.elapsed().as_secs_f64() * 1e3);
        }
        medians.push(median(&times).0);
    }
    imap.logout()?;
    Ok(medians)
}
