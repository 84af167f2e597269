//! Results of LDAP logins, and their counters.

use mailrook_ldap::BindVerdict;
use mailrook_store_api::meta::AccountRecord;

const BIND_LABELS: [&str; 4] = ["accepted", "wrong_password", "refused", "error"];
const LOGIN_LABELS: [&str; 7] =
    ["accepted", "cached", "outage", "refused", "remembered", "limited", "deferred"];

/// Result of checking a synced account's password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LdapVerdict {
    /// LDAP accepted the password.
    Accepted,
    /// LDAP accepted a new password, which ended the sessions of the old one. Holds the account's
    /// record after that.
    Renewed(Box<AccountRecord>),
    /// Not checked, because the password has a newer version than the login has read.
    Outdated,
    /// Accepted from the cache of recent successful binds.
    Cached,
    /// Accepted during an LDAP outage, because it is the last password that LDAP accepted.
    Outage,
    /// LDAP rejected the login. Holds the reason; `None` for a wrong password.
    Refused(Option<String>),
    /// Rejected without a bind, because LDAP rejected the same password recently.
    Remembered(Option<String>),
    /// Deferred without a bind, because the account has reached its failed-bind limit.
    Limited,
    /// LDAP is unavailable, and the password is not the last one that it accepted.
    LdapDown,
    /// Temporary failure: the password could be checked against neither LDAP nor a stored hash.
    Unavailable,
}

/// Counters of a node's LDAP logins since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LdapLoginStats {
    binds: [u64; BIND_LABELS.len()],
    logins: [u64; LOGIN_LABELS.len()],
}

impl LdapLoginStats {
    /// Number of binds sent to LDAP, by result label.
    pub fn binds(&self) -> [(&'static str, u64); 4] {
        std::array::from_fn(|index| (BIND_LABELS[index], self.binds[index]))
    }

    /// Number of password logins to synced accounts, by result label.
    pub fn logins(&self) -> [(&'static str, u64); 7] {
        std::array::from_fn(|index| (LOGIN_LABELS[index], self.logins[index]))
    }

    pub(super) fn count_bind(&mut self, verdict: Option<BindVerdict>) {
        let index = match verdict {
            Some(BindVerdict::Accepted) => 0,
            Some(BindVerdict::WrongPassword) => 1,
            Some(BindVerdict::Refused(_)) => 2,
            Some(BindVerdict::TimedOut) | None => 3,
        };
        self.binds[index] += 1;
    }

    pub(super) fn count_login(&mut self, verdict: &LdapVerdict) {
        let index = match verdict {
            LdapVerdict::Outdated => return,
            LdapVerdict::Accepted | LdapVerdict::Renewed(_) => 0,
            LdapVerdict::Cached => 1,
            LdapVerdict::Outage => 2,
            LdapVerdict::Refused(_) => 3,
            LdapVerdict::Remembered(_) => 4,
            LdapVerdict::Limited => 5,
            LdapVerdict::LdapDown | LdapVerdict::Unavailable => 6,
        };
        self.logins[index] += 1;
    }
}
