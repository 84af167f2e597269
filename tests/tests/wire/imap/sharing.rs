//! A mailbox that two users share, whose accounts usually are on different shards.

use crate::imap::fixture;

#[test]
fn shared_mailbox_is_accessible_to_another_user_until_deleteacl() {
    let (owner, member) = (fixture(), fixture());
    let node = owner.server.node();
    let node = node.expect("[skip: the peer has no ACL plugin]");
    owner.fill(2).unwrap();
    let share = ["share", "add", "--mailbox", "INBOX", &owner.account.user];
    let share = [&share[..], &[&member.account.user, "write"]].concat();
    let shared = node.command(&share).unwrap();
    assert!(shared.status.success(), "{shared:?}");
    let mut script = owner
        .imap_in()
        .with("member", &member.account.user)
        .with("secret", &member.account.password);
    script.play(
        r#"S2: * OK ...
           C2: l LOGIN <<member>> <<secret>>
           S2~ l OK ...
           C2: b1 LIST "" "Other Users/*"
           S2* * LIST (...) "/" "Other Users/<<user>>/INBOX"
           S2: b1 OK ...
           C2: b2 SELECT "Other Users/<<user>>/INBOX"
           S2* * 2 EXISTS
           S2: b2 OK [READ-WRITE] ...
           C: a1 SELECT INBOX
           S~ a1 OK ...
           C2: b3 COPY 1 Archive
           S2: b3 OK [COPYUID ...] ...
           C2: b4 UID MOVE 1 Archive
           S2~ b4 OK ...
           C: a2 NOOP
           S* * 1 EXPUNGE
           S: a2 OK ...
           C2: b5 SELECT Archive
           S2* * 2 EXISTS
           S2: b5 OK ...
           C2: b6 MOVE 2 "Other Users/<<user>>/INBOX"
           S2~ b6 OK ...
           C: a3 NOOP
           S* * 2 EXISTS
           S: a3 OK ...
           C: a4 DELETEACL INBOX <<member>>
           S: a4 OK ...
           C2: b7 SELECT "Other Users/<<user>>/INBOX"
           S2~ b7 NO [NONEXISTENT] ..."#,
    );
}
