//! Reference model of an account's kept mail. It compares the ordinary mailboxes before and after
//! each operation, and decides at once what is kept: it knows no purge.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_mailbox::{
    AclEntry, FormerFolder, KeptKind, MailboxInfo, MessageIndexEntry, QuotaLimit, Retention,
};
use mailrook_types::{
    BlobHash, Flags, MailboxId, MailboxName, MessageId, SpecialUse, SystemFlags, Timestamp,
};

use crate::generate::{BODIES, hash, size};

/// Situations that the generated cases have reached.
pub type Reached = BTreeSet<&'static str>;

/// Ordinary mailboxes of an account.
pub type Folders = BTreeMap<MailboxId, Folder>;

#[derive(Clone, Debug, PartialEq)]
pub struct Folder {
    pub info: MailboxInfo,
    pub acl: Vec<AclEntry>,
    pub messages: Vec<MessageIndexEntry>,
}

#[derive(Clone, Debug)]
pub struct Kept {
    pub size: u32,
    pub internal_date: Timestamp,
    pub flags: Flags,
    pub folder: FormerFolder,
    pub is_draft: bool,
    /// Step of the test at which it was deleted.
    pub step: usize,
}

/// Folder to restore a message to.
struct Origin {
    folder: FormerFolder,
    is_trash: bool,
    /// Way in which the message left it.
    way: &'static str,
}

#[derive(Default)]
pub struct Account {
    pub folders: Folders,
    pub quota: QuotaLimit,
    pub retention: Retention,
    pub version: u64,
    pub marks: BTreeSet<BlobHash>,
    pub kept: BTreeMap<MessageId, Kept>,
    /// True once the account has had any operation on kept mail.
    pub is_used: bool,
    names_before_trash: BTreeMap<MailboxId, MailboxName>,
    origins: BTreeMap<MessageId, Origin>,
}

impl Account {
    pub fn messages(&self) -> impl Iterator<Item = &MessageIndexEntry> {
        self.folders.values().flat_map(|folder| &folder.messages)
    }

    /// Number of messages and bytes that count against the quota.
    pub fn usage(&self) -> (u64, u64) {
        let bytes: u64 = self.messages().map(|entry| u64::from(entry.size)).sum();
        (self.messages().count() as u64, bytes + self.retention.excess_bytes)
    }

    pub fn has_room(&self, sizes: &[u32]) -> bool {
        let (messages, bytes) = self.usage();
        let fits = |limit: Option<u64>, used, more: u64| {
            more == 0 || limit.is_none_or(|limit| used + more <= limit)
        };
        fits(self.quota.messages, messages, sizes.len() as u64)
            && fits(self.quota.storage_bytes, bytes, sizes.iter().copied().map(u64::from).sum())
    }

    pub fn kind(&self, kept: &Kept) -> KeptKind {
        match (self.marks.contains(&hash_of(kept.size)), kept.is_draft) {
            (true, _) => KeptKind::Removed,
            (false, true) => KeptKind::Draft,
            (false, false) => KeptKind::Deleted,
        }
    }

    /// Notes a successful rename. Must precede [`Account::observe`].
    pub fn rename(&mut self, from: &MailboxName, to: &MailboxName) {
        let below_trash = (self.is_below_trash(from), self.is_below_trash(to));
        for (id, Folder { info, .. }) in &self.folders {
            let moves = !from.is_inbox() && (info.name == *from || info.name.is_below(from));
            match below_trash {
                (false, true) if moves && self.is_used => {
                    self.names_before_trash.insert(*id, info.name.clone());
                }
                (true, false) if moves => drop(self.names_before_trash.remove(id)),
                _ => {}
            }
        }
    }

    /// Takes the mailboxes after an operation, and keeps what has left the last of them.
    pub fn observe(
        &mut self,
        after: Folders,
        (step, way): (usize, &'static str),
        reached: &mut Reached,
    ) {
        let Retention { keeps_deleted, has_legal_hold, .. } = self.retention;
        let mut last_copies: BTreeMap<_, (bool, MessageIndexEntry)> = BTreeMap::new();
        for (id, folder) in &self.folders {
            let stays = |entry: &MessageIndexEntry| {
                after.get(id).is_some_and(|now| now.messages.iter().any(|it| it.uid == entry.uid))
            };
            let is_draft = folder.info.special_use == Some(SpecialUse::Drafts);
            for entry in folder.messages.iter().filter(|entry| !stays(entry)) {
                let origin = self.origin(folder, way);
                let is_better = |known: &Origin| known.is_trash || !origin.is_trash;
                if (keeps_deleted || has_legal_hold)
                    && self.origins.get(&entry.message).is_none_or(is_better)
                {
                    self.origins.insert(entry.message, origin);
                }
                if !is_draft || last_copies.get(&entry.message).is_none_or(|(draft, _)| *draft) {
                    last_copies.insert(entry.message, (is_draft, entry.clone()));
                }
            }
        }
        self.folders = after;
        let existing: BTreeSet<_> = self.messages().map(|entry| entry.message).collect();
        last_copies.retain(|message, _| !existing.contains(message));
        for (message, (is_draft, entry)) in last_copies {
            let is_marked = self.marks.contains(&hash_of(entry.size));
            let (is_kept, situation) = match (has_legal_hold, keeps_deleted) {
                (true, _) if is_marked => (true, "removal under a legal hold"),
                (true, _) if is_draft => (true, "draft under a legal hold"),
                (true, _) => (true, "legal hold"),
                (false, true) if is_marked => (false, "removal"),
                (false, true) if is_draft => (false, "draft"),
                (false, true) => (true, "kept"),
                (false, false) => (false, "nothing kept"),
            };
            reached.insert(situation);
            if let Some(origin) = self.origins.remove(&message).filter(|_| is_kept) {
                reached.extend([way, origin.way]);
                reached.extend(origin.folder.acl.first().map(|_| "shared folder"));
                let MessageIndexEntry { size, internal_date, flags, .. } = entry;
                let (flags, folder) = (without_deleted(flags), origin.folder);
                let kept = Kept { size, internal_date, flags, folder, is_draft, step };
                self.kept.insert(message, kept);
            }
        }
    }

    fn origin(&self, Folder { info, acl, .. }: &Folder, way: &'static str) -> Origin {
        let before_trash = self.names_before_trash.get(&info.status.id);
        Origin {
            folder: FormerFolder {
                mailbox: Some(info.status.id),
                name: before_trash.unwrap_or(&info.name).clone(),
                acl: acl.clone(),
            },
            is_trash: self.is_trash(&info.name)
                || before_trash.is_none() && self.is_below_trash(&info.name),
            way: before_trash.map_or(way, |_| "folder in Trash"),
        }
    }

    fn is_trash(&self, name: &MailboxName) -> bool {
        let mut infos = self.folders.values().map(|folder| &folder.info);
        name.is_usual_trash()
            || infos.any(|info| info.name == *name && info.special_use == Some(SpecialUse::Trash))
    }

    fn is_below_trash(&self, name: &MailboxName) -> bool {
        std::iter::successors(name.parent(), MailboxName::parent).any(|name| self.is_trash(&name))
    }
}

/// Hash of the generated body that has this size.
pub fn hash_of(bytes: u32) -> BlobHash {
    hash((0..BODIES).find(|number| size(*number) == bytes).unwrap())
}

pub fn without_deleted(flags: Flags) -> Flags {
    let system = SystemFlags::from_bits(flags.system.bits() & !SystemFlags::DELETED.bits());
    Flags { system, ..flags }
}
