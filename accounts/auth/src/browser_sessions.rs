//! Browser sessions, stored in the table [`BROWSER_SESSIONS`] so that they are valid on every front
//! end.
//!
//! The cookie contains the account id and a random secret. Rows are keyed by the account id and a
//! hash of the secret, so read access to the table is not enough to hijack a session. A row records
//! which password the session logged in with: the session becomes invalid when that password is
//! changed or removed, or when the account is disabled. A session that began at the identity
//! provider has a [`ProviderGrant`] instead.
//!
//! A front end caches a successful check for [`TRUSTED_FOR`], because a page makes many requests at
//! once.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::{StreamExt, TryStreamExt, stream};
use mailrook_config::LoginConfig;
use mailrook_shared_state::{Codec, DecodeError, Edit, Table, table_ids::BROWSER_SESSIONS};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Address, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    SessionKind, SessionLifetime,
    console_sessions::ConsoleGrant,
    directory_reads::{READ_AHEAD, unsuspended_account},
    oidc_grant::ProviderGrant,
    revocation::{LoginGrant, recheck_sessions},
    session_guard,
};

/// Default idle timeout of a persistent browser session.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of sessions per account; a new one evicts the least recently used.
pub const SESSIONS_PER_ACCOUNT_MAX: usize = 50;
/// Time for which a session check is cached, measured from the start of the check. Less than
/// [`REVOCATION_DELAY_MAX`](crate::REVOCATION_DELAY_MAX).
pub const TRUSTED_FOR: Duration = Duration::from_secs(1);
/// Maximum number of rows read for a session list: about 300 KB.
const LISTED_MAX: u32 = 1_000;
/// Interval between updates of a persistent session's last-use time, if it lasts a day or more.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of cached session checks per front end, about 200 bytes each.
const TRUSTED_MAX: usize = 20_000;
/// Device names are truncated to this length. A typical user agent string has about 120 characters.
const DEVICE_CHARS_MAX: usize = 200;
/// Length of a session secret: 256 bits, too long to guess.
pub(crate) const SECRET_LEN: usize = 32;
/// Length of the secret's hash in a row key. The hash is also the session id shown to the user.
const ID_LEN: usize = 16;

/// Sessions by account and id. A row written by a newer version reads as absent.
const SESSIONS: Table<Row> =
    Table::new(BROWSER_SESSIONS, Codec::new(encode, decode)).discarding_undecodable();

/// Browser session as shown to its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrowserSession {
    /// Id used to terminate the session.
    pub id: BrowserSessionId,
    /// The browser's user agent string.
    pub device: String,
    /// Client IP address at login.
    pub address: Option<IpAddr>,
    /// Time of the login.
    pub created: Timestamp,
    /// Time of last use, accurate to about an hour.
    pub last_used: Timestamp,
    /// Account of the user.
    pub account: AccountId,
    pub(crate) login: SessionLogin,
}

/// List of valid browser sessions with their users' email addresses, most recently used first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrowserSessionList {
    /// Each session with its user's email address.
    pub sessions: Vec<(Address, BrowserSession)>,
    /// True if the list may be incomplete.
    pub is_truncated: bool,
}

/// Browser session id. Not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BrowserSessionId([u8; ID_LEN]);

/// Authenticated user of an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestUser {
    /// Account of the user.
    pub account: AccountId,
    /// Address of the account.
    pub address: Address,
    /// Browser session; `None` if the request was authenticated by password or token.
    pub session: Option<BrowserSessionId>,
    /// Credentials that authenticated the request, if it has no browser session.
    pub(crate) grant: Option<LoginGrant>,
    /// Expiry time of a single sign-on session.
    pub(crate) sign_on_ends_at: Option<Timestamp>,
}

/// Store of all users' browser sessions.
pub(crate) struct BrowserSessions {
    config: Arc<LoginConfig>,
    trusted: Mutex<HashMap<SessionKey, TrustedCheck>>,
}

