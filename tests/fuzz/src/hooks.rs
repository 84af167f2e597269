//! Answers of a site's filters: a milter that sends anything at any time, and an rspamd that
//! answers anything.

use bytes::Bytes;
use mailrook_hooks::{
    HookClientInfo, MailFrom, RcptTo,
    fuzzing::{
        EditableMessage, HookVerdict, MilterSession, MilterStep, MilterVerdict, apply, parse_reply,
    },
};
use mailrook_types::{Address, Domain, ReversePath};

use crate::{
    Target,
    choices::{Choices, pieces},
};

pub(crate) const FILTER_ANSWERS: Target = Target {
    name: "filter_answers",
    run: filter_answers,
    seeds: || {
        let packet = |letter: u8, data: &[u8]| {
            let length = u32::try_from(data.len() + 1).expect("a short packet");
            [&length.to_be_bytes()[..], &[letter], data].concat()
        };
        let agreed = |steps: u32| {
            let numbers = [6, 0x1ff, steps].map(u32::to_be_bytes).concat();
            packet(b'O', &numbers)
        };
        let go_on = packet(b'c', b"").repeat(9);
        let changes = [
            packet(b'h', b"X-A\0one\ntwo\0"),
            packet(b'i', b"\0\0\0\x01X-B\0b\0"),
            packet(b'm', b"\0\0\0\x01Subject\0\0"),
            packet(b'm', b"\0\0\0\x01To\0z\0"),
            packet(b'b', b"new body"),
            packet(b'+', b"<e@f.test>\0"),
            packet(b'e', b"<>\0"),
            packet(b'q', b"odd\0"),
            packet(b'a', b""),
        ]
        .concat();
        let refusal = packet(b'y', b"550-5.7.1 a\r\n550 5.7.1 b\0");
        let json = br#"{"action":"add header","score":7.5,"required_score":15,"symbols":{"A":{"score":5}},"subject":"x",
            "dkim-signature":["a","b"],"messages":{"smtp_message":"x"},"milter":{"remove_headers":{"Subject":-1},
            "add_headers":{"X":[{"value":"a\nb","order":1},"c"]},"add_rcpt":["a@b.test"],"reject":"discard"}}"#;
        vec![
            [&[0, 1][..], &agreed(0), &go_on, &changes].concat(),
            [&[0, 1][..], &agreed(0), &refusal].concat(),
            [&[0, 1][..], &agreed(0x1f_ffff), &changes].concat(),
            [&[1, 1][..], json].concat(),
        ]
    },
    dictionary: &[
        b"\0\0\0\x01c",
        b"\0\0\0\x01a",
        b"\0\0\0\x01p",
        b"\0\0\0\x01s",
        b"\0\0\0\x01r",
        b"\0\0\0\x06h",
        b"\0",
        b"\r\n",
        b"\n",
        b": ",
        b"%%",
        b"\"action\":\"reject\"",
        b"\"no action\"",
        b"\"rewrite subject\"",
        b"\"order\":-1",
        b"{}",
        b"[]",
    ],
    len_max: 2_000,
    rounds: 60_000,
};

const LETTER: &[u8] = b"To: c\r\nSubject: x\r\n y\r\nSubject: z\r\n\r\nbody\r\n";

/// Handles the input as a filter's answers about a message.
///
/// # Panics
/// If the result depends on how the input is cut, or a change affects other parts of the message.
pub fn filter_answers(input: &[u8]) {
    let mut choices = Choices::new(input);
    let (kind, seed) = (choices.byte(), choices.byte());
    let said = choices.rest();
    if kind & 1 == 1 {
        if let Ok(HookVerdict::Pass { changed, .. }) = parse_reply(said) {
            check(&apply(letter(), changed));
        }
        return;
    }
    let whole = converse(said, None);
    assert_eq!(converse(said, Some(seed)), whole, "the cuts matter");
}

fn letter() -> EditableMessage {
    EditableMessage::parse(&Bytes::from_static(LETTER)).expect("a short header")
}

/// Checks that a changed message still parses to its fields and body.
fn check(message: &EditableMessage) {
    let read = EditableMessage::parse(&message.octets());
    assert_eq!(read.as_ref(), Some(message));
}

/// Runs a session with a filter; returns the events and the number of bytes written.
fn converse(said: &[u8], cut: Option<u8>) -> (Vec<String>, usize) {
    let address = Address::parse("a@b.test").expect("an address");
    let client = HookClientInfo {
        ip: None,
        port: 0,
        name: None,
        helo: "x".into(),
        tls: None,
        user: None,
        hostname: Domain::parse("mx.test").expect("a domain's name"),
    };
    let sender = MailFrom { reverse_path: ReversePath::Null, parameters: Vec::new() };
    let recipient = RcptTo { address, parameters: Vec::new() };
    let mut session = MilterSession::new(client.clone(), 100);
    let mut said = match cut {
        Some(seed) => pieces(said, seed),
        None => vec![said],
    }
    .into_iter();
    let (mut heard, mut written) = (Vec::new(), 0);
    for _ in 0..2 {
        for step in 0..3 {
            match step {
                0 => session.mail(&client, sender.clone()),
                1 => session.rcpt(recipient.clone()),
                _ => session.message("id", letter()),
            }
            loop {
                match session.step() {
                    Ok(MilterStep::Write) => {
                        written += session.output().len();
                        session.output().clear();
                    }
                    Ok(MilterStep::Read) => match said.next() {
                        Some(piece) => session.input().extend_from_slice(piece),
                        None => return (heard, written),
                    },
                    Ok(MilterStep::Done(answer)) => {
                        heard.push(format!("{answer:?}"));
                        if let MilterVerdict::Changed(changed) = answer {
                            check(&apply(letter(), *changed));
                        }
                        break;
                    }
                    Err(error) => {
                        heard.push(error.to_string());
                        return (heard, written);
                    }
                }
            }
        }
    }
    (heard, written)
}
