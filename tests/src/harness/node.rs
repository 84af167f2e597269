//! A running `mailrook dev`: started, ready after its line of JSON, stopped or killed, restarted on
//! the same data.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use super::{HeldPorts, MemoryCgroups, ProcessTree, http_get, mailrook_bin, wait_until};

/// Timeout of the start: keys and password hashes of 100 accounts on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Reserved ports, at least two more than a node uses.
const NODE_PORTS: u16 = 20;
/// Timeout of a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Ports of one node. Zero stands for a service that is off.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub struct Ports {
    /// MX.
    pub smtp: u16,
    /// Submission with STARTTLS.
    pub submission: u16,
    /// Submission in TLS.
    pub submissions: u16,
    /// LMTP.
    pub lmtp: u16,
    /// IMAP with STARTTLS.
    pub imap: u16,
    /// IMAP in TLS.
    pub imaps: u16,
    /// POP3 with STLS.
    pub pop3: u16,
    /// POP3 in TLS.
    pub pop3s: u16,
    /// ManageSieve with STARTTLS.
    pub managesieve: u16,
    /// Health and metrics.
    pub http: u16,
    /// JMAP, and settings for mail programs.
    pub https: u16,
}

/// A node in the line of JSON.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeInfo {
    /// Number from 1.
    pub id: u64,
    /// Process ID.
    pub pid: u32,
    /// Ports of its services.
    pub ports: Ports,
}

/// Login of an account.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Account {
    /// `user1@example.test`.
    pub user: String,
    /// Plain text.
    pub password: String,
}

/// The line of JSON that `mailrook dev --json` prints when it is ready.
#[derive(Debug, Clone, Deserialize)]
pub struct DevInfo {
    /// All nodes.
    pub nodes: Vec<NodeInfo>,
    /// Domain: `example.test`.
    pub domain: String,
    /// Certificate of the authority that signed the servers' ones, in PEM.
    pub ca: PathBuf,
    /// Configuration file of each node.
    pub config: Vec<PathBuf>,
    /// All accounts.
    pub accounts: Vec<Account>,
}

/// Options of a start.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// Number of nodes, each a process.
    pub nodes: u16,
    /// Number of further nodes without replicas.
    pub fronts: u16,
    /// Number of accounts.
    pub accounts: u32,
    /// True if passwords are accepted without TLS.
    pub plaintext: bool,
    /// Data folder; by default one that is removed with the node.
    pub data: Option<PathBuf>,
    /// First port; by default some that are free. A restarted node keeps its ports.
    pub base_port: Option<u16>,
    /// Environment variables.
    pub environment: HashMap<String, String>,
    /// Binary to run; by default [`mailrook_bin`].
    pub binary: Option<PathBuf>,
}

impl NodeOptions {
    fn command(&self) -> io::Result<Command> {
        self.binary.clone().map_or_else(mailrook_bin, Ok).map(Command::new)
    }
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            nodes: 1,
            fronts: 0,
            accounts: 100,
            plaintext: true,
            data: None,
            base_port: None,
            environment: HashMap::new(),
            binary: None,
        }
    }
}

/// A running node. Killed when dropped, and when the process that started it ends in any way.
pub struct Node {
    child: Child,
    guard: Guard,
    info: DevInfo,
    options: NodeOptions,
    data: PathBuf,
    log: PathBuf,
    /// Nodes that were started again on their own, by index.
    restarted: HashMap<usize, Child>,
    /// Memory limits of these nodes.
    cgroups: Option<MemoryCgroups>,
    _own_data: Option<TempDir>,
    /// Reserves its ports, also during a restart.
    _ports: Option<HeldPorts>,
}

/// Ends a process group, and removes its folder, when this process has ended, as a server that all
/// tests of a binary share is never dropped. It is a shell that waits for the end of its input.
pub struct Guard(Child);

impl Guard {
    /// Guards the process group until this value is dropped.
    pub fn new(group: u32, folder: Option<&Path>) -> io::Result<Self> {
        let script =
            r#"cat >/dev/null; kill -s KILL -- "-$1" 2>/dev/null; [ -z "$2" ] || rm -rf -- "$2""#;
        let mut shell = Command::new("/bin/sh");
        shell
            .arg("-c")
            .arg(script)
            .arg("guard")
            .arg(group.to_string())
            .arg(folder.unwrap_or(Path::new("")));
        // Its own process group: an interrupt from the keyboard must not end it before its work is
        // done.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self(shell.spawn()?))
    }

    pub(crate) fn release(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.release();
    }
}

impl Node {
    /// Starts a node with `accounts` accounts that accepts passwords without TLS.
    pub fn start(accounts: u32) -> io::Result<Self> {
        Self::start_with(NodeOptions { accounts, ..NodeOptions::default() })
    }

