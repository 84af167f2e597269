//! Servers on the loopback interface, with a backup. Unlike `mailrook dev`, they can form a cluster
//! of one, grow and be recovered; unlike `Cluster`, they need no root.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::cluster::View;
use mailrook_tests::harness::{HeldPorts, http_get, mailrook_bin, wait_until};
use mailrook_tests::outside::Dns;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// Password of all accounts.
pub const PASSWORD: &str = "correct-horse-battery";
/// Timeout of each step, for a debug build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);
const NODES_MAX: u16 = 4;
const PORTS_PER_NODE: u16 = 4;
const LOG_LINES_SHOWN: usize = 40;

/// A node's listener.
pub enum Port {
    Cluster,
    Lmtp,
    Imap,
    Http,
}

/// The servers. They end with the test's process; node 0 gets the admin commands.
pub struct Site {
    /// True if the nodes listen for each other from their next start.
    pub is_cluster: bool,
    servers: Vec<Child>,
    recipient: String,
    started: Instant,
    ports: HeldPorts,
    dns: Dns,
    directory: TempDir,
}

impl Site {
    /// Starts the first node.
    pub fn start(is_cluster: bool) -> io::Result<Self> {
        let mut site = Self {
            is_cluster,
            servers: Vec::new(),
            recipient: String::new(),
            started: Instant::now(),
            ports: HeldPorts::take(NODES_MAX * PORTS_PER_NODE)?,
            dns: Dns::start((Ipv4Addr::LOCALHOST, 0).into())?,
            directory: TempDir::with_prefix("mailrook-damage-")?,
        };
        // The servers give up root.
        fs::set_permissions(&site.directory, fs::Permissions::from_mode(0o1777))?;
        site.run("backup key backup.key")?;
        let key = fs::read_to_string(site.path("backup.key"))?;
        let public = key.split_whitespace().find(|word| word.starts_with("age1"));
        site.recipient = public.expect("a key file names its public key").to_owned();
        site.configure(0)?;
        if is_cluster {
            site.run("cluster init")?;
        }
        site.serve(1)?;
        Ok(site)
    }

    /// Number of running nodes.
    pub fn nodes(&self) -> usize {
        self.servers.len()
    }

    pub fn port(&self, node: usize, port: Port) -> u16 {
        self.ports.base + node as u16 * PORTS_PER_NODE + port as u16
    }

    /// Path in the directory in which commands run. Node 0 has its data in `n0`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Joins and starts new nodes until there are `nodes`.
    pub fn grow(&mut self, nodes: usize) -> io::Result<()> {
        for node in self.nodes()..nodes {
            self.configure(node)?;
            let token = self.until("a join token", || self.json(0, "node token"));
            let token = token["token"].as_str().unwrap_or_default();
            succeeded(self.output(node, &format!("node join {token}"))?)?;
        }
        self.serve(nodes)
    }

    /// Starts those of the first `nodes` nodes that are stopped, and waits for their startup.
    pub fn serve(&mut self, nodes: usize) -> io::Result<()> {
        let startups = |site: &Self, node| site.log(node).matches(" ready version").count();
        let mut awaited = Vec::new();
        for node in self.nodes()..nodes {
            awaited.push((node, startups(self, node)));
            self.configure(node)?;
            let log = self.path(&format!("n{node}.log"));
            let log = OpenOptions::new().create(true).append(true).open(log)?;
            let mut command = self.command(node, "serve --end-with-stdin")?;
            self.servers.push(command.stdout(Stdio::null()).stderr(log).spawn()?);
        }
        // `/readyz` would also wait for the damaged shard.
        for (node, before) in awaited {
            wait_until(TIMEOUT, "startup", || {
                let exit = self.servers[node].try_wait();
                assert!(matches!(exit, Ok(None)), "n{node} does not start: {exit:?}");
                startups(self, node) > before
            })?;
        }
        Ok(())
    }

    /// Stops all nodes, which flushes their tables.
    pub fn stop(&mut self) -> io::Result<()> {
        self.note("stopping");
        for server in &self.servers {
            kill_process(Pid::from_child(server), Signal::TERM)?;
        }
        for server in &mut self.servers {
            wait_until(TIMEOUT, "shutdown", || !matches!(server.try_wait(), Ok(None)))?;
        }
        self.servers.clear();
        Ok(())
    }

    /// Runs an admin command that must succeed; returns its output.
    pub fn run(&self, line: &str) -> io::Result<String> {
        succeeded(self.output(0, line)?)
    }

    /// Runs an admin command with `--json`, and returns its answer, whatever its exit status.
    pub fn json(&self, node: usize, line: &str) -> io::Result<Value> {
        let output = self.output(node, &format!("{line} --json"))?;
        let answer = serde_json::from_slice::<Value>(&output.stdout).ok();
        let answer = answer.filter(|answer| answer["error"].is_null());
        answer.ok_or_else(|| io::Error::other(printed(&output)))
    }

