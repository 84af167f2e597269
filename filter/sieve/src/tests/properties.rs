//! Properties over generated scripts, patterns and messages.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// Commands in which each `%` stands for a generated string.
const COMMANDS: &[&str] = &[
    "keep;",
    "discard;",
    "stop;",
    "fileinto :copy %;",
    "fileinto :flags % \"A\";",
    "reject %;",
    "redirect \"${a}@b.c\";",
    "vacation :subject % %;",
    "notify \"mailto:a@b.c?body=${a}\";",
    "set :upperfirst :quotewildcard \"a\" %;",
    "addflag %;",
    "addheader \"A\" %;",
    "deleteheader :matches \"a\" %;",
    "foreverypart { extracttext :first 3 \"a\"; }",
    "if header :matches [\"a\", \"to\"] % { set \"a\" \"${1}${2}\"; }",
    "if address :detail :contains \"to\" % { discard; }",
    "if string :regex % \"${a}\" { stop; }",
    "if body :content \"\" :matches % { keep; }",
    "if date :zone % \"a\" \"iso8601\" % { stop; }",
    "if header :mime :anychild :param % \"content-type\" % { discard; }",
];

const MESSAGE_PIECES: &[&[u8]] = &[
    b"A: ",
    b"To: ",
    b"\r\n",
    b"\n",
    b"\r",
    b" ",
    b"\t",
    b"a",
    b"b+c@d",
    b"<",
    b"\"",
    b";",
    b"\xff",
    b"\0",
    b"=?utf-8?q?=C3?=",
    b"1 Jan 9999 23:59 -9999",
    b"\r\n--b\r\n",
    b"\r\n--b--",
    b"Content-Type: multipart/mixed; boundary=b\r\n\r\n",
    b"Content-Type: message/rfc822\r\n\r\n",
    b"Content-Type: text/html\r\n\r\n",
];

fn sources() -> impl Strategy<Value = String> {
    let string = || r"(a|b|é|\*|\?|\\\\|\(|\[| |\n|\$\{a\}|\$\{1\}){0,5}";
    let command = (select(COMMANDS), string(), string()).prop_map(|(command, first, second)| {
        command.replacen('%', &format!("\"{first}\""), 1).replacen('%', &format!("\"{second}\""), 1)
    });
    prop::collection::vec(command, 0..8).prop_map(|commands| commands.join("\n"))
}

/// Matches by the definition, each `*` taking as little as it can. Returns the wildcards' texts.
fn reference_match(pattern: &str, value: &str) -> Option<Vec<String>> {
    let Some((first, rest)) = pattern.split_at_checked(1) else {
        return value.is_empty().then(Vec::new);
    };
    let lengths = if first == "*" { 0..=value.len() } else { 1..=1 };
    lengths.into_iter().find_map(|len| {
        let (taken, left) = value.split_at_checked(len)?;
        match first {
            "*" | "?" => Some([vec![taken.to_owned()], reference_match(rest, left)?].concat()),
            _ => reference_match(rest, left).filter(|_| taken.eq_ignore_ascii_case(first)),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn wildcards_agree_with_the_definition(pattern in "[aB*?]{0,6}", value in "[aAb]{0,7}") {
        let expected = reference_match(&pattern, &value).map_or("keep".into(), |mut texts| {
            texts.resize(6, String::new());
            texts.join(",")
        });
        let source = format!(
            r#"if string :matches "{value}" "{pattern}" {{ fileinto "${{1}},${{2}},${{3}},${{4}},${{5}},${{6}}"; }}"#
        );
        prop_assert_eq!(summary(&outcome(&source)), expected);
    }

    #[test]
    fn quoted_values_match_themselves(value in "[ -~é]{0,12}") {
        let hex: String = value.bytes().map(|byte| format!("${{hex:{byte:x}}}")).collect();
        let source = format!(
            r#"set "v" "{hex}"; set :quotewildcard "w" "${{v}}"; set :quoteregex "r" "${{v}}";
            if allof(string :matches "${{v}}" "${{w}}", string :regex "${{v}}" "^${{r}}$") {{ discard; }}"#
        );
        prop_assert_eq!(summary(&outcome(&source)), "discard");
    }

    #[test]
    fn damaged_scripts_compile_or_point_into_their_source(source in sources(), at: usize, byte: u8, cut: bool) {
        let mut bytes = format!("require {CAPABILITIES:?};\n{source}").into_bytes();
        let at = bytes.len() - at % (source.len() + 1);
        bytes.insert(at, byte);
        bytes.truncate(if cut { at } else { bytes.len() });
        if let Err(errors) = compile(&bytes, &CompileOptions::default()) {
            prop_assert!(!errors.0.is_empty());
            for error in errors.0 {
                let line = bytes.split(|&byte| byte == b'\n').nth(error.line as usize - 1);
                prop_assert!(line.is_some_and(|line| error.column as usize <= line.len() + 1));
                prop_assert!(!error.message.contains(['\r', '\n']));
            }
        }
    }

    #[test]
    fn every_run_decides_the_fate_of_the_message(
        sources in prop::collection::vec((sources(), any::<bool>()), 1..3),
        pieces in prop::collection::vec(select(MESSAGE_PIECES), 0..16),
    ) {
        let scripts: Vec<_> = sources.iter().map(|(source, joins)| (script(source), *joins)).collect();
        let entries = scripts.iter().map(|(script, joins_next)| ChainEntry { name: "s", script, joins_next: *joins_next });
        let (chain, raw): (Vec<_>, _) = (entries.collect(), pieces.concat());
        let message = Message::parse(&raw);
        let input = Input::new(&message, ENVELOPE, NOW);
        let outcome = done(&chain, &input);

        let count = |is: fn(&ActionKind) -> bool| outcome.actions.iter().filter(|action| is(&action.kind)).count();
        let stores = count(|kind| matches!(kind, ActionKind::Store(_)));
        let redirects = count(|kind| matches!(kind, ActionKind::Redirect { .. }));
        let rejects = count(|kind| matches!(kind, ActionKind::Reject { .. }));
        let replies = count(|kind| matches!(kind, ActionKind::Vacation(_)));
        prop_assert!(stores + redirects + rejects + count(|kind| *kind == ActionKind::Discard) > 0);
        prop_assert!(outcome.error.is_none() || stores > 0);
        prop_assert!(rejects + replies <= 1 && (rejects == 0 || stores == 0));
        for header in outcome.actions.iter().filter_map(|action| action.header.as_deref()) {
            let edited = [header, message.body()].concat();
            prop_assert_eq!(Message::parse(&edited).body(), message.body());
        }

        // Neither the trace nor what the first run has cached changes anything.
        let traced = done(&chain, &Input { trace: true, ..input });
        prop_assert_eq!(Outcome { trace: Vec::new(), ..traced }, outcome);
    }
}
