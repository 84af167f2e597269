//! The form of commands, pipelining, timeouts and backpressure.

use std::time::Duration;

use mailrook_types::{Uid, UidSet};
use tokio::{
    io::{AsyncWriteExt, duplex},
    time::{Instant, timeout},
};

use super::{Script, strings, uids};
use crate::{
    FetchItems, ImapClient, NewMessage, RESPONSE_BYTES_MAX, StoreMode, all_uids,
    connection::Connection,
};

#[tokio::test]
async fn statuses_are_pipelined_and_fail_alone() {
    let (mut client, script) = Script::imap(
        "CONDSTORE",
        &[
            b"C: m1 STATUS \"inbox\" (MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)",
            b"C: m2 STATUS \"a\\\"b\" (MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)",
            b"C: m3 STATUS \"inbox/c\" (MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)",
            b"S: * STATUS INBOX/c (MESSAGES 3)",
            b"S: * STATUS INBOX (MESSAGES 1 UIDNEXT 0 HIGHESTMODSEQ 0)",
            b"S: m3 OK done",
            b"S: m2 NO Mailbox doesn't exist: Temporary",
            b"S: m1 OK done",
            b"C: m4 STATUS \"inbox/c\" (MESSAGES UIDNEXT UIDVALIDITY HIGHESTMODSEQ)",
            b"S: * STATUS INBOX/c (MESSAGES 3)",
            b"S: m4 OK done",
        ],
    )
    .await;
    let statuses = client.statuses(&[b"inbox", b"a\"b", b"inbox/c"]).await.unwrap();
    let inbox = statuses[0].as_ref().unwrap();
    assert_eq!((inbox.messages, inbox.uid_next, inbox.highest_modseq), (Some(1), None, None));
    assert!(!statuses[1].as_ref().unwrap_err().is_temporary());
    assert_eq!(statuses[2].as_ref().unwrap().messages, Some(3));
    script.finish().await;
}

#[tokio::test]
async fn refused_appends_do_not_stop_the_others() {
    let (mut client, script) = Script::imap(
        "ID",
        &[
            b"C: m1 APPEND \"a\" {5}",
            b"S: m1 NO [TOOBIG] too large",
            b"C: m2 APPEND \"a\" (\\Seen) {1}",
            b"S: + go",
            b"C: x",
            b"S: m2 OK [APPENDUID 7 9] done",
        ],
    )
    .await;
    let (bad, seen) = (strings(&["a)\r\nm9 LOGOUT"]), strings(&["\\Seen"]));
    let message = |body, flags| NewMessage { body, flags, date: None };
    let messages = [message(&b"large"[..], &[][..]), message(b"x", &bad), message(b"x", &seen)];
    let results = client.append_all(b"a", &messages).await.unwrap();
    assert!(results[0].as_ref().unwrap_err().has_code("TOOBIG"));
    assert!(results[1].as_ref().unwrap_err().to_string().starts_with("invalid flag"));
    assert_eq!(results[2].clone().unwrap().unwrap().1.get(), 9);
    script.finish().await;
}

#[tokio::test]
async fn changes_never_touch_other_messages() {
    let steps: [&[u8]; 2] = [b"C: m1 UID STORE 9:4294967295 -FLAGS.SILENT (a)", b"S: m1 OK done"];
    let (mut client, script) = Script::imap("ID", &steps).await;
    let error = client.expunge(&uids("1")).await.unwrap_err();
    assert!(error.to_string().contains("UIDPLUS"));
    let flags = strings(&["a"]);
    client.store(&UidSet::new(), StoreMode::Add, &flags).await.unwrap();
    client.store(&uids("9:*"), StoreMode::Remove, &flags).await.unwrap();
    script.finish().await;
}

#[tokio::test]
async fn open_range_does_not_return_the_last_older_message() {
    let steps: [&[u8]; 3] =
        [b"C: m1 UID FETCH 9:* (UID)", b"S: * 1 FETCH (UID 4)", b"S: m1 OK done"];
    let (mut client, script) = Script::imap("ID", &steps).await;
    assert_eq!(client.fetch_all(&uids("9:*"), FetchItems::UID).await.unwrap(), []);
    script.finish().await;
}

#[tokio::test(start_paused = true)]
async fn silent_server_times_out_and_the_connection_is_not_reused() {
    let (ours, _theirs) = duplex(1024);
    let limit = Duration::from_secs(7);
    let mut client = ImapClient::new(Connection::new(Box::new(ours), limit), RESPONSE_BYTES_MAX);
    let start = Instant::now();
    let error = client.noop().await.unwrap_err();
    assert_eq!(error.to_string(), "the server did not respond for 7s");
    assert!(error.is_temporary() && !client.is_usable());
    assert!(client.noop().await.unwrap_err().is_temporary());
    assert_eq!(start.elapsed(), limit);
}

#[tokio::test(start_paused = true)]
async fn fetch_reads_no_further_than_its_caller() {
    let (ours, mut theirs) = duplex(4096);
    let connection = Connection::new(Box::new(ours), Duration::from_secs(60));
    let mut client = ImapClient::new(connection, RESPONSE_BYTES_MAX);
    let opened = b"* 99 EXISTS\r\n* OK [UIDVALIDITY 1] a\r\n* OK [UIDNEXT 100] a\r\nm1 OK done\r\n";
    theirs.write_all(opened).await.unwrap();
    client.examine(b"INBOX").await.unwrap();
    let mut fetch = client.fetch(&all_uids(), FetchItems::MESSAGE).await.unwrap();
    let (mut sent, body) = (0, "x".repeat(10_000));
    let server = async {
        for uid in 1..100 {
            let response = format!("* {uid} FETCH (UID {uid} BODY[] {{10000}}\r\n{body})\r\n");
            theirs.write_all(response.as_bytes()).await.unwrap();
            sent += 1;
        }
    };
    let (stalled, first) = tokio::join!(timeout(Duration::from_secs(1), server), fetch.next());
    assert_eq!(first.unwrap().unwrap().uid, Uid::MIN);
    assert!(stalled.is_err() && sent == 1, "{sent} messages were sent");
    drop(fetch);
    assert!(!client.is_usable());
}
