//! Follows the accounts and domains that a job names by ID to their current names.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use futures::future::try_join_all;
use mailrook_directory::restored::current_account;
use mailrook_sender::with_timeout;
use mailrook_store_api::{
    AccountDirectory, StoreError,
    shard::{DeliveryJobInfo, HoldOwner, JobHold},
};
use mailrook_types::{AccountId, Address, Domain, RecipientDelimiters, Timestamp};

use super::LOOKUPS_AT_ONCE;

/// Allowance for the difference between a node's clock, which dates a hold, and the log time that
/// dates a domain.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Replaces the addresses of recipients that are known by ID, their job's destination and the owners
/// of holds with their current names.
///
/// The queue must be manageable without the directory. If that is unreachable, the addresses stay as
/// they were queued, and all holds count as the site's.
pub(super) async fn update_names(directory: &dyn AccountDirectory, jobs: &mut [DeliveryJobInfo]) {
    let names = match with_timeout(CurrentNames::read(directory, jobs)).await {
        Ok(names) => names,
        Err(why) => {
            tracing::debug!(why, "cannot look up the accounts of queued mail");
            CurrentNames::default()
        }
    };
    for job in jobs {
        let owner = names.owner(job);
        if let Some(hold) = &mut job.hold {
            hold.owner = owner.map_or(HoldOwner::Site, HoldOwner::Domain);
        }
        names.update_recipients(job);
    }
}

/// Returns the domain that owns a job's hold.
pub(crate) fn hold_domain(job: &DeliveryJobInfo) -> Option<&Domain> {
    match &job.hold.as_ref()?.owner {
        HoldOwner::Domain(domain) => Some(domain),
        HoldOwner::Site => None,
    }
}

#[derive(Default)]
struct CurrentNames {
    delimiters: RecipientDelimiters,
    addresses: HashMap<AccountId, Address>,
    /// Primary domain and creation time of each domain that owns a hold and still exists.
    owners: HashMap<Domain, (Domain, Timestamp)>,
}

impl CurrentNames {
    async fn read(
        directory: &dyn AccountDirectory,
        jobs: &[DeliveryJobInfo],
    ) -> Result<CurrentNames, StoreError> {
        let (mut accounts, mut domains) = (BTreeSet::new(), BTreeSet::new());
        for job in jobs {
            let targets = job.recipients.iter().filter_map(|to| to.target.as_ref());
            accounts.extend(targets.map(|target| target.account));
            if let Some(domain) = hold_domain(job) {
                domains.insert(domain.clone());
                accounts.extend(job.account);
            }
        }
        let mut names = CurrentNames::default();
        if !accounts.is_empty() {
            names.delimiters = directory.recipient_delimiters().await?;
        }
        for some in Vec::from_iter(accounts).chunks(LOOKUPS_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|id| current_account(directory, *id)));
            let records = try_join_all(reads).await?;
            for (id, record) in some.iter().zip(records) {
                names.addresses.extend(record.map(|of| (*id, of.address)));
            }
        }
        for some in Vec::from_iter(domains).chunks(LOOKUPS_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|of| directory.domain_record(of)));
            for record in try_join_all(reads).await?.into_iter().flatten() {
                let primary = record.alias_of.unwrap_or_else(|| record.domain.clone());
                let owner = (primary, record.created);
                names.owners.insert(record.domain, owner);
            }
        }
        Ok(names)
    }

    /// Returns the current name of the domain that placed a job's hold.
    ///
    /// A renamed domain is an alias of its new name. Once that alias is removed, or the name belongs
    /// to a domain that was added after the hold, the job's account leads to the owner.
    fn owner(&self, job: &DeliveryJobInfo) -> Option<Domain> {
        let (JobHold { since, .. }, placed_by) = (job.hold.as_ref()?, hold_domain(job)?);
        if let Some((primary, created)) = self.owners.get(placed_by)
            && created.saturating_since(*since) <= CLOCK_SKEW_MAX
        {
            return Some(primary.clone());
        }
        let account = match job.destination == *placed_by {
            true => job.recipients.first()?.target.as_ref()?.account,
            false => job.account?,
        };
        Some(self.addresses.get(&account)?.domain.clone())
    }

    fn update_recipients(&self, job: &mut DeliveryJobInfo) {
        let mut domains = BTreeSet::new();
        for recipient in &mut job.recipients {
            let target = recipient.target.as_ref();
            let Some(current) = target.and_then(|of| self.addresses.get(&of.account)) else {
                domains.insert(job.destination.clone());
                continue;
            };
            // The queue itself uses `+` with any delimiters.
            let mut users = RecipientDelimiters::default().users(&recipient.address);
            users.extend(self.delimiters.users(&recipient.address));
            let is_subaddress = users.iter().any(|user| user.local == current.local);
            match is_subaddress {
                true => recipient.address.domain = current.domain.clone(),
                false => recipient.address = current.clone(),
            }
            domains.insert(current.domain.clone());
        }
        if let Some(domain) = domains.pop_first().filter(|_| domains.is_empty()) {
            job.destination = domain;
        }
    }
}