    /// Starts a node and waits until it is ready.
    pub fn start_with(mut options: NodeOptions) -> io::Result<Self> {
        let own_data = if options.data.is_none() {
            Some(tempfile::Builder::new().prefix("mailrook-test-").tempdir()?)
        } else {
            None
        };
        let folder =
            options.data.clone().or_else(|| own_data.as_ref().map(|d| d.path().to_owned()));
        let folder = folder.ok_or_else(|| io::Error::other("no data directory"))?;
        fs::create_dir_all(&folder)?;
        // The log is beside the data folder, as `dev` may require an empty one.
        let (data, log) = (folder.join("data"), folder.join("mailrook.log"));
        let mut ports = None;
        if options.base_port.is_none() {
            let held = HeldPorts::take(NODE_PORTS * (options.nodes + options.fronts))?;
            options.base_port = Some(held.base);
            ports = Some(held);
        }
        let (child, info) = launch(&options, &[], &data, &log)?;
        let guard = Guard::new(child.id(), own_data.as_ref().map(TempDir::path))?;
        Ok(Self {
            guard,
            child,
            info,
            options,
            data,
            log,
            restarted: HashMap::new(),
            cgroups: None,
            _own_data: own_data,
            _ports: ports,
        })
    }

    /// Line of JSON from the start.
    pub fn info(&self) -> &DevInfo {
        &self.info
    }

    /// Ports of the first node.
    pub fn ports(&self) -> Ports {
        self.info.nodes[0].ports
    }

    /// Account with this index, from 0.
    pub fn account(&self, index: usize) -> &Account {
        &self.info.accounts[index]
    }

