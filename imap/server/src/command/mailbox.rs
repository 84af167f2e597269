//! CREATE, DELETE, RENAME, SUBSCRIBE and UNSUBSCRIBE (RFC 9051 §6.3.4 to §6.3.8; RFC 6154 §3; RFC 8474 §4.2).

use std::sync::Arc;

use mailrook_imap_proto::response::{ImapResponseCode, ObjectId, ResponseStatus};
use mailrook_limits::special_use::SpecialUseChange;
use mailrook_store_api::shard::{
    AccountOperation, AccountOperationReply, MailboxRef, NewMailbox, account_operation,
};
use mailrook_types::{AccountId, MailboxName, Rights, SpecialUse};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    mailbox_normalization::is_same_in_nfc,
    session::ImapSession,
    shared_mailboxes::{REMOVAL_RIGHTS, no_permission},
};

pub(crate) async fn create(
    session: &mut ImapSession,
    mailbox: &str,
    special_uses: &[SpecialUse],
) -> CommandResult {
    session.account()?;
    // RFC 9051 §6.3.4: a trailing separator only declares that the client intends to create child
    // mailboxes.
    let name = mailbox.strip_suffix(MailboxName::SEPARATOR).unwrap_or(mailbox);
    let special_use = match special_uses {
        [] => None,
        [only] => Some(*only),
        _ => {
            let reply = TaggedResponse::no("a mailbox can have only one special-use attribute")
                .with_code(ImapResponseCode::UseAttr);
            return Err(reply.into());
        }
    };
    let mut target = session.resolve_new_target(name).await?;
    let store = Arc::clone(&session.context.store);
    target.require_create_right(&*store).await?;
    if target.guest.is_some() && special_use.is_some() {
        // The special-use attribute would affect the owner's account.
        return Err(no_permission().into());
    }
    target.name = session.normalize_new_name(target.owner, target.name).await?;
    target.require_not_hidden(&*store).await?;
    let new = NewMailbox { name: target.name, special_use, subscribed: false };
    let create = account_operation::create_mailbox(new);
    let id = session.account()?.call(&*store, target.owner, create).await?;
    let owner = target.guest.is_some().then_some(target.owner);
    let id = ObjectId { owner, id };
    Ok(TaggedResponse::ok("CREATE completed").with_code(ImapResponseCode::MailboxId(id)))
}

pub(crate) async fn delete(session: &mut ImapSession, mailbox: &str) -> CommandResult {
    session.account()?;
    let target = session.resolve_existing_target(mailbox).await?;
    let store = Arc::clone(&session.context.store);
    target.require_rights(&*store, Rights::DELETE_MAILBOX).await?;
    change(session, target.owner, AccountOperation::DeleteMailbox(target.name)).await?;
    match close_if_gone(session).await {
        // The DELETE has succeeded; the next command will detect whether it removed the selected
        // mailbox.
        Err(CommandError::Store(error)) => {
            tracing::debug!(%error, "cannot check the selected mailbox after DELETE")
        }
        closed => closed?,
    }
    Ok(TaggedResponse::ok("DELETE completed"))
}

/// Closes the selected mailbox if the client has deleted it.
async fn close_if_gone(session: &mut ImapSession) -> Result<(), CommandError> {
    let Some(selected) = &session.selected else {
        return Ok(());
    };
    let store = Arc::clone(&session.context.store);
    let found = store.status(selected.account, MailboxRef::Id(selected.id)).await?;
    if found.is_none() {
        session.set_selected(None);
        session.send_untagged(
            ResponseStatus::Ok,
            Some(ImapResponseCode::Closed),
            "mailbox deleted",
        );
    }
    Ok(())
}

pub(crate) async fn rename(session: &mut ImapSession, from: &str, to: &str) -> CommandResult {
    session.account()?;
    let to = to.strip_suffix(MailboxName::SEPARATOR).unwrap_or(to);
    let from = session.resolve_existing_target(from).await?;
    let mut to = session.resolve_new_target(to).await?;
    let store = Arc::clone(&session.context.store);
    // RFC 9051 §6.3.6: renaming INBOX moves its messages, and INBOX stays.
    let needed = match from.name.is_inbox() {
        true => Rights::DELETE_MAILBOX.union(Rights::READ).union(REMOVAL_RIGHTS),
        false => Rights::DELETE_MAILBOX,
    };
    from.require_rights(&*store, needed).await?;
    if from.owner != to.owner {
        let reply = TaggedResponse::no(
            "cannot rename a mailbox across accounts; move its messages instead",
        );
        return Err(reply.with_code(ImapResponseCode::Cannot).into());
    }
    to.require_create_right(&*store).await?;
    let owner = from.owner;
    to.name = match is_same_in_nfc(&from.name, &to.name) {
        // Source and destination are the same mailbox; the rename normalises its name.
        true => session.normalize_new_name_except(owner, to.name, &from.name).await?,
        false => session.normalize_new_name(owner, to.name).await?,
    };
    to.require_not_hidden(&*store).await?;
    let (from, to) = (from.name, to.name);
    if let Some(tables) = session.context.shared_tables()
        && to.default_use().is_some()
        && let Some(status) = store.status(owner, MailboxRef::Name(from.clone())).await?
    {
        let renamed = SpecialUseChange { account: owner, mailbox: status.id };
        renamed.mark(&*store, tables, to.default_use()).await?;
    }
    change(session, owner, AccountOperation::RenameMailboxWithUses { from, to }).await?;
    Ok(TaggedResponse::ok("RENAME completed"))
}

pub(crate) async fn subscribe(
    session: &mut ImapSession,
    mailbox: &str,
    subscribed: bool,
) -> CommandResult {
    session.account()?;
    let name = session.resolve_existing_target(mailbox).await?.internal_name()?;
    // Subscriptions belong to the user, even if the mailbox does not.
    let account = session.account()?.id;
    let context = Arc::clone(&session.context);
    let names = match context.shared_subscriptions(account) {
        Some(shared) => Box::pin(shared.prepare(&name, subscribed)).await?,
        None => vec![name],
    };
    for name in names {
        change(session, account, AccountOperation::Subscribe { name, subscribed }).await?;
    }
    Ok(TaggedResponse::ok(match subscribed {
        true => "SUBSCRIBE completed",
        false => "UNSUBSCRIBE completed",
    }))
}

async fn change(
    session: &mut ImapSession,
    owner: AccountId,
    change: AccountOperation,
) -> Result<AccountOperationReply, CommandError> {
    let store = Arc::clone(&session.context.store);
    session.account()?.apply_operation_to(&*store, owner, change).await
}
