//! Greylisting: suspicious mail is deferred, and accepted when the client retries. Real MTAs retry,
//! most spammers do not, and the rest are on blocklists by then.
//!
//! The client may retry at another front end, so the state is kept in the cluster-wide table
//! [`GREYLIST`]. Each triplet of sender, recipient and
//! origin has two entries with hashed keys:
//!
//! - `t` records that the client was deferred, until the retry window closes, and after a retry
//!   that it *passed*, for [`SpamFilterConfig::greylist_keep`];
//! - `w` exists while the client must still *wait*.
//!
//! An attempt creates the missing entries for all recipients in one call. A client that was
//! deferred earlier and has no `w` entry has waited long enough. Only the Raft log's time is used,
//! so front-end clocks do not matter and concurrent attempts get the same result.

use std::{sync::Arc, time::Duration};

use mailrook_config::SpamFilterConfig;
use mailrook_shared_state::{Change, Codec, Swap, Table, table_ids::GREYLIST};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use tokio::time::timeout;

use crate::reputation_subject::{ReputationSubject, table_key};

const ENTRIES: Table<Vec<u8>> = Table::new(GREYLIST, Codec::BYTES);

/// Timeout for the cluster-wide tables, after which the message is accepted. Three seconds allows for a
/// leader election, which takes one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum recipients recorded per message; enough to recognise a retry.
const RECIPIENTS_MAX: usize = 100;

/// Value of a triplet's `t` entry after a successful retry.
const PASSED: &[u8] = b"p";
/// Value of a triplet's `t` entry until a successful retry.
const DEFERRED: &[u8] = b"t";
/// Value of a triplet's `w` entry, which exists while the client must still wait.
const WAITING: &[u8] = b"w";

/// Greylisting decision. Later variants are stronger evidence for acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GreylistDecision {
    /// Defer the message.
    Defer,
    /// Accept: the message was retried.
    RetryAccepted,
    /// Accept: an earlier message with the same sender and recipient was retried.
    Known,
}

/// Greylist in the cluster's tables.
#[derive(Clone)]
pub struct Greylist {
    shared: Arc<dyn SharedTables>,
    settings: SpamFilterConfig,
}

impl Greylist {
    /// Creates a greylist in the cluster's tables.
    pub fn new(shared: Arc<dyn SharedTables>, settings: SpamFilterConfig) -> Greylist {
        Greylist { shared, settings }
    }

    pub(crate) fn with_settings(&self, settings: SpamFilterConfig) -> Greylist {
        Greylist::new(Arc::clone(&self.shared), settings)
    }

    /// Decides whether to defer a message, based on its sender and recipients.
    ///
    /// # Errors
    /// Fails if the cluster-wide tables are unreachable.
    pub async fn check(
        &self,
        origin: &ReputationSubject,
        sender: &str,
        recipients: &[String],
    ) -> Result<GreylistDecision, StoreError> {
        let checked = timeout(LOOKUP_TIMEOUT, self.check_now(origin, sender, recipients));
        checked.await.unwrap_or_else(|_| {
            let text = "the greylist lookup timed out";
            Err(StoreError::Unavailable(text.to_owned()))
        })
    }

    async fn check_now(
        &self,
        origin: &ReputationSubject,
        sender: &str,
        recipients: &[String],
    ) -> Result<GreylistDecision, StoreError> {
        let (now, settings) = (Timestamp::now(), &self.settings);
        let keys: Vec<[u8; 16]> = recipients
            .iter()
            .take(RECIPIENTS_MAX)
            .map(|recipient| key(origin, sender, recipient))
            .collect();
        let put = |kind: u8, key: &[u8; 16], value: &Vec<u8>, span| {
            let expires = Some(now.saturating_add(span));
            ENTRIES.compare_and_put(&entry(kind, key), None, value, expires)
        };
        let (deferred, waiting) = (DEFERRED.to_vec(), WAITING.to_vec());
        let told = |key| put(b't', key, &deferred, settings.greylist_retry_within.0);
        let waits = |key| put(b'w', key, &waiting, settings.greylist_delay.0);
        let changes = keys.iter().flat_map(|key| [told(key), waits(key)]);
        let swaps = Change::apply_all(&*self.shared, changes.collect()).await?;
        let (pairs, _) = swaps.as_chunks::<2>();
        // If the sender has passed for one recipient, accept the message for all.
        let wait = pairs.iter().map(read).max().unwrap_or(GreylistDecision::Defer);
        if wait != GreylistDecision::Defer {
            self.remember_accepted(&keys, now).await?;
        }
        Ok(wait)
    }

