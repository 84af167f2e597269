//! Tables `[listen]` and `[tls]`: listen addresses and certificates.

use std::path::PathBuf;

use mailrook_types::NodeRole;
use serde::Serialize;

use super::{
    Config,
    declaration::settings,
    reader::TableReader,
    value::{ListenAddress, listen_addresses, path},
};

/// Port of ManageSieve (RFC 5804 §1.8).
const MANAGESIEVE_PORT: u16 = 4190;

settings! {
    /// Listen addresses of the services; an empty list disables the service. Services of
    /// [roles](../reference/ports.md) that the node lacks are disabled by default.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ListenConfig(roles: &[NodeRole], orders_certificates: bool) for Plain("listen") {
        /// Inbound mail from remote MTAs.
        smtp: Vec<ListenAddress> = ["*:25"], listen_addresses
            => |default| if_served("smtp", roles, default);
        /// Mail submission by users, with STARTTLS.
        submission: Vec<ListenAddress> = ["*:587"], listen_addresses
            => |default| if_served("submission", roles, default);
        /// Mail submission by users, with implicit TLS.
        submissions: Vec<ListenAddress> = ["*:465"], listen_addresses
            => |default| if_served("submissions", roles, default);
        /// LMTP from a local MTA, without authentication or filtering. Never expose it to untrusted
        /// hosts.
        lmtp: Vec<ListenAddress> = [], listen_addresses;
        /// IMAP with STARTTLS.
        imap: Vec<ListenAddress> = ["*:143"], listen_addresses
            => |default| if_served("imap", roles, default);
        /// IMAP with implicit TLS.
        imaps: Vec<ListenAddress> = ["*:993"], listen_addresses
            => |default| if_served("imaps", roles, default);
        /// POP3 with STLS.
        pop3: Vec<ListenAddress> = ["*:110"], listen_addresses
            => |default| if_served("pop3", roles, default);
        /// POP3 with implicit TLS.
        pop3s: Vec<ListenAddress> = ["*:995"], listen_addresses
            => |default| if_served("pop3s", roles, default);
        // The default depends on other tables: see `default_managesieve`.
        /// [ManageSieve](../guides/inbound/sieve.md) with STARTTLS, for mail clients that edit
        /// Sieve scripts. If another program is listening on `*:4190`, the server starts without
        /// ManageSieve.
        managesieve: Vec<ListenAddress>, listen_addresses, shown(["*:4190"]),
            default_is("`[\"*:4190\"]`; `[]` if `imap` is changed or `login.plaintext` is set");
        /// [Health checks and metrics](../guides/operations/monitoring.md): `/livez`, `/readyz` and
        /// `/metrics`.
        http: Vec<ListenAddress> = ["127.0.0.1:8025"], listen_addresses
            => |default| if_served("http", roles, default);
        // Disabled by default, because many hosts already run a web server.
        /// Public HTTPS site, usually `["*:443"]`: [webmail](../guides/operations/webmail.md),
        /// [JMAP](../reference/jmap.md), [client
        /// autoconfiguration](../guides/accounts/mail-clients.md) and MTA-STS policies.
        https: Vec<ListenAddress> = [], listen_addresses;
        /// The same site over plain HTTP, only for the [reverse
        /// proxies](../guides/operations/reverse-proxy.md) in `connections.http_proxies`.
        web: Vec<ListenAddress> = [], listen_addresses;
        /// ACME HTTP-01 challenges, which CAs send to port 80. Browsers are redirected to `https`.
        acme: Vec<ListenAddress> = [], listen_addresses,
            default_is("`[]`; `[\"*:80\"]` with `[acme]` and the role `front` or `proxy`, unless it uses DNS-01")
            => |_| default_acme(roles, orders_certificates);
    }
}

/// Certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TlsConfig {
    /// Certificates, selected by SNI. The first is the default for a missing or unknown name.
    pub certificate: Vec<CertificateConfig>,
}

settings! {
    /// Certificate files. Repeat the table for more
    /// [certificates](../guides/operations/certificates.md); they are selected by SNI and take
    /// precedence over ACME certificates until they expire.
    /// The server's user must be able to read them, but
    /// certbot's directories are accessible to root only.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct CertificateConfig for Array("tls.certificate") {
        /// PEM file with the certificate and its chain, leaf first.
        chain: PathBuf, path, required, reloadable,
            shown("/etc/letsencrypt/live/mail.example.org/fullchain.pem");
        /// PEM file with the private key, readable by the server's user.
        key: PathBuf, path, required, reloadable,
            shown("/etc/letsencrypt/live/mail.example.org/privkey.pem");
    }
}

impl ListenConfig {
    /// Names of the services with their addresses.
    pub fn services(&self) -> [(&'static str, &Vec<ListenAddress>); 13] {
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
            ("web", &self.web),
            ("acme", &self.acme),
        ]
    }

    /// True if the node serves the public site, directly or through a reverse proxy.
    pub fn serves_site(&self) -> bool {
        !self.https.is_empty() || !self.web.is_empty()
    }

    /// True if the server may start without this listener when its port is in use. This applies
    /// only to ManageSieve's default address, which the administrator may not have configured.
    pub fn is_optional(service: &str, address: &ListenAddress) -> bool {
        service == "managesieve" && *address == ListenAddress::Any(MANAGESIEVE_PORT)
    }
}

/// Returns `default`, or no address if the node lacks the service's role.
fn if_served(service: &str, roles: &[NodeRole], default: Vec<ListenAddress>) -> Vec<ListenAddress> {
    match NodeRole::for_service(service).is_none_or(|role| roles.contains(&role)) {
        true => default,
        false => Vec::new(),
    }
}

fn default_acme(roles: &[NodeRole], orders_certificates: bool) -> Vec<ListenAddress> {
    let has_clients = roles.iter().any(|role| *role != NodeRole::Store);
    match orders_certificates && has_clients {
        // CAs send HTTP-01 challenges only to this port (RFC 8555 §8.3).
        true => if_served("acme", roles, vec![ListenAddress::Any(80)]),
        false => Vec::new(),
    }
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
    let others = [&config.admin.listen, &config.admin.listen_tls, &config.cluster.listen];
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
        let files = CertificateConfig::read(&entry);
        for name in ["chain", "key"] {
            if entry.line_of(name).is_none() {
                let text = format!("{}: {name} is missing", entry.path);
                entry.reader.report(Some(line), text);
            }
        }
        if !files.chain.as_os_str().is_empty() && !files.key.as_os_str().is_empty() {
            certificate.push(files);
        }
    }
    section.report_unknown_keys();
    TlsConfig { certificate }
}
