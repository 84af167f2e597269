//! Generates a new configuration file, containing only non-default settings, each with a comment.

use std::{
    fmt::Write as _,
    io,
    path::{Path, PathBuf},
};

use mailrook_config::{
    self, Config, ConfigError, ConfigProblems, ConfigSource, DEFAULT_DATA_DIR, DEFAULT_PATH,
    DEFAULT_SPOOL, Environment,
};
use mailrook_types::Domain;
use toml_edit::{DocumentMut, Item};

use super::answers::ServiceAddress;

/// Default port for connections between nodes.
pub const CLUSTER_PORT: u16 = 7424;

/// Lines that let the first start of a standalone server create its store.
const STORE_CREATION: &str = "# Setup removes this setting once the store exists.\ncreate = true\n";

/// Settings that may differ from the defaults.
#[derive(Clone, Debug)]
pub struct ConfigurationSettings<'a> {
    pub host_name: &'a Domain,
    /// User that the server switches to; `None` if an unprivileged user starts it.
    pub user: Option<&'a str>,
    /// Data directory, if it is not the default one.
    pub data_dir: Option<&'a Path>,
    /// Spool for mail from local programs, if it is not the default.
    pub spool: Option<&'a Path>,
    /// Paths of the certificate chain and the private key.
    pub certificate: (PathBuf, PathBuf),
    /// Services with non-default listen addresses.
    pub listen: &'a [ServiceAddress],
    /// DNS servers, if they are not the system's.
    pub dns_servers: &'a [String],
    /// Listen address for other nodes, if this server is part of a cluster.
    pub cluster_listen: Option<&'a str>,
}

impl ConfigurationSettings<'_> {
    /// Returns the text of the configuration file.
    pub fn text(&self) -> String {
        let mut text = format!(
            "# Settings of this node; `mailrook config example` documents them all.\n# `mailrook config set` changes site settings \
             for all nodes; this file overrides them.\n# After an edit, run `mailrook config check`, \
             then `mailrook reload`, which lists settings that need a restart.\n\n# DNS name of \
             this server, also used in greetings and as the HELO name.\nhostname = {}\n",
            quoted(self.host_name)
        );
        if let Some(user) = self.user {
            let user = quoted(user);
            // Writing to a string cannot fail, here and below.
            let _ = write!(
                text,
                "\n# User that the server runs as after opening its ports.\nuser = {user}\n"
            );
        }
        if let Some(data_dir) = self.data_dir {
            let data_dir = quoted(data_dir.display());
            let _ = write!(
                text,
                "\n# Directory for mail and all other persistent data.\ndata_dir = {data_dir}\n"
            );
        }
        let (chain, key) = &self.certificate;
        let _ = write!(
            text,
            "\n# TLS certificate presented to mail clients and remote \
             hosts.\n[[tls.certificate]]\nchain = {}\nkey = {}\n",
            quoted(chain.display()),
            quoted(key.display())
        );
        if let Some(spool) = self.spool {
            let spool = quoted(spool.display());
            let _ = write!(
                text,
                "\n# Spool for mail from local programs, which cannot access the data \
                 directory.\n[local]\nspool = {spool}\n"
            );
        }
        let listen = ServiceAddress::gathered(self.listen);
        if !listen.is_empty() {
            text += "\n# Listen addresses that differ from the defaults.\n[listen]\n";
        }
        for (service, addresses) in listen {
            let addresses: Vec<String> = addresses.iter().map(quoted).collect();
            let _ = writeln!(text, "{service} = [{}]", addresses.join(", "));
        }
        if !self.dns_servers.is_empty() {
            let servers: Vec<String> = self.dns_servers.iter().map(quoted).collect();
            let servers = servers.join(", ");
            let _ = write!(text, "\n# DNS resolvers.\n[dns]\nservers = [{servers}]\n");
        }
        match self.cluster_listen {
            Some(address) => with_cluster(&text, address),
            None => format!("{text}\n[store]\n{STORE_CREATION}"),
        }
    }
}

/// Formats a value as a TOML string.
pub fn quoted(value: impl ToString) -> String {
    toml::Value::String(value.to_string()).to_string()
}

/// Returns the default spool path for a system-wide server with a non-default data directory. Other
/// servers keep their spool inside their own data directory.
pub fn spool(config: &Path, data_dir: Option<&Path>, is_root: bool) -> Option<&'static Path> {
    let is_elsewhere = data_dir.is_some_and(|dir| dir != Path::new(DEFAULT_DATA_DIR));
    (is_root && is_elsewhere && config == Path::new(DEFAULT_PATH)).then(|| Path::new(DEFAULT_SPOOL))
}

