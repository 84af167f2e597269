//! Changes of a mailbox since the client was last notified.

use mailrook_store_api::{
    Mailstore,
    shard::{MailboxStatus, MessageIndexEntry},
};
use mailrook_types::UidSet;

use super::later_uids;
use crate::{
    changed_pages::ChangedMessagePages,
    command_result::{CommandError, MAILBOX_GONE},
    sequence_map::SequenceMap,
    session::SelectedMailbox,
};

/// Changes that the client does not know yet.
pub(super) struct MailboxUpdates {
    pub(super) status: MailboxStatus,
    /// Messages in the map that no longer exist.
    pub(super) expunged: UidSet,
    /// Messages that are not in the map yet.
    pub(super) arrived: UidSet,
    /// First page of the changed messages, including new ones.
    changed: Option<Vec<MessageIndexEntry>>,
    /// Reader of the following pages.
    more: ChangedMessagePages,
}

impl MailboxUpdates {
    /// Reads the changes from the store; many are read in pages.
    pub(super) async fn read(
        store: &dyn Mailstore,
        selected: &SelectedMailbox,
    ) -> Result<MailboxUpdates, CommandError> {
        let account = selected.account;
        let mut pages =
            ChangedMessagePages::new(account, selected.id, selected.known_mod_seq, None);
        let changes = pages.next_with_status(store).await?.ok_or(MAILBOX_GONE)?;
        let view = &selected.sequence_map;
        let (expunged, arrived) = match (&changes.vanished, changes.next) {
            (Some(vanished), None) => {
                (view.intersection(vanished), unknown(view, &changes.changed))
            }
            // The history does not go back far enough, or more changes follow: the UIDs are
            // compared. They are read after the counters, so that changes between the two reads are
            // reported later and not missed.
            (_, next) => {
                let uids = store
                    .uids(account, selected.id)
                    .await?
                    .ok_or(MAILBOX_GONE)?;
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

    /// Reads the next page of changed messages, in the order of their changes; `None` after the
    /// last.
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

/// Selects the changed messages that are not in the map.
fn unknown(view: &SequenceMap, changed: &[MessageIndexEntry]) -> UidSet {
    let uids = changed.iter().map(|entry| entry.uid);
    uids.filter(|uid| view.sequence_number(*uid).is_none())
        .collect()
}
