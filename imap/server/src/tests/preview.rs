//! PREVIEW (RFC 8970) and SAVEDATE (RFC 8514).

use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, PreparedMessage,
    shard::{AccountOperation, AppendBatch, BodySource, MailboxRef, NewMessage},
};
use mailrook_types::{Flags, MailboxName, Timestamp};

use super::rig::Rig;

const LETTER: &str = "Content-Type: multipart/alternative; boundary=b

--b

see the other part
--b
Content-Type: text/html; charset=utf-8

<p>Gr&uuml;&szlig;e</p>
<blockquote>old</blockquote>
--b--
";

#[tokio::test]
async fn tells_what_a_message_says() {
    let rig = Rig::new().await;
    rig.add_mail(&["Subject: a\n\nHello,\n\nBob\n", LETTER, "Subject: c\n\n"]).await;
    rig.selected()
        .await
        .play(
            r#"C: a1 FETCH 1:3 (UID PREVIEW (LAZY))
               S: * 1 FETCH (UID 1 PREVIEW "Hello, Bob")
               S: * 2 FETCH (UID 2 PREVIEW {7}
               S: Gr...e)
               S: * 3 FETCH (UID 3 PREVIEW "")
               S: a1 OK ...
               C: a2 FETCH 1 (PREVIEW FLAGS)
               S: * 1 FETCH (PREVIEW "Hello, Bob" FLAGS ())
               S: a2 OK ..."#,
        )
        .await;
}

/// Checks messages that were stored by a program without previews.
#[tokio::test]
async fn an_older_message_is_read_unless_that_is_not_wanted() {
    let rig = Rig::new().await;
    let raw = LETTER.replace('\n', "\r\n");
    let prepared = PreparedMessage::new(raw.as_bytes()).unwrap();
    let mut body = prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec()));
    let detail = ParsedMessageDetail::decode(&body.detail).unwrap();
    body.detail = ParsedMessageDetail { preview: None, ..detail }.encode();
    let append = AccountOperation::Append(AppendBatch {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![NewMessage {
            body,
            prefix: b"Received: here\r\n".to_vec(),
            internal_date: Timestamp::default(),
            flags: Flags::default(),
        }],
    });
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let appended = rig.twin.execute_operation(&mut sequence, rig.account, append).await;
    appended.unwrap().unwrap();
    rig.selected()
        .await
        .play(
            r#"C: a1 FETCH 1 (PREVIEW (LAZY))
               S: * 1 FETCH (PREVIEW NIL)
               S: a1 OK ...
               C: a2 FETCH 1 PREVIEW
               S: * 1 FETCH (PREVIEW {7}
               S: Gr...e)
               S: a2 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn tells_when_a_message_came_into_its_mailbox() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    let mut client = rig.selected().await;
    client
        .play(
            r#"C: a1 FETCH 1 (INTERNALDATE SAVEDATE)
               S: * 1 FETCH (INTERNALDATE " 9-Sep-2001 ..." SAVEDATE "...-20... +0000")
               S: a1 OK ...
               C: a2 SEARCH SAVEDSINCE 1-Jan-2020
               S: * SEARCH 1
               S: a2 OK ...
               C: a3 SEARCH SAVEDBEFORE 1-Jan-2020
               S: * SEARCH
               S: a3 OK ...
               C: a4 SEARCH SAVEDATESUPPORTED
               S: * SEARCH 1
               S: a4 OK ..."#,
        )
        .await;
}
