//! Checks for settings that are valid individually but conflict with each other. Each error gives
//! the line of one of the settings and a suggested fix.

use std::net::{IpAddr, SocketAddr};

use mailrook_dns::dns_list::masked_zone;
use mailrook_net::is_public_address;

use super::{
    Config, ConnectionsConfig, DnsListSubjectConfig, ListenAddress, NodeRole, reader::TableReader,
    smtp_client::has_strangers,
};

/// Labels in the zones of well-known lists of domains.
const DOMAIN_LIST_LABELS: [&str; 4] = ["dbl", "surbl", "uribl", "zrd"];

/// Maximum length of a zone name that the meta group accepts.
const ZONE_BYTES_MAX: usize = 63;

/// Services that use implicit TLS.
const IMPLICIT_TLS_SERVICES: &[&str] = &["submissions", "imaps", "pop3s", "https"];

/// Services that require STARTTLS before login.
const STARTTLS_SERVICES: &[&str] = &["submission", "imap", "pop3", "managesieve"];

/// Returns warnings about settings that are valid but probably unintended.
pub fn warnings(config: &Config) -> Vec<String> {
    let name = config.hostname.as_str();
    let is_address = name.parse::<IpAddr>().is_ok();
    let mut doubts = Vec::new();
    // RFC 5321 §2.3.5 requires a resolvable, fully qualified name.
    if is_address || !name.contains('.') || name.ends_with(".localdomain") {
        doubts.push(format!(
            "hostname = \"{name}\" cannot be resolved by other mail servers, and many reject such \
             a HELO name; use the server's fully qualified domain name, such as \
             \"mail.example.org\""
        ));
    }
    let listen = &config.listen;
    let needs_port = config.acme.as_ref().is_some_and(|acme| !acme.uses_dns());
    if needs_port && listen.acme.is_empty() && listen.https.is_empty() {
        let text = "[acme] orders no certificates on this node: CAs validate names on port 80 or 443, and \
         the node listens on neither; set acme = [\"*:80\"] in [listen], unless another node \
         orders them";
        doubts.push(text.to_owned());
    }
    doubts.extend(trusted_strangers(config));
    for list in config.filter.list.iter().filter(|list| list.of == DnsListSubjectConfig::Address) {
        if list.zone.as_str().split('.').any(|label| DOMAIN_LIST_LABELS.contains(&label)) {
            let zone = masked_zone(&list.zone);
            doubts.push(format!(
                "{zone} lists domains, but is asked for IP addresses; set of = \"domain\""
            ));
        }
    }
    for found in config.shadowed_clients() {
        doubts.push(format!("{found}; put the narrower [[smtp_client]] first"));
    }
    let memory = config.memory_warning();
    doubts.extend(memory.map(|(found, remedy)| format!("{found}; {remedy}")));
    doubts
}

/// Returns warnings about settings that exempt untrusted hosts from checks.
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
    let clients = config.smtp_client.iter();
    let clients = Vec::from_iter(clients.flat_map(|client| client.networks.iter().copied()));
    for (key, networks, effect) in [
        ("smtp_client.networks", &clients, "act as a gateway"),
        ("login.trusted", &config.login.trusted, "guess passwords without delay"),
        ("login.front_ends", &config.login.front_ends, "log false client addresses"),
        ("connections.proxies", &config.connections.proxies, "claim any client address"),
        ("connections.http_proxies", &config.connections.http_proxies, "claim any client address"),
    ] {
        for network in networks.iter().filter(|network| has_strangers(&network.0)) {
            warnings.push(format!(
                "{key} includes {}, which lets untrusted hosts {effect}; list only your own networks",
                network.0
            ));
        }
    }
    warnings
}

/// Checks that the node has the role for each listener, and that a node without the store role is
/// part of a cluster.
pub fn roles(config: &Config, root: &TableReader<'_, '_>, listen: &TableReader<'_, '_>) {
    for (name, addresses) in config.listen.services() {
        let Some(role) = NodeRole::for_service(name).filter(|role| !config.has_role(*role)) else {
            continue;
        };
        if !addresses.is_empty() {
            let role = role.name();
            let text = match config.cluster.witness {
                true => format!(
                    "listen.{name} is set, but a witness serves no clients: set {name} = [], or \
                     remove cluster.witness"
                ),
                false => format!(
                    "listen.{name} needs the role {role:?}: set {name} = [], or add {role:?} to roles"
                ),
            };
            listen.reader.report(listen.line_of(name), text);
        }
    }
    if !config.has_role(NodeRole::Store) && config.cluster.listen.is_empty() {
        let text = "`roles` does not include \"store\", so this node stores no mail and must join a cluster; \
         set cluster.listen, such as listen = [\"10.0.0.1:7424\"], and see `mailrook node join \
         --help`";
        root.reader.report(root.line_of("roles"), text);
    }
}

