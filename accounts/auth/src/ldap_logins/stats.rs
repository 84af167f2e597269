//! Results of LDAP logins, and their counters.

use mailrook_ldap::BindVerdict;

const BIND_LABELS: [&str; 4] = ["accepted", "wrong_password", "refused", "error"];
const LOGIN_LABELS: [&str; 7] = [
    "accepted",
    "cached",
    "outage",
    "refused",
    "remembered",
    "limited",
    "deferred",
];

/// Result of the check of a synced account's password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LdapVerdict {
    /// LDAP has accepted it.
    Accepted,
    /// LDAP accepted it a short time ago.
    Cached,
    /// LDAP does not answer, and it is the last good password.
    Outage,
    /// LDAP has refused the user for this reason; without one, the password is wrong.
    Refused(Option<String>),
    /// LDAP refused it a short time ago.
    Remembered(Option<String>),
    /// It was not sent, because the account has had too many wrong passwords.
    Limited,
    /// LDAP does not answer, and it is not the last good password.
    LdapDown,
    /// It could not be compared with anything.
    Unavailable,
}

/// Counters of a node's LDAP logins since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LdapLoginStats {
    binds: [u64; BIND_LABELS.len()],
    logins: [u64; LOGIN_LABELS.len()],
}

impl LdapLoginStats {
    /// Password checks that were sent to LDAP, by the label of their result.
    pub fn binds(&self) -> [(&'static str, u64); 4] {
        std::array::from_fn(|index| (BIND_LABELS[index], self.binds[index]))
    }

    /// Logins with the password of a synced account, by the label of their result.
    pub fn logins(&self) -> [(&'static str, u64); 7] {
        std::array::from_fn(|index| (LOGIN_LABELS[index], self.logins[index]))
    }

    pub(super) fn count_bind(&mut self, verdict: Option<BindVerdict>) {
        let index = match verdict {
            Some(BindVerdict::Accepted) => 0,
            Some(BindVerdict::WrongPassword) => 1,
            Some(BindVerdict::Refused(_)) => 2,
            None => 3,
        };
        self.binds[index] += 1;
    }

    pub(super) fn count_login(&mut self, verdict: &LdapVerdict) {
        let index = match verdict {
            LdapVerdict::Accepted => 0,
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
