//! This node's part in the cold tier: its access to the packs, and the rounds of the shards that it
//! leads. Only its own threads touch the tier, so one that hangs delays nothing else.

mod deletion;
mod peers;
mod probe;
mod record;
mod rounds;
mod status;
mod tier;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use futures::future::BoxFuture;
use mailrook_config::Config;
use mailrook_control::{PeerCallError, PeerService, PeerServices};
use mailrook_net::ShutdownSignal;
use mailrook_tiering::TierReport;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

pub use self::tier::target as cold_target;
use self::{peers::ColdRequest, tier::Tier};
use crate::BackupService;

/// Source of the IDs and names of the cluster's other nodes.
type OtherMembers = Arc<dyn Fn() -> Vec<(NodeId, String)> + Send + Sync>;

/// This node's service for the cold tier.
pub struct ColdService {
    tier: RwLock<Arc<Tier>>,
}

/// One node's view of the cold tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct NodeTierReport {
    /// Value of `cold.to` on the node.
    pub to: Option<String>,
    /// Reason why the node cannot reach the tier now.
    pub access_failure: Option<String>,
    /// Totals of the reads since the process started.
    pub read_requests: u64,
    pub read_bytes: u64,
    pub read_failures: u64,
    /// Time and cause of the last failed read.
    pub last_read_failure: Option<(Timestamp, String)>,
    /// Shards that the node leads. Without `cold.to`, only those that have packs.
    pub shards: BTreeMap<ShardId, TierReport>,
    /// Directories of packs that belong to no shard of this cluster; from the meta leader only.
    pub unknown_directories: Vec<String>,
}

impl ColdService {
    /// Creates the service, and gives the node's reader its store. Does not access the tier.
    pub fn new(
        backups: Arc<BackupService>,
        config: &Config,
        other_members: impl Fn() -> Vec<(NodeId, String)> + Send + Sync + 'static,
    ) -> Arc<ColdService> {
        let tier = Tier::open(backups, Arc::new(other_members), Handle::current(), config);
        Arc::new(ColdService { tier: RwLock::new(tier) })
    }

    /// Applies new settings, and ends the round in progress.
    pub fn change_config(&self, config: &Config) {
        let old = self.tier();
        let (backups, others) = (Arc::clone(&old.backups), Arc::clone(&old.other_members));
        let new = Tier::open(backups, others, old.runtime.clone(), config);
        *self.tier.write() = new;
        old.end.shut_down();
    }

    /// Runs the probe and the rounds until shutdown, which does not wait for them.
    pub fn run(self: Arc<Self>, mut shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !shutdown.is_requested() {
                let tier = self.tier();
                tier.spawn("cold-probe", probe::run);
                tier.spawn("cold-rounds", rounds::run);
                let mut ended = tier.ended.clone();
                tokio::select! {
                    () = ended.wait_for_request() => {}
                    () = shutdown.wait_for_request() => tier.end.shut_down(),
                }
            }
        })
    }

    /// Registers the handler for requests from other nodes. It does not keep the service alive.
    pub fn register(self: &Arc<Self>, services: &mut PeerServices) {
        let own: Weak<ColdService> = Arc::downgrade(self);
        services.register(PeerService::Cold, move |request: ColdRequest| {
            let tier = own.upgrade().map(|service| service.tier());
            async move {
                let stopping =
                    || PeerCallError::Unreachable(mailrook_transport::NODE_STOPPING.to_owned());
                tier.ok_or_else(stopping)?.answer(request).await
            }
        });
    }

    fn tier(&self) -> Arc<Tier> {
        Arc::clone(&self.tier.read())
    }
}
