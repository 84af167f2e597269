//! Commands that need facts: mailboxes, duplicates and includes.

use std::sync::Arc;

use super::*;

/// Runs the first script until it is done. Returns the number of rounds too.
fn resolve(scripts: &[(&str, &str)], answer: impl Fn(&Question) -> bool) -> (Outcome, u32) {
    let (main, message) = (script(scripts[0].1), Message::parse(MESSAGE.as_bytes()));
    let (input, mut facts) = (Input::new(&message, ENVELOPE, NOW), Facts::default());
    for round in 1..=limits::ROUNDS_MAX {
        let needs = match run(&[ChainEntry::new(scripts[0].0, &main)], &input, &mut facts) {
            Run::Done(outcome) => return (outcome, round),
            Run::Needs(needs) => needs,
        };
        for need in needs {
            match need {
                Need::Answer(question) => facts.set_answer(question.clone(), answer(&question)),
                Need::Script(wanted) => {
                    let name =
                        format!("{}{}", if wanted.global { "site/" } else { "" }, wanted.name);
                    let found = scripts.iter().find(|(other, _)| *other == name);
                    facts.set_script(
                        wanted,
                        found.map(|(_, source)| try_script(source).map(Arc::new)),
                    );
                }
            }
        }
    }
    panic!("the rounds did not end");
}

fn include(scripts: &[(&str, &str)]) -> Outcome {
    resolve(scripts, |_| false).0
}

#[test]
fn independent_questions_take_one_extra_round() {
    let source = r#"if envelope :detail :matches "to" "*+*" { set "box" "${1}"; }
        if mailboxexists ["${box}", "inbox"] { fileinto "${box}"; } else { error "assumed no"; }"#;
    let (outcome, rounds) = resolve(
        &[("main", source)],
        |question| matches!(question, Question::MailboxExists(name) if name == "lists" || name == "INBOX"),
    );
    assert_eq!((summary(&outcome), outcome.error, rounds), ("lists".into(), None, 2));
}

#[test]
fn special_use_is_asked_with_its_mailbox() {
    let source = r#"if specialuse_exists "\\Junk" { fileinto "any"; }
        if specialuse_exists "A" "\\Junk" { fileinto "A"; }"#;
    let (outcome, _) = resolve(
        &[("main", source)],
        |question| matches!(question, Question::SpecialUseExists { mailbox: None, attribute } if attribute == "\\Junk"),
    );
    assert_eq!(summary(&outcome), "any");
}

#[test]
fn rounds_and_questions_are_bounded() {
    let dependent: String =
        (0..30).map(|n| format!("if not mailboxexists \"{n}\" {{ stop; }}")).collect();
    assert_failed(&resolve(&[("main", &dependent)], |_| true).0, "too many lookups");
    let many: String = (0..300).map(|n| format!("if mailboxexists \"{n}\" {{}}")).collect();
    assert_failed(&resolve(&[("main", &many)], |_| false).0, "more than 256 lookups");
}

#[test]
fn duplicate_records_new_ids_and_renews_with_last() {
    for (arguments, is_known, actions, recorded) in [
        ("", false, "keep", Some(("", "<1@desert.example>", 43_200))),
        ("", true, "discard", None),
        (":last :seconds 9999999", true, "discard", Some(("", "<1@desert.example>", 172_800))),
        (r#":handle "h" :header "x-n" :seconds 5"#, false, "keep", Some(("h", "1", 5))),
        (r#":uniqueid "u""#, false, "keep", Some(("", "u", 43_200))),
        (r#":header "x-none""#, true, "keep", None),
        (r#":header "x-empty""#, true, "keep", None),
        (":seconds 0", true, "keep", None),
    ] {
        let source = format!("if duplicate {arguments} {{ discard; }}").repeat(2);
        let (outcome, _) = resolve(&[("main", &source)], |_| is_known);
        assert_eq!(summary(&outcome), actions, "{arguments}");
        let records = outcome
            .duplicates
            .iter()
            .map(|record| (&record.id.handle[..], &record.id.id[..], record.seconds));
        assert_eq!(records.collect::<Vec<_>>(), Vec::from_iter(recorded), "{arguments}");
    }
    let failed = include(&[("main", r#"if duplicate { discard; } error "e";"#)]);
    assert_eq!(failed.duplicates, []);
}

#[test]
fn return_ends_the_included_script_and_stop_ends_all() {
    let outcome = include(&[
        (
            "main",
            r#"include "a"; include :once "a"; include :optional "none"; include :global "a"; keep;"#,
        ),
        ("a", r#"vacation "once"; include :once "main"; return; discard;"#),
        ("site/a", r#"fileinto "site"; stop;"#),
    ]);
    assert_eq!((summary(&outcome), outcome.error), ("vacation once, site".into(), None));
}

#[test]
fn only_global_variables_are_shared() {
    let outcome = include(&[
        (
            "main",
            r#"global "g"; set "g" "1"; set "l" "2"; include "a"; fileinto "${g}${l}${global.H}${1}";"#,
        ),
        (
            "a",
            r#"set "global.h" "${global.g}${l}"; set "g" "x"; set "l" "y"; if string :matches "z" "*" {}"#,
        ),
    ]);
    assert_eq!(summary(&outcome), "121");
    assert_refused(try_script(r#"set "a" "1"; global "a";"#), "before it is declared");
}

#[test]
fn failed_include_names_its_script() {
    let main = ("main", r#"discard; include "a";"#);
    assert_failed(&include(&[main]), "personal script \"a\" does not exist");
    assert_failed(&include(&[main, ("a", "frob;")]), "has an error: line 1");
    assert_failed(&include(&[main, ("a", r#"include "a";"#)]), "includes itself");
    let error = include(&[main, ("a", "\nerror \"e\";")]).error.unwrap();
    assert_eq!((&error.script[..], error.line), ("a", 2));
    assert_failed(&include(&[("main", &r#"include "a";"#.repeat(256)), ("a", "")]), "255 includes");
}

#[test]
fn deepest_includes_and_blocks_fit_the_stack() {
    let nested = |depth: usize| {
        let (open, close) = ("if true {".repeat(32), "}".repeat(32));
        let test = format!(
            "{}string :regex \"a\" \"${{x}}{}a{}\"",
            "not ".repeat(30),
            "(".repeat(30),
            ")".repeat(30)
        );
        let source = |n: usize| match n == depth {
            true => format!("{} if {test} {{ discard; {close}", "if true {".repeat(31)),
            false => format!("{open} include \"{}\"; {close}", n + 1),
        };
        let scripts: Vec<_> = (0..=depth).map(|n| (n.to_string(), source(n))).collect();
        include(&scripts.iter().map(|(name, source)| (&name[..], &source[..])).collect::<Vec<_>>())
    };
    assert_eq!(summary(&nested(10)), "discard");
    assert_failed(&nested(11), "more than 10 deep");
}
