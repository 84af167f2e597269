//! `mailrook setup` on new machines, and on those where it was interrupted.

use std::{
    fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use mailrook_test_dns::TestDnsServer;
use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::TIMEOUT,
    cluster::deliver,
    harness::{HeldPorts, mailrook, outcome, try_http, wait},
};

const ALICE: &str = "alice@example.test";
const PASSWORD: &str = "correct horse";

/// Services of `[listen]`, and the port between nodes.
const SERVICES: [&str; 9] =
    ["smtp", "submission", "submissions", "imap", "imaps", "pop3", "pop3s", "http", "cluster"];

/// A machine with its own folders and ports.
struct Machine {
    folder: tempfile::TempDir,
    ports: HeldPorts,
    dns: String,
}

impl Machine {
    fn new(dns: &TestDnsServer) -> Machine {
        // Its signatures are not trusted by anyone.
        dns.drop_signatures(true);
        let folder = tempfile::tempdir().unwrap();
        // The server does not run as root.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        Machine {
            folder,
            ports: HeldPorts::take(SERVICES.len() as u16),
            dns: dns.address().to_string(),
        }
    }

    fn port(&self, service: &str) -> u16 {
        let at = SERVICES.iter().position(|name| *name == service).unwrap();
        self.ports.base + at as u16
    }

    fn config(&self) -> PathBuf {
        self.folder.path().join("etc/mailrook.toml")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = mailrook(&["--config"]);
        command.arg(self.config()).args(arguments);
        command
    }

    /// The setup command, with options for this machine's folders and ports.
    fn setup(&self, arguments: &[&str]) -> Command {
        let mut command =
            self.command(&["setup", "--system-user", "nobody", "--dns-server", &self.dns]);
        command.arg("--data-dir").arg(self.folder.path().join("data"));
        command.arg("--letsencrypt").arg(self.folder.path());
        for service in &SERVICES[..8] {
            let place = format!("{service}=127.0.0.1:{}", self.port(service));
            command.args(["--listen", &place]);
        }
        command.args(arguments);
        command
    }

    fn first(&self) -> Command {
        self.setup(&[
            "--host-name",
            "mail.example.test",
            "--account",
            ALICE,
            "--password-file",
            "-",
        ])
    }

    fn admin(&self, arguments: &[&str]) -> Value {
        let output = self.command(arguments).arg("--json").output().unwrap();
        let (code, printed, said) = outcome(&output);
        assert_eq!(code, 0, "{arguments:?}: {printed}{said}");
        serde_json::from_str(&printed).unwrap()
    }

    /// Number of messages in the inbox.
    fn messages(&self) -> Value {
        let mailboxes = self.admin(&["mailbox", "list", ALICE]);
        let mut mailboxes = mailboxes.as_array().unwrap().iter();
        let inbox = mailboxes.find(|mailbox| mailbox["name"] == "INBOX");
        inbox.unwrap()["messages"].clone()
    }

    /// Starts the server as the setup's report says.
    fn serve(&self) -> Server {
        let log = fs::File::create(self.folder.path().join("log")).unwrap();
        let mut command = self.command(&["serve"]);
        // The test messages come from loopback, and would not pass the filter.
        let server = command.env("MAILROOK__FILTER__ENABLED", "false").stderr(log).spawn().unwrap();
        wait_until(TIMEOUT, "ready", || match try_http(self.port("http"), "/readyz") {
            Some((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
        Server(server)
    }
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn typed(mut command: Command, text: &str) -> (i32, String, String) {
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = pipes.stderr(Stdio::piped()).spawn().unwrap();
    // A setup that refuses at once does not read its input.
    let _ = child.stdin.take().unwrap().write_all(text.as_bytes());
    outcome(&child.wait_with_output().unwrap())
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_yields_a_working_server_and_is_idempotent() {
    let dns = TestDnsServer::start().await.unwrap();
    let machine = Machine::new(&dns);
    let planned = typed(
        machine.setup(&["--host-name", "mail.example.test", "--account", ALICE, "--dry-run"]),
        "",
    );
    assert_eq!(planned.0, 0, "{planned:?}");
    assert!(planned.1.contains("hostname = \"mail.example.test\""), "{planned:?}");
    assert!(!machine.config().exists(), "a dry run writes nothing");

    let (code, printed, said) = typed(machine.first(), PASSWORD);
    assert_eq!(code, 0, "{printed}{said}");
    for wanted in [
        "- Add the account alice@example.test\n",
        "SHA-256 fingerprint is:",
        "serve\n",
        "._domainkey.example.test.",
        "Run `mailrook doctor` to check that",
    ] {
        assert!(printed.contains(wanted), "{wanted}: {printed}");
    }
    assert!(!printed.contains(PASSWORD), "{printed}");
    let tls = machine.folder.path().join("etc/tls");
    assert_eq!((mode(&tls.join("ca.pem")), mode(&tls.join("server.key"))), (0o644, 0o600));
    let written = fs::read_to_string(machine.config()).unwrap();

    let server = machine.serve();
    deliver(machine.port("smtp"), ALICE, "the first one");
    assert_eq!(machine.messages(), 1);

    // Repeated beside the running server, and then without options.
    let (code, printed, said) = typed(machine.first(), PASSWORD);
    assert_eq!(code, 0, "{printed}{said}");
    assert!(
        printed.contains("keeps its password")
            && !printed.contains("Start the server")
            && !printed.contains("Start a temporary server"),
        "{printed}"
    );
    let (code, printed, said) = typed(machine.command(&["setup", "--json"]), "");
    assert_eq!(code, 0, "{printed}{said}");
    let report: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(
        (&report["runs"], &report["domain"]),
        (&Value::Bool(true), &Value::from("example.test"))
    );
    assert_eq!(
        machine.admin(&["domain", "dkim", "list", "example.test"]).as_array().unwrap().len(),
        2
    );
    assert_eq!(fs::read_to_string(machine.config()).unwrap(), written);
    drop(server);

    // An existing configuration is not overwritten.
    let other =
        machine.setup(&["--host-name", "mx.example.test", "--account", ALICE, "--generate"]);
    let (code, _, said) = typed(other, "");
    assert!(code == 1 && said.contains("--overwrite"), "{said}");
    assert_eq!(fs::read_to_string(machine.config()).unwrap(), written);

    // The console is added to it, unless its port is in use.
    let held = HeldPorts::take(1);
    let address = format!("127.0.0.1:{}", held.base);
    let enable = || typed(machine.command(&["setup", "--console", &address]), "");
    let other_program = std::net::TcpListener::bind(&address).unwrap();
    let (code, _, said) = enable();
    assert!(code == 1 && said.contains("--console=none"), "{said}");
    drop(other_program);
    let (code, printed, said) = enable();
    assert!(code == 0 && printed.contains("admin token add"), "{said}");
    let amended = fs::read_to_string(machine.config()).unwrap();
    assert!(amended.starts_with(&written) && amended.contains(&address));

    // So are backups, and a second run keeps their key.
    let repository = machine.folder.path().join("backup");
    let backup =
        |to: &Path| typed(machine.command(&["setup", "--backup", to.to_str().unwrap()]), "");
    let key = machine.folder.path().join("etc/backup.key");
    for is_first in [true, false] {
        let (code, printed, said) = backup(&repository);
        assert!(code == 0 && printed.contains("NOTHING CAN BE RESTORED"), "{said}");
        assert_eq!(printed.contains("Create the backup key"), is_first);
    }
    assert!(backup(Path::new("/other")).2.contains("conflicts with --backup"));
    let config = mailrook_config::Config::load(&machine.config()).unwrap();
    assert!(fs::read_to_string(&key).unwrap().contains(&config.backup.recipients[0]));
    assert_eq!((mode(&key), mode(&repository)), (0o600, 0o700));

    // Site settings go to the directory, beside those that it has.
    let server = machine.serve();
    for list in ["spamcop", "spamhaus", "spamcop"] {
        machine.admin(&["setup", "--blocklist", list]);
    }
    let shown = typed(machine.command(&["config", "show"]), "").1;
    assert_eq!(shown.matches("[[filter.list]]").count(), 3, "{shown}");
    assert!(shown.contains("search_visible_text = true"), "{shown}");
    let text = fs::read_to_string(machine.config()).unwrap();
    assert!(!text.contains("filter") && !text.contains("[imap]"), "{text}");
    drop(server);

    // Without its disk, neither the server nor setup creates another store.
    assert!(!config.store.create, "{amended}");
    fs::rename(&config.data_dir, machine.folder.path().join("unmounted")).unwrap();
    let node_address = format!("127.0.0.1:{}", machine.port("cluster"));
    let convert = ["setup", "--cluster", "--node-address", node_address.as_str()];
    for arguments in [&convert[..], &["setup"], &["serve"]] {
        let (code, _, said) = typed(machine.command(arguments), "");
        assert!(code == 1 && said.contains("is its disk mounted?"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_beside_old_backups_leads_to_their_recovery() {
    let dns = TestDnsServer::start().await.unwrap();
    let (lost, new) = (Machine::new(&dns), Machine::new(&dns));
    let path = |name: &str| lost.folder.path().join(name).display().to_string();
    let (repository, key) = (path("backup"), path("backup.key"));
    let set_up = |machine: &Machine| {
        let mut command = machine.first();
        command.args(["--backup", &repository, "--backup-key", &key]);
        let (code, printed, said) = typed(command, PASSWORD);
        assert_eq!(code, 0, "{printed}{said}");
        printed
    };
    let run = |arguments: &[&str]| typed(new.command(arguments), "");

    assert!(set_up(&lost).contains("_domainkey"));
    let server = lost.serve();
    deliver(lost.port("smtp"), ALICE, "hello");
    // The first request may join a backup that is running.
    (0..2).for_each(|_| drop(lost.admin(&["backup", "create"])));
    drop(server);

    let printed = set_up(&new);
    for needed in ["fingerprint", " serve\n", " recover --key FILE\n", "KEEP BOTH"] {
        assert!(printed.contains(needed), "{printed}");
    }
    for misleading in ["_domainkey", "domain dns", "curl"] {
        assert!(!printed.contains(misleading), "{printed}");
    }
    let (code, _, said) = run(&["recover", "--start-afresh", "--yes"]);
    assert!(code == 1 && said.contains("start the server"), "{said}");
    let server = new.serve();
    let await_dns_records = |has_warning: bool| {
        let shown = wait_until(TIMEOUT, "the output of `domain dns`", || {
            let (code, printed, said) = run(&["domain", "dns", "example.test"]);
            let has_keys = code == 0 && printed.contains("_domainkey");
            (has_keys && said.contains("holds an earlier") == has_warning).then_some(()).ok_or(said)
        });
        shown.unwrap();
    };
    await_dns_records(true);
    let (code, printed, said) = run(&["recover", "--key", &key, "--yes"]);
    assert!(code == 0 && printed.contains(&format!("{repository}: backed up")), "{printed}{said}");
    assert_eq!(new.messages(), 1);
    await_dns_records(false);

    // Earlier deletions are in the lost site's backups.
    (0..2).for_each(|_| drop(new.admin(&["backup", "create"])));
    // Otherwise the command would wait for the server's next log archive.
    drop(server);
    let said =
        run(&["restore", "account", ALICE, "--key", &key, "--deleted-since", "3 days ago"]).2;
    assert!(said.contains(&format!("{repository}/sites/0001")), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_setup_resumes_without_duplicating_keys_or_accounts() {
    let dns = TestDnsServer::start().await.unwrap();
    let machine = Machine::new(&dns);
    for after_ms in [20, 100, 300, 700, 1_500, 3_000] {
        let mut command = machine.first();
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = pipes.stderr(Stdio::null()).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(PASSWORD.as_bytes());
        std::thread::sleep(Duration::from_millis(after_ms));
        let _ = child.kill();
        wait(&mut child);
    }
    let (code, printed, said) = typed(machine.first(), PASSWORD);
    assert_eq!(code, 0, "{printed}{said}");
    let _server = machine.serve();
    let keys = machine.admin(&["domain", "dkim", "list", "example.test"]);
    assert_eq!(keys.as_array().unwrap().len(), 2, "{keys}");
    let accounts = machine.admin(&["account", "list"]);
    assert_eq!(accounts.as_array().unwrap().len(), 1, "{accounts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_turns_a_single_server_into_a_cluster_that_a_second_node_joins() {
    let dns = TestDnsServer::start().await.unwrap();
    let (first, second) = (Machine::new(&dns), Machine::new(&dns));
    let address = |machine: &Machine| format!("127.0.0.1:{}", machine.port("cluster"));
    let (code, printed, said) = typed(first.first(), PASSWORD);
    assert_eq!(code, 0, "{printed}{said}");
    let running = first.serve();
    let cluster =
        || typed(first.command(&["setup", "--cluster", "--node-address", &address(&first)]), "");
    // A server that was started by hand is stopped by hand.
    let (code, _, said) = cluster();
    assert!(code == 1 && said.contains("mailrook stop"), "{said}");
    drop(running);
    let (code, printed, said) = cluster();
    assert_eq!(code, 0, "{printed}{said}");

    let shared = "[smtp]\nrecipients_max = 500\n";
    let text = fs::read_to_string(first.config()).unwrap();
    fs::write(first.config(), text + shared).unwrap();
    let _first = first.serve();
    deliver(first.port("smtp"), ALICE, "before the others");
    let mut token = String::new();
    wait_until(TIMEOUT, "a token", || {
        let output = first.command(&["node", "token", "--json"]).output();
        let (_, printed, said) = outcome(&output.unwrap());
        let reply: Value = serde_json::from_str(&printed).map_err(|_| said)?;
        token = reply["token"].as_str().unwrap().to_owned();
        Ok(())
    })
    .unwrap();
    // The path is relative, so each machine has its own file.
    let secret = first.config().with_file_name("relay-password");
    fs::write(&secret, "hunter2").unwrap();
    let route = "[{ domain = 'a.test', host = 'relay.test', user = 'u', password_file = 'relay-password' }]";
    first.admin(&["config", "set", "outgoing.route", route, "--yes"]);
    let join_with = |more: &[&str]| {
        let own = ["--host-name", "mail2.example.test", "--join", "-", "--node-address"];
        let mut command = second.setup(&own);
        command.arg(address(&second)).args(more);
        typed(command, &token)
    };
    let (code, _, said) = join_with(&[]);
    assert!(code == 1 && said.contains("--secret-file relay-password=FILE"), "{said}");
    assert!(!second.config().exists());
    let join = || join_with(&["--secret-file", &format!("relay-password={}", secret.display())]);
    // An obstacle to the certificate also keeps the machine from counting as a node.
    let obstacle = second.folder.path().join("data/cluster/node.pem");
    fs::create_dir_all(obstacle.join("in the way")).unwrap();
    for folder in
        ["data", "data/cluster", "data/cluster/node.pem", "data/cluster/node.pem/in the way"]
    {
        let open = fs::Permissions::from_mode(0o777);
        fs::set_permissions(second.folder.path().join(folder), open).unwrap();
    }
    let (code, printed, said) = join();
    assert_eq!(code, 1, "{printed}{said}");
    fs::remove_dir_all(&obstacle).unwrap();
    let (code, printed, said) = join();
    assert_eq!(code, 0, "{printed}{said}");
    assert!(printed.contains("- Join the cluster\n"), "{printed}");
    let (code, printed, said) = join();
    assert!(code == 0 && !printed.contains("Join the cluster"), "{printed}{said}");

    let text = fs::read_to_string(second.config()).unwrap();
    assert!(
        text.contains(shared) && !text.contains("relay") && !text.contains("trusted"),
        "{text}"
    );
    let copy = second.config().with_file_name("relay-password");
    assert_eq!((mode(&copy), fs::read(&copy).unwrap()), (0o600, b"hunter2".to_vec()));
    // A used token gets no settings, and leaves no file without them.
    let third = Machine::new(&dns);
    let mut late = third.setup(&["--host-name", "mail3.example.test", "--join", "-"]);
    late.args(["--node-address", &address(&third)]);
    let (code, _, said) = typed(late, &token);
    assert!(code == 1 && !third.config().exists(), "{said}");

    let _second = second.serve();
    assert_eq!(second.messages(), 1);
}

#[test]
fn setup_explains_invalid_arguments_and_writes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let refused = |arguments: &[&str], wanted: &str| {
        let mut command = mailrook(&["--config"]);
        command.arg(folder.path().join("m.toml")).arg("setup");
        command.args(["--listen", "http=none"]).args(arguments);
        let (code, printed, said) = typed(command, "");
        assert!(code == 1 || code == 2, "{arguments:?}: {printed}{said}");
        assert!(said.contains(wanted) && said.lines().count() == 1, "{arguments:?}: {said}");
    };
    let host = ["--host-name", "mail.example.test"];
    let with = |more: &[&'static str]| [&host[..], more].concat();
    refused(&["--host-name", "mail"], "has no dot");
    refused(&with(&["--domain", "Example.TEST."]), "as example.test, in lower case");
    refused(&with(&["--domain", "192.0.2.1"]), "is an IP address");
    refused(&with(&[]), "--account alice@example.org");
    refused(&with(&["--account", ALICE]), "--password-file FILE or --generate");
    refused(&with(&["--account", ALICE, "--password-file", "-"]), "is empty");
    refused(&with(&["--account", ALICE, "--password-file", "/nowhere"]), "/nowhere");
    let bucket = ["--account", ALICE, "--generate", "--backup", "s3://b"];
    refused(&with(&bucket), "--s3-access-key ID");
    refused(&[&with(&bucket)[..], &["--s3-access-key", "k"]].concat(), "--secret-file s3-secret=");
    refused(&["--join", "mrj1.x"], "token");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn variable_supplies_the_host_name_but_overrides_no_option() {
    let dns = TestDnsServer::start().await.unwrap();
    let machine = Machine::new(&dns);
    let plan = |options: &[&str]| {
        let mut setup = machine.setup(&["--account", ALICE, "--dry-run"]);
        setup.args(options).env("MAILROOK__HOSTNAME", "mx.example.test");
        typed(setup, "")
    };
    let (code, printed, said) = plan(&[]);
    assert!(code == 0 && said.contains("MAILROOK__HOSTNAME"), "{said}");
    assert!(printed.contains("\"mx.example.test\""), "{printed}");
    let (code, _, said) = plan(&["--host-name", "mail.example.test"]);
    assert!(code == 1 && said.contains("conflicts with --host-name"), "{said}");
}
