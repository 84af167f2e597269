//! Messages that are sent in chunks (BDAT, RFC 3030).

use super::{
    transactions::{MAIL, STORED},
    *,
};
use crate::BodyType;

#[test]
fn chunks() {
    let offers = hello(&["x", "PIPELINING", "CHUNKING"]);
    let script = offers.clone()
        + MAIL
        + "C: RCPT TO:<c@d.test>\nS: 250 x\nS: 250 x\nc: BDAT 7 LAST\\r\\nhi\\r\\n.\\r\\n\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&smtp(), &script), [STORED]);
    // Without a recipient, no text is sent.
    let script = offers.clone() + MAIL + "C: RCPT TO:<c@d.test>\nS: 250 x\nS: 550 x\nC: QUIT";
    assert_eq!(converse(&smtp(), &script), ["refused at RCPT TO: 550 x"]);
    let mut plan = Plan { text: Vec::new(), ..smtp() };
    let script = offers
        + MAIL
        + "C: RCPT TO:<c@d.test>\nS: 250 x\nS: 250 x\nC: BDAT 0 LAST\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&plan, &script), [STORED]);
    plan.config.chunking = false;
    plan.envelopes[0].body = BodyType::BinaryMime;
    plan.text = b"\n.\r".to_vec();
    let script = hello(&["x", "CHUNKING", "BINARYMIME"])
        + "C: MAIL FROM:<a@b.test> BODY=BINARYMIME\nS: 250 x\nC: RCPT TO:<c@d.test>\nS: 250 x\nc: BDAT 3 LAST\\r\\n\\n.\\r\nS: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&plan, &script), [STORED]);
}

/// Client that was asked for text for several BDATs, after `count` pieces of 64 KiB.
pub(super) fn in_chunks(extension: &str, count: usize) -> Rig {
    let plan = Plan { text: vec![b'x'; count * limits::CHUNK_LEN + 1], ..smtp() };
    let mut rig = Rig::new(plan, limits::CHUNK_LEN);
    rig.pump();
    rig.receive(b"220 x\r\n");
    rig.receive(format!("250-x\r\n250-{extension}\r\n250 CHUNKING\r\n").as_bytes());
    rig.receive(b"250 x\r\n");
    rig.receive(b"250 x\r\n");
    rig
}

fn bdats(rig: &Rig) -> usize {
    memchr::memmem::find_iter(&rig.written, b"BDAT ").count()
}

#[test]
fn chunks_are_answered_one_by_one() {
    for (extension, window) in [("PIPELINING", limits::CHUNKS_MAX), ("X", 1)] {
        let mut rig = in_chunks(extension, 4);
        for answered in 0..4 {
            assert_eq!(bdats(&rig), 4.min(answered + window), "{extension}");
            assert_eq!(rig.committed, 0, "not before each is answered");
            rig.receive(b"250 x\r\n");
        }
        assert_eq!((bdats(&rig), rig.committed), (5, 1));
        assert!(rig.written.ends_with(b"BDAT 3 LAST\r\nx\r\n"));
        rig.receive(b"250 2.0.0 stored\r\n");
        assert_eq!(rig.told, [STORED]);
    }
}

#[test]
fn a_refused_chunk_ends_the_transaction_and_not_the_connection() {
    let mut rig = in_chunks("PIPELINING", 4);
    rig.plan.envelopes.push(envelope(&["c@d.test"]));
    rig.receive(b"552 5.3.4 too big\r\n");
    assert_eq!(rig.told, Vec::<String>::new(), "one answer is due");
    rig.written.clear();
    rig.receive(b"503 5.5.1 what?\r\n");
    assert_eq!(rig.told, ["refused at BDAT: 552 5.3.4 too big"]);
    assert!(rig.written.starts_with(b"RSET\r\nMAIL "), "{}", rig.written.escape_ascii());
    assert_eq!(rig.committed, 0);
}

#[test]
fn a_refused_end_in_chunks_is_followed_by_rset() {
    let plan = Plan { envelopes: vec![envelope(&["c@d.test"]); 2], ..smtp() };
    let mail = format!(
        "{MAIL}C: RCPT TO:<c@d.test>\nS: 250 x\nS: 250 x\nc: BDAT 7 LAST\\r\\nhi\\r\\n.\\r\\n\n"
    );
    let script = hello(&["x", "PIPELINING", "CHUNKING"])
        + &mail
        + "S: 554 no\nC: RSET\n"
        + &mail.replacen("S: 250 x", "S: 250 x\nS: 250 x", 1)
        + "S: 250 2.0.0 stored\nC: QUIT";
    assert_eq!(converse(&plan, &script), ["refused at the end of the message: 554 no", STORED]);
}
