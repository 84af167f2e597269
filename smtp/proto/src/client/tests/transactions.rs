//! Messages that are accepted, refused, deferred or abandoned.

use super::{chunking::in_chunks, *};

pub(super) const MAIL: &str = "C: MAIL FROM:<a@b.test>\n";
pub(super) const STORED: &str = "delivered: 250 2.0.0 stored";
const OVER: &str = "closed: the session has ended";

fn three() -> Plan {
    Plan { envelopes: vec![envelope(&["c@d.test", "e@d.test", "f@g.test"])], ..smtp() }
}

pub(super) fn pipelining() -> String {
    hello(&["mx.test", "PIPELINING"])
}

/// MAIL, three recipients and DATA in one group.
fn group() -> String {
    pipelining()
        + MAIL
        + "C: RCPT TO:<c@d.test>\nC: RCPT TO:<e@d.test>\nC: RCPT TO:<f@g.test>\nC: DATA\n"
}

#[test]
fn one_command_after_the_other() {
    let script = hello(&["mx.test", "SIZE 1000", "8BITMIME"])
        + "C: MAIL FROM:<a@b.test> SIZE=7
         S: 250 2.1.0 ok
         C: RCPT TO:<c@d.test>
         S: 250 2.1.5 ok
         C: DATA
         S: 354 go
         C: hi
         C: ..
         C: .
         S: 250 2.0.0 stored
         C: QUIT
         S: 221 bye";
    assert_eq!(converse(&smtp(), &script), [STORED, OVER]);
}

#[test]
fn in_groups() {
    let script = group()
        + "S: 250 ok
         S: 250 ok
         S: 550 5.1.1 nobody
         S: 451 4.2.0 later
         S: 354 go
         C: hi
         C: ..
         C: .
         S: 250 2.0.0 stored
         C: QUIT";
    let told = converse(&three(), &script);
    assert_eq!(
        told,
        [STORED, "refused at RCPT TO: 550 5.1.1 nobody", "deferred at RCPT TO: 451 4.2.0 later"]
    );
}