/// Checks that a witness belongs to a cluster, holds replicas and serves no clients.
pub fn witness(config: &Config, cluster: &TableReader<'_, '_>) {
    let text = if !config.cluster.witness {
        return;
    } else if config.roles != [NodeRole::Store] {
        "cluster.witness: a witness holds replicas and serves no clients: remove roles, or set \
         roles = [\"store\"]"
    } else if !config.listen.https.is_empty() {
        "cluster.witness: a witness serves no clients: remove listen.https"
    } else if !config.listen.web.is_empty() {
        "cluster.witness: a witness serves no clients: remove listen.web"
    } else if config.cluster.listen.is_empty() {
        "cluster.witness: a witness must join a cluster: set cluster.listen, such as listen = \
         [\"10.0.0.1:7424\"]"
    } else {
        return;
    };
    cluster.reader.report(cluster.line_of("witness"), text);
}

/// Checks that listeners have a certificate. STARTTLS listeners can go without one only if
/// `login.plaintext` is set.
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
    let remedy = "add [acme] to obtain one, add [[tls.certificate]] with chain and key, or set";
    let (name, text) = if let Some(name) = first(IMPLICIT_TLS_SERVICES) {
        (name, format!("needs a certificate: {remedy}"))
    } else if let Some(name) = first(STARTTLS_SERVICES).filter(|_| !config.login.plaintext) {
        let text = format!(
            "needs a certificate, because passwords are not accepted without TLS: {remedy}"
        );
        (name, text)
    } else {
        return;
    };
    let text = format!("listen.{name} {text} {name} = [] to disable the listener");
    listen.reader.report(listen.line_of(name), text);
}

/// Checks that some proxy may use the plain HTTP listener. A Unix socket has its file mode instead.
pub fn web(config: &Config, listen: &TableReader<'_, '_>) {
    let is_unix = |address: &ListenAddress| matches!(address, ListenAddress::Unix(_));
    if config.connections.http_proxies.is_empty() && !config.listen.web.iter().all(is_unix) {
        let text = "listen.web serves only reverse proxies: list them in [connections], such as \
                    http_proxies = [\"127.0.0.1\"]";
        listen.reader.report(listen.line_of("web"), text);
    }
}

/// Checks that plaintext passwords cannot cross a network.
pub fn plaintext(config: &Config, login: &TableReader<'_, '_>) {
    if !config.login.plaintext {
        return;
    }
    for (name, addresses) in config.listen.services() {
        let logs_in = STARTTLS_SERVICES.contains(&name);
        if let Some(open) = addresses.iter().find(|address| logs_in && !address.is_local()) {
            let text = format!(
                "login.plaintext is allowed only with local listeners, but listen.{name} includes \
                 {open}, which other hosts can reach"
            );
            login.reader.report(login.line_of("plaintext"), text);
        }
    }
}

/// Checks that each SMTP master is an entry of `login.masters`, which binds it to its account.
pub fn smtp_masters(config: &Config, login: &TableReader<'_, '_>) {
    for entry in &config.login.smtp_masters {
        let mut masters = config.login.masters.iter();
        if !masters.any(|master| master.to_lowercase() == entry.to_lowercase()) {
            let text = format!("login.smtp_masters has {entry}: list it in login.masters too");
            login.reader.report_conflict(login.line_of("smtp_masters"), text);
        }
    }
}

/// Checks that the admin port is on loopback, because its token gives access to all mail.
pub fn admin(config: &Config, admin: &TableReader<'_, '_>) {
    for address in &config.admin.listen {
        let loopback = matches!(address, ListenAddress::Tcp(tcp) if tcp.ip().is_loopback());
        if !loopback {
            let text = format!(
                "admin.listen accepts only loopback addresses, such as \"127.0.0.1:8026\", not {address}"
            );
            admin.reader.report(admin.line_of("listen"), text);
        }
    }
    console(config, admin);
}

/// Checks that the console has TCP addresses, a certificate and, for single sign-on, a provider.
fn console(config: &Config, admin: &TableReader<'_, '_>) {
    let report = |key, text: &str| {
        admin.reader.report(admin.line_of(key), format!("admin.{key} {text}"));
    };
    let addresses = &config.admin.listen_tls;
    if addresses.iter().any(|address| matches!(address, ListenAddress::Unix(_))) {
        report("listen_tls", "accepts only TCP addresses, such as \"*:8443\"");
    }
    if !addresses.is_empty() && config.tls.certificate.is_empty() && config.acme.is_none() {
        let text = "needs a certificate: add [acme] to obtain one, or [[tls.certificate]] with \
                    chain and key";
        report("listen_tls", text);
    }
    let has_client = (config.oauth.as_ref()).is_some_and(|oauth| oauth.webmail.is_some());
    if config.admin.single_sign_on_url.is_some() && !has_client {
        let text = "admin.single_sign_on_url needs a client registered at the identity provider: \
                    add [oauth.webmail]";
        admin.reader.report_conflict(admin.line_of("single_sign_on_url"), text);
    }
}

