//! `Date`, `From` and `Message-ID` that were added at delivery count like the author's own.

use mailrook_store_api::{
    Mailstore, PreparedMessage, RestoreRequest, RestoredMessage, shard::MailboxRef,
};
use mailrook_types::{Flags, MailboxName, Timestamp, Uid};

use super::rig::Rig;

const COMMANDS: [&str; 11] = [
    "FETCH 1:* ENVELOPE",
    "SEARCH SENTSINCE 15-Jan-2024",
    "SEARCH NOT SENTON 3-Jan-2024",
    "SEARCH HEADER Date \"\"",
    "SEARCH HEADER Date \"7 Jan\"",
    "SEARCH HEADER Message-ID <id13@x.test>",
    "SEARCH FROM scanner2",
    "SEARCH NOT FROM <scanner31@",
    "SORT (DATE) UTF-8 ALL",
    "SORT (REVERSE FROM) UTF-8 ALL",
    "THREAD REFERENCES UTF-8 ALL",
];

/// Stores enough messages for the search index, and returns the responses to [`COMMANDS`]. The bits
/// of `added(number)` choose the fields that are added at delivery.
async fn responses(added: impl Fn(u32) -> u32) -> Vec<Vec<String>> {
    let message = |number: u32| {
        let fields = [
            format!("Date: {} Jan 2024 12:00:00 +0000\r\n", 1 + number * 11 % 28),
            format!("From: <scanner{number}@x.test>\r\n"),
            format!("Message-ID: <id{number}@x.test>\r\n"),
        ];
        let [mut own, mut prefix] = ["", "Return-Path: <bounces@x.test>\r\n"].map(String::from);
        for (bit, field) in fields.iter().enumerate() {
            if added(number) & (1 << bit) == 0 { &mut own } else { &mut prefix }.push_str(field);
        }
        if number.is_multiple_of(3) {
            own += "Reply-To: office@x.test\r\n";
        }
        let raw = format!("{own}In-Reply-To: <id{}@x.test>\r\n\r\ntext\r\n", number / 2);
        RestoredMessage {
            message: PreparedMessage::new(raw.as_bytes()).unwrap().into(),
            prefix: prefix.into(),
            flags: Flags::default(),
            internal_date: Timestamp(0),
            uid: Uid::new(number).unwrap(),
        }
    };
    let rig = Rig::new().await;
    let request = RestoreRequest {
        mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
        messages: (1..=40).map(message).collect(),
    };
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    rig.twin.restore(&mut sequence, rig.account, request).await.unwrap().unwrap();
    let (mut client, mut responses) = (rig.selected().await, Vec::new());
    for command in COMMANDS {
        client.send(format!("r1 {command}\r\n").as_bytes()).await;
        let mut lines = client.lines_until("r1 ").await;
        assert!(lines.pop().unwrap().starts_with("r1 OK"), "{command}");
        assert!(lines[0].contains(|c: char| c.is_ascii_digit()), "{command}: {lines:?}");
        responses.push(lines);
    }
    responses
}

#[tokio::test]
async fn responses_are_the_same_wherever_the_fields_are() {
    let (own, added) = (responses(|_| 0).await, responses(|number| number % 8).await);
    for (at, command) in COMMANDS.iter().enumerate() {
        assert_eq!(added[at], own[at], "{command}");
    }
}
