//! Cluster-wide counters of the messages and recipients that each user has sent in the current
//! hour.
//!
//! Counting needs no round trip: recipients are counted in memory and added to the cluster's
//! counters once a second, and the response returns the total. A user can therefore exceed a limit
//! by what all front ends accept in one second. If the counters are unreachable, each front end
//! continues with its local state: the limits exist to contain stolen passwords, not to stop mail.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{
    SharedTables,
    shard::{SharedTableOp, SharedTableReply},
    table_ids,
};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use tokio::time::sleep;

/// Interval at which local counts are added to the cluster's counters.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

const HOUR_MS: i64 = 3_600_000;

/// Limits for one user's mail within an hour. `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendingLimits {
    /// Messages.
    pub messages: Option<u64>,
    /// Recipients of all these messages.
    pub recipients: Option<u64>,
}

impl SendingLimits {
    /// Limits as they are configured: zero means unlimited.
    pub fn per_hour(messages: u64, recipients: u64) -> SendingLimits {
        SendingLimits {
            messages: (messages > 0).then_some(messages),
            recipients: (recipients > 0).then_some(recipients),
        }
    }
}

/// Default sending limits. A thousand messages an hour, about one every four seconds, is more than
/// a person writes and enough for an online shop, while spam runs send tens of thousands. The
/// recipient limit allows ten per message.
impl Default for SendingLimits {
    fn default() -> SendingLimits {
        SendingLimits {
            messages: Some(1_000),
            recipients: Some(10_000),
        }
    }
}

/// Quantity that a sending limit counts. The value is part of the counters' keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CountedUnit {
    Messages = 1,
    Recipients = 2,
    /// Recipients of the mail that the account's Sieve scripts send.
    ScriptRecipients = 3,
}

/// Key of a user's counter for one hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct HourlyCounterKey {
    account: AccountId,
    what: CountedUnit,
    hour: i64,
}

/// Locally known value of a user's hourly sending counter.
#[derive(Clone, Copy, Debug, Default)]
struct HourlyCount {
    /// Cluster-wide total at the last sync.
    in_cluster: u64,
    /// Local count since the last sync.
    not_synced: u64,
}

/// This process's hourly counters for the users' sending limits.
pub(crate) struct SendingCounters {
    tables: Arc<dyn SharedTables>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: HashMap<HourlyCounterKey, HourlyCount>,
    /// True while the task that updates the cluster's counters runs.
    is_running: bool,
}

impl HourlyCounterKey {
    fn current(account: AccountId, what: CountedUnit) -> HourlyCounterKey {
        HourlyCounterKey {
            account,
            what,
            hour: Timestamp::now().0 / HOUR_MS,
        }
    }

    fn is_over(&self) -> bool {
        self.hour < Timestamp::now().0 / HOUR_MS
    }

    fn key(&self) -> Vec<u8> {
        let mut key = vec![self.what as u8];
        key.extend_from_slice(&self.account.0.to_be_bytes());
        key.extend_from_slice(&self.hour.to_be_bytes());
        key
    }

    fn add(&self, count: u64) -> SharedTableOp {
        SharedTableOp::Add {
            delta: i64::try_from(count).unwrap_or(i64::MAX),
            // An hour longer than needed, as clocks differ.
            expires: Some(Timestamp((self.hour + 2) * HOUR_MS)),
        }
    }
}

impl SendingCounters {
    pub(crate) fn new(tables: Arc<dyn SharedTables>) -> Arc<SendingCounters> {
        Arc::new(SendingCounters {
            tables,
            state: Mutex::default(),
        })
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
    pub(crate) fn count_message(self: &Arc<Self>, account: AccountId, recipients: usize) {
        self.add(account, CountedUnit::Messages, 1);
        self.add(account, CountedUnit::Recipients, recipients as u64);
    }

    pub(super) fn add(self: &Arc<Self>, account: AccountId, what: CountedUnit, more: u64) {
        let mut state = self.state.lock();
        let counter = HourlyCounterKey::current(account, what);
        state.counts.entry(counter).or_default().not_synced += more;
        if !std::mem::replace(&mut state.is_running, true) {
            tokio::spawn(Arc::clone(self).sync());
        }
    }

    pub(super) fn count(&self, account: AccountId, what: CountedUnit) -> u64 {
        let state = self.state.lock();
        let count = state.counts.get(&HourlyCounterKey::current(account, what));
        count.map_or(0, |count| count.in_cluster + count.not_synced)
    }

    /// Adds local counts to the cluster's counters until none are pending.
    async fn sync(self: Arc<Self>) {
        loop {
            sleep(SYNC_INTERVAL).await;
            let news: Vec<(HourlyCounterKey, u64)> = {
                let mut state = self.state.lock();
                // Counters of past hours no longer limit anybody.
                state.counts.retain(|counter, _| !counter.is_over());
                let news = state
                    .counts
                    .iter()
                    .filter(|(_, count)| count.not_synced > 0);
                let news = news
                    .map(|(counter, count)| (*counter, count.not_synced))
                    .collect();
                if state.counts.values().all(|count| count.not_synced == 0) {
                    state.is_running = false;
                    return;
                }
                news
            };
            let changes = news
                .iter()
                .map(|(counter, more)| (table_ids::RATES, counter.key(), counter.add(*more)));
            match self.tables.update(changes.collect()).await {
                Ok(replies) => self.apply_totals(&news, &replies),
                Err(error) => {
                    tracing::debug!(%error, "cannot exchange sending counters with other front ends: limits count this front end only")
                }
            }
        }
    }

    fn apply_totals(&self, news: &[(HourlyCounterKey, u64)], replies: &[SharedTableReply]) {
        let mut state = self.state.lock();
        for ((counter, told), reply) in news.iter().zip(replies) {
            if let (Some(count), SharedTableReply::Done(Some(total))) =
                (state.counts.get_mut(counter), reply)
            {
                // The clock may have been set back, and the count restarted.
                count.not_synced = count.not_synced.saturating_sub(*told);
                count.in_cluster = u64::try_from(*total).unwrap_or_default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::memory::MemoryCluster;

    use super::*;

    const USER: AccountId = AccountId(7);

    #[tokio::test]
    async fn front_ends_count_together_and_on_their_own() {
        let limits = SendingLimits {
            messages: Some(3),
            recipients: Some(10),
        };
        let twin = MemoryCluster::new();
        let there = twin.connect_process();
        let (here, there_tally) = (
            SendingCounters::new(Arc::new(twin.clone())),
            SendingCounters::new(Arc::new(there.clone())),
        );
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
            assert!(
                tokio::time::Instant::now() < deadline,
                "it never hears of the other"
            );
            sleep(Duration::from_millis(20)).await;
        }
        assert!(there_tally.check_message(AccountId(8), &limits).is_ok());
        let none = SendingLimits {
            messages: None,
            recipients: None,
        };
        assert!(there_tally.check_message(USER, &none).is_ok());
    }
}
