//! The administrator on whose behalf a request runs, as holds and the trace record it.

use mailrook_admin_api::{AdminRequest, LifecycleRequest};
use mailrook_store_api::shard::{HoldOwner, HoldReason, JobHold};
use mailrook_types::{AccountId, Timestamp};

use crate::{
    access::DomainScope,
    request_checks::check_request,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Start of the trace text of an administrator's action; the name follows.
pub(crate) const BY_ADMINISTRATOR: &str = "by administrator ";

/// Caller of a request.
#[derive(Clone, Copy)]
pub(crate) struct Operator<'a> {
    /// Name of the person or token; `None` for a call from within the process.
    pub name: Option<&'a str>,
    /// Account of a site administrator, or the owner of a site-wide token.
    pub account: Option<AccountId>,
    pub scope: &'a DomainScope,
}

impl Operator<'_> {
    /// Unnamed caller with the site role.
    pub(crate) const SITE: Operator<'static> =
        Operator { name: None, account: None, scope: &DomainScope::SITE };

    /// Returns "by administrator NAME", for the trace.
    pub(crate) fn attribution(&self) -> String {
        match self.name {
            Some(name) => format!("{BY_ADMINISTRATOR}{name}"),
            None => "by an administrator".to_owned(),
        }
    }

    /// Returns a hold in this caller's name.
    pub(crate) fn hold(&self, owner: HoldOwner) -> JobHold {
        JobHold {
            reason: HoldReason::Administrator,
            owner,
            detail: self.name.unwrap_or_default().to_owned(),
            since: Timestamp::now(),
        }
    }
}

impl RequestHandler {
    /// Handles a request that is already authorized. Requests that place or end holds, or that
    /// disable or enable accounts or create tokens, record the caller.
    pub(crate) async fn handle_by(&self, by: Operator<'_>, request: AdminRequest) -> AdminResult {
        check_request(&request).map_err(AdminError::Invalid)?;
        match request {
            AdminRequest::QueueChange { jobs, change, recipient, to } => {
                Box::pin(self.change_queued(by, &jobs, change, recipient, to)).await
            }
            AdminRequest::AccountEnable { ref address, enabled } => {
                Box::pin(self.check_not_synced(&request)).await?;
                Box::pin(self.set_enabled(by, address, enabled)).await
            }
            AdminRequest::AccountImport { accounts, dry_run } => {
                Box::pin(self.import_accounts(by, accounts, dry_run)).await
            }
            AdminRequest::Lifecycle(offboard @ LifecycleRequest::AccountOffboard(_)) => {
                Box::pin(self.handle_lifecycle(by, offboard)).await
            }
            AdminRequest::Administrator(request) => {
                Box::pin(self.handle_administrator(by, request)).await
            }
            AdminRequest::Delegation(request) => {
                Box::pin(self.handle_delegation(by, request)).await
            }
            AdminRequest::AccountLockout { address, password } => {
                Box::pin(self.lock_out(by, &address, &password)).await
            }
            AdminRequest::Sending(request) => Box::pin(self.handle_sending(by, request)).await,
            request => self.handle(request).await,
        }
    }
}
