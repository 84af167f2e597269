//! Limits on the messages and recipients that each user sends in an hour.
//!
//! The counts are those of [`HourlyCounters`], so a user can exceed a limit by what all front ends
//! accept in a few seconds. If the store is unreachable, each front end continues with its own
//! counts and the limits that it last read: the limits exist to contain abuse of stolen passwords,
//! not to stop mail.

use std::{sync::Arc, time::Duration};

use mailrook_config::SubmissionConfig;
pub(super) use mailrook_sender::CountedUnit;
use mailrook_sender::{CounterName, HourlyCounters, LimitIndex, LimitOverrides, SendingLimit};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{AccountDirectory, SharedTables, meta::AccountRecord};
use mailrook_types::AccountId;
use parking_lot::RwLock;
use tokio::time::timeout;

/// Timeout for reading the limits or holds of accounts: long enough for a leader election.
pub(super) const POLICY_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits for one user's mail within an hour. `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendingLimits {
    /// Maximum number of messages per hour.
    pub messages: Option<u64>,
    /// Maximum number of recipients per hour, across all messages.
    pub recipients: Option<u64>,
}

impl SendingLimits {
    /// Creates hourly limits from configured values, where zero means unlimited.
    pub fn per_hour(messages: u64, recipients: u64) -> SendingLimits {
        SendingLimits {
            messages: (messages > 0).then_some(messages),
            recipients: (recipients > 0).then_some(recipients),
        }
    }
}

impl From<&SubmissionConfig> for SendingLimits {
    fn from(submission: &SubmissionConfig) -> SendingLimits {
        SendingLimits::per_hour(submission.messages_per_hour, submission.recipients_per_hour)
    }
}

impl Default for SendingLimits {
    fn default() -> SendingLimits {
        SendingLimits::from(&SubmissionConfig::default())
    }
}

/// Replicated limits of accounts, which override the configured ones.
pub(crate) struct AccountLimits {
    directory: Arc<dyn AccountDirectory>,
    cache: PolicyCache<LimitOverrides, LimitIndex>,
    last_read: RwLock<Arc<LimitIndex>>,
}

impl AccountLimits {
    pub(super) fn new(directory: Arc<dyn AccountDirectory>) -> AccountLimits {
        AccountLimits {
            directory,
            cache: PolicyCache::new(LimitIndex::new),
            last_read: RwLock::default(),
        }
    }

    /// Reads the current limits, before a user's transaction.
    pub(crate) async fn refresh(&self) {
        match timeout(POLICY_TIMEOUT, self.cache.get(&*self.directory)).await {
            Ok(Ok(index)) => *self.last_read.write() = index,
            _ => tracing::debug!("cannot read the sending limits: the last known ones apply"),
        }
    }

    /// Returns the limits of an account.
    pub(crate) fn of(&self, account: &AccountRecord, configured: SendingLimits) -> SendingLimits {
        let index = self.last_read.read();
        let find = |limit, default| {
            let found = index.find(limit, Some(account.id), Some(&account.address.domain));
            found.map_or(default, |(value, _)| (value > 0).then_some(value))
        };
        SendingLimits {
            messages: find(SendingLimit::Messages, configured.messages),
            recipients: find(SendingLimit::Recipients, configured.recipients),
        }
    }
}

/// This process's hourly counters for the users' sending limits.
pub(crate) struct SendingCounters(Arc<HourlyCounters>);

impl SendingCounters {
    pub(crate) fn new(tables: Arc<dyn SharedTables>) -> Arc<SendingCounters> {
        Arc::new(SendingCounters(HourlyCounters::new(tables)))
    }

    /// Fetches the user's counts from other front ends, before a transaction.
    pub(crate) async fn refresh(&self, account: AccountId) {
        let refresh = |unit| self.0.refresh(CounterName::new(account, unit));
        futures::join!(refresh(CountedUnit::Messages), refresh(CountedUnit::Recipients));
    }

    /// Checks if the user may send another message.
    pub(crate) fn check_message(
        &self,
        account: AccountId,
        limits: &SendingLimits,
    ) -> Result<(), SmtpReply> {
        match limits.messages {
            Some(most) if self.count(account, CountedUnit::Messages) >= most => {
                Err(SmtpReply::new(
                    ReplyCode::MailboxBusy450,
                    EnhancedCode::NOT_AUTHORISED,
                    format!("sending limit of {most} messages per hour reached, try again later"),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks whether the user may add a recipient to a message that already has `others`
    /// recipients.
    pub(crate) fn check_recipient(
        &self,
        account: AccountId,
        limits: &SendingLimits,
        others: usize,
    ) -> Result<(), SmtpReply> {
        let sent = || self.count(account, CountedUnit::Recipients) + others as u64;
        match limits.recipients {
            Some(most) if sent() >= most => Err(SmtpReply::new(
                ReplyCode::InsufficientStorage452,
                EnhancedCode::TOO_MANY_RECIPIENTS,
                format!("sending limit of {most} recipients per hour reached, try again later"),
            )),
            _ => Ok(()),
        }
    }

    /// Counts an accepted message.
    pub(crate) fn count_message(&self, account: AccountId, recipients: usize) {
        self.add(account, CountedUnit::Messages, 1);
        self.add(account, CountedUnit::Recipients, recipients as u64);
    }

    pub(super) fn add(&self, account: AccountId, unit: CountedUnit, more: u64) {
        self.0.add(CounterName::new(account, unit), more);
    }

    pub(super) fn count(&self, account: AccountId, unit: CountedUnit) -> u64 {
        self.0.count(CounterName::new(account, unit))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::Timestamp;
    use tokio::time::sleep;

    use super::*;

    const USER: AccountId = AccountId(7);

    /// Counters of two front ends whose clock stands still, so that no new hour resets them.
    fn front_ends(processes: [MemoryCluster; 2]) -> [SendingCounters; 2] {
        let now = Timestamp::now();
        processes.map(|process| {
            SendingCounters(HourlyCounters::with_clock(Arc::new(process), move || now))
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_front_end_learns_the_count_before_its_first_message() {
        let limits = SendingLimits::per_hour(3, 10);
        let twin = MemoryCluster::new();
        let [here, there] = front_ends([twin.clone(), twin.connect_process()]);
        for sent in 1..=3 {
            here.count_message(USER, 1);
            sleep(Duration::from_secs(5)).await;
            there.refresh(USER).await;
            assert_eq!(there.check_message(USER, &limits).is_ok(), sent < 3);
        }
        assert!(there.check_recipient(USER, &limits, 7).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn front_ends_count_together_and_on_their_own() {
        let limits = SendingLimits { messages: Some(3), recipients: Some(10) };
        let twin = MemoryCluster::new();
        let there = twin.connect_process();
        let [here, there_tally] = front_ends([twin.clone(), there.clone()]);
        there.set_reachable(false);
        for _ in 0..2 {
            here.count_message(USER, 2);
            there_tally.count_message(USER, 2);
        }
        assert!(there_tally.check_message(USER, &limits).is_ok());
        assert!(there_tally.check_recipient(USER, &limits, 5).is_ok());
        assert!(there_tally.check_recipient(USER, &limits, 6).is_err());
        there.set_reachable(true);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        while there_tally.check_message(USER, &limits).is_ok() {
            assert!(tokio::time::Instant::now() < deadline, "it never hears of the other");
            sleep(Duration::from_millis(20)).await;
        }
        assert!(there_tally.check_message(AccountId(8), &limits).is_ok());
        let none = SendingLimits { messages: None, recipients: None };
        assert!(there_tally.check_message(USER, &none).is_ok());
    }
}
