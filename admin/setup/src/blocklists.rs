//! DNS blocklists in a setup: their terms, the option and the prompt.

use clap::ValueEnum;
use mailrook_config::Config;

use crate::questions;

/// Value of `--blocklist`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Blocklist {
    Spamhaus,
    Spamcop,
    None,
}

/// Operator of blocklists.
struct Provider {
    choice: Blocklist,
    terms: &'static str,
    /// Each zone, with its other settings. Only documented return codes score, so that a list
    /// that refuses queries or has expired does not turn all mail into spam.
    zones: &'static [(&'static str, &'static str)],
}

static PROVIDERS: [Provider; 2] = [
    Provider {
        choice: Blocklist::Spamhaus,
        terms: "spamhaus: free only for low-volume, non-commercial use, and not through public \
                DNS resolvers; see https://www.spamhaus.org/faq/section/DNSBL%20Usage",
        zones: &[
            // SBL, CSS, XBL, and the two parts of PBL.
            (
                "zen.spamhaus.org",
                r#"codes = ["127.0.0.2=4.0", "127.0.0.3=3.0", "127.0.0.4=4.0", "127.0.0.10=3.0", "127.0.0.11=3.0"]"#,
            ),
            // Spam, phishing, malware and botnets, but not legitimate domains that were abused.
            (
                "dbl.spamhaus.org",
                r#"of = "domain"
codes = ["127.0.1.2=3.0", "127.0.1.4=4.0", "127.0.1.5=4.0", "127.0.1.6=4.0"]"#,
            ),
        ],
    },
    Provider {
        choice: Blocklist::Spamcop,
        terms: "spamcop: provided as is, and aggressive, so it scores little; see \
                https://www.spamcop.net/bl.shtml",
        zones: &[("bl.spamcop.net", r#"codes = ["127.0.0.2=1.5"]"#)],
    },
];

/// Shows the terms, and asks which blocklists to use.
pub fn offer() -> Vec<Blocklist> {
    let question = format!(
        "DNS blocklists catch more spam. Their operators see your senders' IP addresses or \
         domains.\n{}Use DNS blocklists (spamhaus, spamcop, all)?",
        all_terms()
    );
    let hint = || "Enter spamhaus, spamcop, all or no".to_owned();
    questions::offer(&question, |answer| parse_answer(answer).ok_or_else(hint)).unwrap_or_default()
}

/// Terms of use of the chosen blocklists.
pub fn terms(chosen: &[Blocklist]) -> impl Iterator<Item = &'static str> {
    providers(chosen).map(|provider| provider.terms)
}

/// Returns the tables of the chosen blocklists that the configuration lacks.
pub fn missing_tables(chosen: &[Blocklist], config: &Config) -> String {
    let mut text = String::new();
    for Provider { terms, zones, .. } in providers(chosen) {
        for (zone, settings) in *zones {
            if !config.filter.list.iter().any(|list| list.zone.as_str() == *zone) {
                text += &format!("\n# {terms}\n[[filter.list]]\nzone = \"{zone}\"\n{settings}\n");
            }
        }
    }
    text
}

/// Explains how to add blocklists to a configuration without any.
pub fn instructions(program: &str) -> String {
    format!(
        "\nDNS blocklists are off. If their terms suit you, add one with `{program} setup \
         --blocklist NAME`:\n{}",
        all_terms()
    )
}

fn providers(chosen: &[Blocklist]) -> impl Iterator<Item = &'static Provider> {
    PROVIDERS.iter().filter(move |provider| chosen.contains(&provider.choice))
}

fn all_terms() -> String {
    let line = |provider: &Provider| format!("  {}\n", provider.terms);
    PROVIDERS.iter().map(line).collect()
}

fn parse_answer(answer: &str) -> Option<Vec<Blocklist>> {
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" | "all" => Some(PROVIDERS.iter().map(|provider| provider.choice).collect()),
        names => {
            let names = names.split([',', ' ']).filter(|name| !name.is_empty());
            names.map(|name| Blocklist::from_str(name, true).ok()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::SharedSettings;

    use super::*;

    const BASE: &str = "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n";

    fn parsed(text: &str) -> Config {
        Config::parse(text, Path::new("/m.toml")).unwrap()
    }

    fn configured(answer: &str) -> Config {
        let tables = missing_tables(&parse_answer(answer).unwrap(), &parsed(BASE));
        parsed(&format!("{BASE}{tables}"))
    }

    #[test]
    fn only_chosen_blocklists_are_added_once() {
        for (answer, zones) in [("\n", 0), ("none", 0), ("SpamCop", 1), ("all", 3)] {
            let config = configured(answer);
            assert_eq!(config.filter.list.len(), zones, "{answer}");
            assert_eq!(missing_tables(&parse_answer(answer).unwrap(), &config), "");
        }
        assert_eq!(parse_answer("spamhouse"), None);
    }

    #[test]
    fn joining_node_copies_the_offered_blocklists() {
        let member = configured("all");
        let mut text = BASE.to_owned();
        crate::shared_settings::add(
            &mut text,
            Path::new("/m.toml"),
            SharedSettings::of(&member),
            &[],
        );
        assert_eq!(parsed(&text).filter.list, member.filter.list);
    }
}
