//! `mailrook dev`: its line of JSON, its folder, its stop, and its restart.

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use mailrook_test_wait::wait_until;
use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{Dev, HeldPorts, Session, hold, http, mailrook, outcome, wait};

#[test]
fn dev_server_prints_ports_and_accounts_and_removes_its_data_on_exit() {
    let dev = Dev::start(&[], &[]);
    let info = &dev.info;
    assert_eq!(info["domain"], "example.test");
    assert_eq!(info["nodes"][0]["id"], 1);
    assert_eq!(info["nodes"][0]["pid"], dev.pid());
    assert_eq!(info["accounts"][1]["user"], "user2@example.test");
    assert!(info["accounts"][1]["password"].as_str().unwrap().len() > 16);
    for service in [
        "smtp",
        "submission",
        "submissions",
        "lmtp",
        "imap",
        "imaps",
        "pop3",
        "pop3s",
        "managesieve",
        "http",
        "https",
        "console",
    ] {
        assert_ne!(dev.port(service), 0, "{service}");
    }
    assert!(
        std::fs::read_to_string(info["ca"].as_str().unwrap())
            .unwrap()
            .contains("BEGIN CERTIFICATE")
    );
    assert_eq!(http(dev.port("http"), "/readyz"), (200, "ready\n".to_owned()));
    assert_eq!(http(dev.port("http"), "/livez").0, 200);
    let metrics = http(dev.port("http"), "/metrics").1;
    assert!(
        metrics.contains("mailrook_ready 1\n")
            && metrics.contains("mailrook_connections{service=\"imap\"} 0")
    );
    let (_, greeting) = Session::open(dev.port("smtp"));
    assert!(greeting.starts_with("220 mail.example.test"), "{greeting}");

    let (code, list, _) = dev.admin(&["account", "list", "--json"]);
    assert_eq!(code, 0);
    assert!(list.contains("user1@example.test") && list.lines().count() == 1, "{list}");
    let by_environment = mailrook(&["mailbox", "where", "user1@example.test", "--json"])
        .env("MAILROOK_CONFIG", dev.config())
        .output();
    let (code, found, _) = outcome(&by_environment.unwrap());
    assert_eq!(code, 0);
    assert!(found.starts_with("{\"user\":\"user1@example.test\",\"shard\":"), "{found}");

    let folder = dev.config().parent().unwrap().to_owned();
    assert!(folder.exists());
    assert_eq!(dev.end(Signal::TERM), Some(0));
    assert!(!folder.exists(), "{} is left", folder.display());
}

#[test]
fn dev_server_keeps_accounts_and_aliases_across_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    // A folder that does not exist yet, given as a relative path.
    let data = folder.path().join("data");
    let data = data.to_str().unwrap();
    let ports = HeldPorts::take(10);
    let base = ports.base.to_string();
    let first = Dev::start(&["--data", data, "--base-port", &base], &[]);
    let accounts = first.info["accounts"].clone();
    assert_eq!(first.admin(&["alias", "add", "all@example.test", "user1@example.test"]).0, 0);
    let (port, managesieve) = (first.port("smtp"), first.port("managesieve"));
    assert!(!(port..port + 10).contains(&managesieve));
    assert!(!(port..port + 10).contains(&first.port("console")));
    let token = first.info["administrator"]["token"].clone();
    assert!(token.is_string(), "{}", first.log());
    assert_eq!(first.end(Signal::KILL), None);

    let second = Dev::start(&["--data", data, "--accounts", "3", "--base-port", &base], &[]);
    assert_eq!(second.port("smtp"), port);
    assert_eq!(second.info["administrator"]["token"], token);
    assert_eq!(second.port("http"), port + 8);
    assert_eq!(second.info["accounts"][0], accounts[0]);
    assert_eq!(second.info["accounts"][1], accounts[1]);
    assert_eq!(second.info["accounts"].as_array().unwrap().len(), 3);
    let (_, aliases, _) = second.admin(&["alias", "list", "--json"]);
    assert_eq!(
        aliases,
        "[{\"alias\":\"all@example.test\",\"targets\":[\"user1@example.test\"]},\
         {\"alias\":\"postmaster@example.test\",\"targets\":[\"user1@example.test\"],\"is_default\":true}]\n"
    );
    assert_eq!(second.end(Signal::INT), Some(0));
    assert!(Path::new(data).join("store").exists(), "a folder that was given stays");
}

#[test]
#[ignore = "needs --long"]
fn restarted_dev_cluster_keeps_its_node_addresses_and_accounts() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let first = Dev::start(&["--nodes", "3", "--data", data], &[]);
    let nodes = |dev: &Dev| {
        let (code, listed, said) = dev.admin(&["node", "list", "--json"]);
        assert_eq!(code, 0, "{said}");
        let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
        let address = |node: &serde_json::Value| node["address"].clone();
        listed.as_array().unwrap().iter().map(address).collect::<Vec<_>>()
    };
    let (accounts, addresses) = (first.info["accounts"].clone(), nodes(&first));
    let ports: Vec<_> = (0..3).map(|node| first.port_of(node, "imaps")).collect();
    let managesieve = first.port_of(0, "managesieve");
    assert_eq!(first.end(Signal::TERM), Some(0));
    // Keep other tests from getting the ports that the first node must find free.
    let _held = [ports[0], managesieve].map(hold);

    // Another program takes one of its ports meanwhile.
    let taken = std::net::TcpListener::bind(("127.0.0.1", ports[1])).unwrap();
    let second = Dev::start(&["--nodes", "3", "--data", data], &[]);
    assert_eq!(second.info["accounts"], accounts);
    assert_eq!(nodes(&second), addresses);
    let token = second.info["administrator"]["token"].as_str().unwrap();
    let (code, _, error) = outcome(&second.remote(2, token, &["status"]).output().unwrap());
    assert_eq!(code, 0, "{error}");
    assert_eq!(second.port_of(0, "imaps"), ports[0]);
    assert_eq!(second.port_of(0, "managesieve"), managesieve);
    assert_ne!(second.port_of(1, "imaps"), ports[1]);
    drop(taken);
    assert_eq!(second.end(Signal::INT), Some(0));
}

