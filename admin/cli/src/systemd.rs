//! Detection of the packaged systemd service.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use mailrook_config::{Config, DEFAULT_PATH};

/// The systemd unit that packages install.
pub const UNIT: &str = "mailrook.service";

/// User that the server runs as, also named in the systemd unit.
pub const USER: &str = "mailrook";

/// True if the server runs under systemd. `config` is its configuration, read from `path`.
pub fn runs_server(config: &Config, path: &Path) -> bool {
    // The check of sd_booted(3). The unit also assumes the default configuration path and user.
    Path::new("/run/systemd/system").is_dir()
        && path == Path::new(DEFAULT_PATH)
        && config.user.as_deref().is_none_or(|user| user == USER)
        && Command::new("systemctl")
            .args(["cat", UNIT])
            .stdin(Stdio::null())
            .output()
            .is_ok_and(|output| output.status.success())
}
