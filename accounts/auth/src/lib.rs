//! Logins: SASL exchanges, and passwords without SASL, run against the directory and a token issuer. SMTP, IMAP and
//! POP3 log in here, and browsers ([`BrowserLogins`]), which have sessions and a second factor.
//!
//! A session begins a [`LoginDriver`] in a [`LoginContext`], sends the client what a [`LoginStep::Challenge`] asks
//! for, and hands its response back, until the login is done or failed; [`confirm_login`] then has it count. Guessing
//! is bounded in one place:
//!
//! - by the cache, the throttle and the pool that hashes, shared by all sessions ([`LoginServices`]);
//! - by the failures that the front ends of a cluster report to each other ([`LoginThrottleSync`]);
//! - by the failures of one connection ([`ConnectionFailedLogins`]). SMTP counts them in its own session, which closes on
//!   other errors too.
//!
//! Access that is revoked after the login is ended by the [`RevocationWatcher`].
//!
//! *Architecture Invariant:* this crate knows no protocol. The session decides how a client hears of a
//! [`LoginFailure`], and learns no more than that itself: not whether there is such a user, nor which part was wrong.

mod app_password_uses;
mod app_passwords;
mod browser_logins;
mod browser_sessions;
mod directory_reads;
mod failed_logins;
mod log_sampler;
mod login;
mod login_confirmation;
mod refused_login_log;
mod revocation;
mod second_factor;
mod stored_passwords;
mod throttle_delay;
mod throttle_sync;
mod totp;

#[cfg(test)]
mod browser_tests;
#[cfg(test)]
mod revocation_tests;
#[cfg(test)]
mod tests;

pub use app_password_uses::{AppPasswordUse, AppPasswordUses, is_app_password};
pub use app_passwords::{
    APP_PASSWORD_REMOVED, APP_PASSWORD_SCOPES, AccountChangeError, AppPasswordInfo,
    add_app_password, list_app_passwords, remove_app_password,
};
pub use browser_logins::{BrowserLogin, BrowserLoginFailure, BrowserLogins, PasswordProof};
pub use browser_sessions::{
    BrowserSession, BrowserSessionId, BrowserSessionList, RequestUser, SESSION_IDLE_MAX,
    SESSIONS_PER_ACCOUNT_MAX, TRUSTED_FOR, end_browser_session, list_browser_sessions,
};
pub use failed_logins::{ConnectionFailedLogins, FailedLoginAction, FailedLoginLimits};
pub use login::{
    LoggedInUser, LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep,
    channel_bindings,
};
pub use login_confirmation::confirm_login;
pub use refused_login_log::log_refused_login;
pub use revocation::{
    LoginGrant, REVOCATION_DELAY_MAX, REVOKED_SESSION_TIMEOUT, RevocationWatcher, revoke_sessions,
};
pub use second_factor::{NewTotpKey, has_second_factor, second_factor, turn_off_second_factor};
pub use stored_passwords::hash_password;
pub use throttle_sync::{LoginThrottleSync, THROTTLE_SYNC_INTERVAL};
