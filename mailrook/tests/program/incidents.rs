//! Sending limits, an automatic hold with its release, and a relay host by sender.

use std::{
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, failing_dns},
};

const USER: &str = "ann@a.test";
const PASSWORD: &str = "correct horse battery";

/// SMTP server on loopback that records the recipients, and accepts all but `throttled@`.
struct Sink {
    port: u16,
    recipients: Arc<Mutex<Vec<String>>>,
}

impl Sink {
    fn start() -> Sink {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sink = Sink { port: listener.local_addr().unwrap().port(), recipients: Arc::default() };
        let recipients = Arc::clone(&sink.recipients);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let recipients = Arc::clone(&recipients);
                thread::spawn(move || serve(&stream, &recipients));
            }
        });
        sink
    }

    fn expect(&self, expected: &[&str]) {
        wait_until(TIMEOUT, "the mail arrives", || {
            let mut seen = self.recipients.lock().unwrap().clone();
            seen.sort();
            (seen == expected).then_some(()).ok_or(format!("{seen:?}"))
        })
        .unwrap();
    }
}

fn serve(mut stream: &TcpStream, recipients: &Mutex<Vec<String>>) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    stream.write_all(b"220 sink.test\r\n")?;
    while let Some(line) = lines.next() {
        if let Some(to) = line.strip_prefix("RCPT TO:<") {
            if to.starts_with("throttled@") {
                return stream.write_all(b"421 4.7.28 unusual rate\r\n");
            }
            let to = to.trim_end_matches('>').to_owned();
            recipients.lock().unwrap().push(to);
        } else if line == "DATA" {
            stream.write_all(b"354 go on\r\n")?;
            lines.find(|line| line == ".");
        }
        stream.write_all(b"250 ok\r\n")?;
    }
    Ok(())
}

fn log_in(node: &Node) -> Session {
    let (mut smtp, _) = Session::open(node.port("submission"));
    smtp.ask("EHLO client.test");
    let login = BASE64_STANDARD.encode(format!("\0{USER}\0{PASSWORD}"));
    assert!(smtp.ask(&format!("AUTH PLAIN {login}")).starts_with("235"));
    smtp
}

fn submit(smtp: &mut Session, recipients: &[&str]) {
    let mut commands = vec![format!("MAIL FROM:<{USER}>")];
    commands.extend(recipients.iter().map(|to| format!("RCPT TO:<{to}>")));
    commands.push("DATA".to_owned());
    commands.push(format!("Subject: {}\r\n\r\nx\r\n.", recipients[0]));
    for command in commands {
        let reply = smtp.ask(&command);
        assert!(reply.starts_with(['2', '3']), "{command}: {reply}");
    }
}

fn expect_json(node: &Node, command: &str, pointer: &str, expected: Value) {
    let arguments: Vec<&str> = command.split(' ').chain(["--json"]).collect();
    wait_until(TIMEOUT, command, || {
        let shown = node.json(&arguments)?;
        let is_expected = shown.pointer(pointer) == Some(&expected);
        is_expected.then_some(()).ok_or(shown.to_string())
    })
    .unwrap();
}

#[test]
fn status_reports_a_throttling_provider() {
    let (sink, mut machines) = (Sink::start(), Machines::new(1));
    machines.nodes[0].configure(&failing_dns());
    machines.nodes[0].configure(&format!(
        "[[outgoing.route]]\ndomain = \"*\"\nhost = \"127.0.0.1\"\nport = {}\n",
        sink.port
    ));
    machines.start(1);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "a.test"]);
    let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    submit(&mut log_in(node), &["throttled@x.test"]);
    wait_until(TIMEOUT, "the status reports the pause", || {
        let status = node.run(&["status"]).1;
        let is_reported = status.contains("is throttling mail") && status.contains("4.7.28");
        is_reported.then_some(()).ok_or(status)
    })
    .unwrap();
}