#[test]
fn a_group_is_bounded() {
    let to: Vec<String> = (0..100).map(|n| format!("u{n}@d.test")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let mut rig = Rig::new(Plan { envelopes: vec![envelope(&to)], ..smtp() }, usize::MAX);
    rig.pump();
    rig.receive(b"220 x\r\n");
    rig.written.clear();
    rig.receive(b"250-x\r\n250 PIPELINING\r\n");
    for answered in 0..=100 {
        let said = rig.written.iter().filter(|byte| **byte == b'\n').count();
        let all = 1 + 100 + 1;
        assert_eq!(said, all.min(limits::PIPELINE_MAX + answered));
        rig.receive(b"250 ok\r\n");
    }
    rig.receive(b"354 go\r\n");
    rig.receive(b"250 stored\r\n");
    assert_eq!(rig.told.iter().filter(|told| *told == "delivered: 250 stored").count(), 100);
}

#[test]
fn a_lone_dot_ends_data_for_nobody() {
    let script = group()
        + "S: 250 ok
         S: 550 a
         S: 550 b
         S: 550 c
         S: 354 go
         C: .
         S: 554 5.5.1 no valid recipients
         C: QUIT";
    let told = converse(&three(), &script);
    assert_eq!(
        told,
        ["refused at RCPT TO: 550 a", "refused at RCPT TO: 550 b", "refused at RCPT TO: 550 c"]
    );
}

#[test]
fn a_refused_sender_is_everybodys_answer() {
    let no = "refused at MAIL FROM: 550 5.7.1 not you";
    let answers = "S: 550 5.7.1 not you\nS: 503 x\nS: 250 x\nS: 503 x\n";
    let told = converse(&three(), &(group() + answers + "S: 503 x\nC: QUIT"));
    assert_eq!(told, [no; 3]);
    // Even if the remote accepts recipients nevertheless, nothing is sent.
    let told = converse(&three(), &(group() + answers + "S: 354 go\nC: .\nS: 250 ok\nC: QUIT"));
    assert_eq!(told, [no; 3]);
    let told = converse(&three(), &(hello(&["x"]) + MAIL + "S: 550 5.7.1 not you\nC: QUIT"));
    assert_eq!(told, [no; 3]);
}

#[test]
fn refused_data_and_verdicts() {
    let accepted = group() + "S: 250 x\nS: 250 x\nS: 550 nobody\nS: 250 x\n";
    let nobody = "refused at RCPT TO: 550 nobody";
    let told = converse(&three(), &format!("{accepted}S: 451 4.3.0 later\nC: QUIT"));
    let later = "deferred at DATA: 451 4.3.0 later";
    assert_eq!(told, [later, nobody, later]);
    let text = "S: 354 go\nC: hi\nC: ..\nC: .\n";
    for (code, word) in [("452 4.3.1 full", "deferred"), ("554 5.6.0 spam", "refused")] {
        let told = converse(&three(), &format!("{accepted}{text}S: {code}\nC: QUIT"));
        let end = format!("{word} at the end of the message: {code}");
        assert_eq!(told, [end.as_str(), nobody, end.as_str()]);
    }
}

#[test]
fn too_many_recipients_go_in_the_next_transaction() {
    for too_many in ["452 too many", "452 4.5.3 too many", "552 too many", "552 5.5.3 too many"] {
        let answers = format!(
            "S: 250 x\nS: 250 x\nS: {too_many}\nS: {too_many}\nS: 354 go\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT"
        );
        let told = converse(&three(), &(group() + &answers));
        assert_eq!(told, [STORED, "next transaction", "next transaction"]);
    }
    // Without pipelining, the third is not even sent.
    let script = hello(&["x"])
        + MAIL
        + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: RCPT TO:<e@d.test>\nS: 452 x\nC: DATA\nS: 354 x\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&three(), &script), [STORED, "next transaction", "next transaction"]);
    // A reply that concerns one mailbox, or comes before any was accepted, has no special meaning.
    for (reply, outcome) in [
        ("452 4.2.2 full", "deferred at RCPT TO: 452 4.2.2 full"),
        ("552 5.2.2 full", "refused at RCPT TO: 552 5.2.2 full"),
    ] {
        let answers = format!(
            "S: 250 x\nS: 250 x\nS: {reply}\nS: 250 x\nS: 354 go\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT"
        );
        assert_eq!(converse(&three(), &(group() + &answers)), [STORED, outcome, STORED]);
    }
    let answers = "S: 250 x\nS: 452 x\nS: 552 5.5.3 x\nS: 552 x\nS: 503 x\nC: QUIT";
    let told = converse(&three(), &(group() + answers));
    assert_eq!(
        told,
        [
            "deferred at RCPT TO: 452 x",
            "deferred at RCPT TO: 552 5.5.3 x",
            "refused at RCPT TO: 552 x"
        ]
    );
}

#[test]
fn limits_are_kept() {
    let rest = "S: 250 x\nS: 250 x\nS: 250 x\nS: 354 go\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT\nS: 221 bye";
    let offers = |limit: &str| hello(&["x", "PIPELINING", limit]);
    let two = "C: RCPT TO:<c@d.test>\nC: RCPT TO:<e@d.test>\nC: DATA\n";
    for limit in ["LIMITS RCPTMAX=2", "LIMITS RCPTDOMAINMAX=1"] {
        let told = converse(&three(), &(offers(limit) + MAIL + two + rest));
        assert_eq!(told, [STORED, STORED, "next transaction", OVER]);
    }
    // The second message is never requested.
    let plan = Plan { envelopes: vec![envelope(&["c@d.test", "e@d.test"]); 2], ..smtp() };
    let told = converse(&plan, &(offers("LIMITS MAILMAX=1") + MAIL + two + rest));
    assert_eq!(told, [STORED, STORED, OVER]);
}

