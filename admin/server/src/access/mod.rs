//! Authorization of admin requests.
//!
//! A request from anyone but the site role passes three steps: the role must have its permission
//! (`permission`), everything that it names must be in the grant (`checks`) and, if it is
//! changed, reach nothing beyond it (`reach`), and the reply is narrowed to the grant's domains.
//! Each operation declares its permission and targets in `mailrook-admin-api`.
//!
//! A denial is the same whether or not an object outside the grant exists.

mod audit;
mod bulk;
mod checks;
mod groups;
mod lists;
mod lockout;
mod permission;
mod privileged_mail;
mod privileges;
mod queue;
mod reach;
mod references;
mod replies;
mod routes;
mod scope;
mod site_controls;
mod trace;

use mailrook_admin_api::{
    AdminCall, AdminReply, AdminRequest, ImportResult, MessageRequest, QuotaRequest, Role,
    RoleGrant, RuleRequest, RuleScope, TraceReply, TraceRequest,
};
use mailrook_types::Address;

pub use self::permission::permitted_operations;
pub(crate) use self::{
    permission::check_role,
    references::{Dependents, Reference, ReferenceKind},
    scope::DomainScope,
};
use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Handler of one request from a caller without the site role.
struct ScopedHandler<'a> {
    handler: &'a RequestHandler,
    /// Name of the person or token.
    name: Option<&'a str>,
    grant: &'a RoleGrant,
    scope: DomainScope,
    cache: reach::ReachCache,
}

impl RequestHandler {
    /// Handles one request on behalf of the holder of `grant`.
    ///
    /// # Errors
    /// Returns [`AdminError::Forbidden`] if the grant does not permit the request.
    pub async fn handle_as(&self, grant: &RoleGrant, request: AdminRequest) -> AdminResult {
        self.handle_for(None, None, grant, request).await
    }

    /// Like [`Self::handle_as`], with the caller's name for holds and the trace, and its account
    /// for the tokens that it creates.
    ///
    /// # Errors
    /// Returns [`AdminError::Forbidden`] if the grant does not permit the request.
    pub async fn handle_for(
        &self,
        name: Option<&str>,
        account: Option<mailrook_types::AccountId>,
        grant: &RoleGrant,
        request: AdminRequest,
    ) -> AdminResult {
        match &request {
            AdminRequest::DraftOpen => {
                check_role(grant, &request)?;
                Box::pin(self.open_draft(name)).await
            }
            AdminRequest::DraftTry { draft, request: inner } => {
                check_role(grant, &request)?;
                Box::pin(self.try_on_draft(name, grant, draft, inner.reveal())).await
            }
            _ => self.handle_granted(name, account, grant, request).await,
        }
    }

    /// Authorizes a request, and runs `action` in place of its handler.
    pub(crate) async fn check_as(
        &self,
        name: Option<&str>,
        grant: &RoleGrant,
        request: &AdminRequest,
        action: impl Future<Output = AdminResult>,
    ) -> AdminResult {
        if grant.is_site() {
            return action.await;
        }
        check_role(grant, request)?;
        let scoped = self.authorize(name, grant, request).await?;
        match grant.scope() {
            None => action.await,
            Some(_) => scoped.narrow(action.await).await,
        }
    }

    /// Like [`Self::handle_for`], for any request but those about drafts.
    pub(crate) async fn handle_granted(
        &self,
        name: Option<&str>,
        account: Option<mailrook_types::AccountId>,
        grant: &RoleGrant,
        request: AdminRequest,
    ) -> AdminResult {
        let by = Operator { name, account, ..Operator::SITE };
        match grant.is_site() {
            true => Box::pin(self.handle_by(by, request)).await,
            false => Box::pin(self.handle_restricted(name, grant, request)).await,
        }
    }

    async fn handle_restricted(
        &self,
        name: Option<&str>,
        grant: &RoleGrant,
        request: AdminRequest,
    ) -> AdminResult {
        check_role(grant, &request)?;
        if grant.role != Role::Domain && matches!(request, AdminRequest::QueueSubjects { .. }) {
            let queued_subjects = Vec::new();
            return Ok(AdminReply::QueuedSubjects { queued_subjects });
        }
        let scoped = self.authorize(name, grant, &request).await?;
        let result = match request {
            AdminRequest::AccountLockout { address, password } => {
                Box::pin(scoped.lock_out(address, password)).await
            }
            request if grant.scope().is_none() => scoped.pass_on(request).await,
            request => scoped.handle(request).await,
        };
        let mut reply = match grant.scope() {
            None => result?,
            Some(_) => scoped.narrow(result).await?,
        };
        if grant.role != Role::Domain {
            remove_subjects(&mut reply);
        }
        crate::quota::hide_legal_holds(&mut reply);
        Ok(reply)
    }

    /// Checks all that a request names or reaches against a grant whose role permits it.
    async fn authorize<'a>(
        &'a self,
        name: Option<&'a str>,
        grant: &'a RoleGrant,
        request: &AdminRequest,
    ) -> Result<ScopedHandler<'a>, AdminError> {
        let (permission, _) = request.permission();
        let scoped = ScopedHandler {
            handler: self,
            name,
            grant,
            scope: DomainScope::read(&*self.directory, grant).await?,
            cache: reach::ReachCache::default(),
        };
        for target in request.targets() {
            scoped.check(target, permission.is_change()).await?;
        }
        Box::pin(scoped.check_site_controls(request)).await?;
        Box::pin(scoped.check_site_disable(request)).await?;
        Box::pin(scoped.check_routes(request)).await?;
        Ok(scoped)
    }
}

