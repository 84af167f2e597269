//! Milter sessions packet by packet. `M:` is the mail server, `F:` the filter, and `\0` a NUL.

use mailrook_smtp_proto::NotifyParameter;
use mailrook_types::{Address, Domain};

use super::*;
use crate::envelope::HookTlsInfo;

fn client() -> HookClientInfo {
    HookClientInfo {
        ip: Some("192.0.2.1".parse().unwrap()),
        port: 4321,
        name: Some("client.test".into()),
        helo: "hello.test".into(),
        tls: Some(HookTlsInfo { version: "TLSv1.3".into(), cipher: "X".into() }),
        user: None,
        hostname: Domain::parse("mx.test").unwrap(),
    }
}

fn sender() -> MailFrom {
    MailFrom {
        reverse_path: ReversePath::Address(Address::parse("a@b.test").unwrap()),
        parameters: vec!["SIZE=10".into()],
    }
}

fn recipient() -> RcptTo {
    RcptTo { address: Address::parse("c@d.test").unwrap(), parameters: Vec::new() }
}

fn letter(body: &str) -> EditableMessage {
    let text = format!("From: a\r\nSubject:x\r\n y\r\n\r\n{body}");
    EditableMessage::parse(&text.into()).unwrap()
}

/// Packets of both sides, without macros.
struct Talk {
    session: MilterSession,
    log: Vec<String>,
    answers: Vec<(u8, Vec<u8>)>,
}

/// Session with a milter that has these protocol flags and replies in this order, and then with "continue".
fn talk(steps: u32, answers: &[(u8, &[u8])]) -> Talk {
    let options = [6u32, 0x1ff, steps].map(u32::to_be_bytes).concat();
    let mut all = vec![(b'O', options)];
    all.extend(answers.iter().map(|(letter, data)| (*letter, data.to_vec())));
    all.reverse();
    Talk { session: MilterSession::new(client(), 1_000), log: Vec::new(), answers: all }
}

impl Talk {
    /// Runs until the verdict. Each command that expects a reply gets the next one.
    fn go(&mut self) -> Result<MilterVerdict, MilterProtocolError> {
        loop {
            match self.session.step()? {
                MilterStep::Write => self.note_output(),
                MilterStep::Read => {
                    let (letter, data) = self.answers.pop().unwrap_or((b'c', Vec::new()));
                    let mut packet = Vec::new();
                    packet::write(&mut packet, letter, &[&data]);
                    // One octet at a time: incomplete packets must not be read.
                    let (last, first) = packet.split_last().unwrap();
                    for octet in first {
                        self.session.input().extend_from_slice(&[*octet]);
                        assert_eq!(self.session.step()?, MilterStep::Read);
                    }
                    self.session.input().extend_from_slice(&[*last]);
                }
                MilterStep::Done(answer) => return Ok(answer),
            }
        }
    }

    fn note_output(&mut self) {
        let mut output = BytesMut::from(&self.session.output()[..]);
        self.session.output().clear();
        while let Some((letter, data)) = packet::read(&mut output).unwrap() {
            if letter != b'D' && letter != b'O' {
                let data = String::from_utf8_lossy(&data).replace('\0', "|");
                self.log.push(format!("{}{data}", char::from(letter)));
            }
        }
        assert!(output.is_empty(), "half a packet");
    }

    fn mail(&mut self) -> Result<MilterVerdict, MilterProtocolError> {
        self.session.mail(&client(), sender());
        self.go()
    }

    fn message(&mut self, body: &str) -> Result<MilterVerdict, MilterProtocolError> {
        self.session.message("id1", letter(body));
        self.go()
    }

    fn said(&mut self) -> Vec<String> {
        mem::take(&mut self.log)
    }
}

#[test]
fn what_is_to_be_dropped_is_dropped_once_it_has_come() {
    // Reply to MAIL, after those to the connection and the greeting.
    let mut talk = talk(0, &[(b'c', b""), (b'c', b""), (b'd', b"")]);
    assert_eq!(talk.mail(), Ok(MilterVerdict::Discard));
    assert_eq!(talk.message("body"), Ok(MilterVerdict::Discard));
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.message("body"), Ok(MilterVerdict::Pass));
}

