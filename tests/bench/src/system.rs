//! A server under load: Mailrook or a peer, with its ports, accounts, processes and data folder.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mailrook_tests::client::Imap;
use mailrook_tests::cluster::Control;
use mailrook_tests::harness::{Account, Node, NodeOptions, Ports, ProcessTree};
use mailrook_tests::peer::{Peer, PeerOptions};

use super::xapian;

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
    server: Server,
    accounts: Vec<Account>,
}

impl System {
    /// Starts a server with 100 accounts and its data in a new `folder`.
    pub fn start(kind: Kind, folder: &Path) -> io::Result<Self> {
        Self::start_binary(kind, folder, None)
    }

    /// Like [`System::start`]; Mailrook runs from `binary`, if given.
    pub fn start_binary(kind: Kind, folder: &Path, binary: Option<PathBuf>) -> io::Result<Self> {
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
            Kind::Mailrook | Kind::MailrookCluster | Kind::Baseline => {
                let options = NodeOptions {
                    data: Some(folder.to_owned()),
                    nodes: if kind == Kind::MailrookCluster { 3 } else { 1 },
                    binary,
                    ..NodeOptions::default()
                };
                Server::Mailrook(Box::new(Node::start_with(options)?))
            }
        };
        let accounts = match &server {
            Server::Peer(peer) => peer.accounts(),
            Server::Mailrook(node) => node.info().accounts.clone(),
        };
        Ok(Self {
            kind,
            server,
            accounts,
        })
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
        let account = self.account(index);
        Imap::login(self.ports().imap, &account.user, &account.password)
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
            let put = ["sieve", "put", &account.user, "rules", &path, "--activate"];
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

    /// Stops the server gracefully and starts it again on the same data.
    pub fn restart(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.restart(),
            Server::Mailrook(node) => {
                node.stop()?;
                node.restart()
            }
        }
    }

    /// Restarts the server so that `control` injects faults into the processes that serve IMAP.
    pub(super) fn restart_with_shim(&mut self, control: &Control) -> io::Result<()> {
        let [library, file] = control
            .environment()
            .map(|(name, value)| format!("{name}={value}"));
        let wrapper = ["/usr/bin/env".to_owned(), library, file];
        match &mut self.server {
            Server::Peer(peer) => peer.add_settings(&format!(
                "service imap {{\n executable = {} /usr/lib/dovecot/imap\n}}\n",
                wrapper.join(" ")
            )),
            Server::Mailrook(node) => {
                node.stop()?;
                node.restart_under(&wrapper.map(Into::into))
            }
        }
    }

    /// Stops the server gracefully.
    pub fn stop(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.stop(),
            Server::Mailrook(node) => node.stop().map(drop),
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

/// Size of a folder on the disk in bytes: allocated blocks, not lengths. Files that vanish
/// meanwhile count as empty.
pub fn disk_bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else {
        return 0;
    };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(data) if data.is_dir() => data.blocks() * 512 + disk_bytes(&entry.path()),
            // `st_blocks` counts units of 512 bytes (stat(2)); each name of a file with two names
            // counts half.
            Ok(data) => data.blocks() * 512 / data.nlink().max(1),
            Err(_) => 0,
        })
        .sum()
}
