//! Learns ham from mail that users read, answer or file, and then keep.
//!
//! Such a message is a *candidate* for a waiting period. Candidates and the times of their checks
//! are rows in the cluster-wide tables, so any node can continue after a restart. Checks are
//! idempotent, and need no lease. The leader of the account's shard runs them. Other nodes take
//! over those that are overdue, because the leader may be idle, or may run no trainer.
//!
//! A new site cannot wait a day for its first ham. It learns a candidate *early*, checks it again
//! at growing intervals, and unlearns it if it is deleted within the period.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::{Mailstore, SharedTables, StoreError};
use mailrook_supervisor::record_result;
use mailrook_types::{AccountId, BlobHash, FlagUpdate, SystemFlags, Timestamp, TrainingLabel};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{
    JunkClassifier, MessageTokens, TrainingSample,
    dispatch::{RETRY_DELAYS, RecordedVerdict, VERDICTS, message_key, retry},
    mailbox_role::{MailboxRole, read_roles},
    rows::{RECORDS, expiry},
    scope::ModelScope,
    sender_ham::Sender,
    stored_message::{Location, by_mailbox, find_messages, is_automatic_reply},
    user_action::Intent,
};

/// Keyed by [`message_key`].
const CANDIDATES: Table<Candidate> =
    Table::new(table_ids::HAM_CANDIDATES, Codec::VERSIONED).discarding_undecodable();

/// Number of new candidates, keyed by account and day.
const DAILY_COUNTS: Table<i64> = Table::new(table_ids::HAM_CANDIDATES, Codec::COUNTER);

/// Keyed by the time of the check, then [`message_key`].
const CHECKS: Table<(AccountId, BlobHash)> = Table::new(table_ids::HAM_CHECKS, Codec::VERSIONED);

/// Default waiting period: mail that is opened on a phone is often sorted hours later.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Wait before early learning. It skips mail that a client opens only as the user deletes it.
const EARLY_DELAY: Duration = Duration::from_secs(2);

/// New candidates per account and day: more than a person reads.
const CANDIDATES_PER_DAY_MAX: i64 = 2_000;

/// Time for which rows outlive the waiting period, in case the server is down.
const ROW_GRACE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Checks per batch.
const CHECKS_PAGE: u32 = 100;

/// Size of a write: half of a Raft log entry. A candidate may have 25 KB of tokens.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// Time for which new candidates are staged, so that all accounts share a commit on each shard.
const STAGING_TIME: Duration = Duration::from_millis(500);

/// Staged candidates at which a worker writes them itself.
const STAGED_MAX: usize = 500;

/// Time for which a due check waits for its candidate's row: longer than a failover.
const WRITE_SECONDS_MAX: i64 = 30;

/// Poll intervals: while a check of a short wait is near, and otherwise.
const BUSY_POLL: Duration = Duration::from_millis(500);
const IDLE_POLL: Duration = Duration::from_secs(60);

/// Times for which a due check is left to the leader: several polls of either kind.
const BUSY_TAKEOVER: Duration = Duration::from_secs(5);
const IDLE_TAKEOVER: Duration = Duration::from_secs(150);

/// Message that is ham if it stays.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Candidate {
    location: Location,
    /// Start and end of the waiting period.
    since: Timestamp,
    until: Timestamp,
    /// Tokens that were learnt early. Unlearning needs them when the message is gone.
    learnt: Option<String>,
}

impl Candidate {
    fn expiry(&self) -> Option<Timestamp> {
        Some(self.until.saturating_add(ROW_GRACE))
    }

    /// Nodes that check at about the same time choose the same next time, and so write one row.
    fn next_check(&self, now: Timestamp) -> Timestamp {
        let mut age = EARLY_DELAY;
        while age <= now.saturating_since(self.since) {
            age *= 3;
        }
        self.since.saturating_add(age).min(self.until)
    }

    fn put(&self, account: AccountId, message: BlobHash) -> Change<()> {
        CANDIDATES.put(&message_key(Some(account), message), self, self.expiry())
    }

    fn schedule(&self, account: AccountId, message: BlobHash, due: Timestamp) -> Change<()> {
        let key = [time_key(due), message_key(Some(account), message)].concat();
        CHECKS.put(&key, &(account, message), self.expiry())
    }
}

