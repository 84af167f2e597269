//! Recovery agents of the running nodes, and the connections to them: one for each request, as in the real network.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_recovery::{
    RecoveryAgent, RecoveryChannel, RecoveryDialer, RecoveryError, RecoveryFiles, Reply, Request,
};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::sleep};

use crate::simulation::{chance::Chance, world::Shared};

/// Time after which a connection across a partition is given up.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Paths of the recovery's files on a node.
pub fn recovery_files(dir: &Path) -> RecoveryFiles {
    RecoveryFiles {
        store: dir.into(),
        cluster: dir.join("cluster"),
        recovery: dir.join("recovery"),
    }
}

/// Agents of all nodes.
pub struct Agents {
    /// An agent belongs to the tasks of its host, and ends with them.
    started: Mutex<BTreeMap<NodeId, (Weak<RecoveryAgent>, Handle)>>,
    restarts: Mutex<Vec<NodeId>>,
    command_requests: AtomicU64,
    chance: Mutex<Chance>,
}

impl Agents {
    /// No agents yet.
    pub fn new(chance: Chance) -> Agents {
        Agents {
            started: Mutex::default(),
            restarts: Mutex::default(),
            command_requests: AtomicU64::new(0),
            chance: Mutex::new(chance),
        }
    }

    /// Lets an agent answer, in tasks of the current host.
    pub fn register(&self, node: NodeId, agent: &Arc<RecoveryAgent>) {
        self.started.lock().insert(node, (Arc::downgrade(agent), Handle::current()));
    }

    /// Agent of a running node, and its host.
    pub fn running(&self, node: NodeId) -> Option<(Arc<RecoveryAgent>, Handle)> {
        let (agent, host) = self.started.lock().get(&node).cloned()?;
        Some((agent.upgrade()?, host))
    }

    /// Has the world restart a node's process.
    pub fn request_restart(&self, node: NodeId) {
        self.restarts.lock().push(node);
    }

    /// Nodes that have requested a restart since the last call.
    pub fn take_restarts(&self) -> Vec<NodeId> {
        std::mem::take(&mut self.restarts.lock())
    }

    /// Number of requests that all commands have sent.
    pub fn command_requests(&self) -> u64 {
        self.command_requests.load(Ordering::Relaxed)
    }

    /// Delay of a request or a reply. Some are long enough for another command to take several steps.
    fn delay(&self) -> Duration {
        let mut chance = self.chance.lock();
        let max_ms = if chance.percent(10) { 600 } else { 30 };
        Duration::from_millis(chance.range(10, max_ms))
    }
}

/// Sends a request to an agent: from another node, or from a command on its machine.
async fn call(
    shared: &Shared,
    from: Option<NodeId>,
    to: NodeId,
    request: Vec<u8>,
) -> Result<Bytes, RecoveryError> {
    sleep(shared.agents.delay()).await;
    if from.is_some_and(|from| shared.net.is_separated(from, to)) {
        sleep(CONNECT_TIMEOUT).await;
        return Err(RecoveryError::Silent("the connection timed out".to_owned()));
    }
    let refused = || RecoveryError::Silent("nobody listens there".to_owned());
    let (agent, host) = shared.agents.running(to).ok_or_else(refused)?;
    let reply = host.spawn(async move { agent.answer(from, &request).await }).await;
    sleep(shared.agents.delay()).await;
    reply.map(Bytes::from).map_err(|_| RecoveryError::Interrupted("it has crashed".to_owned()))
}

/// Connections of one node to the other agents.
pub struct Dialer {
    pub shared: Arc<Shared>,
    pub node: NodeId,
}

impl RecoveryDialer for Dialer {
    fn call<'a>(
        &'a self,
        to: NodeId,
        _address: &'a str,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Bytes, RecoveryError>> {
        call(&self.shared, Some(self.node), to, request).boxed()
    }
}

/// Connection of a command to the agent on its machine.
pub struct AdminSocket {
    pub shared: Arc<Shared>,
    pub node: NodeId,
}

impl RecoveryChannel for AdminSocket {
    fn call(&self, request: Request) -> BoxFuture<'_, Reply> {
        self.shared.agents.command_requests.fetch_add(1, Ordering::Relaxed);
        async move { request.send(|bytes| call(&self.shared, None, self.node, bytes)).await }
            .boxed()
    }
}
