//! Access lists and others' mailboxes (RFC 4314, RFC 2342, RFC 8440). Client 1 is the owner, client
//! 2 another user of the same domain.

mod delegation;
mod moves;
mod namespaces;

use std::time::Duration;

use mailrook_sharing::RevokedDomainAccess;
use mailrook_store_api::{
    AccountDirectory, Mailstore,
    meta::MetaCommand,
    shard::{
        AccountAdminOperation, AccountOperation, AclGrantee, MailboxRef, NewMailbox, QuotaLimit,
    },
};
use mailrook_types::{Address, Domain, MailboxName, Rights, RightsUpdate};

use super::rig::{Rig, Wire, play};

const BOB: &str = "user2@example.test";

/// Clients of the owner and of the other user. The owner has a mailbox `Projects` with three
/// messages, and gives `rights` to it.
async fn shared(rig: &Rig, rights: &str) -> (Wire, Wire) {
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    rig.add_numbered(3).await;
    let script = format!(
        "C1: s1 CREATE Projects
         S1: s1 OK ...
         C1: s2 SELECT INBOX
         S1~ s2 OK ...
         C1: s3 COPY 1:* Projects
         S1: s3 OK ...
         C1: s4 SETACL Projects user2 {rights}
         S1: s4 OK SETACL completed
         C1: s5 SELECT Projects
         S1~ s5 OK ..."
    );
    play(&mut [&mut owner, &mut bob], &script).await;
    (owner, bob)
}

/// Longer than a withdrawn right may still be used.
async fn wait_for_rights() {
    tokio::time::sleep(Duration::from_millis(1_100)).await;
}

#[tokio::test]
async fn name_of_a_hidden_mailbox_is_refused_like_a_missing_right() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrkx").await;
    let script = r#"C1: a1 CREATE Projects/Secret
                    S1~ a1 OK ...
                    C1: a2 DELETEACL Projects/Secret user2
                    S1~ a2 OK ...
                    C2: b1 CREATE "Other Users/user1@example.test/Projects/Secret"
                    S2: b1 NO [NOPERM] ...
                    C2: b2 CREATE "Other Users/user1@example.test/Projects/Open"
                    S2: b2 OK ...
                    C2: b3 CREATE "Other Users/user1@example.test/Projects/Open"
                    S2: b3 NO [ALREADYEXISTS] ...
                    C2: b4 RENAME "Other Users/user1@example.test/Projects/Open" "Other Users/user1@example.test/Projects/Secret"
                    S2: b4 NO [NOPERM] ..."#;
    play(&mut [&mut owner, &mut bob], script).await;
}

#[tokio::test]
async fn an_owner_gives_rights_and_lists_them() {
    let rig = Rig::new().await;
    let mut owner = rig.logged_in().await;
    owner
        .play(
            r#"C: a1 CAPABILITY
               S: * CAPABILITY ... ACL RIGHTS=kxte LIST-MYRIGHTS ...
               S: a1 OK ...
               C: a2 NAMESPACE
               S: * NAMESPACE (("" "/")) (("Other Users/" "/")) NIL
               S: a2 OK ...
               C: a3 MYRIGHTS INBOX
               S: * MYRIGHTS INBOX lrswipkxteacd
               S: a3 OK ...
               C: a4 SETACL INBOX user2@example.test lr
               S: a4 OK ...
               C: a5 SETACL INBOX USER2@example.test +sc
               S: a5 OK ...
               C: a6 GETACL INBOX
               S: * ACL INBOX user1@example.test lrswipkxteacd user2@example.test lrskxc
               S: a6 OK ...
               C: a7 SETACL INBOX user2 -kx
               S: a7 OK ...
               C: a8 LISTRIGHTS INBOX user2
               S: * LISTRIGHTS INBOX user2 "" l r s w i p k x t e a c d
               S: a8 OK ...
               C: a9 LISTRIGHTS INBOX user1
               S: * LISTRIGHTS INBOX user1 lrswipkxteacd
               S: a9 OK ...
               C: d1 LISTRIGHTS INBOX anyone
               S: * LISTRIGHTS INBOX anyone ""
               S: d1 OK ...
               C: b1 DELETEACL INBOX user2
               S: b1 OK ...
               C: b2 GETACL INBOX
               S: * ACL INBOX user1@example.test lrswipkxteacd
               S: b2 OK ..."#,
        )
        .await;
    // Invalid requests.
    owner
        .play(
            r#"C: c1 SETACL INBOX user1 lr
               S: c1 NO [CANNOT] ...
               C: c2 SETACL INBOX user1 +lr
               S: c2 OK ...
               C: c3 SETACL INBOX nobody lr
               S: c3 NO [NONEXISTENT] ...
               C: c4 SETACL INBOX -user2 r
               S: c4 NO [CANNOT] ...
               C: c5 SETACL INBOX anyone lr
               S: c5 NO [NOPERM] ...
               C: c6 SETACL INBOX user2 lrq
               S: c6 BAD ...
               C: c7 GETACL none
               S: c7 NO [NONEXISTENT] ...
               C: c8 MYRIGHTS "Other Users/user2@example.test/INBOX"
               S: c8 NO [NONEXISTENT] ..."#,
        )
        .await;
}

