//! Storage of mailbox annotations (RFC 5464): one record per annotation, plus a usage record per
//! account.
//!
//! They are stored under the mailbox's ID, so that RENAME does not affect them, and are purged with
//! the rest of a deleted mailbox.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, decrease_counter};
use mailrook_types::{AccountId, MailboxId, ModSeq};

use crate::{
    Annotation, CommandRefusal,
    field_reader::Damage,
    key::{self, account_table},
    limits::{ANNOTATION_BYTES_MAX, ANNOTATIONS_MAX},
    record::{AnnotationRecord, AnnotationUsage},
    scan::scan_prefix,
    transaction::{AccountEdit, HandlerResult},
};

/// Returns the number and size of the account's annotations.
pub(crate) fn usage(view: &dyn ReadView, account: AccountId) -> Result<AnnotationUsage, KvError> {
    match view.get(KeySpace::Index, &key::annotation_usage(account))? {
        Some(stored) => Ok(AnnotationUsage::decode(&stored)?),
        None => Ok(AnnotationUsage::default()),
    }
}

/// Returns the annotations of one mailbox, or of the whole account, ascending by mailbox and name.
pub(crate) fn list(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: Option<MailboxId>,
) -> Result<Vec<Annotation>, KvError> {
    let start = match mailbox {
        Some(mailbox) => key::mailbox_entry(account, account_table::ANNOTATION, mailbox),
        None => key::account_table_prefix(account, account_table::ANNOTATION),
    };
    let mut found = Vec::new();
    scan_prefix(view, KeySpace::Index, &start, |key, stored| {
        let (mailbox, entry) = parse_key(account, key)?;
        let AnnotationRecord { modseq, value } = AnnotationRecord::decode(stored)?;
        found.push(Annotation { mailbox, entry: entry.to_owned(), modseq, value });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Returns the mailbox and the name from an annotation's key.
pub(crate) fn parse_key(account: AccountId, key: &[u8]) -> Result<(MailboxId, &str), Damage> {
    let own = key.get(key::account_table_prefix(account, account_table::ANNOTATION).len()..);
    let (mailbox, entry) =
        own.and_then(<[u8]>::split_first_chunk).ok_or(Damage("a key is truncated"))?;
    let entry =
        std::str::from_utf8(entry).map_err(|_| Damage("an annotation's name is not UTF-8"))?;
    Ok((MailboxId(u64::from_be_bytes(*mailbox)), entry))
}

/// Size that an annotation contributes to the account's usage.
pub(crate) fn size(entry: &str, value: &[u8]) -> u64 {
    (entry.len() + value.len()) as u64
}

/// Changes of annotations, checked together before the first is written.
pub(crate) struct AnnotationEdit {
    usage: AnnotationUsage,
    stored: Option<Vec<u8>>,
    writes: Vec<AnnotationWrite>,
    grows: bool,
}

/// Change of one annotation: its key, the stored record, and the new value.
struct AnnotationWrite {
    key: Vec<u8>,
    old: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

impl AnnotationEdit {
    pub(crate) fn open(account: &AccountEdit<'_>) -> Result<AnnotationEdit, KvError> {
        let stored = account.get(&key::annotation_usage(account.id))?;
        let usage = match &stored {
            Some(stored) => AnnotationUsage::decode(stored)?,
            None => AnnotationUsage::default(),
        };
        Ok(AnnotationEdit { usage, stored, writes: Vec::new(), grows: false })
    }

    /// Sets or removes an annotation. Each may be changed only once.
    pub(crate) fn set(
        &mut self,
        account: &AccountEdit<'_>,
        mailbox: MailboxId,
        entry: &str,
        value: Option<&[u8]>,
    ) -> Result<(), KvError> {
        let key = key::annotation(account.id, mailbox, entry);
        let old = account.get(&key)?;
        let old_value = match &old {
            Some(old) => Some(AnnotationRecord::decode(old)?.value),
            None => None,
        };
        if old_value.as_deref() == value {
            return Ok(());
        }
        let bytes_of = |value: Option<&[u8]>| value.map_or(0, |value| size(entry, value));
        let (before, after) = (bytes_of(old_value.as_deref()), bytes_of(value));
        let usage = &mut self.usage;
        usage.count =
            decrease_counter(usage.count + u32::from(value.is_some()), u32::from(old.is_some()));
        usage.bytes = decrease_counter(usage.bytes + after, before);
        self.grows |= after > before;
        let value = value.map(<[u8]>::to_vec);
        self.writes.push(AnnotationWrite { key, old, value });
        Ok(())
    }

    /// Refuses if the account would have too many annotations. Changes that free space always pass.
    pub(crate) fn require_room(&self) -> HandlerResult<()> {
        let is_much = self.usage.count > ANNOTATIONS_MAX || self.usage.bytes > ANNOTATION_BYTES_MAX;
        match self.grows && is_much {
            true => Err(CommandRefusal::TooManyAnnotations.into()),
            false => Ok(()),
        }
    }

    /// Writes all changes. Returns their MODSEQ, or `None` if there is nothing to write.
    pub(crate) fn commit(mut self, account: &mut AccountEdit<'_>) -> Option<ModSeq> {
        if self.writes.is_empty() {
            return None;
        }
        let modseq = account.modseq();
        self.usage.modseq = modseq;
        for AnnotationWrite { key, old, value } in self.writes {
            match (value, old) {
                (Some(value), old) => {
                    let record = AnnotationRecord { modseq, value };
                    account.put(key, old.as_deref(), record.encode());
                }
                (None, Some(old)) => account.delete(key, &old),
                (None, None) => {}
            }
        }
        put_usage(account, self.usage, self.stored.as_deref());
        Some(modseq)
    }
}

fn put_usage(account: &mut AccountEdit<'_>, usage: AnnotationUsage, stored: Option<&[u8]>) {
    let key = key::annotation_usage(account.id);
    match stored {
        Some(stored) if usage.count == 0 => account.delete(key, stored),
        None if usage.count == 0 => {}
        stored => account.put(key, stored, usage.encode()),
    }
}

/// Removes an annotation of a deleted mailbox.
pub(crate) fn purge_annotation(
    account: &mut AccountEdit<'_>,
    key: Vec<u8>,
    stored: &[u8],
) -> Result<(), KvError> {
    let value = AnnotationRecord::decode(stored)?.value;
    let bytes = size(parse_key(account.id, &key)?.1, &value);
    let stored_usage = account.get(&key::annotation_usage(account.id))?;
    let mut usage = usage(account.view.as_read_view(), account.id)?;
    usage.count = decrease_counter(usage.count, 1);
    usage.bytes = decrease_counter(usage.bytes, bytes);
    account.delete(key, stored);
    put_usage(account, usage, stored_usage.as_deref());
    Ok(())
}

/// Copies the annotations of a mailbox to a new one, if there is room for them.
pub(crate) fn copy(
    account: &mut AccountEdit<'_>,
    from: MailboxId,
    to: MailboxId,
) -> Result<(), KvError> {
    if usage(account.view.as_read_view(), account.id)?.count == 0 {
        return Ok(());
    }
    let mut edit = AnnotationEdit::open(account)?;
    for Annotation { entry, value, .. } in
        list(account.view.as_read_view(), account.id, Some(from))?
    {
        edit.set(account, to, &entry, Some(&value))?;
    }
    if edit.require_room().is_ok() {
        edit.commit(account);
    }
    Ok(())
}

/// MODSEQ of the last change of an annotation.
pub(crate) fn last_change(view: &dyn ReadView, account: AccountId) -> Result<ModSeq, KvError> {
    Ok(usage(view, account)?.modseq)
}
