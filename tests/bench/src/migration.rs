//! Moving in from Dovecot: a migration beside `doveadm sync`, a Maildir import beside `doveadm
//! import`, and proxied IMAP beside Dovecot's own proxy.
//!
//! The peer writes mdbox, its faster format, with fsync. Every copy is counted over IMAP.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use mailrook_tests::client::Imap;
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::{Account, Node, NodeOptions, ProcessTree, in_parallel};
use mailrook_tests::old_server::{OldServer, OldServerOptions, Software};
use mailrook_tests::peer::run_command;
use serde_json::Value;

use super::loads::amount;
use super::sample::{Meter, Metric, Sample};
use super::system::Kind;
use super::{Measured, Options, backup, moves, proxy};

/// A load that starts its own servers, with a Dovecot as their source.
pub(super) struct MigrationLoad {
    pub name: &'static str,
    pub what: &'static str,
    /// Runs all rounds.
    pub run: fn(&Options) -> io::Result<Measured>,
}

pub(super) const ALL: &[MigrationLoad] = &[
    MigrationLoad {
        name: "migrate",
        what: "migration of 10,000 messages, beside `doveadm sync`",
        run: migrate,
    },
    MigrationLoad {
        name: "import",
        what: "import of a Maildir of 1 GB, beside `doveadm import`",
        run: import,
    },
    MigrationLoad {
        name: "backend-proxy",
        what: "IMAP to an external back end, beside Dovecot's proxy",
        run: relay,
    },
];

const MAILDIR_BYTES: usize = 1_000_000_000;
const PROXY_CLIENTS: usize = 8;
const DURABLE_MDBOX: &str = "mail_location = mdbox:~/mdbox\nmail_fsync = optimized\n";

const MIGRATION: Metric = Metric::rate("migration of 10,000 messages", "messages/s").target(1.0);
const IMPORT: Metric = Metric::rate("import of a Maildir of 1 GB", "MB/s").target(0.6);
const BODIES: Metric = Metric::rate("proxied FETCH BODY.PEEK[]", "MB/s").target(1.2);
const COMMANDS: Metric = Metric::rate("proxied FETCH n (FLAGS)", "commands/s").target(1.2);
const CUTOVER: Metric = Metric::cost("logins held by the cutover", "ms");

fn migrate(options: &Options) -> io::Result<Measured> {
    let (source, account) = (dovecot("")?, account());
    moves::fill(&mut source.imap(&account)?)?;
    let sample = |seconds: f64| Sample::plain(MIGRATION, moves::MESSAGES as f64 / seconds);
    let list = tempfile::NamedTempFile::new()?;
    let Account { user, password } = &account;
    fs::write(&list, format!("address;password\n{user};{password}\n"))?;
    let mut samples = Vec::new();
    for _ in 0..options.rounds {
        if !options.mailrook_only {
            let fastest = dsync(&source, Transport::Imap)?.min(dsync(&source, Transport::Pipe)?);
            samples.push((Kind::Mdbox, sample(fastest)));
        }
        for (kind, binary) in binaries(options) {
            let node = in_front_of(&source, binary)?;
            // The first login stores the password, for those after the cutover.
            login(node.ports().imap, &account)?.logout()?;
            let command = without_training(&node, "migrate start")?;
            let start = format!("{command} --file {}", list.path().display());
            samples.push((kind, sample(seconds(|| admin(&node, &start))?)));
            admin(&node, &format!("migrate cutover {user}"))?;
            expect_messages(node.ports().imap, &account, moves::MESSAGES)?;
            let status: Value = serde_json::from_slice(&admin(&node, "migrate status --json")?)?;
            let held = status["migrations"][0]["pause_ms"].as_f64();
            let held =
                held.ok_or_else(|| io::Error::other(format!("no cutover time in {status}")))?;
            samples.push((kind, Sample::plain(CUTOVER, held)));
        }
    }
    Ok(samples)
}

/// Connection of `doveadm sync` to its source.
#[derive(Clone, Copy)]
enum Transport {
    Imap,
    /// Dovecot's own protocol, as over SSH.
    Pipe,
}

