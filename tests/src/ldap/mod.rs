//! LDAP servers from Debian's packages, and a count of what a sync from them writes.
//!
//! [`Slapd`] is OpenLDAP, and [`Samba`] an Active Directory domain controller. Each has a temporary
//! folder and its own CA, and listens on loopback only. [`LdapTools`] changes their entries.

mod samba;
mod slapd;
mod tools;

use std::io;

pub use samba::Samba;
pub use slapd::{Slapd, SlapdOptions};
pub use tools::LdapTools;

use crate::harness::Node;

/// Entries that were ever appended to the Raft logs of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftWrites {
    /// Entries of the meta group, which stores the directory.
    pub directory: u64,
    /// Entries of all shards.
    pub shards: u64,
}

impl RaftWrites {
    /// Reads the last log indexes of the first node.
    pub fn of(node: &Node) -> io::Result<Self> {
        let status = node.json_at(0, &["status"])?;
        let unexpected = || io::Error::other(format!("no log indexes in {status}"));
        let mut writes = Self::default();
        for group in status["node"]["groups"].as_array().ok_or_else(unexpected)? {
            let index = group["last_index"].as_u64().ok_or_else(unexpected)?;
            match group["shard"].as_u64() {
                Some(0) => writes.directory = index,
                _ => writes.shards += index,
            }
        }
        match writes.directory {
            0 => Err(unexpected()),
            _ => Ok(writes),
        }
    }
}