type SessionKey = (AccountId, BrowserSessionId);

struct TrustedCheck {
    user: RequestUser,
    checked_at: Instant,
}

/// Authentication method that started a session. The variants are stored, so only append to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SessionLogin {
    /// Password login through the form; holds the password's
    /// [version](mailrook_store_api::meta::Credential::version).
    Password(u64),
    /// Single sign-on.
    Provider(ProviderGrant),
    /// Sign-in to the admin console; not valid for the webmail.
    Console(ConsoleGrant),
}

#[derive(Clone, Serialize, Deserialize)]
struct Row<Login = SessionLogin> {
    login: Login,
    device: String,
    address: Option<IpAddr>,
    created: Timestamp,
    last_used: Timestamp,
}

/// Stored row format. Append-only: the variant index is the format version.
#[derive(Serialize, Deserialize)]
enum StoredRow {
    /// Session that began with a password login; holds the password's version.
    V1(Row<u64>),
    /// Single sign-on or console session.
    V2(Row),
}

impl<Login> Row<Login> {
    fn with_login<Other>(self, login: Other) -> Row<Other> {
        Row {
            login,
            device: self.device,
            address: self.address,
            created: self.created,
            last_used: self.last_used,
        }
    }
}

impl SessionLogin {
    pub(crate) fn grant(&self) -> Option<&ProviderGrant> {
        match self {
            SessionLogin::Password(_) => None,
            SessionLogin::Provider(grant) => Some(grant),
            SessionLogin::Console(grant) => grant.provider(),
        }
    }
}

impl Row {
    fn lifetime(&self, config: &LoginConfig) -> SessionLifetime {
        let kind = SessionKind::of_device(&self.device);
        SessionLifetime {
            kind,
            idle: Timestamp::now().saturating_since(self.last_used),
            idle_timeout: kind.idle_timeout(config),
        }
    }

    fn expires(&self, config: &LoginConfig) -> Timestamp {
        if let SessionLogin::Console(grant) = &self.login {
            return grant.ends_at;
        }
        let idle = self.last_used.saturating_add(self.lifetime(config).idle_timeout);
        (self.login.grant()).map_or(idle, |grant| grant.ends_at.min(idle))
    }
}

impl RequestUser {
    /// True if the request belongs to a session that began at the identity provider.
    pub fn is_single_sign_on(&self) -> bool {
        self.sign_on_ends_at.is_some()
    }
}

impl BrowserSessionId {
    /// Parses a session id.
    pub fn parse(text: &str) -> Option<BrowserSessionId> {
        let id = URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()?;
        Some(BrowserSessionId(id))
    }

    /// Returns the session id that a cookie refers to, whether or not the session exists.
    pub fn of_cookie(cookie: &str) -> Option<BrowserSessionId> {
        session_key(cookie).map(|(_, id)| id)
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
    pub(crate) fn new(config: Arc<LoginConfig>) -> BrowserSessions {
        BrowserSessions { config, trusted: Mutex::default() }
    }

    /// Starts a session and returns its cookie value.
    pub(crate) async fn begin(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
        login: SessionLogin,
        device: &str,
        address: Option<IpAddr>,
        guard: Option<&str>,
    ) -> Result<String, StoreError> {
        let secret = random_secret()?;
        let secret = guard.map_or(secret, |guard| session_guard::bind(secret, guard));
        self.make_room(tables, account).await?;
        let now = Timestamp::now();
        let printable = device.chars().filter(|c| !c.is_control());
        let row = Row {
            login,
            device: printable.take(DEVICE_CHARS_MAX).collect(),
            address,
            created: now,
            last_used: now,
        };
        let key = row_key((account, BrowserSessionId::of_secret(&secret)));
        let put = SESSIONS.put(&key, &row, Some(row.expires(&self.config)));
        put.apply(tables).await?;
        Ok(format!("{:x}.{}", account.0, URL_SAFE_NO_PAD.encode(secret)))
    }

    async fn make_room(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
    ) -> Result<(), StoreError> {
        let mut sessions = scan(tables, Some(account)).await?;
        // Sorted most recent first, so the sessions to evict are at the end.
        for session in sessions.split_off(sessions.len().min(SESSIONS_PER_ACCOUNT_MAX - 1)) {
            self.end(tables, account, session.id).await?;
        }
        Ok(())
    }

    /// Returns the user for a cookie; `None` if the session is no longer valid.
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
        let checked = self.check(tables, directory, key).await?;
        Ok(checked.map(|(user, _)| user))
    }

