//! Totals of the kept mail, and the problem of held mail beyond its limit.

use mailrook_admin_api::{AdminReply, Finding, KeptMailTotals, Overview, Severity, Subsystem};
use mailrook_store_api::{
    MailstoreCalls, SharedTables,
    shard::{RetentionState, retention_call},
};
use mailrook_types::{AccountId, Address, Domain};
use serde::{Deserialize, Serialize};

use super::{
    kept_use::may_have_kept_mail,
    sweep::{NAMED_MAX, quota_summary},
};
use crate::request_handler::{AdminError, RequestHandler};

/// Check of the problem that only the site role sees.
const LEGAL_HOLD_CHECK: &str = "legal-hold";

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
    pub(super) fn count(&mut self, user: &Address, kept: &RetentionState) {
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

impl RequestHandler {
    /// Returns the size of an account's kept mail, if it has any.
    pub(crate) async fn kept_bytes(&self, account: AccountId) -> Result<Option<u64>, AdminError> {
        if !may_have_kept_mail(&*self.directory).await? {
            return Ok(None);
        }
        let state = self.mailstore.read_account(account, retention_call::state(account)).await?;
        Ok(state.map(|state| state.bytes).filter(|bytes| *bytes > 0))
    }

    /// Returns the totals of the last pass; `None` on a site that has never kept mail.
    pub(crate) async fn kept_mail_totals(&self) -> Option<KeptMailTotals> {
        if matches!(may_have_kept_mail(&*self.directory).await, Ok(false)) {
            return None;
        }
        Some(quota_summary(&*self.tables).await.unwrap_or_default().kept.totals)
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

/// Removes what would reveal a legal hold to a lesser role. It never gets the size of kept mail,
/// whose absence would tell as much.
pub(crate) fn hide_legal_holds(reply: &mut AdminReply) {
    let is_visible = |problem: &Finding| problem.check != LEGAL_HOLD_CHECK;
    match reply {
        AdminReply::Account { usage: Some(usage), .. } => usage.kept_bytes = None,
        AdminReply::Status(status) => status.reported_problems.retain(is_visible),
        AdminReply::Overview { overview } => {
            overview.status.reported_problems.retain(is_visible);
            overview.problems.retain(is_visible);
            // The verdict counts the problems.
            if overview.severity != Severity::Unknown {
                let judged = mailrook_doctor::overview(overview.status.clone());
                **overview = Overview { age_ms: overview.age_ms, ..judged };
            }
        }
        _ => {}
    }
}
