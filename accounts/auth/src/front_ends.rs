//! Clients behind the networks of `login.front_ends`, such as a groupware server.
//!
//! The address that a front end names is logged, recorded and throttled beside the connection's
//! own. Every right, exemption and limit depends on the connection's address alone.

use std::net::IpAddr;

use mailrook_net::LoginAttemptFacts;
use mailrook_types::AccountId;

use crate::{LoggedInUser, LoginServices, login::describe_credential};

/// Addresses that a login is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginClient {
    /// Address of the connection; `None` on a unix socket.
    pub ip: Option<IpAddr>,
    /// Address that a front end has named as that of its client.
    pub originating_ip: Option<IpAddr>,
}

impl LoginClient {
    pub(crate) fn of(attempt: Option<LoginAttemptFacts>) -> LoginClient {
        LoginClient {
            ip: attempt.map(|attempt| attempt.address),
            originating_ip: attempt.and_then(|attempt| attempt.originating_ip),
        }
    }
}

impl From<Option<IpAddr>> for LoginClient {
    fn from(ip: Option<IpAddr>) -> LoginClient {
        LoginClient { ip, originating_ip: None }
    }
}

/// A front end's IMAP login, kept until the front end names its client.
#[derive(Debug)]
pub struct FrontEndLogin {
    account: AccountId,
    user: String,
    credential: String,
}

impl FrontEndLogin {
    /// Captures the account and the credential of a successful login.
    pub fn of(user: &LoggedInUser) -> FrontEndLogin {
        let credential = match user.master {
            Some(_) => "master login".to_owned(),
            None => describe_credential(user.password.as_ref()),
        };
        let record = &user.account.record;
        FrontEndLogin { account: record.id, user: record.address.to_string(), credential }
    }

    /// Address of the account at the time of the login.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Records the login with both addresses, for `account show`.
    pub fn record(&self, client: LoginClient, logins: &LoginServices) {
        logins.history.record_login(self.account, "imap", client, || self.credential.clone());
    }
}

impl LoginServices {
    /// True if a connection from this address may name its client.
    pub fn is_front_end(&self, ip: Option<IpAddr>) -> bool {
        ip.is_some_and(|ip| self.config.front_ends.iter().any(|network| network.0.contains(ip)))
    }
}
