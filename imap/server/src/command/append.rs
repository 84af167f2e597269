//! APPEND (RFC 9051 §6.3.12, RFC 3502, RFC 7889) and REPLACE (RFC 8508).

use std::sync::Arc;

use mailrook_bayes::UserMailAction;
use mailrook_imap_proto::{
    command::{AppendCommandHead, AppendMessage, AppendPiece, ReplacedMessage, Tag},
    response::{ImapResponseCode, ResponseStatus},
};
use mailrook_mime::{EncodingTarget, apply_edits, plan_reencoding};
use mailrook_net::BlockingPool;
use mailrook_store_api::{
    AppendRequest, MessageLocation, PreparedMessage, StoreError,
    budget::{MemoryUse, Reservation, ResourceOwner, UploadBuffer},
    shard::MailboxRef,
};
use mailrook_types::{
    Flags, MailboxName, Rights, Timestamp,
    message_memory::{APPEND_TOTAL_FACTOR, STORE_UPLOAD_BYTES_MAX, message_peak},
};

use super::{catenate, replace};
use crate::{
    MailAccessContext,
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{REMOVAL_RIGHTS, permitted_flags, require_rights},
};

/// Maximum number of messages in one APPEND (RFC 3502). They stay in memory, unacknowledged, until
/// the command ends; an import can continue with another APPEND.
const MESSAGES_MAX: usize = 1_000;

/// Maximum size of a message that is prepared inline on an I/O thread: 64 KiB takes about a
/// millisecond.
const PREPARE_INLINE_MAX: usize = 64 << 10;

/// APPEND or REPLACE in progress.
pub(crate) struct AppendInProgress {
    tag: Tag,
    mailbox: String,
    /// Message that REPLACE removes, as specified by the client.
    replaced: Option<ReplacedMessage>,
    replaced_location: Option<MessageLocation>,
    /// Maximum size of a message in bytes.
    limit: u32,
    /// Number of fully received messages.
    ready_count: usize,
    /// Their memory in bytes.
    ready_bytes: u64,
    /// Message that is being received.
    incoming: Option<IncomingMessage>,
    /// Announced size of all messages so far.
    announced: u64,
    /// Total metadata size of the fully received messages, which is limited separately.
    metadata_len: usize,
}

/// Message that was received completely.
struct CompleteMessage {
    message: Arc<PreparedMessage>,
    flags: Flags,
    internal_date: Option<Timestamp>,
}

/// Message that is being received.
struct IncomingMessage {
    /// Bytes of the message, with the messages before it.
    upload: UploadBuffer<Vec<CompleteMessage>>,
    /// Announced size of the message so far.
    announced: u64,
    /// True if a literal8 was used, in which parts may be binary (RFC 3516 §4.4).
    binary: bool,
    flags: Flags,
    internal_date: Option<Timestamp>,
}

impl AppendInProgress {
    pub(crate) fn new(head: AppendCommandHead, context: &MailAccessContext) -> AppendInProgress {
        AppendInProgress {
            tag: head.tag,
            mailbox: head.mailbox,
            replaced: head.replaced,
            replaced_location: None,
            limit: context.settings.append_limit(),
            ready_count: 0,
            ready_bytes: 0,
            incoming: None,
            announced: 0,
            metadata_len: 0,
        }
    }

    pub(crate) fn tag(&self) -> &Tag {
        &self.tag
    }

    /// Appends bytes to the incoming message, waiting for memory if necessary.
    pub(crate) async fn push(&mut self, bytes: &[u8]) -> Result<(), TaggedResponse> {
        let Some(message) = &mut self.incoming else {
            return Ok(());
        };
        message.upload.push(bytes).await.map_err(|_| overloaded())
    }

    fn begin(
        &mut self,
        message: &AppendMessage,
        upload: UploadBuffer<Vec<CompleteMessage>>,
    ) -> Result<(), TaggedResponse> {
        if message.piece.size == 0 && !message.is_catenated {
            return Err(cancelled());
        }
        // RFC 3502 specifies no limit. Check before the client sends the message, to avoid a wasted
        // upload.
        if self.ready_count >= MESSAGES_MAX
            || self.metadata_len + AppendRequest::MESSAGE_METADATA_LEN_MAX
                > AppendRequest::METADATA_LEN_MAX
        {
            let count = self.ready_count;
            let text = format!(
                "more than {count} messages in one APPEND; split them into smaller batches"
            );
            return Err(TaggedResponse::no(text).with_code(ImapResponseCode::Limit));
        }
        self.incoming = Some(IncomingMessage {
            upload,
            announced: 0,
            binary: false,
            flags: message.flags.clone(),
            internal_date: message.internal_date,
        });
        Ok(())
    }

