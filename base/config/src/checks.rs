//! Checks of settings that are right one by one and cannot work with one another. Each mistake is reported with the
//! line of one of them, and with a remedy.

use std::net::{IpAddr, SocketAddr};

use mailrook_net::is_public_address;
use mailrook_types::message_memory::{append_memory_min, smtp_memory_min};

use super::{
    ByteSize, Config, ConnectionsConfig, ImapConfig, ListenAddress, NodeRole, SmtpConfig,
    reader::TableReader, relay::has_strangers,
};

/// Services with TLS from the first byte.
const IMPLICIT_TLS_SERVICES: &[&str] = &["submissions", "imaps", "pop3s", "https"];

/// Services with logins after STARTTLS.
const STARTTLS_SERVICES: &[&str] = &["submission", "imap", "pop3"];

/// Settings that can work, but are probably a mistake.
pub fn warnings(config: &Config) -> Vec<String> {
    let name = config.hostname.as_str();
    let is_address = name.parse::<IpAddr>().is_ok();
    let mut doubts = Vec::new();
    // RFC 5321 §2.3.5: a fully-qualified name, which others can look up.
    if is_address || !name.contains('.') || name.ends_with(".localdomain") {
        doubts.push(format!(
            "hostname = \"{name}\" is no name that other mail servers can look up, and many refuse mail from who greets with it; write the \
             full one that the DNS has, as in \"mail.example.org\""
        ));
    }
    let listen = &config.listen;
    if config.acme.is_some() && listen.acme.is_empty() && listen.https.is_empty() {
        let text = "[acme] orders no certificates at this node: authorities check names at port 80 or 443, and it listens at neither; \
                    write acme = [\"*:80\"] in [listen], unless another node orders them";
        doubts.push(text.to_owned());
    }
    doubts.extend(trusted_strangers(config));
    doubts
}

/// Warnings about settings that exempt strangers from checks.
fn trusted_strangers(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for address in &config.listen.lmtp {
        let is_open = match address {
            ListenAddress::Any(_) => true,
            ListenAddress::Tcp(tcp) => tcp.ip().is_unspecified() || is_public_address(tcp.ip()),
            ListenAddress::Unix(_) | ListenAddress::Systemd(_) => false,
        };
        if is_open {
            warnings.push(format!(
                "listen.lmtp has {address}: anyone who reaches it delivers mail without authentication or spam filtering; use a unix socket or a private address"
            ));
        }
    }
    for (key, networks, effect) in [
        (
            "filter.trusted",
            &config.filter.trusted,
            "bypass the spam filter",
        ),
        (
            "login.trusted",
            &config.login.trusted,
            "guess passwords without delay",
        ),
        (
            "connections.proxies",
            &config.connections.proxies,
            "claim any client address",
        ),
    ] {
        for network in networks.iter().filter(|network| has_strangers(&network.0)) {
            warnings.push(format!(
                "{key} has {}, which lets strangers {effect}; list only your own networks",
                network.0
            ));
        }
    }
    warnings
}

/// Each service belongs to a role of the node, and a node without the store needs others that have it.
pub fn roles(config: &Config, root: &TableReader<'_, '_>, listen: &TableReader<'_, '_>) {
    for (name, addresses) in config.listen.services() {
        let Some(role) = NodeRole::for_service(name).filter(|role| !config.has_role(*role)) else {
            continue;
        };
        if !addresses.is_empty() {
            let role = role.name();
            let text = format!(
                "listen.{name} is of the role {role:?}, which roles leaves out: write {name} = [], or add {role:?} to roles"
            );
            listen.reader.report(listen.line_of(name), text);
        }
    }
    if !config.has_role(NodeRole::Store) && config.cluster.listen.is_empty() {
        let text = "roles leaves \"store\" out: such a node has no mail of its own, and joins a cluster whose other nodes reach \
                    it; write [cluster] with listen, as in listen = [\"10.0.0.1:7424\"], and see `mailrook node join --help`";
        root.reader.report(root.line_of("roles"), text);
    }
}

