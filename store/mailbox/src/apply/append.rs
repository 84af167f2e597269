//! APPEND (RFC 9051 §6.3.12, RFC 3502, RFC 4315): all messages or none.

use mailrook_kv::SpaceChange;
use mailrook_types::{UidSet, UploadId};

use crate::{
    AccountOperationReply, AppendBatch, AppendResult, BodySource, CommandRefusal, MailboxRef,
    NewMessageBody, QuotaLimit, body, body_repair,
    limits::APPEND_CHUNKS_MAX,
    mailbox_names, message,
    record::IndexRecord,
    transaction::{AccountEdit, HandlerResult},
};

/// Quota usage that the same command frees.
#[derive(Clone, Copy, Default)]
pub(crate) struct FreedQuota {
    pub messages: u64,
    pub bytes: u64,
}

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    append: &AppendBatch,
    freed: FreedQuota,
) -> HandlerResult<AccountOperationReply> {
    apply_with_uids(account, append, freed, None)
}

/// Appends messages with the given UIDs, provided that there is one per message and the mailbox has
/// not assigned any of them. Only a restore gives UIDs, and only it may add kept mail.
pub(crate) fn apply_with_uids(
    account: &mut AccountEdit<'_>,
    append: &AppendBatch,
    freed: FreedQuota,
    wanted: Option<&UidSet>,
) -> HandlerResult<AccountOperationReply> {
    let reply = add_messages(account, append, freed, wanted);
    for new in &append.messages {
        charge_upload(account, &new.body, reply.is_err());
    }
    reply
}

/// Reports the disk usage of a message that the account itself has sent to the store.
pub(crate) fn charge_upload(
    account: &mut AccountEdit<'_>,
    body: &NewMessageBody,
    is_refused: bool,
) {
    account.charge_space(SpaceChange::Uploaded, body.size);
    // The chunks of a refused message stay until their upload expires.
    if is_refused && matches!(body.source, BodySource::Uploaded { .. }) {
        account.charge_space(SpaceChange::Released, body.size);
    }
}

fn add_messages(
    account: &mut AccountEdit<'_>,
    append: &AppendBatch,
    freed: FreedQuota,
    wanted: Option<&UidSet>,
) -> HandlerResult<AccountOperationReply> {
    body_repair::repair_if_requested(account.view, account.now, append)?;
    if let (MailboxRef::Kept { folder, is_draft }, Some(_)) = (&append.mailbox, wanted) {
        return super::retention::add(account, &append.messages, (folder, *is_draft));
    }
    let none = UidSet::new();
    let wanted = wanted.unwrap_or(&none);
    let mut mailbox = mailbox_names::open_mailbox(account, &append.mailbox)?;
    let count = append.messages.len() as u64;
    mailbox.make_room(count)?;
    let mut bytes = 0u64;
    let mut planned = Vec::with_capacity(append.messages.len());
    for new in &append.messages {
        let size = message_size(&new.body, &new.prefix)?;
        bytes += u64::from(size);
        let keywords = mailbox.keyword_numbers(account, &new.flags.keywords)?;
        planned.push((size, keywords));
    }
    require_quota(
        account,
        count.saturating_sub(freed.messages),
        bytes.saturating_sub(freed.bytes),
    )?;
    for new in &append.messages {
        body::require_body(account.view, account.now, &new.body)?;
    }
    let mut entries = Vec::with_capacity(planned.len());
    let uids = mailbox.plan_uids(planned.len(), wanted);
    for ((new, (size, keywords)), uid) in append.messages.iter().zip(planned).zip(uids.iter()) {
        entries.push(IndexRecord {
            modseq: 0,
            system: new.flags.system,
            internal_date_ms: new.internal_date.0,
            saved_ms: account.now,
            size,
            crlf_growth: new.body.crlf_growth,
            message: message::create(account, &new.body, &new.prefix, (mailbox.id, uid.get()))?,
            keywords,
        });
    }
    let appended = AppendResult {
        mailbox: mailbox.id,
        uid_validity: mailbox.record.uid_validity,
        uids: mailbox.add_with_uids(account, entries, wanted)?,
        modseq: mailbox.record.highest_modseq,
    };
    mailbox.commit(account);
    Ok(AccountOperationReply::Appended(appended))
}

