//! Sizes of kept mail in replies, and who may see them.

use mailrook_admin_api::{AdminReply, Finding, KeptMailTotals, Overview, Severity};
use mailrook_quota_sweep::{LEGAL_HOLD_CHECK, may_have_kept_mail, quota_summary};
use mailrook_store_api::{MailstoreCalls, shard::retention_call};
use mailrook_types::AccountId;

use crate::request_handler::{AdminError, RequestHandler};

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
