//! Replies that come too early, or have no meaning where they come.

use super::{
    transactions::{MAIL, pipelining},
    *,
};

/// Client in the middle of its text.
fn in_text() -> Rig {
    let mut rig = Rig::new(Plan { envelopes: Vec::new(), quits: false, ..smtp() }, usize::MAX);
    hold(&mut rig, &hello(&["x", "PIPELINING"]));
    rig.client.send_envelope(envelope(&["c@d.test"]), rig.now);
    rig.client.output_sent(rig.client.output().len(), rig.now);
    rig.client.receive(b"250 x\r\n250 x\r\n354 x\r\n", rig.now);
    rig.client.send_body(b"text", rig.now);
    rig
}

#[test]
fn an_early_yes_is_no_yes() {
    let mut rig = in_text();
    rig.receive(b"250 2.0.0 stored\r\n");
    let end = "unexpected reply to nothing from the remote host: 250 2.0.0 stored";
    assert_eq!(rig.told, [format!("not sent: {end}"), format!("closed: {end}")]);
    // Nor one that came with the reply to DATA.
    let mut rig = Rig::new(smtp(), usize::MAX);
    let script = pipelining() + MAIL + "C: RCPT TO:<c@d.test>\nC: DATA\nS: 250 x\nS: 250 x";
    hold(&mut rig, &script);
    rig.receive(b"354 go\r\n250 2.0.0 stored\r\n");
    assert_eq!(rig.told[0], format!("not sent: {end}"));
}

#[test]
fn an_answer_to_what_was_not_written_is_none() {
    // All at once, like an attacker who cannot read the client's commands.
    let mut rig = Rig::new(smtp(), usize::MAX);
    rig.client.receive(b"220 x\r\n250 x\r\n", rig.now);
    rig.pump();
    let end = "closed: unexpected reply to nothing from the remote host: 250 x";
    assert_eq!(rig.told, [end]);
    // The end of the message is in the output, but not completely written.
    for (extension, sent) in [("X", 0), ("X", 2), ("CHUNKING", 0), ("CHUNKING", 15)] {
        let mut rig = Rig::new(Plan { envelopes: Vec::new(), quits: false, ..smtp() }, usize::MAX);
        hold(&mut rig, &hello(&["x", extension]));
        rig.client.send_envelope(envelope(&["c@d.test"]), rig.now);
        while rig.client.next_step() != SmtpClientAction::NeedBody {
            rig.client.output_sent(rig.client.output().len(), rig.now);
            let reply =
                if rig.client.pending == [(SentCommand::Data, rig.client.output.end_offset())] {
                    "354 x\r\n"
                } else {
                    "250 x\r\n"
                };
            rig.client.receive(reply.as_bytes(), rig.now);
        }
        rig.client.send_body(b"text\r\n", rig.now);
        rig.client.finish_body(rig.now);
        rig.client.output_sent(rig.client.output().len(), rig.now);
        assert_eq!(rig.client.next_step(), SmtpClientAction::ReadyToCommit);
        rig.client.commit(rig.now);
        rig.client.output_sent(sent, rig.now);
        rig.receive(b"250 2.0.0 stored\r\n");
        assert!(rig.told[0].starts_with("unknown: unexpected reply"), "{:?}", rig.told);
    }
}

#[test]
fn an_early_no_is_a_no() {
    let mut rig = in_text();
    rig.receive(b"552 5.3.4 too big\r\n");
    assert_eq!(
        rig.told,
        [
            "refused at DATA: 552 5.3.4 too big",
            "closed: the remote host rejected the message before the end of data: 552 5.3.4 too big"
        ]
    );
    // Text that the caller still provides is dropped.
    rig.client.send_body(b"more", rig.now);
    rig.client.finish_body(rig.now);
    assert!(rig.client.output().is_empty());
}

#[test]
fn replies_that_mean_nothing_end_the_connection() {
    for (script, reply) in [
        (MAIL.to_owned(), "354 x"),
        (MAIL.to_owned() + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\n", "250 x"),
        (MAIL.to_owned() + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\n", "334 x"),
    ] {
        let told = converse(&smtp(), &format!("{}{script}S: {reply}", hello(&["x"])));
        assert!(told[0].starts_with("not sent: ") && told[0].ends_with(reply), "{told:?}");
    }
    let told = converse(&smtp(), &(hello(&["x"]) + MAIL + "S: 250-x\nS: 251 x"));
    assert_eq!(told[0], "not sent: the remote host's multiline reply has inconsistent codes");
    let text = MAIL.to_owned()
        + "S: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nC: DATA\nS: 354 x\nC: hi\nC: ..\nC: .\n";
    let told = converse(&smtp(), &format!("{}{text}S: hm", hello(&["x"])));
    assert_eq!(told[0], "unknown: the remote host's reply does not begin with a reply code");
}

#[test]
fn a_connection_that_ended_meanwhile_sends_nothing() {
    let mut rig = Rig::new(Plan { envelopes: Vec::new(), quits: false, ..smtp() }, usize::MAX);
    hold(&mut rig, &hello(&["x"]));
    assert_eq!(rig.client.next_step(), SmtpClientAction::Ready);
    rig.client.connection_lost();
    rig.client.send_envelope(envelope(&["c@d.test"]), rig.now);
    rig.pump();
    assert_eq!(rig.told, ["not sent: the connection was lost", "closed: the connection was lost"]);
}
