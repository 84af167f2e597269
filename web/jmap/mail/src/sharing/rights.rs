//! JMAP's `MailboxRights` in terms of IMAP's rights (RFC 8621 §2).

use mailrook_jmap::{SetError, SetErrorType};
use mailrook_types::{Flags, Rights, SystemFlags};
use serde_json::{Map, Value};

/// Each JMAP right, with the IMAP rights that it consists of.
pub(crate) const RIGHTS: [(&str, Rights); 10] = [
    ("mayReadItems", READ_ITEMS),
    ("mayAddItems", Rights::INSERT),
    ("mayRemoveItems", REMOVE_ITEMS),
    ("maySetSeen", Rights::SEEN),
    ("maySetKeywords", Rights::WRITE),
    ("mayCreateChild", Rights::CREATE),
    ("mayRename", Rights::DELETE_MAILBOX),
    ("mayDelete", Rights::DELETE_MAILBOX),
    ("maySubmit", Rights::POST),
    ("mayShare", Rights::ADMINISTER),
];

pub(super) const READ_ITEMS: Rights = Rights::LOOKUP.union(Rights::READ);

pub(super) const REMOVE_ITEMS: Rights = Rights::DELETE_MESSAGES.union(Rights::EXPUNGE);

/// Builds a `MailboxRights` object, including `mayShare`.
pub(crate) fn rights_object(rights: Rights) -> Map<String, Value> {
    let property =
        |(name, needed): (&str, Rights)| (name.to_owned(), Value::Bool(rights.contains(needed)));
    Map::from_iter(RIGHTS.map(property))
}

/// Rights that are needed to set or clear these flags (RFC 4314 §4).
pub(crate) fn flag_rights(flags: &Flags) -> Rights {
    let others = flags.system - SystemFlags::SEEN - SystemFlags::DELETED;
    let needs = [
        (flags.system.contains(SystemFlags::SEEN), Rights::SEEN),
        (flags.system.contains(SystemFlags::DELETED), Rights::DELETE_MESSAGES),
        (!others.is_empty() || !flags.keywords.is_empty(), Rights::WRITE),
    ];
    let needed = needs.into_iter().filter(|(is_needed, _)| *is_needed);
    needed.fold(Rights::NONE, |all, (_, right)| all | right)
}

/// Refusal of a change for which a guest lacks a right.
pub(crate) fn forbidden() -> SetError {
    let text = "the owner of the mailbox has not granted you this right";
    SetError::new(SetErrorType::Forbidden, text)
}
