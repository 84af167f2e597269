//! Configuration: one strictly validated TOML file. [`EXAMPLE`] lists all keys with their defaults,
//! and `mailrook config example` prints it; a test keeps it complete.
//!
//! - `reader` walks the document and reports each unknown key with its line and the closest valid
//!   name; `syntax_errors` and `key_locations` build the messages.
//! - `value` parses sizes, durations and addresses.
//! - `checks` detects conflicts between settings.
//!
//! *Architecture Invariant:* this crate depends on no server. It starts nothing and opens only the
//! configuration file. Its values are fully validated, so callers do not check them again.

mod acme;
mod admin;
mod backup;
mod checks;
mod connections;
mod dns;
mod filter;
mod former_keys;
mod hooks;
mod key_locations;
mod ldap;
mod listen;
mod log;
mod mail_access;
mod oauth;
mod outgoing;
mod reader;
mod relay;
mod reports;
mod rewrite;
mod sieve;
mod smtp;
mod store;
mod submission;
mod syntax_errors;
mod value;
mod web;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use mailrook_net::CertificateFiles;
use mailrook_types::{Domain, NodeRole};
use serde::Serialize;
use thiserror::Error;

pub use acme::AcmeConfig;
pub use admin::{AdminConfig, AdminSocketConfig};
pub use backup::{BackupConfig, DayTime};
pub use connections::{ConnectionsConfig, LoginConfig, NetworkSetting};
pub use dns::{DnsConfig, DnsServerAddress, DnssecMode};
pub use filter::{
    DmarcEnforcementConfig, DnsListConfig, DnsListSubjectConfig, EarlyTalkerConfig,
    GreylistScopeConfig, SpamFilterConfig, SpamScoreConfig,
};
pub use former_keys::FORMER_KEYS;
pub use hooks::{
    HookAddressConfig, HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig,
};
pub use ldap::{LdapConfig, LdapPreset, LdapUrl};
pub use listen::{CertificateConfig, ListenConfig, TlsConfig};
pub use log::{LogConfig, LogFormat, LogLevel};
pub use mail_access::{ImapConfig, Pop3Config};
pub use oauth::{
    IntrospectionConfig, JwksConfig, JwksSourceConfig, OauthConfig, TokenVerificationConfig,
    WebmailSignOnConfig,
};
pub use outgoing::{
    MailRouteConfig, MailRouteCredentials, MailRouteDomain, MailRouteHost, MailRouteTargetConfig,
    MailRouteTlsConfig, OutgoingConfig,
};
pub use reader::ConfigProblems;
use reader::{ConfigReader, TableReader};
pub use relay::{DEFAULT_SPOOL, LocalMailConfig, RelayConfig, spool_path};
pub use reports::ReportsConfig;
pub use rewrite::{RewriteConfig, RewriteScope};
pub use sieve::SieveConfig;
pub use smtp::{BareNewlineConfig, SmtpConfig};
pub use store::{ClusterConfig, StoreConfig};
pub use submission::{AuthorPolicyConfig, SubmissionConfig};
pub use value::{ByteSize, ListenAddress, TimeSpan};
pub use web::{MtaStsConfig, WebConfig};

/// Example configuration with all keys, their defaults and comments.
pub const EXAMPLE: &str = include_str!("example.toml");

/// Default path of the configuration file.
pub const DEFAULT_PATH: &str = "/etc/mailrook/mailrook.toml";

/// Default data directory.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/mailrook";

