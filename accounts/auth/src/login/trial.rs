//! Trial logins, which show an administrator what a mail client gets, and why.

use std::sync::Arc;

use mailrook_sasl::{ChannelBindings, SaslExchange, SaslStep};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{AccountRecord, CredentialScope, LoginTarget},
};

use super::{
    LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep, ldap::target_of_typed_name,
};
use crate::ldap_logins::LdapVerdict;

/// Name of trial logins in the log.
const PROTOCOL: &str = "explain";

/// IMAP login from a network that the user has not logged in from. It is neither throttled nor
/// recorded in the account's history; in all else it is a real login.
pub struct TrialLogin<'a> {
    /// Services of the node's real logins.
    pub logins: &'a LoginServices,
    /// Directory in which accounts are looked up.
    pub directory: &'a dyn AccountDirectory,
    /// Login name as the user types it.
    pub name: &'a str,
}

/// Result of a [`TrialLogin`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrialOutcome {
    /// Description of the success, or the cause of the failure.
    pub result: Result<String, String>,
    /// True if the password was taken for the LDAP password, but no bind has answered for it.
    pub lacks_bind: bool,
}

/// Details that a [`LoginDriver`] records for a trial.
#[derive(Default)]
pub(super) struct TrialNotes {
    pub(super) verdict: Option<LdapVerdict>,
}

impl TrialLogin<'_> {
    /// Finds the account that the name stands for.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn account(&self) -> Result<Option<AccountRecord>, LoginFailure> {
        // The exchange normalizes the name; it checks no password before the lookup.
        let (_, SaslStep::Lookup(name)) = self.begin("unused") else {
            return Ok(None);
        };
        let target =
            target_of_typed_name(&name, CredentialScope::Imap, self.logins, self.directory);
        Ok(match target.await? {
            LoginTarget::Account(account) => Some(account.record),
            LoginTarget::Backend { .. } | LoginTarget::Unknown => None,
        })
    }

    /// True if wrong passwords keep a new password of the account from being sent to LDAP.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn is_limited(&self, record: &AccountRecord) -> Result<bool, StoreError> {
        let known = (record.credentials.iter()).find(|known| known.ldap_id().is_some());
        match (self.logins.foreign_passwords.ldap(), known) {
            (Some(ldap), Some(known)) => ldap.is_limited(record.id, known).await,
            _ => Ok(false),
        }
    }

    /// Logs in with a password.
    pub async fn run(&self, password: &str) -> TrialOutcome {
        let logins = LoginServices {
            history: Arc::default(),
            app_password_uses: Arc::default(),
            ..self.logins.clone()
        };
        let (mut login, step) = self.begin(password);
        (login.protocol, login.trial) = (PROTOCOL, Some(Box::default()));
        let step = login.advance(step, &logins, self.directory).await;
        let verdict = login.trial.take().and_then(|notes| notes.verdict);
        let result = match step {
            LoginStep::Done(user) => Ok(format!("opens {}", user.account.record.address)),
            LoginStep::Forward(forward) => Ok(format!(
                "is proxied to back end {}, which was not tried",
                forward.backend.backend.name
            )),
            LoginStep::Challenge(_) => Err(LoginFailure::Malformed.text().to_owned()),
            LoginStep::Failed(failure) => Err(match (failure, &verdict) {
                (LoginFailure::Credentials, None) => login.credentials_failure_reason().to_owned(),
                (_, verdict) => (verdict.as_ref().and_then(describe_refusal))
                    .unwrap_or_else(|| failure.text().to_owned()),
            }),
        };
        let lacks_bind = !matches!(
            verdict,
            None | Some(LdapVerdict::Accepted | LdapVerdict::Renewed(_) | LdapVerdict::Refused(_))
        );
        TrialOutcome { result, lacks_bind }
    }

    fn begin(&self, password: &str) -> (LoginDriver, SaslStep) {
        let context = LoginContext {
            logins: self.logins,
            directory: self.directory,
            scope: CredentialScope::Imap,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        LoginDriver::begin(context, |sasl| {
            SaslExchange::with_password(self.name.as_bytes(), password.as_bytes(), sasl)
        })
    }
}

fn describe_refusal(verdict: &LdapVerdict) -> Option<String> {
    let because = |reason: &Option<String>| {
        (reason.clone()).unwrap_or_else(|| "the password is wrong".to_owned())
    };
    Some(match verdict {
        LdapVerdict::Refused(reason) => format!("refused by LDAP: {}", because(reason)),
        LdapVerdict::Remembered(reason) => format!(
            "refused without a bind, because LDAP refused this password recently: {}; {}",
            because(reason),
            match reason {
                Some(_) => "try again in a minute",
                None => "`mailrook session kill --account ADDRESS` ends the wait",
            }
        ),
        LdapVerdict::Limited => {
            "deferred without a bind, after too many wrong passwords".to_owned()
        }
        LdapVerdict::LdapDown => {
            "deferred: LDAP is unavailable, and this is not the last good password".to_owned()
        }
        _ => return None,
    })
}
