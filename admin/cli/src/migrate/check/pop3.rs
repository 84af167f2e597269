//! Proposes the settings that keep the old server's POP3 behaviour.

use mailrook_config::Pop3Config;

use super::findings::{Findings, Topic};

/// Compares the translated settings with those here. If they say nothing about POP3 although a back
/// end serves it, Dovecot's defaults are assumed.
pub(super) fn compare(
    translated: &str,
    has_backend: bool,
    here: &Pop3Config,
    findings: &mut Findings,
) {
    let translated: toml::Table = translated.parse().unwrap_or_default();
    for (key, current, in_dovecot, behaviour) in [
        ("lock_session", here.lock_session, false, "concurrent POP3 sessions"),
        ("mark_seen", here.mark_seen, true, "\\Seen after RETR"),
    ] {
        let old = translated.get("pop3").and_then(|it| it.get(key)?.as_bool());
        let (wanted, source) = match old {
            Some(old) => (old, "the old server does"),
            None if has_backend => (in_dovecot, "Dovecot does by default"),
            None => continue,
        };
        if wanted != current {
            let text = format!("set it to {wanted} to handle {behaviour} as {source}");
            findings.add(Topic::Settings, format!("pop3.{key}"), text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differing_pop3_settings_are_proposed() {
        for (translated, has_backend, expected) in [
            ("", false, [false, false]),
            ("", true, [true, true]),
            ("[pop3]\nlock_session = true\nmark_seen = true", true, [false, true]),
        ] {
            let mut findings = Findings::default();
            compare(translated, has_backend, &Pop3Config::default(), &mut findings);
            let proposals = ["lock_session: set it to false", "mark_seen: set it to true"];
            assert_eq!(proposals.map(|it| findings.to_text().contains(it)), expected);
            assert!(findings.result().is_ok());
        }
    }
}
