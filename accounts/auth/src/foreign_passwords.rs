//! Per-node state for passwords that came from another mail server: the clients for external back
//! ends and LDAP, and whether SCRAM may be offered.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_net::BlockingPool;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError, meta::meta_query,
};
use mailrook_types::{AccountId, Timestamp};
use parking_lot::{Mutex, RwLock};
use tokio::time::sleep;

use crate::{
    BackendPasswordChecker, LdapLoginStats, LdapLogins, backend_passwords::BackendPasswords,
    password_changes::RenewalBudget, pending_conversions::PendingConversions,
};

/// Interval at which a node asks the directory if it may offer SCRAM.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// True once all logins could use SCRAM. Until then, a site that was upgraded with imported hashes,
/// or that has proxied logins, keeps it off.
const SCRAM_OFFERED: Setting<'static, bool> = Setting::new("scram-offered", Codec::JSON);

/// False until somebody logs in with SCRAM; until then, imported hashes turn it off. A site that offered
/// SCRAM before its use was recorded starts with true.
const SCRAM_USED: Setting<'static, bool> = Setting::new("scram-used", Codec::JSON);

/// Per-node state for passwords from other servers. The default has no back-end or LDAP client.
#[derive(Default)]
pub struct ForeignPasswords {
    pub(crate) backends: Option<BackendPasswords>,
    ldap: RwLock<Option<Arc<LdapLogins>>>,
    pub(crate) conversions: PendingConversions,
    /// Narrower pool for imported hashes that need more memory than a native one.
    pub(crate) memory_hard_hashing: Option<BlockingPool>,
    /// Recent renewals of passwords that were changed at back ends; at most one entry per account.
    renewals: Mutex<HashMap<AccountId, RenewalBudget>>,
    needs_plaintext: AtomicBool,
    /// True if a client has logged in with SCRAM on this node.
    has_scram_login: AtomicBool,
}

impl ForeignPasswords {
    /// Creates the state of a node that checks passwords at back ends with `checker`, and imported
    /// hashes that need much memory in `memory_hard_hashing`.
    pub fn new(
        checker: Arc<dyn BackendPasswordChecker>,
        tables: Arc<dyn SharedTables>,
        memory_hard_hashing: BlockingPool,
    ) -> ForeignPasswords {
        ForeignPasswords {
            memory_hard_hashing: Some(memory_hard_hashing),
            backends: Some(BackendPasswords::new(checker, tables)),
            ..ForeignPasswords::default()
        }
    }

    /// Replaces or removes the service that checks the passwords of synced accounts, with its cache.
    pub fn set_ldap(&self, ldap: Option<LdapLogins>) {
        *self.ldap.write() = ldap.map(Arc::new);
    }

    pub(crate) fn ldap(&self) -> Option<Arc<LdapLogins>> {
        self.ldap.read().clone()
    }

    /// Counters of LDAP logins; `None` without LDAP.
    pub fn ldap_stats(&self) -> Option<LdapLoginStats> {
        self.ldap().map(|ldap| ldap.stats())
    }

    /// Returns the number of users whose last good password LDAP has refused, if it has recently
    /// refused many on this node and accepted nobody since.
    pub fn users_refused_by_ldap(&self) -> Option<u32> {
        self.ldap()?.refused_users()
    }

    /// Returns the number of users whose LDAP entries recent logins on this node did not find, if
    /// there are several.
    pub fn users_missing_in_ldap(&self) -> Option<usize> {
        self.ldap()?.unlisted_users()
    }

    /// False if this node has too often renewed a password that was changed at a back end.
    pub(crate) fn may_renew(&self, account: AccountId) -> bool {
        let budget = self.renewals.lock().get(&account).copied();
        budget.is_none_or(|mut copy| copy.try_spend(Timestamp::now()))
    }

    /// Counts a renewal that has taken effect. Attempts do not count, because a client makes one on
    /// each of its connections.
    pub(crate) fn count_renewal(&self, account: AccountId) {
        let (mut renewals, now) = (self.renewals.lock(), Timestamp::now());
        renewals.retain(|_, budget| !budget.is_expired(now));
        renewals.entry(account).or_default().try_spend(now);
    }

    /// Notes a login with SCRAM, which the next refresh records for the whole site.
    pub(crate) fn record_scram_login(&self) {
        self.has_scram_login.store(true, Ordering::Relaxed);
    }

    /// True if SCRAM is offered, given `login.scram`. Clients choose it before they send the user name.
    pub fn offers_scram(&self, configured: Option<bool>) -> bool {
        configured.unwrap_or_else(|| !self.needs_plaintext())
    }

    /// True with LDAP or proxied logins, and with imported hashes unless clients already use SCRAM.
    pub fn needs_plaintext(&self) -> bool {
        self.ldap.read().is_some() || self.needs_plaintext.load(Ordering::Relaxed)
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
            Ok(needs_plaintext) => self.needs_plaintext.store(needs_plaintext, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, "cannot determine whether SCRAM may be offered"),
        }
    }

    async fn read(&self, directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
        let was_offered = SCRAM_OFFERED.get(directory).await? == Some(true);
        let mut is_offered = !directory.read(meta_query::needs_plaintext_passwords()).await?;
        let stored = SCRAM_USED.get(directory).await?;
        let is_used = self.has_scram_login.load(Ordering::Relaxed) || stored.unwrap_or(was_offered);
        if stored != Some(is_used) {
            let edit = |now: Option<bool>| Ok::<_, StoreError>(Some(is_used || now == Some(true)));
            if let Err(error) = SCRAM_USED.update(directory, edit).await {
                tracing::debug!(%error, "cannot record whether SCRAM is used");
            }
        }
        if was_offered && is_used && !is_offered {
            let backends = directory.backends().await?;
            is_offered = !backends.iter().any(|of| of.is_in_use() && of.backend.takes_logins());
        }
        if is_offered != was_offered
            && let Err(error) = SCRAM_OFFERED.put(directory, Some(&is_offered)).await
        {
            tracing::debug!(%error, "cannot record whether SCRAM is offered");
        }
        Ok(!is_offered)
    }
}

/// True if clients have logged in with SCRAM, so that imported hashes do not turn it off.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn is_scram_in_use(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    Ok(SCRAM_USED.get(directory).await? != Some(false))
}
