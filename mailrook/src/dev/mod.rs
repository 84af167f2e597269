//! `mailrook dev`: a throwaway server with certificates, a domain and accounts, reachable only from
//! this machine.

mod accounts;
mod administrator;
mod banner;
mod cluster;

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use accounts::Account;
use administrator::Administrator;
use clap::Args;
use mailrook_admin_cli::{CliError, Output};
use mailrook_cluster::FaultInjection;
use mailrook_config::{Config, ConfigSource, ListenAddress, LogFormat, LogLevel};
use mailrook_control::{FEATURE_LEVELS, feature_levels_up_to};
use mailrook_net::privileges::make_data_dir;
use mailrook_setup::{CertificateSubject, SERVICES, SelfSignedCertificateFiles};
use mailrook_store_api::meta::FeatureLevels;
use serde::Serialize;

use crate::{
    logging, process, serve,
    server::{CONSOLE, Server, StartError, StartOptions},
};

/// Domain of a throwaway server, which is never registered (RFC 6761 §6.2).
const DOMAIN: &str = "example.test";
/// Number of ports of a server: one for each service, then the admin console's.
const SERVER_PORTS: usize = SERVICES.len() + 1;
/// Maximum number of accounts; more would take minutes to create.
const ACCOUNTS_MAX: u32 = 10_000;
/// Timeout for the server to become ready. Elections take a second or two; the rest is margin for a
/// busy machine.
const READY_MAX: Duration = Duration::from_secs(60);
/// Maximum number of attempts to find free ports, because another program may bind one first.
const PORT_ATTEMPTS: u32 = 5;
/// Environment variable that names a fault to inject, used to verify that tests can fail.
const PLANT_VARIABLE: &str = "MAILROOK_PLANT";
/// Environment variable that makes a node pretend to be an older version, for mixed-version cluster
/// tests.
const LEVEL_VARIABLE: &str = "MAILROOK_FEATURE_LEVEL_MAX";

/// Arguments of `mailrook dev`.
#[derive(Debug, Default, Args)]
#[command(
    after_help = "Examples:\n  mailrook dev\n  mailrook dev --base-port 10000 --data ./mail --accounts 10\n  \
     mailrook dev --plaintext --json\n  mailrook dev --relay 127.0.0.1:1025\n  mailrook dev \
     --nodes 3\n  mailrook dev --nodes 3 --fronts 1\n\nThe server listens on 127.0.0.1, prints \
     example commands when ready, and runs in the foreground until SIGTERM or SIGINT.\nWith \
     --data, mail, accounts and passwords are kept between runs."
)]
pub struct DevArgs {
    /// Number of nodes; in a cluster, each runs as a separate process
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub nodes: u32,
    /// Number of additional front-end nodes, which serve clients but hold no replicas
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub fronts: u32,
    /// First port of the range to use, which spans ten ports, or eleven per cluster node (default:
    /// any free ports; a restarted cluster reuses its previous ports). ManageSieve and the admin
    /// console get free ports outside the range, and keep them across restarts if --data is given
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=65_526))]
    pub base_port: Option<u16>,
    /// Data directory (default: a temporary directory, removed on exit)
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Number of test accounts to create, named user1 to userK
    #[arg(long, default_value_t = 3, value_name = "K", value_parser = clap::value_parser!(u32).range(0..=i64::from(ACCOUNTS_MAX)))]
    pub accounts: u32,
    /// Accept passwords without TLS from this machine
    #[arg(long)]
    pub plaintext: bool,
    /// Relay host for remote recipients; without one, their mail stays in the queue
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub relay: Option<SocketAddr>,
}

/// JSON line that a ready server prints, with its ports and accounts.
#[derive(Debug, Serialize)]
struct ReadyLine {
    nodes: Vec<NodeInfo>,
    domain: String,
    ca: PathBuf,
    config: Vec<PathBuf>,
    accounts: Vec<Account>,
    #[serde(skip_serializing_if = "Option::is_none")]
    administrator: Option<Administrator>,
}

#[derive(Debug, Serialize)]
struct NodeInfo {
    id: u64,
    pid: u32,
    /// Port of each service; zero if the service is disabled.
    ports: BTreeMap<&'static str, u16>,
}

/// Data directory of a throwaway server.
struct DevDirectory {
    folder: PathBuf,
    /// Temporary directory, removed when this value is dropped.
    temporary: Option<tempfile::TempDir>,
}

