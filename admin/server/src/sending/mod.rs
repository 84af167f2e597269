//! Handlers for sending limits, holds on accounts, and relay hosts by sender.

mod holds;
mod limits;
mod relays;

use std::collections::HashMap;

use futures::future::try_join_all;
use mailrook_admin_api::{AdminReply, SendingRequest};
use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{MetaRefusal, PolicyChange, PolicySubject},
};
use mailrook_types::{AccountId, Address};

use crate::{
    access::DomainScope,
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

pub use holds::sending_problems;

/// Maximum number of records in a list. Each may cost a lookup of its account.
pub(crate) const LISTED_MAX: usize = if cfg!(test) { 20 } else { 10_000 };

/// Maximum number of concurrent account lookups.
const CONCURRENT_LOOKUPS_MAX: usize = 100;

impl RequestHandler {
    /// Handles a request. The lists of limits and holds cover only the caller's scope.
    pub(super) async fn handle_sending(
        &self,
        by: Operator<'_>,
        request: SendingRequest,
    ) -> AdminResult {
        let scope = by.scope;
        let reply = match request {
            SendingRequest::Limits { owner, changes } => self.sending_limits(owner, changes).await,
            SendingRequest::LimitList => self.list_sending_limits(scope).await,
            SendingRequest::Hold { address, reason } => {
                self.place_hold(by, &address, &reason).await
            }
            SendingRequest::HoldShow { address } => self.show_hold(&address).await,
            SendingRequest::HoldList => self.list_holds(scope).await,
            SendingRequest::Release { address } => self.end_hold(scope, &address).await,
            SendingRequest::RelaySet { sender, host, port, tls, login } => {
                let relay = relays::checked_relay(host, port, tls, login)?;
                self.set_relay(sender, relay).await
            }
            SendingRequest::RelayRemove { sender } => self.remove_relay(sender).await,
            SendingRequest::RelayList => self.list_relays().await,
        };
        let sending_reply = Box::new(reply?);
        Ok(AdminReply::Sending { sending_reply })
    }

    /// Applies a change that is based on the version of the record that was read.
    async fn change_sending_policy(&self, change: PolicyChange) -> Result<(), AdminError> {
        match policies::change(&*self.directory, vec![change]).await? {
            Ok(_) => Ok(()),
            Err(MetaRefusal::EpochChanged { .. }) => Err(AdminError::Unavailable(
                "the setting was changed at the same time: run the command again".to_owned(),
            )),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

/// Keeps only the records in the caller's scope, and the site-wide ones that it inherits.
async fn retain_visible<P: Send + Sync>(
    directory: &dyn AccountDirectory,
    scope: &DomainScope,
    records: &mut Vec<Stored<P>>,
) -> Result<(), StoreError> {
    if scope.is_site() {
        return Ok(());
    }
    let addresses = owner_addresses(directory, records).await?;
    records.retain(|record| match &record.key.owner {
        PolicySubject::Site => true,
        PolicySubject::Domain(domain) => scope.contains(domain),
        PolicySubject::Account(id) => {
            addresses.get(id).is_some_and(|of| scope.contains(&of.domain))
        }
        PolicySubject::Alias(address) => scope.contains(&address.domain),
    });
    Ok(())
}

/// Cuts a list to `most` records, and returns the number that was cut off.
fn truncate<T>(records: &mut Vec<T>, most: usize) -> u64 {
    let omitted = records.len().saturating_sub(most);
    records.truncate(most);
    omitted as u64
}

/// Looks up the addresses of the accounts that own these records.
async fn owner_addresses<P: Sync>(
    directory: &dyn AccountDirectory,
    records: &[Stored<P>],
) -> Result<HashMap<AccountId, Address>, StoreError> {
    let mut addresses = HashMap::new();
    for some in records.chunks(CONCURRENT_LOOKUPS_MAX) {
        let mut lookups = Vec::new();
        for record in some {
            if let PolicySubject::Account(id) = record.key.owner {
                lookups.push(directory.account_by_id(id));
            }
        }
        let found = try_join_all(lookups).await?.into_iter().flatten();
        addresses.extend(found.map(|account| (account.id, account.address)));
    }
    Ok(addresses)
}
