//! Assembles the settings of each server from the tables of the configuration.

use mailrook_config::{Config, NetworkSetting, RelayConfig};
use mailrook_imap_server::MailAccessSettings;
use mailrook_net::IpNetwork;
use mailrook_reports::ReportSettings;
use mailrook_smtp_server::{RelayPermission, SendingLimits, SmtpServerSettings};
use mailrook_types::{AddressPattern, Domain};

/// Converts a list of networks.
pub fn networks(list: &[NetworkSetting]) -> Vec<IpNetwork> {
    list.iter().map(|network| network.0).collect()
}

/// Builds the SMTP and LMTP settings from `[smtp]`, `[submission]`, `[local]`, `[[rewrite]]` and
/// `[[relay]]`.
pub fn smtp_server(config: &Config) -> SmtpServerSettings {
    let relay = |relay| relay_permission(relay, &config.hostname);
    SmtpServerSettings {
        system_names: system_names(),
        smtp: config.smtp.clone(),
        submission: config.submission.clone(),
        rewrite_rules: config.rewrite.clone(),
        relay_permissions: config.relay.iter().map(relay).collect(),
        local_mail_to: config.local.mail_to.clone(),
        ..SmtpServerSettings::new(config.hostname.clone())
    }
}

/// Returns this machine's host names, from which mutt and git build addresses: the kernel's node
/// name and Debian's `/etc/mailname`.
fn system_names() -> Vec<Domain> {
    let node = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let mailname = std::fs::read_to_string("/etc/mailname").unwrap_or_default();
    let names = [node.as_str(), mailname.lines().next().unwrap_or_default()];
    names
        .iter()
        .filter_map(|name| Domain::parse(name.trim()).ok())
        .collect()
}

/// Builds the IMAP and POP3 settings from `[imap]` and `[pop3]`.
pub fn imap_server(config: &Config) -> MailAccessSettings {
    MailAccessSettings {
        imap: config.imap.clone(),
        pop3: config.pop3.clone(),
        login_timeout: config.connections.login_timeout.0,
        ..MailAccessSettings::default()
    }
}

fn relay_permission(relay: &RelayConfig, hostname: &Domain) -> RelayPermission {
    let networks = networks(&relay.networks);
    let named: Vec<String> = networks.iter().map(IpNetwork::to_string).collect();
    let domain = relay.senders.first().map(|sender| match sender {
        AddressPattern::Address(address) => &address.domain,
        AddressPattern::Domain(domain) | AddressPattern::Subdomains(domain) => domain,
    });
    RelayPermission {
        name: format!("relay {}", named.join(" ")),
        networks,
        senders: relay.senders.clone(),
        domain: domain.unwrap_or(hostname).clone(),
        limits: SendingLimits::per_hour(relay.messages_per_hour, relay.recipients_per_hour),
        may_relay: relay.allow_remote,
    }
}

/// Builds the DMARC and TLS report settings from `[reports]`; `None` if no reports are sent.
pub fn reports(config: &Config) -> Option<ReportSettings> {
    let reports = &config.reports;
    Some(ReportSettings {
        sender: reports.from.clone()?,
        reports: reports.clone(),
        tls: config.outgoing.tls_reports,
        ..ReportSettings::new(config.hostname.clone())
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn parse(tables: &str) -> Config {
        let text = format!(
            "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n{tables}"
        );
        Config::parse(&text, Path::new("/etc/x.toml")).unwrap()
    }

    #[test]
    fn relays_write_for_their_first_sender() {
        let config = parse(
            "[[relay]]\nnetworks = [\"10.0.0.0/8\"]\nsenders = [\"scan@a.test\"]\nrecipients_per_hour = 0\n",
        );
        let permission = &smtp_server(&config).relay_permissions[0];
        assert_eq!(permission.name, "relay 10.0.0.0/8");
        assert_eq!(permission.domain.as_str(), "a.test");
        assert_eq!(permission.limits, SendingLimits::per_hour(100, 0));
    }

    #[test]
    fn reports_need_a_sender() {
        assert!(reports(&parse("")).is_none());
        let some = parse("[reports]\nfrom = \"reports@b.test\"\ndmarc = false\n");
        let settings = reports(&some).unwrap();
        assert_eq!(settings.sender.to_string(), "reports@b.test");
        assert_eq!(
            (
                settings.organization(),
                settings.reports.dmarc,
                settings.tls
            ),
            ("m.test", false, true)
        );
    }
}
