//! Execution of shard commands, with one module per command.
//!
//! Each command performs all checks before its first write, so that a refused command changes
//! nothing.

mod account;
mod account_move;
mod adoption;
mod annotate;
mod append;
mod confirm;
mod contacts;
mod copy;
mod create_mailbox;
mod default_uses;
mod delete_mailbox;
mod deliver;
pub(crate) mod empty_account;
mod expunge;
mod index_emails;
mod maildrop;
mod queue;
mod reclaim_keywords;
mod rename_mailbox;
mod replace;
mod restore;
mod retention;
pub(crate) mod rewind_time;
mod set_access;
mod set_special_use;
mod sieve;
mod sieve_actions;
mod skip_numbers;
mod slot_move;
mod store_flags;
mod table;
mod trash_room;
mod update_emails;

use mailrook_kv::{ApplyResult, KvError};
use mailrook_types::Timestamp;

use self::{append::FreedQuota, deliver::SieveCheck, trash_room::TrashRoom};
use crate::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, CommandRefusal,
    DeliverCommand, ShardCommand, ShardReply, SlotMoveStep, body, expiry,
    limits::{EXPIRY_UNITS_PER_COMMAND, PURGED_MESSAGES_PER_COMMAND, PURGED_MESSAGES_PER_TICK},
    mailbox_names, purge,
    record::{AccountStatus, CachedReply},
    reply_cache::{self, OperationLookup},
    table_index,
    transaction::{AccountEdit, HandlerResult, ShardTransaction, WriteView, split_refusal},
    transmission::TransmissionTime,
};

/// Executes one command and some overdue cleanup.
pub(crate) fn apply(
    view: &mut dyn WriteView,
    now: i64,
    command: &ShardCommand,
) -> Result<ApplyResult, KvError> {
    let mut tx = ShardTransaction::begin(view, now)?;
    let mut purged_messages = PURGED_MESSAGES_PER_COMMAND;
    // A command removes twice as many expired entries as it can add, so that the expiry queue
    // cannot grow without bound.
    let mut expiry_units = EXPIRY_UNITS_PER_COMMAND;
    let reply = match command {
        ShardCommand::Account(command) => ShardReply::Account(account_command(&mut tx, command)?),
        ShardCommand::Deliver(command) => deliver(
            &mut tx,
            command,
            TransmissionTime::Unknown,
            SieveCheck::Bypassed,
            &mut expiry_units,
        )?,
        ShardCommand::DeliverTransmission { delivery, begun } => deliver(
            &mut tx,
            delivery,
            TransmissionTime::new(*begun),
            SieveCheck::Checked(&[]),
            &mut expiry_units,
        )?,
        ShardCommand::DeliverWithSieve { delivery, begun, actions, is_salvage } => {
            let tracked = actions.iter().flatten().map(|of| of.tracked.len() as u32);
            expiry_units += 2 * tracked.sum::<u32>();
            let sieve = match is_salvage {
                true => SieveCheck::Salvaged(actions),
                false => SieveCheck::Checked(actions),
            };
            let begun = TransmissionTime::new(*begun);
            deliver(&mut tx, delivery, begun, sieve, &mut expiry_units)?
        }
        ShardCommand::Upload(chunk) => {
            ShardReply::Uploaded(split_refusal(body::store_upload_chunk(tx.view, now, chunk))?)
        }
        ShardCommand::Confirm(confirmations) => {
            let confirmed = confirm::apply(&mut tx, confirmations)?;
            expiry_units += 2 * confirmed.kept;
            match confirmed.elsewhere {
                elsewhere if elsewhere.is_empty() => ShardReply::Done,
                elsewhere => ShardReply::ConfirmationsNotHere(elsewhere),
            }
        }
        ShardCommand::Table(command) => {
            // One for each entry, and one for the cached reply.
            expiry_units += 2 * (command.ops.len() as u32).saturating_add(1);
            ShardReply::Table(table::apply(&mut tx, command)?)
        }
        ShardCommand::IndexTables => {
            table_index::backfill(tx.view)?;
            ShardReply::Done
        }
        ShardCommand::Tick => {
            purged_messages = PURGED_MESSAGES_PER_TICK;
            rewind_time::resume(&mut tx)?;
            ShardReply::Done
        }
        ShardCommand::RewindTime { from } => {
            rewind_time::begin(&mut tx, from.0)?;
            ShardReply::Done
        }
        ShardCommand::MoveSlots(command) => {
            if let SlotMoveStep::Install(entries) = &command.step {
                expiry_units += 2 * entries.len() as u32;
            }
            ShardReply::Slots(split_refusal(slot_move::apply(&mut tx, command))?)
        }
        ShardCommand::RenewUidValidity { account, mailbox } => {
            crate::uid_reuse::renew_uid_validity(&mut tx, *account, *mailbox)?;
            ShardReply::Done
        }
        ShardCommand::SkipNumbers => {
            skip_numbers::apply(&mut tx);
            ShardReply::Done
        }
        ShardCommand::MoveAccount(command) => {
            ShardReply::Move(split_refusal(account_move::apply(&mut tx, command))?)
        }
        ShardCommand::MaildropLock(command) => {
            ShardReply::Maildrop(split_refusal(maildrop::apply(&mut tx, command))?)
        }
        ShardCommand::FreeBodies(from) => {
            let from_ms = from.map_or(i64::MIN, |from| from.0);
            ShardReply::BodiesFreed(expiry::free_bodies(&mut tx, from_ms)?.map(Timestamp))
        }
        ShardCommand::Cold(command) => {
            crate::cold::apply(tx.view, now, command)?;
            return Ok(ApplyResult { reply: ShardReply::Done.encode(), ..ApplyResult::default() });
        }
        ShardCommand::Queue(command) => {
            expiry_units += 2 * queue::expiring_entries_max(command);
            ShardReply::Queue(split_refusal(queue::apply(&mut tx, command))?)
        }
    };
    expiry::expire_some(&mut tx, expiry_units)?;
    purge::purge_some(&mut tx, purged_messages)?;
    Ok(ApplyResult {
        reply: reply.encode(),
        space_changes: std::mem::take(&mut tx.space_changes),
        change_notifications: tx.commit(),
    })
}

