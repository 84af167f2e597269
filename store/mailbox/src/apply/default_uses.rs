//! CREATE and RENAME as clients mean them: a default name brings its special use, and a move into a
//! trash is a deletion.
//!
//! Imports, migrations and restores from backups use the plain operations, to mirror their source.

use mailrook_kv::KvError;
use mailrook_types::{MailboxName, SpecialUse};

use super::{create_mailbox, rename_mailbox, set_special_use};
use crate::{
    AccountOperationReply, NewMailbox,
    kept::folders::is_below_trash,
    mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn create(
    account: &mut AccountEdit<'_>,
    new: &NewMailbox,
) -> HandlerResult<AccountOperationReply> {
    let default = missing_default(account, &new.name)?;
    let reply = create_mailbox::apply(account, new)?;
    claim(account, default)?;
    Ok(reply)
}

pub(crate) fn rename(
    account: &mut AccountEdit<'_>,
    from: &MailboxName,
    to: &MailboxName,
) -> HandlerResult<AccountOperationReply> {
    let default = missing_default(account, to)?;
    let reply = rename_mailbox::apply(account, from, to)?;
    let mut moved = mailbox_names::descendants(account, to)?;
    moved.push((to.clone(), mailbox_names::require_mailbox(account, to)?));
    for (name, id) in moved {
        let has_use = account.record.special_uses.iter().any(|(_, holder)| *holder == id);
        if has_use && is_below_trash(account, &name)? {
            set_special_use::apply(account, id, None)?;
        }
    }
    claim(account, default)?;
    Ok(reply)
}

/// Returns the top level of `name` with its special use, if that is a default name without a mailbox.
fn missing_default(
    account: &AccountEdit<'_>,
    name: &MailboxName,
) -> Result<Option<(MailboxName, SpecialUse)>, KvError> {
    let top = name.top_level();
    let found = mailbox_names::find(account.view.as_read_view(), account.id, &top)?;
    Ok(top.default_use().filter(|_| found.is_none()).map(|special_use| (top, special_use)))
}

/// Gives a mailbox its default use, unless that is taken or the mailbox has another.
fn claim(
    account: &mut AccountEdit<'_>,
    default: Option<(MailboxName, SpecialUse)>,
) -> HandlerResult<()> {
    let Some((name, special_use)) = default else {
        return Ok(());
    };
    let id = mailbox_names::require_mailbox(account, &name)?;
    let uses = &account.record.special_uses;
    if !uses.iter().any(|(used, holder)| *used == special_use || *holder == id) {
        set_special_use::apply(account, id, Some(special_use))?;
    }
    Ok(())
}
