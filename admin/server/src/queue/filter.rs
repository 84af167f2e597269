//! Selects queued mail.

use std::time::Duration;

use mailrook_admin_api::{QueueAddressFilter, QueueFilter};
use mailrook_sender::reason_of;
use mailrook_store_api::shard::DeliveryJobInfo;
use mailrook_types::{AccountId, Domain, ReversePath, Timestamp};

use super::queue_info::{age_of, state_of};

/// A queue filter with its user resolved to an account.
#[derive(Debug)]
pub(super) struct Selection {
    pub filter: QueueFilter,
    /// Account of the user that the filter specifies.
    pub account: Option<AccountId>,
    /// True if the filter's recipient is in a local domain. Its mail may have been queued under
    /// another domain, before a rename.
    pub is_to_local: bool,
    pub now: Timestamp,
}

impl Selection {
    /// Returns the destination domain, if the shard can apply that filter itself.
    pub fn destination(&self) -> Option<Domain> {
        match &self.filter.to {
            _ if self.is_to_local => None,
            Some(QueueAddressFilter::Domain(domain)) => Some(domain.clone()),
            Some(QueueAddressFilter::Address(address)) => Some(address.domain.clone()),
            Some(QueueAddressFilter::Nobody) | None => None,
        }
    }

    /// True if the filter has a condition that the shard cannot apply itself.
    pub fn discards_jobs(&self) -> bool {
        let by_shard = QueueFilter {
            to: self.destination().map(QueueAddressFilter::Domain),
            ..QueueFilter::default()
        };
        self.filter != by_shard
    }

    /// True if the job matches the filter's recipient. The job must have its current names.
    pub fn takes_recipient(&self, job: &DeliveryJobInfo) -> bool {
        self.filter.to.as_ref().is_none_or(|wanted| {
            matches!(wanted, QueueAddressFilter::Domain(domain) if *domain == job.destination)
                || job.recipients.iter().any(|to| wanted.is(&to.address))
        })
    }

    /// True if the job matches the filter. The recipient is checked elsewhere.
    pub fn takes(&self, job: &DeliveryJobInfo) -> bool {
        let QueueFilter {
            to: _,
            from,
            user: _,
            state,
            reason,
            older_than_ms,
            outbound: _,
            redirected: _,
        } = &self.filter;
        let from_party = |wanted: &QueueAddressFilter| match &job.reverse_path {
            ReversePath::Null => *wanted == QueueAddressFilter::Nobody,
            ReversePath::Address(sender) => wanted.is(sender),
        };
        let is_old = |ms: &u64| age_of(job, self.now) >= Duration::from_millis(*ms);
        let held_for = job.hold.as_ref().map(|hold| reason_of(hold.reason));
        reason.is_none_or(|wanted| held_for == Some(wanted))
            && from.as_ref().is_none_or(from_party)
            && self.account.is_none_or(|account| job.account == Some(account))
            && state.is_none_or(|wanted| state_of(job.state) == wanted)
            && older_than_ms.as_ref().is_none_or(is_old)
    }
}