    /// Runs an admin command, with the password as its input.
    pub fn output(&self, node: usize, line: &str) -> io::Result<Output> {
        // Files, since a full pipe would block the command.
        let (stdout, stderr) = (self.path("stdout"), self.path("stderr"));
        let mut command = self.command(node, line)?;
        command.stdout(fs::File::create(&stdout)?).stderr(fs::File::create(&stderr)?);
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A command that reads nothing may have ended already.
            let _ = stdin.write_all(PASSWORD.as_bytes());
        }
        let ended = wait_until(TIMEOUT, line, || !matches!(child.try_wait(), Ok(None)));
        child.kill()?;
        let status = child.wait()?;
        ended?;
        Ok(Output { status, stdout: fs::read(stdout)?, stderr: fs::read(stderr)? })
    }

    /// Members and leaders of the cluster's groups.
    pub fn view(&self) -> io::Result<View> {
        View::of(&self.json(0, "status")?)
    }

    pub fn check_ready(&self, node: usize) -> io::Result<()> {
        let response = http_get(self.port(node, Port::Http), "/readyz")?;
        ensure(response.starts_with("HTTP/1.1 200"), response)
    }

    /// A node's log of all its starts.
    pub fn log(&self, node: usize) -> String {
        let bytes = fs::read(self.path(&format!("n{node}.log"))).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Repeats a step until it succeeds, and notes each new error.
    #[track_caller]
    pub fn until<T>(&self, what: &str, mut step: impl FnMut() -> io::Result<T>) -> T {
        self.note(&format!("waiting for {what}"));
        let mut previous = String::new();
        let noted_step = || {
            step().map_err(|error| error.to_string()).inspect_err(|error| {
                if *error != previous {
                    self.note(&format!("not yet: {:.400}", error.trim()));
                    previous.clone_from(error);
                }
            })
        };
        wait_until(TIMEOUT, what, noted_step).expect("the step succeeds")
    }

    /// Adds a line to the output of a failed test.
    #[allow(clippy::print_stdout, reason = "the harness captures it per test")]
    pub fn note(&self, text: &str) {
        println!("[{:5.1} s] {text}", self.started.elapsed().as_secs_f64());
    }

    /// Notes each node's status, and the end of its log.
    fn note_state(&self) {
        for node in 0..self.nodes().max(1) {
            let status = self.output(node, "status");
            let status = status.map_or_else(|error| error.to_string(), |output| printed(&output));
            self.note(&format!("--- status on n{node}\n{status}"));
            let log = self.log(node);
            let is_routine = |line: &&str| {
                line.contains(" INFO ") && (line.contains("user=") || line.contains("actor="))
            };
            let lines: Vec<_> = log.lines().filter(|line| !is_routine(line)).collect();
            let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            self.note(&format!("--- log of n{node}\n{tail}"));
        }
    }

    fn command(&self, node: usize, line: &str) -> io::Result<Command> {
        let mut command = Command::new(mailrook_bin()?.canonicalize()?);
        command.current_dir(&self.directory).stdin(Stdio::piped());
        command.arg("--config").arg(self.path(&format!("n{node}.toml")));
        command.args(line.split_whitespace());
        Ok(command)
    }

    fn configure(&self, node: usize) -> io::Result<()> {
        let [cluster, lmtp, imap, http] = [Port::Cluster, Port::Lmtp, Port::Imap, Port::Http]
            .map(|port| format!("\"127.0.0.1:{}\"", self.port(node, port)));
        let cluster = if self.is_cluster { &cluster } else { "" };
        let text = format!(
            "hostname = \"n{node}.example.test\"\ndata_dir = {data:?}\nuser = \"nobody\"\n\
             [listen]\nlmtp = [{lmtp}]\nimap = [{imap}]\nhttp = [{http}]\nsmtp = []\n\
             submission = []\nsubmissions = []\nimaps = []\npop3 = []\npop3s = []\n\
             [login]\nplaintext = true\n\
             [dns]\nservers = [\"{dns}\"]\ndnssec = \"off\"\n\
             [store]\ncreate = true\nshards = 2\ndisk_reserve = \"1MiB\"\n\
             [backup]\nto = {repository:?}\nrecipients = [{recipient:?}]\n\
             [cluster]\nname = \"n{node}\"\nlisten = [{cluster}]\n",
            data = self.path(&format!("n{node}")),
            dns = self.dns.address()?,
            repository = self.path("backup"),
            recipient = self.recipient,
        );
        fs::write(self.path(&format!("n{node}.toml")), text)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() {
            self.note_state();
        }
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Fails with `found` unless the condition holds.
pub fn ensure(condition: bool, found: impl ToString) -> io::Result<()> {
    condition.then_some(()).ok_or_else(|| io::Error::other(found.to_string()))
}

/// Standard output and standard error of a command.
pub fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn succeeded(output: Output) -> io::Result<String> {
    let text = printed(&output);
    ensure(output.status.success(), &text)?;
    Ok(text)
}