#[test]
fn outbound_spike_is_held_and_per_sender_limits_and_relay_hosts_apply() {
    let (default, own) = (Sink::start(), Sink::start());
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    for domain in ["*", "partner.test"] {
        machines.nodes[0].configure(&format!(
            "[[outgoing.route]]\ndomain = \"{domain}\"\nhost = \"127.0.0.1\"\nport = {}\n",
            default.port
        ));
    }
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    done("domain add a.test");
    done("account add bob@a.test --no-password");
    let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    let mut smtp = log_in(node);

    done("sending limits --site --hold-recipients 2");
    submit(&mut smtp, &["a@x.test", "b@x.test", "c@y.test"]);
    expect_json(node, "queue holds", "/holds/0/cause", json!("spike"));
    submit(&mut smtp, &["d@x.test", "bob@a.test"]);
    expect_json(node, "queue summary", "/senders/top/0/held", json!(3));
    expect_json(node, "account show bob@a.test", "/usage/messages", json!(1));
    assert!(done("queue summary").contains(USER));
    let status = node.run(&["status"]).1;
    assert!(status.contains("ann@a.test is on hold"), "{status}");
    let refusal = node.refused(&["queue", "release", "--account", USER]);
    let advice = format!("queue release --account {USER} --ongoing");
    assert!(refusal.contains(&advice), "{refusal}");
    default.expect(&[]);

    let said = done("queue release --ongoing --account <Ann@a.test>");
    assert!(said.contains("Released 3 queued jobs"), "{said}");
    submit(&mut smtp, &["e@x.test"]);
    let mut sent = vec!["a@x.test", "b@x.test", "c@y.test", "d@x.test", "e@x.test"];
    default.expect(&sent);
    expect_json(node, "queue summary", "/jobs", json!(0));

    assert!(done("queue hold --ongoing --account ann@a.test").contains("is on hold"));
    submit(&mut smtp, &["spam@x.test"]);
    done("account forward set ann@a.test fwd@x.test");
    submit(&mut smtp, &[USER]);
    done("account forward off ann@a.test");
    let said = done("queue release --ongoing --account ann@a.test --delete --yes");
    assert!(said.contains("Deleted 1 queued job."), "{said}");
    assert!(said.contains("Kept 1 queued job on hold"), "{said}");
    expect_json(node, "queue summary", "/senders/top/0/held", json!(1));
    done("queue release --account ann@a.test");
    sent.push("fwd@x.test");
    default.expect(&sent);

    done("queue hold --ongoing --account ann@a.test");
    submit(&mut smtp, &["f@x.test", "g@partner.test"]);
    done(&format!("sending relay set a.test 127.0.0.1:{}", own.port));
    done("queue release --ongoing --account ann@a.test");
    own.expect(&["f@x.test"]);
    sent.push("g@partner.test");
    default.expect(&sent);

    // A hold on one job outlasts the account's, even if it comes later.
    done("queue hold --ongoing --account ann@a.test");
    submit(&mut smtp, &["suspect@x.test"]);
    let held = node.json(&["queue", "list", "--state", "held", "--json"]).unwrap();
    let id = held["queued"][0]["id"].as_str().unwrap();
    done(&format!("queue hold {id}"));
    let said = done(&format!("queue release --account {USER} --ongoing"));
    assert!(said.contains("1 job stays held"), "{said}");
    done(&format!("queue delete {id} --yes"));

    // Quarantined mail outlasts an account's hold, whichever came first.
    done("rule add --origin submitted --recipient @q.test --action hold");
    submit(&mut smtp, &["before@q.test"]);
    done("queue hold --ongoing --account ann@a.test");
    submit(&mut smtp, &["after@q.test"]);
    for options in [" --ongoing", " --ongoing --delete --yes", ""] {
        let said = done(&format!("queue release --account {USER}{options}"));
        assert!(said.contains("2 jobs stay held for the reason"), "{said}");
    }
    expect_json(node, "queue summary", "/held", json!(2));
    done("queue delete --reason rule --yes");

    let (_, _, warned) = node.run(&["sending", "relay", "set", "typo@a.test", "127.0.0.1"]);
    assert!(warned.contains("neither an account nor an alias"), "{warned}");
    assert_eq!(node.run(&["sending", "limits", "--account", USER, "--messages", "0"]).0, 2);

    done("sending limits --account ann@a.test --recipients 1");
    assert!(smtp.ask("MAIL FROM:<ann@a.test>").starts_with("250"));
    smtp.ask("RCPT TO:<h@x.test>");
    let reply = smtp.ask("RCPT TO:<i@x.test>");
    assert!(reply.contains("limit of 1 recipients"), "{reply}");
    let show = "sending limits --account ann@a.test";
    expect_json(node, show, "/limits/recipients/set_by", json!("account"));
    // The count starts again if the hour ends during the test.
    let shown = node.json(&["sending", "limits", "--account", USER, "--json"]).unwrap();
    let count = shown["limits"]["messages"]["count"].as_u64();
    assert!(count.is_some_and(|count| count <= 9), "{shown}");
}

#[test]
#[ignore = "needs --long"]
fn status_reports_a_full_quarantine_until_its_advice_is_followed() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.nodes[0].configure("[outgoing]\nquarantine_size_max = \"1MB\"\n");
    machines.start(1);
    let node = &machines.nodes[0];
    let done = |line: &str| node.done(&line.split(' ').collect::<Vec<_>>());
    done("domain add a.test");
    let added = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(added.0, 0, "{added:?}");
    done("rule add --origin submitted --sender @a.test --action hold");
    // Each destination is a job, which counts as 16 KiB.
    let to = Vec::from_iter((0..70).map(|number| format!("x@d{number}.test")));
    submit(&mut log_in(node), &Vec::from_iter(to.iter().map(String::as_str)));
    let step = "queue delete --reason rule";
    let expect_advice = |is_expected: bool| {
        wait_until(TIMEOUT, "the quarantine is measured", || {
            let status = node.run(&["status"]).1;
            let words = Vec::from_iter(status.split_whitespace()).join(" ");
            (words.contains(step) == is_expected).then_some(()).ok_or(status)
        })
        .unwrap();
    };
    expect_advice(true);
    done(&format!("{step} --yes"));
    expect_advice(false);
}
