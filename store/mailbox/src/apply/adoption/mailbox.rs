//! Adoption of a mailbox's UIDVALIDITY, UIDNEXT, HIGHESTMODSEQ and special use.

use mailrook_types::{MailboxId, MailboxName, SpecialUse};

use crate::{
    AdoptionReply, CommandRefusal, ForeignNumbers, NewMailbox,
    apply::{
        create_mailbox,
        restore::{RESTORED_MODSEQ_MAX, start_above_modseq, take_uid_validity},
        set_special_use,
    },
    mailbox_edit::MailboxEdit,
    mailbox_names,
    query_handler::status_from_record,
    record::MailboxAdoption,
    transaction::{AccountEdit, HandlerResult},
};

pub(super) fn open(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    special_use: Option<SpecialUse>,
    numbers: Option<ForeignNumbers>,
) -> HandlerResult<AdoptionReply> {
    match mailbox_names::find(account.view.as_read_view(), account.id, name)? {
        None => {
            let new = NewMailbox { name: name.clone(), special_use: None, subscribed: false };
            create_mailbox::apply(account, &new)?;
        }
        Some(id) => {
            let mailbox = MailboxEdit::open(account, id)?;
            if numbers.is_some_and(|numbers| is_obsolete(account, &mailbox, numbers)) {
                reset(account, name, id)?;
            }
        }
    }
    // Nothing is refused from here on.
    let id = mailbox_names::require_mailbox(account, name)?;
    if let Some(special_use) = special_use.filter(|_| !name.is_inbox()) {
        take_special_use(account, id, special_use)?;
    }
    let mut mailbox = MailboxEdit::open(account, id)?;
    mailbox.record.adoption.get_or_insert_default();
    let keeps_uids = match numbers {
        Some(numbers) => adopt_numbers(account, &mut mailbox, numbers)?,
        None => false,
    };
    let reply = AdoptionReply::Opened {
        status: status_from_record(id, &mailbox.record)?,
        special_use: mailbox.record.special_use,
        keeps_uids,
    };
    mailbox.commit(account);
    Ok(reply)
}

/// True if the mailbox cannot adopt the source's UIDVALIDITY and UIDs, but can be replaced without
/// losing mail: it is empty, or this migration filled it before the source changed its UIDVALIDITY.
fn is_obsolete(account: &AccountEdit<'_>, mailbox: &MailboxEdit, numbers: ForeignNumbers) -> bool {
    let (record, period) = (&mailbox.record, account.record.adoption.period());
    let adoption = record.adoption.unwrap_or_default();
    let fits =
        record.uid_next == 1 || adoption.is_mirror && record.uid_validity == numbers.uid_validity;
    let is_expendable = record.messages == 0 || adoption.is_mirror && adoption.period == period;
    period.is_some() && !fits && is_expendable
}

/// Adopts the source's UIDVALIDITY, UIDNEXT and HIGHESTMODSEQ if the mailbox is unused or already
/// mirrors the source. Returns true in both cases.
fn adopt_numbers(
    account: &mut AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    numbers: ForeignNumbers,
) -> HandlerResult<bool> {
    let period = account.record.adoption.period();
    let mut adoption = mailbox.record.adoption.unwrap_or_default();
    let is_same = mailbox.record.uid_validity == numbers.uid_validity;
    let is_new = mailbox.record.uid_next == 1 && !(is_same && adoption.is_mirror);
    if is_new {
        take_uid_validity(account, mailbox, numbers.uid_validity);
        adoption = MailboxAdoption { is_mirror: true, ..MailboxAdoption::default() };
    } else if !is_same || period.is_some() && !adoption.is_mirror {
        // A migration would take this mailbox's own messages for the source's.
        return Ok(false);
    }
    // While the source is in use, its MODSEQs keep rising.
    let mut foreign = numbers.highest_modseq;
    foreign.0 = foreign.0.min(RESTORED_MODSEQ_MAX);
    if is_new || period.is_some() && foreign >= mailbox.record.history_floor {
        start_above_modseq(account, mailbox, foreign)?;
    }
    adoption.reserved_until = adoption.reserved_until.max(numbers.uid_next.get());
    adoption.period = period;
    mailbox.record.adoption = Some(adoption);
    // Where clients have access, UIDNEXT must not run ahead of the messages (RFC 9051 §2.3.1.1).
    if period.is_some() {
        skip_reserved_uids(account, mailbox);
    }
    Ok(true)
}

pub(super) fn finish(account: &mut AccountEdit<'_>, id: MailboxId) -> HandlerResult<()> {
    let mut mailbox = MailboxEdit::open(account, id)?;
    skip_reserved_uids(account, &mut mailbox);
    mailbox.commit(account);
    Ok(())
}

fn skip_reserved_uids(account: &mut AccountEdit<'_>, mailbox: &mut MailboxEdit) {
    let first_own = mailbox.record.first_own_uid();
    if first_own != mailbox.record.uid_next {
        mailbox.record.uid_next = first_own;
        // Sessions that have selected the mailbox learn of its UIDNEXT.
        mailbox.record.highest_modseq = account.modseq();
    }
}

/// Replaces a mailbox with a new one. The new ID invalidates everything that is cached about it.
pub(super) fn reset(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    id: MailboxId,
) -> HandlerResult<()> {
    if !account.record.adoption.is_exclusive() {
        return Err(CommandRefusal::StaleMigration.into());
    }
    if mailbox_names::require_mailbox(account, name)? != id {
        return Err(CommandRefusal::NoSuchMailbox.into());
    }
    mailbox_names::require_room(account, 1)?;
    let mailbox = MailboxEdit::open(account, id)?;
    let special_use = mailbox.record.special_use;
    mailbox_names::delete(account, name, mailbox)?;
    mailbox_names::create(account, name, special_use);
    Ok(())
}

/// Assigns a special use to a mailbox, unless another mailbox that is in use on this cluster has
/// it.
fn take_special_use(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    special_use: SpecialUse,
) -> HandlerResult<()> {
    let mut uses = account.record.special_uses.iter().copied();
    let holder = uses.find(|(used, holder)| *used == special_use && *holder != id);
    if let Some((_, holder)) = holder {
        let holder = MailboxEdit::open(account, holder)?;
        let is_unused = holder.record.uid_next == 1;
        if !is_unused && !account.record.adoption.is_exclusive() {
            return Ok(());
        }
        // A default mailbox is named like its attribute, without the backslash.
        if is_unused
            && holder.record.adoption.is_none()
            && let Ok(name) = MailboxName::parse(&special_use.attribute()[1..])
            && mailbox_names::find(account.view.as_read_view(), account.id, &name)?
                == Some(holder.id)
            && mailbox_names::descendants(account, &name)?.is_empty()
        {
            mailbox_names::delete(account, &name, holder)?;
            mailbox_names::unsubscribe(account, &name)?;
        }
    }
    set_special_use::apply(account, id, Some(special_use)).map(drop)
}
