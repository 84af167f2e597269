//! Session filters, as given by an administrator and forwarded between nodes.

use mailrook_admin_types::SessionProtocol;
use mailrook_types::{AccountId, Address, Domain};
use serde::{Deserialize, Serialize};

/// Maximum sessions per reply, about 400 KB.
pub const SESSION_PAGE: usize = 1_000;

/// Selection of sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFilter {
    /// Matches sessions of this user.
    pub user: Option<Address>,
    /// Account of `user`, if known. Versions without this field match by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<AccountId>,
    /// Matches users of this domain.
    pub domain: Option<Domain>,
    /// Matches sessions of this protocol.
    pub protocol: Option<SessionProtocol>,
}

/// Sessions to close.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionTarget {
    /// One session, by its ID with or without the node name prefix.
    Session(String),
    /// All sessions of a user.
    User(Address),
}

impl SessionFilter {
    /// True if the filter matches a session of `service` in which `user` is logged in to `account`.
    /// Users are compared by account if both accounts are known, otherwise by name.
    pub fn takes(&self, service: &str, user: Option<&str>, account: Option<AccountId>) -> bool {
        let of_user = |wanted: &Address| match (self.account, account) {
            (Some(wanted), Some(account)) => wanted == account,
            _ => user.is_some_and(|user| user.eq_ignore_ascii_case(&wanted.to_string())),
        };
        let of_domain = |wanted: &Domain| {
            let domain = user.and_then(|user| Some(user.rsplit_once('@')?.1));
            domain.is_some_and(|domain| domain.eq_ignore_ascii_case(&wanted.to_string()))
        };
        self.user.as_ref().is_none_or(of_user)
            && self.domain.as_ref().is_none_or(of_domain)
            && self
                .protocol
                .is_none_or(|wanted| SessionProtocol::of_service(service) == Some(wanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_what_is_asked_for() {
        let (user, other) = (Some("One@Example.test"), Some("one@other.test"));
        let of_user = SessionFilter {
            user: Some(Address::parse("one@example.test").unwrap()),
            ..SessionFilter::default()
        };
        let (one, two) = (Some(AccountId(1)), Some(AccountId(2)));
        assert!(of_user.takes("imaps", user, one));
        assert!(!of_user.takes("imaps", other, one) && !of_user.takes("imaps", None, None));
        // The account decides where both sides know it.
        let of_account = SessionFilter { account: one, ..of_user };
        assert!(of_account.takes("imaps", other, one) && of_account.takes("imaps", user, None));
        assert!(!of_account.takes("imaps", user, two) && !of_account.takes("imaps", None, None));
        let of_domain = SessionFilter {
            domain: Some(Domain::parse("other.test").unwrap()),
            protocol: Some(SessionProtocol::Smtp),
            ..SessionFilter::default()
        };
        assert!(of_domain.takes("submission", other, two));
        assert!(!of_domain.takes("pop3", other, two) && !of_domain.takes("submission", user, one));
        assert!(SessionFilter::default().takes("lmtp", None, None));
    }
}
