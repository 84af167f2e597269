//! Writes the items of a FETCH response.

use mailrook_imap_proto::{
    command::{BodySection, ByteRange, FetchItem},
    response::{ImapResponseCode, ObjectId},
    writer::{EnvelopeFields, FetchResponseWriter, ImapRevision},
};
use mailrook_store_api::{StoreError, shard::MessageIndexEntry};
use mailrook_types::{AccountId, Flags, ThreadId, Uid};

use super::{
    binary,
    body::{FetchedMessage, Span},
};
use crate::{
    buffered_stream::BufferedStream,
    command_result::{CommandError, TaggedResponse},
    stored_body::replace_nul,
};

/// Writes an item that comes from the index entry, or the thread id; other items are ignored.
/// `owner` is set for another user's mailbox.
#[inline]
pub(super) fn print_indexed(
    fetch: &mut FetchResponseWriter<'_>,
    item: &FetchItem,
    entry: &MessageIndexEntry,
    thread: Option<ThreadId>,
    owner: Option<AccountId>,
    is_recent: bool,
) {
    match item {
        FetchItem::Flags => print_flags(fetch, &entry.flags, is_recent),
        FetchItem::Uid => fetch.uid(entry.uid),
        FetchItem::ModSeq => fetch.mod_seq(entry.modseq),
        FetchItem::InternalDate => fetch.internal_date(entry.internal_date),
        FetchItem::SaveDate => fetch.save_date(entry.saved),
        FetchItem::Size => fetch.size(u64::from(entry.size)),
        FetchItem::EmailId => fetch.email_id(ObjectId { owner, id: entry.message }),
        FetchItem::ThreadId => fetch.thread_id(thread.map(|id| ObjectId { owner, id })),
        _ => {}
    }
}

/// `FLAGS (…)`
#[inline]
pub(super) fn print_flags(fetch: &mut FetchResponseWriter<'_>, flags: &Flags, is_recent: bool) {
    let keywords = flags.keywords.iter().map(|keyword| keyword.as_str());
    fetch.flags(flags.system, is_recent, keywords);
}

/// Writes a message's FETCH items. Literals are streamed as they are read.
pub(super) struct ItemPrinter<'p> {
    pub(super) fetch: FetchResponseWriter<'p>,
    pub(super) revision: ImapRevision,
    pub(super) message: FetchedMessage<'p>,
    pub(super) uid: Uid,
    pub(super) is_recent: bool,
    /// Index entry; `None` if no item needs it.
    pub(super) entry: Option<&'p MessageIndexEntry>,
    pub(super) thread: Option<ThreadId>,
    /// Owner of the mailbox if that is another user.
    pub(super) owner: Option<AccountId>,
    pub(super) stream: &'p mut BufferedStream,
    /// Error response to send instead of OK when the command completes.
    pub(super) problem: &'p mut Option<TaggedResponse>,
    /// Offset of the response in the output buffer, until some of it is sent.
    pub(super) start: Option<usize>,
}

/// Name of a section in the response.
enum SectionLabel<'i> {
    Section(&'i BodySection, Option<u64>),
    Rfc822,
    Rfc822Header,
    Rfc822Text,
}

