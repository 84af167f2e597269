//! Cache of the message data needed for threading, because webmail clients request a mailbox's
//! threads on every click.
//!
//! The stored details of newer messages include their references. For older messages, the
//! references are read from the header, unless the search signature shows that there is no
//! `References` field.

use std::{sync::Arc, time::Duration};

use futures::stream::{FuturesUnordered, StreamExt};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_imap_proto::command::Tag;
use mailrook_mime::{SearchScope, extract_base_subject, parse_message_ids, parse_references};
use mailrook_net::SessionEndSignal;
use mailrook_search::{
    SearchSignature, TextMatcher, ThreadableMessage, ThreadingHash, ThreadingHasher,
};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, BlobHash, MailboxId, Uid, UidSet};
use parking_lot::Mutex;

use super::ThreadResult;
use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    message_summaries::{MESSAGES_PER_TURN, MessageSummary, MessageSummaryPages, SummaryFields},
    progress::Progress,
    session::ImapSession,
};

/// Factor by which one mailbox may exceed the cache's capacity, evicting all others: up to about
/// 1,600,000 messages. A larger one is read again each time.
const OVERSIZE_FACTOR: u64 = 4;

/// Memory of a cached message without its references: its entry in the list, its data, the
/// allocations, and its node in the last result.
const BYTES_PER_MESSAGE: usize =
    size_of::<(Uid, Arc<ThreadableMessage>)>() + size_of::<ThreadableMessage>() + 80;

/// Memory of a cached reference: its hash, and the node of a missing message in the last result.
const BYTES_PER_REFERENCE: usize = size_of::<ThreadingHash>() + size_of::<u32>();

/// Idle time after which a mailbox's threading data is evicted from the cache.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Maximum number of message-id references kept per mailbox, divided among its messages.
const REFERENCES_MAX: usize = 2_000_000;

/// Maximum number of older messages whose headers one command reads; this takes a few seconds.
/// Later commands read the rest.
const HEADERS_MAX: usize = if cfg!(test) { 3 } else { 20_000 };

/// Maximum number of headers read concurrently, and thus per round trip to another node.
const IN_FLIGHT_MAX: usize = 64;

/// Maximum number of header bytes to read. RFC 5322 §3.6 prescribes no field order, but in practice
/// `References` appears well before this limit.
const HEADER_LEN_MAX: u32 = 64 << 10;

/// Number of search signatures to read at a time: 2 MiB if all have the maximum size.
const SIGNATURES: u32 = if cfg!(test) { 3 } else { 256 };

/// Per-process cache of threading data. Entries stay valid because messages are immutable and UIDs
/// are never reused.
#[derive(Debug)]
pub(crate) struct ThreadCache {
    hasher: ThreadingHasher,
    mailboxes: Cache<(AccountId, MailboxId), Arc<ThreadableMessages>>,
}

impl Default for ThreadCache {
    fn default() -> ThreadCache {
        let len =
            |_: &_, known: &Arc<ThreadableMessages>| u32::try_from(known.len).unwrap_or(u32::MAX);
        ThreadCache {
            hasher: ThreadingHasher::default(),
            mailboxes: Cache::builder()
                .max_capacity(MemoryShare::ImapThreads.bytes())
                .max_entry_weight(MemoryShare::ImapThreads.bytes() * OVERSIZE_FACTOR)
                .weigher(len)
                // The default policy would admit a large entry only if it is requested more often
                // than all the entries that it evicts.
                .eviction_policy(EvictionPolicy::Lru)
                .time_to_idle(CACHE_IDLE)
                .build(),
        }
    }
}

/// Threading data of a mailbox's messages, in ascending order of UIDs.
#[derive(Debug, Default)]
pub(crate) struct ThreadableMessages {
    messages: Vec<(Uid, Arc<ThreadableMessage>)>,
    uids: UidSet,
    /// Total number of message-id references in all messages.
    references: usize,
    /// Memory in bytes.
    len: usize,
    /// Result of the last THREAD command, cached because clients repeat the command.
    pub(super) last_result: Mutex<Option<Arc<ThreadResult>>>,
}

impl ThreadableMessages {
    fn new(messages: Vec<(Uid, Arc<ThreadableMessage>)>) -> ThreadableMessages {
        let references = messages.iter().map(|(_, known)| known.references.len());
        let references: usize = references.sum();
        ThreadableMessages {
            len: messages.len() * BYTES_PER_MESSAGE + references * BYTES_PER_REFERENCE,
            references,
            uids: messages.iter().map(|(uid, _)| *uid).collect(),
            messages,
            last_result: Mutex::default(),
        }
    }

