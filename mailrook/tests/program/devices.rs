//! Programs and devices that send mail without a login.

use std::{
    fs,
    io::Write,
    net::TcpStream,
    os::unix::{fs::chown, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant, SystemTime},
};

use mailrook_test_wait::wait_until;
use rustix::process::Signal;

use crate::harness::{Dev, Session, mailrook, outcome};

/// Calls the program as others call `/usr/sbin/sendmail`.
pub fn sendmail(dev: &Dev, arguments: &[&str], input: &str) -> (i32, String, String) {
    let mut command: Command = mailrook(arguments);
    let mut child = command
        .arg0("/usr/sbin/sendmail")
        .env("MAILROOK_CONFIG", dev.config())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    drop(stdin);
    outcome(&child.wait_with_output().unwrap())
}

/// Waits until INBOX has so many messages, and returns their headers and texts.
pub fn inbox(dev: &Dev, account: usize, count: usize) -> String {
    let account = &dev.info["accounts"][account];
    let login = format!(
        "LOGIN {} {}",
        account["user"].as_str().unwrap(),
        account["password"].as_str().unwrap()
    );
    let (mut imap, _) = Session::open(dev.port("imap"));
    assert!(imap.tagged("a", &login).contains("a OK"));
    wait_until(Duration::from_secs(60), &format!("{count} messages"), || {
        let selected = imap.tagged("b", "SELECT INBOX");
        selected.contains(&format!("* {count} EXISTS")).then_some(()).ok_or(selected)
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", dev.log()));
    imap.tagged("c", "FETCH 1:* BODY.PEEK[]")
}

/// Waits until the output of `mailq` is as expected, and returns it.
fn wait_for_mailq(dev: &Dev, is_expected: impl Fn(&str) -> bool) -> String {
    wait_until(Duration::from_secs(60), "the output of mailq", || {
        let (code, listed, error) = sendmail(dev, &["-bp"], "");
        if code == 0 && is_expected(&listed) { Ok(listed) } else { Err(listed + &error) }
    })
    .unwrap()
}

#[test]
fn rejected_sendmail_message_is_bounced_in_full_or_kept_in_the_spool() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let admin = dev.info["accounts"][0]["user"].as_str().unwrap();
    let user = dev.info["accounts"][1]["user"].as_str().unwrap();
    let unknown = "nobody-here@example.test";
    // While this rule exists, the bounce is rejected too.
    let add = "rule add --sender <> --action reject --origin submitted --json";
    let (code, added, error) = dev.admin(&add.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{error}");
    let added: serde_json::Value = serde_json::from_str(&added).unwrap();
    let unnoticed = sendmail(&dev, &["-R", "hdrs", user, unknown], "no notice\n");
    assert_eq!(unnoticed.0, 0);
    wait_for_mailq(&dev, |listed| listed.contains(".failed"));
    let rule = added["rule"]["id"].as_str().unwrap();
    assert_eq!(dev.admin(&["rule", "remove", rule]).0, 0);
    assert_eq!(dev.admin(&["alias", "add", "postmaster@example.test", admin]).0, 0);
    let large =
        format!("Subject: large\n\n{}the end\n", format!("{}\n", "x".repeat(900)).repeat(60_000));
    let cases: [(&[&str], &str, &[&str]); 9] = [
        (
            &["-t"],
            "From: visitor@far.example\nTo: x@far.test\n\nform text\n",
            &["message/rfc822", "\r\n\r\nform text\r\n"],
        ),
        (
            &["-f", "visitor@far.example", "x@far.test"],
            "forged text\n",
            &["553 5.7.1", "forged text"],
        ),
        (&["-f", "gone@example.test", unknown], "orphan text\n", &["orphan text"]),
        (&["-f", "<>", unknown], "null text\n", &["null text"]),
        (
            &["-f", "root@localhost", "-F", "M\u{fc}ller", "root@localhost"],
            "Subject: fail2ban\n\nx\n",
            &["From: =?utf-8?Q?M=C3=BCller?= <root@example.test>\r\nSubject: fail2ban"],
        ),
        (&["-bv", admin, unknown], "", &[": 250 2.1.5", "Address verification"]),
        (
            &["-f", "root", "-N", "success", "-V", "id=7", user],
            "x\n",
            &["Action: delivered", "Original-Envelope-Id: id=7"],
        ),
        (
            &["-R", "hdrs", unknown],
            "Subject: short\n\nheader only\n",
            &["text/rfc822-headers", "Subject: short"],
        ),
        (&["root"], &large, &["552 5.3.4", ".failed\r\n"]),
    ];
    assert_eq!(sendmail(&dev, &["-N", "never", unknown], "silent text\n").0, 0);
    let partly = sendmail(&dev, &["-N", "never", user, unknown], "partly sent\n");
    assert_eq!(partly.0, 0);
    for (number, (arguments, input, expected)) in cases.into_iter().enumerate() {
        let (code, _, error) = sendmail(&dev, arguments, input);
        assert_eq!(code, 0, "{error}");
        let mail = inbox(&dev, 0, number + 1);
        let (_, newest) = mail.split_once(&format!("* {} FETCH", number + 1)).unwrap();
        for part in expected {
            assert!(newest.contains(part), "{part}: {newest}");
        }
    }
    let listed = wait_for_mailq(&dev, |listed| {
        listed.matches(".failed").count() == 5 && listed.ends_with(" in 5 Requests.\n")
    });
    let spool = dev.config().parent().unwrap().join("spool");
    for (line, end) in listed.lines().zip([
        "no notice\r\n",
        "silent text\r\n",
        "partly sent\r\n",
        "header only\r\n",
        "the end\r\n",
    ]) {
        let kept = fs::read(spool.join(line.split(' ').next().unwrap())).unwrap();
        assert!(kept.ends_with(end.as_bytes()), "{line}");
    }
    let log = dev.log();
    let is_logged = |line: &str| {
        line.contains("command rejected") && line.contains("SIZE=") && line.contains("552 5.3.4")
    };
    assert!(log.lines().any(is_logged), "{log}");
}

#[test]
fn sendmail_delivers_a_strangers_mail_to_local_recipients() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let user = dev.info["accounts"][1]["user"].as_str().unwrap();
    let (name, _) = user.split_once('@').unwrap();
    let cases: [(&[&str], &str); 3] = [
        (&["-t"], "contact form"),
        (&["-f", "visitor@far.example", name], "fetchmail"),
        (&["-N", "never", user, "x@far.test"], "partly remote"),
    ];
    for (arguments, text) in cases {
        let message = format!("From: visitor@far.example\nTo: {user}\n\n{text}\n");
        assert_eq!(sendmail(&dev, arguments, &message).0, 0);
    }
    let mail = inbox(&dev, 1, 3);
    assert!(cases.iter().all(|(_, text)| mail.contains(text)), "{mail}");
    assert!(!mail.contains("message/rfc822"), "{mail}");
}

#[test]
fn bounce_to_a_local_system_sender_goes_to_postmaster() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let admin = dev.info["accounts"][0]["user"].as_str().unwrap();
    let (code, _, error) = dev.admin(&["alias", "add", "postmaster@example.test", admin]);
    assert_eq!(code, 0, "{error}");
    for sender in ["deploy", "postgres@mail.example.test"] {
        let text = format!("Subject: x\n\ntext of {sender}\n");
        assert_eq!(sendmail(&dev, &["-f", sender, "x@far.test"], &text).0, 0);
    }
    wait_for_mailq(&dev, |listed| listed.matches("x@far.test").count() == 2);
    let (code, _, error) =
        dev.admin(&["queue", "delete", "--bounce", "--recipient", "far.test", "--yes"]);
    assert_eq!(code, 0, "{error}");
    let mail = inbox(&dev, 0, 2);
    assert!(mail.contains("text of deploy") && mail.contains("text of postgres"), "{mail}");
}

