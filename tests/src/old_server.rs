//! Servers that a site migrates from, on loopback ports, each with its configuration and mail in a
//! temporary directory.
//!
//! ```text
//! let mut old = OldServer::dovecot(2)?;
//! let alice = old.accounts()[0].clone();
//! old.imap(&alice)?.append("INBOX", "\\Seen", b"Subject: hello\r\n\r\n")?;
//! old.kill9()?;
//! old.restart()?;
//! ```
//!
//! All accept passwords without TLS too. Their certificate is for `localhost` and `127.0.0.1`.

mod courier;
mod cyrus;
mod dovecot;

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process, kill_process_group};
use tempfile::TempDir;

use crate::client::{Imap, quoted};
use crate::harness::{Account, Guard, HeldPorts, Ports, ProcessTree, wait_for_port, wait_until};
use crate::peer::{MAIL_UID, certificates, run_command, unpack_packages};

/// Login name of the administrator who may act as any user: by SASL PLAIN with the user as
/// authorization identity, and at Dovecot also as `user*master`.
pub const MASTER_USER: &str = "master";
/// Password of [`MASTER_USER`].
pub const MASTER_PASSWORD: &str = "master-secret";

/// Directory of the unpacked servers. Unlike a home directory, the user `mail` can enter it.
const PROGRAMS: &str = "/var/cache/mailrook-tests";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A server's software.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Software {
    /// Dovecot with Maildir, ACLs and Pigeonhole. Its delimiter is `/`, other users' mailboxes are
    /// below `shared/`, and it accepts client addresses from loopback by `ID` and `XCLIENT`.
    Dovecot,
    /// Cyrus, with the prefix `INBOX.` and the delimiter `.`; other users' mailboxes are below
    /// `user.`. A local part must not contain a dot.
    Cyrus,
    /// Courier with Maildir, the prefix `INBOX.` and the delimiter `.`. It has no LMTP, ManageSieve,
    /// CONDSTORE, LITERAL+ or master user, and SASL PLAIN only in TLS.
    Courier,
}

/// Options of a start.
#[derive(Debug, Clone)]
pub struct OldServerOptions {
    /// The software.
    pub software: Software,
    /// The accounts. Their login names are addresses.
    pub accounts: Vec<Account>,
    /// Lines for the end of the software's configuration file, where they override others.
    pub more: String,
}

impl OldServerOptions {
    /// Options for the accounts `user1@example.test` with the password `secret-1`, and so on.
    pub fn new(software: Software, accounts: usize) -> Self {
        let accounts = (1..=accounts).map(|n| Account {
            user: format!("user{n}@example.test"),
            password: format!("secret-{n}"),
        });
        Self { software, accounts: accounts.collect(), more: String::new() }
    }
}

/// A running server. Killed and removed when dropped.
pub struct OldServer {
    options: OldServerOptions,
    folder: TempDir,
    ports: Ports,
    proxy_protocol_ports: Ports,
    /// The process that starts all others.
    master: Option<(Child, Guard)>,
    /// Reserves the ports, also during a restart.
    _held: HeldPorts,
}

impl OldServer {
    /// Starts Dovecot with this many accounts; see [`OldServerOptions::new`].
    pub fn dovecot(accounts: usize) -> io::Result<Self> {
        Self::start(OldServerOptions::new(Software::Dovecot, accounts))
    }

    /// Starts Cyrus with this many accounts.
    pub fn cyrus(accounts: usize) -> io::Result<Self> {
        Self::start(OldServerOptions::new(Software::Cyrus, accounts))
    }

    /// Starts Courier with this many accounts.
    pub fn courier(accounts: usize) -> io::Result<Self> {
        Self::start(OldServerOptions::new(Software::Courier, accounts))
    }

    /// Starts a server.
    ///
    /// # Panics
    /// Skips the test unless it runs as root.
    pub fn start(options: OldServerOptions) -> io::Result<Self> {
        assert!(geteuid().is_root(), "[skip: needs root]");
        let folder = tempfile::Builder::new().prefix("old-").tempdir()?;
        // Its unprivileged processes must be able to enter it.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755))?;
        for name in ["etc", "mail"] {
            create_owned(&folder.path().join(name))?;
        }
        certificates(&folder.path().join("etc"))?;
        let held = HeldPorts::take(9)?;
        let mut server = Self {
            options,
            folder,
            ports: Ports {
                imap: held.base,
                imaps: held.base + 1,
                pop3: held.base + 2,
                pop3s: held.base + 3,
                lmtp: held.base + 4,
                managesieve: held.base + 5,
                ..Ports::default()
            },
            proxy_protocol_ports: Ports::default(),
            master: None,
            _held: held,
        };
        match server.options.software {
            Software::Dovecot => dovecot::configure(&mut server)?,
            Software::Cyrus => cyrus::configure(&server)?,
            Software::Courier => {
                (server.ports.lmtp, server.ports.managesieve) = (0, 0);
                courier::configure(&server)?;
            }
        }
        server.restart()?;
        if server.options.software == Software::Cyrus {
            cyrus::create_inboxes(&server)?;
        }
        Ok(server)
    }

    /// The accounts.
    pub fn accounts(&self) -> &[Account] {
        &self.options.accounts
    }

