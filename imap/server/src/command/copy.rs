//! COPY and MOVE (RFC 9051 §6.4.7, §6.4.8).

mod across_accounts;
mod pending_move;

use std::{pin::pin, sync::Arc};

use mailrook_bayes::UserMailAction;
use mailrook_imap_proto::{
    command::{CopyOrMoveCommand, Tag},
    response::{ImapResponseCode, ResponseStatus},
};
use mailrook_store_api::shard::{CopyResult, MailboxRef, account_operation};
use mailrook_types::{MailboxName, Rights, UidSet};

use self::across_accounts::CrossAccountCopier;
pub(crate) use self::across_accounts::UnfinishedMove;
use super::{append::no_such_destination, expunge::read_only_reply};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    progress::Progress,
    session::ImapSession,
    shared_mailboxes::{MailboxTarget, REMOVAL_RIGHTS, require_rights},
    uid_pages::{STEP_MESSAGES, uid_pages},
};

/// Rights that are needed to copy messages with all their flags.
const ALL_FLAGS_RIGHTS: Rights = Rights::SEEN.union(Rights::WRITE).union(Rights::DELETE_MESSAGES);

pub(crate) async fn run(
    session: &mut ImapSession,
    tag: &Tag,
    transfer: &CopyOrMoveCommand,
    is_move: bool,
) -> CommandResult {
    let selected = session.selected()?;
    if is_move && selected.read_only {
        return Err(read_only_reply().into());
    }
    if is_move {
        require_rights(selected.rights, REMOVAL_RIGHTS)?;
    }
    let name = if is_move { "MOVE" } else { "COPY" };
    let uids = selected.resolve(&transfer.set, transfer.by_uid)?;
    let (account, mailbox) = (selected.account, selected.id);
    MailboxName::parse(&transfer.mailbox)?;
    if uids.is_empty() {
        return Ok(TaggedResponse::ok(format!("{name}: no such messages")));
    }
    let to = session.resolve_existing_target(&transfer.mailbox).await?;
    let store = Arc::clone(&session.context.store);
    let rights = to.require_rights(&*store, Rights::INSERT).await?;
    let is_within = to.owner == account;
    let mut later_failure = None;
    let copied = match is_within && rights.contains(ALL_FLAGS_RIGHTS) {
        true if is_move => move_within_account(session, tag, &uids, &to, &mut later_failure).await,
        true => copy_within_account(session, tag, uids, &to).await,
        false => Box::pin(copy_across_accounts(session, tag, &uids, &to, is_move)).await,
    };
    let copied = copied.map_err(suggest_create)?;
    if let Some(trainer) = session.context.trainer() {
        let action = match is_within {
            true => UserMailAction::Copied { from: mailbox, uids: &copied.from },
            false => UserMailAction::Appended,
        };
        trainer.record_action(to.owner, copied.mailbox, &copied.to, action);
    }
    let done = TaggedResponse::ok(format!("{name} completed"));
    let target = (copied.mailbox, copied.uid_validity);
    session.note_added(to.owner, target, copied.to.first());
    let code = ImapResponseCode::CopyUid(copied.uid_validity, copied.from, copied.to);
    if !is_move {
        return Ok(done.with_code(code));
    }
    // RFC 6851 §4.3: before the expunges of the originals.
    session.send_untagged(ResponseStatus::Ok, Some(code), "moved");
    if let Some(failure) = later_failure {
        return Err(suggest_create(failure));
    }
    Ok(match session.enabled.condstore {
        true => done.with_code(ImapResponseCode::HighestModSeq(copied.modseq)),
        false => done,
    })
}

/// Reports a missing mailbox with TRYCREATE.
fn suggest_create(failure: CommandError) -> CommandError {
    match failure {
        CommandError::Refused(reply) if reply.code == Some(ImapResponseCode::NonExistent) => {
            no_such_destination().into()
        }
        other => other,
    }
}

/// Copies or moves messages between accounts, by reading and appending them.
async fn copy_across_accounts(
    session: &mut ImapSession,
    tag: &Tag,
    uids: &UidSet,
    to: &MailboxTarget,
    is_move: bool,
) -> Result<CopyResult, CommandError> {
    let context = Arc::clone(&session.context);
    let progress = Progress::new(session);
    let (Some(account), Some(selected)) = (&mut session.account, session.selected.as_deref_mut())
    else {
        return Err(TaggedResponse::bad("select a mailbox first").into());
    };
    let mut copier =
        CrossAccountCopier { context: &context, account, selected, progress: &progress };
    let work = async {
        match is_move {
            true => copier.move_messages(uids, to).await,
            false => copier.copy(uids, to).await,
        }
    };
    let mut work = pin!(work);
    match progress.report_while(&mut session.stream, tag, work.as_mut()).await {
        Ok(copied) => copied,
        // The connection is broken. RFC 9051 §6.4.7: all messages are copied, or none.
        Err(failure) => {
            work.await?;
            Err(failure)
        }
    }
}

/// Moves messages within an account, in atomic steps. If a step after the first fails, its error is
/// put in `later_failure`, and the messages that were moved are returned (RFC 6851 §3.3).
async fn move_within_account(
    session: &mut ImapSession,
    tag: &Tag,
    uids: &UidSet,
    to: &MailboxTarget,
    later_failure: &mut Option<CommandError>,
) -> Result<CopyResult, CommandError> {
    let selected = session.selected()?;
    let (account, mailbox) = (selected.account, selected.id);
    let store = Arc::clone(&session.context.store);
    let progress = Progress::new(session);
    let Some(own) = &mut session.account else {
        return Err(TaggedResponse::bad("log in first").into());
    };
    let work = async {
        let (total, mut steps) = (uids.len(), uid_pages(uids, STEP_MESSAGES.get_u32()));
        let first = steps.next().unwrap_or_default();
        let call = account_operation::copy(mailbox, first, MailboxRef::Name(to.name.clone()), true);
        let mut moved = own.call(&*store, account, call).await?;
        for (done, step) in (1_u64..).zip(steps) {
            progress.update(done * u64::from(STEP_MESSAGES.get_u32()), total);
            // By ID, so that one COPYUID holds for all steps even if the name passes to another mailbox.
            let call = account_operation::copy(mailbox, step, MailboxRef::Id(moved.mailbox), true);
            match own.call(&*store, account, call).await {
                // The MODSEQ of such a step is the destination's.
                Ok(step) if step.from.is_empty() => {}
                Ok(step) => {
                    moved.from.extend(step.from.iter());
                    moved.to.extend(step.to.iter());
                    moved.modseq = step.modseq;
                }
                Err(failure) => {
                    *later_failure = Some(failure);
                    break;
                }
            }
        }
        Ok::<_, CommandError>(moved)
    };
    progress.report_while(&mut session.stream, tag, work).await?
}

/// Copies messages within an account, as a single store operation.
async fn copy_within_account(
    session: &mut ImapSession,
    tag: &Tag,
    uids: UidSet,
    to: &MailboxTarget,
) -> Result<CopyResult, CommandError> {
    let selected = session.selected()?;
    let (account, mailbox) = (selected.account, selected.id);
    let to = MailboxRef::Name(to.name.clone());
    let copy = account_operation::copy_with_trash_room(mailbox, uids, to);
    let store = Arc::clone(&session.context.store);
    let progress = Progress::new(session);
    let Some(own) = &mut session.account else {
        return Err(TaggedResponse::bad("log in first").into());
    };
    // The store applies the operation atomically.
    let change = own.call(&*store, account, copy);
    progress.report_while(&mut session.stream, tag, change).await?
}