#[test]
fn what_the_remote_lacks_is_told_before_a_word() {
    let script = hello(&["x", "SIZE 6"]) + "C: QUIT";
    assert_eq!(converse(&smtp(), &script), ["impossible: Size { size_max: 6 }"]);
    let mut plan = smtp();
    plan.envelopes[0].require_tls = true;
    assert_eq!(
        converse(&plan, &(hello(&["x", "REQUIRETLS"]) + "C: QUIT")),
        ["impossible: RequireTls"]
    );
    // The UTF-8 in one address does not affect the other recipients.
    let plan = Plan { envelopes: vec![envelope(&["j\u{fc}@d.test", "c@d.test"])], ..smtp() };
    let one = "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\nS: 354 x\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT";
    let told = converse(&plan, &(hello(&["x"]) + MAIL + one));
    assert_eq!(told, ["impossible: SmtpUtf8", STORED]);
}

#[test]
fn require_tls_goes_under_verified_tls() {
    let mut plan = smtp();
    plan.envelopes[0].require_tls = true;
    plan.config.tls = ConnectionSecurity::Verified;
    let script =
        hello(&["x", "REQUIRETLS"]) + "C: MAIL FROM:<a@b.test> REQUIRETLS\nS: 550 x\nC: QUIT";
    assert_eq!(converse(&plan, &script), ["refused at MAIL FROM: 550 x"]);
    // RFC 8689 §5: a report is sent without it rather than not at all.
    plan.envelopes[0].reverse_path = ReversePath::Null;
    let report = "C: MAIL FROM:<>\nS: 550 x\nC: QUIT";
    assert_eq!(converse(&plan, &(hello(&["x"]) + report)), ["refused at MAIL FROM: 550 x"]);
    plan.config.tls = ConnectionSecurity::Unverified;
    assert_eq!(
        converse(&plan, &(hello(&["x", "REQUIRETLS"]) + report)),
        ["refused at MAIL FROM: 550 x"]
    );
}

#[test]
fn a_remote_with_dsn_answers_for_the_reports() {
    let script = hello(&["x", "DSN"])
        + MAIL
        + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\nS: 354 x\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&smtp(), &script), ["delivered with dsn: 250 2.0.0 stored"]);
}

#[test]
fn several_messages_on_one_connection() {
    let plan = Plan { envelopes: vec![envelope(&["c@d.test"]); 3], ..smtp() };
    let mail = format!("{MAIL}C: RCPT TO:<c@d.test>\nC: DATA\n");
    let script = pipelining()
        + &mail
        + "S: 250 x\nS: 250 x\nS: 354 x\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\n"
        + &mail
        + "S: 250 x\nS: 550 x\nS: 503 x\nC: RSET\n"
        + &mail
        + "S: 250 x\nS: 250 x\nS: 250 x\nS: 354 x\nC: hi\nC: ..\nC: .\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&plan, &script), [STORED, "refused at RCPT TO: 550 x", STORED]);
}

#[test]
fn given_up_before_data_the_connection_is_kept() {
    let mut rig =
        Rig::new(Plan { envelopes: vec![envelope(&["c@d.test"]); 2], ..smtp() }, usize::MAX);
    hold(&mut rig, &(hello(&["x"]) + MAIL));
    rig.client.abandon(rig.now);
    rig.pump();
    assert!(rig.told.is_empty(), "MAIL is to be answered first");
    hold(&mut rig, "S: 250 x\nC: RSET\nS: 250 x\nC: MAIL FROM:<a@b.test>");
    assert_eq!(rig.told, ["not sent: aborted by this server"]);
    // And once more, before MAIL is sent.
    hold(&mut rig, "S: 550 x\nC: QUIT");
    let again = Plan { envelopes: vec![envelope(&["c@d.test"]); 2], ..smtp() };
    let mut rig = Rig::new(again, usize::MAX);
    hold(&mut rig, &(hello(&["x"]) + MAIL + "S: 550 x\nC: RSET"));
    rig.client.abandon(rig.now);
    hold(&mut rig, "S: 250 x\nC: QUIT\nS: 221 bye");
    assert_eq!(rig.told[1..], ["not sent: aborted by this server", OVER]);
}

