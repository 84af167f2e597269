//! Master logins: an account listed in `login.masters` opens another user's mail with its own
//! password.
//!
//! The client names the user as the authorization identity (RFC 4422 §3.4.1), or logs in as
//! `user*master`, which is Dovecot's syntax for clients without SASL. Only those that are also in
//! `login.smtp_masters` can submit mail, and none can use JMAP or the web login.

use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{AccountRecord, CredentialScope, PolicyKind, PolicySelection, PolicySubject},
};
use mailrook_types::{AccountId, Address};

use crate::{
    AccountBindings, BoundSetting, LoggedInUser, LoginClient, LoginFailure, LoginServices,
    LoginStep, account_of_ldap_master, log_refused_login_as,
    login::{account_of_ldap_name, log_unavailable},
};

const SEPARATOR: char = '*';

/// Master account that logged in on behalf of another user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MasterGrant {
    /// Account of the master.
    pub account: AccountId,
    /// Credentials version of the master's account at login time. Any change ends the session.
    pub credentials_version: u64,
}

impl MasterGrant {
    /// True if the master's account record no longer allows the session.
    pub(crate) fn is_revoked(self, master: Option<&AccountRecord>) -> bool {
        master.is_none_or(|master| master.credentials_version > self.credentials_version)
    }
}

/// True if the node has masters, and the protocol supports their logins.
pub(crate) fn is_enabled(scope: CredentialScope, logins: &LoginServices) -> bool {
    !logins.config.masters.is_empty()
        && matches!(scope, CredentialScope::Imap | CredentialScope::Pop3 | CredentialScope::Smtp)
}

/// True if the login name is listed, or belongs to a master. [`MasterLogin::act_as`] has the last
/// word.
pub(crate) async fn may_be_master(
    name: &str,
    logins: &LoginServices,
    directory: &dyn AccountDirectory,
) -> Result<bool, LoginFailure> {
    let is_listed = |name: Address| {
        let mut masters = logins.config.masters.iter();
        masters.any(|master| master.to_lowercase() == name.to_lowercase())
    };
    if Address::parse(name).is_ok_and(is_listed) {
        return Ok(true);
    }
    let unavailable = |error: StoreError| log_unavailable(&error);
    let Some(account) = directory.login_account(name).await.map_err(unavailable)? else {
        return Ok(false);
    };
    is_master(&account.record, &logins.config.masters, logins, directory).await.map_err(unavailable)
}

/// Splits `user*master` into two complete names.
pub(crate) fn split_name(name: &str, logins: &LoginServices) -> Option<(String, String)> {
    let complete = |name: &str| match &logins.config.default_domain {
        Some(domain) if !name.contains('@') => format!("{name}@{domain}"),
        _ => name.to_owned(),
    };
    let (user, master) = name.rsplit_once(SEPARATOR)?;
    Some((complete(user), complete(master)))
}

/// True if one of these entries of `login.masters` is bound to the account, or is not bound yet and
/// has its address or present LDAP login name. A cached name may be outdated.
async fn is_master(
    master: &AccountRecord,
    entries: &[Address],
    logins: &LoginServices,
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    let bindings = AccountBindings::read(BoundSetting::Masters, directory).await?;
    let own = bindings.entries_of(master.id, directory).await?;
    let mut unbound = Vec::new();
    for listed in entries {
        let is_match = if bindings.contains(listed) {
            own.contains(&listed.to_lowercase())
        } else {
            unbound.push(listed);
            let listed = directory.canonical_address(listed).await?;
            listed.to_lowercase() == master.address.to_lowercase()
        };
        if is_match {
            return Ok(true);
        }
    }
    let Some(ldap) = logins.foreign_passwords.ldap() else {
        return Ok(false);
    };
    let (domain, tables) = (logins.config.default_domain.as_ref(), &*ldap.names.tables);
    for listed in unbound {
        let found = Box::pin(account_of_ldap_master(listed, domain, tables, directory)).await?;
        if found.is_some_and(|record| record.id == master.id) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True if a lesser role has set a password of the account, and the site has not locked it out since.
pub async fn has_lesser_password(
    account: AccountId,
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    let kind = PolicyKind::PASSWORD_SETTERS;
    let selection = PolicySelection::Owned(kind, PolicySubject::Account(account));
    Ok(directory.setting(&kind.version_setting()).await?.is_some()
        && !mailrook_shared_state::policies::records(directory, selection).await?.is_empty())
}

/// Login of a master whose own credentials have been verified.
pub(crate) struct MasterLogin<'a> {
    pub(crate) master: &'a AccountRecord,
    pub(crate) scope: CredentialScope,
    /// Name of the protocol in the log.
    pub(crate) protocol: &'static str,
    pub(crate) client: LoginClient,
}

impl MasterLogin<'_> {
    /// Converts the login into one as `user`, and logs it.
    pub(crate) async fn act_as(
        self,
        user: &str,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> LoginStep {
        let MasterLogin { master, scope, protocol, client } = self;
        let refuse = |reason| {
            let name = format!("{user}{SEPARATOR}{}", master.address);
            log_refused_login_as(protocol, client, Some(&name), reason);
            LoginStep::Failed(LoginFailure::Credentials)
        };
        let (entries, unlisted) = match scope {
            CredentialScope::Smtp => {
                (&logins.config.smtp_masters, "master is not in login.smtp_masters")
            }
            _ => (&logins.config.masters, "master login by an account that is not listed"),
        };
        match is_master(master, entries, logins, directory).await {
            Ok(true) => {}
            Ok(false) => return refuse(unlisted),
            Err(error) => return LoginStep::Failed(log_unavailable(&error)),
        }
        match has_lesser_password(master.id, directory).await {
            Ok(false) => {}
            Ok(true) => {
                return refuse(
                    "a lesser role has set a password of the master: run `mailrook account lockout`",
                );
            }
            Err(error) => return LoginStep::Failed(log_unavailable(&error)),
        }
        let mut found = directory.login_account(user).await;
        if matches!(found, Ok(None)) {
            match account_of_ldap_name(user, logins, directory).await {
                Ok(Some(record)) => {
                    found = directory.login_account(&record.address.to_string()).await
                }
                Ok(None) => {}
                Err(failure) => return LoginStep::Failed(failure),
            }
        }
        let account = match found {
            Ok(Some(account)) if account.record.enabled => account,
            Ok(Some(_)) => return refuse("master login to a disabled account"),
            Ok(None) => return refuse("master login to an unknown user"),
            Err(error) => return LoginStep::Failed(log_unavailable(&error)),
        };
        let originating_ip = client.originating_ip.map(tracing::field::display);
        let client = client.ip.map_or_else(|| "-".to_owned(), |ip| ip.to_canonical().to_string());
        tracing::info!(%client, protocol, originating_ip, master = %master.address, user = %account.record.address, "master login");
        LoginStep::Done(Box::new(LoggedInUser {
            account: *account,
            password: None,
            master: Some(MasterGrant {
                account: master.id,
                credentials_version: master.credentials_version,
            }),
        }))
    }
}
