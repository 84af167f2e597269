//! State of this machine before the setup changes anything.

use std::{
    env, fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use mailrook_admin_cli::systemd::runs_server;
pub use mailrook_admin_cli::systemd::{UNIT, USER};
use mailrook_cluster::Node;
use mailrook_config::Config;
use mailrook_control::NodeCredentialFiles;
use mailrook_net::privileges::{self as privileges, UnixIdentity};
use mailrook_types::Domain;
use rustix::fs::{Access, access, statvfs};

use super::{
    plan::SetupGoal,
    ports::{self, ClosedPort},
};

/// Disk space required beyond the configured reserve, for an empty store and some mail.
const ROOM_BYTES: u64 = 64 << 20;

/// State of this machine that the setup depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineFacts {
    /// True if this process is root.
    pub is_root: bool,
    /// First directory in which setup must create a file but lacks permission.
    pub closed_folder: Option<PathBuf>,
    /// True if the server's user exists.
    pub has_user: bool,
    /// Ports that the server could not open.
    pub closed_ports: Vec<ClosedPort>,
    /// Contents of the data directory.
    pub data: DataDirectoryState,
    /// Space on the disk that holds the data directory.
    pub disk: DiskSpace,
    /// Method of starting the server.
    pub starter: ServerStarter,
    /// State of the systemd unit, if systemd starts the server.
    pub service: SystemdService,
    /// True if a server with this configuration is running.
    pub runs: bool,
}

/// State of a systemd unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemdService {
    Stopped,
    /// Starting, and has already read its configuration.
    Starting,
    Started,
}

/// Contents of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDirectoryState {
    Nothing,
    /// The store of a server.
    Mail {
        /// ID of the cluster that the store belongs to; each server begins as a cluster of one.
        cluster: u128,
        /// True if the node has credentials for connecting to other nodes.
        has_joined: bool,
    },
    /// Unrelated data, with the name of one of its files.
    Foreign(String),
}

/// Space on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub free_bytes: u64,
    /// Space that a new server needs.
    pub needed_bytes: u64,
}

/// Method of starting the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerStarter {
    /// The systemd unit.
    Systemd,
    /// No service manager: the administrator runs `mailrook serve`.
    Nobody,
}

impl MachineFacts {
    /// Examines the machine for a server with this configuration.
    pub fn look(wanted: &SetupGoal<'_>, runs: bool) -> MachineFacts {
        let (config, path) = (wanted.config, wanted.path);
        let starter = match runs_server(config, path) {
            true => ServerStarter::Systemd,
            false => ServerStarter::Nobody,
        };
        MachineFacts {
            is_root: privileges::is_root(),
            closed_folder: wanted
                .written_paths()
                .iter()
                .filter_map(|path| nearest(path.parent()?))
                .find(|folder| access(*folder, Access::WRITE_OK | Access::EXEC_OK).is_err())
                .map(Path::to_owned),
            has_user: UnixIdentity::find(config.user.as_deref()).is_ok(),
            closed_ports: ports::closed(config),
            data: data(config),
            disk: disk(config),
            starter,
            service: match starter {
                ServerStarter::Systemd => service(),
                ServerStarter::Nobody => SystemdService::Stopped,
            },
            runs,
        }
    }
}

/// Returns the directory itself, or its nearest existing ancestor.
fn nearest(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.is_dir())
}

/// Entries that the server creates next to its store, or that a file system or `useradd` leaves in
/// a new directory.
const KNOWN: [&str; 7] =
    ["admin.sock", "admin.token", "cluster", "crashes", "lost+found", "spool", "store"];

fn data(config: &Config) -> DataDirectoryState {
    if let Ok(Some((cluster, node))) = Node::read_identity(&config.store_dir()) {
        return DataDirectoryState::Mail {
            cluster,
            has_joined: NodeCredentialFiles::in_folder(config.cluster_dir())
                .exists_for_node(cluster, node)
                .unwrap_or(true),
        };
    }
    let entries = fs::read_dir(&config.data_dir).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut foreign: Vec<String> =
        names.filter(|name| !name.starts_with('.') && !KNOWN.contains(&name.as_str())).collect();
    foreign.sort();
    foreign.into_iter().next().map_or(DataDirectoryState::Nothing, DataDirectoryState::Foreign)
}