/// Copies the account into a new Dovecot; returns the seconds that it took.
fn dsync(source: &OldServer, transport: Transport) -> io::Result<f64> {
    let (account, port) = (account(), source.ports().imap);
    let Account { user, password } = &account;
    let target = dovecot(&format!(
        "{DURABLE_MDBOX}mail_plugins =\nmail_prefetch_count = 20\n\
         imapc_host = 127.0.0.1\nimapc_port = {port}\nimapc_user = %u\n\
         imapc_password = {password}\nimapc_features = rfc822.size fetch-headers\n"
    ))?;
    let mut sync = doveadm(&target);
    sync.args(["sync", "-1", "-R", "-u", user]);
    match transport {
        Transport::Imap => sync.arg("imapc:"),
        // With its parent's environment, the server would ignore `-c`.
        Transport::Pipe => sync
            .args(["/usr/bin/env", "-i", "/usr/bin/doveadm", "-c"])
            .arg(source.dovecot_conf())
            .args(["dsync-server", "-u", user]),
    };
    let took = seconds(|| run_command(&mut sync))?;
    expect_messages(target.ports().imap, &account, moves::MESSAGES)?;
    Ok(took)
}

fn import(options: &Options) -> io::Result<Measured> {
    let (source, account) = (dovecot("")?, account());
    let (mut imap, mut corpus) = (source.imap(&account)?, Corpus::new(5));
    let (mut count, mut bytes) = (0, 0);
    while bytes < amount(MAILDIR_BYTES, options.quick) {
        let batch: Vec<_> = (0..500).map(|_| corpus.message().bytes).collect();
        let messages: Vec<_> = batch.iter().map(|it| ("\\Seen", &it[..])).collect();
        imap.append_many("INBOX", &messages)?;
        count += batch.len();
        bytes += batch.iter().map(Vec::len).sum::<usize>();
    }
    imap.logout()?;
    let maildir = format!("maildir:{}", source.maildir(&account).display());
    let sample = |seconds: f64| Sample::plain(IMPORT, bytes as f64 / 1e6 / seconds);
    let mut samples = Vec::new();
    for _ in 0..options.rounds {
        if !options.mailrook_only {
            let target = dovecot(&format!("{DURABLE_MDBOX}mail_plugins =\n"))?;
            let mut command = doveadm(&target);
            command.args(["import", "-u", &account.user, &maildir, "", "all"]);
            samples.push((Kind::Mdbox, sample(seconds(|| run_command(&mut command))?)));
            expect_messages(target.ports().imap, &account, count)?;
        }
        for (kind, binary) in binaries(options) {
            let node = start(binary)?;
            let command = without_training(&node, "import")?;
            let line = format!("{command} {} --from {maildir}", node.account(0).user);
            samples.push((kind, sample(seconds(|| admin(&node, &line))?)));
            expect_messages(node.ports().imap, node.account(0), count)?;
        }
    }
    Ok(samples)
}

/// Measures both proxies in front of the same back end. CPU times are those of the proxy alone.
fn relay(options: &Options) -> io::Result<Measured> {
    let limit = "mail_max_userip_connections = 0\n";
    let backend = dovecot(&format!("{DURABLE_MDBOX}{limit}"))?;
    let messages = proxy::fill(backend.imap(&account())?)?;
    // Without accounts of its own, it passes every login on.
    let peer = OldServer::start(OldServerOptions {
        more: format!(
            "passdb {{\n driver = static\n args = proxy=y nopassword=y host=127.0.0.1 port={}\n}}\n\
             service imap-login {{\n service_count = 0\n process_min_avail = 2\n}}\n",
            backend.ports().imap
        ),
        ..OldServerOptions::new(Software::Dovecot, 0)
    })?;
    let (mut proxies, mut nodes, mut samples) = (Vec::new(), Vec::new(), Vec::new());
    if !options.mailrook_only {
        proxies.push((Kind::MdboxReused, peer.ports().imap, peer.processes()));
    }
    for (kind, binary) in binaries(options) {
        let node = in_front_of(&backend, binary)?;
        proxies.push((kind, node.ports().imap, node.processes()));
        nodes.push(node);
    }
    for _ in 0..options.rounds {
        for (kind, port, processes) in proxies.clone() {
            let bodies = through(port, &processes, BODIES, |imap, _| proxy::read(imap))?;
            let commands = through(port, &processes, COMMANDS, |imap, client| {
                proxy::ask(imap, client, messages)
            })?;
            samples.extend([(kind, bodies), (kind, commands)]);
        }
    }
    Ok(samples)
}

