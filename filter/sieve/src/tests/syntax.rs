//! Grammar, `require`, `ihave` and diagnostics.

use super::*;

#[test]
fn comments_case_and_units_are_understood() {
    assert_actions("# a\n/* b\n*/ IF Size :UNDER 1k { DISCARD; } # end", "discard");
    assert_eq!(summary(&outcome_with(&bare("").unwrap(), MESSAGE, |_| {})), "keep");
    assert!(bare("\u{feff}keep;").is_ok());
}

#[test]
fn utf16_and_bare_cr_are_named_as_the_cause() {
    for source in [&b"\xff\xfek\0"[..], b"\xfe\xff\0k", b"k\0e\0", b"\0k\0e"] {
        assert_refused(compile(source, &CompileOptions::default()), "UTF-16");
    }
    assert_refused(bare("# comment\rdiscard;\r"), "bare CR");
}

#[test]
fn strings_are_unescaped_and_get_crlf() {
    assert_actions(r#"reject "a\"b\\c\d";"#, "reject a\"b\\cd");
    assert_actions("reject \"a\nb\r\nc\";", "reject a\r\nb\r\nc");
    assert_actions("reject TEXT: # c\n..a\n.b\r\n\\\n.\n;", "reject .a\r\n.b\r\n\\\r\n");
}

#[test]
fn encoded_characters_follow_the_rfc_examples() {
    for (source, decoded) in [
        ("$${hex:40}", "$@"),
        ("${hex: 40 }", "@"),
        ("${HEX: 40}", "@"),
        ("${hex:40", "${hex:40"),
        ("${hex:400}", "${hex:400}"),
        ("${hex:4${hex:30}}", "${hex:40}"),
        ("${UnICoDE:0000040 e9}", "@é"),
        ("${ unicode:40}", "${ unicode:40}"),
        ("${Unicode:Cool}", "${Unicode:Cool}"),
    ] {
        assert_actions(&format!("fileinto \"{source}\";"), decoded);
    }
    assert_refused(try_script(r#"fileinto "${unicode:200000}";"#), "not a Unicode");
    assert_refused(try_script(r#"fileinto "${unicode:DF01}";"#), "not a Unicode");
    let plain = bare(r#"require "fileinto"; fileinto "${hex:40}${a}";"#).unwrap();
    assert_eq!(summary(&outcome_with(&plain, MESSAGE, |_| {})), "${hex:40}${a}");
}

#[test]
fn errors_name_line_column_and_cause() {
    let errors = bare("keep;\n/* é */ fileinto \"a\";\nif frob { stop 1; }").unwrap_err();
    assert_eq!(
        errors.to_string(),
        "line 2, column 9: 'fileinto' needs require \"fileinto\" at the start of the script\n\
         line 3, column 4: unknown test 'frob'\n\
         line 3, column 16: 'stop' has too many arguments"
    );
}

#[test]
fn invalid_scripts_are_refused() {
    for (source, cause) in [
        ("keep", "expected ';' or '{' after 'keep'"),
        ("keep\nstop;", "is a ';' or ',' missing"),
        ("if true { keep;", "'}' for the '{' of line 1"),
        ("}", "expected a command"),
        ("if false {} else if true {}", "write 'elsif'"),
        ("if size :over 5MB {}", "K, M or G"),
        ("require \"redirect\";", "built in"),
        ("fileinto “a”;", "straight double quotes"),
        ("\u{a0}keep;", "no-break space"),
        ("// a", "a comment starts"),
        ("reject text:\na\n. \n;", "no spaces"),
        ("/* a", "no closing"),
        ("reject \"a\\", "no closing"),
        ("reject text:\na", "no closing"),
        ("reject \"\0\";", "NUL"),
        ("é", "unexpected character \"é\""),
        ("if size :over 99999999999G {}", "too large"),
        ("if size 1 {}", "':over' or ':under'"),
        ("if exists [] {}", "expected a string"),
        ("if true;", "needs a block"),
        ("if (true) {}", "one test"),
        ("if anyof true {}", "in parentheses"),
        ("keep {}", "takes no block"),
        ("else {}", "must follow"),
        ("if true {} else {} elsif true {}", "must follow"),
        ("keep; require \"copy\";", "before all other"),
        ("require \"frob\";", "\"frob\" is not supported"),
        ("keep :copy;", "no option ':copy'"),
        ("fileinto :copy :copy \"a\";", "twice"),
        ("fileinto [\"a\"];", "needs a string as the mailbox, not a list"),
        ("if header :is :contains \"a\" \"b\" {}", "exclude each other"),
        ("if header \"a\" :is \"b\" {}", "not ':is'"),
        ("if header :comparator \"x\" \"a\" \"b\" {}", "unknown comparator"),
        ("if header :value \"x\" \"a\" \"b\" {}", "unknown relation"),
        ("if header :last \"a\" \"b\" {}", "':last' needs ':index'"),
        ("if date :last \"date\" \"year\" \"b\" {}", "':last' needs ':index'"),
        ("if header :index 0 \"a\" \"b\" {}", "counts from 1"),
        ("if header :anychild \"a\" \"b\" {}", "needs ':mime'"),
        ("if header :contains :comparator \"i;ascii-numeric\" \"a\" \"b\" {}", "works only"),
        ("if envelope \"cc\" \"b\" {}", "unknown envelope part"),
        ("break;", "not inside"),
        ("foreverypart { break :name \"a\"; }", "named \"a\""),
        ("extracttext \"a\";", "not inside"),
        ("include \"${a}\";", "cannot contain a variable"),
        ("include \"../a\";", "invalid script name"),
    ] {
        assert_refused(try_script(source), cause);
    }
}

#[test]
fn each_extension_must_be_required() {
    for (extension, source) in [
        ("copy", "redirect :copy \"a@b.c\";"),
        ("imap4flags", "keep :flags \"a\";"),
        ("regex", "if header :regex \"a\" \"b\" {}"),
        ("relational", "if header :count \"eq\" \"a\" \"1\" {}"),
        ("subaddress", "if address :user \"to\" \"b\" {}"),
        ("index", "if header :index 1 \"a\" \"b\" {}"),
        ("mime", "if exists :mime \"a\" {}"),
        ("comparator-i;ascii-numeric", "if header :comparator \"i;ascii-numeric\" \"a\" \"1\" {}"),
        ("date", "if currentdate \"year\" \"1\" {}"),
        ("editheader", "deleteheader \"a\";"),
        ("enotify", "notify \"mailto:a@b.c\";"),
        ("ereject", "ereject \"a\";"),
        ("variables", "set \"a\" \"b\";"),
    ] {
        assert_refused(bare(source), &format!("needs require \"{extension}\""));
        assert!(bare(&format!("require \"{extension}\"; {source}")).is_ok(), "{source}");
    }
    assert!(bare("require \"vacation-seconds\"; vacation :seconds 1 \"a\";").is_ok());
}

#[test]
fn latin1_is_a_warning_in_strings_but_not_in_comments() {
    let source = b"# B\xfcro\nif header \"subject\" \"B\xfcro\" {}";
    let script = compile(source, &CompileOptions::default()).unwrap();
    assert_eq!(Vec::from_iter(script.warnings().iter().map(|warning| warning.line)), [2]);
}

#[test]
fn modified_utf7_and_perl_digit_classes_are_warnings() {
    for (source, count) in [
        (r#"fileinto "B&APw-ro";"#, 1),
        (r#"fileinto "R&-D";"#, 1),
        (r#"fileinto "R&D-Team"; fileinto "Büro";"#, 0),
        (r#"if header :regex "a" "\\d+" {}"#, 1),
        (r#"if header :regex "a" "\\\\d" {}"#, 0),
        (r#"if header :is "a" "\\d${hex:fc}" {}"#, 0),
    ] {
        assert_eq!(script(source).warnings().len(), count, "{source}");
    }
}

#[test]
fn error_in_a_disabled_rule_is_a_warning() {
    let script = bare("if false # true\n{ fileinto \"a\"; redirect \"a@b.c\"; }").unwrap();
    assert_eq!(script.warnings()[0].line, 2);
    assert_eq!(script.redirects(), []);
}

#[test]
fn ihave_enables_extensions_and_skips_unknown_ones() {
    let script = bare(
        r#"require "ihave";
        if ihave "frob" { frob :x 1; } elsif allof(ihave "nic", nic) { nic; }
        if ihave "variables" { discard; }
        if ihave ["fileinto", "copy"] { fileinto :copy "A"; } else { error "none"; }"#,
    )
    .unwrap();
    assert_eq!(script.warnings(), []);
    assert_eq!(summary(&outcome_with(&script, MESSAGE, |_| {})), "A, keep");
    assert_failed(&outcome("discard; error \"broken\";"), "broken");
}

#[test]
fn script_tells_what_it_needs() {
    assert!(!script("if header :mime :type \"content-type\" \"a\" {}").needs_body());
    for source in ["if body \"a\" {}", "foreverypart {}", "if exists :mime :anychild \"a\" {}"] {
        assert!(script(source).needs_body(), "{source}");
    }
    assert!(!script("include \"a\";").needs_body());
    let script = script("include :global \"a\";\nredirect \"A <a@B.c>\"; redirect \"${x}\";");
    assert_eq!((script.includes()[0].global, &script.includes()[0].name[..]), (true, "a"));
    assert_eq!(script.redirects(), [(2, "a@b.c".to_owned())]);
}
