//! FETCH (RFC 9051 §6.4.5, RFC 7162 §3.1.4 and §3.2.6).
//!
//! Messages are read in pages: index entries, details, or both, as the items require. Bodies are
//! streamed in chunks, so a response is never held in memory. The next page is read while the current
//! one is sent.

mod binary;
mod body;
mod download;
mod item;
mod page;
mod pipeline;
mod staleness;

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_bayes::UserMailAction;
use mailrook_imap_proto::{
    command::{FetchCommand, FetchItem, SectionText},
    response::ImapResponseCode,
    writer::{FetchResponseWriter, ImapResponseWriter, ImapRevision},
};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::call_context::StaleReads;
use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{MessageDetail, MessageIndexEntry, StoreFlagsResult, account_operation},
};
use mailrook_types::{
    AccountId, BatchSize, FlagUpdate, Flags, MessageId, ModSeq, Rights, SystemFlags, ThreadId, Uid,
    UidSet,
};
use tokio::time::Instant;

pub(super) use self::body::{FetchedMessage, SectionBytes};
pub(crate) use self::pipeline::FetchPipeline;
use self::{
    download::DownloadPlanner,
    item::ItemPrinter,
    page::{DETAIL_PAGE, Page, PageReader},
};
use super::{
    search::partial_result,
    select::{INDEX_PAGE, vanished_since},
};
use crate::{
    MailAccessContext,
    account::LoggedInAccount,
    buffered_stream::{BufferedStream, FLUSH_LEN},
    changed_pages::ChangedMessagePages,
    command_result::{CommandError, CommandResult, MAILBOX_GONE, TaggedResponse},
    detail_pages::DetailPages,
    notify::FlagWrite,
    session::{ImapSession, SelectedMailbox},
    uid_pages::uid_pages,
};

/// Maximum number of messages marked `\Seen` in one batch before they are sent. They remain marked if
/// the connection breaks.
const SEEN_PAGE: BatchSize = BatchSize::new(128);

/// Page size when only flags are read: sixteen store records, and half a megabyte of memory.
const FLAGS_PAGE: u32 = 16_384;

/// Age from which a page that was read ahead is read again, and the command stops reading ahead.
/// Sending a page can take a slow client hours, and the body of a message that is expunged meanwhile
/// does not stay that long.
const PAGE_AGE_MAX: Duration = Duration::from_secs(10);

/// Duration of a failed read from the cold tier that ends the command, because each further old
/// message would take as long.
const TIER_HANG_TIME: Duration = Duration::from_secs(5);

/// Executes a client's command, and reads ahead for those that follow it.
pub(crate) async fn run(session: &mut ImapSession, fetch: &FetchCommand) -> CommandResult {
    let allowed = match &session.selected {
        Some(selected) => staleness::stale_reads(selected, fetch),
        None => StaleReads::Never,
    };
    let mut pipeline = allowed.scope(FetchPipeline::begin_command(session, fetch)).await?;
    let result = allowed.scope(send(session, fetch, pipeline.as_deref_mut())).await;
    if let Some(selected) = &mut session.selected {
        selected.fetch_pipeline = pipeline;
        if result.is_ok() && staleness::has_open_range(selected, fetch) {
            selected.check_for_new_messages();
        }
    }
    result
}

