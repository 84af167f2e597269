//! Learns ham from senders whose mail nobody reports, whether or not it is kept.
//!
//! A sender is *established* once two of its messages have reached readers' INBOXes; see
//! [`inbox_scan`](crate::inbox_scan). Its mail is then ham, until a report unlearns all of it.
//! The tokens of each message are stored for that, because the message may be gone.
//!
//! A learner reads the sender again after training, and a reporter scans the messages after
//! recording the report, so one of them sees the other's work.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use mailrook_shared_state::{Codec, Edit, Table, table_ids::HAM_CANDIDATES};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};
use serde::{Deserialize, Serialize};

use crate::{
    JunkClassifier, MessageTokens, TrainingSample, TrainingVerdict, VerdictSource,
    dispatch::message_key,
    kept_mail::{cancel_candidate, sample, write_in_parts},
    rows::{RECORD_RETENTION, RETENTION, ROOTS, expiry},
    scope::ModelScope,
};

/// Keyed by [`SenderKey`].
const SENDERS: Table<Sender> =
    Table::new(HAM_CANDIDATES, Codec::VERSIONED).discarding_undecodable();

/// Account, digest and tokens of a message, keyed by [`SenderKey::message`]. A row outlives a
/// reset of its account, as the account's part of the site model does, so that it can be unlearnt.
const MESSAGES: Table<(AccountId, BlobHash, String)> =
    Table::new(HAM_CANDIDATES, Codec::VERSIONED).discarding_undecodable();

/// Reports that a sender's row names. Nobody withdraws so many.
const REPORTS_MAX: usize = 32;

/// Messages that are unlearnt at once. Each may have 25 KB of tokens.
const MESSAGES_PAGE: u32 = 32;

/// Finds the authenticated sender of a message, from the fields that delivery added and the
/// content. Without such fields, the message is an upload, and may claim any sender.
pub type SenderIdentifier = fn(prefix: &[u8], content: &[u8]) -> Option<String>;

/// Digest of a sender's name and of the site model's resets, each of which forgets all senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SenderKey([u8; 16]);

impl SenderKey {
    /// The length keeps this key apart from the table's others.
    fn row(self) -> Vec<u8> {
        [&b"s"[..], &self.0].concat()
    }

    fn message(self, account: AccountId, message: BlobHash) -> Vec<u8> {
        [self.row(), message_key(Some(account), message)].concat()
    }
}

/// Message that an account has received or reported. It counts until the account's model is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Evidence {
    pub(crate) account: AccountId,
    resets: u32,
    message: BlobHash,
}

/// State of a sender at the whole site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Sender {
    /// One message has arrived, and waits for a second.
    New(Evidence),
    Established,
    Reported(Vec<Evidence>),
}

impl Sender {
    fn store(self) -> Edit<Sender> {
        let is_reported = matches!(self, Sender::Reported(_));
        let expires = expiry(if is_reported { RETENTION } else { RECORD_RETENTION });
        Edit::Put(self, expires)
    }

    fn evidence(&self) -> &[Evidence] {
        match self {
            Sender::New(first) => std::slice::from_ref(first),
            Sender::Established => &[],
            Sender::Reported(reports) => reports,
        }
    }
}

impl JunkClassifier {
    /// Lets this process learn ham from established senders. Only the first call counts.
    pub fn identify_senders_with(&self, identifier: SenderIdentifier) {
        self.sender_identifier.get_or_init(|| identifier);
    }

    pub(crate) fn sender_of(
        &self,
        resets: u32,
        prefix: &[u8],
        content: &[u8],
    ) -> Option<SenderKey> {
        let name = format!("{resets} {}", self.sender_identifier.get()?(prefix, content)?);
        let digest = blake3::derive_key("mailrook ham sender 1", name.as_bytes());
        Some(SenderKey(std::array::from_fn(|at| digest[at])))
    }

    /// Reads one row, where [`JunkClassifier::site_resets`] loads the model.
    async fn account_resets(&self, account: AccountId) -> Result<u32, StoreError> {
        let root = ROOTS.get(&*self.shared, &ModelScope::User(account).root_key()).await?;
        Ok(root.unwrap_or_default().reset_count)
    }