impl ScopedHandler<'_> {
    /// Handles an authorized request. Paged lists are filtered as they are read, so that their
    /// limits and cursors refer to visible records.
    async fn handle(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::DomainList { after, limit } => self.list_domains(after, limit).await,
            AdminRequest::AccountImport { accounts, dry_run } => {
                Box::pin(self.import_accounts(accounts, dry_run)).await
            }
            AdminRequest::Message(MessageRequest::Search(search)) => {
                Box::pin(self.search_messages(&search)).await
            }
            AdminRequest::Quota(QuotaRequest::DefaultSet {
                domain: Some(domain),
                bytes,
                messages,
            }) => Box::pin(self.set_default_quota(domain, [bytes, messages])).await,
            AdminRequest::AccountList { .. }
            | AdminRequest::AliasList { .. }
            | AdminRequest::Quota(QuotaRequest::Usage { .. }) => self.list_addresses(request).await,
            AdminRequest::AccountSearch { .. } => {
                let domains = self.scope.records().map(|of| of.domain.clone()).collect();
                Box::pin(self.handler.search_accounts(Some(domains), request)).await
            }
            AdminRequest::SessionList { user, domain, node, protocol, after } => {
                let first = AdminRequest::session_list(user, domain, node, protocol, after);
                self.list_sessions(first).await
            }
            AdminRequest::Rule(RuleRequest::List { scope, after })
                if scope == RuleScope::default() =>
            {
                self.list_rules(after).await
            }
            AdminRequest::Rule(RuleRequest::Test { message }) => {
                let reply = Box::pin(self.handler.test_rules(&self.scope, *message)).await?;
                let rule_reply = Box::new(reply);
                Ok(AdminReply::Rule { rule_reply })
            }
            AdminRequest::QueueList { filter, after, limit } => {
                self.list_queue(filter, after, limit).await
            }
            AdminRequest::QueueSummary { limit } => self.summarize_queue(limit).await,
            AdminRequest::QueueShow { id } => self.show_queued(id).await,
            AdminRequest::QueueSubjects { ids } => self.queued_subjects(ids).await,
            AdminRequest::QueueRead { id, .. } | AdminRequest::QueuePreview { id } => {
                Box::pin(self.check_readable(id)).await?;
                self.pass_on(request).await
            }
            AdminRequest::QueueFind { log_id } => self.find_queued(&log_id).await,
            AdminRequest::Trace(TraceRequest::Audit { text, since_ms, until_ms }) => {
                // No entry from before the oldest domain is visible.
                let oldest_ms = self.scope.records().map(|of| of.created.0).min();
                let request =
                    TraceRequest::Audit { text, since_ms: since_ms.max(oldest_ms), until_ms };
                self.pass_on(AdminRequest::Trace(request)).await
            }
            request => self.pass_on(request).await,
        }
    }

    /// Handles a typed call without any authorization check.
    async fn call<T>(&self, call: AdminCall<T>) -> Result<T, AdminError> {
        Ok(call.decoder.decode(self.pass_on(call.request).await?)?)
    }

    /// Handles a request without any further check. Changes of queued mail and requests about
    /// sending keep to the scope themselves.
    async fn pass_on(&self, request: AdminRequest) -> AdminResult {
        let (name, scope) = (self.name, &self.scope);
        let by = Operator { name, scope, account: None, has_site_role: false };
        let mut new = Vec::new();
        match &request {
            AdminRequest::PasswordAdd { address, .. }
            | AdminRequest::PasswordSet { address, .. }
            | AdminRequest::AppPasswordAdd { address, .. } => {
                self.record_password(vec![address.clone()]).await?;
            }
            AdminRequest::AccountAdd { address, password: Some(_), .. } => {
                new.push(Some(address.clone()));
            }
            AdminRequest::AccountImport { accounts, dry_run: false } => {
                new.extend(
                    accounts.iter().map(|of| of.password.as_ref().map(|_| of.address.clone())),
                );
            }
            _ => {}
        }
        let reply = Box::pin(self.handler.handle_by(by, request)).await?;
        if let AdminReply::AccountsImported { imported_accounts } = &reply {
            for (address, outcome) in new.iter_mut().zip(imported_accounts) {
                let is_set = matches!(outcome.result, ImportResult::Added | ImportResult::Updated);
                address.take_if(|_| !is_set);
            }
        }
        self.record_password(new.into_iter().flatten().collect()).await?;
        Ok(reply)
    }

    /// Records that the caller knows a password of these accounts.
    async fn record_password(&self, addresses: Vec<Address>) -> Result<(), AdminError> {
        Box::pin(self.handler.record_password_setter(self.grant, addresses)).await
    }
}

/// Removes the `Subject` texts from a message trace or a queued message, because they are message
/// content.
fn remove_subjects(reply: &mut AdminReply) {
    if let AdminReply::QueuedMessage { queued_message } = reply {
        queued_message.subject = None;
    }
    if let AdminReply::Trace { trace_reply } = reply
        && let TraceReply::Trace(result) = &mut **trace_reply
    {
        for event in result.messages.iter_mut().flat_map(|of| &mut of.events) {
            event.subject = None;
        }
    }
}
