//! Roles of a node.

use serde::Serialize;

/// Role of a node. It may have several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Receives mail: SMTP, submission, LMTP.
    Front,
    /// Serves mail clients: IMAP, POP3, ManageSieve.
    Proxy,
    /// Holds shard replicas.
    Store,
}

impl NodeRole {
    /// All roles, in the order in which they are shown.
    pub const ALL: [NodeRole; 3] = [NodeRole::Front, NodeRole::Proxy, NodeRole::Store];

    /// Name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            NodeRole::Front => "front",
            NodeRole::Proxy => "proxy",
            NodeRole::Store => "store",
        }
    }

    /// Returns the role that provides a service, or `None` if every node does.
    pub fn for_service(service: &str) -> Option<NodeRole> {
        match service {
            "smtp" | "submission" | "submissions" | "lmtp" => Some(NodeRole::Front),
            "imap" | "imaps" | "pop3" | "pop3s" | "managesieve" => Some(NodeRole::Proxy),
            _ => None,
        }
    }
}
