//! Log of refused logins: one line each, by which an attack is seen, fail2ban works, and "I cannot log in" is
//! answered.
//!
//! The client's address stands first: the rest may be the client's own words, which must not be taken for an address.
//! Passwords and tokens are not known here.

use std::{net::IpAddr, time::Instant};

use mailrook_net::LogLineLimiter;
use mailrook_store_api::meta::CredentialScope;

/// Longest name that is logged, above any address (RFC 5321 §4.5.3.1).
const NAME_CHARS_MAX: usize = 320;

static BUDGET: LogLineLimiter = LogLineLimiter::new();

/// Logs a refused login. `user` is the name as the client gave it, if it came so far.
pub fn log_refused_login(
    scope: CredentialScope,
    client: Option<IpAddr>,
    user: Option<&str>,
    reason: &str,
) {
    let Some(left_out) = BUDGET.try_take(Instant::now()) else {
        return;
    };
    if left_out > 0 {
        tracing::warn!(left_out, "some refused logins were left out of the log");
    }
    // A unix socket has no address.
    let client = client.map_or_else(|| "-".to_owned(), |ip| ip.to_canonical().to_string());
    let user: String = user.unwrap_or("-").chars().take(NAME_CHARS_MAX).collect();
    tracing::info!(%client, protocol = protocol(scope), reason, user, "login failed");
}

fn protocol(scope: CredentialScope) -> &'static str {
    match scope {
        CredentialScope::Imap => "imap",
        CredentialScope::Pop3 => "pop3",
        CredentialScope::Smtp => "smtp",
        CredentialScope::Jmap => "jmap",
        CredentialScope::Browser => "web",
    }
}
