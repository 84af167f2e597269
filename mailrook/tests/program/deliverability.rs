//! Received DMARC and TLS reports, and DKIM key rotation.

use std::fs;

use mailrook_types::Timestamp;
use serde_json::json;

use crate::{
    by_hand::{Machines, Node},
    harness::{Session, failing_dns},
};

/// Starts a server whose first account, and so its postmaster, is `alice@example.test`.
pub fn start_server() -> Machines {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    node.until_ready();
    node.done(&["domain", "add", "example.test"]);
    node.done(&["account", "add", "alice@example.test", "--generate"]);
    machines
}

fn dmarc_report(domain: &str, reporter: &str) -> String {
    let row = |source, count, disposition, result| {
        format!(
            "<record><row><source_ip>{source}</source_ip><count>{count}</count>\r\n<policy_evaluated><disposition>{disposition}\
             </disposition><dkim>{result}</dkim><spf>fail</spf></policy_evaluated></row></record>\r\n"
        )
    };
    format!(
        "<feedback><report_metadata><org_name>{reporter}</org_name><report_id>1</report_id><date_range><begin>{}</begin>\
         </date_range></report_metadata>\r\n<policy_published><domain>{domain}</domain></policy_published>\r\n{}{}</feedback>",
        Timestamp::now().as_secs() - 3 * 86_400,
        row("192.0.2.1", 40, "none", "pass"),
        row("203.0.113.9", 2, "reject", "fail"),
    )
}

fn tls_report() -> String {
    let report = json!({
        "organization-name": "Sender",
        "date-range": {"start-datetime": Timestamp::now().rfc3339()},
        "policies": [{
            "policy": {"policy-type": "sts", "policy-domain": "example.test", "mx-host": ["mx.example.test"]},
            "summary": {"total-successful-session-count": 9, "total-failure-session-count": 4},
            "failure-details": [{"result-type": "certificate-expired", "receiving-mx-hostname": "mx.example.test", "failed-session-count": 4}],
        }],
    });
    report.to_string()
}

fn send(node: &Node, to: &str, report: &str) {
    let (mut smtp, _) = Session::open(node.port("smtp"));
    smtp.ask("EHLO client.test");
    let message = format!(
        "From: <reports@example.org>\r\nSubject: Report Domain: example.test\r\nContent-Type: text/xml\r\n\r\n{report}\r\n."
    );
    for line in ["MAIL FROM:<reports@example.org>", &format!("RCPT TO:<{to}>"), "DATA", &message] {
        let reply = smtp.ask(line);
        assert!(reply.starts_with(['2', '3']), "{line}: {reply}");
    }
    smtp.ask("QUIT");
}

/// Lines with single spaces between their words.
fn lines(text: &str) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().map(words).collect()
}

#[test]
fn received_dmarc_and_tls_reports_are_summarised_and_deduplicated() {
    let mut machines = start_server();
    let node = &mut machines.nodes[0];
    node.done(&["account", "add", "dmarc@example.test", "--generate"]);
    assert!(node.done(&["domain", "report", "dmarc"]).starts_with("No DMARC reports"));
    let first = dmarc_report("example.test", "One");
    send(node, "postmaster@example.test", &first);
    send(node, "postmaster@example.test", &dmarc_report("foreign.test", "One"));
    send(node, "dmarc@example.test", &dmarc_report("example.test", "Two"));
    assert_eq!(node.json(&["domain", "report", "dmarc", "--json"]).unwrap()["messages"], 42);

    let add = ["domain", "report", "mailbox", "add", "dmarc@example.test"];
    assert!(node.done(&add).starts_with("Added"));
    assert!(node.done(&add).contains("already"));
    let listed = lines(&node.done(&["domain", "report", "mailbox", "list"]));
    assert_eq!(listed[1..], ["alice@example.test no example.test", "dmarc@example.test yes"]);
    node.kill();
    node.serve();
    node.until_ready();
    send(node, "dmarc@example.test", &first);
    let summary = lines(&node.done(&["domain", "report", "dmarc", "Example.test."]));
    assert!(summary[0].ends_with(": 84 messages, of which 4 failed."), "{summary:#?}");
    let sources = [
        "example.test 203.0.113.9 4 4 0 0 0 4 One, Two",
        "example.test 192.0.2.1 80 0 0 80 0 0 One, Two",
    ];
    assert_eq!(summary[3..5], sources);
    assert!(summary[8].contains("foreign.test is not a local domain"), "{summary:#?}");
    let recent = node.json(&["domain", "report", "dmarc", "--since", "1d", "--json"]).unwrap();
    assert_eq!(recent["reports"], 0);

    let folder = tempfile::tempdir().unwrap();
    // The padding exceeds the size of a request.
    for (name, content) in
        [("a", first + &" ".repeat(3 << 20)), ("b", "?".to_owned()), ("c", tls_report())]
    {
        fs::write(folder.path().join(name), content).unwrap();
    }
    let (code, printed, _) =
        node.run(&["domain", "report", "import", folder.path().to_str().unwrap()]);
    let outcomes = [
        "a: already counted the DMARC report",
        "b: rejected: no report found",
        "c: added the TLS report",
    ];
    assert!(code == 1 && outcomes.iter().all(|outcome| printed.contains(outcome)), "{printed}");
    let summary = lines(&node.done(&["domain", "report", "tls"]));
    assert_eq!(summary[3], "example.test Sender sts mx.example.test 9 4");
    assert_eq!(summary[6], "example.test Sender mx.example.test certificate-expired 4");
}

#[test]
fn dkim_rotation_shows_the_records_to_publish() {
    let machines = start_server();
    let node = &machines.nodes[0];
    let rotate = |option: &[&str]| {
        node.done(&[&["domain", "dkim", "rotate", "example.test"], option].concat())
    };
    let list = || node.done(&["domain", "dkim", "list", "example.test"]);
    assert!(rotate(&["--every", "180d"]).contains("every 180 days"));
    assert_eq!(list().matches("every 180 days").count(), 2);

    assert_eq!(rotate(&["--now"]).matches(" IN TXT ").count(), 2);
    assert!(rotate(&["--now"]).starts_with("Nothing changed."));
    assert_eq!(list().matches("publish its record").count(), 2);
    let zone = node.done(&["domain", "dns", "example.test"]);
    assert_eq!(zone.matches("._domainkey.").count(), 4);
    assert!(zone.contains("activated automatically") && !zone.contains("dkim activate"), "{zone}");

    assert!(rotate(&["--off"]).contains("do not rotate"));
    assert_eq!(list().matches(" active ").count(), 2);
    assert!(!list().contains("publish"));
}
