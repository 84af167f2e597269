//! Sessions of all nodes, collected by the node that receives the admin request.
//!
//! Listing does not need the account directory, so it works while shards are unavailable.
//! Pagination bounds the amount of data, and [`GATHER_MAX`] the time; unresponsive nodes are
//! reported.

mod network;

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_admin_api::{SessionDetail, SessionPage, SessionsEnded, UnreachedNode};
use mailrook_admin_host::{AccountLoads, AdminError, SessionHost};
use mailrook_admin_server::find_node;
use mailrook_control::PeerCallError;
use mailrook_net::{SessionEndMessage, SessionId};
use mailrook_types::{AccountId, Address, Call, NodeId};
use murder_proxy_sessions::{
    LocalSessions, PeerAnswer, PeerNodes, PeerQuestion, SESSION_PAGE, SessionFilter, SessionTarget,
    peer_question,
};
use tokio::time::Instant;

pub use network::{NetworkPeers, ShardLeaderHints};

/// Overall timeout for one page, regardless of how many nodes are unresponsive.
const GATHER_MAX: Duration = Duration::from_secs(10);

/// Sessions of all nodes.
pub struct ClusterSessions {
    /// Sessions of this node.
    pub here: Arc<LocalSessions>,
    /// Other nodes; `None` on a standalone node.
    pub peers: Option<Arc<dyn PeerNodes>>,
}

/// A node that can be queried for sessions.
struct SessionNode {
    /// ID of the node; `None` for the local node.
    id: Option<NodeId>,
    name: String,
}

impl SessionNode {
    fn is_called(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    fn unreached(&self, why: &PeerCallError) -> UnreachedNode {
        UnreachedNode { node: self.name.clone(), why: why.to_string() }
    }
}

impl ClusterSessions {
    /// Returns all nodes, sorted by name.
    fn members(&self) -> Vec<SessionNode> {
        let others = self.peers.as_ref().map(|peers| peers.others());
        let others =
            others.into_iter().flatten().map(|(id, name)| SessionNode { id: Some(id), name });
        let own = SessionNode { id: None, name: self.here.node.clone() };
        let mut members: Vec<SessionNode> = others.chain([own]).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }

    fn member(&self, name: &str) -> Result<SessionNode, AdminError> {
        find_node(self.members(), |member| &member.name, name)
    }

    async fn ask<T>(
        &self,
        member: &SessionNode,
        call: &Call<PeerQuestion, PeerAnswer, T>,
    ) -> Result<T, PeerCallError> {
        let answer = match (member.id, &self.peers) {
            (Some(id), Some(peers)) => peers.ask(id, &call.request).await,
            _ => self.here.answer(call.request.clone()).map_err(PeerCallError::Refused),
        };
        Ok(call.decoder.decode(answer?)?)
    }

    async fn gather(
        &self,
        filter: SessionFilter,
        node: Option<String>,
        after: Option<String>,
    ) -> Result<SessionPage, AdminError> {
        let after = after.as_deref().map(split).transpose()?;
        let mut members = match node {
            Some(name) => vec![self.member(&name)?],
            None => self.members(),
        };
        // The page starts after the last session of the previous page; nodes are queried in name
        // order.
        if let Some((last, _)) = after {
            members.retain(|member| member.name.as_str() >= last);
        }
        let end = Instant::now() + GATHER_MAX;
        let mut page = SessionPage::default();
        for member in &members {
            let room = SESSION_PAGE - page.sessions.len();
            if room == 0 {
                break;
            }
            let behind = after.filter(|(last, _)| member.is_called(last));
            let behind = behind.map(|(_, id)| id.to_owned());
            let ask = peer_question::list(filter.clone(), behind, room);
            let answer = tokio::time::timeout_at(end, self.ask(member, &ask)).await;
            match answer {
                Ok(Ok(mut sessions)) => {
                    sessions.truncate(room);
                    page.sessions.extend(sessions);
                }
                Ok(Err(why)) => page.unreached.push(member.unreached(&why)),
                Err(_elapsed) => {
                    let why = PeerCallError::Unreachable(
                        "timed out while waiting for other nodes".to_owned(),
                    );
                    page.unreached.push(member.unreached(&why));
                }
            }
        }
        if page.sessions.len() >= SESSION_PAGE {
            page.next = page.sessions.last().map(|last| last.id.clone());
        }
        Ok(page)
    }

    async fn show_one(&self, id: &str) -> Result<SessionDetail, AdminError> {
        let (members, id) = self.owners(id)?;
        let ask = peer_question::show(id);
        let mut unreached = Vec::new();
        for (member, answer) in self.ask_all(&members, &ask).await {
            match answer {
                Ok(Some(detail)) => return Ok(*detail),
                Ok(None) => {}
                Err(why) => unreached.push(member.unreached(&why)),
            }
        }
        Err(no_such_session(&unreached))
    }

