//! CATENATE (RFC 4469), with the examples of its appendix A.

use super::rig::Rig;

const DRAFT: &str = "From: a@example.test
Content-Type: multipart/mixed; boundary=b

--b
Content-Type: text/plain

Hello
--b
Content-Type: application/x-zip-compressed

old
--b--
";

#[tokio::test]
async fn an_attachment_is_replaced_without_sending_the_rest() {
    let rig = Rig::new().await;
    rig.add_mail(&[DRAFT, "Subject: x\n\nnew"]).await;
    let mut client = rig.selected().await;
    client
        .play(
            r#"C- a1 APPEND Drafts (\Seen \Draft) CATENATE (URL "/INBOX/;UID=1/;section=HEADER" TEXT {5+}\r\n--b\r\n
               C-  URL "/INBOX/;UID=1/;section=1.MIME" URL "/INBOX/;UID=1/;SECTION=1" TEXT {9+}\r\n\r\n--b\r\n\r\n
               C-  URL ";UID=2/;SECTION=TEXT" TEXT {9+}\r\n\r\n--b--\r\n)\r\n
               S: a1 OK [APPENDUID ... 1] ...
               C: a2 SELECT Drafts
               S~ a2 OK ...
               C: a3 FETCH 1 (FLAGS BODY.PEEK[])
               S: * 1 FETCH (FLAGS (\Seen \Draft) BODY[] {...}
               S: From: a@example.test
               S: Content-Type: multipart/mixed; boundary=b
               S:
               S: --b
               S: Content-Type: text/plain
               S:
               S: Hello
               S: --b
               S:
               S: new
               S: --b--
               S: )
               S: a3 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn a_url_that_names_nothing_here_ends_it() {
    let rig = Rig::with(|settings| settings.imap.append_size_max.0 = 30).await;
    rig.add_mail(&["Subject: x\n\nbody\n"]).await;
    let mut client = rig.selected().await;
    client
        .play(
            r#"C: a1 APPEND INBOX CATENATE (URL "/INBOX/;UID=7")
               S: a1 NO [BADURL /INBOX/;UID=7] ...
               C: a2 APPEND INBOX CATENATE (URL "/INBOX;UIDVALIDITY=1/;UID=1" TEXT {3}
               S: a2 NO [BADURL ...] ...
               C- a3 APPEND INBOX CATENATE (TEXT {3+}\r\none URL "imap://else.test/INBOX/;UID=1" TEXT {3+}\r\ntwo)\r\n
               S: a3 NO [BADURL ...] ...
               C: a4 APPEND INBOX CATENATE (URL "/INBOX/;UID=1" URL "/INBOX/;UID=1")
               S: a4 NO [TOOBIG] ...
               C: a5 APPEND nowhere CATENATE (URL "/INBOX/;UID=1")
               S: a5 NO [TRYCREATE] ...
               C: a6 APPEND INBOX CATENATE (URL "/INBOX/;UID=1/;PARTIAL=0.12") (\Seen) CATENATE (URL "/INBOX/;UID=1")
               S* * 3 EXISTS
               S: a6 OK [APPENDUID ... 2:3] ...
               C: a7 UID REPLACE 2 INBOX CATENATE (URL "/INBOX/;UID=2" TEXT {6+}
               C- \r\nnew\n)\r\n
               S* * 2 EXPUNGE
               S: a7 OK ...
               C: a8 FETCH 3 (UID BODY.PEEK[TEXT])
               S: * 3 FETCH (UID 4 BODY[TEXT] {5}
               S: new
               S: )
               S: a8 OK ...
               C- a9 APPEND INBOX CATENATE (TEXT {0+}\r\n)\r\n
               S: a9 NO ...
               C- b1 APPEND INBOX CATENATE (TEXT {3+}\r\none) CATENATE (TEXT {0+}\r\n) {3+}\r\ntwo\r\n
               S: b1 NO ...
               C: b2 APPEND INBOX CATENATE ()
               S: b2 BAD ...
               C: b3 STATUS INBOX (MESSAGES)
               S: * STATUS INBOX (MESSAGES 3)
               S: b3 OK ..."#,
        )
        .await;
}
