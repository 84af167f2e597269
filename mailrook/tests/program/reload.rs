//! A reload changes certificates and settings, and disconnects no session.

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    time::{Duration, Instant},
};

use mailrook_test_dns::TestDnsServer;
use mailrook_test_wait::wait_until;
use rustix::process::Signal;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Dev, Session, failing_dns, mailrook, outcome},
};

fn edit(dev: &Dev, from: &str, to: &str) {
    let text = std::fs::read_to_string(dev.config()).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(dev.config(), text.replace(from, to)).unwrap();
}

#[test]
fn reload_applies_to_new_sessions_and_keeps_existing_ones() {
    let dev = Dev::start(&[], &[]);
    let (mut session, _) = Session::open(dev.port("smtp"));
    assert!(session.ask("EHLO a.test").starts_with("250 "));
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[login]");
    let (code, said, _) = dev.admin(&["reload", "--json"]);
    assert_eq!(code, 0);
    assert_eq!(
        said,
        "{\"reloaded\":[\"certificates\",\"smtp.message_size_max\"],\"needs_restart\":[]}\n"
    );
    assert!(session.ask("NOOP").starts_with("250 "), "the session was dropped");
    let (mut fresh, _) = Session::open(dev.port("smtp"));
    fresh.ask("EHLO a.test");
    let refused = fresh.ask("MAIL FROM:<a@b.test> SIZE=2000000");
    assert!(refused.starts_with("552 "), "{refused}");
    assert!(
        session.ask("MAIL FROM:<a@b.test> SIZE=2000000").starts_with("250 "),
        "a session keeps what it was told"
    );

    // Settings that need a restart are reported, also at the second reload.
    edit(&dev, "disk_reserve = \"64MiB\"", "disk_reserve = \"65MiB\"");
    for _ in 0..2 {
        let (code, said, _) = dev.admin(&["reload"]);
        assert_eq!(code, 0);
        assert!(said.contains("only after a restart: store.disk_reserve."), "{said}");
    }
}

/// A reload builds the new front end from the settings in force, and not from all that the file
/// has.
#[test]
fn reload_applies_live_settings_but_not_those_that_need_a_restart() {
    let dev = Dev::start(&[], &[]);
    let (mut before, greeting) = Session::open(dev.port("smtp"));
    let text = std::fs::read_to_string(dev.config()).unwrap();
    let hostname = text.lines().find(|line| line.starts_with("hostname = ")).unwrap();
    edit(&dev, hostname, "hostname = \"renamed.test\"");
    edit(
        &dev,
        "[login]",
        "[smtp]\nmessage_size_max = \"1MB\"\nclient_messages_per_minute = 9\n[login]",
    );
    for _ in 0..2 {
        let (code, said, _) = dev.admin(&["reload"]);
        assert_eq!(code, 0);
        assert!(
            said.contains("only after a restart: hostname, smtp.client_messages_per_minute."),
            "{said}"
        );
    }
    let (mut fresh, said) = Session::open(dev.port("smtp"));
    assert_eq!(said, greeting);
    let offered = fresh.ask("EHLO a.test");
    assert!(!offered.contains("renamed.test"), "{offered}");
    let refused = fresh.ask("MAIL FROM:<a@b.test> SIZE=2000000");
    assert!(refused.starts_with("552 "), "{refused}");
    assert!(before.ask("NOOP").starts_with("250 "));
}

/// Starts a node with these tables and the account a@example.test.
fn start_with(machines: &mut Machines, tables: &str) {
    machines.nodes[0].configure(tables);
    machines.start(1);
    machines.nodes[0].done(&["domain", "add", "example.test"]);
    let add = ["account", "add", "a@example.test", "--password-stdin"];
    assert_eq!(machines.nodes[0].run_typing(&add, "correct-horse-battery").0, 0);
}