/// Maximum size of the configuration file; guards against a wrong path.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Validated configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Config {
    /// Data directory.
    pub data_dir: PathBuf,
    /// DNS name of this server, also used in SMTP greetings.
    pub hostname: Domain,
    /// User to switch to after binding the ports, when started as root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Roles of this node; at least one.
    pub roles: Vec<NodeRole>,
    /// Listen addresses of the services.
    pub listen: ListenConfig,
    /// Certificates from files.
    pub tls: TlsConfig,
    /// ACME settings; `None` if ACME is disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<AcmeConfig>,
    /// Incoming mail.
    pub smtp: SmtpConfig,
    /// Submission of mail by users.
    pub submission: SubmissionConfig,
    /// Spam filter for inbound mail.
    pub filter: SpamFilterConfig,
    /// Sieve scripts, vacation and forwarding.
    pub sieve: SieveConfig,
    /// Outbound delivery.
    pub outgoing: OutgoingConfig,
    /// DNS resolver.
    pub dns: DnsConfig,
    /// DMARC and TLS reports to other domains.
    pub reports: ReportsConfig,
    /// External filters (milters and rspamd).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hook: Vec<HookConfig>,
    /// Address rewriting rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rewrite: Vec<RewriteConfig>,
    /// Networks that may relay without authentication.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relay: Vec<RelayConfig>,
    /// Mail from programs on this host.
    pub local: LocalMailConfig,
    /// Settings of IMAP.
    pub imap: ImapConfig,
    /// Settings of POP3.
    pub pop3: Pop3Config,
    /// Password authentication.
    pub login: LoginConfig,
    /// Accounts and passwords from LDAP; `None` if disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ldap: Option<LdapConfig>,
    /// OAuth authentication; `None` if disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OauthConfig>,
    /// Public HTTPS site.
    pub web: WebConfig,
    /// Connection limits.
    pub connections: ConnectionsConfig,
    /// Settings of the store.
    pub store: StoreConfig,
    /// Cluster networking and node identity.
    pub cluster: ClusterConfig,
    /// Backups.
    pub backup: BackupConfig,
    /// Logging settings.
    pub log: LogConfig,
    /// Endpoints for admin commands.
    pub admin: AdminConfig,
}

/// Failure to load the configuration.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {path}: {error}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Reason.
        error: io::Error,
    },
    /// The file is invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigProblems),
}

impl Config {
    /// Reads and validates a configuration file.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let (path, text) = Config::read(path)?;
        Ok(Config::parse(&text, &path)?)
    }

    fn read(path: &Path) -> Result<(PathBuf, String), ConfigError> {
        let at_fault = |error| ConfigError::Read {
            path: path.to_owned(),
            error,
        };
        let path = std::path::absolute(path).map_err(at_fault)?;
        let mut bytes = Vec::new();
        let file = fs::File::open(&path).map_err(at_fault)?;
        io::Read::read_to_end(&mut io::Read::take(file, FILE_BYTES_MAX + 1), &mut bytes)
            .map_err(at_fault)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            let large = format!("the file has more than {FILE_BYTES_MAX} bytes; check the path");
            return Err(at_fault(io::Error::new(io::ErrorKind::FileTooLarge, large)));
        }
        match String::from_utf8(bytes) {
            Ok(text) => Ok((path, text)),
            Err(error) => Err(ConfigProblems::not_utf8(&path, &error).into()),
        }
    }

    /// Parses and validates `text`. `path` appears in error messages, and relative paths are
    /// resolved against its directory.
    pub fn parse(text: &str, path: &Path) -> Result<Config, ConfigProblems> {
        let folder = path.parent().unwrap_or(Path::new("/"));
        let reader = ConfigReader::new(text, folder);
        let config = reader
            .document()
            .and_then(|document| read(&reader.root(&document)));
        let problems = reader.into_problems();
        match config {
            Some(config) if problems.is_empty() => Ok(config),
            _ => Err(ConfigProblems {
                file: path.display().to_string(),
                problems,
            }),
        }
    }

    /// Returns warnings about settings that are valid but probably unintended.
    pub fn warnings(&self) -> Vec<String> {
        checks::warnings(self)
    }

    /// True if the node has this role.
    pub fn has_role(&self, role: NodeRole) -> bool {
        self.roles.contains(&role)
    }

    /// Directory of the node's replicas.
    pub fn store_dir(&self) -> PathBuf {
        self.data_dir.join("store")
    }

    /// Directory of the node's credentials and member list.
    pub fn cluster_dir(&self) -> PathBuf {
        self.data_dir.join("cluster")
    }

    /// Certificate files for the listeners.
    pub fn certificate_files(&self) -> Vec<CertificateFiles> {
        let files = |certificate: &CertificateConfig| CertificateFiles {
            chain: certificate.chain.clone(),
            key: certificate.key.clone(),
        };
        self.tls.certificate.iter().map(files).collect()
    }
}

