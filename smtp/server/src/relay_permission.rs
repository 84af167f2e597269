//! Relay permissions: sending without authentication, for the networks of the client table and
//! for programs on this machine.
//!
//! Such a client is treated as a user without a mailbox: its messages get the same header fixes,
//! signatures, counters and limits. A client that authenticates anyway is treated as the
//! authenticated user.

use mailrook_config::{ClientPattern, SigningDomain, SmtpClientConfig};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::meta::{AccountHome, AccountRecord, LoginAccount};
use mailrook_types::{
    AccountId, Address, AddressPattern, Domain, LocalPart, ReversePath, ShardId, Timestamp,
};

use crate::{
    client_rights::{ClientRights, Right},
    outgoing::SendingLimits,
};

/// Bit that marks the pseudo account id of a permission. Real account ids count up from 1 and never
/// reach it.
const PSEUDO_ACCOUNT_BIT: u64 = 1 << 63;

/// Permission for clients to send without a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayPermission {
    /// Name used in the log. Permissions with the same name share their limits cluster-wide.
    name: String,
    is_for_programs: bool,
    pub(crate) rights: ClientRights,
    /// Domain appended to unqualified names such as `root`.
    pub domain: Domain,
    /// Sending limits, shared by all clients of this permission.
    pub limits: SendingLimits,
}

impl RelayPermission {
    /// Creates the permission of a local program that has no entry in the client table.
    pub fn for_program(
        name: String,
        senders: Vec<AddressPattern>,
        domain: Domain,
        limits: SendingLimits,
    ) -> RelayPermission {
        let rights = ClientRights::new(&SmtpClientConfig {
            senders: Some(senders.into_iter().map(ClientPattern::Named).collect()),
            ..SmtpClientConfig::default()
        });
        RelayPermission { name, is_for_programs: true, rights, domain, limits }
    }

    /// Returns the same permission for local recipients only.
    #[must_use]
    pub fn without_relaying(&self) -> RelayPermission {
        let mut permission = self.clone();
        permission.rights.may_relay = false;
        permission
    }

    /// Creates the permission of an entry's networks; `None` if they only deliver inbound mail.
    pub(crate) fn for_network(
        entry: &SmtpClientConfig,
        hostname: &Domain,
    ) -> Option<RelayPermission> {
        if entry.senders().is_empty() {
            return None;
        }
        let rights = ClientRights::new(entry);
        let (messages, recipients) = entry.hourly_limits();
        Some(RelayPermission {
            name: entry.name(),
            is_for_programs: false,
            domain: first_domain(&rights).unwrap_or_else(|| hostname.clone()),
            limits: SendingLimits::per_hour(messages, recipients),
            rights,
        })
    }

    /// Applies a local user's entry. Senders and limits stay, unless the entry sets them.
    pub(crate) fn with_entry(self, entry: &SmtpClientConfig) -> RelayPermission {
        let senders = self.rights.senders.into_iter().map(ClientPattern::Named);
        let rights = ClientRights::new(&SmtpClientConfig {
            senders: entry.senders.clone().or_else(|| Some(senders.collect())),
            ..entry.clone()
        });
        let domain = first_domain(&rights).filter(|_| entry.senders.is_some());
        RelayPermission {
            name: self.name,
            is_for_programs: true,
            domain: domain.unwrap_or(self.domain),
            limits: SendingLimits::per_hour(
                entry.messages_per_hour.or(self.limits.messages).unwrap_or(0),
                entry.recipients_per_hour.or(self.limits.recipients).unwrap_or(0),
            ),
            rights,
        }
    }

    /// True if the clients are programs on this machine. No network client gets such a permission.
    pub(crate) fn is_for_programs(&self) -> bool {
        self.is_for_programs
    }

    /// Pseudo account that represents the clients of this permission.
    pub(crate) fn pseudo_account(&self) -> LoginAccount {
        let hash = blake3::hash(self.name.as_bytes());
        let (half, _) = hash.as_bytes().split_at(8);
        let id = half.iter().fold(0, |id, byte| (id << 8) | u64::from(*byte));
        LoginAccount {
            record: AccountRecord {
                id: match self.is_for_programs() {
                    true => mailrook_sender::program_account(id),
                    false => AccountId(id | PSEUDO_ACCOUNT_BIT),
                },
                address: self.sender(),
                shard: ShardId(0),
                enabled: true,
                quota_storage_bytes: None,
                quota_messages: None,
                credentials: Vec::new(),
                credentials_version: 0,
                created: Timestamp::default(),
                home: AccountHome::Here,
                home_epoch: 0,
            },
            senders: self.rights.addresses().cloned().collect(),
        }
    }

