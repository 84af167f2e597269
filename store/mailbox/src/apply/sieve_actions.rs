//! Execution of [`SieveActions`]: all of them or none.

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Flags, MailboxId, MailboxName, OperationId, Uid};

use super::{
    append::{message_size, require_quota},
    create_mailbox,
    deliver::{final_mailbox, keywords_that_fit, store_key},
    queue,
};
use crate::{
    CommandRefusal, DeliverCommand, DeliverCommandRecipient, DeliveredMessageLocation, Filing,
    NewMailbox, NewMessageBody, NewQueuedMessage, SieveActions, SieveDeliveryRefusal, body,
    mailbox_edit::MailboxEdit,
    mailbox_names, message,
    record::IndexRecord,
    tracking,
    transaction::{AccountEdit, HandlerError, HandlerResult, split_refusal},
    transmission::TransmissionTime,
};

/// Delivery to one recipient whose scripts have run.
pub(super) struct ScriptedDelivery<'a> {
    pub command: &'a DeliverCommand,
    pub recipient: &'a DeliverCommandRecipient,
    pub actions: &'a SieveActions,
    pub begun: TransmissionTime,
    /// See [`ShardCommand::into_salvage`](crate::ShardCommand::into_salvage).
    pub is_salvage: bool,
}

/// Copy to store, with its target mailbox; `None` if the mailbox must be created first.
type Placement<'a> = (&'a Filing, Option<MailboxId>);

impl<'a> ScriptedDelivery<'a> {
    /// Changes the account, and adds the messages that the caller must queue to `outgoing`.
    pub(super) fn apply(
        &self,
        account: &mut AccountEdit<'_>,
        outgoing: &mut Vec<NewQueuedMessage>,
    ) -> HandlerResult<DeliveredMessageLocation> {
        self.check_assumptions(account)?;
        if let Some(text) = &self.actions.rejection {
            return Err(refuse(SieveDeliveryRefusal::Rejected(text.clone())));
        }
        let placements = self.place(account)?;
        self.require_room(account, &placements)?;
        let notice = self.actions.notice.map(|at| self.content(Some(at)));
        let notice = notice.transpose()?.map(|(body, _)| body);
        if let Some(notice) = notice {
            body::require_body(account.view, account.now, notice)?;
        }
        let mails = self.mails(account)?;
        // A refusal here may leave empty mailboxes, which the next attempt would create anyway.
        let copies = self.create_mailboxes(account, placements)?;

        self.store_copies(account, &copies)?;
        if let Some(notice) = notice {
            let inbox = final_mailbox(account, None)?;
            let content = (notice, &[][..]);
            // A full INBOX loses only the notice.
            let _ = split_refusal(self.add(account, inbox, &Flags::default(), content, None))?;
        }
        for (id, seconds) in &self.actions.tracked {
            tracking::record(account, *id, *seconds)?;
        }
        // The key is stored where a delivery without scripts would store it, whatever the
        // scripts chose, so that a retry is recognised after they have changed.
        let location = DeliveredMessageLocation {
            mailbox: final_mailbox(account, self.recipient.mailbox.as_ref())?,
            uid: receipt(account.id, &self.command.op),
        };
        // A salvage also applies attempts that the shard refused at the time. One that discards the
        // message must not hide the corrected attempt.
        if !(self.is_salvage && copies.is_empty()) {
            store_key(account, self.command, self.begun, location)?;
        }
        outgoing.extend(mails);
        Ok(location)
    }

    fn check_assumptions(&self, account: &AccountEdit<'_>) -> HandlerResult<()> {
        let mut wrong = Vec::new();
        for (id, is_recorded) in &self.actions.assumptions {
            if tracking::is_recorded(account, *id)? != *is_recorded {
                wrong.push(*id);
            }
        }
        match wrong.is_empty() || self.is_salvage {
            true => Ok(()),
            false => Err(refuse(SieveDeliveryRefusal::WrongAssumptions(wrong))),
        }
    }