/// Appends messages that were uploaded before.
pub(crate) fn apply_uploaded(
    account: &mut AccountEdit<'_>,
    upload: UploadId,
    digests: &[[u8; 32]],
    freed: FreedQuota,
) -> HandlerResult<AccountOperationReply> {
    apply_uploaded_with_uids(account, upload, digests, freed, None)
}

/// Appends messages that were uploaded before, as [`apply_with_uids`] does.
pub(crate) fn apply_uploaded_with_uids(
    account: &mut AccountEdit<'_>,
    upload: UploadId,
    digests: &[[u8; 32]],
    freed: FreedQuota,
    wanted: Option<&UidSet>,
) -> HandlerResult<AccountOperationReply> {
    let batch = read_uploaded_batch(account, upload, digests)?;
    let reply = apply_with_uids(account, &batch, freed, wanted)?;
    body::drop_upload(account.view, upload)?;
    Ok(reply)
}

/// Reads a batch of messages that was uploaded before.
pub(crate) fn read_uploaded_batch(
    account: &AccountEdit<'_>,
    upload: UploadId,
    digests: &[[u8; 32]],
) -> HandlerResult<AppendBatch> {
    if digests.len() > APPEND_CHUNKS_MAX {
        let text = format!("{APPEND_CHUNKS_MAX} chunks of messages in one APPEND");
        return Err(CommandRefusal::Limit(text).into());
    }
    let bytes = body::read_upload(account.view, account.now, upload, digests)?;
    Ok(AppendBatch::decode(&bytes)?)
}

/// RFC822.SIZE of a message: prefix and body.
pub(crate) fn message_size(body: &NewMessageBody, prefix: &[u8]) -> HandlerResult<u32> {
    let size = u64::from(body.size) + prefix.len() as u64;
    Ok(u32::try_from(size).map_err(|_| CommandRefusal::Limit("4 GiB in a message".to_owned()))?)
}

/// Refuses if the account would exceed its quota (RFC 9208 §4.1).
pub(crate) fn require_quota(
    account: &AccountEdit<'_>,
    messages: u64,
    bytes: u64,
) -> HandlerResult<()> {
    require_quota_within(account, account.record.limit, messages, bytes)
}

