//! List of name servers: from the configuration, or from `resolv.conf`, which is read again when it changes.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;

use super::{
    resolver::NameServers,
    server::{NameServer, QueryTimeouts},
};

/// Path of the system's resolver configuration (resolv.conf(5)).
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// DNS port (RFC 1035 §4.2).
pub(super) const PORT: u16 = 53;

/// Default server of resolv.conf(5): the local machine.
const LOCAL_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT);

/// Maximum number of servers read from the file. The C library reads three.
const SERVERS_MAX: usize = 8;

/// Interval at which the file is checked for changes.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Name servers in the order in which they are queried.
pub(super) struct ServerList {
    file: Option<PathBuf>,
    timeouts: QueryTimeouts,
    current: Mutex<CurrentServers>,
}

struct CurrentServers {
    servers: Arc<[Arc<NameServer>]>,
    /// Version of the server list, incremented with each change.
    generation: u64,
    file_version: Option<FileVersion>,
    checked_at: Instant,
}

/// Modification time and size, used to detect changes to the file.
type FileVersion = (SystemTime, u64);

impl ServerList {
    pub(super) fn new(servers: &NameServers, patience: QueryTimeouts) -> ServerList {
        let (file, addresses) = match servers {
            NameServers::System => (Some(PathBuf::from(RESOLV_CONF)), Vec::new()),
            NameServers::File(path) => (Some(path.clone()), Vec::new()),
            NameServers::Addresses(addresses) => (None, addresses.clone()),
        };
        let version = file.as_deref().and_then(file_version);
        let addresses = file.as_deref().map_or(addresses, read_servers);
        let servers = addresses.into_iter();
        let servers = servers.map(|address| Arc::new(NameServer::new(address, patience)));
        let current = CurrentServers {
            servers: servers.collect(),
            generation: 0,
            file_version: version,
            checked_at: Instant::now(),
        };
        ServerList { file, timeouts: patience, current: Mutex::new(current) }
    }

    /// Returns the current servers and the version of the list.
    pub(super) fn current(&self) -> (Arc<[Arc<NameServer>]>, u64) {
        let mut current = self.current.lock();
        if let Some(file) = &self.file
            && current.checked_at.elapsed() >= FILE_CHECK_INTERVAL
        {
            current.checked_at = Instant::now();
            let version = file_version(file);
            if version != current.file_version {
                current.file_version = version;
                self.replace_servers(&mut current, read_servers(file));
            }
        }
        (Arc::clone(&current.servers), current.generation)
    }

    /// Replaces the list. Servers that remain keep their connections and health state.
    fn replace_servers(&self, current: &mut CurrentServers, addresses: Vec<SocketAddr>) {
        let known = current.servers.iter().map(|server| server.address());
        if known.eq(addresses.iter().copied()) {
            return;
        }
        tracing::info!(servers = ?addresses, "the system's list of DNS servers has changed");
        let server = |address: SocketAddr| {
            let mut known = current.servers.iter();
            let known = known.find(|server| server.address() == address);
            known.map_or_else(|| Arc::new(NameServer::new(address, self.timeouts)), Arc::clone)
        };
        current.servers = addresses.into_iter().map(server).collect();
        current.generation += 1;
    }
}

fn file_version(file: &Path) -> Option<FileVersion> {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn read_servers(file: &Path) -> Vec<SocketAddr> {
    let text = match fs::read(file) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => {
            tracing::warn!(%error, file = %file.display(), "cannot read the list of DNS servers; using the resolver on localhost");
            String::new()
        }
    };
    let servers: Vec<SocketAddr> =
        text.lines().filter_map(parse_nameserver).take(SERVERS_MAX).collect();
    match servers.is_empty() {
        true => vec![LOCAL_SERVER],
        false => servers,
    }
}

/// Parses `nameserver ADDRESS`.
fn parse_nameserver(line: &str) -> Option<SocketAddr> {
    let mut words = line.split_whitespace();
    let address = words.next().filter(|word| *word == "nameserver");
    let address = address.and(words.next())?;
    // BSD's form: `[192.0.2.53]:5353`.
    if let Some((address, port)) = address.strip_prefix('[').and_then(|rest| rest.split_once("]:"))
    {
        return Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?));
    }
    // Scoped address of a router (RFC 4007 §11): `fe80::1%eth0`.
    let Some((address, zone)) = address.split_once('%') else {
        return Some(SocketAddr::new(address.parse().ok()?, PORT));
    };
    let index = zone.parse().ok().or_else(|| interface_index(zone))?;
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, index).into())
}

fn interface_index(name: &str) -> Option<u32> {
    if name.contains('/') {
        return None;
    }
    let index = fs::read_to_string(format!("/sys/class/net/{name}/ifindex"));
    index.ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_systems_file() {
        for (line, address) in [
            ("nameserver 192.0.2.53", Some("192.0.2.53:53")),
            ("nameserver\t2001:db8::53   # home", Some("[2001:db8::53]:53")),
            ("nameserver [127.0.0.1]:5353", Some("127.0.0.1:5353")),
            ("nameserver fe80::1%7", Some("[fe80::1%7]:53")),
            ("nameserver fe80::1%lo", Some("[fe80::1%1]:53")),
            ("nameserver fe80::1%../../x", None),
            ("#nameserver 192.0.2.53", None),
            ("nameserver here", None),
            ("search my_office's.net", None),
            ("options edns0 trust-ad", None),
            ("", None),
        ] {
            let address = address.map(|address| address.parse().unwrap());
            assert_eq!(parse_nameserver(line), address, "{line}");
        }
    }
}
