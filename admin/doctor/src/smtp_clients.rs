//! Names the SMTP clients whose entries never apply, or whose mail goes without a signature.

use mailrook_admin_api::{Finding, Severity};
use mailrook_config::Config;
use mailrook_types::NodeRole;

use super::findings_builder::FindingsBuilder;

const CHECK: &str = "smtp-clients";

pub(super) fn judge(config: &Config) -> Vec<Finding> {
    if !config.has_role(NodeRole::Front) {
        return Vec::new();
    }
    let mut notes = FindingsBuilder::new(CHECK, &config.hostname);
    for entry in &config.smtp_client {
        let is_unsigned = entry.signing_domains.is_none() && entry.signing_domains().is_empty();
        if is_unsigned && entry.relay() && !entry.networks.is_empty() {
            notes.add(
                Severity::Warning,
                format!("Mail from the SMTP client {} gets no DKIM signature.", entry.name()),
                "List its domains in `signing_domains`, or set `signing_domains = []` if it signs \
                 its own mail.",
            );
        }
    }
    for found in config.shadowed_clients() {
        notes.add(
            Severity::Warning,
            format!("{found}."),
            "Put the narrower `[[smtp_client]]` first.",
        );
    }
    notes.into_findings()
}

/// Names the hosted domains whose accounts may write in each other's name, but without a signature.
pub fn unsigned_authors(domains: &[String]) -> Option<Finding> {
    const NAMED_MAX: usize = 10;
    if domains.len() < 2 {
        return None;
    }
    let mut names = domains[..domains.len().min(NAMED_MAX)].join(", ");
    if domains.len() > NAMED_MAX {
        names.push_str(" and other domains");
    }
    let found = format!("The accounts of {names} get no DKIM signature from each other's domains.");
    let entry = application("ACCOUNT", "DOMAIN");
    let advice = format!("For each account that needs one, add {entry} as the first entry.");
    Some(Finding::new(Severity::Advice, CHECK, &"smtp_client", found).with_advice(advice))
}

/// Reports an account whose mail in the name of `domain` did not get that domain's signature.
pub fn withheld_signature(account: &str, domain: &str) -> Finding {
    let found = format!(
        "{account} recently sent mail in the name of {domain}, without that domain's DKIM signature."
    );
    let advice = format!(
        "If it may write for {domain}, add {} as the first entry.",
        application(account, domain)
    );
    Finding::new(Severity::Advice, CHECK, &account, found).with_advice(advice)
}

fn application(account: &str, domain: &str) -> String {
    format!(
        "`[[smtp_client]]` `preset = \"application\"` `logins = [{account:?}]` \
         `signing_domains = [{domain:?}]`"
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::SmtpClientConfig;

    use super::*;

    fn findings(tables: &str) -> Vec<Finding> {
        let text =
            format!("hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n{tables}");
        judge(&Config::parse(&text, Path::new("/etc/x.toml")).unwrap())
    }

    #[test]
    fn proposed_entries_are_valid() {
        assert!(findings("").is_empty());
        let advice = withheld_signature("shop@a.test", "b.test").advice.unwrap();
        let table = Vec::from_iter(advice.split('`').skip(1).step_by(2)).join("\n");
        assert_eq!(SmtpClientConfig::parse_all(&table).unwrap().len(), 1);
    }

    #[test]
    fn domains_are_named_before_any_mail_is_sent() {
        let domains = ["a.test", "b.test"].map(String::from);
        assert!(unsigned_authors(&domains[..1]).is_none());
        assert!(unsigned_authors(&domains).unwrap().found.contains("a.test, b.test"));
    }

    #[test]
    fn entry_behind_a_wider_one_is_named() {
        let entry = |keys: &str| {
            format!("[[smtp_client]]\npreset = 'device'\nsenders = ['@a.test']\n{keys}\n")
        };
        for (wide, narrow) in [
            ("networks = ['10.0.0.0/24']", "networks = ['10.0.0.7']"),
            ("logins = ['@a.test']", "logins = ['shop@a.test']"),
        ] {
            assert!(findings(&[narrow, wide].map(entry).concat()).is_empty());
            let found = findings(&[wide, narrow].map(entry).concat());
            assert!(found[0].found.contains("never applies"), "{found:?}");
        }
    }

    #[test]
    fn mta_without_signing_domains_is_named() {
        let mta = "[[smtp_client]]\npreset = 'mta'\nname = 'exchange'\nnetworks = ['10.0.0.1']\n";
        assert!(findings(mta)[0].found.contains("exchange gets no DKIM"));
        assert!(findings(&format!("{mta}signing_domains = []")).is_empty());
    }
}
