//! Sessions of this node.

use std::sync::Arc;

use mailrook_admin_types::{SessionDetail, SessionInfo, SessionStall};
use mailrook_auth::REVOKED_SESSION_TIMEOUT;
use mailrook_net::{
    SessionEndMessage, SessionEntry, SessionId, SessionRegistry, StalledCommand, TicketKeys,
};
use mailrook_types::{AccountId, NodeId, ShardId, Timestamp};

use crate::{
    PeerAnswer, PeerQuestion, SESSION_PAGE, SessionFilter, SessionTarget,
    ticket_keys::ExportedTicketKeys,
};

/// Cached cluster state. It makes no requests, so sessions can be listed even when the cluster is
/// down.
pub trait ClusterHints: Send + Sync + 'static {
    /// Name of a node.
    fn name(&self, node: NodeId) -> String;
    /// Shard of an account, and its leader.
    fn place(&self, account: AccountId) -> Option<(ShardId, Option<NodeId>)>;
    /// Requests per hour through this node, by account. Idle accounts are omitted.
    fn loads(&self) -> Vec<(AccountId, u64)>;
}

/// Sessions of this node.
pub struct LocalSessions {
    /// Name of this node.
    pub node: String,
    /// Registry of the sessions.
    pub registry: Arc<SessionRegistry>,
    /// Cached cluster state.
    pub heard: Arc<dyn ClusterHints>,
    /// Keys of the TLS session tickets; `None` without a certificate.
    pub ticket_keys: Option<TicketKeys>,
}

impl LocalSessions {
    /// Handles a request from an administrator or another node.
    ///
    /// # Errors
    /// Fails if the request is invalid.
    pub fn answer(&self, ask: PeerQuestion) -> Result<PeerAnswer, String> {
        Ok(match ask {
            PeerQuestion::List { filter, behind, limit } => {
                PeerAnswer::List(self.list(&filter, behind.as_deref(), limit)?)
            }
            PeerQuestion::Show { id } => PeerAnswer::Show(self.show(session_id(&id)?)),
            PeerQuestion::End { whom, account, password, reason } => {
                let reason =
                    SessionEndMessage::parse(&reason).map_err(|error| error.to_string())?;
                let (count, ids) = self.end(&whom, account, password.as_deref(), &reason)?;
                PeerAnswer::Ended { count, ids }
            }
            PeerQuestion::Load => {
                let loads = self.heard.loads().into_iter();
                PeerAnswer::Load(loads.map(|(account, load)| (account.0, load)).collect())
            }
            PeerQuestion::TicketKeys { keys } => {
                let own = self.ticket_keys.as_ref().ok_or("this node has no TLS certificate")?;
                keys.import_into(own)?;
                PeerAnswer::TicketKeys(ExportedTicketKeys::of(own))
            }
        })
    }

    fn list(
        &self,
        filter: &SessionFilter,
        behind: Option<&str>,
        limit: usize,
    ) -> Result<Vec<SessionInfo>, String> {
        let behind = behind.map(session_id).transpose()?;
        let wanted = |entry: &SessionEntry| takes(filter, entry);
        let limit = limit.min(SESSION_PAGE);
        let page = self.registry.list_page(behind, limit, wanted);
        Ok(page.into_iter().map(|entry| self.info(entry)).collect())
    }

    fn show(&self, id: SessionId) -> Option<Box<SessionDetail>> {
        let (entry, story) = self.registry.get_with_stalls(id)?;
        let stalls = story.iter().map(|resumed| self.stall(resumed)).collect();
        let session = self.info(entry);
        Some(Box::new(SessionDetail { session, stalls }))
    }

