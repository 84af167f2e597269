//! Ports that the server could not open, and the programs that use them.

use std::{
    fs,
    io::{self, ErrorKind},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    path::Path,
};

use mailrook_config::{Config, ListenAddress, ListenConfig};

/// A port that cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedPort {
    /// Name of the service in `[listen]`.
    pub service: &'static str,
    pub port: u16,
    pub cause: ClosedPortCause,
}

/// Reason why a port cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClosedPortCause {
    /// Another process listens on the port; `None` if it cannot be identified.
    Taken(Option<PortOwner>),
    /// Only root may open the port.
    Forbidden,
    /// Any other reason, with the operating system's error message.
    Other(String),
}

/// The process that listens on a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortOwner {
    /// Process ID.
    pub pid: u32,
    pub name: String,
    /// The systemd service to stop in order to free the port.
    pub service: Option<String>,
}

/// Test-binds the ports without which the server would not start, and returns those that fail.
pub fn closed(config: &Config) -> Vec<ClosedPort> {
    required(config).filter_map(|(service, address)| closed_port(service, address)).collect()
}

/// Like [`closed`], but leaves out the ports that a server with `before` may hold.
pub fn closed_among_new(config: &Config, before: &Config) -> Vec<ClosedPort> {
    let new = required(config).filter(|new| required(before).all(|old| old != *new));
    new.filter_map(|(service, address)| closed_port(service, address)).collect()
}

fn required(config: &Config) -> impl Iterator<Item = (&'static str, &ListenAddress)> {
    let services = config.listen.services().into_iter();
    let cluster = ("cluster", &config.cluster.listen);
    services
        .chain([cluster, ("console", &config.admin.listen_tls)])
        .flat_map(|(service, addresses)| addresses.iter().map(move |address| (service, address)))
        .filter(|(service, address)| !ListenConfig::is_optional(service, address))
}

/// Test-binds one address; `None` if it can be opened.
pub fn closed_port(service: &'static str, address: &ListenAddress) -> Option<ClosedPort> {
    let (port, tried) = match address {
        ListenAddress::Tcp(address) => (address.port(), open(*address)),
        ListenAddress::Any(port) => {
            let v4 = open((Ipv4Addr::UNSPECIFIED, *port).into());
            let v6 = || match open((Ipv6Addr::UNSPECIFIED, *port).into()) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
                // A machine without IPv6 uses only IPv4.
                _ => Ok(()),
            };
            (*port, v4.and_then(|()| v6()))
        }
        // The server or systemd creates these sockets.
        ListenAddress::Unix(_) | ListenAddress::Systemd(_) => return None,
    };
    let error = tried.err()?;
    let cause = match error.kind() {
        ErrorKind::AddrInUse => ClosedPortCause::Taken(listener(port)),
        ErrorKind::PermissionDenied => ClosedPortCause::Forbidden,
        _ => ClosedPortCause::Other(error.to_string()),
    };
    Some(ClosedPort { service, port, cause })
}

fn open(address: SocketAddr) -> io::Result<()> {
    TcpListener::bind(address).map(drop)
}

/// Finds the process that listens on a port. Only root can see other users' processes.
fn listener(port: u16) -> Option<PortOwner> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let tables = tables.iter().filter_map(|table| fs::read_to_string(table).ok());
    let sockets: Vec<String> = tables
        .flat_map(|table| sockets_at(port, &table))
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut numbered = processes.filter_map(|entry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((pid, entry.path()))
    });
    let (pid, folder) = numbered.find(|(_, folder)| has_any(folder, &sockets))?;
    let read = |name| fs::read_to_string(folder.join(name)).unwrap_or_default();
    Some(PortOwner {
        pid,
        name: read("comm").trim().to_owned(),
        service: service_of(&read("cgroup")),
    })
}