/// Checks that the founders are distinct, and that this node can talk to them.
fn founders(config: &Config, cluster: &TableReader<'_, '_>) {
    let founders = &config.cluster.founders;
    let is_repeated = |at: usize| founders[..at].contains(&founders[at]);
    let text = if founders.is_empty() {
        return;
    } else if config.cluster.listen.is_empty() {
        "cluster.founders needs cluster.listen, such as listen = [\"*:7424\"]"
    } else if config.cluster.secret_file.is_none() {
        "cluster.founders needs cluster.secret_file: set a path, then run `mailrook cluster secret`"
    } else if (0..founders.len()).any(is_repeated) {
        "cluster.founders must list each node only once"
    } else {
        return;
    };
    cluster.reader.report(cluster.line_of("founders"), text);
}

/// Checks that the cluster listeners are TCP, and that the advertised address and the zone are valid.
pub fn cluster(config: &Config, cluster: &TableReader<'_, '_>) {
    founders(config, cluster);
    for address in &config.cluster.listen {
        if !matches!(address, ListenAddress::Tcp(_) | ListenAddress::Any(_)) {
            let text = format!(
                "cluster.listen accepts only TCP addresses, such as \"10.0.0.1:7424\", not {address}"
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
            "cluster.advertise must be a host and port, such as \"node1.example.org:7424\", not {:?}",
            config.cluster.advertise
        );
        cluster.reader.report(cluster.line_of("advertise"), text);
    }
    if config.cluster.listen.is_empty() {
        return;
    }
    let (advertise, zone) = (&config.cluster.advertise, &config.cluster.zone);
    if (advertise.parse::<SocketAddr>()).is_ok_and(|address| address.ip().is_unspecified()) {
        let text = format!(
            "cluster.advertise must be an address that other nodes can connect to, not the wildcard {advertise:?}"
        );
        cluster.reader.report(cluster.line_of("advertise"), text);
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._/-".contains(&byte);
    if zone.len() > ZONE_BYTES_MAX || !zone.bytes().all(is_allowed) {
        let text = format!(
            "cluster.zone must be up to {ZONE_BYTES_MAX} ASCII letters, digits and \"._/-\", such as \"rack-1\", not {zone:?}"
        );
        cluster.reader.report(cluster.line_of("zone"), text);
    }
}

/// Checks that no two services listen on the same address.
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
        (admin, "listen_tls", &config.admin.listen_tls),
        (cluster, "listen", &config.cluster.listen),
    ];
    for (section, name, list) in of_services.chain(others) {
        for address in list {
            let full = section.full_key(name);
            match taken.iter().find(|(_, other)| addresses_conflict(other, address)) {
                Some((other_name, other)) => {
                    let text = format!(
                        "{full}: {address} conflicts with {other} in {other_name}; give each \
                         service its own address or port"
                    );
                    section.reader.report(section.line_of(name), text);
                }
                None => taken.push((full, address)),
            }
        }
    }
    let socket = ListenAddress::Unix(config.admin.socket.clone());
    if let Some((name, _)) = taken.iter().find(|(_, other)| **other == socket) {
        let text =
            format!("admin.socket: {socket} is also used by {name}; choose a different path");
        admin.reader.report(admin.line_of("socket"), text);
    }
}

/// True if the two addresses cannot both be bound.
fn addresses_conflict(one: &ListenAddress, other: &ListenAddress) -> bool {
    let tcp = |one: &SocketAddr, other: &SocketAddr| {
        let same_ip = one.ip() == other.ip()
            || (one.is_ipv4() == other.is_ipv4()
                && (one.ip().is_unspecified() || other.ip().is_unspecified()));
        // Port 0 never conflicts: the kernel assigns a free port each time.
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

/// Checks that no connection limit exceeds the overall limit that contains it. Such a limit would
/// have no effect, so one address, or clients that never log in, could lock out all other clients.
pub fn connections(connections: &ConnectionsConfig, section: &TableReader<'_, '_>) {
    let all = ("max", connections.max);
    let of_address = ("per_address_max", connections.per_address_max);
    let pending = ("pending_max", connections.pending_max);
    let pending_of_address = ("pending_per_address_max", connections.pending_per_address_max);
    for (part, whole) in [
        (of_address, all),
        (pending, all),
        (pending_of_address, of_address),
        (pending_of_address, pending),
    ] {
        if part.1 > whole.1 {
            let text = format!(
                "{} = {} exceeds {} = {}; set it to {} or less, or raise {}",
                section.full_key(part.0),
                part.1,
                section.full_key(whole.0),
                whole.1,
                whole.1,
                whole.0
            );
            section.reader.report_conflict(section.line_of(part.0), text);
        }
    }
}