    /// Total number of message-id references in all messages.
    pub(super) fn references(&self) -> usize {
        self.references
    }

    /// Selects the cached messages of `uids`.
    pub(super) fn of(&self, uids: &UidSet) -> impl Iterator<Item = &(Uid, Arc<ThreadableMessage>)> {
        uids.ranges().flat_map(|range| {
            let start = self.messages.partition_point(|(uid, _)| uid < range.start());
            let rest = &self.messages[start..];
            let end = rest.partition_point(|(uid, _)| uid <= range.end());
            rest[..end].iter()
        })
    }
}

/// Returns the threading data of the selected mailbox, covering at least the messages in `wanted`
/// that still exist.
pub(super) async fn read_threadable_messages(
    session: &mut ImapSession,
    tag: &Tag,
    wanted: &UidSet,
) -> Result<Arc<ThreadableMessages>, CommandError> {
    let context = Arc::clone(&session.context);
    let selected = session.selected()?;
    let (mailbox, existing) = ((selected.account, selected.id), selected.possible_uids());
    let cached = context.thread_cache.mailboxes.get(&mailbox).unwrap_or_default();
    let missing = wanted.difference(&cached.uids);
    if missing.is_empty() {
        return Ok(cached);
    }
    let progress = Progress::new(session);
    let count = usize::try_from(wanted.len()).unwrap_or(usize::MAX);
    let reader = ThreadableMessageReader {
        store: &*context.store,
        hasher: &context.thread_cache.hasher,
        mailbox,
        end_signal: session.client_info.end_signal.clone(),
        references_max: (REFERENCES_MAX / count).max(2),
        headers_left: HEADERS_MAX,
        read: Vec::new(),
        uncertain: UidSet::new(),
    };
    let reading = reader.run(&progress, &missing);
    let (read, uncertain) = progress.report_while(&mut session.stream, tag, reading).await??;
    let mut messages: Vec<_> = cached.of(&existing).cloned().chain(read).collect();
    // The list consists of two ascending runs, so sorting costs only a merge.
    messages.sort_by_key(|(uid, _)| *uid);
    let known = Arc::new(ThreadableMessages::new(messages));
    let to_cache = match uncertain.is_empty() {
        true => Arc::clone(&known),
        false => {
            let certain = known.messages.iter().filter(|(uid, _)| !uncertain.contains(*uid));
            Arc::new(ThreadableMessages::new(certain.cloned().collect()))
        }
    };
    context.thread_cache.mailboxes.insert(mailbox, to_cache);
    Ok(known)
}

struct ThreadableMessageReader<'c> {
    store: &'c dyn Mailstore,
    hasher: &'c ThreadingHasher,
    mailbox: (AccountId, MailboxId),
    /// Maximum number of message-id references kept per message.
    references_max: usize,
    headers_left: usize,
    end_signal: SessionEndSignal,
    read: Vec<(Uid, Arc<ThreadableMessage>)>,
    /// UIDs of messages in `read` whose headers have not been read yet.
    uncertain: UidSet,
}