#[test]
fn tells_everything_in_order() {
    let mut talk = talk(0, &[]);
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    talk.session.rcpt(recipient());
    assert_eq!(talk.go(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.message("body\r\n"), Ok(MilterVerdict::Pass));
    assert_eq!(
        talk.said(),
        [
            // Port 4321 is 0x10e1, which is not valid text.
            "Cclient.test|4\u{10}\u{fffd}192.0.2.1|",
            "Hhello.test|",
            "M<a@b.test>|SIZE=10|",
            "R<c@d.test>|",
            "T",
            "LFrom|a|",
            "LSubject|x\n y|",
            "N",
            "Bbody\r\n",
            "E"
        ]
    );
    // The next message on the connection starts with MAIL, and an unfinished one is aborted first.
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.said(), ["M<a@b.test>|SIZE=10|", "A", "M<a@b.test>|SIZE=10|"]);
    let mut anew = client();
    anew.helo = "other.test".into();
    talk.session.mail(&anew, sender());
    assert_eq!(talk.go(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.said()[..2], ["A", "Hother.test|"]);
}

#[test]
fn leaves_out_what_a_filter_does_not_want() {
    // No connect, hello, headers or end of header; no replies to body, MAIL and DATA.
    let mut talk = talk(0x1 | 0x2 | 0x20 | 0x40 | 0x80000 | 0x4000 | 0x10000, &[]);
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    let body = "x".repeat(CHUNK_BYTES + 1);
    assert_eq!(talk.message(&body), Ok(MilterVerdict::Pass));
    let said: Vec<String> = talk.said().iter().map(|said| said[..1].into()).collect();
    assert_eq!(said, ["M", "T", "B", "B", "E"]);
}

#[test]
fn macros_go_with_their_commands() {
    let mut session = MilterSession::new(client(), 0);
    let chosen = [
        &[6u32, 0x100, 0].map(u32::to_be_bytes).concat()[..],
        b"\0\0\0\x02{mail_addr} j {unknown}\0",
    ]
    .concat();
    session.mail(&client(), sender());
    assert_eq!(session.step(), Ok(MilterStep::Write));
    session.output().clear();
    packet::write(session.output(), b'O', &[&chosen]);
    let answer = mem::take(session.output());
    session.input().extend_from_slice(&answer);
    let mut macros = Vec::new();
    while session.step() == Ok(MilterStep::Write) {
        let mut output = BytesMut::from(&session.output()[..]);
        session.output().clear();
        while let Some((letter, data)) = packet::read(&mut output).unwrap() {
            if letter == b'D' {
                macros.push(String::from_utf8_lossy(&data).replace('\0', "|"));
            }
        }
        session.input().extend_from_slice(b"\0\0\0\x01c");
    }
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        macros,
        [
            format!(
                "Cj|mx.test|{{daemon_name}}|mailrook|v|Mailrook {version}|_|client.test [192.0.2.1]|{{client_addr}}|192.0.2.1|\
                 {{client_name}}|client.test|{{client_port}}|4321|"
            ),
            "H{tls_version}|TLSv1.3|{cipher}|X|".to_owned(),
            "M{mail_addr}|a@b.test|j|mx.test|".to_owned(),
        ]
    );
}

#[test]
fn refusals_hold_as_long_as_they_should() {
    let refusal = |text: &str| MilterVerdict::Refuse(crate::reply::parse(text.as_bytes()).unwrap());
    // At the connection: applies to all of its mail.
    let mut gone = talk(0, &[(b'y', b"550 5.7.1 no\0")]);
    assert_eq!(gone.mail(), Ok(refusal("550 5.7.1 no")));
    gone.said();
    assert_eq!(gone.mail(), Ok(refusal("550 5.7.1 no")));
    assert_eq!(gone.said(), [""; 0]);
    // At MAIL: applies to this message.
    let mut once = talk(0, &[(b'c', b""), (b'c', b""), (b't', b"")]);
    assert_eq!(once.mail(), Ok(MilterVerdict::Refuse(crate::reply::try_again_later())));
    assert_eq!(once.mail(), Ok(MilterVerdict::Pass));
    // At a header field: the rest is not sent.
    let mut half = talk(0, &[(b'c', b""), (b'c', b""), (b'c', b""), (b'c', b""), (b'r', b"")]);
    assert_eq!(half.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(half.message(""), Ok(MilterVerdict::Refuse(crate::reply::rejected())));
    assert_eq!(half.said().last().unwrap(), "LFrom|a|");
}

#[test]
fn an_accepted_message_is_told_no_further() {
    let mut talk = talk(0, &[(b'c', b""), (b'c', b""), (b'a', b"")]);
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.message(""), Ok(MilterVerdict::Pass));
    assert_eq!(talk.said().last().unwrap(), "M<a@b.test>|SIZE=10|");
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(talk.message(""), Ok(MilterVerdict::Pass));
    assert_eq!(talk.said().last().unwrap(), "E");
    let mut all = self::talk(0, &[(b'a', b"")]);
    assert_eq!((all.mail(), all.message("")), (Ok(MilterVerdict::Pass), Ok(MilterVerdict::Pass)));
    all.said();
    assert_eq!(all.mail(), Ok(MilterVerdict::Pass));
    assert_eq!(all.said(), [""; 0]);
}

