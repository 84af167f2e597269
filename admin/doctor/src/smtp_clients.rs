//! Proposes `[[smtp_client]]` entries for the settings that combine several rights, and names the
//! clients whose mail goes without a signature.

use mailrook_admin_api::{Finding, Severity};
use mailrook_config::{AuthorPolicyConfig, ClientPreset, Config, SmtpClientConfig};
use mailrook_types::NodeRole;

use super::findings_builder::FindingsBuilder;

const CHECK: &str = "smtp-clients";

pub(super) fn judge(config: &Config) -> Vec<Finding> {
    if !config.has_role(NodeRole::Front) {
        return Vec::new();
    }
    let mut notes = FindingsBuilder::new(CHECK, &config.hostname);
    for (relay, number) in config.relay.iter().zip(1_u32..) {
        let entries = SmtpClientConfig::from_relay(relay, &config.filter.trusted);
        notes.add(
            Severity::Advice,
            format!("Table {number} of `[[relay]]` suits devices, but no MTA or list manager."),
            format!(
                "Replace it with {}, and choose the preset. See docs/guides/outbound/smtp-clients.md.",
                Vec::from_iter(entries.iter().map(describe)).join(", and ")
            ),
        );
    }
    let networks = config.trusted_hosts();
    if !networks.is_empty() {
        let entry = SmtpClientConfig {
            preset: Some(ClientPreset::Gateway),
            networks,
            spam_header: Some("X-Spam-Flag".to_owned()),
            ..SmtpClientConfig::default()
        };
        notes.add(
            Severity::Advice,
            format!(
                "`filter.trusted` lets mail from {} skip all hooks and sender authentication.",
                entry.name()
            ),
            match entry.networks.iter().find(|network| network.has_strangers()) {
                Some(wide) => format!("List only your own networks, not {}.", wide.0),
                None => format!("For a gateway, replace it with {}.", describe(&entry)),
            },
        );
    }
    if config.submission.authors == AuthorPolicyConfig::Any {
        notes.add(
            Severity::Advice,
            "`submission.authors = \"any\"` lets every account write in any name. An account gets \
             no signature from an author's domain in which it has no address.",
            format!("Replace it with {}.", application("ACCOUNT", "DOMAIN")),
        );
    }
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
    let advice = format!("For each account that needs one, add {entry}.");
    Some(Finding::new(Severity::Advice, CHECK, &"submission.authors", found).with_advice(advice))
}

/// Reports an account whose mail in the name of `domain` did not get that domain's signature.
pub fn withheld_signature(account: &str, domain: &str) -> Finding {
    let found = format!(
        "{account} recently sent mail in the name of {domain}, without that domain's DKIM signature."
    );
    let advice = format!("If it may write for {domain}, add {}.", application(account, domain));
    Finding::new(Severity::Advice, CHECK, &account, found).with_advice(advice)
}

fn application(account: &str, domain: &str) -> String {
    format!(
        "`[[smtp_client]]` `preset = \"application\"` `logins = [{account:?}]` \
         `signing_domains = [{domain:?}]`"
    )
}

/// Quotes each line of an entry, because advice is a single line.
fn describe(entry: &SmtpClientConfig) -> String {
    format!("`{}`", entry.to_toml().trim_end().replace('\n', "` `"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn findings(tables: &str) -> Vec<Finding> {
        let text =
            format!("hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n{tables}");
        judge(&Config::parse(&text, Path::new("/etc/x.toml")).unwrap())
    }

    #[test]
    fn proposed_entries_are_valid() {
        assert!(findings("").is_empty());
        let found = [
            findings("[[relay]]\nnetworks = ['10.0.0.0/8']\nsenders = ['@a.test']"),
            findings("[filter]\ntrusted = ['::1', '192.0.2.1']"),
            vec![withheld_signature("shop@a.test", "b.test")],
        ];
        for found in found {
            let advice = found[0].advice.as_ref().unwrap();
            let table = Vec::from_iter(advice.split('`').skip(1).step_by(2)).join("\n");
            assert_eq!(SmtpClientConfig::parse_all(&table).unwrap().len(), 1);
        }
    }

    #[test]
    fn network_with_strangers_is_not_proposed_as_a_gateway() {
        let found = findings("[filter]\ntrusted = ['192.0.2.1', '0.0.0.0/0']");
        assert_eq!(found[0].advice.as_deref(), Some("List only your own networks, not 0.0.0.0/0."));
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
