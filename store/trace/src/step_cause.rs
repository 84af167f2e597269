//! Causes of trace steps on which outcomes and visibility depend, and their stored form.
//!
//! The text of such a step is its cause, optionally followed by a comma and a note. The cause is a
//! format that older releases read too: only this file may write or read it, and it must not be
//! reworded. The note is only shown.

use std::fmt::Display;

use crate::TraceStep;

const REMOTE: &str = "for remote delivery";
const FORWARD: &str = "forwarded by ";
const ADMINISTRATOR: &str = "by administrator ";
const UNNAMED_ADMINISTRATOR: &str = "by an administrator";
const DSN: &str = "the DSN";
const RULE: &str = "rule ";
const NOTE_SEPARATOR: &str = ", ";

/// Cause of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepCause<'a> {
    /// A `queued` step for a remote recipient that the client named.
    Remote,
    /// A `queued` step for a remote target of this alias or account.
    Forward(&'a str),
    /// A command of this administrator; `None` for a call from within the server.
    Administrator(Option<&'a str>),
    /// A `stored` step for a DSN, which may be among the steps of its message.
    Dsn,
}

impl StepCause<'_> {
    /// Returns the text of a step with this cause. The note may be empty.
    pub fn encode(self, note: &str) -> String {
        let (marker, subject) = match self {
            StepCause::Remote => (REMOTE, ""),
            StepCause::Forward(address) => (FORWARD, address),
            StepCause::Administrator(Some(name)) => (ADMINISTRATOR, name),
            StepCause::Administrator(None) => (UNNAMED_ADMINISTRATOR, ""),
            StepCause::Dsn => (DSN, ""),
        };
        [marker, subject, if note.is_empty() { "" } else { NOTE_SEPARATOR }, note].concat()
    }
}

/// Cites an access rule. A `rule` step is this text, a colon and the action. A `held` or `discarded`
/// step is "by" and this text.
pub fn cite_rule(id: impl Display, conditions: impl Display) -> String {
    format!("{RULE}{id} ({conditions})")
}

impl TraceStep {
    /// Removes the conditions of the rule that the step [cites](cite_rule), if any.
    pub fn hide_rule_conditions(&mut self) {
        let (cited, action) = match &*self.topic {
            "rule" => (Some(&*self.text), self.text.rsplit_once("): ").map(|(_, action)| action)),
            "held" | "discarded" => (self.text.strip_prefix("by "), None),
            _ => return,
        };
        if let Some(start) = self.text.find(" (")
            && cited.is_some_and(|text| text.starts_with(RULE))
        {
            // Truncated text ends within the conditions.
            let action = action.filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase()));
            let action = action.map(|word| format!(": {word}")).unwrap_or_default();
            self.text = format!("{}{action}", &self.text[..start]);
        }
    }

    /// Decodes the cause and its note. Returns `None` for any other step.
    pub fn cause(&self) -> Option<(StepCause<'_>, &str)> {
        let (head, note) = split_note(&self.text);
        let cause = match (&*self.topic, head) {
            ("queued", REMOTE) => StepCause::Remote,
            ("queued", _) if let Some(address) = head.strip_prefix(FORWARD) => {
                StepCause::Forward(address)
            }
            ("stored", DSN) => StepCause::Dsn,
            (_, UNNAMED_ADMINISTRATOR) => StepCause::Administrator(None),
            _ => StepCause::Administrator(Some(head.strip_prefix(ADMINISTRATOR)?)),
        };
        Some((cause, note))
    }
}

/// Splits at the first separator outside a quoted local part (RFC 5321 §4.1.2).
fn split_note(text: &str) -> (&str, &str) {
    let (mut is_quoted, mut is_escaped) = (false, false);
    for (at, c) in text.char_indices() {
        if !is_quoted && let Some(note) = text[at..].strip_prefix(NOTE_SEPARATOR) {
            return (&text[..at], note);
        }
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
    }
    (text, "")
}

#[cfg(test)]
mod tests {
    use super::{StepCause::*, *};

    #[test]
    fn causes_keep_the_wording_of_0_4_0() {
        let until = "held until 2027-01-01T00:00:00Z";
        for (topic, cause, note, stored) in [
            ("queued", Remote, "", "for remote delivery"),
            ("queued", Remote, until, "for remote delivery, held until 2027-01-01T00:00:00Z"),
            ("queued", Forward("list@a.test"), "", "forwarded by list@a.test"),
            ("released", Administrator(None), "", "by an administrator"),
            (
                "deleted",
                Administrator(Some("ann@a.test")),
                "without a bounce",
                "by administrator ann@a.test, without a bounce",
            ),
            ("stored", Dsn, "in INBOX", "the DSN, in INBOX"),
        ] {
            assert_eq!(cause.encode(note), stored);
            assert_eq!(TraceStep::new(topic, stored).cause(), Some((cause, note)));
        }
        for (topic, stored) in [
            ("queued", "for back end old"),
            ("queued", "for later local delivery"),
            ("stored", "in the DSN, folder"),
            ("rejected", "forwarded by list@a.test"),
        ] {
            assert_eq!(TraceStep::new(topic, stored).cause(), None, "{stored}");
        }
    }

    #[test]
    fn conditions_of_a_rule_are_hidden_whatever_they_contain() {
        assert_eq!(cite_rule("r1", "sender a.test"), "rule r1 (sender a.test)");
        for (conditions, shown) in [
            ("sender a.test".to_owned(), "rule r1: hold"),
            ("header \"subject: (a): secret\"".to_owned(), "rule r1: hold"),
            (format!("header \"subject: ): {}\"", "secret".repeat(200)), "rule r1"),
        ] {
            let cited = cite_rule("r1", conditions);
            for (topic, text, shown) in [
                ("rule", format!("{cited}: hold"), shown),
                ("held", format!("by {cited}"), "by rule r1"),
                ("discarded", format!("by {cited}"), "by rule r1"),
                ("held", "by hook clamav (Eicar)".to_owned(), "by hook clamav (Eicar)"),
            ] {
                let mut step = TraceStep::new(topic, text);
                step.hide_rule_conditions();
                assert_eq!(step.text, shown);
            }
        }
    }

    /// Covers every sequence of up to three imitations.
    #[test]
    fn no_address_or_note_changes_the_cause() {
        let parts =
            ["", "x@own.test", ", ", " ", "\\\"", "\\\\", REMOTE, FORWARD, ADMINISTRATOR, "é"];
        for number in 0..1_000 {
            let words = [1, 10, 100].map(|unit| parts[number / unit % 10]).concat();
            let address = format!("\"{words}\"@other.test");
            for cause in [Remote, Forward(&address), Administrator(Some(&address))] {
                for note in ["", &words] {
                    let step = TraceStep::new("queued", cause.encode(note));
                    assert_eq!(step.cause(), Some((cause, note)));
                }
            }
        }
    }
}
