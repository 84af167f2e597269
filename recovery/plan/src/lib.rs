//! Decides which messages a restore or a merge adds to an account: the one meaning of "already there".
//!
//! Messages are equal if their bodies are. Copies are first matched within their folder. Only an
//! unmatched copy can indicate a move, so a deleted folder of copies is missing even if INBOX has the
//! same messages. IDs only tell equal messages apart, because an added message gets a new one.
//!
//! *Architecture Invariant:* this crate reads and writes nothing, so a dry run has the plan of a real one.

mod fork;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    hash::Hash,
};

pub use fork::{first_id_since, first_new_id};
use mailrook_types::{BlobHash, MailboxName, MessageId, Timestamp};
use serde::{Deserialize, Serialize};

/// Parent of the folders that take the mail of those that have gained readers.
pub const PRIVATE_FOLDER: &str = "Recovered";

/// Copy of a message in a folder, or in the kept mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// ID within its account.
    pub id: MessageId,
    /// Digest of its body.
    pub body: BlobHash,
    /// INTERNALDATE.
    pub date: Timestamp,
    /// True if it has `\Deleted`.
    pub is_marked_deleted: bool,
}

/// Folder with its messages.
#[derive(Clone, Debug)]
pub struct Folder {
    /// Name in the live account.
    pub name: MailboxName,
    /// True for a folder in which mail counts as deleted.
    pub is_trash: bool,
    /// Its messages.
    pub messages: Vec<Message>,
}

/// Mail that the live account has.
#[derive(Clone, Debug, Default)]
pub struct LiveMail {
    /// Its folders.
    pub folders: Vec<Folder>,
    /// Its kept mail.
    pub kept: Vec<Message>,
    /// Bodies that `message remove` has marked, in either history.
    pub removed: BTreeSet<BlobHash>,
}

/// Purpose of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// Undoes deletions from a backup. A message in the trash is missing, because that is how most
    /// clients delete. Each live copy stands for one message.
    Restore,
    /// Undoes deletions from kept mail, which does not say how many copies there were. So one copy
    /// stands for all, unless it is in the trash or has `\Deleted`.
    Undelete,
    /// Adds what another history has gained since the fork, unless a user has deleted it here.
    Merge {
        /// Lowest ID that the other history has assigned since the fork.
        first_new: MessageId,
        /// False if the live account was recreated, and so shares no IDs with the other.
        shares_ids: bool,
    },
}

/// Fate of a message of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is from before the fork, so the live account has had it.
    Shared,
    /// Its folder has it.
    Here,
    /// Another folder has it.
    Moved,
    /// A user has deleted it since it came to the live account.
    Deleted,
    /// `message remove` has taken it.
    Removed,
    /// It is to be added.
    Missing,
}

impl LiveMail {
    /// Lists all copies, in folders and kept.
    pub fn messages(&self) -> impl Iterator<Item = &Message> {
        self.folders.iter().flat_map(|folder| &folder.messages).chain(&self.kept)
    }
}

/// Judges each message of `source`. The result has the same shape.
pub fn plan(source: &[Folder], live: &LiveMail, rules: Rules) -> Vec<Vec<Verdict>> {
    let first_new =
        if let Rules::Merge { first_new, .. } = rules { first_new } else { MessageId(0) };
    let start = |of: &Message| if of.id < first_new { Verdict::Shared } else { Verdict::Missing };
    let mut verdicts: Vec<Vec<Verdict>> =
        source.iter().map(|folder| folder.messages.iter().map(start).collect()).collect();
    let mut pass = |result, matches: &mut dyn FnMut(usize, &Message) -> bool| {
        for (at, (folder, verdicts)) in source.iter().zip(&mut verdicts).enumerate() {
            for (message, verdict) in folder.messages.iter().zip(verdicts) {
                if *verdict == Verdict::Missing && matches(at, message) {
                    *verdict = result;
                }
            }
        }
    };
    let mut copies = Copies::new(source, live, rules);
    let names: HashMap<_, _> = live.folders.iter().map(|folder| &folder.name).zip(0..).collect();
    let homes = Vec::from_iter(source.iter().map(|folder| names.get(&folder.name).copied()));
    pass(Verdict::Here, &mut |at, of| {
        homes[at].is_some_and(|home| {
            copies.by_id.contains(&(home, of.id, of.body)) && copies.take_from(home, of.body)
        })
    });
    pass(Verdict::Here, &mut |at, of| {
        homes[at].is_some_and(|home| copies.take_from(home, of.body))
    });
    // Of two copies, the one in a deleted folder is less likely to be the one that was moved.
    pass(Verdict::Moved, &mut |at, of| homes[at].is_some() && copies.take_any(of.body));
    pass(Verdict::Moved, &mut |_, of| copies.take_any(of.body));
    pass(Verdict::Deleted, &mut |_, of| copies.kept.contains(&of.body));
    pass(Verdict::Removed, &mut |_, of| live.removed.contains(&of.body));
    verdicts
}

/// Live copies that can still stand for a message. Folders are known by their positions.
#[derive(Default)]
struct Copies {
    by_id: HashSet<(usize, MessageId, BlobHash)>,
    by_folder: HashMap<(usize, BlobHash), usize>,
    /// Number of copies that can stand for a message of another folder.
    movable: HashMap<BlobHash, usize>,
    /// Folders whose copies cannot.
    trash: HashSet<usize>,
    kept: HashSet<BlobHash>,
}

impl Copies {
    fn new(source: &[Folder], live: &LiveMail, rules: Rules) -> Copies {
        let (mut copies, stands_in) = (Copies::default(), fork::stand_ins(source, rules));
        let is_merge = matches!(rules, Rules::Merge { .. });
        let count = if rules == Rules::Undelete { usize::MAX } else { 1 };
        let raise = |known: &mut usize| *known = known.saturating_add(count);
        for (at, folder) in live.folders.iter().enumerate() {
            let is_trash = folder.is_trash && !is_merge;
            copies.trash.extend(is_trash.then_some(at));
            for of in folder.messages.iter().filter(|of| stands_in(of, folder.is_trash)) {
                copies.by_id.insert((at, of.id, of.body));
                raise(copies.by_folder.entry((at, of.body)).or_default());
                if !is_trash {
                    raise(copies.movable.entry(of.body).or_default());
                }
            }
        }
        let kept = live.kept.iter().filter(|of| is_merge && stands_in(of, true));
        copies.kept.extend(kept.map(|of| of.body));
        copies
    }

    fn take_from(&mut self, folder: usize, body: BlobHash) -> bool {
        let is_here = take(&mut self.by_folder, &(folder, body));
        if is_here && !self.trash.contains(&folder) {
            self.take_any(body);
        }
        is_here
    }

    fn take_any(&mut self, body: BlobHash) -> bool {
        take(&mut self.movable, &body)
    }
}

fn take<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) -> bool {
    counts.get_mut(key).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
}
