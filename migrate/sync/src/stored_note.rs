//! Notes that an account keeps between passes, and that later passes replace or revise.
//!
//! A note is stored as the text of its [`Finding`], so the wording here and that of [`SyncItem`] are a
//! format: notes of earlier releases must decode as the same kind.

use crate::{Finding, RETAINED, SyncItem};

const ACL: &str = "ACL of ";
const SCRIPT: &str = "Sieve script ";
const SHARED_WITH: &str = "shared with ";
const ACL_SURPLUS: &str = "further notes about ACLs, which may have lost entries: ";
const SEPARATED: &str =
    "shared folders are missing or stale until these accounts are cut over too: ";
const SCRIPT_RETAINED: &str = "it is missing on the old server; its text is kept in ";

/// Kind of a stored note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredNote<'a> {
    /// Grantees of a mirrored folder.
    Share,
    /// Any other note about a folder's ACL.
    Acl,
    /// Number of the notes about ACLs that found no room.
    AclSurplus,
    /// Note about the POP3 UIDLs.
    Uidls,
    /// Note about the contents of [`RETAINED`].
    Retained,
    /// Addresses of the colleagues who stay at a back end. The last one may be truncated.
    Separation(Vec<&'a str>),
    /// Note that is only shown.
    Other,
}

impl<'a> StoredNote<'a> {
    /// Decodes the text of a note.
    pub fn decode(text: &'a str) -> StoredNote<'a> {
        let about = |item: SyncItem| text.strip_prefix(&format!("{item}: "));
        let separated = about(SyncItem::FolderList).and_then(|rest| rest.strip_prefix(SEPARATED));
        if let Some(names) = separated {
            StoredNote::Separation(names.split(", ").collect())
        } else if let Some(reason) = reason_after_name(text, ACL) {
            match reason.starts_with(SHARED_WITH) {
                true => StoredNote::Share,
                false => StoredNote::Acl,
            }
        } else if text.starts_with(ACL_SURPLUS) {
            StoredNote::AclSurplus
        } else if about(SyncItem::Uidls).is_some() {
            StoredNote::Uidls
        } else if about(SyncItem::Folder(RETAINED.to_owned())).is_some()
            || reason_after_name(text, SCRIPT)
                .is_some_and(|reason| reason.starts_with(SCRIPT_RETAINED))
        {
            StoredNote::Retained
        } else {
            StoredNote::Other
        }
    }
}

/// Returns the reason of a note whose item is `prefix` and a quoted name.
fn reason_after_name<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let mut rest = text.strip_prefix(prefix)?.strip_prefix('"')?.chars();
    loop {
        match rest.next()? {
            '"' => return rest.as_str().strip_prefix(": "),
            '\\' => _ = rest.next(),
            _ => {}
        }
    }
}

impl Finding {
    /// Creates the note that decodes as [`StoredNote::Separation`].
    pub fn separation(colleagues: &[String]) -> Finding {
        Finding::new(SyncItem::FolderList, &format!("{SEPARATED}{}", colleagues.join(", ")))
    }

    pub(crate) fn share(folder: String, grantees: &str) -> Finding {
        Finding::new(SyncItem::Acl(folder), &format!("{SHARED_WITH}{grantees}"))
    }

    pub(crate) fn retained_script(name: &str) -> Finding {
        Finding::new(SyncItem::Script(name.to_owned()), &format!("{SCRIPT_RETAINED}{RETAINED:?}"))
    }
}

/// Formats the note that decodes as [`StoredNote::AclSurplus`].
pub(crate) fn acl_surplus(count: usize) -> String {
    format!("{ACL_SURPLUS}{count}; compare `mailrook share list --mailboxes` with the old server")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_notes_keep_their_wording_and_kind() {
        let note = |item| Finding::new(item, &"x").to_string();
        let colleagues = ["a@x.test", "b@x.test"];
        for (written, golden, kind) in [
            (
                Finding::share("INBOX".to_owned(), "bob (lr)").to_string(),
                r#"ACL of "INBOX": shared with bob (lr)"#,
                StoredNote::Share,
            ),
            (note(SyncItem::Acl("INBOX".to_owned())), r#"ACL of "INBOX": x"#, StoredNote::Acl),
            (
                acl_surplus(7),
                "further notes about ACLs, which may have lost entries: 7; compare `mailrook \
                 share list --mailboxes` with the old server",
                StoredNote::AclSurplus,
            ),
            (note(SyncItem::Uidls), "POP3 UIDLs: x", StoredNote::Uidls),
            (
                note(SyncItem::Folder(RETAINED.to_owned())),
                r#"folder "Removed during migration": x"#,
                StoredNote::Retained,
            ),
            (
                Finding::retained_script("old").to_string(),
                "Sieve script \"old\": it is missing on the old server; its text is kept in \
                 \"Removed during migration\"",
                StoredNote::Retained,
            ),
            (
                Finding::separation(&colleagues.map(str::to_owned)).to_string(),
                "folder list: shared folders are missing or stale until these accounts are cut \
                 over too: a@x.test, b@x.test",
                StoredNote::Separation(colleagues.to_vec()),
            ),
        ] {
            assert_eq!(written, golden);
            assert_eq!(StoredNote::decode(golden), kind, "{golden}");
        }
    }

    #[test]
    fn folder_name_does_not_decide_the_kind_of_a_note() {
        for words in [RETAINED, SEPARATED, ACL, ACL_SURPLUS, "POP3 UIDLs: "] {
            let note = Finding::new(SyncItem::Folder(format!("{words} 2019")), &"renamed");
            assert_eq!(StoredNote::decode(&note.to_string()), StoredNote::Other, "{note}");
        }
        for name in [r#"x": shared with y"#, r"x\", r#"x\": shared with y"#] {
            let note = Finding::new(SyncItem::Acl(name.to_owned()), &"lost").to_string();
            assert_eq!(StoredNote::decode(&note), StoredNote::Acl, "{note}");
            let share = Finding::share(name.to_owned(), "bob").to_string();
            assert_eq!(StoredNote::decode(&share), StoredNote::Share, "{share}");
        }
    }
}
