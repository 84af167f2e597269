//! Report after a setup: how to log in, which certificate to trust, which DNS records to publish,
//! and open problems.

use std::{
    fmt::Write as _,
    net::IpAddr,
    path::{Path, PathBuf},
};

use mailrook_admin_api::{DnsRecord, Finding, zone_text};
use mailrook_admin_cli::troubles_text;
use mailrook_config::{self, Config, DEFAULT_PATH};
use mailrook_types::{Address, Domain};
use serde::Serialize;

use super::{backup, blocklists, certificate::for_shell, console, earlier_site, web};

/// `mailrook doctor` checks to omit from the report, which already lists these records as still to
/// be published.
const PUBLISHED: [&str; 5] = ["mx", "spf", "dkim", "dmarc", "tlsrpt"];

/// Results of a setup.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SetupReport {
    pub host_name: String,
    /// Path of the configuration.
    pub config: PathBuf,
    /// True if the server keeps running after the setup.
    pub runs: bool,
    /// True if other nodes can join this server's cluster.
    pub takes_nodes: bool,
    /// Name of the cluster's other node, if this one could be its standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub possible_primary: Option<String>,
    /// URL of the admin console, if it is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console: Option<String>,
    /// File with the secret key of the backups, if it is still on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_key: Option<PathBuf>,
    /// Backup location, if it holds an earlier site. The server then defers all mail and logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_site: Option<String>,
    /// True if the site is known to use no DNS blocklist.
    #[serde(skip)]
    pub lacks_blocklists: bool,
    /// First mail domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<Domain>,
    /// First account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Address>,
    /// Password of the account, if it was generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Self-signed certificate, which mail clients do not trust by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub self_signed: Option<SelfSignedCertificate>,
    /// DNS records to publish.
    pub records: Vec<DnsRecord>,
    /// Findings of `mailrook doctor`.
    pub findings: Vec<Finding>,
    /// Message that explains why `mailrook doctor` did not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_examined: Option<String>,
}

/// A certificate that users must trust manually.
#[derive(Clone, Debug, Serialize)]
pub struct SelfSignedCertificate {
    /// Fingerprint, formatted as mail clients show it.
    pub sha256: String,
    /// Path of the issuing CA's certificate.
    pub ca: PathBuf,
}

/// DNS records with the server's own addresses.
pub fn host_records(host: &Domain, addresses: &[IpAddr]) -> Vec<DnsRecord> {
    let record = |ip: &IpAddr| DnsRecord {
        name: host.to_string(),
        kind: if ip.is_ipv4() { "A" } else { "AAAA" }.to_owned(),
        value: ip.to_string(),
        purpose:
            "address of this server; ask your provider to set the matching reverse DNS (PTR) record"
                .to_owned(),
    };
    addresses.iter().map(record).collect()
}

/// True for the records that [`host_records`] returns.
pub fn is_address_record(record: &DnsRecord) -> bool {
    ["A", "AAAA"].contains(&&*record.kind)
}

impl SetupReport {
    /// Formats the report as human-readable text.
    pub fn text(&self, config: &Config) -> String {
        let mut text = String::new();
        // A recovery replaces the account, the DKIM keys and the site's settings.
        if let (Some(account), None) = (&self.account, &self.earlier_site) {
            text += &self.programs(account, config);
        }
        text += &self.trust(config);
        if !self.runs {
            let _ = write!(text, "\nStart the server:\n  {} serve\n", self.program());
        }
        if self.takes_nodes {
            text += "\nTo add a machine, run `mailrook node token` here and `mailrook setup --join -` on \
             that machine.\n";
        }
        if let Some(location) = &self.earlier_site {
            let key = self.backup_key.as_deref();
            return text
                + &earlier_site::instructions(location, &self.program(), &self.records, key);
        }
        if let Some(primary) = &self.possible_primary {
            let _ = write!(
                text,
                "\nIf you stay with two nodes, make this one a standby that can take over:\n  {} \
                 cluster set --primary {primary}\n",
                self.program()
            );
        }
        if let Some(account) = &self.account {
            text += &self.trial(account, config);
        }
        if self.lacks_blocklists {
            text += &blocklists::instructions(&self.program());
        }
        text += &web::instructions(config, &self.program());
        text += &console::instructions(config, &self.program(), self.account.as_ref());
        if let (Some(domain), false) = (&self.domain, self.records.is_empty()) {
            let _ = write!(
                text,
                "\nPublish these DNS records for {domain} (`mailrook domain dns {domain}` shows \
                 them again):\n\n{}",
                zone_text(&self.records)
            );
        }
        text + &self.left()
            + &backup::instructions(config, &self.program(), self.backup_key.as_deref())
    }

