//! SEARCH, SORT and THREAD (RFC 9051 §6.4.4; RFC 3501 §6.4.4 for the keys about `\Recent`; RFC 5032, RFC 7162, RFC 8474, RFC 8514;
//! RFC 5256 and RFC 5957).

use std::{fmt, num::NonZeroU32, ops::Range};

pub use mailrook_search::{SortCriterion, SortField};
use mailrook_types::{Keyword, ModSeq, SystemFlags};

use super::{Date, SequenceSet};

/// `SEARCH` and `UID SEARCH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchCommand {
    /// True if the response contains UIDs. Each set inside `key` specifies its own number type.
    pub by_uid: bool,
    /// Result options; `None` if there was no `RETURN`.
    pub returns: Option<SearchReturnOptions>,
    /// Search key that messages must match.
    pub key: SearchKey,
}

/// `SORT` and `UID SORT` (RFC 5256 §3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortCommand {
    /// Search whose result is sorted.
    pub search: SearchCommand,
    /// Sort criteria, each field at most once; at least one.
    pub criteria: Vec<SortCriterion>,
}

/// `THREAD` and `UID THREAD` (RFC 5256 §3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThreadCommand {
    /// Search whose result is threaded; it has no result options.
    pub search: SearchCommand,
    /// Threading algorithm.
    pub algorithm: ThreadAlgorithm,
}

/// Algorithm that groups messages into threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadAlgorithm {
    /// `ORDEREDSUBJECT`: by subject.
    OrderedSubject,
    /// `REFERENCES`: by the `References` and `In-Reply-To` fields.
    References,
}

/// Result options of SEARCH (RFC 9051 §6.4.4, RFC 9394) and SORT (RFC 5267 §3.1). An empty list is
/// parsed as `all`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SearchReturnOptions {
    /// `MIN`
    pub min: bool,
    /// `MAX`
    pub max: bool,
    /// `ALL`
    pub all: bool,
    /// `COUNT`
    pub count: bool,
    /// `PARTIAL`: a range of the result; never with `all`.
    pub partial: Option<ResultRange>,
    /// `SAVE`: keep the result as `$`.
    pub save: bool,
}

impl SearchReturnOptions {
    /// True if the search produces no untagged response, as with `SAVE` alone (RFC 9051 §6.4.4).
    pub fn has_no_response(&self) -> bool {
        !(self.min || self.max || self.all || self.count || self.partial.is_some())
    }
}

/// Range of positions in a result (RFC 9394 §3.1): `1:500` selects the first 500, `-1:-100` the
/// last 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResultRange {
    /// First bound, counted from 1.
    pub start: NonZeroU32,
    /// Second bound, which may be lower than the first.
    pub end: NonZeroU32,
    /// True if both bounds count backwards from the last result.
    pub from_last: bool,
}

impl ResultRange {
    /// Minimum length of a result that contains the whole range.
    pub fn required_len(self) -> u32 {
        self.start.max(self.end).get()
    }

    /// Zero-based index range in a result of length `len`, clamped to that length.
    pub fn indices(self, len: usize) -> Range<usize> {
        let place = |number: NonZeroU32| usize::try_from(number.get()).unwrap_or(usize::MAX);
        let near = (place(self.start.min(self.end)) - 1).min(len);
        let far = place(self.start.max(self.end)).min(len);
        match self.from_last {
            true => len - far..len - near,
            false => near..far,
        }
    }
}

impl fmt::Display for ResultRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.from_last { "-" } else { "" };
        write!(f, "{sign}{}:{sign}{}", self.start, self.end)
    }
}

