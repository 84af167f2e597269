//! The server under load, and the roles of its users.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::client::{Imap, set_patience, wire_error};
use crate::harness::{Account, Node, Ports, wait_until};

/// The server that all clients connect to: one node, as they compete for its memory, or the peer.
#[derive(Debug, Clone)]
pub struct Site {
    /// Ports at the loopback address.
    pub ports: Ports,
    /// CA of the HTTPS port, if the server has JMAP.
    pub ca: Option<PathBuf>,
    /// Source address of the quiet users' incoming mail. The loads come from 127.0.0.1.
    pub quiet_sender: Ipv4Addr,
    /// Timeout of a command, and of a load's retries.
    pub timeout: Duration,
}

impl Site {
    /// A loopback address outside the network of the loads.
    pub const OTHER_NETWORK: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

    /// The first node of `mailrook dev`.
    pub fn of(node: &Node, timeout: Duration) -> Self {
        Self {
            ports: node.ports(),
            ca: Some(node.info().ca.clone()),
            quiet_sender: Self::OTHER_NETWORK,
            timeout,
        }
    }

    /// Logs in to IMAP.
    pub fn imap(&self, account: &Account) -> io::Result<Imap> {
        set_patience(self.timeout);
        Imap::login(self.ports.imap, &account.user, &account.password)
    }

    /// Logs in, and waits until a write succeeds. Commands that were in the log before it have then
    /// taken effect, whatever their answers were.
    pub fn settled_imap(&self, account: &Account) -> io::Result<Imap> {
        let mut session = Err(io::Error::other("no login was tried"));
        let _ = wait_until(self.timeout, "a write", || {
            session = self.imap(account).and_then(|mut imap| {
                imap.ok(&format!("CREATE Barrier{}", rand::random::<u64>()))?;
                Ok(imap)
            });
            !matches!(&session, Err(error) if error.kind() != io::ErrorKind::ConnectionRefused)
        });
        session
    }
}

/// Accounts by their role.
#[derive(Debug, Clone)]
pub struct Users {
    /// Users who cause load, each on a different shard. There is at least one.
    pub busy: Vec<Account>,
    /// A quiet user on the first busy user's shard, and one on a shard without busy users.
    pub quiet: [Account; 2],
}

impl Users {
    /// Assigns the roles by the shards in `listed`, the output of `mailrook account list --json`.
    pub fn by_shard(accounts: &[Account], listed: &Value) -> io::Result<Self> {
        let mut shards: BTreeMap<Option<u64>, Vec<Account>> = BTreeMap::new();
        for row in listed.as_array().into_iter().flatten() {
            if let Some(account) = accounts.iter().find(|account| row["user"] == account.user) {
                let shard = shards.entry(row["shard"].as_u64()).or_default();
                shard.push(account.clone());
            }
        }
        let mut shards: Vec<_> = shards.into_values().collect();
        shards.sort_by_key(|accounts| accounts.len() < 2);
        match (shards.pop(), shards.first().and_then(|first| first.get(1))) {
            (Some(other), Some(neighbour)) => Ok(Self {
                busy: shards.iter().map(|shard| shard[0].clone()).collect(),
                quiet: [neighbour.clone(), other[0].clone()],
            }),
            _ => Err(io::Error::other(format!(
                "expected two accounts on one shard, and one on another: {listed}"
            ))),
        }
    }
}

/// A number from STATUS, such as `MESSAGES`.
pub fn status_item(imap: &mut Imap, mailbox: &str, item: &str) -> io::Result<usize> {
    let reply = imap.ok(&format!("STATUS {mailbox} ({item})"))?;
    let number = reply.status_item(item).map(|number| number as usize);
    number.ok_or_else(|| wire_error(format!("no {item} in {:?}", reply.lines())))
}