/// Sends the FETCH responses for a command or a notification.
pub(crate) async fn send(
    session: &mut ImapSession,
    fetch: &FetchCommand,
    pipeline: Option<&mut FetchPipeline>,
) -> CommandResult {
    if fetch.changed_since.is_some() || fetch.items.contains(&FetchItem::ModSeq) {
        session.enable_condstore();
    }
    let selected = session.selected()?;
    let mut uids = match (fetch.changed_since, fetch.partial) {
        (Some(_), None) => selected.resolve_spans(&fetch.set, fetch.by_uid)?,
        _ => selected.resolve(&fetch.set, fetch.by_uid)?,
    };
    if let Some(range) = fetch.partial {
        uids = partial_result(&uids, range);
    }
    if fetch.vanished {
        if !session.enabled.qresync {
            // RFC 7162 §3.2.6
            return Err(TaggedResponse::bad("ENABLE QRESYNC first").into());
        }
        send_vanished(session, fetch).await?;
    }
    let context = Arc::clone(&session.context);
    let (Some(account), Some(selected)) = (&mut session.account, session.selected.as_deref_mut())
    else {
        return Err(TaggedResponse::bad("select a mailbox first").into());
    };
    let bodies = BodyReadAhead::default();
    let mut fetcher = Fetcher {
        store: &*context.store,
        context: &context,
        account,
        selected,
        out: std::mem::take(session.stream.output()),
        stream: &mut session.stream,
        revision: match session.enabled.imap4rev2 {
            true => ImapRevision::Rev2,
            false => ImapRevision::Rev1,
        },
        utf8: session.enabled.uses_utf8(),
        condstore: session.enabled.condstore,
        plan: FetchPlan::new(fetch, session.enabled.uid_only),
        threads: HashMap::new(),
        planned_bodies: None,
        problem: None,
        withheld: UidSet::default(),
    };
    let fetched = fetcher.run(&uids, pipeline, &bodies).await;
    let (out, problem) = (fetcher.out, fetcher.problem);
    // The buffered output of `stream` follows everything already sent from `out`, so the order is
    // preserved.
    session.stream.append_output(out);
    let missing = fetched?;
    match problem {
        Some(reply) => Err(reply.into()),
        // RFC 5530 §3, RFC 2180 §4.1.3
        None if missing && !fetch.by_uid => {
            Ok(TaggedResponse::ok("some messages have been expunged")
                .with_code(ImapResponseCode::ExpungeIssued))
        }
        None => Ok(TaggedResponse::ok("FETCH completed")),
    }
}

/// Sends `VANISHED (EARLIER)`: the expunges since the MODSEQ that the client knows.
async fn send_vanished(
    session: &mut ImapSession,
    fetch: &FetchCommand,
) -> Result<(), CommandError> {
    let selected = session.selected()?;
    let account = selected.account;
    // The last messages of the mailbox may all have been expunged, so use the highest assigned UID
    // rather than the highest existing one.
    let Some(last) = Uid::new(selected.uid_next.get() - 1) else {
        return Ok(());
    };
    let requested = match fetch.set.resolve(last.get()) {
        Some(uids) => uids,
        None => selected.saved_search.clone(),
    };
    // Higher UIDs are not assigned yet, or belong to messages that are still to be reported.
    let assigned = UidSet::from_range(Uid::MIN..=last);
    let requested = requested.intersection(&assigned);
    let since = fetch.changed_since.unwrap_or_default();
    let store = Arc::clone(&session.context.store);
    let selected = session.selected()?;
    let vanished = vanished_since(&*store, account, selected, since, requested).await?;
    session.writer().vanished(true, &vanished);
    Ok(())
}

/// Requested items of a FETCH, and the data needed to return them.
#[derive(Clone, Copy)]
struct FetchPlan<'f> {
    fetch: &'f FetchCommand,
    tell_uid: bool,
    /// True if the response identifies messages by their UIDs (UIDFETCH).
    uid_only: bool,
    tell_mod_seq: bool,
    /// Part of the details that the items need; `None` if the index suffices.
    detail: Option<DetailUse>,
    needs_bytes: bool,
    /// True if message data is needed, but only from the top-level header.
    header_only: bool,
    sets_seen: bool,
    /// True if only flags and UIDs are requested. Most clients do this for the whole mailbox on
    /// every connection.
    flags_alone: bool,
    /// True if the stored details are needed, and are enough to answer all requested items.
    details_alone: bool,
}

