//! A server under load: Mailrook or a peer, with its ports, accounts, processes and data folder.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mailrook_tests::client::{Imap, tls_config};
use mailrook_tests::cluster::Control;
use mailrook_tests::harness::{
    Account, CpuCgroups, Node, NodeOptions, Ports, ProcessTree, free_ports,
};
use mailrook_tests::peer::{Peer, PeerOptions, certificates};
use rustls::ClientConfig;
use rustls::client::Resumption;

use super::leaders::{self, Role};
use super::{search_index, xapian};

/// Number of accounts that the peer has, and the most that a load can use.
pub(crate) const ACCOUNTS: usize = 100;

/// Moves idle sessions to one process. It needs access to `imap-master` to wake them.
const HIBERNATION: &str = "imap_hibernate_timeout = 1s\n\
    service imap-hibernate {\n unix_listener imap-hibernate {\n user = mail\n }\n}\n\
    service imap {\n unix_listener imap-master {\n user = $default_internal_user\n }\n}\n";

/// Server variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Postfix and Dovecot with one message per file.
    Maildir,
    /// Postfix and Dovecot with many messages per file.
    Mdbox,
    /// Like [`Kind::Maildir`], with login and IMAP processes that serve many logins.
    MaildirReused,
    /// Like [`Kind::Mdbox`], with login and IMAP processes that serve many logins.
    MdboxReused,
    /// Like [`Kind::Mdbox`], with a full-text index by dovecot-fts-xapian.
    MdboxXapian,
    /// Like [`Kind::Mdbox`], with mail compressed by zstd.
    MdboxZstd,
    /// Like [`Kind::Mdbox`], with hibernation of idle sessions.
    MdboxHibernating,
    /// `mailrook dev`.
    Mailrook,
    /// `mailrook dev --nodes 3`: three processes on this machine, three replicas of everything;
    /// clients connect to one of them.
    MailrookCluster,
    /// Another Mailrook binary, such as an earlier release, with as many nodes as the measured one.
    Baseline,
}

impl Kind {
    /// Variant of the peer with this name on the command line.
    pub fn parse_peer(name: &str) -> io::Result<Self> {
        match name {
            "maildir" => Ok(Self::Maildir),
            "mdbox" => Ok(Self::Mdbox),
            "maildir-reused" => Ok(Self::MaildirReused),
            "mdbox-reused" => Ok(Self::MdboxReused),
            "mdbox-xapian" => Ok(Self::MdboxXapian),
            "mdbox-zstd" => Ok(Self::MdboxZstd),
            "mdbox-hibernating" => Ok(Self::MdboxHibernating),
            _ => Err(io::Error::other(format!("unknown peer {name}; see --help"))),
        }
    }

    /// Name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Maildir => "maildir",
            Self::Mdbox => "mdbox",
            Self::MaildirReused => "maildir, processes reused",
            Self::MdboxReused => "mdbox, processes reused",
            Self::MdboxXapian => "mdbox, Xapian",
            Self::MdboxZstd => "mdbox, zstd",
            Self::MdboxHibernating => "mdbox, hibernation",
            Self::Mailrook => "Mailrook",
            Self::MailrookCluster => "Mailrook, three nodes",
            Self::Baseline => "baseline",
        }
    }
}

enum Server {
    Peer(Box<Peer>),
    Mailrook(Box<Node>),
}

/// A running server. Stopped when dropped.
pub struct System {
    /// Variant of the server.
    pub kind: Kind,
    /// True if Mailrook runs from another binary, for comparison.
    pub is_baseline: bool,
    server: Server,
    accounts: Vec<Account>,
    /// IMAP port by account index; empty for the first node's plaintext port.
    imap_ports: Vec<u16>,
    tls: Option<Arc<ClientConfig>>,
    /// Declared after `server`, because only empty cgroups can be removed.
    cgroups: Option<CpuCgroups>,
}