    /// Marks the triplets as passed.
    async fn remember_accepted(&self, keys: &[[u8; 16]], now: Timestamp) -> Result<(), StoreError> {
        let (passed, expires) =
            (PASSED.to_vec(), now.saturating_add(self.settings.greylist_keep.0));
        let put = |key| ENTRIES.put(&entry(b't', key), &passed, Some(expires));
        Change::apply_all(&*self.shared, keys.iter().map(put).collect()).await?;
        Ok(())
    }
}

/// Derives the greylisting decision from a triplet's `t` and `w` entries.
fn read([told, waits]: &[Swap; 2]) -> GreylistDecision {
    match (told, waits) {
        (Swap::Conflict(Some(value)), _) if value == PASSED => GreylistDecision::Known,
        (Swap::Conflict(_), Swap::Written) => GreylistDecision::RetryAccepted,
        _ => GreylistDecision::Defer,
    }
}

fn key(origin: &ReputationSubject, sender: &str, recipient: &str) -> [u8; 16] {
    let state = [&origin.to_key_text(), sender, recipient];
    table_key("mailrook greylist 1", &state)
}

fn entry(kind: u8, key: &[u8; 16]) -> [u8; 17] {
    let mut entry = [kind; 17];
    entry[1..].copy_from_slice(key);
    entry
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    async fn try_at(twin: &MemoryCluster, origin: &str, recipients: &[&str]) -> GreylistDecision {
        // Another front end each time.
        let shared = Arc::new(twin.connect_process());
        let greylist = Greylist::new(shared, SpamFilterConfig::default());
        let origin = ReputationSubject::network_of(origin.parse().unwrap());
        let recipients: Vec<String> = recipients.iter().map(ToString::to_string).collect();
        let checked = greylist.check(&origin, "a@a.test", &recipients).await;
        checked.unwrap()
    }

    #[tokio::test]
    async fn who_comes_again_in_time_passes_and_is_known() {
        let twin = MemoryCluster::new();
        let (from, to) = ("192.0.2.7", ["u@b.test"].as_slice());
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);
        twin.advance_log_time(4 * MINUTE);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);
        // Repeated attempts do not extend the wait.
        twin.advance_log_time(2 * MINUTE);
        assert_eq!(try_at(&twin, "192.0.2.8", to).await, GreylistDecision::RetryAccepted);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Known);
        // Another recipient beside a known one, and then alone.
        let both = ["v@b.test", "u@b.test"];
        assert_eq!(try_at(&twin, from, &both).await, GreylistDecision::Known);
        assert_eq!(try_at(&twin, from, &both[..1]).await, GreylistDecision::Known);
        assert_eq!(try_at(&twin, "192.0.3.7", to).await, GreylistDecision::Defer);
    }

    #[tokio::test]
    async fn who_comes_too_late_begins_anew() {
        let (from, to) = ("2001:db8::7", ["u@b.test"].as_slice());
        let twin = MemoryCluster::new();
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);
        twin.advance_log_time(49 * 60 * MINUTE);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);

        let twin = MemoryCluster::new();
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);
        twin.advance_log_time(47 * 60 * MINUTE);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::RetryAccepted);
        twin.advance_log_time(33 * 24 * 60 * MINUTE);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Known);
        twin.advance_log_time(2 * 24 * 60 * MINUTE);
        assert_eq!(try_at(&twin, from, to).await, GreylistDecision::Defer);
    }

    #[tokio::test]
    async fn a_table_that_is_away_is_an_error() {
        let twin = MemoryCluster::new();
        twin.set_reachable(false);
        let greylist = Greylist::new(Arc::new(twin), SpamFilterConfig::default());
        let origin = ReputationSubject::network_of([192, 0, 2, 7].into());
        let checked = greylist.check(&origin, "", &["u@b.test".to_owned()]).await;
        assert!(matches!(checked, Err(StoreError::Unavailable(_))));
    }
}