/// Part of a message's details that an item needs. Each variant includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DetailUse {
    /// Location of the message data.
    Location,
    /// Envelope, and length of the header.
    Head,
    /// Structure and preview.
    All,
}

impl DetailUse {
    fn of(item: &FetchItem) -> Option<DetailUse> {
        match item {
            FetchItem::Rfc822 => Some(DetailUse::Location),
            FetchItem::Section { section, .. } if section.part.is_empty() => match section.text {
                SectionText::Full => Some(DetailUse::Location),
                _ => Some(DetailUse::Head),
            },
            FetchItem::Envelope | FetchItem::Rfc822Header | FetchItem::Rfc822Text => {
                Some(DetailUse::Head)
            }
            FetchItem::Body | FetchItem::BodyStructure | FetchItem::Preview { .. } => {
                Some(DetailUse::All)
            }
            other => other.needs_bytes().then_some(DetailUse::All),
        }
    }
}

impl<'f> FetchPlan<'f> {
    fn new(fetch: &'f FetchCommand, uid_only: bool) -> FetchPlan<'f> {
        let is_requested = |item: &FetchItem| fetch.items.contains(item);
        let detail = fetch.items.iter().filter_map(DetailUse::of).max();
        let is_in_detail = |item: &FetchItem| {
            matches!(item, FetchItem::Uid | FetchItem::Size) || DetailUse::of(item).is_some()
        };
        let needs_bytes = fetch.items.iter().any(FetchItem::needs_bytes);
        FetchPlan {
            fetch,
            // RFC 9051 §6.4.9, RFC 7162 §3.1.4.1
            tell_uid: fetch.by_uid && !uid_only && !is_requested(&FetchItem::Uid),
            uid_only,
            tell_mod_seq: fetch.changed_since.is_some() && !is_requested(&FetchItem::ModSeq),
            detail,
            needs_bytes,
            header_only: needs_bytes && !fetch.items.iter().any(reads_past_header),
            sets_seen: fetch.items.iter().any(FetchItem::sets_seen),
            flags_alone: fetch
                .items
                .iter()
                .all(|item| matches!(item, FetchItem::Flags | FetchItem::Uid)),
            details_alone: detail.is_some() && fetch.items.iter().all(is_in_detail),
        }
    }
}

/// True if an item may need message data after the top-level header.
fn reads_past_header(item: &FetchItem) -> bool {
    match item {
        FetchItem::Rfc822Header => false,
        FetchItem::Section { section, .. } if section.part.is_empty() => {
            matches!(section.text, SectionText::Full | SectionText::Text)
        }
        other => other.needs_bytes(),
    }
}

/// FETCH in progress.
struct Fetcher<'s> {
    store: &'s dyn Mailstore,
    context: &'s MailAccessContext,
    account: &'s mut LoggedInAccount,
    selected: &'s mut SelectedMailbox,
    stream: &'s mut BufferedStream,
    /// Output that is not yet passed to `stream`.
    out: Vec<u8>,
    revision: ImapRevision,
    utf8: bool,
    condstore: bool,
    plan: FetchPlan<'s>,
    /// Thread id of each message in the current page, if THREADID is requested.
    threads: HashMap<MessageId, ThreadId>,
    /// Read-ahead that spans several batches, or several pipelined commands.
    planned_bodies: Option<&'s BodyReadAhead>,
    /// Error response to send instead of OK when the command completes.
    problem: Option<TaggedResponse>,
    /// Messages of the current batch that were not sent, because the cold tier has failed.
    withheld: UidSet,
}

