//! The administrator on whose behalf a request runs, as holds and the trace record it.

use mailrook_admin_api::{AdminRequest, LifecycleRequest};
use mailrook_store_api::shard::{HoldKind, HoldOwner, JobHold};
use mailrook_types::{AccountId, Timestamp};

use crate::{
    access::DomainScope,
    request_checks::check_request,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Caller of a request.
#[derive(Clone, Copy)]
pub(crate) struct Operator<'a> {
    /// Name of the person or token; `None` for a call from within the process.
    pub name: Option<&'a str>,
    /// Account of a site administrator, or the owner of a site-wide token.
    pub account: Option<AccountId>,
    pub scope: &'a DomainScope,
    pub has_site_role: bool,
}

impl Operator<'_> {
    /// Unnamed caller with the site role.
    pub(crate) const SITE: Operator<'static> =
        Operator { name: None, account: None, scope: &DomainScope::SITE, has_site_role: true };

    /// Returns a hold in this caller's name.
    pub(crate) fn hold(&self, kind: HoldKind, owner: HoldOwner) -> JobHold {
        JobHold::new(kind, self.name.unwrap_or_default(), owner, Timestamp::now())
    }
}

impl RequestHandler {
    /// Handles a request that is already authorized. Requests that place or end holds, or that
    /// disable or enable accounts or create tokens, record the caller. Those that describe
    /// settings, or that search, keep to what the caller may see.
    pub(crate) async fn handle_by(&self, by: Operator<'_>, request: AdminRequest) -> AdminResult {
        check_request(&request).map_err(AdminError::Invalid)?;
        match request {
            AdminRequest::QueueChange { jobs, change, recipient, to, individual } => {
                Box::pin(self.change_queued(by, &jobs, change, recipient, to, individual)).await
            }
            AdminRequest::AccountEnable { ref address, enabled } => {
                Box::pin(self.check_not_synced(&request)).await?;
                Box::pin(self.set_enabled(by, address, enabled)).await
            }
            AdminRequest::AccountImport { accounts, dry_run } => {
                Box::pin(self.import_accounts(by, accounts, dry_run)).await
            }
            AdminRequest::Lifecycle(
                request @ (LifecycleRequest::AccountOffboard(_)
                | LifecycleRequest::AddressSettings { .. }
                | LifecycleRequest::DomainSettings { .. }),
            ) => Box::pin(self.handle_lifecycle(by, request)).await,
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
            AdminRequest::Message(request) => Box::pin(self.handle_message(by, request)).await,
            AdminRequest::Trace(request) => Box::pin(self.handle_trace(by, request)).await,
            request => self.handle(request).await,
        }
    }
}
