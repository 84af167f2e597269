//! Adoption of messages, their flags and their UIDLs.

use std::collections::BTreeMap;

use mailrook_kv::KvError;
use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, Uid, UidSet, UidValidity};

use crate::{
    AdoptedMessages, AdoptionOutcome, AdoptionReply, AppendBatch, CommandRefusal, MessageOrigin,
    NewMessage, ReplacementMessage, StoredUidl, UidChoice,
    apply::{
        append::{message_size, read_uploaded_batch},
        deliver::keywords_that_fit,
        store_flags::{self, StoreFlagsRequest},
    },
    body,
    field_reader::Damage,
    key,
    limits::{DROPPED_KEYWORDS_MAX, KEYWORDS_MAX, MESSAGES_PER_COMMAND_MAX},
    mailbox_edit::MailboxEdit,
    mailbox_names,
    mailbox_reader::uid_set,
    message,
    record::{IndexRecord, MessageRecord, OriginRecord, UidlRecord},
    transaction::{AccountEdit, HandlerResult},
};

pub(super) fn add(
    account: &mut AccountEdit<'_>,
    messages: &ReplacementMessage,
    uid_validity: UidValidity,
    choices: &[UidChoice],
    is_migration: bool,
) -> HandlerResult<AdoptionReply> {
    match messages {
        ReplacementMessage::Carried(batch) => {
            add_batch(account, batch, uid_validity, choices, is_migration)
        }
        ReplacementMessage::Uploaded { upload, digests } => {
            let batch = read_uploaded_batch(account, *upload, digests)?;
            let reply = add_batch(account, &batch, uid_validity, choices, is_migration)?;
            body::drop_upload(account.view, *upload)?;
            Ok(reply)
        }
    }
}

fn add_batch(
    account: &mut AccountEdit<'_>,
    batch: &AppendBatch,
    uid_validity: UidValidity,
    choices: &[UidChoice],
    is_migration: bool,
) -> HandlerResult<AdoptionReply> {
    let mut mailbox = mailbox_names::open_mailbox(account, &batch.mailbox)?;
    if mailbox.record.uid_validity != uid_validity {
        return Err(CommandRefusal::NoSuchMailbox.into());
    }
    if choices.len() != batch.messages.len() {
        return Err(CommandRefusal::Limit("one UID for each message".to_owned()).into());
    }
    let mut plan = UidPlan {
        is_migration,
        uid_next: mailbox.record.uid_next,
        added: BTreeMap::new(),
        origins: BTreeMap::new(),
        has_new_uids: false,
    };
    let mut outcomes = Vec::with_capacity(choices.len());
    for (new, choice) in batch.messages.iter().zip(choices) {
        outcomes.push(plan.place(account, &mailbox, new, *choice)?);
    }
    mailbox.require_message_room(plan.added.len() as u64)?;
    for new in plan.added.values() {
        message_size(&new.body, &new.prefix)?;
        body::require_body(account.view, account.now, &new.body)?;
    }
    let dropped_keywords = plan.write_messages(account, &mut mailbox)?;
    plan.write_origins(account, mailbox.id)?;
    mailbox.commit(account);
    Ok(AdoptionReply::Added(AdoptedMessages { outcomes, dropped_keywords }))
}

/// UIDs that one command assigns to its messages, decided before anything is written.
struct UidPlan<'a> {
    /// True if a message that the user has expunged must not be added again.
    is_migration: bool,
    uid_next: u32,
    added: BTreeMap<Uid, &'a NewMessage>,
    /// Origins to record.
    origins: BTreeMap<MessageOrigin, Uid>,
    /// True if a message gets a UID that it did not have in its source.
    has_new_uids: bool,
}

impl<'a> UidPlan<'a> {
    fn place(
        &mut self,
        account: &AccountEdit<'_>,
        mailbox: &MailboxEdit,
        new: &'a NewMessage,
        choice: UidChoice,
    ) -> Result<AdoptionOutcome, KvError> {
        let (wanted, origin) = match choice {
            UidChoice::Keep(uid) => (Some(uid), None),
            UidChoice::Prefer(uid, origin) => (Some(uid), Some(origin)),
            UidChoice::New(origin) => (None, Some(origin)),
            UidChoice::Once(wanted, origin) => {
                return self.place_once(account, mailbox, new, wanted, origin);
            }
        };
        if let Some(origin) = origin
            && let Some(uid) = self.find_origin(account, mailbox, origin)?
            && (self.is_migration
                || self.origins.contains_key(&origin)
                || exists(account, mailbox, uid)?)
        {
            return Ok(AdoptionOutcome::Present(uid));
        }
        if let Some(uid) = wanted
            && let Some(outcome) = self.keep_uid(account, mailbox, new, uid)?
        {
            return Ok(outcome);
        }
        Ok(match origin {
            Some(origin) => self.assign_new_uid(mailbox, new, origin),
            None => AdoptionOutcome::UidUnavailable,
        })
    }

