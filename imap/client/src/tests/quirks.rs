//! Responses that real servers send, and that the grammar or imap-codec does not allow.

use mailrook_types::{Timestamp, Uid};
use proptest::prelude::*;

use super::{Script, strings, uids};
use crate::{
    ClientError, FetchItems, FetchedMessage, ImapClient, InternalDate, Namespace, all_uids,
    connection::Connection, imap::lenient,
};

const FETCH: &[u8] = b"C: m1 UID FETCH 1:* (UID FLAGS INTERNALDATE BODY.PEEK[])";

async fn fetched(responses: &[&[u8]]) -> Vec<FetchedMessage> {
    let steps = [&[FETCH][..], responses, &[&b"S: m1 OK done"[..]]].concat();
    let (mut client, script) = Script::imap("ID", &steps).await;
    let messages = client.fetch_all(&all_uids(), FetchItems::MESSAGE).await;
    script.finish().await;
    assert!(client.is_usable());
    messages.unwrap()
}

#[tokio::test]
async fn odd_mailbox_names_are_listed_and_opened_byte_for_byte() {
    let (mut client, script) = Script::imap(
        "NAMESPACE",
        &[
            b"C: m1 NAMESPACE",
            b"S: * NAMESPACE ((\"INBOX.\" \".\")) ((\"B\xfcro.\" \".\" \"X\" (\"y\"))) NIL",
            b"S: m1 OK done",
            b"C: m2 LIST \"\" \"*\"",
            b"S: * LIST (\\HasChildren) \".\" Inbox",
            b"S: * LIST () \".\" \"INBOX.Entw\xfcrfe\"",
            b"S: * LIST (\\Sent) \".\" \"INBOX. Gesendet \"",
            b"S: * LIST () \".\" INBOX.R&D",
            b"S: * LIST () \".\" {11}\r\nINBOX.a/u\xcc\x88",
            b"S: * LIST () \".\" INBOX.Not quoted (old)",
            b"S: * LIST (\\Noselect $odd) \"\\\" \"a\\\\b\" (\"CHILDINFO\" (\"SUBSCRIBED\"))",
            b"S: m2 OK done",
            b"C: m3 EXAMINE {14}",
            b"S: + go",
            b"C: INBOX.Entw\xfcrfe",
            b"S: m3 NO [NONEXISTENT] Entw\xfcrfe\x1b[2J gibt es nicht",
        ],
    )
    .await;
    let namespaces = client.namespaces().await.unwrap();
    let namespace = |prefix: &[u8]| Namespace { prefix: prefix.to_vec(), delimiter: Some(b'.') };
    assert_eq!(namespaces.personal, [namespace(b"INBOX.")]);
    assert_eq!(namespaces.other_users, [namespace(b"B\xfcro.")]);
    let list = client.list().await.unwrap();
    let names: Vec<&[u8]> = list.iter().map(|entry| &entry.name[..]).collect();
    let expected: [&[u8]; 7] = [
        b"INBOX",
        b"INBOX.Entw\xfcrfe",
        b"INBOX. Gesendet ",
        b"INBOX.R&D",
        b"INBOX.a/u\xcc\x88",
        b"INBOX.Not quoted (old)",
        b"a\\b",
    ];
    assert_eq!(names, expected);
    assert!(list[2].has_attribute("\\sent") && list[2].is_selectable());
    assert!(list[6].delimiter == Some(b'\\') && !list[6].is_selectable());
    let error = client.examine(&list[1].name).await.unwrap_err();
    assert!(error.has_code("NONEXISTENT") && client.is_usable());
    assert_eq!(error.to_string(), "Entwürfe [2J gibt es nicht");
    script.finish().await;
}

#[tokio::test]
async fn odd_flags_do_not_cost_the_message() {
    let many: Vec<_> = (0..600).map(|n| format!("k{n}")).collect();
    let third = format!("S: * 3 FETCH (UID 3 FLAGS ({}) BODY[] \"c\")", many.join(" "));
    let messages = fetched(&[
        b"S: * 1 FETCH (UID 1 FLAGS (\\Indexed \\$NOTJUNK \\Recent) BODY[] \"a\")",
        b"S: * 2 FETCH (UID 2 FLAGS (\\Recent [x] 50% b\xfcro a(b)  \"q) BODY[] \"b\")",
        third.as_bytes(),
    ])
    .await;
    assert_eq!(messages[0].flags, Some(strings(&["\\Indexed", "\\$NOTJUNK"])));
    assert_eq!(messages[1].flags, Some(strings(&["[x]", "50%", "büro", "a(b)", "\"q"])));
    assert_eq!(messages[1].body.as_deref(), Some(&b"b"[..]));
    assert_eq!(messages[2].flags, Some(many));
}

