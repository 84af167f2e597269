//! Configuration: one strictly validated TOML file. [`EXAMPLE`] lists all keys with their defaults,
//! and `mailrook config example` prints it.
//!
//! - `declaration` defines how a setting is declared, once, in the file of its table; `documents`
//!   generates the example and the reference from the declarations.
//! - `reader` walks the document and reports each unknown key with its line and the closest valid
//!   name; `syntax_errors` and `key_locations` build the messages.
//! - `environment` merges `MAILROOK__…` variables into the document.
//! - `site` defines the settings that the cluster stores; `source` merges them in, and `adoption`
//!   takes them out of a file.
//! - `removed` names the replacements of removed settings, and translates their stored values.
//! - `value` parses sizes, durations and addresses.
//! - `checks` detects conflicts between settings.
//!
//! *Architecture Invariant:* this crate depends on no server. It starts nothing, and reads only the
//! configuration file, the environment, and the system's name and memory limit. Its values are
//! fully validated, so callers do not check them again.

mod acme;
mod admin;
mod adoption;
mod backup;
mod checks;
mod cold;
mod connections;
mod declaration;
mod dns;
mod environment;
mod filter;
mod hidden_extensions;
mod hooks;
mod key_locations;
mod ldap;
mod listen;
mod local;
mod log;
mod mail_access;
mod memory;
mod named_addresses;
mod oauth;
mod outgoing;
mod quota;
mod reader;
mod removed;
mod reports;
mod rewrite;
mod route_shaping;
mod s3;
mod search;
mod shared_settings;
mod sieve;
mod site;
mod smtp;
mod smtp_client;
mod source;
mod store;
mod submission;
mod syntax_errors;
mod system_name;
mod value;
mod web;

use std::{
    io,
    path::{Path, PathBuf},
};

use mailrook_dns::dns_list::masked_zone;
use mailrook_net::CertificateFiles;
use mailrook_types::{Domain, NodeRole};
use serde::Serialize;
use thiserror::Error;

pub use acme::AcmeConfig;
pub use admin::{AdminConfig, AdminSocketConfig};
pub use adoption::Adoption;
pub use backup::{BackupConfig, DayTime};
pub use cold::ColdConfig;
pub use connections::{ConnectionsConfig, LoginConfig, NetworkSetting};
pub use declaration::{AgreementScope, Setting, SettingTable, TableKind, TakesEffect};
use declaration::{Declared, settings};
pub use dns::{DnsConfig, DnsServerAddress, DnssecMode};
pub use environment::Environment;
pub use filter::{
    DmarcEnforcementConfig, DnsListConfig, DnsListSubjectConfig, EarlyTalkerConfig,
    GreylistScopeConfig, SpamFilterConfig, SpamScoreConfig,
};
pub use hidden_extensions::HiddenExtension;
pub use hooks::{
    HookAddressConfig, HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig,
};
pub use ldap::{LdapConfig, LdapPreset, LdapUrl};
pub use listen::{CertificateConfig, ListenConfig, TlsConfig};
pub use local::{DEFAULT_SPOOL, LocalMailConfig, spool_path};
pub use log::{LogConfig, LogFormat, LogLevel};
pub use mail_access::{ImapConfig, Pop3Config};
pub use memory::MemoryConfig;
pub use oauth::{
    IntrospectionConfig, JwksConfig, JwksSourceConfig, OauthConfig, TokenVerificationConfig,
    WebmailSignOnConfig,
};
pub use outgoing::{
    MailRouteConfig, MailRouteCredentials, MailRouteDomain, MailRouteHost, MailRouteTargetConfig,
    MailRouteTlsConfig, OutgoingConfig,
};
pub use quota::QuotaConfig;
pub use reader::ConfigProblems;
use reader::TableReader;
pub use reports::ReportsConfig;
pub use rewrite::{RewriteConfig, RewriteScope};
pub use route_shaping::{MailRouteSender, MailRouteShaping, MessageRate};
pub use search::SearchConfig;
pub use shared_settings::SharedSettings;
pub use sieve::{NamedTimeZone, SieveConfig, parse_time_zone};
pub use site::{SiteSettingChange, SiteSettings, named_files};
pub use smtp::{BareNewlineConfig, SmtpConfig};
pub use smtp_client::{ClientPattern, ClientPreset, SigningDomain, SmtpClientConfig};
pub use source::{ConfigSource, LocalOrigin};
pub use store::{ClusterConfig, StoreConfig};
pub use submission::SubmissionConfig;
pub use system_name::system_name;
pub use value::{AutoSize, ByteSize, ListenAddress, TimeSpan};
pub use web::{MtaStsConfig, WebConfig};

