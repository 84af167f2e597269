//! Table layout of a model, and its cost.
//!
//! | key, after scheme and scope | value |
//! |---|---|
//! | `r` | [`ModelRoot`]: the current snapshot, and the journal position that it covers |
//! | `j` number | [`JournalEntry`]; empty once it is in a snapshot |
//! | `p` snapshot, page | page of a snapshot: sorted tokens with their counts |
//! | `x` snapshot, page | page of a snapshot's [`Sample`]s, oldest first |
//! | `m` digest | [`TrainedMessage`] |
//! | `f` | compaction lock |
//! | `t` kind, reset count, period | a user's contributions to the site model ([`user_limit`](crate::user_limit)) |
//! | `s` label | number of a user's messages that [`seeding`](crate::seeding) has trained |
//!
//! *Size.* In a page, a token is stored as a delta from the previous token plus two counts: 5 bytes
//! in a snapshot of a million tokens, or 5 MB in 110 pages. In the journal a token also takes 5
//! bytes: 1 KB for a typical message of 150 to 200 tokens, written twice (site and user), plus 60
//! bytes per record.
//!
//! Samples double both sizes. In the root and in journal entries they are a *trailer*, which
//! releases up to 0.3.0 ignore. A snapshot written by such a release has only the counts.
//!
//! *Cost.* Training a message takes two writes per model: the record and the journal entry. A new
//! snapshot is written when the journal reaches the snapshot's size, or after
//! [`ModelScope::journal_entries_max`] entries: at worst 10 MB per 1,000 trainings, or 10 KB each.
//! Refreshing an up-to-date copy reads two rows.
//!
//! *Expiry.* Every row expires after [`RETENTION`], and rows in use are rewritten long before that.
//! Models of deleted accounts and leftovers of crashed processes therefore need no cleanup.

use std::time::Duration;

use mailrook_filter_tokens::{TOKEN_SCHEME_VERSION, TokenHash};
use mailrook_shared_state::{Change, Codec, DecodeError, Swap, Table, table_ids::BAYES};
use mailrook_store_api::StoreError;
use mailrook_types::{BlobHash, Timestamp, TrainingLabel};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    counts::{CountsDelta, ModelCounts, TokenCount},
    samples::Sample,
    scope::ModelScope,
};

/// Retention period of a model's rows, long enough to preserve the model of a user who is inactive
/// for a year.
pub(crate) const RETENTION: Duration = Duration::from_secs(400 * 24 * 3600);

/// Age at which the snapshot of a model in use is rewritten, half of the retention.
pub(crate) const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(200 * 24 * 3600);

/// Time for which a trained message is remembered, so that it can be relabelled and is not counted
/// twice.
pub(crate) const RECORD_RETENTION: Duration = Duration::from_secs(90 * 24 * 3600);

/// Time for which a compacted journal entry remains as a tombstone, so that a lagging process does
/// not mistake its number for a free one.
const COMPACTED_ENTRY_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Expiry of the compaction lock. Compacting a million tokens takes a few seconds.
const COMPACTION_TIME_MAX: Duration = Duration::from_secs(600);

/// Tokens per page: about 50 KB, so that several pages fit in one command and table slots stay
/// movable.
pub(crate) const PAGE_TOKENS: usize = 8_000;

pub(crate) const ROOTS: Table<ModelRoot> = Table::new(BAYES, Codec::new(encode_root, decode_root));
/// Encoded [`JournalEntry`] values, and empty tombstones. An entry is decoded only when it is
/// applied, so that a reset of the model gets past a damaged one.
pub(crate) const JOURNAL: Table<Vec<u8>> = Table::new(BAYES, Codec::BYTES);
pub(crate) const PAGES: Table<Page> = Table::new(BAYES, Codec::new(encode, decode));
pub(crate) const SAMPLE_PAGES: Table<Vec<Sample>> = Table::new(BAYES, Codec::new(encode, decode));
pub(crate) const RECORDS: Table<TrainedMessage> = Table::new(BAYES, Codec::new(encode, decode));
pub(crate) const USER_COUNTERS: Table<i64> = Table::new(BAYES, Codec::COUNTER);
const LOCKS: Table<Vec<u8>> = Table::new(BAYES, Codec::BYTES);

/// Page of a snapshot: for each token, its distance from the previous one, and its spam and ham
/// counts.
type Page = Vec<(u64, i16, i16)>;

