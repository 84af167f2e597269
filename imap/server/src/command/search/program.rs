//! Search keys compiled into tests that can be run on many messages.
//!
//! For each message, every test result starts out unknown. Tests run in groups, cheapest first, and
//! the AND/OR/NOT tree is re-evaluated after each group, which often makes the remaining tests
//! unnecessary.

use mailrook_imap_proto::command::{Date, SearchKey, SequenceSet};
use mailrook_message_scan::ScanQuery;
use mailrook_search::{EnvelopeField, MatchResult, MessageMatcher, TextQuery};
use mailrook_search_text::Fields;
use mailrook_store_api::{ParsedMessageDetail, shard::MessageIndexEntry};
use mailrook_types::{Keyword, ModSeq, SystemFlags, Timestamp, UidSet};

use super::{
    bounds::SearchBounds,
    phrases::{PhraseHits, Phrases},
};
use crate::session::SelectedMailbox;

/// Maximum number of sequence sets in the top-level AND that are intersected with the mailbox
/// before the scan. Each costs a pass over all ranges; clients send one or two.
const RESTRICTIONS_MAX: usize = 4;

/// Number of seconds in a day.
const DAY: i64 = 86_400;

/// Result of one search test for one message.
pub(super) type TestResult = MatchResult;

/// Compiled search.
pub(super) struct SearchProgram {
    root: SearchNode,
    tests: Vec<SearchTest>,
    /// Results of the tests that [`SearchBounds::apply_flags`] decides.
    flags: Vec<(usize, TestResult)>,
    /// Saved search result, for `$` in the search.
    saved: UidSet,
    /// Recent messages of the session.
    recent: UidSet,
    /// Strings to look up in the word index.
    pub(super) phrases: Phrases,
}

enum SearchNode {
    Constant(bool),
    /// Index in [`SearchProgram::tests`].
    Test(usize),
    Not(Box<SearchNode>),
    All(Vec<SearchNode>),
    Any(Vec<SearchNode>),
}

/// Search test, classified by the data that it needs, cheapest first.
pub(super) enum SearchTest {
    Index(IndexTest),
    /// Compares the day of the Date field, in the sender's time zone.
    Sent(DayTest),
    Text(Box<MessageMatcher>),
    /// Number of one of the [`Phrases`]. It is always an alternative to a text test.
    Phrase(usize),
}

/// Test that can be evaluated from an index entry.
pub(super) enum IndexTest {
    Uids(UidSet),
    Numbers(UidSet),
    Saved,
    Recent,
    Flag(SystemFlags),
    Keyword(Keyword),
    Received(DayTest),
    /// Compares the day on which the message was added to the mailbox.
    SavedDay(DayTest),
    Larger(u64),
    Smaller(u64),
    NotAfter(Timestamp),
    NotBefore(Timestamp),
    ModSeq(ModSeq),
    EmailId(String),
}

/// Comparison of days, counted from 1970-01-01.
pub(super) enum DayTest {
    Before(i64),
    On(i64),
    Since(i64),
}

impl DayTest {
    pub(super) fn holds(&self, day: i64) -> bool {
        match self {
            DayTest::Before(limit) => day < *limit,
            DayTest::On(wanted) => day == *wanted,
            DayTest::Since(first) => day >= *first,
        }
    }
}

