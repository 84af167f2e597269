//! Server that all conversation tests of a test binary share. Each test has its own accounts.
//!
//! With `MAILROOK_WIRE_PEER=dovecot`, Debian's Postfix and Dovecot take its place: an independent
//! server proves the conversations before they test Mailrook. Comments in the tests name the
//! permitted differences.

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Account, Node, Ports, ProcessTree};
use crate::client::Imap;
use crate::peer::{Peer, PeerOptions, install};
use crate::script::Script;

enum Server {
    Node(Box<Node>),
    Peer(Box<Peer>, tempfile::TempDir),
}

/// A shared server.
pub struct Shared {
    server: Server,
    next: AtomicUsize,
}

/// An account for one test on the shared server.
#[derive(Clone)]
pub struct Fixture {
    /// The shared server.
    pub server: &'static Shared,
    /// The account.
    pub account: Account,
}

impl Shared {
    /// Returns the server, which the first caller starts.
    ///
    /// # Panics
    /// If it does not start, as no test can continue.
    pub fn get() -> &'static Self {
        static SERVER: OnceLock<Shared> = OnceLock::new();
        SERVER.get_or_init(|| {
            Self::start().unwrap_or_else(|e| panic!("the server under test did not start: {e}"))
        })
    }

    fn start() -> io::Result<Self> {
        let server = if std::env::var_os("MAILROOK_WIRE_PEER").is_some() {
            install()?;
            let folder = tempfile::Builder::new().prefix("mailrook-wire-").tempdir()?;
            std::fs::set_permissions(
                folder.path(),
                std::os::unix::fs::PermissionsExt::from_mode(0o755),
            )?;
            let options = PeerOptions { tls: true, ..PeerOptions::default() };
            let peer = Peer::start(&folder.path().join("peer"), options)?;
            Server::Peer(Box::new(peer), folder)
        } else {
            Server::Node(Box::new(Node::start(1)?))
        };
        Ok(Self { server, next: AtomicUsize::new(0) })
    }

    /// True if this is the peer and not Mailrook.
    pub fn is_peer(&self) -> bool {
        matches!(self.server, Server::Peer(..))
    }

    /// Ports of the server.
    pub fn ports(&self) -> Ports {
        match &self.server {
            Server::Node(node) => node.ports(),
            Server::Peer(peer, _) => peer.ports(),
        }
    }

    /// Certificate that clients must trust.
    pub fn ca(&self) -> PathBuf {
        match &self.server {
            Server::Node(node) => node.info().ca.clone(),
            Server::Peer(_, folder) => folder.path().join("peer/etc/ca.pem"),
        }
    }

    /// Processes of the server.
    pub fn processes(&self) -> ProcessTree {
        match &self.server {
            Server::Node(node) => node.processes(),
            Server::Peer(peer, _) => peer.processes(),
        }
    }

    /// The node; `None` for the peer.
    pub fn node(&self) -> Option<&Node> {
        match &self.server {
            Server::Node(node) => Some(node),
            Server::Peer(..) => None,
        }
    }

    /// Returns an account that no other test has.
    ///
    /// # Panics
    /// If the account cannot be added.
    pub fn fixture(&'static self) -> Fixture {
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        let account = match &self.server {
            Server::Node(node) if index == 0 => Ok(node.account(0).clone()),
            // On demand, as each password takes a hash, and most suites need few accounts.
            Server::Node(node) => node.add_account(&format!("user{}", index + 1)),
            Server::Peer(peer, _) => {
                let accounts = peer.accounts();
                Ok(accounts[index % accounts.len()].clone())
            }
        };
        Fixture {
            server: self,
            account: account.unwrap_or_else(|e| panic!("cannot add an account: {e}")),
        }
    }
}

impl Fixture {
    /// Logs in to IMAP.
    pub fn client(&self) -> io::Result<Imap> {
        Imap::login(self.server.ports().imap, &self.account.user, &self.account.password)
    }

    /// Fills INBOX with `count` messages; see [`mail`].
    pub fn fill(&self, count: usize) -> io::Result<()> {
        let mut imap = self.client()?;
        for number in 1..=count {
            imap.append("INBOX", "", mail(number).as_bytes())?;
        }
        imap.logout()
    }

    /// Defines this account's name, password and SASL responses in a script.
    pub fn named(&self, script: Script) -> Script {
        use base64::Engine as _;
        use base64::engine::general_purpose::STANDARD as BASE64;
        let Account { user, password } = &self.account;
        script
            .ca(self.server.ca())
            .with("user", user)
            .with("pass", password)
            .with("plain", BASE64.encode(format!("\0{user}\0{password}")))
            .with("wrong", BASE64.encode(format!("\0{user}\0not-the-password")))
            .with("user64", BASE64.encode(user))
            .with("pass64", BASE64.encode(password))
            .with("domain", user.split_once('@').map_or("", |(_, d)| d))
            .with("mail1", mail(1))
            .with("size1", mail(1).len().to_string())
            .with("mail2", mail(2))
            .with("size2", mail(2).len().to_string())
    }

    /// Begins a conversation in IMAP, before the greeting.
    pub fn imap(&self) -> Script {
        self.named(Script::imap(self.server.ports().imap))
    }

    /// Begins a conversation in IMAP with a login on connection 1 (tag `l`).
    pub fn imap_in(&self) -> Script {
        let mut script = self.imap();
        script.play("S: * OK ...\nC: l LOGIN <<user>> <<pass>>\nS~ l OK ...");
        script
    }
}

/// Message with this number: 7-bit text with the headers that a client lists.
pub fn mail(number: usize) -> String {
    format!(
        "Date: Mon, 7 Feb 1994 21:52:25 -0800\r\nFrom: Fred Foobar <foobar@blurdybloop.example>\r\nSubject: message {number}\r\n\
         To: mooch@owatagu.example\r\nMessage-Id: <m{number}@blurdybloop.example>\r\n\r\nThis is text number {number}.\r\n"
    )
}