    async fn end_some(
        &self,
        whom: SessionTarget,
        account: Option<AccountId>,
        password: Option<String>,
        reason: &SessionEndMessage,
    ) -> Result<SessionsEnded, AdminError> {
        let (members, whom) = match whom {
            SessionTarget::Session(id) => {
                let (members, id) = self.owners(&id)?;
                (members, SessionTarget::Session(id))
            }
            whom @ SessionTarget::User(_) => (self.members(), whom),
        };
        let is_one = matches!(whom, SessionTarget::Session(_));
        let ask = peer_question::end(whom, account, password, reason.as_str().to_owned());
        let mut all = SessionsEnded::default();
        for (member, answer) in self.ask_all(&members, &ask).await {
            match answer {
                Ok((count, ids)) => {
                    all.ended += count;
                    let room = SESSION_PAGE - all.ids.len();
                    all.ids.extend(ids.into_iter().take(room));
                }
                Err(why) => all.unreached.push(member.unreached(&why)),
            }
        }
        if is_one {
            if all.ended == 0 {
                return Err(no_such_session(&all.unreached));
            }
            all.unreached.clear();
        }
        Ok(all)
    }

    /// Collects the per-account load from all nodes.
    async fn gather_loads(&self) -> AccountLoads {
        let mut all = AccountLoads::default();
        for (member, answer) in self.ask_all(&self.members(), &peer_question::load()).await {
            match answer {
                Ok(loads) => {
                    for (account, load) in loads {
                        let sum = all.by_account.entry(AccountId(account)).or_insert(0_u64);
                        *sum = sum.saturating_add(load);
                    }
                }
                Err(why) => all.unreached.push(member.unreached(&why)),
            }
        }
        all
    }

    /// Returns the nodes that may own a session, and the session's node-local ID.
    fn owners(&self, id: &str) -> Result<(Vec<SessionNode>, String), AdminError> {
        let (node, own) = match id.rsplit_once('-') {
            Some((node, own)) => (Some(node), own),
            None => (None, id),
        };
        if own.parse::<SessionId>().is_err() {
            return Err(no_id(id));
        }
        let members = match node {
            Some(node) => vec![self.member(node)?],
            None => self.members(),
        };
        Ok((members, own.to_owned()))
    }

    /// Queries several nodes concurrently, with a shared timeout.
    async fn ask_all<'m, T>(
        &self,
        members: &'m [SessionNode],
        call: &Call<PeerQuestion, PeerAnswer, T>,
    ) -> Vec<(&'m SessionNode, Result<T, PeerCallError>)> {
        let asked =
            members.iter().map(|member| async move { (member, self.ask(member, call).await) });
        join_all(asked).await
    }
}

/// Splits a session ID into the node name, which may contain hyphens, and the node-local ID, which
/// does not.
fn split(id: &str) -> Result<(&str, &str), AdminError> {
    id.rsplit_once('-').ok_or_else(|| no_id(id))
}

fn no_id(text: &str) -> AdminError {
    let text = format!("{text:?} is not a session ID; see `mailrook session list`");
    AdminError::Invalid(text)
}

/// Returns the error for a session that none of the responding nodes has.
fn no_such_session(unreached: &[UnreachedNode]) -> AdminError {
    if unreached.is_empty() {
        return AdminError::Refused("there is no such session; it may have ended".to_owned());
    }
    let why = |node: &UnreachedNode| format!("\n  {}: {}", node.node, node.why);
    let whys: String = unreached.iter().map(why).collect();
    AdminError::Unavailable(format!(
        "none of the reachable nodes has the session; these nodes did not respond:{whys}"
    ))
}

impl SessionHost for ClusterSessions {
    fn list(
        &self,
        filter: SessionFilter,
        node: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'_, Result<SessionPage, AdminError>> {
        self.gather(filter, node, after).boxed()
    }

    fn show(&self, id: String) -> BoxFuture<'_, Result<SessionDetail, AdminError>> {
        async move { self.show_one(&id).await }.boxed()
    }

    fn loads(&self) -> BoxFuture<'_, AccountLoads> {
        self.gather_loads().boxed()
    }

    fn end(
        &self,
        whom: SessionTarget,
        account: Option<AccountId>,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        async move { self.end_some(whom, account, None, &reason).await }.boxed()
    }

    fn end_of_password(
        &self,
        user: Address,
        account: AccountId,
        password: String,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>> {
        let whom = SessionTarget::User(user);
        async move {
            let ended = self.end_some(whom, Some(account), Some(password), &reason);
            ended.await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