fn disk(config: &Config) -> DiskSpace {
    let folder = nearest(&config.data_dir).unwrap_or(Path::new("/"));
    DiskSpace {
        // If free space is unknown, assume there is enough; errors surface when the server writes.
        free_bytes: statvfs(folder)
            .map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
        needed_bytes: config.store.disk_reserve_min().0.saturating_add(ROOM_BYTES),
    }
}

fn service() -> SystemdService {
    let mut command = Command::new("systemctl");
    command.args(["show", "--property=ActiveState", "--value", UNIT]);
    let state = command.stdin(Stdio::null()).stderr(Stdio::null()).output();
    // The states are those of org.freedesktop.systemd1(5).
    match state.map(|output| output.stdout).as_deref().map(<[u8]>::trim_ascii) {
        Ok(b"active" | b"reloading") => SystemdService::Started,
        Ok(b"activating") => SystemdService::Starting,
        _ => SystemdService::Stopped,
    }
}

/// Fully qualified name of this machine, if any: its host name, or an alias in `/etc/hosts`.
pub fn own_name() -> Option<Domain> {
    super::answers::host_name(mailrook_config::system_name()?.as_str()).ok()
}

/// User who ran `sudo`.
pub fn login_name() -> Option<String> {
    env::var("SUDO_USER").ok().filter(|name| !name.is_empty() && name != "root")
}

/// Addresses at which other hosts can reach this machine: the source addresses of its outgoing
/// connections.
pub fn addresses() -> Vec<IpAddr> {
    // Any non-local address will do; these are reserved for documentation (RFC 5737, RFC 3849).
    let far: [SocketAddr; 2] = [
        (Ipv4Addr::new(192, 0, 2, 1), 25).into(),
        (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 25).into(),
    ];
    far.into_iter().filter_map(source_towards).collect()
}

/// Address of a network interface, for a machine without a default route; IPv4 first.
pub fn interface_address() -> Option<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let addresses = interfaces.filter_map(|interface| {
        let address = interface.address?;
        match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
            (Some(v4), _) => Some(IpAddr::from(v4.ip())),
            (_, Some(v6)) => Some(IpAddr::from(v6.ip())),
            _ => None,
        }
    });
    let is_routable = |ip: &IpAddr| match ip {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    };
    addresses.filter(is_routable).min_by_key(IpAddr::is_ipv6)
}

/// Address of this machine, as the cluster member at `host:port` sees it.
pub fn address_towards(member: &str) -> Option<IpAddr> {
    member.to_socket_addrs().ok()?.find_map(source_towards)
}

/// Source address that the system would use, found with a connected UDP socket that sends nothing.
fn source_towards(far: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match far {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
    socket.connect(far).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_reached_from_loopback() {
        assert_eq!(address_towards("127.0.0.1:7424"), Some(Ipv4Addr::LOCALHOST.into()));
    }

    #[test]
    fn a_folder_of_others_is_told_from_one_of_ours() {
        let folder = tempfile::tempdir().unwrap();
        let text = format!(
            "hostname = \"m.test\"\nroles = [\"store\"]\ndata_dir = {:?}\n[cluster]\nlisten = [\"127.0.0.1:7424\"]\n",
            folder.path()
        );
        let config = Config::parse(&text, Path::new("/m.toml")).unwrap();
        for ours in ["lost+found", "spool", ".bashrc"] {
            fs::create_dir(folder.path().join(ours)).unwrap();
        }
        assert_eq!(data(&config), DataDirectoryState::Nothing);
        let (cluster, _) = Node::create_first_node(&config.store_dir(), 1).unwrap();
        assert_eq!(data(&config), DataDirectoryState::Mail { cluster, has_joined: false });
        fs::remove_dir_all(config.store_dir()).unwrap();
        fs::create_dir(folder.path().join("Maildir")).unwrap();
        assert_eq!(data(&config), DataDirectoryState::Foreign("Maildir".to_owned()));
        assert!(disk(&config).free_bytes > 0);
    }
}
