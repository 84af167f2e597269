//! A node: its configuration, its process, and operations on both.

use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::network::Network;
use super::shim::Control;
use super::space::Space;
use super::{ServerCertificate, SmallDisk};
use crate::harness::{MemoryCgroups, Ports, http_get, mailrook_bin, trust_loopback, wait_until};

/// Ports of every node: each has its own loopback. Other systems reach a node at its address and
/// port 25.
pub const PORTS: Ports = Ports {
    smtp: 2525,
    lmtp: 2424,
    imap: 1143,
    pop3: 1110,
    http: 8025,
    submission: 1587,
    submissions: 0,
    imaps: 1993,
    pop3s: 0,
    managesieve: 0,
    https: 0,
};
/// Ports at a node's address for mail programs elsewhere, if it serves them: all have TLS.
pub const NETWORK_PORTS: Ports = Ports {
    smtp: 25,
    lmtp: 0,
    imap: 0,
    pop3: 0,
    http: 0,
    submission: 0,
    submissions: 465,
    imaps: 993,
    pop3s: 995,
    managesieve: 0,
    https: 443,
};
/// Environment variable that names a fault for the server to have; it is accepted only with
/// `--keep-root`, which no real server uses.
const PLANT: &str = "MAILROOK_PLANT";
/// Port for other nodes.
pub(super) const NODE_PORT: u16 = 7400;
/// Timeout of a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A node of the cluster.
pub struct Member {
    /// Index from 0.
    pub number: usize,
    space: Arc<Space>,
    config: PathBuf,
    log: PathBuf,
    environment: HashMap<String, String>,
    child: Option<Child>,
    cgroups: Option<Arc<MemoryCgroups>>,
    /// Program for the next start.
    pub program: PathBuf,
    /// Speed of its disk, and its clock.
    pub control: Control,
    /// Its disk, if that can be filled.
    pub disk: Option<SmallDisk>,
}

/// Options of a new node.
pub struct MemberOptions<'a> {
    /// Index from 0.
    pub number: usize,
    /// Folder of all its files.
    pub folder: &'a Path,
    /// Size of its disk in MiB, if it has its own.
    pub disk_mebibytes: Option<u64>,
    /// Number of shards of a new cluster.
    pub shards: u32,
    /// Environment variables of its process.
    pub environment: &'a HashMap<String, String>,
    /// Certificate for clients with TLS.
    pub certificate: &'a ServerCertificate,
    /// Largest number of connections, if not the default one.
    pub connections_max: Option<usize>,
    /// True if it accepts and sends mail.
    pub is_front: bool,
    /// True if it listens at all its addresses, and not at its loopback alone.
    pub listens_everywhere: bool,
    /// True if mail programs elsewhere reach it, at [`NETWORK_PORTS`].
    pub serves_network: bool,
    /// Additional lines of its configuration.
    pub settings: &'a str,
    /// Additional lines of its section `[store]`.
    pub store_settings: &'a str,
    /// Additional lines of its section `[listen]`.
    pub listen_settings: &'a str,
    /// Memory limits, by node index.
    pub cgroups: Option<Arc<MemoryCgroups>>,
    /// Program that it runs.
    pub program: PathBuf,
}

impl Member {
    /// Writes the configuration, and starts nothing.
    pub fn new(space: Arc<Space>, control: Control, options: &MemberOptions) -> io::Result<Self> {
        let (folder, mount) = (options.folder, options.folder.join("disk"));
        fs::create_dir_all(&mount)?;
        let disk = match options.disk_mebibytes {
            Some(size) => Some(SmallDisk::mount(&space, &folder.join("image"), &mount, size)?),
            None => None,
        };
        let config = folder.join("mailrook.toml");
        fs::write(&config, config_text(options, &mount.join("data")))?;
        Ok(Self {
            number: options.number,
            space,
            config,
            log: folder.join("mailrook.log"),
            environment: options.environment.clone(),
            child: None,
            cgroups: options.cgroups.clone(),
            program: options.program.clone(),
            control,
            disk,
        })
    }

    /// Name in the cluster.
    pub fn name(&self) -> String {
        name(self.number)
    }

