//! Password checks for accounts that are synced from LDAP.
//!
//! A check consults, in this order: the node's cache, the account's replicated [`PasswordState`],
//! and the LDAP server. Before a bind, the node notes it in the replicated state. The cluster
//! therefore sends one bind per account at a time, and a node that dies during a bind cannot hide a
//! failure.

mod changes;
mod names;
mod state;
mod stats;
#[cfg(test)]
mod tests;
mod unlisted;

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use mailrook_ldap::{BindVerdict, EntryId, SourceError, UserSource};
use mailrook_net::BlockingPool;
use mailrook_sasl::{Password, PasswordSalt};
use mailrook_shared_state::{Change, Codec, Table, table_ids::LDAP_PASSWORDS};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, meta::Credential};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::stats::LdapVerdict;
use self::{
    changes::{SESSION_PASSWORDS, session_key},
    names::LoginNames,
    state::{PasswordState, Plan, SlowHash},
    unlisted::UnlistedUsers,
};
pub use self::{
    names::{account_of_ldap_master, store_ldap_login_names},
    stats::LdapLoginStats,
};
use crate::{LoginServices, login::log_unavailable};

/// Total timeout for a bind across all servers; less than [`state::BIND_ABANDONED_AFTER`].
const BIND_TIMEOUT: Duration = Duration::from_secs(50);
/// Time for which one slow refusal delays all failed logins.
const REFUSAL_TIME_KEPT_FOR: Duration = Duration::from_secs(60);
/// Time that a login with the last accepted password waits for LDAP before falling back to the
/// stored hash.
const KNOWN_PASSWORD_WAIT: Duration = Duration::from_secs(3);
/// Time for which a login waits for LDAP to come back, once it is known to be down.
const OUTAGE_WAIT: Duration = Duration::from_millis(500);
/// Maximum time that a login waits for other LDAP binds of the same account to finish.
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);
/// Interval at which a login that waits for another bind re-reads the account's password state.
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which LDAP is assumed to be down after a failure, unless a request succeeds sooner.
const OUTAGE_ASSUMED_FOR: Duration = Duration::from_secs(300);
/// Cache lifetime of a password that was accepted during an LDAP outage.
const OUTAGE_CACHE_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of cached passwords, one per account: about 20 MB.
const CACHED_MAX: usize = 200_000;
/// Maximum number of concurrent LDAP password checks on a node.
const CHECKS_MAX: usize = 10_000;
/// Number of users in a row whose last good password LDAP must refuse before that is reported. Fewer
/// may just have changed their passwords.
const REFUSED_USERS_MIN: u32 = 5;
/// Time after which refused users are no longer reported.
const REFUSED_USERS_LIFETIME: Duration = Duration::from_secs(3600);

/// Password state of each account. The next bind replaces an undecodable row.
const STATES: Table<PasswordState> =
    Table::new(LDAP_PASSWORDS, Codec::VERSIONED).discarding_undecodable();

/// Settings of LDAP logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LdapLoginSettings {
    /// Time after a successful bind during which the same password is accepted without a new bind.
    pub cache_lifetime: Duration,
    /// Time after a successful bind during which the same password is accepted if LDAP is down.
    pub outage_lifetime: Duration,
    /// Maximum consecutive wrong passwords sent to LDAP per account; 0 for no limit.
    pub failed_binds_max: u64,
    /// Time without a failed bind after which the LDAP server resets its failure count.
    pub failed_binds_window: Duration,
    /// Time at which `[ldap]` changed. Users whom LDAP accepted or excluded before are checked again.
    pub changed_at: Timestamp,
}

/// Per-node password checker for accounts that are synced from LDAP.
pub struct LdapLogins {
    source: Arc<dyn UserSource>,
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    settings: LdapLoginSettings,
    clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    pub(crate) names: LoginNames,
    cache: Mutex<HashMap<AccountId, CachedPassword>>,
    checks: Mutex<HashMap<CheckKey, Shared<BoxFuture<'static, LdapVerdict>>>>,
    /// Time of the last LDAP request, if it failed.
    failed_at: Mutex<Option<Instant>>,
    /// Duration of the last bind that LDAP refused, to which all failed logins are padded, and its end.
    refusal_time: Mutex<Option<(Duration, Instant)>>,
    /// Limits the node to one bind at a time while LDAP is down.
    probe: Arc<tokio::sync::Mutex<()>>,
    /// Number of last good passwords that LDAP has refused since it accepted any password, and the
    /// time of the last.
    refused_users: Mutex<Option<(u32, Instant)>>,
    unlisted_users: Mutex<UnlistedUsers>,
    stats: Mutex<LdapLoginStats>,
}

