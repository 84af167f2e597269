//! NOTIFY (RFC 5465): notifications between commands and in IDLE.

use mailrook_store_api::Mailstore;

use super::rig::{Rig, play};

#[tokio::test]
async fn other_mailboxes_are_told_of_as_in_the_rfc() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    let (mut one, mut two) = (rig.logged_in().await, rig.logged_in().await);
    play(
        &mut [&mut one, &mut two],
        r"C2: b1 CREATE Lists/Lemonade
          S2: b1 OK ...
          C2: b2 CREATE misc
          S2: b2 OK ...
          C1: a1 notify set status (selected MessageNew (uid body.peek[header.fields (subject)]) MessageExpunge) (subtree Lists MessageNew)
          S1: * STATUS Lists (MESSAGES 0 UIDNEXT 1 UIDVALIDITY ... UNSEEN 0)
          S1: * STATUS Lists/Lemonade (MESSAGES 0 UIDNEXT 1 UIDVALIDITY ... UNSEEN 0)
          S1: a1 OK ...
          C1: a2 SELECT INBOX
          S1~ a2 OK ...
          C2- b3 APPEND misc {3+}\r\nnew\r\n
          S2: b3 OK ...
          C2- b4 APPEND Lists/Lemonade {3+}\r\nnew\r\n
          S2: b4 OK ...
          S1: * STATUS Lists/Lemonade (MESSAGES 1 UIDNEXT 2 UIDVALIDITY ... UNSEEN 1)
          C2- b5 APPEND INBOX {17+}\r\nSubject: hello\r\n\n\r\n
          S2: b5 OK ...
          S1: * 2 EXISTS
          S1: * ... RECENT
          S1: * 2 FETCH (UID 2 BODY[HEADER.FIELDS (subject)] {18}
          S1: Subject: hello
          S1:
          S1: )
          C2: b6 SELECT INBOX
          S2~ b6 OK ...
          C2: b7 STORE 1 +FLAGS (\Deleted)
          S2: * 1 FETCH ...
          S2: b7 OK ...
          C2: b8 EXPUNGE
          S2: * 1 EXPUNGE
          S2: b8 OK ...
          S1: * 1 EXPUNGE
          C1: a3 NOTIFY NONE
          S1: a3 OK ...
          C2- b9 APPEND Lists/Lemonade {3+}\r\nnew\r\n
          S2: b9 OK ...
          C2- b10 APPEND INBOX {3+}\r\nnew\r\n
          S2: * 2 EXISTS
          S2: * ... RECENT
          S2: b10 OK ...
          C1: a4 STATUS misc (MESSAGES)
          S1: * STATUS misc (MESSAGES 1)
          S1: a4 OK ...
          C1: a5 NOOP
          S1: * 2 EXISTS
          S1: * ... RECENT
          S1: a5 OK ...",
    )
    .await;
}

#[tokio::test]
async fn what_the_client_does_itself_is_no_news() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let (mut one, mut two) = (rig.selected().await, rig.logged_in().await);
    play(
        &mut [&mut one, &mut two],
        r#"C1: a1 NOTIFY SET (selected (MessageNew (UID) MessageExpunge FlagChange)) (personal (MessageNew MessageExpunge FlagChange MailboxName SubscriptionChange MailboxMetadataChange ServerMetadataChange))
           S1: a1 OK ...
           C1: a2 CREATE own
           S1: a2 OK ...
           C1: a3 RENAME own mine
           S1: a3 OK ...
           C1: a4 SUBSCRIBE mine
           S1: a4 OK ...
           C1: a5 SETMETADATA mine (/private/comment "x")
           S1: a5 OK ...
           C1: a6 COPY 1 mine
           S1: a6 OK ...
           C1- a7 APPEND INBOX {3+}\r\nnew\r\n
           S1: * 3 EXISTS
           S1: * ... RECENT
           S1: a7 OK ...
           C2: b1 RENAME mine theirs
           S2: b1 OK ...
           S1: * LIST (\HasNoChildren) "/" theirs ("OLDNAME" (mine))"#,
    )
    .await;
}