/// A witness belongs to a cluster, holds replicas, and serves no clients.
pub fn witness(config: &Config, cluster: &TableReader<'_, '_>) {
    let text = if !config.cluster.witness {
        return;
    } else if config.roles != [NodeRole::Store] {
        "cluster.witness: a witness holds replicas and serves no clients: remove roles, or write roles = [\"store\"]"
    } else if !config.listen.https.is_empty() {
        "cluster.witness: a witness serves no clients: remove listen.https"
    } else if config.cluster.listen.is_empty() {
        "cluster.witness: a witness joins a cluster: set cluster.listen, as in listen = [\"10.0.0.1:7424\"]"
    } else {
        return;
    };
    cluster.reader.report(cluster.line_of("witness"), text);
}

/// TLS from the first byte needs a certificate; logins without TLS need `login.plaintext`.
pub fn tls(config: &Config, listen: &TableReader<'_, '_>) {
    if !config.tls.certificate.is_empty() || config.acme.is_some() {
        return;
    }
    let services = config.listen.services();
    let first = |of: &[&str]| {
        let listens = |(name, addresses): &&(&str, &Vec<ListenAddress>)| {
            of.contains(name) && !addresses.is_empty()
        };
        services.iter().find(listens).map(|(name, _)| *name)
    };
    let remedy = "write [acme] to have one ordered, or [[tls.certificate]] with chain and key, or";
    let (name, text) = if let Some(name) = first(IMPLICIT_TLS_SERVICES) {
        (name, format!("needs a certificate: {remedy}"))
    } else if let Some(name) = first(STARTTLS_SERVICES).filter(|_| !config.login.plaintext) {
        let text = format!("takes no password without TLS, so that nobody could log in: {remedy}");
        (name, text)
    } else {
        return;
    };
    let text = format!("listen.{name} {text} {name} = [] to do without");
    listen.reader.report(listen.line_of(name), text);
}

/// A password without TLS must not cross a network.
pub fn plaintext(config: &Config, login: &TableReader<'_, '_>) {
    if !config.login.plaintext {
        return;
    }
    for (name, addresses) in config.listen.services() {
        let logs_in = STARTTLS_SERVICES.contains(&name);
        if let Some(open) = addresses
            .iter()
            .find(|address| logs_in && !address.is_local())
        {
            let text = format!(
                "login.plaintext is for this machine alone, and listen.{name} has {open}, which others can reach"
            );
            login.reader.report(login.line_of("plaintext"), text);
        }
    }
}

/// The admin port is for this machine: its token gives access to all mail.
pub fn admin(config: &Config, admin: &TableReader<'_, '_>) {
    for address in &config.admin.listen {
        let loopback = matches!(address, ListenAddress::Tcp(tcp) if tcp.ip().is_loopback());
        if !loopback {
            let text = format!(
                "admin.listen takes loopback addresses only, as in \"127.0.0.1:8026\"; {address} is none"
            );
            admin.reader.report(admin.line_of("listen"), text);
        }
    }
}

/// Other nodes connect over TCP, and must be told the address.
pub fn cluster(config: &Config, cluster: &TableReader<'_, '_>) {
    for address in &config.cluster.listen {
        if !matches!(address, ListenAddress::Tcp(_) | ListenAddress::Any(_)) {
            let text = format!(
                "cluster.listen takes addresses and ports, as in \"10.0.0.1:7424\"; {address} is none"
            );
            cluster.reader.report(cluster.line_of("listen"), text);
        }
    }
    let port = config.cluster.advertise.rsplit_once(':');
    let is_address = port.is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if !is_address {
        let text = format!(
            "cluster.advertise is a host and a port, as in \"node1.example.org:7424\"; {:?} is not",
            config.cluster.advertise
        );
        cluster.reader.report(cluster.line_of("advertise"), text);
    }
}

/// No two services listen on one address.
pub fn addresses(
    config: &Config,
    listen: &TableReader<'_, '_>,
    admin: &TableReader<'_, '_>,
    cluster: &TableReader<'_, '_>,
) {
    let services = config.listen.services();
    let of_services = services.iter().map(|(name, list)| (listen, *name, *list));
    let mut taken: Vec<(String, &ListenAddress)> = Vec::new();
    let others = [
        (admin, "listen", &config.admin.listen),
        (cluster, "listen", &config.cluster.listen),
    ];
    for (section, name, list) in of_services.chain(others) {
        for address in list {
            let full = section.full_key(name);
            match taken
                .iter()
                .find(|(_, other)| addresses_conflict(other, address))
            {
                Some((other_name, other)) => {
                    let text = format!(
                        "{full}: {address} cannot be opened beside {other} of {other_name}; give each service an address \
                         or a port of its own"
                    );
                    section.reader.report(section.line_of(name), text);
                }
                None => taken.push((full, address)),
            }
        }
    }
    let socket = ListenAddress::Unix(config.admin.socket.clone());
    if let Some((name, _)) = taken.iter().find(|(_, other)| **other == socket) {
        let text = format!("admin.socket: {socket} is also in {name}; give it a path of its own");
        admin.reader.report(admin.line_of("socket"), text);
    }
}