fn read(root: &TableReader<'_, '_>) -> Option<Config> {
    let data_dir = root.get_or("data_dir", PathBuf::from(DEFAULT_DATA_DIR), value::path);
    let hostname = read_hostname(root);
    let user = root.get("user", value::string);
    let roles = root.get("roles", value::roles);
    let acme = acme::read(&root.table("acme"));
    let listen = root.table("listen");
    let smtp = root.table("smtp");
    let imap = root.table("imap");
    let login = root.table("login");
    let connections = root.table("connections");
    let bounds = connections::read(&connections);
    let admin = root.table("admin");
    let cluster = root.table("cluster");
    // A missing host name has been reported; use a placeholder to validate the rest.
    let hostname = hostname.or_else(|| value::hostname("localhost").ok())?;
    let node = store::read_cluster(&cluster, &hostname);
    let roles = roles.unwrap_or_else(|| match node.witness {
        true => vec![NodeRole::Store],
        false => NodeRole::ALL.to_vec(),
    });
    let mut config = Config {
        user,
        listen: listen::read(&listen, &roles, acme.is_some()),
        roles,
        tls: listen::read_tls(&root.table("tls")),
        acme,
        smtp: smtp::read(&smtp, &bounds),
        submission: submission::read(&root.table("submission")),
        filter: filter::read(&root.table("filter")),
        sieve: sieve::read(&root.table("sieve")),
        outgoing: outgoing::read(&root.table("outgoing")),
        dns: dns::read(&root.table("dns")),
        reports: reports::read(&root.table("reports")),
        hook: hooks::read(root),
        rewrite: rewrite::read(root),
        relay: relay::read(root),
        local: relay::read_local(&root.table("local"), &data_dir),
        imap: mail_access::read_imap(&imap),
        pop3: mail_access::read_pop3(&root.table("pop3")),
        login: connections::read_login(&login, &bounds),
        ldap: ldap::read(&root.table("ldap")),
        oauth: oauth::read(&root.table("oauth")),
        web: web::read(&root.table("web")),
        connections: bounds,
        store: store::read(&root.table("store")),
        cluster: node,
        backup: backup::read(&root.table("backup")),
        log: log::read(&root.table("log")),
        admin: admin::read(&admin, &data_dir),
        hostname,
        data_dir,
    };
    root.report_unknown_keys();
    listen::default_managesieve(&mut config, &listen);
    checks::roles(&config, root, &listen);
    checks::witness(&config, &cluster);
    checks::tls(&config, &listen);
    checks::plaintext(&config, &login);
    checks::admin(&config, &admin);
    checks::addresses(&config, &listen, &admin, &cluster);
    checks::cluster(&config, &cluster);
    checks::smtp_memory(&config.smtp, &smtp);
    checks::imap_memory(&config.imap, &imap);
    checks::connections(&config.connections, &connections);
    Some(config)
}

/// Reads `hostname`, falling back to the system's host name if it is fully qualified.
fn read_hostname(root: &TableReader<'_, '_>) -> Option<Domain> {
    if let Some(name) = root.get("hostname", value::parsed_string(value::hostname)) {
        return Some(name);
    }
    if root.line_of("hostname").is_some() {
        return None;
    }
    let uname = rustix::system::uname();
    let own = uname
        .nodename()
        .to_str()
        .ok()
        .filter(|name| name.contains('.'));
    let own = own.and_then(|name| value::hostname(name).ok());
    if own.is_none() {
        let text = "hostname is missing, and the system's hostname is not fully qualified; set this server's \
         DNS name, such as hostname = \"mail.example.org\"";
        root.reader.report(None, text);
    }
    own
}

const fn minutes(n: u64) -> TimeSpan {
    TimeSpan(Duration::from_secs(60 * n))
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
