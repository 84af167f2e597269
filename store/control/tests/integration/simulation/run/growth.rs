//! Traffic between the nodes of clusters of different sizes, with the same load on each node.

use std::{fmt, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_mailbox::MailboxRef;
use mailrook_store_api::{AppendRequest, Mailstore, PreparedMessage};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, Flags, MailboxName, Timestamp};

use super::{Run, Scenario};
use crate::simulation::failure::Failure;
use crate::simulation::{front::Retry, network::Traffic};

/// Accounts for each node; sessions at two nodes watch each.
const ACCOUNTS_PER_NODE: u64 = 2;
const WATCHING_NODES: usize = 2;

/// Maximum time for replicas and leaders to be spread evenly.
const SPREAD_MAX_MS: u64 = 600_000;

/// Time without a change after which they count as spread.
const QUIET_MS: u64 = 10_000;

/// Duration of a measurement.
const MEASURED_MS: u64 = 20_000;

/// Traffic of a node in a second, pings apart.
#[derive(Clone, Copy, Debug)]
pub struct NodeTraffic {
    idle_messages: f64,
    idle_bytes: f64,
    busy_messages: f64,
    busy_bytes: f64,
}

/// Name of a value, and the value itself.
type NamedValue = (&'static str, fn(&NodeTraffic) -> f64);

impl NodeTraffic {
    /// All values by name.
    pub const VALUES: [NamedValue; 4] = [
        ("messages of idle nodes", |traffic| traffic.idle_messages),
        ("bytes of idle nodes", |traffic| traffic.idle_bytes),
        ("messages under load", |traffic| traffic.busy_messages),
        ("bytes under load", |traffic| traffic.busy_bytes),
    ];
}

impl fmt::Display for NodeTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in NodeTraffic::VALUES {
            write!(f, "{:.1} {name}; ", value(self))?;
        }
        Ok(())
    }
}

/// Measures a cluster with as many shards as nodes.
pub fn measure_traffic(seed: u64, nodes: u64) -> Result<NodeTraffic, Failure> {
    let scenario = Scenario { seed, injected_fault: None, retry: Retry::Never };
    let shards = u32::try_from(nodes).unwrap();
    let mut run = Run::with_size(scenario, (nodes, shards), ACCOUNTS_PER_NODE * nodes);
    let accounts = run.make()?;
    run.wait_until_spread()?;
    let idle = run.measure(nodes);
    run.start_sessions(&accounts);
    // The first use of an account and of each connection costs more.
    run.until(QUIET_MS, |_| false);
    let busy = run.measure(nodes);
    Ok(NodeTraffic {
        idle_messages: idle.0,
        idle_bytes: idle.1,
        busy_messages: busy.0,
        busy_bytes: busy.1,
    })
}

impl Run {
    /// Waits until neither replicas nor leaders move.
    pub(super) fn wait_until_spread(&mut self) -> Result<(), Failure> {
        let (mut last, mut since_ms) = (Vec::new(), 0);
        let spread = self.until(SPREAD_MAX_MS, |run| {
            let now_ms = run.world.shared.now_ms();
            let groups = run.groups().flatten();
            let placed = groups.map(|status| (status.shard, status.term, status.voters));
            let placed: Vec<_> = placed.collect();
            if placed != last {
                (last, since_ms) = (placed, now_ms);
            }
            now_ms >= since_ms + QUIET_MS && run.is_whole()
        });
        match spread {
            true => Ok(()),
            false => Err(Failure::Liveness(self.describe(false))),
        }
    }

    /// Messages and bytes of a node in a second.
    fn measure(&mut self, nodes: u64) -> (f64, f64) {
        let before = self.world.shared.net.traffic();
        self.until(MEASURED_MS, |_| false);
        let Traffic { messages, bytes } = self.world.shared.net.traffic();
        let per_node = |count: u64| count as f64 / nodes as f64 / (MEASURED_MS as f64 / 1000.0);
        (per_node(messages - before.messages), per_node(bytes - before.bytes))
    }

    /// Starts the same number of sessions at each node, for accounts on any shard.
    fn start_sessions(&self, accounts: &[AccountId]) {
        let message = PreparedMessage::new(b"Subject: hello\r\n\r\nhello\r\n");
        let message = Arc::new(message.expect("a message of two lines"));
        for (number, member) in self.world.members.values().enumerate() {
            let (Some(host), Some(client)) = (&member.host, member.client.lock().clone()) else {
                continue;
            };
            let own = accounts.len() / self.world.members.len() * WATCHING_NODES;
            let watched = (0..own).map(|at| accounts[(number + at * 5) % accounts.len()]);
            let watching: Vec<_> = watched.map(|account| watch(client.clone(), account)).collect();
            host.spawn(async move { drop(join_all(watching).await) });
            let (accounts, message) = (accounts.to_vec(), Arc::clone(&message));
            host.spawn(deliver(client, accounts, number, message));
        }
    }
}

/// Reads an account whenever it has changed.
async fn watch(client: StoreClient, account: AccountId) {
    let store: &dyn Mailstore = &client;
    loop {
        let Ok(mut watch) = store.watch_account(account).await else {
            continue;
        };
        while watch.wait_for_change().await.is_ok() {
            let inbox = MailboxRef::Name(MailboxName::inbox());
            // A failed read would be repeated by the next change.
            let _ = store.status(account, inbox).await;
        }
    }
}

/// Appends a message to one account after the other, one in a second.
async fn deliver(
    client: StoreClient,
    accounts: Vec<AccountId>,
    first: usize,
    message: Arc<PreparedMessage>,
) {
    let Ok(mut sequence) = client.open_operation_sequence().await else {
        return;
    };
    for turn in 0..=usize::MAX {
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![(Arc::clone(&message), Flags::default(), Timestamp(0))],
        };
        let account = accounts[(first * 7 + turn) % accounts.len()];
        let _ = client.append(&mut sequence, account, append).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