/// Example configuration with all keys, their defaults and comments.
pub const EXAMPLE: &str = include_str!("example.toml");

/// Default path of the configuration file.
pub const DEFAULT_PATH: &str = "/etc/mailrook/mailrook.toml";

/// Default data directory.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/mailrook";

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
    /// Default sending limits of users.
    #[serde(skip)]
    pub submission: SubmissionConfig,
    /// Spam filter for inbound mail.
    pub filter: SpamFilterConfig,
    /// Sieve scripts, vacation and forwarding.
    pub sieve: SieveConfig,
    /// Quota warnings.
    pub quota: QuotaConfig,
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
    /// Rights of SMTP clients. The first entry that matches a client applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub smtp_client: Vec<SmtpClientConfig>,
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
    /// Search index.
    pub search: SearchConfig,
    /// Memory budget.
    pub memory: MemoryConfig,
    /// Settings of the store.
    pub store: StoreConfig,
    /// Cluster networking and node identity.
    pub cluster: ClusterConfig,
    /// Backups.
    pub backup: BackupConfig,
    /// Cold tier for old attachments.
    pub cold: ColdConfig,
    /// Logging settings.
    pub log: LogConfig,
    /// Endpoints for admin commands.
    pub admin: AdminConfig,
}

settings! {
    /// Mailrook configuration. Commented-out settings show the default or an example; usually only
    /// `hostname` and a certificate need to be set. Change settings marked "site" with `mailrook
    /// config set`, for all nodes at once: a value in this file overrides the cluster's. After
    /// editing this file, run `mailrook config check && mailrook reload`, or restart the server for
    /// settings marked "restart". It does not start with an invalid file.
    ///
    /// Sizes: `"64KB"` is 64,000 bytes, `"64KiB"` is 65,536. Durations: `"30s"`, `"5m"`, `"1h30m"`,
    /// `"7d"`. Relative paths are resolved against this file's directory. Listen addresses:
    /// `"*:25"` (all interfaces, IPv4 and IPv6), `"192.0.2.1:25"`, `"[2001:db8::1]:25"`,
    /// `"unix:/run/mailrook/lmtp.sock"`, `"systemd:NAME"` (a socket unit's `FileDescriptorName=`).
    struct TopLevelKeys for Plain("") {
        /// Fully qualified domain name of this server, used in greetings and as the HELO name.
        hostname: Option<Domain>, value::parsed_string(value::hostname),
            default_is("the system's full hostname, also from `/etc/hosts`"), shown("mail.example.org");
        /// The [data directory](../guides/operations/disks.md).
        data_dir: PathBuf = (DEFAULT_DATA_DIR), value::path;
        /// User to switch to after binding the ports, when started as root. Without it, the server
        /// refuses to run as root.
        user: Option<String>, value::string, shown("mailrook");
        /// [Roles](../guides/cluster/nodes.md#nodes-without-a-store) of this node: `"front"`
        /// accepts mail (SMTP, submission, LMTP), `"proxy"` serves mail clients (IMAP, POP3,
        /// ManageSieve), `"store"` holds replicas. A node without `"store"` must join a cluster
        /// that has store nodes.
        roles: Option<Vec<NodeRole>>, value::roles, shown((NodeRole::ALL.map(NodeRole::name))),
            default_is("all three; on a witness, `[\"store\"]`");
    }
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
    /// Reads and validates a configuration file, with the overrides of the environment. The result
    /// lacks the site settings: see [`ConfigSource`].
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        Ok(ConfigSource::load(path)?.local_config()?.0)
    }

    /// Parses and validates `text`. `path` appears in error messages, and relative paths are
    /// resolved against its directory.
    pub fn parse(text: &str, path: &Path) -> Result<Config, ConfigProblems> {
        Config::parse_with(text, path, &Environment::default())
    }

    /// Like [`Config::parse`], with the overrides of `environment`.
    pub fn parse_with(
        text: &str,
        path: &Path,
        environment: &Environment,
    ) -> Result<Config, ConfigProblems> {
        ConfigSource::new(text, path, environment).config(&SiteSettings::default())
    }

    /// Returns the configuration as it may be shown, without the keys of DNS lists.
    pub fn masked(mut self) -> Config {
        for list in &mut self.filter.list {
            list.zone = masked_zone(&list.zone);
        }
        self
    }

    /// Returns warnings about settings that are valid but probably unintended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = checks::warnings(self);
        for (name, _) in std::env::vars_os() {
            warnings.extend(environment::underscore_warning(&name.to_string_lossy()));
        }
        warnings
    }

    /// Copies the reloadable settings from `new`, except the certificates, which apply only if the
    /// listeners use TLS before and after. The keys of `[oauth]`, `[[hook]]` and
    /// `[[outgoing.route]]` cannot be declared reloadable.
    pub fn reload(&mut self, new: &Config) {
        if let (Some(acme), Some(new)) = (&mut self.acme, &new.acme) {
            acme.reload(new);
        }
        self.ldap.clone_from(&new.ldap);
        self.listen.reload(&new.listen);
        self.smtp.reload(&new.smtp);
        self.submission.clone_from(&new.submission);
        self.filter.reload(&new.filter);
        self.filter.list.clone_from(&new.filter.list);
        self.sieve.reload(&new.sieve);
        self.quota.reload(&new.quota);
        self.outgoing.reload(&new.outgoing);
        self.dns.reload(&new.dns);
        self.reports.reload(&new.reports);
        self.local.reload(&new.local);
        self.imap.reload(&new.imap);
        self.pop3.reload(&new.pop3);
        self.login.reload(&new.login);
        self.web.reload(&new.web);
        self.connections.reload(&new.connections);
        self.search.reload(&new.search);
        self.memory.reload(&new.memory);
        self.store.reload(&new.store);
        self.cluster.reload(&new.cluster);
        self.backup.reload(&new.backup);
        self.cold.reload(&new.cold);
        self.log.reload(&new.log);
        self.admin.reload(&new.admin);
        self.rewrite.clone_from(&new.rewrite);
        self.smtp_client.clone_from(&new.smtp_client);
    }

    /// Writes all settings as TOML. Call this instead of `toml`, so that the large serializer is
    /// compiled only here.
    ///
    /// # Errors
    /// Fails if a path is not UTF-8.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(self)
    }

    /// Converts all settings to JSON, for the same reason as [`Config::to_toml`].
    ///
    /// # Errors
    /// Fails if a path is not UTF-8.
    pub fn to_json(&self) -> serde_json::Result<serde_json::Value> {
        serde_json::to_value(self)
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

fn declared_tables() -> Vec<SettingTable> {
    vec![
        TopLevelKeys::table(),
        AcmeConfig::table(),
        CertificateConfig::table(),
        ListenConfig::table(),
        SmtpConfig::table(),
        rewrite::RewriteKeys::table(),
        SmtpClientConfig::table(),
        LocalMailConfig::table(),
        SpamFilterConfig::table(),
        filter::DnsListKeys::table(),
        OutgoingConfig::table(),
        outgoing::RouteKeys::table(),
        DnsConfig::table(),
        ReportsConfig::table(),
        SieveConfig::table(),
        QuotaConfig::table(),
        hooks::HookKeys::table(),
        ImapConfig::table(),
        Pop3Config::table(),
        LoginConfig::table(),
        LdapConfig::table(),
        oauth::OauthKeys::table(),
        WebmailSignOnConfig::table(),
        ConnectionsConfig::table(),
        SearchConfig::table(),
        MemoryConfig::table(),
        StoreConfig::table(),
        WebConfig::table(),
        ClusterConfig::table(),
        BackupConfig::table(),
        ColdConfig::table(),
        LogConfig::table(),
        AdminConfig::table(),
    ]
}

fn read(root: &TableReader<'_, '_>) -> Option<Config> {
    let TopLevelKeys { hostname, data_dir, user, roles } = TopLevelKeys::read(root);
    let hostname = hostname.or_else(|| system_hostname(root));
    let acme = acme::read(&root.table("acme"));
    let needs_port_80 = acme.as_ref().is_some_and(|acme| !acme.uses_dns());
    let listen = root.table("listen");
    let login = root.table("login");
    let connections = root.table("connections");
    let bounds = ConnectionsConfig::read(&connections);
    let admin = root.table("admin");
    let cluster = root.table("cluster");
    let cold = root.table("cold");
    // A missing host name has been reported; use a placeholder to validate the rest.
    let hostname = hostname.or_else(|| value::hostname("localhost").ok())?;
    let node = ClusterConfig::read(&cluster, &hostname);
    let roles = roles.unwrap_or_else(|| match node.witness {
        true => vec![NodeRole::Store],
        false => NodeRole::ALL.to_vec(),
    });
    let memory = MemoryConfig::read(&root.table("memory"));
    let budget = memory.budget_bytes();
    let mut config = Config {
        user,
        listen: ListenConfig::read(&listen, &roles, needs_port_80),
        roles,
        tls: listen::read_tls(&root.table("tls")),
        acme,
        smtp: SmtpConfig::read(&root.table("smtp"), &bounds),
        submission: SubmissionConfig::default(),
        filter: filter::read(&root.table("filter")),
        sieve: SieveConfig::read(&root.table("sieve")),
        quota: QuotaConfig::read(&root.table("quota")),
        outgoing: outgoing::read(&root.table("outgoing")),
        dns: dns::read(&root.table("dns")),
        reports: ReportsConfig::read(&root.table("reports")),
        hook: hooks::read(root),
        rewrite: rewrite::read(root),
        smtp_client: smtp_client::read(root),
        local: LocalMailConfig::read(&root.table("local"), &data_dir),
        imap: ImapConfig::read(&root.table("imap"), budget),
        pop3: Pop3Config::read(&root.table("pop3")),
        login: LoginConfig::read(&login, &bounds),
        ldap: ldap::read(&root.table("ldap")),
        oauth: oauth::read(&root.table("oauth")),
        web: WebConfig::read(&root.table("web")),
        connections: bounds,
        search: SearchConfig::read(&root.table("search")),
        memory,
        store: StoreConfig::read(&root.table("store"), budget, node.secret_file.is_some()),
        cluster: node,
        backup: backup::read(&root.table("backup")),
        cold: ColdConfig::read(&cold),
        log: LogConfig::read(&root.table("log")),
        admin: AdminConfig::read(&admin, &data_dir),
        hostname,
        data_dir,
    };
    // All its keys are removed, and each has its own replacement.
    root.table("submission").report_unknown_keys();
    root.report_unknown_keys();
    listen::default_managesieve(&mut config, &listen);
    checks::roles(&config, root, &listen);
    checks::witness(&config, &cluster);
    checks::tls(&config, &listen);
    checks::web(&config, &listen);
    checks::plaintext(&config, &login);
    checks::smtp_masters(&config, &login);
    checks::admin(&config, &admin);
    checks::addresses(&config, &listen, &admin, &cluster);
    checks::cluster(&config, &cluster);
    cold::check(&config, &cold);
    checks::connections(&config.connections, &connections);
    Some(config)
}

/// Returns the system's host name if `hostname` is not set and that name is fully qualified.
fn system_hostname(root: &TableReader<'_, '_>) -> Option<Domain> {
    if root.line_of("hostname").is_some() {
        return None;
    }
    let own = system_name();
    if own.is_none() {
        let text = "hostname is missing, and the system's hostname is not fully qualified; set this server's \
         DNS name, such as hostname = \"mail.example.org\" or MAILROOK__HOSTNAME=mail.example.org";
        root.reader.report(None, text);
    }
    own
}

#[cfg(test)]
mod documents;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
