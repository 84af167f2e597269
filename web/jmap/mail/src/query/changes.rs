//! `Email/queryChanges` (RFC 8621 §4.5).

use std::collections::HashSet;

use mailrook_jmap::{
    AddedItem, Arguments, CallContext, Invocation, MethodError, MethodErrorType,
    QueryChangesArguments, QueryChangesResponse,
};
use mailrook_types::{MessageId, ModSeq, ThreadId};

use super::{EmailCondition, run::EmailSearch};
use crate::{
    MailMethods,
    account::MailAccount,
    error::store_error,
    ids::{email_id, parse_state},
};

/// Number of changed emails beyond which a new query is cheaper.
const CHANGES_MAX: u32 = 20_000;

/// Runs `Email/queryChanges`.
pub(crate) async fn query_changes(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let query = QueryChangesArguments::<EmailCondition>::take(&mut arguments)?;
    let collapse_threads = arguments.take_or("collapseThreads", false)?;
    arguments.finish()?;
    let mut account = methods.open(context, &query.account_id).await?;
    let search = EmailSearch {
        filter: query.filter.as_ref(),
        sort: &query.sort,
        collapse_threads,
        wanted: usize::MAX,
    };
    let found = search.run(&account).await?;
    if !found.can_calculate_changes {
        return Err(MethodErrorType::CannotCalculateChanges.into());
    }
    let changes = ChangedEmails::read(&mut account, &query.since_query_state, found.modseq).await?;
    let changed = match found.is_by_email {
        true => changes.emails,
        // A changed thread may now be represented by another email.
        false => changes.with_threads(&account).await?,
    };
    let added = (0..).zip(&found.emails).filter(|(_, email)| changed.contains(email));
    let added: Vec<AddedItem> =
        added.map(|(index, email)| AddedItem { id: email_id(*email), index }).collect();
    // The old result is unknown, so any changed email may have been in it.
    let mut removed: Vec<_> = changed.iter().map(|email| email_id(*email)).collect();
    removed.sort_unstable();
    let count = (added.len() + removed.len()) as u64;
    if query.max_changes.is_some_and(|max_changes| count > max_changes) {
        return Err(MethodErrorType::TooManyChanges.into());
    }
    let response = QueryChangesResponse {
        account_id: query.account_id,
        old_query_state: query.since_query_state,
        new_query_state: found.state,
        total: query.calculate_total.then_some(found.emails.len() as u64),
        removed,
        added,
    };
    Ok(vec![Invocation::reply("Email/queryChanges", &response)])
}

/// Emails and threads that have changed since a state.
struct ChangedEmails {
    emails: HashSet<MessageId>,
    threads: HashSet<ThreadId>,
}

impl ChangedEmails {
    /// Reads the changes since a state, including all that a result at MODSEQ `found` reflects.
    async fn read(
        account: &mut MailAccount<'_>,
        state: &str,
        found: ModSeq,
    ) -> Result<ChangedEmails, MethodError> {
        if account.partial_view().is_some() {
            // The view is older than the result.
            account.refresh().await?;
        }
        let changes = match account.partial_view() {
            Some(view) => account.partial_changes(view, state).await?,
            None => {
                let since = parse_state(state)?;
                let store = &*account.methods.store;
                let changes = store.email_changes(account.id, since, CHANGES_MAX).await;
                let changes = changes.map_err(store_error)?;
                let changes = changes.filter(|changes| changes.is_complete && since <= found);
                changes.ok_or(MethodErrorType::CannotCalculateChanges)?
            }
        };
        let emails = [changes.created, changes.updated, changes.destroyed];
        let threads = [changes.threads_created, changes.threads_updated, changes.threads_destroyed];
        Ok(ChangedEmails {
            emails: emails.into_iter().flatten().collect(),
            threads: threads.into_iter().flatten().collect(),
        })
    }

    /// All emails in the affected threads.
    async fn with_threads(
        mut self,
        account: &MailAccount<'_>,
    ) -> Result<HashSet<MessageId>, MethodError> {
        // Include emails marked as deleted, whose threads are now represented by another email.
        let changed = self.emails.iter().copied().collect();
        let changed = account.read_emails(changed).await?;
        self.threads.extend(changed.iter().map(|email| email.thread));
        let index = account.index().await?;
        let index = index.get();
        let emails = index.by_received();
        let concerned = emails.filter(|row| self.threads.contains(&row.thread));
        self.emails.extend(concerned.map(|row| row.message));
        Ok(self.emails)
    }
}
