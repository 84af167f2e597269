//! The steps of a login that concern accounts synced from LDAP.

use std::time::Duration;

use mailrook_ldap::EntryId;
use mailrook_sasl::{Password, PasswordCheck, PasswordVerdict};
use mailrook_store_api::{
    AccountDirectory,
    meta::{AccountRecord, Credential, CredentialScope, LoginTarget},
};
use tokio::time::sleep_until;

use super::{LoginDriver, LoginFailure, LoginServices, log_unavailable, needs_second_factor};
use crate::{
    LoginClient,
    forwarded_login::settled_target,
    ldap_logins::{CheckKey, LdapCheck, LdapVerdict},
    log_refused_login_as,
};

/// Finds the account whose LDAP login name is `name`.
pub(crate) async fn account_of_ldap_name(
    name: &str,
    logins: &LoginServices,
    directory: &dyn AccountDirectory,
) -> Result<Option<Box<AccountRecord>>, LoginFailure> {
    let Some(ldap) = logins.foreign_passwords.ldap() else {
        return Ok(None);
    };
    let found = (ldap.names).account(name, logins.config.default_domain.as_ref(), directory);
    let found = Box::pin(found).await;
    found.map_err(|error| log_unavailable(&error))
}

/// Looks up a name that a user has typed: as an account's address, and then as an LDAP login name.
pub(super) async fn target_of_typed_name(
    name: &str,
    scope: CredentialScope,
    logins: &LoginServices,
    directory: &dyn AccountDirectory,
) -> Result<LoginTarget, LoginFailure> {
    let target = settled_target(directory, name, scope).await?;
    if matches!(target, LoginTarget::Account(_)) {
        return Ok(target);
    }
    let Some(record) = account_of_ldap_name(name, logins, directory).await? else {
        return Ok(target);
    };
    match settled_target(directory, &record.address.to_string(), scope).await? {
        LoginTarget::Account(account) if account.record.id == record.id => {
            Ok(LoginTarget::Account(account))
        }
        // The account has been renamed between the two reads.
        _ => Err(LoginFailure::Unavailable),
    }
}

impl LoginDriver {
    /// The account's LDAP password, if it may be used for this login, and its index in the record.
    pub(super) fn ldap_credential(&self) -> Option<(usize, &Credential)> {
        let record = &self.account.as_ref()?.record;
        let applies = |known: &Credential| known.opens(self.scope) || needs_second_factor(known);
        let mut passwords = record.credentials.iter().enumerate();
        passwords.find(|(_, known)| record.enabled && known.ldap_id().is_some() && applies(known))
    }

    fn ldap_key(&self, password: &Password, logins: &LoginServices) -> Option<CheckKey> {
        let (account, (_, known)) = (self.account.as_ref()?.record.id, self.ldap_credential()?);
        Some(CheckKey::new(account, known, password, logins))
    }

    /// Fast path: accepts a password that LDAP has accepted a short time ago.
    pub(super) fn check_ldap_cache(
        &mut self,
        check: &PasswordCheck,
        logins: &LoginServices,
    ) -> Option<PasswordVerdict> {
        let ldap = logins.foreign_passwords.ldap()?;
        let (index, _) = self.ldap_credential()?;
        if !ldap.check_cache(self.ldap_key(check.password(), logins)?) {
            return None;
        }
        if let Some(trial) = &mut self.trial {
            trial.verdict = Some(LdapVerdict::Cached);
        }
        self.keep_for_backend(check.password());
        self.known_passwords = vec![index];
        Some(PasswordVerdict::verified(0))
    }

    /// Keeps the password for forwarding if no master credentials are configured for the back end.
    fn keep_for_backend(&mut self, password: &Password) {
        if let Some(login) = &mut self.forward
            && login.backend.backend.credentials.is_none()
        {
            login.password = Some(password.clone());
        }
    }

