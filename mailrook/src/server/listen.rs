//! Opens all ports before anything else starts.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use mailrook_config::{Config, ListenAddress, ListenConfig};
use mailrook_net::privileges::UnixIdentity;
use mailrook_net::{BindAddress, InheritedSockets, Listener};

use super::StartError;

/// Service name of the `admin.listen_tls` listener.
pub const CONSOLE: &str = "console";

/// Mode of Unix sockets: accessible to the server's user and group.
const SOCKET_MODE: u32 = 0o660;

/// An open port.
#[derive(Debug)]
pub struct ListeningSocket {
    /// Service name, such as `imaps`.
    pub service: &'static str,
    /// Address as configured.
    pub configured: String,
    pub listener: Listener,
}

/// Binds all configured ports. Unix sockets are owned by the server's user; programs that deliver
/// through them must be in its group.
///
/// # Errors
/// Fails at the first port that cannot be opened, unless it is
/// [optional](ListenConfig::is_optional).
pub fn bind_all(
    config: &Config,
    owner: Option<&UnixIdentity>,
) -> Result<Vec<ListeningSocket>, StartError> {
    let mut inherited = InheritedSockets::from_env();
    let mut sockets = Vec::new();
    let console = (CONSOLE, &config.admin.listen_tls);
    for (service, addresses) in config.listen.services().into_iter().chain([console]) {
        for address in addresses {
            let opened = match bind(address, owner, &mut inherited) {
                Ok(opened) => opened,
                Err(error) if ListenConfig::is_optional(service, address) => {
                    let problem = explain(service, address, &error);
                    tracing::warn!(problem, "starting without this listener");
                    continue;
                }
                Err(error) => {
                    let message = explain(service, address, &error);
                    return Err(StartError::Listen { service, message });
                }
            };
            sockets.extend(opened.into_iter().map(|listener| ListeningSocket {
                service,
                configured: address.to_string(),
                listener,
            }));
        }
    }
    Ok(sockets)
}

fn bind(
    address: &ListenAddress,
    owner: Option<&UnixIdentity>,
    inherited: &mut InheritedSockets,
) -> io::Result<Vec<Listener>> {
    match address {
        ListenAddress::Tcp(address) => Ok(vec![Listener::bind(&BindAddress::Tcp(*address))?]),
        ListenAddress::Unix(path) => {
            let listener =
                Listener::bind(&BindAddress::Unix { path: path.clone(), mode: SOCKET_MODE })?;
            if let Some(owner) = owner {
                owner.give(path)?;
            }
            Ok(vec![listener])
        }
        ListenAddress::Any(port) => {
            let v4 = Listener::bind(&BindAddress::Tcp((Ipv4Addr::UNSPECIFIED, *port).into()))?;
            // For port zero, the kernel chose a port; use the same one for both address families.
            let port = v4.local_addr().map_or(*port, |address| address.port());
            match Listener::bind(&BindAddress::Tcp(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))))
            {
                Ok(v6) => Ok(vec![v4, v6]),
                Err(error) if lacks_ipv6(&error) => Ok(vec![v4]),
                Err(error) => Err(error),
            }
        }
        ListenAddress::Systemd(name) => {
            let mut listeners = Vec::new();
            while let Some(listener) = inherited.take(name)? {
                listeners.push(listener);
            }
            match listeners.is_empty() {
                true => Err(io::Error::other(format!(
                    "systemd passed no socket with FileDescriptorName={name}"
                ))),
                false => Ok(listeners),
            }
        }
    }
}

/// True if the error means that the machine has no IPv6, which `*` would include.
fn lacks_ipv6(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error())
}

fn explain(service: &str, address: &ListenAddress, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 require starting as root (privileges are dropped afterwards), \
             systemd socket activation (\"systemd:NAME\"), or the capability CAP_NET_BIND_SERVICE"
        }
        io::ErrorKind::AddrInUse => "; another program is listening on that address",
        _ => "",
    };
    let key = match service {
        CONSOLE => "admin.listen_tls".to_owned(),
        _ => format!("listen.{service}"),
    };
    format!("{key}: cannot listen on {address}: {error}{remedy}")
}
