//! A server under load: Mailrook or a peer, with its ports, accounts, processes and data folder.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::peer::{Peer, PeerOptions};
use crate::client::Imap;
use crate::harness::{Account, Node, NodeOptions, Ports, ProcessTree};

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
    /// `mailrook dev`.
    Mailrook,
    /// `mailrook dev --nodes 3`: three processes on this machine, three replicas of everything;
    /// clients connect to one of them.
    MailrookCluster,
}

impl Kind {
    /// Name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Maildir => "maildir",
            Self::Mdbox => "mdbox",
            Self::MaildirReused => "maildir, processes reused",
            Self::MdboxReused => "mdbox, processes reused",
            Self::Mailrook => "Mailrook",
            Self::MailrookCluster => "Mailrook, three nodes",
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
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        fs::create_dir_all(folder)?;
        let peer = |mdbox, reuse| -> io::Result<_> {
            let tls = false;
            Ok(Server::Peer(Box::new(Peer::start(
                folder,
                PeerOptions { mdbox, reuse, tls },
            )?)))
        };
        let server = match kind {
            Kind::Maildir => peer(false, false)?,
            Kind::Mdbox => peer(true, false)?,
            Kind::MaildirReused => peer(false, true)?,
            Kind::MdboxReused => peer(true, true)?,
            Kind::Mailrook | Kind::MailrookCluster => {
                let options = NodeOptions {
                    data: Some(folder.to_owned()),
                    nodes: if kind == Kind::Mailrook { 1 } else { 3 },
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

    /// Starts the peer for tests: maildir, with TLS.
    pub fn start_peer_for_tests(folder: &Path) -> io::Result<Self> {
        let peer = Peer::start(
            folder,
            PeerOptions {
                mdbox: false,
                reuse: false,
                tls: true,
            },
        )?;
        let accounts = peer.accounts();
        Ok(Self {
            kind: Kind::Maildir,
            server: Server::Peer(Box::new(peer)),
            accounts,
        })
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

    /// Kills its processes.
    pub fn kill9(&mut self) -> io::Result<()> {
        match &mut self.server {
            Server::Peer(peer) => peer.kill9(),
            Server::Mailrook(node) => node.kill9(),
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
