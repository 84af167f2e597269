//! Comparison of two runs, which must agree in spite of all faults.

use crate::survival::{
    actions::{Action, Effect},
    failure::Failure,
    play::{Outcome, RunResult},
    view::is_news,
};

/// Returns the first difference that RFC 9051 does not allow.
pub fn compare(without_faults: &RunResult, with_faults: &RunResult) -> Result<(), Failure> {
    let both = without_faults.outcomes.iter().zip(&with_faults.outcomes);
    for (number, (action, (expected, faulty))) in
        without_faults.actions.iter().zip(both).enumerate()
    {
        let told = same_answer(action, expected, faulty, with_faults.fault_profile.is_long());
        told.and_then(|()| same_state(expected, faulty)).map_err(|what| {
            let before: Vec<_> = without_faults.actions[..=number].iter().map(shown).collect();
            Failure::Safety(format!(
                "act {number} after {} faults in all: {what}\n{}",
                with_faults.faults,
                before.join("\n")
            ))
        })?;
    }
    Ok(())
}

fn same_state(expected: &Outcome, faulty: &Outcome) -> Result<(), Failure> {
    if expected.state == faulty.state {
        return Ok(());
    }
    let bytes = expected.state.bytes().zip(faulty.state.bytes());
    let same = bytes.take_while(|(expected, faulty)| expected == faulty).count();
    let [expected, faulty] =
        [expected, faulty].map(|one| shorten(&one.state.as_bytes()[same.saturating_sub(150)..]));
    Err(Failure::Safety(format!("the mailboxes differ:\n  {faulty}\nin place of\n  {expected}")))
}

fn same_answer(
    action: &Action,
    expected: &Outcome,
    faulty: &Outcome,
    is_long: bool,
) -> Result<(), Failure> {
    let again = faulty.exchange.again;
    let [expected_lines, faulty_lines] = [expected, faulty].map(|one| {
        let lines = one.exchange.lines.iter();
        lines.filter(|line| !(again && is_said_once(action, line))).collect::<Vec<_>>()
    });
    let differ = || {
        let show = |lines: &[&Vec<u8>]| {
            let lines = lines.iter().map(|line| format!("  {}", shorten(line)));
            lines.collect::<Vec<_>>().join("\n")
        };
        Err(Failure::Safety(format!(
            "it is told\n{}\nin place of\n{}",
            show(&faulty_lines),
            show(&expected_lines)
        )))
    };
    let without_news = |lines: &[&Vec<u8>]| {
        let lines = lines.iter().filter(|line| !is_news(line) && !replaces_news(line));
        // The hint at another session's expunge is news too (RFC 5530 §3).
        let without_hint = |line: &[u8]| match line.strip_prefix(b"OK [EXPUNGEISSUED]") {
            Some(text) => [b"OK", text].concat(),
            None => line.to_vec(),
        };
        lines.map(|line| without_hint(line)).collect::<Vec<_>>()
    };
    let is_same = match action {
        Action::Deliver { .. } => true,
        Action::Pop3 { .. } => again || expected_lines == faulty_lines,
        Action::IdleBegin { .. } | Action::IdleEnd { .. } => {
            again || without_news(&expected_lines) == without_news(&faulty_lines)
        }
        Action::Command { command, .. } => {
            let ends_alike = expected.exchange.end() == faulty.exchange.end();
            let may_lack = is_long
                && matches!(
                    command.effect,
                    Effect::Changes | Effect::ChangesSilently | Effect::Unselects
                );
            if may_lack {
                // An attempt without an answer had made the change, or its effect could not be reported at once.
                same_in_essence(&expected.exchange.end(), &faulty.exchange.end())
            } else if command.synced {
                ends_alike && is_subsequence(&expected_lines, &faulty_lines, is_long)
            } else {
                // The command can refer to another state if the client heard news before, also during a failed attempt.
                again
                    || expected.known != faulty.known
                    || without_news(&expected_lines) == without_news(&faulty_lines)
            }
        }
    };
    if is_same { Ok(()) } else { differ() }
}

/// True for responses to the first attempt of a command that a later one does not repeat: CLOSED, and HIGHESTMODSEQ
/// with the first command that enables CONDSTORE (RFC 7162 §3.1). SELECT repeats the latter.
fn is_said_once(action: &Action, line: &[u8]) -> bool {
    let selects = matches!(action, Action::Command { command, .. }
        if command.parts.iter().take(1).any(|part| part.starts_with(b"SELECT") || part.starts_with(b"EXAMINE")));
    line.starts_with(b"* OK [CLOSED]") || (!selects && line.starts_with(b"* OK [HIGHESTMODSEQ"))
}

/// A lower HIGHESTMODSEQ takes the place of news that must wait (RFC 7162 §3.2).
fn replaces_news(line: &[u8]) -> bool {
    line.starts_with(b"* OK [HIGHESTMODSEQ")
}

/// True if the faulty run has all responses of the quiet one in order, with only news between them. In a long
/// outage, the session may be unable to read the news.
fn is_subsequence(expected: &[&Vec<u8>], faulty: &[&Vec<u8>], is_long: bool) -> bool {
    let mut expected = expected.iter().peekable();
    for line in faulty {
        let may_be_added = is_news(line) || is_long && replaces_news(line);
        if expected.next_if_eq(&line).is_none() && !may_be_added {
            return false;
        }
    }
    expected.next().is_none()
}

/// True if both have the same status, and the same UIDs if there are any.
fn same_in_essence(expected: &str, faulty: &str) -> bool {
    let status = |end: &str| end.split(' ').next().map(str::to_owned);
    let uids = |end: &str| {
        let code = end.split_once('[')?.1.split_once(']')?.0.to_owned();
        (code.starts_with("APPENDUID") || code.starts_with("COPYUID")).then_some(code)
    };
    let same_uids = match (uids(expected), uids(faulty)) {
        (Some(expected), Some(faulty)) => expected == faulty,
        _ => true,
    };
    status(expected) == status(faulty) && same_uids
}

fn shown(action: &Action) -> String {
    match action {
        Action::Command { session, command } => {
            let parts: Vec<String> = command.parts.iter().map(|part| shorten(part)).collect();
            format!("{session}: {}", parts.join(" "))
        }
        Action::Deliver { text } => format!("deliver {}", shorten(text.as_bytes())),
        other => format!("{other:?}"),
    }
}

fn shorten(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 300;
    let text = String::from_utf8_lossy(bytes);
    let shown: String = text.chars().take(SHOWN_MAX).collect();
    format!("{shown:?}{}", if text.chars().count() > SHOWN_MAX { "…" } else { "" })
}