    /// Formats the mail client settings.
    fn programs(&self, account: &Address, config: &Config) -> String {
        let mut text = format!("\nMail client settings:\n  user      {account}\n");
        if let Some(password) = &self.password {
            let _ = writeln!(text, "  password  {password}");
        }
        for (what, services) in [
            ("reading", [("imaps", "IMAP, TLS"), ("imap", "IMAP, STARTTLS")]),
            ("sending", [("submissions", "SMTP, TLS"), ("submission", "SMTP, STARTTLS")]),
        ] {
            let found =
                services.iter().find_map(|(service, how)| Some((place(config, service)?, how)));
            if let Some(((_, port), how)) = found {
                let _ = writeln!(text, "  {what}   {}, port {port} ({how})", self.host_name);
            }
        }
        text
    }

    fn trust(&self, config: &Config) -> String {
        let Some(own) = &self.self_signed else {
            return String::new();
        };
        if config.acme.is_some() {
            return "\nCertificates come from [acme]; `mailrook doctor` checks them.\n".to_owned();
        }
        format!(
            "\nThe certificate is self-signed, so mail clients will ask whether to trust it. \
             Accept it if the SHA-256 fingerprint is:\n  {}\nFor programs that need a CA file, \
             use {}.\nTo get a certificate from Let's Encrypt, under their \
             terms:\n  {} setup --acme\n",
            own.sha256,
            own.ca.display(),
            self.program()
        )
    }

    /// Formats example commands that send and read a test message.
    fn trial(&self, account: &Address, config: &Config) -> String {
        let connection = |service: &str, scheme: &str, usual_port: u16| {
            let (address, port) = place(config, service)?;
            let own = self.self_signed.as_ref().filter(|_| config.acme.is_none());
            let ca = own.map(|own| format!("--cacert {}", for_shell(&own.ca)));
            let resolve = format!("--resolve {}:{port}:{}", self.host_name, numeric(&address));
            // Setup's certificate has the loopback address, but not every other one.
            let (trust, host) = match ca {
                Some(ca) if numeric(&address) == "127.0.0.1" => (ca, &address),
                Some(ca) => (format!("{ca} {resolve}"), &self.host_name),
                None => (resolve, &self.host_name),
            };
            let port = if port == usual_port { String::new() } else { format!(":{port}") };
            Some(format!("curl {trust} --user {account} '{scheme}://{host}{port}"))
        };
        // On port 25, the spam filter would take a test message for a forgery.
        let (Some(send), Some(read)) =
            (connection("submissions", "smtps", 465), connection("imaps", "imaps", 993))
        else {
            return String::new();
        };
        format!(
            "\nTo send and read a test message on this machine:\n  {send}' --mail-from {account} \
             --mail-rcpt {account} -H 'From: {account}' -H 'Subject: hello' -F =hello\n  \
             {read}/INBOX;MAILINDEX=1'\n"
        )
    }

    fn left(&self) -> String {
        if let Some(why) = &self.not_examined {
            return format!("\n{why}\n");
        }
        if self.domain.is_none() {
            return String::new();
        }
        let has_address = self.records.iter().any(is_address_record);
        let is_said = |finding: &Finding| match finding.check.as_str() {
            "hostname" => has_address,
            "certificate" => self.self_signed.is_some(),
            check => PUBLISHED.contains(&check),
        };
        let others = self.findings.iter().filter(|finding| !is_said(finding));
        let others = troubles_text(&others.cloned().collect::<Vec<_>>());
        match others.is_empty() {
            true => "\nRun `mailrook doctor` to check that these records are visible. It found no other problems.\n".to_owned(),
            false => format!("\nRun `mailrook doctor` to check that these records are visible. It found these \
             other problems:\n\n{others}"),
        }
    }

    pub(crate) fn program(&self) -> String {
        match self.config == Path::new(DEFAULT_PATH) {
            true => "mailrook".to_owned(),
            false => format!("mailrook --config {}", for_shell(&self.config)),
        }
    }
}

