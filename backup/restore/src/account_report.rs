//! Report on the restore of one account.

use mailrook_types::{Address, Timestamp};
use serde::Serialize;

use super::{error::RestoreError, references::References};

/// Result of restoring one mailbox.
#[derive(Default, Serialize)]
pub struct MailboxResult {
    #[serde(rename = "mailbox")]
    pub(super) name: String,
    pub(super) had: usize,
    pub(super) moved: usize,
    /// Number of messages to add.
    pub missing: usize,
    /// Number of missing messages that cannot be restored because their body is damaged, or
    /// because the mailbox has additional readers.
    pub(super) lost: usize,
    /// Number of restored messages that were assigned a new UID.
    #[serde(rename = "new_uids")]
    pub(super) renumbered: usize,
}

/// Result of restoring one account.
pub struct AccountReport {
    /// Current address of the account that receives the mail.
    pub address: Address,
    pub(crate) dry_run: bool,
    /// Result of each selected mailbox.
    pub mailboxes: Vec<MailboxResult>,
    /// Number of backed-up messages that match the selection, including those the account still
    /// has.
    pub(super) selected: usize,
    /// True if the restore creates the account, or any of its mailboxes, kept mail, contacts or Sieve
    /// scripts, or has damaged bodies to replace.
    pub creates: bool,
    /// Times of the first and the last deletion, with `--deleted-since`.
    pub(super) deletions: Option<(Timestamp, Timestamp)>,
    /// Notes about addresses, aliases, contacts and Sieve, one sentence each.
    pub notes: Vec<String>,
    /// Notes about shares, which the admin console shows too.
    pub share_notes: Vec<String>,
    /// Notes about the messages that are not restored because an administrator has removed them.
    pub skipped: Vec<String>,
    /// References that a recreated account is still to get.
    pub(super) references: Option<References>,
    /// Descriptions of what cannot be restored.
    pub losses: Vec<String>,
}

impl AccountReport {
    /// Creates the report of a restore that has found nothing yet.
    pub fn new(address: Address, dry_run: bool) -> AccountReport {
        AccountReport {
            address,
            dry_run,
            mailboxes: Vec::new(),
            selected: 0,
            creates: false,
            deletions: None,
            notes: Vec::new(),
            share_notes: Vec::new(),
            skipped: Vec::new(),
            references: None,
            losses: Vec::new(),
        }
    }

    /// Restores the item `what` with `call`, unless this is a dry run, and reports the outcome.
    pub(super) fn attempt<T>(
        &mut self,
        what: &str,
        call: impl FnOnce() -> Result<T, RestoreError>,
    ) -> Result<(), RestoreError> {
        if self.dry_run {
            self.notes.push(format!("Missing: {what}."));
            return Ok(());
        }
        match call() {
            Ok(_) => self.notes.push(format!("Restored: {what}.")),
            Err(RestoreError::Refused(why)) => self.losses.push(format!("{what}: {why}")),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(super) fn missing(&self) -> usize {
        self.mailboxes.iter().map(|of| of.missing).sum()
    }

    /// True if the restore found nothing to do.
    pub fn is_empty(&self) -> bool {
        self.missing() == 0 && !self.creates
    }

    /// Number of messages that were restored, or would be without `--dry-run`.
    pub fn restored(&self) -> usize {
        self.mailboxes.iter().map(|of| of.missing - of.lost).sum()
    }
}
