//! Handlers that search and remove stored messages across accounts.

mod criteria;
mod scan;

use mailrook_admin_api::{
    AdminReply, MESSAGES_REMOVED_MAX, MailboxLocation, MessagePage, MessageReply, MessageRequest,
    MessageSearch, UnsearchedMail,
};
use mailrook_store_api::{
    meta::{AccountRecord, MetaAnswer, MetaQuery, MetaRefusal},
    shard::{AccountOperation, AccountOperationReply, MailboxRef},
};
use mailrook_types::{Address, Domain, UidSet};

use self::{criteria::Criteria, scan::Scan};
use super::request_handler::{AdminError, AdminResult, PAGE, RequestHandler, unexpected_answer};

impl RequestHandler {
    pub(super) async fn handle_message(&self, request: MessageRequest) -> AdminResult {
        let reply = match request {
            MessageRequest::Search(search) | MessageRequest::Export(search) => {
                MessageReply::Found(self.search_messages(&search).await?)
            }
            MessageRequest::Remove { location, uids } => {
                MessageReply::Removed(self.remove_messages(&location, uids).await?)
            }
        };
        let message_reply = Box::new(reply);
        Ok(AdminReply::Message { message_reply })
    }

    async fn search_messages(&self, search: &MessageSearch) -> Result<MessagePage, AdminError> {
        let criteria = Criteria::new(search).map_err(AdminError::Invalid)?;
        let cursor = search.after.clone().unwrap_or_default();
        let mut unsearched = Vec::new();
        if search.after.is_none() && search.accounts.is_empty() {
            unsearched = self.users_without_account(search.domain.as_ref()).await?;
        }
        let accounts = self.accounts_to_search(search, &cursor.account).await?;
        let scan = Scan::new(&*self.mailstore, criteria, cursor);
        let mut page = scan.run(&accounts).await;
        page.unsearched.extend(unsearched);
        // An empty last page would be a second entry in the audit log.
        if let Some(next) = &page.next
            && self
                .accounts_to_search(search, &next.account)
                .await?
                .is_empty()
        {
            page.next = None;
        }
        Ok(page)
    }

    /// Returns the next accounts of a search; none at its end.
    async fn accounts_to_search(
        &self,
        search: &MessageSearch,
        after: &Option<Address>,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        if search.accounts.is_empty() {
            let query = MetaQuery::Accounts {
                domain: search.domain.clone(),
                after: after.clone(),
                limit: PAGE,
            };
            return match self.directory.query(query).await? {
                MetaAnswer::Accounts(accounts) => Ok(accounts),
                other => Err(unexpected_answer(&other)),
            };
        }
        if search.domain.is_some() || search.accounts.len() > PAGE as usize {
            let text = format!("a search is for a domain, or for at most {PAGE} accounts");
            return Err(AdminError::Invalid(text));
        }
        let mut accounts = Vec::new();
        for address in &search.accounts {
            accounts.push(*self.known_account(address).await?);
        }
        accounts.sort_by(|a, b| a.address.cmp(&b.address));
        accounts.dedup_by_key(|record| record.id);
        accounts.retain(|record| Some(&record.address) > after.as_ref());
        Ok(accounts)
    }

    /// Names the domains whose back end serves users that have no account here. Refuses a domain
    /// that cannot have accounts.
    async fn users_without_account(
        &self,
        only: Option<&Domain>,
    ) -> Result<Vec<UnsearchedMail>, AdminError> {
        let (mut unsearched, mut after) = (Vec::new(), None);
        let mut is_known = false;
        loop {
            let query = MetaQuery::Domains { after, limit: PAGE };
            let domains = match self.directory.query(query).await? {
                MetaAnswer::Domains(domains) if domains.is_empty() => break,
                MetaAnswer::Domains(domains) => domains,
                other => return Err(unexpected_answer(&other)),
            };
            after = domains.last().map(|record| record.domain.clone());
            for record in domains {
                if only.is_some_and(|only| *only != record.domain) {
                    continue;
                }
                if let (Some(alias), Some(domain)) = (only, &record.alias_of) {
                    let text = format!("{alias} is an alias of {domain}; search that domain");
                    return Err(AdminError::Refused(text));
                }
                is_known = true;
                unsearched.extend(record.backend.map(|backend| UnsearchedMail {
                    account: format!("@{}", record.domain),
                    reason: format!("users without an account here are at the back end {backend}"),
                }));
            }
        }
        match only.filter(|_| !is_known) {
            Some(domain) => Err(MetaRefusal::NoSuchDomain(domain.clone()).into()),
            None => Ok(unsearched),
        }
    }

    /// Expunges messages, and returns those that were still there.
    async fn remove_messages(
        &self,
        location: &MailboxLocation,
        uids: UidSet,
    ) -> Result<UidSet, AdminError> {
        if uids.len() > MESSAGES_REMOVED_MAX as u64 {
            let text = format!("one request removes at most {MESSAGES_REMOVED_MAX} messages");
            return Err(AdminError::Invalid(text));
        }
        let changed =
            |what: &str| AdminError::Refused(format!("the {what} has changed since the search"));
        let record = self.known_account(&location.account).await?;
        if record.id != location.account_id || !record.home.is_here() {
            return Err(changed("account"));
        }
        let (store, mailbox) = (&*self.mailstore, location.mailbox_id);
        let status = store.status(record.id, MailboxRef::Id(mailbox)).await?;
        if status.is_none_or(|status| status.uid_validity != location.uid_validity) {
            return Err(changed("mailbox"));
        }
        let mut sequence = store.open_operation_sequence().await?;
        let remove = AccountOperation::Remove { mailbox, uids };
        match store
            .execute_operation(&mut sequence, record.id, remove)
            .await?
        {
            Ok(AccountOperationReply::Expunged { uids, .. }) => Ok(uids),
            Ok(other) => Err(mailrook_store_api::unexpected_reply(&other).into()),
            Err(refusal) => Err(AdminError::Refused(refusal.to_string())),
        }
    }
}
