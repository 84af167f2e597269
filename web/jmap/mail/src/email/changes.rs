//! `Email/changes` and `Thread/changes` (RFC 8621 §3.2 and §4.3).
//!
//! An email whose copies all have `\Deleted` does not exist for JMAP (§4.1.1), so it is reported as destroyed, and its thread
//! as changed.

use std::collections::HashSet;

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, Invocation, MethodError, MethodErrorType,
};
use mailrook_store_api::shard::{EmailChanges, EmailRecord};
use mailrook_types::{MessageId, ThreadId};

use crate::{
    MailMethods,
    account::MailAccount,
    changes_page::{ChangeKind, Changes, ChangesPage, join_changes},
    error::store_error,
    ids::{email_id, thread_id},
    index::visible_copies,
};

/// Runs `Email/changes`.
pub(crate) async fn email_changes(
    methods: &MailMethods,
    arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let (mut page, account, changes) = read(methods, arguments, context).await?;
    let lists = [&changes.created[..], &changes.updated, &changes.destroyed];
    let mut emails = page.select(join_changes(lists, |email| email.0), changes.modseq)?;
    let existing = existing(&emails).map(MessageId).collect();
    let visible = visible_emails(&account, existing).await?;
    for (number, kind) in &mut emails {
        if !visible.contains(&MessageId(*number)) {
            *kind = ChangeKind::Destroyed;
        }
    }
    let response = page.into_response(emails, |number| email_id(MessageId(number)));
    Ok(vec![Invocation::reply("Email/changes", &response)])
}

/// Runs `Thread/changes`.
pub(crate) async fn thread_changes(
    methods: &MailMethods,
    arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let (mut page, account, changes) = read(methods, arguments, context).await?;
    let lists =
        [&changes.threads_created[..], &changes.threads_updated, &changes.threads_destroyed];
    let mut all = join_changes(lists, |thread| thread.0);
    for email in account.read_emails(changes.updated).await? {
        if !is_visible(&email) {
            all.entry(email.thread.0).or_insert(ChangeKind::Updated);
        }
    }
    let mut threads = page.select(all, changes.modseq)?;
    let existing = existing(&threads).map(ThreadId).collect();
    let members = methods.store.threads(account.id, existing).await;
    let members = members.map_err(store_error)?.unwrap_or_default();
    let emails = members.iter().flat_map(|(_, emails)| emails.clone());
    let emails: Vec<MessageId> = emails.collect();
    let visible = visible_emails(&account, emails).await?;
    let created: HashSet<MessageId> = changes.created.into_iter().collect();
    for kind in threads.values_mut() {
        *kind = ChangeKind::Destroyed;
    }
    for (thread, mut emails) in members {
        emails.retain(|email| visible.contains(email));
        if emails.is_empty() {
            continue;
        }
        let kind = match emails.iter().all(|email| created.contains(email)) {
            true => ChangeKind::Created,
            false => ChangeKind::Updated,
        };
        threads.insert(thread.0, kind);
    }
    let response = page.into_response(threads, |number| thread_id(ThreadId(number)));
    Ok(vec![Invocation::reply("Thread/changes", &response)])
}

/// Reads all changes since the client's state.
async fn read<'m>(
    methods: &'m MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<(ChangesPage, MailAccount<'m>, EmailChanges), MethodError> {
    let asked = ChangesArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = methods.open(context, &asked.account_id).await?;
    if let Some(view) = account.partial_view() {
        let changes = account.partial_changes(view, &asked.since_state).await?;
        let page = ChangesPage::for_guest(asked, view.email_state());
        return Ok((page, account, changes));
    }
    let page = ChangesPage::new(asked)?;
    let changes = methods.store.email_changes(account.id, page.since, u32::MAX);
    let changes = changes.await.map_err(store_error)?;
    let changes = changes.ok_or(MethodErrorType::CannotCalculateChanges)?;
    Ok((page, account, changes))
}

/// Numeric ids of the changed objects that still exist in the store.
fn existing(changes: &Changes) -> impl Iterator<Item = u64> {
    let changes = changes.iter();
    changes.filter_map(|(number, kind)| (*kind != ChangeKind::Destroyed).then_some(*number))
}

fn is_visible(email: &EmailRecord) -> bool {
    visible_copies(email).next().is_some()
}

async fn visible_emails(
    account: &MailAccount<'_>,
    emails: Vec<MessageId>,
) -> Result<HashSet<MessageId>, MethodError> {
    let emails = account.read_emails(emails).await?;
    let visible = emails.into_iter().filter(is_visible);
    Ok(visible.map(|email| email.message).collect())
}