impl SearchProgram {
    /// Compiles a search, and returns the bounds of the messages that it has to examine.
    /// As in Dovecot, a sequence number beyond the end of the mailbox matches nothing.
    pub(super) fn new(
        key: &SearchKey,
        selected: &SelectedMailbox,
        now: Timestamp,
        searches_visible_text: bool,
    ) -> (SearchBounds, SearchProgram) {
        let (tests, phrases) = Default::default();
        let mut compiler = Compiler { selected, now, searches_visible_text, tests, phrases };
        let mut bounds = SearchBounds::default();
        let mut flags = Vec::new();
        let outermost = outermost_keys(key);
        let mut restrictions = 0;
        let mut nodes = Vec::with_capacity(outermost.len());
        for key in outermost {
            match key {
                SearchKey::Sequence(set) | SearchKey::Uid(set)
                    if restrictions < RESTRICTIONS_MAX =>
                {
                    let by_uid = matches!(key, SearchKey::Uid(_));
                    bounds.add_uids(selected.resolve_existing(set, by_uid));
                    restrictions += 1;
                }
                SearchKey::Recent | SearchKey::New if restrictions < RESTRICTIONS_MAX => {
                    bounds.add_uids(selected.sequence_map.intersection(&selected.recent.uids));
                    restrictions += 1;
                    nodes.push(compiler.node(key));
                }
                other => {
                    let test = compiler.tests.len();
                    nodes.push(compiler.node(other));
                    if let Some(is_set) = bounds.add_key(other, now) {
                        flags.push((test, is_set.into()));
                    }
                }
            }
        }
        let root = compiler.all(nodes);
        let program = SearchProgram {
            root,
            tests: compiler.tests,
            flags,
            saved: selected.saved_search.clone(),
            recent: selected.recent.uids.clone(),
            phrases: compiler.phrases,
        };
        (bounds, program)
    }

    pub(super) fn tests(&self) -> impl Iterator<Item = (usize, &SearchTest)> {
        self.tests.iter().enumerate()
    }

    /// Query for the search index; `None` if the index cannot exclude any message. It does not hold
    /// for the [`PhraseHits`].
    pub(super) fn text_query(&self) -> Option<TextQuery<'_>> {
        text_query(&self.root, &self.tests)
    }

    /// Returns the results known before any message is read: the flag tests, if the candidates were
    /// selected by flags.
    pub(super) fn results(&self, has_applied_flags: bool) -> Box<[TestResult]> {
        let mut results = vec![TestResult::Unknown; self.tests.len()];
        for (test, result) in self.flags.iter().filter(|_| has_applied_flags) {
            results[*test] = *result;
        }
        results.into()
    }

    /// Returns whether the message matches, or `None` if the results so far are inconclusive.
    pub(super) fn decide(&self, results: &[TestResult]) -> Option<bool> {
        decide(&self.root, results)
    }

    /// Runs the tests that need only the index entry, and the reply of the word index.
    pub(super) fn run_index_tests(
        &self,
        entry: &MessageIndexEntry,
        number: u32,
        phrase_hits: &PhraseHits,
        results: &mut [TestResult],
    ) {
        for (test, result) in self.tests.iter().zip(results) {
            match test {
                SearchTest::Index(test) => *result = test.holds(entry, number, self).into(),
                SearchTest::Phrase(phrase) => *result = phrase_hits.test(*phrase, entry.message),
                SearchTest::Sent(_) | SearchTest::Text(_) => {}
            }
        }
    }

    /// Returns the undecided phrase tests of a message: the number of each phrase, and its result.
    pub(super) fn open_phrases<'r>(
        &self,
        results: &'r mut [TestResult],
    ) -> impl Iterator<Item = (usize, &'r mut TestResult)> {
        self.tests.iter().zip(results).filter_map(|(test, result)| match test {
            SearchTest::Phrase(phrase) if *result == TestResult::Unknown => Some((*phrase, result)),
            _ => None,
        })
    }
}

impl ScanQuery for SearchProgram {
    fn text_test(&self, test: usize) -> Option<&MessageMatcher> {
        match &self.tests[test] {
            SearchTest::Text(matcher) => Some(matcher),
            SearchTest::Index(_) | SearchTest::Sent(_) | SearchTest::Phrase(_) => None,
        }
    }

    fn test_detail(&self, test: usize, detail: &ParsedMessageDetail) -> bool {
        match &self.tests[test] {
            SearchTest::Sent(test) => detail.sent.is_some_and(|sent| test.holds(sent.local_day())),
            // The scan runs the text tests, and the others have results already.
            SearchTest::Index(_) | SearchTest::Text(_) | SearchTest::Phrase(_) => false,
        }
    }

    fn decide(&self, _: usize, results: &[TestResult]) -> Option<bool> {
        decide(&self.root, results)
    }