    /// Reads a session from the store and returns its user and the time at which the user was
    /// authenticated; `None` if the session is no longer valid.
    pub(crate) async fn check(
        &self,
        tables: &dyn SharedTables,
        directory: &dyn AccountDirectory,
        key: SessionKey,
    ) -> Result<Option<(RequestUser, Timestamp)>, StoreError> {
        let checked_at = Instant::now();
        let found = SESSIONS.read(tables, &row_key(key)).await?;
        let Some(mut row) = found.value.filter(|row| self.is_live(row)) else {
            self.trusted.lock().remove(&key);
            return Ok(None);
        };
        let record = unsuspended_account(directory, key.0).await?;
        let Some(record) = record.filter(|record| allows(record, &row.login)) else {
            self.end(tables, key.0, key.1).await?;
            return Ok(None);
        };
        let now = Timestamp::now();
        let is_changed = match &mut row.login {
            SessionLogin::Password(_) => false,
            SessionLogin::Provider(grant) => grant.catch_up(&record),
            SessionLogin::Console(_) => return Ok(None),
        };
        let lifetime = row.lifetime(&self.config);
        let interval = RECORD_INTERVAL.min(lifetime.idle_timeout / 24);
        let is_persistent = lifetime.kind == SessionKind::Persistent;
        let is_due = is_persistent && now.distance(row.last_used) >= interval;
        if is_due {
            row.last_used = now;
        }
        if is_changed || is_due {
            // Compare-and-put, so that a concurrently terminated session is not recreated.
            let expires = Some(row.expires(&self.config));
            let put = SESSIONS.compare_and_put(&row_key(key), found.stored, &row, expires);
            // Do not fail the request; the next check retries the update.
            if let Err(error) = put.apply(tables).await {
                tracing::debug!(%error, "cannot record browser session activity");
            }
        }
        let user = RequestUser {
            account: record.id,
            address: record.address,
            session: Some(key.1),
            grant: None,
            sign_on_ends_at: row.login.grant().map(|grant| grant.ends_at),
        };
        self.trust(key, &user, checked_at);
        let authenticated_at = row.login.grant().map(|grant| grant.authenticated_at);
        Ok(Some((user, authenticated_at.unwrap_or(row.created))))
    }

    /// The table expires rows too, but by the timeout that applied when they were written.
    fn is_live(&self, row: &Row) -> bool {
        Timestamp::now() < row.expires(&self.config)
    }

    /// Returns how a valid session was authenticated, without updating its last-use time.
    pub(crate) async fn peek(
        &self,
        tables: &dyn SharedTables,
        record: &AccountRecord,
        id: BrowserSessionId,
    ) -> Result<Option<SessionLogin>, StoreError> {
        let row = SESSIONS.get(tables, &row_key((record.id, id))).await?;
        let valid = row.filter(|row| self.is_live(row) && allows(record, &row.login));
        Ok(valid.map(|row| row.login))
    }

    pub(crate) async fn lifetime(
        &self,
        tables: &dyn SharedTables,
        key: SessionKey,
    ) -> Result<Option<SessionLifetime>, StoreError> {
        let row = SESSIONS.get(tables, &row_key(key)).await?;
        Ok(row.map(|row| row.lifetime(&self.config)))
    }

