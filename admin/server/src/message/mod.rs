//! Handlers that search, read and remove stored messages across accounts.

mod criteria;
mod kept;
mod removal;
mod scan;

use std::collections::HashSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminReply, MailboxLocation, MessageChunk, MessagePage, MessageReply, MessageRequest,
    MessageSearch, UnsearchedMail,
};
use mailrook_store_api::{
    BODY_READ_MAX, DirectoryCalls,
    meta::{AccountRecord, MetaRefusal, meta_list, meta_query},
    shard::{KEPT_MAILBOX_ID, MailboxRef},
};
use mailrook_types::{AccountId, Address, Domain, MailboxId, Uid, UidSet};

use self::{criteria::Criteria, scan::Scan};
use super::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, PAGE, RequestHandler},
};

impl RequestHandler {
    pub(super) async fn handle_message(
        &self,
        by: Operator<'_>,
        request: MessageRequest,
    ) -> AdminResult {
        let reply = match request {
            MessageRequest::Search(search) | MessageRequest::Export(search) => {
                let accounts = self.next_accounts(&search).await?;
                let none = HashSet::new();
                let page = self.search_messages(by.has_site_role, &search, &accounts, &none);
                MessageReply::Found(page.await?)
            }
            MessageRequest::Read { location, uid, offset } => {
                MessageReply::Chunk(self.read_message(&location, uid, offset).await?)
            }
            MessageRequest::Remove { location, uids } => MessageReply::Removed(
                self.remove_messages(by.has_site_role, &location, uids).await?,
            ),
            MessageRequest::MarkRemoved { account, bodies } => {
                MessageReply::Marked(self.remove_bodies(&account, &bodies).await?)
            }
        };
        let message_reply = Box::new(reply);
        Ok(AdminReply::Message { message_reply })
    }

    /// Lists the accounts from which the requested page of a search starts.
    pub(crate) async fn next_accounts(
        &self,
        search: &MessageSearch,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        let after = search.after.as_ref().and_then(|at| at.account.clone());
        self.accounts_to_search(search, &after).await
    }

    /// Searches `accounts` in order until the page is full, and reports those in `denied` instead.
    pub(crate) async fn search_messages(
        &self,
        has_site_role: bool,
        search: &MessageSearch,
        accounts: &[AccountRecord],
        denied: &HashSet<AccountId>,
    ) -> Result<MessagePage, AdminError> {
        let criteria = Criteria::new(search).map_err(AdminError::Invalid)?;
        let cursor = search.after.clone().unwrap_or_default();
        let mut unsearched = Vec::new();
        if search.after.is_none() && search.accounts.is_empty() {
            unsearched = self.users_without_account(search.domain.as_ref()).await?;
        }
        let scan = Scan::new(self, has_site_role, criteria, cursor);
        let mut page = scan.run(accounts, denied).await;
        page.unsearched.extend(unsearched);
        // An empty last page would be a second entry in the audit log.
        if let Some(next) = &page.next
            && self.accounts_to_search(search, &next.account).await?.is_empty()
        {
            page.next = None;
        }
        Ok(page)
    }

    /// Returns the next accounts to search; empty when the search is complete.
    async fn accounts_to_search(
        &self,
        search: &MessageSearch,
        after: &Option<Address>,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        if search.accounts.is_empty() {
            let call = meta_query::accounts(search.domain.clone(), after.clone(), PAGE);
            return Ok(self.directory.read(call).await?);
        }
        if search.domain.is_some() || search.accounts.len() > PAGE as usize {
            let text = format!("a search can cover either a domain or at most {PAGE} accounts");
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

    /// Lists the domains whose external back end serves users with no account in this cluster.
    /// Refuses a domain that cannot have accounts.
    async fn users_without_account(
        &self,
        only: Option<&Domain>,
    ) -> Result<Vec<UnsearchedMail>, AdminError> {
        let (mut unsearched, mut is_known) = (Vec::new(), false);
        let mut domains = self.directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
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
                reason: format!(
                    "users without an account in this cluster are hosted on the back end {backend}"
                ),
            }));
        }
        match only.filter(|_| !is_known) {
            Some(domain) => Err(MetaRefusal::NoSuchDomain(domain.clone()).into()),
            None => Ok(unsearched),
        }
    }

    /// Returns the account and the store's ID of the mailbox. Fails unless the address and the IDs
    /// still name the same mailbox.
    async fn check_location(
        &self,
        location: &MailboxLocation,
    ) -> Result<(Box<AccountRecord>, MailboxId), AdminError> {
        let changed =
            |what: &str| AdminError::Refused(format!("the {what} has changed since the search"));
        let record = self.known_account(&location.account).await?;
        if record.id != location.account_id || !record.home.is_here() {
            return Err(changed("account"));
        }
        let (store, mailbox) = (&*self.mailstore, location.mailbox_id);
        if mailbox == MailboxLocation::KEPT_ID {
            return Ok((record, KEPT_MAILBOX_ID));
        }
        let status = store.status(record.id, MailboxRef::Id(mailbox)).await?;
        if status.is_none_or(|status| status.uid_validity != location.uid_validity) {
            return Err(changed("mailbox"));
        }
        Ok((record, mailbox))
    }

    /// Reads a chunk of a message, which consists of its recipient's header fields and a shared body.
    async fn read_message(
        &self,
        location: &MailboxLocation,
        uid: Uid,
        offset: u32,
    ) -> Result<MessageChunk, AdminError> {
        let (_, mailbox) = self.check_location(location).await?;
        let (store, account) = (&*self.mailstore, location.account_id);
        let uids = UidSet::from_range(uid..=uid);
        let details = store.details(account, mailbox, uids, 1).await?;
        let Some(detail) = details.unwrap_or_default().pop() else {
            let text = "the message was moved or deleted since the search";
            return Err(AdminError::Refused(text.to_owned()));
        };
        let prefix_len = detail.prefix.len() as u32;
        let size = prefix_len.saturating_add(detail.body_size);
        if offset > size {
            let text = format!("offset must be at most {size}, the size of the message");
            return Err(AdminError::Invalid(text));
        }
        let end = size.min(offset.saturating_add(BODY_READ_MAX));
        let [from, to] = [offset, end].map(|at| at.min(prefix_len) as usize);
        let mut octets = detail.prefix[from..to].to_vec();
        let [from, to] = [offset, end].map(|at| at.saturating_sub(prefix_len));
        if from < to {
            octets.extend_from_slice(&store.read_body(account, detail.hash, from, to).await?);
        }
        if octets.len() != (end - offset) as usize {
            return Err(AdminError::Internal("the body is incomplete".to_owned()));
        }
        Ok(MessageChunk { octets: STANDARD.encode(octets), next: (end < size).then_some(end) })
    }
}
