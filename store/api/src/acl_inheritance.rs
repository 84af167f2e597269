//! Creation of a mailbox that inherits no ACL, for import, migration and restore.
//!
//! CREATE copies the parent's ACL (RFC 4314 §4). Revoking that afterwards would be unsafe: after an
//! interruption, the inherited rights would pass for the owner's choice. RENAME copies no ACL, not
//! even to the parents that it creates. The mailbox is therefore created at the top level and
//! renamed into place, so that it is never shared.

use std::iter;

use mailrook_shard::{
    AccountOperation, AdoptionChange, AdoptionOperation, CommandRefusal, MailboxRef, NewMailbox,
    adoption_query,
};
use mailrook_types::{AccountId, MailboxName, SpecialUse};

use crate::{Mailstore, MailstoreCalls, OperationTracker, StoreError};

/// Creates a missing mailbox and its missing parents without an ACL, if they would otherwise
/// inherit one. Call it before the operation that creates or opens the mailbox. Idempotent.
///
/// `token` is the fencing token of a migration.
pub async fn prevent_acl_inheritance(
    store: &(dyn Mailstore + 'static),
    sequence: &mut OperationTracker,
    account: AccountId,
    token: Option<u64>,
    name: &MailboxName,
    special_use: Option<SpecialUse>,
) -> Result<Result<(), CommandRefusal>, StoreError> {
    if !would_inherit(store, account, token, name).await? {
        return Ok(Ok(()));
    }
    let staging = staging_name(name);
    let fenced = |change| AccountOperation::Adopt(AdoptionOperation { token, change });
    let (from, to) = (staging.clone(), name.clone());
    let (create, rename) = match token {
        Some(_) => (
            fenced(AdoptionChange::OpenMailbox {
                name: staging.clone(),
                special_use,
                numbers: None,
            }),
            fenced(AdoptionChange::RenameMailbox(from, to)),
        ),
        None => (
            AccountOperation::CreateMailbox(NewMailbox {
                name: staging.clone(),
                special_use,
                subscribed: false,
            }),
            AccountOperation::RenameMailbox { from, to },
        ),
    };
    match store.execute_operation(sequence, account, create).await? {
        Ok(_) | Err(CommandRefusal::MailboxExists) => {}
        Err(refusal) => return Ok(Err(refusal)),
    }
    let Err(refusal) = store.execute_operation(sequence, account, rename).await? else {
        return Ok(Ok(()));
    };
    let leftover = store.status(account, MailboxRef::Name(staging.clone()));
    if let Some(leftover) = leftover.await?.filter(|status| status.messages == 0) {
        let delete = match token {
            Some(_) => fenced(AdoptionChange::DeleteMailbox(staging, leftover.id)),
            None => AccountOperation::DeleteMailbox(staging),
        };
        // A refusal leaves only an empty, private mailbox.
        let _ = store.execute_operation(sequence, account, delete).await?;
    }
    // Another writer may have created the mailbox meanwhile.
    let created = store.status(account, MailboxRef::Name(name.clone()));
    Ok(created.await?.map(drop).ok_or(refusal))
}

/// True if the mailbox is missing, and one of its ancestors is shared.
async fn would_inherit(
    store: &(dyn Mailstore + 'static),
    account: AccountId,
    token: Option<u64>,
    name: &MailboxName,
) -> Result<bool, StoreError> {
    let ancestors = Vec::from_iter(iter::successors(name.parent(), MailboxName::parent));
    let own = MailboxRef::Name(name.clone());
    if ancestors.is_empty() || store.status(account, own).await?.is_some() {
        return Ok(false);
    }
    for ancestor in ancestors {
        let ancestor = MailboxRef::Name(ancestor);
        let acl = if token.is_none() {
            store.access_list(account, ancestor).await?
        } else if let Some(status) = store.status(account, ancestor).await? {
            // An exclusive fence hides ACLs from the ordinary query.
            let query = adoption_query::acl(account, status.id);
            store.read_account(account, query).await?
        } else {
            None
        };
        if acl.is_some_and(|acl| !acl.is_empty()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Derives the top-level name from the final one, so that a rerun picks up an interrupted creation.
fn staging_name(name: &MailboxName) -> MailboxName {
    let digest = blake3::hash(name.as_str().as_bytes()).to_hex();
    MailboxName::parse(&format!("Being created {}", &digest[..16]))
        .expect("letters, digits and spaces are a valid name")
}
