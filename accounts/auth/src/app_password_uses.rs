//! Tracks the last use of each app password in the table [`APP_PASSWORD_USES`], so that users can
//! find passwords that are no longer needed.
//!
//! A login only records the use in memory; a background task writes it to the table, at most once
//! an hour per password. Losing a pending record in a crash is harmless, because the device will
//! log in again.
//!
//! Rows are keyed by account id, password creation time and password name, so a new password with a
//! reused name starts without a recorded use.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_net::client_prefix_of;
use mailrook_pacing::LogLimiter;
use mailrook_shared_state::{Change, Codec, Table, table_ids::APP_PASSWORD_USES};
use mailrook_store_api::{
    SharedTables, StoreError,
    meta::{Credential, CredentialScope},
};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::sleep};

use crate::LOG_INTERVAL;

/// Minimum interval between two recorded uses of one password.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Time for which uses are batched before they are written.
const GATHER_FOR: Duration = Duration::from_secs(5);
/// Retention time of a recorded use. More than a year, to cover devices that send mail once a year.
const KEPT_FOR: Duration = Duration::from_secs(400 * 24 * 3600);
/// Capacity of the cache of recently recorded app passwords, about 100 bytes each. When it is full,
/// some uses are written more than once per interval.
const RECORDED_MAX: usize = 65_536;
/// Maximum number of updates in one request to the cluster-wide tables.
const BATCH_MAX: usize = 500;
/// Number of rows read concurrently.
const READ_AHEAD: usize = 16;

/// Last uses. A row written by a newer version reads as absent.
const USES: Table<AppPasswordUse> =
    Table::new(APP_PASSWORD_USES, Codec::VERSIONED).discarding_undecodable();

static WRITE_FAILURE_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// Time, protocol and client network of the last login with an app password. Stored, so its fields
/// must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppPasswordUse {
    /// Time of the login. Later logins within an hour are not recorded.
    pub at: Timestamp,
    /// Protocol used for the login.
    pub protocol: CredentialScope,
    /// Client IP address, masked to its network; `None` on a unix socket.
    pub network: Option<IpAddr>,
}

/// Per-process recorder of app password uses.
#[derive(Debug, Default)]
pub struct AppPasswordUses {
    state: Mutex<State>,
    noted: Notify,
}

#[derive(Debug, Default)]
struct State {
    recorded: HashMap<Vec<u8>, Instant>,
    pending: HashMap<Vec<u8>, AppPasswordUse>,
}

impl AppPasswordUses {
    /// Records a login in memory. Unrestricted passwords are not recorded.
    pub(crate) fn record(
        &self,
        account: AccountId,
        password: &Credential,
        protocol: CredentialScope,
        ip: Option<IpAddr>,
    ) {
        if !is_app_password(password) {
            return;
        }
        let (key, now) = (use_key(account, password), Instant::now());
        let mut state = self.state.lock();
        let is_recent = |at: &Instant| now.duration_since(*at) < RECORD_INTERVAL;
        if state.recorded.get(&key).is_some_and(is_recent) {
            return;
        }
        if state.recorded.len() >= RECORDED_MAX {
            state.recorded.retain(|_, at| is_recent(at));
            if state.recorded.len() >= RECORDED_MAX {
                state.recorded.clear();
            }
        }
        state.recorded.insert(key.clone(), now);
        let latest =
            AppPasswordUse { at: Timestamp::now(), protocol, network: ip.map(client_prefix_of) };
        state.pending.insert(key, latest);
        drop(state);
        self.noted.notify_one();
    }

    /// Background task that writes pending app password uses to the table. Runs until it is
    /// cancelled.
    pub async fn run(self: Arc<AppPasswordUses>, tables: Arc<dyn SharedTables>) {
        loop {
            self.noted.notified().await;
            sleep(GATHER_FOR).await;
            if let Err(error) = self.write(&*tables).await
                && let Some(untold) = WRITE_FAILURE_LOG.try_take(Instant::now())
            {
                tracing::warn!(%error, untold, "cannot record app password use; it will be recorded at the device's next login");
            }
        }
    }

    /// Writes the pending uses to the table.
    ///
    /// # Errors
    /// Fails if the table is unavailable. The next login with each affected password is then
    /// recorded again.
    pub async fn write(&self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        let pending: Vec<_> = self.state.lock().pending.drain().collect();
        for batch in pending.chunks(BATCH_MAX) {
            let put = |(key, latest): &(Vec<u8>, AppPasswordUse)| {
                USES.put(key, latest, Some(latest.at.saturating_add(KEPT_FOR)))
            };
            if let Err(error) = Change::apply_all(tables, batch.iter().map(put).collect()).await {
                let mut state = self.state.lock();
                for (key, _) in &pending {
                    state.recorded.remove(key);
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// True if the password is restricted to specific protocols, as app passwords are.
pub fn is_app_password(password: &Credential) -> bool {
    let mut scopes = password.scopes.iter();
    scopes.any(|scope| *scope != CredentialScope::Browser)
}

/// Returns the last use of each of an account's passwords, in the order of the passwords.
pub(crate) async fn last_uses(
    tables: &dyn SharedTables,
    account: AccountId,
    passwords: &[&Credential],
) -> Result<Vec<Option<AppPasswordUse>>, StoreError> {
    let reads = passwords.iter().map(|password| {
        let key = use_key(account, password);
        async move { USES.get(tables, &key).await }
    });
    stream::iter(reads.collect::<Vec<_>>()).buffered(READ_AHEAD).try_collect().await
}

fn use_key(account: AccountId, password: &Credential) -> Vec<u8> {
    [
        account.0.to_be_bytes().as_slice(),
        &password.created.0.to_be_bytes(),
        password.name.as_bytes(),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_keep_their_format() {
        let latest = AppPasswordUse {
            at: Timestamp(5),
            protocol: CredentialScope::Imap,
            network: Some([192, 0, 2, 0].into()),
        };
        assert_eq!(USES.encode(&latest), [0, 10, 0, 1, 0, 192, 0, 2, 0]);
        assert_eq!(USES.decode(Some(&[1, 10])).unwrap(), None);
    }
}