/// Sends a message from spam.test, without waiting for the last reply.
fn send(node: &Node) -> Session {
    let (mut session, _) = Session::open(node.port("smtp"));
    for line in ["EHLO spam.test", "MAIL FROM:<b@spam.test>", "RCPT TO:<a@example.test>", "DATA"] {
        assert!(session.ask(line).starts_with(['2', '3']), "{line}");
    }
    session.send("From: b@spam.test\r\n\r\nHello\r\n.");
    session
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_applies_a_blocklist_and_a_sieve_limit() {
    let dns = TestDnsServer::start().await.unwrap();
    dns.add_records("spam.test A 192.0.2.1\nspam.test.s3cr3t.dbl.test A 127.0.0.2");
    let mut machines = Machines::new(1);
    let servers = format!("[dns]\nservers = ['{}']\ndnssec = 'off'\n", dns.address());
    let gateway = "[[smtp_client]]\npreset = 'gateway'\nnetworks = ['127.0.0.1']\n";
    start_with(&mut machines, &format!("{servers}{gateway}[filter]\n"));
    let (node, script) = (&machines.nodes[0], machines.data("script"));
    std::fs::write(&script, "keep;").unwrap();
    let put =
        |name| ["sieve", "put", "--account", "a@example.test", name, script.to_str().unwrap()];
    node.done(&put("first"));

    let text = std::fs::read_to_string(node.config()).unwrap();
    std::fs::write(node.config(), text.replace(gateway, "")).unwrap();
    node.configure(
        "greylist = 'never'\ngreeting_pause = '0s'\n[sieve]\nscripts_max = 1\n\
         [[filter.list]]\nzone = 's3cr3t.dbl.test'\nof = 'domain'\npoints = 0.5\n",
    );
    assert!(!node.done(&["reload"]).contains("restart"));
    node.refused(&put("second"));
    assert!(send(node).line().starts_with("250 "));
    let (mut imap, _) = Session::open(node.port("imap"));
    imap.tagged("a", "LOGIN a@example.test correct-horse-battery");
    let mut stored = String::new();
    for mailbox in ["INBOX", "Junk"] {
        imap.tagged("a", &format!("SELECT {mailbox}"));
        stored += &imap.tagged("a", "UID FETCH 1:* BODY[HEADER]");
    }
    assert!(stored.contains("LISTED_DBL_TEST=0.5"), "{stored}");
    assert!(!(stored + &node.log()).to_lowercase().contains("s3cr3t"));
}

#[test]
fn changed_secret_is_in_use_when_reload_returns() {
    let (mut machines, rspamd) = (Machines::new(1), TcpListener::bind("127.0.0.1:0").unwrap());
    let (file, address) = (machines.data("password"), rspamd.local_addr().unwrap());
    std::fs::write(&file, "old").unwrap();
    let hook =
        format!("[[hook]]\nkind = 'rspamd'\naddress = '{address}'\npassword_file = {file:?}");
    start_with(
        &mut machines,
        &format!("{}{}[filter]\nenabled = false\n{hook}", failing_dns(), crate::harness::UNTRUSTED),
    );
    let node = &machines.nodes[0];
    std::fs::write(&file, "").unwrap();
    assert!(node.refused(&["reload"]).contains("password cannot be reloaded"));
    std::fs::write(&file, "new").unwrap();
    node.done(&["reload"]);
    let _session = send(node);
    let request = BufReader::new(rspamd.accept().unwrap().0).lines();
    let mut header = request.map(|line| line.unwrap().to_lowercase());
    assert_eq!(header.find(|line| line.starts_with("password:")).unwrap(), "password: new");
}

#[test]
fn reload_of_invalid_config_changes_nothing() {
    let dev = Dev::start(&[], &[]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[logn]");
    let (code, _, said) = dev.admin(&["status"]);
    assert!(code == 0 && said.contains("did you mean"), "{said}");
    dev.signal(Signal::HUP);
    let begin = Instant::now();
    while !dev.log().contains("reload failed; nothing was changed") {
        assert!(begin.elapsed() < Duration::from_secs(60), "{}", dev.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(dev.log().contains("did you mean"), "{}", dev.log());
    let (mut session, _) = Session::open(dev.port("smtp"));
    session.ask("EHLO a.test");
    assert!(session.ask("MAIL FROM:<a@b.test> SIZE=2000000").starts_with("250 "));
    // Without its file, the certificate in use is kept.
    edit(&dev, "[smtp]\nmessage_size_max = \"1MB\"\n[logn]", "[login]");
    std::fs::rename(
        dev.config().with_file_name("server.key"),
        dev.config().with_file_name("elsewhere"),
    )
    .unwrap();
    let (code, _, said) = dev.admin(&["reload"]);
    assert!(code == 1 && said.contains("server.key"), "{said}");
    assert!(session.ask("NOOP").starts_with("250 "));
}

fn accepts_size(dev: &Dev, size: u32) -> bool {
    let (mut session, _) = Session::open(dev.port("smtp"));
    session.ask("EHLO a.test");
    session.ask(&format!("MAIL FROM:<a@b.test> SIZE={size}")).starts_with("250 ")
}

#[test]
fn environment_overrides_the_file_also_after_a_reload() {
    let variable = "MAILROOK__SMTP__MESSAGE_SIZE_MAX";
    let dev = Dev::start(&[], &[(variable, "1MB")]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"9MB\"\n[login]");
    assert_eq!(dev.admin(&["reload"]).0, 0);
    assert!(accepts_size(&dev, 900_000) && !accepts_size(&dev, 2_000_000));

    let mut show = mailrook(&["config", "show", "--config"]);
    show.arg(dev.config()).env(variable, "1MB");
    let (_, shown, _) = outcome(&show.output().unwrap());
    let origin = format!("# smtp.message_size_max is set by {variable}\n");
    assert!(shown.starts_with(&origin), "{shown}");
}

#[test]
fn changed_certificate_is_loaded_without_the_edited_configuration() {
    let dev = Dev::start(&[], &[]);
    edit(&dev, "[login]", "[smtp]\nmessage_size_max = \"1MB\"\n[login]");
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = made.signing_key.serialize_pem();
    std::fs::write(dev.config().with_file_name("server.pem"), made.cert.pem()).unwrap();
    std::fs::write(dev.config().with_file_name("server.key"), key).unwrap();
    wait_until(TIMEOUT, "the new certificate is in use", || {
        let (_, status, _) = dev.admin(&["status", "--json"]);
        // Expiry of rcgen's certificates.
        status.contains("4096-01-01").then_some(()).ok_or(status)
    })
    .unwrap();
    assert!(accepts_size(&dev, 2_000_000));
}

#[test]
#[ignore = "needs --long"]
fn key_file_that_stays_empty_is_reported() {
    let dev = Dev::start(&[], &[]);
    std::fs::write(dev.config().with_file_name("server.key"), "").unwrap();
    wait_until(TIMEOUT, "the status names the file", || {
        let (_, status, _) = dev.admin(&["status", "--json"]);
        let is_reported = status.contains("server.key contains no PEM private key");
        is_reported.then_some(()).ok_or(status)
    })
    .unwrap();
}