    fn evaluate(
        &self,
        _: usize,
        results: &[TestResult],
        run: &mut dyn FnMut(usize) -> bool,
    ) -> bool {
        evaluate(&self.root, results, run)
    }
}

impl IndexTest {
    fn holds(&self, entry: &MessageIndexEntry, number: u32, program: &SearchProgram) -> bool {
        match self {
            IndexTest::Uids(uids) => uids.contains(entry.uid),
            IndexTest::Numbers(numbers) => {
                mailrook_types::Uid::new(number).is_some_and(|number| numbers.contains(number))
            }
            IndexTest::Saved => program.saved.contains(entry.uid),
            IndexTest::Recent => program.recent.contains(entry.uid),
            IndexTest::Flag(flag) => entry.flags.system.contains(*flag),
            IndexTest::Keyword(keyword) => entry.flags.keywords.contains(keyword),
            IndexTest::Received(test) => test.holds(entry.internal_date.as_secs().div_euclid(DAY)),
            IndexTest::SavedDay(test) => test.holds(entry.saved.as_secs().div_euclid(DAY)),
            IndexTest::Larger(size) => u64::from(entry.size) > *size,
            IndexTest::Smaller(size) => u64::from(entry.size) < *size,
            IndexTest::NotAfter(time) => entry.internal_date <= *time,
            IndexTest::NotBefore(time) => entry.internal_date >= *time,
            IndexTest::ModSeq(mod_seq) => entry.modseq >= *mod_seq,
            IndexTest::EmailId(id) => entry.message.to_string() == *id,
        }
    }
}

/// Returns the top-level search keys, which must all match.
fn outermost_keys(key: &SearchKey) -> Vec<&SearchKey> {
    match key {
        SearchKey::And(keys) => keys.iter().flat_map(outermost_keys).collect(),
        single => vec![single],
    }
}

fn text_query<'t>(node: &SearchNode, tests: &'t [SearchTest]) -> Option<TextQuery<'t>> {
    let part = |node| text_query(node, tests);
    match node {
        SearchNode::Test(test) => match &tests[*test] {
            SearchTest::Text(matcher) => TextQuery::text(matcher),
            // A disjunction of nothing excludes every message. The caller keeps the phrase's hits.
            SearchTest::Phrase(_) => TextQuery::any(std::iter::empty()),
            SearchTest::Index(_) | SearchTest::Sent(_) => None,
        },
        SearchNode::All(nodes) => TextQuery::all(nodes.iter().map(part)),
        SearchNode::Any(nodes) => TextQuery::any(nodes.iter().map(part)),
        SearchNode::Constant(_) | SearchNode::Not(_) => None,
    }
}

fn decide(node: &SearchNode, results: &[TestResult]) -> Option<bool> {
    match node {
        SearchNode::Constant(holds) => Some(*holds),
        SearchNode::Test(test) => match results[*test] {
            TestResult::Yes => Some(true),
            TestResult::No => Some(false),
            TestResult::Unknown | TestResult::UnlessInPrefix => None,
        },
        SearchNode::Not(node) => decide(node, results).map(|holds| !holds),
        SearchNode::All(nodes) => decide_list(nodes, results, false),
        SearchNode::Any(nodes) => decide_list(nodes, results, true),
    }
}

