//! Operations on kept mail.

use std::collections::BTreeSet;

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{BlobHash, MailboxId, MailboxName, MessageId, Uid, UidValidity};

use super::append::{message_size, require_quota};
use crate::{
    AccountOperationReply, AppendResult, BodySource, CommandRefusal, FormerFolder, KEPT_MAILBOX_ID,
    KeptKind, NewMessage, NewMessageBody, Retention, RetentionOperation, body,
    field_reader::Damage,
    kept::{self, KeptMailEdit, StoredKeptMessage},
    key::{self, detail_table},
    limits::KEPT_MESSAGES_MAX,
    mailbox_edit::MailboxEdit,
    message, purge,
    record::{DetailRecord, IndexRecord, PurgeNote, RemovalRecord, RemovedBody},
    replay::CLEANED_UNTIL_MS,
    transaction::{AccountEdit, HandlerResult, split_refusal},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    operation: &RetentionOperation,
) -> HandlerResult<AccountOperationReply> {
    // A replay of one account has no ticks, but must find the mail that the sender had found.
    if account.expired_until_ms() == CLEANED_UNTIL_MS {
        purge::finish(account)?;
    }
    let count = match operation {
        RetentionOperation::Set { version, .. } if *version != account.record.kept.version => 0,
        RetentionOperation::Set { retention, .. } => {
            set(account, *retention);
            1
        }
        RetentionOperation::Restore { messages, to } => restore(account, messages, *to)?,
        RetentionOperation::End(_) if account.record.kept.retention.has_legal_hold => 0,
        RetentionOperation::End(messages) => {
            let found = find_all(account, messages)?;
            delete_all(account, found)?
        }
        RetentionOperation::MarkRemoved(bodies) => mark_removed(account, bodies)?,
    };
    Ok(AccountOperationReply::Retention(count))
}

pub(crate) fn set(account: &mut AccountEdit<'_>, retention: Retention) {
    account.record.kept.retention = retention;
    account.record.kept.version += 1;
}

/// Adds messages from a backup or from another history as kept mail.
pub(crate) fn add(
    account: &mut AccountEdit<'_>,
    messages: &[NewMessage],
    (name, is_draft): (&MailboxName, bool),
) -> HandlerResult<AccountOperationReply> {
    let first = KeptMailEdit::next_uid(account).unwrap_or(u32::MAX);
    let end = u32::try_from(u64::from(first) + messages.len() as u64)
        .map_err(|_| CommandRefusal::Limit("the mailbox has used up its UIDs".to_owned()))?;
    for new in messages {
        message_size(&new.body, &new.prefix)?;
        body::require_body(account.view, account.now, &new.body)?;
    }
    let note = PurgeNote {
        folder: FormerFolder { mailbox: None, name: name.clone(), acl: Vec::new() },
        is_trash: false,
        is_drafts: is_draft,
        has_legal_hold: account.record.kept.retention.has_legal_hold,
        keywords: Vec::new(),
    };
    let mut kept = KeptMailEdit::default();
    for (uid, new) in (first..end).zip(messages) {
        let entry = IndexRecord {
            modseq: 0,
            system: new.flags.system,
            internal_date_ms: new.internal_date.0,
            saved_ms: account.now,
            size: message_size(&new.body, &new.prefix)?,
            crlf_growth: new.body.crlf_growth,
            message: message::create(account, &new.body, &new.prefix, (KEPT_MAILBOX_ID, uid))?,
            keywords: Vec::new(),
        };
        let mut removal = RemovalRecord::new(Some(&note), (KEPT_MAILBOX_ID, 0), &entry);
        removal.last.flags.keywords.clone_from(&new.flags.keywords);
        kept.add(account, &entry, (removal, None))?;
    }
    kept.commit(account);
    Ok(AccountOperationReply::Appended(AppendResult {
        mailbox: KEPT_MAILBOX_ID,
        uid_validity: UidValidity::MIN,
        uids: (first..end).filter_map(Uid::new).collect(),
        modseq: account.record.modseq,
    }))
}

