//! Changes of a mailbox since the client was last notified.

use mailrook_store_api::{
    Mailstore,
    shard::{MailboxChanges, MailboxStatus, MessageIndexEntry},
};
use mailrook_types::UidSet;

use super::later_uids;
use crate::{
    changed_pages::ChangedMessagePages,
    command_result::{CommandError, MAILBOX_GONE},
    sequence_map::SequenceMap,
    session::SelectedMailbox,
};

/// Changes not yet reported to the client.
pub(super) struct MailboxUpdates {
    pub(super) status: MailboxStatus,
    /// Messages in the sequence map that no longer exist.
    pub(super) expunged: UidSet,
    /// Messages not yet in the sequence map.
    pub(super) arrived: UidSet,
    /// First page of the changed messages, including new ones.
    changed: Option<Vec<MessageIndexEntry>>,
    /// Reader for the remaining pages of changed messages.
    more: ChangedMessagePages,
}

impl MailboxUpdates {
    /// Reads the changes from the store, in pages if there are many.
    pub(super) async fn read(
        store: &dyn Mailstore,
        selected: &SelectedMailbox,
        first_page: Option<MailboxChanges>,
    ) -> Result<MailboxUpdates, CommandError> {
        let account = selected.account;
        let mut pages =
            ChangedMessagePages::new(account, selected.id, selected.known_mod_seq, None);
        let changes = match first_page {
            Some(page) => pages.advance(page),
            None => pages.next_with_status(store).await?.ok_or(MAILBOX_GONE)?,
        };
        // RFC 9051 §2.3.1.1: UIDs must keep their meaning during a session.
        if changes.status.uid_validity != selected.uid_validity {
            return Err(CommandError::CloseSession(
                "the selected mailbox has a new UIDVALIDITY, please reconnect",
            ));
        }
        let view = &selected.sequence_map;
        let (expunged, arrived) = match (&changes.vanished, changes.next) {
            (Some(vanished), None) => {
                (view.intersection(vanished), unknown(view, &changes.changed))
            }
            // The history does not go back far enough, or more changes follow, so compare the UID
            // sets. UIDs are read after the counters, so a change between the two reads is reported
            // later rather than missed.
            (_, next) => {
                let uids = store.uids(account, selected.id).await?.ok_or(MAILBOX_GONE)?;
                let known = view.uids();
                let arrived = match next {
                    Some(_) => uids.difference(&known.union(&later_uids(&changes.status))),
                    None => unknown(view, &changes.changed),
                };
                (known.difference(&uids), arrived)
            }
        };
        Ok(MailboxUpdates {
            status: changes.status,
            expunged,
            arrived,
            changed: Some(changes.changed),
            more: pages,
        })
    }

    /// Reads the next page of changed messages, in MODSEQ order; `None` after the last.
    pub(super) async fn next_page(
        &mut self,
        store: &dyn Mailstore,
    ) -> Result<Option<Vec<MessageIndexEntry>>, CommandError> {
        match self.changed.take() {
            Some(first) => Ok(Some(first)),
            None => self.more.next(store).await,
        }
    }
}

/// Returns the changed messages that are not in the sequence map.
fn unknown(view: &SequenceMap, changed: &[MessageIndexEntry]) -> UidSet {
    let uids = changed.iter().map(|entry| entry.uid);
    uids.filter(|uid| view.sequence_number(*uid).is_none()).collect()
}