impl System {
    /// Starts a server with its data in a new `folder`. Mailrook runs from `binary`, if given, and
    /// hashes a password for each of the `accounts`, which takes most of the time.
    pub fn start(
        kind: Kind,
        folder: &Path,
        accounts: usize,
        binary: Option<PathBuf>,
    ) -> io::Result<Self> {
        let is_baseline = binary.is_some();
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        fs::create_dir_all(folder)?;
        let peer = |mdbox, reuse| {
            let tls = false;
            Peer::start(folder, PeerOptions { mdbox, reuse, tls }).map(Box::new)
        };
        let server = match kind {
            Kind::Maildir => Server::Peer(peer(false, false)?),
            Kind::Mdbox => Server::Peer(peer(true, false)?),
            Kind::MaildirReused => Server::Peer(peer(false, true)?),
            Kind::MdboxReused => Server::Peer(peer(true, true)?),
            Kind::MdboxXapian => {
                let mut peer = peer(true, false)?;
                xapian::enable(&mut peer)?;
                Server::Peer(peer)
            }
            Kind::MdboxZstd => {
                let mut peer = peer(true, false)?;
                peer.use_zstd()?;
                Server::Peer(peer)
            }
            Kind::MdboxHibernating => {
                let mut peer = peer(true, false)?;
                peer.add_settings(HIBERNATION)?;
                Server::Peer(peer)
            }
            Kind::Mailrook | Kind::MailrookCluster | Kind::Baseline => {
                let options = NodeOptions {
                    data: Some(folder.to_owned()),
                    nodes: if kind == Kind::MailrookCluster { 3 } else { 1 },
                    accounts: accounts as u32,
                    binary,
                    ..NodeOptions::default()
                };
                let node = Node::start_with(options)?;
                if kind == Kind::MailrookCluster {
                    // Waits for a new cluster's leadership transfers, which would stall the load.
                    leaders::imap_ports(&node, Role::Leader)?;
                }
                Server::Mailrook(Box::new(node))
            }
        };
        let accounts = match &server {
            Server::Peer(peer) => peer.accounts().into_iter().take(accounts).collect(),
            Server::Mailrook(node) => node.info().accounts.clone(),
        };
        Ok(Self {
            kind,
            is_baseline,
            server,
            accounts,
            imap_ports: Vec::new(),
            tls: None,
            cgroups: None,
        })
    }

    /// Wraps a Mailrook that is running. Clients connect to its first node.
    pub(super) fn of_node(node: Node) -> Self {
        Self {
            kind: Kind::Mailrook,
            is_baseline: false,
            accounts: node.info().accounts.clone(),
            server: Server::Mailrook(Box::new(node)),
            imap_ports: Vec::new(),
            tls: None,
            cgroups: None,
        }
    }

    /// The peer, if it has a full-text index.
    pub(super) fn indexed_peer(&self) -> Option<&Peer> {
        match &self.server {
            Server::Peer(peer) if self.kind == Kind::MdboxXapian => Some(peer),
            _ => None,
        }
    }

    /// The node, if the server is Mailrook.
    pub(super) fn node(&mut self) -> io::Result<&mut Node> {
        match &mut self.server {
            Server::Peer(_) => Err(io::Error::other("the peer is not a Mailrook node")),
            Server::Mailrook(node) => Ok(node),
        }
    }

    /// The node, or `None` for a peer.
    pub(super) fn mailrook(&self) -> Option<&Node> {
        match &self.server {
            Server::Peer(_) => None,
            Server::Mailrook(node) => Some(node),
        }
    }

    /// Waits until Mailrook has indexed all mail. A peer indexes nothing in the background.
    pub(super) fn await_index(&self) -> io::Result<()> {
        self.mailrook().map_or(Ok(()), search_index::await_node)
    }

    /// Ports of the server.
    pub fn ports(&self) -> Ports {
        match &self.server {
            Server::Peer(peer) => peer.ports(),
            Server::Mailrook(node) => node.ports(),
        }
    }

    /// Account with this index; after the last one, they repeat.
    pub fn account(&self, index: usize) -> &Account {
        &self.accounts[index % self.accounts.len()]
    }

    /// Number of accounts.
    pub fn account_count(&self) -> usize {
        self.accounts.len()
    }

    /// Logs in to IMAP as the account with this index.
    pub fn imap(&self, index: usize) -> io::Result<Imap> {
        let (Account { user, password }, port) = (self.account(index), self.imap_port(index));
        match &self.tls {
            Some(tls) => Imap::login_tls_from(Ipv4Addr::LOCALHOST, port, tls, user, password),
            None => Imap::login(port, user, password),
        }
    }

    /// Port that [`System::imap`] uses for an account.
    pub(super) fn imap_port(&self, index: usize) -> u16 {
        let chosen = self.imap_ports.get(index % self.accounts.len());
        chosen.copied().unwrap_or(self.ports().imap)
    }

    /// Runs `load` with each IMAP session at a node in this role, if the server is a cluster.
    pub(super) fn at_role<T>(
        &mut self,
        role: Role,
        load: impl FnOnce(&Self) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.kind != Kind::MailrookCluster {
            return load(self);
        }
        self.imap_ports = leaders::imap_ports(self.node()?, role)?;
        let result = load(self)?;
        if std::mem::take(&mut self.imap_ports) != leaders::imap_ports(self.node()?, role)? {
            return Err(io::Error::new(
                io::ErrorKind::Interrupted,
                "a leader changed during the measurement",
            ));
        }
        Ok(result)
    }