/// Adds `[cluster] listen` to the text of a configuration file, leaving the rest unchanged.
pub fn with_cluster(text: &str, address: &str) -> String {
    let setting = format!(
        "# Address that the other cluster nodes connect to.\nlisten = [{}]\n",
        quoted(address)
    );
    with_setting(text, "[cluster]", &setting)
}

/// Removes setup's own `store.create` from the text of a configuration file; `None` if it has none.
pub fn without_store_creation(text: &str) -> Option<String> {
    let (before, after) = text.split_once(STORE_CREATION)?;
    let is_table_empty = after.is_empty() || after.starts_with("\n[");
    let before = if is_table_empty { before.trim_suffix("\n[store]\n") } else { before };
    Some(format!("{before}{after}"))
}

/// Adds lines to the table with this header, creating the table if it is missing.
pub fn with_setting(text: &str, header: &str, setting: &str) -> String {
    if let (Ok(mut file), Ok(added)) = (text.parse::<DocumentMut>(), setting.parse::<DocumentMut>())
        && let Some(Item::Table(table)) = file.get_mut(header.trim_matches(['[', ']']))
    {
        for (key, value) in added.iter().filter_map(|(name, _)| added.get_key_value(name)) {
            table.insert_formatted(key, value.clone());
        }
        return file.to_string();
    }
    // A new table follows the comments at the end, which belong to the last table.
    let end = if text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end}\n{header}\n{setting}")
}

/// Reads the text of a configuration file.
pub fn read(path: &Path) -> io::Result<String> {
    mailrook_net::read_text_file(path, 1 << 20)
}

/// Parses a configuration as the server will, with the overrides of the environment.
pub fn parse(text: &str, path: &Path) -> Result<Config, ConfigProblems> {
    Ok(ConfigSource::new(text, path, &Environment::of_process()).local_config()?.0)
}

/// Like [`parse`], but the text must not depend on site settings.
pub fn parse_complete(text: &str, path: &Path) -> Result<Config, ConfigProblems> {
    Config::parse_with(text, path, &Environment::of_process())
}

/// State of the configuration file before setup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExistingConfiguration {
    /// The file does not exist.
    Nothing,
    /// The file is valid.
    Right(Box<Config>),
    /// The file is invalid; holds the first error.
    Wrong(String),
}

impl ExistingConfiguration {
    /// Reads the file.
    pub fn at(path: &Path) -> ExistingConfiguration {
        match Config::load(path) {
            Ok(config) => ExistingConfiguration::Right(Box::new(config)),
            Err(ConfigError::Read { error, .. }) if error.kind() == io::ErrorKind::NotFound => {
                ExistingConfiguration::Nothing
            }
            Err(ConfigError::Read { error, .. }) => ExistingConfiguration::Wrong(error.to_string()),
            // The environment has only a part of the settings.
            Err(ConfigError::Invalid(_)) if !path.exists() => ExistingConfiguration::Nothing,
            Err(ConfigError::Invalid(problems)) => {
                let first = problems.to_string();
                ExistingConfiguration::Wrong(first.lines().next().unwrap_or_default().to_owned())
            }
        }
    }
}

