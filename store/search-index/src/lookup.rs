//! Answers to searches.

use std::{cell::Cell, io, time::Duration};

use futures::future::BoxFuture;
use mailrook_mailbox::stored_messages;
use mailrook_search_text::{Field, Keyword, KeywordMatcher, TermPattern};
use mailrook_store_api::{
    AttachmentTexts, KeywordMatches, LocalWordIndex, MessageSet, WordMatches, WordReply,
    WordRequest,
};
use mailrook_types::{AccountId, BlobHash, MessageId, ShardId};
use roaring::RoaringTreemap;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    Content, WordIndex,
    account_index::{AccountIndex, Comparison},
    extraction::{BATCH_MESSAGES_MAX, MESSAGE_TEXT_BYTES_MAX, text_bytes},
    host::blocking,
    indexer::Step,
    word_index::AccountKey,
};

/// Time for which searches index one backlog of an account, before they leave it to the background.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// Backlog in messages up to which a request for extracted text indexes it first.
const SHORT_BACKLOG: u64 = 32;

/// Maximum wait for a follower to apply the newest message, and the polling interval.
const LAG_WAIT_MAX: Duration = Duration::from_secs(1);
const LAG_POLL: Duration = Duration::from_millis(10);

impl LocalWordIndex for WordIndex {
    fn answer(
        &self,
        shard: ShardId,
        account: AccountId,
        request: WordRequest,
    ) -> BoxFuture<'_, Option<WordReply>> {
        let key = (shard, account);
        Box::pin(async move {
            match request {
                WordRequest::Find { keywords, newest, catches_up } => {
                    if catches_up {
                        let _ = timeout(LAG_WAIT_MAX, self.wait_for_message(key, newest)).await;
                        self.catch_up(key).await;
                    }
                    let found = self.with_account(key, move |index| find(index, &keywords, newest));
                    found.await.ok().map(WordReply::Matches)
                }
                WordRequest::Texts(message) => {
                    self.read_texts(key, message).await.map(WordReply::Texts)
                }
                WordRequest::Extracted(_) if !self.0.host.extracts() => None,
                WordRequest::Extracted(messages) => {
                    let texts = self.read_extracted(key, messages).await;
                    Some(WordReply::Extracted(texts.unwrap_or_default()))
                }
            }
        })
    }
}

impl WordIndex {
    async fn read_texts(&self, key: AccountKey, message: MessageId) -> Option<AttachmentTexts> {
        let was_indexed = Cell::new(false);
        let first = self.with_account(key, move |index| {
            // After damage, this runs again.
            let found = texts(index, message.0).inspect_err(|_| was_indexed.set(true))?;
            Ok((found, was_indexed.get() || index.backlog() <= SHORT_BACKLOG))
        });
        let (found, is_worth_waiting) = first.await.ok()?;
        if found.is_some() || !is_worth_waiting {
            return found;
        }
        self.catch_up(key).await;
        self.with_account(key, move |index| texts(index, message.0)).await.ok().flatten()
    }

    /// Reads the text of as many messages as fit a reply.
    async fn read_extracted(
        &self,
        key: AccountKey,
        messages: Vec<(MessageId, BlobHash)>,
    ) -> io::Result<Vec<Option<AttachmentTexts>>> {
        let replica = self.replica(key.0);
        let read = self.with_account(key, move |index| {
            let segments = &index.segments[Content::Attachments as usize];
            let (mut all, mut bytes) = (Vec::new(), 0);
            for &(MessageId(id), hash) in messages.iter().take(BATCH_MESSAGES_MAX) {
                let mut texts = None;
                if let Some(segment) = segments.iter().find(|one| one.live.contains(id))
                    && let Ok(Some((own_hash, ..))) = replica.message(key.1, id)
                    && own_hash == hash
                {
                    bytes += text_bytes(texts.insert(segment.texts(id)?).as_slice());
                }
                if bytes > MESSAGE_TEXT_BYTES_MAX {
                    break;
                }
                all.push(texts);
            }
            Ok(all)
        });
        read.await
    }

    async fn wait_for_message(
        &self,
        (shard, account): AccountKey,
        message: MessageId,
    ) -> io::Result<()> {
        loop {
            let replica = self.replica(shard);
            let read =
                blocking(move || replica.read(|view| stored_messages::counters(view, account)));
            if read.await?.is_some_and(|counters| counters.next_id > message.0) {
                return Ok(());
            }
            sleep(LAG_POLL).await;
        }
    }

