//! Limits on hostile scripts and messages. Cost is counted in steps, never in time.

use super::*;

fn numbered(count: usize, command: &str) -> String {
    (0..count).map(|n| command.replace('#', &n.to_string())).collect()
}

#[test]
fn oversized_scripts_are_refused() {
    assert_refused(bare(&" ".repeat((1 << 20) + 1)), "the limit is 1048576");
    assert_refused(bare(&"if true {".repeat(100_000)), "blocks nest");
    assert_refused(bare(&format!("if {} true {{}}", "not ".repeat(100_000))), "tests nest");
    assert_refused(bare(&format!("if {}", "anyof(".repeat(100_000))), "tests nest");
    assert_refused(bare(&"a;".repeat(100_001)), "commands and tests");
    assert_refused(try_script(&numbered(256, r#"set "v#" "";"#)), "255 variables");
    for pattern in ["(".repeat(100_000), format!("a{}", "*".repeat(100_000)), "a".repeat(100_000)] {
        assert_refused(try_script(&format!("if body :regex \"{pattern}\" {{}}")), "too large");
    }
    assert_refused(try_script(&r#"if body :regex "a{9000}" {}"#.repeat(20)), "too many regular");
    assert_eq!(bare(&"frob;".repeat(100)).unwrap_err().0.len(), 10);
}

#[test]
fn actions_are_limited() {
    for (max, command, cause) in [
        (32, "fileinto \"#\";", "32 actions"),
        (256, "redirect \"#@b.c\";", "256 'redirect'"),
        (4, "notify \"mailto:#@b.c\";", "4 'notify'"),
        (255, "addheader \"A\" \"#\";", "255 header fields"),
    ] {
        assert_eq!(outcome(&numbered(max, command)).error, None);
        assert_failed(&outcome(&numbered(max + 1, command)), cause);
    }
}

#[test]
fn expansion_is_limited() {
    let set = format!("set \"a\" \"{}\";", "x".repeat(4096));
    let (long, list) = ("${a}".repeat(300), ["\"${a}\""; 300].join(","));
    assert_failed(&outcome(&format!("{set} reject \"{long}\";")), "expands to more");
    assert_failed(&outcome(&format!("{set} if string [{list}] \"\" {{}}")), "expands to more");
}

#[test]
fn wildcards_do_not_backtrack() {
    let raw = format!("A: {}\r\n\r\n", "a".repeat(100_000));
    let script =
        script(&format!("if header :matches \"a\" \"{}b*\" {{ discard; }}", "*a".repeat(50)));
    let outcome = outcome_with(&script, &raw, |_| {});
    assert_eq!((summary(&outcome), outcome.error), ("keep".into(), None));
    assert!(outcome.steps < 100_000, "{}", outcome.steps);
}

#[test]
fn expensive_scripts_run_out_of_steps() {
    let nested = numbered(40, "Content-Type: multipart/mixed; boundary=b#x\r\n\r\n--b#x\r\n");
    let raw = format!("A: {}\r\n{nested}\r\n{}", "a".repeat(10_000), "a".repeat(100_000));
    for source in [
        format!("{}{}", "foreverypart {".repeat(20), "}".repeat(20)),
        format!("if header :matches \"a\" \"*{}b*\" {{}}", "a?".repeat(200)),
        r#"if body :regex "(a|b){100}c" {}"#.into(),
        r#"if body :contains "b" {}"#.repeat(50),
    ] {
        let outcome =
            outcome_with(&script(&source), &raw, |input| input.limits.steps_max = 1_000_000);
        assert_failed(&outcome, "more than 1000000 steps");
    }
}

#[test]
fn fields_beyond_the_limit_survive_an_edit() {
    let raw = format!("{}Last: 1\r\n\r\nbody", "A: 1\r\n".repeat(limits::FIELDS_MAX));
    let outcome = outcome_with(&script(r#"deleteheader "a"; deleteheader "last";"#), &raw, |_| {});
    assert_eq!(outcome.actions[0].header.as_deref(), Some(&b"Last: 1\r\n\r\n"[..]));
    assert_eq!(Message::parse(raw.as_bytes()).body(), b"body");
}

#[test]
fn thirty_rules_are_cheap() {
    let rules = numbered(
        15,
        "if header :contains \"subject\" \"w#\" { stop; } if address \"from\" \"#@b.c\" { stop; }",
    );
    let steps = outcome(&rules).steps;
    assert!(steps < 20_000, "{steps}");
}

#[test]
fn memory_of_a_set_of_scripts_is_limited() {
    // Each takes more than half of the limit.
    let tests = r#"if header :regex "a" "a{9000}" {}"#.repeat(12);
    let large = format!("require \"regex\"; {tests}");
    let mut compiler = SetCompiler::default();
    assert!(compiler.compile(large.as_bytes()).is_ok());
    assert!(compiler.compile(b"keep;").is_ok());
    assert_refused(compiler.compile(large.as_bytes()), "in total");
    assert_refused(compiler.compile(b"keep;"), "in total");
}

#[test]
fn an_oversized_attribute_is_not_looked_up() {
    let set = format!("set \"a\" \"{}\";", "x".repeat(4096));
    let test = r#"if specialuse_exists "\\${a}" { discard; }"#;
    assert_actions(&format!("{set} {test}"), "keep");
}

#[test]
fn regular_expressions_are_charged_for_the_work_done() {
    let words = numbered(100, "keyword#x|");
    for (pattern, line, lines, found) in [
        (
            r"name=.{1,80}\\.(exe|scr|js|vbs)".to_owned(),
            "bmFtZT1hLmV4ZSBpcyBub3QgaW4gdGhpcyBhdHRhY2htZW50\r\n",
            8_000,
            "name=\"a.EXE\"",
        ),
        (
            format!("({words}last)"),
            "A line of text in which keyword7 comes close.\r\n",
            2_000,
            "keyword77x",
        ),
    ] {
        let script = script(&format!("if body :raw :regex \"{pattern}\" {{ discard; }}"));
        for (end, expected) in [("", "keep"), (found, "discard")] {
            let raw = format!("A: b\r\n\r\n{}{end}\r\n", line.repeat(lines));
            // The worst cases are 40 and 100 million steps.
            let outcome = outcome_with(&script, &raw, |input| input.limits.steps_max = 5_000_000);
            assert_eq!((summary(&outcome), outcome.error), (expected.into(), None));
        }
    }
}

#[test]
fn regular_expression_with_a_new_state_for_each_byte_runs_out_of_steps() {
    let bits: String = (0..4_000).map(|n| format!("{n:b}")).collect();
    let raw = format!("A: b\r\n\r\n{bits}");
    let script = script(r#"if body :raw :regex "1[01]{200}2" {}"#);
    let outcome = outcome_with(&script, &raw, |input| input.limits.steps_max = 1_000_000);
    assert_failed(&outcome, "more than 1000000 steps");
}

#[test]
fn unicode_casemap_is_charged_for_expansion_and_wildcards() {
    let comparator = r#":comparator "i;unicode-casemap""#;
    for (body, test) in [
        ("\u{fdfa}".repeat(5_000), r#":contains "b""#.to_owned()),
        ("a".repeat(5_000), format!(":matches \"*{}b*\"", "a".repeat(200))),
    ] {
        let script = script(&format!("if body :raw {comparator} {test} {{}}"));
        let raw = format!("A: b\r\n\r\n{body}");
        let outcome = outcome_with(&script, &raw, |input| input.limits.steps_max = 1_000_000);
        assert_failed(&outcome, "more than 1000000 steps");
    }
}