    /// Places a message by the rules of [`UidChoice::Once`].
    fn place_once(
        &mut self,
        account: &AccountEdit<'_>,
        mailbox: &MailboxEdit,
        new: &'a NewMessage,
        wanted: Option<Uid>,
        origin: MessageOrigin,
    ) -> Result<AdoptionOutcome, KvError> {
        if let Some(known) = self.find_origin(account, mailbox, origin)? {
            // Identical messages swap origins when the source loses one. The UID tells them apart,
            // so that the caller gives each its own UIDL.
            let uid = match wanted {
                Some(uid) if uid != known && is_stored(account, mailbox, new, uid)? => uid,
                _ => known,
            };
            return Ok(AdoptionOutcome::Present(uid));
        }
        if let Some(uid) = wanted
            && let Some(outcome) = self.keep_uid(account, mailbox, new, uid)?
        {
            self.origins.insert(origin, uid);
            return Ok(outcome);
        }
        Ok(self.assign_new_uid(mailbox, new, origin))
    }

    /// Returns the UID that is recorded for an origin, even if its message has been expunged.
    fn find_origin(
        &self,
        account: &AccountEdit<'_>,
        mailbox: &MailboxEdit,
        origin: MessageOrigin,
    ) -> Result<Option<Uid>, KvError> {
        if let Some(uid) = self.origins.get(&origin) {
            return Ok(Some(*uid));
        }
        let Some(stored) = account.get(&key::origin(account.id, mailbox.id, origin))? else {
            return Ok(None);
        };
        let OriginRecord(uid) = OriginRecord::decode(&stored)?;
        Ok(Some(uid))
    }

    /// Assigns a message its original UID; `None` if that UID is unavailable.
    fn keep_uid(
        &mut self,
        account: &AccountEdit<'_>,
        mailbox: &MailboxEdit,
        new: &'a NewMessage,
        uid: Uid,
    ) -> Result<Option<AdoptionOutcome>, KvError> {
        let present = AdoptionOutcome::Present(uid);
        if let Some(other) = self.added.get(&uid) {
            return Ok((other.body.hash == new.body.hash).then_some(present));
        }
        if uid.get() < self.uid_next {
            // An expunged message keeps its index entry until it is purged.
            if account.get(&key::index(account.id, mailbox.id, uid.get()))?.is_some() {
                return Ok(is_stored(account, mailbox, new, uid)?.then_some(present));
            }
            // Clients never look for a message below a UID that they know (RFC 9051 §2.3.1.1).
            if !account.record.adoption.is_exclusive() {
                return Ok(None);
            }
        }
        // UIDNEXT must be a valid UID too.
        Ok((uid < Uid::MAX).then(|| self.assign(uid, new)))
    }

    fn assign_new_uid(
        &mut self,
        mailbox: &MailboxEdit,
        new: &'a NewMessage,
        origin: MessageOrigin,
    ) -> AdoptionOutcome {
        let own = Uid::new(self.uid_next.max(mailbox.record.first_own_uid()));
        let Some(uid) = own.filter(|uid| *uid < Uid::MAX) else {
            return AdoptionOutcome::UidUnavailable;
        };
        self.origins.insert(origin, uid);
        self.has_new_uids = true;
        self.assign(uid, new)
    }

    fn assign(&mut self, uid: Uid, new: &'a NewMessage) -> AdoptionOutcome {
        self.uid_next = self.uid_next.max(uid.get() + 1);
        self.added.insert(uid, new);
        AdoptionOutcome::Added(uid)
    }

    /// Adds the messages. Returns the keywords that did not fit.
    fn write_messages(
        &self,
        account: &mut AccountEdit<'_>,
        mailbox: &mut MailboxEdit,
    ) -> HandlerResult<Vec<Keyword>> {
        let mut dropped = Vec::new();
        let uids: UidSet = self.added.keys().copied().collect();
        let Some(first) = uids.first() else {
            return Ok(dropped);
        };
        let mut entries = Vec::with_capacity(self.added.len());
        for (uid, new) in &self.added {
            let keywords = keywords_that_fit(account, mailbox, &new.flags)?;
            if keywords.len() < new.flags.keywords.len() {
                note_dropped(&new.flags, &mailbox.keywords(account)?.0, &mut dropped);
            }
            let place = (mailbox.id, uid.get());
            entries.push(IndexRecord {
                modseq: 0,
                system: new.flags.system,
                internal_date_ms: new.internal_date.0,
                saved_ms: account.now,
                size: message_size(&new.body, &new.prefix)?,
                crlf_growth: new.body.crlf_growth,
                message: message::create(account, &new.body, &new.prefix, place)?,
                keywords,
            });
        }
        let fills_gap = first.get() < mailbox.record.uid_next;
        mailbox.record.uid_next = first.get();
        mailbox.add_with_uids(account, entries, &uids)?;
        mailbox.record.uid_next = self.uid_next;
        if fills_gap {
            // A list of UIDs from before cannot be brought up to date by appending to it.
            mailbox.forget_history(account)?;
        }
        if let Some(adoption) = &mut mailbox.record.adoption {
            adoption.is_mirror &= !self.has_new_uids;
        }
        Ok(dropped)
    }

