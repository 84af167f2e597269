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
        assert_refused(
            try_script(&format!("if string :regex \"a\" \"{pattern}\" {{}}")),
            cause,
        );
    }
    assert_failed(
        &outcome(r#"set "p" "("; if string :regex "a" "${p}" {}"#),
        "invalid regular",
    );
}
