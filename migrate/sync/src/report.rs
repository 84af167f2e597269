//! Results of the operations of [`AccountSync`](crate::AccountSync).

use std::{collections::BTreeSet, fmt};

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{Exceptions, StoredNote, stored_note::acl_surplus};

/// Maximum number of failures, and of notes, that a report lists. Further failures are only
/// counted; a later pass lists them once the first ones are resolved.
pub const FINDINGS_MAX: usize = 100;

/// Maximum number of notes if the further ones are about ACLs, so that lost shares can be counted.
const ACL_NOTES_MAX: usize = 5_000;

/// Maximum length of a finding's text, which may quote the old server.
const REASON_BYTES_MAX: usize = 400;

/// Outcome of an operation that ran to completion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// Folders of the account.
    pub folders: u64,
    /// Messages in the account's folders, copied now or earlier.
    pub messages: u64,
    /// Messages that this operation copied.
    pub copied: u64,
    /// Size of the copied messages.
    pub copied_bytes: u64,
    /// Messages whose flags this operation changed.
    pub flags_changed: u64,
    /// Messages that this operation removed.
    pub removed: u64,
    /// Number of items that failed. The next operation retries them.
    pub failed: u64,
    /// The first [`FINDINGS_MAX`] failures.
    pub failures: Vec<Finding>,
    /// Deliberate deviations, such as a renamed folder. They are not failures.
    pub notes: Vec<Finding>,
    /// Shares of the mirrored folders; `None` if the operation does not mirror ACLs.
    pub shares: Option<Vec<Finding>>,
    /// Items that failed, but do not count as failures because of `exceptions`.
    pub accepted: Vec<SyncItem>,
    /// Exceptions that apply to the operation.
    pub exceptions: Exceptions,
    /// Accounts that share folders with this one, in either direction. Only mirroring lists them.
    pub colleagues: BTreeSet<Address>,
    /// True if a folder is shared with `anyone`.
    pub shares_with_anyone: bool,
}

impl SyncReport {
    pub(crate) fn with_exceptions(exceptions: &Exceptions) -> SyncReport {
        SyncReport { exceptions: exceptions.clone(), ..SyncReport::default() }
    }

    /// Number of a folder's messages whose failure was accepted.
    pub(crate) fn accepted_in(&self, name: &str) -> u64 {
        let is_inside =
            |item: &&SyncItem| matches!(item, SyncItem::Message { folder, .. } if folder == name);
        self.accepted.iter().filter(is_inside).count() as u64
    }

    /// True if nothing failed.
    pub fn is_complete(&self) -> bool {
        self.failed == 0
    }

    /// Number of messages that were copied, changed or removed.
    pub(crate) fn changes(&self) -> u64 {
        self.copied + self.flags_changed + self.removed
    }

    /// Records a failure, or a note if the failure is accepted.
    pub fn fail(&mut self, item: SyncItem, reason: impl fmt::Display) {
        if self.exceptions.is_accepted(&item) {
            self.note(item.clone(), "its failure was accepted");
            self.accepted.push(item);
            return;
        }
        self.failed += 1;
        if self.failures.len() < FINDINGS_MAX {
            self.failures.push(Finding::new(item, &reason));
        }
    }

    /// Lists the grantees of a mirrored folder.
    pub(crate) fn share(&mut self, folder: String, grantees: &str) {
        let shares = self.shares.get_or_insert_default();
        let rest = match shares.len() {
            ..FINDINGS_MAX => "",
            FINDINGS_MAX => "; `mailrook share list --mailboxes` shows any further shares",
            _ => return,
        };
        shares.push(Finding::share(folder, &format!("{grantees}{rest}")));
    }

