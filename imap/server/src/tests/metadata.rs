//! Annotations of mailboxes and of the server (RFC 5464, RFC 9590), with the RFCs' examples.

use super::rig::{Door, Rig, play};

#[tokio::test]
async fn annotations_are_set_and_read() {
    let rig = Rig::with(|settings| settings.imap.comment = Some("Ask at room 5".into())).await;
    let mut wire = rig.logged_in().await;
    wire.play(
        r#"C: a1 CAPABILITY
           S: * CAPABILITY ... METADATA LIST-METADATA ...
           S: a1 OK ...
           C: a2 GETMETADATA "" /shared/comment
           S: * METADATA "" (/shared/comment "Ask at room 5")
           S: a2 OK ...
           C: a3 GETMETADATA (DEPTH infinity) "" /shared
           S: * METADATA "" (/shared/comment "Ask at room 5" /shared/admin "mailto:postmaster@example.test")
           S: a3 OK ...
           C- b1 SETMETADATA INBOX (/private/comment {33+}\r\nMy new comment across\r\ntwo lines.)\r\n
           S: b1 OK ...
           C: b2 GETMETADATA INBOX /Private/Comment
           S: * METADATA INBOX (/Private/Comment {33}
           S: My new comment across
           S: two lines.)
           S: b2 OK ...
           C: b3 SETMETADATA INBOX (/private/comment "My own comment" /shared/comment "Its sunny outside!")
           S: b3 OK ...
           C: b4 GETMETADATA "INBOX" /private/comment /shared/comment /shared/none
           S: * METADATA INBOX (/private/comment "My own comment" /shared/comment "Its sunny outside!" /shared/none NIL)
           S: b4 OK ...
           C: b5 GETMETADATA "INBOX" (MAXSIZE 14) (/shared/comment /private/comment)
           S: * METADATA INBOX (/private/comment "My own comment")
           S: b5 OK [METADATA LONGENTRIES 18] ...
           C: b6 SETMETADATA INBOX (/private/comment NIL)
           S: b6 OK ...
           C: b7 GETMETADATA INBOX /private/comment
           S: * METADATA INBOX (/private/comment NIL)
           S: b7 OK ...
           C- b8 SETMETADATA INBOX (/private/x ~{3+}\r\na\0b)\r\n
           S: b8 OK ...
           C: b9 GETMETADATA INBOX /private/x
           S: * METADATA INBOX (/private/x ~{3}
           S: ...b)
           S: b9 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn depth_takes_what_is_below() {
    let rig = Rig::new().await;
    let mut wire = rig.logged_in().await;
    wire.play(
        r#"C: a1 SETMETADATA INBOX (/private/filters/values/small "SMALLER 5000" /private/filters/values/boss "FROM \"boss@example.com\"")
           S: a1 OK ...
           C: a2 SETMETADATA INBOX (/private/filters/values/small/er "x" /private/filters/valuesx "y")
           S: a2 OK ...
           C: a3 GETMETADATA "INBOX" (DEPTH 1) (/private/filters/values)
           S: * METADATA INBOX (/private/filters/values/boss "FROM \"boss@example.com\"" /private/filters/values/small "SMALLER 5000")
           S: a3 OK ...
           C: a4 GETMETADATA (DEPTH infinity) INBOX (/private/filters/values/small /private/filters/values)
           S: * METADATA INBOX (/private/filters/values/small "SMALLER 5000" /private/filters/values/small/er "x" /private/filters/values/boss "FROM \"boss@example.com\"")
           S: a4 OK ...
           C: a5 GETMETADATA (DEPTH 0) INBOX /private/filters
           S: * METADATA INBOX (/private/filters NIL)
           S: a5 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn what_cannot_be_set_changes_nothing() {
    let rig = Rig::new().await;
    let mut wire = rig.logged_in().await;
    let long = "x".repeat((64 << 10) + 1);
    wire.play(&format!(
        r#"C: a1 SETMETADATA nowhere (/private/comment "x")
           S: a1 NO [NONEXISTENT] ...
           C: a2 SETMETADATA "" (/shared/comment "x")
           S: a2 NO [NOPERM] ...
           C: a3 SETMETADATA "" (/shared/admin NIL)
           S: a3 NO [NOPERM] ...
           C: a4 SETMETADATA INBOX (/comment "x")
           S: a4 BAD ...
           C- a5 SETMETADATA INBOX (/private/a "x" /private/b {{65537+}}\r\n{long})\r\n
           S: a5 NO [METADATA MAXSIZE 65536] ...
           C: a6 GETMETADATA INBOX (/private/a /private/b)
           S: * METADATA INBOX (/private/a NIL /private/b NIL)
           S: a6 OK ...
           C: a7 SETMETADATA "" (/private/comment "mine")
           S: a7 OK ..."#
    ))
    .await;
    let value = &long[..60 << 10];
    for n in 0..34 {
        wire.play(&format!(
            r"C- b{n} SETMETADATA INBOX (/private/n{n} {{61440+}}\r\n{value})\r\n
              S: b{n} OK ..."
        ))
        .await;
    }
    wire.play(&format!(
        r"C- c1 SETMETADATA INBOX (/private/more {{61440+}}\r\n{value})\r\n
          S: c1 NO [METADATA TOOMANY] ..."
    ))
    .await;
}

#[tokio::test]
async fn list_tells_of_annotations() {
    let rig = Rig::new().await;
    let mut wire = rig.logged_in().await;
    wire.play(
        r##"C: a1 CREATE foo/bar
            S: a1 OK ...
            C: a2 SETMETADATA foo/bar (/shared/vendor/cmu/cyrus-imapd/color "#b71c1c")
            S: a2 OK ...
            C: a3 RENAME foo baz
            S: a3 OK ...
            C: a4 LIST "" baz* RETURN (METADATA ("/shared/vendor/cmu/cyrus-imapd/color"))
            S: * LIST () "/" baz
            S: * METADATA baz (/shared/vendor/cmu/cyrus-imapd/color NIL)
            S: * LIST () "/" baz/bar
            S: * METADATA baz/bar (/shared/vendor/cmu/cyrus-imapd/color "#b71c1c")
            S: a4 OK ...
            C: a5 DELETE baz/bar
            S: a5 OK ...
            C: a6 CREATE baz/bar
            S: a6 OK ...
            C: a7 GETMETADATA baz/bar /shared/vendor/cmu/cyrus-imapd/color
            S: * METADATA baz/bar (/shared/vendor/cmu/cyrus-imapd/color NIL)
            S: a7 OK ..."##,
    )
    .await;
}

#[tokio::test]
async fn others_see_what_is_shared() {
    let rig = Rig::new().await;
    let mut owner = rig.logged_in().await;
    let mut other = rig.connect(Door::default());
    play(
        &mut [&mut owner, &mut other],
        r#"C1: a1 CREATE Project
           S1: a1 OK ...
           C1: a2 SETMETADATA Project (/private/comment "mine" /shared/comment "ours")
           S1: a2 OK ...
           C1: a3 SETACL Project user2@example.test lr
           S1: a3 OK ...
           S2: * OK ...
           C2: b1 LOGIN user2@example.test secret
           S2: b1 OK ...
           C2: b2 GETMETADATA "Other Users/user1@example.test/Project" (/private/comment /shared/comment)
           S2: * METADATA "Other Users/user1@example.test/Project" (/private/comment NIL /shared/comment "ours")
           S2: b2 OK ...
           C2: b3 SETMETADATA "Other Users/user1@example.test/Project" (/private/comment "x")
           S2: b3 NO [METADATA NOPRIVATE] ...
           C2: b4 SETMETADATA "Other Users/user1@example.test/Project" (/shared/comment "x")
           S2: b4 NO [NOPERM] ...
           C1: a4 SETACL Project user2@example.test lrw
           S1: a4 OK ...
           C2: b5 SETMETADATA "Other Users/user1@example.test/Project" (/shared/comment "x")
           S2: b5 OK ...
           C1: a5 GETMETADATA Project /shared/comment
           S1: * METADATA Project (/shared/comment "x")
           S1: a5 OK ..."#,
    )
    .await;
}

/// RFC 6154 §4, §5.4.
#[tokio::test]
async fn specialuse_is_the_special_use() {
    let rig = Rig::new().await;
    let mut wire = rig.logged_in().await;
    wire.play(
        r#"C: a1 GETMETADATA Sent /private/specialuse
           S: * METADATA Sent (/private/specialuse "\\Sent")
           S: a1 OK ...
           C: a2 CREATE Gesendet
           S: a2 OK ...
           C: a3 SETMETADATA Gesendet (/private/specialuse "\\Sent")
           S: a3 OK ...
           C: a4 LIST (SPECIAL-USE) "" (Gesendet Sent) RETURN (METADATA (/private/specialuse))
           S: * LIST (\Sent) "/" Gesendet
           S: * METADATA Gesendet (/private/specialuse "\\Sent")
           S: a4 OK ...
           C: a5 SETMETADATA Gesendet (/private/comment "x" /private/specialuse "\\All")
           S: a5 NO [USEATTR] ...
           C: a6 SETMETADATA INBOX (/private/specialuse "\\Junk")
           S: a6 NO [USEATTR] ...
           C: a7 SETMETADATA Gesendet (/private/specialuse NIL)
           S: a7 OK ...
           C: a8 GETMETADATA Gesendet (/private/specialuse /private/comment)
           S: * METADATA Gesendet (/private/specialuse NIL /private/comment NIL)
           S: a8 OK ..."#,
    )
    .await;
}