/// Host and port at which this machine reaches one of its services.
fn place(config: &Config, service: &str) -> Option<(String, u16)> {
    let services = config.listen.services();
    let (_, addresses) = services.iter().find(|(name, _)| *name == service)?;
    addresses.iter().find_map(|address| match address {
        mailrook_config::ListenAddress::Any(port) => Some(("localhost".to_owned(), *port)),
        mailrook_config::ListenAddress::Tcp(address) if address.ip().is_unspecified() => {
            Some(("localhost".to_owned(), address.port()))
        }
        mailrook_config::ListenAddress::Tcp(address) => {
            let host = match address.ip() {
                IpAddr::V4(ip) => ip.to_string(),
                IpAddr::V6(ip) => format!("[{ip}]"),
            };
            Some((host, address.port()))
        }
        mailrook_config::ListenAddress::Unix(_) | mailrook_config::ListenAddress::Systemd(_) => {
            None
        }
    })
}

fn numeric(host: &str) -> &str {
    match host {
        "localhost" => "127.0.0.1",
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(listen: &str) -> Config {
        let text = format!(
            "hostname = \"mail.example.org\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n[listen]\n{listen}"
        );
        Config::parse(&text, Path::new(DEFAULT_PATH)).unwrap()
    }

    fn report() -> SetupReport {
        let account = Address::parse("alice@example.org").unwrap();
        SetupReport {
            host_name: "mail.example.org".to_owned(),
            config: DEFAULT_PATH.into(),
            runs: true,
            domain: Some(account.domain.clone()),
            account: Some(account),
            ..SetupReport::default()
        }
    }

    #[test]
    fn a_newcomer_is_told_what_to_type() {
        let own = SelfSignedCertificate {
            sha256: "AB:CD".to_owned(),
            ca: "/etc/mailrook/tls/ca.pem".into(),
        };
        let first = SetupReport { self_signed: Some(own), runs: false, ..report() };
        let text = first.text(&config(""));
        for line in [
            "  reading   mail.example.org, port 993 (IMAP, TLS)\n",
            "  sending   mail.example.org, port 465 (SMTP, TLS)\n",
            "fingerprint is:\n  AB:CD\n",
            "  mailrook setup --acme\n",
            "  mailrook serve\n",
            "'smtps://localhost' --mail-from alice@example.org",
            "curl --cacert /etc/mailrook/tls/ca.pem --user alice@example.org 'imaps://localhost/INBOX;MAILINDEX=1'",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        assert!(!text.contains("password  "), "{text}");

        let text = first.text(&config("imaps = [\"192.0.2.7:993\"]\n"));
        assert!(text.contains("ca.pem --resolve mail.example.org:993:192.0.2.7 --user"), "{text}");
        assert!(text.contains("  mailrook setup --webmail 192.0.2.7:443\n"), "{text}");

        let text = first.text(&config("[acme]\naccept_terms = true\n"));
        assert!(!text.contains("--acme") && !text.contains("--cacert"), "{text}");
    }

    #[test]
    fn a_trusted_certificate_and_other_ports_are_used() {
        let text =
            report().text(&config("submissions = [\"127.0.0.1:2465\"]\nimaps = [\"*:9993\"]\n"));
        assert!(text.contains("--resolve mail.example.org:2465:127.0.0.1 "), "{text}");
        assert!(
            text.contains("curl --resolve mail.example.org:9993:127.0.0.1 --user alice@example.org 'imaps://mail.example.org:9993/INBOX"),
            "{text}"
        );
        assert!(!text.contains("fingerprint") && !text.contains("Start the server"), "{text}");
    }

    #[test]
    fn nothing_is_said_twice() {
        let finding = |check: &str, found: &str| {
            Finding::new(mailrook_admin_api::Severity::Broken, check, &"example.org", found)
        };
        let findings = vec![finding("mx", "No MX."), finding("ptr", "No PTR.")];
        let text = SetupReport { findings, ..report() }.text(&config(""));
        assert!(text.contains("No PTR. (ptr)") && !text.contains("No MX."), "{text}");
        let text = report().text(&config(""));
        assert!(text.contains("It found no other problems.\n"), "{text}");
    }

    #[test]
    fn the_server_has_a_record_for_each_address() {
        let host = Domain::parse("mail.example.org").unwrap();
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
        let kinds: Vec<_> = host_records(&host, &addresses)
            .into_iter()
            .map(|record| (record.kind, record.value))
            .collect();
        assert_eq!(kinds[0], ("A".to_owned(), "192.0.2.1".to_owned()));
        assert_eq!(kinds[1].0, "AAAA");
    }
}
