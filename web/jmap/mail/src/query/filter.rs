//! Compiles `Email/query` filters into tests that are evaluated for each email.
//!
//! Each test's result for an email starts as unknown. Tests run in groups, cheapest first, and the
//! operator tree is reevaluated after each group, so that the remaining tests can often be skipped.

use std::collections::{HashMap, HashSet};

use mailrook_jmap::{Filter, FilterOperator, MethodError, MethodErrorType};
use mailrook_search::{MatchResult, MessageMatcher, TextQuery};
use mailrook_search_text::{Fields, Keyword, KeywordMatcher, SearchedText};
use mailrook_store_api::WordMatches;
use mailrook_types::{MailboxId, ThreadId, Timestamp};

use super::{EmailCondition, parse_search, parse_words};
use crate::index::{AccountIndex, EmailRow, InternedSet, KeywordTest};

/// Maximum words per filter. Each is searched for in every message that is read.
const WORDS_MAX: usize = 64;

/// Maximum thread keyword conditions per filter. Each builds a table of all threads.
const THREAD_TESTS_MAX: usize = 8;

/// Compiled email filter. Only its [`RowTest`]s depend on the account index that it was compiled
/// for.
#[derive(Debug)]
pub(crate) struct EmailFilter {
    root: FilterNode,
    row_tests: Vec<RowTest>,
    /// Tests that need the message's stored details or text.
    pub(crate) message_tests: Vec<MessageTest>,
    /// Words and phrases of the full-text conditions.
    pub(crate) searched: Vec<Keyword>,
    /// False if a change to one email can affect whether another matches.
    pub(crate) is_by_email: bool,
}

#[derive(Debug)]
enum FilterNode {
    Constant(bool),
    Row(usize),
    Message(usize),
    All(Vec<FilterNode>),
    Any(Vec<FilterNode>),
    Not(Box<FilterNode>),
}

/// Test that is evaluated from the index alone.
#[derive(Debug)]
enum RowTest {
    Mailboxes(InternedSet),
    /// Received before this time, in Unix seconds, because `receivedAt` has no fraction.
    ReceivedBefore(i64),
    ReceivedFrom(i64),
    SizeFrom(u64),
    SizeBelow(u64),
    Keyword(KeywordTest),
    /// Thread keyword condition, with its precomputed result for each thread.
    Threads(HashMap<ThreadId, bool>),
}

/// Test that needs stored details or the text of a message.
#[derive(Clone, Debug)]
pub(crate) enum MessageTest {
    HasAttachment(bool),
    Header(Box<MessageMatcher>),
    /// Word or phrase, with its position in [`EmailFilter::searched`].
    FullText(usize, Box<KeywordMatcher>),
}

/// Results of a message's tests.
pub(crate) type MessageResults = Box<[MatchResult]>;

impl EmailFilter {
    /// Compiles a filter.
    ///
    /// # Errors
    /// `unsupportedFilter` if the filter has too many words, `invalidArguments` if a condition is
    /// invalid.
    pub(crate) fn compile(
        filter: Option<&Filter<EmailCondition>>,
        index: &AccountIndex,
    ) -> Result<EmailFilter, MethodError> {
        let mut compiler = FilterCompiler {
            index,
            row_tests: Vec::new(),
            message_tests: Vec::new(),
            searched: Vec::new(),
            words: 0,
            is_by_email: true,
        };
        let root = match filter {
            Some(filter) => compiler.filter(filter)?,
            None => FilterNode::Constant(true),
        };
        Ok(EmailFilter {
            root,
            row_tests: compiler.row_tests,
            message_tests: compiler.message_tests,
            searched: compiler.searched,
            is_by_email: compiler.is_by_email,
        })
    }

