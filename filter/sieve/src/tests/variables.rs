//! Variables (RFC 5229) and flags (RFC 5232).

use super::*;

#[test]
fn references_expand_as_in_the_rfc() {
    for (source, expanded) in [
        ("&%${}!", "&%${}!"),
        ("${doh!}", "${doh!}"),
        ("<${full}>", "<>"),
        ("${COMPANY}", "ACME"),
        ("${BAD${Company}", "${BADACME"),
        ("${President, ${Company} Inc.}", "${President, ACME Inc.}"),
        ("${1a}${99999999999999999999}", "${1a}"),
        ("${dollar}{company}", "${company}"),
    ] {
        assert_actions(
            &format!(r#"set "company" "ACME"; set "dollar" "$"; fileinto "{source}";"#),
            expanded,
        );
    }
    for source in [r#"set "1" "a";"#, r#"set "a b" "a";"#, r#"fileinto "${a.b}";"#] {
        assert_refused(try_script(source), "invalid variable name");
    }
}

#[test]
fn modifiers_apply_by_precedence() {
    for (modifiers, value, result) in [
        (":upperfirst :lower", "juMBlEd", "Jumbled"),
        (":lowerfirst :upper", "abé", "aBé"),
        (":length", "aé", "2"),
        (":length :quotewildcard", "a*?", "5"),
        (":quoteregex", "a.(b)", "a\\.\\(b\\)"),
        (":encodeurl", "a é&~", "a%20%C3%A9%26~"),
    ] {
        assert_actions(&format!(r#"set {modifiers} "a" "{value}"; fileinto "${{a}}";"#), result);
    }
    assert_refused(try_script(r#"set :lower :upper "a" "b";"#), "exclude each other");
}

#[test]
fn match_variables_come_from_the_last_successful_match() {
    for (test, captured) in [
        (r#"header :matches "subject" "[*] *""#, "[acme] Café for you|acme|Café for you|"),
        (r#"string :matches "abCabc" "*?b*""#, "abCabc||a|Cabc"),
        (r#"string :matches "a.b.c" "*.*""#, "a.b.c|a|b.c|"),
        (r#"string :regex "xabc" "(a)(q)?(b)""#, "ab|a||b"),
        (
            r#"allof(string :matches "a" "*", not string :matches "b" "x*", string "c" "c")"#,
            "a|a||",
        ),
        (r#"anyof(string :matches "a" "*", string :matches "b" "*")"#, "a|a||"),
        (r#"body :matches "*""#, "|||"),
    ] {
        assert_actions(
            &format!(r#"if {test} {{ fileinto "${{0}}|${{1}}|${{2}}|${{03}}"; }}"#),
            captured,
        );
    }
}

#[test]
fn long_values_are_cut_between_characters() {
    let source =
        format!(r#"set "a" "x{}"; set :length "n" "${{a}}"; fileinto "${{n}}";"#, "é".repeat(3000));
    assert_actions(&source, "2048");
}

#[test]
fn flags_are_a_set_taken_at_each_action() {
    assert_actions(
        r#"addflag ["\\seen  a", "A \\Recent b( é"]; fileinto :copy "X"; removeflag "\\SEEN";
        fileinto :copy :flags "z" "Y"; addflag "b";"#,
        "X +\\Seen +a, Y +z, keep +a +b",
    );
    assert_actions(r#"addflag "a"; setflag "b"; keep; addflag "c";"#, "keep +b");
    assert_actions(r#"fileinto :flags "a" "X"; fileinto :flags "b" "X";"#, "X +b");
    assert_actions(r#"addflag "v" "a b"; removeflag "v" "a"; fileinto "${v}";"#, "b");
    assert_eq!(script(r#"addflag "\\Recent";"#).warnings().len(), 1);
}

#[test]
fn hasflag_splits_its_keys_and_counts_distinct_flags() {
    assert_actions(
        r#"set "v" "a A b"; set "k" "x b"; addflag "junk";
        if allof(hasflag "x JUNK", not hasflag "a", hasflag "v" "${k}", hasflag :count "eq" "v" "2") { discard; }"#,
        "discard",
    );
}

#[test]
fn old_imapflags_has_mark_and_unmark() {
    let script = bare(
        r#"require ["imapflags", "fileinto"]; mark; addflag "x"; fileinto "A"; unmark; keep;"#,
    );
    assert_eq!(
        summary(&outcome_with(&script.unwrap(), MESSAGE, |_| {})),
        "A +\\Flagged +x, keep +x"
    );
}
