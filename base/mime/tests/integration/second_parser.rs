//! Comparison with mail-parser, which has other authors: in generated messages both must find the same parts, texts, addresses,
//! subjects and dates. The messages are well-formed; each form in which the two differ by intent is left out, with its reason.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mail_parser::{AddressList, Mailbox, MessageParser, MessagePart, MessageRef, PartKind};
use mailrook_mime::{
    body_range, decode_header, decode_part_text, decode_transfer, parse_date, parse_structure,
    slice_range,
};
use mailrook_types::{BodyPart, Envelope, HeaderAddress, PartContent};
use proptest::{prelude::*, sample::select, test_runner::TestRunner};

/// Generated part of a message, from which its text is written.
#[derive(Clone, Debug)]
enum Part {
    Text { subtype: &'static str, charset: &'static str, encoding: &'static str, text: String },
    Image(Vec<u8>),
    Message(Box<Mail>),
    Multipart { subtype: &'static str, parts: Vec<Part> },
}

#[derive(Clone, Debug)]
struct Mail {
    /// Fields that envelopes are made of, each with its line end.
    fields: String,
    root: Part,
}

impl Mail {
    fn write(&self, boundaries: &mut usize, out: &mut Vec<u8>) {
        out.extend_from_slice(self.fields.as_bytes());
        out.extend_from_slice(b"MIME-Version: 1.0\r\n");
        self.root.write(boundaries, out);
    }
}

impl Part {
    fn write(&self, boundaries: &mut usize, out: &mut Vec<u8>) {
        match self {
            Part::Text { subtype, charset, encoding, text } => {
                let header = format!(
                    "Content-Type: text/{subtype}; charset={charset}\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n"
                );
                out.extend_from_slice(header.as_bytes());
                let bytes: Vec<u8> = match *charset {
                    "iso-8859-1" => text.chars().map(|c| c as u8).collect(),
                    _ => text.as_bytes().to_vec(),
                };
                match *encoding {
                    "base64" => out.extend(base64_lines(&bytes)),
                    "quoted-printable" => out.extend(quoted_printable(&bytes)),
                    _ => out.extend(bytes),
                }
            }
            Part::Image(bytes) => {
                out.extend_from_slice(
                    b"Content-Type: image/png\r\nContent-Transfer-Encoding: base64\r\nContent-Disposition: attachment; filename=\"a b.png\"\r\n\r\n",
                );
                out.extend(base64_lines(bytes));
            }
            Part::Message(mail) => {
                out.extend_from_slice(b"Content-Type: message/rfc822\r\n\r\n");
                mail.write(boundaries, out);
            }
            Part::Multipart { subtype, parts } => {
                *boundaries += 1;
                let boundary = format!("=_{boundaries}_=");
                let header =
                    format!("Content-Type: multipart/{subtype}; boundary=\"{boundary}\"\r\n\r\n");
                out.extend_from_slice(header.as_bytes());
                for part in parts {
                    out.extend_from_slice(format!("--{boundary}\r\n").as_bytes());
                    part.write(boundaries, out);
                    out.extend_from_slice(b"\r\n");
                }
                out.extend_from_slice(format!("--{boundary}--\r\n").as_bytes());
            }
        }
    }
}

fn base64_lines(bytes: &[u8]) -> Vec<u8> {
    let lines: Vec<String> = bytes.chunks(57).map(|line| STANDARD.encode(line)).collect();
    lines.join("\r\n").into_bytes()
}

fn quoted_printable(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for (at, byte) in bytes.iter().enumerate() {
        if at % 60 == 59 && !bytes[at..].starts_with(b"\n") {
            out.extend_from_slice(b"=\r\n");
        }
        match byte {
            b'\r' | b'\n' => out.push(*byte),
            b'!'..=b'~' if *byte != b'=' => out.push(*byte),
            byte => out.extend_from_slice(format!("={byte:02X}").as_bytes()),
        }
    }
    out
}

fn text(words: &'static [&'static str]) -> impl Strategy<Value = String> {
    proptest::collection::vec(select(words), 0..30).prop_map(|words| words.concat())
}

const ASCII: &[&str] = &[
    "word ",
    "two words",
    "\r\n",
    "\r\n\r\n",
    "--",
    "-- \r\n",
    "From me",
    ".",
    "=3D",
    "<b>",
    "&amp;",
    ": ",
];
const LATIN: &[&str] = &["word ", "\r\n", "ä", "Größe ", "é", "=", "--"];
const UNICODE: &[&str] = &["word ", "\r\n", "ä", "日本", "😀", " = ", "--", "e\u{301}"];

fn part() -> impl Strategy<Value = Part> {
    let text_of = |charset: &'static str, words, encodings: &'static [&'static str]| {
        let subtypes = select(&["plain", "html", "calendar"][..]);
        (subtypes, select(encodings), text(words)).prop_map(move |(subtype, encoding, text)| {
            Part::Text { subtype, charset, encoding, text }
        })
    };
    let leaf = prop_oneof![
        3 => text_of("us-ascii", ASCII, &["7bit", "quoted-printable", "base64"]),
        2 => text_of("iso-8859-1", LATIN, &["8bit", "quoted-printable", "base64"]),
        3 => text_of("utf-8", UNICODE, &["8bit", "quoted-printable", "base64"]),
        1 => proptest::collection::vec(any::<u8>(), 1..200).prop_map(Part::Image),
    ];
    leaf.prop_recursive(4, 12, 4, |inner| {
        let parts = proptest::collection::vec(inner.clone(), 1..4);
        let subtypes = select(&["mixed", "alternative", "related", "signed"][..]);
        prop_oneof![
            3 => (subtypes, parts).prop_map(|(subtype, parts)| Part::Multipart { subtype, parts }),
            1 => (fields(), inner).prop_map(|(fields, root)| Part::Message(Box::new(Mail { fields, root }))),
        ]
    })
}

/// Addresses in all forms of RFC 5322 §3.4 that mail has, and in some obsolete ones.
const ADDRESSES: &[&str] = &[
    "ann@example.org",
    "<ann@example.org>",
    "Ann Example <ann@example.org>",
    "\"Example, Ann\" <ann@example.org>",
    "\"Ann \\\"the\\\" Example\" <ann@example.org>",
    "=?utf-8?Q?J=C3=BCrgen_M?= <j.m@example.org>",
    "=?iso-8859-1?B?SvxyZ2Vu?= <j.m+tag@example.org>",
    "=?utf-8?Q?J=C3=BC?=\r\n =?utf-8?Q?rgen?= <jm@example.org>",
    "ann@example.org (Ann Example)",
    "Ann\r\n Example\r\n <ann@example.org>",
    "Friends: a@example.org, Bob <b@example.org>;",
    "Undisclosed recipients:;",
];

const SUBJECTS: &[&str] = &[
    "Hello",
    "Re: a longer\r\n subject that is folded",
    "=?utf-8?Q?Gr=C3=BC=C3=9Fe?=",
    "=?utf-8?B?R3LDvMOfZQ==?= and =?iso-8859-1?Q?Gr=FC=DFe?=",
    "=?utf-8?Q?one_?=\r\n =?utf-8?Q?word?=",
    "a =? b ?= c",
];

fn date() -> impl Strategy<Value = String> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let zones = select(&["+0000", "-0600", "+0530", "-0000", "GMT", "EST", "PDT"][..]);
    let day = (1..=28, select(&MONTHS[..]), 1970..2100);
    (day, 0..24, 0..60, 0..60, zones).prop_map(
        |((day, month, year), hour, minute, second, zone)| {
            format!("{day} {month} {year} {hour:02}:{minute:02}:{second:02} {zone}")
        },
    )
}

