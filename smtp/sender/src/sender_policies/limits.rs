//! Replicated sending limits of the site, of domains and of accounts.

use std::collections::HashMap;

use mailrook_shared_state::policies::{Policy, Stored};
use mailrook_store_api::meta::{PolicyKind, PolicySubject};
use mailrook_types::{AccountId, Domain};
use serde::{Deserialize, Serialize};

/// One of the hourly limits of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendingLimit {
    /// Message count above which submission is deferred.
    Messages,
    /// Recipient count above which submission is deferred.
    Recipients,
    /// Remote recipient count above which outbound mail is held.
    HoldRecipients,
    /// Bounce count above which outbound mail is held.
    HoldBounces,
}

/// Limits set for the site, a domain or an account. `None` inherits a limit, and zero is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitOverrides {
    messages: Option<u64>,
    recipients: Option<u64>,
    hold_recipients: Option<u64>,
    hold_bounces: Option<u64>,
}

impl Policy for LimitOverrides {
    const KIND: PolicyKind = PolicyKind::SENDING_LIMITS;
}

impl LimitOverrides {
    /// Returns the value that is set for a limit.
    pub fn get(mut self, limit: SendingLimit) -> Option<u64> {
        *self.get_mut(limit)
    }

    /// Returns a mutable reference to a limit's value.
    pub fn get_mut(&mut self, limit: SendingLimit) -> &mut Option<u64> {
        match limit {
            SendingLimit::Messages => &mut self.messages,
            SendingLimit::Recipients => &mut self.recipients,
            SendingLimit::HoldRecipients => &mut self.hold_recipients,
            SendingLimit::HoldBounces => &mut self.hold_bounces,
        }
    }
}

/// Index of all sending limits by their owner: the site, a domain or an account.
#[derive(Debug, Default)]
pub struct LimitIndex {
    by_owner: HashMap<PolicySubject, LimitOverrides>,
    has_hold_thresholds: bool,
}

impl LimitIndex {
    /// Builds the index from all records.
    pub fn new(records: Vec<Stored<LimitOverrides>>) -> LimitIndex {
        let has_hold_thresholds = (records.iter())
            .any(|record| record.value.hold_recipients.max(record.value.hold_bounces) > Some(0));
        let by_owner =
            (records.into_iter()).map(|record| (record.key.owner, record.value)).collect();
        LimitIndex { by_owner, has_hold_thresholds }
    }

    /// Finds the effective limit and its owner, trying the account, its domain, then the site.
    pub fn find(
        &self,
        limit: SendingLimit,
        account: Option<AccountId>,
        domain: Option<&Domain>,
    ) -> Option<(u64, PolicySubject)> {
        if self.by_owner.is_empty() {
            return None;
        }
        let owners = [
            account.map(PolicySubject::Account),
            domain.cloned().map(PolicySubject::Domain),
            Some(PolicySubject::Site),
        ];
        let mut owners = owners.into_iter().flatten();
        owners.find_map(|owner| Some((self.by_owner.get(&owner)?.get(limit)?, owner)))
    }

    /// True if the mail of any account can be held automatically.
    pub(super) fn has_hold_thresholds(&self) -> bool {
        self.has_hold_thresholds
    }
}