impl DevDirectory {
    fn make(data: Option<&Path>) -> Result<DevDirectory, CliError> {
        let at_fault =
            |error| CliError::Refused(format!("cannot create a data directory: {error}"));
        let Some(data) = data else {
            let temporary =
                tempfile::Builder::new().prefix("mailrook-dev-").tempdir().map_err(at_fault)?;
            return Ok(DevDirectory {
                folder: temporary.path().to_owned(),
                temporary: Some(temporary),
            });
        };
        make_data_dir(data, None).map_err(at_fault)?;
        let folder = fs::canonicalize(data).map_err(at_fault)?;
        Ok(DevDirectory { folder, temporary: None })
    }
}

/// Runs the server until it is stopped.
pub fn run(arguments: &DevArgs, output: &Output) -> Result<(), CliError> {
    refuse_real_data()?;
    let plant = planted().map_err(CliError::Usage)?;
    let levels = levels().map_err(CliError::Usage)?;
    let place = DevDirectory::make(arguments.data.as_deref())?;
    let (level, level_of_log) =
        if output.is_json() { ("info", LogLevel::Info) } else { ("warn", LogLevel::Warn) };
    let log = logging::start(level_of_log, LogFormat::Text).map_err(CliError::Refused)?;
    process::raise_descriptors();
    let runtime = serve::runtime().map_err(CliError::Refused)?;
    if arguments.nodes != 1 || arguments.fronts > 0 {
        return runtime.block_on(cluster::run(arguments, &place, output));
    }
    let result = runtime.block_on(async {
        let mut signals =
            serve::SignalHandlers::take().map_err(|error| CliError::Refused(error.to_string()))?;
        let starting = start(arguments, &place, level, (plant, levels), log);
        let (server, ready) = signals.or_started(starting).await.map_err(CliError::Refused)?;
        output.print(&ready, || {
            banner::text(&ready, &banner::program(), arguments, place.temporary.is_some())
        });
        signals.until_stopped(&server).await;
        server.stop().await;
        Ok(())
    });
    drop(runtime);
    result
}

async fn start(
    arguments: &DevArgs,
    place: &DevDirectory,
    level: &str,
    (plant, levels): (Option<FaultInjection>, FeatureLevels),
    log: logging::LogHandle,
) -> Result<(Server, ReadyLine), String> {
    let folder = &place.folder;
    let names = ["localhost", DOMAIN, "mail.example.test"];
    let certificates =
        SelfSignedCertificateFiles::obtain(folder, &CertificateSubject::throwaway(&names))
            .map_err(|e| format!("cannot create certificates: {e}"))?;
    let config_path = folder.join("mailrook.toml");
    let mut attempt = 0;
    let (server, console) = loop {
        let ports = ports(arguments.base_port, &config_path)?;
        let text = config_text(folder, &certificates, &ports, arguments, level);
        fs::write(&config_path, text)
            .map_err(|error| format!("cannot write {}: {error}", config_path.display()))?;
        let config = Config::load(&config_path).map_err(|error| error.to_string())?;
        let source = ConfigSource::load(&config_path).map_err(|error| error.to_string())?;
        match Server::start(StartOptions {
            config,
            source,
            log: log.clone(),
            keep_root: true,
            plant,
            levels,
            restart: Default::default(),
        })
        .await
        {
            Ok(server) => break (server, ports[SERVICES.len()]),
            // Another program took a port between the check and the start.
            Err(StartError::Listen { service, .. })
                if (arguments.base_port.is_none()
                    || ["managesieve", CONSOLE].contains(&service))
                    && attempt < PORT_ATTEMPTS =>
            {
                attempt += 1;
            }
            Err(error) => return Err(error.into()),
        }
    };
    let asker = accounts::RequestSender::Server(&server);
    let accounts = accounts::make(&asker, folder, DOMAIN, arguments.accounts).await?;
    wait_until_ready(&server).await?;
    let administrator = administrator::obtain(&asker, folder).await;
    let port = |service: &str| {
        let mut addresses = server.addresses().into_iter();
        let found = addresses.find(|(name, _)| *name == service);
        found.and_then(|(_, address)| address).map_or(0, |address| address.port())
    };
    let ready = ReadyLine {
        nodes: vec![NodeInfo {
            id: 1,
            pid: std::process::id(),
            ports: SERVICES
                .into_iter()
                .map(|service| (service, port(service)))
                .chain([("console", console)])
                .collect(),
        }],
        domain: DOMAIN.to_owned(),
        ca: certificates.ca,
        config: vec![config_path],
        accounts,
        administrator,
    };
    Ok((server, ready))
}