/// Learner of kept mail.
pub(crate) struct KeptMail {
    pub(crate) model: Arc<JunkClassifier>,
    pub(crate) store: Arc<dyn Mailstore>,
    /// Configured waiting period, which turns early learning off.
    pub(crate) delay: Mutex<Option<Duration>>,
    /// Signals a new check that is due before the next idle poll.
    pub(crate) scheduled: Notify,
    /// End of the frequent polls that follow such a check.
    pub(crate) busy_until: Mutex<Instant>,
    pub(crate) staged: Mutex<Staged>,
    pub(crate) has_staged: Notify,
    /// Held while staged candidates are written, so that a later location wins.
    pub(crate) admitting: tokio::sync::Mutex<()>,
}

/// Messages that are not in [`CANDIDATES`] yet, or have moved.
type Staged = BTreeMap<(AccountId, BlobHash), Location>;

/// Key of a due check, its message, and the message's rows.
type Check = (Vec<u8>, BlobHash, Option<Candidate>, Option<RecordedVerdict>);

impl KeptMail {
    /// Stages messages for [`KeptMail::admit`].
    pub(crate) async fn add(&self, account: AccountId, messages: &BTreeMap<BlobHash, Location>) {
        for (&message, &location) in messages {
            self.staged.lock().insert((account, message), location);
            self.has_staged.notify_one();
        }
        if self.staged.lock().len() >= STAGED_MAX {
            self.admit().await;
        }
    }

    /// Starts the waiting period of the staged messages, or notes their new location.
    pub(crate) async fn admit(&self) {
        let _turn = self.admitting.lock().await;
        let batch = std::mem::take(&mut *self.staged.lock());
        if !batch.is_empty() {
            record_result("junk-training", retry(RETRY_DELAYS, || self.admit_batch(&batch)).await);
        }
    }

    async fn admit_batch(&self, batch: &Staged) -> Result<(), StoreError> {
        let tables = &*self.model.shared;
        self.model.site_resets().await?;
        let (now, mut shortest) = (Timestamp::now(), DAY);
        let accounts = BTreeSet::from_iter(batch.keys().map(|id| id.0));
        let keys = accounts.iter().copied().map(daily_key).collect();
        let used = DAILY_COUNTS.get_many(tables, keys).await?;
        let mut used = BTreeMap::from_iter(accounts.into_iter().zip(used));
        let keys = batch.keys().map(|id| message_key(Some(id.0), id.1)).collect();
        let known = CANDIDATES.get_many(tables, keys).await?;
        let keys = batch.keys().map(|id| ModelScope::User(id.0).record_key(id.1)).collect();
        let records = RECORDS.discarding_undecodable().get_many(tables, keys).await?;
        let mut changes = Vec::new();
        for ((&(account, message), &location), (known, record)) in
            batch.iter().zip(known.into_iter().zip(records))
        {
            let used = used.entry(account).or_default().get_or_insert(0);
            if let Some(known) = known {
                if known.location != location {
                    changes.push(Candidate { location, ..known }.put(account, message));
                }
            } else if *used < CANDIDATES_PER_DAY_MAX
                // One damaged model must not fail the batch. A guess never replaces a label.
                && (record.is_none() || !matches!(self.model.learnt_label(account, message).await, Ok(Some(_))))
            {
                let period = self.delay().unwrap_or(DAY);
                let wait = if self.is_early(account).await { EARLY_DELAY } else { period };
                shortest = shortest.min(wait);
                let until = now.saturating_add(period);
                let new = Candidate { location, since: now, until, learnt: None };
                changes.push(new.put(account, message));
                changes.push(new.schedule(account, message, now.saturating_add(wait)));
                changes.push(charge(account, 1));
                *used += 1;
            }
        }
        // Also after an error, because a retry skips the candidates that were written.
        let written = self.write(changes).await;
        if shortest <= IDLE_POLL {
            *self.busy_until.lock() = Instant::now() + IDLE_POLL;
            self.scheduled.notify_one();
        }
        written
    }