    /// Restarts a session's idle time. Returns false if the session has ended.
    pub(crate) async fn renew(
        &self,
        tables: &dyn SharedTables,
        key: SessionKey,
        new_kind: Option<SessionKind>,
    ) -> Result<bool, StoreError> {
        let edit = |stored: Option<Row>| {
            let Some(mut row) = stored.filter(|row| self.is_live(row)) else {
                return (Edit::Keep, false);
            };
            row.last_used = Timestamp::now();
            if let Some(kind) = new_kind {
                row.device = kind.device(&row.device);
            }
            let expires = row.expires(&self.config);
            (Edit::Put(row, Some(expires)), true)
        };
        SESSIONS.update(tables, &row_key(key), edit).await
    }

    fn trusted_user(&self, key: SessionKey) -> Option<RequestUser> {
        let trusted = self.trusted.lock();
        let check = trusted.get(&key)?;
        (check.checked_at.elapsed() < TRUSTED_FOR).then(|| check.user.clone())
    }

    fn trust(&self, key: SessionKey, user: &RequestUser, checked_at: Instant) {
        let mut trusted = self.trusted.lock();
        if trusted.len() >= TRUSTED_MAX {
            trusted.retain(|_, check| check.checked_at.elapsed() < TRUSTED_FOR);
        }
        if trusted.len() < TRUSTED_MAX {
            let check = TrustedCheck { user: user.clone(), checked_at };
            trusted.insert(key, check);
        }
    }

    /// Terminates a session. Idempotent.
    pub(crate) async fn end(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
        id: BrowserSessionId,
    ) -> Result<(), StoreError> {
        delete(tables, (account, id)).await?;
        self.trusted.lock().remove(&(account, id));
        Ok(())
    }
}

/// Lists the browser sessions of one account or of all accounts.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn list_browser_sessions(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    account: Option<AccountId>,
) -> Result<BrowserSessionList, StoreError> {
    let rows = scan(tables, account).await?;
    let accounts: BTreeSet<_> = rows.iter().map(|session| session.account).collect();
    let records: HashMap<_, _> = stream::iter(accounts)
        .map(|id| async move { directory.account_by_id(id).await.map(|record| (id, record)) })
        .buffer_unordered(READ_AHEAD)
        .try_collect()
        .await?;
    let is_truncated = rows.len() >= LISTED_MAX as usize;
    let valid = |session: BrowserSession| {
        let record = records.get(&session.account)?.as_ref()?;
        allows(record, &session.login).then(|| (record.address.clone(), session))
    };
    Ok(BrowserSessionList { sessions: rows.into_iter().filter_map(valid).collect(), is_truncated })
}

/// Terminates a browser session and its event streams on all nodes.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn end_browser_session(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    session: &BrowserSession,
) -> Result<(), StoreError> {
    delete(tables, (session.account, session.id)).await?;
    recheck_sessions(directory, session.account).await
}

/// Returns the stored sessions of one account or of all accounts, including invalid ones, most
/// recently used first.
pub(crate) async fn scan(
    tables: &dyn SharedTables,
    account: Option<AccountId>,
) -> Result<Vec<BrowserSession>, StoreError> {
    let prefix = account.map_or_else(Vec::new, |account| account.0.to_be_bytes().to_vec());
    let rows = SESSIONS.scan(tables, &prefix, LISTED_MAX).await?.rows;
    let session = |(key, row): (Vec<u8>, Row)| {
        let (account, id) = key.split_first_chunk()?;
        let Row { login, device, address, created, last_used } = row;
        Some(BrowserSession {
            id: BrowserSessionId(id.try_into().ok()?),
            device,
            address,
            created,
            last_used,
            account: AccountId(u64::from_be_bytes(*account)),
            login,
        })
    };
    let mut sessions: Vec<_> = rows.into_iter().filter_map(session).collect();
    sessions.sort_by_key(|session| std::cmp::Reverse((session.last_used, session.created)));
    Ok(sessions)
}

async fn delete(tables: &dyn SharedTables, key: SessionKey) -> Result<(), StoreError> {
    SESSIONS.delete(&row_key(key)).apply(tables).await
}

