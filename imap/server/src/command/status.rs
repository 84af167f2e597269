//! STATUS (RFC 9051 §6.3.11).

use std::sync::Arc;

use mailrook_imap_proto::{
    command::StatusItem,
    response::{ObjectId, StatusValue},
};
use mailrook_store_api::{Mailstore, shard::MailboxStatus};
use mailrook_types::{AccountId, MailboxName, ModSeq, Rights, SystemFlags, Uid, UidSet};

use super::select::INDEX_PAGE;
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    recent::RecentLookup,
    session::ImapSession,
    shared_mailboxes::{MailboxTarget, no_such_mailbox},
};

pub(crate) async fn run(
    session: &mut ImapSession,
    mailbox: &str,
    items: &[StatusItem],
) -> CommandResult {
    session.account()?;
    MailboxName::parse(mailbox).map_err(|_| no_such_mailbox())?;
    let target = session.resolve_target(mailbox).await?;
    let mut recent = look_up_recent(session, target.owner, items);
    let found = session.find_mailbox_in(target.owner, &target.name).await?;
    let (name, status) = found.ok_or_else(no_such_mailbox)?;
    let target = MailboxTarget { name, ..target };
    let store = Arc::clone(&session.context.store);
    target.require_rights(&*store, Rights::READ).await?;
    send_status(session, target.owner, &target.internal_name()?, &status, items, &mut recent)
        .await?;
    Ok(TaggedResponse::ok("STATUS completed"))
}

/// Starts the read for the item RECENT, if it is requested.
pub(super) fn look_up_recent(
    session: &ImapSession,
    account: AccountId,
    items: &[StatusItem],
) -> Option<RecentLookup> {
    items.contains(&StatusItem::Recent).then(|| session.look_up_recent(account))?
}

/// Writes a STATUS response. `recent` is reused for the mailboxes of one account.
pub(super) async fn send_status(
    session: &mut ImapSession,
    account: AccountId,
    name: &MailboxName,
    status: &MailboxStatus,
    items: &[StatusItem],
    recent: &mut Option<RecentLookup>,
) -> Result<(), CommandError> {
    if recent.as_ref().is_none_or(|of| of.account != account) {
        *recent = look_up_recent(session, account, items);
    }
    if items.contains(&StatusItem::HighestModSeq) {
        session.enable_condstore();
        if let Some(selected) = &mut session.selected
            && (selected.account, selected.id) == (account, status.id)
        {
            selected.note_sent_mod_seq(status.highest_modseq);
        }
    }
    let store = Arc::clone(&session.context.store);
    let mut values = Vec::with_capacity(items.len());
    for item in items {
        values.push(match item {
            StatusItem::Messages => StatusValue::Messages(saturating_u32(status.messages)),
            StatusItem::Recent => StatusValue::Recent(match recent.as_mut() {
                Some(lookup) => Box::pin(session.count_recent(lookup, status)).await?,
                None => 0,
            }),
            StatusItem::UidNext => StatusValue::UidNext(status.uid_next.get()),
            StatusItem::UidValidity => StatusValue::UidValidity(status.uid_validity.get()),
            StatusItem::Unseen => StatusValue::Unseen(saturating_u32(status.unseen)),
            StatusItem::Deleted => StatusValue::Deleted(saturating_u32(status.deleted)),
            StatusItem::Size => StatusValue::Size(status.size_bytes),
            StatusItem::HighestModSeq => {
                StatusValue::HighestModSeq(status.highest_modseq.max(ModSeq(1)))
            }
            StatusItem::AppendLimit => {
                StatusValue::AppendLimit(Some(session.context.settings.append_limit().into()))
            }
            StatusItem::MailboxId => {
                let owner = (account != session.account()?.id).then_some(account);
                StatusValue::MailboxId(ObjectId { owner, id: status.id })
            }
            StatusItem::Guid => StatusValue::Guid(account, status.id),
            StatusItem::DeletedStorage => {
                StatusValue::DeletedStorage(deleted_bytes(&*store, account, status).await?)
            }
        });
    }
    session.writer().mailbox_status(name.as_str(), &values);
    Ok(())
}

/// Sums the sizes of messages flagged `\Deleted` (RFC 9208 §5). Computed on demand, because clients
/// rarely request it.
async fn deleted_bytes(
    store: &dyn Mailstore,
    account: AccountId,
    status: &MailboxStatus,
) -> Result<u64, CommandError> {
    let mut bytes = 0;
    let mut from = (status.deleted > 0).then_some(Uid::MIN);
    while let Some(first) = from {
        let rest = UidSet::from_range(first..=Uid::MAX);
        let page =
            store.index(account, status.id, rest, INDEX_PAGE.get_u32()).await?.unwrap_or_default();
        let deleted = page.iter().filter(|entry| entry.flags.system.contains(SystemFlags::DELETED));
        bytes += deleted.map(|entry| u64::from(entry.size)).sum::<u64>();
        from = page.last().and_then(|last| last.uid.next());
    }
    Ok(bytes)
}

/// Converts a mailbox counter to `u32`. A mailbox has at most 10,000,000 messages.
pub(crate) fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
