//! Sessions of users in a browser, in the table [`BROWSER_SESSIONS`], so that every front end knows them.
//!
//! The browser has a cookie with the account's number and a random secret. The table's key is the account's id and a
//! hash of the secret, so that whoever reads the table cannot take a session over. A row names the password that the
//! session began with: a session ends when that password is changed or removed, or the account disabled.
//!
//! A front end trusts what it has checked for [`TRUSTED_FOR`], as a page makes many requests at once.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError,
    meta::{AccountRecord, Credential, MetaAnswer, MetaQuery},
    shard::SharedTableOp,
    table_ids::BROWSER_SESSIONS,
    unexpected_reply,
};
use mailrook_types::{AccountId, Address, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Time after which an unused session ends.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Sessions of one account; the one that was not used for the longest time makes room for a new one.
pub const SESSIONS_PER_ACCOUNT_MAX: usize = 50;
/// Time for which a front end trusts a check.
pub const TRUSTED_FOR: Duration = Duration::from_secs(5);
/// Shortest time between two records of the last use.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Checks that a front end remembers, about 200 bytes each.
const TRUSTED_MAX: usize = 20_000;
/// Length that the name of a device is cut to: browsers say some 120 characters of themselves.
const DEVICE_CHARS_MAX: usize = 200;
/// Length of a secret: nobody guesses 256 bits.
const SECRET_LEN: usize = 32;
/// Length of a secret's hash in a key. It names the session to its user, too.
const ID_LEN: usize = 16;

/// Session in a browser, as its user sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrowserSession {
    /// Id, by which it can be ended.
    pub id: BrowserSessionId,
    /// Browser, as it calls itself.
    pub device: String,
    /// Address of the login.
    pub address: Option<IpAddr>,
    /// Time of the login.
    pub created: Timestamp,
    /// Last use, give or take an hour.
    pub last_used: Timestamp,
}

/// Id of a session. It is no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BrowserSessionId([u8; ID_LEN]);

/// User of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestUser {
    /// Account of the user.
    pub account: AccountId,
    /// Address of the account.
    pub address: Address,
    /// Session in a browser; `None` if the request has a password or a token.
    pub session: Option<BrowserSessionId>,
}

/// Sessions of all users.
pub(crate) struct BrowserSessions {
    trusted: Mutex<HashMap<SessionKey, TrustedCheck>>,
}

type SessionKey = (AccountId, BrowserSessionId);

struct TrustedCheck {
    user: RequestUser,
    checked_at: Instant,
}

/// Row as it is stored. Append-only: the variant's number is the version.
#[derive(Clone, Serialize, Deserialize)]
enum SessionRow {
    V1 {
        /// Version of the password ([`Credential::version`]).
        password_version: u64,
        device: String,
        address: Option<IpAddr>,
        created: Timestamp,
        last_used: Timestamp,
    },
}

impl BrowserSessionId {
    /// Reads an id.
    pub fn parse(text: &str) -> Option<BrowserSessionId> {
        let id = URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()?;
        Some(BrowserSessionId(id))
    }

    fn of_secret(secret: &[u8; SECRET_LEN]) -> BrowserSessionId {
        let mut id = [0; ID_LEN];
        id.copy_from_slice(&blake3::hash(secret).as_bytes()[..ID_LEN]);
        BrowserSessionId(id)
    }
}

impl std::fmt::Display for BrowserSessionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl BrowserSessions {
    pub(crate) fn new() -> BrowserSessions {
        BrowserSessions {
            trusted: Mutex::default(),
        }
    }

    /// Begins a session, and returns the cookie's value.
    pub(crate) async fn begin(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
        password: &Credential,
        device: &str,
        address: Option<IpAddr>,
    ) -> Result<String, StoreError> {
        let mut secret = [0; SECRET_LEN];
        getrandom::fill(&mut secret)
            .map_err(|error| StoreError::Internal(format!("no random bytes: {error}")))?;
        self.make_room(tables, account).await?;
        let now = Timestamp::now();
        let printable = device.chars().filter(|c| !c.is_control());
        let row = SessionRow::V1 {
            password_version: password.version,
            device: printable.take(DEVICE_CHARS_MAX).collect(),
            address,
            created: now,
            last_used: now,
        };
        let put = SharedTableOp::Put {
            value: encode(&row),
            expires: Some(now.saturating_add(SESSION_IDLE_MAX)),
        };
        let key = row_key((account, BrowserSessionId::of_secret(&secret)));
        tables.update(vec![(BROWSER_SESSIONS, key, put)]).await?;
        Ok(format!(
            "{:x}.{}",
            account.0,
            URL_SAFE_NO_PAD.encode(secret)
        ))
    }

    async fn make_room(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
    ) -> Result<(), StoreError> {
        let mut sessions = self.list(tables, account).await?;
        // Latest first; so those that go stand behind those that stay.
        for session in sessions.split_off(sessions.len().min(SESSIONS_PER_ACCOUNT_MAX - 1)) {
            self.end(tables, account, session.id).await?;
        }
        Ok(())
    }

