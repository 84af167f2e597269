//! Table `[admin]`, and discovery of a running server's admin socket.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::{
    ConfigError, ConfigProblems, ConfigSource, DEFAULT_DATA_DIR, Environment,
    declaration::settings,
    oauth::origin,
    reader::ConfigReader,
    value::{self, ListenAddress, listen_addresses, parsed_string},
};

/// Name of the admin socket in the data directory.
const ADMIN_SOCKET: &str = "admin.sock";

settings! {
    /// Endpoints for admin commands.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct AdminConfig(data_dir: &Path) for Plain("admin") {
        /// Unix socket that admin commands such as `mailrook account add` connect to.
        socket: PathBuf, value::path, default_is("`admin.sock` in `data_dir`"),
            shown("/var/lib/mailrook/admin.sock") => |_| data_dir.join(ADMIN_SOCKET);
        /// TCP addresses for the admin API and the console without TLS, loopback only. Only these
        /// listeners also accept the token in the file `admin.token`, next to the socket. The
        /// [connection limits](#connections) apply.
        listen: Vec<ListenAddress> = [], listen_addresses;
        /// Addresses for the admin API and the console over TLS, for [administrators and
        /// tokens](../guides/operations/administrators.md); usually port 8443, as in
        /// `["10.0.0.1:8443"]`.
        listen_tls: Vec<ListenAddress> = [], listen_addresses;
        /// Address of the console, such as `"https://mail.example.org:8443"`. If set,
        /// administrators can use [single
        /// sign-on](../guides/operations/administrators.md#single-sign-on) through the provider of
        /// `[oauth.webmail]`, which must then ask for their second factor.
        single_sign_on_url: Option<String>, parsed_string(origin),
            shown("https://mail.example.org:8443");
    }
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
        let ConfigSource { path, text, environment } = ConfigSource::load(path)?;
        Ok(AdminSocketConfig::from_text(&text, &path, &environment)?)
    }

    pub(super) fn from_text(
        text: &str,
        path: &Path,
        environment: &Environment,
    ) -> Result<AdminSocketConfig, ConfigProblems> {
        let problems = match ConfigSource::new(text, path, environment).local_config() {
            Ok((config, _)) => {
                return Ok(AdminSocketConfig { path: config.admin.socket, problems: None });
            }
            Err(problems) => problems,
        };
        let reader = ConfigReader::new(text, path.parent().unwrap_or(Path::new("/")))
            .with_environment(environment);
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
            Some(path) => Ok(AdminSocketConfig { path, problems: Some(problems) }),
            None => Err(problems),
        }
    }
}