    /// Adds the notes to those of earlier passes. Notes about ACLs have room of their own, and the
    /// surplus is counted.
    pub fn merge_notes_into(&self, notes: &mut Vec<String>) {
        let is_acl = |note: &str| StoredNote::decode(note) == StoredNote::Acl;
        let count = |about_acl| notes.iter().filter(|it| is_acl(it) == about_acl).count();
        let mut counts = [false, true].map(count);
        let mut surplus = 0_usize;
        for note in self.notes.iter().map(ToString::to_string) {
            if notes.contains(&note) {
                continue;
            }
            let is_about_acl = is_acl(&note);
            if counts[usize::from(is_about_acl)] < FINDINGS_MAX {
                counts[usize::from(is_about_acl)] += 1;
                notes.push(note);
            } else {
                surplus += usize::from(is_about_acl);
            }
        }
        if surplus > 0 {
            notes.retain(|note| StoredNote::decode(note) != StoredNote::AclSurplus);
            notes.push(acl_surplus(surplus));
        }
    }

    /// Records a note, unless the report has it already.
    pub fn note(&mut self, item: SyncItem, reason: impl fmt::Display) {
        self.add_note(Finding::new(item, &reason));
    }

    /// Like [`SyncReport::note`], for a finding.
    pub fn add_note(&mut self, note: Finding) {
        let is_acl = |note: &Finding| matches!(note.item, SyncItem::Acl(_));
        let has_room = match is_acl(&note) {
            true => self.notes.len() < ACL_NOTES_MAX,
            false => self.notes.iter().filter(|it| !is_acl(it)).count() < FINDINGS_MAX,
        };
        if has_room && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// Failure or note about one item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Affected item.
    pub item: SyncItem,
    /// Explanation for the administrator, on one line.
    pub reason: String,
}

impl Finding {
    pub(crate) fn new(item: SyncItem, reason: &dyn fmt::Display) -> Finding {
        let mut reason = reason.to_string().replace(char::is_control, " ");
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        Finding { item, reason }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.item, self.reason)
    }
}

/// Part of an account. Callers may persist it, so new variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncItem {
    /// Folder with this name.
    Folder(String),
    /// One message.
    Message {
        /// Name of the message's folder.
        folder: String,
        /// UID of the message on the server that it is copied from.
        uid: u32,
    },
    /// The list of folders.
    FolderList,
    /// The subscriptions.
    Subscriptions,
    /// ACL of the folder with this name.
    Acl(String),
    /// The Sieve scripts as a whole.
    Sieve,
    /// Sieve script with this name.
    Script(String),
    /// The POP3 UIDLs.
    Uidls,
    /// The room for new mail.
    Quota,
}

impl fmt::Display for SyncItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SyncItem::Folder(name) => write!(f, "folder {name:?}"),
            SyncItem::Message { folder, uid } => write!(f, "UID {uid} in {folder:?}"),
            SyncItem::FolderList => f.write_str("folder list"),
            SyncItem::Subscriptions => f.write_str("subscriptions"),
            SyncItem::Acl(name) => write!(f, "ACL of {name:?}"),
            SyncItem::Sieve => f.write_str("Sieve scripts"),
            SyncItem::Script(name) => write!(f, "Sieve script {name:?}"),
            SyncItem::Uidls => f.write_str("POP3 UIDLs"),
            SyncItem::Quota => f.write_str("quota"),
        }
    }
}

/// Contents of an account on the old server, as found by a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Folders that would be copied.
    pub folders: Vec<SurveyedFolder>,
    /// Names of the Sieve scripts.
    pub scripts: Vec<String>,
    /// Totals, with the failures and notes that are foreseeable.
    pub report: SyncReport,
}

/// Folder in a [`Survey`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedFolder {
    /// Name on the old server.
    pub source: String,
    /// Local name.
    pub name: String,
    /// Special-use attribute, such as `\Sent`.
    pub special_use: Option<&'static str>,
    /// Number of messages.
    pub messages: u64,
    /// Total size, as estimated by the old server.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_shares_are_listed_or_counted_after_many_other_notes() {
        let (mut report, mut notes) = (SyncReport::default(), Vec::new());
        for item in [SyncItem::FolderList, SyncItem::Acl("a".to_owned())] {
            for number in 0..FINDINGS_MAX + 7 {
                report.note(item.clone(), number);
            }
        }
        report.merge_notes_into(&mut notes);
        report.merge_notes_into(&mut notes);
        assert_eq!(notes.len(), 2 * FINDINGS_MAX + 1);
        assert!(notes[2 * FINDINGS_MAX].contains(": 7;"));
    }
}
