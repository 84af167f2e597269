//! Tables `[listen]` and `[tls]`: listen addresses and certificates.

use std::path::PathBuf;

use mailrook_types::NodeRole;
use serde::Serialize;

use super::{
    Config,
    reader::TableReader,
    value::{self, ListenAddress},
};

/// Port of ManageSieve (RFC 5804 §1.8).
const MANAGESIEVE_PORT: u16 = 4190;

/// Listen addresses per service; an empty list disables the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ListenConfig {
    /// Inbound mail from remote hosts.
    pub smtp: Vec<ListenAddress>,
    /// Submission with STARTTLS.
    pub submission: Vec<ListenAddress>,
    /// Submission with implicit TLS.
    pub submissions: Vec<ListenAddress>,
    /// LMTP from a local MTA.
    pub lmtp: Vec<ListenAddress>,
    /// IMAP with STARTTLS.
    pub imap: Vec<ListenAddress>,
    /// IMAP with implicit TLS.
    pub imaps: Vec<ListenAddress>,
    /// POP3 with STLS.
    pub pop3: Vec<ListenAddress>,
    /// POP3 with implicit TLS.
    pub pop3s: Vec<ListenAddress>,
    /// ManageSieve with STARTTLS.
    pub managesieve: Vec<ListenAddress>,
    /// Health checks and metrics.
    pub http: Vec<ListenAddress>,
    /// Public HTTPS site, including mail client autoconfiguration and MTA-STS policies.
    pub https: Vec<ListenAddress>,
    /// ACME HTTP-01 challenges; browsers are redirected to `https`.
    pub acme: Vec<ListenAddress>,
}

/// Certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TlsConfig {
    /// Certificates, selected by SNI. The first is the default for a missing or unknown name.
    pub certificate: Vec<CertificateConfig>,
}

/// Certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CertificateConfig {
    /// PEM file with the certificate chain, leaf first.
    pub chain: PathBuf,
    /// PEM file with the key.
    pub key: PathBuf,
}

impl ListenConfig {
    /// Names of the services with their addresses.
    pub fn services(&self) -> [(&'static str, &Vec<ListenAddress>); 12] {
        [
            ("smtp", &self.smtp),
            ("submission", &self.submission),
            ("submissions", &self.submissions),
            ("lmtp", &self.lmtp),
            ("imap", &self.imap),
            ("imaps", &self.imaps),
            ("pop3", &self.pop3),
            ("pop3s", &self.pop3s),
            ("managesieve", &self.managesieve),
            ("http", &self.http),
            ("https", &self.https),
            ("acme", &self.acme),
        ]
    }

    /// True if the server may start without this listener when its port is in use. This applies
    /// only to ManageSieve's default address, which the administrator may not have configured.
    pub fn is_optional(service: &str, address: &ListenAddress) -> bool {
        service == "managesieve" && *address == ListenAddress::Any(MANAGESIEVE_PORT)
    }
}

/// Reads the listen addresses. Services of roles that the node lacks are disabled by default.
pub(super) fn read(
    section: &TableReader<'_, '_>,
    roles: &[NodeRole],
    orders_certificates: bool,
) -> ListenConfig {
    let addresses = |name, default: &[ListenAddress]| {
        let served = NodeRole::for_service(name).is_none_or(|role| roles.contains(&role));
        let default = if served { default.to_vec() } else { Vec::new() };
        section.get_or(name, default, value::string_list(ListenAddress::parse))
    };
    let any = |port| [ListenAddress::Any(port)];
    let has_clients = roles.iter().any(|role| *role != NodeRole::Store);
    // CAs send HTTP-01 challenges only to this port (RFC 8555 §8.3).
    let acme = match orders_certificates && has_clients {
        true => any(80).to_vec(),
        false => Vec::new(),
    };
    let listen = ListenConfig {
        smtp: addresses("smtp", &any(25)),
        submission: addresses("submission", &any(587)),
        submissions: addresses("submissions", &any(465)),
        lmtp: addresses("lmtp", &[]),
        imap: addresses("imap", &any(143)),
        imaps: addresses("imaps", &any(993)),
        pop3: addresses("pop3", &any(110)),
        pop3s: addresses("pop3s", &any(995)),
        // The default depends on other tables: see `default_managesieve`.
        managesieve: addresses("managesieve", &[]),
        http: addresses("http", &[ListenAddress::Tcp(([127, 0, 0, 1], 8025).into())]),
        // Disabled by default, because many hosts already run a web server.
        https: addresses("https", &[]),
        acme: addresses("acme", &acme),
    };
    section.report_unknown_keys();
    listen
}

/// Enables ManageSieve if the configuration does not mention it and IMAP is on its default address.
/// A site that has moved or restricted IMAP gets no new public port, and a configuration that is
/// valid without ManageSieve stays valid.
pub(super) fn default_managesieve(config: &mut Config, section: &TableReader<'_, '_>) {
    let has_port = |address: &ListenAddress| match address {
        ListenAddress::Any(port) => *port == MANAGESIEVE_PORT,
        ListenAddress::Tcp(address) => address.port() == MANAGESIEVE_PORT,
        ListenAddress::Unix(_) | ListenAddress::Systemd(_) => false,
    };
    let services = config.listen.services().map(|(_, addresses)| addresses);
    let others = [
        &config.admin.listen,
        &config.admin.listen_tls,
        &config.cluster.listen,
    ];
    let is_taken = services.into_iter().chain(others).flatten().any(has_port);
    if section.line_of("managesieve").is_none()
        && config.has_role(NodeRole::Proxy)
        && config.listen.imap == [ListenAddress::Any(143)]
        && !config.login.plaintext
        && !is_taken
    {
        config.listen.managesieve = vec![ListenAddress::Any(MANAGESIEVE_PORT)];
    }
}

pub(super) fn read_tls(section: &TableReader<'_, '_>) -> TlsConfig {
    let mut certificate = Vec::new();
    for (entry, line) in section.tables("certificate") {
        let chain = entry.get("chain", value::path);
        let key = entry.get("key", value::path);
        entry.report_unknown_keys();
        match (chain, key) {
            (Some(chain), Some(key)) => certificate.push(CertificateConfig { chain, key }),
            _ => {
                for name in ["chain", "key"] {
                    if entry.line_of(name).is_none() {
                        entry
                            .reader
                            .report(Some(line), format!("{}: {name} is missing", entry.path));
                    }
                }
            }
        }
    }
    section.report_unknown_keys();
    TlsConfig { certificate }
}
