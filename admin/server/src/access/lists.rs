//! Paged lists of domains, addresses, sessions and rules for a caller with a limited scope.

use mailrook_admin_api::{
    AdminReply, AdminRequest, QuotaReply, QuotaRequest, RuleInfo, RuleReply, RuleScope, SessionPage,
};
use mailrook_types::{Address, Domain};

use super::{ScopedHandler, unexpected_reply};
use crate::{
    listing::page_size,
    request_handler::{AdminError, AdminResult, PAGE, domain_info},
};

impl ScopedHandler<'_> {
    pub(super) fn list_domains(&self, after: Option<Domain>, limit: Option<u32>) -> AdminResult {
        let domains = (self.scope.records())
            .filter(|record| Some(&record.domain) > after.as_ref())
            .take(page_size(limit, PAGE)? as usize)
            .map(|record| domain_info(record.clone()))
            .collect();
        Ok(AdminReply::Domains { domains })
    }

    /// Lists accounts, aliases or usage.
    pub(super) async fn list_addresses(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::AccountList { .. } => {
                let rows = |reply| match reply {
                    AdminReply::Accounts { accounts } => Some(accounts),
                    _ => None,
                };
                let (accounts, _) = self.read_domains(request, rows, |row| &row.user).await?;
                Ok(AdminReply::Accounts { accounts })
            }
            AdminRequest::AliasList { .. } => {
                let rows = |reply| match reply {
                    AdminReply::Aliases { aliases } => Some(aliases),
                    _ => None,
                };
                let (aliases, _) = self.read_domains(request, rows, |row| &row.alias).await?;
                Ok(AdminReply::Aliases { aliases })
            }
            _ => {
                let rows = |reply| match reply {
                    AdminReply::Quota { quota_reply } => match *quota_reply {
                        QuotaReply::Usage { accounts, .. } => Some(accounts),
                        _ => None,
                    },
                    _ => None,
                };
                let page = self.read_domains(request, rows, |row| &row.account.user);
                let (accounts, next) = page.await?;
                let quota_reply = Box::new(QuotaReply::Usage { accounts, next });
                Ok(AdminReply::Quota { quota_reply })
            }
        }
    }

    /// Fills a page from one domain after another, without reading any other domain's records.
    /// Returns the rows, and the cursor if the page is full.
    async fn read_domains<Row>(
        &self,
        mut request: AdminRequest,
        rows_of: fn(AdminReply) -> Option<Vec<Row>>,
        address_of: fn(&Row) -> &Address,
    ) -> Result<(Vec<Row>, Option<Address>), AdminError> {
        let paging = Paging::of(&mut request)?;
        let (only, mut cursor) = (paging.domain.take(), paging.after.take());
        let limit = page_size(*paging.limit, PAGE)? as usize;
        let mut domains = Vec::from_iter(self.scope.records().map(|record| &record.domain));
        domains.retain(|domain| only.as_ref().is_none_or(|only| only == *domain));
        domains.retain(|domain| cursor.as_ref().is_none_or(|at| at.domain <= **domain));
        let mut rows = Vec::new();
        for domain in domains {
            loop {
                let paging = Paging::of(&mut request)?;
                *paging.domain = Some(domain.clone());
                *paging.after = cursor.take().filter(|at| at.domain == *domain);
                *paging.limit = Some((limit - rows.len()) as u32);
                let reply = self.pass_on(request.clone()).await?;
                let page = rows_of(reply).ok_or_else(unexpected_reply)?;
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
    pub(super) async fn list_sessions(&self, mut request: AdminRequest) -> AdminResult {
        // The nodes can filter by one domain.
        if let AdminRequest::SessionList { domain, .. } = &mut request
            && let [only] = Vec::from_iter(self.scope.records())[..]
        {
            *domain = Some(only.domain.clone());
        }
        let mut own = SessionPage::default();
        loop {
            let AdminReply::Sessions(mut page) = self.pass_on(request.clone()).await? else {
                return Err(unexpected_reply());
            };
            let is_own = |user: &str| self.scope.contains_address(user);
            page.sessions
                .retain(|of| of.user.as_deref().is_some_and(is_own));
            page.browsers.retain(|of| is_own(&of.user));
            page.unreached.retain(|node| !own.unreached.contains(node));
            own.sessions = page.sessions;
            own.browsers.extend(page.browsers);
            own.unreached.extend(page.unreached);
            own.browsers_incomplete = own.browsers_incomplete.or(page.browsers_incomplete);
            if page.next.is_none() || !own.sessions.is_empty() {
                own.next = page.next.and(own.sessions.last().map(|of| of.id.clone()));
                return Ok(AdminReply::Sessions(own));
            }
            if let AdminRequest::SessionList { after, .. } = &mut request {
                *after = page.next;
            }
        }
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
            let page = self
                .handler
                .list_rules(&RuleScope::default(), after)
                .await?;
            let RuleReply::Rules { mut rules } = page else {
                return Err(unexpected_reply());
            };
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
        self.scope
            .contains_owner(&rule.scope.account, &rule.scope.domain)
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
            AdminRequest::AccountList {
                domain,
                after,
                limit,
                ..
            }
            | AdminRequest::AliasList {
                domain,
                after,
                limit,
                ..
            }
            | AdminRequest::Quota(QuotaRequest::Usage {
                domain,
                after,
                limit,
                ..
            }) => Ok(Paging {
                domain,
                after,
                limit,
            }),
            _ => Err(AdminError::Internal("not a list of addresses".to_owned())),
        }
    }
}