    /// Data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Log file of all starts.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// End of the log, for the message of a failed test.
    pub fn log_tail(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Processes of the node.
    pub fn processes(&self) -> ProcessTree {
        let roots = self.restarted.values().chain([&self.child]);
        ProcessTree::new(roots.map(Child::id).collect())
    }

    /// True if the process lives.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// True if the node with this index passes its health check, which costs less than a command.
    pub fn is_ready(&self, index: usize) -> bool {
        let answer = http_get(self.info.nodes[index].ports.http, "/readyz");
        answer.is_ok_and(|answer| answer.starts_with("HTTP/1.1 200"))
    }

    /// Kills every process of the node with SIGKILL and waits until they are gone.
    pub fn kill9(&mut self) -> io::Result<()> {
        for node in &self.info.nodes {
            if let Some(pid) = i32::try_from(node.pid).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        // The group has all other processes that it started; it may have ended already.
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process_group(pid, Signal::KILL);
        }
        for (_, mut child) in self.restarted.drain() {
            child.wait()?;
        }
        self.child.wait()?;
        Ok(())
    }

    /// Kills one of several nodes as a power failure would, and starts it again at once.
    pub fn lose_node(&mut self, index: usize) -> io::Result<()> {
        self.kill_node(index)?;
        self.serve(index, &[])
    }

    /// Starts a node that [`Node::kill_node`] has killed.
    pub fn start_node(&mut self, index: usize) -> io::Result<()> {
        self.serve(index, &[])
    }

    /// Appends `settings` to every node's configuration, restarts the nodes, and waits until they
    /// are ready. They then run without `mailrook dev`, which would write the configuration anew.
    pub fn restart_with(&mut self, settings: &str) -> io::Result<()> {
        self.restart_with_environment(settings, &[])
    }

    /// Like [`Node::restart_with`], with environment variables by node index, name and value.
    pub fn restart_with_environment(
        &mut self,
        settings: &str,
        environment: &[(usize, &str, &str)],
    ) -> io::Result<()> {
        if self.is_running() {
            self.stop()?;
        }
        for (_, mut child) in self.restarted.drain() {
            kill_process(Pid::from_child(&child), Signal::TERM)?;
            child.wait()?;
        }
        for index in 0..self.info.nodes.len() {
            self.move_to_held_ports(index)?;
            let config = &self.info.config[index];
            fs::write(config, fs::read_to_string(config)? + "\n" + settings)?;
            self.serve(index, environment)?;
        }
        for index in 0..self.info.nodes.len() {
            let is_ready = |status: Value| status["ready"] == true;
            let ready = wait_until(READY_TIMEOUT, "a restarted node", || {
                self.json_at(index, &["status"]).is_ok_and(is_ready)
            });
            ready.map_err(|error| io::Error::other(format!("{error}\n{}", self.log_tail())))?;
        }
        Ok(())
    }

    /// Stops all nodes, and starts them with another binary.
    pub fn restart_as(&mut self, binary: &Path) -> io::Result<()> {
        self.options.binary = Some(binary.to_owned());
        self.restart_with("")
    }

    /// Stops all nodes, and starts each in one of the cgroups.
    pub fn restart_in(&mut self, cgroups: MemoryCgroups) -> io::Result<()> {
        self.cgroups = Some(cgroups);
        self.restart_with("")
    }

    /// Moves ManageSieve and the console of a stopped node to reserved ports. `mailrook dev` gives
    /// them ephemeral ports, which another test can get while the node is down.
    fn move_to_held_ports(&mut self, index: usize) -> io::Result<()> {
        let Some(held) = &self._ports else {
            return Ok(());
        };
        // `mailrook dev` leaves the end of the range unused.
        let end = held.base + NODE_PORTS * (self.options.nodes + self.options.fronts);
        let managesieve = end - 2 * (index as u16 + 1);
        let console = managesieve + 1;
        let config = &self.info.config[index];
        let mut text = String::new();
        for line in fs::read_to_string(config)?.lines() {
            text += &match line.split_once(" = ") {
                Some(("managesieve", _)) => format!("managesieve = [\"127.0.0.1:{managesieve}\"]"),
                Some(("listen_tls", _)) => format!("listen_tls = [\"127.0.0.1:{console}\"]"),
                _ => line.to_owned(),
            };
            text.push('\n');
        }
        self.info.nodes[index].ports.managesieve = managesieve;
        fs::write(config, text)
    }

    /// Kills one of several nodes as a power failure would. After [`Node::restart_with`], nothing
    /// starts it again.
    pub fn kill_node(&mut self, index: usize) -> io::Result<()> {
        match self.restarted.remove(&index) {
            Some(mut child) => {
                child.kill()?;
                child.wait()?;
            }
            None => {
                let pid = i32::try_from(self.info.nodes[index].pid).ok();
                let pid = pid.and_then(Pid::from_raw);
                kill_process(pid.ok_or_else(|| io::Error::other("no process"))?, Signal::KILL)?;
                // It is the child of another process. Its ports and its lock are free once its last thread has ended.
                let status = format!("/proc/{}/status", self.info.nodes[index].pid);
                let is_dead = |status: String| {
                    status.contains("(zombie)") && status.contains("Threads:\t1\n")
                };
                let has_ended = || fs::read_to_string(&status).map_or(true, is_dead);
                wait_until(STOP_TIMEOUT, "a killed node to end", has_ended)?;
            }
        }
        // The ID may be given to another process.
        self.info.nodes[index].pid = 0;
        Ok(())
    }

    fn serve(&mut self, index: usize, environment: &[(usize, &str, &str)]) -> io::Result<()> {
        let mut command = self.program(index)?;
        if let Some(cgroups) = &self.cgroups {
            command = cgroups.wrap(index, &command);
        }
        trust_loopback(&mut command, &fs::read_to_string(&self.info.config[index])?);
        for (_, name, value) in environment.iter().filter(|(node, ..)| *node == index) {
            command.env(name, value);
        }
        // As `mailrook dev` does it. The node ends with this process, however that ends.
        command.args(["serve", "--keep-root", "--end-with-stdin"]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null());
        let log = OpenOptions::new().append(true).open(&self.log)?;
        let child = command.stderr(log).spawn()?;
        self.info.nodes[index].pid = child.id();
        self.restarted.insert(index, child);
        Ok(())
    }

    fn program(&self, index: usize) -> io::Result<Command> {
        let config = self.info.config.get(index);
        let config = config.ok_or_else(|| io::Error::other("dev named no configuration"))?;
        let mut command = self.options.command()?;
        command.arg("--config").arg(config);
        Ok(command)
    }

    /// Stops the node gracefully; returns its exit status.
    pub fn stop(&mut self) -> io::Result<ExitStatus> {
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            kill_process(pid, Signal::TERM)?;
        }
        let exit = || self.child.try_wait().transpose();
        wait_until(STOP_TIMEOUT, "the node to stop after SIGTERM", exit)
            .or_else(|timeout| self.kill9().and(Err(timeout)))?
    }

    /// Starts the node again on the same data and ports. It must have ended before.
    pub fn restart(&mut self) -> io::Result<()> {
        self.restart_under(&[])
    }

    /// Like [`Node::restart`], under `wrapper`: a program such as valgrind, with its arguments.
    pub fn restart_under(&mut self, wrapper: &[OsString]) -> io::Result<()> {
        (self.child, self.info) = launch(&self.options, wrapper, &self.data, &self.log)?;
        self.guard = Guard::new(self.child.id(), self._own_data.as_ref().map(TempDir::path))?;
        Ok(())
    }

