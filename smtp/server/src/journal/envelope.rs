//! Envelope of a journaled message, and the accounts and domains that it involves.

use std::collections::{BTreeSet, HashMap, HashSet};

use mailrook_directory::subaddress::subaddress_owner;
use mailrook_mime::{parse_address_list, parse_header_fields, unfold};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{PolicySubject, RecipientResolution},
};
use mailrook_types::{AccountId, Address, Domain, ReversePath};

use crate::{
    delivery::DeliveryContext,
    outgoing::header,
    policy::recipient::RemoteDelivery,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Maximum addresses in `From` that are looked up. Nearly all mail has one.
const AUTHORS_MAX: usize = 32;

/// Sender and final recipients of a message.
pub(super) struct JournalEnvelope {
    pub(super) sender: ReversePath,
    /// Addresses from the client's RCPT commands, which stay the same if the client retries.
    pub(super) named: BTreeSet<Address>,
    pub(super) recipients: Vec<FinalRecipient>,
    /// True if an account's forwarding or script sends the message on.
    pub(super) is_redirect: bool,
}

/// Recipient after the expansion of aliases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct FinalRecipient {
    pub(super) address: Address,
    /// Address in the RCPT command that resolved to this recipient, or of the account that
    /// redirects to it.
    pub(super) named: Address,
    pub(super) kind: RecipientKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RecipientKind {
    /// User of this site. Users at a back end may have no account.
    Local(Option<AccountId>),
    /// Remote address that a local address forwards to.
    Forwarded,
    /// Remote address that the client specified in RCPT.
    Relayed,
}

impl JournalEnvelope {
    pub(super) fn new(transaction: &MailTransaction) -> JournalEnvelope {
        let rcpts = transaction.recipients.iter();
        let mut envelope = JournalEnvelope {
            sender: transaction.mail.reverse_path.clone(),
            named: rcpts.map(|rcpt| rcpt.resolved.address.clone()).collect(),
            recipients: Vec::new(),
            is_redirect: false,
        };
        envelope.add_recipients(&transaction.recipients);
        envelope
    }

    /// Adds the final recipients of `rcpts` that are not listed yet.
    pub(super) fn add_recipients(&mut self, rcpts: &[AcceptedRecipient]) {
        let mut known: HashSet<FinalRecipient> = self.recipients.iter().cloned().collect();
        for route in rcpts.iter().map(|rcpt| &rcpt.resolved) {
            let mut add = |address: &Address, kind| {
                let recipient =
                    FinalRecipient { address: address.clone(), named: route.address.clone(), kind };
                if known.insert(recipient.clone()) {
                    self.recipients.push(recipient);
                }
            };
            for to in &route.targets {
                add(&to.address, RecipientKind::Local(Some(to.account)));
            }
            for to in &route.external {
                add(&to.address, RecipientKind::Local(to.account));
            }
            match &route.remote {
                RemoteDelivery::NoRemote => {}
                RemoteDelivery::Relayed => add(&route.address, RecipientKind::Relayed),
                RemoteDelivery::Forwarded(targets) => {
                    for to in targets {
                        add(to, RecipientKind::Forwarded);
                    }
                }
            }
        }
    }

    /// Accounts and domains that send the message: those of the login, of the envelope sender and
    /// of `From`. An unauthenticated sender's addresses do not count, because anyone can forge them.
    pub(super) async fn sender_subjects(
        &self,
        context: &DeliveryContext<'_>,
        message: &[u8],
    ) -> Result<Vec<PolicySubject>, StoreError> {
        let mut subjects = Vec::new();
        let mut domains = DomainSubjects::default();
        let directory = &*context.shared.dependencies.directory;
        if let Some(user) = context.logged_in() {
            subjects.push(PolicySubject::Account(user.record.id));
            subjects.push(domains.of(directory, &user.record.address.domain).await?);
        }
        if context.user.is_none() {
            return Ok(subjects);
        }
        let mut senders = authors(message);
        if let ReversePath::Address(sender) = &self.sender {
            senders.insert(sender.to_lowercase());
        }
        for sender in &senders {
            let sender = directory.canonical_address(sender).await?;
            if let Some((account, domain)) = owner(directory, &sender).await? {
                subjects.push(PolicySubject::Account(account));
                subjects.push(domains.of(directory, &domain).await?);
            }
            subjects.push(domains.of(directory, &sender.domain).await?);
        }
        Ok(subjects)
    }

    /// For each recipient, lists the accounts and domains that receive the message via that
    /// recipient.
    pub(super) async fn recipient_subjects(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<Vec<PolicySubject>>, StoreError> {
        let mut domains = DomainSubjects::default();
        let mut all = Vec::with_capacity(self.recipients.len());
        for recipient in &self.recipients {
            let mut subjects = Vec::new();
            if recipient.kind != RecipientKind::Relayed {
                subjects.push(domains.of(directory, &recipient.named.domain).await?);
            }
            if let RecipientKind::Local(account) = recipient.kind {
                subjects.push(domains.of(directory, &recipient.address.domain).await?);
                subjects.extend(account.map(PolicySubject::Account));
            }
            all.push(subjects);
        }
        Ok(all)
    }
}

/// Cache of the primary domains, which own the journals. During a rename, even an account's own
/// address can be in an alias domain.
#[derive(Default)]
struct DomainSubjects(HashMap<Domain, Domain>);

impl DomainSubjects {
    async fn of(
        &mut self,
        directory: &dyn AccountDirectory,
        name: &Domain,
    ) -> Result<PolicySubject, StoreError> {
        if let Some(known) = self.0.get(name) {
            return Ok(PolicySubject::Domain(known.clone()));
        }
        let primary = directory.canonical_domain(name).await?;
        self.0.insert(name.clone(), primary.clone());
        Ok(PolicySubject::Domain(primary))
    }
}

/// Addresses in the `From` fields, in lower case.
fn authors(message: &[u8]) -> BTreeSet<Address> {
    let fields = parse_header_fields(header(message)).filter(|field| field.has_name("From"));
    let entries = fields.flat_map(|field| parse_address_list(&unfold(field.value)));
    let addresses = entries.filter_map(|entry| {
        let (local, host) = (entry.mailbox?, entry.host?);
        let text = [&local[..], b"@", &host[..]].concat();
        let address = Address::parse_lenient(str::from_utf8(&text).ok()?).ok()?;
        Some(address.to_lowercase())
    });
    addresses.take(AUTHORS_MAX).collect()
}

/// Finds the account that a sender address stands for, with its domain: the account with that
/// address, or the only account of that alias. A group or a catch-all stands for nobody.
async fn owner(
    directory: &dyn AccountDirectory,
    sender: &Address,
) -> Result<Option<(AccountId, Domain)>, StoreError> {
    let mut names = vec![sender.clone()];
    names.extend(subaddress_owner(directory, sender).await?);
    for name in &names {
        if let Some(record) = directory.account_by_address(name).await? {
            return Ok(Some((record.id, record.address.domain)));
        }
        let outermost = directory.traversed_aliases(name).await?.into_iter().next();
        if outermost.is_none_or(|alias| alias.to_lowercase() != name.to_lowercase()) {
            continue;
        }
        let RecipientResolution::Local { accounts, external, .. } = directory.resolve(name).await?
        else {
            break;
        };
        return Ok(match (&accounts[..], &external[..]) {
            ([only], []) => Some((only.account, only.address.domain.clone())),
            ([], [only]) => only.account.map(|id| (id, only.address.domain.clone())),
            _ => None,
        });
    }
    Ok(None)
}
