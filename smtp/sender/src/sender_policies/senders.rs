//! Names under which the sender of a message may have a route or a relay host.

use mailrook_directory::former_addresses::FormerIndex;
use mailrook_directory::subaddress::subaddress_owner;
use mailrook_store_api::{
    AccountDirectory, StoreError,
    shard::{QueuedEnvelope, QueuedMessageOrigin},
};
use mailrook_types::{AccountId, Address, RecipientDelimiters, ReversePath};

use super::{RelayIndex, RelayedSender, suspension::forwarder};
use crate::{is_program_account, outbound_route::SenderMatch};

/// Returns the account that forwarded, generated or submitted a message, or caused a DSN.
pub(crate) fn causing_account(envelope: &QueuedEnvelope) -> Option<AccountId> {
    let custody = &envelope.custody;
    let is_dsn = envelope.origin == QueuedMessageOrigin::Dsn;
    let forwarder = custody.forwarded_by.as_ref().map(|owner| owner.account);
    (forwarder.or(custody.generated_by).or(envelope.account))
        .or(custody.sender_account.filter(|_| is_dsn))
        .filter(|account| !is_program_account(*account))
}

/// Lists a message's senders in order of precedence: envelope sender, account, and their domains.
pub(super) async fn find(
    directory: &dyn AccountDirectory,
    relays: &RelayIndex,
    former: &FormerIndex,
    envelope: &QueuedEnvelope,
) -> Result<Vec<SenderMatch>, StoreError> {
    let sender = match &envelope.reverse_path {
        ReversePath::Address(sender) => Some(sender.clone()),
        ReversePath::Null => None,
    };
    let is_chosen = envelope.origin == QueuedMessageOrigin::Submission && sender.is_some();
    let account = causing_account(envelope);
    let record = match account {
        Some(account) => directory.account_by_id(account).await?,
        None => None,
    };
    let owner = record.map(|record| record.address).or_else(|| forwarder(envelope));
    let (mut addresses, domains) = names(directory, former, sender).await?;
    let (own_addresses, own_domains) = names(directory, former, owner).await?;
    // An account that still sends from a former address also has the names before that one.
    if let Some(at) = own_addresses.iter().position(|own| addresses.contains(own)) {
        addresses.extend_from_slice(&own_addresses[at + 1..]);
    }
    let mut senders = Vec::new();
    let mut add = |names: Vec<RelayedSender>, with_relay: bool| {
        for name in names {
            let relay = relays.get(&name).filter(|_| with_relay);
            senders.push((name, relay));
        }
    };
    add(addresses, true);
    add(Vec::from_iter(account.map(RelayedSender::Account)), true);
    if is_chosen {
        // The relay host of an address or domain need not accept other envelope senders.
        add(own_addresses, false);
        add(domains, true);
        add(own_domains, false);
    } else {
        // SRS may have put the envelope sender into another domain.
        add([own_addresses, own_domains, domains].concat(), true);
    }
    Ok(senders)
}

/// Lists an address with and without its detail, the former addresses of its account, and then its
/// domains. An address in an alias domain, such as the old name of a renamed one, also has the names
/// of the primary domain.
async fn names(
    directory: &dyn AccountDirectory,
    former: &FormerIndex,
    address: Option<Address>,
) -> Result<(Vec<RelayedSender>, Vec<RelayedSender>), StoreError> {
    let Some(address) = address.map(|address| address.to_lowercase()) else {
        return Ok((Vec::new(), Vec::new()));
    };
    let owner = subaddress_owner(directory, &address).await?;
    // A remote sender has no owner here.
    let user = owner.or_else(|| RecipientDelimiters::default().users(&address).pop());
    let user = user.map(|user| user.local);
    let former = Box::pin(former.of_address(directory, &address)).await?;
    let Address { local, domain } = address;
    let primary = directory.canonical_domain(&domain).await?;
    let mut domains = vec![domain, primary];
    domains.dedup();
    let mut addresses = Vec::new();
    for local in [local].into_iter().chain(user).chain(former.into_iter().map(|name| name.local)) {
        for domain in &domains {
            let (local, domain) = (local.clone(), domain.clone());
            addresses.push(RelayedSender::Address(Address { local, domain }));
        }
    }
    Ok((addresses, domains.into_iter().map(RelayedSender::Domain).collect()))
}
