//! THREAD and UID THREAD (RFC 5256 §3).
//!
//! The matches are found as for SEARCH. `messages` reads their references, and `mailrook_search`
//! builds the threads.

mod messages;

use std::sync::Arc;

use mailrook_imap_proto::command::{Tag, ThreadAlgorithm, ThreadCommand};
use mailrook_message_scan::reserve_search_memory;
use mailrook_mime::limits::REFERENCES_MAX;
use mailrook_search::{MessageThreads, ThreadableMessage};
use mailrook_types::{Uid, UidSet};

pub(crate) use self::messages::ThreadCache;
use self::messages::{ThreadableMessages, read_threadable_messages};
use super::search::{PreparedSearch, ResultLimit, run_on_blocking_pool};
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
};

/// Maximum number of messages threaded inline on an I/O thread: less than a millisecond.
const INLINE_MAX: u64 = 1_000;

/// Memory that threading needs for a message, without its references.
const BYTES_PER_MESSAGE: usize = 256;

/// Memory that threading needs for a reference, which may name a message that is missing.
const BYTES_PER_REFERENCE: usize = 80;

pub(crate) async fn run(
    session: &mut ImapSession,
    tag: &Tag,
    thread: &ThreadCommand,
) -> CommandResult {
    let search = &thread.search;
    let prepared = PreparedSearch::new(session, &search.key, ResultLimit::All).await?;
    let found = prepared.run(session, tag).await?.uids;
    let threaded = build_threads(session, tag, found, thread.algorithm).await?;
    print(session, &threaded, search.by_uid).await?;
    Ok(TaggedResponse::ok("THREAD completed"))
}

/// Builds the threads. The search memory is released afterwards, so it is not held while a slow
/// client reads the response.
async fn build_threads(
    session: &mut ImapSession,
    tag: &Tag,
    found: UidSet,
    algorithm: ThreadAlgorithm,
) -> Result<Arc<ThreadResult>, CommandError> {
    let context = Arc::clone(&session.context);
    let count = usize::try_from(found.len()).unwrap_or(usize::MAX);
    let len = count.saturating_mul(BYTES_PER_MESSAGE);
    let account = session.selected()?.account;
    let reading = reserve_search_memory(&*context.store, account, len).await?;
    let known = read_threadable_messages(session, tag, &found).await?;
    let last = known.last_result.lock().clone();
    if let Some(last) = last.filter(|last| last.algorithm == algorithm && last.found == found) {
        return Ok(last);
    }
    // The number of references is known only after reading.
    drop(reading);
    let references = known.references().min(count.saturating_mul(REFERENCES_MAX));
    let len = len.saturating_add(references * BYTES_PER_REFERENCE);
    let _memory = reserve_search_memory(&*context.store, account, len).await?;
    let work = ThreadingInput { known, found, algorithm };
    match work.found.len() <= INLINE_MAX {
        true => Ok(work.run()),
        false => run_on_blocking_pool(&context, account, len, work, ThreadingInput::run).await,
    }
}

/// Messages to be threaded.
struct ThreadingInput {
    known: Arc<ThreadableMessages>,
    found: UidSet,
    algorithm: ThreadAlgorithm,
}

/// Messages with their threads.
#[derive(Debug)]
struct ThreadResult {
    found: UidSet,
    algorithm: ThreadAlgorithm,
    /// UID of each message of `threads`.
    uids: Vec<Uid>,
    threads: MessageThreads,
}

impl ThreadingInput {
    fn run(&self) -> Arc<ThreadResult> {
        let known = self.known.of(&self.found);
        let known = known.map(|(uid, message)| (*uid, &**message));
        let (uids, messages): (Vec<Uid>, Vec<&ThreadableMessage>) = known.unzip();
        let threads = match self.algorithm {
            ThreadAlgorithm::OrderedSubject => mailrook_search::build_threads_by_subject(&messages),
            ThreadAlgorithm::References => mailrook_search::build_threads_by_references(&messages),
        };
        let result = Arc::new(ThreadResult {
            found: self.found.clone(),
            algorithm: self.algorithm,
            uids,
            threads,
        });
        *self.known.last_result.lock() = Some(Arc::clone(&result));
        result
    }
}

/// Writes `* THREAD (2)(3 6 (4 23)(44 7 96))` without recursion, and sends it in chunks.
async fn print(
    session: &mut ImapSession,
    threaded: &ThreadResult,
    by_uid: bool,
) -> Result<(), CommandError> {
    let ThreadResult { uids, threads, .. } = threaded;
    let number = |session: &mut ImapSession, uid: Uid| match by_uid {
        true => Ok(uid.get()),
        // The result contains only messages that the client knows.
        false => session
            .selected()
            .map(|selected| selected.sequence_map.sequence_number(uid).unwrap_or_default()),
    };
    session.stream.output().extend_from_slice(b"* THREAD");
    if !threads.roots().is_empty() {
        session.stream.output().push(b' ');
    }
    // Siblings that are still to be written, for each open level.
    let mut levels = vec![threads.roots().iter()];
    while let Some(siblings) = levels.last_mut() {
        let Some(mut node) = siblings.next().copied() else {
            levels.pop();
            if !levels.is_empty() {
                session.stream.output().push(b')');
            }
            continue;
        };
        session.stream.output().push(b'(');
        loop {
            let children = threads.children(node);
            if let Some(uid) = threads.message_index(node).and_then(|message| uids.get(message)) {
                let number = number(session, *uid)?;
                session.writer().sorted_numbers(&[number]);
                if !children.is_empty() {
                    session.stream.output().push(b' ');
                }
            }
            let [only] = children else {
                levels.push(children.iter());
                break;
            };
            node = *only;
        }
        session.stream.flush_if_large().await?;
    }
    session.stream.output().extend_from_slice(b"\r\n");
    session.stream.flush_if_large().await?;
    Ok(())
}