    /// Reads a sender's row, and removes from it the evidence of accounts that were reset since.
    pub(crate) async fn sender_state(
        &self,
        sender: Option<SenderKey>,
    ) -> Result<Option<Sender>, StoreError> {
        let Some(sender) = sender else { return Ok(None) };
        let state = SENDERS.get(&*self.shared, &sender.row()).await?;
        let mut void = Vec::from_iter(state.iter().flat_map(Sender::evidence).copied());
        let accounts = BTreeSet::from_iter(void.iter().map(|one| one.account));
        let resets =
            try_join_all(Vec::from_iter(accounts.iter().map(|id| self.account_resets(*id))));
        let resets = BTreeMap::from_iter(accounts.iter().zip(resets.await?));
        void.retain(|one| resets.get(&one.account) != Some(&one.resets));
        if void.is_empty() {
            return Ok(state);
        }
        let prune = |known: Option<Sender>| match known {
            Some(Sender::New(first)) if void.contains(&first) => (Edit::Delete, None),
            Some(Sender::Reported(mut reports)) => {
                reports.retain(|report| !void.contains(report));
                let rest = (!reports.is_empty()).then_some(Sender::Reported(reports));
                (rest.clone().map_or(Edit::Delete, Sender::store), rest)
            }
            other => (Edit::Keep, other),
        };
        SENDERS.update(&*self.shared, &sender.row(), prune).await
    }

    async fn is_reported(&self, sender: Option<SenderKey>) -> Result<bool, StoreError> {
        Ok(matches!(self.sender_state(sender).await?, Some(Sender::Reported(_))))
    }

    /// Counts guesses about messages that have reached an INBOX, and learns those of established
    /// senders. Returns the number of messages that were new.
    pub(crate) async fn add_arrivals(
        &self,
        account: AccountId,
        arrivals: Vec<(SenderKey, TrainingSample)>,
    ) -> Result<usize, StoreError> {
        let tables = &*self.shared;
        let (mut rows, mut new) = (Vec::new(), Vec::new());
        for (sender, guess) in arrivals {
            let key = sender.message(account, guess.message);
            if !self.is_reported(Some(sender)).await? && MESSAGES.get(tables, &key).await?.is_none()
            {
                let row = (account, guess.message, guess.tokens.training_text());
                rows.push(MESSAGES.put(&key, &row, expiry(RECORD_RETENTION)));
                new.push((sender, guess));
            }
        }
        if new.is_empty() {
            return Ok(0);
        }
        write_in_parts(tables, rows).await?;
        let (count, resets) = (new.len(), self.account_resets(account).await?);
        let mut due = BTreeMap::<AccountId, Vec<_>>::new();
        for (sender, guess) in new {
            let count_it = |known: Option<Sender>| match known {
                None => (
                    Sender::New(Evidence { account, resets, message: guess.message }).store(),
                    None,
                ),
                Some(Sender::New(first)) if first.message != guess.message => {
                    (Sender::Established.store(), Some(Some((first.account, first.message))))
                }
                Some(Sender::Established) => (Edit::Keep, Some(None)),
                Some(Sender::New(..) | Sender::Reported(_)) => (Edit::Keep, None),
            };
            let Some(waiting) = SENDERS.update(tables, &sender.row(), count_it).await? else {
                continue;
            };
            due.entry(account).or_default().push((Some(sender), guess));
            if let Some((owner, first)) = waiting
                && let Some(row) = MESSAGES.get(tables, &sender.message(owner, first)).await?
                && let Ok(tokens) = MessageTokens::from_text(&row.2)
            {
                let guess = sample(first, tokens, Some(TrainingLabel::Good));
                due.entry(owner).or_default().push((Some(sender), guess));
            }
        }
        for (owner, guesses) in due {
            // Deleting these messages no longer unlearns them.
            let cancelled = guesses.iter().map(|(_, guess)| cancel_candidate(owner, guess.message));
            write_in_parts(tables, Vec::from_iter(cancelled)).await?;
            self.learn_guesses(owner, guesses).await?;
        }
        Ok(count)
    }

    /// Learns guesses, and withdraws those whose senders have been reported meanwhile.
    pub(crate) async fn learn_guesses(
        &self,
        account: AccountId,
        guesses: Vec<(Option<SenderKey>, TrainingSample)>,
    ) -> Result<(), StoreError> {
        let (senders, samples): (Vec<_>, Vec<_>) = guesses.into_iter().unzip();
        self.learn_from_user(account, &samples).await?;
        let mut reported = Vec::new();
        for (sender, guess) in senders.into_iter().zip(samples) {
            if self.is_reported(sender).await? {
                reported.push(sample(guess.message, guess.tokens, None));
            }
        }
        self.withdraw_guesses(account, reported).await
    }

