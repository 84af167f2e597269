//! Mailrook in front of Dovecot, set up as docs/guides/migration/backends.md says.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::Write;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_tests::client::{Conn, Imap, Pop3, Smtp};
use mailrook_tests::harness::{Account, Node, mailrook_bin, wait_until};
use mailrook_tests::old_server::{
    MASTER_PASSWORD, MASTER_USER, OldServer, OldServerOptions, Software,
};

/// Timeout on a busy machine.
const LONG: Duration = Duration::from_secs(60);
/// A loopback address that differs from the proxy's.
const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 77);

/// Runs a command, and returns its exit status and its output.
fn run(node: &Node, line: &str) -> (i32, String) {
    let output = node.command(&line.split(' ').collect::<Vec<_>>()).unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(text).unwrap())
}

fn ok(node: &Node, line: &str) -> String {
    let (status, text) = run(node, line);
    assert_eq!(status, 0, "{line}: {text}");
    text
}

fn set_master(node: &Node) {
    let mut command = Command::new(mailrook_bin().unwrap());
    command.arg("--config").arg(&node.info().config[0]);
    command.args(["backend", "set", "old", "--password-stdin", "--master-user", MASTER_USER]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{MASTER_PASSWORD}").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    assert!(!String::from_utf8(output.stdout).unwrap().contains(MASTER_PASSWORD));
}

/// Sends all of `input` at once from [`CLIENT`], and returns what the server sends until it closes.
fn pipeline(port: u16, input: &str) -> String {
    let mut conn = Conn::connect_from(CLIENT, port).unwrap();
    conn.send(input.as_bytes()).unwrap();
    String::from_utf8(conn.read_to_end().unwrap()).unwrap()
}

fn await_logins(old: &OldServer, service: &str, count: usize) {
    let is_login = |line: &&str| {
        line.contains(&format!("{service}-login: Info: Login"))
            && line.contains(&format!("rip={CLIENT},"))
    };
    let logged = wait_until(LONG, service, || old.log().lines().filter(is_login).count() == count);
    assert!(logged.is_ok(), "{service}: {}", old.log());
}

#[test]
#[ignore = "needs --system"]
fn users_on_a_dovecot_backend_are_served_through_the_proxy() {
    let (user, password) = ("ann@old.test", "secret-1");
    let account = Account { user: user.to_owned(), password: password.to_owned() };
    let mut old = OldServer::start(OldServerOptions {
        accounts: vec![account.clone()],
        ..OldServerOptions::new(Software::Dovecot, 0)
    })
    .unwrap();
    let node = Node::start(1).unwrap();
    let (here, there) = (node.ports(), old.ports());
    let add = format!(
        "backend add old --imap tls://127.0.0.1:{} --pop3 127.0.0.1:{} --managesieve 127.0.0.1:{} \
         --lmtp plaintext://127.0.0.1:{}",
        there.imaps, there.pop3, there.managesieve, there.lmtp
    );
    ok(&node, &add);
    let (status, text) = run(&node, "backend check old");
    assert!(
        status == 1 && text.contains("3 of 4 checks failed") && text.contains("--ca-file"),
        "{text}"
    );
    ok(&node, &format!("backend set old --ca-file {}", old.ca_file().display()));
    set_master(&node);
    ok(&node, &format!("backend check old --account {user}"));
    ok(&node, "domain add old.test");
    ok(&node, "backend assign old old.test");

    let mut imap = Imap::login_from(CLIENT, here.imap, user, password).unwrap();
    let message = format!("Subject: big\r\n\r\n{}", "0123456789\r\n".repeat(100_000));
    imap.append("INBOX", "", message.as_bytes()).unwrap();
    let mut pop3 = Pop3::login(here.pop3, user, password).unwrap();
    assert!(pop3.retrieve(1).unwrap() == message.as_bytes());
    pop3.quit().unwrap();
    let stat = pipeline(here.pop3, &format!("USER {user}\r\nPASS {password}\r\nSTAT\r\nQUIT\r\n"));
    assert!(stat.contains(&format!("+OK 1 {}\r\n", message.len())), "{stat}");
    let plain = STANDARD.encode(format!("\0{user}\0{password}"));
    let input = format!("AUTHENTICATE \"PLAIN\" \"{plain}\"\r\nCAPABILITY\r\nLOGOUT\r\n");
    let sieve = pipeline(here.managesieve, &input);
    assert!(sieve.contains("Pigeonhole"), "{sieve}");
    for service in ["imap", "pop3", "managesieve"] {
        await_logins(&old, service, 1);
    }
    let wrong = pipeline(here.imap, &format!("a LOGIN {user} wrong\r\nb LOGOUT\r\n"));
    assert!(wrong.contains("a NO [AUTHENTICATIONFAILED]"), "{wrong}");

    let sessions = ok(&node, "session list");
    assert!(sessions.contains("proxied to old"), "{sessions}");
    ok(&node, &format!("session kill --account {user}"));
    imap.conn.read_to_end().unwrap();

    let port = old.proxy_protocol_ports().imap;
    let only_imap = "--unset pop3,managesieve,delivery --client-address proxy-protocol";
    ok(&node, &format!("backend set old --imap 127.0.0.1:{port} {only_imap}"));
    ok(&node, "backend check old");
    ok(&node, &format!("backend assign old {user}"));
    let login = format!("a LOGIN {user} {password}\r\nb EXAMINE INBOX\r\nc LOGOUT\r\n");
    let examined = pipeline(here.imap, &login);
    assert!(examined.contains("* 1 EXISTS"), "{examined}");
    await_logins(&old, "imap", 2);

    old.kill9().unwrap();
    let refused = pipeline(here.imap, &login);
    assert!(refused.contains("a NO [UNAVAILABLE]"), "{refused}");
    let is_reported = || run(&node, "status").1.contains("Back end old (imap) is down");
    wait_until(LONG, "the problem in the status", is_reported).unwrap();
    let (status, text) = run(&node, "backend remove old");
    assert!(status == 1 && text.contains("1 account and 1 domain"), "{text}");
}

#[test]
#[ignore = "needs --system"]
fn passwords_verified_by_dovecot_still_log_in_when_it_is_down() {
    let mut old = OldServer::start(OldServerOptions {
        accounts: Vec::from(["ann", "bob", "eve", "max"].map(|name| Account {
            user: format!("{name}@old.test"),
            password: format!("secret-{name}"),
        })),
        ..OldServerOptions::new(Software::Dovecot, 0)
    })
    .unwrap();
    let node = Node::start(1).unwrap();
    let here = node.ports();
    let log_in = |name: &str, password: &str| {
        let input = format!("a LOGIN {name}@old.test {password}\r\nb LOGOUT\r\n");
        pipeline(here.imap, &input)
    };
    let (port, ca) = (old.ports().imaps, old.ca_file());
    let add = format!("backend add old --imap tls://127.0.0.1:{port} --ca-file {}", ca.display());
    ok(&node, &add);
    ok(&node, "domain add old.test");
    let mut list = tempfile::NamedTempFile::new().unwrap();
    writeln!(list, "ann@old.test\nbob@old.test\neve@old.test").unwrap();
    let import = format!("account import {} --backend old", list.path().display());
    ok(&node, &import);
    assert!(log_in("ann", "secret-ann").contains("a OK"));

    ok(&node, "backend assign old old.test");
    let submit = |password| Smtp::login(here.submission, "max@old.test", password);
    let refusal = submit("wrong").err().unwrap().to_string();
    assert!(refusal.contains("535"), "{refusal}");
    let (mut smtp, message) = (submit("secret-max").unwrap(), b"Subject: hi\r\n\r\n.\r\n");
    smtp.send_stuffed("max@old.test", &[&node.info().accounts[0].user], message).unwrap();

    for users in ["old.test", "ann@old.test", "bob@old.test", "eve@old.test", "max@old.test"] {
        ok(&node, &format!("backend unassign {users} --force"));
    }
    assert!(log_in("bob", "wrong").contains("a NO [AUTHENTICATIONFAILED]"));
    assert!(log_in("bob", "secret-bob").contains("a OK"));
    await_logins(&old, "imap", 2);

    old.kill9().unwrap();
    for name in ["ann", "bob", "max"] {
        assert!(log_in(name, &format!("secret-{name}")).contains("a OK"), "{name}");
    }
    assert!(log_in("eve", "secret-eve").contains("a NO [UNAVAILABLE]"));
    let is_reported = || run(&node, "status").1.contains("Back end old (imap) is down");
    wait_until(LONG, "the problem in the status", is_reported).unwrap();
    let (status, text) = run(&node, "backend remove old");
    assert!(status == 1 && text.contains("password of eve@old.test"), "{text}");
}