    /// Query for the signatures of header fields; `None` if they cannot exclude any email.
    pub(crate) fn text_query(&self) -> Option<TextQuery<'_>> {
        self.text_query_of(&self.root)
    }

    fn text_query_of(&self, node: &FilterNode) -> Option<TextQuery<'_>> {
        let part = |node| self.text_query_of(node);
        match node {
            FilterNode::Message(test) => match &self.message_tests[*test] {
                MessageTest::Header(matcher) => TextQuery::text(matcher),
                MessageTest::HasAttachment(_) | MessageTest::FullText(..) => None,
            },
            FilterNode::All(nodes) => TextQuery::all(nodes.iter().map(part)),
            FilterNode::Any(nodes) => TextQuery::any(nodes.iter().map(part)),
            FilterNode::Constant(_) | FilterNode::Row(_) | FilterNode::Not(_) => None,
        }
    }

    /// True if no email matches without one of the searched words or phrases.
    pub(crate) fn requires_word(&self) -> bool {
        self.node_requires_word(&self.root)
    }

    fn node_requires_word(&self, node: &FilterNode) -> bool {
        match node {
            FilterNode::Message(test) => {
                matches!(self.message_tests[*test], MessageTest::FullText(..))
            }
            FilterNode::All(nodes) => nodes.iter().any(|node| self.node_requires_word(node)),
            FilterNode::Any(nodes) => nodes.iter().all(|node| self.node_requires_word(node)),
            FilterNode::Constant(_) | FilterNode::Row(_) | FilterNode::Not(_) => false,
        }
    }

    /// Initial results, with every message test unknown.
    pub(crate) fn unknown_results(&self) -> MessageResults {
        vec![MatchResult::Unknown; self.message_tests.len()].into()
    }

    /// True if a full-text condition searches the body and attachments.
    pub(crate) fn searches_body(&self) -> bool {
        self.searched.iter().any(|word| word.fields.intersects(Fields::BODY))
    }

    /// Overwrites the results of the full-text tests with those of the word index. Returns true if
    /// it has decided them all.
    pub(crate) fn look_up(
        &self,
        words: &WordMatches,
        row: &EmailRow,
        results: &mut [MatchResult],
    ) -> bool {
        let mut is_complete = true;
        for (test, result) in self.message_tests.iter().zip(results) {
            if let MessageTest::FullText(at, _) = test {
                let holds = words.decide(*at, row.message);
                is_complete &= holds.is_some();
                *result = holds.map_or(MatchResult::Unknown, MatchResult::from);
            }
        }
        is_complete
    }

    /// Runs the open full-text tests on an email's text, until the filter is decided.
    pub(crate) fn test_text(
        &self,
        text: &SearchedText,
        row: &EmailRow,
        results: &mut [MatchResult],
    ) {
        for (at, test) in self.message_tests.iter().enumerate() {
            if let MessageTest::FullText(_, matcher) = test
                && results[at] == MatchResult::Unknown
                && self.decide(row, results).is_none()
            {
                results[at] = matcher.matches(text).into();
            }
        }
    }

    /// Evaluates the filter from the index and the known results; `None` if undetermined.
    pub(crate) fn decide(&self, row: &EmailRow, results: &[MatchResult]) -> Option<bool> {
        self.evaluate(&self.root, row, results)
    }

    fn evaluate(&self, node: &FilterNode, row: &EmailRow, results: &[MatchResult]) -> Option<bool> {
        match node {
            FilterNode::Constant(holds) => Some(*holds),
            FilterNode::Row(test) => Some(self.row_tests[*test].holds(row)),
            FilterNode::Message(test) => match results[*test] {
                MatchResult::Yes => Some(true),
                MatchResult::No => Some(false),
                MatchResult::Unknown | MatchResult::UnlessInPrefix => None,
            },
            FilterNode::Not(node) => self.evaluate(node, row, results).map(|holds| !holds),
            FilterNode::All(nodes) => self.find(nodes, row, results, false),
            FilterNode::Any(nodes) => self.find(nodes, row, results, true),
        }
    }

    /// Short-circuit evaluation: looks for a node that evaluates to `wanted`.
    fn find(
        &self,
        nodes: &[FilterNode],
        row: &EmailRow,
        results: &[MatchResult],
        wanted: bool,
    ) -> Option<bool> {
        let mut is_known = true;
        for node in nodes {
            match self.evaluate(node, row, results) {
                Some(holds) if holds == wanted => return Some(wanted),
                Some(_) => {}
                None => is_known = false,
            }
        }
        is_known.then_some(!wanted)
    }
}

