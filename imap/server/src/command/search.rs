//! SEARCH and UID SEARCH (RFC 9051 §6.4.4, RFC 3501 §6.4.4, RFC 4731, RFC 5032, RFC 5182, RFC 7162
//! §3.1.5, RFC 8474, RFC 9394).
//!
//! `program` compiles the search keys into tests, ordered by cost. `bounds` narrows the candidates
//! by flags, keywords and dates without reading the other messages. `scan` narrows them by the search
//! index, reads their index entries in pages, and passes those that remain undecided to the store's
//! `message_scan`. `phrases` adds the matches of the word index.

mod bounds;
mod phrases;
mod program;
mod resources;
mod scan;
mod thread_ids;

use std::{io::Write as _, ops::Range, sync::Arc};

use mailrook_imap_proto::{
    command::{ResultRange, SearchCommand, SearchKey, SearchReturnOptions, Tag},
    response::EsearchResponse,
};
use mailrook_types::{ModSeq, Timestamp, Uid, UidSet};

pub(crate) use self::{
    bounds::ReceivedDateCache,
    resources::run_on_blocking_pool,
    scan::{ResultLimit, SearchResult},
};
use self::{
    bounds::SearchBounds,
    phrases::PhraseHits,
    program::SearchProgram,
    scan::{INDEX_PAGE, MailboxScan},
    thread_ids::{localize_ids, resolve_threads},
};
use crate::{
    buffered_stream::FLUSH_LEN,
    command_result::{CommandError, CommandResult, MAILBOX_GONE, TaggedResponse},
    progress::Progress,
    session::{ImapSession, SelectedMailbox},
    uid_pages::uid_pages,
};

pub(crate) async fn run(
    session: &mut ImapSession,
    tag: &Tag,
    search: &SearchCommand,
) -> CommandResult {
    let prepared = PreparedSearch::new(session, &search.key, result_limit(search.returns)).await?;
    let found = prepared.run(session, tag).await;
    if search.returns.is_some_and(|returns| returns.save) {
        // RFC 5182 §2.1: after a failed search the saved result is empty.
        session.selected()?.saved_search = match &found {
            Ok(found) => returned_uids(&found.uids, search.returns),
            Err(_) => UidSet::new(),
        };
    }
    let mut found = found?;
    let returned = returned_uids(&found.uids, search.returns);
    found.mod_seq = returned_mod_seq(session, &found, &returned).await?;
    respond(session, tag, search, found).await?;
    Ok(TaggedResponse::ok("SEARCH completed"))
}

/// Validated search, ready to run. Any later error is a server error.
pub(crate) struct PreparedSearch {
    scan: MailboxScan,
    bounds: SearchBounds,
}

impl PreparedSearch {
    /// Prepares a search over the messages known to the client.
    pub(crate) async fn new(
        session: &mut ImapSession,
        key: &SearchKey,
        wanted: ResultLimit,
    ) -> Result<PreparedSearch, CommandError> {
        let store = Arc::clone(&session.context.store);
        let searches_visible_text = session.context.reloaded.lock().search_visible_text;
        let selected = session.selected()?;
        let (account, mailbox) = (selected.account, selected.id);
        let key = localize_ids(key, selected.other_owner());
        let key = resolve_threads(&*store, account, &key).await?;
        let (bounds, program) =
            SearchProgram::new(&key, selected, Timestamp::now(), searches_visible_text);
        let wants_mod_seq = key.uses_mod_seq();
        if wants_mod_seq {
            session.enable_condstore();
        }
        let scan = MailboxScan {
            context: Arc::clone(&session.context),
            end_signal: session.client_info.end_signal.clone(),
            account,
            mailbox,
            program: Arc::new(program),
            phrase_hits: PhraseHits::default(),
            has_applied_flags: false,
            wants_mod_seq,
            wanted,
            progress: Progress::new(session),
        };
        Ok(PreparedSearch { scan, bounds })
    }

    pub(crate) async fn run(
        mut self,
        session: &mut ImapSession,
        tag: &Tag,
    ) -> Result<SearchResult, CommandError> {
        let Some(selected) = session.selected.as_deref_mut() else {
            return Err(TaggedResponse::bad("select a mailbox first").into());
        };
        let store = &*session.context.store;
        self.scan.has_applied_flags = self.bounds.apply_flags(store, selected).await?;
        self.bounds.apply_keyword(store, selected).await?;
        let lookup = Box::pin(self.scan.program.phrases.look_up(store, selected));
        let hits = self.scan.progress.report_while(&mut session.stream, tag, lookup).await??;
        self.scan.phrase_hits = hits;
        let work = self.scan.run(selected, &self.bounds);
        let progress = &self.scan.progress;
        let found = progress.report_while(&mut session.stream, tag, work).await??;
        selected.note_sent_mod_seq(found.mod_seq.unwrap_or_default());
        selected.check_for_new_messages();
        Ok(found)
    }
}

/// Number of matches that the result options need. MIN, MAX or PARTIAL alone do not need a complete
/// search.
fn result_limit(returns: Option<SearchReturnOptions>) -> ResultLimit {
    let Some(returns) = returns.filter(|returns| !returns.all && !returns.count) else {
        return ResultLimit::All;
    };
    let required_len = returns.partial.map(|range| u64::from(range.required_len()));
    let from_last = returns.partial.is_some_and(|range| range.from_last);
    match (returns.min, returns.max, required_len) {
        (true, false, None) => ResultLimit::First(1),
        (false, true, None) => ResultLimit::Last(1),
        (_, false, Some(required_len)) if !from_last => ResultLimit::First(required_len),
        (false, _, Some(required_len)) if from_last => ResultLimit::Last(required_len),
        _ => ResultLimit::All,
    }
}

