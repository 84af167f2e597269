//! Clusters built step by step, with the commands of an operator.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use mailrook_test_wait::wait_until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::harness::{HeldPorts, TRUSTED, mailrook, outcome, try_http, wait};

/// Timeout of a debug build on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Services of a node, each on its own port; the first one is for other nodes.
const PORTS: [&str; 7] = ["cluster", "smtp", "submission", "imap", "pop3", "managesieve", "http"];

/// Name of the node with this index.
pub fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

/// A node that is configured and started by commands.
pub struct Node {
    config: PathBuf,
    first_port: u16,
    child: Option<Child>,
    /// Additional environment variables of its process.
    pub environment: Vec<(&'static str, &'static str)>,
    /// Extraction executes the program again, whose libraries may be in root's home directory.
    pub keeps_root: bool,
}

impl Node {
    pub fn new(folder: &Path, name: &str, first_port: u16) -> Node {
        let config = folder.join(format!("{name}.toml"));
        let node =
            Node { config, first_port, child: None, environment: Vec::new(), keeps_root: false };
        let listen = |service| format!("[\"127.0.0.1:{}\"]", node.port(service));
        let text = format!(
            "hostname = \"{name}.example.test\"\ndata_dir = \"{}\"\nuser = \"nobody\"\n[listen]\nsmtp = {}\nsubmission = {}\n\
             submissions = []\nimap = {}\nimaps = []\npop3 = {}\npop3s = []\nmanagesieve = {}\nhttp = {}\n\
             [login]\nplaintext = true\n[store]\nshards = 2\ndisk_reserve = \"1MiB\"\n[cluster]\nname = \"{name}\"\nlisten = {}\n",
            folder.join(name).display(),
            listen("smtp"),
            listen("submission"),
            listen("imap"),
            listen("pop3"),
            listen("managesieve"),
            listen("http"),
            listen("cluster"),
        );
        fs::write(&node.config, text).unwrap();
        node
    }

    /// Port of a service.
    pub fn port(&self, service: &str) -> u16 {
        let at = PORTS.iter().position(|name| *name == service).unwrap();
        self.first_port + u16::try_from(at).unwrap()
    }

    /// Adds lines to the configuration's last table, `[cluster]`.
    pub fn configure(&self, lines: &str) {
        let text = fs::read_to_string(&self.config).unwrap();
        fs::write(&self.config, text + lines).unwrap();
    }

    /// Adds lines to the configuration, before its first table.
    pub fn configure_first(&self, lines: &str) {
        let text = fs::read_to_string(&self.config).unwrap();
        fs::write(&self.config, lines.to_owned() + &text).unwrap();
    }

    /// Removes the configuration's table `[cluster]`, and lets the server create its store.
    pub fn make_standalone(&self) {
        let text = fs::read_to_string(&self.config).unwrap();
        let (text, _) = text.split_once("[cluster]").unwrap();
        fs::write(&self.config, text.replace("[store]\n", "[store]\ncreate = true\n")).unwrap();
    }

    /// Path of the configuration.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// Status and body of `/readyz`; `None` if the port is closed.
    pub fn readiness(&self) -> Option<(u16, String)> {
        try_http(self.port("http"), "/readyz")
    }

    /// Waits until startup is complete, whether or not the node is ready for clients. Its replicas
    /// take part in the cluster earlier, while it still turns away clients and commands.
    pub fn until_started(&self) {
        wait_until(TIMEOUT, "the end of startup", || match self.log() {
            log if log.contains(" ready version") => Ok(()),
            log => Err(log),
        })
        .unwrap();
    }