#[test]
#[ignore = "needs --system"]
fn sendmail_message_bounced_to_a_remote_address_is_kept_and_shown_in_status() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let sender = "shop@example.test";
    let (code, _, error) = dev.admin(&["alias", "add", sender, "owner@far.test"]);
    assert_eq!(code, 0, "{error}");
    let arguments = ["-f", sender, "nobody-here@example.test"];
    assert_eq!(sendmail(&dev, &arguments, "order text\n").0, 0);
    let listed = wait_for_mailq(&dev, |listed| {
        listed.contains(".failed") && listed.contains("owner@far.test")
    });
    let spool = dev.config().parent().unwrap().join("spool");
    let kept = spool.join(listed.split(' ').next().unwrap());
    assert!(fs::read(&kept).unwrap().ends_with(b"order text\r\n"));

    let wait_for_problem = |is_expected: bool| {
        wait_until(Duration::from_secs(60), "the problems in the status", || {
            let (_, printed, _) = dev.admin(&["status", "--json"]);
            let status: serde_json::Value = serde_json::from_str(&printed).unwrap();
            let is_listed = status["problems"].as_array().unwrap().iter().any(|problem| {
                problem["subsystem"] == "queue" && problem.to_string().contains("1 failed message")
            });
            (is_listed == is_expected).then_some(()).ok_or(printed)
        })
        .unwrap();
    };
    wait_for_problem(true);
    fs::remove_file(kept).unwrap();
    wait_for_problem(false);
}