/// Root row of a model, which identifies and describes its current snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ModelRoot {
    /// Random ID of the snapshot.
    pub(crate) snapshot: u64,
    /// Number of pages in the snapshot.
    pub(crate) pages: u32,
    /// Number of tokens in the snapshot.
    pub(crate) tokens: u32,
    /// Spam and ham message counts of the snapshot.
    pub(crate) messages: (i32, i32),
    /// Journal entries below this number are in the snapshot.
    pub(crate) compacted_until: u64,
    /// Number of changes that bypassed the journal: halvings of all counts, and model resets. While
    /// it is unchanged, a cached model that follows the journal need not read the snapshot.
    pub(crate) rewrite_count: u32,
    /// Number of model resets. Records of trained messages with a different value are ignored.
    pub(crate) reset_count: u32,
    /// Time of the snapshot.
    pub(crate) made: Timestamp,
    /// Samples of the snapshot; stored as a trailer.
    #[serde(skip)]
    pub(crate) samples: SnapshotSamples,
}

/// Description of a snapshot's samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotSamples {
    pub(crate) pages: u32,
    /// Numbers of evicted spam and ham samples.
    pub(crate) evicted: (u32, u32),
}

/// Journal entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JournalEntry {
    /// Random ID, by which the writer recognises the entry after a lost reply.
    pub(crate) id: u64,
    /// Delta to apply to the token counts.
    pub(crate) change: CountsDelta,
    /// Changes to the samples; stored as a trailer.
    #[serde(skip)]
    pub(crate) samples: Vec<Sample>,
}

/// Record of a trained message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrainedMessage {
    /// See [`ModelRoot::reset_count`].
    pub(crate) reset_count: u32,
    /// `None` if the label was removed.
    pub(crate) label: Option<TrainingLabel>,
    /// Random ID, as in [`JournalEntry`].
    pub(crate) id: u64,
}

impl ModelScope {
    fn key(self, kind: u8, rest: &[u8]) -> Vec<u8> {
        let mut key = vec![TOKEN_SCHEME_VERSION];
        match self {
            ModelScope::Site => key.push(0),
            ModelScope::User(account) => {
                key.push(1);
                key.extend(account.0.to_be_bytes());
            }
        }
        key.push(kind);
        key.extend(rest);
        key
    }

    pub(crate) fn root_key(self) -> Vec<u8> {
        self.key(b'r', &[])
    }

    pub(crate) fn journal_key(self, number: u64) -> Vec<u8> {
        self.key(b'j', &number.to_be_bytes())
    }

    pub(crate) fn page_key(self, base: u64, page: u32) -> Vec<u8> {
        self.key(b'p', &[&base.to_be_bytes()[..], &page.to_be_bytes()].concat())
    }

    pub(crate) fn sample_page_key(self, base: u64, page: u32) -> Vec<u8> {
        self.key(b'x', &[&base.to_be_bytes()[..], &page.to_be_bytes()].concat())
    }

    /// Returns the key of a trained message's record. Half the digest suffices, because an attacker
    /// gains nothing from a collision between two of their own messages.
    pub(crate) fn record_key(self, message: BlobHash) -> Vec<u8> {
        self.key(b'm', &message.0[..16])
    }

    /// Returns the key of a counter of one user's contributions to the site model. `of` identifies
    /// the counter.
    pub(crate) fn user_limit_key(self, of: &[u8]) -> Vec<u8> {
        self.key(b't', of)
    }

    /// Returns the key of the counter of messages that seeding has trained.
    pub(crate) fn seeded_key(self, label: TrainingLabel) -> Vec<u8> {
        match label {
            TrainingLabel::Junk => self.key(b's', b"j"),
            TrainingLabel::Good => self.key(b's', b"g"),
        }
    }

    fn compaction_lock_key(self) -> Vec<u8> {
        self.key(b'f', &[])
    }

    /// Writes a journal entry if its number is free.
    pub(crate) fn put_entry(self, number: u64, entry: &JournalEntry) -> Change<Swap> {
        let key = self.journal_key(number);
        JOURNAL.compare_and_put(&key, None, &encode_entry(entry), expiry(RETENTION))
    }

    /// Replaces a compacted journal entry with a tombstone.
    pub(crate) fn clear_entry(self, number: u64) -> Change<()> {
        let expires = expiry(COMPACTED_ENTRY_RETENTION);
        JOURNAL.put(&self.journal_key(number), &Vec::new(), expires)
    }

    /// Writes a page of a snapshot.
    pub(crate) fn put_page(
        self,
        base: u64,
        page: u32,
        tokens: &[(TokenHash, TokenCount)],
    ) -> Change<()> {
        let key = self.page_key(base, page);
        PAGES.put(&key, &to_page(tokens), expiry(RETENTION))
    }

    /// Deletes a page of a snapshot.
    pub(crate) fn delete_page(self, base: u64, page: u32) -> Change<()> {
        PAGES.delete(&self.page_key(base, page))
    }

    /// Replaces the model's root row if it still equals `expected`.
    pub(crate) fn put_root(self, expected: Option<Vec<u8>>, root: &ModelRoot) -> Change<Swap> {
        ROOTS.compare_and_put(&self.root_key(), expected, root, expiry(RETENTION))
    }

