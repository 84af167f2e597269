//! `mailrook dev --nodes N`: a throwaway cluster on this machine, with one process per node.
//!
//! The first node creates the cluster; the others join as in production, with a token over TLS.
//! This process creates the directories, starts the nodes and reports their state; it holds no
//! mail.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};

use mailrook_admin_api::{AdminClient, AdminRequest, ClusterStatus};
use mailrook_admin_cli::{CliError, Output};
use mailrook_config::{Config, ListenAddress};
use mailrook_net::privileges::make_data_dir;
use mailrook_setup::{CertificateSubject, SERVICES, SelfSignedCertificateFiles};
use mailrook_transport::JoinToken;
use mailrook_types::NodeRole;
use tokio::{
    net::{TcpSocket, UnixStream},
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
};

use super::{
    DOMAIN, DevArgs, DevDirectory, NodeInfo, PORT_ATTEMPTS, ReadyLine, SERVER_PORTS, accounts,
    administrator, banner, config_text, free_ports, levels, ports_outside_range,
};
use crate::{process, server::node_setup};

/// Maximum number of nodes. Three nodes suffice to survive a node failure; more than nine overload
/// the machine.
const NODES_MAX: u32 = 9;
/// Timeout for a node to start and for its replicas to be created.
const START_MAX: Duration = Duration::from_secs(120);
/// Polling interval while a node starts or stops.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Delay before restarting a node that exited; long enough to observe the cluster without it.
const START_AGAIN_AFTER: Duration = Duration::from_secs(20);
/// Timeout for the nodes to stop.
const STOP_MAX: Duration = Duration::from_secs(60);
/// Name of the configuration file in a node's directory.
const CONFIG: &str = "mailrook.toml";
/// Number of ports per node: those of a standalone server, plus the cluster port.
const NODE_PORTS: usize = SERVER_PORTS + 1;
/// Number of consecutive ports per node with `--base-port`. The HTTPS ports come after the ranges
/// of all nodes, so that the other ports stay where scripts expect them. ManageSieve and the
/// console use free ports outside the range.
const CONSECUTIVE_PORTS: usize = NODE_PORTS - 3;
/// Lifetime of the join token in seconds; long enough for the next node to start.
const TOKEN_SECONDS: u64 = 600;

/// A node of the cluster.
struct ClusterProcess {
    number: u32,
    config_path: PathBuf,
    config: Config,
    ports: Vec<u16>,
    child: Option<Child>,
    /// Reserves the ports until the node starts, and while it is down.
    _reserved: Vec<TcpSocket>,
}

/// Runs the cluster until it is stopped.
pub async fn run(
    arguments: &DevArgs,
    place: &DevDirectory,
    output: &Output,
) -> Result<(), CliError> {
    let (nodes, fronts) = (arguments.nodes, arguments.fronts);
    if nodes == 0 || nodes.saturating_add(fronts) > NODES_MAX {
        let text = format!(
            "--nodes {nodes} --fronts {fronts}: a throwaway cluster has 1 to {NODES_MAX} nodes, \
             and at least one must hold replicas"
        );
        return Err(CliError::Usage(text));
    }
    let signal = |kind| signal(kind).map_err(|error| CliError::Refused(error.to_string()));
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let level = if output.is_json() { "info" } else { "error" };
    let mut members = tokio::select! {
        started = start(arguments, place, level) => started?,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let ready = tokio::select! {
        ready = ready(arguments, place, &members) => ready,
        _ = terminate.recv() => return stopped(members).await,
        _ = interrupt.recv() => return stopped(members).await,
    };
    match ready {
        Ok(ready) => {
            let temporary = place.temporary.is_some();
            output.print(&ready, || {
                banner::cluster_text(&ready, &banner::program(), arguments, temporary)
            });
            tokio::select! {
                () = look_after(&mut members, output) => {}
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            stopped(members).await
        }
        Err(why) => {
            stop(members).await;
            Err(CliError::Refused(why))
        }
    }
}

async fn stopped(members: Vec<ClusterProcess>) -> Result<(), CliError> {
    stop(members).await;
    Ok(())
}

async fn start(
    arguments: &DevArgs,
    place: &DevDirectory,
    level: &str,
) -> Result<Vec<ClusterProcess>, CliError> {
    let folder = &place.folder;
    let names = ["localhost", DOMAIN, "mail.example.test"];
    let certificates =
        SelfSignedCertificateFiles::obtain(folder, &CertificateSubject::throwaway(&names))
            .map_err(|error| CliError::Refused(format!("cannot create certificates: {error}")))?;
    let prepare = |number, ports| {
        let member = prepare(arguments, folder, &certificates, number, ports, level);
        member.map_err(CliError::Refused)
    };
    let mut members = Vec::new();
    for number in 1..=arguments.nodes + arguments.fronts {
        let ports = ports(arguments, folder, number).map_err(CliError::Refused)?;
        members.push(prepare(number, ports)?);
    }
    for at in 0..members.len() {
        let mut attempt = 0;
        while let Err(why) = start_one(&mut members, at).await {
            // Another program took a port between the check and the start.
            let replaced = match arguments.base_port {
                None if attempt < PORT_ATTEMPTS && has_ended(&mut members[at]) => {
                    with_taken_replaced(&members[at].ports)
                }
                _ => None,
            };
            let Some(ports) = replaced else {
                stop(members).await;
                return Err(CliError::Refused(why));
            };
            attempt += 1;
            members[at] = prepare(members[at].number, ports)?;
        }
    }
    Ok(members)
}

async fn start_one(members: &mut [ClusterProcess], at: usize) -> Result<(), String> {
    begin(members, at).await?;
    members[at].child = Some(spawn(&members[at])?);
    until_answering(&mut members[at]).await
}

fn has_ended(member: &mut ClusterProcess) -> bool {
    let child = member.child.as_mut();
    child.is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))))
}