#[tokio::test]
async fn what_is_shared_is_listed_and_read() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lr").await;
    let limit = QuotaLimit { storage_bytes: None, messages: Some(100) };
    let set_quota = AccountOperation::Account(AccountAdminOperation::SetQuota(limit));
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    rig.twin.execute_operation(&mut sequence, rig.account, set_quota).await.unwrap().unwrap();
    play(
        &mut [&mut owner, &mut bob],
        r#"C2: a1 LIST "" *
           S2* * LIST (\NonExistent \Noselect \HasChildren) "/" "Other Users"
           S2* * LIST (\HasNoChildren) "/" "Other Users/user1@example.test/Projects"
           S2! * LIST ... "/" "Other Users/user1@example.test/INBOX"
           S2~ a1 OK ...
           C2: a2 LIST "" "Other Users/%/%" RETURN (MYRIGHTS STATUS (MESSAGES))
           S2: * LIST () "/" "Other Users/user1@example.test/Projects"
           S2: * MYRIGHTS "Other Users/user1@example.test/Projects" lr
           S2: * STATUS "Other Users/user1@example.test/Projects" (MESSAGES 3)
           S2: a2 OK ...
           C2: a3 SELECT "Other Users/user1@example.test/Projects"
           S2* * 3 EXISTS
           S2* * OK [PERMANENTFLAGS ()] ...
           S2~ a3 OK [READ-ONLY] ...
           C2: a4 FETCH 2 (FLAGS BODY[TEXT])
           S2: * 2 FETCH (FLAGS () BODY[TEXT] {8}
           S2: body 2
           S2: )
           S2: a4 OK ...
           C2: a5 SEARCH SUBJECT 3
           S2: * SEARCH 3
           S2: a5 OK ...
           C2: a6 STORE 1 +FLAGS (\Seen)
           S2: a6 NO [READ-ONLY] ...
           C2: a7 GETACL "Other Users/user1@example.test/Projects"
           S2: a7 NO [NOPERM] ...
           C2: a8 GETQUOTAROOT "Other Users/user1@example.test/Projects"
           S2: * QUOTAROOT "Other Users/user1@example.test/Projects" "Other Users/user1@example.test"
           S2: * QUOTA "Other Users/user1@example.test" (MESSAGE 6 100)
           S2: a8 OK ...
           C2: a9 SELECT "Other Users/user1@example.test/INBOX"
           S2~ a9 NO [NONEXISTENT] ...
           C2: b1 SUBSCRIBE "Other Users/user1@example.test/Projects"
           S2: b1 OK ...
           C2: b2 LSUB "" *
           S2* * LSUB () "/" "Other Users/user1@example.test/Projects"
           S2~ b2 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn flags_are_shared_and_each_needs_its_right() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrs").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C2: a1 SELECT "Other Users/user1@example.test/Projects"
           S2* * OK [PERMANENTFLAGS (\Seen)] ...
           S2~ a1 OK [READ-WRITE] ...
           C2: a2 FETCH 1 BODY[TEXT]
           S2* * 1 FETCH (...FLAGS (\Seen)...
           S2~ a2 OK ...
           C1: a3 NOOP
           S1* * 1 FETCH (FLAGS (\Seen))
           S1~ a3 OK ...
           C1: a4 STORE 1 +FLAGS (\Flagged)
           S1~ a4 OK ...
           C2: a5 STORE 1 FLAGS (\Deleted \Answered)
           S2~ a5 NO [NOPERM] ...
           C2: a6 STORE 1:2 FLAGS (\Seen \Answered)
           S2* * 1 FETCH (FLAGS (\Flagged \Seen))
           S2* * 2 FETCH (FLAGS (\Seen))
           S2~ a6 OK ...
           C2: a7 STORE 1 FLAGS ()
           S2* * 1 FETCH (FLAGS (\Flagged))
           S2~ a7 OK ...
           C2: a8 EXPUNGE
           S2~ a8 NO [NOPERM] ...
           C2: a9 MOVE 1 INBOX
           S2~ a9 NO [NOPERM] ..."#,
    )
    .await;
}