/// True if the second of two addresses cannot be opened.
fn addresses_conflict(one: &ListenAddress, other: &ListenAddress) -> bool {
    let tcp = |one: &SocketAddr, other: &SocketAddr| {
        let same_ip = one.ip() == other.ip()
            || (one.is_ipv4() == other.is_ipv4()
                && (one.ip().is_unspecified() || other.ip().is_unspecified()));
        // The kernel chooses another port for each 0.
        same_ip && one.port() == other.port() && one.port() != 0
    };
    match (one, other) {
        (ListenAddress::Any(port), ListenAddress::Tcp(address))
        | (ListenAddress::Tcp(address), ListenAddress::Any(port)) => {
            *port == address.port() && *port != 0
        }
        (ListenAddress::Any(one), ListenAddress::Any(other)) => one == other && *one != 0,
        (ListenAddress::Tcp(one), ListenAddress::Tcp(other)) => tcp(one, other),
        (one, other) => one == other,
    }
}

/// The largest message must fit the memory for messages, or it would be put off for ever.
pub fn smtp_memory(smtp: &SmtpConfig, section: &TableReader<'_, '_>) {
    let needed = smtp_memory_min(smtp.message_size_max.0);
    check_memory(
        section,
        "message_size_max",
        smtp.message_size_max,
        1,
        smtp.memory_max,
        needed,
    );
}

/// The largest APPEND must fit, too; several messages may come in one command.
pub fn imap_memory(imap: &ImapConfig, section: &TableReader<'_, '_>) {
    let needed = append_memory_min(imap.append_size_max.0);
    let factor = append_memory_min(1) - append_memory_min(0);
    check_memory(
        section,
        "append_size_max",
        imap.append_size_max,
        factor,
        imap.memory_max,
        needed,
    );
}

/// Reports a memory limit below `needed`, which grows by `factor` with the size. The line is that of the size, or
/// else of the memory: one of them is written.
fn check_memory(
    section: &TableReader<'_, '_>,
    name: &'static str,
    size_max: ByteSize,
    factor: u64,
    memory_max: ByteSize,
    needed: u64,
) {
    const MB: u64 = 1_000_000;
    let Some(missing) = needed
        .checked_sub(memory_max.0)
        .filter(|missing| *missing > 0)
    else {
        return;
    };
    let memory_min = ByteSize(needed.div_ceil(MB) * MB);
    let size_fits = ByteSize((size_max.0.saturating_sub(missing.div_ceil(factor))) / MB * MB);
    let text = format!(
        "{}: messages of {size_max} do not fit {} = \"{memory_max}\": write memory_max = \"{memory_min}\" or more, or \
         {name} = \"{size_fits}\" or less",
        section.full_key(name),
        section.full_key("memory_max"),
    );
    let line = section
        .line_of(name)
        .or_else(|| section.line_of("memory_max"));
    section.reader.report(line, text);
}

/// A part's limit must not exceed that of the whole: otherwise it limits nothing, and one address, or clients that
/// never log in, can keep all others out.
pub fn connections(connections: &ConnectionsConfig, section: &TableReader<'_, '_>) {
    let all = ("max", connections.max);
    let of_address = ("per_address_max", connections.per_address_max);
    let pending = ("pending_max", connections.pending_max);
    let pending_of_address = (
        "pending_per_address_max",
        connections.pending_per_address_max,
    );
    for (part, whole) in [
        (of_address, all),
        (pending, all),
        (pending_of_address, of_address),
        (pending_of_address, pending),
    ] {
        if part.1 > whole.1 {
            let text = format!(
                "{} = {} is above {} = {}, of which it is a part; write {} or less, or raise {}",
                section.full_key(part.0),
                part.1,
                section.full_key(whole.0),
                whole.1,
                whole.1,
                whole.0
            );
            section.reader.report(section.line_of(part.0), text);
        }
    }
}