/// Ports for the services: consecutive ones from `base`, or any that are free.
fn ports(base: Option<u16>, config: &Path) -> Result<Vec<u16>, String> {
    let Some(base) = base else {
        return free_ports(SERVER_PORTS);
    };
    let mut ports: Vec<u16> = (base..=u16::MAX).take(SERVICES.len() - 1).collect();
    ports.extend(ports_outside_range(config, base, ports.len())?);
    Ok(ports)
}

/// Chooses the ports of ManageSieve and the console outside the `count` ports from `base`. The
/// range is not extended, because another server's range may directly follow it.
fn ports_outside_range(config: &Path, base: u16, count: usize) -> Result<[u16; 2], String> {
    let is_outside = |port: &u16| *port < base || usize::from(*port - base) >= count;
    let (managesieve, console) = Config::load(config)
        .map(|earlier| (earlier.listen.managesieve, earlier.admin.listen_tls))
        .unwrap_or_default();
    let managesieve = earlier_or_free_port(&managesieve, is_outside)?;
    let console = earlier_or_free_port(&console, |port| is_outside(port) && *port != managesieve)?;
    Ok([managesieve, console])
}

/// Chooses an allowed port: the one from an earlier run if it is free, otherwise any free port.
fn earlier_or_free_port(
    earlier: &[ListenAddress],
    is_allowed: impl Fn(&u16) -> bool,
) -> Result<u16, String> {
    if let [ListenAddress::Tcp(address)] = earlier
        && is_allowed(&address.port())
        && TcpListener::bind(address).is_ok()
    {
        return Ok(address.port());
    }
    for _ in 0..PORT_ATTEMPTS {
        if let Some(port) = free_ports(1)?.into_iter().find(&is_allowed) {
            return Ok(port);
        }
    }
    Err("no free port outside the range of --base-port".to_owned())
}

/// Finds ports that are free.
fn free_ports(count: usize) -> Result<Vec<u16>, String> {
    let find = || {
        let open = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        // Keep all listeners open at once, so that the ports are distinct.
        let listeners = (0..count).map(open).collect::<std::io::Result<Vec<_>>>()?;
        listeners
            .iter()
            .map(|listener| Ok(listener.local_addr()?.port()))
            .collect::<std::io::Result<Vec<_>>>()
    };
    find().map_err(|error| format!("no free ports: {error}"))
}

fn config_text(
    folder: &Path,
    certificates: &SelfSignedCertificateFiles,
    ports: &[u16],
    arguments: &DevArgs,
    level: &str,
) -> String {
    let quoted = |path: &Path| toml::Value::String(path.display().to_string()).to_string();
    let mut text = format!(
        "# Written by `mailrook dev` at each start.\nhostname = \"mail.example.test\"\ndata_dir = {}\n\n\
         [[tls.certificate]]\nchain = {}\nkey = {}\n\n[listen]\n",
        quoted(folder),
        quoted(&certificates.chain),
        quoted(&certificates.key),
    );
    for (service, port) in SERVICES.iter().zip(ports) {
        text += &format!("{service} = [\"127.0.0.1:{port}\"]\n");
    }
    // A throwaway server may be in a small temporary file system.
    text += &format!(
        "\n[login]\nplaintext = {}\n\n[store]\ncreate = true\ndisk_reserve = \"64MiB\"\n\n[log]\nlevel = \"{level}\"\n",
        arguments.plaintext
    );
    // A test server must not send mail to the internet.
    text += &match arguments.relay {
        None => "\n[outgoing]\nsend = false\n".to_owned(),
        Some(relay) => format!(
            "\n[[outgoing.route]]\ndomain = \"*\"\nhost = \"{}\"\nport = {}\n",
            relay.ip(),
            relay.port()
        ),
    };
    let console = ports[SERVICES.len()];
    text += &format!("\n[admin]\nlisten_tls = [\"127.0.0.1:{console}\"]\n");
    let socket = folder.join("admin.sock");
    if socket.as_os_str().len() > 100 {
        // The kernel limits the length of socket paths, so a deeply nested directory gets its
        // socket in /tmp. The port tells the nodes of a cluster apart.
        let name = format!("mailrook-dev-{}-{console}.sock", std::process::id());
        text += &format!("socket = {}\n", quoted(&std::env::temp_dir().join(name)));
    }
    text
}