    /// The ports on 127.0.0.1: `imap`, `pop3` and `managesieve` with STARTTLS, `imaps`, `pop3s` and
    /// `lmtp`. Zero for a service that the software lacks.
    pub fn ports(&self) -> Ports {
        self.ports
    }

    /// Dovecot's further `imap`, `pop3` and `managesieve` ports, which expect a PROXY header.
    pub fn proxy_protocol_ports(&self) -> Ports {
        self.proxy_protocol_ports
    }

    /// Certificate of the CA, in PEM.
    pub fn ca_file(&self) -> PathBuf {
        self.path("etc/ca.pem")
    }

    /// Dovecot's configuration file, for `doveadm -c`.
    pub fn dovecot_conf(&self) -> PathBuf {
        self.path("etc/dovecot.conf")
    }

    /// Its processes.
    pub fn processes(&self) -> ProcessTree {
        ProcessTree::new(self.master.iter().map(|(child, _)| child.id()).collect())
    }

    /// The account's Maildir at Dovecot and Courier. Files that a test adds must belong to the user `mail`, or be readable
    /// by all.
    pub fn maildir(&self, account: &Account) -> PathBuf {
        self.path("mail").join(&account.user).join("Maildir")
    }

    /// Logs in as the account's user, without TLS.
    pub fn imap(&self, account: &Account) -> io::Result<Imap> {
        // Courier takes SASL PLAIN only in TLS.
        let mut imap = Imap::connect(self.ports.imap)?;
        imap.plain_appends = self.options.software == Software::Courier;
        imap.ok(&format!("LOGIN {} {}", quoted(&account.user), quoted(&account.password)))?;
        Ok(imap)
    }

    /// The server's log so far. Dovecot logs each login with `rip=` and the client's address.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("log")).unwrap_or_default()).into_owned()
    }

    /// Kills all its processes. Its ports refuse connections until [`OldServer::restart`].
    pub fn kill9(&mut self) -> io::Result<()> {
        let Some((mut master, _guard)) = self.master.take() else {
            return Ok(());
        };
        // A stopped master starts no further process, and does not lose its children.
        signal(&[master.id()], Signal::STOP);
        let all = ProcessTree::new(vec![master.id()]).pids();
        // The group includes the children that were forked during the scan.
        kill_process_group(Pid::from_child(&master), Signal::KILL)?;
        signal(&all, Signal::KILL);
        master.wait()?;
        let tree = ProcessTree::new(all);
        // An inherited listener would make the next start fail, and would answer in its place.
        let is_open = |port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok();
        let has_ended = || tree.pids().is_empty() && !self.listening_ports().any(is_open);
        wait_until(TIMEOUT, "the old server to end", has_ended)
    }

    /// Kills the server if it runs, and starts it on the same ports and with the same mail.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill9()?;
        // A server would wait minutes for a lock whose owner is still a zombie.
        let mut find = Command::new("/usr/bin/find");
        find.arg(self.folder.path()).args(["-type", "f", "(", "-name", "*.lock", "-o"]);
        run_command(find.args(["-name", "master.pid", ")", "-delete"]))?;
        let mut command = match self.options.software {
            Software::Dovecot => dovecot::master(self),
            Software::Cyrus => cyrus::master(self)?,
            Software::Courier => courier::master(self),
        };
        let path = self.path("log");
        let log = File::options().create(true).append(true).open(path)?;
        command.stdin(Stdio::null()).process_group(0);
        let master = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        let guard = Guard::new(master.id(), Some(self.folder.path()))?;
        self.master = Some((master, guard));
        for port in self.listening_ports() {
            let started = wait_for_port(port, TIMEOUT);
            started.map_err(|error| io::Error::other(format!("{error}\n{}", self.log())))?;
        }
        Ok(())
    }

    fn listening_ports(&self) -> impl Iterator<Item = u16> {
        let ports = self.ports;
        let all = [ports.imap, ports.imaps, ports.pop3, ports.pop3s, ports.lmtp, ports.managesieve];
        all.into_iter().filter(|port| *port != 0)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for OldServer {
    fn drop(&mut self) {
        let _ = self.kill9();
    }
}

fn signal(pids: &[u32], signal: Signal) {
    for pid in pids {
        if let Some(pid) = i32::try_from(*pid).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, signal);
        }
    }
}

/// Returns the directory with these packages, and fetches them at the first call on a machine. They
/// are not installed, because that would remove Dovecot and start a server.
fn programs(name: &str, packages: &[&str]) -> io::Result<PathBuf> {
    let root = Path::new(PROGRAMS);
    fs::create_dir_all(root)?;
    let lock = File::create(root.join("lock"))?;
    lock.lock()?;
    let (complete, partial) = (root.join(name), root.join(format!("{name}.partial")));
    if !complete.exists() {
        if unpack_packages(&partial, packages).is_err() {
            run_command(Command::new("/usr/bin/apt-get").args(["update", "-qq"]))?;
            unpack_packages(&partial, packages)?;
        }
        fs::rename(&partial, &complete)?;
    }
    Ok(complete)
}

/// Creates a directory that belongs to the user `mail`.
fn create_owned(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    chown(path, Some(MAIL_UID), Some(MAIL_UID))
}
