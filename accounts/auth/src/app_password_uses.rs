//! Last use of each app password, in the table [`APP_PASSWORD_USES`], so that a user finds those that no device needs
//! any more.
//!
//! A login only notes its use in memory, and a task writes what was noted, at most once an hour for each password. A use
//! that is lost with the process is no harm: the device will log in again.
//!
//! The table's key is the account's id, the time at which the password was made, and its name: a new password of the
//! same name begins anew.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt, stream};
use mailrook_net::client_prefix_of;
use mailrook_store_api::{
    SharedTables, StoreError,
    meta::{Credential, CredentialScope},
    shard::SharedTableOp,
    table_ids::APP_PASSWORD_USES,
};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::sleep};

use crate::log_sampler::LogSampler;

/// Shortest time between two records of one password.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Time for which uses are gathered before they are written.
const GATHER_FOR: Duration = Duration::from_secs(5);
/// Time after which a use is forgotten: more than a year, as for the printer that sends once a year.
const KEPT_FOR: Duration = Duration::from_secs(400 * 24 * 3600);
/// Passwords that are remembered as recorded, about 100 bytes each. With more, some are recorded more often.
const RECORDED_MAX: usize = 65_536;
/// Changes in one call to the tables.
const BATCH_MAX: usize = 500;
/// Rows that are read at the same time.
const READ_AHEAD: usize = 16;

static WRITE_FAILURE_LOG: LogSampler = LogSampler::new();

/// Last use of an app password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppPasswordUse {
    /// Time of the login. Later logins within an hour are not recorded.
    pub at: Timestamp,
    /// Protocol that was used.
    pub protocol: CredentialScope,
    /// Address of the client, without what changes within its network; `None` on a unix socket.
    pub network: Option<IpAddr>,
}

/// Uses of app passwords at this process.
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

/// Row as it is stored. Append-only: the variant's number is the version.
#[derive(Serialize, Deserialize)]
enum UseRow {
    V1 {
        at: Timestamp,
        protocol: CredentialScope,
        network: Option<IpAddr>,
    },
}

impl AppPasswordUses {
    /// Notes a login. Passwords for everything are not recorded.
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
        let latest = AppPasswordUse {
            at: Timestamp::now(),
            protocol,
            network: ip.map(client_prefix_of),
        };
        state.pending.insert(key, latest);
        drop(state);
        self.noted.notify_one();
    }

    /// Writes uses to the table until it is dropped.
    pub async fn run(self: Arc<AppPasswordUses>, tables: Arc<dyn SharedTables>) {
        loop {
            self.noted.notified().await;
            sleep(GATHER_FOR).await;
            if let Err(error) = self.write(&*tables).await
                && let Some(untold) = WRITE_FAILURE_LOG.sample(Instant::now())
            {
                tracing::warn!(%error, untold, "cannot record the use of app passwords; the next login of a device is recorded");
            }
        }
    }

    /// Writes what was noted.
    ///
    /// # Errors
    /// The table cannot be reached. The next login with these passwords is recorded again.
    pub async fn write(&self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        let pending: Vec<_> = self.state.lock().pending.drain().collect();
        for batch in pending.chunks(BATCH_MAX) {
            let put = |(key, latest): &(Vec<u8>, AppPasswordUse)| {
                let put = SharedTableOp::Put {
                    value: encode(*latest),
                    expires: Some(latest.at.saturating_add(KEPT_FOR)),
                };
                (APP_PASSWORD_USES, key.clone(), put)
            };
            if let Err(error) = tables.update(batch.iter().map(put).collect()).await {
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

/// True if the password is for some protocols alone, as that of a device is.
pub fn is_app_password(password: &Credential) -> bool {
    let mut scopes = password.scopes.iter();
    scopes.any(|scope| *scope != CredentialScope::Browser)
}

/// Last uses of an account's passwords, each in the place of its password.
pub(crate) async fn last_uses(
    tables: &dyn SharedTables,
    account: AccountId,
    passwords: &[&Credential],
) -> Result<Vec<Option<AppPasswordUse>>, StoreError> {
    let rows = passwords
        .iter()
        .map(|password| tables.get(APP_PASSWORD_USES, use_key(account, password)));
    let rows: Vec<_> = stream::iter(rows.collect::<Vec<_>>())
        .buffered(READ_AHEAD)
        .collect()
        .await;
    rows.into_iter()
        .map(|row| Ok(row?.as_deref().and_then(decode)))
        .collect()
}

fn use_key(account: AccountId, password: &Credential) -> Vec<u8> {
    [
        account.0.to_be_bytes().as_slice(),
        &password.created.0.to_be_bytes(),
        password.name.as_bytes(),
    ]
    .concat()
}

fn encode(latest: AppPasswordUse) -> Vec<u8> {
    let AppPasswordUse {
        at,
        protocol,
        network,
    } = latest;
    let row = UseRow::V1 {
        at,
        protocol,
        network,
    };
    postcard::to_stdvec(&row).expect("numbers and addresses can be written into memory")
}

/// Reads a row; one of a newer program is unknown.
fn decode(row: &[u8]) -> Option<AppPasswordUse> {
    let UseRow::V1 {
        at,
        protocol,
        network,
    } = postcard::from_bytes(row).ok()?;
    Some(AppPasswordUse {
        at,
        protocol,
        network,
    })
}
