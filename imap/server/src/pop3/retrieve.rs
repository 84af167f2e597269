//! RETR and TOP (RFC 1939 §5, §7). Each chunk of the message is read while the previous one is
//! being sent.

use std::{num::NonZeroU32, ops::Range, sync::Arc, time::Duration};

use crate::detail_head::DetailHead;
use bytes::Bytes;
use mailrook_imap_proto::pop3::{DotStuffer, Pop3ResponseCode, TopLineLimiter};
use mailrook_store_api::{
    StoreError,
    shard::{BodyChunk, MessageDetail},
};
use mailrook_types::UidSet;

use super::{ErrorReply, Pop3Session, SessionEnd, pipeline::Retrieval};
use crate::{
    buffered_stream::FLUSH_LEN,
    stored_body::{StoredBody, replace_nul},
};

/// Read size: one stored chunk.
const STEP: u32 = BodyChunk::RAW_LEN as u32;

/// Message that is being sent.
struct MessageTransmission {
    detail: MessageDetail,
    /// Limit of TOP; `None` to send the whole message.
    top: Option<TopLimit>,
    stuffer: DotStuffer,
}

/// Limit for TOP: the header and a number of body lines.
struct TopLimit {
    /// Offset at which the body begins.
    header_end: u32,
    /// Limits the number of body lines.
    lines: TopLineLimiter,
}

impl Pop3Session {
    pub(super) async fn retrieve(
        &mut self,
        number: NonZeroU32,
        lines: Option<u32>,
    ) -> Result<(), SessionEnd> {
        let sent = self.send_message(number, lines).await;
        if let Some(open) = &mut self.transaction {
            open.pipeline.end_command();
        }
        sent
    }

    async fn send_message(
        &mut self,
        number: NonZeroU32,
        lines: Option<u32>,
    ) -> Result<(), SessionEnd> {
        let is_top = lines.is_some();
        let opened = self.open_message(Retrieval { number, is_top }, lines).await;
        let (size, detail, first) = match opened {
            Ok(found) => found,
            Err(refused) => {
                self.refuse(&refused);
                return Ok(());
            }
        };
        let top = lines.map(|lines| TopLimit {
            header_end: header_end(&detail),
            lines: TopLineLimiter::new(lines),
        });
        self.writer().ok(&match lines {
            None => format!("{size} octets"),
            Some(_) => "top of message follows".to_owned(),
        });
        let mut outgoing = MessageTransmission { top, stuffer: DotStuffer::new(), detail };
        let prefix = std::mem::take(&mut outgoing.detail.prefix);
        self.send_lines(&mut outgoing.stuffer, &prefix).await?;
        self.send_body(&mut outgoing, first).await?;
        let stuffer = std::mem::take(&mut outgoing.stuffer);
        stuffer.finish(self.stream.output());
        if !is_top
            && self.context.settings.pop3.mark_seen
            && let Some(open) = &mut self.transaction
        {
            open.maildrop.note_retrieved(number);
        }
        Ok(())
    }

    /// Reads the size, details and first piece of a message. Errors can still be reported at this
    /// point, as nothing is sent yet.
    async fn open_message(
        &mut self,
        command: Retrieval,
        lines: Option<u32>,
    ) -> Result<(u32, MessageDetail, Bytes), ErrorReply> {
        let Some(open) = self.transaction.as_deref_mut() else {
            return Err(ErrorReply::new("log in first"));
        };
        let (store, account) = (&*self.context.store, open.account.id);
        let refused = |error| ErrorReply::from_store_error(&error);
        let input = self.stream.input();
        let begun =
            (open.pipeline).begin_command(&self.context, (account, &open.maildrop), command, input);
        begun.await.map_err(refused)?;
        let message = open.maildrop.require(command.number)?;
        let mut detail = open.pipeline.detail(message.uid).cloned();
        if detail.is_none() {
            let uids: UidSet = [message.uid].into_iter().collect();
            let found = store.details(account, open.maildrop.mailbox(), uids, 1);
            detail = found.await.map_err(refused)?.unwrap_or_default().pop();
        }
        let detail = detail.ok_or(ErrorReply::with_code(
            Pop3ResponseCode::SysPerm,
            "the message was removed by another client",
        ))?;
        let mut first =
            self.read(&detail, 0..command.first_read_len(&detail)).await.map_err(refused)?;
        // The lines of TOP may reach into an attachment, which may be unavailable.
        let chunk_len = detail.body_size.min(STEP);
        if let Some(lines) = lines.filter(|_| first.len() < chunk_len as usize) {
            let text = first.get(header_end(&detail) as usize..).unwrap_or_default();
            if memchr::memchr_iter(b'\n', text).count() < lines as usize {
                let rest =
                    self.read(&detail, first.len() as u32..chunk_len).await.map_err(refused)?;
                first = [&first[..], &rest[..]].concat().into();
            }
        }
        Ok((message.size, detail, first))
    }

