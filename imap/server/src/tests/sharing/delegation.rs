//! Shares of whole accounts, and groups in ACLs. Client 1 is the owner, client 2 the grantee.

use mailrook_config::ImapConfig;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{Share, acl_group_key, grant_key};
use mailrook_store_api::meta::{MetaReply, PolicyKey, PolicyKind, PolicySubject};

use super::*;

const STAFF: &str = "staff@example.test";
const SALES: &str = "sales@example.test";
const OTHER: &str = "small@example.test";

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

fn group(alias: &str) -> PolicySubject {
    PolicySubject::Alias(address(alias))
}

async fn add_to(rig: &Rig, alias: &str, member: &str) {
    let (address, targets) = (address(alias), vec![address(member)]);
    let reply = rig.twin.command(MetaCommand::AddAlias { address, targets });
    assert_eq!(reply.await.unwrap(), MetaReply::Done);
}

async fn remove_from(rig: &Rig, alias: &str, member: &str) {
    let (address, targets) = (address(alias), vec![address(member)]);
    let reply = rig.twin.command(MetaCommand::RemoveAlias { address, targets });
    assert_eq!(reply.await.unwrap(), MetaReply::Done);
}

async fn put(rig: &Rig, key: PolicyKey, share: Share) {
    let changed = policies::change(&rig.twin, vec![policies::put(key, &share)]);
    assert_eq!(changed.await.unwrap().unwrap(), [true]);
}

async fn share_account(rig: &Rig, grantee: &PolicySubject, letters: &str) {
    let owner = PolicySubject::Account(rig.account);
    let key = grant_key(PolicyKind::ACCOUNT_SHARE, &owner, grantee);
    put(rig, key, Share::Account(Rights::parse(letters).unwrap())).await;
}

async fn share_inbox(rig: &Rig, alias: &str, id: u64) {
    let key = acl_group_key(rig.account, &group(alias));
    put(rig, key, Share::AclGroup(id)).await;
    let change = AccountOperation::SetAcl {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        grantee: AclGrantee::Group(id),
        update: RightsUpdate::Replace,
        rights: Rights::parse("lrs").unwrap(),
    };
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let changed = rig.twin.execute_operation(&mut sequence, rig.account, change);
    changed.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_account_share_covers_new_mailboxes_and_shows_in_the_acl() {
    let rig = Rig::new().await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    let record = rig.twin.account_by_address(&address(BOB)).await.unwrap();
    let grantee = PolicySubject::Account(record.unwrap().id);
    share_account(&rig, &grantee, "lr").await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: a1 CREATE Later
           S1: a1 OK ...
           C1: a2 SETACL Later user2 +s
           S1: a2 OK ...
           C2: b1 LIST "" "Other Users/%/%" RETURN (MYRIGHTS)
           S2* * MYRIGHTS "Other Users/user1@example.test/INBOX" lr
           S2* * MYRIGHTS "Other Users/user1@example.test/Later" lrs
           S2~ b1 OK ...
           C2: b2 CREATE "Other Users/user1@example.test/Mine"
           S2: b2 NO [NOPERM] ...
           C2: b3 MYRIGHTS "Other Users/user1@example.test/None"
           S2: b3 NO [NONEXISTENT] ...
           C1: a3 GETACL Later
           S1: * ACL Later user1@example.test lrswipkxteacd user2@example.test lrs
           S1: a3 OK ...
           C1: a4 LISTRIGHTS Later user2
           S1: * LISTRIGHTS Later user2 lr s w i p k x t e a c d
           S1: a4 OK ...
           C1: a5 DELETEACL Later user2
           S1: a5 NO [CANNOT] ...
           C1: a6 SETACL Later user2 -r
           S1: a6 NO [CANNOT] ...
           C1: a7 SETACL Later user2 -s
           S1: a7 OK ...
           C2: b4 SELECT "Other Users/user1@example.test/Later"
           S2~ b4 OK [READ-ONLY] ..."#,
    )
    .await;
    share_account(&rig, &grantee, "lrswipkxte").await;
    bob.play(
        r#"C: c1 CREATE "Other Users/user1@example.test/Mine/2027"
           S~ c1 OK ...
           C: c2 MYRIGHTS "Other Users/user1@example.test/Mine"
           S: * MYRIGHTS "Other Users/user1@example.test/Mine" lrswipkxtecd
           S: c2 OK ...
           C: c3 SETACL "Other Users/user1@example.test/Mine" user2 +a
           S: c3 NO [NOPERM] ..."#,
    )
    .await;
}

#[tokio::test]
async fn leaving_a_nested_group_ends_an_idle_session() {
    let rig = Rig::new().await;
    add_to(&rig, SALES, OTHER).await;
    add_to(&rig, STAFF, SALES).await;
    share_account(&rig, &group(STAFF), "lr").await;
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play(
        r#"C: a1 SELECT "Other Users/user1@example.test/INBOX"
           S: a1 NO [NONEXISTENT] ..."#,
    )
    .await;
    add_to(&rig, SALES, BOB).await;
    bob.play(
        r#"C: a2 SELECT "Other Users/user1@example.test/INBOX"
           S~ a2 OK ...
           C: a3 IDLE
           S: + idling"#,
    )
    .await;
    remove_from(&rig, SALES, BOB).await;
    bob.play("S: * BYE ...no longer shared with you\nEND").await;
}

