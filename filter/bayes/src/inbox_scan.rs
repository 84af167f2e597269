//! Finds the mail that has reached a reader's INBOX, for [`sender_ham`](crate::sender_ham).
//!
//! The INBOX is scanned when its owner acts, so delivery costs nothing, and an abandoned account
//! teaches nothing.

use std::{collections::HashMap, time::Duration};

use mailrook_shared_state::{Change, Codec, Table, table_ids::HAM_CANDIDATES};
use mailrook_store_api::{StoreError, shard::MailboxRef};
use mailrook_types::{AccountId, MailboxName, TrainingLabel, Uid};

use crate::{
    TrainingSample,
    action_queue::{ActionKind, QueuedAction},
    kept_mail::{charge, sample},
    rows::expiry,
    sender_ham::SenderKey,
    stored_message::{Location, StoredMessage, find_messages, is_automatic_reply},
    trainer::TrainerState,
    user_action::Intent,
};

/// First unscanned location of each reader's INBOX, keyed by the account.
const CURSORS: Table<Location> =
    Table::new(HAM_CANDIDATES, Codec::VERSIONED).discarding_undecodable();

/// Time without a scan after which an account is no longer a reader: longer than a holiday.
const READER_RETENTION: Duration = Duration::from_secs(60 * 24 * 3600);

/// Newest UIDs that are scanned: a busy user's mail of a week.
const SCANNED_UIDS_MAX: u32 = 500;

/// UIDs per scan, which holds up a worker. The account's next action continues it.
const UIDS_PER_SCAN_MAX: u32 = 100;

/// UIDs after which a scan gives way to an action for which an expunge may be waiting.
const UIDS_PER_STEP: u32 = 20;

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
    /// Counts the new mail in an account's INBOX, beginning with the mail that `actions` name.
    /// Their verdicts must have been applied, because expunges no longer wait for them.
    pub(crate) async fn scan_inbox(
        &self,
        account: AccountId,
        actions: &[QueuedAction],
    ) -> Result<(), StoreError> {
        if self.model.sender_identifier.get().is_none() {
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
        let next = inbox.uid_next.get();
        // A restore can replace the INBOX.
        let first = cursor.filter(|at| at.0 == inbox.id && at.1.get() <= next);
        let first = first.map_or(1, |at| at.1.get()).max(next.saturating_sub(SCANNED_UIDS_MAX));
        let end = next.min(first.saturating_add(UIDS_PER_SCAN_MAX));
        let is_new = |action: &QueuedAction| {
            action.origin().0 == inbox.id && action.origin().1.get() >= first
        };
        let release = |needs_message: &dyn Fn(&QueuedAction) -> bool| {
            if !actions.is_empty() {
                self.queue.lock().narrow_taken(account, needs_message);
                self.turn_ended.notify_waiters();
            }
        };
        let advance = |to: u32| {
            let location = (inbox.id, Uid::new(to).unwrap_or(inbox.uid_next));
            self.scans.insert(account, ScanProgress::Before(location));
            location
        };
        let mut reached = advance(first);
        release(&is_new);
        let named = Vec::from_iter(actions.iter().filter(|one| is_new(one)));
        let locations = Vec::from_iter(named.iter().map(|action| action.location));
        let found = find_messages(&*self.store, account, &locations).await?;
        let arrivals = self.read_arrivals(account, found).await?;
        release(&|_| false);
        self.count_arrivals(account, arrivals).await?;
        // Without actions, a report depends on this scan.
        while reached.1.get() < end
            && (actions.is_empty() || !self.queue.lock().needs_messages(account, None))
        {
            let step = reached.1.get()..end.min(reached.1.get().saturating_add(UIDS_PER_STEP));
            let mut rest =
                Vec::from_iter(step.clone().filter_map(Uid::new).map(|uid| (inbox.id, uid)));
            rest.retain(|at| named.iter().all(|action| action.origin() != *at));
            let mut found = find_messages(&*self.store, account, &rest).await?;
            // Later moves too, whose messages the cursor is about to pass.
            let moved = Vec::from_iter(
                (self.queue.lock().actions(account).take(UIDS_PER_SCAN_MAX as usize))
                    .filter(|one| one.origin() != one.location && rest.contains(&one.origin()))
                    .map(|action| action.location),
            );
            found.extend(find_messages(&*self.store, account, &moved).await?);
            self.count_arrivals(account, self.read_arrivals(account, found).await?).await?;
            reached = advance(step.end);
        }
        if cursor != Some(reached) {
            let put = CURSORS.put(&key, &reached, expiry(READER_RETENTION));
            Change::apply_all(tables, vec![put]).await?;
        }
        Ok(())
    }

    async fn count_arrivals(
        &self,
        account: AccountId,
        arrivals: Vec<(SenderKey, TrainingSample)>,
    ) -> Result<(), StoreError> {
        let added = self.model.add_arrivals(account, arrivals).await?;
        let count = (added > 0).then(|| charge(account, added as i64));
        Change::apply_all(&*self.model.shared, Vec::from_iter(count)).await.map(drop)
    }

    async fn read_arrivals(
        &self,
        account: AccountId,
        found: HashMap<Location, StoredMessage>,
    ) -> Result<Vec<(SenderKey, TrainingSample)>, StoreError> {
        let mut messages = Vec::from_iter(found.into_values());
        messages.retain(|message| message.has_results() && !message.is_flagged_as_spam());
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let room = usize::try_from(self.kept_mail.daily_room(account).await?).unwrap_or(0);
        let hashes = Vec::from_iter(messages.iter().map(|message| message.hash));
        let verdicts = self.model.recorded_verdicts(Some(account), &hashes).await?;
        let unjudged = messages.iter().zip(verdicts).filter(|(_, verdict)| verdict.is_none());
        let (mut arrivals, resets) = (Vec::new(), self.model.site_resets().await?);
        for (message, _) in unjudged.take(room) {
            if let Some((content, tokens)) = message.read(&*self.store, account).await?
                && !is_automatic_reply(&content)
                && let Some(sender) = self.model.sender_of(resets, &message.prefix, &content)
            {
                arrivals.push((sender, sample(message.hash, tokens, Some(TrainingLabel::Good))));
            }
        }
        Ok(arrivals)
    }
}

fn is_read(action: &QueuedAction) -> bool {
    action.kind == ActionKind::Marked(Intent::Keep)
}
