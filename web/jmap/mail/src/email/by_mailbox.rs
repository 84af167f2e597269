//! Email updates that do not affect copies in mailboxes hidden from the user.
//!
//! The store's update of an email applies to all its copies, and takes the flags of a new copy from
//! any of them. For a guest, an update is therefore split into operations on single mailboxes, as an
//! IMAP client would send them. These are not atomic, but copies are added before any is removed.

use mailrook_jmap::{MethodError, SetError, SetErrorType};
use mailrook_store_api::{
    Mailstore, MailstoreCalls, OperationTracker, StoreError,
    shard::{
        CommandRefusal, EmailLocation, EmailRecord, EmailUpdate, MailboxRef, MailboxesUpdate,
        account_operation,
    },
};
use mailrook_types::{AccountId, FlagUpdate, Flags, MailboxId, Uid, UidSet};

use crate::{
    account::MailAccount,
    error::{refusal_error, store_error, store_set_error},
    index::visible_copies,
};

/// Operation on messages of one mailbox.
#[derive(PartialEq)]
enum Action {
    Store(FlagUpdate, Flags),
    Copy(MailboxId),
    Move(MailboxId),
    Remove,
}

/// One mailbox operation, batched for all emails whose updates require it.
struct Batch {
    mailbox: MailboxId,
    action: Action,
    /// Index of each update, with the UID of its email.
    messages: Vec<(usize, Uid)>,
}

/// Applies updates to the copies in the given records only. Returns the outcome of each.
pub(super) async fn update_by_mailbox(
    account: &MailAccount<'_>,
    updates: &[(&EmailRecord, EmailUpdate)],
) -> Result<Vec<Result<(), SetError>>, MethodError> {
    let mut outcomes = vec![Ok(()); updates.len()];
    if updates.is_empty() {
        return Ok(outcomes);
    }
    let store = &*account.methods.store;
    let mut sequence = store.open_operation_sequence().await.map_err(store_error)?;
    for mut batch in plan(updates) {
        batch.messages.retain(|(at, _)| outcomes[*at].is_ok());
        if batch.messages.is_empty() {
            continue;
        }
        let error = match batch.execute(store, &mut sequence, account.id).await {
            Ok(Ok(Some(copied))) => {
                // These were removed concurrently. Their other copies must stay.
                batch.messages.retain(|(_, uid)| !copied.contains(*uid));
                SetError::from(SetErrorType::NotFound)
            }
            Ok(Ok(None)) => continue,
            Ok(Err(refusal)) => refusal_error(&refusal),
            Err(error @ StoreError::Full(_)) => store_set_error(error),
            Err(error) => return Err(store_error(error)),
        };
        for (at, _) in batch.messages {
            outcomes[at] = Err(error.clone());
        }
    }
    Ok(outcomes)
}

/// Groups the actions of all updates, in the order in which they must run.
fn plan(updates: &[(&EmailRecord, EmailUpdate)]) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for (at, (email, update)) in updates.iter().enumerate() {
        for (copy, action) in actions(email, update) {
            let is_same = |batch: &Batch| batch.mailbox == copy.mailbox && batch.action == action;
            match batches.iter().position(is_same) {
                Some(known) => batches[known].messages.push((at, copy.uid)),
                None => batches.push(Batch {
                    mailbox: copy.mailbox,
                    action,
                    messages: vec![(at, copy.uid)],
                }),
            }
        }
    }
    batches.sort_by_key(|batch| match batch.action {
        Action::Store(FlagUpdate::Add, _) => 0,
        Action::Store(..) => 1,
        Action::Copy(_) => 2,
        Action::Move(_) => 3,
        Action::Remove => 4,
    });
    batches
}

fn actions<'e>(email: &'e EmailRecord, update: &EmailUpdate) -> Vec<(&'e EmailLocation, Action)> {
    let mut actions = Vec::new();
    for (change, flags) in update.flags.iter().flatten() {
        for copy in &email.locations {
            actions.push((copy, Action::Store(*change, flags.clone())));
        }
    }
    let (mut add, leaves): (Vec<MailboxId>, Vec<&EmailLocation>) = match &update.mailboxes {
        None => return actions,
        Some(MailboxesUpdate::Set(all)) => {
            let copies = email.locations.iter();
            let leaves = copies.filter(|copy| !all.contains(&copy.mailbox));
            (all.clone(), leaves.collect())
        }
        Some(MailboxesUpdate::Change { add, remove }) => {
            let copies = email.locations.iter();
            let leaves = copies.filter(|copy| remove.contains(&copy.mailbox));
            (add.clone(), leaves.collect())
        }
    };
    // A copy that is marked as deleted returns by losing the flag.
    add.retain(|mailbox| email.locations.iter().all(|copy| copy.mailbox != *mailbox));
    // A move is atomic, and works in an account that is over its quota.
    let moved = visible_copies(email).find(|copy| leaves.contains(copy));
    let moved = moved.and_then(|copy| Some((copy, add.pop()?)));
    if let Some(source) = visible_copies(email).next() {
        actions.extend(add.into_iter().map(|to| (source, Action::Copy(to))));
    }
    actions.extend(leaves.into_iter().map(|copy| match moved {
        Some((source, to)) if source == copy => (copy, Action::Move(to)),
        _ => (copy, Action::Remove),
    }));
    actions
}

impl Batch {
    /// Executes the operation. For a copy or move, returns the UIDs of the originals that it found.
    async fn execute(
        &self,
        store: &dyn Mailstore,
        sequence: &mut OperationTracker,
        account: AccountId,
    ) -> Result<Result<Option<UidSet>, CommandRefusal>, StoreError> {
        let mailbox = self.mailbox;
        let uids: UidSet = self.messages.iter().map(|(_, uid)| *uid).collect();
        Ok(match &self.action {
            Action::Store(update, flags) => {
                let call =
                    account_operation::store_flags(mailbox, uids, None, *update, flags.clone());
                let stored = store.write_account(sequence, account, call).await?;
                stored.map(|_| None)
            }
            Action::Copy(to) | Action::Move(to) => {
                let is_move = matches!(self.action, Action::Move(_));
                let call = account_operation::copy(mailbox, uids, MailboxRef::Id(*to), is_move);
                let copied = store.write_account(sequence, account, call).await?;
                copied.map(|copied| Some(copied.from))
            }
            Action::Remove => {
                let call = account_operation::remove(mailbox, uids);
                let removed = store.write_account(sequence, account, call).await?;
                removed.map(|_| None)
            }
        })
    }
}
