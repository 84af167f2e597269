//! Balancers before the nodes: what is the same whichever program balances.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, set_patience, tls_config};
use mailrook_tests::cluster::{Cluster, Fault, PORTS, Space};
use mailrook_tests::harness::{Account, wait_until};
use rustix::process::Signal;

use super::World;
use super::traffic::{Traffic, greeted_by};

/// Address of the balancer, the only one that clients know.
const BALANCER: Ipv4Addr = Ipv4Addr::new(10, 86, 0, 200);
const BALANCER_NUMBER: u8 = 200;
/// Address of all clients, as the nodes are to see it.
const CLIENT: &str = "10.86.0.150:";
/// Sessions that a user may have, few enough to be used up.
const SESSIONS_MAX: usize = 12;
/// Settings that the manual tells for each node, and limits.
const SETTINGS: &str = "\
[connections]
proxies = [\"10.86.0.200\"]
per_user_max = 12
[[smtp_client]]
preset = \"gateway\"
networks = [\"10.86.0.0/24\"]
hooks = false
gateway = false
senders_authenticated = true
";
/// The manual's page with the configurations.
const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/cluster/balancers.md");
/// Time for new clients to leave a node, on a busy machine. A node that is cut off says so after five seconds.
const LEFT_WITHIN: Duration = Duration::from_secs(60);
/// Number of new connections in a row that must lead elsewhere.
const ELSEWHERE: usize = 12;
/// Time for a greeting, on a busy machine.
const GREETED_WITHIN: Duration = Duration::from_secs(1);
/// Time for the nodes to tell each other who is connected.
const TOLD_WITHIN: Duration = Duration::from_secs(60);

/// Host of the balancer, with its programs.
pub struct Balancer {
    space: Arc<Space>,
    /// Folder of its files.
    pub folder: PathBuf,
    programs: Vec<Child>,
}

impl Balancer {
    fn new(cluster: &Cluster) -> io::Result<Self> {
        let folder = cluster.folder().join("balancer");
        fs::create_dir(&folder)?;
        let space = cluster.network.add_clients(BALANCER_NUMBER, Ipv4Addr::LOCALHOST)?;
        // Programs write to folders that the machine's own may use.
        space.run(&["mount", "-t", "tmpfs", "none", "/run"])?;
        Ok(Self { space, folder, programs: Vec::new() })
    }

    /// Writes a file of the manual, which is the first one in this language, with the test's addresses and ports.
    pub fn write_file(&self, language: &str, name: &str) -> io::Result<PathBuf> {
        let path = self.folder.join(name);
        fs::write(&path, adapted(&file_of_manual(language)?))?;
        Ok(path)
    }

    /// Runs a command to its end in the balancer's namespaces.
    pub fn run(&self, words: &[&str]) -> io::Result<String> {
        self.space.run(words)
    }

    /// Starts a program that goes on until the test ends.
    pub fn start(&mut self, cluster: &mut Cluster, words: &[&str]) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.folder.join("log"))?;
        let child = self
            .space
            .command(words[0])
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        cluster.adopt(child.id())?;
        self.programs.push(child);
        Ok(())
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            println!("--- balancer\n{log}");
        }
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}

fn file_of_manual(language: &str) -> io::Result<String> {
    let manual = fs::read_to_string(MANUAL)?;
    let (_, rest) = manual
        .split_once(&format!("\n```{language}\n"))
        .ok_or_else(|| io::Error::other(format!("{MANUAL} has no file in {language}")))?;
    Ok(rest.split("\n```").next().unwrap_or_default().to_owned() + "\n")
}

/// Replaces addresses, and ports by those that the tests' nodes listen at.
fn adapted(text: &str) -> String {
    let mut text = text.replace("10.0.0.", "10.86.0.");
    for (port, here) in [
        (25, PORTS.smtp),
        (587, PORTS.submission),
        (143, PORTS.imap),
        (993, PORTS.imaps),
        (110, PORTS.pop3),
    ] {
        for (before, after) in [(":", "\n"), (":", " "), (":", "\""), ("listen ", ";")] {
            text =
                text.replace(&format!("{before}{port}{after}"), &format!("{before}{here}{after}"));
        }
    }
    text
}

/// Ways to lose a node, with their ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Drained,
    Killed,
    Paused,
    CutOff,
}

impl Loss {
    fn begin(self, cluster: &mut Cluster, node: usize) -> io::Result<()> {
        let name = cluster.member(node).name();
        match self {
            Loss::Killed => Fault::Kill(node).begin(cluster),
            Loss::Paused => cluster.member(node).signal(Signal::STOP),
            Loss::CutOff => cluster
                .numbers()
                .into_iter()
                .filter(|other| *other != node)
                .try_for_each(|other| cluster.network.cut(node, other)),
            Loss::Drained => {
                let words = ["node", "drain", &name, "--keep-replicas"];
                let ending = ["--end-sessions-after", "3s"];
                let drain = [&words[..], &ending].concat();
                cluster.member(node).ask(&drain, "").map(drop)
            }
        }
    }

