//! Folders and UIDs that an export of search results writes. Kept mail gets a tree of its own.

use std::collections::BTreeMap;

use mailrook_admin_api::FoundMessage;
use mailrook_migrate_mailbox::{Folder, FolderList};
use mailrook_store_api::shard::KEPT_MAILBOX_ID;
use mailrook_types::{MailboxName, ModSeq, Uid, UidSet, UidValidity};

/// Folder below which kept mail is written, by its former folders.
const KEPT_ROOT: &str = "Kept mail";

/// Messages to export, by folder.
pub(super) type Selection = BTreeMap<MailboxName, UidSet>;

/// Reduces `list` to the folders with results whose UIDs are still valid, adds those of the kept
/// mail, and returns the UIDs.
pub(super) fn select(list: &mut FolderList, results: &[&FoundMessage]) -> Selection {
    // A mailbox that was renamed during the search is listed under both names.
    let names: BTreeMap<_, _> =
        list.folders.iter().map(|of| ((of.id, of.uid_validity), of.name.clone())).collect();
    let mut root = KEPT_ROOT.to_owned();
    while names.values().any(|name| name.as_str().starts_with(&root)) {
        root.insert(0, '_');
    }
    let (mut live, mut kept) = (Selection::new(), Selection::new());
    for message in results {
        let (selection, name) = match &message.kept {
            Some(of) => {
                // The former name may leave no room for another level.
                let name = MailboxName::parse(&format!("{root}/{}", of.folder));
                (&mut kept, name.or_else(|_| MailboxName::parse(&root)).ok())
            }
            None => {
                let identity = (message.location.mailbox_id, message.location.uid_validity);
                (&mut live, names.get(&identity).cloned())
            }
        };
        if let Some(name) = name {
            selection.entry(name).or_default().insert(message.uid);
        }
    }
    list.folders.retain(|folder| live.contains_key(&folder.name));
    list.folders.extend(kept.iter().map(|(name, uids)| Folder {
        id: KEPT_MAILBOX_ID,
        name: name.clone(),
        special_use: None,
        uid_validity: UidValidity::MIN,
        uid_next: uids.last().and_then(Uid::next).unwrap_or(Uid::MAX),
        highest_modseq: ModSeq::ZERO,
        messages: uids.len(),
        size_bytes: 0,
    }));
    list.subscriptions.clear();
    live.extend(kept);
    live
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::{KeptMessageInfo, KeptMessageKind, MailboxLocation};
    use mailrook_types::{AccountId, Address, MailboxId};

    use super::*;

    fn found(mailbox_id: MailboxId, uid: u32, former_folder: Option<&str>) -> FoundMessage {
        FoundMessage {
            location: MailboxLocation {
                account: Address::parse("ann@a.test").unwrap(),
                account_id: AccountId(1),
                mailbox: String::new(),
                mailbox_id,
                uid_validity: UidValidity::MIN,
            },
            uid: Uid::new(uid).unwrap(),
            date: String::new(),
            from: String::new(),
            subject: String::new(),
            message_id: None,
            read: false,
            bytes: 1,
            kept: former_folder.map(|folder| KeptMessageInfo {
                folder: folder.to_owned(),
                deleted: String::new(),
                kind: KeptMessageKind::Deleted,
            }),
        }
    }

    #[test]
    fn kept_mail_is_exported_below_a_folder_that_the_user_does_not_have() {
        let own = Folder {
            id: MailboxId(7),
            name: MailboxName::parse("Kept mail/INBOX").unwrap(),
            special_use: None,
            uid_validity: UidValidity::MIN,
            uid_next: Uid::MAX,
            highest_modseq: ModSeq::ZERO,
            messages: 1,
            size_bytes: 1,
        };
        let (kept, longest) = (MailboxLocation::KEPT_ID, "x".repeat(MailboxName::LEN_MAX));
        let results =
            [found(own.id, 1, None), found(kept, 2, Some("INBOX")), found(kept, 3, Some(&longest))];
        let mut list = FolderList { folders: vec![own], subscriptions: Vec::new() };
        let selection = select(&mut list, &Vec::from_iter(&results));
        let written = list.folders.iter().map(|folder| {
            let uids = &selection[&folder.name];
            assert!(uids.last() < Some(folder.uid_next));
            format!("{} {uids} {}", folder.name, folder.id == KEPT_MAILBOX_ID)
        });
        let expected = ["Kept mail/INBOX 1 false", "_Kept mail 3 true", "_Kept mail/INBOX 2 true"];
        assert_eq!(Vec::from_iter(written), expected);
    }
}