/// Combines the results of several nodes. Any result equal to `deciding` decides the outcome; if
/// all results are known and none is, the outcome is the opposite.
fn decide_list(nodes: &[SearchNode], results: &[TestResult], deciding: bool) -> Option<bool> {
    let mut result = Some(!deciding);
    for node in nodes {
        match decide(node, results) {
            Some(holds) if holds == deciding => return Some(deciding),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

fn evaluate(node: &SearchNode, results: &[TestResult], ask: &mut dyn FnMut(usize) -> bool) -> bool {
    if let Some(holds) = decide(node, results) {
        return holds;
    }
    match node {
        SearchNode::Constant(holds) => *holds,
        SearchNode::Test(test) => ask(*test),
        SearchNode::Not(node) => !evaluate(node, results, ask),
        // Nodes are sorted by cost, cheapest first.
        SearchNode::All(nodes) => nodes.iter().all(|node| evaluate(node, results, ask)),
        SearchNode::Any(nodes) => nodes.iter().any(|node| evaluate(node, results, ask)),
    }
}

/// Compiles search keys into nodes.
struct Compiler<'s> {
    selected: &'s SelectedMailbox,
    now: Timestamp,
    /// Setting `imap.search_visible_text`.
    searches_visible_text: bool,
    tests: Vec<SearchTest>,
    phrases: Phrases,
}

impl Compiler<'_> {
    fn all(&self, mut nodes: Vec<SearchNode>) -> SearchNode {
        nodes.sort_by_key(|node| self.cost(node));
        match nodes.len() {
            0 => SearchNode::Constant(true),
            1 => nodes.remove(0),
            _ => SearchNode::All(nodes),
        }
    }

    /// Compiles a key. The parser's depth limit bounds the recursion.
    fn node(&mut self, key: &SearchKey) -> SearchNode {
        match key {
            SearchKey::All => SearchNode::Constant(true),
            SearchKey::Recent => self.index(IndexTest::Recent),
            SearchKey::Old => SearchNode::Not(Box::new(self.index(IndexTest::Recent))),
            SearchKey::New => SearchNode::All(vec![
                self.index(IndexTest::Recent),
                self.node(&SearchKey::NotFlag(SystemFlags::SEEN)),
            ]),
            // Ids of existing threads have already been replaced with their email ids.
            SearchKey::ThreadId(_) => SearchNode::Constant(false),
            SearchKey::And(keys) => {
                let nodes = keys.iter().map(|key| self.node(key)).collect();
                self.all(nodes)
            }
            SearchKey::Or(keys) => {
                let mut nodes: Vec<_> = keys.iter().map(|key| self.node(key)).collect();
                nodes.sort_by_key(|node| self.cost(node));
                SearchNode::Any(nodes)
            }
            SearchKey::Not(key) => SearchNode::Not(Box::new(self.node(key))),
            SearchKey::NotFlag(flag) => {
                SearchNode::Not(Box::new(self.index(IndexTest::Flag(*flag))))
            }
            SearchKey::NotKeyword(keyword) => {
                SearchNode::Not(Box::new(self.index(IndexTest::Keyword(keyword.clone()))))
            }
            SearchKey::Sequence(set) => self.set(set, false),
            SearchKey::Uid(set) => self.set(set, true),
            SearchKey::SentBefore(date) => self.sent(DayTest::Before, *date),
            SearchKey::SentOn(date) => self.sent(DayTest::On, *date),
            SearchKey::SentSince(date) => self.sent(DayTest::Since, *date),
            SearchKey::Body(text) if self.searches_visible_text => {
                self.visible_text(MessageMatcher::for_body(text), text, Fields::BODY)
            }
            SearchKey::Text(text) if self.searches_visible_text => {
                self.visible_text(MessageMatcher::for_text(text), text, Fields::ALL)
            }
            _ => match message_matcher(key) {
                Some(test) => self.test(SearchTest::Text(Box::new(test))),
                None => self.simple(key),
            },
        }
    }

    /// Compiles `BODY` or `TEXT` as a phrase of the word index, or else a substring outside markup.
    fn visible_text(&mut self, matcher: MessageMatcher, text: &str, fields: Fields) -> SearchNode {
        let phrase = self.phrases.add(text, fields).map(SearchTest::Phrase);
        let substring = SearchTest::Text(Box::new(matcher.without_markup()));
        SearchNode::Any(phrase.into_iter().chain([substring]).map(|test| self.test(test)).collect())
    }

    /// Compiles a key that can be evaluated from index entries.
    fn simple(&mut self, key: &SearchKey) -> SearchNode {
        let ago = |seconds: u32| Timestamp::from_secs(self.now.as_secs() - i64::from(seconds));
        let test = match key {
            SearchKey::Flag(flag) => IndexTest::Flag(*flag),
            SearchKey::Keyword(keyword) => IndexTest::Keyword(keyword.clone()),
            SearchKey::Before(date) => IndexTest::Received(day(DayTest::Before, *date)),
            SearchKey::On(date) => IndexTest::Received(day(DayTest::On, *date)),
            SearchKey::Since(date) => IndexTest::Received(day(DayTest::Since, *date)),
            SearchKey::SavedBefore(date) => IndexTest::SavedDay(day(DayTest::Before, *date)),
            SearchKey::SavedOn(date) => IndexTest::SavedDay(day(DayTest::On, *date)),
            SearchKey::SavedSince(date) => IndexTest::SavedDay(day(DayTest::Since, *date)),
            SearchKey::Larger(size) => IndexTest::Larger(*size),
            SearchKey::Smaller(size) => IndexTest::Smaller(*size),
            // RFC 5032 §2: both include the exact time.
            SearchKey::Older(seconds) => IndexTest::NotAfter(ago(*seconds)),
            SearchKey::Younger(seconds) => IndexTest::NotBefore(ago(*seconds)),
            SearchKey::ModSeq(mod_seq) => IndexTest::ModSeq(*mod_seq),
            SearchKey::EmailId(id) => IndexTest::EmailId(id.clone()),
            // All other keys were handled before.
            _ => return SearchNode::Constant(false),
        };
        self.index(test)
    }

    fn set(&mut self, set: &SequenceSet, by_uid: bool) -> SearchNode {
        let view = &self.selected.sequence_map;
        let largest = match by_uid {
            true => view.last().map_or(0, mailrook_types::Uid::get),
            false => view.len(),
        };
        self.index(match (set.resolve(largest), by_uid) {
            (None, _) => IndexTest::Saved,
            (Some(uids), true) => IndexTest::Uids(uids),
            (Some(numbers), false) => IndexTest::Numbers(numbers),
        })
    }

    fn sent(&mut self, test: fn(i64) -> DayTest, date: Date) -> SearchNode {
        self.test(SearchTest::Sent(day(test, date)))
    }

    fn index(&mut self, test: IndexTest) -> SearchNode {
        self.test(SearchTest::Index(test))
    }

    fn test(&mut self, test: SearchTest) -> SearchNode {
        self.tests.push(test);
        SearchNode::Test(self.tests.len() - 1)
    }

    /// Cost of the most expensive test below the node.
    fn cost(&self, node: &SearchNode) -> u8 {
        match node {
            SearchNode::Constant(_) => 0,
            SearchNode::Test(test) => match &self.tests[*test] {
                SearchTest::Index(_) | SearchTest::Phrase(_) => 0,
                SearchTest::Sent(_) => 1,
                SearchTest::Text(test) if test.is_for_header() => 2,
                SearchTest::Text(_) => 3,
            },
            SearchNode::Not(node) => self.cost(node),
            SearchNode::All(nodes) | SearchNode::Any(nodes) => {
                let costs = nodes.iter().map(|node| self.cost(node));
                costs.max().unwrap_or_default()
            }
        }
    }
}

fn day(test: fn(i64) -> DayTest, date: Date) -> DayTest {
    test(date.days_since_epoch())
}

fn message_matcher(key: &SearchKey) -> Option<MessageMatcher> {
    Some(match key {
        SearchKey::From(needle) => MessageMatcher::for_envelope(EnvelopeField::From, needle),
        SearchKey::To(needle) => MessageMatcher::for_envelope(EnvelopeField::To, needle),
        SearchKey::Cc(needle) => MessageMatcher::for_envelope(EnvelopeField::Cc, needle),
        SearchKey::Bcc(needle) => MessageMatcher::for_envelope(EnvelopeField::Bcc, needle),
        SearchKey::Subject(needle) => MessageMatcher::for_envelope(EnvelopeField::Subject, needle),
        SearchKey::Header(name, needle) => MessageMatcher::for_header(name, needle),
        SearchKey::Body(needle) => MessageMatcher::for_body(needle),
        SearchKey::Text(needle) => MessageMatcher::for_text(needle),
        _ => return None,
    })
}