#[test]
fn failed_tls_handshakes_are_logged_with_the_client() {
    let dev = Dev::start(&[], &[]);
    let connect = |service| TcpStream::connect(("127.0.0.1", dev.port(service))).unwrap();
    // A balancer's health check, which is no failure.
    drop(connect("submissions"));
    let mut implicit = connect("submissions");
    implicit.write_all(b"EHLO scanner\r\n").unwrap();
    let (mut session, _) = Session::open(dev.port("submission"));
    session.ask("EHLO scanner");
    assert!(session.ask("STARTTLS").starts_with("220"));
    session.send("EHLO scanner");
    let failures = || -> Vec<String> {
        let log = dev.log();
        let lines = log.lines().filter(|line| line.contains("TLS handshake"));
        lines.map(str::to_owned).collect()
    };
    let begun = Instant::now();
    while failures().len() < 2 {
        assert!(begun.elapsed() < Duration::from_secs(60), "{}", dev.log());
        std::thread::sleep(Duration::from_millis(50));
    }
    let failures = failures();
    let names_client = |line: &String| line.contains("peer=127.0.0.1");
    assert!(failures.len() == 2 && failures.iter().all(names_client), "{failures:?}");
}

#[test]
#[ignore = "needs --system"]
fn sendmail_spools_cron_and_php_mail_while_the_server_is_unresponsive() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let user = dev.info["accounts"][1]["user"].as_str().unwrap();
    let admin = dev.info["accounts"][0]["user"].as_str().unwrap();
    let (code, _, error) = dev.admin(&["alias", "add", "postmaster@example.test", admin]);
    assert_eq!(code, 0, "{error}");
    // The server is paused, so that it does not answer.
    dev.signal(Signal::STOP);
    let cron = "From: root (Cron Daemon)\nTo: root\nSubject: Cron <root@host> backup\n\nit failed\n.\nfor good\n";
    let sent = sendmail(&dev, &["-FCronDaemon", "-i", "-odi", "-oem", "-oi", "-t"], cron);
    assert_eq!(sent, (0, String::new(), String::new()));
    let php = format!("To: {user}\nBcc: {user}\nSubject: form\n\nhello\n");
    assert_eq!(sendmail(&dev, &["-t", "-i"], &php).0, 0);
    let (code, listed, error) = sendmail(&dev, &["-bp"], "");
    assert_eq!((code, listed.matches(" bytes\n").count()), (69, 2), "{listed}");
    assert!(error.contains("the list is incomplete"), "{error}");
    dev.signal(Signal::CONT);

    let mail = inbox(&dev, 0, 1);
    for part in [
        "<root@example.test>\r\nTo: <root@example.test>",
        "\r\n.\r\nfor good",
        "Message-ID: <",
        "Date: ",
    ] {
        assert!(mail.contains(part), "{part}: {mail}");
    }
    let mail = inbox(&dev, 1, 1);
    assert!(mail.contains("hello") && !mail.contains("Bcc"), "{mail}");
    wait_for_mailq(&dev, |listed| listed == "Mail queue is empty\n");

    // Undeliverable mail comes back; wrong usage shows in the exit status.
    assert_eq!(sendmail(&dev, &["nobody-here@example.test"], "Subject: x\n\ny\n").0, 0);
    let mail = inbox(&dev, 0, 2);
    assert!(mail.contains("no such user here: nobody-here@example.test"), "{mail}");
    assert_eq!(sendmail(&dev, &[], "x").0, 64);
    assert_eq!(sendmail(&dev, &["-bd"], "").0, 64);
}

/// Mail left by another user of the machine.
struct Spooled(PathBuf);

impl Spooled {
    fn leave(spool: &Path, uid: u32, mails: u32, to: &str) -> Spooled {
        let own = spool.join(uid.to_string());
        fs::create_dir(&own).unwrap();
        chown(&own, Some(uid), None).unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        for number in 0..mails {
            let (unfinished, whole) =
                (own.join("new"), own.join(format!("{now:014}-{number:016x}")));
            let text = format!(
                "{{\"version\":1,\"from\":\"\",\"to\":[\"{to}\"]}}\nSubject: x\r\n\r\n{number}\r\n"
            );
            fs::write(&unfinished, text).unwrap();
            chown(&unfinished, Some(uid), None).unwrap();
            fs::rename(unfinished, whole).unwrap();
        }
        Spooled(own)
    }

    fn left(&self) -> usize {
        fs::read_dir(&self.0).unwrap().count()
    }

    fn wait_for_less_than(&self, mails: usize) {
        let begun = Instant::now();
        while self.left() >= mails {
            assert!(begun.elapsed() < Duration::from_secs(60));
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn spool_backlog_of_one_user_does_not_delay_other_users() {
    assert!(rustix::process::geteuid().is_root(), "[skip: needs root]");
    let dev = Dev::start(&["--plaintext"], &[]);
    let to = dev.info["accounts"][0]["user"].as_str().unwrap();
    let spool = dev.config().parent().unwrap().join("spool");
    let much = Spooled::leave(&spool, 70_001, 900, to);
    much.wait_for_less_than(900);
    let little = Spooled::leave(&spool, 70_002, 1, to);
    little.wait_for_less_than(1);
    assert!(much.left() > 0, "it was taken in behind all others");
}
