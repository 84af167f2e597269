//! Operations of an import or a migration, and the fence that keeps other writers out.

mod mailbox;
mod messages;
#[cfg(test)]
mod tests;

use mailrook_types::RightsUpdate;

use super::{delete_mailbox, expunge, rename_mailbox, set_access};
use crate::{
    AccountOperation, AccountOperationReply, AdoptionChange, AdoptionOperation, CommandRefusal,
    MailboxRef, MigrationFence, mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

/// Refuses operations of other writers while a migration holds the account's exclusive fence.
pub(crate) fn require_unfenced(
    account: &AccountEdit<'_>,
    operation: &AccountOperation,
) -> HandlerResult<()> {
    let is_allowed = match operation {
        AccountOperation::Adopt(operation) => operation.token.is_some(),
        // These change no mailbox in a way that a client could see.
        AccountOperation::Account(_)
        | AccountOperation::Sieve(_)
        | AccountOperation::Contacts(_)
        | AccountOperation::IndexEmails(_)
        | AccountOperation::ReclaimKeywords => true,
        AccountOperation::Retention(operation) => {
            !matches!(operation, crate::RetentionOperation::Restore { .. })
        }
        // Moving the account to another domain revokes the old domain's rights.
        AccountOperation::SetAcl { rights, .. } => rights.is_empty(),
        _ => false,
    };
    match is_allowed || !account.record.adoption.is_exclusive() {
        true => Ok(()),
        false => Err(CommandRefusal::AccountMigrating.into()),
    }
}

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    operation: &AdoptionOperation,
) -> HandlerResult<AccountOperationReply> {
    let AdoptionOperation { token, change } = operation;
    let stored = account.record.adoption.fence.map(|fence| fence.token);
    if token.is_some() && *token != stored && !matches!(change, AdoptionChange::Claim { .. }) {
        return Err(CommandRefusal::StaleMigration.into());
    }
    let done = |()| AccountOperationReply::Done;
    match change {
        AdoptionChange::Claim { is_exclusive } => {
            let fence = MigrationFence {
                token: token.ok_or(CommandRefusal::StaleMigration)?,
                is_exclusive: *is_exclusive,
            };
            claim(account, fence).map(done)
        }
        AdoptionChange::OpenMailbox { name, special_use, numbers } => {
            mailbox::open(account, name, *special_use, *numbers).map(AccountOperationReply::Adopted)
        }
        AdoptionChange::FinishMailbox(id) => mailbox::finish(account, *id).map(done),
        AdoptionChange::ResetMailbox(name, id) => mailbox::reset(account, name, *id).map(done),
        AdoptionChange::DeleteMailbox(name, id) => {
            delete_mailbox::destroy(account, name, *id, true)
        }
        AdoptionChange::RenameMailbox(from, to) => rename_mailbox::apply(account, from, to),
        AdoptionChange::Subscribe(name, true) => mailbox_names::subscribe(account, name).map(done),
        AdoptionChange::Subscribe(name, false) => {
            Ok(mailbox_names::unsubscribe(account, name).map(done)?)
        }
        AdoptionChange::SetAcl(id, grantee, rights) => {
            let mailbox = MailboxRef::Id(*id);
            set_access::apply(account, &mailbox, *grantee, RightsUpdate::Replace, *rights)
        }
        AdoptionChange::AddMessages { messages: batch, uid_validity, uids } => {
            messages::add(account, batch, *uid_validity, uids, token.is_some())
                .map(AccountOperationReply::Adopted)
        }
        AdoptionChange::SetFlags(id, flags) => {
            messages::set_flags(account, *id, flags).map(AccountOperationReply::Adopted)
        }
        AdoptionChange::Expunge(id, uids) => expunge::expunge_any(account, *id, uids),
        AdoptionChange::SetUidls(id, uidls) => messages::set_uidls(account, *id, uidls).map(done),
    }
}

/// Stores a fence unless a newer fence is stored. Claims are ordered by token, and within a token
/// an exclusive claim comes first, so a delayed claim changes nothing.
fn claim(account: &mut AccountEdit<'_>, fence: MigrationFence) -> HandlerResult<()> {
    let adoption = &mut account.record.adoption;
    let rank = |fence: MigrationFence| (fence.token, !fence.is_exclusive);
    if adoption.fence.is_some_and(|stored| rank(stored) > rank(fence)) {
        return Err(CommandRefusal::StaleMigration.into());
    }
    let was_exclusive = adoption.is_exclusive();
    adoption.periods += u64::from(fence.is_exclusive && !was_exclusive);
    adoption.fence = Some(fence);
    if fence.is_exclusive != was_exclusive {
        // Other users' sessions check their rights at once.
        account.modseq();
    }
    Ok(())
}