impl<'s> Fetcher<'s> {
    /// Fetches messages. Returns true if some of them no longer exist.
    async fn run(
        &mut self,
        uids: &UidSet,
        pipeline: Option<&'s mut FetchPipeline>,
        bodies: &'s BodyReadAhead,
    ) -> Result<bool, CommandError> {
        // A right that is granted during the command does not apply to it, because pages are read
        // ahead.
        self.plan.sets_seen = self.marks_seen();
        if let Some(since) = self.plan.fetch.changed_since {
            self.changed(uids, since).await?;
            return Ok(false);
        }
        if self.plan.flags_alone {
            return self.flags(uids).await;
        }
        let mut reader = self.page_reader();
        if let Some(pipeline) = pipeline {
            // The session may have learned of expunges since the details were read.
            let existing = uids.difference(&self.selected.unreported_expunges);
            if let Some(details) = pipeline.details(&existing) {
                self.planned_bodies = Some(&pipeline.bodies);
                reader.preloads_details = false;
                let requested = (!uids.is_empty()).then(|| uids.clone());
                let Some(mut page) = reader.read(requested).await? else {
                    return Ok(false);
                };
                page.details.supply(details);
                return self.batch(page).await;
            }
        }
        let mut pages = uid_pages(uids, self.page_len());
        let mut next = reader.read(pages.next()).await?;
        let planner = DownloadPlanner { context: self.context, reader, plan: self.plan, bodies };
        let is_long = uids.len() > u64::from(SEEN_PAGE.get_u32())
            || next.as_ref().is_some_and(Page::is_large);
        let plans_ahead = is_long && self.marks_seen();
        if plans_ahead {
            self.planned_bodies = Some(bodies);
            let first = uid_pages(uids, SEEN_PAGE.get_u32()).next();
            planner.add_page(first).await;
        }
        let (mut missing, mut is_slow) = (false, false);
        while let Some(page) = next {
            let (following, begun) = (pages.next(), Instant::now());
            let ahead = following.clone().filter(|_| !is_slow);
            let planning = planner.add_page(following.clone().filter(|_| plans_ahead));
            // A failed read must not interrupt a response.
            let reading = async { Ok(futures::future::join(reader.read(ahead), planning).await.0) };
            let sending = async {
                missing |= self.page(page).await?;
                Ok::<_, CommandError>(begun.elapsed())
            };
            let (read, sent_after) = futures::future::try_join(reading, sending).await?;
            is_slow |= sent_after > PAGE_AGE_MAX;
            next = match is_slow {
                true => reader.read(following).await?,
                false => read?,
            };
        }
        Ok(missing)
    }