fn restore(
    account: &mut AccountEdit<'_>,
    messages: &[MessageId],
    to: MailboxId,
) -> HandlerResult<u64> {
    let mut target = MailboxEdit::open(account, to)?;
    let mut found = Vec::new();
    for stored in find_all(account, messages)? {
        let (view, of) = (account.view.as_read_view(), (account.id, &account.record));
        if kept::kind(view, of, &stored.removal, &stored.message.record.hash)? == KeptKind::Deleted
        {
            found.push(stored);
        }
    }
    target.make_room(found.len() as u64)?;
    let bytes = found.iter().map(|stored| u64::from(stored.entry.size)).sum();
    require_quota(account, found.len() as u64, bytes)?;
    let mut entries = Vec::with_capacity(found.len());
    for (uid, stored) in (target.record.uid_next..).zip(&found) {
        // A mailbox without room for the keywords still gets the message.
        let names = &stored.removal.last.flags.keywords;
        let keywords = split_refusal(target.keyword_numbers(account, names))?;
        entries.push(IndexRecord {
            saved_ms: account.now,
            message: recreate(account, &stored.entry, (to, uid))?,
            keywords: keywords.unwrap_or_default(),
            ..stored.entry
        });
    }
    target.add(account, entries)?;
    target.commit(account);
    Ok(delete_all(account, found)?)
}

/// Stores a message again under a new ID, with the same body. JMAP clients were told that the old ID
/// is destroyed (RFC 8620 §5.2).
fn recreate(
    account: &mut AccountEdit<'_>,
    entry: &IndexRecord,
    place: (MailboxId, u32),
) -> Result<u64, KvError> {
    let read = |table| -> Result<Vec<u8>, KvError> {
        let key = key::message_entry(account.id, table, entry.message);
        let stored = account.view.get(KeySpace::Detail, &key)?;
        Ok(stored.ok_or(Damage("a message's details are missing"))?)
    };
    let DetailRecord { hash, body_size, prefix, detail } =
        DetailRecord::decode(&read(detail_table::DETAIL)?)?;
    let body = NewMessageBody {
        hash,
        size: body_size,
        crlf_growth: entry.crlf_growth,
        source: BodySource::Inline(Vec::new()),
        detail,
        signature: read(detail_table::SIGNATURE)?,
    };
    message::create(account, &body, &prefix, place)
}

fn mark_removed(account: &mut AccountEdit<'_>, bodies: &[BlobHash]) -> HandlerResult<u64> {
    require_few(bodies.len())?;
    let mut marked = 0;
    for body in bodies {
        let key = key::removed_body(account.id, body);
        if account.get(&key)?.is_none() {
            account.put(key, None, RemovedBody(account.record.modseq.0).encode());
            account.record.kept.has_removals = true;
            marked += 1;
        }
    }
    Ok(marked)
}

/// Reads those of the messages that are kept, each once, in the order of their arrival.
fn find_all(
    account: &AccountEdit<'_>,
    messages: &[MessageId],
) -> HandlerResult<Vec<StoredKeptMessage>> {
    require_few(messages.len())?;
    let mut found = Vec::with_capacity(messages.len());
    for message in BTreeSet::from_iter(messages) {
        found.extend(StoredKeptMessage::find(account.view.as_read_view(), account.id, message.0)?);
    }
    Ok(found)
}

fn delete_all(
    account: &mut AccountEdit<'_>,
    messages: Vec<StoredKeptMessage>,
) -> Result<u64, KvError> {
    let (mut kept, count) = (KeptMailEdit::default(), messages.len() as u64);
    for stored in messages {
        kept.delete(account, stored)?;
    }
    kept.commit(account);
    Ok(count)
}

fn require_few(count: usize) -> Result<(), CommandRefusal> {
    match count <= KEPT_MESSAGES_MAX {
        true => Ok(()),
        false => Err(CommandRefusal::Limit(format!("{KEPT_MESSAGES_MAX} kept messages at once"))),
    }
}
