//! Sets, removes and lists relay hosts by sender.

use mailrook_admin_api::{RelayInfo, RelayLogin, RelaySender, RelayTlsPolicy, SendingReply};
use mailrook_sender::{RelayCredentials, RelayTls, RelayedSender, SenderRelay};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{MetaRefusal, RecipientResolution};
use mailrook_types::Domain;

use super::{LISTED_MAX, owner_addresses, truncate};
use crate::request_handler::{AdminError, RequestHandler};

/// Maximum length of a user name or password, the same as for the password file of a route.
const CREDENTIAL_BYTES_MAX: usize = 4_096;

/// Builds a relay host, and refuses settings with which no mail could be sent.
pub(super) fn checked_relay(
    host: Domain,
    port: u16,
    tls: Option<RelayTlsPolicy>,
    login: Option<RelayLogin>,
) -> Result<SenderRelay, AdminError> {
    let tls = match (tls, &login) {
        // By default, a password goes only to a host with a verified certificate.
        (Some(RelayTlsPolicy::Verified), _) | (None, Some(_)) => RelayTls::Verified,
        (Some(RelayTlsPolicy::Policy), _) | (None, None) => RelayTls::Policy,
        (Some(RelayTlsPolicy::Never), _) => RelayTls::Never,
        (Some(RelayTlsPolicy::Encrypted), _) => RelayTls::Encrypted,
    };
    let login = login.map(|login| RelayCredentials {
        password: login.password.reveal().to_owned(),
        user: login.user,
    });
    let is_line = |text: &str| {
        (1..=CREDENTIAL_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
    };
    let has_bad_login =
        (login.as_ref()).is_some_and(|login| !is_line(&login.user) || !is_line(&login.password));
    let relay = SenderRelay { host, port, tls, login };
    let problem = match tls {
        _ if port == 0 => "the port must be between 1 and 65535",
        _ if has_bad_login => "the user name and the password must each be one non-empty line",
        RelayTls::Never if relay.login.is_some() => {
            "a password is sent only over TLS: choose another --tls, or leave out --login"
        }
        RelayTls::Never if relay.has_implicit_tls() => {
            "port 465 uses implicit TLS: choose another port or another --tls"
        }
        RelayTls::Verified if relay.host.is_literal() => {
            "a certificate cannot be verified for an IP address: specify the host's name, or use \
             --tls encrypted"
        }
        _ => return Ok(relay),
    };
    Err(AdminError::Invalid(problem.to_owned()))
}

impl RequestHandler {
    pub(super) async fn set_relay(
        &self,
        sender: RelaySender,
        relay: SenderRelay,
    ) -> Result<SendingReply, AdminError> {
        let directory = &*self.directory;
        let stored = self.relayed_sender(&sender).await?;
        let warning = self.unknown_sender_warning(&sender).await?;
        // The domain may have become local since the record was first set.
        let mut changes = vec![policies::put(stored.local_key(), &relay)];
        changes.extend(stored.foreign_key().map(policies::delete));
        let outcome = policies::change(directory, changes).await?;
        let changed = match (outcome, stored.foreign_key()) {
            (Err(MetaRefusal::NoSuchDomain(_)), Some(key)) => {
                policies::change(directory, vec![policies::put(key, &relay)]).await??
            }
            (outcome, _) => outcome?,
        };
        Ok(SendingReply::Relay {
            relay: relay_info(sender, relay),
            changed: changed.contains(&true),
            warning,
        })
    }

    pub(super) async fn remove_relay(
        &self,
        sender: RelaySender,
    ) -> Result<SendingReply, AdminError> {
        let directory = &*self.directory;
        let stored = self.relayed_sender(&sender).await?;
        for key in [stored.local_key()].into_iter().chain(stored.foreign_key()) {
            if let Some(record) = policies::get::<SenderRelay>(directory, key).await? {
                let changes = vec![policies::delete(record.key)];
                let changed = policies::change(directory, changes).await??;
                return Ok(SendingReply::Relay {
                    relay: relay_info(sender, record.value),
                    changed: changed.contains(&true),
                    warning: None,
                });
            }
        }
        Err(AdminError::Refused(format!(
            "no relay host is set for the {sender}; see `mailrook sending relay list`"
        )))
    }

    pub(super) async fn list_relays(&self) -> Result<SendingReply, AdminError> {
        let mut records = policies::list::<SenderRelay>(&*self.directory, None).await?;
        let omitted = truncate(&mut records, LISTED_MAX);
        let addresses = owner_addresses(&*self.directory, &records).await?;
        let relays = records.into_iter().filter_map(|record| {
            let sender = match RelayedSender::from_key(&record.key)? {
                RelayedSender::Address(address) => RelaySender::Address(address),
                RelayedSender::Account(id) => RelaySender::Account(addresses.get(&id)?.clone()),
                RelayedSender::Domain(domain) => RelaySender::Domain(domain),
            };
            Some(relay_info(sender, record.value))
        });
        let relays = relays.collect();
        Ok(SendingReply::RelayList { relays, omitted })
    }

    /// Warns of an unknown sender. It is not refused, because devices and programs may use any
    /// sender.
    async fn unknown_sender_warning(
        &self,
        sender: &RelaySender,
    ) -> Result<Option<String>, AdminError> {
        let problem = match sender {
            RelaySender::Account(_) => return Ok(None),
            RelaySender::Domain(domain) => match self.directory.has_domain(domain).await? {
                true => return Ok(None),
                false => "is not local",
            },
            RelaySender::Address(address) => match self.directory.resolve(address).await? {
                RecipientResolution::NotLocal => "is not in a local domain",
                RecipientResolution::NoSuchUser => "is neither an account nor an alias",
                _ => return Ok(None),
            },
        };
        Ok(Some(format!("the {sender} {problem}: check its spelling")))
    }

    async fn relayed_sender(&self, sender: &RelaySender) -> Result<RelayedSender, AdminError> {
        Ok(match sender {
            RelaySender::Address(address) => RelayedSender::Address(address.to_lowercase()),
            RelaySender::Account(user) => {
                RelayedSender::Account(self.known_account(user).await?.id)
            }
            RelaySender::Domain(domain) => RelayedSender::Domain(domain.clone()),
        })
    }
}

fn relay_info(sender: RelaySender, relay: SenderRelay) -> RelayInfo {
    RelayInfo {
        sender,
        host: relay.host,
        port: relay.port,
        tls: match relay.tls {
            RelayTls::Policy => RelayTlsPolicy::Policy,
            RelayTls::Never => RelayTlsPolicy::Never,
            RelayTls::Encrypted => RelayTlsPolicy::Encrypted,
            RelayTls::Verified => RelayTlsPolicy::Verified,
        },
        user: relay.login.map(|login| login.user),
    }
}
