//! Comparison of a test's values with its keys.

use std::borrow::Cow;

use super::{Comparator, Form, MatchRule, MatchType, Pattern, casemap};
use crate::budget::{Budget, Fallible};
use crate::bytes::{quoted, truncated};
use crate::limits::VARIABLE_BYTES_MAX;

/// Fixed step cost of comparing a value with a key, in addition to the cost of their lengths.
const COMPARISON_STEPS: usize = 20;

/// Maximum values, and maximum keys, that the explanation of a failed test lists.
const LISTED_MAX: usize = 3;

/// Result of a test.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub matched: bool,
    /// New match variables; empty if they stay as they are.
    pub captures: Vec<Vec<u8>>,
    /// Explanation, if one was asked for.
    pub reason: String,
}

/// Takes values one by one until one matches a key.
pub(crate) struct Search<'a> {
    rule: MatchRule,
    patterns: Cow<'a, [Pattern]>,
    budget: &'a Budget,
    /// Fills [`Verdict::captures`].
    pub capture: bool,
    /// Fills [`Verdict::reason`].
    pub explain: bool,
    count: usize,
    /// The current value with its case folded, if needed.
    folded: Vec<u8>,
    /// The first few values, quoted; collected only if `explain` is set.
    values: Vec<String>,
    verdict: Verdict,
}

impl<'a> Search<'a> {
    pub fn new(rule: MatchRule, patterns: Cow<'a, [Pattern]>, budget: &'a Budget) -> Self {
        Self {
            rule,
            patterns,
            budget,
            capture: false,
            explain: false,
            count: 0,
            folded: Vec::new(),
            values: Vec::new(),
            verdict: Verdict::default(),
        }
    }

    /// True once further values make no difference.
    pub fn is_done(&self) -> bool {
        self.verdict.matched
    }

    /// True for `:count`.
    pub fn is_counting(&self) -> bool {
        matches!(self.rule.match_type, MatchType::Count(_))
    }

    /// Compares a value with the keys, or counts it for `:count`.
    pub fn offer(&mut self, value: &[u8]) -> Fallible<()> {
        self.budget.charge(COMPARISON_STEPS)?;
        self.count += 1;
        if !self.is_done() && !self.is_counting() {
            self.compare(value)?;
        }
        Ok(())
    }

    /// Offers a value that `:count` skips if it is empty (RFC 5229 §5).
    pub fn offer_string(&mut self, value: &[u8]) -> Fallible<()> {
        if value.is_empty() && self.is_counting() {
            return Ok(());
        }
        self.offer(value)
    }

    /// Tests one value on its own, so that a search can be reused.
    pub fn matches(&mut self, value: &[u8]) -> Fallible<bool> {
        self.compare(if self.is_counting() { b"1" } else { value })?;
        Ok(std::mem::take(&mut self.verdict).matched)
    }

    pub fn finish(mut self) -> Fallible<Verdict> {
        if self.is_counting() {
            self.compare(self.count.to_string().as_bytes())?;
        }
        if self.explain && !self.verdict.matched {
            self.verdict.reason = self.explain_failure();
        }
        Ok(self.verdict)
    }

    fn compare(&mut self, value: &[u8]) -> Fallible<()> {
        let comparator = self.rule.comparator;
        let is_substring = matches!(self.rule.match_type, MatchType::Contains | MatchType::Matches);
        let mut subject = value;
        if is_substring && comparator == Comparator::AsciiCasemap {
            self.budget.charge(value.len() / 4)?;
            self.folded.clear();
            self.folded.extend(value.iter().map(u8::to_ascii_lowercase));
            subject = &self.folded;
        } else if comparator == Comparator::UnicodeCasemap {
            self.folded.clear();
            casemap::fold_into(value, &mut self.folded, self.budget)?;
            subject = &self.folded;
        }
        // Substring search is vectorised; other comparisons, but for numbers, end with the key.
        let value_steps = match comparator {
            Comparator::AsciiNumeric => value.len(),
            _ if is_substring => subject.len() / 4,
            _ => 0,
        };
        for pattern in self.patterns.iter() {
            self.budget.charge(COMPARISON_STEPS + pattern.key.len() + value_steps)?;
            let found = match &pattern.form {
                Form::Ordered(relation) => {
                    relation.holds(comparator.compare(value, &pattern.key)).then(Vec::new)
                }
                Form::UnicodeOrdered(relation, key) => {
                    relation.holds(comparator.compare(subject, key)).then(Vec::new)
                }
                Form::Substring(key) => memchr::memmem::find(subject, key).map(|_| Vec::new()),
                Form::Wildcard(wildcard) => wildcard.find(subject, self.budget)?,
                Form::UnicodeWildcard(wildcard) => wildcard.find(subject, self.budget)?,
                Form::Regex(regex) => regex.find(value, self.capture, self.budget)?,
            };
            let Some(mut ranges) = found else { continue };
            self.verdict.matched = true;
            if self.capture {
                if matches!(pattern.form, Form::UnicodeWildcard(_)) {
                    casemap::unfold_ranges(value, &mut ranges, self.budget)?;
                }
                let texts =
                    ranges.into_iter().map(|range| truncated(&value[range], VARIABLE_BYTES_MAX));
                self.verdict.captures = texts.map(<[u8]>::to_vec).collect();
                self.budget.charge(self.verdict.captures.iter().map(Vec::len).sum())?;
            }
            if self.explain {
                let (value, key) = (self.show(value), quoted(&pattern.key));
                self.verdict.reason = format!("{value} {} {key}", self.verbs().0);
            }
            return Ok(());
        }
        if self.explain && self.values.len() <= LISTED_MAX {
            self.values.push(self.show(value));
        }
        Ok(())
    }

    fn show(&self, value: &[u8]) -> String {
        match self.is_counting() {
            true => format!("count {}", self.count),
            false => quoted(value),
        }
    }

    fn explain_failure(&self) -> String {
        if self.values.is_empty() {
            return "nothing to compare".into();
        }
        let list = |mut items: Vec<String>, separator: &str| {
            if let Some(excess) = items.get_mut(LISTED_MAX) {
                *excess = "...".into();
            }
            items.join(separator)
        };
        let keys = self.patterns.iter().take(LISTED_MAX + 1).map(|pattern| quoted(&pattern.key));
        let (values, keys) = (list(self.values.clone(), ", "), list(keys.collect(), " or "));
        format!("{values} {} {keys}", self.verbs().1)
    }

    /// Returns the words for a match and for a mismatch.
    fn verbs(&self) -> (String, String) {
        let (yes, no) = match self.rule.match_type {
            MatchType::Is => ("is", "is not"),
            MatchType::Contains => ("contains", "does not contain"),
            MatchType::Matches | MatchType::Regex => ("matches", "does not match"),
            MatchType::Value(relation) | MatchType::Count(relation) => {
                let symbol = relation.symbol();
                return (format!("is {symbol}"), format!("is not {symbol}"));
            }
        };
        (yes.into(), no.into())
    }
}
