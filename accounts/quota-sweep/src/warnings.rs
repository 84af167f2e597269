//! Messages that warn users that their mailbox is filling up.
//!
//! A warning is first recorded as pending, by compare-and-set, then stored, then marked as done.
//! Any node can complete a pending warning: the mailbox recognises it by its origin, and stores it
//! once. It is stored like imported mail, so neither the quota nor Sieve scripts apply.

use std::{sync::Arc, time::Duration};

use mailrook_config::ByteSize;
use mailrook_directory::sweep::SweepError;
use mailrook_mime::header_text;
use mailrook_shared_state::{Codec, Table, table_ids::QUOTA_WARNINGS};
use mailrook_store_api::{
    AdoptionRequest, MailstoreCalls, PreparedMessage, RestoredMessage,
    meta::AccountRecord,
    shard::{AdoptionOutcome, MailboxRef, MessageOrigin, QuotaUsage, UidChoice},
};
use mailrook_types::{AccountId, Address, Flags, MailboxName, Timestamp};
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::{
    QuotaServices,
    quota::{percent, used_percent},
};

/// Usage from which an account is reported as nearly full, in percent.
pub(crate) const NEARLY_FULL_PERCENT: u64 = 95;
/// Percentage points by which usage must fall below a threshold before its warning is repeated.
const HYSTERESIS_PERCENT: u64 = 5;

/// Body of a warning, unless the site has its own.
const DEFAULT_BODY: &str = "\
    Your mailbox {address} uses {percent}% of its quota of {limit}.\n\n\
    A full mailbox cannot receive mail. New messages are delayed, and are\n\
    returned to their senders after a few days.\n\n\
    To make room, delete messages that you no longer need, and then empty\n\
    Trash and Junk. Or ask your administrator for a larger quota.";

/// Warning state of each account.
const WARNINGS: Table<Warned> = Table::new(QUOTA_WARNINGS, Codec::JSON);

/// Lifetime of a warning record, so that the records of removed accounts expire.
const RECORD_LIFETIME: Duration = Duration::from_secs(180 * 86_400);
/// Age at which a warning record that is still needed is written again.
const RECORD_RENEWAL: Duration = Duration::from_secs(30 * 86_400);

/// Warning state of one account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Warned {
    /// Highest threshold that the user has been warned of and that usage has not dropped below
    /// since; 0 for none.
    threshold: u64,
    /// True until the warning is known to be in the mailbox.
    is_pending: bool,
    /// Time at which the record was written, which identifies a pending warning.
    written: Timestamp,
}

impl Warned {
    /// Returns the warning state for the current usage.
    fn next(self, percent: u64, thresholds: [u64; 2], now: Timestamp) -> Warned {
        let highest =
            |percent: u64| thresholds.into_iter().filter(|at| percent >= *at).max().unwrap_or(0);
        let reached = highest(percent);
        let kept = highest(percent.saturating_add(HYSTERESIS_PERCENT)).min(self.threshold);
        let is_stale = kept > 0 && !self.is_pending && now.distance(self.written) > RECORD_RENEWAL;
        if reached <= self.threshold && kept == self.threshold && !is_stale {
            return self;
        }
        Warned {
            threshold: reached.max(kept),
            is_pending: reached > self.threshold || (self.is_pending && reached > 0),
            written: now,
        }
    }
}

impl QuotaServices<'_> {
    /// Warns the user if usage has crossed a threshold since the last call on any node.
    pub(crate) async fn warn_of_quota(
        &self,
        record: &AccountRecord,
        usage: &QuotaUsage,
        now: Timestamp,
    ) -> Result<(), SweepError> {
        let row = WARNINGS.read(self.tables, &key(record.id)).await?;
        let (before, mut stored) = (row.value.unwrap_or_default(), row.stored);
        let config = self.host.quota_config();
        let thresholds = [config.first_warning_percent, config.second_warning_percent];
        let state = before.next(used_percent(usage).unwrap_or(0), thresholds, now);
        if state != before {
            if !self.swap_warned(record.id, stored, state, now).await? {
                // Another node has just decided, and sends the warning.
                return Ok(());
            }
            stored = Some(WARNINGS.encode(&state));
        }
        if state.is_pending {
            self.store_warning(record, usage, state).await?;
            let done = Warned { is_pending: false, ..state };
            self.swap_warned(record.id, stored, done, now).await?;
        }
        Ok(())
    }

    /// Replaces the warning state by compare-and-set; false if it no longer equals `expected`.
    async fn swap_warned(
        &self,
        account: AccountId,
        expected: Option<Vec<u8>>,
        state: Warned,
        now: Timestamp,
    ) -> Result<bool, SweepError> {
        let expires = Some(now.saturating_add(RECORD_LIFETIME));
        let change = WARNINGS.compare_and_put(&key(account), expected, &state, expires);
        Ok(change.apply(self.tables).await?.is_written())
    }

    async fn store_warning(
        &self,
        record: &AccountRecord,
        usage: &QuotaUsage,
        state: Warned,
    ) -> Result<(), SweepError> {
        let inbox = MailboxRef::Name(MailboxName::inbox());
        let Some(inbox) = self.mailstore.status(record.id, inbox).await? else {
            // The account was removed.
            return Ok(());
        };
        let (threshold, time) = (state.threshold, state.written);
        let id = format!("quota-{threshold}.{}.{}", record.id, time.0);
        let template = self.host.quota_config().warning_text;
        let text = warning_text(&template, &record.address, usage, &id, time);
        let message = Arc::new(PreparedMessage::new(text.as_bytes())?);
        let uid = UidChoice::New(MessageOrigin::new(id.as_bytes()));
        let request = AdoptionRequest {
            token: None,
            mailbox: MailboxRef::Id(inbox.id),
            uid_validity: inbox.uid_validity,
            messages: vec![RestoredMessage::new(uid, message, Flags::default(), time)],
        };
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let outcome = self.mailstore.adopt(&mut sequence, record.id, request);
        let why = match outcome.await? {
            Ok(added) if !added.outcomes.contains(&AdoptionOutcome::UidUnavailable) => {
                info!(user = %record.address, threshold, "stored a quota warning");
                return Ok(());
            }
            Ok(_) => "INBOX has no UID left".to_owned(),
            Err(refusal) => refusal.to_string(),
        };
        Err(SweepError::Refused(format!("cannot store a quota warning: {why}")))
    }
}