/// Chooses a node's ports. A node from an earlier run keeps its ports, because the other nodes have
/// stored those ports as its address.
fn ports(arguments: &DevArgs, folder: &Path, number: u32) -> Result<Vec<u16>, String> {
    let kept = kept_ports(folder, number);
    let Some(base) = arguments.base_port else {
        return kept.map_or_else(|| free_ports(NODE_PORTS), Ok);
    };
    let consecutive = CONSECUTIVE_PORTS as u32;
    let first = u32::from(base) + (number - 1) * consecutive;
    let site = u32::from(base) + (arguments.nodes + arguments.fronts) * consecutive + number - 1;
    let port = |port| {
        u16::try_from(port).map_err(|_| {
            format!("--base-port {base}: port {port} is out of range; choose a lower base port")
        })
    };
    let own = first + consecutive - 1;
    let ports: Result<Vec<u16>, String> = (first..own).chain([site, own]).map(port).collect();
    let mut ports = ports?;
    let range = (arguments.nodes + arguments.fronts) as usize * (CONSECUTIVE_PORTS + 1);
    let [managesieve, console] =
        ports_outside_range(&own_folder(folder, number).join(CONFIG), base, range)?;
    ports.insert(SERVICES.len() - 1, managesieve);
    ports.insert(SERVICES.len(), console);
    if let (Some(own), Some(kept)) = (ports.last_mut(), kept.as_ref().and_then(|all| all.last())) {
        *own = *kept;
    }
    Ok(ports)
}

/// Reads the ports from an earlier run's configuration; `None` if it is missing or unreadable.
fn kept_ports(folder: &Path, number: u32) -> Option<Vec<u16>> {
    let config = Config::load(&own_folder(folder, number).join(CONFIG)).ok()?;
    let services = config.listen.services();
    let list = |name: &&str| Some(services.iter().find(|(service, _)| service == name)?.1);
    let lists =
        SERVICES.iter().filter_map(list).chain([&config.admin.listen_tls, &config.cluster.listen]);
    let ports = lists.map(|list| match list.first() {
        Some(ListenAddress::Tcp(address)) => Some(address.port()),
        // A service that the earlier version did not have.
        None => free_ports(1).ok()?.pop(),
        Some(_) => None,
    });
    ports.collect()
}

/// Replaces the ports that are in use with free ones; `None` if all are free.
fn with_taken_replaced(ports: &[u16]) -> Option<Vec<u16>> {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut replaced = false;
    let ports = ports.iter().map(|port| match is_free(*port) {
        true => Some(*port),
        false => {
            replaced = true;
            free_ports(1).ok()?.pop()
        }
    });
    let ports: Option<Vec<u16>> = ports.collect();
    ports.filter(|_| replaced)
}

/// Binds a port without listening. The kernel then assigns it to no program that asks for any free
/// port, while the node can still bind it with `SO_REUSEADDR`.
fn reserve(port: u16) -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

fn own_folder(folder: &Path, number: u32) -> PathBuf {
    folder.join(format!("node{number}"))
}