    async fn read(&self, detail: &MessageDetail, range: Range<u32>) -> Result<Bytes, StoreError> {
        let Some(open) = &self.transaction else {
            return Ok(Bytes::new());
        };
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let body = StoredBody {
            context: &self.context,
            read_ahead: &open.pipeline.bodies,
            account: open.account.id,
            hash: detail.hash,
            size: detail.body_size,
        };
        body.read_all(range, Duration::ZERO).await
    }

    async fn send_body(
        &mut self,
        outgoing: &mut MessageTransmission,
        first: Bytes,
    ) -> Result<(), SessionEnd> {
        let size = outgoing.detail.body_size;
        let (mut at, mut piece) = (0_u32, first);
        while at < size {
            // A piece lies within one chunk.
            let end = at + piece.len() as u32;
            let wanted = outgoing.wanted_len(at, &piece);
            let text = &piece[..wanted];
            if outgoing.is_complete(end) || end >= size {
                return Ok(self.send_lines(&mut outgoing.stuffer, text).await?);
            }
            // The next piece is read while this one is sent.
            let next = end..(end - end % STEP).saturating_add(STEP).min(size);
            let (account, read_ahead) = match &self.transaction {
                Some(open) => (open.account.id, Arc::clone(&open.pipeline.bodies)),
                None => return Ok(()),
            };
            let context = Arc::clone(&self.context);
            let body = StoredBody {
                context: &context,
                read_ahead: &read_ahead,
                account,
                hash: outgoing.detail.hash,
                size,
            };
            let retry_timeout = self.context.settings.literal_retry_timeout;
            let reading = body.read_all(next, retry_timeout);
            let sending = self.send_lines(&mut outgoing.stuffer, text);
            let (read, sent) = tokio::join!(reading, sending);
            sent?;
            (at, piece) = (end, read.map_err(SessionEnd::MessageInterrupted)?);
        }
        Ok(())
    }

    async fn send_lines(&mut self, stuffer: &mut DotStuffer, text: &[u8]) -> std::io::Result<()> {
        let text = replace_nul(text);
        for (number, piece) in text.chunks(FLUSH_LEN).enumerate() {
            let rest = &text[number * FLUSH_LEN..];
            // A long rest is mostly base64, which needs no copy and only one system call.
            if rest.len() >= FLUSH_LEN && stuffer.try_pass(rest) {
                let mut head = std::mem::take(self.stream.output());
                self.stream.send_both(&mut head, rest).await?;
                self.stream.append_output(head);
                break;
            }
            stuffer.encode(piece, self.stream.output());
            self.stream.flush_if_large().await?;
        }
        Ok(())
    }
}

fn header_end(detail: &MessageDetail) -> u32 {
    match DetailHead::decode(&detail.detail) {
        Ok(head) => head.body_start,
        // Fall back to sending the whole message, although that is more than TOP requested.
        Err(error) => {
            tracing::error!(%error, hash = %detail.hash, "the stored details of a message are invalid");
            detail.body_size
        }
    }
}

impl MessageTransmission {
    /// Number of bytes to send from the chunk that starts at offset `at`.
    fn wanted_len(&mut self, at: u32, piece: &[u8]) -> usize {
        let Some(top) = &mut self.top else {
            return piece.len();
        };
        let header = (top.header_end.saturating_sub(at) as usize).min(piece.len());
        if header == piece.len() {
            return header;
        }
        header + top.lines.wanted_len(&piece[header..])
    }

    /// True if the header and all lines that TOP requests end before `end`.
    fn is_complete(&self, end: u32) -> bool {
        let is_reached = |top: &TopLimit| end >= top.header_end && top.lines.is_reached();
        self.top.as_ref().is_some_and(is_reached)
    }
}