    /// Number of messages that the account may still add today.
    pub(crate) async fn daily_room(&self, account: AccountId) -> Result<i64, StoreError> {
        let used = DAILY_COUNTS.get(&*self.model.shared, &daily_key(account)).await?;
        Ok(CANDIDATES_PER_DAY_MAX - used.unwrap_or(0))
    }

    /// Admits staged messages, and runs the checks as they become due. Never returns.
    pub(crate) async fn run(&self) {
        let admissions = async {
            loop {
                self.has_staged.notified().await;
                sleep(STAGING_TIME).await;
                self.admit().await;
            }
        };
        let ((), ()) = tokio::join!(admissions, self.run_checks());
    }

    async fn run_checks(&self) {
        loop {
            sleep(BUSY_POLL).await;
            let polled = self.poll().await;
            if record_result("ham-training", polled) != Some(true) {
                let _ = timeout(IDLE_POLL, self.scheduled.notified()).await;
            }
        }
    }

    /// Returns true if the next poll should come soon.
    async fn poll(&self) -> Result<bool, StoreError> {
        let now = Timestamp::now();
        let near = Vec::new()..time_key(now.saturating_add(IDLE_POLL));
        let (near, unread) = CHECKS.scan_descending(&*self.model.shared, near, 1).await?;
        if near.rows.is_empty() && unread.is_none() {
            return Ok(false);
        }
        self.check_due(now).await?;
        Ok(self.is_busy())
    }

    /// Runs the checks that are due before `now`. One account's failure does not stop the others.
    pub(crate) async fn check_due(&self, now: Timestamp) -> Result<(), StoreError> {
        self.model.site_resets().await?;
        let takeover = if self.is_busy() { BUSY_TAKEOVER } else { IDLE_TAKEOVER };
        let overdue = time_key(Timestamp(now.0 - takeover.as_millis() as i64));
        let (mut unread, mut result) = (Some(time_key(now)), Ok(()));
        while let Some(end) = unread {
            let page = CHECKS.scan_descending(&*self.model.shared, Vec::new()..end, CHECKS_PAGE);
            let (page, rest) = page.await?;
            unread = rest;
            let (mut due, mut keys) = (Vec::new(), Vec::new());
            for (key, (account, message)) in page.rows {
                if key < overdue || self.store.leads_account(account).await {
                    due.push((key, account, message));
                    keys.push(message_key(Some(account), message));
                }
            }
            let candidates = CANDIDATES.get_many(&*self.model.shared, keys.clone()).await?;
            let verdicts = VERDICTS.get_many(&*self.model.shared, keys).await?;
            let mut accounts = BTreeMap::<AccountId, Vec<Check>>::new();
            for ((key, account, message), (candidate, verdict)) in
                due.into_iter().zip(candidates.into_iter().zip(verdicts))
            {
                accounts.entry(account).or_default().push((key, message, candidate, verdict));
            }
            let mut changes = Vec::new();
            for (account, checks) in accounts {
                let checked = self.check(account, checks, now).await;
                result = result.and(checked.map(|more| changes.extend(more)));
            }
            result = result.and(self.write(changes).await);
        }
        result
    }