#[tokio::test]
async fn bodies_arrive_unchanged_whatever_their_size_claims() {
    let messages = fetched(&[
        b"S: * 1 FETCH (UID 1 RFC822.SIZE 900 BODY[] {3}\r\na\0b)",
        b"S: * 2 FETCH (RFC822.SIZE 0 BODY[] {6}\r\na\x80\nb\n) UID 2)",
        b"S: * 3 FETCH (UID 3 RFC822.SIZE NIL X-NEW (a (\"b)\") {1}\r\n)) BODY[] ~{1}\r\n\0)",
        b"S: * 4 FETCH (UID 4 BODY[] {0}\r\n)",
        b"R: * 5 FETCH (UID 5 BODY[] {2}\n\0\n)\n",
        b"S: * 6 FETCH (UID 6 BODY[] NIL)",
    ])
    .await;
    let found: Vec<_> = messages.iter().map(|m| (m.size, m.body.as_deref())).collect();
    let expected: [(Option<u64>, Option<&[u8]>); 6] = [
        (Some(900), Some(b"a\0b")),
        (Some(0), Some(b"a\x80\nb\n)")),
        (None, Some(b"\0")),
        (None, Some(b"")),
        (None, Some(b"\0\n")),
        (None, None),
    ];
    assert_eq!(found, expected);
}

#[tokio::test]
async fn message_of_more_than_50_mb_arrives() {
    let length = 51 << 20;
    let head = format!("S: * 1 FETCH (UID 1 BODY[] {{{length}}}\r\n");
    let response = [head.as_bytes(), &vec![b'x'; length], b")"].concat();
    let messages = fetched(&[&response]).await;
    assert_eq!(messages[0].body.as_ref().map(Vec::len), Some(length));
}

#[tokio::test]
async fn message_beyond_the_limit_is_named_and_the_next_arrives() {
    let large =
        [&b"S: * 1 FETCH (UID 1 FLAGS (a) BODY[] {500}\r\n"[..], &[b'x'; 500], b")"].concat();
    let next = b"S: * 2 FETCH (UID 2 BODY[] \"b\")";
    let script = Script::start(&[FETCH, &large, next, b"S: m1 OK done"]).await;
    let mut client = ImapClient::new(Connection::open(&script.endpoint).await.unwrap(), 200);
    let messages = client.fetch_all(&all_uids(), FetchItems::MESSAGE).await.unwrap();
    assert!(messages[0].too_large && messages[0].body.is_none());
    assert_eq!(messages[0].flags, Some(strings(&["a"])));
    assert!(!messages[1].too_large && messages[1].body.is_some());
}

#[tokio::test]
async fn odd_dates_are_read_or_left_out() {
    let messages = fetched(&[
        b"S: * 1 FETCH (UID 1 INTERNALDATE \"02-Jan-1970 01:30:00 +0130\" BODY[] \"a\")",
        b"S: * 2 FETCH (UID 2 INTERNALDATE \"2-jan-1970 1:30:00 +0130\" BODY[] \"a\")",
        b"S: * 3 FETCH (UID 3 INTERNALDATE \"30-Dec-1899 00:00:00 +0000\" BODY[] \"a\")",
        b"S: * 4 FETCH (UID 4 INTERNALDATE \"1-Jan-1970 22:30:00 -0130\" BODY[] \"a\")",
        b"S: * 5 FETCH (UID 5 INTERNALDATE \"31-Feb-2001 00:00:00 +0000\" BODY[] \"a\")",
        b"S: * 6 FETCH (UID 6 INTERNALDATE NIL BODY[] \"a\")",
        b"S: * 7 FETCH (UID 7 BODY[] \"a\")",
    ])
    .await;
    let date = |seconds, zone_minutes| {
        let time = Timestamp::from_secs(seconds);
        Some(InternalDate { time, zone_minutes })
    };
    let dates: Vec<_> = messages.iter().map(|message| message.date).collect();
    let (day, early) = (date(86_400, 90), date(-2_209_161_600, 0));
    assert_eq!(dates, [day, day, early, date(86_400, -90), None, None, None]);
}