/// Runs `work` in each client's session. It returns how much it did, in the metric's unit.
fn through(
    port: u16,
    processes: &ProcessTree,
    metric: Metric,
    work: impl Fn(&mut Imap, usize) -> io::Result<f64> + Sync,
) -> io::Result<Sample> {
    let sessions = in_parallel(PROXY_CLIENTS, |_| {
        let mut imap = login(port, &account())?;
        imap.ok("EXAMINE INBOX")?;
        Ok(Mutex::new(imap))
    })?;
    let meter = Meter::of(processes.clone());
    let done = in_parallel(PROXY_CLIENTS, |client| {
        let session = sessions[client].lock();
        let mut imap = session.map_err(|_| io::Error::other("poisoned"))?;
        work(&mut imap, client)
    })?;
    Ok(meter.stop().rate(metric, done.iter().sum::<f64>() as usize))
}

fn account() -> Account {
    Account { user: "old@example.test".to_owned(), password: "old-secret".to_owned() }
}

fn dovecot(settings: &str) -> io::Result<OldServer> {
    OldServer::start(OldServerOptions {
        software: Software::Dovecot,
        accounts: vec![account()],
        more: settings.to_owned(),
    })
}

fn doveadm(server: &OldServer) -> Command {
    let mut command = Command::new("/usr/bin/doveadm");
    command.arg("-c").arg(server.dovecot_conf());
    command
}

/// Mailrook binaries to measure; `None` is the one under test.
fn binaries(options: &Options) -> Vec<(Kind, Option<PathBuf>)> {
    let mut binaries = Vec::new();
    if !options.peer_only {
        binaries.push((Kind::Mailrook, None));
        binaries.extend(options.baseline.clone().map(|path| (Kind::Baseline, Some(path))));
    }
    binaries
}

fn start(binary: Option<PathBuf>) -> io::Result<Node> {
    Node::start_with(NodeOptions { accounts: 1, binary, ..NodeOptions::default() })
}

/// Starts a node at which the account lives at `backend`.
fn in_front_of(backend: &OldServer, binary: Option<PathBuf>) -> io::Result<Node> {
    let (node, ports) = (start(binary)?, backend.ports());
    let add = format!(
        "backend add old --imap plaintext://127.0.0.1:{} --lmtp plaintext://127.0.0.1:{}",
        ports.imap, ports.lmtp
    );
    admin(&node, &add)?;
    admin(&node, &format!("backend assign old {}", account().user))?;
    Ok(node)
}

/// Turns off the training of the spam filter, which neither the peer nor older binaries do.
fn without_training(node: &Node, command: &str) -> io::Result<String> {
    let help = admin(node, &format!("{command} --help"))?;
    if String::from_utf8_lossy(&help).contains("--no-training") {
        Ok(format!("{command} --no-training"))
    } else {
        Ok(command.to_owned())
    }
}

/// Runs a command that must succeed; returns its output.
fn admin(node: &Node, line: &str) -> io::Result<Vec<u8>> {
    let output = node.command(&line.split(' ').collect::<Vec<_>>())?;
    if !output.status.success() {
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        return Err(io::Error::other(format!("{line}: {text}")));
    }
    Ok(output.stdout)
}

/// Times `work`, after earlier writes have reached the disk.
fn seconds<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<f64> {
    run_command(&mut Command::new("/bin/sync"))?;
    let begun = Instant::now();
    work()?;
    Ok(begun.elapsed().as_secs_f64())
}

fn login(port: u16, account: &Account) -> io::Result<Imap> {
    Imap::login(port, &account.user, &account.password)
}

fn expect_messages(port: u16, account: &Account, expected: usize) -> io::Result<()> {
    backup::expect(&mut login(port, account)?, expected)
}