    /// Finds the user of a cookie; `None` if the session is over.
    pub(crate) async fn user(
        &self,
        tables: &dyn SharedTables,
        directory: &dyn AccountDirectory,
        cookie: &str,
    ) -> Result<Option<RequestUser>, StoreError> {
        let Some(key) = session_key(cookie) else {
            return Ok(None);
        };
        if let Some(user) = self.trusted_user(key) {
            return Ok(Some(user));
        }
        let stored = tables.get(BROWSER_SESSIONS, row_key(key)).await?;
        let Some(stored) = stored else {
            return Ok(None);
        };
        let Some(row) = decode(&stored) else {
            return Ok(None);
        };
        let SessionRow::V1 {
            password_version,
            last_used,
            ..
        } = &row;
        let (password_version, last_used) = (*password_version, *last_used);
        let record = account(directory, key.0).await?;
        let is_valid = |record: &AccountRecord| {
            let mut passwords = record.credentials.iter();
            record.enabled && passwords.any(|password| password.version == password_version)
        };
        let Some(record) = record.filter(|record| is_valid(record)) else {
            self.end(tables, key.0, key.1).await?;
            return Ok(None);
        };
        let now = Timestamp::now();
        if now.saturating_since(last_used) >= RECORD_INTERVAL {
            let mut row = row;
            let SessionRow::V1 { last_used, .. } = &mut row;
            *last_used = now;
            // A session that has been ended meanwhile stays so.
            let put = SharedTableOp::CompareAndPut {
                expected: Some(stored),
                value: encode(&row),
                expires: Some(now.saturating_add(SESSION_IDLE_MAX)),
            };
            let change = (BROWSER_SESSIONS, row_key(key), put);
            // The user reads on; the next check is another try.
            if let Err(error) = tables.update(vec![change]).await {
                tracing::debug!(%error, "the use of a session is not recorded");
            }
        }
        let user = RequestUser {
            account: record.id,
            address: record.address,
            session: Some(key.1),
        };
        self.trust(key, &user);
        Ok(Some(user))
    }

    fn trusted_user(&self, key: SessionKey) -> Option<RequestUser> {
        let trusted = self.trusted.lock();
        let check = trusted.get(&key)?;
        (check.checked_at.elapsed() < TRUSTED_FOR).then(|| check.user.clone())
    }

    fn trust(&self, key: SessionKey, user: &RequestUser) {
        let mut trusted = self.trusted.lock();
        if trusted.len() >= TRUSTED_MAX {
            trusted.retain(|_, check| check.checked_at.elapsed() < TRUSTED_FOR);
        }
        if trusted.len() < TRUSTED_MAX {
            let check = TrustedCheck {
                user: user.clone(),
                checked_at: Instant::now(),
            };
            trusted.insert(key, check);
        }
    }

    /// Sessions of an account, the last used first.
    pub(crate) async fn list(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
    ) -> Result<Vec<BrowserSession>, StoreError> {
        let prefix = account.0.to_be_bytes();
        // Logins at the same time may exceed the limit for a moment.
        let limit = 2 * SESSIONS_PER_ACCOUNT_MAX as u32;
        let rows = tables.scan(BROWSER_SESSIONS, prefix.to_vec(), limit);
        let mut sessions: Vec<_> = rows
            .await?
            .into_iter()
            .filter_map(|(key, row)| {
                let id = key.strip_prefix(&prefix)?.try_into().ok()?;
                let SessionRow::V1 {
                    device,
                    address,
                    created,
                    last_used,
                    ..
                } = decode(&row)?;
                Some(BrowserSession {
                    id: BrowserSessionId(id),
                    device,
                    address,
                    created,
                    last_used,
                })
            })
            .collect();
        sessions.sort_by_key(|session| std::cmp::Reverse((session.last_used, session.created)));
        Ok(sessions)
    }

    /// Ends a session. One that is over already stays so.
    pub(crate) async fn end(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
        id: BrowserSessionId,
    ) -> Result<(), StoreError> {
        self.trusted.lock().remove(&(account, id));
        let delete = (
            BROWSER_SESSIONS,
            row_key((account, id)),
            SharedTableOp::Delete,
        );
        tables.update(vec![delete]).await.map(|_| ())
    }
}

async fn account(
    directory: &dyn AccountDirectory,
    id: AccountId,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    match directory.query(MetaQuery::AccountById(id)).await? {
        MetaAnswer::Account(record) => Ok(record),
        other => Err(unexpected_reply(&other)),
    }
}

fn encode(row: &SessionRow) -> Vec<u8> {
    postcard::to_stdvec(row).expect("numbers and text can be written into memory")
}

/// Reads a row; one of a newer program is unknown.
fn decode(row: &[u8]) -> Option<SessionRow> {
    postcard::from_bytes(row).ok()
}

fn row_key((account, id): SessionKey) -> Vec<u8> {
    [account.0.to_be_bytes().as_slice(), &id.0].concat()
}

fn session_key(cookie: &str) -> Option<SessionKey> {
    let (account, secret) = cookie.split_once('.')?;
    let account = u64::from_str_radix(account, 16).ok()?;
    let secret: [u8; SECRET_LEN] = URL_SAFE_NO_PAD.decode(secret).ok()?.try_into().ok()?;
    Some((AccountId(account), BrowserSessionId::of_secret(&secret)))
}
