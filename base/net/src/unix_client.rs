//! Connections to the Unix sockets of other programs.

use std::{io, path::Path};

use tokio::net::UnixStream;

/// Directories that `PrivateTmp` and `ProtectHome` hide from the packaged service.
const HIDDEN_BY_SYSTEMD: [&str; 5] = ["/tmp", "/var/tmp", "/home", "/root", "/run/user"];

/// Connects to a Unix socket.
///
/// # Errors
/// The error names the likely remedy if the socket is missing or inaccessible.
pub async fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await.map_err(|error| {
        let is_hidden = HIDDEN_BY_SYSTEMD.iter().any(|dir| path.starts_with(dir));
        let remedy = match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied if is_hidden => {
                "the systemd service cannot see this directory: put the socket under /run"
            }
            io::ErrorKind::NotFound => "the socket must exist on every node",
            io::ErrorKind::PermissionDenied => {
                "Mailrook's user needs write access to the socket, and access to its directories"
            }
            _ => return error,
        };
        io::Error::new(error.kind(), format!("{error}; {remedy}"))
    })
}