    /// Restarts the server. From then on, [`System::imap`] uses TLS without session resumption.
    pub(super) fn restart_with_tls(&mut self) -> io::Result<()> {
        let (port, ca) = match &mut self.server {
            Server::Peer(peer) => {
                let (port, etc) = (free_ports(1)?[0], peer.mail_folder().with_file_name("etc"));
                certificates(&etc)?;
                peer.add_settings(&format!(
                    "ssl = yes\nssl_cert = <{0}/cert.pem\nssl_key = <{0}/key.pem\n\
                     service imap-login {{\n inet_listener imaps {{\n port = {port}\n }}\n}}\n",
                    etc.display()
                ))?;
                (port, etc.join("ca.pem"))
            }
            Server::Mailrook(node) => {
                node.stop()?;
                node.restart()?;
                (node.ports().imaps, node.info().ca.clone())
            }
        };
        let mut tls = tls_config(&ca)?;
        Arc::make_mut(&mut tls).resumption = Resumption::disabled();
        (self.imap_ports, self.tls) = (vec![port; self.accounts.len()], Some(tls));
        Ok(())
    }

    /// Restarts Mailrook, for the last time, with another line in `[store]`. A peer is unaffected.
    pub(super) fn restart_with_store_setting(&mut self, line: &str) -> io::Result<()> {
        let Server::Mailrook(node) = &mut self.server else {
            return Ok(());
        };
        for path in &node.info().config {
            let config = fs::read_to_string(path)?;
            let (head, rest) = config.split_once("[store]\n").unwrap_or((&config, ""));
            fs::write(path, format!("{head}[store]\n{line}\n{rest}"))?;
        }
        node.restart_with("")
    }

    /// Makes this the active Sieve script of every account.
    pub fn set_scripts(&mut self, script: &str) -> io::Result<()> {
        let node = match &mut self.server {
            Server::Peer(peer) => return peer.set_scripts(script),
            Server::Mailrook(node) => node,
        };
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, script)?;
        let path = file.path().to_string_lossy();
        for account in &self.accounts {
            let put = ["sieve", "put", "--account", &account.user, "rules", &path, "--activate"];
            let output = node.command(&put)?;
            if !output.status.success() {
                return Err(io::Error::other(format!("{put:?}: {output:?}")));
            }
        }
        Ok(())
    }

    /// Processes of the server.
    pub fn processes(&self) -> ProcessTree {
        match &self.server {
            Server::Peer(peer) => peer.processes(),
            Server::Mailrook(node) => node.processes(),
        }
    }

    /// Limits each node, or all processes of the peer together, to a percentage of a core. The
    /// limit lasts until a restart.
    pub(super) fn limit_cpu(&mut self, percent: u32) -> io::Result<()> {
        let servers = match &self.server {
            Server::Peer(peer) => vec![peer.processes()],
            Server::Mailrook(node) => {
                node.info().nodes.iter().map(|node| ProcessTree::new(vec![node.pid])).collect()
            }
        };
        let cgroups = self.cgroups.insert(CpuCgroups::new(servers.len(), percent)?);
        servers.iter().enumerate().try_for_each(|(index, server)| cgroups.adopt(index, server))
    }

    /// Stops the server gracefully if it runs, and starts it again on the same data.
    pub fn restart(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.restart(),
            Server::Mailrook(node) => {
                if node.is_running() {
                    node.stop()?;
                }
                node.restart()?;
                search_index::await_node(node)
            }
        }
    }

    /// Restarts the server so that `control` injects faults into the processes that serve IMAP.
    pub(super) fn restart_with_shim(&mut self, control: &Control) -> io::Result<()> {
        let [library, file, allocator] =
            control.environment().map(|(name, value)| format!("{name}={value}"));
        let wrapper = ["/usr/bin/env".to_owned(), library, file, allocator];
        match &mut self.server {
            Server::Peer(peer) => peer.add_settings(&format!(
                "service imap {{\n executable = {} /usr/lib/dovecot/imap\n}}\n",
                wrapper.join(" ")
            )),
            Server::Mailrook(node) => {
                if node.is_running() {
                    node.stop()?;
                }
                node.restart_under(&wrapper.map(Into::into))
            }
        }
    }

    /// Stops the server gracefully.
    pub fn stop(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.stop(),
            Server::Mailrook(node) => match node.stop()? {
                status if status.success() => Ok(()),
                status => Err(io::Error::other(format!("unclean shutdown: {status}"))),
            },
        }
    }

    /// Kills the server with SIGKILL.
    pub(super) fn kill9(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.kill9(),
            Server::Mailrook(node) => node.kill9(),
        }
    }

    /// Folder of the stored mail.
    pub fn mail_folder(&self) -> PathBuf {
        match &self.server {
            Server::Peer(peer) => peer.mail_folder(),
            Server::Mailrook(node) => node.data().to_owned(),
        }
    }
}