#[test]
#[ignore = "needs --long"]
fn dev_cluster_restarts_a_killed_node() {
    let mut command = mailrook(&["dev", "--nodes", "2"]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let printed = BufReader::new(child.stdout.take().unwrap());
    let (says, said) = mpsc::channel();
    thread::spawn(move || printed.lines().try_for_each(|line| says.send(line.unwrap())));
    let line_with = |words: &str| {
        loop {
            let line = said.recv_timeout(Duration::from_secs(150)).unwrap();
            if line.contains(words) {
                return line;
            }
        }
    };
    let line = line_with("  kill -9 ");
    let pid: i32 = line.split_whitespace().last().unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    line_with("node2 exited (signal: 9 (SIGKILL)); the other nodes keep running");
    line_with("node2 restarted: process");
    let own = Pid::from_raw(child.id().cast_signed()).unwrap();
    kill_process(own, Signal::TERM).unwrap();
    assert_eq!(wait(&mut child), Some(0));
}

#[test]
#[ignore = "needs --long"]
fn dev_cluster_shutdown_also_stops_manually_started_nodes() {
    let dev = Dev::start(&["--nodes", "3"], &[]);
    let wait_for_command = |arguments: &[&str], succeeds: bool| {
        wait_until(Duration::from_secs(60), &format!("{arguments:?} on the third node"), || {
            ((dev.admin_of(2, arguments).0 == 0) == succeeds).then_some(()).ok_or_else(|| dev.log())
        })
        .unwrap();
    };
    dev.kill_node(2);
    // Its locks are free by then, and its ports are reserved for it.
    wait_for_command(&["status"], false);
    assert!(hold(dev.port_of(2, "pop3s")).is_none(), "not reserved");
    let mut command = mailrook(&["--config", dev.config_of(2).to_str().unwrap()]);
    let serve = command.args(["serve", "--keep-root"]);
    let mut by_hand = serve.stderr(Stdio::null()).spawn().unwrap();
    wait_for_command(&["domain", "list"], true);
    // These are the nodes that it started itself.
    dev.kill_node(0);
    dev.kill_node(1);
    thread::sleep(Duration::from_secs(1));
    let folder = dev.config().parent().unwrap().parent().unwrap().to_owned();
    assert!(folder.exists(), "{}", dev.log());
    assert_eq!(dev.end(Signal::TERM), Some(0));
    assert_eq!(wait(&mut by_hand), Some(0));
    assert!(!folder.exists(), "{} is left", folder.display());
}

#[test]
fn dev_rejects_too_many_nodes_unknown_fault_and_foreign_data_directory() {
    let (code, _, said) = outcome(&mailrook(&["dev", "--nodes", "10"]).output().unwrap());
    assert_eq!(code, 2);
    assert!(said.contains("a throwaway cluster has 1 to 9 nodes"), "{said}");
    let planted = mailrook(&["dev"]).env("MAILROOK_PLANT", "no-such-fault").output().unwrap();
    assert_eq!(outcome(&planted).0, 2);
    let foreign = tempfile::tempdir().unwrap();
    std::fs::create_dir(foreign.path().join("store")).unwrap();
    std::fs::write(foreign.path().join("store/somebody's"), "x").unwrap();
    let (code, _, said) =
        outcome(&mailrook(&["dev", "--data", foreign.path().to_str().unwrap()]).output().unwrap());
    assert_eq!(code, 1);
    assert!(said.contains("neither empty nor a Mailrook data directory"), "{said}");
}

#[test]
fn dev_server_listens_on_loopback_only() {
    for arguments in [&["--plaintext"][..], &[]] {
        let dev = Dev::start(arguments, &[]);
        let sockets = std::fs::read_to_string(format!("/proc/{}/net/tcp", dev.pid())).unwrap();
        let port = format!(":{:04X}", dev.port("imap"));
        let listening: Vec<_> =
            sockets.lines().filter(|line| line.contains(&port) && line.contains(" 0A ")).collect();
        assert!(
            !listening.is_empty() && listening.iter().all(|line| line.contains("0100007F:")),
            "{listening:?}"
        );
        let sockets =
            std::fs::read_to_string(format!("/proc/{}/net/tcp6", dev.pid())).unwrap_or_default();
        assert!(!sockets.contains(&format!("{port} 00000000000000000000000000000000:0000 0A")));
    }
}

#[test]
fn autoconfig_serves_the_imaps_port_and_dns_records_include_mta_sts() {
    let dev = Dev::start(&[], &[]);
    let port = dev.port("https");
    let url =
        format!("https://localhost:{port}/mail/config-v1.1.xml?emailaddress=user1@example.test");
    let ca = dev.info["ca"].as_str().unwrap().to_owned();
    let mut curl = Command::new("curl");
    let output = curl.args(["--silent", "--fail", "--cacert", &ca, &url]).output();
    let (code, text, said) = outcome(&output.unwrap());
    assert_eq!(code, 0, "{said}");
    let imaps = format!("<port>{}</port>", dev.port("imaps"));
    assert!(text.contains(&imaps), "{text}");
    let (code, records, _) = dev.admin(&["domain", "dns", "example.test"]);
    assert_eq!(code, 0);
    assert!(records.contains("mta-sts.example.test."), "{records}");
}
