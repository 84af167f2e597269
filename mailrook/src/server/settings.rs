//! Assembles the settings of each server from the tables of the configuration.

use mailrook_config::{Config, NetworkSetting};
use mailrook_imap_server::MailAccessSettings;
use mailrook_net::IpNetwork;
use mailrook_reports::ReportSettings;
use mailrook_smtp_server::SmtpServerSettings;
use mailrook_types::Domain;

/// Converts a list of networks.
pub fn networks(list: &[NetworkSetting]) -> Vec<IpNetwork> {
    list.iter().map(|network| network.0).collect()
}

/// Returns the networks of gateways and MTAs, which have no connection limit on port 25.
pub fn mail_servers(config: &Config) -> Vec<IpNetwork> {
    let entries = config.smtp_client.iter().filter(|it| it.is_mail_server());
    entries.flat_map(|it| networks(&it.networks)).collect()
}

/// Builds the SMTP and LMTP settings from `[smtp]`, `[local]`, `[[rewrite]]` and
/// the client table.
pub fn smtp_server(config: &Config) -> SmtpServerSettings {
    SmtpServerSettings {
        system_names: system_names(),
        smtp: config.smtp.clone(),
        submission: config.submission.clone(),
        rewrite_rules: config.rewrite.clone(),
        clients: config.smtp_client.clone(),
        local_mail_to: config.local.mail_to.clone(),
        ..SmtpServerSettings::new(config.hostname.clone())
    }
}

/// Returns this machine's host names, from which mutt and git build addresses: the kernel's node
/// name and Debian's `/etc/mailname`.
fn system_names() -> Vec<Domain> {
    let node = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mailname = std::fs::read_to_string("/etc/mailname").unwrap_or_default();
    let names = [node.as_str(), mailname.lines().next().unwrap_or_default()];
    names.iter().filter_map(|name| Domain::parse(name.trim()).ok()).collect()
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
    fn gateway_has_no_connection_limit_on_port_25() {
        let config = parse(
            "[connections]\nper_address_max = 1\n\
             [[smtp_client]]\npreset = 'gateway'\nnetworks = ['192.0.2.1']\n",
        );
        for (service, host, is_exempt) in
            [("smtp", 1, true), ("smtp", 2, false), ("imap", 1, false)]
        {
            let limiter = crate::server::accept::limiter(&config, service);
            let client = Some(std::net::Ipv4Addr::new(192, 0, 2, host).into());
            let _first = limiter.admit(client).unwrap();
            assert_eq!(limiter.admit(client).is_ok(), is_exempt, "{service} {host}");
        }
    }

    #[test]
    fn reports_need_a_sender() {
        assert!(reports(&parse("")).is_none());
        let some = parse("[reports]\nfrom = \"reports@b.test\"\ndmarc = false\n");
        let settings = reports(&some).unwrap();
        assert_eq!(settings.sender.to_string(), "reports@b.test");
        assert_eq!(
            (settings.organization(), settings.reports.dmarc, settings.tls),
            ("m.test", false, true)
        );
    }
}