    /// Adds the announced size of a literal to the message that is being received, and checks the
    /// limits.
    pub(super) fn announce(&mut self, size: u64) -> Result<(), TaggedResponse> {
        let Some(message) = &mut self.incoming else {
            return Ok(());
        };
        let limit = u64::from(self.limit);
        self.announced = self.announced.saturating_add(size);
        let of_message = size.saturating_add(message.announced);
        if of_message > limit || self.announced > limit * APPEND_TOTAL_FACTOR {
            let text = format!("message exceeds the size limit of {limit} bytes");
            return Err(TaggedResponse::no(text).with_code(ImapResponseCode::TooBig));
        }
        message.announced = of_message;
        message.upload.announce(of_message, message_peak(of_message));
        Ok(())
    }

    /// Prepares the fully received message for storage. Returns all messages so far, with their
    /// memory.
    async fn complete(
        &mut self,
        session: &mut ImapSession,
    ) -> Result<(Vec<CompleteMessage>, Reservation), CommandError> {
        let incoming = self.incoming.take().ok_or_else(cancelled)?;
        let len = incoming.upload.received();
        if len == 0 {
            return Err(cancelled().into());
        }
        let finished = incoming.upload.finish(message_peak(len)).await;
        let (raw, mut ready, memory) = finished.map_err(|_| overloaded())?;
        let account = session.account()?.id;
        let pool = session.context.blocking_pool.for_account(account);
        let message = Arc::new(prepare(&pool, raw, incoming.binary).await?);
        self.metadata_len += AppendRequest::message_metadata_len(&message, &incoming.flags);
        self.ready_count += 1;
        self.ready_bytes += (message.stored_len() + message.metadata_len()) as u64;
        ready.push(CompleteMessage {
            message,
            flags: incoming.flags,
            internal_date: incoming.internal_date,
        });
        Ok((ready, memory))
    }
}

/// Response to an empty message, which cancels the command (RFC 3502 §6.3.11).
fn cancelled() -> TaggedResponse {
    TaggedResponse::no("APPEND cancelled by an empty message")
}

fn overloaded() -> TaggedResponse {
    let reply = TaggedResponse::no("too many concurrent uploads, try again later");
    reply.with_code(ImapResponseCode::Unavailable)
}

/// Begins an APPEND with its first message.
pub(crate) async fn begin(
    session: &mut ImapSession,
    append: &mut AppendInProgress,
    message: AppendMessage,
) -> Result<(), CommandError> {
    let owner = ResourceOwner::Account(session.account()?.id.0);
    session.refresh_rights().await?;
    if let Some(replaced) = &append.replaced {
        append.replaced_location = Some(replace::locate_replaced(session, replaced)?);
    }
    session.translate_name(&mut append.mailbox).await?;
    let name = MailboxName::parse(&append.mailbox)?;
    // If the client is waiting for a continuation, an early rejection saves it the upload.
    let client_waits = message.piece.synchronising || message.is_catenated;
    if client_waits || !name.as_str().is_ascii() {
        let (target, found) = session.find_target(&append.mailbox).await?;
        if client_waits {
            // Check the rights first, so that the response does not reveal whether another user's
            // mailbox exists.
            let store = Arc::clone(&session.context.store);
            target.require_rights(&*store, Rights::INSERT).await?;
            found.ok_or_else(no_such_destination)?;
        }
        append.mailbox = target.internal_name()?.into();
    }
    let pool = session.context.store.memory_pool();
    append.begin(&message, UploadBuffer::new(pool, MemoryUse::Imap, owner))?;
    accept_piece(session, append, message.piece).await
}

/// Begins another message of the APPEND.
pub(crate) async fn next(
    session: &mut ImapSession,
    append: &mut AppendInProgress,
    message: AppendMessage,
) -> Result<(), CommandError> {
    let (ready, memory) = append.complete(session).await?;
    let upload = UploadBuffer::resume(memory, ready, append.ready_bytes);
    append.begin(&message, upload)?;
    accept_piece(session, append, message.piece).await
}

/// Accepts a piece of the incoming message: data referenced by URLs, and the literal that follows.
pub(crate) async fn accept_piece(
    session: &mut ImapSession,
    append: &mut AppendInProgress,
    piece: AppendPiece,
) -> Result<(), CommandError> {
    for url in &piece.urls {
        Box::pin(catenate::append_url(session, append, url)).await?;
    }
    append.announce(piece.size)?;
    if let Some(message) = &mut append.incoming {
        message.binary |= piece.binary;
    }
    session.framer.accept_message();
    if piece.synchronising {
        session.writer().continuation("go ahead");
    }
    Ok(())
}