/// Applies the piggybacked confirmations, then delivers a message. Adds the command's budget for
/// removing expired entries to `expiry_units`.
fn deliver(
    tx: &mut ShardTransaction<'_>,
    command: &DeliverCommand,
    begun: TransmissionTime,
    sieve: SieveCheck<'_>,
    expiry_units: &mut u32,
) -> Result<ShardReply, KvError> {
    let confirmed = confirm::apply(tx, &command.confirmed_acks)?;
    *expiry_units += 4 * command.recipients.len() as u32 + 2 * confirmed.kept;
    let outcomes = deliver::apply(tx, command, begun, sieve)?;
    Ok(match confirmed.elsewhere {
        elsewhere if elsewhere.is_empty() => ShardReply::Deliver(outcomes),
        elsewhere => ShardReply::DeliverAndConfirmationsNotHere(outcomes, elsewhere),
    })
}

/// Executes an operation on an account, exactly once.
fn account_command(
    tx: &mut ShardTransaction<'_>,
    command: &AccountCommand,
) -> Result<Result<AccountOperationReply, CommandRefusal>, KvError> {
    let may_be_new = matches!(
        &command.operation,
        AccountOperation::Account(change)
            if change.creates() || *change == AccountAdminOperation::Delete
    );
    let mut account = if may_be_new {
        tx.account_or_new(command.account)?
    } else {
        match tx.account(command.account)? {
            Some(account) => account,
            None => return Ok(Err(CommandRefusal::NoSuchAccount)),
        }
    };
    let cache = match reply_cache::look_up(&account, &command.op)? {
        OperationLookup::New(cache) => cache,
        OperationLookup::Refused(refusal) => return Ok(Err(refusal)),
        OperationLookup::Repeated(kept) => return decode_cached_reply(kept),
    };
    if account.record.is_moved_or_moving() {
        return Ok(Err(CommandRefusal::AccountNotHere));
    }
    match (account.record.status, &command.operation) {
        (AccountStatus::Live, _) => {}
        (AccountStatus::Absent, AccountOperation::Account(change)) if change.creates() => {}
        (standing, AccountOperation::Account(AccountAdminOperation::Delete)) => {
            // The account is removed either way. The tombstone refuses a creation that arrives
            // later.
            if standing == AccountStatus::Absent {
                account.record.status = AccountStatus::Removed;
                account.commit();
            }
            return Ok(Ok(AccountOperationReply::Done));
        }
        _ => return Ok(Err(CommandRefusal::NoSuchAccount)),
    }
    let outcome = split_refusal(execute_operation(&mut account, &command.operation))?;
    // Do not cache the reply if a body is missing, because the same operation is retried after the
    // upload, or if the account does not exist, because it then has no reply cache.
    let forget = match &outcome {
        Err(CommandRefusal::BodyMissing) => true,
        Err(_) => account.record.status != AccountStatus::Live,
        Ok(_) => false,
    };
    if !forget {
        let reply = ShardReply::Account(outcome.clone()).encode();
        cache.store_reply(&mut account, &command.op, CachedReply::Reply(reply));
        account.commit();
    }
    Ok(outcome)
}

/// Decodes the cached reply from an operation's first execution.
fn decode_cached_reply(
    kept: CachedReply,
) -> Result<Result<AccountOperationReply, CommandRefusal>, KvError> {
    match kept {
        CachedReply::Reply(bytes) => match ShardReply::decode(&bytes)? {
            ShardReply::Account(outcome) => Ok(outcome),
            _ => Err(KvError::Damaged("a cached reply has the wrong type".to_owned())),
        },
        // The client has used one operation number for two different operations.
        CachedReply::Delivery(_) => Ok(Err(CommandRefusal::StaleOperation)),
    }
}