    /// Learns and unlearns. Returns the changes that complete the checks.
    async fn check(
        &self,
        account: AccountId,
        checks: Vec<Check>,
        now: Timestamp,
    ) -> Result<Vec<Change<()>>, StoreError> {
        let locations =
            Vec::from_iter(checks.iter().filter_map(|one| Some(one.2.as_ref()?.location)));
        let kept = self.still_kept(account, &locations).await?;
        let is_early = self.is_early(account).await;
        let (mut changes, mut unlearnt, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for (key, message, candidate, verdict) in checks {
            let Some(candidate) = candidate else {
                // The candidate may be on another shard, and not written yet.
                if key < time_key(Timestamp::from_secs(now.as_secs() - WRITE_SECONDS_MAX)) {
                    changes.push(CHECKS.delete(&key));
                }
                continue;
            };
            let is_kept = kept.contains(&candidate.location);
            let waits = !is_early && candidate.learnt.is_none() && now < candidate.until;
            let next = if waits { candidate.until } else { candidate.next_check(now) };
            changes.push(match is_kept && verdict.is_none() && now < candidate.until {
                true => candidate.schedule(account, message, next),
                false => cancel_candidate(account, message),
            });
            changes.push(CHECKS.delete(&key));
            match (verdict, is_kept, candidate.learnt.as_deref()) {
                (None, true, None) if !waits => unlearnt.push((message, candidate.clone())),
                (None, false, Some(text)) => {
                    let tokens = MessageTokens::from_text(text).ok();
                    deleted.extend(tokens.map(|tokens| sample(message, tokens, None)));
                }
                _ => {}
            }
        }
        self.learn(account, unlearnt, now).await?;
        self.model.withdraw_guesses(account, deleted).await?;
        Ok(changes)
    }

    async fn learn(
        &self,
        account: AccountId,
        candidates: Vec<(BlobHash, Candidate)>,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        if candidates.is_empty() || !self.model.wants_guesses(account).await {
            return Ok(());
        }
        let locations = Vec::from_iter(candidates.iter().map(|(_, one)| one.location));
        let found = find_messages(&*self.store, account, &locations).await?;
        let resets = self.model.site_resets().await?;
        let (mut samples, mut private, mut changes) = (Vec::new(), Vec::new(), Vec::new());
        for (message, mut candidate) in candidates {
            // A restore can put another message at the location.
            let stored = found.get(&candidate.location);
            let Some(stored) = stored.filter(|stored| stored.hash == message) else {
                continue;
            };
            let Some((content, tokens)) = stored.read(&*self.store, account).await? else {
                continue;
            };
            let sender = self.model.sender_of(resets, &stored.prefix, &content);
            let state = self.model.sender_state(sender).await?;
            let reports = match &state {
                Some(Sender::Reported(reports)) => &reports[..],
                _ => &[],
            };
            if is_automatic_reply(&content) || reports.iter().any(|one| one.account == account) {
                continue;
            }
            if state == Some(Sender::Established) {
                // Its mail stays ham if it is deleted.
                changes.push(cancel_candidate(account, message));
            } else if now < candidate.until {
                candidate.learnt = Some(tokens.training_text());
                changes.push(candidate.put(account, message));
            }
            // A reported sender teaches the site no ham, but this user may want its mail.
            let guess = sample(message, tokens, Some(TrainingLabel::Good));
            match reports.is_empty() {
                true => samples.push((sender, guess)),
                false => private.push(guess),
            }
        }
        self.model.learn_privately(account, &private).await?;
        self.model.learn_guesses(account, samples).await?;
        self.write(changes).await
    }

    fn delay(&self) -> Option<Duration> {
        *self.delay.lock()
    }

    async fn is_early(&self, account: AccountId) -> bool {
        self.delay().is_none() && self.model.lacks_ham(account).await
    }

    fn is_busy(&self) -> bool {
        self.delay().unwrap_or(DAY) <= IDLE_POLL || Instant::now() < *self.busy_until.lock()
    }

    async fn still_kept(
        &self,
        account: AccountId,
        locations: &[Location],
    ) -> Result<HashSet<Location>, StoreError> {
        let roles = read_roles(&*self.store, account).await?;
        let mut kept = HashSet::new();
        for (mailbox, uids) in by_mailbox(locations) {
            if roles.get(&mailbox) != Some(&MailboxRole::Ordinary) {
                continue;
            }
            let entries = self.store.index(account, mailbox, uids, CHECKS_PAGE);
            for entry in entries.await?.unwrap_or_default() {
                if !entry.flags.system.contains(SystemFlags::DELETED)
                    && Intent::of_flags(FlagUpdate::Add, &entry.flags) != Some(Intent::Report)
                {
                    kept.insert((mailbox, entry.uid));
                }
            }
        }
        Ok(kept)
    }

    async fn write(&self, changes: Vec<Change<()>>) -> Result<(), StoreError> {
        write_in_parts(&*self.model.shared, changes).await
    }
}

impl JunkClassifier {
    /// Unlearns guesses, given as samples without a label. Explicit labels stay.
    pub(crate) async fn withdraw_guesses(
        &self,
        account: AccountId,
        withdrawals: Vec<TrainingSample>,
    ) -> Result<(), StoreError> {
        let messages = Vec::from_iter(withdrawals.iter().map(|sample| sample.message));
        let verdicts = self.recorded_verdicts(Some(account), &messages).await?;
        let mut samples = Vec::new();
        for (sample, verdict) in withdrawals.into_iter().zip(verdicts) {
            // The site may have learnt a guess that the user's model did not need.
            let label = self.learnt_label(account, sample.message).await?;
            if verdict.is_none() && label != Some(TrainingLabel::Junk) {
                samples.push(sample);
            }
        }
        if samples.is_empty() {
            return Ok(());
        }
        self.learn_from_user(account, &samples).await?;
        // A move to Junk looks like a deletion until its verdict is recorded. If that has happened
        // meanwhile, its label may just have been removed.
        let messages = Vec::from_iter(samples.iter().map(|sample| sample.message));
        let verdicts = self.recorded_verdicts(Some(account), &messages).await?;
        for (sample, verdict) in samples.iter_mut().zip(verdicts) {
            sample.label = verdict.and_then(|verdict| verdict.label);
        }
        samples.retain(|sample| sample.label.is_some());
        self.learn_from_user(account, &samples).await?;
        Ok(())
    }
}

/// Builds the change that ends a message's waiting period without effect.
pub(crate) fn cancel_candidate(account: AccountId, message: BlobHash) -> Change<()> {
    CANDIDATES.delete(&message_key(Some(account), message))
}

/// Applies changes whose rows may hold tokens.
pub(crate) async fn write_in_parts(
    tables: &dyn SharedTables,
    changes: Vec<Change<()>>,
) -> Result<(), StoreError> {
    let mut writes = Vec::new();
    for part in split_by_size(changes) {
        writes.push(Change::apply_all(tables, part));
    }
    let results = join_all(writes).await;
    results.into_iter().try_for_each(|result| result.map(drop))
}

fn split_by_size(changes: Vec<Change<()>>) -> Vec<Vec<Change<()>>> {
    let (mut parts, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for change in changes {
        bytes += change.size();
        match parts.last_mut() {
            Some(part) if bytes <= WRITE_BYTES_MAX => part.push(change),
            _ => {
                bytes = change.size();
                parts.push(vec![change]);
            }
        }
    }
    parts
}

/// Builds a guess, or its withdrawal.
pub(crate) fn sample(
    message: BlobHash,
    tokens: MessageTokens,
    label: Option<TrainingLabel>,
) -> TrainingSample {
    TrainingSample { message, tokens, label, is_guess: label.is_some() }
}

/// Builds the change that counts new candidates against the account's daily limit.
pub(crate) fn charge(account: AccountId, added: i64) -> Change<()> {
    DAILY_COUNTS.add(&daily_key(account), added, expiry(DAY)).ignore_result()
}

fn daily_key(account: AccountId) -> Vec<u8> {
    let day = Timestamp::now().since_epoch().as_secs() / DAY.as_secs();
    [account.0.to_be_bytes(), day.to_be_bytes()].concat()
}

fn time_key(time: Timestamp) -> Vec<u8> {
    time.0.to_be_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use mailrook_types::{MailboxId, Uid};

    use super::*;

    #[test]
    fn writes_are_split_by_size() {
        for (bytes, expected) in [(0, vec![25]), (25_000, vec![10, 10, 5])] {
            let candidate = Candidate {
                location: (MailboxId(7), Uid::MIN),
                since: Timestamp(2),
                until: Timestamp(3),
                learnt: Some("t".repeat(bytes)),
            };
            let put = |number: u8| candidate.put(AccountId(7), BlobHash([number; 32]));
            let parts = split_by_size((0..25).map(put).collect());
            assert_eq!(Vec::from_iter(parts.iter().map(Vec::len)), expected);
        }
    }

    #[test]
    fn candidate_keeps_its_format() {
        let candidate = Candidate {
            location: (MailboxId(7), Uid::MIN),
            since: Timestamp(2),
            until: Timestamp(3),
            learnt: Some("t".to_owned()),
        };
        assert_eq!(CANDIDATES.encode(&candidate), [0, 7, 1, 4, 6, 1, 1, b't']);
    }
}