    fn write_origins(self, account: &mut AccountEdit<'_>, id: MailboxId) -> Result<(), KvError> {
        for (origin, uid) in self.origins {
            let key = key::origin(account.id, id, origin);
            let stored = account.get(&key)?;
            account.put(key, stored.as_deref(), OriginRecord(uid).encode());
        }
        Ok(())
    }
}

fn exists(account: &AccountEdit<'_>, mailbox: &MailboxEdit, uid: Uid) -> Result<bool, KvError> {
    let uids = UidSet::from_range(uid..=uid);
    Ok(!uid_set(&mailbox.source(account).existing(Some(&uids))?).is_empty())
}

/// True if the mailbox has the message being adopted under this UID.
fn is_stored(
    account: &AccountEdit<'_>,
    mailbox: &MailboxEdit,
    new: &NewMessage,
    uid: Uid,
) -> Result<bool, KvError> {
    let Some(stored) = account.get(&key::index(account.id, mailbox.id, uid.get()))? else {
        return Ok(false);
    };
    Ok(exists(account, mailbox, uid)? && is_same(account, &IndexRecord::decode(&stored)?, new)?)
}

/// True if a stored message is the same as the message being adopted. An export prepends the
/// delivery header fields to the body, and may convert line endings; such a message is recognised
/// by its size and date.
fn is_same(
    account: &AccountEdit<'_>,
    entry: &IndexRecord,
    new: &NewMessage,
) -> Result<bool, KvError> {
    let stored = account.get(&key::message(account.id, entry.message))?;
    let stored = stored.ok_or(Damage("an index entry refers to a missing message"))?;
    let hash = MessageRecord::decode(&stored)?.hash;
    if hash == new.body.hash {
        return Ok(true);
    }
    let body = body::find(account.view.as_read_view(), &hash)?;
    let is_rewritten = entry.crlf_growth > 0 || body.is_some_and(|body| body.size != entry.size);
    let size = |size: u32, growth: u32| u64::from(size) + u64::from(growth);
    Ok(is_rewritten
        && size(entry.size, entry.crlf_growth) == size(new.body.size, new.body.crlf_growth)
        && entry.internal_date_ms.div_euclid(1000) == new.internal_date.as_secs())
}

/// Adds the keywords of `flags` that a mailbox's `table` lacks to `dropped`.
fn note_dropped(flags: &Flags, table: &[Keyword], dropped: &mut Vec<Keyword>) {
    for keyword in &flags.keywords {
        if dropped.len() < DROPPED_KEYWORDS_MAX
            && !table.contains(keyword)
            && !dropped.contains(keyword)
        {
            dropped.push(keyword.clone());
        }
    }
}

pub(super) fn set_flags(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    sets: &[(UidSet, Flags)],
) -> HandlerResult<AdoptionReply> {
    if sets.iter().map(|(uids, _)| uids.len()).sum::<u64>() > MESSAGES_PER_COMMAND_MAX {
        let text = format!("{MESSAGES_PER_COMMAND_MAX} messages in one command");
        return Err(CommandRefusal::Limit(text).into());
    }
    // With only the keywords that fit, no set after the first can be refused.
    let mut table = MailboxEdit::open(account, id)?.keywords(account)?.0.clone();
    let mut dropped = Vec::new();
    for (uids, flags) in sets {
        let mut fitting = Flags::system(flags.system);
        for keyword in &flags.keywords {
            if table.len() < KEYWORDS_MAX && !table.contains(keyword) {
                table.push(keyword.clone());
            }
            if table.contains(keyword) {
                fitting.insert_keyword(keyword.clone());
            }
        }
        note_dropped(flags, &table, &mut dropped);
        let request = StoreFlagsRequest {
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: &fitting,
            tracks_undelete: true,
        };
        store_flags::apply(account, id, uids, &request)?;
    }
    Ok(AdoptionReply::FlagsSet(dropped))
}

pub(super) fn set_uidls(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    uidls: &[StoredUidl],
) -> HandlerResult<()> {
    let mailbox = MailboxEdit::open(account, id)?;
    let named: UidSet = uidls.iter().map(|of| of.uid).collect();
    let existing = uid_set(&mailbox.source(account).existing(Some(&named))?);
    for of in uidls.iter().filter(|of| existing.contains(of.uid)) {
        let key = key::uidl(account.id, id, of.uid.get());
        let stored = account.get(&key)?;
        let record = UidlRecord { order: of.order, uidl: of.uidl.clone() };
        let record = record.encode();
        if stored.as_ref() != Some(&record) {
            account.record.adoption.uidls_modseq = account.modseq();
            account.put(key, stored.as_deref(), record);
        }
    }
    Ok(())
}