#[tokio::test]
async fn messages_are_copied_and_moved_between_accounts() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrswite").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: a0 STORE 1 +FLAGS (\Flagged work)
           S1~ a0 OK ...
           C2: a1 SELECT "Other Users/user1@example.test/Projects"
           S2~ a1 OK [READ-WRITE] ...
           C2: a2 COPY 1:2 INBOX
           S2: a2 OK [COPYUID ... 1:2 1:2] ...
           C2: a3 UID MOVE 3 INBOX
           S2: * OK [COPYUID ... 3 3] ...
           S2: * 3 EXPUNGE
           S2: a3 OK ...
           C1: a4 NOOP
           S1* * 3 EXPUNGE
           S1~ a4 OK ...
           C2: a5 COPY 1 nowhere
           S2: a5 NO [TRYCREATE] ...
           C2: a6 SELECT INBOX
           S2* * 3 EXISTS
           S2~ a6 OK ...
           C2: a7 FETCH 1:3 (FLAGS INTERNALDATE BODY.PEEK[])
           S2* * 1 FETCH (FLAGS (\Flagged work) INTERNALDATE " 9-Sep-2001 01:46:40 +0000" BODY[] {...
           S2* Subject: 3
           S2~ a7 OK ...
           C2: a8 MOVE 3 "Other Users/user1@example.test/Projects"
           S2* * 3 EXPUNGE
           S2~ a8 OK ...
           C1: a9 NOOP
           S1* * 3 EXISTS
           S1~ a9 OK ...
           C2: b1 COPY 1 "Other Users/user1@example.test/INBOX"
           S2: b1 NO [NONEXISTENT] ..."#,
    )
    .await;
}