fn key(account: AccountId) -> Vec<u8> {
    account.0.to_be_bytes().to_vec()
}

fn warning_text(
    template: &str,
    user: &Address,
    usage: &QuotaUsage,
    id: &str,
    time: Timestamp,
) -> String {
    let used = used_percent(usage).unwrap_or(0);
    let limit = match usage.limit.storage_bytes {
        Some(bytes) if percent(usage.storage_bytes, Some(bytes)) == Some(used) => {
            ByteSize(bytes).to_string()
        }
        _ => format!("{} messages", usage.limit.messages.unwrap_or(0)),
    };
    let (subject, body) = word_warning(template, user, used, &limit);
    let (domain, date) = (&user.domain, time.rfc5322_date());
    format!(
        "From: Mail system <postmaster@{domain}>\r\n\
         To: <{user}>\r\n\
         Subject: {subject}\r\n\
         Date: {date}\r\n\
         Message-ID: <{id}@{domain}>\r\n\
         Auto-Submitted: auto-generated\r\n\
         MIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\n\
         Content-Transfer-Encoding: 8bit\r\n\
         \r\n\
         {body}"
    )
}

/// Returns the encoded subject, and the body with CRLF line endings.
fn word_warning(template: &str, user: &Address, used: u64, limit: &str) -> (String, String) {
    let template = match (template.trim(), used) {
        ("", 100..) => format!("Your mailbox is full\n{DEFAULT_BODY}"),
        ("", _) => format!("Your mailbox is {used}% full\n{DEFAULT_BODY}"),
        (own, _) => own.to_owned(),
    };
    let text = template.replace("{percent}", &used.to_string()).replace("{limit}", limit);
    let text = text.replace("{address}", &user.to_string());
    let mut lines = text.lines();
    let subject = header_text(lines.next().unwrap_or_default());
    let body = lines.skip_while(|line| line.is_empty()).flat_map(|line| [line, "\r\n"]);
    (subject, body.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_only_after_usage_fell_clearly() {
        let mut state = Warned::default();
        let mut warnings = Vec::new();
        for percent in [79, 80, 85, 75, 81, 95, 120, 90, 96, 89, 97, 74, 82, 0, 99] {
            state = state.next(percent, [80, 95], Timestamp(1));
            if std::mem::take(&mut state.is_pending) {
                warnings.push(percent);
            }
        }
        assert_eq!(warnings, [80, 95, 97, 82, 99]);
    }

    #[test]
    fn site_chooses_thresholds_and_text() {
        let warns = |percent| Warned::default().next(percent, [0, 50], Timestamp(1)).is_pending;
        assert_eq!([warns(0), warns(49), warns(50)], [false, false, true]);
        let user = Address::parse("a@a.test").unwrap();
        let worded = word_warning("{percent} % voll\n\n{address}:\n{limit}", &user, 50, "1GB");
        assert_eq!(worded, ("50 % voll".to_owned(), "a@a.test:\r\n1GB\r\n".to_owned()));
    }

    #[test]
    fn a_pending_warning_keeps_its_identity_and_a_sent_one_its_record() {
        let later = Timestamp(1).saturating_add(RECORD_RENEWAL * 2);
        let mut state = Warned::default().next(85, [80, 95], Timestamp(1));
        assert_eq!(state.next(86, [80, 95], later), state);
        assert!(!state.next(10, [80, 95], later).is_pending);
        state.is_pending = false;
        let renewed = state.next(86, [80, 95], later);
        assert_eq!((renewed.written, renewed.is_pending), (later, false));
    }
}