    fn end(
        &self,
        whom: &SessionTarget,
        account: Option<AccountId>,
        password: Option<&str>,
        reason: &SessionEndMessage,
    ) -> Result<(u64, Vec<String>), String> {
        let ended = match whom {
            SessionTarget::Session(id) => {
                let id = session_id(id)?;
                self.registry.end_sessions(reason, |entry| entry.id == id)
            }
            SessionTarget::User(user) => {
                let filter =
                    SessionFilter { user: Some(user.clone()), account, ..SessionFilter::default() };
                let of_password = |entry: &SessionEntry| {
                    password.is_none_or(|name| entry.password.as_deref() == Some(name))
                };
                self.registry.end_sessions_within(REVOKED_SESSION_TIMEOUT, reason, |entry| {
                    takes(&filter, entry) && of_password(entry)
                })
            }
        };
        for entry in &ended {
            self.log_end(entry, whom, password, reason);
        }
        let ids = ended.iter().take(SESSION_PAGE);
        let ids = ids.map(|entry| self.full_id(entry.id)).collect();
        Ok((ended.len() as u64, ids))
    }

    /// Logs each closed session, so that the log shows which users a command disconnected.
    fn log_end(
        &self,
        entry: &SessionEntry,
        whom: &SessionTarget,
        password: Option<&str>,
        reason: &SessionEndMessage,
    ) {
        let asked = match (whom, password) {
            (SessionTarget::Session(_), _) => "by its id".to_owned(),
            (SessionTarget::User(user), Some(password)) => {
                format!("by its password, {password:?} of {user}")
            }
            (SessionTarget::User(user), None) => format!("by its user, {user}"),
        };
        tracing::info!(
            session = self.full_id(entry.id),
            user = entry.user.as_deref().unwrap_or("-"),
            protocol = entry.protocol,
            command = "session kill",
            asked,
            %reason,
            "session ended by an admin"
        );
    }

    fn full_id(&self, id: SessionId) -> String {
        format!("{}-{id}", self.node)
    }

    fn info(&self, entry: SessionEntry) -> SessionInfo {
        let place = entry.account.and_then(|account| self.heard.place(account));
        let since = entry.started_at.duration_since(std::time::UNIX_EPOCH);
        let since_ms = since.unwrap_or_default().as_millis();
        SessionInfo {
            id: self.full_id(entry.id),
            node: self.node.clone(),
            service: entry.protocol.to_owned(),
            peer: entry.peer.to_string(),
            originating_ip: entry.originating_ip.map(|ip| ip.to_string()),
            tls: entry.tls,
            user: entry.user,
            since: Timestamp(i64::try_from(since_ms).unwrap_or(i64::MAX)).rfc3339(),
            backend: entry.backend,
            mailbox: entry.mailbox,
            command: entry.command.map(str::to_owned),
            lasting_ms: u64::try_from(entry.command_duration.as_millis()).unwrap_or(u64::MAX),
            shard: place.map(|(shard, _)| shard.0),
            leader: place.and_then(|(_, leader)| Some(self.heard.name(leader?))),
            received_bytes: entry.received,
            sent_bytes: entry.sent,
            resumed: entry.stalled_commands,
            replayed: entry.retried_calls,
            ended: entry.end_message.map(|reason| reason.as_str().to_owned()),
        }
    }

    fn stall(&self, resumed: &StalledCommand) -> SessionStall {
        let name = |node: NodeId| self.heard.name(node);
        SessionStall {
            at: resumed.at.rfc3339(),
            command: resumed.command.map(str::to_owned),
            cause: resumed.cause.name().to_owned(),
            shard: resumed.shard.0,
            leader_before: resumed.leader_before.map(name),
            leader_after: resumed.leader_after.map(name),
            stalled_ms: u64::try_from(resumed.duration.as_millis()).unwrap_or(u64::MAX),
            replays: resumed.retries,
            outcome: outcome(resumed).to_owned(),
        }
    }
}

fn takes(filter: &SessionFilter, entry: &SessionEntry) -> bool {
    filter.takes(entry.protocol, entry.user.as_deref(), entry.account)
}

/// Short label for the outcome of a stalled command.
pub fn outcome(resumed: &StalledCommand) -> &'static str {
    match resumed.is_answered {
        true => "done",
        false => "given up",
    }
}

fn session_id(text: &str) -> Result<SessionId, String> {
    text.parse().map_err(|()| format!("{text:?} is not a session ID; see `mailrook session list`"))
}
