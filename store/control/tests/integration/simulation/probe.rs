//! Client on a node that repeats one operation, and records when it last succeeded.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_meta::{MetaCommand, MetaQuery};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, NodeId};
use parking_lot::Mutex;

use crate::simulation::{front::Load, world::World};

/// Pause before a failed operation is repeated.
const RETRY_MS: u64 = 250;

/// Write or read, of the meta group or of an account's shard.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    WriteDirectory,
    ReadDirectory(AccountId),
    Append(AccountId),
    ReadInbox(AccountId),
}

/// Results of a probe.
#[derive(Debug, Default)]
pub struct Progress {
    pub succeeded_at_ms: u64,
    pub last_error: Option<StoreError>,
}

/// One operation at one node.
pub struct Probe {
    pub node: NodeId,
    pub operation: Operation,
    /// Shared with the task, while that runs.
    pub progress: Arc<Mutex<Progress>>,
}

impl Probe {
    /// False before the start, and after the node's process has ended.
    pub fn is_running(&self) -> bool {
        Arc::strong_count(&self.progress) > 1
    }

    /// Starts the task on the node's host. `load` has the node's own client.
    pub fn start(&self, world: &World, mut load: Load) {
        let (shared, progress) = (Arc::clone(&world.shared), Arc::clone(&self.progress));
        let operation = self.operation;
        let host = world.members[&self.node].host.as_ref().unwrap();
        host.spawn(async move {
            let (mut sequence, mut inboxes) = (None, BTreeMap::new());
            let directory: &dyn AccountDirectory = &load.client;
            while (load.goes_on)() {
                let result = match operation {
                    Operation::WriteDirectory => {
                        let command = MetaCommand::SetHealAfter { ms: 60_000 };
                        directory.command(command).await.map(drop)
                    }
                    Operation::ReadDirectory(account) => {
                        directory.query(MetaQuery::AccountById(account)).await.map(drop)
                    }
                    Operation::Append(account) => load.append(&mut sequence, account).await,
                    Operation::ReadInbox(account) => load.read(&mut inboxes, account).await,
                };
                let pause_ms = match result {
                    Ok(()) => {
                        progress.lock().succeeded_at_ms = shared.now_ms();
                        load.chance.range(1000, 3000)
                    }
                    Err(_) => RETRY_MS,
                };
                progress.lock().last_error = result.err();
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        });
    }
}
