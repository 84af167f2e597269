//! Finds the mail that has reached a reader's INBOX, for [`sender_ham`](crate::sender_ham).
//!
//! The INBOX is scanned when its owner acts, so delivery costs nothing, and an abandoned account
//! teaches nothing.

use std::time::Duration;

use mailrook_shared_state::{Change, Codec, Table, table_ids::HAM_CANDIDATES};
use mailrook_store_api::{StoreError, shard::MailboxRef};
use mailrook_types::{AccountId, MailboxName, TrainingLabel, Uid};

use crate::{
    action_queue::{ActionKind, QueuedAction},
    kept_mail::sample,
    rows::expiry,
    stored_message::{Location, StoredMessage, find_messages, is_automatic_reply},
    trainer::TrainerState,
    user_action::Intent,
};

/// First unscanned location of each reader's INBOX, keyed by the account.
const CURSORS: Table<Location> =
    Table::new(HAM_CANDIDATES, Codec::VERSIONED).discarding_undecodable();

/// Time without a scan after which an account is no longer a reader: longer than a holiday.
const READER_RETENTION: Duration = Duration::from_secs(60 * 24 * 3600);

/// Newest UIDs that a scan covers: a busy user's mail of a week.
const SCANNED_UIDS_MAX: u32 = 500;

/// Messages that are trained together.
const MESSAGES_PER_ROUND: usize = 50;

/// Last known state of an account's scans.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScanProgress {
    /// The owner has not read any mail.
    NoReader,
    /// Messages before this location need no scan.
    Before(Location),
}

impl ScanProgress {
    /// True if the action's message should be scanned before it can be expunged.
    pub(crate) fn lags_behind(self, action: &QueuedAction) -> bool {
        let (mailbox, uid) = action.origin();
        match self {
            ScanProgress::NoReader => is_read(action),
            ScanProgress::Before((inbox, next)) => mailbox == inbox && uid >= next,
        }
    }
}

impl TrainerState {
    /// Counts the new mail in an account's INBOX, and the mail that `actions` moved out of it.
    pub(crate) async fn scan_inbox(
        &self,
        account: AccountId,
        actions: &[QueuedAction],
    ) -> Result<(), StoreError> {
        let is_upload = |action: &QueuedAction| action.kind == ActionKind::Appended;
        if self.model.sender_identifier.get().is_none() || actions.iter().all(is_upload) {
            return Ok(());
        }
        let (tables, key) = (&*self.model.shared, account.0.to_be_bytes());
        let cursor = CURSORS.get(tables, &key).await?;
        if cursor.is_none() && !actions.iter().any(is_read) {
            self.scans.insert(account, ScanProgress::NoReader);
            return Ok(());
        }
        let inbox = self.store.status(account, MailboxRef::Name(MailboxName::inbox())).await?;
        let Some(inbox) = inbox else { return Ok(()) };
        if !self.model.wants_guesses(account).await {
            self.scans.insert(account, ScanProgress::Before((inbox.id, Uid::MAX)));
            return Ok(());
        }
        let end = (inbox.id, inbox.uid_next);
        // A restore can replace the INBOX.
        let first = cursor.filter(|at| at.0 == end.0 && at.1 <= end.1).map_or(0, |at| at.1.get());
        let uids = first.max(end.1.get().saturating_sub(SCANNED_UIDS_MAX))..end.1.get();
        let mut locations = Vec::from_iter(uids.filter_map(Uid::new).map(|uid| (inbox.id, uid)));
        let moved = actions.iter().filter(|action| {
            matches!(action.kind, ActionKind::Copied { from, is_bulk: false } if from.0 == inbox.id)
        });
        locations.extend(moved.map(|action| action.location));
        let mut found = Vec::from_iter(find_messages(&*self.store, account, &locations).await?);
        found.retain(|(_, message)| message.has_results() && !message.is_flagged_as_spam());
        found.sort_unstable_by_key(|(location, _)| *location);
        for round in found.chunks(MESSAGES_PER_ROUND) {
            self.count_arrivals(account, round).await?;
        }
        if cursor != Some(end) {
            let put = CURSORS.put(&key, &end, expiry(READER_RETENTION));
            Change::apply_all(tables, vec![put]).await?;
        }
        self.scans.insert(account, ScanProgress::Before(end));
        Ok(())
    }

    async fn count_arrivals(
        &self,
        account: AccountId,
        messages: &[(Location, StoredMessage)],
    ) -> Result<(), StoreError> {
        let room = usize::try_from(self.kept_mail.daily_room(account).await?).unwrap_or(0);
        let hashes = Vec::from_iter(messages.iter().map(|(_, message)| message.hash));
        let verdicts = self.model.recorded_verdicts(Some(account), &hashes).await?;
        let unjudged = messages.iter().zip(verdicts).filter(|(_, verdict)| verdict.is_none());
        let mut arrivals = Vec::new();
        for ((_, message), _) in unjudged.take(room) {
            if let Some((content, tokens)) = message.read(&*self.store, account).await?
                && !is_automatic_reply(&content)
                && let Some(sender) = self.model.sender_of(&message.prefix, &content)
            {
                arrivals.push((sender, sample(message.hash, tokens, Some(TrainingLabel::Good))));
            }
        }
        let added = self.model.add_arrivals(account, arrivals).await?;
        self.kept_mail.charge_daily_room(account, added as i64).await
    }
}

fn is_read(action: &QueuedAction) -> bool {
    action.kind == ActionKind::Marked(Intent::Keep)
}