impl ThreadableMessageReader<'_> {
    /// Reads the threading data of messages. Also returns the UIDs of messages whose data is
    /// incomplete.
    async fn run(
        mut self,
        progress: &Progress,
        uids: &UidSet,
    ) -> Result<(Vec<(Uid, Arc<ThreadableMessage>)>, UidSet), CommandError> {
        let wants = SummaryFields { dates: true, texts: true, ..SummaryFields::default() };
        let mut pages = MessageSummaryPages::new(self.mailbox.0, self.mailbox.1, uids, wants);
        let total = uids.len();
        while let Some(page) = pages.next(self.store).await? {
            if let Some(end_reason) = self.end_signal.reason() {
                return Err(CommandError::Terminated(end_reason));
            }
            self.read(page).await?;
            progress.update(self.read.len() as u64, total);
        }
        Ok((self.read, self.uncertain))
    }

    async fn read(&mut self, page: Vec<MessageSummary>) -> Result<(), CommandError> {
        let mut older = self.headers(&page).await?.into_iter().peekable();
        for (at, message) in page.iter().enumerate() {
            if at % MESSAGES_PER_TURN == MESSAGES_PER_TURN - 1 {
                tokio::task::yield_now().await;
            }
            let Some(detail) = &message.detail else {
                continue;
            };
            let envelope = &detail.detail.envelope;
            let ids = |text: &Option<Box<[u8]>>| {
                parse_message_ids(text.as_deref().unwrap_or_default()).next()
            };
            let header = older.next_if(|(uid, _)| *uid == message.uid);
            let references = match &detail.detail.references {
                Some(references) => references.clone(),
                None => match header {
                    Some((_, references)) if !references.is_empty() => references,
                    _ => ids(&envelope.in_reply_to).into_iter().collect(),
                },
            };
            // The first reference identifies the thread.
            let omitted = 1..references.len().saturating_sub(self.references_max - 1).max(1);
            let references = references.iter().enumerate();
            let references = references.filter(|(at, _)| !omitted.contains(at));
            let subject = extract_base_subject(envelope.subject.as_deref().unwrap_or_default());
            let known = ThreadableMessage {
                id: ids(&envelope.message_id).map(|id| self.hasher.hash_message_id(&id)),
                references: references.map(|(_, id)| self.hasher.hash_message_id(id)).collect(),
                sent: message.sent,
                subject: self.hasher.hash_subject(&subject),
                is_reply: subject.is_reply,
            };
            self.read.push((message.uid, Arc::new(known)));
        }
        Ok(())
    }

    /// Reads the references of older messages from their headers, in ascending order of UIDs.
    async fn headers(
        &mut self,
        page: &[MessageSummary],
    ) -> Result<Vec<(Uid, Vec<Box<[u8]>>)>, CommandError> {
        let older = page.iter().filter_map(|message| {
            let detail = message.detail.as_ref()?;
            let end = detail.detail.structure.body_start.min(detail.body_size);
            let header = (detail.hash, end.min(HEADER_LEN_MAX));
            detail.detail.references.is_none().then_some((message.uid, header))
        });
        let older: Vec<(Uid, (BlobHash, u32))> = older.collect();
        let matcher = TextMatcher::new("References:");
        let mut found = Vec::new();
        let mut reading = FuturesUnordered::new();
        for older in older.chunks(SIGNATURES as usize) {
            let uids = older.iter().map(|(uid, _)| *uid).collect();
            let (account, mailbox) = self.mailbox;
            let signatures = self.store.signatures(account, mailbox, uids, SIGNATURES);
            let signatures = signatures.await?.ok_or(MAILBOX_GONE)?;
            for (uid, signature) in signatures {
                let scope = SearchScope::Header;
                let may_have =
                    SearchSignature::bytes_may_contain(&signature, scope, matcher.ngrams());
                let known = older.binary_search_by_key(&uid, |(uid, _)| *uid);
                let (true, Ok(at)) = (may_have, known) else {
                    continue;
                };
                if self.headers_left == 0 {
                    self.uncertain.insert(uid);
                    continue;
                }
                self.headers_left -= 1;
                if reading.len() >= IN_FLIGHT_MAX {
                    found.extend(reading.next().await.transpose()?);
                }
                let (hash, end) = older[at].1;
                reading.push(read_references(self.store, account, uid, hash, end));
            }
        }
        while let Some(read) = reading.next().await {
            found.push(read?);
        }
        found.sort_unstable_by_key(|(uid, _)| *uid);
        Ok(found)
    }
}

/// Reads the references in a message's header; none if the message was expunged meanwhile or is
/// damaged.
async fn read_references(
    store: &dyn Mailstore,
    account: AccountId,
    uid: Uid,
    hash: BlobHash,
    end: u32,
) -> Result<(Uid, Vec<Box<[u8]>>), CommandError> {
    match store.read_body(account, hash, 0, end).await {
        Ok(header) => Ok((uid, parse_references(&header))),
        Err(StoreError::Internal(_) | StoreError::Damaged(_)) => Ok((uid, Vec::new())),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_mailbox_is_kept_alone() {
        let threads = ThreadCache::default();
        let detail = |lens: &[usize]| {
            let id = |n: usize| (AccountId(n as u64), MailboxId(1));
            for (n, len) in lens.iter().enumerate() {
                let known = ThreadableMessages { len: *len, ..ThreadableMessages::default() };
                threads.mailboxes.insert(id(n), Arc::new(known));
                threads.mailboxes.run_pending_tasks();
            }
            let is_kept = |n| threads.mailboxes.contains_key(&id(n));
            (0..lens.len()).map(is_kept).collect::<Vec<_>>()
        };
        assert_eq!(detail(&[1 << 20, 1 << 20]), [true, true]);
        assert_eq!(detail(&[1 << 20, 1 << 20, 200 << 20]), [false, false, true]);
        assert_eq!(detail(&[1 << 20, 1 << 20, 300 << 20]), [true, true, false]);
    }
}