    fn page_reader(&self) -> PageReader<'s> {
        PageReader {
            store: self.store,
            account: self.selected.account,
            mailbox: self.selected.id,
            reads_index: !self.plan.details_alone || self.marks_seen(),
            // Such a page may be split into batches, which read their own details.
            preloads_details: self.plan.detail.is_some() && !self.marks_seen(),
        }
    }

    fn page_len(&self) -> u32 {
        if self.marks_seen() {
            SEEN_PAGE.get_u32()
        } else if self.plan.detail.is_some() {
            DETAIL_PAGE.get_u32()
        } else {
            INDEX_PAGE.get_u32()
        }
    }

    /// Fetches the messages in `uids` that changed after `since`, in MODSEQ order. `uids` may
    /// include messages that the client does not know about.
    async fn changed(&mut self, uids: &UidSet, since: ModSeq) -> Result<(), CommandError> {
        let page_len = self.page_len() as usize;
        let (account, mailbox) = (self.selected.account, self.selected.id);
        let mut pages = ChangedMessagePages::new(account, mailbox, since, Some(uids.clone()));
        while let Some(mut rest) = pages.next(self.store).await? {
            let map = &self.selected.sequence_map;
            rest.retain(|entry| map.sequence_number(entry.uid).is_some());
            while !rest.is_empty() {
                let later = rest.split_off(rest.len().min(page_len));
                let entries = std::mem::replace(&mut rest, later);
                self.page(self.page_reader().with_entries(entries)).await?;
            }
        }
        Ok(())
    }

    /// Fetches messages when only flags and UIDs are requested.
    async fn flags(&mut self, uids: &UidSet) -> Result<bool, CommandError> {
        let mut missing = false;
        for page in uid_pages(uids, FLAGS_PAGE) {
            let requested = page.len();
            let flags = self
                .store
                .flags(self.selected.account, self.selected.id, page, FLAGS_PAGE)
                .await?
                .ok_or(MAILBOX_GONE)?;
            missing |= (flags.len() as u64) < requested;
            for (uid, flags) in &flags {
                self.print_flags_response(*uid, flags);
                self.flush_if_large().await?;
            }
        }
        Ok(missing)
    }

    fn print_flags_response(&mut self, uid: Uid, flags: &Flags) {
        self.send_new_keywords(flags);
        let is_recent = self.selected.is_recent(uid);
        self.print_response(uid, |plan, fetch| {
            if plan.tell_uid {
                fetch.uid(uid);
            }
            for item in &plan.fetch.items {
                match item {
                    FetchItem::Flags => item::print_flags(fetch, flags, is_recent),
                    _ => fetch.uid(uid),
                }
            }
        });
    }

    /// Fetches a page of messages. Returns true if some of them no longer exist.
    async fn page(&mut self, mut page: Page) -> Result<bool, CommandError> {
        let mut missing = false;
        while self.marks_seen()
            && !self.plan.header_only
            && let Some(first) = self.page_reader().split_unseen(&mut page)
        {
            missing |= self.batch(first).await?;
        }
        Ok(self.batch(page).await? || missing)
    }

    /// Marks messages as seen if the command does so, and sends them. Returns true if some of them
    /// no longer exist.
    async fn batch(&mut self, page: Page) -> Result<bool, CommandError> {
        let Some(mut entries) = page.entries else {
            return Ok(self.print_details(page.details, None, None).await? < page.requested);
        };
        if entries.is_empty() {
            return Ok(true);
        }
        // The right to read is checked again for each page.
        self.selected.refresh_rights(self.store).await?;
        self.selected.seen_write = None;
        let marked = match self.marks_seen() {
            true => self.mark_seen(&mut entries).await?,
            false => None,
        };
        let highest = entries.iter().map(|entry| entry.modseq).max().unwrap_or_default();
        if self.condstore {
            self.selected.note_sent_mod_seq(highest);
        }
        if self.plan.fetch.items.contains(&FetchItem::ThreadId) {
            self.read_threads(&entries).await?;
        }
        let stored = marked.as_ref().map(|write| &write.result);
        let found = self.print(page.details, &entries, stored).await;
        let withheld = std::mem::take(&mut self.withheld);
        let unsent = stored.map(|stored| stored.changed.intersection(&withheld));
        if let Some(unsent) = unsent.filter(|unsent| !unsent.is_empty()) {
            self.unmark_seen(unsent).await;
        }
        let found = found?;
        // Record the change only if the new flags have been sent to the client.
        if let Some(mut write) = marked.filter(|_| self.problem.is_none()) {
            self.selected.own_changes.push(write.result.modseq);
            // Older flags must not follow those that were just sent.
            write.changes.take_if(|changes| changes.status.highest_modseq < highest);
            self.selected.seen_write = Some(Box::new(write));
        }
        Ok(found < page.requested)
    }

    /// Reads the thread ids of the messages.
    async fn read_threads(&mut self, entries: &[MessageIndexEntry]) -> Result<(), CommandError> {
        let messages = entries.iter().map(|entry| entry.message).collect();
        let emails = self.store.emails(self.selected.account, messages, false);
        let emails = emails.await?.unwrap_or_default().into_iter();
        self.threads = emails.map(|email| (email.message, email.thread)).collect();
        Ok(())
    }

    fn marks_seen(&self) -> bool {
        self.plan.sets_seen
            && !self.selected.read_only
            && self.selected.rights.contains(Rights::SEEN)
    }

    /// Writes the responses for a page with index entries. Returns their number.
    async fn print(
        &mut self,
        details: DetailPages,
        entries: &[MessageIndexEntry],
        marked: Option<&StoreFlagsResult>,
    ) -> Result<u64, CommandError> {
        if self.plan.detail.is_some() {
            return self.print_details(details, Some(entries), marked).await;
        }
        for entry in entries {
            self.print_index_response(entry);
            self.flush_if_large().await?;
        }
        Ok(entries.len() as u64)
    }

    /// Reads the details of messages, and writes their responses. Returns their number.
    async fn print_details(
        &mut self,
        mut pages: DetailPages,
        entries: Option<&[MessageIndexEntry]>,
        marked: Option<&StoreFlagsResult>,
    ) -> Result<u64, CommandError> {
        let entry_of = |uid| {
            let entries = entries?;
            entries.get(entries.binary_search_by_key(&uid, |entry| entry.uid).ok()?)
        };
        let mut found = 0;
        while let Some(mut details) = pages.next(self.store).await? {
            // A message that only one of the two reads has found was expunged between them.
            details.retain(|detail| entries.is_none() || entry_of(detail.uid).is_some());
            found += details.len() as u64;
            let own = BodyReadAhead::default();
            let read_ahead = self.planned_bodies.unwrap_or(&own);
            let (context, account) = (self.context, self.selected.account);
            if self.planned_bodies.is_none() {
                self.plan.plan_bodies(context, read_ahead, account, details.iter());
            }
            for detail in &details {
                let entry = entry_of(detail.uid);
                let message = FetchedMessage::new(context, read_ahead, account, detail);
                // A page of large messages can take a long time, so recheck the rights.
                self.selected.refresh_rights(self.store).await?;
                let marked = marked.is_some_and(|marked| marked.changed.contains(detail.uid));
                self.print_detail_response(detail.uid, entry, message, marked).await?;
                self.flush_if_large().await?;
            }
        }
        Ok(found)
    }

    /// Sets `\Seen` on messages whose body is being fetched (RFC 9051 §6.4.5). Returns the newly
    /// marked messages, if any.
    async fn mark_seen(
        &mut self,
        entries: &mut Vec<MessageIndexEntry>,
    ) -> Result<Option<FlagWrite>, CommandError> {
        let unseen: UidSet = entries
            .iter()
            .filter(|entry| !entry.flags.system.contains(SystemFlags::SEEN))
            .map(|entry| entry.uid)
            .collect();
        if unseen.is_empty() {
            return Ok(None);
        }
        let change = account_operation::store_flags(
            self.selected.id,
            unseen.clone(),
            None,
            FlagUpdate::Add,
            Flags::system(SystemFlags::SEEN),
        );
        let writing = self.selected.write_flags(self.store, self.account, change, unseen.clone());
        let mut write = match writing.await {
            Ok(write) => write,
            // It is unknown whether the flags were set; a retry of the command will show.
            Err(CommandError::Store(error @ StoreError::Unavailable(_))) => {
                return Err(CommandError::Store(error));
            }
            Err(error) => {
                // Reading can still succeed, for example if the write failed because the disk is
                // full.
                tracing::warn!(?error, "cannot mark messages as seen");
                return Ok(None);
            }
        };
        let stored = &write.result;
        if stored.changed.is_empty() {
            return Ok(None);
        }
        // A client that fetches several messages at once is downloading them.
        if let Some(trainer) = self.context.trainer()
            && self.account.id == self.selected.account
            && super::store::names_one_message(&self.plan.fetch.set)
        {
            let (owner, mailbox) = (self.selected.account, self.selected.id);
            trainer.record_action(owner, mailbox, &stored.changed, UserMailAction::Read);
        }
        // The earlier entries would mask concurrent changes by other sessions.
        let current = match write.entries.take() {
            Some(current) => current,
            None => {
                let (account, mailbox) = (self.selected.account, self.selected.id);
                let index = self.store.index(account, mailbox, unseen.clone(), SEEN_PAGE.get_u32());
                index.await?.ok_or(MAILBOX_GONE)?
            }
        };
        entries.retain(|entry| !unseen.contains(entry.uid));
        entries.extend(current);
        entries.sort_by_key(|entry| entry.uid);
        Ok(Some(write))
    }

    /// Removes `\Seen` again. Otherwise a client that downloads unseen mail would never retry.
    async fn unmark_seen(&mut self, uids: UidSet) {
        let (mailbox, seen) = (self.selected.id, Flags::system(SystemFlags::SEEN));
        let change = account_operation::store_flags(mailbox, uids, None, FlagUpdate::Remove, seen);
        let write = self.selected.write_flags(self.store, self.account, change, UidSet::default());
        if let Err(error) = write.await {
            tracing::warn!(?error, "cannot mark unsent messages as unseen");
        }
    }

    /// Announces new keywords to the client before the first message that has them.
    #[inline]
    fn send_new_keywords(&mut self, flags: &Flags) {
        if !flags.keywords.is_empty() {
            let mut writer = ImapResponseWriter::new(&mut self.out, self.utf8);
            self.selected.send_new_keywords(&mut writer, &flags.keywords);
        }
    }

    /// Writes the response for a message when all requested items are in its index entry.
    fn print_index_response(&mut self, entry: &MessageIndexEntry) {
        self.send_new_keywords(&entry.flags);
        let thread = self.threads.get(&entry.message).copied();
        let owner = self.selected.other_owner();
        let is_recent = self.selected.is_recent(entry.uid);
        self.print_response(entry.uid, |plan, fetch| {
            plan.print_implied_items(entry.uid, Some(entry), fetch);
            for item in &plan.fetch.items {
                item::print_indexed(fetch, item, entry, thread, owner, is_recent);
            }
        });
    }

    /// Writes the response for a message, unless the client does not know about the message yet.
    fn print_response(
        &mut self,
        uid: Uid,
        print: impl FnOnce(&FetchPlan<'_>, &mut FetchResponseWriter<'_>),
    ) {
        let Some(sequence) = self.selected.sequence_map.sequence_number(uid) else {
            return;
        };
        let mut writer = ImapResponseWriter::new(&mut self.out, self.utf8);
        let mut fetch = writer.fetch_by_number_or_uid(sequence, uid, self.plan.uid_only);
        print(&self.plan, &mut fetch);
        fetch.finish();
    }

    /// Writes the response for a message whose details or content are requested. `marked` means
    /// that it has just been marked as seen, so its flags are included.
    async fn print_detail_response(
        &mut self,
        uid: Uid,
        entry: Option<&MessageIndexEntry>,
        mut message: FetchedMessage<'_>,
        marked: bool,
    ) -> Result<(), CommandError> {
        let Some(sequence) = self.selected.sequence_map.sequence_number(uid) else {
            return Ok(());
        };
        if let Err(failure) = self.plan.decode_details(&mut message) {
            // Detect the error before starting the response.
            return item::record_problem(&mut self.problem, failure);
        }
        if let Some(entry) = entry {
            self.send_new_keywords(&entry.flags);
        }
        let (start, begun) = (Some(self.out.len()), self.plan.needs_bytes.then(Instant::now));
        let mut writer = ImapResponseWriter::new(&mut self.out, self.utf8);
        let mut fetch = writer.fetch_by_number_or_uid(sequence, uid, self.plan.uid_only);
        self.plan.print_implied_items(uid, entry, &mut fetch);
        if let Some(entry) = entry.filter(|_| marked) {
            let items = &self.plan.fetch.items;
            // RFC 7162 §3.2.4
            let has_uid = self.plan.tell_uid || self.plan.uid_only;
            if self.condstore && !has_uid && !items.contains(&FetchItem::Uid) {
                fetch.uid(entry.uid);
            }
            if !items.contains(&FetchItem::Flags) {
                item::print_flags(&mut fetch, &entry.flags, self.selected.is_recent(uid));
            }
            let has_mod_seq = self.plan.tell_mod_seq || items.contains(&FetchItem::ModSeq);
            if self.condstore && !has_mod_seq {
                fetch.mod_seq(entry.modseq);
            }
        }
        let mut printer = ItemPrinter {
            fetch,
            revision: self.revision,
            message,
            uid,
            is_recent: self.selected.is_recent(uid),
            entry,
            thread: entry.and_then(|entry| self.threads.get(&entry.message).copied()),
            owner: self.selected.other_owner(),
            stream: self.stream,
            problem: &mut self.problem,
            start,
        };
        let mut tier_failure = None;
        for item in &self.plan.fetch.items {
            if tier_failure.is_none() || !item.needs_bytes() {
                match printer.print(item).await {
                    Err(CommandError::Store(error)) if error.is_tier_failure() => {
                        tier_failure = Some(CommandError::Store(error));
                    }
                    Err(CommandError::Connection(error)) if is_caused_by_tier(&error) => {
                        self.withheld.insert_range(uid..=Uid::MAX);
                        return Err(CommandError::Connection(error));
                    }
                    printed => printed?,
                }
            }
        }
        // A response that cannot be withdrawn ends without the missing items.
        match printer.start.filter(|_| tier_failure.is_some()) {
            Some(start) => printer.fetch.buffer().truncate(start),
            None => printer.fetch.finish(),
        }
        let Some(failure) = tier_failure else {
            return Ok(());
        };
        if begun.is_some_and(|begun| begun.elapsed() >= TIER_HANG_TIME) {
            self.withheld.insert_range(uid..=Uid::MAX);
            return Err(failure);
        }
        self.withheld.insert(uid);
        item::record_problem(&mut self.problem, failure)
    }

    async fn flush_if_large(&mut self) -> Result<(), CommandError> {
        if self.out.len() >= FLUSH_LEN {
            self.stream.send(&self.out).await?;
            self.out.clear();
        }
        Ok(())
    }
}

