//! Logins with passwords that came from another mail server.
//!
//! Such a password is checked in plaintext once, against its imported hash or at its back end, and
//! then replaced by a native Mailrook verifier. The replacement keeps the password's version, so no
//! session ends, and it applies only to the verifier that was read, so it never undoes a concurrent
//! password change.
//!
//! If a back end later accepts a different password, the user has changed it there. The new one is
//! then stored with a new version, which ends the sessions of the old one. Submission is not proxied,
//! so until the cutover it also asks the back end if the stored password is still valid.

use std::{net::IpAddr, time::Duration};

use mailrook_foreign_hashes::ForeignHash;
use mailrook_sasl::{
    AccountPasswords, HASH_MEMORY, Password, PasswordCheck, PasswordSalt, PasswordVerifier,
};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{
        AccountHome, AccountRecord, Credential, CredentialScope, ExternalHome, ForeignPassword,
        LoginAccount, LoginTarget, NewAccount, inherited_verifier, meta_command,
    },
};
use mailrook_types::Address;
use tokio::time::timeout;

use crate::{
    AccountChangeError, LoginFailure, LoginServices,
    backend_passwords::PasswordKey,
    login::{log_unavailable, needs_second_factor, passwords_for_scope},
    login_history::was_accepted_at,
    password_changes::renew_password,
    pending_conversions::Conversion,
    stored_passwords::salt_of,
};

/// Timeout for a request to the store. After a timeout, a later login tries again.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Login with a plaintext password that may have come from another server.
pub(crate) struct InheritedLogin<'a> {
    pub(crate) password: &'a Password,
    pub(crate) client: Option<IpAddr>,
    pub(crate) logins: &'a LoginServices,
    pub(crate) directory: &'a dyn AccountDirectory,
}

/// Effect of storing a password on the account's sessions.
pub(crate) enum Stored {
    /// No session has ended.
    Unrenewed,
    /// The old password's sessions have ended. Holds the account's new record.
    Renewed(Box<AccountRecord>),
    /// The account's passwords have changed since the login read them.
    Outdated,
}

/// Stores a password that the account's back end has just accepted, so that submission needs no
/// back end and the user can log in after a cutover. Does nothing if the password is already
/// stored, or if the account's password was set in this cluster. `record` must have been read
/// before the login. Returns the account's new record if the password has replaced an older one.
pub async fn learn_password(
    record: &AccountRecord,
    password: &Password,
    client: Option<IpAddr>,
    logins: &LoginServices,
    directory: &dyn AccountDirectory,
) -> Option<Box<AccountRecord>> {
    let scope = CredentialScope::Imap;
    let (_, known) = inherited_password(record, scope)?;
    if let Some(home) = record.home.external() {
        logins.history.record_acceptance(record.id, &home.backend);
    }
    if known.foreign().is_none() {
        let verifiers = passwords_for_scope(record, scope).map(|(verifiers, _)| verifiers);
        let no_salt = PasswordSalt::from_bytes([0; 16]);
        let check = PasswordCheck::new(password.clone(), verifiers, no_salt);
        if check.check_cache(&logins.cache).is_some() {
            return None;
        }
        let verdict = logins.check_hash(check, client).await;
        if !verdict.is_ok_and(|verdict| verdict.credential().is_none()) {
            return None;
        }
    }
    let login = InheritedLogin { password, client, logins, directory };
    match login.store(record, known).await {
        Stored::Renewed(record) => Some(record),
        Stored::Unrenewed | Stored::Outdated => None,
    }
}

/// Returns the account's inherited password (one from another server) and its index in the record,
/// if the account may log in and the password is valid for `scope`. An account has at most one.
pub(crate) fn inherited_password(
    record: &AccountRecord,
    scope: CredentialScope,
) -> Option<(usize, &Credential)> {
    let applies = |known: &Credential| known.opens(scope) || needs_second_factor(known);
    let mut passwords = record.credentials.iter().enumerate();
    passwords.find(|(_, known)| record.enabled && known.is_inherited() && applies(known))
}