#[tokio::test]
async fn a_group_in_an_acl_ends_with_its_alias() {
    let rig = Rig::new().await;
    add_to(&rig, SALES, BOB).await;
    share_inbox(&rig, SALES, 7).await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    play(
        &mut [&mut owner, &mut bob],
        r#"C2: b1 LIST "" "Other Users/%/%" RETURN (MYRIGHTS)
           S2: * LIST ... "/" "Other Users/user1@example.test/INBOX"
           S2: * MYRIGHTS "Other Users/user1@example.test/INBOX" lrs
           S2: b1 OK ...
           C1: a1 SETACL INBOX sales +w
           S1: a1 NO [NOPERM] ...
           C1: a2 SETACL INBOX Sales -s
           S1: a2 OK ...
           C1: a3 GETACL INBOX
           S1: * ACL INBOX user1@example.test lrswipkxteacd sales@example.test lr
           S1: a3 OK ..."#,
    )
    .await;
    let removal = MetaCommand::RemoveAlias { address: address(SALES), targets: Vec::new() };
    assert_eq!(rig.twin.command(removal).await.unwrap(), MetaReply::Done);
    add_to(&rig, SALES, BOB).await;
    play(
        &mut [&mut owner, &mut bob],
        r#"C2: b2 MYRIGHTS "Other Users/user1@example.test/INBOX"
           S2: b2 NO [NONEXISTENT] ...
           C1: a4 GETACL INBOX
           S1: * ACL INBOX user1@example.test lrswipkxteacd
           S1: a4 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn users_share_with_groups_of_their_domain_if_the_site_allows_it() {
    let rig = Rig::new().await;
    let foreign = address("team@tenant.test");
    rig.twin.command(MetaCommand::AddDomain(foreign.domain.clone())).await.unwrap();
    add_to(&rig, "team@tenant.test", BOB).await;
    add_to(&rig, SALES, BOB).await;
    let (mut owner, mut bob) = (rig.logged_in().await, rig.logged_in_as(BOB).await);
    owner
        .play(
            r#"C: a1 SETACL INBOX $sales lr
               S: a1 NO [NOPERM] ...
               C: a2 SETACL INBOX $nobody lr
               S: a2 NO [NOPERM] ...
               C: a3 SETACL INBOX sales lr
               S: a3 NO [NONEXISTENT] ..."#,
        )
        .await;
    rig.context.reload(&ImapConfig { share_with_groups: true, ..ImapConfig::default() });
    play(
        &mut [&mut owner, &mut bob],
        r#"C1: b1 SETACL INBOX $Sales lr
           S1: b1 OK ...
           C1: b2 SETACL INBOX sales@example.test +s
           S1: b2 OK ...
           C2: c1 MYRIGHTS "Other Users/user1@example.test/INBOX"
           S2: * MYRIGHTS "Other Users/user1@example.test/INBOX" lrs
           S2: c1 OK ...
           C1: b3 GETACL INBOX
           S1: * ACL INBOX user1@example.test lrswipkxteacd $sales@example.test lrs
           S1: b3 OK ...
           C1: b4 SETACL INBOX $team@tenant.test lr
           S1: b4 NO [NOPERM] ...of another domain
           C1: b5 SETACL INBOX team@tenant.test lr
           S1: b5 NO [NONEXISTENT] ...
           C1: b6 SETACL INBOX $user2 lr
           S1: b6 NO [NONEXISTENT] ...
           C1: b7 DELETEACL INBOX $@sales@example.test
           S1: b7 OK ...
           C1: b8 SETACL INBOX anyone lr
           S1: b8 OK ...
           C1: b9 LISTRIGHTS INBOX anyone
           S1: * LISTRIGHTS INBOX anyone "" l r s w i p k x t e a c d
           S1: b9 OK ..."#,
    )
    .await;
    let mut bob = rig.logged_in_as(BOB).await;
    bob.play(
        r#"C: d1 LIST "" "Other Users/%/%" RETURN (MYRIGHTS)
           S: * LIST ... "/" "Other Users/user1@example.test/INBOX"
           S: * MYRIGHTS "Other Users/user1@example.test/INBOX" lr
           S: d1 OK ..."#,
    )
    .await;
}

#[tokio::test]
async fn an_identifier_may_be_in_an_alias_domain() {
    let rig = Rig::new().await;
    let (alias, primary) = (address("x@alias.test").domain, address(BOB).domain);
    let reply = rig.twin.command(MetaCommand::AddDomainAlias { alias, primary });
    assert_eq!(reply.await.unwrap(), MetaReply::Done);
    let mut owner = rig.logged_in().await;
    owner
        .play(
            r#"C: a1 SETACL INBOX user2@alias.test lr
               S: a1 OK ...
               C: a2 GETACL INBOX
               S: * ACL INBOX user1@example.test lrswipkxteacd user2@example.test lr
               S: a2 OK ..."#,
        )
        .await;
}