/// Key that identifies a password check. Disabling or relinking an account changes its credential
/// version.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CheckKey {
    account: AccountId,
    version: u64,
    fingerprint: [u8; 16],
}

/// Last password that this node accepted for an account. An expired entry still avoids recomputing
/// the slow hash.
struct CachedPassword {
    key: CheckKey,
    hash: SlowHash,
    expires: Instant,
}

/// Password to be checked against LDAP, with the context of the login.
#[derive(Clone)]
pub(crate) struct LdapCheck {
    pub(crate) key: CheckKey,
    /// The account's LDAP password, as the login has read it.
    pub(crate) credential: Credential,
    pub(crate) entry: EntryId,
    pub(crate) password: Password,
    /// True if the user has logged in from the client's network before.
    pub(crate) is_familiar: bool,
    /// True if the account was read again after [`LdapVerdict::Outdated`].
    pub(crate) is_retry: bool,
}

/// Bind that is recorded as pending in the account's stored state.
struct NotedBind {
    check: Arc<LdapCheck>,
    hash: SlowHash,
    state: PasswordState,
    probe: Option<OwnedMutexGuard<()>>,
    hashing: BlockingPool,
}

/// Deletes the stored password hashes of an account that was disabled or unlinked. They are invalid
/// already, and would otherwise expire.
///
/// # Errors
/// Fails if the cluster-wide tables are unavailable.
pub async fn forget_ldap_passwords(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<(), StoreError> {
    let rows =
        vec![STATES.delete(&row_key(account)), SESSION_PASSWORDS.delete(&session_key(account))];
    Change::apply_all(tables, rows).await.map(drop)
}

impl Default for LdapLoginSettings {
    fn default() -> LdapLoginSettings {
        LdapLoginSettings {
            cache_lifetime: Duration::from_secs(5 * 60),
            outage_lifetime: Duration::from_secs(7 * 24 * 3600),
            failed_binds_max: 4,
            failed_binds_window: Duration::from_secs(30 * 60),
            changed_at: Timestamp::default(),
        }
    }
}

impl CheckKey {
    pub(crate) fn new(
        account: AccountId,
        credential: &Credential,
        password: &Password,
        logins: &LoginServices,
    ) -> CheckKey {
        CheckKey {
            account,
            version: credential.version,
            fingerprint: logins.cache.fingerprint(password.as_sent()),
        }
    }
}

impl LdapCheck {
    /// Derives the salt for an account's password hash, which is the same on all nodes. The LDAP
    /// entry's ID makes it unique among installations.
    fn salt(&self) -> PasswordSalt {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook LDAP password salt 1");
        hasher.update(&self.key.account.0.to_be_bytes());
        hasher.update(&self.key.version.to_be_bytes());
        hasher.update(self.entry.0.as_bytes());
        let mut salt = [0; 16];
        hasher.finalize_xof().fill(&mut salt);
        PasswordSalt::from_bytes(salt)
    }
}

impl LdapLogins {
    /// Creates this node's LDAP password checker.
    pub fn new(
        source: Arc<dyn UserSource>,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        settings: LdapLoginSettings,
    ) -> LdapLogins {
        LdapLogins {
            source,
            directory,
            names: LoginNames::new(Arc::clone(&tables)),
            tables,
            settings,
            clock: Box::new(Timestamp::now),
            cache: Mutex::default(),
            checks: Mutex::default(),
            failed_at: Mutex::default(),
            refusal_time: Mutex::default(),
            probe: Arc::default(),
            refused_users: Mutex::default(),
            unlisted_users: Mutex::default(),
            stats: Mutex::default(),
        }
    }

    pub(crate) fn stats(&self) -> LdapLoginStats {
        *self.stats.lock()
    }

    /// Returns the time that LDAP has last taken to refuse a password, if that was recent.
    pub(crate) fn refusal_time(&self) -> Duration {
        let recent =
            self.refusal_time.lock().filter(|(_, at)| at.elapsed() < REFUSAL_TIME_KEPT_FOR);
        recent.map_or(Duration::ZERO, |(duration, _)| duration)
    }

    /// True if this node's last LDAP request was recent and failed.
    pub(crate) fn is_down(&self) -> bool {
        let failed_at = *self.failed_at.lock();
        failed_at.is_some_and(|at| at.elapsed() < OUTAGE_ASSUMED_FOR)
    }

    /// Returns the number of users whose last good password LDAP has refused, if it has recently
    /// refused many and accepted nobody since.
    pub(crate) fn refused_users(&self) -> Option<u32> {
        let (count, at) = (*self.refused_users.lock())?;
        (count >= REFUSED_USERS_MIN && at.elapsed() < REFUSED_USERS_LIFETIME).then_some(count)
    }

    /// Returns the number of users whose entries recent logins did not find, if there are several.
    pub(crate) fn unlisted_users(&self) -> Option<usize> {
        self.unlisted_users.lock().count()
    }

    /// True if the limit on failed binds defers a new password from an unfamiliar network.
    pub(crate) async fn is_limited(
        &self,
        account: AccountId,
        credential: &Credential,
    ) -> Result<bool, StoreError> {
        let row = STATES.read(&*self.tables, &row_key(account)).await?;
        let now = (self.clock)();
        let state = PasswordState::read(row.value, credential.version, now, self.settings);
        let plan = state.plan(&SlowHash::default(), false, now, self.settings);
        Ok(matches!(plan, Plan::Limit))
    }

    /// Fast path: true if the node's cache accepts the password.
    pub(crate) fn check_cache(&self, key: CheckKey) -> bool {
        let is_valid = |known: &CachedPassword| known.key == key && Instant::now() < known.expires;
        let is_cached = self.cache.lock().get(&key.account).is_some_and(is_valid);
        if is_cached {
            self.stats.lock().count_login(&LdapVerdict::Cached);
        }
        is_cached
    }

    /// Checks a password that is not in the cache. Concurrent logins with the same password share
    /// one check.
    pub(crate) async fn check(
        self: &Arc<LdapLogins>,
        check: LdapCheck,
        hashing: &BlockingPool,
    ) -> LdapVerdict {
        let verdict = match self.join_check(check, hashing) {
            Some(running) => running.await,
            None => unavailable(&"too many LDAP logins are in progress"),
        };
        self.stats.lock().count_login(&verdict);
        verdict
    }

    fn join_check(
        self: &Arc<LdapLogins>,
        check: LdapCheck,
        hashing: &BlockingPool,
    ) -> Option<Shared<BoxFuture<'static, LdapVerdict>>> {
        let (key, mut checks) = (check.key, self.checks.lock());
        if checks.contains_key(&key) || checks.len() >= CHECKS_MAX {
            return checks.get(&key).cloned();
        }
        // In a task, because a client that disconnects must not leave its bind unrecorded.
        let (logins, hashing) = (Arc::clone(self), hashing.clone());
        let task = tokio::spawn(async move {
            let verdict = logins.run_check(Arc::new(check), &hashing).await;
            logins.checks.lock().remove(&key);
            verdict.unwrap_or_else(|error| unavailable(&error))
        });
        let running = task.map(|verdict| verdict.unwrap_or(LdapVerdict::Unavailable));
        let running = running.boxed().shared();
        checks.insert(key, running.clone());
        Some(running)
    }

    async fn run_check(
        self: &Arc<LdapLogins>,
        check: Arc<LdapCheck>,
        hashing: &BlockingPool,
    ) -> Result<LdapVerdict, StoreError> {
        let Some(hash) = self.slow_hash(&check, hashing).await else {
            return Ok(LdapVerdict::Unavailable);
        };
        let (key, started) = (check.key, Instant::now());
        while started.elapsed() < TURN_WAIT_MAX {
            let row = STATES.read(&*self.tables, &row_key(key.account)).await?;
            let is_newer = |state: &PasswordState| state.version > key.version;
            if !check.is_retry && row.value.as_ref().is_some_and(is_newer) {
                return Ok(LdapVerdict::Outdated);
            }
            let now = (self.clock)();
            let mut state = PasswordState::read(row.value, key.version, now, self.settings);
            let is_known = state.is_last_good(&hash);
            match state.plan(&hash, check.is_familiar, now, self.settings) {
                Plan::Accept(lifetime) => {
                    self.cache_password(key, hash, lifetime);
                    return Ok(LdapVerdict::Cached);
                }
                Plan::Refuse(reason) => return Ok(LdapVerdict::Remembered(reason)),
                Plan::Limit => return Ok(LdapVerdict::Limited),
                Plan::Wait if is_known || self.is_down() => {
                    if started.elapsed() >= self.wait_before_fallback() {
                        return Ok(self.decide_without_ldap(key, hash, is_known));
                    }
                }
                Plan::Wait => {}
                Plan::Bind => {
                    let mut probe = None;
                    if self.is_down() {
                        let turn = timeout(OUTAGE_WAIT, Arc::clone(&self.probe).lock_owned());
                        let Ok(turn) = turn.await else {
                            return Ok(self.decide_without_ldap(key, hash, is_known));
                        };
                        probe = self.is_down().then_some(turn);
                    }
                    state.begin_bind(hash, (self.clock)());
                    if self.replace(key.account, row.stored, &state).await? {
                        let bind =
                            NotedBind { check, hash, state, probe, hashing: hashing.clone() };
                        return Ok(self.await_bind(bind, is_known).await);
                    }
                }
            }
            sleep(TURN_POLL_INTERVAL).await;
        }
        Ok(unavailable(&"timed out waiting for an earlier LDAP bind of this account"))
    }

    /// Computes the password's slow hash. Returns `None` if the hashing pool is overloaded.
    async fn slow_hash(&self, check: &LdapCheck, hashing: &BlockingPool) -> Option<SlowHash> {
        let hash_of = |known: &CachedPassword| (known.key == check.key).then_some(known.hash);
        let cached = self.cache.lock().get(&check.key.account).and_then(hash_of);
        if cached.is_some() {
            return cached;
        }
        let (password, salt) = (check.password.clone(), check.salt());
        hashing.run(move || password.slow_hash(salt)).await.ok()
    }

    /// Runs the bind, with a shorter wait if the password is the last one that LDAP accepted.
    async fn await_bind(self: &Arc<LdapLogins>, bind: NotedBind, is_known: bool) -> LdapVerdict {
        let (key, hash) = (bind.check.key, bind.hash);
        let wait = self.wait_before_fallback();
        let task = tokio::spawn(Arc::clone(self).bind(bind));
        let answer = match is_known {
            true => timeout(wait, task).await.unwrap_or(Ok(None)),
            false => task.await,
        };
        match answer {
            Ok(Some(verdict)) => verdict,
            Ok(None) => self.decide_without_ldap(key, hash, is_known),
            Err(error) => unavailable(&error),
        }
    }

    /// Binds and records the result. Returns `None` if LDAP does not respond.
    async fn bind(self: Arc<LdapLogins>, mut bind: NotedBind) -> Option<LdapVerdict> {
        let (mut key, mut hash) = (bind.check.key, bind.hash);
        let started = Instant::now();
        let outcome = {
            let password = String::from_utf8_lossy(bind.check.password.as_sent());
            let answer = self.source.authenticate(&bind.check.entry, &password);
            let answer = timeout(BIND_TIMEOUT, answer).await;
            let answer = answer.unwrap_or_else(|_| Err(SourceError("timeout".to_owned())));
            let logged = answer.map_err(|error| log_unavailable(&format!("LDAP: {error}")));
            logged.ok()
        };
        let verdict = outcome.filter(|outcome| *outcome != BindVerdict::TimedOut);
        *self.failed_at.lock() = verdict.is_none().then(Instant::now);
        if verdict.is_some_and(|verdict| verdict != BindVerdict::Accepted) {
            *self.refusal_time.lock() = Some((started.elapsed(), Instant::now()));
        }
        drop(bind.probe.take());
        self.stats.lock().count_bind(outcome);
        if let Some(verdict) = verdict {
            self.unlisted_users.lock().record(key.account, verdict);
        }

        let noted = STATES.encode(&bind.state);
        let mut renewed = None;
        if verdict == Some(BindVerdict::Accepted) {
            *self.refused_users.lock() = None;
            let is_new = bind.state.has_other_last_good(&hash);
            let renewal = self.renew_if_changed(&bind.check, hash, is_new, &bind.hashing).await;
            renewed = renewal.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot check whether an LDAP password has changed");
                None
            });
        } else if verdict.is_some() && bind.state.is_last_good(&hash) {
            self.count_refused_user();
        }
        // The bind counts for the new version, so that the next login needs none.
        if let Some(password) = renewed.as_ref().and_then(|renewed| renewed.password) {
            (key, hash) = password;
            bind.state = PasswordState::read(None, key.version, (self.clock)(), self.settings);
            bind.state.begin_bind(hash, (self.clock)());
        }
        bind.state.end_bind(outcome, (self.clock)());
        match self.replace(key.account, Some(noted), &bind.state).await {
            Ok(true) => {}
            Ok(false) => tracing::debug!("the stored LDAP passwords changed during a bind"),
            Err(error) => tracing::warn!(%error, "cannot store the result of an LDAP bind"),
        }
        match verdict {
            Some(BindVerdict::Accepted) => {
                self.cache_password(key, hash, self.settings.cache_lifetime);
            }
            Some(verdict) => {
                let mut cache = self.cache.lock();
                let is_same = (cache.get(&key.account)).is_some_and(|known| known.key == key);
                if is_same || verdict != BindVerdict::WrongPassword {
                    cache.remove(&key.account);
                }
            }
            None => {}
        }
        Some(match (verdict?, renewed) {
            (_, Some(renewed)) => LdapVerdict::Renewed(renewed.record),
            (BindVerdict::TimedOut, _) => return None,
            (BindVerdict::Accepted, _) => LdapVerdict::Accepted,
            (BindVerdict::WrongPassword, _) => LdapVerdict::Refused(None),
            (BindVerdict::Refused(reason), _) => LdapVerdict::Refused(Some(reason.to_owned())),
        })
    }

    fn count_refused_user(&self) {
        let mut refused = self.refused_users.lock();
        let recent = refused.filter(|(_, at)| at.elapsed() < REFUSED_USERS_LIFETIME);
        let before = recent.map_or(0, |(count, _)| count);
        *refused = Some((before.saturating_add(1), Instant::now()));
    }

    fn wait_before_fallback(&self) -> Duration {
        match self.is_down() {
            true => OUTAGE_WAIT,
            false => KNOWN_PASSWORD_WAIT,
        }
    }

    fn decide_without_ldap(&self, key: CheckKey, hash: SlowHash, is_known: bool) -> LdapVerdict {
        if !is_known {
            return LdapVerdict::LdapDown;
        }
        let lifetime = self.settings.cache_lifetime.min(OUTAGE_CACHE_LIFETIME);
        self.cache_password(key, hash, lifetime);
        LdapVerdict::Outage
    }

    fn cache_password(&self, key: CheckKey, hash: SlowHash, lifetime: Duration) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX && !cache.contains_key(&key.account) {
            cache.clear();
        }
        let expires = Instant::now() + lifetime;
        cache.insert(key.account, CachedPassword { key, hash, expires });
    }

    /// Compare-and-swaps an account's state; returns false if the stored state is no longer
    /// `expected`.
    async fn replace(
        &self,
        account: AccountId,
        expected: Option<Vec<u8>>,
        state: &PasswordState,
    ) -> Result<bool, StoreError> {
        let expires = Some(state.expires((self.clock)(), self.settings));
        let put = STATES.compare_and_put(&row_key(account), expected, state, expires);
        Ok(put.apply(&*self.tables).await?.is_written())
    }
}

fn row_key(account: AccountId) -> [u8; 8] {
    account.0.to_be_bytes()
}

fn unavailable(error: &dyn std::fmt::Display) -> LdapVerdict {
    log_unavailable(error);
    LdapVerdict::Unavailable
}