async fn wait_until_ready(server: &Server) -> Result<(), String> {
    let begin = Instant::now();
    loop {
        let reasons = server.running().not_ready_because();
        if reasons.is_empty() {
            return Ok(());
        }
        if begin.elapsed() > READY_MAX {
            return Err(format!("not ready after {READY_MAX:?}: {}", reasons.join(", ")));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the fault to inject, if a test requested one.
pub fn planted() -> Result<Option<FaultInjection>, String> {
    match std::env::var(PLANT_VARIABLE) {
        Err(_) => Ok(None),
        Ok(name) => match FaultInjection::parse(&name) {
            Some(plant) => Ok(Some(plant)),
            None => Err(format!("{PLANT_VARIABLE}={name}: unknown fault to inject")),
        },
    }
}

/// Feature levels that this version supports, or pretends to support.
pub fn levels() -> Result<FeatureLevels, String> {
    let Ok(max) = std::env::var(LEVEL_VARIABLE) else {
        return Ok(FEATURE_LEVELS);
    };
    let at_fault = |why: String| format!("{LEVEL_VARIABLE}={max}: {why}");
    let number = max.parse().map_err(|_| at_fault("not a number".to_owned()))?;
    feature_levels_up_to(number).map_err(|error| at_fault(error.to_string()))
}

/// Keeps a throwaway server away from the data of a real one whose environment it inherits.
fn refuse_real_data() -> Result<(), CliError> {
    for (setting, variable) in mailrook_config::Environment::of_process().origins() {
        let shared = ["data_dir", "cluster", "backup", "cold", "local.spool", "admin.socket"];
        if shared.iter().any(|name| setting.starts_with(name)) {
            return Err(CliError::Usage(format!(
                "{variable} could point the throwaway server at real data; unset it"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_in_a_deep_directory_get_different_short_sockets() {
        let folder = Path::new("/").join("deep/".repeat(30));
        let certificates = SelfSignedCertificateFiles {
            ca: folder.join("ca.pem"),
            chain: folder.join("s.pem"),
            key: folder.join("s.key"),
        };
        let sockets = [10_000, 10_020].map(|base| {
            let ports: Vec<u16> = (base..base + 20).collect();
            let text = config_text(&folder, &certificates, &ports, &DevArgs::default(), "info");
            let socket = text.lines().find(|line| line.starts_with("socket = "));
            socket.unwrap().to_owned()
        });
        assert_ne!(sockets[0], sockets[1]);
        assert!(!sockets[0].contains("deep"), "{}", sockets[0]);
    }

    #[test]
    fn the_configuration_it_writes_is_right() {
        let folder = Path::new("/tmp/a \"quoted\" folder");
        let certificates = SelfSignedCertificateFiles {
            ca: folder.join("ca.pem"),
            chain: folder.join("s.pem"),
            key: folder.join("s.key"),
        };
        for plaintext in [false, true] {
            let arguments = DevArgs {
                plaintext,
                relay: plaintext.then_some(([127, 0, 0, 1], 1025).into()),
                ..DevArgs::default()
            };
            let text = config_text(
                folder,
                &certificates,
                &ports(Some(10_000), &folder.join("mailrook.toml")).unwrap(),
                &arguments,
                "info",
            );
            let config = Config::parse(&text, &folder.join("mailrook.toml")).unwrap();
            assert_eq!(config.login.plaintext, plaintext);
            // No mail leaves this machine, either way.
            let routes: Vec<_> = config.outgoing.route.iter().map(|route| route.port).collect();
            assert_eq!(
                (config.outgoing.send, routes.as_slice()),
                match plaintext {
                    false => (false, &[][..]),
                    true => (true, &[1025][..]),
                }
            );
            assert_eq!(config.data_dir, folder);
            assert_eq!(config.listen.http[0].to_string(), "127.0.0.1:10008");
            assert!(
                config
                    .listen
                    .services()
                    .iter()
                    .all(|(_, list)| list.iter().all(ListenAddress::is_local))
            );
        }
        let free = ports(None, Path::new("")).unwrap();
        let different: std::collections::BTreeSet<_> = free.iter().collect();
        assert_eq!(different.len(), SERVER_PORTS);
    }
}
