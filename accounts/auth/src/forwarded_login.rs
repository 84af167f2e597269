//! Logins that the proxy must forward because the user is hosted on an external back end.
//!
//! A password is forwarded to the back end, which alone verifies it. Any other credential (SCRAM, a
//! token, an app password, a master login) is verified here, and the proxy then logs in with the
//! back end's own master credentials. The password of an account that is synced from LDAP is
//! verified here too, and passed on only if the back end has no such credentials.

use std::time::Duration;

use mailrook_net::{LoginAttemptFacts, SessionRegistration};
use mailrook_sasl::Password;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls,
    meta::{
        AccountHome, BackendRecord, CredentialScope, ExternalHome, LoginAccount, LoginTarget,
        NewAccount, meta_command,
    },
};
use mailrook_types::{AccountId, Address};
use tokio::time::{Instant, sleep};

use crate::{
    LoggedInUser, LoginClient, LoginFailure, LoginServices, LoginStep, confirm_login,
    learn_password, log_refused_login_as, login::log_unavailable,
};

/// Maximum time that a login waits for its account's cutover to finish. Clients wait a minute or
/// more.
pub const SWITCH_WAIT_MAX: Duration = Duration::from_secs(30);

/// Interval at which a login that waits for a cutover re-reads its account. The read is local,
/// under the node's lease.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of proxy hops for a session, including this proxy; the same as in Dovecot.
pub const PROXY_TTL: u8 = 5;

/// Protocol of a proxied session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ProxiedProtocol {
    /// IMAP.
    Imap,
    /// POP3.
    Pop3,
    /// ManageSieve.
    ManageSieve,
}

impl ProxiedProtocol {
    /// Name of the protocol in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            ProxiedProtocol::Imap => "imap",
            ProxiedProtocol::Pop3 => "pop3",
            ProxiedProtocol::ManageSieve => "managesieve",
        }
    }
}

/// Login that must be passed on to a back end. The session reports the back end's verdict with
/// [`ForwardedLogin::confirm`] or [`ForwardedLogin::reject`].
pub struct ForwardedLogin {
    /// Address of the user.
    pub address: Address,
    /// External back end that hosts the user.
    pub backend: Box<BackendRecord>,
    /// Login name at the back end.
    pub login_name: String,
    /// Password for the back end to check; `None` if the user was authenticated here.
    pub password: Option<Password>,
    /// User as authenticated on this node; `None` for a user without an account.
    pub(crate) user: Option<Box<LoggedInUser>>,
    /// Login attempt that the throttle has not counted yet.
    pub(crate) attempt: Option<LoginAttemptFacts>,
    pub(crate) protocol: &'static str,
}

/// Looks up a login name. Except for SMTP submission, waits while the account's cutover is in
/// progress. Fails temporarily while the site waits to be recovered.
pub(crate) async fn settled_target(
    directory: &dyn AccountDirectory,
    name: &str,
    scope: CredentialScope,
) -> Result<LoginTarget, LoginFailure> {
    let deferral = Box::pin(mailrook_recovery_state::site_deferral(directory)).await;
    if let Some(reason) = deferral.map_err(|error| log_unavailable(&error))? {
        return Err(log_unavailable(&reason));
    }
    let deadline = Instant::now() + SWITCH_WAIT_MAX;
    loop {
        let target = directory.login_target(name).await;
        let target = target.map_err(|error| log_unavailable(&error))?;
        let is_switching = matches!(&target, LoginTarget::Account(account)
            if account.record.enabled && matches!(account.record.home, AccountHome::Switching(_)));
        if !is_switching || scope == CredentialScope::Smtp {
            return Ok(target);
        }
        if Instant::now() >= deadline {
            return Err(log_unavailable(&format!("the cutover of {name} is still in progress")));
        }
        sleep(SWITCH_POLL_INTERVAL).await;
    }
}

impl ForwardedLogin {
    /// Prepares the login of `target` at its external back end; `None` if the user has no back end
    /// that accepts logins, or may not log in.
    pub(crate) async fn prepare(
        target: &LoginTarget,
        protocol: &'static str,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<ForwardedLogin>>, LoginFailure> {
        let (address, name, account) = match target {
            LoginTarget::Backend { address, backend } => (address.to_lowercase(), backend, None),
            LoginTarget::Account(account) => match account.record.home.external() {
                Some(home) if account.record.enabled => {
                    (account.record.address.clone(), &home.backend, Some((account, home)))
                }
                _ => return Ok(None),
            },
            LoginTarget::Unknown => return Ok(None),
        };
        let backend = directory.backend(name).await;
        let backend = backend.map_err(|error| log_unavailable(&error))?;
        // The home has changed since it was read.
        let backend = backend.ok_or(LoginFailure::Unavailable)?;
        let login_name = match account {
            Some((_, home)) => home.login_name(&backend.backend, &address),
            None if backend.backend.takes_logins() => backend.backend.login_name(&address),
            None => return Ok(None),
        };
        Ok(Some(Box::new(ForwardedLogin {
            address,
            backend,
            login_name,
            password: None,
            user: account.map(|(account, _)| unverified_user(account)),
            attempt: None,
            protocol,
        })))
    }

    /// Prepares the back-end login of a user whom this cluster has authenticated but does not host.
    pub(crate) async fn of_verified(
        user: Box<LoggedInUser>,
        protocol: &'static str,
        directory: &dyn AccountDirectory,
    ) -> Result<Box<ForwardedLogin>, LoginFailure> {
        // Only a master's login has not waited for the switch.
        if matches!(user.account.record.home, AccountHome::Switching(_)) {
            return Err(LoginFailure::Unavailable);
        }
        let target = LoginTarget::Account(Box::new(user.account.clone()));
        let login = ForwardedLogin::prepare(&target, protocol, directory).await?;
        let mut login = login.ok_or(LoginFailure::Unavailable)?;
        login.user = Some(user);
        Ok(login)
    }