    /// Replaces a message's record if it is still `expected`.
    pub(crate) fn put_record(
        self,
        message: BlobHash,
        expected: Option<Vec<u8>>,
        record: &TrainedMessage,
    ) -> Change<Swap> {
        let key = self.record_key(message);
        RECORDS.compare_and_put(&key, expected, record, expiry(RECORD_RETENTION))
    }

    /// Takes the compaction lock if it is free.
    pub(crate) fn lock_compaction(self) -> Change<Swap> {
        let key = self.compaction_lock_key();
        LOCKS.compare_and_put(&key, None, &vec![1], expiry(COMPACTION_TIME_MAX))
    }

    /// Releases the compaction lock.
    pub(crate) fn unlock_compaction(self) -> Change<()> {
        LOCKS.delete(&self.compaction_lock_key())
    }
}

/// Returns the expiry time of a row that is written now.
pub(crate) fn expiry(retention: Duration) -> Option<Timestamp> {
    Some(Timestamp::now().saturating_add(retention))
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data always serialises")
}

/// Decodes a value of the table. Unlike [`Codec::POSTCARD`], ignores trailing bytes.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::from_bytes(bytes).map_err(|_| DecodeError::Invalid("row of the Bayes model"))
}

pub(crate) fn encode_root(root: &ModelRoot) -> Vec<u8> {
    encode(&(root, &root.samples))
}

pub(crate) fn decode_root(bytes: &[u8]) -> Result<ModelRoot, DecodeError> {
    let (root, samples) = decode_with_trailer::<ModelRoot, _>(bytes)?;
    Ok(ModelRoot { samples, ..root })
}

pub(crate) fn encode_entry(entry: &JournalEntry) -> Vec<u8> {
    encode(&(entry, &entry.samples))
}

pub(crate) fn decode_entry(bytes: &[u8]) -> Result<JournalEntry, DecodeError> {
    let (entry, samples) = decode_with_trailer::<JournalEntry, _>(bytes)?;
    Ok(JournalEntry { samples, ..entry })
}

/// Decodes a value and its trailer, which may be absent.
fn decode_with_trailer<T: DeserializeOwned, U: DeserializeOwned + Default>(
    bytes: &[u8],
) -> Result<(T, U), DecodeError> {
    match postcard::take_from_bytes::<T>(bytes) {
        Ok((value, [])) => Ok((value, U::default())),
        Ok((value, trailer)) => Ok((value, decode(trailer)?)),
        Err(_) => Err(DecodeError::Invalid("row of the Bayes model")),
    }
}

fn to_page(tokens: &[(TokenHash, TokenCount)]) -> Page {
    let mut last = 0;
    let distance = |(token, count): &(TokenHash, TokenCount)| {
        let number = token.number();
        let distance = number - last;
        last = number;
        (distance, count.junk, count.good)
    };
    tokens.iter().map(distance).collect()
}

/// Adds the tokens of a page to `counts`.
pub(crate) fn load_page(page: Page, counts: &mut ModelCounts) -> Result<(), StoreError> {
    let mut number = 0_u64;
    for (distance, junk, good) in page {
        number = number.saturating_add(distance);
        let token = TokenHash::from_number(number);
        let token = token.ok_or(DecodeError::Invalid("token in the Bayes model"))?;
        counts.insert(token, TokenCount { junk, good });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::AccountId;

    use super::*;

    #[test]
    fn samples_are_a_trailer_that_older_releases_ignore() {
        let old = JournalEntry { id: 9, change: CountsDelta::default(), samples: Vec::new() };
        let sample = Sample {
            id: [3; 16],
            label: Some(TrainingLabel::Junk),
            is_guess: false,
            contributor: Some(AccountId(7)),
            tokens: [TokenHash::from_number(5).unwrap()].into(),
        };
        let new = JournalEntry { samples: vec![sample], ..old.clone() };
        let bytes =
            [&[9_u8, 0, 0, 0, 1][..], &[3; 16], &[1, 0, 0, 1, 7, 1, 0, 0, 0, 0, 5]].concat();
        assert_eq!(encode_entry(&new), bytes);
        assert_eq!(decode_entry(&bytes).unwrap(), new);
        assert_eq!(decode_entry(&bytes[..4]).unwrap(), old);
        assert_eq!(decode::<JournalEntry>(&bytes).unwrap(), old);

        let old = ModelRoot::default();
        let samples = SnapshotSamples { pages: 1, evicted: (2, 3) };
        let bytes = [0_u8, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3];
        assert_eq!(encode_root(&ModelRoot { samples, ..old }), bytes);
        assert_eq!(decode_root(&bytes).unwrap().samples, samples);
        assert_eq!(decode_root(&bytes[..9]).unwrap(), old);
        assert_eq!(decode::<ModelRoot>(&bytes).unwrap(), old);
    }
}
