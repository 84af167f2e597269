//! Restore of contact cards into a running cluster. Missing cards are added; those that have changed
//! since the backup are counted and left alone.

use mailrook_admin_api::{RestoredCard, counted, restore_calls};
use mailrook_store_api::{
    batch_card_writes,
    shard::{CardWrite, ContactsQuery, limits::CARD_CHANGES_MAX},
};

use super::{account_state::AccountState, error::RestoreError, mail_writer::MailWriter};

/// Reads an account's contact cards from a backup, as batches of create operations. If the backup
/// is damaged, returns the cards before the damage, and a description of the loss.
pub(super) fn past_cards(
    state: &AccountState<'_>,
) -> Result<(Vec<Vec<CardWrite>>, Option<String>), RestoreError> {
    let (mut writes, mut next, mut loss) = (Vec::new(), Some(0), None);
    while let Some(since) = next.take() {
        let query = ContactsQuery::Changes { since, limit: CARD_CHANGES_MAX, with_content: true };
        match state.contacts(query) {
            Ok(page) => {
                next = page.next;
                writes.extend(page.cards.into_iter().map(|card| CardWrite::Create {
                    key: card.id.key,
                    token: None,
                    content: card.content,
                }));
            }
            Err(RestoreError::Damaged(cause)) => loss = Some(format!("contacts: {cause}")),
            Err(error) => return Err(error),
        }
    }
    Ok((batch_card_writes(writes), loss))
}

impl MailWriter<'_, '_> {
    /// Adds the contact cards that the account lacks.
    pub(super) fn restore_contacts(&mut self) -> Result<(), RestoreError> {
        let (restore, user, report) = (self.restore, &self.target.address, &mut *self.report);
        let is_new = self.placement.is_staged;
        let (batches, loss) = past_cards(self.state)?;
        report.losses.extend(loss);
        let is_whole =
            is_new || (restore.selection.is_everything() && restore.into_folder.is_none());
        let add = is_whole && !restore.dry_run;
        let (mut all_missing, mut all_changed, mut all_refused) = (0, 0, 0);
        for batch in batches {
            let count = batch.len() as u64;
            if is_new && restore.dry_run {
                all_missing += count;
                continue;
            }
            let cards = batch.into_iter().filter_map(to_restored).collect();
            match restore.server.send(restore_calls::cards(user.clone(), cards, add)) {
                Ok((missing, changed, without_space)) => {
                    all_missing += missing.saturating_sub(without_space);
                    all_changed += changed;
                    all_refused += without_space;
                }
                Err(RestoreError::Refused(why)) => {
                    report.losses.push(format!("{}: {why}", contacts(count)));
                }
                Err(error) => return Err(error),
            }
        }
        let verb = match (is_whole, add) {
            (false, _) => "Restored only with the whole account",
            (true, false) => "Missing",
            (true, true) => "Restored",
        };
        let unchanged = "Changed since the backup, and left unchanged";
        for (verb, count) in [(verb, all_missing), (unchanged, all_changed)] {
            if count > 0 {
                report.notes.push(format!("{verb}: {}.", contacts(count)));
            }
        }
        if all_refused > 0 {
            let loss = format!("{}: the address book is full", contacts(all_refused));
            report.losses.push(loss);
        }
        report.creates |= is_whole && all_missing > 0;
        Ok(())
    }
}

fn to_restored(write: CardWrite) -> Option<RestoredCard> {
    match write {
        CardWrite::Create { key, content, .. } => Some(RestoredCard { key, content }),
        CardWrite::Update(_) | CardWrite::Destroy(_) => None,
    }
}

fn contacts(count: u64) -> String {
    counted(count, "contact", "contacts")
}
