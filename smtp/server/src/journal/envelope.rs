//! Envelope of a journaled message, and the accounts and domains that it involves.

use std::collections::{BTreeSet, HashMap, HashSet};

use mailrook_store_api::{AccountDirectory, StoreError, meta::PolicySubject};
use mailrook_types::{AccountId, Address, Domain, ReversePath};

use crate::{
    delivery::{DeliveryContext, outgoing::SUBADDRESS_SEPARATOR},
    policy::recipient::RemoteDelivery,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Sender and final recipients of a message.
pub(super) struct JournalEnvelope {
    pub(super) sender: ReversePath,
    /// Addresses from the client's RCPT commands, which stay the same if the client retries.
    pub(super) named: BTreeSet<Address>,
    pub(super) recipients: Vec<FinalRecipient>,
}

/// Recipient after the expansion of aliases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct FinalRecipient {
    pub(super) address: Address,
    /// Address in the RCPT command that resolved to this recipient.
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
        };
        envelope.add_recipients(&transaction.recipients);
        envelope
    }

    /// Adds the final recipients of `rcpts` that are not listed yet.
    pub(super) fn add_recipients(&mut self, rcpts: &[AcceptedRecipient]) {
        let mut known: HashSet<FinalRecipient> = self.recipients.iter().cloned().collect();
        for route in rcpts.iter().map(|rcpt| &rcpt.resolved) {
            let mut add = |address: &Address, kind| {
                let recipient = FinalRecipient {
                    address: address.clone(),
                    named: route.address.clone(),
                    kind,
                };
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

    /// Accounts and domains that send the message: those of the login and of the envelope sender.
    /// An unauthenticated sender address does not count, because anyone can forge it.
    pub(super) async fn sender_subjects(
        &self,
        context: &DeliveryContext<'_>,
    ) -> Result<Vec<PolicySubject>, StoreError> {
        let mut subjects = Vec::new();
        if let Some(user) = context.logged_in() {
            subjects.push(PolicySubject::Account(user.record.id));
            subjects.push(PolicySubject::Domain(user.record.address.domain.clone()));
        }
        if let (Some(_), ReversePath::Address(sender)) = (context.user, &self.sender) {
            let directory = &context.shared.dependencies.directory;
            let mut sender = directory.canonical_address(sender).await?;
            let mut account = directory.account_by_address(&sender).await?;
            if account.is_none()
                && let Some((user, _)) = sender.local.split_subaddress(SUBADDRESS_SEPARATOR)
            {
                sender.local = user;
                account = directory.account_by_address(&sender).await?;
            }
            subjects.extend(account.map(|record| PolicySubject::Account(record.id)));
            subjects.push(PolicySubject::Domain(sender.domain));
        }
        Ok(subjects)
    }

    /// For each recipient, lists the accounts and domains that receive the message via that
    /// recipient.
    pub(super) async fn recipient_subjects(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<Vec<PolicySubject>>, StoreError> {
        let mut canonical: HashMap<&Domain, Domain> = HashMap::new();
        let mut all = Vec::with_capacity(self.recipients.len());
        for recipient in &self.recipients {
            let mut subjects = Vec::new();
            if recipient.kind != RecipientKind::Relayed {
                let named = &recipient.named.domain;
                let domain = match canonical.get(named) {
                    Some(known) => known.clone(),
                    None => directory.canonical_domain(named).await?,
                };
                canonical.insert(named, domain.clone());
                subjects.push(PolicySubject::Domain(domain));
            }
            if let RecipientKind::Local(account) = recipient.kind {
                subjects.push(PolicySubject::Domain(recipient.address.domain.clone()));
                subjects.extend(account.map(PolicySubject::Account));
            }
            all.push(subjects);
        }
        Ok(all)
    }
}
