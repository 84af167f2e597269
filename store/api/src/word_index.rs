//! Lookups in the word index that each replica keeps on disk. Requests and replies are sent between
//! nodes, so variants are only appended.

use futures::future::BoxFuture;
use mailrook_search_text::Keyword;
use mailrook_types::{AccountId, BlobHash, MessageId, ShardId};
use serde::{Deserialize, Serialize};

/// Text of a message's documents, each with its section number (RFC 9051 §6.4.5).
pub type AttachmentTexts = Vec<(Vec<u32>, String)>;

/// Word index of this node's replicas.
pub trait LocalWordIndex: Send + Sync + 'static {
    /// Answers a request; `None` if this node cannot.
    fn answer(
        &self,
        shard: ShardId,
        account: AccountId,
        request: WordRequest,
    ) -> BoxFuture<'_, Option<WordReply>>;
}

/// Request to the word index of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WordRequest {
    /// Looks up keywords. Answered by [`WordReply::Matches`].
    Find {
        /// Keywords, each of which gets its own result.
        keywords: Vec<Keyword>,
        /// Newest message that the caller knows.
        newest: MessageId,
        /// True to index the account's backlog first, for a limited time.
        catches_up: bool,
    },
    /// Reads the extracted text of a message. Answered by [`WordReply::Texts`].
    Texts(MessageId),
    /// Reads the extracted text of messages with these bodies, for another replica's index. A node
    /// that extracts answers with [`WordReply::Extracted`].
    Extracted(Vec<(MessageId, BlobHash)>),
}

/// Reply to a [`WordRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WordReply {
    /// Result of a lookup.
    Matches(WordMatches),
    /// Extracted text of a message.
    Texts(AttachmentTexts),
    /// Text of the first requested messages, or `None` for each that is not extracted. The list is
    /// empty if the index cannot be read now.
    Extracted(Vec<Option<AttachmentTexts>>),
}

/// Result of a lookup, regardless of mailboxes and rights. The default decides nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WordMatches {
    /// Messages whose own text is indexed.
    pub indexed: MessageSet,
    /// Indexed messages whose documents are not extracted yet.
    pub unextracted: MessageSet,
    /// True if documents are searched.
    pub extracts: bool,
    /// Approximate number of messages that await indexing or extraction.
    pub backlog: u64,
    /// Matches of each keyword, in the order of the request.
    pub keywords: Vec<KeywordMatches>,
}

/// Messages that have the words of one keyword.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeywordMatches {
    /// Messages that match.
    pub certain: MessageSet,
    /// Messages that match if their words are in the right order.
    pub possible: MessageSet,
}

impl WordMatches {
    /// Returns whether a message matches the keyword at this position of the request; `None` if
    /// only its text can tell.
    pub fn decide(&self, keyword: usize, message: MessageId) -> Option<bool> {
        let matches = self.keywords.get(keyword)?;
        if matches.certain.contains(message) {
            return Some(true);
        }
        (self.indexed.contains(message) && !matches.possible.contains(message)).then_some(false)
    }

    /// Returns the messages that may match some keyword, now or after extraction.
    pub fn candidates(&self) -> MessageSet {
        let (mut ranges, mut next) = (self.unextracted.0.clone(), 0_u64);
        for &(first, last) in &self.indexed.0 {
            if next < first {
                ranges.push((next, first - 1));
            }
            next = last.saturating_add(1);
        }
        ranges.push((next, u64::MAX));
        for keyword in &self.keywords {
            ranges.extend_from_slice(&keyword.certain.0);
            ranges.extend_from_slice(&keyword.possible.0);
        }
        MessageSet::from_ranges(ranges)
    }

    /// True if the message may have documents that neither the index nor a scan can search yet.
    pub fn awaits_extraction(&self, message: MessageId) -> bool {
        self.extracts && (!self.indexed.contains(message) || self.unextracted.contains(message))
    }
}

/// Set of messages, as ascending inclusive ranges of IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageSet(Vec<(u64, u64)>);

impl MessageSet {
    /// Collects IDs, which must ascend.
    pub fn from_ascending(ids: impl IntoIterator<Item = u64>) -> MessageSet {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for id in ids {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == id => *last = id,
                _ => ranges.push((id, id)),
            }
        }
        MessageSet(ranges)
    }

    /// Unites inclusive ranges of IDs.
    pub fn from_ranges(mut ranges: Vec<(u64, u64)>) -> MessageSet {
        ranges.sort();
        ranges.dedup_by(|next, run| {
            let joins = next.0 <= run.1.saturating_add(1);
            if joins {
                run.1 = run.1.max(next.1);
            }
            joins
        });
        MessageSet(ranges)
    }

    /// Inclusive ranges of IDs, ascending and disjoint.
    pub fn ranges(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// True if the set has the message.
    pub fn contains(&self, message: MessageId) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < message.0);
        self.0.get(at).is_some_and(|(first, _)| *first <= message.0)
    }
}
