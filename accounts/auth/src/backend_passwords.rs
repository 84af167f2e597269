//! Password checks at external back ends.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_sasl::Password;
use mailrook_store_api::{
    AccountDirectory, SharedTables,
    meta::{BackendRecord, ExternalHome},
};
use mailrook_types::Address;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{LoginFailure, login::log_unavailable};

/// Maximum concurrent password checks per node; below Dovecot's default of 100 login processes.
const CHECKS_MAX: usize = 64;
/// Timeout for a password check. Dovecot delays its response to a failed login by up to 15 seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// Time for which submission accepts a stored password without asking its back end again.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(300);

/// User, and the fingerprint of a password.
pub(crate) type PasswordKey = (Address, [u8; 16]);

/// Verifies a password by logging in to an external back end.
pub trait BackendPasswordChecker: Send + Sync + 'static {
    /// Returns false only if the back end refuses the name or the password. The error explains any
    /// other failure. `client` is the client IP address to forward to the back end.
    fn check<'a>(
        &'a self,
        backend: &'a BackendRecord,
        login: &'a str,
        password: &'a str,
        client: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<bool, String>>;
}

/// Back-end password checker with a timeout and a concurrency limit.
pub(crate) struct BackendPasswords {
    checker: Arc<dyn BackendPasswordChecker>,
    /// Tables with the login history.
    pub(crate) tables: Arc<dyn SharedTables>,
    slots: Semaphore,
    /// Time of the last check of each correct password. Guesses add no entry.
    checked_at: Mutex<HashMap<PasswordKey, Instant>>,
}

impl BackendPasswords {
    pub(crate) fn new(
        checker: Arc<dyn BackendPasswordChecker>,
        tables: Arc<dyn SharedTables>,
    ) -> BackendPasswords {
        BackendPasswords {
            checker,
            tables,
            slots: Semaphore::new(CHECKS_MAX),
            checked_at: Mutex::default(),
        }
    }

    /// True unless the password was checked within [`RECHECK_INTERVAL`].
    pub(crate) fn is_recheck_due(&self, key: &PasswordKey) -> bool {
        let checked_at = self.checked_at.lock().get(key).copied();
        checked_at.is_none_or(|at| at.elapsed() >= RECHECK_INTERVAL)
    }

    /// Postpones the next check of a correct password by [`RECHECK_INTERVAL`].
    pub(crate) fn postpone_recheck(&self, key: PasswordKey) {
        let (mut checked_at, now) = (self.checked_at.lock(), Instant::now());
        checked_at.retain(|_, at| now.duration_since(*at) < RECHECK_INTERVAL);
        checked_at.insert(key, now);
    }

    /// True if the back end accepts the password for the user `address`.
    pub(crate) async fn accepts(
        &self,
        home: &ExternalHome,
        address: &Address,
        password: &Password,
        client: Option<IpAddr>,
        directory: &dyn AccountDirectory,
    ) -> Result<bool, LoginFailure> {
        let record = directory.backend(&home.backend).await;
        let record = record.map_err(|error| log_unavailable(&error))?;
        let (Some(record), Ok(password)) = (record, str::from_utf8(password.as_sent())) else {
            return Ok(false);
        };
        let backend = &record.backend;
        if !backend.takes_logins() {
            return Ok(false);
        }
        let login = home.login_name(backend, address);
        let check = async {
            let _slot = self.slots.acquire().await;
            self.checker.check(&record, &login, password, client).await
        };
        let verdict = timeout(CHECK_TIMEOUT, check).await;
        verdict
            .unwrap_or_else(|_| Err("timeout".to_owned()))
            .map_err(|error| log_unavailable(&format!("back end {}: {error}", backend.name)))
    }
}