/// Positions in the search result to return and save; `None` for the whole result
/// (RFC 9051 §6.4.4.1, RFC 9394 §3.2).
pub(crate) fn returned_indices(
    returns: Option<SearchReturnOptions>,
    len: usize,
) -> Option<Vec<Range<usize>>> {
    let returns = returns.filter(|returns| !returns.all && !returns.count)?;
    let places = [
        returns.min.then_some(0..len.min(1)),
        returns.max.then_some(len.saturating_sub(1)..len),
        returns.partial.map(|range| range.indices(len)),
    ];
    let places: Vec<Range<usize>> = places.into_iter().flatten().collect();
    (!places.is_empty()).then_some(places)
}

fn returned_uids(uids: &UidSet, returns: Option<SearchReturnOptions>) -> UidSet {
    let len = usize::try_from(uids.len()).unwrap_or(usize::MAX);
    let Some(places) = returned_indices(returns, len) else {
        return uids.clone();
    };
    let returned = places.into_iter().map(|places| slice(uids, places));
    returned.reduce(|a, b| a.union(&b)).unwrap_or_default()
}

/// Selects a range of a result (RFC 9394 §3.1).
pub(crate) fn partial_result(uids: &UidSet, range: ResultRange) -> UidSet {
    let len = usize::try_from(uids.len()).unwrap_or(usize::MAX);
    slice(uids, range.indices(len))
}

/// Selects UIDs by their positions in the set.
fn slice(uids: &UidSet, places: Range<usize>) -> UidSet {
    let at = |index: usize| uids.nth(index as u64);
    match (at(places.start), places.end.checked_sub(1).and_then(at)) {
        (Some(first), Some(last)) => uids.intersection(&UidSet::from_range(first..=last)),
        _ => UidSet::new(),
    }
}

/// Highest MODSEQ of the returned messages (RFC 4731 §3.2), if it was requested.
pub(crate) async fn returned_mod_seq(
    session: &mut ImapSession,
    found: &SearchResult,
    returned: &UidSet,
) -> Result<Option<ModSeq>, CommandError> {
    if found.mod_seq.is_none() || returned.len() == found.uids.len() {
        return Ok(found.mod_seq);
    }
    let selected = session.selected()?;
    let (account, mailbox) = (selected.account, selected.id);
    let mut highest = None;
    for page in uid_pages(returned, INDEX_PAGE) {
        let store = &session.context.store;
        let entries = store.index(account, mailbox, page, INDEX_PAGE).await?;
        let mod_seqs = entries.ok_or(MAILBOX_GONE)?.into_iter().map(|entry| entry.modseq);
        highest = highest.max(mod_seqs.max());
    }
    // Messages may have changed since they were found.
    let selected = session.selected()?;
    selected.note_sent_mod_seq(highest.unwrap_or_default());
    Ok(highest)
}

async fn respond(
    session: &mut ImapSession,
    tag: &Tag,
    search: &SearchCommand,
    found: SearchResult,
) -> Result<(), CommandError> {
    let extended = session.enabled.imap4rev2;
    let numbers = numbers(session.selected()?, &found.uids, search.by_uid);
    let returns = match search.returns {
        None if !extended => {
            let numbers = numbers.iter().map(Uid::get);
            return send_number_list(session, "SEARCH", numbers, found.mod_seq).await;
        }
        // RFC 9051 §6.4.4: no options mean RETURN (ALL).
        None => SearchReturnOptions { all: true, ..SearchReturnOptions::default() },
        Some(returns) => returns,
    };
    if returns.has_no_response() {
        return Ok(());
    }
    let some = |range| {
        let some = partial_result(&numbers, range);
        (range, some.iter().map(Uid::get).collect())
    };
    let result = EsearchResponse {
        by_uid: search.by_uid,
        min: numbers.first().filter(|_| returns.min).map(Uid::get),
        max: numbers.last().filter(|_| returns.max).map(Uid::get),
        count: returns.count.then(|| u32::try_from(numbers.len()).unwrap_or(u32::MAX)),
        partial: returns.partial.map(some),
        mod_seq: found.mod_seq,
        all: returns.all.then_some(numbers),
    };
    session.writer().esearch(tag, &result);
    session.stream.flush_if_large().await?;
    Ok(())
}

/// Converts UIDs to the numbers used in the response, either UIDs or sequence numbers. Both are
/// represented as a [`UidSet`].
fn numbers(selected: &SelectedMailbox, uids: &UidSet, by_uid: bool) -> UidSet {
    match by_uid {
        true => uids.clone(),
        false => selected.sequence_map.sequence_numbers(uids),
    }
}

/// Sends `* SEARCH` or `* SORT` in chunks, because a million numbers take seven megabytes.
pub(crate) async fn send_number_list(
    session: &mut ImapSession,
    name: &str,
    numbers: impl Iterator<Item = u32>,
    mod_seq: Option<ModSeq>,
) -> Result<(), CommandError> {
    write!(session.stream.output(), "* {name}")?;
    for number in numbers {
        let output = session.stream.output();
        write!(output, " {number}")?;
        if output.len() >= FLUSH_LEN {
            session.stream.flush_if_large().await?;
        }
    }
    if let Some(mod_seq) = mod_seq {
        write!(session.stream.output(), " (MODSEQ {mod_seq})")?;
    }
    session.stream.output().extend_from_slice(b"\r\n");
    session.stream.flush_if_large().await?;
    Ok(())
}