    /// Checks the password of a synced account. Its local passwords are tried first, so that LDAP
    /// does not count them as wrong.
    pub(super) async fn check_in_ldap(
        &mut self,
        check: PasswordCheck,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<PasswordVerdict, LoginFailure> {
        let password = check.password().clone();
        if check.has_hashes() {
            let verdict = logins.check_hash(check, self.client()).await?;
            if verdict.credential().is_some() {
                return Ok(verdict);
            }
        }
        self.keep_for_backend(&password);
        let mut verdict = self.ask_ldap(&password, false, logins).await;
        if let (LdapVerdict::Outdated, Some(account)) = (&verdict, &mut self.account) {
            let record = directory.account_by_id(account.record.id).await;
            let record = record.map_err(|error| log_unavailable(&error))?;
            account.record = *record.ok_or(LoginFailure::Unavailable)?;
            verdict = self.ask_ldap(&password, true, logins).await;
        }
        if let (LdapVerdict::Renewed(record), Some(account)) = (&verdict, &mut self.account) {
            account.record.clone_from(record);
        }
        if let Some(trial) = &mut self.trial {
            trial.verdict = Some(verdict.clone());
        }
        self.apply_ldap_verdict(verdict, logins)
    }

    async fn ask_ldap(
        &self,
        password: &Password,
        is_retry: bool,
        logins: &LoginServices,
    ) -> LdapVerdict {
        let Some(ldap) = logins.foreign_passwords.ldap() else {
            log_unavailable(&"the account is synced, but this node has no [ldap] section");
            return LdapVerdict::LdapDown;
        };
        let check = self.ldap_credential().and_then(|(_, known)| {
            Some(LdapCheck {
                key: self.ldap_key(password, logins)?,
                credential: known.clone(),
                entry: EntryId(known.ldap_id()?.to_owned()),
                password: password.clone(),
                is_familiar: self.is_familiar(logins) && self.trial.is_none(),
                is_retry,
            })
        });
        match check {
            Some(check) => ldap.check(check, &logins.hashing.for_client(self.client())).await,
            None => LdapVerdict::Unavailable,
        }
    }

    /// True if the user has logged in from the client's network before.
    fn is_familiar(&self, logins: &LoginServices) -> bool {
        self.attempt.is_none_or(|at| logins.throttle.is_familiar(at))
    }

    fn apply_ldap_verdict(
        &mut self,
        verdict: LdapVerdict,
        logins: &LoginServices,
    ) -> Result<PasswordVerdict, LoginFailure> {
        // The reason in the log, which fail2ban matches, and the cause in the account's history.
        let wrong = "wrong password";
        let (reason, cause) = match &verdict {
            LdapVerdict::Accepted
            | LdapVerdict::Renewed(_)
            | LdapVerdict::Cached
            | LdapVerdict::Outage => {
                let (index, _) = self.ldap_credential().ok_or(LoginFailure::Unavailable)?;
                self.known_passwords = vec![index];
                return Ok(PasswordVerdict::verified(0));
            }
            LdapVerdict::Unavailable | LdapVerdict::Outdated => {
                return Err(LoginFailure::Unavailable);
            }
            LdapVerdict::Refused(None) | LdapVerdict::Remembered(None) => (wrong, wrong.to_owned()),
            LdapVerdict::Refused(Some(reason)) | LdapVerdict::Remembered(Some(reason)) => {
                ("refused by LDAP", format!("refused by LDAP: {reason}"))
            }
            LdapVerdict::Limited => {
                let cause = "too many wrong passwords, so this one was not sent to LDAP";
                (wrong, cause.to_owned())
            }
            LdapVerdict::LdapDown => ("LDAP is unavailable", "LDAP is unavailable".to_owned()),
        };
        let client = LoginClient::of(self.attempt);
        log_refused_login_as(self.protocol, client, self.user.as_deref(), reason);
        if let Some(account) = &self.account {
            (logins.history).record_failure(account.record.id, self.protocol, client, &cause);
        }
        // The last good password would have succeeded, so even a temporary failure tells the client
        // that its guess was wrong.
        if let Some(attempt) = self.attempt {
            logins.throttle.record_failure(attempt);
        }
        (self.is_logged, self.is_counted) = (true, true);
        match verdict {
            // Only a synced account has a limit, so a stranger must not be able to tell it.
            LdapVerdict::Limited if !self.is_familiar(logins) => Ok(PasswordVerdict::WRONG),
            // The password may be right, so the client must not ask for another.
            LdapVerdict::LdapDown | LdapVerdict::Limited => Err(LoginFailure::Unavailable),
            _ => Ok(PasswordVerdict::WRONG),
        }
    }

    /// Delays a failure until a whole number of seconds after the lookup, and for as long as LDAP
    /// takes to refuse. This hides the duration of a bind, which would reveal that the user exists.
    pub(super) async fn pad_failure(&self, logins: &LoginServices) {
        if let (Some(start), Some(ldap)) = (self.looked_up_at, logins.foreign_passwords.ldap()) {
            let spent = start.elapsed().max(ldap.refusal_time());
            sleep_until(start + Duration::from_secs(spent.as_secs() + 1)).await;
        }
    }

    /// True if a wrong password must get a temporary failure, as it does for synced accounts during
    /// an LDAP outage. The client could otherwise tell these accounts from unknown users.
    pub(super) fn must_hide_failure(&self, logins: &LoginServices) -> bool {
        let ldap = logins.foreign_passwords.ldap();
        self.has_plaintext && ldap.is_some_and(|ldap| ldap.is_down())
    }
}
