//! `Mailbox/changes` (RFC 8621 §2.2).

use mailrook_jmap::{
    Arguments, CallContext, ChangesArguments, ChangesResponse, Invocation, MethodError,
    MethodErrorType,
};
use mailrook_store_api::shard::MailboxListChanges;
use mailrook_types::{AccountId, MailboxId, MailboxName, MessageId, ModSeq};
use serde::Serialize;

use super::{guest::require_same_tree, sort_order::changed_sort_orders, tree::MailboxNode};
use crate::{
    MAIL_SHARE_CAPABILITY, MailMethods,
    account::MailAccount,
    changes_page::{ChangeKind, Changes, ChangesPage, join_changes},
    error::store_error,
    ids::mailbox_id,
    index::visible_copies,
};

/// Maximum number of changed emails whose threads are examined to find the affected mailboxes.
/// Beyond that, it is cheaper to report all mailboxes.
const FOLLOWED_EMAILS_MAX: u32 = 200;

/// Mailbox properties that hold counts, and so change whenever the mailbox's emails do.
const COUNTS: [&str; 4] = ["totalEmails", "unreadEmails", "totalThreads", "unreadThreads"];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MailboxChangesResponse {
    #[serde(flatten)]
    changes: ChangesResponse,
    updated_properties: Option<[&'static str; 4]>,
}

/// Runs `Mailbox/changes`.
pub(crate) async fn changes(
    methods: &MailMethods,
    mut arguments: Arguments,
    context: &CallContext,
) -> Result<Vec<Invocation>, MethodError> {
    let asked = ChangesArguments::take(&mut arguments)?;
    arguments.finish()?;
    let account = methods.open(context, &asked.account_id).await?;
    if account.guest.is_some() {
        return guest_changes(&account, asked).await;
    }
    let account = account.id;
    let mut page = ChangesPage::new(asked)?;
    let changes = methods.mailbox_changes(account, page.since).await?;
    let lists = [&changes.created[..], &changes.updated, &changes.destroyed];
    let mut all = join_changes(lists, |mailbox| mailbox.0);
    let mut only_counts = changes.only_counts_changed;
    if !changes.created.is_empty() || !changes.destroyed.is_empty() {
        // IMAP can delete or create an intermediate level, which changes `name` and `parentId` of
        // the mailbox below it.
        for node in methods.mailbox_tree(account).await?.nodes {
            let is_new = |parent: MailboxId| all.get(&parent.0) == Some(&ChangeKind::Created);
            let has_moved =
                node.parent.is_some_and(is_new) || node.name.contains(MailboxName::SEPARATOR);
            if has_moved && all.get(&node.id().0) != Some(&ChangeKind::Created) {
                all.insert(node.id().0, ChangeKind::Updated);
                only_counts = false;
            }
        }
    }
    if !all.is_empty() {
        for mailbox in methods.mailboxes_of_changed_threads(account, page.since).await? {
            all.entry(mailbox.0).or_insert(ChangeKind::Updated);
        }
    }
    if context.uses(MAIL_SHARE_CAPABILITY) && changes.modseq > page.since {
        // The store does not record which mailbox's ACL has changed.
        only_counts = false;
        for node in methods.mailbox_tree(account).await?.nodes {
            all.entry(node.id().0).or_insert(ChangeKind::Updated);
        }
    }
    let mailboxes = page.select(all, changes.modseq)?;
    Ok(reply(page, mailboxes, only_counts))
}

/// Reports the counts of all readable mailboxes as changed if any message has changed.
async fn guest_changes(
    account: &MailAccount<'_>,
    asked: ChangesArguments,
) -> Result<Vec<Invocation>, MethodError> {
    let (state, _) = account.mailboxes().await?;
    require_same_tree(&asked.since_state, &state)?;
    let mut all = Changes::new();
    if let Some(view) = account.guest.as_ref().filter(|_| asked.since_state != state) {
        let readable = view.readable_statuses();
        all.extend(readable.map(|status| (status.id.0, ChangeKind::Updated)));
    }
    let mut page = ChangesPage::for_guest(asked, state);
    let mailboxes = page.select(all, ModSeq::MAX)?;
    Ok(reply(page, mailboxes, true))
}

fn reply(page: ChangesPage, mailboxes: Changes, only_counts: bool) -> Vec<Invocation> {
    let changes = page.into_response(mailboxes, |number| mailbox_id(MailboxId(number)));
    let response = MailboxChangesResponse {
        updated_properties: (only_counts && !changes.updated.is_empty()).then_some(COUNTS),
        changes,
    };
    vec![Invocation::reply("Mailbox/changes", &response)]
}

impl MailMethods {
    /// Finds the mailboxes whose `unreadThreads` may have changed. A thread is unread in all its
    /// mailboxes if any of its emails is unread (RFC 8621 §2).
    async fn mailboxes_of_changed_threads(
        &self,
        account: AccountId,
        since: ModSeq,
    ) -> Result<Vec<MailboxId>, MethodError> {
        let changes = self.store.email_changes(account, since, FOLLOWED_EMAILS_MAX);
        let changes = changes.await.map_err(store_error)?;
        let Some(changes) = changes.filter(|changes| changes.is_complete) else {
            let tree = self.mailbox_tree(account).await?;
            return Ok(tree.nodes.iter().map(MailboxNode::id).collect());
        };
        let own = self.open_own(account);
        let updated = own.read_emails(changes.updated).await?;
        let mut threads = [changes.threads_created, changes.threads_updated].concat();
        threads.extend(updated.iter().map(|email| email.thread));
        threads.sort_unstable();
        threads.dedup();
        if threads.is_empty() {
            return Ok(Vec::new());
        }
        let threads = self.store.threads(account, threads).await;
        let mut members: Vec<MessageId> = Vec::new();
        for (_, emails) in threads.map_err(store_error)?.unwrap_or_default() {
            members.extend(emails);
        }
        let members = own.read_emails(members).await?;
        let copies = members.iter().flat_map(visible_copies);
        Ok(copies.map(|copy| copy.mailbox).collect())
    }

    /// Reads the changes of mailboxes after a state.
    ///
    /// # Errors
    /// `cannotCalculateChanges` if the changes are unavailable.
    pub(super) async fn mailbox_changes(
        &self,
        account: AccountId,
        since: ModSeq,
    ) -> Result<MailboxListChanges, MethodError> {
        let changes = self.store.mailbox_list_changes(account, since).await;
        let changes = changes.map_err(store_error)?;
        let changes = changes.filter(|changes| changes.modseq >= since);
        let mut changes = changes.ok_or(MethodErrorType::CannotCalculateChanges)?;
        if changes.modseq == since {
            return Ok(changes);
        }
        // Read these last, so that no change covered by the new state is missed.
        let sorted = changed_sort_orders(&*self.store, account, since).await;
        for mailbox in sorted.map_err(store_error)? {
            if !changes.created.contains(&mailbox) && !changes.destroyed.contains(&mailbox) {
                changes.only_counts_changed = false;
                changes.updated.retain(|updated| *updated != mailbox);
                changes.updated.push(mailbox);
            }
        }
        Ok(changes)
    }
}
