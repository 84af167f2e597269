//! Report on a message: adds up the scores of the rules, and explains them in a header field.

use std::{
    borrow::Cow,
    fmt::{self, Write},
};

use mailrook_hooks::smtp_filter::STATUS_FIELD;

use crate::SpamScore;

/// Width at which header fields are folded (RFC 5322 §2.1.1).
const LINE_CHARS: usize = 78;

/// Maximum number of rules listed in the field; enough for all rules and sixteen DNS lists.
const FINDINGS_MAX: usize = 64;

/// Rule that matched, with its score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleMatch {
    /// Rule name, in upper case as is conventional for spam filters.
    pub(crate) rule: Cow<'static, str>,
    pub(crate) points: SpamScore,
}

/// Spam report on one message: the matched rules and their scores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SpamReport {
    findings: Vec<RuleMatch>,
    /// Checks whose results were unavailable.
    unknown: Vec<&'static str>,
    /// Additional notes: a keyword and its value.
    notes: Vec<(Cow<'static, str>, String)>,
}

impl SpamReport {
    /// Adds a rule that matched.
    pub(crate) fn add_match(&mut self, rule: impl Into<Cow<'static, str>>, points: SpamScore) {
        let rule = rule.into();
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(RuleMatch { rule, points });
        }
    }

    /// Records a check whose result was unavailable. It adds no score.
    pub(crate) fn add_unknown(&mut self, what: &'static str) {
        if !self.unknown.contains(&what) {
            self.unknown.push(what);
        }
    }

    /// Adds a note. It has no score.
    pub(crate) fn add_note(&mut self, word: impl Into<Cow<'static, str>>, what: impl Into<String>) {
        self.notes.push((word.into(), what.into()));
    }

    /// Removes a rule and its score.
    pub(crate) fn remove_match(&mut self, rule: &str) {
        self.findings.retain(|one| one.rule != rule);
    }

    /// Removes the notes with this keyword.
    pub(crate) fn remove_note(&mut self, word: &str) {
        self.notes.retain(|(known, _)| known != word);
    }

    /// Replaces the classifier's rule and note with those in `own`.
    pub(crate) fn replace_classification(&mut self, own: &SpamReport) {
        self.findings.retain(|one| !one.rule.starts_with("BAYES_"));
        self.findings.extend_from_slice(&own.findings);
        self.remove_note("bayes");
        self.notes.extend_from_slice(&own.notes);
    }

    /// Sum of the scores.
    pub(crate) fn score(&self) -> SpamScore {
        self.findings.iter().map(|finding| finding.points).sum()
    }

    /// True if the result of any check was unavailable.
    pub(crate) fn has_unknown(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// Rules with their scores: `SPF_FAIL=2.0,NO_REVERSE_NAME=1.5`.
    pub(crate) fn matched_rules(&self) -> String {
        let one = |finding: &RuleMatch| format!("{}={}", finding.rule, finding.points);
        let all: Vec<String> = self.findings.iter().map(one).collect();
        match all.is_empty() {
            true => "none".to_owned(),
            false => all.join(","),
        }
    }

    /// Header field in the format of SpamAssassin.
    pub(crate) fn status_field(&self, is_junk: bool, required: SpamScore) -> Vec<u8> {
        let yes = if is_junk { "Yes" } else { "No" };
        fold_field(STATUS_FIELD, &format!("{yes}, {}", self.summary(required)))
    }

    /// Adds the report to the message's trace.
    pub(crate) fn trace(&self, outcome: &str, required: SpamScore) {
        let summary = fmt::from_fn(|f| f.write_str(&self.summary(required)));
        mailrook_trace::note("filter", format_args!("{outcome}: {summary}"));
    }

    fn summary(&self, required: SpamScore) -> String {
        let mut text =
            format!("score={} required={required} tests={}", self.score(), self.matched_rules());
        if self.has_unknown() {
            // Writing to a String does not fail.
            let _ = write!(text, " unknown={}", self.unknown.join(","));
        }
        for (word, what) in &self.notes {
            let _ = write!(text, " {word}={what}");
        }
        text
    }
}

/// Folds a header field at spaces and after commas, where unfolding adds a space. The result
/// includes the line ending.
fn fold_field(name: &str, text: &str) -> Vec<u8> {
    let mut field = format!("{name}:");
    let mut column = field.len();
    for word in text.split(' ') {
        for (n, piece) in word.split_inclusive(',').enumerate() {
            let gap = usize::from(n == 0);
            if column + gap + piece.len() > LINE_CHARS {
                field.push_str("\r\n\t");
                column = 8;
            } else if gap == 1 {
                field.push(' ');
                column += 1;
            }
            field.push_str(piece);
            column += piece.len();
        }
    }
    field.push_str("\r\n");
    field.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_of_each_rule() {
        let mut report = SpamReport::default();
        assert_eq!(
            String::from_utf8(report.status_field(false, SpamScore(50))).unwrap(),
            "X-Spam-Status: No, score=0.0 required=5.0 tests=none\r\n"
        );
        report.add_match("SPF_FAIL", SpamScore(20));
        report.add_match("NO_REVERSE_NAME", SpamScore(15));
        report.add_match("GOOD_REPUTATION", SpamScore(-10));
        report.add_unknown("greylist");
        report.add_unknown("greylist");
        report.add_note("bayes", "unsure");
        assert_eq!(
            String::from_utf8(report.status_field(true, SpamScore(20))).unwrap(),
            "X-Spam-Status: Yes, score=2.5 required=2.0 tests=SPF_FAIL=2.0,\r\n\tNO_REVERSE_NAME=1.5,GOOD_REPUTATION=-1.0 \
             unknown=greylist bayes=unsure\r\n"
        );
    }

    #[test]
    fn lines_stay_short() {
        let mut report = SpamReport::default();
        for n in 0..100 {
            report.add_match(format!("RULE_{n}"), SpamScore(n));
        }
        let field = String::from_utf8(report.status_field(true, SpamScore(50))).unwrap();
        assert!(field.lines().all(|line| line.len() <= LINE_CHARS), "{field}");
        assert!(field.contains("RULE_63") && !field.contains("RULE_64"));
    }
}