/// True if the cold tier has failed within a literal.
fn is_caused_by_tier(error: &std::io::Error) -> bool {
    error.get_ref().and_then(|cause| cause.downcast_ref()).is_some_and(StoreError::is_tier_failure)
}

impl FetchPlan<'_> {
    /// Registers the reads that the items will need of these messages.
    fn plan_bodies<'d>(
        &self,
        context: &MailAccessContext,
        read_ahead: &BodyReadAhead,
        account: AccountId,
        details: impl Iterator<Item = &'d MessageDetail>,
    ) {
        if !self.needs_bytes {
            return;
        }
        for detail in details {
            let mut message = FetchedMessage::new(context, read_ahead, account, detail);
            if self.header_only {
                message.read_header_only();
            } else {
                message.skip_other_attachments(&self.fetch.items);
            }
            message.plan_items(&self.fetch.items);
        }
    }

    /// Decodes as much of a message's details as the items need.
    fn decode_details(&self, message: &mut FetchedMessage<'_>) -> Result<(), CommandError> {
        if self.detail >= Some(DetailUse::Head) {
            message.decode_head()?;
        }
        if self.header_only {
            message.read_header_only();
        } else if self.needs_bytes {
            message.skip_other_attachments(&self.fetch.items);
        }
        if self.detail == Some(DetailUse::All) {
            message.detail()?;
        }
        Ok(())
    }

    /// Writes items that the client did not request but that the response must include.
    fn print_implied_items(
        &self,
        uid: Uid,
        entry: Option<&MessageIndexEntry>,
        fetch: &mut FetchResponseWriter<'_>,
    ) {
        if self.tell_uid {
            fetch.uid(uid);
        }
        if let Some(entry) = entry.filter(|_| self.tell_mod_seq) {
            fetch.mod_seq(entry.modseq);
        }
    }
}
