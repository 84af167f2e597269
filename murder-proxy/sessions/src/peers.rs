//! JSON requests between nodes about sessions and TLS ticket keys. Older versions ignore unknown
//! fields and refuse unknown requests, so changes must be additive.

use futures::future::BoxFuture;
use mailrook_admin_types::{SessionDetail, SessionInfo};
use mailrook_transport::PeerCallError;
use mailrook_types::{AccountId, NodeId, calls};
use serde::{Deserialize, Serialize};

use crate::{SessionFilter, SessionTarget, ticket_keys::ExportedTicketKeys};

/// Request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum PeerQuestion {
    /// Lists a page of the node's sessions.
    List {
        /// Sessions to list.
        filter: SessionFilter,
        /// Last session of the previous page.
        behind: Option<String>,
        /// Maximum number of sessions in the response.
        limit: usize,
    },
    /// Shows one of the node's sessions.
    Show {
        /// ID of the session on that node.
        id: String,
    },
    /// Closes some of the node's sessions.
    End {
        /// Sessions to close.
        whom: SessionTarget,
        /// Account of the user, if known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        account: Option<AccountId>,
        /// If set, closes only sessions that logged in with the named password.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        password: Option<String>,
        /// Reason sent to the clients.
        reason: String,
    },
    /// Lists the request load per account on the node.
    Load,
    /// Exchanges the keys of TLS session tickets.
    TicketKeys {
        /// Keys of the requesting node.
        keys: ExportedTicketKeys,
    },
}

/// Response to a [`PeerQuestion`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", content = "value", rename_all = "kebab-case")]
pub enum PeerAnswer {
    /// Sessions, ordered by age.
    List(Vec<SessionInfo>),
    /// The session; `None` if the node has no such session.
    Show(Option<Box<SessionDetail>>),
    /// Sessions that are being closed.
    Ended {
        /// Number of sessions.
        count: u64,
        /// Session IDs, at most one page.
        ids: Vec<String>,
    },
    /// A bounded list of accounts with their requests per hour.
    Load(Vec<(u64, u64)>),
    /// Keys of TLS session tickets.
    TicketKeys(ExportedTicketKeys),
}

/// Typed call for each [`PeerQuestion`], which documents the arguments.
pub mod peer_question {
    use super::*;

    calls! {
        PeerQuestion => PeerAnswer;

        /// Lists a page of the node's sessions.
        pub fn list(filter: SessionFilter, behind: Option<String>, limit: usize) -> Vec<SessionInfo> {
            PeerQuestion::List { filter, behind, limit };
            PeerAnswer::List(sessions) => sessions,
        }

        /// Shows a session; `None` if the node has no such session.
        pub fn show(id: String) -> Option<Box<SessionDetail>> {
            PeerQuestion::Show { id };
            PeerAnswer::Show(detail) => detail,
        }

        /// Closes sessions, and returns their number and at most one page of their IDs.
        pub fn end(
            whom: SessionTarget,
            account: Option<AccountId>,
            password: Option<String>,
            reason: String,
        ) -> (u64, Vec<String>) {
            PeerQuestion::End { whom, account, password, reason };
            PeerAnswer::Ended { count, ids } => (count, ids),
        }

        /// Lists accounts with their requests per hour.
        pub fn load() -> Vec<(u64, u64)> {
            PeerQuestion::Load;
            PeerAnswer::Load(loads) => loads,
        }

        /// Sends this node's TLS ticket keys, and returns the other node's.
        pub fn ticket_keys(keys: ExportedTicketKeys) -> ExportedTicketKeys {
            PeerQuestion::TicketKeys { keys };
            PeerAnswer::TicketKeys(keys) => keys,
        }
    }
}

/// Access to the other nodes.
pub trait PeerNodes: Send + Sync + 'static {
    /// IDs and names of the other nodes.
    fn others(&self) -> Vec<(NodeId, String)>;
    /// Sends a request to a node, with a timeout.
    fn ask(
        &self,
        node: NodeId,
        ask: &PeerQuestion,
    ) -> BoxFuture<'static, Result<PeerAnswer, PeerCallError>>;
}
