//! UTF8=ACCEPT (RFC 6855).

use super::rig::Rig;

#[tokio::test]
async fn names_and_headers_are_utf8_where_the_client_takes_them() {
    let rig = Rig::new().await.with_recent();
    rig.selected()
        .await
        .play(
            r#"C: a1 CREATE Entw&APw-rfe
               S: a1 OK ...
               C: a2 ENABLE UTF8=ACCEPT
               S: * ENABLED UTF8=ACCEPT
               S: a2 OK ...
               C: a3 LIST "" Entw*
               S: * LIST (\HasNoChildren) "/" "Entwürfe"
               S: a3 OK ...
               C- a4 APPEND "Entwürfe" UTF8 (~{18+}\r\nSubject: ü\r\n\r\nx\r\n)\r\n
               S: a4 OK [APPENDUID ... 1] ...
               C: a5 SELECT "Entwürfe"
               S* * 1 RECENT
               S: a5 OK ...
               C: a6 FETCH 1 ENVELOPE
               S: * 1 FETCH (ENVELOPE (NIL "ü" ...
               S: a6 OK ...
               C: a7 SEARCH SUBJECT "ü"
               S: * SEARCH 1
               S: a7 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn only_imap4rev2_changes_the_syntax_of_body_structures() {
    let rig = Rig::new().await;
    rig.add_mail(&[
        "Content-Type: application/pdf; name*=UTF-8''M%C3%A4rz.pdf\n\nx",
        "Content-Type: message/global\n\nSubject: s\n\nx",
    ])
    .await;
    for (extension, name, embedded) in [
        ("CONDSTORE", "utf-8''M%C3%A4rz.pdf", ""),
        ("UTF8=ACCEPT", "utf-8''M%C3%A4rz.pdf", ""),
        ("IMAP4rev2", "März.pdf", r#" (NIL "s" ...) ("text" ...) ..."#),
    ] {
        let script = format!(
            r#"C: a1 ENABLE {extension}
               C: a2 SELECT INBOX
               S~ a2 OK ...
               C: a3 FETCH 1:2 BODYSTRUCTURE
               S: * 1 FETCH (BODYSTRUCTURE ("application" "pdf" ("name*" "{name}") ...
               S: * 2 FETCH (BODYSTRUCTURE ("message" "global" NIL NIL NIL "7BIT" 15{embedded} NIL NIL NIL NIL))"#
        );
        rig.logged_in().await.play(&script).await;
    }
}
