//! Access lists.

use mailrook_types::{Rights, RightsUpdate};

use super::{c, refused, text};
use crate::{
    command::ImapCommand,
    error::{ParseError, ParseErrorKind},
};

#[test]
fn giving_rights() {
    let set = |update, letters| ImapCommand::SetAcl {
        mailbox: text("Entwürfe"),
        identifier: text("bob@example.test"),
        update,
        rights: Rights::parse(letters).unwrap(),
    };
    for (rights, wanted) in [
        ("lrs", set(RightsUpdate::Replace, "lrs")),
        ("\"\"", set(RightsUpdate::Replace, "")),
        ("+cd", set(RightsUpdate::Add, "kxte")),
        ("\"-w\"", set(RightsUpdate::Remove, "w")),
    ] {
        let line = format!("a1 SETACL Entw&APw-rfe bob@example.test {rights}");
        assert_eq!(c(&line), wanted);
    }
    // RFC 4314 §3.1: BAD.
    let unknown = refused("a1 SETACL INBOX bob lrq");
    assert_eq!(unknown, ParseError::Unknown("right"));
    assert_eq!(unknown.kind(), ParseErrorKind::Protocol);
    refused("a1 SETACL INBOX bob");
}

#[test]
fn asking_for_rights() {
    let mailbox = || text("INBOX");
    let identifier = || text("anyone");
    assert_eq!(c("a1 GETACL INBOX"), ImapCommand::GetAcl { mailbox: mailbox() });
    assert_eq!(c("a1 MYRIGHTS INBOX"), ImapCommand::MyRights { mailbox: mailbox() });
    assert_eq!(
        c("a1 LISTRIGHTS INBOX anyone"),
        ImapCommand::ListRights { mailbox: mailbox(), identifier: identifier() }
    );
    assert_eq!(
        c("a1 DELETEACL INBOX anyone"),
        ImapCommand::DeleteAcl { mailbox: mailbox(), identifier: identifier() }
    );
}
