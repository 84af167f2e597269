//! Each account's last login per protocol and its recent failed logins, in the table [`LOGIN_HISTORY`].
//!
//! A login is first recorded in memory; a background task writes it to the table. Names that match
//! no account are not recorded: they are unbounded, and some are passwords that were typed into the
//! wrong field.
//!
//! The key of a last login is the account id followed by the protocol's name. The key of an
//! account's failed logins is the account id alone; all nodes add to that row with compare-and-set.

use std::{
    cmp::Reverse,
    collections::HashMap,
    mem,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, try_join_all};
use mailrook_net::ShutdownSignal;
use mailrook_pacing::LogLimiter;
use mailrook_shared_state::{Change, Codec, Swap, Table, table_ids::LOGIN_HISTORY};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{LOG_INTERVAL, LoginClient};

/// Protocol names under which logins are recorded.
const PROTOCOLS: [&str; 6] = ["imap", "pop3", "smtp", "jmap", "web", "managesieve"];
/// Name, in place of a protocol, of the row with the last back end that accepted a password.
const BACKEND_ROW: &str = "backend";
/// Minimum interval between two recorded logins of one account, protocol and client. A JMAP client
/// logs in with every request.
const RECORD_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Minimum interval between two writes of pending logins to the table.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for the final write of pending logins at shutdown.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Retention of a last login. More than a year, to cover devices that send mail once a year.
const LOGINS_KEPT_FOR: Duration = Duration::from_secs(400 * 86_400);
/// Retention of a failed login.
const FAILURES_KEPT_FOR: Duration = Duration::from_secs(30 * 86_400);
/// Maximum number of distinct failed logins stored per account.
const FAILURES_MAX: usize = 10;
/// Capacity of each in-memory map of logins; an entry takes a few hundred bytes.
const ENTRIES_MAX: usize = 65_536;
/// Maximum number of rows in one write request, so that the request fits in a Raft log entry.
const BATCH_MAX: usize = 100;
/// Maximum number of compare-and-set attempts. The first assumes that the row does not exist.
const ATTEMPTS_MAX: usize = 5;

/// Logins by account and protocol. A row written by a newer version reads as absent.
const LOGINS: Table<Vec<LoginRecord>> =
    Table::new(LOGIN_HISTORY, Codec::VERSIONED).discarding_undecodable();

static WRITE_FAILURE_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// A login, or a series of failed logins that differ only in their time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRecord {
    /// Time of the most recent attempt.
    pub at: Timestamp,
    /// Name of the protocol, such as `imap`.
    pub protocol: String,
    /// Client address; `None` on a unix socket.
    pub client: Option<IpAddr>,
    /// Credential that was used, or the cause of the failure. It ends in the address that a front
    /// end has named, if any, so that every release can read and show the row.
    pub detail: String,
    /// Number of failures; 1 for a successful login.
    pub count: u64,
}

/// Recorded logins of one account, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountLogins {
    /// Last successful login of each protocol.
    pub last: Vec<LoginRecord>,
    /// Recent failed logins.
    pub failed: Vec<LoginRecord>,
}

