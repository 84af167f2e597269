//! Logs one line per failed login, for attack detection, fail2ban and troubleshooting.
//!
//! The client IP address comes first, because later fields may contain client-supplied text that
//! must not be mistaken for the address. An address that a front end has named follows the reason,
//! where the fail2ban filter stops reading. This module never sees passwords or tokens.

use std::time::Instant;

use mailrook_pacing::LogLimiter;
use mailrook_store_api::meta::CredentialScope;

use crate::LoginClient;

/// Maximum logged length of a login name; longer than any valid address (RFC 5321 §4.5.3.1).
const NAME_CHARS_MAX: usize = 320;

static BUDGET: LogLimiter = LogLimiter::for_clients();

/// Logs a failed login. `user` is the name as sent by the client, if the exchange got that far.
pub fn log_refused_login(
    scope: CredentialScope,
    client: impl Into<LoginClient>,
    user: Option<&str>,
    reason: &str,
) {
    log_refused_login_as(protocol(scope), client, user, reason);
}

/// Logs a failed login under the given protocol name, for a protocol that has no credential scope
/// of its own.
pub fn log_refused_login_as(
    protocol: &'static str,
    client: impl Into<LoginClient>,
    user: Option<&str>,
    reason: &str,
) {
    let Some(left_out) = BUDGET.try_take(Instant::now()) else {
        return;
    };
    if left_out > 0 {
        tracing::warn!(left_out, "log rate limit reached; some failed logins were not logged");
    }
    let LoginClient { ip, originating_ip } = client.into();
    let originating_ip = originating_ip.map(tracing::field::display);
    // A unix socket has no address.
    let client = ip.map_or_else(|| "-".to_owned(), |ip| ip.to_canonical().to_string());
    let user: String = user.unwrap_or("-").chars().take(NAME_CHARS_MAX).collect();
    tracing::info!(%client, protocol, reason, originating_ip, user, "login failed");
}

/// Returns the protocol name that is logged for a credential scope.
pub(crate) fn protocol(scope: CredentialScope) -> &'static str {
    match scope {
        CredentialScope::Imap => "imap",
        CredentialScope::Pop3 => "pop3",
        CredentialScope::Smtp => "smtp",
        CredentialScope::Jmap => "jmap",
        CredentialScope::Browser => "web",
    }
}
