//! Result of the restore of one account, for people and for programs.

use mailrook_admin_cli::{Context, table};
use mailrook_types::{Address, Timestamp};
use serde::Serialize;
use serde_json::json;

use super::{losses::Losses, repository::RepositorySource};

/// Result for one mailbox.
#[derive(Default, Serialize)]
pub(super) struct MailboxResult {
    #[serde(rename = "mailbox")]
    pub(super) name: String,
    pub(super) had: usize,
    pub(super) moved: usize,
    pub(super) missing: usize,
    /// Missing messages whose body is damaged in the backup.
    pub(super) lost: usize,
    /// Restored messages that have another UID than before.
    #[serde(rename = "new_uids")]
    pub(super) renumbered: usize,
}

/// Result for one account.
pub(super) struct AccountReport {
    /// Present address of the account that receives the mail.
    pub(super) address: Address,
    pub(super) dry_run: bool,
    pub(super) mailboxes: Vec<MailboxResult>,
    /// Messages in the backup that match the selection, present or not.
    pub(super) selected: usize,
    /// True if the account or one of its mailboxes is added.
    pub(super) creates: bool,
    pub(super) first_deletion: Option<Timestamp>,
    /// Remarks on addresses and aliases, each in a sentence.
    pub(super) notes: Vec<String>,
    pub(super) losses: Vec<String>,
}

impl AccountReport {
    pub(super) fn missing(&self) -> usize {
        self.mailboxes.iter().map(|of| of.missing).sum()
    }

    /// Missing messages that came back, or would without `--dry-run`.
    pub(super) fn restored(&self) -> usize {
        self.mailboxes.iter().map(|of| of.missing - of.lost).sum()
    }

    /// Prints it, with the `losses` of the whole command if this is its only report.
    pub(super) fn print(&self, source: &RepositorySource, losses: &Losses, context: &Context) {
        let reply = json!({
            "user": self.address,
            "dry_run": self.dry_run,
            "moment": source.moment().rfc3339(),
            "missing": self.missing(),
            "mailboxes": self.mailboxes,
            "notes": self.notes,
            "not_restored": losses,
        });
        context.output.print(&reply, || {
            let notes: String = self.notes.iter().map(|note| format!("{note}\n")).collect();
            format!(
                "Compared with the account as it was {}:\n{}\n{}\n{notes}{}",
                source.moment_text(),
                self.table(),
                self.summary(),
                losses.text()
            )
        });
    }

    fn table(&self) -> String {
        let heads: &[&str] = match self.dry_run {
            true => &["MAILBOX", "HAD", "MOVED SINCE", "MISSING"],
            false => &["MAILBOX", "HAD", "MOVED SINCE", "RESTORED", "WITH OLD UID"],
        };
        let row = |of: &MailboxResult| {
            let restored = of.missing - of.lost;
            let counts = [
                of.had,
                of.moved,
                restored,
                restored.saturating_sub(of.renumbered),
            ];
            let cells =
                std::iter::once(of.name.clone()).chain(counts.map(|count| count.to_string()));
            cells.take(heads.len()).collect()
        };
        let rows: Vec<Vec<String>> = self.mailboxes.iter().map(row).collect();
        table(heads, &rows, "There were no mailboxes.")
    }

    fn summary(&self) -> String {
        let address = &self.address;
        let renumbered: usize = self.mailboxes.iter().map(|of| of.renumbered).sum();
        match (self.dry_run, self.restored(), renumbered) {
            (_, 0, _) if self.selected == 0 || !self.losses.is_empty() => {
                format!("No message is restored to {address}.")
            }
            (_, 0, _) => format!(
                "No message is restored: {address} lacks none of these. Mail that was deleted earlier is not among them, and is still gone: to bring it back, give an earlier --at or --deleted-since."
            ),
            (true, count, _) => format!(
                "{address} lacks {count} of these messages. Without --dry-run they come back; nothing that is there is changed."
            ),
            (false, 1, 0) => format!("1 message is back at {address}, with its old UID."),
            (false, 1, _) => format!(
                "1 message is back at {address}, with a new UID: mail programs fetch it again."
            ),
            (false, count, 0) => {
                format!("{count} messages are back at {address}, with their old UIDs.")
            }
            (false, count, new) => format!(
                "{count} messages are back at {address}, {new} of them with new UIDs: mail programs fetch these again."
            ),
        }
    }
}