impl InheritedLogin<'_> {
    /// Checks the password against the account's inherited password (one from another server). If
    /// it is correct, stores it and returns its index in the account record, which is updated if the
    /// password has replaced an older one.
    pub(crate) async fn check(
        &self,
        record: &mut AccountRecord,
        scope: CredentialScope,
    ) -> Result<Option<usize>, LoginFailure> {
        let Some((index, known)) = inherited_password(record, scope) else {
            return Ok(None);
        };
        let foreign = known.foreign();
        let mut is_correct = match &foreign {
            Some(ForeignPassword::Hash(hash)) => self.matches_hash(&record.address, hash).await?,
            _ => false,
        };
        // While the account lives at a back end, the password may have been changed there.
        let authority = match &foreign {
            Some(ForeignPassword::AtBackend(home)) => Some(home),
            _ => record.home.external(),
        };
        if !is_correct && let Some(home) = authority {
            is_correct = self.is_accepted_at(home, &record.address).await?;
            if is_correct {
                self.logins.history.record_acceptance(record.id, &home.backend);
            }
        }
        if !is_correct {
            return Ok(None);
        }
        match self.store(record, known).await {
            Stored::Unrenewed => {}
            Stored::Renewed(renewed) => *record = *renewed,
            // Probably by another connection with the same new password.
            Stored::Outdated => return Err(LoginFailure::Unavailable),
        }
        Ok(Some(index))
    }

    /// Checks the password of a user without an account at the domain's back end. If it is correct,
    /// adds an account hosted on that back end: submission needs one for its limits, its queue
    /// entries and the revocation of its sessions. Returns the account and the index of its
    /// password.
    pub(crate) async fn enrol(
        &self,
        name: &str,
    ) -> Result<Option<(Box<LoginAccount>, usize)>, LoginFailure> {
        let directory = self.directory;
        let unavailable = |error: StoreError| log_unavailable(&error);
        let target = directory.login_target(name).await.map_err(unavailable)?;
        let mut accepted_at = None;
        if let LoginTarget::Backend { address, backend } = target {
            let (address, login) = (address.to_lowercase(), None);
            let home = ExternalHome { backend, login };
            if !address.is_strictly_valid() || !self.is_accepted_at(&home, &address).await? {
                return Ok(None);
            }
            let account = NewAccount {
                address,
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            };
            let add =
                meta_command::add_account_with_home(account, AccountHome::Backend(home.clone()));
            // After a refusal, the lookup below decides.
            if let Ok(record) = directory.write(add).await.map_err(unavailable)? {
                tracing::info!(account = %record.address, backend = home.backend, "added an account for a user of a back end");
                self.logins.history.record_acceptance(record.id, &home.backend);
            }
            accepted_at = Some(home);
        } else if target == LoginTarget::Unknown {
            return Ok(None);
        }
        // A concurrent login, or the administrator, may have added the account first.
        let Some(mut account) = directory.login_account(name).await.map_err(unavailable)? else {
            return Ok(None);
        };
        let (record, scope) = (&mut account.record, CredentialScope::Smtp);
        let index = match inherited_password(record, scope) {
            Some((index, known))
                if accepted_at.is_some() && record.home.external() == accepted_at.as_ref() =>
            {
                // A concurrent login may have stored the same password.
                if known.foreign().is_some() {
                    self.store(record, known).await;
                }
                Some(index)
            }
            _ => self.check(record, scope).await?,
        };
        Ok(index.map(|index| (account, index)))
    }

    /// True if the account's back end now refuses this password, which matches the inherited one.
    /// An outage revokes nothing. Nor does a back end that has never accepted the account's
    /// password, which may be a new one, or only for sending.
    pub(crate) async fn is_revoked(&self, record: &AccountRecord) -> Result<bool, LoginFailure> {
        let backends = self.logins.foreign_passwords.backends.as_ref();
        let (Some(home), Some(backends)) = (record.home.external(), backends) else {
            return Ok(false);
        };
        let key = self.key(&record.address);
        if !backends.is_recheck_due(&key) {
            return Ok(false);
        }
        let backend = self.directory.backend(&home.backend).await;
        let backend = backend.map_err(|error| log_unavailable(&error))?;
        if !backend.is_some_and(|known| known.backend.takes_logins()) {
            return Ok(false);
        }
        let was_accepted = was_accepted_at(&*backends.tables, record.id, &home.backend);
        let is_revoked = matches!(timeout(STORE_TIMEOUT, was_accepted).await, Ok(Ok(true)))
            && self.is_accepted_at(home, &record.address).await == Ok(false);
        if !is_revoked {
            // A back end that hangs must not delay every login.
            backends.postpone_recheck(key);
        }
        Ok(is_revoked)
    }

    fn key(&self, address: &Address) -> PasswordKey {
        let fingerprint = self.logins.cache.fingerprint(self.password.as_sent());
        (address.clone(), fingerprint)
    }

    async fn matches_hash(&self, account: &Address, hash: &str) -> Result<bool, LoginFailure> {
        let hash = match ForeignHash::parse(hash) {
            Ok(hash) => hash,
            Err(error) => {
                tracing::error!(%account, %error, "cannot read an imported password; set it again");
                return Ok(false);
            }
        };
        let pool = match &self.logins.foreign_passwords.memory_hard_hashing {
            Some(pool) if hash.memory() > HASH_MEMORY => pool,
            _ => &self.logins.hashing,
        };
        let password = self.password.clone();
        let verify = move || hash.verify(password.as_sent());
        let verdict = pool.for_client(self.client).run(verify).await;
        verdict.map_err(|_| LoginFailure::Unavailable)
    }

    async fn is_accepted_at(
        &self,
        home: &ExternalHome,
        address: &Address,
    ) -> Result<bool, LoginFailure> {
        let Some(backends) = &self.logins.foreign_passwords.backends else {
            return Err(log_unavailable(&"this node cannot log in to back ends"));
        };
        let accepted = backends.accepts(home, address, self.password, self.client, self.directory);
        let is_accepted = accepted.await?;
        if is_accepted {
            backends.postpone_recheck(self.key(address));
        }
        Ok(is_accepted)
    }

    /// True if another password may have sessions: a native one, or one that awaits its conversion.
    fn is_password_change(&self, record: &AccountRecord, known: &Credential) -> bool {
        let conversions = &self.logins.foreign_passwords.conversions;
        let is_same = conversions.matches(record.id, known, self.password, &self.logins.cache);
        known.foreign().is_none() || is_same == Some(false)
    }

    /// Stores the password, in the background if it would have to queue and ends no session.
    async fn store(&self, record: &AccountRecord, known: &Credential) -> Stored {
        if self.is_password_change(record, known) || !self.logins.hashing.is_busy() {
            return self.replace_verifier(record, known).await;
        }
        self.logins.foreign_passwords.conversions.add(Conversion {
            record: record.clone(),
            known: known.clone(),
            password: self.password.clone(),
            client: self.client,
        });
        Stored::Unrenewed
    }

    /// Replaces the verifier of `known` with a native one. A failure does not fail the login.
    pub(crate) async fn replace_verifier(
        &self,
        record: &AccountRecord,
        known: &Credential,
    ) -> Stored {
        let is_change = self.is_password_change(record, known);
        let verifier = self.native_verifier(record).await;
        let store = async {
            let verifier = inherited_verifier(&verifier?.to_bytes());
            if is_change && self.logins.foreign_passwords.may_renew(record.id) {
                let renewed = renew_password(self.directory, record.id, known, verifier).await?;
                if renewed.is_some() {
                    self.logins.foreign_passwords.count_renewal(record.id);
                }
                let is_next =
                    |new: &AccountRecord| new.credentials_version == record.credentials_version + 1;
                let renewed = renewed.filter(|new| is_next(new));
                return Ok(renewed.map_or(Stored::Outdated, Stored::Renewed));
            }
            let replace = meta_command::replace_verifier(
                record.id,
                known.name.clone(),
                known.verifier.clone(),
                verifier,
            );
            self.directory.write(replace).await??;
            Ok::<_, AccountChangeError>(Stored::Unrenewed)
        };
        let error = match timeout(STORE_TIMEOUT, store).await {
            Ok(Ok(stored)) => return stored,
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(account = %record.address, error, "cannot store a verified password; the next login tries again");
        Stored::Unrenewed
    }

    /// Hashes the password, and caches it for the logins that will find the new verifier.
    async fn native_verifier(
        &self,
        record: &AccountRecord,
    ) -> Result<PasswordVerifier, AccountChangeError> {
        let (password, salt) = (self.password.clone(), salt_of(Some(record))?);
        let hash = move || PasswordVerifier::new(&password, salt);
        let verifier = self.logins.hashing.for_client(self.client).run(hash).await?;
        let passwords = AccountPasswords {
            account: record.id,
            version: record.credentials_version,
            verifiers: Vec::new(),
        };
        self.logins.cache.insert(&passwords, self.password, &verifier);
        Ok(verifier)
    }
}
