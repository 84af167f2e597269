//! The strings of `BODY` and `TEXT` as quoted phrases of the word index, whose matches add to those
//! of the scan. [RFC 9051 §6.4.4] allows such flexible matching for these two keys only.
//!
//! The index is asked once per command. A message that it does not cover matches no phrase.
//!
//! [RFC 9051 §6.4.4]: https://www.rfc-editor.org/rfc/rfc9051#section-6.4.4

use std::{collections::BTreeSet, sync::Arc};

use mailrook_message_scan::with_searched_text;
use mailrook_search::MatchResult;
use mailrook_search_text::{Fields, Keyword, KeywordMatcher, SearchedText};
use mailrook_store_api::{
    KeywordMatches, Mailstore, MailstoreCalls, MessageSet, StoreError,
    shard::{EmailDetail, MessageDetail, shard_query},
};
use mailrook_types::{AccountId, BodyPart, MailboxId, MessageId, UidSet};

use crate::session::SelectedMailbox;

/// Maximum number of different phrases per command, as in a JMAP filter. Further strings are only
/// scanned for.
const PHRASES_MAX: usize = 64;

/// Maximum number of hits in the account that are located by their IDs. With more, the search reads
/// the mailbox's index entries.
const LOCATED_MAX: usize = if cfg!(test) { 8 } else { 1_024 };

/// Number of messages that are verified at a time. Their reads share a round trip to another node.
pub(super) const VERIFIED_PAGE: usize = if cfg!(test) { 3 } else { 64 };

/// Pairs of a message and the number of a phrase.
pub(super) type PhraseTests = BTreeSet<(MessageId, usize)>;

/// Different phrases of a search.
#[derive(Default)]
pub(super) struct Phrases {
    keywords: Vec<Keyword>,
    matchers: Vec<Arc<KeywordMatcher>>,
}

/// Reply of the word index for the whole account, which has mailboxes that the user cannot read.
#[derive(Default)]
pub(super) struct PhraseHits {
    by_phrase: Vec<KeywordMatches>,
    /// Messages that match any phrase, or may.
    all: MessageSet,
}

impl Phrases {
    /// Adds a search string, and returns its number; `None` if it has no word or symbol, or exceeds
    /// a limit.
    pub(super) fn add(&mut self, text: &str, fields: Fields) -> Option<usize> {
        let keyword = Keyword { fields, text: text.trim().to_owned(), is_quoted: true };
        if let Some(known) = self.keywords.iter().position(|known| *known == keyword) {
            return Some(known);
        }
        if self.keywords.len() >= PHRASES_MAX || text.len() > Keyword::SEARCH_BYTES_MAX {
            return None;
        }
        let matcher = KeywordMatcher::new(&keyword);
        if matcher.sufficient().is_empty() && matcher.necessary().is_empty() {
            return None;
        }
        self.keywords.push(keyword);
        self.matchers.push(Arc::new(matcher));
        Some(self.keywords.len() - 1)
    }

    /// Asks the word index of the mailbox's owner.
    pub(super) async fn look_up(
        &self,
        store: &dyn Mailstore,
        selected: &SelectedMailbox,
    ) -> Result<PhraseHits, StoreError> {
        let Some(last) = selected.sequence_map.last().filter(|_| !self.keywords.is_empty()) else {
            return Ok(PhraseHits::default());
        };
        // A replica that lags waits for the mailbox's last message.
        let (account, uids) = (selected.account, UidSet::from_range(last..=last));
        let entries = store.index(account, selected.id, uids, 1).await?.unwrap_or_default();
        let newest = entries.first().map_or(MessageId(0), |entry| entry.message);
        let by_phrase = store.find_words(account, newest, self.keywords.clone()).await.keywords;
        let sets = by_phrase.iter().flat_map(|hits| [&hits.certain, &hits.possible]);
        let all = MessageSet::from_ranges(sets.flat_map(MessageSet::ranges).copied().collect());
        Ok(PhraseHits { by_phrase, all })
    }

    /// Reads a message, and returns those of its `open` tests that hold.
    pub(super) async fn verify(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        (message, stored): (MessageId, MessageDetail),
        open: &PhraseTests,
    ) -> Result<PhraseTests, StoreError> {
        let MessageDetail { hash, body_size, prefix, detail, .. } = stored;
        let email = (message, Some(EmailDetail { hash, body_size, prefix, detail }));
        let own = open.range((message, 0)..(message, PHRASES_MAX));
        let mut pairs: PhraseTests = own.copied().collect();
        let matchers = self.matchers.clone();
        let test = move |text: &SearchedText, _: &BodyPart| {
            pairs.retain(|(_, phrase)| matchers[*phrase].matches(text));
            pairs
        };
        match with_searched_text(store, account, email, true, test).await {
            Ok(found) => Ok(found.map(|(pairs, _)| pairs).unwrap_or_default()),
            // The scan reports the damage if it needs the message too.
            Err(StoreError::Damaged(_)) => Ok(PhraseTests::new()),
            Err(error) => Err(error),
        }
    }
}

impl PhraseHits {
    /// Tests a message. The result is unknown if it has the words, but perhaps in another order.
    pub(super) fn test(&self, phrase: usize, message: MessageId) -> MatchResult {
        match self.by_phrase.get(phrase) {
            Some(hits) if hits.certain.contains(message) => MatchResult::Yes,
            Some(hits) if hits.possible.contains(message) => MatchResult::Unknown,
            _ => MatchResult::No,
        }
    }

    /// True if the message may match a phrase, whatever its signature says.
    pub(super) fn contains(&self, message: MessageId) -> bool {
        self.all.contains(message)
    }

    /// Returns the UIDs of the hits in a mailbox; `None` if there are too many hits, or if the
    /// account has no email index, which is not built for this.
    pub(super) async fn locate(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        mailbox: MailboxId,
    ) -> Result<Option<UidSet>, StoreError> {
        let ids = self.all.ranges().iter().flat_map(|(first, last)| *first..=*last);
        let ids: Vec<MessageId> = ids.take(LOCATED_MAX + 1).map(MessageId).collect();
        if ids.len() > LOCATED_MAX {
            return Ok(None);
        }
        if let Some(first) = ids.first() {
            let probe = shard_query::emails(account, vec![*first], false);
            if store.read_account(account, probe).await?.is_err() {
                return Ok(None);
            }
        }
        let emails = store.emails(account, ids, false).await?.unwrap_or_default();
        let copies = emails.iter().flat_map(|email| &email.locations);
        Ok(Some(copies.filter(|copy| copy.mailbox == mailbox).map(|copy| copy.uid).collect()))
    }
}