impl RowTest {
    fn holds(&self, row: &EmailRow) -> bool {
        match self {
            RowTest::Mailboxes(selected) => AccountIndex::is_in(row, selected),
            RowTest::ReceivedBefore(seconds) => row.received.as_secs() < *seconds,
            RowTest::ReceivedFrom(seconds) => row.received.as_secs() >= *seconds,
            RowTest::SizeFrom(size) => u64::from(row.size) >= *size,
            RowTest::SizeBelow(size) => u64::from(row.size) < *size,
            RowTest::Keyword(test) => test.holds(row),
            RowTest::Threads(threads) => threads.get(&row.thread).copied().unwrap_or_default(),
        }
    }
}

struct FilterCompiler<'i> {
    index: &'i AccountIndex,
    row_tests: Vec<RowTest>,
    message_tests: Vec<MessageTest>,
    searched: Vec<Keyword>,
    words: usize,
    is_by_email: bool,
}

impl FilterCompiler<'_> {
    fn filter(&mut self, filter: &Filter<EmailCondition>) -> Result<FilterNode, MethodError> {
        let (operator, parts) = match filter {
            Filter::Condition(condition) => return self.condition(condition),
            Filter::Operator(operator, parts) => (operator, parts),
        };
        let nodes = parts.iter().map(|part| self.filter(part));
        let nodes = nodes.collect::<Result<Vec<FilterNode>, MethodError>>()?;
        Ok(match operator {
            FilterOperator::And => FilterNode::All(nodes),
            FilterOperator::Or => FilterNode::Any(nodes),
            // RFC 8620 §5.5: none of the conditions must match.
            FilterOperator::Not => FilterNode::Not(Box::new(FilterNode::Any(nodes))),
        })
    }

    fn condition(&mut self, condition: &EmailCondition) -> Result<FilterNode, MethodError> {
        // Destructured, so that no condition is forgotten.
        let EmailCondition {
            in_mailbox,
            in_mailbox_other_than,
            before,
            after,
            min_size,
            max_size,
            all_in_thread_have_keyword,
            some_in_thread_have_keyword,
            none_in_thread_have_keyword,
            has_keyword,
            not_keyword,
            has_attachment,
            // These are in `searches`.
            attachment_name: _,
            text: _,
            from: _,
            to: _,
            cc: _,
            bcc: _,
            subject: _,
            body: _,
            header,
        } = condition;
        let mut nodes = Vec::new();
        if let Some(id) = in_mailbox {
            let mailbox = MailboxId::parse(id.as_str());
            let holds = |mailboxes: &[MailboxId]| mailbox.is_some_and(|id| mailboxes.contains(&id));
            let selected = self.index.select_mailboxes(holds);
            nodes.push(self.row(RowTest::Mailboxes(selected)));
        }
        if let Some(ids) = in_mailbox_other_than {
            let others: HashSet<MailboxId> =
                ids.iter().filter_map(|id| MailboxId::parse(id.as_str())).collect();
            let holds = |mailboxes: &[MailboxId]| mailboxes.iter().any(|id| !others.contains(id));
            let selected = self.index.select_mailboxes(holds);
            nodes.push(self.row(RowTest::Mailboxes(selected)));
        }
        let seconds =
            |date: Timestamp| date.0.div_euclid(1000) + i64::from(date.0.rem_euclid(1000) > 0);
        let row_tests = [
            before.map(|date| RowTest::ReceivedBefore(seconds(date.0))),
            after.map(|date| RowTest::ReceivedFrom(seconds(date.0))),
            min_size.map(RowTest::SizeFrom),
            max_size.map(RowTest::SizeBelow),
        ];
        for test in row_tests.into_iter().flatten() {
            nodes.push(self.row(test));
        }
        if let Some(keyword) = has_keyword {
            nodes.push(self.keyword(keyword));
        }
        if let Some(keyword) = not_keyword {
            nodes.push(FilterNode::Not(Box::new(self.keyword(keyword))));
        }
        if let Some(keyword) = all_in_thread_have_keyword {
            nodes.push(self.threads(keyword, ThreadMatch::All)?);
        }
        if let Some(keyword) = some_in_thread_have_keyword {
            nodes.push(self.threads(keyword, ThreadMatch::Some)?);
        }
        if let Some(keyword) = none_in_thread_have_keyword {
            let some = self.threads(keyword, ThreadMatch::Some)?;
            nodes.push(FilterNode::Not(Box::new(some)));
        }
        if let Some(has_attachment) = has_attachment {
            nodes.push(self.message(MessageTest::HasAttachment(*has_attachment)));
        }
        for (text, fields) in condition.searches() {
            for word in parse_search(text, fields)? {
                self.count_word()?;
                let matcher = Box::new(KeywordMatcher::new(&word));
                let test = MessageTest::FullText(self.searched.len(), matcher);
                nodes.push(self.message(test));
                self.searched.push(word);
            }
        }
        match header.as_deref() {
            None => {}
            Some([name]) => {
                let test = MessageMatcher::for_header(name, "");
                nodes.push(self.message(MessageTest::Header(Box::new(test))));
            }
            Some([name, text]) => {
                for word in parse_words(text) {
                    self.count_word()?;
                    let test = MessageMatcher::for_header(name, &word);
                    nodes.push(self.message(MessageTest::Header(Box::new(test))));
                }
            }
            Some(_) => {
                let text = "the \"header\" condition requires one or two strings";
                return Err(MethodError::invalid_arguments(text));
            }
        }
        Ok(FilterNode::All(nodes))
    }

    fn row(&mut self, test: RowTest) -> FilterNode {
        self.row_tests.push(test);
        FilterNode::Row(self.row_tests.len() - 1)
    }

    fn message(&mut self, test: MessageTest) -> FilterNode {
        self.message_tests.push(test);
        FilterNode::Message(self.message_tests.len() - 1)
    }

    fn keyword(&mut self, keyword: &str) -> FilterNode {
        let test = self.index.keyword_test(keyword);
        self.row(RowTest::Keyword(test))
    }

    fn threads(&mut self, keyword: &str, wanted: ThreadMatch) -> Result<FilterNode, MethodError> {
        let tests = self.row_tests.iter();
        if tests.filter(|test| matches!(test, RowTest::Threads(_))).count() >= THREAD_TESTS_MAX {
            let text =
                format!("the filter has more than {THREAD_TESTS_MAX} thread keyword conditions");
            return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
        }
        self.is_by_email = false;
        let test = self.index.keyword_test(keyword);
        let threads = match_threads(self.index, &test, wanted);
        Ok(self.row(RowTest::Threads(threads)))
    }

    fn count_word(&mut self) -> Result<(), MethodError> {
        self.words += 1;
        if self.words > WORDS_MAX {
            let text = format!("the filter has more than {WORDS_MAX} words");
            return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
        }
        Ok(())
    }
}

/// Quantifier of a thread keyword condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThreadMatch {
    All,
    Some,
}

/// Computes for each thread whether all or some of its emails have a keyword.
pub(super) fn match_threads(
    index: &AccountIndex,
    test: &KeywordTest,
    wanted: ThreadMatch,
) -> HashMap<ThreadId, bool> {
    let mut threads = HashMap::new();
    for row in index.by_received() {
        let holds = test.holds(row);
        let known = threads.entry(row.thread).or_insert(holds);
        match wanted {
            ThreadMatch::All => *known &= holds,
            ThreadMatch::Some => *known |= holds,
        }
    }
    threads
}
