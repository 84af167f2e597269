//! Totals of the kept mail, and the problem of held mail beyond its limit.

use mailrook_admin_types::{Finding, KeptMailTotals, Severity, Subsystem};
use mailrook_store_api::{SharedTables, shard::RetentionState};
use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::sweep::{NAMED_MAX, quota_summary};

/// Check of the problem that only the site role sees.
pub const LEGAL_HOLD_CHECK: &str = "legal-hold";

/// Kept mail of all accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptSummary {
    /// Number and size of the kept messages.
    pub totals: KeptMailTotals,
    /// Number of accounts whose held mail exceeds its limit.
    over_limit: u64,
    /// First of those accounts.
    named: Vec<Address>,
}

impl KeptSummary {
    pub(crate) fn count(&mut self, user: &Address, kept: &RetentionState) {
        self.totals.messages += kept.messages;
        self.totals.bytes += kept.bytes;
        if kept.retention.has_legal_hold {
            self.totals.held_messages += kept.messages;
        }
        if kept.retention.excess_bytes > 0 {
            self.over_limit += 1;
            self.named.push(user.clone());
            self.named.truncate(NAMED_MAX);
        }
    }
}

/// Reports the accounts whose held mail exceeds its limit, for `status`.
pub async fn held_mail_problem(tables: &dyn SharedTables, host: Domain) -> Option<Finding> {
    let KeptSummary { over_limit, named, .. } = quota_summary(tables).await?.kept;
    let first = named.first()?;
    let more = if over_limit > named.len() as u64 { " and others" } else { "" };
    let users = Vec::from_iter(named.iter().map(Address::to_string)).join(", ");
    let found = format!(
        "Mail under a legal hold exceeds its limit, and the excess counts against the quota: \
         {users}{more}."
    );
    let advice = format!(
        "The limit is the storage quota, or else 100 GB. See `mailrook quota show --account {first}`, \
         and raise it with `mailrook quota set --account {first} SIZE`."
    );
    let finding = Finding::new(Severity::Warning, LEGAL_HOLD_CHECK, &host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Configuration))
}
