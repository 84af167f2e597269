//! Clients and input that need special handling.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    thread,
    time::Duration,
};

use crate::harness::{Dev, Session, http, mailrook, outcome};

#[test]
fn operator_finds_a_broken_client_and_hides_extensions_by_reload() {
    let dev = Dev::start(&["--plaintext"], &[("MAILROOK_LOG", "info")]);
    let password = dev.info["accounts"][0]["password"].as_str().unwrap();
    let log_in = || {
        let (mut imap, _) = Session::open(dev.port("imap"));
        imap.tagged("a", "ID (\"name\" \"Broken Mail\")");
        let reply = imap.tagged("b", &format!("LOGIN user1@example.test {password}"));
        assert!(reply.contains("b OK [CAPABILITY "), "{reply}");
        (imap, reply.contains("QRESYNC"))
    };
    let (mut imap, has_qresync) = log_in();
    assert!(has_qresync);
    for _ in 0..10 {
        imap.tagged("c", "LOGIN user1@example.test hunter2 extra");
    }
    let (_, metrics) = http(dev.port("http"), "/metrics");
    let series = "mailrook_imap_bad_responses_total{client=\"Broken Mail\"} 10\n";
    assert!(metrics.contains(series), "{metrics}");

    let settings = "[smtp]\nhidden_extensions = ['8BITMIME for 127.0.0.1', 'DSN for 192.0.2.1']\n\
                    [imap]\nhidden_capabilities = ['CONDSTORE for Broken Mail']\n";
    let config = fs::read_to_string(dev.config()).unwrap();
    fs::write(dev.config(), config + settings).unwrap();
    assert_eq!(dev.admin(&["reload"]).0, 0);
    assert!(!log_in().1);
    let (mut smtp, _) = Session::open(dev.port("smtp"));
    smtp.ask("EHLO a.test");
    assert!(smtp.ask("MAIL FROM:<> SMTPUTF8").starts_with("555 "));
    assert!(smtp.ask("MAIL FROM:<> RET=HDRS").starts_with("250 "));

    let mut polls = (0..600).inspect(|_| thread::sleep(Duration::from_millis(100)));
    assert!(polls.any(|_| dev.log().contains("reloaded")));
    let log = dev.log();
    let is_report = |line: &&str| line.contains("bad IMAP command") && line.contains("Broken Mail");
    assert_eq!(log.lines().filter(is_report).count(), 5, "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn client_that_writes_before_it_reads_gets_the_status() {
    let dev = Dev::start(&[], &[]);
    // More than the socket buffers hold.
    let body = vec![b'x'; 16 << 20];
    for field in ["Host: localhost", "not a field"] {
        let mut stream = TcpStream::connect(("127.0.0.1", dev.port("http"))).unwrap();
        let len = body.len();
        write!(stream, "POST /upload HTTP/1.1\r\n{field}\r\nContent-Length: {len}\r\n\r\n")
            .unwrap();
        stream.write_all(&body).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 4"), "{response}");
    }
}

#[test]
fn repeated_local_time_means_its_first_occurrence() {
    let dev = Dev::start(&[], &[]);
    let zone = "CET-1CEST,M3.5.0,M10.5.0/3";
    let run = |command: &str| {
        let mut command = mailrook(&command.split(' ').collect::<Vec<_>>());
        command.arg("--config").arg(dev.config()).env("TZ", zone);
        outcome(&command.output().unwrap())
    };
    for (time, offset) in [("02:00", "+02:00"), ("02:30", "+02:00"), ("03:00", "+01:00")] {
        let set = "account vacation set user1@example.test --text Away --since";
        let (_, shown, note) = run(&format!("{set} 2025-10-26T{time}"));
        assert!(shown.contains(&format!("{time} {offset}")), "{shown}{note}");
        assert_eq!(note.contains("occurs twice"), time != "03:00", "{note}");
    }
    let (_, _, note) = run("trace user1@example.test --since 2025-10-26T02:30");
    assert!(note.contains("using 2025-10-26T02:30:00+02:00"), "{note}");
}
