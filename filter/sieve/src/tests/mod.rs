//! Tests through the public interface. Outcomes are compared as one line of text.

mod actions;
mod bounds;
mod chain;
mod header;
mod matching;
mod mime;
mod properties;
mod state;
mod syntax;
mod variables;

use crate::*;

/// 2026-03-01 12:30:45 UTC, a Sunday.
const NOW: i64 = 1_772_368_245;

const ENVELOPE: Envelope<'static> = Envelope {
    from: "coyote@desert.example",
    to: "runner+lists+rust@example.org",
    other_to: &[],
    auth: None,
};

const MESSAGE: &str = "\
Received: from b by c; Wed, 2 Apr 1997 10:00:00 +0000\r
Received: from a by b; Tue, 1 Apr 1997 23:00:00 +0000\r
From: \"Wile E.\" <coyote+acme@Desert.example>\r
To: birds: runner@example.org, \"a b\"@example.net;, last@example.com\r
Cc: undisclosed-recipients:;\r
Subject: [acme] =?iso-8859-1?q?Caf=E9?= for\r
\tyou  \r
Date: Tue, 1 Apr 1997 09:06:31 -0800\r
Message-ID: <1@desert.example>\r
X-N: 1\r
X-N: 02\r
X-Empty:\r
\r
Look, an anvil.\r
";

/// Compiles a script that may use every announced extension. Its first line stays line 1.
fn script(source: &str) -> Script {
    try_script(source).unwrap_or_else(|errors| panic!("{source}: {errors}"))
}

fn try_script(source: &str) -> Result<Script, CompileErrors> {
    bare(&format!("require {CAPABILITIES:?}; {source}"))
}

fn bare(source: &str) -> Result<Script, CompileErrors> {
    compile(source.as_bytes(), &CompileOptions::default())
}

fn done(chain: &[ChainEntry<'_>], input: &Input<'_>) -> Outcome {
    match run(chain, input, &mut Facts::default()) {
        Run::Done(outcome) => outcome,
        Run::Needs(needs) => panic!("{needs:?}"),
    }
}

fn outcome_with(script: &Script, raw: &str, change: impl FnOnce(&mut Input<'_>)) -> Outcome {
    let message = Message::parse(raw.as_bytes());
    let mut input = Input::new(&message, ENVELOPE, NOW);
    change(&mut input);
    done(&[ChainEntry::new("main", script)], &input)
}

fn outcome(source: &str) -> Outcome {
    outcome_with(&script(source), MESSAGE, |_| {})
}

fn summary(outcome: &Outcome) -> String {
    let describe = |action: &Action| match &action.kind {
        ActionKind::Store(store) => {
            let name = if store.keep { "keep" } else { &store.mailbox };
            store.flags.iter().fold(name.to_owned(), |text, flag| format!("{text} +{flag}"))
        }
        ActionKind::Redirect { address } => format!("redirect {address}"),
        ActionKind::Reject { reason, .. } => format!("reject {reason}"),
        ActionKind::Vacation(vacation) => format!("vacation {}", vacation.reason),
        ActionKind::Notify(notify) => format!("notify {}", notify.to.join(" ")),
        ActionKind::Discard => "discard".into(),
    };
    outcome.actions.iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[track_caller]
fn assert_actions(source: &str, expected: &str) {
    let outcome = outcome(source);
    assert_eq!(outcome.error, None, "{source}");
    assert_eq!(summary(&outcome), expected, "{source}");
}

/// Asserts that a run failed for this cause, and kept the message.
#[track_caller]
fn assert_failed(outcome: &Outcome, cause: &str) {
    let message = outcome.error.as_ref().map_or("no error", |error| &error.message);
    assert!(message.contains(cause), "{message}");
    assert_eq!(summary(outcome), "keep");
}

#[track_caller]
fn assert_refused(result: Result<Script, CompileErrors>, cause: &str) {
    let message = result.err().map_or("no error".into(), |errors| errors.to_string());
    assert!(message.contains(cause), "expected {cause}, got {message}");
}

fn holds_with(test: &str, raw: &str, change: impl FnOnce(&mut Input<'_>)) -> bool {
    let outcome = outcome_with(&script(&format!("if {test} {{ discard; }}")), raw, change);
    assert_eq!(outcome.error, None, "{test}");
    summary(&outcome) == "discard"
}

/// Asserts that the test on each line is true.
#[track_caller]
fn assert_all(raw: &str, tests: &str) {
    for test in tests.lines().filter(|line| !line.trim().is_empty()) {
        assert!(holds_with(test, raw, |_| {}), "{test}");
    }
}

#[test]
fn scripts_and_messages_can_be_shared_between_threads() {
    let (script, message) =
        (script("if body :contains \"anvil\" { discard; }"), Message::parse(MESSAGE.as_bytes()));
    let deliver = || {
        summary(&done(&[ChainEntry::new("main", &script)], &Input::new(&message, ENVELOPE, NOW)))
    };
    std::thread::scope(|scope| {
        for thread in [scope.spawn(deliver), scope.spawn(deliver)] {
            assert_eq!(thread.join().unwrap(), "discard");
        }
    });
}

#[test]
fn trace_explains_tests_and_is_empty_when_off() {
    let source = "if header :is \"x-n\" [\"3\", \"4\"] { stop; }\n\
                  elsif address :domain :contains \"from\" \"desert\" {\nfileinto \"A\"; }";
    let traced = outcome_with(&script(source), MESSAGE, |input| input.trace = true);
    let entries: Vec<_> =
        traced.trace.iter().map(|entry| (entry.line, entry.matched, &entry.text[..])).collect();
    assert_eq!(
        entries,
        [
            (1, Some(false), r#"header "x-n": "1", "02" is not "3" or "4""#),
            (2, Some(true), r#"address "from": "Desert.example" contains "desert""#),
            (3, None, r#"fileinto "A""#),
        ]
    );
    assert_eq!(outcome(source).trace, []);
}