    /// Records reports and their withdrawal with the senders, and unlearns reported senders' mail.
    pub(crate) async fn judge_senders(
        &self,
        account: Option<AccountId>,
        verdicts: &[TrainingVerdict],
    ) -> Result<(), StoreError> {
        // An administrator's verdicts on files have no account.
        let (account, resets) = (account.unwrap_or(AccountId(0)), self.site_resets().await?);
        let mut senders = BTreeMap::<SenderKey, Vec<_>>::new();
        for verdict in verdicts {
            let sender = self.sender_of(resets, &verdict.prefix, &verdict.content);
            let Some(sender) = sender else { continue };
            let is_report = verdict.label == Some(TrainingLabel::Junk);
            let is_credible = match verdict.source {
                _ if !is_report || !verdict.prefix.is_empty() => true,
                VerdictSource::Command => true,
                VerdictSource::Import => false,
                // A client may report by APPEND, but the user could have invented the sender.
                VerdictSource::User => {
                    let received = [sender.row(), account.0.to_be_bytes().to_vec()].concat();
                    !MESSAGES.scan(&*self.shared, &received, 1).await?.rows.is_empty()
                }
            };
            if is_credible {
                senders.entry(sender).or_default().push((verdict.message, is_report));
            }
        }
        let mut updates = Vec::new();
        for (sender, verdicts) in senders {
            updates.push(self.judge_sender(sender, account, verdicts));
        }
        try_join_all(updates).await.map(drop)
    }

    async fn judge_sender(
        &self,
        sender: SenderKey,
        account: AccountId,
        verdicts: Vec<(BlobHash, bool)>,
    ) -> Result<(), StoreError> {
        // Void reports must not take up the room for new ones.
        self.sender_state(Some(sender)).await?;
        let resets = self.account_resets(account).await?;
        let has_report = verdicts.iter().any(|(_, is_report)| *is_report);
        let edit = |known: Option<Sender>| {
            let mut reports = match known {
                Some(Sender::Reported(reports)) => reports,
                _ if has_report => Vec::new(),
                _ => return (Edit::Keep, ()),
            };
            for &(message, is_report) in &verdicts {
                let report = Evidence { account, resets, message };
                reports.retain(|other| *other != report);
                reports.extend(is_report.then_some(report));
            }
            reports.truncate(REPORTS_MAX);
            match reports.is_empty() {
                true => (Edit::Delete, ()),
                false => (Sender::Reported(reports).store(), ()),
            }
        };
        SENDERS.update(&*self.shared, &sender.row(), edit).await?;
        if has_report { self.unlearn_sender(sender).await } else { Ok(()) }
    }

    async fn unlearn_sender(&self, sender: SenderKey) -> Result<(), StoreError> {
        let start = sender.message(AccountId(0), BlobHash([0; 32]));
        let mut unread = Some(sender.message(AccountId(u64::MAX), BlobHash([u8::MAX; 32])));
        while let Some(end) = unread {
            let page = MESSAGES.scan_descending(&*self.shared, start.clone()..end, MESSAGES_PAGE);
            let (page, rest) = page.await?;
            unread = rest;
            let (mut accounts, mut changes) = (BTreeMap::<AccountId, Vec<_>>::new(), Vec::new());
            for (key, (account, message, text)) in page.rows {
                let withdrawal =
                    MessageTokens::from_text(&text).map(|of| sample(message, of, None));
                accounts.entry(account).or_default().extend(withdrawal);
                changes.extend([MESSAGES.delete(&key), cancel_candidate(account, message)]);
            }
            for (account, withdrawals) in accounts {
                self.withdraw_guesses(account, withdrawals).await?;
            }
            write_in_parts(&*self.shared, changes).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sender_keeps_its_format() {
        let one = Evidence { account: AccountId(7), resets: 3, message: BlobHash([9; 32]) };
        assert_eq!(SENDERS.encode(&Sender::New(one))[..5], [0, 0, 7, 3, 9]);
        assert_eq!(SENDERS.encode(&Sender::Established), [0, 1]);
        assert_eq!(SENDERS.encode(&Sender::Reported(vec![one]))[..6], [0, 2, 1, 7, 3, 9]);
    }
}