/// Inodes of the sockets that listen on a port, from a table in the format of proc(5).
fn sockets_at(port: u16, table: &str) -> Vec<String> {
    const LISTENS: &str = "0A";
    let inode = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let (_, at) = fields.next()?.rsplit_once(':')?;
        let state = fields.nth(1)?;
        let is_it = u16::from_str_radix(at, 16) == Ok(port) && state == LISTENS;
        // The inode comes after the state, queues, timer, retransmits, user and timeout.
        is_it.then(|| fields.nth(5).map(str::to_owned)).flatten()
    };
    table.lines().skip(1).filter_map(inode).collect()
}

fn has_any(process: &Path, sockets: &[String]) -> bool {
    let Ok(files) = fs::read_dir(process.join("fd")) else {
        return false;
    };
    let mut links = files.flatten().filter_map(|file| fs::read_link(file.path()).ok());
    links.any(|link| sockets.iter().any(|socket| link == Path::new(socket)))
}

/// Services that open ports on behalf of containers. Stopping one would stop all containers.
const OF_CONTAINERS: [&str; 4] = ["containerd", "docker", "podman", "snap.docker.dockerd"];

/// Name of the systemd service, such as `exim4` for `0::/system.slice/exim4.service`; `None` for
/// user processes and containers.
fn service_of(cgroup: &str) -> Option<String> {
    let service = |line: &str| {
        let path = line.splitn(3, ':').nth(2)?;
        let (above, last) = path.rsplit_once('/')?;
        let name = last.strip_suffix(".service")?;
        let is_of_user = above.starts_with("/user.slice") || name.starts_with("user@");
        (!is_of_user && !OF_CONTAINERS.contains(&name)).then(|| match name.split_once('@') {
            // Debian starts the instances through this service at each boot, whether or not they
            // are enabled.
            Some(("postfix", _)) => "postfix".to_owned(),
            _ => name.to_owned(),
        })
    };
    cgroup.lines().find_map(service)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_has_a_name() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let closed = closed_port("smtp", &ListenAddress::Tcp(address)).unwrap();
        assert_eq!((closed.service, closed.port), ("smtp", address.port()));
        let ClosedPortCause::Taken(Some(process)) = closed.cause else {
            panic!("{closed:?}");
        };
        assert_eq!(process.pid, std::process::id());
        drop(taken);
        assert_eq!(closed_port("smtp", &ListenAddress::Tcp(address)), None);
    }

    #[test]
    fn the_kernels_table_is_read() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            \x20  0: 0100007F:0019 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 12345 1 0 100 0 0 10 0\n\
            \x20  1: 0100007F:0019 0100007F:9999 01 00000000:00000000 00:00000000 00000000     0        0 12346 1 0 100 0 0 10 0\n";
        assert_eq!(sockets_at(25, table), ["12345"]);
        assert!(sockets_at(26, table).is_empty());
    }

    #[test]
    fn only_a_service_that_is_in_the_way_is_named() {
        for (cgroup, service) in [
            ("/system.slice/exim4.service", Some("exim4")),
            ("/system.slice/system-postfix.slice/postfix@-.service", Some("postfix")),
            ("/system.slice/system-dovecot.slice/dovecot@a.service", Some("dovecot@a")),
            ("/user.slice/user-1000.slice/session-1.scope", None),
            ("/user.slice/user-1000.slice/user@1000.service/app.slice/app-mail.scope", None),
            ("/user.slice/user-1000.slice/user@1000.service/app.slice/mail.service", None),
            ("/system.slice/docker.service", None),
            ("/system.slice/containerd.service", None),
            ("/system.slice/docker-4f1c.scope", None),
            ("/", None),
        ] {
            let table = format!("0::{cgroup}\n");
            assert_eq!(service_of(&table).as_deref(), service, "{cgroup}");
        }
        let first_version = "4:memory:/\n1:name=systemd:/system.slice/exim4.service\n";
        assert_eq!(service_of(first_version).as_deref(), Some("exim4"));
    }
}
