//! A session's own change of flags, in one store call with the reads for its responses.

use mailrook_store_api::{
    Mailstore, Readback,
    shard::{
        AccountOperationCall, MailboxChanges, MessageIndexEntry, ShardAnswer, StoreFlagsResult,
        shard_query,
    },
};
use mailrook_types::UidSet;

use super::ExpungeReporting;
use crate::{
    account::LoggedInAccount,
    changed_pages::CHANGES_PAGE,
    command_result::CommandError,
    session::{ImapSession, SelectedMailbox},
    uid_pages::STEP_MESSAGES,
};

/// Committed change of flags, with the data that the store has read back.
pub(crate) struct FlagWrite {
    pub(crate) result: StoreFlagsResult,
    /// First page of the changes after the session's known MODSEQ.
    pub(crate) changes: Option<MailboxChanges>,
    /// Index entries of the requested messages, no older than `changes`.
    pub(crate) entries: Option<Vec<MessageIndexEntry>>,
}

impl SelectedMailbox {
    /// Changes flags, and requests the index entries of the messages in `returned`.
    pub(crate) async fn write_flags(
        &mut self,
        store: &dyn Mailstore,
        user: &mut LoggedInAccount,
        call: AccountOperationCall<StoreFlagsResult>,
        returned: UidSet,
    ) -> Result<FlagWrite, CommandError> {
        let (account, mailbox, last) = (self.account, self.id, returned.last());
        let mut readback = Readback::default();
        // A long FETCH would get its earlier batches back with each one.
        if self.own_changes.is_empty() {
            let since = self.known_mod_seq;
            let changes =
                shard_query::changes(account, mailbox, since, None, None, CHANGES_PAGE.get_u32());
            readback.queries.push(changes.request);
        }
        if last.is_some() {
            let index = shard_query::index(account, mailbox, returned, STEP_MESSAGES.get_u32());
            readback.queries.push(index.request);
        }
        // The report after the write covers this notice. NOTIFY needs a read: see `is_stale`.
        if user.notifications.is_none() {
            self.take_notice();
        }
        let mut write = FlagWrite {
            result: user.store_flags(store, account, call, &mut readback).await?,
            changes: None,
            entries: None,
        };
        for answer in readback.answers {
            match answer {
                ShardAnswer::Changes(changes) => write.changes = Some(changes),
                // A page that ends earlier may have been cut for its size.
                ShardAnswer::Index(entries) if entries.last().map(|entry| entry.uid) == last => {
                    write.entries = Some(entries);
                }
                _ => {}
            }
        }
        Ok(write)
    }
}

impl ImapSession {
    /// Sends the mailbox's changes after a write. Drops the write's entries if it has to read a later
    /// state, which they would overwrite in the client's cache.
    pub(crate) async fn send_changes_after(
        &mut self,
        write: &mut FlagWrite,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        let selected = self.selected()?;
        // A new watch must be opened before the read.
        let is_watched = selected.watch.is_some() && !selected.has_unreported_changes;
        let changes = write.changes.take().filter(|_| is_watched);
        if changes.is_none() {
            write.entries = None;
        }
        self.send_changes_from(changes, expunges).await
    }
}
