//! Accounts from LDAP: the cost of a sync without changes as the tree grows, and logins beside
//! Dovecot with the same slapd.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::harness::{Account, Node};
use mailrook_tests::ldap::{RaftWrites, Slapd, SlapdOptions};
use mailrook_tests::peer::{Peer, PeerOptions, install, install_packages};
use serde_json::{Value, json};

use super::loads::logins;
use super::sample::{Better, Meter, Metric, median};
use super::system::Kind;
use super::table::{collect, markdown};

/// Users per group.
const GROUP_SIZE: usize = 100;
/// Users who log in, as in the other loads.
const LOGIN_USERS: usize = 100;
const LOGIN_TIME: Duration = Duration::from_secs(5);
/// Time for the work that follows a start to end.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const MEMORY_INTERVAL: Duration = Duration::from_millis(5);
const LOGIN_RATE: Metric = Metric {
    name: "logins of LDAP users, 20 clients",
    unit: "logins/s",
    better: Better::Higher,
    target: Some(2.0),
};

/// Rows of the sync's table, with their decimal places, in the order of [`unchanged_sync`].
const SYNC_ROWS: [(&str, usize); 5] = [
    ("time, s", 2),
    ("server CPU, s", 2),
    ("peak memory above idle, MB", 1),
    ("writes to the directory", 0),
    ("writes to the shards (lease, status)", 0),
];

/// Measures syncs of this many users and of a tenth of them, then logins; returns the tables.
/// Dovecot keeps its files in `folder`.
pub fn measure_ldap(
    rounds: usize,
    users: usize,
    folder: &Path,
    progress: &mut dyn Write,
) -> io::Result<String> {
    install()?;
    let driver = "/usr/lib/dovecot/modules/auth/libauthdb_ldap.so";
    install_packages(
        &["/usr/sbin/slapd", "/usr/bin/ldapsearch", driver],
        &["slapd", "ldap-utils", "dovecot-ldap"],
    )?;
    let syncs = sync_table(rounds, [users.div_ceil(10), users], progress)?;
    Ok(login_table(rounds, folder, progress)? + "\n" + &syncs)
}

/// Starts slapd with users, of whom every tenth has an alias, and with their groups.
fn start_slapd(users: usize) -> io::Result<Slapd> {
    let uids: Vec<String> = (0..users).map(|n| format!("user{n}")).collect();
    let mut entries = String::new();
    for (n, uid) in uids.iter().enumerate() {
        let alias = match n % 10 {
            0 => &format!("mail: alias{n}@example.test\n"),
            _ => "",
        };
        entries += &Slapd::person(uid, &format!("{uid}@example.test"), alias);
    }
    for (n, members) in uids.chunks(GROUP_SIZE).enumerate() {
        let members: Vec<String> = members.iter().map(|uid| Slapd::person_dn(uid)).collect();
        let mail = format!("group{n}@example.test");
        entries += &Slapd::group(&format!("group{n}"), Some(&mail), &members);
    }
    Slapd::start(SlapdOptions {
        global: "",
        database: "index mail,entryUUID eq\nlimits users size=unlimited",
        entries: &entries,
    })
}

/// Starts a node that reads slapd without TLS; returns it with the duration of its first sync.
fn start_node(slapd: &Slapd, users: usize) -> io::Result<(Node, Duration)> {
    let mut node = Node::start(0)?;
    node.restart_with(&slapd.settings("openldap", &[slapd.ldap_url()], None))?;
    let begun = Instant::now();
    expect_complete(&node.json_at(0, &["account", "sync"])?, users)?;
    Ok((node, begun.elapsed()))
}

fn expect_complete(run: &Value, users: usize) -> io::Result<()> {
    match run["outcome"] == "completed" && run["users"] == users && run["problem_count"] == 0 {
        true => Ok(()),
        false => Err(io::Error::other(format!("incomplete sync: {run}"))),
    }
}

