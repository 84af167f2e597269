//! Authorization of admin requests.
//!
//! A request from anyone but the site role passes three steps: the role must have its permission
//! (`permission`), everything that it names must be in the grant (`checks`), and its
//! reply is narrowed to the grant's domains (the other modules). Each operation declares its
//! permission and targets in `mailrook-admin-api`.
//!
//! A denial is the same whether or not an object outside the grant exists.

mod audit;
mod checks;
mod groups;
mod lists;
mod permission;
mod queue;
mod replies;
mod scope;
mod trace;

use mailrook_admin_api::{
    AdminCall, AdminReply, AdminRequest, QuotaRequest, Role, RoleGrant, RuleRequest, RuleScope,
    TraceReply, TraceRequest,
};

pub use self::permission::permitted_operations;
pub(crate) use self::{permission::check_role, scope::DomainScope};
use crate::request_handler::{AdminError, AdminResult, RequestHandler};

/// Handler of one request from a caller without the site role.
struct ScopedHandler<'a> {
    handler: &'a RequestHandler,
    scope: DomainScope,
}

impl RequestHandler {
    /// Handles one request on behalf of the holder of `grant`.
    ///
    /// # Errors
    /// Returns [`AdminError::Forbidden`] if the grant does not permit the request.
    pub async fn handle_as(&self, grant: &RoleGrant, request: AdminRequest) -> AdminResult {
        match grant.is_site() {
            true => Box::pin(self.handle(request)).await,
            false => Box::pin(self.handle_restricted(grant, request)).await,
        }
    }

    async fn handle_restricted(&self, grant: &RoleGrant, request: AdminRequest) -> AdminResult {
        check_role(grant, &request)?;
        let (permission, _) = request.permission();
        let scoped = ScopedHandler {
            handler: self,
            scope: DomainScope::read(&*self.directory, grant).await?,
        };
        for target in request.targets() {
            scoped.check(target, permission.is_change()).await?;
        }
        let mut reply = match grant.scope() {
            None => scoped.pass_on(request).await?,
            Some(_) => scoped.narrow(scoped.handle(request).await).await?,
        };
        if grant.role != Role::Domain {
            remove_subjects(&mut reply);
        }
        Ok(reply)
    }
}

impl ScopedHandler<'_> {
    /// Handles an authorized request. Paged lists are filtered as they are read, so that their
    /// limits and cursors refer to visible records.
    async fn handle(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::DomainList { after, limit } => self.list_domains(after, limit),
            AdminRequest::AccountList { .. }
            | AdminRequest::AliasList { .. }
            | AdminRequest::Quota(QuotaRequest::Usage { .. }) => self.list_addresses(request).await,
            AdminRequest::SessionList {
                user,
                domain,
                node,
                protocol,
                after,
            } => {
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
            AdminRequest::Sending(request) => {
                Box::pin(self.handler.handle_sending(&self.scope, request)).await
            }
            AdminRequest::QueueList {
                filter,
                after,
                limit,
            } => self.list_queue(filter, after, limit).await,
            AdminRequest::QueueSummary { limit } => self.summarize_queue(limit).await,
            AdminRequest::QueueShow { id } => self.show_queued(id).await,
            AdminRequest::QueueChange { .. } => self.change_queued(request).await,
            AdminRequest::QueueFind { log_id } => self.find_queued(&log_id).await,
            AdminRequest::Trace(
                request @ (TraceRequest::Search { .. } | TraceRequest::Audit { .. }),
            ) => Box::pin(self.handler.handle_trace_in(&self.scope, request)).await,
            request => self.pass_on(request).await,
        }
    }

    /// Handles a typed call without any authorization check.
    async fn call<T>(&self, call: AdminCall<T>) -> Result<T, AdminError> {
        Ok(call.decoder.decode(self.pass_on(call.request).await?)?)
    }

    /// Handles a request without any authorization check.
    async fn pass_on(&self, request: AdminRequest) -> AdminResult {
        Box::pin(self.handler.handle(request)).await
    }
}

/// Removes the `Subject` texts from a message trace, because they are message content.
fn remove_subjects(reply: &mut AdminReply) {
    if let AdminReply::Trace { trace_reply } = reply
        && let TraceReply::Trace(result) = &mut **trace_reply
    {
        for event in result.messages.iter_mut().flat_map(|of| &mut of.events) {
            event.subject = None;
        }
    }
}
