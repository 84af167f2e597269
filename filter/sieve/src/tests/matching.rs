//! Match types and comparators.

use super::*;

#[test]
fn comparators_follow_rfc_4790() {
    assert_all(
        MESSAGE,
        r#"string "Ab" "aB"
        not string :comparator "i;octet" "Ab" "aB"
        not string "É" "é"
        string :contains "xABy" ["q", "ab"]
        not string :comparator "i;octet" :contains "xABy" "ab"
        string :contains "" ""
        string :value "gt" "_" "a"
        string :value "lt" "10" "9"
        string :comparator "i;ascii-numeric" :value "gt" "10" "9"
        string :comparator "i;ascii-numeric" "007x" "7"
        string :comparator "i;ascii-numeric" "" "x"
        string :comparator "i;ascii-numeric" :value "gt" "-1" "99999999999999999999999"
        string :comparator "i;ascii-numeric" :value "le" "00" "0"
        string :value "ne" ["a", "b"] "a"
        string :count "eq" ["a", "", "b"] "2""#,
    );
}

#[test]
fn wildcards_match_whole_values() {
    assert_all(
        MESSAGE,
        r#"string :matches "" "*"
        string :matches "" ""
        not string :matches "" "?"
        not string :matches "ab" "a"
        string :matches "aBc" "A?C"
        not string :matches "aba" "ab*ba"
        string :matches "a*?\\" "a\\*\\?\\\\"
        not string :matches "ab" "a\\*"
        string :matches "é" "??""#,
    );
}

#[test]
fn regular_expressions_are_posix() {
    assert_all(
        MESSAGE,
        r#"string :regex "xAb1" "a\\w[[:digit:]]$"
        not string :comparator "i;octet" :regex "A" "a"
        string :regex "\\" "^[\\]$"
        string :regex "]-" "^[]a][a-]$"
        string :regex "&~[" "^[&&~~[]+$"
        string :regex "d" "\\d"
        string :regex "a)" "a)"
        string :regex "b" "^a+?b$"
        string :regex "aaa" "^a{2,}$"
        not string :regex "aaa" "^a{,2}$"
        string :regex "a${hex:0a}b" "^a.b$"
        string :regex "un café" "\\<café"
        string :regex "" "a|""#,
    );
    for (pattern, cause) in [
        ("(a", "no closing"),
        ("[a", "no closing"),
        ("*a", "nothing to repeat"),
        ("(?i)a", "nothing to repeat"),
        ("a{3,2}", "repetition"),
        ("[z-a]", "range"),
        ("[[:frob:]]", "class"),
        ("(a)\\\\1", "back references"),
        ("((a{255}){255}){255}", "too large"),
    ] {
        assert_refused(try_script(&format!("if string :regex \"a\" \"{pattern}\" {{}}")), cause);
    }
    assert_failed(&outcome(r#"set "p" "("; if string :regex "a" "${p}" {}"#), "invalid regular");
}

#[test]
fn unicode_casemap_follows_rfc_5051() {
    let tests = r#"string # "ÄRGER Ωμέγας Счёт" "ärger ωΜΈΓΑΣ сЧЁТ"
        string # "é" "E${unicode:301}"
        not string # "é" "e"
        string # "Ａ１" "a1"
        string # "ǆ" "Ǆ"
        string # "ᾳ" "ᾼ"
        not string # "ß" "ss"
        string # :value "lt" "ä" "B"
        string # :count "eq" ["a", "b"] "2"
        header # :contains "subject" "CAFÉ"
        not string # :contains "한" "하"
        string # :contains "${hex:ff}Ä" "ä"
        string # :matches "Café crème" "CAF? *ÈME"
        not string # :matches "é" "??"
        string # :matches "" "*"
        not string # :matches "" "?"
        not string # :matches "äbä" "äb*bä"
        string # :matches "äbäb" "*ÄB"
        string # :matches "ä*" "Ä\\*"
        not string # :matches "はい!" "はい？"
        string # :matches "はい?" "はい？""#;
    let comparator = r#":comparator "i;unicode-casemap""#;
    assert_all(MESSAGE, &tests.replace('#', comparator));
    assert_actions(
        &format!(
            r#"if string {comparator} :matches "Für ﬁx: Zoë" "F?R *: *" {{ fileinto "${{1}}|${{2}}|${{3}}"; }}"#
        ),
        "ü|ﬁx|Zoë",
    );
    assert_refused(
        try_script(&format!(r#"if string {comparator} :regex "a" "a" {{}}"#)),
        "works only with",
    );
    assert_refused(bare(&format!(r#"if header {comparator} "a" "a" {{}}"#)), "needs require");
}

/// The webmail writes this form.
#[test]
fn unicode_casemap_can_be_optional() {
    let source = r#"require "ihave"; if anyof (header :contains "subject" "CAFÉ",
        allof (ihave "comparator-i;unicode-casemap",
            header :comparator "i;unicode-casemap" :contains "subject" "CAFÉ")) { discard; }"#;
    let script = compile(source.as_bytes(), &CompileOptions::default()).unwrap();
    assert_eq!(summary(&outcome_with(&script, MESSAGE, |_| {})), "discard");
}

#[test]
fn regular_expressions_match_alike_in_long_values() {
    let filler = "-".repeat(20_000);
    for (pattern, text, expected) in [
        ("a.b$", "A\nB", true),
        ("a.b$", "a\nb-", false),
        ("ab", "ab", true),
        ("ab", "ab--", true),
        (r"\\<café", "café", true),
        (r"\\<afé", "café", false),
        ("^-+x", "x", true),
        ("^x", "x", false),
    ] {
        // The optional part makes the worst case large, so that the search is metered.
        let test = format!(r#"body :raw :regex "(q{{999}})?{pattern}""#);
        let raw = format!("A: b\r\n\r\n{filler}{text}");
        assert_eq!(holds_with(&test, &raw, |_| {}), expected, "{test}");
    }
}