    /// Counts and logs the back end's rejection of the password.
    pub fn reject(self, logins: &LoginServices) -> LoginFailure {
        if let Some(attempt) = self.attempt {
            logins.throttle.record_failure(attempt);
        }
        let client = LoginClient::of(self.attempt);
        let user = self.address.to_string();
        log_refused_login_as(self.protocol, client, Some(&user), "wrong password");
        if let Some(user) = &self.user {
            let cause = "wrong password, according to the back end";
            (logins.history).record_failure(user.account.record.id, self.protocol, client, cause);
        }
        LoginFailure::Credentials
    }

    /// Registers the session after the back end has accepted the login, as [`confirm_login`] does.
    ///
    /// # Errors
    /// Fails if the user has too many sessions, or the account has moved to another server
    /// meanwhile. Nothing may then be sent to the back end.
    pub async fn confirm(
        self,
        logins: &LoginServices,
        registration: &SessionRegistration,
        directory: &dyn AccountDirectory,
    ) -> Result<(), LoginFailure> {
        if let Some(attempt) = self.attempt {
            logins.throttle.record_success(attempt);
        }
        let backend = &self.backend.backend.name;
        let mut user = self.user;
        if user.is_none() {
            user = Box::pin(add_account(&self.address, backend, directory)).await?;
        }
        let Some(mut user) = user else {
            let confirmed =
                confirm_without_account(&self.address, backend, registration, directory);
            return confirmed.await.inspect_err(|_| registration.clear_user());
        };
        if let Some(password) = &self.password {
            let client = LoginClient::of(self.attempt);
            let credential = || format!("password at back end {backend}");
            (logins.history).record_login(
                user.account.record.id,
                self.protocol,
                client,
                credential,
            );
            let renewed =
                learn_password(&user.account.record, password, client.ip, logins, directory).await;
            if let Some(record) = renewed {
                user.account.record = *record;
            }
        }
        match confirm_login(LoginStep::Done(user), registration, directory).await {
            LoginStep::Done(_) => {
                registration.set_backend(backend);
                Ok(())
            }
            LoginStep::Failed(LoginFailure::TooManySessions) => Err(LoginFailure::TooManySessions),
            // The password is correct, whatever has changed here.
            _ => Err(LoginFailure::Unavailable),
        }
    }
}

fn unverified_user(account: &LoginAccount) -> Box<LoggedInUser> {
    Box::new(LoggedInUser { account: account.clone(), password: None, master: None })
}

/// Adds an account for a user whom the domain's back end has accepted, so that the user can be migrated.
/// Returns `None` if the directory refuses that, or the user no longer belongs to this back end.
async fn add_account(
    address: &Address,
    backend: &str,
    directory: &dyn AccountDirectory,
) -> Result<Option<Box<LoggedInUser>>, LoginFailure> {
    let name = address.to_string();
    let home = AccountHome::Backend(ExternalHome { backend: backend.to_owned(), login: None });
    let target = directory.login_target(&name).await.map_err(|error| log_unavailable(&error))?;
    if matches!(&target, LoginTarget::Backend { backend: now, .. } if now == backend)
        && address.is_strictly_valid()
    {
        let account = NewAccount {
            address: address.clone(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        // After a refusal, the lookup below decides: a concurrent login may have been first.
        let added = directory.write(meta_command::add_account_with_home(account, home.clone()));
        if added.await.map_err(|error| log_unavailable(&error))?.is_ok() {
            tracing::info!(account = name, backend, "added an account for a user of a back end");
        }
    }
    let account = directory.login_account(&name).await.map_err(|error| log_unavailable(&error))?;
    let account = account.filter(|it| it.record.enabled && it.record.home == home);
    Ok(account.map(|account| unverified_user(&account)))
}

async fn confirm_without_account(
    address: &Address,
    backend: &str,
    registration: &SessionRegistration,
    directory: &dyn AccountDirectory,
) -> Result<(), LoginFailure> {
    let name = address.to_string();
    registration.set_user(&name, None);
    registration.set_backend(backend);
    let target = directory.login_target(&name).await;
    match target.map_err(|error| log_unavailable(&error))? {
        LoginTarget::Backend { backend: now, .. } if now == backend => {}
        _ => return Err(LoginFailure::Unavailable),
    }
    // The limit is kept by account id. No real account has the top bit set.
    let hash = blake3::hash(name.as_bytes());
    let bytes = hash.as_bytes().iter().take(8);
    let id = bytes.fold(0, |id, byte| (id << 8) | u64::from(*byte));
    match registration.count_for_user(AccountId(id | (1 << 63))) {
        true => Ok(()),
        false => Err(LoginFailure::TooManySessions),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_recovery_state::{RepositoryCheck, SiteState};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn login_fails_temporarily_while_the_site_awaits_recovery() {
        let store = MemoryCluster::new();
        let look_up = || settled_target(&store, "ann@a.test", CredentialScope::Imap);
        assert!(matches!(look_up().await, Ok(LoginTarget::Unknown)));
        let check = Some(("/backup".to_owned(), RepositoryCheck::AwaitsRecovery));
        SiteState::update(&store, |state| state.check.clone_from(&check)).await.unwrap();
        assert!(matches!(look_up().await, Err(LoginFailure::Unavailable)));
    }
}
