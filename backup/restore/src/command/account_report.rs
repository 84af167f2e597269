//! Output of an account's report, as text and JSON.

use mailrook_admin_cli::{Context, table};
use serde_json::json;

use crate::{
    account_report::{AccountReport, MailboxResult},
    losses::Losses,
    repository::RepositorySource,
};

impl AccountReport {
    /// Prints the account's report. Includes the command's `losses` if only one account was
    /// restored.
    pub fn print(&self, source: &RepositorySource, losses: &Losses, context: &Context) {
        let notes = Vec::from_iter(self.notes.iter().chain(&self.share_notes).chain(&self.skipped));
        let reply = json!({
            "user": self.address,
            "dry_run": self.dry_run,
            "moment": source.target_time().rfc3339(),
            "missing": self.missing(),
            "mailboxes": self.mailboxes,
            "notes": notes,
            "not_restored": losses,
        });
        context.output.print(&reply, || {
            let notes: String = notes.iter().map(|note| format!("{note}\n")).collect();
            format!(
                "Compared with the account {} as it was {}:\n{}\n{}\n{notes}{}",
                self.address,
                source.target_time_text(),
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
            let counts = [of.had, of.moved, restored, restored.saturating_sub(of.renumbered)];
            let cells =
                std::iter::once(of.name.clone()).chain(counts.map(|count| count.to_string()));
            cells.take(heads.len()).collect()
        };
        let rows: Vec<Vec<String>> = self.mailboxes.iter().map(row).collect();
        table(heads, &rows, "No mail matches.")
    }

    fn summary(&self) -> String {
        let address = &self.address;
        let renumbered: usize = self.mailboxes.iter().map(|of| of.renumbered).sum();
        match (self.dry_run, self.restored(), renumbered) {
            (_, 0, _)
                if self.selected == 0 || !self.losses.is_empty() || !self.skipped.is_empty() =>
            {
                format!("No messages to restore to {address}.")
            }
            (_, 0, _) => format!(
                "No messages to restore: none of these are missing from {address}. Mail that was \
                 deleted earlier is not included: to restore it, specify an earlier --at or \
                 --deleted-since."
            ),
            (true, count, _) => format!(
                "{address} lacks {count} of these messages. Run without --dry-run to restore \
                 them; existing mail is not changed."
            ),
            (false, 1, 0) => format!("1 message was restored to {address}, with its old UID."),
            (false, 1, _) => format!(
                "1 message was restored to {address}, with a new UID: mail clients will download it again."
            ),
            (false, count, 0) => {
                format!("{count} messages were restored to {address}, with their old UIDs.")
            }
            (false, count, new) => format!(
                "{count} messages were restored to {address}, {new} of them with new UIDs: mail \
                 clients will download those again."
            ),
        }
    }
}
