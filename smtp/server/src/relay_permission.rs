//! Relay permissions: sending without authentication, for printers and scanners on a network and
//! for programs on this machine.
//!
//! Such a client is treated as a user without a mailbox: its messages get the same header fixes,
//! signatures, counters and limits. A client that authenticates anyway is treated as the
//! authenticated user.

use std::net::IpAddr;

use mailrook_net::IpNetwork;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::meta::{AccountHome, AccountRecord, LoginAccount};
use mailrook_types::{
    AccountId, Address, AddressPattern, Domain, LocalPart, ReversePath, ShardId, Timestamp,
};

use crate::{outgoing::SendingLimits, policy::author};

/// Bit that marks the pseudo account id of a permission. Real account ids count up from 1 and never
/// reach it.
const PSEUDO_ACCOUNT_BIT: u64 = 1 << 63;

/// Permission for clients to send without a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayPermission {
    /// Name used in the log. Permissions with the same name share their limits cluster-wide.
    pub name: String,
    /// Networks of the clients. Empty for programs on this machine.
    pub networks: Vec<IpNetwork>,
    /// Allowed sender addresses. Never empty.
    pub senders: Vec<AddressPattern>,
    /// Domain appended to unqualified names such as `root`.
    pub domain: Domain,
    /// Sending limits, shared by all clients of this permission.
    pub limits: SendingLimits,
    /// True if the clients may send to remote recipients.
    pub may_relay: bool,
}

impl RelayPermission {
    /// True if the client's address is in one of the networks.
    pub(crate) fn matches_client(&self, client: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(client))
    }

    /// True if the clients are programs on this machine. No network client gets such a permission.
    pub(crate) fn is_for_programs(&self) -> bool {
        self.networks.is_empty()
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
            senders: self.addresses().cloned().collect(),
        }
    }

    /// Adds a domain to a bare local part, preferring an address that the client may send from.
    pub(crate) fn qualify(&self, local: LocalPart) -> Address {
        let domain = self.domain.clone();
        let address = Address { local, domain };
        match self.is_sender_allowed(&address) {
            true => address,
            false => self.addresses().next().cloned().unwrap_or(address),
        }
    }

    /// Checks the sender given by MAIL.
    pub(crate) fn check_sender(&self, reverse_path: &ReversePath) -> Result<(), SmtpReply> {
        match reverse_path {
            ReversePath::Address(sender) if !self.is_sender_allowed(sender) => {
                let senders: Vec<String> =
                    self.senders.iter().map(AddressPattern::to_string).collect();
                let senders = senders.iter().take(3).map(String::as_str);
                let senders = senders.collect::<Vec<_>>().join(", ");
                let text = format!(
                    "{sender} may not send without authentication; allowed senders: {senders}"
                );
                Err(SmtpReply::new(
                    ReplyCode::MailboxNameNotAllowed553,
                    EnhancedCode::NOT_AUTHORISED,
                    text,
                ))
            }
            _ => Ok(()),
        }
    }

    /// Addresses that count as the client's own for this header: the explicitly listed senders, and
    /// any allowed addresses that appear in the header.
    pub(crate) fn own_addresses(&self, header: &[u8]) -> Vec<Address> {
        let names = ["From", "Sender", "Resent-From"];
        let named = mailrook_mime::parse_header_fields(header)
            .filter(|field| names.iter().any(|name| field.has_name(name)))
            .flat_map(|field| mailrook_mime::parse_address_list(field.value))
            .filter_map(|named| author::envelope_address(&named))
            .filter(|address| self.is_sender_allowed(address));
        self.addresses().cloned().chain(named).collect()
    }

    pub(crate) fn is_sender_allowed(&self, sender: &Address) -> bool {
        self.senders.iter().any(|written| written.matches(sender))
    }

    fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.senders.iter().filter_map(|written| match written {
            AddressPattern::Address(address) => Some(address),
            AddressPattern::Domain(_) | AddressPattern::Subdomains(_) => None,
        })
    }

    fn sender(&self) -> Address {
        let named = self.addresses().next().cloned();
        named.unwrap_or_else(|| Address {
            local: LocalPart::parse("root").expect("an atom is a valid local part"),
            domain: self.domain.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permit(senders: &[&str]) -> RelayPermission {
        RelayPermission {
            name: "printers".to_owned(),
            networks: vec!["192.0.2.0/28".parse().unwrap()],
            senders: senders
                .iter()
                .map(|sender| AddressPattern::parse(sender).unwrap())
                .collect(),
            domain: Domain::parse("example.test").unwrap(),
            limits: SendingLimits::default(),
            may_relay: true,
        }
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
        permission.networks.clear();
        assert!(is_program(&permission));
    }

    #[test]
    fn authors_are_those_of_the_permit() {
        let permit = permit(&["scan@example.test", "@devices.test"]);
        let judged = |header: &str| {
            let own = permit.own_addresses(header.as_bytes());
            author::check_authors(header.as_bytes(), &own).is_ok()
        };
        assert!(judged("From: Scanner <scan@example.test>\r\n"));
        assert!(judged("From: door7@devices.test\r\n"));
        assert!(judged("Subject: x\r\n"));
        assert!(!judged("From: boss@example.test\r\n"));
        assert!(!judged(
            "From: scan@example.test\r\nSender: boss@example.test\r\n"
        ));
    }
}
