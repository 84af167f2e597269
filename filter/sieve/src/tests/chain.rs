//! Several scripts for one message.

use super::*;

/// Runs scripts in a chain. One that starts with `&` joins the next.
fn chain(sources: &[&str]) -> Outcome {
    let scripts: Vec<Script> =
        sources.iter().map(|source| script(source.trim_start_matches('&'))).collect();
    let entries = sources.iter().zip(&scripts).map(|(source, script)| ChainEntry {
        joins_next: source.starts_with('&'),
        ..ChainEntry::new("script", script)
    });
    let message = Message::parse(MESSAGE.as_bytes());
    done(&entries.collect::<Vec<_>>(), &Input::new(&message, ENVELOPE, NOW))
}

#[test]
fn next_script_runs_only_after_a_keep() {
    for (sources, actions) in [
        (&[][..], "keep"),
        (&["discard;", r#"fileinto "B";"#], "discard"),
        (&[r#"fileinto "INBOX";"#, r#"fileinto "B";"#], "INBOX"),
        (&["stop;", r#"fileinto "B";"#], "B"),
        (&[r#"fileinto "A"; keep;"#, r#"fileinto "B"; fileinto "A";"#], "A, B"),
        (&["keep;", "discard;"], "discard"),
        (&[r#"keep :flags "k";"#, ""], "keep +k"),
        (&[r#"addflag "a"; set "v" "1";"#, r#"fileinto "B${v}";"#], "B +a"),
        (&[r#"addheader "A" "b";"#, r#"if exists "a" { discard; }"#], "discard"),
    ] {
        assert_eq!(summary(&chain(sources)), actions, "{sources:?}");
    }
}

#[test]
fn joined_scripts_act_together() {
    let forward = r#"&redirect "a@b.c";"#;
    for (sources, actions) in [
        (&[forward, r#"&vacation "a";"#, "", "keep;"][..], "redirect a@b.c, vacation a"),
        (&[forward, "keep;", r#"fileinto "B";"#], "redirect a@b.c, B"),
        (&[r#"&vacation "a";"#, r#"vacation "b";"#], "vacation a, keep"),
        (&[r#"&vacation "a";"#, r#"reject "b";"#], "reject b"),
        (&[forward, r#"reject "b";"#], "reject b"),
        (&[forward, r#"&vacation "a";"#, "discard;"], "discard"),
        (&[forward, r#"redirect "a@b.c"; discard;"#], "redirect a@b.c, discard"),
        (&[r#"redirect :copy "a@b.c";"#, r#"reject "b";"#], "redirect a@b.c, reject b"),
        (&[r#"&fileinto "A";"#, r#"reject "b";"#], "A"),
    ] {
        assert_eq!(summary(&chain(sources)), actions, "{sources:?}");
    }
}

#[test]
fn error_spares_earlier_scripts_and_ends_the_chain() {
    let outcome = chain(&[
        r#"&fileinto "A"; addheader "X" "1";"#,
        r#"fileinto "B"; addheader "Y" "2"; error "e";"#,
        "discard;",
    ]);
    assert_eq!(summary(&outcome), "A, keep");
    assert_eq!(outcome.error.unwrap().chain_index, 1);
    assert!(outcome.actions[1].header.as_ref().unwrap().starts_with(b"X: 1\r\nReceived"));
}
