//! Filters compiled into tests.
//!
//! Each test has a result for each email, which is unknown at first. The tree of operators is evaluated again after
//! each group of tests, from the cheapest on, and often needs no more of them.

use std::collections::{HashMap, HashSet};

use mailrook_jmap::{Filter, FilterOperator, MethodError, MethodErrorType};
use mailrook_mime::{EnvelopeField, TextTest, TextTestResult};
use mailrook_types::{MailboxId, ThreadId, Timestamp};

use super::{EmailCondition, parse_words};
use crate::index::{AccountIndex, EmailRow, InternedSet, KeywordTest};

/// Words in one filter: each is searched for in each message that is read.
const WORDS_MAX: usize = 64;

/// Conditions on the keywords of threads: each makes a table of all threads.
const THREAD_TESTS_MAX: usize = 8;

/// Compiled filter. It is bound to the index that it was compiled for only in its tests of rows.
#[derive(Debug)]
pub(crate) struct EmailFilter {
    root: FilterNode,
    row_tests: Vec<RowTest>,
    /// Tests that need the message.
    pub(crate) message_tests: Vec<MessageTest>,
    /// False if a change of one email can decide whether another one matches.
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

/// Test that the index answers.
#[derive(Debug)]
enum RowTest {
    Mailboxes(InternedSet),
    /// Seconds since 1970, as `receivedAt` has no fraction.
    ReceivedBefore(i64),
    ReceivedFrom(i64),
    SizeFrom(u64),
    SizeBelow(u64),
    Keyword(KeywordTest),
    /// Threads with the condition.
    Threads(HashMap<ThreadId, bool>),
}

/// Test that needs stored details or the text of a message.
#[derive(Clone, Debug)]
pub(crate) enum MessageTest {
    HasAttachment(bool),
    Text(Box<TextTest>),
}

/// Results of a message's tests.
pub(crate) type MessageResults = Box<[TextTestResult]>;

impl EmailFilter {
    /// Compiles a filter.
    ///
    /// # Errors
    /// `unsupportedFilter` if it has too many words, `invalidArguments` if a condition makes no sense.
    pub(crate) fn compile(
        filter: Option<&Filter<EmailCondition>>,
        index: &AccountIndex,
    ) -> Result<EmailFilter, MethodError> {
        let mut compiler = FilterCompiler {
            index,
            row_tests: Vec::new(),
            message_tests: Vec::new(),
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
            is_by_email: compiler.is_by_email,
        })
    }

    /// Results before any test of the message.
    pub(crate) fn unknown_results(&self) -> MessageResults {
        vec![TextTestResult::Unknown; self.message_tests.len()].into()
    }

    /// Decides by the index and the results that are known; `None` if that is not enough.
    pub(crate) fn decide(&self, row: &EmailRow, results: &[TextTestResult]) -> Option<bool> {
        self.evaluate(&self.root, row, results)
    }

    fn evaluate(
        &self,
        node: &FilterNode,
        row: &EmailRow,
        results: &[TextTestResult],
    ) -> Option<bool> {
        match node {
            FilterNode::Constant(holds) => Some(*holds),
            FilterNode::Row(test) => Some(self.row_tests[*test].holds(row)),
            FilterNode::Message(test) => match results[*test] {
                TextTestResult::Yes => Some(true),
                TextTestResult::No => Some(false),
                TextTestResult::Unknown | TextTestResult::UnlessInPrefix => None,
            },
            FilterNode::Not(node) => self.evaluate(node, row, results).map(|holds| !holds),
            FilterNode::All(nodes) => self.find(nodes, row, results, false),
            FilterNode::Any(nodes) => self.find(nodes, row, results, true),
        }
    }

    /// Looks for a node that decides by being `wanted`.
    fn find(
        &self,
        nodes: &[FilterNode],
        row: &EmailRow,
        results: &[TextTestResult],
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
            text,
            from,
            to,
            cc,
            bcc,
            subject,
            body,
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
            let others: HashSet<MailboxId> = ids
                .iter()
                .filter_map(|id| MailboxId::parse(id.as_str()))
                .collect();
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
        let fields = [
            (from, EnvelopeField::From),
            (to, EnvelopeField::To),
            (cc, EnvelopeField::Cc),
            (bcc, EnvelopeField::Bcc),
            (subject, EnvelopeField::Subject),
        ];
        for (text, field) in fields {
            if let Some(text) = text {
                nodes.push(self.words(text, |word| TextTest::for_envelope(field, word))?);
            }
        }
        if let Some(text) = text {
            nodes.push(self.words(text, TextTest::for_text)?);
        }
        if let Some(text) = body {
            nodes.push(self.words(text, TextTest::for_body)?);
        }
        match header.as_deref() {
            None => {}
            Some([name]) => {
                let test = TextTest::for_header(name, "");
                nodes.push(self.message(MessageTest::Text(Box::new(test))));
            }
            Some([name, text]) => {
                nodes.push(self.words(text, |word| TextTest::for_header(name, word))?);
            }
            Some(_) => {
                let text = "the condition \"header\" has one or two texts";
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
        if tests
            .filter(|test| matches!(test, RowTest::Threads(_)))
            .count()
            >= THREAD_TESTS_MAX
        {
            let text =
                format!("more than {THREAD_TESTS_MAX} conditions on the keywords of threads");
            return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
        }
        self.is_by_email = false;
        let test = self.index.keyword_test(keyword);
        let threads = match_threads(self.index, &test, wanted);
        Ok(self.row(RowTest::Threads(threads)))
    }

    /// All words of a text have to occur.
    fn words(
        &mut self,
        text: &str,
        test: impl Fn(&str) -> TextTest,
    ) -> Result<FilterNode, MethodError> {
        let words = parse_words(text);
        self.words += words.len();
        if self.words > WORDS_MAX {
            let text = format!("more than {WORDS_MAX} words to search for");
            return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
        }
        let nodes = words
            .iter()
            .map(|word| self.message(MessageTest::Text(Box::new(test(word)))));
        Ok(FilterNode::All(nodes.collect()))
    }
}

/// Emails of a thread that need a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThreadMatch {
    All,
    Some,
}

/// Threads, each with whether all or some of its emails have a keyword.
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