fn fields() -> impl Strategy<Value = String> {
    let addresses =
        || proptest::collection::vec(select(ADDRESSES), 1..4).prop_map(|list| list.join(", "));
    (addresses(), addresses(), select(SUBJECTS), date()).prop_map(|(from, to, subject, date)| {
        format!("From: {from}\r\nTo: {to}\r\nSubject: {subject}\r\nDate: {date}\r\n")
    })
}

/// Addresses as `name <address>`, groups as `name:` … `;`.
fn our_addresses(list: &[HeaderAddress]) -> Vec<String> {
    let decoded = |text: &Option<Box<[u8]>>| decode_header(text.as_deref().unwrap_or_default());
    let shown = list.iter().map(|address| match (&address.mailbox, &address.host) {
        (Some(_), Some(_)) => format!(
            "{} <{}@{}>",
            decoded(&address.name),
            decoded(&address.mailbox),
            decoded(&address.host)
        ),
        (Some(_), None) => format!("{}:", decoded(&address.mailbox)),
        (None, _) => ";".to_owned(),
    });
    shown.collect()
}

fn their_addresses(list: Option<AddressList<'_>>) -> Vec<String> {
    let one = |mailbox: Mailbox<'_>| {
        let name = mailbox.name().unwrap_or_default();
        format!("{name} <{}>", mailbox.address().unwrap_or_default())
    };
    let mut shown = Vec::new();
    for (name, mailboxes) in list.iter().flat_map(AddressList::groups) {
        shown.extend(name.map(|name| format!("{name}:")));
        shown.extend(mailboxes.map(one));
        shown.extend(name.map(|_| ";".to_owned()));
    }
    shown
}