    /// Waits until the node is ready.
    pub fn until_ready(&self) {
        wait_until(TIMEOUT, "ready", || match self.readiness() {
            Some((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
    }

    /// Waits until the node reports that it is not ready, for this reason among others.
    pub fn until_not_ready(&self, why: &str) {
        wait_until(TIMEOUT, why, || match self.readiness() {
            Some((503, said)) if said.contains(why) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .unwrap();
    }

    /// Waits until the process has ended; returns the exit status.
    pub fn end(&mut self) -> Option<i32> {
        wait(self.child.take().as_mut()?)
    }

    pub fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&self.config).args(arguments);
        outcome(&command.output().unwrap())
    }

    /// Begins a command, which may be killed.
    pub fn begin(&self, arguments: &[&str]) -> Child {
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&self.config).args(arguments);
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().unwrap()
    }

    /// Runs a command in another environment.
    pub fn run_with(
        &self,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> (i32, String, String) {
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&self.config).args(arguments);
        command.envs(environment.iter().copied());
        outcome(&command.output().unwrap())
    }

    /// Runs a command with typed input.
    pub fn run_typing(&self, arguments: &[&str], typed: &str) -> (i32, String, String) {
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&self.config).args(arguments);
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = pipes.stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(typed.as_bytes()).unwrap();
        drop(stdin);
        outcome(&child.wait_with_output().unwrap())
    }

    pub fn serve(&mut self) {
        let mut command = mailrook(&[]);
        command.arg("--config").arg(&self.config).arg("serve");
        // Only throwaway servers accept the variables.
        if self.keeps_root || !self.environment.is_empty() {
            command.arg("--keep-root");
        }
        // The variable would override the file's client table.
        if !fs::read_to_string(&self.config).unwrap().contains("smtp_client") {
            command.env(TRUSTED.0, TRUSTED.1);
        }
        command.envs(self.environment.iter().copied());
        let log = fs::File::create(self.config.with_extension("log")).unwrap();
        self.child = Some(command.stderr(log).stdout(Stdio::null()).spawn().unwrap());
    }

    /// Kills the node, as a power failure would.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal to the node's process.
    pub fn signal(&self, signal: Signal) {
        let id = self.child.as_ref().unwrap().id();
        kill_process(Pid::from_raw(id.cast_signed()).unwrap(), signal).unwrap();
    }

    /// Stops the node gracefully.
    pub fn stop(&mut self) {
        if self.child.is_some() {
            // A stop during startup is reported as a failure.
            self.until_started();
        }
        if let Some(mut child) = self.child.take() {
            let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
            kill_process(pid, Signal::TERM).unwrap();
            assert!(child.wait().unwrap().success());
        }
    }

    /// Log since the last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.config.with_extension("log")).unwrap_or_default()
    }

    /// Runs a command that must succeed.
    pub fn done(&self, arguments: &[&str]) -> String {
        let (code, printed, said) = self.run(arguments);
        assert_eq!(code, 0, "{arguments:?}: {printed}{said}");
        printed
    }

    /// Repeats a command until it succeeds.
    pub fn retry(&self, arguments: &[&str]) {
        wait_until(TIMEOUT, &arguments.join(" "), || match self.run(arguments) {
            (0, ..) => Ok(()),
            (_, printed, said) => Err(printed + &said),
        })
        .unwrap();
    }

    /// Waits until `status` contains `text`, wherever its lines are broken.
    pub fn until_status(&self, text: &str) {
        wait_until(TIMEOUT, text, || {
            let (_, printed, said) = self.run(&["status"]);
            let line = Vec::from_iter(printed.split_whitespace()).join(" ");
            line.contains(text).then_some(()).ok_or(printed + &said)
        })
        .unwrap();
    }

    /// Runs a command that must be refused; returns its error.
    pub fn refused(&self, arguments: &[&str]) -> String {
        let (code, printed, said) = self.run(arguments);
        assert_eq!(code, 1, "{arguments:?}: {printed}{said}");
        said
    }

    pub fn json(&self, arguments: &[&str]) -> Result<Value, String> {
        let (code, printed, said) = self.run(arguments);
        if code != 0 {
            return Err(said);
        }
        serde_json::from_str(&printed).map_err(|error| error.to_string())
    }

    pub fn token(&self) -> String {
        let mut token = String::new();
        wait_until(TIMEOUT, "a token", || {
            let reply = self.json(&["node", "token", "--json"])?;
            token = reply["token"].as_str().unwrap().to_owned();
            Ok(())
        })
        .unwrap();
        token
    }

    /// Waits until each group has a replica on each of these nodes.
    pub fn until_copies(&self, names: &[&str]) {
        wait_until(TIMEOUT, "copies", || {
            let status = self.json(&["status", "--json"])?;
            let groups = status["cluster"]["groups"].as_array().ok_or("no groups")?;
            let as_wanted = |group: &Value| {
                let mut voters: Vec<_> = group["voters"].as_array().unwrap().clone();
                voters.sort_by_key(|name| name.to_string());
                group["leader"].is_string()
                    && group["learners"] == Value::Array(Vec::new())
                    && voters.iter().map(|name| name.as_str().unwrap()).eq(names.iter().copied())
            };
            match groups.len() >= 3 && groups.iter().all(as_wanted) {
                true => Ok(()),
                false => Err(status["cluster"].to_string()),
            }
        })
        .unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Machines on which nodes can be made.
pub struct Machines {
    /// Nodes: n1, n2 and so on.
    pub nodes: Vec<Node>,
    folder: tempfile::TempDir,
    _ports: HeldPorts,
}

impl Machines {
    /// Makes machines, none of which has a node yet.
    pub fn new(count: u16) -> Machines {
        let folder = tempfile::tempdir().unwrap();
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
        fs::set_permissions(folder.path(), open).unwrap();
        let each = PORTS.len() as u16;
        let ports = HeldPorts::take(count * each);
        let node = |at| Node::new(folder.path(), &format!("n{}", at + 1), ports.base + at * each);
        Machines { nodes: (0..count).map(node).collect(), folder, _ports: ports }
    }

    /// Starts the first `count` machines as a cluster, with replicas on all of them.
    pub fn start(&mut self, count: usize) {
        self.nodes[0].done(&["cluster", "init"]);
        self.nodes[0].serve();
        for at in 1..count {
            self.join(at, 0);
        }
        self.nodes[..count].iter().for_each(Node::until_started);
        let names: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.nodes[0].until_copies(&names);
    }

    /// Adds a machine to the cluster with a token of a member, and starts it.
    pub fn join(&mut self, at: usize, member: usize) {
        let token = self.nodes[member].token();
        self.nodes[at].done(&["node", "join", &token]);
        self.nodes[at].serve();
    }

    /// Kills these nodes.
    pub fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|at| self.nodes[*at].kill());
    }

    /// Data directory of a node.
    pub fn data(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}
