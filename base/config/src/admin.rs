//! Table `[admin]`, and discovery of a running server's admin socket.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::{
    Config, ConfigError, ConfigProblems, DEFAULT_DATA_DIR,
    reader::{ConfigReader, TableReader},
    value::{self, ListenAddress},
};

/// Name of the admin socket in the data directory.
const ADMIN_SOCKET: &str = "admin.sock";

/// Endpoints for admin commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AdminConfig {
    /// Unix socket that admin commands connect to.
    pub socket: PathBuf,
    /// Loopback TCP addresses for admin commands. Only these listeners accept the token stored next
    /// to the socket.
    pub listen: Vec<ListenAddress>,
    /// Addresses that serve the admin API and the console over TLS.
    pub listen_tls: Vec<ListenAddress>,
    /// Origin of the console to which the identity provider redirects; `None` turns single sign-on
    /// off for administrators.
    pub single_sign_on_url: Option<String>,
}

/// Admin socket of a running server. Admin commands need nothing else from the configuration, which
/// may have become invalid since the server loaded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminSocketConfig {
    /// Path of the socket.
    pub path: PathBuf,
    /// Errors in the file that would prevent the server from starting.
    pub problems: Option<ConfigProblems>,
}

impl AdminSocketConfig {
    /// Finds the socket for a configuration file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if an error may affect the socket path: a guessed path
    /// could belong to another server.
    pub fn find(path: &Path) -> Result<AdminSocketConfig, ConfigError> {
        let (path, text) = Config::read(path)?;
        Ok(AdminSocketConfig::from_text(&text, &path)?)
    }

    pub(super) fn from_text(text: &str, path: &Path) -> Result<AdminSocketConfig, ConfigProblems> {
        let problems = match Config::parse(text, path) {
            Ok(config) => {
                return Ok(AdminSocketConfig {
                    path: config.admin.socket,
                    problems: None,
                });
            }
            Err(problems) => problems,
        };
        let reader = ConfigReader::new(text, path.parent().unwrap_or(Path::new("/")));
        let document = reader.parse_recoverable();
        let root = reader.root(&document);
        let data_dir = root.get("data_dir", value::path);
        let socket = root.table("admin").get("socket", value::path);
        let found = match (socket, data_dir) {
            (Some(socket), _) => Some(socket),
            (None, _) if reader.sets_key("socket") => None,
            (None, Some(data_dir)) => Some(data_dir.join(ADMIN_SOCKET)),
            (None, None) if reader.sets_key("data_dir") => None,
            (None, None) => Some(Path::new(DEFAULT_DATA_DIR).join(ADMIN_SOCKET)),
        };
        match found {
            Some(path) => Ok(AdminSocketConfig {
                path,
                problems: Some(problems),
            }),
            None => Err(problems),
        }
    }
}

pub(super) fn read(section: &TableReader<'_, '_>, data_dir: &Path) -> AdminConfig {
    let admin = AdminConfig {
        socket: section.get_or("socket", data_dir.join(ADMIN_SOCKET), value::path),
        listen: section.get_or(
            "listen",
            Vec::new(),
            value::string_list(ListenAddress::parse),
        ),
        listen_tls: section.get_or(
            "listen_tls",
            Vec::new(),
            value::string_list(ListenAddress::parse),
        ),
        single_sign_on_url: section.get(
            "single_sign_on_url",
            value::parsed_string(crate::oauth::origin),
        ),
    };
    section.report_unknown_keys();
    admin
}