    /// Finds the mailbox of each copy. A mailbox gets only one copy, even if several actions refer
    /// to it (RFC 5228 §2.10.3).
    fn place(&self, account: &AccountEdit<'_>) -> HandlerResult<Vec<Placement<'a>>> {
        let default = final_mailbox(account, self.recipient.mailbox.as_ref())?;
        let (mut placements, mut missing) = (Vec::<Placement<'a>>::new(), Vec::new());
        for filing in &self.actions.filings {
            let mut uses = account.record.special_uses.iter();
            let by_use = uses.find(|(special_use, _)| Some(*special_use) == filing.special_use);
            let mailbox = match (by_use, &filing.mailbox) {
                (Some((_, mailbox)), _) => Some(*mailbox),
                (None, None) => Some(default),
                (None, Some(name)) => match find(account, name)? {
                    None if filing.create => None,
                    None => {
                        missing.push(name.clone());
                        Some(default)
                    }
                    found => found,
                },
            };
            if mailbox.is_none() || placements.iter().all(|(_, known)| *known != mailbox) {
                placements.push((filing, mailbox));
            }
        }
        match missing.is_empty() || self.is_salvage {
            true => Ok(placements),
            false => Err(refuse(SieveDeliveryRefusal::MissingMailboxes(missing))),
        }
    }

    fn require_room(
        &self,
        account: &AccountEdit<'_>,
        placements: &[Placement<'_>],
    ) -> HandlerResult<()> {
        let mut bytes = 0;
        for (filing, mailbox) in placements {
            let (body, prefix) = self.content(filing.body)?;
            bytes += u64::from(message_size(body, prefix)?);
            body::require_body(account.view, account.now, body)?;
            if let Some(mailbox) = mailbox {
                MailboxEdit::open(account, *mailbox)?.make_room(1)?;
            }
        }
        require_quota(account, placements.len() as u64, bytes)
    }

    /// Returns the messages to queue, or refuses if one cannot be queued.
    fn mails(&self, account: &AccountEdit<'_>) -> HandlerResult<Vec<NewQueuedMessage>> {
        let mut mails = Vec::new();
        for mail in self.actions.outgoing.iter().filter(|_| !self.is_salvage) {
            let message = NewQueuedMessage {
                envelope: mail.envelope.clone(),
                body: self.content(mail.body)?.0.clone(),
                jobs: mail.jobs.clone(),
            };
            queue::require_bounds(&message)?;
            body::require_body(account.view, account.now, &message.body)?;
            mails.push(message);
        }
        Ok(mails)
    }

    fn create_mailboxes(
        &self,
        account: &mut AccountEdit<'_>,
        placements: Vec<Placement<'a>>,
    ) -> HandlerResult<Vec<(&'a Filing, MailboxId)>> {
        let mut copies: Vec<(&Filing, MailboxId)> = Vec::with_capacity(placements.len());
        let mut missing = Vec::new();
        for (filing, mailbox) in placements {
            let mailbox = match (mailbox, &filing.mailbox) {
                (None, Some(name)) => {
                    let Some(created) = create(account, name, filing)? else {
                        missing.push(name.clone());
                        continue;
                    };
                    created
                }
                (mailbox, _) => mailbox.ok_or(CommandRefusal::NoSuchMailbox)?,
            };
            if copies.iter().all(|(_, known)| *known != mailbox) {
                copies.push((filing, mailbox));
            }
        }
        // All at once: the front end has only a few attempts.
        match missing.is_empty() {
            true => Ok(copies),
            false => Err(refuse(SieveDeliveryRefusal::MissingMailboxes(missing))),
        }
    }

    /// Stores the copies. Copies with the same content become a single email in several mailboxes.
    fn store_copies(
        &self,
        account: &mut AccountEdit<'_>,
        copies: &[(&Filing, MailboxId)],
    ) -> HandlerResult<()> {
        let mut stored: Vec<(Option<u32>, u64)> = Vec::new();
        for (filing, mailbox) in copies {
            let known = stored.iter().find(|(body, _)| *body == filing.body);
            let known = known.map(|(_, message)| *message);
            let content = self.content(filing.body)?;
            let message = self.add(account, *mailbox, &filing.flags, content, known)?;
            stored.push((filing.body, message));
        }
        Ok(())
    }

    /// Adds a new message to a mailbox, or another copy of the already stored message `known`.
    /// Returns its ID.
    fn add(
        &self,
        account: &mut AccountEdit<'_>,
        mailbox: MailboxId,
        flags: &Flags,
        (body, prefix): (&NewMessageBody, &[u8]),
        known: Option<u64>,
    ) -> HandlerResult<u64> {
        let mut mailbox = MailboxEdit::open(account, mailbox)?;
        mailbox.make_room(1)?;
        let size = message_size(body, prefix)?;
        let keywords = keywords_that_fit(account, &mut mailbox, flags)?;
        let place = (mailbox.id, mailbox.record.uid_next);
        let message = match known {
            Some(message) => {
                message::add_references(account, message, [place]).map(|()| message)?
            }
            None => message::create(account, body, prefix, place)?,
        };
        let entry = IndexRecord {
            modseq: 0,
            system: flags.system,
            internal_date_ms: self.command.received.0,
            saved_ms: account.now,
            size,
            crlf_growth: body.crlf_growth,
            message,
            keywords,
        };
        mailbox.add(account, vec![entry])?;
        mailbox.commit(account);
        Ok(message)
    }

    /// Returns the body with this index, and its prefix.
    fn content(&self, index: Option<u32>) -> HandlerResult<(&'a NewMessageBody, &'a [u8])> {
        let Some(index) = index else {
            return Ok((&self.command.body, &self.recipient.prefix));
        };
        let body = self.actions.bodies.get(index as usize);
        Ok((body.ok_or(CommandRefusal::BodyMissing)?, &[]))
    }
}

/// Returns the mailbox with this name, which may have been created as a parent mailbox for an
/// earlier copy; `None` if it cannot be created.
fn create(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    filing: &Filing,
) -> HandlerResult<Option<MailboxId>> {
    if find(account, name)?.is_none() {
        let is_free = mailbox_names::require_special_use_free(account, filing.special_use).is_ok();
        let new = NewMailbox {
            name: name.clone(),
            special_use: filing.special_use.filter(|_| is_free),
            subscribed: true,
        };
        // A refusal shows below.
        let _ = split_refusal(create_mailbox::apply(account, &new))?;
    }
    Ok(find(account, name)?)
}

fn find(account: &AccountEdit<'_>, name: &MailboxName) -> Result<Option<MailboxId>, KvError> {
    mailbox_names::find(account.view.as_read_view(), account.id, name)
}

pub(super) fn refuse(refusal: SieveDeliveryRefusal) -> HandlerError {
    CommandRefusal::SieveDelivery(refusal).into()
}

/// Number that stands in for the UID in confirmations, as scripts may store no copy at all. It
/// distinguishes this delivery from a later delivery of the same bytes.
fn receipt(account: AccountId, op: &OperationId) -> Uid {
    let mut hasher = blake3::Hasher::new();
    for number in [account.0, op.client.0, op.sequence, op.number] {
        hasher.update(&number.to_le_bytes());
    }
    let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
    // Real UIDs are small.
    Uid::new(u32::from_le_bytes([a, b, c, d]) | (1 << 31)).unwrap_or(Uid::MIN)
}

#[cfg(test)]
mod tests;