#[tokio::test]
async fn messages_are_appended_with_the_flags_that_are_permitted() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "ls").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C2- a1 APPEND "Other Users/user1@example.test/Projects" (\Seen) {5+}\r\na\r\n\r\n\r\n
           S2: a1 NO [NOPERM] ...
           C1: a2 SETACL Projects user2 +i
           S1~ a2 OK ...
           C2: a3 APPEND "Other Users/user1@example.test/Projects" (\Seen \Flagged) {5}
           S2: + ...
           C2- a\r\n\r\n\r\n
           S2: a3 OK [APPENDUID ... 4] ...
           C1: a4 NOOP
           S1* * 4 EXISTS
           S1~ a4 OK ...
           C1: a5 FETCH 4 FLAGS
           S1: * 4 FETCH (FLAGS (\Seen))
           S1: a5 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn a_right_that_was_taken_away_ends_the_session_in_the_mailbox() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lr").await;
    let mut idle = rig.logged_in_as(BOB).await;
    idle.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/Projects"
           S~ a1 OK ...
           C: a2 IDLE
           S: + idling"#,
    )
    .await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/Projects"
           S~ a1 OK ..."#,
    )
    .await;
    wait_for_rights().await;
    owner.play("C: a1 DELETEACL Projects user2\nS~ a1 OK ...").await;
    idle.play("S: * BYE the selected mailbox is no longer shared with you\nEND").await;
    bob.play("C: a2 FETCH 1 BODY[]\nS: * BYE the selected mailbox is no longer shared ...\nEND")
        .await;
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play(
        r#"C: b1 SELECT "Other Users/user1@example.test/Projects"
           S~ b1 NO [NONEXISTENT] ...
           C: b2 LIST "" "Other Users/*"
           S: b2 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn mailboxes_are_made_and_removed_by_others() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrkx").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C2: a1 CREATE "Other Users/user1@example.test/Projects/2025"
           S2: a1 OK [MAILBOXID ...] ...
           C2: a2 CREATE "Other Users/user1@example.test/Mine"
           S2: a2 NO [NOPERM] ...
           C2: a3 RENAME "Other Users/user1@example.test/Projects/2025" "Other Users/user1@example.test/Projects/2026"
           S2: a3 OK ...
           C2: a4 RENAME "Other Users/user1@example.test/Projects" Mine
           S2: a4 NO [CANNOT] ...
           C1: a5 LIST "" Projects/*
           S1: * LIST ... Projects/2026
           S1: a5 OK ...
           C2: a6 MYRIGHTS "Other Users/user1@example.test/Projects/2026"
           S2: * MYRIGHTS ... lrkxc
           S2: a6 OK ...
           C2: a7 DELETE "Other Users/user1@example.test/Projects/2026"
           S2: a7 OK ...
           C2: a8 DELETE "Other Users/user1@example.test/INBOX"
           S2: a8 NO [NONEXISTENT] ..."#,
    )
    .await;
}

/// Checks a user's own mailboxes with such names, from another server or from before sharing.
#[tokio::test]
async fn own_mailboxes_of_such_names_stay_ones_own() {
    let rig = Rig::new().await;
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    for name in ["Other Users/user2@example.test/Old", "Other Users/elsewhere@example.org/Imported"]
    {
        let name = MailboxName::parse(name).unwrap();
        let new = NewMailbox { name, special_use: None, subscribed: false };
        let create = AccountOperation::CreateMailbox(new);
        rig.twin.execute_operation(&mut sequence, rig.account, create).await.unwrap().unwrap();
    }
    let mut later = rig.logged_in().await;
    later
        .play(
            r#"C: b1 SELECT "Other Users/user2@example.test/Old"
               S~ b1 OK [READ-WRITE] ...
               C: b2 CREATE "Other Users/elsewhere@example.org/New"
               S: b2 NO [CANNOT] ...
               C: b3 LIST "" "Other Users/*"
               S* * LIST (\HasNoChildren) "/" "Other Users/user2@example.test/Old"
               S* * LIST (\HasNoChildren) "/" "Other Users/elsewhere@example.org/Imported"
               S~ b3 OK ...
               C: b4 RENAME "Other Users/elsewhere@example.org/Imported" Imported
               S~ b4 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn create_and_rename_refuse_personal_names_in_the_shared_namespace() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    client
        .play(
            r#"C: a1 CREATE "Other Users/x"
               S: a1 NO [CANNOT] ...
               C: a2 CREATE "Other Users/"
               S: a2 NO [CANNOT] ...
               C: a3 CREATE Team/user2@example.test/INBOX
               S: a3 OK ...
               C: a4 RENAME Team "Other Users"
               S: a4 NO [CANNOT] ..."#,
        )
        .await;
}

#[tokio::test]
async fn messages_are_appended_and_replaced_with_the_rights_of_that_time() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lrswite").await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/Projects"
           S~ a1 OK ...
           C: a2 REPLACE 1 INBOX {3}
           S: + ..."#,
    )
    .await;
    wait_for_rights().await;
    owner.play("C: b1 SETACL Projects user2 -te\nS: b1 OK ...").await;
    bob.play(
        r"C- one\r\n
          S: a2 NO [NOPERM] ...
          C: a3 REPLACE 1 INBOX {3}
          S: a3 NO [NOPERM] ...",
    )
    .await;
    wait_for_rights().await;
    owner.play("C: b2 DELETEACL Projects user2\nS: b2 OK ...").await;
    bob.play(
        r#"C- a4 APPEND INBOX CATENATE (URL "/;UID=1")\r\n
           S: * BYE the selected mailbox is no longer shared ...
           END"#,
    )
    .await;
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play("C: c1 STATUS INBOX (MESSAGES)\nS: * STATUS INBOX (MESSAGES 0)\nS: c1 OK ...").await;
    owner.play("C: b3 NOOP\nS! * ... EXPUNGE\nS~ b3 OK ...").await;
}

#[tokio::test]
async fn a_message_is_put_together_with_the_rights_of_that_time() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lr").await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/Projects"
           S~ a1 OK ...
           C: a2 APPEND INBOX CATENATE (TEXT {3}
           S: + ..."#,
    )
    .await;
    wait_for_rights().await;
    owner.play("C: b1 DELETEACL Projects user2\nS: b1 OK ...").await;
    bob.play(
        r#"C- one URL "/;UID=1")\r\n
           S: * BYE the selected mailbox is no longer shared ...
           END"#,
    )
    .await;
}

#[tokio::test]
async fn nobody_learns_which_mailboxes_others_have() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lr").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: a1 CREATE Entw&APw-rfe
           S1: a1 OK ...
           C2: b1 APPEND "Other Users/user1@example.test/Entw&APw-rfe" {10}
           S2: b1 NO [NONEXISTENT] ...
           C2: b2 APPEND "Other Users/user1@example.test/none" {10}
           S2: b2 NO [NONEXISTENT] ...
           C2: b3 SUBSCRIBE "Other Users/user1@example.test/Entwu&Awg-rfe"
           S2: b3 OK ...
           C2: b4 LSUB "" "Other Users/*"
           S2: * LSUB ... "Other Users/user1@example.test/Entwu&Awg-rfe"
           S2: b4 OK ...
           C1: a2 SETACL Entw&APw-rfe user2 l
           S1: a2 OK ...
           C2: b5 SUBSCRIBE "Other Users/user1@example.test/Entwu&Awg-rfe"
           S2: b5 OK ...
           C2: b6 LSUB "" "Other Users/*"
           S2* * LSUB ... "Other Users/user1@example.test/Entw&APw-rfe"
           S2~ b6 OK ..."#,
    )
    .await;
}

/// Checks that RENAME keeps INBOX, and moves its messages.
#[tokio::test]
async fn an_inbox_is_renamed_with_the_right_to_remove_its_messages() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = shared(&rig, "lr").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: a1 SETACL INBOX user2 c
           S1: a1 OK ...
           C2: b1 RENAME "Other Users/user1@example.test/INBOX" "Other Users/user1@example.test/INBOX/old"
           S2: b1 NO [NOPERM] ...
           C1: a2 SETACL INBOX user2 +rte
           S1: a2 OK ...
           C2: b2 RENAME "Other Users/user1@example.test/INBOX" "Other Users/user1@example.test/INBOX/old"
           S2: b2 OK ..."#,
    )
    .await;
}

/// Lets all users of the owner's domain read INBOX, as the administrator can.
async fn share_with_domain(rig: &Rig) {
    let change = AccountOperation::SetAcl {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        grantee: AclGrantee::Anyone,
        update: RightsUpdate::Replace,
        rights: Rights::parse("lr").unwrap(),
    };
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let changed = rig.twin.execute_operation(&mut sequence, rig.account, change).await;
    changed.unwrap().unwrap();
}

#[tokio::test]
async fn what_a_domain_may_see_is_not_for_those_who_left_it() {
    let rig = Rig::new().await;
    share_with_domain(&rig).await;
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/INBOX"
           S~ a1 OK ..."#,
    )
    .await;
    let mut other = rig.logged_in_as(BOB).await;
    let domain = Domain::parse("other.test").unwrap();
    let rename = MetaCommand::RenameAccount {
        from: Address::parse(BOB).unwrap(),
        to: Address::parse("user2@other.test").unwrap(),
    };
    for command in [MetaCommand::AddDomain(domain), rename] {
        rig.twin.command(command).await.unwrap();
    }
    wait_for_rights().await;
    bob.play("C: a2 NOOP\nS: * BYE the selected mailbox is no longer shared ...\nEND").await;
    other
        .play(
            r#"C: b1 SELECT "Other Users/user1@example.test/INBOX"
               S~ b1 NO [NONEXISTENT] ..."#,
        )
        .await;
}

#[tokio::test]
async fn what_is_shared_with_a_domain_is_withdrawn_and_restored() {
    let rig = Rig::new().await;
    share_with_domain(&rig).await;
    let mut bob = rig.logged_in_as(BOB).await;
    let shares = RevokedDomainAccess::revoke(&rig.twin, rig.account).await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/INBOX"
           S~ a1 NO [NONEXISTENT] ..."#,
    )
    .await;
    shares.unwrap().restore(&rig.twin).await.unwrap();
    bob.play(
        r#"C: a2 MYRIGHTS "Other Users/user1@example.test/INBOX"
           S: * MYRIGHTS ... lr
           S: a2 OK ..."#,
    )
    .await;
}

/// RFC 8474 §4, §5.1.
#[tokio::test]
async fn object_ids_of_shared_mail_name_the_owner() {
    let rig = Rig::new().await;
    let (_owner, mut bob) = shared(&rig, "lrk").await;
    let owner = rig.account;
    bob.play(&format!(
        r#"C: a1 STATUS INBOX (MAILBOXID)
           S: * STATUS INBOX (MAILBOXID (m1))
           S: a1 OK ...
           C: a2 STATUS "Other Users/user1@example.test/Projects" (MAILBOXID)
           S: * STATUS ... (MAILBOXID ({owner}-m7))
           S: a2 OK ...
           C: a3 CREATE "Other Users/user1@example.test/Projects/new"
           S: a3 OK [MAILBOXID ({owner}-m8)] ...
           C: a4 EXAMINE "Other Users/user1@example.test/Projects"
           S~ * OK [MAILBOXID ({owner}-m7)] ...
           S~ a4 OK ...
           C: a5 FETCH 1 (EMAILID THREADID)
           S: * 1 FETCH (EMAILID ({owner}-e1) THREADID ({owner}-t1))
           S: a5 OK ...
           C: a6 SEARCH OR EMAILID e1 OR EMAILID {owner}-e2 THREADID {owner}-t3
           S: * SEARCH 2 3
           S: a6 OK ..."#
    ))
    .await;
}
