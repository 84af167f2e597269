//! Sending rights from an entry of the client table. They add to a login's own addresses, and are
//! all that a client without a login has.

use std::slice;

use mailrook_config::{ClientPattern, SigningDomain, SmtpClientConfig};
use mailrook_hooks::smtp_filter::ClientFiltering;
use mailrook_smtp_proto::SmtpReply;
use mailrook_store_api::meta::LoginAccount;
use mailrook_types::{Address, AddressPattern, ReversePath};

use crate::{client_table, policy};

/// Maximum length of an entry's name in a reply, whose lines have 512 octets (RFC 5321 §4.5.3.1.5).
const NAME_LEN_MAX: usize = 60;

/// Right that a refusal can name.
#[derive(Clone, Copy, Debug)]
pub enum Right {
    /// Sending to remote recipients.
    Relay,
    /// Use of an envelope sender.
    Senders,
    /// Use of an address in `From` or `Sender`.
    Authors,
}

/// Sending rights of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientRights {
    /// Name of the entry for replies; empty if there is none to show.
    name: String,
    pub(crate) may_relay: bool,
    /// Senders that the entry names, as opposed to its wildcard.
    pub(crate) senders: Vec<AddressPattern>,
    has_any_sender: bool,
    authors: Vec<ClientPattern>,
    pub(crate) signing_domains: Vec<SigningDomain>,
    /// Filtering of the client's inbound mail.
    pub(crate) filtering: ClientFiltering,
}

impl Right {
    /// Returns the text that ends a refusal for lack of this right.
    pub fn hint(self) -> &'static str {
        match self {
            Right::Relay => "(missing right: smtp_client.relay)",
            Right::Senders => "(missing right: smtp_client.senders)",
            Right::Authors => "(missing right: smtp_client.authors)",
        }
    }

    /// True if an SMTP reply is a refusal for lack of this right.
    pub fn is_missing_in(self, reply: &str) -> bool {
        reply.contains(self.hint())
    }

    /// Names the right and the client's entry in a permanent refusal.
    pub(crate) fn explain(self, rights: &ClientRights, mut reply: SmtpReply) -> SmtpReply {
        if !reply.code.is_temporary() {
            let entry = match rights.name.as_str() {
                "" => String::new(),
                name => format!(" (client entry: {name})"),
            };
            reply.text = format!("{}{entry} {}", reply.text, self.hint()).into();
        }
        reply
    }
}

impl ClientRights {
    pub(crate) fn new(entry: &SmtpClientConfig) -> ClientRights {
        let senders = entry.senders();
        ClientRights {
            name: name_for_replies(entry),
            may_relay: entry.relay(),
            senders: senders.iter().filter_map(ClientPattern::named).cloned().collect(),
            has_any_sender: senders.contains(&ClientPattern::Any),
            authors: entry.authors(),
            signing_domains: entry.signing_domains(),
            filtering: client_table::filtering(entry),
        }
    }

    /// Returns the filtering of mail that a client with these rights, if any, submits.
    pub(crate) fn submission_filtering(rights: Option<&ClientRights>) -> ClientFiltering {
        ClientFiltering {
            hooks: rights.is_none_or(|rights| rights.filtering.hooks),
            ..ClientFiltering::default()
        }
    }

    /// Returns the single addresses among the senders.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.senders.iter().filter_map(|written| match written {
            AddressPattern::Address(address) => Some(address),
            AddressPattern::Domain(_) | AddressPattern::Subdomains(_) => None,
        })
    }

    /// Returns `own`, and the single addresses among the senders of `rights`.
    pub(crate) fn addresses_with(rights: Option<&ClientRights>, own: &[Address]) -> Vec<Address> {
        let mut all = own.to_vec();
        if let Some(rights) = rights {
            all.extend(rights.addresses().cloned());
        }
        all
    }

    pub(crate) fn allows_sender(&self, sender: &Address) -> bool {
        self.has_any_sender || self.names_sender(sender)
    }

    /// True if only the wildcard allows the sender, or the client has no sender at all, like fetchmail.
    /// It then passes on somebody else's mail, whose sender may be forged.
    pub(crate) fn is_foreign(&self, sender: &ReversePath, login: Option<&LoginAccount>) -> bool {
        let has_no_sender = login.is_none() && self.senders.is_empty();
        if !(self.has_any_sender || has_no_sender) || self.filtering.senders_authenticated {
            return false;
        }
        match sender {
            ReversePath::Address(sender) => {
                !self.names_sender(sender) && !self.may_sign(sender, login)
            }
            ReversePath::Null => true,
        }
    }

    /// True if the address's domain may sign the client's mail.
    pub(crate) fn may_sign(&self, address: &Address, login: Option<&LoginAccount>) -> bool {
        let mut own = login.into_iter().flat_map(|login| &login.senders);
        own.any(|own| own.domain == address.domain)
            || self.signing_domains.iter().any(|domain| domain.contains(address))
    }

    /// Returns the allowed addresses among the authors in a header; `None` if any author is allowed.
    pub(crate) fn allowed_authors(&self, header: &[u8]) -> Option<Vec<Address>> {
        let patterns = self.authors.iter().map(ClientPattern::named);
        let patterns = patterns.collect::<Option<Vec<_>>>()?;
        let allowed = policy::author::claimed_addresses(header).filter(|author| {
            self.names_sender(author) || patterns.iter().any(|pattern| covers(pattern, author))
        });
        Some(allowed.collect())
    }

    fn names_sender(&self, sender: &Address) -> bool {
        self.senders.iter().any(|pattern| covers(pattern, sender))
    }
}

fn name_for_replies(entry: &SmtpClientConfig) -> String {
    // The default name would disclose the other accounts.
    if entry.name.is_none() && entry.logins.len() > 1 {
        return String::new();
    }
    let mut name = entry.name().replace(|c: char| !matches!(c, ' '..='~'), "?");
    name.truncate(NAME_LEN_MAX);
    name
}

/// True if the pattern matches the address, with or without its subaddress, which VERP needs.
fn covers(pattern: &AddressPattern, address: &Address) -> bool {
    match pattern {
        AddressPattern::Address(own) => policy::is_own_address(address, slice::from_ref(own)),
        AddressPattern::Domain(_) | AddressPattern::Subdomains(_) => pattern.matches(address),
    }
}
