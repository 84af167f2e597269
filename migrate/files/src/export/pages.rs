//! Reads a folder's messages in pages.

use mailrook_migrate_formats::Problem;
use mailrook_migrate_mailbox::{AccountMail, Folder, MailError, StoredMessage};
use mailrook_types::{Uid, UidSet};

/// Messages that a folder had when it was listed, ascending by UID.
pub(super) struct Pages<'a> {
    mail: &'a AccountMail,
    folder: &'a Folder,
    remaining: UidSet,
}

impl<'a> Pages<'a> {
    pub(super) async fn new(
        mail: &'a AccountMail,
        folder: &'a Folder,
    ) -> Result<Pages<'a>, MailError> {
        let later = UidSet::from_range(folder.uid_next..=Uid::MAX);
        let remaining = mail.uids(folder).await?.difference(&later);
        Ok(Pages { mail, folder, remaining })
    }

    pub(super) fn restrict_to(&mut self, uids: &UidSet) {
        self.remaining = self.remaining.intersection(uids);
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<StoredMessage>>, MailError> {
        if self.remaining.is_empty() {
            return Ok(None);
        }
        let page = self.mail.read_messages(self.folder, self.remaining.clone()).await?;
        let Some(last) = page.last() else {
            return Ok(None);
        };
        self.remaining = self.remaining.difference(&UidSet::from_range(Uid::MIN..=last.entry.uid));
        Ok(Some(page))
    }
}

/// Describes a failure to export a message.
pub(super) fn message_problem(folder: &Folder, uid: Uid, reason: &str) -> Problem {
    Problem::new(format!("{}, UID {uid}", folder.name), reason)
}