#[test]
fn given_up_at_the_lease_nothing_is_committed() {
    let given_up = ["not sent: aborted by this server", "closed: aborted by this server"];
    let plan = Plan { commit: Commit::Never, ..smtp() };
    let script = pipelining()
        + MAIL
        + "C: RCPT TO:<c@d.test>\nC: DATA\nS: 250 x\nS: 250 x\nS: 354 x\nC: hi\nC: ..";
    assert_eq!(converse(&plan, &script), given_up);
    // With BDAT no byte of a small message is sent yet, and the connection is still usable.
    let script = hello(&["x", "PIPELINING", "CHUNKING"])
        + MAIL
        + "C: RCPT TO:<c@d.test>\nS: 250 x\nS: 250 x\nC: QUIT";
    assert_eq!(converse(&plan, &script), given_up[..1]);
    let mut rig = in_chunks("PIPELINING", 1);
    rig.plan.commit = Commit::Never;
    rig.receive(b"250 x\r\n");
    assert_eq!(rig.told, given_up);
    assert!(memchr::memmem::find(&rig.written, b"LAST").is_none());
}

#[test]
fn lmtp_has_a_verdict_for_each() {
    let plan = Plan { envelopes: three().envelopes, ..lmtp() };
    let script = "S: 220 x
         C: LHLO out.test
         S: 250-x
         S: 250 PIPELINING
         C: MAIL FROM:<a@b.test>
         C: RCPT TO:<c@d.test>
         C: RCPT TO:<e@d.test>
         C: RCPT TO:<f@g.test>
         C: DATA
         S: 250 x
         S: 250 x
         S: 550 nobody
         S: 250 x
         S: 354 x
         C: hi
         C: ..
         C: .
         S: 250 2.0.0 stored\n";
    let end = "closed: the connection was lost";
    let told = converse(&plan, &format!("{script}S: 452 4.2.2 full\nC: QUIT\nX"));
    let full = "deferred at the end of the message: 452 4.2.2 full";
    assert_eq!(told, [STORED, "refused at RCPT TO: 550 nobody", full, OVER]);
    let told = converse(&plan, &format!("{script}X"));
    assert_eq!(
        told,
        [STORED, "refused at RCPT TO: 550 nobody", "unknown: the connection was lost", end]
    );
}

#[test]
fn service_closing_at_any_point() {
    let closes = "the remote host is closing the connection: 421 4.3.2 bye";
    let not_sent = [format!("not sent: {closes}"), format!("closed: {closes}")];
    let bye = "S: 421 4.3.2 bye";
    let upto = [
        hello(&["x"]) + MAIL,
        hello(&["x"]) + MAIL + "S: 250 x\nC: RCPT TO:<c@d.test>\n",
        hello(&["x"]) + MAIL + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\n",
    ];
    for script in upto {
        assert_eq!(converse(&smtp(), &format!("{script}{bye}")), not_sent, "{script}");
    }
    let text = hello(&["x"])
        + MAIL
        + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\nS: 354 x\nC: hi\nC: ..\nC: .\n";
    let told = converse(&smtp(), &format!("{text}{bye}"));
    assert_eq!(told, ["deferred at the end of the message: 421 4.3.2 bye", not_sent[1].as_str()]);
    // A reply to no command, while the connection waits for a message.
    let plan = Plan { envelopes: Vec::new(), quits: false, ..smtp() };
    assert_eq!(converse(&plan, &(hello(&["x"]) + bye)), [not_sent[1].as_str()]);
}