    fn end(self, cluster: &mut Cluster, node: usize) -> io::Result<()> {
        match self {
            Loss::Drained => {
                let name = cluster.member(node).name();
                let undrain = ["node", "undrain", &name];
                cluster.member(node).ask(&undrain, "").map(drop)
            }
            // One that was paused or cut off goes on with what its clients have sent to another node since.
            Loss::Killed | Loss::Paused | Loss::CutOff => cluster.heal(),
        }
    }
}

/// Loses nodes in several ways while clients work at the balancer that `start` starts.
pub fn lead_clients_to_nodes_that_work(
    start: impl FnOnce(&mut Balancer, &mut Cluster) -> io::Result<()>,
) {
    let mut world = World::start_with(BALANCER, SETTINGS).unwrap();
    let mut balancer = Balancer::new(&world.cluster).unwrap();
    start(&mut balancer, &mut world.cluster).unwrap();
    let nodes = world.cluster.numbers();
    wait_until(LEFT_WITHIN, "new clients to get to all nodes", || {
        greeters(&world).len() == nodes.len()
    })
    .unwrap();

    let traffic = Traffic::start(&world);
    see_real_addresses(&world);
    let losses = [Loss::Drained, Loss::Killed, Loss::Paused, Loss::CutOff];
    for (loss, node) in losses.into_iter().zip(nodes.iter().cycle().copied()) {
        let name = world.cluster.member(node).name();
        let since = Instant::now();
        loss.begin(&mut world.cluster, node).unwrap();
        let what = format!("clients to leave {name}, which is {loss:?}");
        wait_until(LEFT_WITHIN, &what, || !greeters(&world).contains(&name)).unwrap();
        println!("{loss:?}: no new client at {name} after {:?}", since.elapsed());
        traffic.wait_for_progress();
        if loss == Loss::Drained {
            let what = format!("the sessions of {name} to end");
            wait_until(LEFT_WITHIN, &what, || sessions(&world, &name).is_empty()).unwrap();
        }
        loss.end(&mut world.cluster, node).unwrap();
        world.cluster.wait_until_whole().unwrap();
        let what = format!("clients to come back to {name}");
        wait_until(LEFT_WITHIN, &what, || greeters(&world).contains(&name)).unwrap();
    }
    traffic.end(&world);
    bound_sessions_of_all_nodes(&world);
    world.cluster.verify().unwrap();
}

/// Nodes that greet the next clients.
fn greeters(world: &World) -> BTreeSet<String> {
    let greeted = || {
        set_patience(GREETED_WITHIN);
        (0..ELSEWHERE).filter_map(|_| greeted_by().ok()).collect()
    };
    world.clients.within(greeted).unwrap()
}

/// Client addresses of a node's sessions, by its own word.
fn sessions(world: &World, node: &str) -> Vec<String> {
    let asked = world.cluster.anyone().unwrap();
    let list = ["session", "list", "--node", node];
    let listed = asked.ask(&list, "").unwrap();
    let sessions = listed["sessions"].as_array().cloned().unwrap_or_default();
    let peer = |session: &serde_json::Value| session["peer"].as_str().map(str::to_owned);
    sessions.iter().filter_map(peer).collect()
}

fn see_real_addresses(world: &World) {
    let nodes = world.cluster.numbers().into_iter();
    let names = nodes.map(|node| world.cluster.member(node).name());
    let peers: Vec<String> = names.flat_map(|name| sessions(world, &name)).collect();
    assert!(!peers.is_empty());
    assert!(peers.iter().all(|peer| peer.starts_with(CLIENT)), "{peers:?}");
}

/// Logs a user in at all nodes until the limit is reached, which holds for all of them together.
fn bound_sessions_of_all_nodes(world: &World) {
    let Account { user, password } = &world.cluster.accounts()[0];
    let trusted = tls_config(world.cluster.certificate()).unwrap();
    let login = || {
        let session =
            || Imap::login_tls_from(Ipv4Addr::LOCALHOST, PORTS.imaps, &trusted, user, password);
        world.clients.within(session).unwrap()
    };
    let held: Vec<Imap> = (0..SESSIONS_MAX).map(|_| login().unwrap()).collect();
    let is_refused = || {
        let refused = login().err().map(|error| error.to_string());
        refused.is_some_and(|refused| refused.contains("too many sessions"))
    };
    wait_until(TOLD_WITHIN, "all nodes to refuse one more session", || {
        world.cluster.numbers().iter().all(|_| is_refused())
    })
    .unwrap();
    drop(held);
    wait_until(TOLD_WITHIN, "the user to be let in again", || login().is_ok()).unwrap();
}
