//! APPEND (RFC 9051 §6.3.12, RFC 3502).

use super::rig::Rig;

#[tokio::test]
async fn appends_and_reads_back() {
    let rig = Rig::new().await.with_recent();
    rig.selected()
        .await
        .play(
            r#"C: a1 APPEND INBOX (\Flagged $Work) "17-Jul-1996 02:44:25 -0700" {20}
               S: + ...
               C- Subject: x\r\n\r\nbody\r\n
               C- \r\n
               S: * FLAGS (... $Work)
               S: * 1 EXISTS
               S: * 1 RECENT
               S: a1 OK [APPENDUID ... 1] ...
               C: a2 FETCH 1 (FLAGS INTERNALDATE RFC822.SIZE UID BODY.PEEK[])
               S: * 1 FETCH (FLAGS (\Flagged \Recent $Work) INTERNALDATE "17-Jul-1996 09:44:25 +0000" RFC822.SIZE 20 UID 1 BODY[] {20}
               S: Subject: x
               S: 
               S: body
               S: )
               S: a2 OK ..."#,
        )
        .await;
}

/// Checks that messages are stored as if they had come by SMTP, whatever line ends the client's
/// system has.
#[tokio::test]
async fn lines_end_with_crlf() {
    let rig = Rig::new().await;
    rig.selected()
        .await
        .play(
            r"C- a1 APPEND INBOX {18+}\r\nSubject: x\n\na\r\nb\n\n\r\n
              S~ a1 OK ...
              C: a2 FETCH 1 (RFC822.SIZE BODY.PEEK[TEXT])
              S: * 1 FETCH (RFC822.SIZE 22 BODY[TEXT] {8}
              S: a
              S: b
              S:
              S: )
              S: a2 OK ...",
        )
        .await;
}

/// Checks that clients without support for binary parts get them in base64, and others in their
/// original form (RFC 3516 §6).
#[tokio::test]
async fn binary_parts_can_be_read_by_everybody() {
    let rig = Rig::new().await;
    rig.selected()
        .await
        .play(
            r#"C- a1 APPEND INBOX ~{84+}\r\nContent-Type: application/x-y\r\nContent-Transfer-Encoding: binary\r\nX-Y: 12345\r\n\r\na\0bc\r\n
               S~ a1 OK ...
               C: a2 FETCH 1 (BODYSTRUCTURE BODY.PEEK[1] BINARY.PEEK[1] RFC822.SIZE)
               S: * 1 FETCH (BODYSTRUCTURE ("application" "x-y" NIL NIL NIL "base64" 10 ...) BODY[1] {10}
               S: YQBiYw==
               S:  BINARY[1] ~{4}
               S: a...bc RFC822.SIZE 109)
               S: a2 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn several_messages_are_all_or_none() {
    let rig = Rig::new().await;
    rig.logged_in()
        .await
        .play(
            r"C- a1 APPEND INBOX {3+}\r\none {3+}\r\ntwo\r\n
              S: a1 OK [APPENDUID ... 1:2] ...
              C- a2 APPEND INBOX {3+}\r\none {0+}\r\n\r\n
              S: a2 NO ...
              C: a3 STATUS INBOX (MESSAGES)
              S: * STATUS INBOX (MESSAGES 2)
              S: a3 OK ...",
        )
        .await;
}

#[tokio::test]
async fn as_many_as_there_may_be_and_no_more() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    let messages = |count: usize| {
        let one = |n| format!(" {{8+}}\r\nbody{n:04}");
        (0..count).map(one).collect::<String>()
    };
    for (tag, count) in [("a1", 500), ("a2", 1000)] {
        let command = format!("{tag} APPEND INBOX{}\r\n", messages(count));
        client.send(command.as_bytes()).await;
        let lines = client.lines_until(tag).await;
        let ok = format!("{tag} OK [APPENDUID ");
        assert!(lines.len() == 1 && lines[0].starts_with(&ok), "{}", lines[0]);
    }
    // Refused before the message is sent, and none of the others is stored.
    let command = format!("a3 APPEND INBOX{} {{8}}\r\n", messages(1000));
    client.send(command.as_bytes()).await;
    client
        .play(
            r"S: a3 NO [LIMIT] ...
              C: a4 STATUS INBOX (MESSAGES)
              S: * STATUS INBOX (MESSAGES 1500)
              S: a4 OK ...",
        )
        .await;
}

#[tokio::test]
async fn refusals() {
    let rig = Rig::with(|settings| settings.imap.append_size_max.0 = 100).await;
    rig.logged_in()
        .await
        .play(
            r"C: a1 APPEND nowhere {3}
              S: a1 NO [TRYCREATE] ...
              C- a2 APPEND nowhere {3+}\r\none\r\n
              S: a2 NO [TRYCREATE] ...
              C: a3 APPEND INBOX {101}
              S: a3 NO [TOOBIG] ...
              C- a4 APPEND INBOX {3}\r\n
              S: + ...
              C- one extra\r\n
              S: a4 BAD ...
              C: a5 NOOP
              S: a5 OK ...",
        )
        .await;
}