/// Appends all received messages to the mailbox, and returns the response.
pub(crate) async fn end(session: &mut ImapSession, mut append: AppendInProgress) -> CommandResult {
    let (ready, mut memory) = append.complete(session).await?;
    memory.shrink_to(append.ready_bytes + STORE_UPLOAD_BYTES_MAX);
    let replaced = append.replaced_location;
    // The upload may have taken a long time, so recheck the rights.
    session.refresh_rights().await?;
    if replaced.is_some() {
        require_rights(session.selected()?.rights, REMOVAL_RIGHTS)?;
    }
    let to = session.resolve_target(&append.mailbox).await?;
    let store = Arc::clone(&session.context.store);
    let rights = to.require_rights(&*store, Rights::INSERT).await?;
    let now = session.account()?.append_date();
    let to_append = |ready: &CompleteMessage| {
        let internal_date = ready.internal_date.unwrap_or(now);
        (Arc::clone(&ready.message), permitted_flags(rights, &ready.flags), internal_date)
    };
    let append = AppendRequest {
        mailbox: MailboxRef::Name(to.name.clone()),
        messages: ready.iter().map(to_append).collect(),
    };
    let is_one_step =
        session.selected.as_deref().is_none_or(|selected| selected.account == to.owner);
    let appended = match replaced {
        Some(replaced) if !is_one_step => {
            replace::append_then_remove(session, replaced, &to, append).await
        }
        replaced => {
            let account = session.account()?;
            let appended = account.append_to(&*store, to.owner, replaced, append);
            appended.await.map(|appended| (appended, true))
        }
    };
    let (appended, is_new) = match appended {
        Err(CommandError::Refused(reply)) if reply.code == Some(ImapResponseCode::NonExistent) => {
            return Err(no_such_destination().into());
        }
        other => other?,
    };
    if let Some(trainer) = session.context.trainer().filter(|_| is_new) {
        trainer.record_action(to.owner, appended.mailbox, &appended.uids, UserMailAction::Appended);
    }
    let target = (appended.mailbox, appended.uid_validity);
    session.note_added(to.owner, target, appended.uids.first());
    let code = ImapResponseCode::AppendUid(appended.uid_validity, appended.uids);
    if replaced.is_none() {
        return Ok(TaggedResponse::ok("APPEND completed").with_code(code));
    }
    // RFC 8508 §4.3: before the expunge of the replaced message.
    session.send_untagged(ResponseStatus::Ok, Some(code), "replacement message stored");
    let done = TaggedResponse::ok("REPLACE completed");
    Ok(match session.enabled.condstore {
        // RFC 8508 §4.5, RFC 7162 §3.2.8
        true => done.with_code(ImapResponseCode::HighestModSeq(appended.modseq)),
        false => done,
    })
}

async fn prepare(
    pool: &BlockingPool,
    raw: Vec<u8>,
    binary: bool,
) -> Result<PreparedMessage, CommandError> {
    let len = raw.len();
    let prepare = move || prepare_normalized(raw, binary);
    if len <= PREPARE_INLINE_MAX {
        return Ok(prepare()?);
    }
    match pool.run_sized(len, prepare).await {
        Ok(prepared) => Ok(prepared?),
        Err(_) => Err(overloaded().into()),
    }
}

/// Prepares the message in the form that it would have after SMTP: lines end with CRLF, and binary
/// parts are encoded, so that every client can read them (RFC 3516 §6). Dovecot does the same.
fn prepare_normalized(raw: Vec<u8>, binary: bool) -> Result<PreparedMessage, StoreError> {
    let edits = match binary {
        true => plan_reencoding(&raw, EncodingTarget::MailClients),
        false => Vec::new(),
    };
    let raw = match edits.is_empty() {
        true => raw,
        false => apply_edits(&raw, edits),
    };
    PreparedMessage::with_crlf(raw)
}

/// Response for a missing destination, which the client may create (RFC 9051 §6.3.12).
pub(crate) fn no_such_destination() -> TaggedResponse {
    TaggedResponse::no("no such mailbox").with_code(ImapResponseCode::TryCreate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_line_feeds_become_crlf() {
        for (raw, normal) in
            [("", ""), ("\n", "\r\n"), ("a\r\nb\r", "a\r\nb\r"), ("a\r\n\n", "a\r\n\r\n")]
        {
            let prepared = prepare_normalized(raw.into(), false).unwrap();
            let expected = PreparedMessage::new(normal.as_bytes()).unwrap();
            assert_eq!(prepared.hash(), expected.hash(), "{raw:?}");
        }
    }
}