/// Appends the default cluster port to a node address, if it has no port.
///
/// # Errors
/// Returns a message that explains the expected format.
pub fn node_address(text: &str) -> Result<String, String> {
    let with_port = match text.parse::<std::net::IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, CLUSTER_PORT).to_string(),
        Err(_) => text.to_owned(),
    };
    match mailrook_config::ListenAddress::parse(&with_port) {
        Ok(mailrook_config::ListenAddress::Tcp(address)) if !address.ip().is_unspecified() => {
            Ok(with_port)
        }
        _ => Err(format!(
            "other nodes cannot connect to {text:?}; use one of this machine's IP addresses, such \
             as 10.0.0.1 or 10.0.0.1:{CLUSTER_PORT}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings<'a>(
        host_name: &'a Domain,
        listen: &'a [ServiceAddress],
    ) -> ConfigurationSettings<'a> {
        ConfigurationSettings {
            host_name,
            user: Some("mailrook"),
            data_dir: None,
            spool: None,
            certificate: ("/etc/mailrook/tls/server.pem".into(), "server.key".into()),
            listen,
            dns_servers: &[],
            cluster_listen: None,
        }
    }

    fn parsed(text: &str) -> Config {
        Config::parse(text, Path::new("/etc/mailrook/mailrook.toml"))
            .unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    #[test]
    fn what_is_written_is_short_and_right() {
        let host = Domain::parse("mail.example.org").unwrap();
        let plain = settings(&host, &[]);
        let text = plain.text();
        assert!(text.lines().count() < 20, "{text}");
        let config = parsed(&text);
        assert_eq!(
            (config.hostname.as_str(), config.user.as_deref()),
            ("mail.example.org", Some("mailrook"))
        );
        assert_eq!(config.data_dir, Path::new("/var/lib/mailrook"));
        assert!(config.cluster.listen.is_empty());

        let listen = ["smtp=127.0.0.1:2525", "pop3=none"];
        let listen = listen.map(|text| ServiceAddress::parse(text).unwrap());
        let other = ConfigurationSettings {
            user: None,
            data_dir: Some(Path::new("/srv/a \"quoted\" folder")),
            spool: Some(Path::new(DEFAULT_SPOOL)),
            dns_servers: &["192.0.2.53".to_owned()],
            cluster_listen: Some("10.0.0.1:7424"),
            ..settings(&host, &listen)
        };
        let config = parsed(&other.text());
        assert_eq!(config.data_dir, Path::new("/srv/a \"quoted\" folder"));
        assert_eq!(config.local.spool, parsed(&text).local.spool);
        assert!(ServiceAddress::are_in(&listen, &config.listen));
        assert!(!ServiceAddress::are_in(&listen, &parsed(&text).listen));
        assert_eq!(config.cluster.advertise, "10.0.0.1:7424");
        assert_eq!(config.dns.servers.len(), 1);
    }

    #[test]
    fn programs_reach_the_spool_wherever_the_mail_is() {
        let usual = Path::new(DEFAULT_PATH);
        let (srv, own) = (Path::new("/srv/mail"), Path::new(DEFAULT_DATA_DIR));
        let of_all = Some(Path::new("/var/spool/mailrook"));
        assert_eq!(spool(usual, Some(srv), true), of_all);
        for (config, data_dir, is_root) in [
            (usual, Some(own), true),
            (usual, None, true),
            (usual, Some(srv), false),
            (Path::new("/home/alice/m.toml"), Some(srv), true),
        ] {
            assert_eq!(spool(config, data_dir, is_root), None);
        }
    }

    #[test]
    fn a_configuration_gets_a_cluster_and_keeps_the_rest() {
        let host = Domain::parse("mail.example.org").unwrap();
        let text = settings(&host, &[]).text();
        for text in [
            text.clone(),
            text.trim_end().to_owned(),
            format!("{text}[cluster] # of ours\nzone = \"a\"\n[log]\nlevel = \"warn\"\n"),
            format!("{text}[cluster]"),
        ] {
            let with = with_cluster(&text, "10.0.0.1:7424");
            let (before, config) = (parsed(&text), parsed(&with));
            assert_eq!(config.cluster.listen.len(), 1, "{with}");
            assert_eq!((config.log, &config.cluster.zone), (before.log, &before.cluster.zone));
            assert!(text.lines().all(|line| with.contains(line)));
        }
    }

    #[test]
    fn only_setups_own_store_creation_is_removed() {
        let host = Domain::parse("mail.example.org").unwrap();
        let text = settings(&host, &[]).text();
        for (more, has_table) in [("", false), ("\n[log]\n", false), ("shards = 2\n", true)] {
            let text = format!("{text}{more}");
            assert!(parsed(&text).store.create);
            let amended = without_store_creation(&text).unwrap();
            assert!(!parsed(&amended).store.create, "{amended}");
            assert_eq!(amended.contains("[store]"), has_table, "{amended}");
            assert_eq!(without_store_creation(&amended), None);
        }
        assert_eq!(without_store_creation("[store]\ncreate = true\n"), None);
    }

    #[test]
    fn setting_joins_its_table_however_that_is_written() {
        for text in
            ["[ store ]\nshards = 2\n", "store.shards = 2\n", "['store'] # disk\nshards = 2"]
        {
            let amended = with_setting(text, "[store]", "# Why.\ncreate = false\n");
            let expected: toml::Table =
                toml::from_str("store = { shards = 2, create = false }").unwrap();
            assert_eq!(toml::from_str::<toml::Table>(&amended).unwrap(), expected, "{amended}");
            assert!(amended.contains("# Why.\n") && amended.starts_with(text), "{amended}");
        }
    }

    #[test]
    fn other_nodes_dial_an_address() {
        assert_eq!(node_address("10.0.0.1").unwrap(), "10.0.0.1:7424");
        assert_eq!(node_address("fd00::1").unwrap(), "[fd00::1]:7424");
        assert_eq!(node_address("127.0.0.1:9000").unwrap(), "127.0.0.1:9000");
        for wrong in ["", "*:7424", "0.0.0.0", "node1", "unix:/run/x"] {
            assert!(node_address(wrong).unwrap_err().contains("10.0.0.1"), "{wrong}");
        }
    }
}
