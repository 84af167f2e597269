//! Requests about many accounts, which skip the protected ones instead of failing as a whole.

use std::collections::HashSet;

use mailrook_admin_api::{
    AdminReply, AdminRequest, ImportOutcome, ImportResult, ImportedAccount, MessageReply,
    MessageSearch, Target,
};

use super::ScopedHandler;
use crate::{
    account_import::{check_import_size, limit},
    request_handler::{AdminError, AdminResult},
};

/// Maximum number of accounts per page of a search. Each needs a check of its own.
const SEARCHED_ACCOUNTS_MAX: usize = 200;

impl ScopedHandler<'_> {
    /// Imports the accounts that the caller could add or change one by one.
    pub(super) async fn import_accounts(
        &self,
        accounts: Vec<ImportedAccount>,
        dry_run: bool,
    ) -> AdminResult {
        check_import_size(&accounts)?;
        let (mut allowed, mut denials) = (Vec::new(), Vec::new());
        for account in accounts {
            let quota = [account.quota_bytes, account.quota_messages].map(|of| limit(of, None));
            let mut denial = self.denial_of(Target::Subject(&account.address)).await?;
            if denial.is_none() {
                denial = self.denial_of(Target::Quota(&account.address, quota)).await?;
            }
            if denial.is_none() {
                allowed.push(account);
            }
            denials.push(denial);
        }
        let call = AdminRequest::account_import(allowed, dry_run);
        let mut outcomes = self.call(call).await?.into_iter();
        let outcome = |denial: Option<String>| match denial {
            Some(text) => Some(ImportOutcome::noted(ImportResult::Failed, text)),
            None => outcomes.next(),
        };
        let imported_accounts = denials.into_iter().filter_map(outcome).collect();
        Ok(AdminReply::AccountsImported { imported_accounts })
    }

    /// Searches the accounts whose password the caller could reset. The others are never read, so
    /// that neither a cursor nor a count reveals a match.
    pub(super) async fn search_messages(&self, search: &MessageSearch) -> AdminResult {
        let mut accounts = self.handler.next_accounts(search).await?;
        accounts.truncate(SEARCHED_ACCOUNTS_MAX);
        let mut denied = HashSet::new();
        for record in &accounts {
            let denial = self.denial_of(Target::Subject(&record.address)).await?;
            denied.extend(denial.map(|_| record.id));
        }
        let page = self.handler.search_messages(false, search, &accounts, &denied);
        let message_reply = Box::new(MessageReply::Found(page.await?));
        Ok(AdminReply::Message { message_reply })
    }

    /// Returns the reason, if any, why the caller may not change the target.
    async fn denial_of(&self, target: Target<'_>) -> Result<Option<String>, AdminError> {
        match Box::pin(self.check(target, true)).await {
            Ok(()) => Ok(None),
            Err(AdminError::Forbidden(text)) => Ok(Some(text)),
            Err(error) => Err(error),
        }
    }
}