/// Search key. Strings are UTF-8, whatever charset the client used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchKey {
    /// `ALL`
    All,
    /// Sequence of keys, optionally in parentheses, that must all match. Never empty.
    And(Vec<SearchKey>),
    /// `OR`, with nested ORs flattened: at least one key must match. Has two or more keys, none of
    /// them an `Or`.
    Or(Vec<SearchKey>),
    /// `NOT`
    Not(Box<SearchKey>),
    /// A set of sequence numbers, or `$`.
    Sequence(SequenceSet),
    /// `UID`
    Uid(SequenceSet),
    /// `ANSWERED`, `DELETED`, `DRAFT`, `FLAGGED`, `SEEN`: one flag that is set.
    Flag(SystemFlags),
    /// `UNANSWERED`, …: one flag that is not set.
    NotFlag(SystemFlags),
    /// `KEYWORD`
    Keyword(Keyword),
    /// `UNKEYWORD`
    NotKeyword(Keyword),
    /// `RECENT`
    Recent,
    /// `NEW`: recent and not seen.
    New,
    /// `OLD`: not recent.
    Old,
    /// `FROM`
    From(String),
    /// `TO`
    To(String),
    /// `CC`
    Cc(String),
    /// `BCC`
    Bcc(String),
    /// `SUBJECT`
    Subject(String),
    /// `BODY`
    Body(String),
    /// `TEXT`
    Text(String),
    /// `HEADER`: field name and substring. An empty substring matches any message that has the
    /// field.
    Header(String, String),
    /// `BEFORE`: the internal date is earlier than this day.
    Before(Date),
    /// `ON`
    On(Date),
    /// `SINCE`: the internal date is this day or later.
    Since(Date),
    /// `SENTBEFORE`: like `BEFORE`, but compares the Date field.
    SentBefore(Date),
    /// `SENTON`
    SentOn(Date),
    /// `SENTSINCE`
    SentSince(Date),
    /// `SAVEDBEFORE` (RFC 8514 §4.3): like `BEFORE`, but compares the date on which the message was
    /// added to its mailbox.
    SavedBefore(Date),
    /// `SAVEDON`
    SavedOn(Date),
    /// `SAVEDSINCE`
    SavedSince(Date),
    /// `LARGER`: more bytes than this.
    Larger(u64),
    /// `SMALLER`
    Smaller(u64),
    /// `OLDER` (RFC 5032): the internal date is this many seconds ago or more.
    Older(u32),
    /// `YOUNGER`: the internal date is this many seconds ago or less.
    Younger(u32),
    /// `MODSEQ` (RFC 7162 §3.1.5): the message's MODSEQ is at least this value. The entry name is
    /// validated and ignored: Mailrook keeps one MODSEQ for all of a message's flags, which the RFC
    /// permits.
    ModSeq(ModSeq),
    /// `EMAILID` (RFC 8474 §7)
    EmailId(String),
    /// `THREADID`
    ThreadId(String),
}

impl SearchCommand {
    /// True if the command or its response uses sequence numbers, in which case no expunge may be
    /// reported while it runs (RFC 9051 §7.5.1, RFC 7162 §3.2.10.2).
    pub fn uses_sequence_numbers(&self) -> bool {
        !self.by_uid || self.key.uses_sequence_numbers()
    }
}

impl SearchKey {
    /// True if this key or one nested in it matches `wanted`. The parser's depth limit bounds the
    /// recursion.
    pub fn any(&self, wanted: &impl Fn(&SearchKey) -> bool) -> bool {
        wanted(self)
            || match self {
                SearchKey::And(keys) | SearchKey::Or(keys) => {
                    keys.iter().any(|key| key.any(wanted))
                }
                SearchKey::Not(key) => key.any(wanted),
                _ => false,
            }
    }

    /// True if sequence numbers are used, whose meaning an EXPUNGE would change.
    pub fn uses_sequence_numbers(&self) -> bool {
        self.any(&|key| matches!(key, SearchKey::Sequence(SequenceSet::Ranges(_))))
    }

    /// True if `MODSEQ` is used: the response must then contain the highest MODSEQ (RFC 7162
    /// §3.1.5).
    pub fn uses_mod_seq(&self) -> bool {
        self.any(&|key| matches!(key, SearchKey::ModSeq(_)))
    }
}