/// Replies up to the end of the header, followed by these.
fn at_the_end(answers: &[(u8, &[u8])]) -> Talk {
    let mut all: Vec<(u8, &[u8])> = vec![(b'c', b""); 7];
    all.extend_from_slice(answers);
    talk(0, &all)
}

#[test]
fn changes_come_with_the_last_answer() {
    let mut talk = at_the_end(&[
        (b's', b""),
        (b'p', b""),
        (b'h', b"X-A\0one\ntwo\0"),
        (b'b', b"new "),
        (b'i', b"\0\0\0\x01X-B\0b\0"),
        (b'm', b"\0\0\0\x01From\0\0"),
        (b'm', b"\0\0\0\x01subject\0z\0"),
        (b'b', b"body"),
        (b'+', b"<e@f.test>\0"),
        (b'-', b"c@d.test\0"),
        (b'2', b"<g..g@mail_h.test>\0ORCPT=rfc822;x notify=NEVER\0"),
        (b'+', b"nobody\0"),
        (b'e', b"<>\0SIZE=1\0"),
        (b'q', b"odd\0"),
        (b'a', b""),
    ]);
    assert_eq!(talk.mail(), Ok(MilterVerdict::Pass));
    let body = "x".repeat(3 * CHUNK_BYTES);
    let Ok(MilterVerdict::Changed(changed)) = talk.message(&body) else { panic!() };
    let said = talk.said();
    // "Skip" has left out the rest of the body.
    assert_eq!(said.iter().filter(|said| said.starts_with('B')).count(), 1);
    let mut message = letter(&body);
    changed.edits.into_iter().for_each(|edit| message.apply(edit));
    assert_eq!(message.octets(), &b"X-B: b\r\nsubject: z\r\nX-A: one\r\n\ttwo\r\n\r\nnew body"[..]);
    let address = |text| Address::parse_lenient(text).unwrap();
    assert_eq!(
        changed.recipients,
        [
            RecipientChange::Add { address: address("e@f.test"), notify: None },
            RecipientChange::Remove(address("c@d.test")),
            RecipientChange::Add {
                address: address("g..g@mail_h.test"),
                notify: Some(NotifyParameter::default())
            }
        ]
    );
    assert_eq!(changed.reverse_path, Some(ReversePath::Null));
    assert_eq!(changed.quarantine.as_deref(), Some("odd"));
    assert_eq!(changed.unsupported, ["a recipient"]);
}

#[test]
fn a_filter_that_breaks_the_protocol_is_found_out() {
    use MilterProtocolError::*;
    let last = |answer: (u8, &[u8])| {
        let mut talk = at_the_end(&[(b'c', b""), answer]);
        talk.mail().unwrap();
        talk.message("body").unwrap_err()
    };
    assert_eq!(last((b'z', b"")), Unexpected('z'));
    assert_eq!(last((b's', b"")), Unexpected('s'));
    assert_eq!(last((b'c', b"x")), Malformed('c'));
    assert_eq!(last((b'h', b"X-A\0b")), Malformed('h'));
    assert_eq!(last((b'y', b"250 fine\0")), Malformed('y'));
    assert_eq!(last((b'b', &[b'x'; 1_001])), TooMuch);
    // Changes are only allowed at the end.
    let early = |answer: (u8, &[u8])| talk(0, &[answer]).mail().unwrap_err();
    assert_eq!(early((b'h', b"X-A\0b\0")), Unexpected('h'));
    assert_eq!(early((b'd', b"")), Unexpected('d'));
    for length in [0u32, u32::MAX] {
        let mut talk = talk(0, &[]);
        talk.session.mail(&client(), sender());
        assert_eq!(talk.session.step(), Ok(MilterStep::Write));
        talk.session.output().clear();
        talk.session.input().extend_from_slice(&length.to_be_bytes());
        assert_eq!(talk.session.step(), Err(Length(length as usize)));
    }
    let many: Vec<(u8, &[u8])> = vec![(b'h', b"X\0y\0"); EDITS_MAX + 2];
    let mut talk = at_the_end(&many);
    talk.mail().unwrap();
    assert_eq!(talk.message(""), Err(TooMuch));
}