    /// Adds a domain to a bare local part, preferring an address that the client may send from.
    pub(crate) fn qualify(&self, local: LocalPart) -> Address {
        let domain = self.domain.clone();
        let address = Address { local, domain };
        match self.is_sender_allowed(&address) {
            true => address,
            false => self.rights.addresses().next().cloned().unwrap_or(address),
        }
    }

    /// Checks the sender given by MAIL.
    pub(crate) fn check_sender(&self, reverse_path: &ReversePath) -> Result<(), SmtpReply> {
        match reverse_path {
            ReversePath::Address(sender) if !self.is_sender_allowed(sender) => {
                let senders: Vec<String> =
                    self.rights.senders.iter().map(AddressPattern::to_string).collect();
                let senders = senders.iter().take(3).map(String::as_str);
                let senders = senders.collect::<Vec<_>>().join(", ");
                let text = format!(
                    "{sender} may not send without authentication; allowed senders: {senders}"
                );
                Err(Right::Senders.explain(
                    &self.rights,
                    SmtpReply::new(
                        ReplyCode::MailboxNameNotAllowed553,
                        EnhancedCode::NOT_AUTHORISED,
                        text,
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    /// True if the clients may use this envelope sender.
    pub fn is_sender_allowed(&self, sender: &Address) -> bool {
        self.rights.allows_sender(sender)
    }

    fn sender(&self) -> Address {
        let named = self.rights.addresses().next().cloned();
        named.unwrap_or_else(|| Address {
            local: LocalPart::parse("root").expect("an atom is a valid local part"),
            domain: self.domain.clone(),
        })
    }
}

/// Returns the domain of the first named sender, or else the first signing domain.
fn first_domain(rights: &ClientRights) -> Option<Domain> {
    let of_sender = rights.senders.first().map(SigningDomain::of);
    let first = of_sender.as_ref().or(rights.signing_domains.first());
    first.map(|first| first.domain().clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::author;

    fn permit(senders: &[&str]) -> RelayPermission {
        let table = format!(
            "[[smtp_client]]\npreset = 'device'\nname = 'relay 10.0.0.0/8'\n\
             networks = ['10.0.0.0/8']\nsenders = {senders:?}\nrecipients_per_hour = 0"
        );
        let entries = SmtpClientConfig::parse_all(&table).unwrap();
        RelayPermission::for_network(&entries[0], &Domain::parse("m.test").unwrap()).unwrap()
    }

    #[test]
    fn relays_write_for_their_first_sender() {
        let permission = permit(&["scan@a.test"]);
        assert_eq!(permission.name, "relay 10.0.0.0/8");
        assert_eq!(permission.domain.as_str(), "a.test");
        assert_eq!(permission.limits, SendingLimits::per_hour(100, 0));
    }

    #[test]
    fn names_alone_become_senders_that_may_be() {
        let completed = |senders: &[&str]| {
            let root = LocalPart::parse("root").unwrap();
            permit(senders).qualify(root).to_string()
        };
        assert_eq!(completed(&["@example.test"]), "root@example.test");
        assert_eq!(completed(&["scan@example.test"]), "scan@example.test");
    }

    #[test]
    fn only_programs_get_a_program_account() {
        let is_program = |permission: &RelayPermission| {
            mailrook_sender::is_program_account(permission.pseudo_account().record.id)
        };
        let mut permission = permit(&["@example.test"]);
        assert!(!is_program(&permission));
        permission.is_for_programs = true;
        assert!(is_program(&permission));
    }

    #[test]
    fn authors_are_those_of_the_permit() {
        let permit = permit(&["scan@example.test", "@devices.test"]);
        let judged = |header: &str| {
            let own = permit.rights.allowed_authors(header.as_bytes()).unwrap();
            author::check_authors(header.as_bytes(), &own).is_ok()
        };
        assert!(judged("From: Scanner <scan@example.test>\r\n"));
        assert!(judged("From: door7@devices.test\r\n"));
        assert!(judged("Subject: x\r\n"));
        assert!(!judged("From: boss@example.test\r\n"));
        assert!(!judged("From: scan@example.test\r\nSender: boss@example.test\r\n"));
    }
}
