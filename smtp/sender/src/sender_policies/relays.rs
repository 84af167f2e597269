//! Relay hosts by sender.

use std::{collections::HashMap, fmt, net::IpAddr, sync::Arc};

use mailrook_dns::DnsName;
use mailrook_routing::route::{MailRoute, MailRouteTarget, MailRouteTls};
use mailrook_shared_state::policies::{Policy, Stored};
use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{AccountId, Address, Domain, LocalPart};
use serde::{Deserialize, Serialize};

use crate::SmtpRoute;

/// Port of submission over implicit TLS (RFC 8314 §3.3).
const SUBMISSIONS_PORT: u16 = 465;

/// Relay host for a sender's outbound mail. Connections are shared only if all settings are equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SenderRelay {
    /// Host name or address literal.
    pub host: Domain,
    /// TCP port. Port 465 uses implicit TLS.
    pub port: u16,
    /// TLS policy.
    pub tls: RelayTls,
    /// Credentials for SMTP AUTH.
    pub login: Option<RelayCredentials>,
}

/// TLS policy for a relay host, as in [`MailRouteTls`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RelayTls {
    /// DANE if the host has it, otherwise opportunistic TLS.
    Policy,
    /// No TLS.
    Never,
    /// TLS with any certificate.
    Encrypted,
    /// TLS with a valid certificate for the host's name.
    Verified,
}

/// Credentials for a relay host. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RelayCredentials {
    /// User name.
    pub user: String,
    /// Password.
    pub password: String,
}

/// Sender whose mail is routed through a relay host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RelayedSender {
    /// Mail with this envelope sender, in lower case.
    Address(Address),
    /// Mail of this account, with any envelope sender.
    Account(AccountId),
    /// Mail with an envelope sender in this domain.
    Domain(Domain),
}

impl Policy for SenderRelay {
    const KIND: PolicyKind = PolicyKind::SENDER_RELAY;
}

impl fmt::Debug for RelayCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("RelayCredentials");
        fields.field("user", &self.user).finish_non_exhaustive()
    }
}

impl SenderRelay {
    /// Converts the relay host to a route. Returns `None` if the host is not a valid name or
    /// address.
    pub(crate) fn to_route(&self) -> Option<SmtpRoute> {
        let host = self.host.as_str();
        let target = match self.host.is_literal() {
            true => {
                let address = host.trim_matches(['[', ']']).trim_start_matches("ipv6:");
                MailRouteTarget::Address(address.parse::<IpAddr>().ok()?)
            }
            false => MailRouteTarget::Host(DnsName::parse(host).ok()?),
        };
        let tls = match self.tls {
            RelayTls::Policy => MailRouteTls::ByPolicy,
            RelayTls::Never => MailRouteTls::Never,
            RelayTls::Encrypted => MailRouteTls::Encrypted,
            RelayTls::Verified => MailRouteTls::Verified { names: Vec::new() },
        };
        let port = self.port;
        Some(SmtpRoute {
            route: MailRoute { target, port, tls },
            implicit_tls: self.has_implicit_tls(),
            login: self.login.as_ref().map(|login| {
                SmtpCredentials {
                    user: login.user.clone(),
                    password: login.password.clone().into(),
                }
                .into()
            }),
        })
    }

    /// True if the relay host uses implicit TLS rather than STARTTLS.
    pub fn has_implicit_tls(&self) -> bool {
        self.port == SUBMISSIONS_PORT
    }
}

impl RelayedSender {
    /// Policy record key for a local sender. It stays valid if the account or domain is renamed.
    pub fn local_key(&self) -> PolicyKey {
        let (owner, name) = match self {
            RelayedSender::Account(account) => (PolicySubject::Account(*account), String::new()),
            RelayedSender::Domain(domain) => (PolicySubject::Domain(domain.clone()), String::new()),
            RelayedSender::Address(Address { local, domain }) => {
                (PolicySubject::Domain(domain.clone()), local.to_string())
            }
        };
        PolicyKey { name, ..PolicyKey::of(SenderRelay::KIND, owner) }
    }

    /// Policy record key for a sender in a non-local domain; `None` for an account.
    pub fn foreign_key(&self) -> Option<PolicyKey> {
        let name = match self {
            RelayedSender::Account(_) => return None,
            RelayedSender::Domain(domain) => domain.to_string(),
            RelayedSender::Address(address) => address.to_string(),
        };
        Some(PolicyKey { name, ..PolicyKey::of(SenderRelay::KIND, PolicySubject::Site) })
    }

    /// Parses the sender from a record key, whether the sender is local or not.
    pub fn from_key(key: &PolicyKey) -> Option<RelayedSender> {
        let name = key.name.as_str();
        Some(match &key.owner {
            PolicySubject::Account(account) => RelayedSender::Account(*account),
            PolicySubject::Domain(domain) if name.is_empty() => {
                RelayedSender::Domain(domain.clone())
            }
            PolicySubject::Domain(domain) => RelayedSender::Address(Address {
                local: LocalPart::parse_lenient(name).ok()?,
                domain: domain.clone(),
            }),
            PolicySubject::Site if name.contains('@') => {
                RelayedSender::Address(Address::parse_lenient(name).ok()?)
            }
            PolicySubject::Site => RelayedSender::Domain(Domain::parse_lenient(name).ok()?),
            PolicySubject::Alias(_) => return None,
        })
    }
}

/// Index of all relay hosts by sender.
pub(super) struct RelayIndex(HashMap<RelayedSender, Arc<SenderRelay>>);

impl RelayIndex {
    pub(super) fn new(records: Vec<Stored<SenderRelay>>) -> RelayIndex {
        let entry = |record: Stored<SenderRelay>| {
            let sender = RelayedSender::from_key(&record.key)?;
            Some((sender, Arc::new(record.value)))
        };
        RelayIndex(records.into_iter().filter_map(entry).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, sender: &RelayedSender) -> Option<Arc<SenderRelay>> {
        self.0.get(sender).cloned()
    }
}