#[tokio::test]
async fn unsolicited_flags_are_not_taken_for_a_message_without_a_body() {
    let messages = fetched(&[
        b"S: * 2 FETCH (UID 2 FLAGS (\\Seen))",
        b"S: * 1 FETCH (UID 1 FLAGS () BODY[] \"a\")",
        b"S: * 1 FETCH (UID 1 FLAGS (\\Seen))",
        b"S: * 1 FETCH (FLAGS (\\Seen))",
        b"S: * 2 FETCH (UID 2 BODY[] \"b\")",
    ])
    .await;
    assert_eq!(messages.len(), 2);
    assert!(messages.iter().all(|message| message.body.is_some()));
    assert_eq!(messages[1].flags, Some(strings(&["\\Seen"])));
}

/// A caller would take a shorter result for deletions.
#[tokio::test]
async fn incomplete_results_are_errors() {
    let (mut client, script) = Script::imap(
        "ID",
        &[
            b"C: m1 UID FETCH 1:3 (UID FLAGS)",
            b"S: * 1 FETCH (UID x FLAGS ())",
            b"S: * 2 FETCH (UID 2 FLAGS ())",
            b"S: m1 OK done",
            b"C: m2 LIST \"\" \"*\"",
            b"S: * LIST (",
            b"S: m2 OK done",
            b"C: m3 UID SEARCH ALL",
            b"S: m3 OK done",
            b"C: m4 UID FETCH 1 (UID)",
            b"R: * 1 FETCH (UID 1",
        ],
    )
    .await;
    let mut fetch = client.fetch(&uids("1:3"), FetchItems::FLAGS).await.unwrap();
    assert_eq!(fetch.next().await.unwrap().unwrap().uid, Uid::new(2).unwrap());
    assert!(matches!(fetch.next().await, Err(ClientError::Temporary(_))));
    assert_eq!(fetch.missing(), uids("1,3"));
    assert!(client.list().await.unwrap_err().is_temporary());
    assert!(client.uids().await.unwrap_err().is_temporary());
    assert!(client.is_usable());
    let error = client.fetch_all(&uids("1"), FetchItems::UID).await.unwrap_err();
    assert_eq!(error.to_string(), "the server closed the connection");
    assert!(!client.is_usable());
    script.finish().await;
}

const SAMPLES: [&[u8]; 8] = [
    b"* 1 FETCH (UID 1 MODSEQ (5) FLAGS (a) X-GM-LABELS (\\Inbox \"a b\") BODY[] {1}\r\nx)\r\n",
    b"* 1 FETCH (INTERNALDATE \"17-Jul-1996 02:44:25 -0700\" X (a (b)) UID 1)\r\n",
    b"* LIST (\\Noselect) \"\\\" {1}\r\na\r\n",
    b"* NAMESPACE ((\"\" \"/\" \"X\" (\"y\"))) NIL ((\"a\" NIL))\r\n",
    b"* STATUS a (MESSAGES 1 X (y) UIDNEXT 2)\r\n",
    b"* ESEARCH (TAG \"a\") UID ALL 1:3,5 MODSEQ 7\r\n",
    b"* ACL a b \"lr\"\r\n",
    b"m1 OK [COPYUID 1 2:3 4:5] done\r\n",
];

proptest! {
    #[test]
    fn lenient_reader_ends_on_damaged_responses(
        sample in prop::sample::select(&SAMPLES[..]),
        edits in prop::collection::vec((any::<prop::sample::Index>(), prop::sample::select(&b" ()\"\\{}[]~\r\n\0\xff09-:"[..])), 0..4),
    ) {
        let mut bytes = sample.to_vec();
        for (index, byte) in &edits {
            *index.get_mut(&mut bytes) = *byte;
        }
        for end in 0..=bytes.len() {
            lenient::response(&bytes[..end], true);
            lenient::response(&bytes[..end], false);
        }
        let whole = format!("{:?}", lenient::response(sample, false));
        prop_assert!(!whole.starts_with("Unreadable") && whole != "Other", "{whole}");
    }
}

#[tokio::test]
async fn gmail_marks_throttling_at_the_end_of_a_reply() {
    let steps: [&[u8]; 4] = [
        FETCH,
        b"S: m1 NO Some messages could not be FETCHed (Failure) [THROTTLED]",
        b"C: m2 NOOP",
        b"S: m2 OK Success [THROTTLED]",
    ];
    let (mut client, script) = Script::imap("UIDPLUS", &steps).await;
    let result = client.fetch_all(&all_uids(), FetchItems::MESSAGE).await;
    assert!(matches!(result, Err(ClientError::Throttled { .. })), "{result:?}");
    client.noop().await.unwrap();
    script.finish().await;
}