#[tokio::test]
async fn names_subscriptions_and_annotations_are_told_in_idle() {
    let rig = Rig::new().await;
    let (mut one, mut two) = (rig.logged_in().await, rig.logged_in().await);
    play(
        &mut [&mut one, &mut two],
        r#"C1: a1 NOTIFY SET (personal (MailboxName SubscriptionChange MailboxMetadataChange ServerMetadataChange))
           S1: a1 OK ...
           C1: a2 IDLE
           S1: + idling
           C2: b1 CREATE NewMailbox
           S2: b1 OK ...
           S1: * LIST (\HasNoChildren) "/" NewMailbox
           C2: b2 CREATE NewMailbox/child
           S2: b2 OK ...
           S1: * LIST (\HasChildren) "/" NewMailbox
           S1: * LIST (\HasNoChildren) "/" NewMailbox/child
           C2: b3 RENAME NewMailbox Renamed
           S2: b3 OK ...
           S1: * LIST (\HasChildren) "/" Renamed ("OLDNAME" (NewMailbox))
           C2: b4 SUBSCRIBE Renamed
           S2: b4 OK ...
           S1: * LIST (\HasChildren \Subscribed) "/" Renamed
           C2: b5 UNSUBSCRIBE Renamed
           S2: b5 OK ...
           S1: * LIST (\HasChildren) "/" Renamed
           C2: b6 SETMETADATA Renamed (/shared/comment "x" /private/comment "y")
           S2: b6 OK ...
           S1: * METADATA Renamed /private/comment /shared/comment
           C2: b7 SETMETADATA Renamed (/shared/comment NIL)
           S2: b7 OK ...
           S1: * METADATA Renamed /shared/comment
           C2: b8 SETMETADATA "" (/private/comment "x")
           S2: b8 OK ...
           S1: * METADATA "" /private/comment
           C2: b9 DELETE Renamed/child
           S2: b9 OK ...
           S1: * LIST (\HasNoChildren) "/" Renamed
           S1: * LIST (\NonExistent \Noselect \HasNoChildren) "/" Renamed/child
           C1: DONE
           S1: a2 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn expunges_wait_where_the_client_counts() {
    let rig = Rig::new().await;
    rig.add_numbered(3).await;
    let (mut one, mut two) = (rig.selected().await, rig.selected().await);
    play(
        &mut [&mut one, &mut two],
        r"C1: a1 NOTIFY SET (selected-delayed (MessageNew MessageExpunge FlagChange))
          S1: a1 OK ...
          C2: b1 STORE 1 FLAGS.SILENT (\Deleted)
          S2: b1 OK ...
          S1: * 1 FETCH (UID 1 FLAGS (\Deleted))
          C2: b2 EXPUNGE
          S2: * 1 EXPUNGE
          S2: b2 OK ...
          C2: b3 STORE 2 FLAGS.SILENT (\Seen)
          S2: b3 OK ...
          S1: * 3 FETCH (UID 3 FLAGS (\Seen))
          C1: a2 FETCH 3 UID
          S1: * 3 FETCH (UID 3)
          S1: a2 OK ...
          C1: a3 NOOP
          S1: * 1 EXPUNGE
          S1: a3 OK ...
          C1: a4 NOTIFY SET (selected NONE)
          S1: a4 OK ...
          C2: b4 STORE 2 FLAGS.SILENT (\Deleted)
          S2: b4 OK ...
          C1: a5 IDLE
          S1: + idling
          C2: b5 EXPUNGE
          S2: * 2 EXPUNGE
          S2: b5 OK ...
          C1: DONE
          S1: a5 OK ...",
    )
    .await;
}

#[tokio::test]
async fn flags_elsewhere_and_a_lost_back_end() {
    let rig = Rig::new().await;
    rig.add_numbered(2).await;
    let (mut one, mut two) = (rig.logged_in().await, rig.selected().await);
    play(
        &mut [&mut one, &mut two],
        r"C1: a1 NOTIFY SET STATUS (mailboxes INBOX (MessageNew MessageExpunge FlagChange))
          S1: * STATUS INBOX (MESSAGES 2 UIDNEXT 3 UIDVALIDITY ... UNSEEN 2 HIGHESTMODSEQ ...)
          S1: a1 OK ...
          C2: b1 STORE 1 FLAGS.SILENT (\Seen)
          S2: b1 OK ...
          S1: * STATUS INBOX (UIDVALIDITY ... UNSEEN 1)
          C2: b2 STORE 1 FLAGS.SILENT (\Seen \Flagged)
          S2: b2 OK ...
          C2: b3 STORE 1 FLAGS.SILENT (\Flagged)
          S2: b3 OK ...
          S1: * STATUS INBOX (UIDVALIDITY ... UNSEEN 2)
          C1: a2 ENABLE CONDSTORE
          S1: * ENABLED CONDSTORE
          S1: a2 OK ...
          C2: b4 STORE 1 FLAGS.SILENT ()
          S2: b4 OK ...
          S1: * STATUS INBOX (UIDVALIDITY ... HIGHESTMODSEQ ...)",
    )
    .await;
    // Changes while the store is unavailable are reported later.
    rig.twin.set_reachable(false);
    let other = rig.beside(|_| {});
    other.add_numbered(1).await;
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    rig.twin.set_reachable(true);
    one.play(
        r"S: * STATUS INBOX (MESSAGES 3 UIDNEXT 4 UIDVALIDITY ... UNSEEN 3 HIGHESTMODSEQ ...)",
    )
    .await;
}

#[tokio::test]
async fn too_much_at_once_ends_it() {
    let rig = Rig::new().await;
    let mut wire = rig.logged_in().await;
    wire.play(
        r"C: a1 NOTIFY SET (personal (MailboxName))
          S: a1 OK ...
          C: a2 NOTIFY SET (personal (AnnotationChange))
          S: a2 NO [BADEVENT (MessageNew ...)] ...",
    )
    .await;
    let mailboxes = (0..1_001).map(|n| mailrook_store_api::shard::NewMailbox {
        name: mailrook_types::MailboxName::parse(&format!("many/{n}")).unwrap(),
        special_use: None,
        subscribed: false,
    });
    rig.twin.set_reachable(false);
    let other = rig.beside(|_| {});
    let mut sequence = other.twin.open_operation_sequence().await.unwrap();
    for new in mailboxes {
        let change = mailrook_store_api::shard::AccountOperation::CreateMailbox(new);
        let made = other.twin.execute_operation(&mut sequence, rig.account, change).await;
        made.unwrap().unwrap();
    }
    rig.twin.set_reachable(true);
    wire.play(
        r"S: * OK [NOTIFICATIONOVERFLOW] ...
          C: a3 NOOP
          S: a3 OK ...",
    )
    .await;
}
