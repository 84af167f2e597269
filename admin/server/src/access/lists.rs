//! Paged lists of domains, addresses, sessions and rules for a caller with a limited scope.

use mailrook_admin_api::{
    AdminCall, AdminReply, AdminRequest, Pages, QuotaReply, QuotaRequest, RuleInfo, RuleReply,
    RuleScope, SessionPage,
};
use mailrook_types::{Address, Domain};

use super::ScopedHandler;
use crate::{
    listing::page_size,
    request_handler::{AdminError, AdminResult, PAGE, no_handler},
};

impl ScopedHandler<'_> {
    pub(super) async fn list_domains(
        &self,
        after: Option<Domain>,
        limit: Option<u32>,
    ) -> AdminResult {
        let domains = (self.scope.records())
            .filter(|record| Some(&record.domain) > after.as_ref())
            .take(page_size(limit, PAGE)? as usize)
            .cloned()
            .collect();
        self.handler.describe_domains(domains).await
    }

    /// Lists accounts, aliases or usage.
    pub(super) async fn list_addresses(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::AccountList { domain, after, prefix, limit } => {
                let call = AdminRequest::account_list(domain, after, prefix, limit);
                let (accounts, _) = self.read_domains(call, |page| page, |row| &row.user).await?;
                Ok(AdminReply::Accounts { accounts })
            }
            AdminRequest::AliasList { domain, after, prefix, limit } => {
                let call = AdminRequest::alias_list(domain, after, prefix, limit);
                let (aliases, _) = self.read_domains(call, |page| page, |row| &row.alias).await?;
                Ok(AdminReply::Aliases { aliases })
            }
            AdminRequest::Quota(QuotaRequest::Usage { domain, after, prefix, limit }) => {
                let call = QuotaRequest::usage(domain, after, prefix, limit);
                let page = self.read_domains(call, |(rows, _)| rows, |row| &row.account.user);
                let (accounts, next) = page.await?;
                let quota_reply = Box::new(QuotaReply::Usage { accounts, next });
                Ok(AdminReply::Quota { quota_reply })
            }
            other => Err(no_handler(&other)),
        }
    }

    /// Fills a page from one domain after another, without reading any other domain's records.
    /// Returns the rows, and the cursor if the page is full.
    async fn read_domains<Page, Row>(
        &self,
        mut call: AdminCall<Page>,
        rows_of: fn(Page) -> Vec<Row>,
        address_of: fn(&Row) -> &Address,
    ) -> Result<(Vec<Row>, Option<Address>), AdminError> {
        let paging = Paging::of(&mut call.request)?;
        let (only, mut cursor) = (paging.domain.take(), paging.after.take());
        let limit = page_size(*paging.limit, PAGE)? as usize;
        let mut domains = Vec::from_iter(self.scope.records().map(|record| &record.domain));
        domains.retain(|domain| only.as_ref().is_none_or(|only| only == *domain));
        domains.retain(|domain| cursor.as_ref().is_none_or(|at| at.domain <= **domain));
        let mut rows = Vec::new();
        for domain in domains {
            loop {
                let paging = Paging::of(&mut call.request)?;
                *paging.domain = Some(domain.clone());
                *paging.after = cursor.take().filter(|at| at.domain == *domain);
                *paging.limit = Some((limit - rows.len()) as u32);
                let page = rows_of(self.call(call.clone()).await?);
                let Some(last) = page.last() else { break };
                cursor = Some(address_of(last).clone());
                rows.extend(page);
                if rows.len() >= limit {
                    return Ok((rows, cursor));
                }
            }
        }
        Ok((rows, None))
    }

    /// Reads pages of sessions until one has a session in the caller's scope; that session becomes
    /// the cursor.
    pub(super) async fn list_sessions(&self, mut first: AdminCall<SessionPage>) -> AdminResult {
        // The nodes can filter by one domain.
        if let AdminRequest::SessionList { domain, .. } = &mut first.request
            && let [only] = Vec::from_iter(self.scope.records())[..]
        {
            *domain = Some(only.domain.clone());
        }
        let (mut pages, mut own) = (Pages::new(first), SessionPage::default());
        while let Some(request) = pages.request() {
            let reply = self.pass_on(request.clone()).await?;
            let mut page = pages.accept(reply)?;
            let is_own = |user: &str| self.scope.contains_address(user);
            page.sessions.retain(|of| of.user.as_deref().is_some_and(is_own));
            page.browsers.retain(|of| is_own(&of.user));
            page.unreached.retain(|node| !own.unreached.contains(node));
            own.sessions = page.sessions;
            own.browsers.extend(page.browsers);
            own.unreached.extend(page.unreached);
            own.browsers_incomplete = own.browsers_incomplete.or(page.browsers_incomplete);
            if let Some(last) = own.sessions.last() {
                own.next = page.next.map(|_| last.id.clone());
                break;
            }
        }
        Ok(AdminReply::Sessions(own))
    }

    pub(super) async fn list_rules(&self, after: Option<String>) -> AdminResult {
        let rules = self.own_rules(after, PAGE as usize).await?;
        let rule_reply = Box::new(RuleReply::Rules { rules });
        Ok(AdminReply::Rule { rule_reply })
    }

    /// Lists the access rules of the scope's domains and accounts, ascending by id.
    pub(super) async fn own_rules(
        &self,
        mut after: Option<String>,
        limit: usize,
    ) -> Result<Vec<RuleInfo>, AdminError> {
        let mut own = Vec::new();
        loop {
            let mut rules = self.handler.list_rules(&RuleScope::default(), after).await?;
            let is_last = rules.len() < PAGE as usize;
            after = rules.last().map(|last| last.id.clone());
            rules.retain(|rule| self.owns_rule(rule));
            own.extend(rules);
            if is_last || own.len() >= limit {
                own.truncate(limit);
                return Ok(own);
            }
        }
    }

    pub(super) fn owns_rule(&self, rule: &RuleInfo) -> bool {
        self.scope.contains_owner(&rule.scope.account, &rule.scope.domain)
    }
}

/// Paging parameters that all requests for address lists have in common.
struct Paging<'a> {
    domain: &'a mut Option<Domain>,
    after: &'a mut Option<Address>,
    limit: &'a mut Option<u32>,
}

impl Paging<'_> {
    fn of(request: &mut AdminRequest) -> Result<Paging<'_>, AdminError> {
        match request {
            AdminRequest::AccountList { domain, after, limit, .. }
            | AdminRequest::AliasList { domain, after, limit, .. }
            | AdminRequest::Quota(QuotaRequest::Usage { domain, after, limit, .. }) => {
                Ok(Paging { domain, after, limit })
            }
            _ => Err(AdminError::Internal("not a list of addresses".to_owned())),
        }
    }
}