/// Per-process recorder of logins.
#[derive(Debug, Default)]
pub struct LoginHistory {
    state: Mutex<State>,
    noted: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Recently recorded logins, which are not recorded again within `RECORD_INTERVAL`.
    recorded: HashMap<(AccountId, &'static str), (LoginClient, Instant)>,
    logins: HashMap<(AccountId, &'static str), LoginRecord>,
    failures: HashMap<AccountId, Vec<LoginRecord>>,
}

impl LoginHistory {
    /// Records a successful login. `credential` describes the password or token.
    pub(crate) fn record_login(
        &self,
        account: AccountId,
        protocol: &'static str,
        client: impl Into<LoginClient>,
        credential: impl FnOnce() -> String,
    ) {
        let (key, client, now) = ((account, protocol), client.into(), Instant::now());
        // A front end may be about to name the same client again.
        let is_same = |known: LoginClient| known == client || client == LoginClient::from(known.ip);
        let mut state = self.state.lock();
        let is_repeated = (state.recorded.get(&key))
            .is_some_and(|(known, at)| is_same(*known) && now - *at < RECORD_INTERVAL);
        if is_repeated || state.logins.len() >= ENTRIES_MAX {
            return;
        }
        if state.recorded.len() >= ENTRIES_MAX {
            state.recorded.clear();
        }
        state.recorded.insert(key, (client, now));
        let record = LoginRecord::new(protocol, client, credential());
        state.logins.insert(key, record);
        self.noted.notify_one();
    }

    /// Records that a back end has accepted the account's password.
    pub(crate) fn record_acceptance(&self, account: AccountId, backend: &str) {
        self.record_login(account, BACKEND_ROW, None, || backend.to_owned());
    }

    /// Records a failed login with its cause.
    pub(crate) fn record_failure(
        &self,
        account: AccountId,
        protocol: &'static str,
        client: impl Into<LoginClient>,
        cause: &str,
    ) {
        let mut state = self.state.lock();
        // The next success shows that the problem is solved.
        state.recorded.remove(&(account, protocol));
        if state.failures.len() < ENTRIES_MAX {
            let record = LoginRecord::new(protocol, client, cause.to_owned());
            add_failures(state.failures.entry(account).or_default(), &[record]);
            self.noted.notify_one();
        }
    }

    /// Writes logins to the table periodically, and a final time at shutdown.
    pub fn run(
        self: Arc<LoginHistory>,
        tables: Arc<dyn SharedTables>,
        mut shutdown: ShutdownSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let write_on = async {
                loop {
                    self.noted.notified().await;
                    if let Err(error) = self.write(&*tables).await
                        && let Some(untold) = WRITE_FAILURE_LOG.try_take(Instant::now())
                    {
                        tracing::warn!(%error, untold, "cannot record logins for `account show`");
                    }
                    sleep(WRITE_INTERVAL).await;
                }
            };
            tokio::select! {
                () = write_on => {}
                () = shutdown.wait_for_request() => {}
            }
            // Failed logins are also in the log, and a client's next login is recorded.
            let _ = timeout(LAST_WRITE_TIMEOUT, self.write(&*tables)).await;
        })
    }

    /// Writes the pending logins to the table.
    ///
    /// # Errors
    /// Fails if the table is unavailable. The pending logins are then lost.
    pub async fn write(&self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        let (logins, failures) = {
            let mut state = self.state.lock();
            (mem::take(&mut state.logins), mem::take(&mut state.failures))
        };
        let puts = logins.into_iter().map(|((account, protocol), login)| {
            let expires = Some(login.at.saturating_add(LOGINS_KEPT_FOR));
            LOGINS.put(&row_key(account, protocol), &vec![login], expires)
        });
        let mut puts = puts.collect::<Vec<_>>().into_iter();
        while puts.len() > 0 {
            let batch = puts.by_ref().take(BATCH_MAX).collect();
            if let Err(error) = Change::apply_all(tables, batch).await {
                self.state.lock().recorded.clear();
                return Err(error);
            }
        }
        let failures: Vec<_> = failures.into_iter().collect();
        for batch in failures.chunks(BATCH_MAX) {
            write_failures(tables, batch).await?;
        }
        Ok(())
    }
}

impl LoginRecord {
    fn new(protocol: &str, client: impl Into<LoginClient>, mut detail: String) -> LoginRecord {
        let client = client.into();
        detail.extend(client.originating_ip.map(|named| format!(", for client {named}")));
        LoginRecord {
            at: Timestamp::now(),
            protocol: protocol.to_owned(),
            client: client.ip.map(|ip| ip.to_canonical()),
            detail,
            count: 1,
        }
    }
}

