//! Configured namespaces. LIST and LSUB answer as Dovecot 2.3 does with the same layout.

use mailrook_namespaces::{NamespaceLayout, NamespacePolicy};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};

use super::*;

/// Creates a site whose first user owns the public folders.
async fn site() -> Rig {
    let rig = Rig::new().await;
    let layout = NamespacePolicy::Layout(NamespaceLayout {
        separator: '.',
        personal: "INBOX.".to_owned(),
        other_users: "Shared.".to_owned(),
        short_owners: true,
        explicit_inbox: false,
        public: Some("Public.".to_owned()),
    });
    let mut key = PolicyKey::of(PolicyKind::NAMESPACES, PolicySubject::Site);
    let mut changes = vec![policies::put(key.clone(), &layout)];
    key.target = Some(PolicySubject::Account(rig.account));
    changes.push(policies::put(key, &NamespacePolicy::PublicOwner));
    policies::change(&rig.twin, changes).await.unwrap().unwrap();
    rig
}

#[tokio::test]
async fn shared_and_public_folders_have_their_configured_names() {
    let rig = site().await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: a1 CREATE Public.News
           S1: a1 OK ...
           C1: a2 SETACL Public.News user2 lrs
           S1: a2 OK ...
           C1: a3 SETACL INBOX user2 lr
           S1: a3 OK ...
           C1: a4 LIST "" *Public*
           S1: * LIST (\Noselect \HasChildren) "." Public
           S1: * LIST (\HasNoChildren) "." Public.News
           S1: a4 OK ...
           C2: b1 NAMESPACE
           S2: * NAMESPACE (("INBOX." ".")) (("Shared." ".")) (("Public." "."))
           S2: b1 OK ...
           C2: b2 LIST "" %
           S2: * LIST (\HasChildren) "." INBOX
           S2: * LIST (\Noselect \HasChildren) "." Public
           S2: * LIST (\Noselect \HasChildren) "." Shared
           S2: b2 OK ...
           C2: b3 LIST Shared. % RETURN (MYRIGHTS)
           S2: * LIST () "." Shared.user1
           S2: * MYRIGHTS Shared.user1 lr
           S2: b3 OK ...
           C2: b4 SUBSCRIBE Public.News
           S2: b4 OK ...
           C2: b5 LSUB "" *
           S2* * LSUB (\Sent) "." INBOX.Sent
           S2* * LSUB () "." Public.News
           S2: b5 OK ...
           C2: b6 MYRIGHTS Public.News
           S2: * MYRIGHTS Public.News lrs
           S2: b6 OK ...
           C2: b7 CREATE Public.Mine
           S2: b7 NO ...
           C2: b8 SELECT Shared.user1.Sent
           S2: b8 NO [NONEXISTENT] ..."#,
    )
    .await;
}

#[tokio::test]
async fn commands_and_responses_use_the_personal_prefix() {
    let rig = site().await;
    let script = r#"C: a1 CREATE inbox.a.b.
        S: a1 OK ...
        C: a2 RENAME INBOX.a.b INBOX.a.c
        S: a2 OK ...
        C- a3 APPEND INBOX.a.c {5+}\r\na\r\n\r\n\r\n
        S: a3 OK ...
        C: a4 APPEND INBOX.a CATENATE (URL "/INBOX.a.c/;UID=1")
        S: a4 OK ...
        C: a5 LIST INBOX.a .% RETURN (STATUS (MESSAGES))
        S: * LIST () "." INBOX.a.c
        S: * STATUS INBOX.a.c (MESSAGES 1)
        S: a5 OK ...
        C: a6 ENABLE IMAP4rev2
        S~ a6 OK ...
        C: a7 SELECT INBOX.a.c
        S* * LIST () "." INBOX.a.c
        S: a7 OK ...
        C: a8 COPY 1 INBOX.Sent
        S~ a8 OK ...
        C: a9 SELECT Sent
        S~ a9 NO [NONEXISTENT] ...
        C: b1 CLOSE
        S: b1 BAD ...
        C: b2 CREATE Work
        S: b2 NO ... INBOX.Sent
        C: b3 NOTIFY SET STATUS (subtree INBOX (MessageNew MessageExpunge))
        S* * STATUS INBOX.Sent (...)
        S: b3 OK ..."#;
    rig.logged_in().await.play(script).await;
    let name = MailboxRef::Name(MailboxName::parse("a/c").unwrap());
    let status = rig.context.store.status(rig.account, name).await.unwrap();
    assert!(status.is_some());
}

#[tokio::test]
async fn subscriptions_and_open_sessions_follow_renames_but_no_successor() {
    let rig = site().await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    let script = "C1: a1 CREATE Public.News
        S1: a1 OK ...
        C1: a2 SETACL Public.News user2 lr
        S1: a2 OK ...
        C2: b1 SUBSCRIBE Public.News
        S2: b1 OK ...";
    play(&mut [&mut owner, &mut bob], script).await;
    let rename = MetaCommand::RenameAccount {
        from: Address::parse("user1@example.test").unwrap(),
        to: Address::parse("desk@example.test").unwrap(),
    };
    rig.twin.command(rename).await.unwrap();
    let script = r#"C2: b2 MYRIGHTS Public.News
        S2: * MYRIGHTS Public.News lr
        S2: b2 OK ...
        C2: b3 LSUB "" *News
        S2: * LSUB () "." Public.News
        S2: b3 OK ...
        C1: a3 RENAME Public.News Public.OldNews
        S1: a3 OK ...
        C1: a4 CREATE Public.News
        S1: a4 OK ...
        C1: a5 SETACL Public.News user2 lr
        S1: a5 OK ...
        C2: b4 LSUB "" *News
        S2: * LSUB () "." Public.OldNews
        S2: b4 OK ...
        C2: b5 SUBSCRIBE Public.News
        S2: b5 OK ...
        C2: b6 UNSUBSCRIBE Public.OldNews
        S2: b6 OK ...
        C2: b7 LSUB "" *News
        S2: * LSUB () "." Public.News
        S2: b7 OK ..."#;
    play(&mut [&mut owner, &mut bob], script).await;
}

#[tokio::test]
async fn names_that_clients_cannot_use_are_refused() {
    let script = "C: a1 CREATE INBOX.shop/example
        S: a1 NO [CANNOT] ...
        C: a2 RENAME INBOX.Sent INBOX.INBOX.Kids
        S: a2 NO [CANNOT] ...
        C: a3 SELECT INBOX.Inbox
        S: a3 NO [NONEXISTENT] ...";
    let rig = site().await;
    rig.logged_in().await.play(script).await;
}

#[tokio::test]
async fn subscriptions_follow_a_renamed_domain() {
    let rig = site().await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    let script = "C1: a1 CREATE Public.News
        S1: a1 OK ...
        C1: a2 SETACL Public.News user2 lr
        S1: a2 OK ...
        C2: b1 SUBSCRIBE Public.News
        S2: b1 OK ...";
    play(&mut [&mut owner, &mut bob], script).await;
    let [from, to] = ["example.test", "new.test"].map(|name| Domain::parse(name).unwrap());
    let reply = rig.twin.command(MetaCommand::RenameDomain { from, to }).await;
    assert!(format!("{reply:?}").contains("is_complete: true"), "{reply:?}");
    let script = r#"C: b2 LSUB "" *News
        S: * LSUB () "." Public.News
        S: b2 OK ..."#;
    bob.play(script).await;
}