    /// Namespaces of the node.
    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// Data directory. On a [`SmallDisk`], it is visible only in the node's namespace.
    pub fn data(&self) -> PathBuf {
        self.config.with_file_name("disk/data")
    }

    /// Log file of all starts.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Process ID, if it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Runs an admin command with `input` on its standard input.
    pub fn output(&self, arguments: &[&str], input: &str) -> io::Result<Output> {
        let mut command = self.command();
        let mut child = command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A command that reads nothing may have ended already.
            let _ = stdin.write_all(input.as_bytes());
        }
        child.wait_with_output()
    }

    /// Runs an admin command with `--json`; returns its output, or an error that quotes it.
    pub fn ask(&self, arguments: &[&str], input: &str) -> io::Result<serde_json::Value> {
        let arguments = [arguments, &["--json"]].concat();
        let output = self.output(&arguments, input)?;
        let text = String::from_utf8_lossy(&output.stdout);
        if output.status.success() {
            return serde_json::from_str(text.trim()).or(Ok(serde_json::Value::Null));
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!(
            "`mailrook {}` on {}: {} {}",
            arguments.join(" "),
            self.name(),
            text.trim(),
            said.trim()
        )))
    }

    /// Replaces text in the configuration, and reloads it.
    pub(super) fn replace_setting(&self, old: &str, new: &str) -> io::Result<()> {
        fs::write(&self.config, fs::read_to_string(&self.config)?.replace(old, new))?;
        self.ask(&["reload"], "").map(drop)
    }

    /// The program with this node's configuration, in its namespaces.
    pub fn command(&self) -> Command {
        let mut command = self.space.command(&self.program);
        command.arg("--config").arg(&self.config);
        command
    }

    /// Starts the process; returns its ID, which is also its group's.
    pub fn start(&mut self) -> io::Result<u32> {
        if let Some(pid) = self.pid() {
            return Ok(pid);
        }
        // Tests and benchmarks reuse a cluster, so earlier kills must not decide which node leads.
        // The disk may be mounted only in the node's namespace.
        let crashes = self.data().join("crashes");
        self.space.command("rm").arg("-f").arg(crashes).output()?;
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut command = self.command();
        if let Some(cgroups) = &self.cgroups {
            command = cgroups.wrap(self.number, &command);
        }
        self.control.load(&mut command);
        command.arg("serve");
        trust_loopback(&mut command, &fs::read_to_string(&self.config)?);
        // The tests expect the defaults, not the values that a new site stores.
        if mailrook_bin().is_ok_and(|this| this == self.program) && *HAS_NEW_SITE_VALUES {
            command.env("MAILROOK__IMAP__SEARCH_VISIBLE_TEXT", "false");
        }
        if [PLANT, "MAILROOK_FEATURE_LEVEL_MAX"]
            .iter()
            .any(|name| self.environment.contains_key(*name))
        {
            command.arg("--keep-root");
        }
        let child = command
            .envs(&self.environment)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        let pid = child.id();
        self.child = Some(child);
        Ok(pid)
    }

    /// Kills the process and waits for its end; returns its former ID.
    pub fn kill9(&mut self) -> io::Result<Option<u32>> {
        let Some(mut child) = self.child.take() else {
            return Ok(None);
        };
        let pid = child.id();
        child.kill()?;
        child.wait()?;
        Ok(Some(pid))
    }

    /// Stops the process with SIGTERM and waits for its end; returns its former ID.
    pub fn stop(&mut self) -> io::Result<Option<u32>> {
        let Some(pid) = self.pid() else {
            return Ok(None);
        };
        self.signal(Signal::TERM)?;
        let what = format!("{} to stop after SIGTERM", self.name());
        wait_until(STOP_TIMEOUT, &what, || !self.is_running())?;
        self.child = None;
        Ok(Some(pid))
    }

    /// Sends a signal, to pause the process or continue it.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok());
        match pid.and_then(Pid::from_raw) {
            Some(pid) => Ok(kill_process(pid, signal)?),
            None => Ok(()),
        }
    }

    /// True if the process lives.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Reason in `/readyz` why the node is not ready; `None` if it is.
    pub fn not_ready_because(&self) -> Option<String> {
        self.check_readiness().unwrap_or_else(|error| Some(error.to_string()))
    }

    /// Like [`Member::not_ready_because`], but fails if the node does not answer.
    pub fn check_readiness(&self) -> io::Result<Option<String>> {
        let text = self.space.within(|| http_get(PORTS.http, "/readyz"))??;
        if text.starts_with("HTTP/1.1 200") {
            return Ok(None);
        }
        let reason = text.rsplit("\r\n\r\n").next().unwrap_or("");
        Ok(Some(reason.to_owned()))
    }

    /// Last lines of its log.
    pub fn log_tail(&self, lines_max: usize) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(lines_max)..].join("\n")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.kill9();
    }
}