/// Reads the recorded logins of an account.
///
/// # Errors
/// Fails if the table is unavailable.
pub async fn account_logins(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<AccountLogins, StoreError> {
    let reads = PROTOCOLS.map(|protocol| read_row(tables, row_key(account, protocol)));
    let mut last = try_join_all(reads).await?.concat();
    last.sort_by_key(|login| Reverse(login.at));
    let mut failed = read_row(tables, row_key(account, "")).await?;
    add_failures(&mut failed, &[]);
    Ok(AccountLogins { last, failed })
}

/// True if this is the last back end that has accepted the account's password.
pub(crate) async fn was_accepted_at(
    tables: &dyn SharedTables,
    account: AccountId,
    backend: &str,
) -> Result<bool, StoreError> {
    let row = read_row(tables, row_key(account, BACKEND_ROW)).await?;
    Ok(row.iter().any(|login| login.detail == backend))
}

async fn read_row(tables: &dyn SharedTables, key: Vec<u8>) -> Result<Vec<LoginRecord>, StoreError> {
    Ok(LOGINS.get(tables, &key).await?.unwrap_or_default())
}

/// Merges new failed logins into each account's stored row.
async fn write_failures(
    tables: &dyn SharedTables,
    batch: &[(AccountId, Vec<LoginRecord>)],
) -> Result<(), StoreError> {
    let mut left: Vec<(usize, Option<Vec<u8>>)> = (0..batch.len()).map(|at| (at, None)).collect();
    for _ in 0..ATTEMPTS_MAX {
        let mut changes = Vec::with_capacity(left.len());
        for (at, stored) in &left {
            let (account, added) = &batch[*at];
            let mut failures = LOGINS.decode(stored.as_deref())?.unwrap_or_default();
            add_failures(&mut failures, added);
            let key = row_key(*account, "");
            let expires = Some(Timestamp::now().saturating_add(FAILURES_KEPT_FOR));
            changes.push(LOGINS.compare_and_put(&key, stored.clone(), &failures, expires));
        }
        let swaps = Change::apply_all(tables, changes).await?;
        let retries = left.into_iter().zip(swaps);
        left = (retries.filter_map(|((at, _), swap)| match swap {
            Swap::Conflict(stored) => Some((at, stored)),
            Swap::Written => None,
        }))
        .collect();
        if left.is_empty() {
            return Ok(());
        }
    }
    let text = "cannot update an account's failed logins: too many concurrent updates";
    Err(StoreError::Unavailable(text.to_owned()))
}

/// Adds failures to a list, and keeps the newest ones that have not expired.
fn add_failures(failures: &mut Vec<LoginRecord>, added: &[LoginRecord]) {
    for new in added.iter().rev() {
        let is_same = |known: &LoginRecord| {
            (&known.protocol, known.client, &known.detail)
                == (&new.protocol, new.client, &new.detail)
        };
        let mut merged = new.clone();
        if let Some(at) = failures.iter().position(is_same) {
            let known = failures.remove(at);
            merged.count = merged.count.saturating_add(known.count);
            merged.at = merged.at.max(known.at);
        }
        failures.insert(0, merged);
    }
    let now = Timestamp::now();
    failures.retain(|failure| now.saturating_since(failure.at) < FAILURES_KEPT_FOR);
    failures.sort_by_key(|failure| Reverse(failure.at));
    failures.truncate(FAILURES_MAX);
}

fn row_key(account: AccountId, protocol: &str) -> Vec<u8> {
    [account.0.to_be_bytes().as_slice(), protocol.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const ACCOUNT: AccountId = AccountId(7);

    fn client(number: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, number]))
    }

    #[test]
    fn rows_keep_their_format() {
        let record = LoginRecord {
            at: Timestamp(5),
            count: 3,
            ..LoginRecord::new("imap", client(1), "token".to_owned())
        };
        let golden = b"\x00\x01\x0a\x04imap\x01\x00\xc0\x00\x02\x01\x05token\x03";
        assert_eq!(LOGINS.encode(&vec![record.clone()]), golden);
        assert_eq!(LOGINS.decode(Some(golden)).unwrap().unwrap(), [record]);
        assert_eq!(row_key(ACCOUNT, "imap"), b"\0\0\0\0\0\0\0\x07imap");
    }

    #[tokio::test]
    async fn failures_of_all_nodes_are_merged_and_bounded() {
        let tables = MemoryCluster::new();
        let (one, two) = (LoginHistory::default(), LoginHistory::default());
        for number in 1..=20 {
            one.record_failure(ACCOUNT, "pop3", client(number), "wrong password");
        }
        for node in [&one, &two] {
            node.record_failure(ACCOUNT, "imap", client(0), "account disabled");
            node.write(&tables).await.unwrap();
        }
        let failed = account_logins(&tables, ACCOUNT).await.unwrap().failed;
        assert_eq!(failed.len(), FAILURES_MAX);
        assert_eq!((&*failed[0].detail, failed[0].count), ("account disabled", 2));
        assert_eq!(failed[1].client, client(20));
    }

    #[tokio::test]
    async fn repeated_login_is_recorded_only_after_a_failure_or_from_another_client() {
        let (tables, history) = (MemoryCluster::new(), LoginHistory::default());
        let log_in = async |number, credential: &str| {
            history.record_login(ACCOUNT, "imap", client(number), || credential.to_owned());
            history.write(&tables).await.unwrap();
            let mut logins = account_logins(&tables, ACCOUNT).await.unwrap();
            logins.last.remove(0).detail
        };
        assert_eq!(log_in(1, "first").await, "first");
        assert_eq!(log_in(1, "second").await, "first");
        assert_eq!(log_in(2, "third").await, "third");
        history.record_failure(ACCOUNT, "imap", client(2), "wrong password");
        assert_eq!(log_in(2, "fourth").await, "fourth");
    }
}