/// True if the account still allows a session that began with the given authentication method.
fn allows(record: &AccountRecord, login: &SessionLogin) -> bool {
    let mut passwords = record.credentials.iter();
    record.enabled
        && match login {
            SessionLogin::Password(version) => passwords.any(|known| known.version == *version),
            SessionLogin::Provider(grant) => grant.is_valid(record),
            SessionLogin::Console(grant) => grant.is_valid(record, Timestamp::now()),
        }
}

/// Sets the session's login time to the Unix epoch.
#[cfg(test)]
pub(crate) async fn backdate(tables: &dyn SharedTables, user: &RequestUser) {
    edit_row(tables, user, |row| row.created = Timestamp(0)).await;
}

/// Moves the session's last use into the past.
#[cfg(test)]
pub(crate) async fn add_idle_time(tables: &dyn SharedTables, user: &RequestUser, idle: Duration) {
    let millis = i64::try_from(idle.as_millis()).unwrap();
    edit_row(tables, user, |row| row.last_used.0 -= millis).await;
}

#[cfg(test)]
async fn edit_row(tables: &dyn SharedTables, user: &RequestUser, edit: impl FnOnce(&mut Row)) {
    let key = row_key((user.account, user.session.unwrap()));
    let mut row = SESSIONS.get(tables, &key).await.unwrap().unwrap();
    edit(&mut row);
    let expires = Some(Timestamp::now().saturating_add(SESSION_IDLE_MAX));
    SESSIONS.put(&key, &row, expires).apply(tables).await.unwrap();
}

fn encode(row: &Row) -> Vec<u8> {
    let stored = match row.login {
        SessionLogin::Password(version) => StoredRow::V1(row.clone().with_login(version)),
        SessionLogin::Provider(_) | SessionLogin::Console(_) => StoredRow::V2(row.clone()),
    };
    postcard::to_vec(&stored).expect("serializing to memory cannot fail")
}

fn decode(row: &[u8]) -> Result<Row, DecodeError> {
    let stored = postcard::from_bytes(row).map_err(|_| DecodeError::Invalid("browser session"))?;
    Ok(match stored {
        StoredRow::V1(row) => {
            let login = SessionLogin::Password(row.login);
            row.with_login(login)
        }
        StoredRow::V2(row) => row,
    })
}

fn row_key((account, id): SessionKey) -> [u8; 8 + ID_LEN] {
    let mut key = [0; 8 + ID_LEN];
    key[..8].copy_from_slice(&account.0.to_be_bytes());
    key[8..].copy_from_slice(&id.0);
    key
}

pub(crate) fn session_key(cookie: &str) -> Option<SessionKey> {
    parse_cookie(cookie).map(|(account, secret)| (account, BrowserSessionId::of_secret(&secret)))
}

pub(crate) fn parse_cookie(cookie: &str) -> Option<(AccountId, [u8; SECRET_LEN])> {
    let (account, secret) = cookie.split_once('.')?;
    let account = u64::from_str_radix(account, 16).ok()?;
    let secret: [u8; SECRET_LEN] = URL_SAFE_NO_PAD.decode(secret).ok()?.try_into().ok()?;
    Some((AccountId(account), secret))
}

pub(crate) fn random_secret() -> Result<[u8; SECRET_LEN], StoreError> {
    let mut secret = [0; SECRET_LEN];
    getrandom::fill(&mut secret)
        .map_err(|error| StoreError::Internal(format!("cannot generate random bytes: {error}")))?;
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_session_keeps_the_released_format() {
        // V1: the password's version, the device, no address, and two times.
        let released = [0, 7, 1, b'F', 0, 2, 4];
        let row = decode(&released).unwrap();
        assert_eq!(row.login, SessionLogin::Password(7));
        assert_eq!((row.created, row.last_used), (Timestamp(1), Timestamp(2)));
        assert_eq!(encode(&row), released);
    }
}