/// Writes a node's configuration.
fn prepare(
    arguments: &DevArgs,
    folder: &Path,
    certificates: &SelfSignedCertificateFiles,
    number: u32,
    ports: Vec<u16>,
    level: &str,
) -> Result<ClusterProcess, String> {
    // A port that is in use shows when the node starts.
    let reserved = ports.iter().flat_map(|port| reserve(*port)).collect();
    let own = own_folder(folder, number);
    make_data_dir(&own, None).map_err(|error| error.to_string())?;
    let roles = match number <= arguments.nodes {
        true => "",
        false => "roles = [\"front\", \"proxy\"]\n",
    };
    let services = config_text(&own, certificates, &ports, arguments, level);
    let mut text = format!("{roles}{services}");
    let port = ports.last().copied().unwrap_or_default();
    text += &format!("\n[cluster]\nlisten = [\"127.0.0.1:{port}\"]\nname = \"node{number}\"\n");
    let config_path = own.join(CONFIG);
    fs::write(&config_path, text)
        .map_err(|error| format!("cannot write {}: {error}", config_path.display()))?;
    let config = Config::load(&config_path).map_err(|error| error.to_string())?;
    Ok(ClusterProcess { number, config_path, config, ports, child: None, _reserved: reserved })
}

/// Initializes a node's data directory, unless an earlier run did.
async fn begin(members: &[ClusterProcess], at: usize) -> Result<(), String> {
    let setup = node_setup(&members[at].config, levels()?);
    make_data_dir(&setup.store_dir, None).map_err(|error| error.to_string())?;
    let outcome = match setup.existing().map_err(|error| error.to_string())? {
        Some(existing) => Ok(existing),
        None if at == 0 => setup.init(false).await,
        None => setup.join(&token(&members[0]).await?, false).await,
    };
    outcome.map(drop).map_err(|error| error.to_string())
}

async fn token(first: &ClusterProcess) -> Result<JoinToken, String> {
    let begun = Instant::now();
    loop {
        match client(first).send(AdminRequest::node_token(TOKEN_SECONDS)).await {
            Ok((token, _)) => {
                return JoinToken::parse(token.reveal()).map_err(|error| error.to_string());
            }
            // The certificates are still being written to the directory.
            Err(_) if begun.elapsed() < START_MAX => tokio::time::sleep(LOOK_EVERY).await,
            Err(error) => return Err(error.to_string()),
        }
    }
}

fn client(member: &ClusterProcess) -> AdminClient {
    AdminClient::new(&member.config.admin.socket)
}

fn spawn(member: &ClusterProcess) -> Result<Child, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    Command::new(program)
        .arg("--config")
        .arg(&member.config_path)
        .args(["serve", "--keep-root", "--end-with-stdin"])
        // The node exits when this process does, even if this process is killed.
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        // Ctrl-C at the terminal reaches only this process, which then stops the nodes gracefully.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot start node {}: {error}", member.number))
}

