//! Authenticates SASL exchanges and plain password logins against the directory and a token issuer.
//! Used by SMTP, IMAP, POP3 and ManageSieve, and by browsers ([`BrowserLogins`]), which also have
//! sessions, a second factor and [`SingleSignOn`].
//!
//! A session starts a [`LoginDriver`] with a [`LoginContext`], sends each [`LoginStep::Challenge`]
//! to the client and passes the response back, until the login succeeds or fails. [`confirm_login`]
//! then finalizes a successful login. Password guessing is limited in one place, by:
//!
//! - the cache, throttle and hashing pool shared by all sessions ([`LoginServices`]);
//! - the failure counts that a cluster's front ends exchange ([`LoginThrottleSync`]);
//! - the per-connection failure limit ([`ConnectionFailedLogins`]). SMTP counts failures in its own
//!   session instead, which also closes on other errors.
//!
//! The login of a user who is hosted on an external back end ends in a [`ForwardedLogin`] instead.
//!
//! The [`RevocationWatcher`] terminates sessions whose access is revoked after login.
//!
//! Passwords from another server are upgraded at their first login ([`ForeignPasswords`]).
//! Passwords are checked at external back ends through a [`BackendPasswordChecker`], and in LDAP
//! through [`LdapLogins`].
//!
//! *Architecture Invariant:* this crate is protocol-independent. The session decides how to report
//! a [`LoginFailure`] to the client. The failure reveals neither whether the user exists nor which
//! part of the credentials was wrong.

mod account_bindings;
mod accountless_sessions;
mod app_password_uses;
mod app_passwords;
mod backend_passwords;
mod browser_logins;
mod browser_sessions;
mod console_sessions;
mod credential_refusal;
mod directory_reads;
mod failed_logins;
mod foreign_passwords;
mod forwarded_login;
mod front_ends;
mod inherited_login;
mod ldap_logins;
mod login;
mod login_confirmation;
mod login_history;
mod master_login;
mod oidc;
mod oidc_grant;
mod password_changes;
mod pending_conversions;
mod refused_login_log;
mod revocation;
mod second_factor;
mod session_guard;
mod session_lifetime;
mod storage_key;
mod stored_login;
mod stored_passwords;
mod subject_binding;
mod throttle_delay;
mod throttle_sync;
mod totp;

#[cfg(test)]
mod browser_tests;
#[cfg(test)]
mod forwarded_login_tests;
#[cfg(test)]
mod inherited_tests;
#[cfg(test)]
mod oidc_tests;
#[cfg(test)]
mod revocation_tests;
#[cfg(test)]
mod tests;

pub use account_bindings::{AccountBindings, BoundSetting};
pub use app_password_uses::{AppPasswordUse, AppPasswordUses, is_app_password};
pub use app_passwords::{
    APP_PASSWORD_REMOVED, APP_PASSWORD_SCOPES, AccountChangeError, AppPasswordInfo,
    add_app_password, list_app_passwords, remove_app_password,
};
pub use backend_passwords::BackendPasswordChecker;
pub use browser_logins::{
    BrowserLogin, BrowserLoginFacts, BrowserLoginFailure, BrowserLogins, PasswordProof,
};
pub use browser_sessions::{
    BrowserSession, BrowserSessionId, BrowserSessionList, RequestUser, SESSION_IDLE_MAX,
    SESSIONS_PER_ACCOUNT_MAX, TRUSTED_FOR, end_browser_session, list_browser_sessions,
};
pub use console_sessions::{
    CONSOLE_SESSION_LIFETIME, ConsoleLogin, ConsoleLoginFailure, ConsoleUser,
};
pub use credential_refusal::CredentialRefusal;
pub use failed_logins::{ConnectionFailedLogins, FailedLoginAction, FailedLoginLimits};
pub use foreign_passwords::{ForeignPasswords, is_scram_in_use};
pub use forwarded_login::{ForwardedLogin, PROXY_TTL, ProxiedProtocol, SWITCH_WAIT_MAX};
pub use front_ends::{FrontEndLogin, LoginClient};
pub use inherited_login::learn_password;
pub use ldap_logins::{
    LdapLoginSettings, LdapLoginStats, LdapLogins, account_of_ldap_master, forget_ldap_passwords,
    store_ldap_login_names,
};
pub use login::{
    LoggedInUser, LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep, TrialLogin,
    TrialOutcome, channel_bindings,
};
pub use login_confirmation::confirm_login;
pub use login_history::{AccountLogins, LoginHistory, LoginRecord, account_logins};
pub use master_login::{MasterGrant, has_lesser_password};
pub use oidc::{SIGN_ON_TIMEOUT, SignOnFailure, SignOnReturn, SignOnSession, SingleSignOn};
pub use pending_conversions::convert_passwords;
pub use refused_login_log::{log_refused_login, log_refused_login_as};
pub use revocation::{
    LoginGrant, REVOCATION_DELAY_MAX, REVOKED_SESSION_TIMEOUT, RevocationWatcher, revoke_sessions,
};
pub use second_factor::{
    NewTotpKey, has_second_factor, issue_second_factor, second_factor, turn_off_second_factor,
};
pub use session_guard::{is_guard_satisfied, new_session_guard};
pub use session_lifetime::{SessionKind, SessionLifetime};
pub use storage_key::inherit_storage_key;
pub use stored_login::StoredLogin;
pub use stored_passwords::{hash_password, import_hash, import_password};
pub use subject_binding::{SubjectBinding, SubjectProvider};
pub use throttle_sync::{LoginThrottleSync, THROTTLE_SYNC_INTERVAL};

/// Minimum interval between two log lines of the same kind: frequent enough to follow live, and at
/// most six lines a minute.
const LOG_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);