fn compare_envelopes(ours: &Envelope, theirs: MessageRef<'_>) {
    assert_eq!(our_addresses(&ours.from), their_addresses(theirs.from()));
    assert_eq!(our_addresses(&ours.to), their_addresses(theirs.to()));
    let subject = decode_header(ours.subject.as_deref().unwrap_or_default());
    assert_eq!(subject, theirs.subject().unwrap_or_default());
    let date = parse_date(ours.date.as_deref().unwrap_or_default()).map(|date| date.at.as_secs());
    assert_eq!(date, theirs.date().map(|date| date.to_timestamp()));
}

fn compare_parts(raw: &[u8], ours: &BodyPart, theirs: MessagePart<'_>) {
    let kind = format!("{}/{}", ours.fields.media_type, ours.fields.media_subtype);
    let their_kind = theirs.content_type().unwrap();
    let their_kind = format!("{}/{}", their_kind.ctype(), their_kind.subtype().unwrap());
    assert!(kind.eq_ignore_ascii_case(&their_kind), "{kind} {their_kind}");
    assert_eq!(
        (ours.header_start, ours.body_start),
        (theirs.offset_header(), theirs.offset_body())
    );
    let body = slice_range(raw, body_range(ours));
    match (&ours.content, theirs.kind()) {
        (PartContent::Multipart(multipart), PartKind::Multipart) => {
            assert_eq!(multipart.parts.len(), theirs.children().count());
            for (part, child) in multipart.parts.iter().zip(theirs.children()) {
                compare_parts(raw, part, child);
            }
        }
        (PartContent::Message { envelope, body, .. }, PartKind::Message(inner)) => {
            compare_envelopes(envelope, inner);
            compare_parts(raw, body, inner.root_part());
        }
        (PartContent::Text(_), PartKind::Text | PartKind::Html) => {
            assert_eq!(ours.body_end, theirs.offset_end());
            assert_eq!(decode_part_text(raw, ours, usize::MAX), theirs.text().unwrap());
        }
        (PartContent::Basic, PartKind::Binary | PartKind::InlineBinary) => {
            assert_eq!(ours.body_end, theirs.offset_end());
            assert_eq!(decode_transfer(&ours.fields.encoding, body).unwrap(), *theirs.decoded());
        }
        (ours, theirs) => panic!("{ours:?} is not {theirs:?}"),
    }
}

#[test]
fn both_parsers_read_the_same() {
    let mail = (fields(), part()).prop_map(|(fields, root)| Mail { fields, root });
    let compared = TestRunner::deterministic().run(&mail, |mail| {
        let mut raw = Vec::new();
        mail.write(&mut 0, &mut raw);
        let (envelope, root) = parse_structure(&raw);
        let theirs = MessageParser::default().parse(&raw).unwrap();
        compare_envelopes(&envelope, theirs.root());
        compare_parts(&raw, &root, theirs.root().root_part());
        Ok(())
    });
    compared.unwrap();
}

/// Only the space between two encoded words is dropped (RFC 2047 §6.2). In some address lists,
/// mail-parser also drops the one before an atom, so the generator leaves that form out.
#[test]
fn space_between_an_encoded_word_and_an_atom_is_kept() {
    for other in ADDRESSES {
        let raw = format!("From: {other}, =?iso-8859-1?B?SvxyZ2Vu?= M <j@example.org>\r\n\r\n");
        let addresses = our_addresses(&parse_structure(raw.as_bytes()).0.from);
        assert_eq!(addresses.last().unwrap(), "Jürgen M <j@example.org>", "{other}");
    }
}

/// The reason in docs/design/code.md for not using this function. If it no longer holds, reconsider.
#[test]
fn mail_parser_differs_on_thread_subjects() {
    assert_eq!(mail_parser::thread_name("SV: plan"), "plan");
    assert_eq!(mailrook_mime::extract_base_subject(b"SV: plan").text, "SV: plan");
}