/// Name of the node with this index.
pub fn name(number: usize) -> String {
    format!("node{}", number + 1)
}

fn config_text(options: &MemberOptions, data: &Path) -> String {
    let (address, name) = (Network::address(options.number), name(options.number));
    let host = match options.listens_everywhere {
        true => "0.0.0.0",
        false => "127.0.0.1",
    };
    let mut roles = vec!["proxy", "store"];
    let mut listen = String::new();
    // Passwords without TLS are for the loopback address alone.
    let mut local_services = vec![("imap", PORTS.imap), ("pop3", PORTS.pop3)];
    let mut tls_services = vec![
        ("imaps", PORTS.imaps, NETWORK_PORTS.imaps),
        ("pop3s", PORTS.pop3s, NETWORK_PORTS.pop3s),
    ];
    if options.is_front {
        roles.push("front");
        local_services.push(("submission", PORTS.submission));
        tls_services.push(("submissions", PORTS.submissions, NETWORK_PORTS.submissions));
        // HTTPS is off by default, and the first release rejects even an empty list for it.
        if options.serves_network {
            tls_services.push(("https", PORTS.https, NETWORK_PORTS.https));
        }
        let (smtp, lmtp) = (PORTS.smtp, PORTS.lmtp);
        listen += &format!("smtp = [\"{host}:{smtp}\", \"{address}:25\"]\n");
        listen += &format!("lmtp = [\"{host}:{lmtp}\"]\n");
    }
    listen += &format!("http = [\"{host}:{}\"]\n", PORTS.http);
    for (service, port) in local_services {
        listen += &format!("{service} = [\"127.0.0.1:{port}\"]\n");
    }
    for (service, own, port) in tls_services {
        let loopback = (own > 0).then(|| format!("\"{host}:{own}\""));
        let network = options.serves_network.then(|| format!("\"{address}:{port}\""));
        // Mail programs are told the first port.
        let addresses: Vec<String> = network.into_iter().chain(loopback).collect();
        listen += &format!("{service} = [{}]\n", addresses.join(", "));
    }
    listen += options.listen_settings;
    let connections = options.connections_max.map_or(String::new(), |max| {
        format!("[connections]\nmax = {max}\nper_address_max = {max}\n\n")
    });
    format!(
        "hostname = \"{name}.example.test\"\ndata_dir = {data:?}\nuser = \"nobody\"\nroles = {roles:?}\n\n\
         [listen]\n{listen}\n\
         [[tls.certificate]]\nchain = {chain:?}\nkey = {key:?}\n\n{connections}\
         [login]\nplaintext = true\n\n\
         [store]\nshards = {shards}\ndisk_reserve = \"{reserve}MiB\"\n{store_settings}\n\n\
         [cluster]\nlisten = [\"{address}:{NODE_PORT}\"]\nname = \"{name}\"\n\n{settings}",
        chain = options.certificate.chain,
        key = options.certificate.key,
        shards = options.shards,
        reserve = DISK_RESERVE_MEBIBYTES.min(options.disk_mebibytes.unwrap_or(u64::MAX) / 16),
        settings = options.settings,
        store_settings = options.store_settings,
    )
}

/// Free space that a node keeps: small, so that a small disk can be filled up to it.
pub const DISK_RESERVE_MEBIBYTES: u64 = 64;

/// False if `MAILROOK_BIN` is 0.4.0 or older, which refuses to start with an unknown setting.
static HAS_NEW_SITE_VALUES: LazyLock<bool> = LazyLock::new(|| {
    let print_example =
        |program: PathBuf| Command::new(program).args(["config", "example"]).output();
    let example = mailrook_bin().and_then(print_example);
    example.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains("search_visible_text"))
});