    /// Indexes the account's backlog without pauses. The background jobs report any failure.
    async fn catch_up(&self, key: AccountKey) {
        let now = Instant::now();
        let deadline = *self.0.searched.lock().entry(key).or_insert(now + CATCH_UP_TIME);
        for content in Content::ALL {
            while Instant::now() < deadline {
                let step = timeout_at(deadline, self.index_step(key, content)).await;
                if !matches!(step, Ok(Ok(Step::CaughtUp | Step::Unfinished))) {
                    break;
                }
                // Merging is left to the background.
                self.0.queues[content as usize].add(key);
            }
            if Instant::now() >= deadline {
                // The rest does not wait for more mail.
                self.0.queues[content as usize].schedule(key, Duration::ZERO);
            }
        }
    }
}

fn find(
    index: &mut AccountIndex,
    keywords: &[Keyword],
    newest: MessageId,
) -> io::Result<WordMatches> {
    if index.comparison == Comparison::Deferred {
        index.comparison = Comparison::Due;
    }
    // A follower may not have the account yet.
    let next_id = index.counters.map_or(1, |counters| counters.next_id);
    let lag = newest.0.saturating_add(1).saturating_sub(next_id);
    let mut matches = Vec::new();
    for keyword in keywords {
        let matcher = KeywordMatcher::new(keyword);
        let certain = message_set(&find_all(index, matcher.sufficient())?);
        let mut possible = find_all(index, matcher.necessary())?;
        // Entries that release 0.4.0 wrote lack a `From` that was added at delivery.
        if keyword.fields == Field::From.into() {
            let with_author = find_all(index, &[TermPattern::any_address(keyword.fields)])?;
            possible |= index.covered(Content::Words) - with_author;
        }
        matches.push(KeywordMatches { certain, possible: message_set(&possible) });
    }
    Ok(WordMatches {
        indexed: message_set(&index.covered(Content::Words)),
        unextracted: message_set(&index.missing(Content::Attachments)),
        extracts: index.is_wanted(Content::Attachments),
        // With the deferred messages, so that a search prefers a replica that has their text.
        backlog: (index.backlog() + index.deferred.len()).saturating_add(lag),
        keywords: matches,
    })
}

/// Returns the messages that have a term for each pattern; none if there are no patterns.
fn find_all(index: &AccountIndex, patterns: &[TermPattern]) -> io::Result<RoaringTreemap> {
    let mut common: Option<RoaringTreemap> = None;
    for pattern in patterns {
        // The reads of all segments start first, so that they overlap on a cold page cache.
        let (prefixes, infixes, mut reads) = (pattern.prefixes(), pattern.infixes(), Vec::new());
        for segment in index.segments.iter().flatten() {
            if common.as_ref().is_none_or(|common| !common.is_disjoint(&segment.live)) {
                reads.push((segment, segment.prefetch(&prefixes, &infixes)?));
            }
        }
        let mut found = RoaringTreemap::new();
        for (segment, offsets) in reads.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            found |= segment.find(pattern, offsets)?;
        }
        if let Some(common) = &common {
            found &= common;
        }
        common = Some(found);
    }
    Ok(common.unwrap_or_default())
}

/// Converts a bitmap run by run.
fn message_set(ids: &RoaringTreemap) -> MessageSet {
    let mut ranges = Vec::new();
    for (high, bitmap) in ids.bitmaps() {
        let id = |low: u32| (u64::from(high) << 32) | u64::from(low);
        let mut runs = bitmap.iter();
        while let Some(run) = runs.next_range() {
            ranges.push((id(*run.start()), id(*run.end())));
        }
    }
    MessageSet::from_ranges(ranges)
}

/// Returns `None` if the message may have documents that are not extracted.
fn texts(index: &AccountIndex, id: u64) -> io::Result<Option<AttachmentTexts>> {
    let [words, attachments] = &index.segments;
    if let Some(segment) = attachments.iter().find(|one| one.live.contains(id)) {
        return segment.texts(id).map(Some);
    }
    let has_none =
        words.iter().any(|one| one.live.contains(id) && !one.with_binary_parts.contains(id));
    Ok((has_none || !index.is_wanted(Content::Attachments)).then(Vec::new))
}
