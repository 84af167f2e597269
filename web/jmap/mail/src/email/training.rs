//! Email changes that train the spam filter, like the equivalent IMAP changes.

use std::collections::{BTreeMap, HashMap};

use mailrook_bayes::UserMailAction;
use mailrook_store_api::shard::{EmailRecord, EmailUpdate, MailboxesUpdate};
use mailrook_types::{FlagUpdate, Flags, MailboxId, MessageId, UidSet};

use crate::{account::MailAccount, index::visible_copies};

/// An email change that may classify the email as spam or ham.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TelltaleChange {
    Moved { from: MailboxId, to: MailboxId },
    Flagged(Flags),
}

impl TelltaleChange {
    /// Returns the changes in an email update that may train the spam filter.
    pub(super) fn of(email: &EmailRecord, update: &EmailUpdate) -> Vec<TelltaleChange> {
        let mut changes = Vec::new();
        if let Some(MailboxesUpdate::Change { add, remove }) = &update.mailboxes {
            let stays = visible_copies(email).map(|copy| copy.mailbox);
            let from = remove.iter().copied().chain(stays).next();
            let moved = |to: &MailboxId| {
                Some(TelltaleChange::Moved {
                    from: from?,
                    to: *to,
                })
            };
            changes.extend(add.iter().filter_map(moved));
        }
        for (update, flags) in update.flags.iter().flatten() {
            let flagged = TelltaleChange::Flagged(flags.clone());
            if *update == FlagUpdate::Add && flagged.to_action().may_imply_label() {
                changes.push(flagged);
            }
        }
        changes
    }

    fn to_action(&self) -> UserMailAction {
        match self {
            TelltaleChange::Moved { from, .. } => UserMailAction::Copied { from: *from },
            TelltaleChange::Flagged(flags) => UserMailAction::Flagged {
                update: FlagUpdate::Add,
                flags: flags.clone(),
            },
        }
    }
}

impl MailAccount<'_> {
    /// Reports an email that was copied from another account, which IMAP counts as appended.
    pub(super) fn train_copied(&self, email: &EmailRecord) {
        let Some(trainer) = &self.methods.trainer else {
            return;
        };
        for copy in &email.locations {
            let uids = UidSet::from_range(copy.uid..=copy.uid);
            trainer.record_action(self.id, copy.mailbox, &uids, UserMailAction::Appended);
        }
    }

    /// Reports applied changes to the trainer. Emails with the same change count as one user
    /// action.
    pub(super) async fn train(&self, changes: HashMap<MessageId, Vec<TelltaleChange>>) {
        let Some(trainer) = self
            .methods
            .trainer
            .as_ref()
            .filter(|_| !changes.is_empty())
        else {
            return;
        };
        // Look up the emails' current UIDs. A failure only loses this training.
        let messages = changes.keys().copied().collect();
        let Ok(Some(emails)) = self.emails(messages, false).await else {
            return;
        };
        let mut actions: BTreeMap<MailboxId, Vec<(&TelltaleChange, UidSet)>> = BTreeMap::new();
        for email in &emails {
            for change in changes.get(&email.message).into_iter().flatten() {
                let copy = visible_copies(email).find(|copy| match change {
                    TelltaleChange::Moved { to, .. } => copy.mailbox == *to,
                    TelltaleChange::Flagged(_) => true,
                });
                let Some(copy) = copy else {
                    continue;
                };
                let of_mailbox = actions.entry(copy.mailbox).or_default();
                match of_mailbox.iter_mut().find(|(known, _)| *known == change) {
                    Some((_, uids)) => uids.insert_range(copy.uid..=copy.uid),
                    None => of_mailbox.push((change, UidSet::from_range(copy.uid..=copy.uid))),
                }
            }
        }
        for (mailbox, of_mailbox) in actions {
            for (change, uids) in of_mailbox {
                trainer.record_action(self.id, mailbox, &uids, change.to_action());
            }
        }
    }
}