/// Refuses if the account would exceed `limit`, which may differ from its own.
pub(crate) fn require_quota_within(
    account: &AccountEdit<'_>,
    limit: QuotaLimit,
    messages: u64,
    bytes: u64,
) -> HandlerResult<()> {
    let record = &account.record;
    let over = |limit: Option<u64>, used: u64, more: u64| {
        more > 0 && limit.is_some_and(|limit| used.saturating_add(more) > limit)
    };
    if over(limit.storage_bytes, record.charged_bytes(), bytes)
        || over(limit.messages, record.messages, messages)
    {
        return Err(CommandRefusal::OverQuota.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::{Timestamp, UploadId};

    use crate::{
        AccountAdminOperation, AccountOperation, BodyChunk, BodyChunkCodec, BodySource,
        CommandRefusal, MailboxRef, QuotaLimit, ShardCommand, ShardReply, UploadChunkCommand,
        limits::APPEND_CHUNKS_MAX, testing::*,
    };

    #[test]
    fn gives_consecutive_uids_and_one_modseq() {
        let mut world = World::new();
        world.append(3);
        world.append(2);
        assert_eq!(world.uids(INBOX), "1:5");
        let modseqs: Vec<_> = world.index(INBOX).iter().map(|entry| entry.modseq.0).collect();
        assert_eq!(modseqs, [2, 2, 2, 3, 3]);
        let status = world.status(INBOX);
        assert_eq!((status.messages, status.unseen, status.size_bytes), (5, 5, 500));
    }

    #[test]
    fn refuses_all_if_one_does_not_fit() {
        let mut world = World::new();
        let quota = QuotaLimit { storage_bytes: Some(250), messages: None };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        assert_eq!(world.change(append(MailboxRef::Id(INBOX), 3)), Err(CommandRefusal::OverQuota));
        assert_eq!(world.uids(INBOX), "");
        world.append(2);
        assert_eq!(world.uids(INBOX), "1:2");
    }

    #[test]
    fn a_body_sent_in_too_few_chunks_is_missing() {
        let mut world = World::new();
        let AccountOperation::Append(mut to) = append(MailboxRef::Id(INBOX), 2) else {
            unreachable!()
        };
        to.messages[1].body.source = BodySource::Inline(Vec::new());
        let op = world.op();
        assert_eq!(
            world.change_as(op, AccountOperation::Append(to)),
            Err(CommandRefusal::BodyMissing)
        );
        // The same operation succeeds once the body comes with it.
        assert!(world.change_as(op, append(MailboxRef::Id(INBOX), 2)).is_ok());
        assert_eq!(world.uids(INBOX), "1:2");
    }

    /// Uploads an APPEND in chunks, and returns the operation that refers to them.
    fn send(
        world: &mut World,
        change: &AccountOperation,
        codec: BodyChunkCodec,
    ) -> AccountOperation {
        let AccountOperation::Append(to) = change else { unreachable!() };
        let mut digests = Vec::new();
        for (index, piece) in (0..).zip(to.encode().chunks(100)) {
            let chunk = BodyChunk { codec, bytes: piece.to_vec() };
            digests.push(*blake3::hash(piece).as_bytes());
            let expires = Timestamp(world.now + 60_000);
            let reply = world.apply(&ShardCommand::Upload(UploadChunkCommand {
                upload: UPLOAD,
                index,
                expires,
                chunk,
            }));
            assert_eq!(reply, ShardReply::Uploaded(Ok(())));
        }
        AccountOperation::AppendUploaded { upload: UPLOAD, digests }
    }

    const UPLOAD: UploadId = UploadId(9);

    #[test]
    fn what_was_sent_in_pieces_is_the_same() {
        let (mut one, mut other) = (World::new(), World::new());
        let change = append(MailboxRef::Id(INBOX), 5);
        let sent = send(&mut one, &change, BodyChunkCodec::Raw);
        let op = one.op();
        assert!(other.op() == op);
        other.now = one.now;
        let expected = other.change_as(op, change);
        assert!(expected.is_ok());
        assert_eq!(one.change_as(op, sent.clone()), expected);
        assert_eq!(one.index(INBOX), other.index(INBOX));
        // No chunks are left, and a repetition of the command does not need them.
        assert_eq!(one.change_as(op, sent.clone()), expected);
        assert_eq!(one.pairs(), other.pairs());
        assert_eq!(one.change(sent), Err(CommandRefusal::BodyMissing));
    }

    #[test]
    fn pieces_that_are_missing_are_sent_again() {
        let mut world = World::new();
        let change = append(MailboxRef::Id(INBOX), 5);
        let sent = send(&mut world, &change, BodyChunkCodec::Raw);
        world.now += 60_001;
        let op = world.op();
        assert_eq!(
            world.change_as(op, sent.clone()),
            Err(CommandRefusal::BodyMissing),
            "they expired"
        );
        assert_eq!(send(&mut world, &change, BodyChunkCodec::Lz4), sent);
        assert_eq!(
            world.change_as(op, sent.clone()),
            Err(CommandRefusal::BodyMissing),
            "apply decompresses nothing"
        );
        send(&mut world, &change, BodyChunkCodec::Raw);
        assert!(world.change_as(op, sent).is_ok());
        assert_eq!(world.uids(INBOX), "1:5");
        let digests = vec![[0; 32]; APPEND_CHUNKS_MAX + 1];
        let upload = UPLOAD;
        assert!(matches!(
            world.change(AccountOperation::AppendUploaded { upload, digests }),
            Err(CommandRefusal::Limit(_))
        ));
    }

    #[test]
    fn an_unknown_mailbox_is_not_made() {
        let mut world = World::new();
        let to = MailboxRef::Name(name("nowhere"));
        assert_eq!(world.change(append(to, 1)), Err(CommandRefusal::NoSuchMailbox));
        assert_eq!(world.names(), ["INBOX"]);
    }
}