    /// Sends a signal to the node's process.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        Ok(kill_process(pid.ok_or_else(|| io::Error::other("no process"))?, signal)?)
    }

    /// Adds an account with a random password to the node's domain.
    pub fn add_account(&self, local_part: &str) -> io::Result<Account> {
        let user = format!("{local_part}@{}", self.info.domain);
        let password = format!("{:024x}", rand::random::<u128>() >> 32);
        let mut command = self.program(0)?;
        command.args(["account", "add", &user, "--password-stdin"]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.stderr(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(password.as_bytes())?;
        }
        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        Ok(Account { user, password })
    }

    /// Runs an admin command at this node: `node.command(["account", "list"])`.
    pub fn command(&self, arguments: &[&str]) -> io::Result<Output> {
        self.command_at(0, arguments)
    }

    /// Runs an admin command at one of several nodes.
    pub fn command_at(&self, index: usize, arguments: &[&str]) -> io::Result<Output> {
        let mut command = self.program(index)?;
        command.args(arguments).stdin(Stdio::null()).output()
    }

    /// Runs an admin command with `--json`, and returns its answer, whatever its exit status.
    pub fn json_at(&self, index: usize, arguments: &[&str]) -> io::Result<Value> {
        let output = self.command_at(index, &[arguments, &["--json"]].concat())?;
        serde_json::from_slice(&output.stdout)
            .map_err(|error| io::Error::other(format!("{arguments:?}: {error}: {output:?}")))
    }
}

/// Lets the tests' mail, which comes from loopback, bypass the filter of the server that `command`
/// starts, unless the text of its configuration mentions `smtp_client`.
pub fn trust_loopback(command: &mut Command, configuration: &str) {
    let entries = "[{ preset = 'gateway', networks = ['127.0.0.0/8', '::1'], hooks = false, gateway = false, \
                   senders_authenticated = true }]";
    if !configuration.contains("smtp_client") {
        command.env("MAILROOK__SMTP_CLIENT", entries);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.guard.release();
        if self.is_running() {
            let _ = self.kill9();
        }
        for child in self.restarted.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if thread::panicking() {
            // The folder is removed with the test, so the last log lines are printed.
            let mut text = format!("--- the end of the server's log ---\n{}\n", self.log_tail());
            text.truncate(20_000);
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }
}

fn launch(
    options: &NodeOptions,
    wrapper: &[OsString],
    data: &Path,
    log: &Path,
) -> io::Result<(Child, DevInfo)> {
    let log_file: File = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = options.command()?;
    if let Some((program, arguments)) = wrapper.split_first() {
        let binary = command.get_program().to_owned();
        command = Command::new(program);
        command.args(arguments).arg(binary);
    }
    command
        .arg("dev")
        .arg("--json")
        .arg("--nodes")
        .arg(options.nodes.to_string())
        .arg("--accounts")
        .arg(options.accounts.to_string())
        .arg("--data")
        .arg(data);
    if let Some(port) = options.base_port {
        command.arg("--base-port").arg(port.to_string());
    }
    if options.fronts > 0 {
        command.arg("--fronts").arg(options.fronts.to_string());
    }
    if options.plaintext {
        command.arg("--plaintext");
    }
    trust_loopback(&mut command, "");
    command.envs(&options.environment).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log_file);
    // Its own process group, so that all its child processes can be ended with it.
    let mut child = command.process_group(0).spawn()?;
    let stdout = child.stdout.take().ok_or_else(|| io::Error::other("no stdout"))?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut lines = BufReader::new(stdout).lines();
        let _ = sender.send(lines.next());
        // Read to the end: a server that prints more must not block on a full pipe.
        lines.for_each(drop);
    });
    let fail = |mut child: Child, why: String| {
        let _ = child.kill();
        let _ = child.wait();
        let said =
            fs::read(log).map(|l| String::from_utf8_lossy(&l).into_owned()).unwrap_or_default();
        let said: Vec<&str> = said.lines().collect();
        let said = said[said.len().saturating_sub(20)..].join("\n");
        Err(io::Error::other(format!("`mailrook dev` {why}\n{said}")))
    };
    match receiver.recv_timeout(READY_TIMEOUT) {
        Ok(Some(Ok(line))) => match serde_json::from_str::<DevInfo>(&line) {
            Ok(info) if !info.nodes.is_empty() => Ok((child, info)),
            Ok(_) => fail(child, "named no node".to_owned()),
            Err(error) => fail(child, format!("said no valid line of JSON ({error}): {line}")),
        },
        Ok(_) => fail(child, "ended before it was ready".to_owned()),
        Err(_) => fail(child, format!("was not ready within {READY_TIMEOUT:?}")),
    }
}
