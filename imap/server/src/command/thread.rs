//! THREAD and UID THREAD (RFC 5256 §3).
//!
//! The matches are found as for SEARCH. `messages` reads their references, and `mailrook_search`
//! builds the threads.

mod messages;

use std::sync::Arc;

use mailrook_imap_proto::command::{Tag, ThreadAlgorithm, ThreadCommand};
use mailrook_mime::limits::REFERENCES_MAX;
use mailrook_search::{MessageThreads, ThreadNode, ThreadableMessage};
use mailrook_types::{Uid, UidSet};

pub(crate) use self::messages::ThreadCache;
use self::messages::{ThreadableMessages, read_threadable_messages};
use super::search::{PreparedSearch, ResultLimit, acquire_search_memory, run_on_blocking_pool};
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
) -> Result<ThreadResult, CommandError> {
    let context = Arc::clone(&session.context);
    let count = usize::try_from(found.len()).unwrap_or(usize::MAX);
    let len = count.saturating_mul(BYTES_PER_MESSAGE);
    let reading = acquire_search_memory(&context, len).await?;
    let known = read_threadable_messages(session, tag, &found).await?;
    // The number of references is known only after reading.
    drop(reading);
    let references = known.references().min(count.saturating_mul(REFERENCES_MAX));
    let len = len.saturating_add(references * BYTES_PER_REFERENCE);
    let _memory = acquire_search_memory(&context, len).await?;
    let work = ThreadingInput {
        known,
        found,
        algorithm,
    };
    match work.found.len() <= INLINE_MAX {
        true => Ok(work.run()),
        false => run_on_blocking_pool(&context, work, ThreadingInput::run).await,
    }
}

/// Messages to be threaded.
struct ThreadingInput {
    known: Arc<ThreadableMessages>,
    found: UidSet,
    algorithm: ThreadAlgorithm,
}

/// Messages with their threads.
struct ThreadResult {
    uids: Vec<Uid>,
    threads: MessageThreads,
}

impl ThreadingInput {
    fn run(&self) -> ThreadResult {
        let known = self.known.of(&self.found);
        let known = known.map(|(uid, message)| (*uid, &**message));
        let (uids, messages): (Vec<Uid>, Vec<&ThreadableMessage>) = known.unzip();
        let threads = match self.algorithm {
            ThreadAlgorithm::OrderedSubject => mailrook_search::build_threads_by_subject(&messages),
            ThreadAlgorithm::References => mailrook_search::build_threads_by_references(&messages),
        };
        ThreadResult { uids, threads }
    }
}

/// Pending step in writing the THREAD response.
enum PrintStep {
    Thread(ThreadNode),
    End,
}

/// Writes `* THREAD (2)(3 6 (4 23)(44 7 96))` without recursion, and sends it in chunks.
async fn print(
    session: &mut ImapSession,
    threaded: &ThreadResult,
    by_uid: bool,
) -> Result<(), CommandError> {
    let ThreadResult { uids, threads } = threaded;
    let number = |session: &mut ImapSession, uid: Uid| match by_uid {
        true => Ok(uid.get()),
        // The result contains only messages that the client knows.
        false => session.selected().map(|selected| {
            selected
                .sequence_map
                .sequence_number(uid)
                .unwrap_or_default()
        }),
    };
    session.stream.output().extend_from_slice(b"* THREAD");
    if !threads.roots().is_empty() {
        session.stream.output().push(b' ');
    }
    let mut steps: Vec<PrintStep> = Vec::new();
    let push = |steps: &mut Vec<PrintStep>, nodes: &[ThreadNode]| {
        steps.extend(nodes.iter().rev().map(|node| PrintStep::Thread(*node)));
    };
    push(&mut steps, threads.roots());
    while let Some(step) = steps.pop() {
        let PrintStep::Thread(mut node) = step else {
            session.stream.output().push(b')');
            continue;
        };
        session.stream.output().push(b'(');
        steps.push(PrintStep::End);
        loop {
            let children = threads.children(node);
            if let Some(uid) = threads
                .message_index(node)
                .and_then(|message| uids.get(message))
            {
                let number = number(session, *uid)?;
                session.writer().sorted_numbers(&[number]);
                if !children.is_empty() {
                    session.stream.output().push(b' ');
                }
            }
            let [only] = children else {
                push(&mut steps, children);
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