impl ItemPrinter<'_> {
    pub(super) async fn print(&mut self, item: &FetchItem) -> Result<(), CommandError> {
        match item {
            FetchItem::Uid => self.fetch.uid(self.uid),
            FetchItem::Size => self.fetch.size(self.message.whole().len()),
            FetchItem::Envelope => self.envelope()?,
            FetchItem::Body => self.fetch.body(&self.message.detail()?.structure, self.revision),
            FetchItem::BodyStructure => {
                self.fetch.body_structure(&self.message.detail()?.structure, self.revision);
            }
            FetchItem::Rfc822 => {
                let span = Some(self.message.whole());
                self.span(&SectionLabel::Rfc822, span, None).await?;
            }
            FetchItem::Rfc822Header => {
                let span = Some(self.message.header()?);
                self.span(&SectionLabel::Rfc822Header, span, None).await?;
            }
            FetchItem::Rfc822Text => {
                let span = Some(self.message.text()?);
                self.span(&SectionLabel::Rfc822Text, span, None).await?;
            }
            FetchItem::Section { section, partial, .. } => self.section(section, *partial).await?,
            FetchItem::Binary { part, partial, .. } => {
                binary::print(self, part, *partial).await?;
            }
            FetchItem::BinarySize { part } => binary::print_size(self, part).await?,
            FetchItem::Preview { lazy } => self.preview(*lazy).await?,
            indexed => {
                if let Some(entry) = self.entry {
                    print_indexed(
                        &mut self.fetch,
                        indexed,
                        entry,
                        self.thread,
                        self.owner,
                        self.is_recent,
                    );
                }
            }
        }
        Ok(())
    }

    fn envelope(&mut self) -> Result<(), CommandError> {
        let head = self.message.head()?;
        if head.may_lack_added_field() {
            self.fetch.envelope(&self.message.detail()?.envelope);
            return Ok(());
        }
        self.fetch.envelope_fields(EnvelopeFields {
            date: head.date,
            subject: head.subject,
            addresses: head.addresses,
            in_reply_to: head.in_reply_to,
            message_id: head.message_id,
        });
        Ok(())
    }

    /// Writes the preview. `NIL` is allowed only if the client requested LAZY (RFC 8970 §3.2).
    async fn preview(&mut self, is_lazy: bool) -> Result<(), CommandError> {
        let preview = match self.message.preview(is_lazy).await {
            Ok(preview) => preview,
            Err(failure) => {
                self.record_problem(failure)?;
                Some(String::new())
            }
        };
        self.fetch.preview(preview.as_deref());
        Ok(())
    }

    async fn section(
        &mut self,
        section: &BodySection,
        partial: Option<ByteRange>,
    ) -> Result<(), CommandError> {
        let name = SectionLabel::Section(section, partial.map(|partial| partial.start));
        if let Some((names, not)) = FetchedMessage::fields_of(section) {
            return match self.message.header_fields(section, names, not).await {
                Ok(Some(fields)) => {
                    let cut = cut(&fields, partial);
                    self.head(&name, cut.len() as u64);
                    self.bytes(&replace_nul(cut)).await
                }
                Ok(None) => {
                    self.nil(&name);
                    Ok(())
                }
                Err(failure) => self.unreadable(&name, failure),
            };
        }
        let span = self.message.section(section)?;
        self.span(&name, span, partial).await
    }

    /// Writes the bytes of a range, or `NIL` if there is no range.
    async fn span(
        &mut self,
        name: &SectionLabel<'_>,
        span: Option<Span>,
        partial: Option<ByteRange>,
    ) -> Result<(), CommandError> {
        let Some(span) = span else {
            self.nil(name);
            return Ok(());
        };
        let span = partial.map_or(span, |partial| span.cut(partial));
        // Check before sending the literal's length: if the first chunk is readable, the rest
        // usually is too.
        if let Err(failure) = self.message.check_readable(span).await {
            return self.unreadable(name, failure);
        }
        self.head(name, span.len());
        let mut at = 0;
        while at < span.len() {
            let piece = self.message.read_literal_piece(span, at).await?;
            at += piece.len() as u64;
            self.bytes(&replace_nul(&piece)).await?;
        }
        Ok(())
    }

    /// Appends bytes to the current literal.
    pub(super) async fn bytes(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        let out = self.fetch.buffer();
        if out.len() + bytes.len() < crate::buffered_stream::FLUSH_LEN {
            out.extend_from_slice(bytes);
            return Ok(());
        }
        self.start = None;
        Ok(self.stream.send_both(out, bytes).await?)
    }

    fn head(&mut self, name: &SectionLabel<'_>, length: u64) {
        match name {
            SectionLabel::Section(section, origin) => self.fetch.section(section, *origin, length),
            SectionLabel::Rfc822 => self.fetch.rfc822(length),
            SectionLabel::Rfc822Header => self.fetch.rfc822_header(length),
            SectionLabel::Rfc822Text => self.fetch.rfc822_text(length),
        }
    }

    fn nil(&mut self, name: &SectionLabel<'_>) {
        match name {
            SectionLabel::Section(section, origin) => self.fetch.section_nil(section, *origin),
            // The grammar allows NIL for these items, but it is sent only if the message cannot be
            // read.
            other => self.head(other, 0),
        }
    }

    fn unreadable(
        &mut self,
        name: &SectionLabel<'_>,
        failure: CommandError,
    ) -> Result<(), CommandError> {
        self.record_problem(failure)?;
        self.nil(name);
        Ok(())
    }

    /// Records the first error for the tagged response, and lets the current FETCH response
    /// complete. Returns a failure of the cold tier instead, because a client might cache `NIL`.
    pub(super) fn record_problem(&mut self, failure: CommandError) -> Result<(), CommandError> {
        if matches!(&failure, CommandError::Store(error) if error.is_tier_failure()) {
            return Err(failure);
        }
        record_problem(self.problem, failure)
    }
}

/// Records the first error for the tagged response. An error that is fatal to the session is
/// returned instead.
pub(super) fn record_problem(
    problem: &mut Option<TaggedResponse>,
    failure: CommandError,
) -> Result<(), CommandError> {
    let reply = match failure {
        CommandError::Refused(reply) => reply,
        CommandError::Store(error) => {
            tracing::warn!(%error, "cannot read a message");
            match error {
                StoreError::Unavailable(_) | StoreError::Damaged(_) => {
                    crate::command_result::store_error_reply(&error)
                }
                _ => TaggedResponse::no("cannot read a message")
                    .with_code(ImapResponseCode::ServerBug),
            }
        }
        end => return Err(end),
    };
    problem.get_or_insert(reply);
    Ok(())
}

/// Selects the bytes of a partial range.
pub(super) fn cut(bytes: &[u8], partial: Option<ByteRange>) -> &[u8] {
    let Some(partial) = partial else {
        return bytes;
    };
    let len = bytes.len() as u64;
    let start = partial.start.min(len);
    let end = start.saturating_add(partial.length).min(len);
    // Both offsets are at most the slice's length.
    &bytes[start as usize..end as usize]
}