fn sync_table(rounds: usize, sizes: [usize; 2], progress: &mut dyn Write) -> io::Result<String> {
    let (mut columns, mut first_syncs) = (Vec::new(), Vec::new());
    for users in sizes {
        let slapd = start_slapd(users)?;
        let (mut node, first) = start_node(&slapd, users)?;
        writeln!(progress, "{users} users: first sync in {first:.1?}")?;
        first_syncs.push(first.as_secs_f64());
        let mut column = Vec::new();
        for round in 1..=rounds {
            let values = unchanged_sync(&mut node, users)?;
            writeln!(progress, "{users} users, round {round}: {values:.2?}")?;
            column.push(values);
        }
        columns.push(column);
    }
    let [few, many] = sizes;
    let mut table = format!(
        "| sync without changes | {few} users | {many} users | ratio |\n|---|---|---|---|\n"
    );
    for (row, (name, places)) in SYNC_ROWS.into_iter().enumerate() {
        let [few, many] = [0, 1].map(|size| {
            let values: Vec<f64> = columns[size].iter().map(|round| round[row]).collect();
            median(&values)
        });
        let ratio = match few.0 > 0.0 {
            true => format!("{:.1}", many.0 / few.0),
            false => "–".to_owned(),
        };
        let [few, many] = [few, many].map(|(median, low, high)| {
            format!("{median:.places$} ({low:.places$}–{high:.places$})")
        });
        let _ = writeln!(table, "| {name} | {few} | {many} | {ratio} |");
    }
    let (few, many) = (first_syncs[0], first_syncs[1]);
    let _ = writeln!(
        table,
        "| first sync, which creates the accounts, s | {few:.1} | {many:.1} | {:.1} |",
        many / few
    );
    Ok(table)
}

/// Measures a sync in a new process, which has no memory of earlier syncs to reuse. Writes are
/// counted in the Raft logs.
fn unchanged_sync(node: &mut Node, users: usize) -> io::Result<[f64; SYNC_ROWS.len()]> {
    node.restart_with("")?;
    thread::sleep(SETTLE_TIME);
    let pid = node.info().nodes[0].pid;
    let (before, idle_kib) = (RaftWrites::of(node)?, anonymous_kib(pid)?);
    let mut peak_kib = idle_kib;
    let meter = Meter::of(node.processes());
    let run = thread::scope(|scope| {
        let sync = scope.spawn(|| node.json_at(0, &["account", "sync"]));
        while !sync.is_finished() {
            peak_kib = peak_kib.max(anonymous_kib(pid)?);
            thread::sleep(MEMORY_INTERVAL);
        }
        let panicked = |_| io::Error::other("the sync's thread panicked");
        sync.join().map_err(panicked)?
    })?;
    let (reading, after) = (meter.stop(), RaftWrites::of(node)?);
    expect_complete(&run, users)?;
    if run["counts"] != json!({}) {
        return Err(io::Error::other(format!("the sync made changes: {run}")));
    }
    Ok([
        reading.elapsed.as_secs_f64(),
        reading.server_cpu_ms as f64 / 1e3,
        (peak_kib - idle_kib) as f64 * 1024.0 / 1e6,
        (after.directory - before.directory) as f64,
        (after.shards - before.shards) as f64,
    ])
}

/// Resident anonymous memory of a process. Unlike `smaps_rollup`, `status` is cheap to poll.
fn anonymous_kib(pid: u32) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    kib.ok_or_else(|| io::Error::other("no RssAnon in /proc"))
}

fn login_table(rounds: usize, folder: &Path, progress: &mut dyn Write) -> io::Result<String> {
    let slapd = start_slapd(LOGIN_USERS)?;
    let (node, _) = start_node(&slapd, LOGIN_USERS)?;
    let options = PeerOptions { mdbox: false, reuse: true, tls: false };
    let mut peer = Peer::start(folder, options)?;
    peer.use_ldap(&slapd)?;
    let account =
        |n| Account { user: format!("user{n}@example.test"), password: format!("user{n}-secret") };
    let accounts: Vec<Account> = (0..LOGIN_USERS).map(account).collect();
    let servers = [
        (Kind::MaildirReused, peer.ports().imap, peer.processes()),
        (Kind::Mailrook, node.ports().imap, node.processes()),
    ];
    let (mut samples, mut binds) = (Vec::new(), [0, 0]);
    for round in 1..=rounds {
        for (at, (kind, port, processes)) in servers.iter().enumerate() {
            let before = slapd.binds("uid=")?;
            let sample = logins::measure(LOGIN_RATE, *port, &accounts, processes, LOGIN_TIME)?;
            binds[at] += slapd.binds("uid=")? - before;
            let (name, rate) = (kind.name(), sample.value);
            writeln!(progress, "logins, round {round}, {name}: {rate:.0}/s")?;
            samples.push((*kind, sample));
        }
    }
    let mut rows = Vec::new();
    collect("ldap", Kind::Mailrook, samples, &mut rows);
    let [peer_binds, own_binds] = binds;
    Ok(format!(
        "{}\nBinds at slapd for {LOGIN_USERS} users, in all rounds: Dovecot {peer_binds}, Mailrook {own_binds}.\n",
        markdown(&rows, rounds)
    ))
}