/// Waits until a node's admin socket responds, which it does not while the node is waiting for
/// other nodes.
async fn until_answering(member: &mut ClusterProcess) -> Result<(), String> {
    let begun = Instant::now();
    // In a restarted cluster, one node has no quorum by itself, so go on to start the next ones.
    let patience = if member.number == 1 && !is_first_start(member) {
        Duration::from_secs(2)
    } else {
        START_MAX
    };
    // A request that involves no other node.
    let anything = AdminRequest::DomainList { after: None, limit: None };
    while begun.elapsed() < patience {
        if client(member).call(&anything).await.is_ok() {
            return Ok(());
        }
        if let Some(Ok(Some(status))) = member.child.as_mut().map(Child::try_wait) {
            return Err(format!("node {} exited: {status}", member.number));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if patience < START_MAX {
        Ok(())
    } else {
        Err(format!("node {} is not responding", member.number))
    }
}

/// True if the node has no peers yet.
fn is_first_start(member: &ClusterProcess) -> bool {
    !member.config.cluster_dir().join("nodes").exists()
}

/// Waits until all replicas exist, then creates the accounts.
async fn ready(
    arguments: &DevArgs,
    place: &DevDirectory,
    members: &[ClusterProcess],
) -> Result<ReadyLine, String> {
    let begun = Instant::now();
    loop {
        let status = cluster_status(members).await;
        let missing = match &status {
            Some(status) if is_whole(status, members) => break,
            Some(status) => status.under_replicated.join(", "),
            None => "the cluster's directory is not responding".to_owned(),
        };
        if begun.elapsed() > START_MAX {
            return Err(format!("not ready after {START_MAX:?}: {missing}"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let asker = accounts::RequestSender::Client(client(&members[0]));
    let accounts = accounts::make(&asker, &place.folder, DOMAIN, arguments.accounts).await?;
    let info = |member: &ClusterProcess| NodeInfo {
        id: u64::from(member.number),
        pid: member.child.as_ref().and_then(Child::id).unwrap_or(0),
        ports: services(&member.ports),
    };
    Ok(ReadyLine {
        nodes: members.iter().map(info).collect(),
        domain: DOMAIN.to_owned(),
        ca: place.folder.join("ca.pem"),
        config: (members.iter()).map(|member| member.config_path.clone()).collect(),
        accounts,
        administrator: administrator::obtain(&asker, &place.folder).await,
    })
}

fn services(ports: &[u16]) -> BTreeMap<&'static str, u16> {
    let names = SERVICES.into_iter().chain(["console"]);
    names.zip(ports.iter().copied()).collect()
}

async fn cluster_status(members: &[ClusterProcess]) -> Option<ClusterStatus> {
    let status = client(&members[0]).send(AdminRequest::status()).await;
    status.ok()?.cluster
}

fn is_whole(status: &ClusterStatus, members: &[ClusterProcess]) -> bool {
    let with_store = members.iter().filter(|m| m.config.has_role(NodeRole::Store));
    let nodes = with_store.count();
    let reachable = status.nodes.iter().filter(|node| node.reachable).count();
    let all_here = reachable == members.len();
    let all_led = status.groups.iter().all(|group| group.leader.is_some());
    let everywhere =
        (status.groups.iter()).all(|group| group.voters.len() + group.learners.len() == nodes);
    // One or two nodes cannot hold the target of three replicas per shard.
    all_here && all_led && (status.under_replicated.is_empty() || nodes < 3 && everywhere)
}

/// Reports nodes that exit and restarts them after a delay, like a service manager. With JSON
/// output, the caller restarts them, and this returns once no node is running.
async fn look_after(members: &mut [ClusterProcess], output: &Output) {
    let mut looked_at: Vec<Instant> = members.iter().map(|_| Instant::now()).collect();
    loop {
        let mut running = 0;
        for (member, looked_at) in members.iter_mut().zip(&mut looked_at) {
            match member.child.as_mut().map(Child::try_wait) {
                Some(Ok(Some(status))) => {
                    member.child = None;
                    *looked_at = Instant::now();
                    if !output.is_json() {
                        output.raw(&ended(member, status));
                    }
                }
                Some(_) => running += 1,
                None if output.is_json() => {
                    running += usize::from(process_of(member).await.is_some())
                }
                None => {
                    running += 1;
                    if looked_at.elapsed() >= START_AGAIN_AFTER {
                        *looked_at = Instant::now();
                        start_again(member, output).await;
                    }
                }
            }
        }
        if running == 0 {
            return;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn ended(member: &ClusterProcess, status: ExitStatus) -> String {
    format!(
        "\nnode{} exited ({status}); the other nodes keep running. Restarting it in {} seconds.\n",
        member.number,
        START_AGAIN_AFTER.as_secs()
    )
}

/// Restarts a node that exited, unless another program has already restarted it.
async fn start_again(member: &mut ClusterProcess, output: &Output) {
    if process_of(member).await.is_some() {
        return;
    }
    match spawn(member) {
        Ok(child) => {
            let pid = child.id().unwrap_or(0);
            output.raw(&format!("node{} restarted: process {pid}.\n", member.number));
            member.child = Some(child);
        }
        Err(why) => output.raw(&format!("{why}\n")),
    }
}

/// Process ID of a node, even if another program started it. The kernel reports it even while the
/// node is too busy to answer a request.
async fn process_of(member: &ClusterProcess) -> Option<u32> {
    let socket = UnixStream::connect(&member.config.admin.socket).await.ok()?;
    socket.peer_cred().ok()?.pid()?.try_into().ok()
}

/// Stops all nodes at once. Stopped one by one, each would transfer leadership to the next.
async fn stop(mut members: Vec<ClusterProcess>) {
    for member in &members {
        let pid = match &member.child {
            Some(child) => child.id(),
            None => process_of(member).await,
        };
        pid.into_iter().for_each(process::terminate);
    }
    let ended = async {
        for member in &mut members {
            match &mut member.child {
                // A child that is still running is killed when it is dropped.
                Some(child) => {
                    // `wait` would close it, which the node takes for a second signal.
                    let _stdin = child.stdin.take();
                    drop(child.wait().await);
                }
                None => {
                    while process_of(member).await.is_some() {
                        tokio::time::sleep(LOOK_EVERY).await;
                    }
                }
            }
        }
    };
    let _ = tokio::time::timeout(STOP_MAX, ended).await;
}