fn execute_operation(
    account: &mut AccountEdit<'_>,
    change: &AccountOperation,
) -> HandlerResult<AccountOperationReply> {
    adoption::require_unfenced(account, change)?;
    match change {
        AccountOperation::Adopt(operation) => adoption::apply(account, operation),
        AccountOperation::Account(change) => account::apply(account, change),
        AccountOperation::CreateMailbox(new) => create_mailbox::apply(account, new),
        AccountOperation::CreateMailboxWithUses(new) => default_uses::create(account, new),
        AccountOperation::DeleteMailbox(name) => delete_mailbox::apply(account, name),
        AccountOperation::DestroyMailbox { name, mailbox, removes_messages } => {
            delete_mailbox::destroy(account, name, *mailbox, *removes_messages)
        }
        AccountOperation::RenameMailbox { from, to } => rename_mailbox::apply(account, from, to),
        AccountOperation::RenameMailboxWithUses { from, to } => {
            default_uses::rename(account, from, to)
        }
        AccountOperation::Subscribe { name, subscribed } => {
            if *subscribed {
                mailbox_names::subscribe(account, name)?;
            } else {
                mailbox_names::unsubscribe(account, name)?;
            }
            Ok(AccountOperationReply::Done)
        }
        AccountOperation::Append(append) => append::apply(account, append, FreedQuota::default()),
        AccountOperation::AppendUploaded { upload, digests } => {
            append::apply_uploaded(account, *upload, digests, FreedQuota::default())
        }
        AccountOperation::StoreFlags { mailbox, uids, unchanged_since, update, flags }
        | AccountOperation::StoreFlagsWithUndelete {
            mailbox,
            uids,
            unchanged_since,
            update,
            flags,
        } => {
            let wanted = store_flags::StoreFlagsRequest {
                unchanged_since: *unchanged_since,
                update: *update,
                flags,
                tracks_undelete: matches!(change, AccountOperation::StoreFlagsWithUndelete { .. }),
            };
            store_flags::apply(account, *mailbox, uids, &wanted)
        }
        AccountOperation::SetSpecialUse { mailbox, special_use } => {
            set_special_use::apply(account, *mailbox, *special_use)
        }
        AccountOperation::Copy { mailbox, uids, to, remove_originals } => {
            let room = match remove_originals {
                true => copy::CopyQuota::ReplacesOriginals,
                false => copy::CopyQuota::WithinLimit,
            };
            copy::apply(account, *mailbox, uids, to, room)
        }
        AccountOperation::CopyWithTrashRoom { mailbox, uids, to } => {
            copy::apply(account, *mailbox, uids, to, copy::CopyQuota::TrashMayExceedLimit)
        }
        AccountOperation::CopyWithAnyTrashRoom { mailbox, uids, to } => {
            copy::apply(account, *mailbox, uids, to, copy::CopyQuota::AnyTrashMayExceedLimit)
        }
        AccountOperation::Replace { mailbox, uid, by } => {
            replace::apply(account, *mailbox, *uid, by)
        }
        AccountOperation::RestoreMessages { messages, uids } => {
            restore::add_messages(account, messages, uids)
        }
        AccountOperation::RestoreNumbers { mailbox, numbers } => {
            restore::take_over_numbers(account, mailbox, *numbers)
        }
        AccountOperation::Expunge { mailbox, uids } => {
            expunge::expunge_deleted(account, *mailbox, uids.as_ref())
        }
        AccountOperation::Remove { mailbox, uids } => expunge::expunge_any(account, *mailbox, uids),
        AccountOperation::CloseMaildrop { holder, mailbox, uids } => {
            maildrop::close(account, *holder, *mailbox, uids)
        }
        AccountOperation::SetAcl { mailbox, grantee: subject, update, rights } => {
            set_access::apply(account, mailbox, *subject, *update, *rights)
        }
        AccountOperation::Annotate { mailbox, annotations } => {
            annotate::apply(account, *mailbox, annotations)
        }
        AccountOperation::UpdateEmails(updates) => update_emails::apply(account, updates, None),
        AccountOperation::UpdateEmailsWithTrashRoom(updates) => {
            update_emails::apply(account, updates, Some(TrashRoom::default()))
        }
        AccountOperation::ReclaimKeywords => reclaim_keywords::apply(account),
        AccountOperation::Sieve(operation) => sieve::apply(account, operation),
        AccountOperation::Contacts(operation) => contacts::apply(account, operation),
        AccountOperation::Retention(operation) => retention::apply(account, operation),
        AccountOperation::IndexEmails(emails) => index_emails::apply(account, emails),
    }
}
