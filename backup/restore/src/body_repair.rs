//! Repair of live messages whose bodies are damaged. They keep their mailboxes, UIDs and flags.
//!
//! The server must read the selected mail to find them, so this runs only while it may have damage.

use mailrook_admin_api::{RestoreStep, counted, restore_calls};
use mailrook_migrate_mailbox::{Destination, UidChoice};

use super::{
    account_state::{PastMailbox, PastMessage},
    error::RestoreError,
    mail_writer::MailWriter,
};

impl MailWriter<'_, '_> {
    /// Repairs the damaged live copies of the selected messages, and of kept mail from their folders.
    pub fn repair_bodies(&mut self, had: &[PastMailbox]) -> Result<(), RestoreError> {
        if self.target.server.has_damage()? == Some(false) {
            return Ok(());
        }
        let selection = self.restore.selection;
        let (kept, mut repaired) = (self.state.kept()?, 0);
        for mailbox in
            had.iter().chain(&kept).filter(|of| selection.takes_folder(of.info.name.as_str()))
        {
            self.restore.observer.progress(&format!("{}: looking for damage", mailbox.info.name));
            let selected = mailbox.messages.iter().filter(|of| selection.takes_message(of));
            for message in self.find_damaged(&Vec::from_iter(selected))? {
                self.report.creates = true;
                if self.repair(mailbox, message)? {
                    repaired += 1;
                } else {
                    let name = message.loss_text(&mailbox.info);
                    self.report.losses.push(format!("{name} stays damaged: try an earlier --at"));
                }
            }
        }
        if repaired > 0 {
            let count = counted(repaired, "damaged message", "damaged messages");
            self.report.notes.push(match self.restore.dry_run {
                true => format!("{count} would be repaired in place."),
                false => format!("Repaired {count} in place."),
            });
        }
        Ok(())
    }

    fn find_damaged<'m>(
        &self,
        messages: &[&'m PastMessage],
    ) -> Result<Vec<&'m PastMessage>, RestoreError> {
        let mut damaged = Vec::new();
        for some in messages.chunks(RestoreStep::DIGESTS_MAX) {
            let digests = some.iter().map(|of| of.detail.hash).collect();
            let call = restore_calls::find_damaged(self.target.address.clone(), digests);
            let found = self.target.call(call)?;
            damaged.extend(some.iter().copied().filter(|of| found.contains(&of.detail.hash)));
        }
        Ok(damaged)
    }

    /// Returns true if the message is readable afterwards or, in a dry run, is in the backup.
    fn repair(&self, mailbox: &PastMailbox, message: &PastMessage) -> Result<bool, RestoreError> {
        let mut intact = None;
        self.state.visit_stored(&mailbox.info, &[message], |_, stored| {
            intact = Some(stored);
            Ok(())
        })?;
        let Some(stored) = intact.take_if(|_| !self.restore.dry_run) else {
            return Ok(intact.is_some());
        };
        let batch = vec![(UidChoice::Keep(message.entry.uid), stored)];
        self.target
            .mail(|mail| async move { mail.add_stored(Destination::Repair, batch).await })?;
        Ok(self.find_damaged(&[message])?.is_empty())
    }
}
