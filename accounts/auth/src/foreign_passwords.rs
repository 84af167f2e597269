//! Per-node state for passwords that came from another mail server: the clients for external back
//! ends and LDAP, and whether SCRAM may be offered.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{LEVEL_FOREIGN_PASSWORDS, meta_query},
};
use tokio::time::sleep;

use crate::{
    BackendPasswordChecker, LdapLoginStats, LdapLogins, backend_passwords::BackendPasswords,
    directory_reads::feature_level,
};

/// Interval at which a node asks the directory if it may offer SCRAM.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Per-node state for passwords from other servers. The default has no back-end or LDAP client.
#[derive(Default)]
pub struct ForeignPasswords {
    pub(crate) backends: Option<BackendPasswords>,
    pub(crate) ldap: Option<Arc<LdapLogins>>,
    has_level: AtomicBool,
    needs_plaintext: AtomicBool,
}

impl ForeignPasswords {
    /// Creates the state of a node that checks passwords at back ends with `checker`.
    pub fn new(checker: Arc<dyn BackendPasswordChecker>) -> ForeignPasswords {
        ForeignPasswords {
            backends: Some(BackendPasswords::new(checker)),
            ..ForeignPasswords::default()
        }
    }

    /// Adds the service that checks the passwords of synced accounts.
    #[must_use]
    pub fn with_ldap(self, ldap: LdapLogins) -> ForeignPasswords {
        ForeignPasswords {
            ldap: Some(Arc::new(ldap)),
            ..self
        }
    }

    /// Counters of LDAP logins; `None` without LDAP.
    pub fn ldap_stats(&self) -> Option<LdapLoginStats> {
        self.ldap.as_ref().map(|ldap| ldap.stats())
    }

    /// True if some login needs the plaintext password. SCRAM must not be offered then: clients
    /// prefer it, and choose the mechanism before they send the user name.
    pub fn needs_plaintext(&self) -> bool {
        self.needs_plaintext.load(Ordering::Relaxed)
    }

    /// Keeps [`ForeignPasswords::needs_plaintext`] up to date, so that connections need not query
    /// the directory. Never returns.
    pub async fn watch(&self, directory: &dyn AccountDirectory) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.refresh(directory).await;
        }
    }

    /// Updates [`ForeignPasswords::needs_plaintext`]. It stays unchanged if the directory is
    /// unavailable.
    pub async fn refresh(&self, directory: &dyn AccountDirectory) {
        match self.read(directory).await {
            Ok(needs_plaintext) => self
                .needs_plaintext
                .store(needs_plaintext, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, "cannot determine whether SCRAM may be offered"),
        }
    }

    async fn read(&self, directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
        if !self.has_level.load(Ordering::Relaxed) {
            if feature_level(directory).await? < LEVEL_FOREIGN_PASSWORDS {
                return Ok(false);
            }
            self.has_level.store(true, Ordering::Relaxed);
        }
        directory
            .read(meta_query::needs_plaintext_passwords())
            .await
    }
}
